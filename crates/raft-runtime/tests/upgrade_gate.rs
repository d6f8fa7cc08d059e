//! Members ask each other whether they have been upgraded: `Raft::upgrade_gate`.

use raft_runtime::{InMemoryStateMachine, Loopback, MemoryStorage, Raft, RaftConfig};

#[tokio::test]
async fn the_gate_is_open_only_while_every_member_responds() {
    let network = Loopback::network();
    let [asker, other] = [(1, 2), (2, 1)].map(|(id, peer)| {
        Raft::builder(RaftConfig::new(id, vec![peer]))
            .storage(MemoryStorage::new())
            .state_machine(InMemoryStateMachine::new())
            .transport(network.join())
            .start()
            .unwrap()
    });
    // Once a write has succeeded, the two nodes are connected.
    while asker.propose("k\0v").await.is_err() {}
    while !asker.upgrade_gate().await.is_open() {
        tokio::task::yield_now().await;
    }

    network.isolate(other.id());
    let gate = asker.upgrade_gate().await;
    assert_eq!((gate.is_open(), gate.older, gate.silent), (false, vec![], vec![other.id()]));
    asker.shutdown().await;
    other.shutdown().await;
}
