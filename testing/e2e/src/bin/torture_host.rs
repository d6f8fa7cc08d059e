//! A host of many groups for `torture`: each group is a register that remembers all its values.
//!
//! It takes the flags of `raftd`, so that the tools of the tests can run it. Hosts are named by
//! their position among the initial members. A command is the path of an HTTP request, such as
//! `/write/3/17`, and its answer is a list of numbers.

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use raft_runtime::{
    Consistency, FileStorage, Founding, GroupHost, GroupId, Halted, NodeId, Outcome, RaftConfig,
    Replicated, SnapshotPolicy, State,
};
use raft_server::config::Config;
use raft_tests::torture::{GROUPS, NOT_APPLIED};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{MissedTickBehavior, interval};

type Failure = Box<dyn Error + Send + Sync>;

#[derive(Clone, Default, Serialize, Deserialize)]
struct Register(Vec<u64>);

impl State for Register {
    type Command = u64;
    type Answer = u64;

    fn apply(&mut self, value: u64) -> u64 {
        self.0.push(value);
        self.0.len() as u64
    }
}

struct Node {
    host: GroupHost,
    /// The id and the address of each host.
    hosts: Vec<(NodeId, String)>,
    registers: Mutex<BTreeMap<u64, Replicated<Register>>>,
}

const TIMEOUT: Duration = Duration::from_secs(1);

#[tokio::main(worker_threads = 2)]
async fn main() -> Result<(), Failure> {
    // The input closes when the run ends, even if that is killed.
    std::thread::spawn(|| {
        _ = std::io::copy(&mut std::io::stdin(), &mut std::io::sink());
        std::process::exit(0);
    });
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    let flags = Config::parse(&std::env::args().skip(1).collect::<Vec<_>>(), &[])?;
    let address = |url: &dyn ToString| url.to_string().replace("http://", "");
    let ids = flags.initial_member_ids().into_values().filter_map(|id| NodeId::new(id.get()));
    let hosts = ids.zip(flags.initial_cluster.values().map(|urls| address(&urls[0]))).collect();
    let config = RaftConfig::join_at(flags.member_id().get(), address(&flags.listen_peer_urls[0]))
        .with_founding(Founding::Unanimous)
        .with_heartbeat_interval(flags.heartbeat_interval)
        .with_election_timeout(flags.election_timeout, 2 * flags.election_timeout)
        .with_snapshots(SnapshotPolicy { entries: 30, keep_entries: 10, ..Default::default() });
    let host =
        GroupHost::builder(config).storage(FileStorage::open(&flags.data_dir)?).start_host()?;
    let node = Arc::new(Node { host, hosts, registers: Mutex::default() });
    for group in 0..GROUPS {
        tokio::spawn(Arc::clone(&node).run_group(group));
    }
    let listener = TcpListener::bind(address(&flags.listen_client_urls[0])).await?;
    loop {
        tokio::select! {
            accepted = listener.accept() => {
                tokio::spawn(Arc::clone(&node).serve(accepted?.0));
            }
            stopped = node.host.stopped() => return Ok(stopped?),
        }
    }
}

impl Node {
    /// Runs a group. When its replica here is removed, a new one waits to be added.
    async fn run_group(self: Arc<Self>, group: usize) {
        let (id, count) = (GroupId::new(group as u64), self.hosts.len());
        let first = (group..group + 3).map(|host| self.hosts[host % count].clone());
        // This is refused on a host that is no initial member, or that has left the group.
        _ = self.host.create(id, first.map(|(node, address)| (node.get(), address)));
        let mut pace = interval(TIMEOUT / 5);
        pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            pace.tick().await;
            match self.host.group(id).replicate(Register::default()) {
                Ok(register) => {
                    self.registers().insert(id.get(), register.with_timeout(TIMEOUT));
                    let stopped = register.raft().stopped().await;
                    tracing::info!("group {id} has stopped: {stopped:?}");
                    assert!(matches!(stopped, Ok(()) | Err(Halted::Removed | Halted::Storage(_))));
                }
                Err(error) => tracing::warn!("group {id} does not start: {error}"),
            }
        }
    }

    fn registers(&self) -> std::sync::MutexGuard<'_, BTreeMap<u64, Replicated<Register>>> {
        self.registers.lock().expect("no thread panics with this lock")
    }

    async fn serve(self: Arc<Self>, stream: TcpStream) -> Result<(), Failure> {
        let (mut stream, mut head) = (BufReader::new(stream), String::new());
        while stream.read_line(&mut head).await? > 2 {}
        let (status, body) = match self.answer(head.split(' ').nth(1).unwrap_or_default()).await {
            Ok(numbers) => (200, numbers.iter().map(u64::to_string).collect::<Vec<_>>().join(" ")),
            Err(error) => (503, error.to_string()),
        };
        let answer = format!("HTTP/1.1 {status} \r\ncontent-length: {}\r\n\r\n{body}", body.len());
        Ok(stream.write_all(answer.as_bytes()).await?)
    }

    async fn answer(&self, path: &str) -> Result<Vec<u64>, Failure> {
        let mut words = path.split('/').skip(1);
        let command = words.next().unwrap_or_default();
        let numbers: Vec<u64> = words.map(str::parse).collect::<Result<_, _>>()?;
        // A path without a group is the probe of readiness.
        let Some((group, numbers)) = numbers.split_first() else { return Ok(Vec::new()) };
        let register = self.registers().get(group).cloned().ok_or("the group does not run")?;
        let (raft, fresh) = (register.raft(), Consistency::Linearizable);
        if !raft.status().borrow().membership.members().contains_key(&raft.id()) {
            return Err("this host is no member".into());
        }
        let host = |at: &u64| usize::try_from(*at).map(|at| self.hosts[at].clone());
        match (command, numbers) {
            ("write", [value]) => {
                return register.propose(*value).await.map(|count| vec![count]).map_err(|error| {
                    let claim =
                        if error.outcome() == Outcome::NotApplied { NOT_APPLIED } else { "" };
                    format!("{claim}{error}").into()
                });
            }
            ("read", []) => {
                let last = |it: &Register| {
                    [it.0.len() as u64].iter().chain(it.0.last()).copied().collect()
                };
                return Ok(register.read(fresh, last).await?);
            }
            ("values", []) => return Ok(register.read(fresh, |it| it.0.clone()).await?),
            ("members", []) => {
                register.read(fresh, |_| ()).await?;
                let membership = raft.membership().await;
                let hosts = (0..).zip(&self.hosts);
                let members =
                    hosts.filter(|(_, (node, _))| membership.members().contains_key(node));
                return Ok(members.map(|(at, _)| at).collect());
            }
            ("add", [new]) => _ = raft.add_member(host(new)?.0, host(new)?.1).await?,
            ("replace", [old, new]) => {
                raft.replace_member(host(old)?.0, host(new)?.0, host(new)?.1).await?;
            }
            ("leave", []) => self.host.remove(GroupId::new(*group)).await?,
            _ => return Err(format!("{path}: no such command").into()),
        }
        Ok(Vec::new())
    }
}
