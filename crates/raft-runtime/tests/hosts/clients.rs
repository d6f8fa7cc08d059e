//! Remote clients and feeds of groups that move and split.

use raft_runtime::feed::{Change, FeedError, Position};
use raft_runtime::remote::{Client, Listener, Queries};
use raft_runtime::{Outcome, TypedStateMachine};

use super::*;

impl Queries for Word {
    type Query = ();
    type Found = String;
    fn query(&self, (): ()) -> String {
        self.0.clone()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_with_one_address_follows_a_group_through_a_split_and_a_move() {
    let (mut cluster, [old, new]) = (Cluster::new(4, 1).await, [1, 2].map(GroupId::new));
    let serve = |id| {
        let listener = Listener::new("127.0.0.1:0").with_state::<Word>();
        cluster[id].serve_clients(listener, |_, _, _| true).unwrap()
    };
    let client = Client::connect(&[1, 2, 3, 4].map(serve)[..1]).await.unwrap();
    let group = |id| client.group::<Word>(id).with_timeout(PATIENCE);
    let (before, ()) = group(old).propose_with_position("head|tail".into()).await.unwrap();
    in_time(cluster[1].split(old, new, "|")).await.unwrap();
    let mut changes = group(old).changes(before);
    let Some(Ok((_, Change::Split { new: part, at, start }))) = changes.next().await else {
        panic!("no split")
    };
    assert_eq!((part, &at[..]), (new, &b"|"[..]));
    let (position, ()) = group(new).propose_with_position("tail".into()).await.unwrap();
    assert_eq!(
        group(new).changes(start).next().await,
        Some(Ok((position, Change::Command("tail".into()))))
    );
    assert_eq!(group(new).changes(before).next().await, Some(Err(FeedError::OtherHistory)));
    assert_eq!(group(new).changes(Position::START).next().await, Some(Err(FeedError::Compacted)));

    in_time(cluster[2].drain(node(1), nodes(&[2, 3, 4]))).await.unwrap();
    assert_eq!(group(new).query(Consistency::Linearizable, ()).await.unwrap(), "tail");
    cluster.stop(1).await;
    let (position, ()) = group(old).propose_with_position("moved".into()).await.unwrap();
    assert_eq!(changes.next().await, Some(Ok((position, Change::Command("moved".into())))));
    let absent = group(GroupId::new(9)).with_timeout(Duration::from_secs(2));
    let error = absent.propose(String::new()).await.unwrap_err().to_string();
    assert!(error.starts_with("not applied") && error.contains("9 is not running on"), "{error}");
    cluster.end().await;
}

fn listen(cluster: &Cluster, id: u64) -> std::net::SocketAddr {
    let listener = Listener::new("127.0.0.1:0").with_state::<Word>();
    cluster[id].serve_clients(listener, |_, _, _| true).unwrap()
}

/// Checks that every kind of call to group 1 fails and says why, and that group 2 still works.
async fn assert_told_of_new_lineage(client: &Client) {
    let group = |id| client.group::<Word>(GroupId::new(id)).with_timeout(2 * PATIENCE);
    let refused = in_time(group(1).propose("blind".into())).await.unwrap_err();
    assert_eq!(refused.outcome(), Outcome::NotApplied);
    for error in [
        refused.to_string(),
        in_time(group(1).query(Consistency::Linearizable, ())).await.unwrap_err().to_string(),
        in_time(group(1).query(Consistency::Stale, ())).await.unwrap_err().to_string(),
        in_time(group(1).state()).await.unwrap_err().to_string(),
    ] {
        assert!(
            error.contains("restored or recovered") && error.contains("new `Client`"),
            "{error}"
        );
    }
    let mut changes = group(1).changes(Position::START);
    assert_eq!(in_time(changes.next()).await, Some(Err(FeedError::OtherHistory)));
    in_time(group(2).propose("unaffected".into())).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_is_told_when_a_group_that_it_has_used_is_restored() {
    let (cluster, id) = (Cluster::new(3, 2).await, GroupId::new(1));
    let addresses = [1, 2, 3].map(|id| listen(&cluster, id));
    let connect = async || Client::connect(addresses).await.unwrap();
    let group = |client: &Client| client.group::<Word>(id).with_timeout(PATIENCE);
    let (writer, reader, idle) = (connect().await, connect().await, connect().await);
    group(&writer).propose("lost".into()).await.unwrap();
    assert_eq!(group(&reader).query(Consistency::Linearizable, ()).await.unwrap(), "lost");

    let backup = TypedStateMachine::new(Word("saved".into()));
    in_time(cluster[1].restore_group(id, nodes(&[1, 2, 3]), backup)).await.unwrap();
    assert_told_of_new_lineage(&writer).await;
    assert_told_of_new_lineage(&reader).await;
    for client in [idle, connect().await] {
        assert_eq!(group(&client).query(Consistency::Linearizable, ()).await.unwrap(), "saved");
    }
    cluster.end().await;
}

/// A recovery keeps the sessions, so only the node can keep the command out of the log.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recovered_group_applies_no_command_of_a_client_from_before() {
    let (mut cluster, id) = (Cluster::new(2, 1).await, GroupId::new(1));
    in_time(cluster[1].create_groups([GroupId::new(2)], nodes(&[1]))).await.unwrap();
    let client = Client::connect([listen(&cluster, 1)]).await.unwrap();
    client.group::<Word>(id).with_timeout(PATIENCE).propose("kept".into()).await.unwrap();
    cluster.stop(2).await;
    in_time(cluster[1].recover().without([node(2)])).await.unwrap();
    assert_told_of_new_lineage(&client).await;
    assert_eq!(cluster.read(1, 1).await, "kept");
    cluster.end().await;
}
