//! Members die at any moment, as `kill -9` makes them. No acknowledged write may be lost, none may
//! be executed twice, and the service returns.

use raft_api::etcdserverpb::RangeResponse;
use raft_tests::{Cluster, History, Load, Verdict, eventually};

/// Checks the history through every member, and compares their data.
///
/// A write whose outcome is unknown can still be applied between two reads. If the data differs and
/// the revision has changed, the comparison therefore starts over.
pub(super) async fn check_everywhere(cluster: &Cluster, history: &History) -> Verdict {
    let revision = |answer: &RangeResponse| answer.header.unwrap().revision;
    eventually("all members hold the same data", || async {
        let first = history.read(&cluster.client(0)).await;
        let verdict = history.check_answer(&first);
        for member in 1..cluster.len() {
            let answer = history.read(&cluster.client(member)).await;
            history.check_answer(&answer);
            if answer.kvs != first.kvs {
                assert!(revision(&answer) > revision(&first), "member {member} has other data");
                return Err("a write was applied between two reads");
            }
        }
        Ok(verdict)
    })
    .await
}

/// The leader of three is killed again and again while clients write through all members: each time
/// the other two keep serving, and afterwards every write has the outcome that its client received.
#[tokio::test(flavor = "multi_thread")]
async fn killed_leaders_cost_no_acknowledged_write() {
    const KILLS: usize = 5;
    let mut cluster = Cluster::with_members(3).await;
    let load = Load::start("w", &cluster.urls(), 24, 100);
    load.progress(500).await;
    for _ in 0..KILLS {
        let leader = cluster.leader().await;
        cluster.kill(leader).await;
        // This is more writes than were in flight at the kill, so some need a new leader.
        load.progress(500).await;
        cluster.restart(leader).await;
        load.progress(500).await;
    }
    let history = load.stop().await;
    let report = check_everywhere(&cluster, &history).await;
    assert!(report.acknowledged >= 500 + 1000 * KILLS, "{report:?}");
}

/// All three members are killed at once under load, and started again: acknowledged writes exist,
/// and revisions continue.
#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_killed_as_a_whole_remembers_what_it_acknowledged() {
    let mut cluster = Cluster::with_members(3).await;
    let load = Load::start("w", &cluster.urls(), 24, 100);
    for _ in 0..3 {
        load.progress(500).await;
        cluster.kill_all().await;
        (0..3).for_each(|member| cluster.launch(member));
        for member in 0..3 {
            cluster.ready(member).await;
        }
    }
    load.progress(100).await;
    let history = load.stop().await;
    check_everywhere(&cluster, &history).await;
    let next = cluster.client(0).write("after", "all").await.unwrap();
    assert!(next > history.revision_max(), "{next} is not after {}", history.revision_max());
}

/// A single member acknowledges only what is on its disk: killed under load, it has all of it.
#[tokio::test(flavor = "multi_thread")]
async fn a_single_member_forgets_nothing_when_it_is_killed() {
    let mut cluster = Cluster::with_members(1).await;
    let load = Load::start("w", &cluster.urls(), 16, 100);
    for _ in 0..4 {
        load.progress(200).await;
        cluster.kill(0).await;
        cluster.restart(0).await;
    }
    load.progress(50).await;
    let history = load.stop().await;
    let report = check_everywhere(&cluster, &history).await;
    assert!(report.acknowledged >= 850, "{report:?}");
}
