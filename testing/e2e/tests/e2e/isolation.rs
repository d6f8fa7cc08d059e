//! A member that can't reach a quorum sends its clients to other members.

use raft_api::EtcdError;
use raft_api::etcdserverpb as pb;
use raft_api::tonic::{Code, Status};
use raft_tests::{Client, Cluster, Load, Settings, eventually, http, http_with, raftctl};
use tokio::process::Command;

/// A member logs this when it starts to refuse calls.
const ISOLATED: &str = "can't reach a quorum and is sending its clients to other members";

const LEASE: i64 = 7;

/// Starts three members that all have the key `k` and a lease.
async fn proxied() -> Cluster {
    let cluster = Cluster::start(Settings { is_proxied: true, ..Settings::default() }).await;
    let client = cluster.client(0);
    client.lease_grant(pb::LeaseGrantRequest { id: LEASE, ttl: 600 }).await.unwrap();
    client.write("k", "before").await.unwrap();
    for member in 0..3 {
        let client = cluster.client(member);
        client.read("k").await.unwrap();
        // A member that has never caught up is still joining, so it wouldn't become isolated.
        let marker = cluster.data_dir(member).join("CAUGHT_UP");
        eventually("the member has caught up", || async { std::fs::metadata(&marker) }).await;
    }
    cluster
}

fn is_no_leader(status: &Status) -> bool {
    EtcdError::from_status(status) == Some(EtcdError::NoLeader)
}

fn is_reset(status: &Status) -> bool {
    status.code() == Code::Unavailable && format!("{status:?}").contains("REFUSED_STREAM")
}

/// Checks that an isolated member refuses what needs a quorum, and serves everything else.
async fn check_refusals(cluster: &Cluster, member: usize) {
    let (client, port) = (cluster.client(member), cluster.ports().client(member));
    for status in [
        client.write("k", "refused").await.unwrap_err(),
        client.read("k").await.unwrap_err(),
        client.keep_alive(LEASE).await.unwrap_err(),
        client.lease_revoke(pb::LeaseRevokeRequest { id: LEASE }).await.unwrap_err(),
        client.as_user("root", "secret").await.unwrap_err(),
        client.needing_leader().watch().await.map(drop).unwrap_err(),
    ] {
        assert!(is_no_leader(&status), "{status:?}");
    }
    let put = r#"{"key": "aw==", "value": "anNvbg=="}"#;
    let json = http_with(port, ("POST", "/v3/kv/put"), &[], put).await.unwrap();
    assert_eq!(json.status, 503);
    assert!(json.body.contains("etcdserver: no leader"), "{}", json.body);

    let go = Client::posing_as_go(&cluster.url(member));
    for status in [
        go.write("k", "reset").await.unwrap_err(),
        go.read("k").await.unwrap_err(),
        go.keep_alive(LEASE).await.unwrap_err(),
    ] {
        assert!(is_reset(&status), "{status:?}");
    }

    for client in [&client, &go] {
        let local = eventually("a serializable read works", || client.read_local("k")).await;
        assert_eq!(local.as_deref(), Some("before"));
        client.status(pb::StatusRequest {}).await.unwrap();
    }
    assert_eq!(http(port, "GET", "/livez").await.unwrap().status, 200);
    assert_eq!(http(port, "GET", "/readyz").await.unwrap().status, 503);
}

/// Heals the network, and checks that the member works and that no refused call had an effect.
async fn check_recovery(cluster: &Cluster, member: usize) {
    cluster.network().heal();
    let client = Client::posing_as_go(&cluster.url(member));
    eventually("the member accepts writes again", || client.write("healed", "")).await;
    assert_eq!(client.read("k").await.unwrap().as_deref(), Some("before"));
    assert!(client.keep_alive(LEASE).await.unwrap() > 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_is_cut_off_sends_its_clients_on() {
    let cluster = proxied().await;
    let old = cluster.leader().await;
    let from = cluster.log(old).len();
    cluster.network().isolate(old);
    cluster.log(old).wait_for(from, ISOLATED).await;
    check_refusals(&cluster, old).await;

    let other = cluster.client((old + 1) % 3);
    eventually("the majority writes", || other.write("majority", "")).await;
    let endpoints = format!("{},{}", cluster.url(old), cluster.url((old + 1) % 3));
    let put = ["--command-timeout=30s", "--endpoints", &endpoints, "put", "sent", "on"];
    let output = Command::new(raftctl()).args(put).output().await.unwrap();
    assert!(output.status.success(), "{output:?}");
    check_recovery(&cluster, old).await;
}

/// This follower can still receive from the others, but none of its calls can finish.
#[tokio::test(flavor = "multi_thread")]
async fn a_follower_that_nobody_hears_sends_its_clients_on() {
    let cluster = proxied().await;
    let leader = cluster.leader().await;
    let (mute, other) = ((leader + 1) % 3, (leader + 2) % 3);
    let from = cluster.log(mute).len();
    for to in [leader, other] {
        cluster.network().cut(mute, to);
    }
    let load = Load::start("w", &[cluster.url(leader)], 1, 10);
    cluster.log(mute).wait_for(from, ISOLATED).await;
    load.stop().await;
    // A new leader, or a moment in which the follower is slow to apply, suspends the isolation.
    let client = cluster.client(mute);
    eventually("the follower refuses a read", || async {
        match client.read("k").await {
            Err(status) if is_no_leader(&status) => Ok(()),
            result => Err(format!("{result:?}")),
        }
    })
    .await;
    eventually("a serializable read works", || client.read_local("k")).await;
    check_recovery(&cluster, mute).await;
}

/// A Go client with one endpoint retries at the same member, and must end up with etcd's error.
#[tokio::test(flavor = "multi_thread")]
async fn a_call_that_comes_back_gets_the_usual_error() {
    let mut cluster = proxied().await;
    let from = cluster.log(0).len();
    cluster.kill(1).await;
    cluster.kill(2).await;
    cluster.log(0).wait_for(from, ISOLATED).await;
    let client = Client::posing_as_go(&cluster.url(0));
    // On a busy machine, an attempt can come too late to count as the retry of the one before it.
    eventually("the retry fails with no leader", || async {
        let first = client.write("k", "refused").await.unwrap_err();
        let retry = client.write("k", "refused").await.unwrap_err();
        if is_reset(&first) && is_no_leader(&retry) {
            Ok(())
        } else {
            Err(format!("{first:?}, then {retry:?}"))
        }
    })
    .await;
    cluster.restart(1).await;
    check_recovery(&cluster, 0).await;
}
