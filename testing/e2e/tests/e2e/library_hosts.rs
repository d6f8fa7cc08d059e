//! Hosts of many groups over TCP, where a wiped node knows its peers only from their calls.

use raft_runtime::{
    Consistency, GroupHost, GroupId, InMemoryStateMachine, MemoryStorage, NodeId, RaftConfig,
};
use raft_tests::{Ports, TIMEOUT, eventually};
use tokio::time::timeout;

#[tokio::test(flavor = "multi_thread")]
async fn a_wiped_host_that_creates_its_group_at_every_start_finds_the_members_that_joined_later() {
    let (ports, id) = (Ports::lease(), GroupId::new(1));
    let addresses = [0, 1, 2].map(|index| format!("127.0.0.1:{}", ports.peer(index)));
    let start = async |node: u64, address: &str| {
        let builder = GroupHost::builder(RaftConfig::join_at(node, address.to_owned()));
        let builder = builder.storage(MemoryStorage::new());
        builder
            .start_groups(|group| group.state_machine(InMemoryStateMachine::new()))
            .await
            .unwrap()
    };
    let start_first = async || {
        let host = start(1, &addresses[0]).await;
        let created = host.create_groups([id], [(1, addresses[0].clone())]);
        timeout(TIMEOUT, created).await.unwrap().unwrap();
        host
    };

    let first = start_first().await;
    let (group, mut later) = (first.raft(id).unwrap(), Vec::new());
    for (node, address) in (2..).zip(&addresses[1..]) {
        later.push(start(node, address).await);
        group.add_member(NodeId::new(node).unwrap(), address.clone()).await.unwrap();
    }
    group.status().wait_for(|status| status.membership.voters().len() == 3).await.unwrap();
    group.propose("key\0kept").await.unwrap();
    first.shutdown().await;

    let first = start_first().await;
    timeout(TIMEOUT, later[0].readmit_node(first.id())).await.unwrap().unwrap();
    let read = eventually("node 1 has the group's data", async || {
        let group = first.raft(id).ok_or_else(|| "it has no replica".to_owned())?;
        group.read(Consistency::Linearizable, "key").await.map_err(|error| error.to_string())
    });
    assert_eq!(read.await, "kept");
    for host in later.iter().chain([&first]) {
        host.shutdown().await;
    }
}
