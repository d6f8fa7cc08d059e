//! Complete nodes on a loopback network, used through their handles.

use std::time::Duration;

use raft_runtime::monitoring::{DurationStats, RoleName, Stage};
use raft_runtime::{
    Consistency, InMemoryStateMachine, Index, Loopback, MemoryStorage, NodeId, Outcome, Raft,
    RaftConfig, ReadError, WriteError,
};
use tokio::time::Instant;

use crate::identity::until;

fn config(id: u64, nodes: u64) -> RaftConfig {
    RaftConfig::new(id, (1..=nodes).filter(|peer| *peer != id).collect())
        .with_heartbeat_interval(Duration::from_millis(20))
        .with_election_timeout(Duration::from_millis(100), Duration::from_millis(200))
}

fn start(network: &Loopback, id: u64, nodes: u64) -> Raft {
    Raft::builder(config(id, nodes))
        .storage(MemoryStorage::new())
        .state_machine(InMemoryStateMachine::new())
        .transport(network.join())
        .operation_timeout(Duration::from_mins(1))
        .start()
        .expect("all parts are given")
}

fn group(network: &Loopback, nodes: u64) -> Vec<Raft> {
    (1..=nodes).map(|id| start(network, id, nodes)).collect()
}

/// Waits until all nodes name the same leader, and returns its index.
async fn leader(nodes: &[Raft]) -> usize {
    let agreed = until("an agreed leader", async || {
        let leader = nodes[0].leader()?;
        nodes.iter().all(|node| node.leader() == Some(leader)).then_some(leader)
    });
    usize::try_from(agreed.await.get()).expect("ids are small") - 1
}

async fn stop(nodes: Vec<Raft>) {
    for node in nodes {
        node.shutdown().await;
    }
}

/// Every node accepts proposals, answers them from its own state machine, and reads what any other
/// acknowledged.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_node_writes_and_reads() {
    for count in [1, 3, 5] {
        let network = Loopback::network();
        let nodes = group(&network, count);
        for (i, node) in nodes.iter().enumerate() {
            let before = node.propose(format!("key\0{i}")).await.unwrap();
            let expected = if i == 0 { String::new() } else { (i - 1).to_string() };
            assert_eq!(before, expected, "the answer is the value before");
            for reader in &nodes {
                let value = reader.read(Consistency::Linearizable, "key").await.unwrap();
                assert_eq!(value, i.to_string());
            }
        }
        stop(nodes).await;
    }
}

/// Many callers at every node at once: each is answered, and the last state is the same everywhere.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_callers_share_batches() {
    let network = Loopback::network();
    let nodes = group(&network, 3);
    let mut callers = Vec::new();
    for caller in 0..64 {
        let node = nodes[caller % 3].clone();
        callers.push(tokio::spawn(async move {
            for n in 0..50 {
                node.propose(format!("{caller}\0{n}")).await.unwrap();
            }
        }));
    }
    for caller in callers {
        caller.await.unwrap();
    }
    for node in &nodes {
        for caller in 0..64 {
            let value = node.read(Consistency::Linearizable, caller.to_string()).await.unwrap();
            assert_eq!(value, "49");
        }
        assert_eq!(node.metrics().waiting(), 0);
        assert_eq!(node.metrics().admission().bytes, 0);
    }
    stop(nodes).await;
}

/// The majority elects a new leader. The isolated old leader neither commits nor answers
/// linearizable reads, and becomes a follower when the network heals.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_cut_off_serves_nothing_and_heals() {
    let network = Loopback::network();
    let nodes = group(&network, 3);
    nodes[0].propose("key\0before").await.unwrap();
    let old = leader(&nodes).await;
    nodes[old].barrier(Consistency::Linearizable).await.unwrap();
    network.isolate(NodeId::new(old as u64 + 1).unwrap());

    let alone = &nodes[old];
    let hasty = alone.with_timeout(Duration::from_secs(2));
    let (write, read) =
        tokio::join!(hasty.propose("key\0lost"), hasty.read(Consistency::Linearizable, "key"));
    let error = write.unwrap_err();
    assert_ne!(error.outcome(), Outcome::Applied, "{error}");
    assert!(matches!(read.unwrap_err(), ReadError::NoLeader | ReadError::TimedOut { .. }));
    assert_eq!(alone.read(Consistency::Stale, "key").await.unwrap(), "before");

    let other = &nodes[(old + 1) % 3];
    other.propose("key\0after").await.unwrap();
    network.heal();
    assert_eq!(alone.read(Consistency::Linearizable, "key").await.unwrap(), "after");
    stop(nodes).await;
}

