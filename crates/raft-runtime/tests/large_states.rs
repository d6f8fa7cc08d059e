//! States are compared whatever their size and their snapshots, and rarely need a clone for it.

#![cfg(feature = "serde")]

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use raft_runtime::Consistency::Linearizable;
use raft_runtime::{
    FileStorage, Loopback, MemoryStorage, Raft, RaftConfig, Replicated, State, StateMachine,
    TypedStateMachine,
};
use serde::{Deserialize, Serialize};

use crate::identity::until;

/// More than a node encodes between two commands.
const LARGE: usize = 1100 << 10;

#[derive(Default, Serialize, Deserialize)]
struct Queue {
    ballast: String,
    jobs: Vec<u8>,
    #[serde(skip)]
    probe: Arc<Probe>,
}

#[derive(Default)]
struct Probe {
    clones: AtomicU64,
    /// Stands for a fault in the code of one node, which then queues its jobs in another order.
    rotation: AtomicU64,
}

impl Queue {
    fn with_ballast(bytes: usize) -> Self {
        Self { ballast: "x".repeat(bytes), ..Self::default() }
    }
}

impl Clone for Queue {
    fn clone(&self) -> Self {
        self.probe.clones.fetch_add(1, Ordering::Relaxed);
        Self { ballast: self.ballast.clone(), jobs: self.jobs.clone(), probe: self.probe.clone() }
    }
}

impl std::hash::Hash for Queue {
    fn hash<H: std::hash::Hasher>(&self, hasher: &mut H) {
        (&self.ballast, &self.jobs).hash(hasher);
    }
}

impl State for Queue {
    /// The text only makes the log grow.
    type Command = String;
    type Answer = ();

    fn apply(&mut self, _: String) {
        self.jobs = vec![1, 2, 3];
        let rotation = self.probe.rotation.load(Ordering::Relaxed);
        self.jobs.rotate_left(rotation.try_into().unwrap());
    }
}

/// Starts three nodes with these rotations.
async fn start(ballast: usize, log_bytes: u64, rotations: [u64; 3]) -> [Replicated<Queue>; 3] {
    let network = Loopback::network();
    let nodes = [1, 2, 3].map(|id| {
        let mut config = config(id);
        config.snapshots.bytes = log_bytes;
        in_memory(&network, config, ballast)
    });
    rotate(&nodes, rotations).await;
    nodes
}

fn config(id: u64) -> RaftConfig {
    RaftConfig::new(id, (1..=3).filter(|it| *it != id).collect())
}

fn with_snapshots_every(entries: u64, id: u64) -> RaftConfig {
    let mut config = config(id);
    config.snapshots.entries = entries;
    config
}

fn in_memory(network: &Loopback, config: RaftConfig, ballast: usize) -> Replicated<Queue> {
    let builder = Raft::builder(config).storage(MemoryStorage::new()).transport(network.join());
    builder.replicate(Queue::with_ballast(ballast)).unwrap()
}

async fn rotate(nodes: &[Replicated<Queue>; 3], rotations: [u64; 3]) {
    while nodes[0].propose(String::new()).await.is_err() {}
    for (node, rotation) in nodes.iter().zip(rotations) {
        let rotate = |it: &Queue| it.probe.rotation.store(rotation, Ordering::Relaxed);
        while node.read(Linearizable, rotate).await.is_err() {}
    }
}

async fn write_up_to(node: &Replicated<Queue>, index: u64) {
    while node.raft().applied_index().get() < index {
        drop(node.propose(String::new()).await);
    }
}

async fn catch_up(node: &Replicated<Queue>) {
    while node.read(Linearizable, |_| ()).await.is_err() {}
}

async fn stop(nodes: [Replicated<Queue>; 3]) {
    for node in nodes {
        node.raft().shutdown().await;
    }
}

