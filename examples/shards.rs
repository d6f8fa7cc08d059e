//! A key-value store in 64 shards, which begins on three processes and grows to five. Each shard is
//! a Raft group with three replicas. In one terminal for each node, 1 to 3 at first:
//!
//! ```sh
//! cargo run --example shards 1 127.0.0.1:720{1,2,3,4,5}
//! ```
//!
//! Then type, on any node:
//!
//! * `create` once, to create the shards on the first three nodes;
//! * `put KEY VALUE` and `get KEY`, on a node that has the shard;
//! * `rebalance` when all nodes run, `drain NODE` before one goes, `readmit NODE` after it has lost
//!   its directory.
#![expect(clippy::print_stdout, reason = "an example shows what it did")]
use std::collections::BTreeMap;
use std::error::Error;

use raft_runtime::{Consistency, FileStorage, GroupHost, GroupId, NodeId, RaftConfig, State};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt as _, BufReader, stdin};

const SHARDS: u64 = 64;

#[derive(Clone, Default, Serialize, Deserialize)]
struct Shard(BTreeMap<String, String>);

impl State for Shard {
    type Command = (String, String);
    type Answer = Option<String>;

    fn apply(&mut self, (key, value): (String, String)) -> Option<String> {
        self.0.insert(key, value)
    }
}

/// The group that has a key. Every process and every later version has to find the same one.
fn group_of(key: &str) -> GroupId {
    let hash = key.bytes().fold(0, |hash: u64, byte| hash.wrapping_mul(31) + u64::from(byte));
    GroupId::new(1 + hash % SHARDS)
}

async fn run(
    host: &GroupHost,
    nodes: Vec<(u64, String)>,
    line: &str,
) -> Result<(), Box<dyn Error>> {
    let shard =
        |key| host.replicated::<Shard>(group_of(key)).ok_or("ask a node that has the shard");
    let node = |id: &str| id.parse().ok().and_then(NodeId::new).ok_or("that is no node");
    let operation = match line.splitn(3, ' ').collect::<Vec<_>>()[..] {
        ["create"] => {
            let shards = (1..=SHARDS).map(GroupId::new);
            return Ok(host.create_groups(shards, nodes.into_iter().take(3)).await?);
        }
        ["put", key, value] => {
            println!("was {:?}", shard(key)?.propose((key.into(), value.into())).await?);
            return Ok(());
        }
        ["get", key] => {
            let value = |shard: &Shard| shard.0.get(key).cloned();
            println!("{:?}", shard(key)?.read(Consistency::Linearizable, value).await?);
            return Ok(());
        }
        ["rebalance"] => host.rebalance(nodes),
        ["drain", id] => host.drain(node(id)?, nodes),
        ["readmit", id] => host.readmit_node(node(id)?),
        _ => return Err("expected create, put, get, rebalance, drain or readmit".into()),
    };
    Ok(operation.on_progress(|progress| println!("{progress}")).await?)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut words = std::env::args().skip(1);
    let id: u64 = words.next().ok_or("which of the addresses is this node's?")?.parse()?;
    let nodes: Vec<(u64, String)> = (1..).zip(words).collect();
    let (_, address) = nodes.iter().find(|(node, _)| *node == id).ok_or("it has no address")?;

    let host = GroupHost::builder(RaftConfig::join_at(id, address.clone()))
        .storage(FileStorage::open(format!("shards-{id}"))?)
        .replicate_groups(|_| Shard::default())
        .await?;
    let mut lines = BufReader::new(stdin()).lines();
    while let Some(line) = lines.next_line().await? {
        match run(&host, nodes.clone(), &line).await {
            Ok(()) => println!("ok; {} shards run here", host.counts().running),
            Err(error) => println!("{error}"),
        }
    }
    host.shutdown().await;
    Ok(())
}