/// A proposal made while the leader dies is proposed again as soon as it is certain that it was not
/// applied; callers at the survivors see a delay and no error.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn survivors_carry_their_callers_through_an_election() {
    let network = Loopback::network();
    let nodes = group(&network, 3);
    nodes[0].propose("key\0before").await.unwrap();
    let old = leader(&nodes).await;
    nodes[old].shutdown().await;
    for step in 1..3 {
        let node = &nodes[(old + step) % 3];
        node.propose(format!("key\0{step}")).await.unwrap();
        let value = node.read(Consistency::Linearizable, "key").await.unwrap();
        assert_eq!(value, step.to_string());
        let roles = [RoleName::Leader, RoleName::Follower];
        assert!(roles.contains(&node.status_now().await.unwrap().role));
    }
    let stopped = nodes[old].propose("key\0never").await.unwrap_err();
    assert_eq!(stopped, WriteError::Stopped { accepted: false });
    stop(nodes).await;
}

/// `wait_applied` returns when the entry is applied, on every node, and fails when the node stops.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_applied_entry_wakes_its_waiters() {
    let network = Loopback::network();
    let nodes = group(&network, 3);
    leader(&nodes).await;
    let next = nodes[0].barrier(Consistency::Linearizable).await.unwrap().get() + 1;
    let waits = nodes.iter().cloned().map(|node| {
        tokio::spawn(async move { node.wait_applied(Index::new(next)).await.map(|()| node) })
    });
    let waits: Vec<_> = waits.collect();
    nodes[1].propose("key\0value").await.unwrap();
    for wait in waits {
        let node = wait.await.unwrap().unwrap();
        assert!(node.applied_index().get() >= next);
        node.wait_applied(Index::new(next)).await.unwrap();
    }
    let never = nodes[2].clone();
    let never = tokio::spawn(async move { never.wait_applied(Index::new(u64::MAX)).await });
    stop(nodes).await;
    assert_eq!(never.await.unwrap(), Err(ReadError::Stopped));
}

/// Waits until the stages include the last entry: the main loop takes the receipts of the disk and
/// the state machine only when another input wakes it.
async fn measured(node: &Raft) -> ([DurationStats; Stage::ALL.len()], u64) {
    loop {
        node.read(Consistency::Linearizable, "key").await.expect("there is a leader");
        let stages = Stage::ALL.map(|stage| node.metrics().stage(stage));
        let entries = node.status_now().await.expect("the node runs").last.index.get();
        if stages[3..6].iter().all(|stage| stage.count() == entries) {
            return (stages, entries);
        }
    }
}

/// Every node counts each entry of its log once in each stage. It measures the proposals of its
/// callers from the call to the answer, also if it forwards them. The sum of the consecutive stages
/// is at most the time that the callers waited.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_stage_of_a_proposal_is_measured() {
    let network = Loopback::network();
    let nodes = group(&network, 3);
    leader(&nodes).await;
    for node in &nodes {
        loop {
            let term = node.term();
            let (before, entries_before) = measured(node).await;
            let began = Instant::now();
            for n in 0..20 {
                node.propose(format!("key\0{n}")).await.unwrap();
            }
            let waited = began.elapsed();
            let (after, entries) = measured(node).await;
            if node.term() != term || entries != entries_before + 20 {
                // An election makes callers retry, and an entry of the leader itself, such as the
                // incarnation of a member, changes the counts.
                continue;
            }
            let mut whole = Duration::ZERO;
            for (stage, (before, after)) in Stage::ALL.into_iter().zip(before.iter().zip(&after)) {
                let is_sent = stage != Stage::Sent || node.leader() == Some(node.id());
                let expected = if is_sent { 20 } else { 0 };
                assert_eq!(after.count() - before.count(), expected, "{stage:?} at {}", node.id());
                if ![Stage::Sent, Stage::Durable, Stage::Answered].contains(&stage) {
                    whole += after.total.saturating_sub(before.total);
                }
            }
            assert!(!whole.is_zero() && whole <= waited, "{whole:?} of {waited:?}");
            break;
        }
    }
    stop(nodes).await;
}