async fn expect_only_the_third_to_be_wrong(nodes: [Replicated<Queue>; 3]) {
    until("the proof", async || nodes[2].raft().is_proven_wrong().then_some(())).await;
    assert!(!nodes[0].raft().is_proven_wrong() && !nodes[1].raft().is_proven_wrong());
    stop(nodes).await;
}

#[test]
fn a_large_state_has_a_quick_fingerprint_only_from_the_clone_of_a_snapshot() {
    let machine = TypedStateMachine::new(Queue::with_ballast(LARGE));
    let clones = || machine.look(|it| it.probe.clones.load(Ordering::Relaxed));
    let hash = machine.fingerprint().unwrap()().unwrap();
    assert!(machine.quick_fingerprint().is_none());
    assert_eq!(clones(), 0);
    let _snapshot = machine.snapshot().unwrap();
    assert_eq!(machine.quick_fingerprint().unwrap()(), Some(hash));
    assert_eq!(clones(), 1);
}

/// Counts how often it's encoded.
#[derive(Clone, Hash, Deserialize)]
struct Watched(String);

static ENCODINGS: AtomicU64 = AtomicU64::new(0);

impl Serialize for Watched {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        ENCODINGS.fetch_add(1, Ordering::Relaxed);
        self.0.serialize(serializer)
    }
}

impl State for Watched {
    type Command = ();
    type Answer = ();

    fn apply(&mut self, (): ()) {}
}

#[test]
fn a_state_from_a_large_snapshot_is_not_encoded_just_to_find_that_it_is_large() {
    let mut snapshot = TypedStateMachine::new(Watched("x".repeat(LARGE))).snapshot().unwrap();
    let mut machine = TypedStateMachine::new(Watched(String::new()));
    machine.restore(&mut *snapshot).unwrap();
    let before = ENCODINGS.load(Ordering::Relaxed);
    assert!(machine.quick_fingerprint().is_none());
    assert_eq!(ENCODINGS.load(Ordering::Relaxed), before);
}

#[tokio::test]
async fn three_orders_of_a_small_state_are_disputed_early_and_without_a_clone() {
    let nodes = start(0, 0, [0, 1, 2]).await;
    let clones = async |node: &Replicated<Queue>| {
        node.read(Linearizable, |it| it.probe.clones.load(Ordering::Relaxed)).await.unwrap()
    };
    // Any snapshot of the group's start is over after this one.
    nodes[0].raft().snapshot().await.unwrap();
    let before = clones(&nodes[0]).await;
    while nodes[0].raft().applied_index().get() < 1024 {
        drop(nodes[0].propose(String::new()).await);
    }
    for node in &nodes {
        node.raft().status().wait_for(|_| node.raft().is_state_disputed()).await.unwrap();
    }
    assert_eq!(clones(&nodes[0]).await, before);
    for node in nodes {
        node.raft().shutdown().await;
    }
}

#[tokio::test]
async fn a_large_state_is_proven_wrong_although_its_snapshots_began_at_other_entries() {
    let nodes = start(LARGE, 2 << 20, [0, 0, 1]).await;
    // Larger commands would fill the log faster than the nodes write their snapshots, which then
    // meet only by chance.
    let command = "y".repeat(2 << 10);
    for node in &nodes {
        for _ in 0..7 {
            drop(nodes[0].propose(command.clone()).await);
        }
        node.raft().snapshot().await.unwrap();
    }
    while !nodes[2].raft().is_proven_wrong() {
        drop(nodes[0].propose(command.clone()).await);
    }
    assert!(!nodes[0].raft().is_proven_wrong() && !nodes[1].raft().is_proven_wrong());
    for node in nodes {
        node.raft().shutdown().await;
    }
}

#[tokio::test]
async fn nodes_with_different_snapshot_settings_compare_their_states() {
    let network = Loopback::network();
    let nodes = [(1, 29), (2, 61), (3, 127)]
        .map(|(id, entries)| in_memory(&network, with_snapshots_every(entries, id), 0));
    rotate(&nodes, [0, 0, 1]).await;
    write_up_to(&nodes[0], 130).await;
    expect_only_the_third_to_be_wrong(nodes).await;
}

