//! A panic of the state machine stops the node, and all callers get an error.

use bytes::Bytes;
use raft_runtime::{
    EntryId, FatalError, Halted, Loopback, MemoryStorage, Outcome, Raft, RaftConfig, SnapshotError,
    SnapshotSource, StateMachine,
};

/// Panics at the command `panic`.
struct Fragile;

impl StateMachine for Fragile {
    fn apply(&mut self, _: EntryId, command: &[u8]) -> Result<Bytes, FatalError> {
        assert_ne!(command, b"panic", "this command was meant to");
        Ok(Bytes::new())
    }

    fn query(&self, _: &[u8]) -> Bytes {
        Bytes::new()
    }

    fn snapshot(&self) -> Result<Box<dyn SnapshotSource>, FatalError> {
        Ok(Box::new(None::<Bytes>))
    }

    fn restore(&mut self, _: &mut dyn SnapshotSource) -> Result<(), SnapshotError> {
        Ok(())
    }
}

/// Pending and later proposals fail, and `Host::run` returns the reason.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_state_machine_that_panics_ends_its_node_aloud() {
    let host = Raft::builder(RaftConfig::new(1, vec![]))
        .storage(MemoryStorage::new())
        .state_machine(Fragile)
        .transport(Loopback::network().join())
        .build()
        .expect("all parts are given");
    let node = host.handle();
    let running = tokio::spawn(host.run());
    node.propose("calm").await.expect("it serves");
    let error = node.propose("panic").await.expect_err("its outcome is unknown");
    assert_eq!(error.outcome(), Outcome::Unknown, "{error}");
    let halted = running.await.expect("the panic stays in its thread");
    assert!(matches!(halted, Err(Halted::Panicked("apply"))), "{halted:?}");
    node.propose("late").await.expect_err("it stopped");
}