/// Each answer is the value before, so the answers show the order in which commands were applied.
/// The commands are proposed before there is a leader, and are more than fit into one part.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_that_are_proposed_together_are_applied_once_and_in_order() {
    let network = Loopback::network();
    let start = |id| {
        let builder = Raft::builder(RaftConfig::new(id, (1..=3).filter(|it| *it != id).collect()));
        let builder = builder.storage(MemoryStorage::new()).transport(network.join());
        let builder = builder.operation_timeout(Duration::from_mins(1));
        builder.state_machine(InMemoryStateMachine::new()).start().unwrap()
    };
    let nodes: Vec<Raft> = (1..=3).map(start).collect();
    for (key, node) in nodes.iter().enumerate() {
        let results = node.propose_all((1..=5000).map(|value| format!("{key}\0{value}"))).await;
        let expected = std::iter::once(String::new()).chain((1..5000).map(|it| it.to_string()));
        assert_eq!(results, expected.map(|before| Ok(before.into())).collect::<Vec<_>>());
        assert_eq!((node.metrics().waiting(), node.metrics().pending_proposals()), (0, 0));
    }
    assert_eq!(nodes[0].propose_all(Vec::<String>::new()).await, []);
    stop(nodes).await;
}

/// The call comes before the election, so the commands around the large one wait for a leader.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_of_several_commands_has_its_own_result() {
    let nodes = group(&Loopback::network(), 3);
    let too_large = vec![b'x'; usize::try_from(config(1, 1).limits.command_bytes_max).unwrap() + 1];
    let commands = [b"key\0first".to_vec(), too_large, b"key\0last".to_vec()];
    let results = nodes[0].propose_all(commands).await;
    assert!(matches!(results[1], Err(WriteError::TooLarge { .. })), "{:?}", results[1]);
    assert_eq!([&results[0], &results[2]], [&Ok("".into()), &Ok("first".into())]);

    nodes[0].shutdown().await;
    let stopped = Err(WriteError::Stopped { accepted: false });
    assert_eq!(nodes[0].propose_all(["a\0b", "c\0d"]).await, [stopped.clone(), stopped]);
    stop(nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_without_a_leader_are_not_applied_and_leave_nothing_behind() {
    let alone = start(&Loopback::network(), 1, 3).with_timeout(Duration::from_millis(100));
    for result in alone.propose_all(["a\0b", "c\0d"]).await {
        assert_ne!(result.unwrap_err().outcome(), Outcome::Applied);
    }
    let too_large = vec![b'x'; usize::try_from(config(1, 1).limits.command_bytes_max).unwrap() + 1];
    // The node only sees the size if the large command reaches it before the timeout.
    let patient = alone.with_timeout(Duration::from_secs(2));
    let results = patient.propose_all([b"a\0b".to_vec(), too_large]).await;
    assert!(matches!(results[1], Err(WriteError::TooLarge { .. })), "{:?}", results[1]);
    // The future is dropped after its first poll.
    drop(tokio::time::timeout(Duration::ZERO, alone.propose_all(["a\0b", "c\0d"])).await);
    assert_eq!((alone.metrics().waiting(), alone.metrics().pending_proposals()), (0, 0));
    alone.shutdown().await;
}