#[tokio::test]
async fn large_states_are_compared_although_no_two_snapshots_are_of_the_same_entry() {
    let network = Loopback::network();
    let nodes = [1, 2, 3].map(|id| in_memory(&network, with_snapshots_every(100, id), LARGE));
    rotate(&nodes, [0, 0, 1]).await;
    // After a snapshot of this size, the small commands of this test never make another one due.
    for node in &nodes {
        while node.propose(String::new()).await.is_err() {}
        node.raft().snapshot().await.unwrap();
    }
    write_up_to(&nodes[0], 130).await;
    expect_only_the_third_to_be_wrong(nodes).await;
}

fn disputes(nodes: &[Replicated<Queue>; 3]) -> usize {
    nodes.iter().filter(|node| node.raft().is_state_disputed()).count()
}

/// Gives three nodes three different large states, and restarts them without their faults.
async fn restarted_in_dispute(directory: &Path) -> [Replicated<Queue>; 3] {
    let start = |network: &Loopback| {
        [1, 2, 3].map(|id: u64| {
            let storage = FileStorage::open(directory.join(id.to_string())).unwrap();
            let builder = Raft::builder(with_snapshots_every(60, id)).storage(storage);
            builder.transport(network.join()).replicate(Queue::with_ballast(LARGE)).unwrap()
        })
    };
    let network = Loopback::network();
    let nodes = start(&network);
    rotate(&nodes, [0, 1, 2]).await;
    while disputes(&nodes) < 3 {
        drop(nodes[0].propose(String::new()).await);
        for node in &nodes {
            catch_up(node).await;
            node.raft().snapshot().await.unwrap();
        }
    }
    for node in &nodes {
        catch_up(node).await;
    }
    stop(nodes).await;

    let network = Loopback::network();
    let nodes = start(&network);
    for node in &nodes {
        catch_up(node).await;
    }
    assert_eq!(disputes(&nodes), 3);
    nodes
}

/// Returns when the first node knows that the member is gone.
async fn remove(nodes: &[Replicated<Queue>; 3], member: usize) {
    let (first, id) = (nodes[0].raft(), nodes[member].raft().id());
    until("the removal", async || {
        for node in nodes {
            drop(node.raft().remove_member(id).await);
        }
        let is_member = first.status().borrow().membership.members().contains_key(&id);
        (!is_member).then_some(())
    })
    .await;
    catch_up(&nodes[0]).await;
}

#[tokio::test]
async fn a_stored_dispute_outlasts_its_peer_and_can_be_dismissed() {
    let directory = tempfile::tempdir().unwrap();
    let nodes = restarted_in_dispute(directory.path()).await;
    let first = nodes[0].raft();
    remove(&nodes, 1).await;
    assert!(first.is_state_disputed(), "the two remaining nodes still differ");

    // The first node is now a majority, but it takes no fingerprint without further writes.
    remove(&nodes, 2).await;
    first.resume_serving().await.unwrap();
    until("the dismissal", async || (!first.is_state_disputed()).then_some(())).await;
    assert!(!first.is_proven_wrong());
    stop(nodes).await;
}

#[tokio::test]
async fn a_dispute_about_a_large_state_outlasts_a_restart_and_ends_when_a_majority_agrees() {
    let directory = tempfile::tempdir().unwrap();
    let nodes = restarted_in_dispute(directory.path()).await;

    // The restart has removed the faults, so the next command makes the states equal.
    let next_comparison = (nodes[0].raft().applied_index().get() + 2).next_power_of_two();
    write_up_to(&nodes[0], next_comparison.max(64)).await;
    until("the agreement", async || (disputes(&nodes) == 0).then_some(())).await;
    stop(nodes).await;
}
