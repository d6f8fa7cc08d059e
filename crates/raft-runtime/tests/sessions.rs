//! Client sessions through the handle: a command takes effect once, despite retries and elections.

use std::time::Duration;

use bytes::Bytes;
use raft_runtime::{
    EntryId, FatalError, Loopback, MemoryStorage, NodeId, Outcome, Raft, RaftConfig, SessionLimits,
    SnapshotError, SnapshotSource, StateMachine, WriteError,
};

/// Counts its commands, and answers how many there were.
struct Counter(u32);

impl StateMachine for Counter {
    fn apply(&mut self, _: EntryId, _: &[u8]) -> Result<Bytes, FatalError> {
        self.0 += 1;
        Ok(self.query(&[]))
    }
    fn query(&self, _: &[u8]) -> Bytes {
        self.0.to_string().into()
    }
    fn snapshot(&self) -> Result<Box<dyn SnapshotSource>, FatalError> {
        Ok(Box::new(Some(self.query(&[]))))
    }
    fn restore(&mut self, snapshot: &mut dyn SnapshotSource) -> Result<(), SnapshotError> {
        let text = String::from_utf8(snapshot.read_all()?).unwrap_or_default();
        self.0 = text.parse().map_err(|_| SnapshotError::malformed("a number"))?;
        Ok(())
    }
}

fn start(network: &Loopback, id: u64, peers: Vec<u64>, limits: SessionLimits) -> Raft {
    let config = RaftConfig::new(id, peers)
        .with_heartbeat_interval(Duration::from_millis(20))
        .with_election_timeout(Duration::from_millis(100), Duration::from_millis(200));
    Raft::builder(config)
        .storage(MemoryStorage::new())
        .state_machine(Counter(0))
        .transport(network.join())
        .operation_timeout(Duration::from_secs(30))
        .session_limits(limits)
        .start()
        .expect("all parts are given")
}

/// The leader is cut off again and again while a client counts through one node: no step is lost,
/// and none is made twice.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_command_counts_once_while_leaders_change() {
    let network = Loopback::network();
    let limits = SessionLimits::default();
    let nodes: Vec<Raft> = (1..=3)
        .map(|id| start(&network, id, (1..=3).filter(|peer| *peer != id).collect(), limits))
        .collect();
    let session = nodes[0].open_session().await.unwrap();
    let client = tokio::spawn(async move {
        for expected in 1..=400 {
            assert_eq!(session.propose("one more").await.unwrap(), expected.to_string());
        }
    });
    for _ in 0..8 {
        let before = nodes.iter().map(Raft::applied_index).max().unwrap();
        let mut status = nodes[1].status();
        let leader = status.wait_for(|status| status.leader.is_some()).await.unwrap().leader;
        network.isolate(leader.unwrap());
        let witness = nodes.iter().find(|node| Some(node.id()) != leader).unwrap();
        let mut status = witness.status();
        let other = |now: Option<NodeId>| now.is_some() && now != leader;
        status.wait_for(|status| other(status.leader)).await.unwrap();
        network.heal();
        if !client.is_finished() {
            nodes[0].wait_applied(before.next()).await.unwrap();
        }
    }
    client.await.unwrap();
    for node in nodes {
        node.shutdown().await;
    }
}

/// A request can be sent again as long as it is kept. When its session has ended, the error says
/// whether it was applied.
#[tokio::test]
async fn a_request_says_what_became_of_it() {
    let network = Loopback::network();
    let node = start(&network, 1, vec![], SessionLimits { sessions_max: 1, ..Default::default() });
    let session = node.open_session().await.unwrap();
    let (first, second) = (session.request("a"), session.request("b"));
    assert_eq!(second.send().await.unwrap(), "1");
    assert_eq!(first.send().await.unwrap(), "2");
    assert_eq!(second.send().await.unwrap(), "1", "it is answered as the first time");

    let other = node.open_session().await.unwrap();
    let error = first.send().await.unwrap_err();
    assert_eq!(error.outcome(), Outcome::Unknown, "{error}");
    let error = session.propose("c").await.unwrap_err();
    assert_eq!((&error, error.outcome()), (&WriteError::NoSession, Outcome::NotApplied));
    assert_eq!(other.propose("d").await.unwrap(), "3");
    other.close().await.unwrap();
    node.shutdown().await;
}

/// The first attempt is in the log of a leader without a quorum, which may still commit it.
#[tokio::test]
async fn a_repeated_request_that_finds_no_room_has_an_unknown_outcome() {
    let network = Loopback::network();
    let [one, two] = [(1, 2), (2, 1)].map(|(id, peer)| {
        Raft::builder(RaftConfig::new(id, vec![peer]))
            .storage(MemoryStorage::new())
            .state_machine(Counter(0))
            .transport(network.join())
            .admission_bytes_max(1000)
            .start()
            .expect("all parts are given")
    });
    let impatient = one.with_timeout(Duration::from_millis(200));
    let session = loop {
        if let Ok(session) = impatient.open_session().await {
            break session;
        }
    };
    two.shutdown().await;
    let request = session.request("a");
    request.send().await.unwrap_err();
    let patient = one.with_timeout(Duration::from_mins(1));
    let error = tokio::select! {
        biased;
        ended = patient.propose(vec![0; 1000]) => panic!("{ended:?} without a quorum"),
        sent = request.send() => sent.unwrap_err(),
    };
    assert_eq!(error.outcome(), Outcome::Unknown, "{error}");
    one.shutdown().await;
}
