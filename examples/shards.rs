//! A key-value store that begins as one shard on three processes, splits, and grows to five. Each
//! shard is a Raft group with three replicas. In one terminal for each node, 1 to 3 at first:
//!
//! ```sh
//! cargo run --example shards 1 127.0.0.1:720{1,2,3,4,5}
//! ```
//!
//! Then type, on any node:
//!
//! * `create` once, to create the first shard on the first three nodes;
//! * `put KEY VALUE`, `get KEY` and `split KEY`, on a node that has the shard of the key;
//! * `load`, to write the keys 0 to 999 from now on;
//! * `rebalance` when all nodes run, `drain NODE` before one goes, `readmit NODE` after it has lost
//!   its directory.
#![expect(clippy::print_stdout, reason = "an example shows what it did")]
use std::collections::BTreeMap;
use std::error::Error;
use std::hash::{BuildHasher as _, RandomState};
use std::time::Duration;

use raft_runtime::Consistency::{Linearizable, Stale};
use raft_runtime::{FileStorage, GroupHost, GroupId, NodeId, RaftConfig, Replicated, State};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt as _, BufReader, stdin};

type Failure = Box<dyn Error + Send + Sync>;

const ELSEWHERE: &str = "the key has just gone to another shard: try again";

/// The keys from `start` on, and below `end`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Shard {
    start: String,
    end: Option<String>,
    values: BTreeMap<String, String>,
}

impl Shard {
    fn has(&self, key: &str) -> bool {
        self.start.as_str() <= key && self.end.as_deref().is_none_or(|end| key < end)
    }
}

impl State for Shard {
    type Command = (String, String);
    /// The value before; `None` if another shard has the key.
    type Answer = Option<String>;

    fn apply(&mut self, (key, value): (String, String)) -> Option<String> {
        self.has(&key).then(|| self.values.insert(key, value).unwrap_or_default())
    }

    fn split_group(&mut self, _new: GroupId, at: &[u8]) -> Result<Self, String> {
        let start = String::from_utf8_lossy(at).into_owned();
        if !self.has(&start) || start == self.start {
            return Err(format!("{start} is not inside of the shard"));
        }
        let (end, values) = (self.end.replace(start.clone()), self.values.split_off(&start));
        Ok(Self { start, end, values })
    }
}

/// The shard of this node that had the key last. Only the shard itself knows whether it still has.
async fn shard_of(host: &GroupHost, key: &str) -> Result<Replicated<Shard>, Failure> {
    for shard in host.list().iter().filter_map(|group| host.replicated::<Shard>(group.id)) {
        if shard.read(Stale, |shard| shard.has(key)).await == Ok(true) {
            return Ok(shard);
        }
    }
    Err("ask a node that has the shard".into())
}

async fn put(host: &GroupHost, key: &str, value: &str) -> Result<String, Failure> {
    Ok(shard_of(host, key).await?.propose((key.into(), value.into())).await?.ok_or(ELSEWHERE)?)
}

async fn load(host: GroupHost) {
    for number in 0_u64.. {
        // Other nodes write the keys that this one lacks.
        _ = put(&host, &(number % 1000).to_string(), &number.to_string()).await;
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

async fn run(host: &GroupHost, nodes: Vec<(u64, String)>, line: &str) -> Result<String, Failure> {
    let node = |id: &str| id.parse().ok().and_then(NodeId::new).ok_or("that is no node");
    let report = |operation: raft_runtime::Operation| operation.on_progress(|it| println!("{it}"));
    match line.splitn(3, ' ').collect::<Vec<_>>()[..] {
        ["put", key, value] => return Ok(format!("was {:?}", put(host, key, value).await?)),
        ["get", key] => {
            let value = |shard: &Shard| shard.has(key).then(|| shard.values.get(key).cloned());
            let value = shard_of(host, key).await?.read(Linearizable, value).await?;
            return Ok(format!("{:?}", value.ok_or(ELSEWHERE)?));
        }
        ["create"] => host.create_groups([GroupId::new(1)], nodes.into_iter().take(3)).await?,
        ["load"] => drop(tokio::spawn(load(host.clone()))),
        ["split", key] => {
            // A random id needs no agreement on which ids are free.
            let new = GroupId::new(RandomState::new().hash_one(key));
            let old = shard_of(host, key).await?.raft().group();
            report(host.split(old, new, key.to_owned())).await?;
        }
        ["rebalance"] => report(host.rebalance(nodes)).await?,
        ["drain", id] => report(host.drain(node(id)?, nodes)).await?,
        ["readmit", id] => report(host.readmit_node(node(id)?)).await?,
        _ => return Err("expected create, put, get, split, load, rebalance, drain, readmit".into()),
    }
    Ok(format!("ok; {} shards run here", host.counts().running))
}

#[tokio::main]
async fn main() -> Result<(), Failure> {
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
        println!("{}", run(&host, nodes.clone(), &line).await.unwrap_or_else(|it| it.to_string()));
    }
    host.shutdown().await;
    Ok(())
}

#[cfg(test)]
mod shards_in_the_simulator;
