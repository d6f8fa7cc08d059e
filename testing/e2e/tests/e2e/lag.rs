//! A member that was away comes back and has to be given everything it missed.

use raft_tests::{Cluster, Load, Settings, eventually, http, raftctl};
use tokio::process::Command;

/// A member is down for thousands of writes. After its return it has all of them and serves local
/// reads.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_was_down_catches_up() {
    let mut cluster = Cluster::with_members(3).await;
    let before = cluster.client(0).write("before", "1").await.unwrap();
    let away = (cluster.leader().await + 1) % 3;
    cluster.kill(away).await;

    let load = Load::start("w", &others(&cluster, away), 64, 2000);
    load.progress(2500).await;
    let history = load.stop().await;

    cluster.launch(away);
    let client = cluster.client(away);
    let answer = eventually("the member that was away has everything", || async {
        let answer = client.read_all("w", true).await.map_err(|status| status.to_string())?;
        let revision = answer.header.map_or(0, |header| header.revision);
        let goal = history.revision_max();
        if revision < goal { Err(format!("{revision} of {goal}")) } else { Ok(answer) }
    })
    .await;
    let report = history.check_answer(&answer);
    assert!(report.acknowledged >= 2500, "{report:?}");
    assert!(history.revision_max() > before);
    assert_eq!(client.read_local("before").await.unwrap().as_deref(), Some("1"));
}

/// A leader keeps the newest 64 MiB of its log in memory. A member that is further behind is
/// given the rest from the leader's disk.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_behind_the_leaders_memory_is_served_from_its_disk() {
    let mut cluster = Cluster::start(Settings { election_ms: 1000, ..Settings::default() }).await;
    let away = (cluster.leader().await + 1) % 3;
    cluster.kill(away).await;

    let load = Load::start("large", &others(&cluster, away), 4, 1 << 20);
    load.progress(80).await;
    let history = load.stop().await;

    cluster.restart(away).await;
    // It is ready, so it has everything that was acknowledged before.
    let answer = cluster.client(away).read_all("large", true).await.unwrap();
    let report = history.check_answer(&answer);
    assert!(report.acknowledged >= 80, "{report:?}");
}

/// A member that is behind the log of its leader gets a snapshot, compressed as the leader keeps
/// it, and its metrics show it.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_behind_the_log_gets_a_compressed_snapshot() {
    let flags =
        ["--snapshot-count=100", "--snapshot-catchup-entries=10", "--snapshot-compression=zstd"];
    let flags = flags.map(str::to_owned).to_vec();
    let mut cluster = Cluster::start(Settings { flags, ..Settings::default() }).await;
    let away = (cluster.leader().await + 1) % 3;
    cluster.kill_until_missed(away).await;

    // With less than a MiB of state, a snapshot is taken every hundred entries, and little log
    // stays.
    let load = Load::start("w", &others(&cluster, away), 16, 500);
    load.progress(1000).await;
    let history = load.stop().await;

    cluster.restart(away).await;
    let answer = cluster.client(away).read_all("w", true).await.unwrap();
    let report = history.check_answer(&answer);
    assert!(report.acknowledged >= 1000, "{report:?}");
    let metrics = http(cluster.ports().client(away), "GET", "/metrics").await.unwrap().body;
    let value = |name: &str| {
        let line = metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        line.and_then(|value| value.parse::<f64>().ok()).unwrap_or_default()
    };
    assert!(value("raft_snapshot_duration_seconds{work=\"receive\"}") > 0.0, "{metrics}");
    let (stored, bytes) = (value("raft_snapshot_stored_bytes"), value("raft_snapshot_bytes"));
    assert!(stored > 0.0 && stored < bytes, "{stored} of {bytes}");
}

#[tokio::test(flavor = "multi_thread")]
async fn status_and_console_show_how_far_a_member_is_with_a_snapshot_that_is_sent_slowly() {
    let flags =
        ["--snapshot-count=1", "--snapshot-catchup-entries=0", "--snapshot-send-rate=40000"];
    let flags = flags.map(str::to_owned).to_vec();
    let mut cluster = Cluster::start(Settings { flags, ..Settings::default() }).await;
    // A new leader keeps no entries for a member that it has never heard.
    cluster.kill_all().await;
    (0..2).for_each(|member| cluster.launch(member));
    let (away, leader) = (2, cluster.leader().await);
    let port = cluster.ports().client(leader);
    cluster.client(leader).write("large", &"x".repeat(1_400_000)).await.unwrap();
    eventually("the leader has a snapshot of the value", || async move {
        let metrics = http(port, "GET", "/metrics").await.unwrap().body;
        let mut sizes = metrics.lines().filter_map(|it| it.strip_prefix("raft_snapshot_bytes "));
        if sizes.any(|it| it.parse::<f64>().unwrap() > 1e6) { Ok(()) } else { Err("not yet") }
    })
    .await;

    cluster.launch(away);
    let (url, text) = (cluster.url(away), "fetching a snapshot: 0 of 2 MiB");
    eventually("both show the fetch", || async {
        let status = ["--endpoints", &url, "endpoint", "status"];
        let status = Command::new(raftctl()).args(status).output().await.unwrap();
        let remark = String::from_utf8_lossy(&status.stderr).into_owned();
        let console = http(port, "GET", "/console/state").await.unwrap().body;
        let shows = remark.contains(&format!("is catching up, {text}")) && console.contains(text);
        if shows && status.status.success() { Ok(()) } else { Err(remark + &console) }
    })
    .await;
}

/// Where clients reach the members that are not away.
fn others(cluster: &Cluster, away: usize) -> Vec<String> {
    (0..3).filter(|member| *member != away).map(|member| cluster.url(member)).collect()
}
