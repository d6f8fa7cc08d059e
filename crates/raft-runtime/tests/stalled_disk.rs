//! A disk that hangs without an error: its node gives up leadership.

use std::io;
use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

use raft_runtime::{
    FileStorage, InMemoryStateMachine, Loopback, Outcome, Raft, RaftConfig, RoleName,
};
use raft_storage::FileOptions;
use raft_storage::disk::{Environment, RealDisk};
use tempfile::TempDir;

use crate::hooked_disk::{Hooked, Hooks};

/// Holds up every sync while it is closed.
#[derive(Clone, Default)]
struct Gate(Arc<(Mutex<bool>, Condvar)>);

impl Gate {
    fn close(&self) {
        *self.0.0.lock().expect("no panic while it was held") = true;
    }

    fn open(&self) {
        *self.0.0.lock().expect("no panic while it was held") = false;
        self.0.1.notify_all();
    }
}

impl Hooks for Gate {
    fn before_sync(&self) -> io::Result<()> {
        let closed = self.0.0.lock().expect("no panic while it was held");
        drop(self.0.1.wait_while(closed, |closed| *closed).expect("no panic while it was held"));
        Ok(())
    }
}

/// Starts three nodes and commits a write. Also returns the position of the leader.
async fn start(election_timeout: Duration) -> (Vec<Raft>, Vec<Gate>, usize, Vec<TempDir>) {
    let network = Loopback::network();
    let directories: Vec<_> = (0..3).map(|_| tempfile::tempdir().unwrap()).collect();
    let gates: Vec<Gate> = (0..3).map(|_| Gate::default()).collect();
    let mut nodes: Vec<Raft> = Vec::new();
    for id in 1..=3 {
        let at = usize::try_from(id - 1).expect("small");
        let peers = (1..=3).filter(|peer| *peer != id).collect();
        let config = RaftConfig::new(id, peers)
            .with_heartbeat_interval(Duration::from_millis(50))
            .with_election_timeout(election_timeout, 2 * election_timeout);
        let disk = Arc::new(Hooked(RealDisk, gates[at].clone()));
        let (root, options) = (directories[at].path(), FileOptions::default());
        let environment = Environment::system().unwrap();
        let storage = FileStorage::open_with(disk, environment, root, options).unwrap();
        let node = Raft::builder(config)
            .storage(storage)
            .state_machine(InMemoryStateMachine::new())
            .transport(network.join())
            .start();
        nodes.push(node.expect("all parts are given"));
    }
    let mut status = nodes[0].status();
    status.wait_for(|status| status.leader.is_some()).await.expect("the node runs");
    nodes[0].propose("key\0before").await.expect("the group serves");
    let old = nodes[0].leader().expect("it was waited for");
    let at = usize::try_from(old.get() - 1).expect("small");

    (nodes, gates, at, directories)
}

/// Two members commit without the disk of their leader, so their callers do not wait for it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn followers_go_on_writing_while_the_disk_of_their_leader_is_slow() {
    let (nodes, gates, at, _directories) = start(Duration::from_secs(2)).await;
    let term = nodes[at].term();
    gates[at].close();
    for _ in 0..3 {
        nodes[(at + 1) % 3].propose("key\0meanwhile").await.expect("two are enough");
    }
    assert_eq!(nodes[(at + 1) % 3].term(), term, "the leader has not stepped down");
    gates[at].open();
    for node in nodes {
        node.shutdown().await;
    }
}

/// The disk of the leader hangs. Within the time of an election another node leads, and it goes on
/// serving; the old leader, whose disk still hangs, follows. When the disk works again the node
/// catches up.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_leaves_a_node_whose_disk_hangs() {
    let (nodes, gates, at, _directories) = start(Duration::from_millis(300)).await;
    let old = nodes[at].id();
    gates[at].close();
    // This write makes the disk hang. The other nodes commit it, or its outcome is unknown.
    let (hung, other) = (nodes[at].clone(), nodes[(at + 1) % 3].clone());
    let caller = tokio::spawn(async move { hung.propose("key\0meanwhile").await });
    let mut status = other.status();
    let moved = status.wait_for(|status| status.leader.is_some_and(|leader| leader != old));
    moved.await.expect("the node runs");
    other.propose("key\0after").await.expect("two are enough");
    let mut status = nodes[at].status();
    status.wait_for(|status| status.role == RoleName::Follower).await.expect("the node runs");

    gates[at].open();
    if let Err(error) = caller.await.expect("no panic") {
        assert_eq!(error.outcome(), Outcome::Unknown);
    }
    nodes[at].propose("key\0again").await.expect("all three work");
    for node in nodes {
        node.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_whose_disk_hangs_gets_the_answer_of_the_leader() {
    let (nodes, gates, at, _directories) = start(Duration::from_secs(2)).await;
    let slow = (at + 1) % 3;
    nodes[slow].propose("key\0known").await.expect("all three work");
    gates[slow].close();
    nodes[slow].propose_at_leader("key\0meanwhile").await.expect("two are enough");
    let found = nodes[at].read(raft_runtime::Consistency::Stale, "key").await;
    assert_eq!(found.expect("the node runs"), "meanwhile");
    gates[slow].open();
    for node in nodes {
        node.shutdown().await;
    }
}
