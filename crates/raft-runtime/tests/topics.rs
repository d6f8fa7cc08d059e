//! Members ask each other about a topic: `Raft::serve_topic` and `Raft::ask_member`.

use std::time::Duration;

use raft_runtime::topics::TopicError;
use raft_runtime::{InMemoryStateMachine, Loopback, MemoryStorage, Raft, RaftConfig};

#[tokio::test]
async fn a_member_responds_only_while_it_serves_the_topic() {
    let network = Loopback::network();
    let [asker, server] = [(1, 2), (2, 1)].map(|(id, peer)| {
        Raft::builder(RaftConfig::new(id, vec![peer]))
            .storage(MemoryStorage::new())
            .state_machine(InMemoryStateMachine::new())
            .transport(network.join())
            .operation_timeout(Duration::from_mins(1))
            .start()
            .unwrap()
    });
    // Once a write has succeeded, the two nodes are connected.
    while asker.propose("k\0v").await.is_err() {}

    let mut requests = server.serve_topic("disk");
    let respond = async { requests.next().await.unwrap().respond("half full") };
    let (response, ()) = tokio::join!(asker.ask_member(server.id(), "disk"), respond);
    assert_eq!(response.unwrap(), "half full");
    assert_eq!(asker.ask_member(server.id(), "memory").await, Err(TopicError::NotServed));

    drop(requests);
    assert_eq!(asker.ask_member(server.id(), "disk").await, Err(TopicError::NotServed));
    asker.shutdown().await;
    server.shutdown().await;
}
