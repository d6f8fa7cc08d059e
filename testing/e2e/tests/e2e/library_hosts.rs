//! Hosts of many groups over TCP, where a wiped node knows its peers only from their calls.

use std::time::Duration;

use raft_runtime::{
    ClusterId, Consistency, Event, GroupHost, GroupId, InMemoryStateMachine, MemoryStorage, NodeId,
    Raft, RaftConfig,
};
use raft_tests::{Ports, TIMEOUT, eventually};
use tokio::time::timeout;

/// A call that waits never ends by itself, so a test can only give it this time to go wrong.
const TIME_TO_GO_WRONG: Duration = Duration::from_secs(1);

async fn start_empty(config: RaftConfig) -> GroupHost {
    let builder = GroupHost::builder(config).storage(MemoryStorage::new());
    builder.start_groups(|group| group.state_machine(InMemoryStateMachine::new())).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wiped_host_that_creates_its_group_at_every_start_finds_the_members_that_joined_later() {
    let (ports, id) = (Ports::lease(), GroupId::new(1));
    let addresses = [0, 1, 2].map(|index| format!("127.0.0.1:{}", ports.peer(index)));
    let start =
        |node: u64, address: &str| start_empty(RaftConfig::join_at(node, address.to_owned()));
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

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_host_creates_no_group_while_a_node_that_it_refuses_keeps_calling() {
    let (ports, id) = (Ports::lease(), GroupId::new(1));
    let [own, other] = [0, 1].map(|index| format!("127.0.0.1:{}", ports.peer(index)));
    let config = RaftConfig::join_at(1, own.clone()).with_bootstrap_delay(Duration::ZERO);
    let host = start_empty(config).await;
    let config = RaftConfig::new(2, vec![1]).with_addresses([(1, own.clone()), (2, other)]);
    let caller = Raft::builder(config.with_cluster_id(ClusterId::new(9)));
    let caller = caller.storage(MemoryStorage::new()).state_machine(InMemoryStateMachine::new());
    let caller = caller.start().unwrap();
    let mut events = caller.events();
    while !matches!(events.next().await.unwrap().what, Event::Refused { .. }) {}

    let create = || host.create_groups([id], [(1, own.clone())]);
    timeout(TIME_TO_GO_WRONG, create()).await.unwrap_err();
    caller.shutdown().await;
    timeout(TIMEOUT, create()).await.unwrap().unwrap();
    host.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_on_a_wiped_host_finds_the_node_that_the_group_has_grown_to() {
    let (ports, id) = (Ports::lease(), GroupId::new(1));
    let [own, other] = [0, 1].map(|index| format!("127.0.0.1:{}", ports.peer(index)));
    let (config, members) = (RaftConfig::join_at(1, own.clone()), [(1, own)]);
    let first = start_empty(config.clone()).await;
    let later = start_empty(RaftConfig::join_at(2, other.clone())).await;
    timeout(TIMEOUT, first.create_groups([id], members.clone())).await.unwrap().unwrap();
    let group = first.raft(id).unwrap();
    group.add_member(later.id(), other).await.unwrap();
    group.status().wait_for(|status| status.membership.voters().len() == 2).await.unwrap();
    group.propose("key\0old").await.unwrap();
    first.shutdown().await;

    let first = start_empty(config.with_bootstrap_delay(TIMEOUT)).await;
    let restore = first.restore_group(id, members, InMemoryStateMachine::new());
    timeout(TIMEOUT, restore.into_future()).await.unwrap().unwrap();
    eventually("node 2 has discarded the old replica", async || {
        later.list().is_empty().then_some(()).ok_or("it still has a replica")
    })
    .await;
    first.shutdown().await;
    later.shutdown().await;
}
