//! What a command costs in calls to the disk, and what happens if one fails or finds it full.

use std::io;
use std::net::TcpListener;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use raft_runtime::{
    FileOptions, FileStorage, Halted, InMemoryStateMachine, Outcome, Raft, RaftConfig,
};
use raft_storage::disk::{Environment, MemoryDisk};
use tokio::time::{Interval, MissedTickBehavior, interval};

use crate::hooked_disk::{Hooked, Hooks, TOTAL};

/// What happens to the next write, and to all writes after it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Trap {
    Fail,
    Panic,
    Full,
}

#[derive(Clone, Copy, Debug, Default)]
struct Calls {
    trap: Option<Trap>,
    is_trapped: bool,
    writes: u64,
    syncs: u64,
    space_checks: u64,
}

/// The calls of a disk in memory, which is quick on any machine.
#[derive(Clone, Default)]
struct Watched(Arc<Mutex<Calls>>);

impl Watched {
    fn calls(&self) -> MutexGuard<'_, Calls> {
        self.0.lock().unwrap()
    }

    fn is_trapped(&self, trap: Trap) -> bool {
        let mut calls = self.calls();
        calls.is_trapped |= calls.trap == Some(trap);
        calls.is_trapped && calls.trap == Some(trap)
    }

    fn mend(&self) {
        self.calls().trap = None;
    }
}

impl Hooks for Watched {
    fn before_write(&self) {
        self.calls().writes += 1;
    }

    fn before_sync(&self) -> io::Result<()> {
        assert!(!self.is_trapped(Trap::Panic), "the driver of the disk has a bug");
        if self.is_trapped(Trap::Fail) {
            return Err(io::Error::other("the disk is broken"));
        }
        self.calls().syncs += 1;
        Ok(())
    }

    fn before_allocation(&self) -> io::Result<()> {
        if self.is_trapped(Trap::Full) { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
    }

    fn free_bytes(&self) -> u64 {
        self.calls().space_checks += 1;
        TOTAL
    }
}

/// Starts nodes that speak TCP, with the leader first.
async fn start(count: u64) -> Vec<(Raft, Watched)> {
    let listeners: Vec<_> = (0..count).map(|_| TcpListener::bind("127.0.0.1:0").unwrap()).collect();
    let addresses: Vec<_> = listeners.into_iter().map(|it| it.local_addr().unwrap()).collect();
    let start = |id| {
        let config = RaftConfig::new(id, vec![])
            .with_addresses((1..).zip(addresses.iter().map(ToString::to_string)))
            .with_heartbeat_interval(Duration::from_millis(100))
            .with_election_timeout(Duration::from_secs(1), Duration::from_secs(2));
        let (disk, environment) = (Watched::default(), Environment::system().unwrap());
        let options = FileOptions::default().with_segment_bytes(4 << 20);
        let hooked = Arc::new(Hooked(MemoryDisk::default(), disk.clone()));
        let storage = FileStorage::open_with(hooked, environment, "/", options);
        let builder = Raft::builder(config).storage(storage.unwrap());
        (builder.state_machine(InMemoryStateMachine::new()).start().unwrap(), disk)
    };
    let mut nodes: Vec<_> = (1..=count).map(start).collect();
    for (node, _) in &nodes {
        node.propose("key\0first").await.unwrap();
    }
    let leader = nodes[0].0.leader();
    nodes.sort_by_key(|(node, _)| Some(node.id()) != leader);
    nodes
}

/// A rate at which nodes have time to spare, also in a debug build.
fn light_load() -> Interval {
    let mut load = interval(Duration::from_millis(10));
    load.set_missed_tick_behavior(MissedTickBehavior::Delay);
    load
}

/// Proposes, without waiting for answers, until a write runs into the trap.
async fn run_into(trap: Trap, (node, disk): &(Raft, Watched)) {
    disk.calls().trap = Some(trap);
    let mut load = light_load();
    while !disk.calls().is_trapped {
        load.tick().await;
        let node = node.clone();
        tokio::spawn(async move { node.propose("key\0trapped").await });
    }
}

async fn stop(nodes: Vec<(Raft, Watched)>) {
    for (node, _) in nodes {
        node.shutdown().await;
    }
}

/// The least that a command needs is a write and a sync on each member, and entries, an
/// acknowledgement and the commit index between the leader and each follower. A pause of the
/// machine joins commands, so one undisturbed series is enough.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lone_command_costs_each_member_one_write_and_one_sync() {
    const COMMANDS: u64 = 10;
    let (nodes, mut load) = (start(3).await, light_load());
    let leader = &nodes[0].0;
    let sent = || leader.metrics().network().peers.values().map(|it| it.sent.messages).sum::<u64>();
    let mut seen = Vec::new();
    for _ in 0..300 {
        let before = sent();
        for (_, disk) in &nodes {
            *disk.calls() = Calls::default();
        }
        for _ in 0..COMMANDS {
            load.tick().await;
            leader.propose("key\0value").await.unwrap();
        }
        for (node, _) in &nodes {
            node.wait_applied(leader.applied_index()).await.unwrap();
        }
        seen = nodes.iter().map(|(_, disk)| *disk.calls()).collect();
        let is_least = |calls: &Calls| {
            (calls.writes, calls.syncs) == (COMMANDS, COMMANDS) && calls.space_checks <= 2
        };
        // The series lasts for one heartbeat, or two.
        if seen.iter().all(is_least) && sent() - before <= 2 * (2 * COMMANDS + 2) {
            return stop(nodes).await;
        }
    }
    panic!("no series had the least cost; the last had {seen:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_error_or_a_panic_in_a_write_stops_the_node() {
    for trap in [Trap::Fail, Trap::Panic] {
        let nodes = start(1).await;
        run_into(trap, &nodes[0]).await;
        let halted = nodes[0].0.stopped().await.unwrap_err();
        assert_eq!(matches!(halted, Halted::Storage(_)), trap == Trap::Fail, "{halted}");
        assert_eq!(matches!(halted, Halted::Panicked("disk")), trap == Trap::Panic, "{halted}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_that_finds_the_disk_full_waits_for_space_and_not_for_ever_at_a_shutdown() {
    for is_mended in [true, false] {
        let (nodes, mut load) = (start(1).await, light_load());
        let (node, disk) = &nodes[0];
        run_into(Trap::Full, &nodes[0]).await;
        let hasty = node.with_timeout(Duration::from_millis(500));
        let error = loop {
            load.tick().await;
            if let Err(error) = hasty.propose("key\0waiting").await {
                break error;
            }
        };
        assert_eq!(error.outcome(), Outcome::Unknown, "{error}");
        if is_mended {
            disk.mend();
            while node.propose("key\0after").await.is_err() {}
        }
        stop(nodes).await;
    }
}
