//! Transfers of leadership, both requested and automatic.

use raft_api::EtcdError;
use raft_api::etcdserverpb as pb;
use raft_api::membership as own;
use raft_tests::{Cluster, Load, Settings, eventually, http, raftctl};
use tokio::process::Command;

/// Leadership goes round under load, asked of every member in turn. Writers see only retryable
/// errors, and nothing is lost.
#[tokio::test(flavor = "multi_thread")]
async fn leadership_goes_round_under_load() {
    let cluster = Cluster::with_members(3).await;
    let load = Load::start("w", &cluster.urls(), 8, 100);
    load.progress(50).await;
    for round in 0..6 {
        let (asked, target) = (cluster.client(round % 3), cluster.member_id((round + 1) % 3));
        let request = own::TransferLeadershipRequest { target };
        let answer = asked.transfer_leadership(request).await.unwrap();
        assert_eq!(answer.leader, target);
        eventually("the target leads", || async {
            let leader = asked.status(pb::StatusRequest {}).await?.leader;
            let is_led = leader == target;
            is_led
                .then_some(())
                .ok_or_else(|| raft_api::tonic::Status::not_found(format!("{leader:x} leads")))
        })
        .await;
        load.progress(50).await;
    }
    let before = cluster.member_id(cluster.leader().await);
    let any = own::TransferLeadershipRequest { target: 0 };
    let answer = cluster.client(0).transfer_leadership(any).await.unwrap();
    assert_ne!(answer.leader, before, "zero is the most up-to-date voter");
    load.stop().await.check(&cluster.client(0)).await;
    let mut transfers = 0;
    for member in 0..3 {
        let metrics = http(cluster.ports().client(member), "GET", "/metrics").await.unwrap().body;
        let line = metrics.lines().find(|it| it.starts_with("raftd_leadership_transfers_total "));
        let count = line.and_then(|line| line.rsplit(' ').next()?.parse::<u64>().ok());
        transfers += count.unwrap();
    }
    // The first round may have asked for the one that led already.
    assert!((6..=7).contains(&transfers), "{transfers} transfers");
}

/// As in etcd, only the leader accepts `MoveLeader`, with the same errors.
#[tokio::test(flavor = "multi_thread")]
async fn mnt_9_move_leader_answers_as_etcd() {
    let mut cluster = Cluster::with_members(3).await;
    let leader = cluster.leader().await;
    let follower = (leader + 1) % 3;
    let ask = async |cluster: &Cluster, asked: usize, target_id: u64| {
        let answer = cluster.client(asked).move_leader(pb::MoveLeaderRequest { target_id }).await;
        answer.map_err(|status| EtcdError::from_status(&status))
    };
    let no = |error| Err(Some(error));
    let target = cluster.member_id(follower);
    assert_eq!(ask(&cluster, follower, target).await, no(EtcdError::NotLeader));
    assert_eq!(ask(&cluster, leader, 77).await, no(EtcdError::BadLeaderTransferee));
    assert_eq!(ask(&cluster, leader, 0).await, no(EtcdError::BadLeaderTransferee));
    let new = cluster.add_place();
    let url = cluster.peer_url(new);
    let learner = cluster.client(leader).add_member(&url, true).await.unwrap().id;
    assert_eq!(ask(&cluster, leader, learner).await, no(EtcdError::BadLeaderTransferee));
    let own = cluster.member_id(leader);
    assert!(ask(&cluster, leader, own).await.is_ok(), "it leads already");
    let answer = ask(&cluster, leader, target).await.unwrap();
    assert_eq!(answer.header, None, "as etcd");
    assert_eq!(cluster.leader().await, follower);
}

/// A preferred member becomes the leader after a while, also after a transfer to another member.
#[tokio::test(flavor = "multi_thread")]
async fn a_preferred_member_leads() {
    let flags = vec!["--preferred-leaders=n3".to_owned()];
    let mut cluster = Cluster::start(Settings { flags, ..Settings::default() }).await;
    let preferred = cluster.member_id(2);
    let leads = async |cluster: &Cluster| {
        let client = cluster.client(0);
        eventually("the preferred member leads", || async {
            let leader = client.status(pb::StatusRequest {}).await?.leader;
            (leader == preferred)
                .then_some(())
                .ok_or_else(|| raft_api::tonic::Status::not_found(format!("{leader:x} leads")))
        })
        .await;
    };
    leads(&cluster).await;
    cluster.kill(2).await;
    let load = Load::start("w", &cluster.urls()[..2], 4, 100);
    load.progress(50).await;
    cluster.restart(2).await;
    leads(&cluster).await;
    load.progress(50).await;
    load.stop().await.check(&cluster.client(2)).await;
}

/// Starts a cluster with leader placement and these flags, and cuts the link between its leader and
/// the next member. Returns the cluster and the leader.
async fn with_cut_link(flags: Vec<String>) -> (Cluster, usize) {
    // The election timeout is long enough that a busy machine doesn't change the leader.
    let defaults = Settings { election_ms: 1500, ..Settings::default() };
    let settings = Settings { is_proxied: true, places_leader: true, flags, ..defaults };
    let cluster = Cluster::start(settings).await;
    let leader = cluster.leader().await;
    cluster.network().cut(leader, (leader + 1) % 3);
    cluster.network().cut((leader + 1) % 3, leader);
    (cluster, leader)
}

/// The member that reaches everyone takes over, and the operator can see why. A second cluster has
/// the same fault for longer, but keeps its leader because placement is turned off.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_with_a_cut_link_is_replaced_unless_placement_is_off() {
    let (fixed, fixed_leader) = with_cut_link(vec!["--no-leader-placement".to_owned()]).await;
    let (cluster, old) = with_cut_link(Vec::new()).await;
    let (cut_off, new) = ((old + 1) % 3, (old + 2) % 3);
    let name = |member| format!("{}({:x})", cluster.name(member), cluster.member_id(member));
    let why = format!(
        "leadership moved from {0} to {1} because {0} had no working link to {2}",
        name(old),
        name(new),
        name(cut_off)
    );
    cluster.log(old).wait_for(0, &why).await;
    cluster.log(new).wait_for(0, &why).await;
    assert_eq!(cluster.leader().await, new);
    cluster.client(cut_off).write("k", "v").await.unwrap();

    let (url, port) = (cluster.url(new), cluster.ports().client(new));
    let degraded = format!("{} has no working link to {}", name(old), name(cut_off));
    eventually("the status and the console name the member and the reason", || async {
        let arguments = ["--endpoints", &url, "status", "-w", "json"];
        let status = Command::new(raftctl()).args(arguments).output().await.unwrap();
        let console = http(port, "GET", "/console/state").await.unwrap().body;
        let printed = [status.stdout, status.stderr].map(|text| String::from_utf8(text).unwrap());
        let is_shown = |text: &String| text.contains(&why) && text.contains(&degraded);
        let is_everywhere = printed.iter().all(is_shown) && is_shown(&console);
        if is_everywhere { Ok(()) } else { Err(printed.concat() + &console) }
    })
    .await;
    let status = cluster.client(new).status(pb::StatusRequest {}).await.unwrap();
    assert!(status.errors.is_empty(), "a warning isn't an error: {status:?}");
    let metrics = http(cluster.ports().client(old), "GET", "/metrics").await.unwrap().body;
    assert!(metrics.contains(r#"raft_leader_moves_total{reason="partly_connected"} 1"#));

    let status = fixed.client(fixed_leader).status(pb::StatusRequest {}).await.unwrap();
    assert_eq!(status.leader, fixed.member_id(fixed_leader));
}

/// Clients of a leader that stops connect to another member at the moment when there is no leader.
/// Their calls wait for the next one, even those that require a leader, because etcd's client ends
/// a watch if it gets no token then.
#[tokio::test(flavor = "multi_thread")]
async fn calls_that_require_a_leader_outlast_a_change() {
    let mut cluster = Cluster::with_members(3).await;
    let leader = cluster.leader().await;
    let (stopped, mut stopping) = tokio::sync::oneshot::channel::<()>();
    let clients = [1, 2].map(|step| cluster.client((leader + step) % 3).needing_leader());
    let calls = tokio::spawn(async move {
        let mut calls = 0;
        while stopping.try_recv().is_err() {
            for client in &clients {
                client.read("k").await.unwrap();
                calls += 1;
            }
        }
        calls
    });
    cluster.stop(leader).await;
    stopped.send(()).unwrap();
    assert!(calls.await.unwrap() > 0);
}
