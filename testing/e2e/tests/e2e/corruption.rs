//! Members compare their data by default, and one whose data differs from the majority's stops.

use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use raft_api::etcdserverpb as pb;
use raft_api::is_not_serving;
use raft_api::tonic::Status;
use raft_tests::{Cluster, Settings, eventually, http, raftctl};
use tokio::process::Command;

/// A text that [`corrupt`] can find in a log.
pub(crate) const VICTIM: &str = "the-text-that-gets-corrupted";

const STOPPED: &str = "raft_trouble{kind=\"wrong_state\"} 1";

/// A multiple of the polynomials of both CRCs in a log, so flipping these bits changes neither.
const UNNOTICED_FLIPS: [u8; 14] =
    [0x71, 0x5a, 0x50, 0x1b, 0x7b, 0x15, 0x67, 0x36, 0x6d, 0x75, 0x14, 0x32, 0x68, 0x09];

/// Waits until the log in a data directory has the [`VICTIM`], and returns its file and offset.
pub(crate) async fn find_victim(data_dir: &Path) -> (PathBuf, u64) {
    eventually("the text is in the log", async || {
        let mut files = fs::read_dir(data_dir.join("wal")).unwrap().map(|it| it.unwrap().path());
        let found = files.find_map(|path| {
            let bytes = fs::read(&path).ok()?;
            let offset = bytes.windows(VICTIM.len()).position(|it| it == VICTIM.as_bytes())?;
            Some((path, offset as u64))
        });
        found.ok_or("not yet")
    })
    .await
}

/// Changes the text, so that the member computes another state when it replays its log.
pub(crate) fn corrupt((path, offset): (PathBuf, u64)) {
    let changed: Vec<u8> = VICTIM.bytes().zip(UNNOTICED_FLIPS).map(|(a, b)| a ^ b).collect();
    fs::File::options().write(true).open(path).unwrap().write_all_at(&changed, offset).unwrap();
}

/// Restarts all members, and gives the last one another value for a key.
async fn diverge(cluster: &mut Cluster) {
    // A member that hasn't written the entry could get the corrupted copy after the restart.
    for member in 0..cluster.len() - 1 {
        find_victim(&cluster.data_dir(member)).await;
    }
    let place = find_victim(&cluster.data_dir(cluster.len() - 1)).await;
    cluster.kill_all().await;
    corrupt(place);
    (0..cluster.len()).for_each(|member| cluster.launch(member));
}

/// Runs `raftctl` against one member until it succeeds, and returns its output.
pub(crate) async fn until_done(cluster: &Cluster, member: usize, words: &str) -> String {
    eventually(words, async || {
        let mut command = Command::new(raftctl());
        command.args(["--endpoints", &cluster.url(member)]).args(words.split(' '));
        let output = command.output().await.unwrap();
        let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        if output.status.success() { Ok(said) } else { Err(said) }
    })
    .await
}

async fn shows(cluster: &Cluster, member: usize, path: &str, text: &str) {
    eventually(text, async || {
        let response = http(cluster.ports().client(member), "GET", path).await;
        response.ok().filter(|it| it.body.contains(text)).ok_or("not yet")
    })
    .await;
}

/// Returns how often a member has hashed its store since it started.
async fn count_hashes(cluster: &Cluster, member: usize) -> u64 {
    let metrics = http(cluster.ports().client(member), "GET", "/metrics").await.unwrap();
    let name = "etcd_mvcc_hash_rev_duration_seconds_count ";
    metrics.body.lines().find_map(|line| line.strip_prefix(name)).unwrap().parse().unwrap()
}

#[track_caller]
fn is_refused<T>(result: Result<T, Status>) {
    let error = result.err();
    assert!(error.as_ref().is_some_and(is_not_serving), "{error:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_with_other_data_serves_nothing_until_it_is_readmitted() {
    let mut cluster = Cluster::with_members(3).await;
    let (client, other, id) = (cluster.client(2), cluster.client(0), cluster.member_id(2));
    eventually("a write", || client.write("k", VICTIM)).await;
    diverge(&mut cluster).await;
    let remedy = format!("raftctl member readmit {id:x}");
    for _ in 0..2 {
        shows(&cluster, 2, "/metrics", STOPPED).await;
        shows(&cluster, 2, "/readyz/data_corruption", "CORRUPT").await;
        // Each call that needs a quorum waits for the request timeout.
        tokio::join!(
            async { is_refused(client.write("k", "w").await) },
            async { is_refused(client.read("k").await) },
            async { is_refused(client.keep_alive(1).await) },
            async { is_refused(client.lease_leases(pb::LeaseLeasesRequest {}).await) },
            async { is_refused(client.user_list(pb::AuthUserListRequest {}).await) },
        );
        is_refused(client.read_local("k").await);
        is_refused(client.etcd_backup().await);
        is_refused(client.watch().await);
        let errors = client.status(pb::StatusRequest {}).await.unwrap().errors;
        assert!(errors.contains(&format!("memberID:{id} alarm:CORRUPT")), "{errors:?}");
        assert!(errors.iter().any(|error| error.contains(&remedy)), "{errors:?}");
        eventually("another member leads", async || {
            if cluster.leader().await == 2 { Err("not yet") } else { Ok(()) }
        })
        .await;
        until_done(&cluster, 0, "endpoint health").await;
        // The stopped member comes first, and passes the write on.
        until_done(&cluster, 2, &format!("--endpoints={} put a b", cluster.url(0))).await;
        cluster.kill(2).await;
        cluster.launch(2);
    }

    cluster.kill(2).await;
    fs::rename(cluster.data_dir(2), cluster.dir().join("aside")).unwrap();
    cluster.launch(2);
    until_done(&cluster, 0, remedy.trim_start_matches("raftctl ")).await;
    for client in [client, other] {
        assert_eq!(eventually("a read", || client.read("k")).await.as_deref(), Some(VICTIM));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_can_log_in_at_a_stopped_member_and_disarm_its_alarm() {
    let flags = vec!["--bcrypt-cost=4".to_owned()];
    let mut cluster = Cluster::start(Settings { flags, ..Settings::default() }).await;
    crate::users::lock(&cluster.client(0)).await.write("k", VICTIM).await.unwrap();
    diverge(&mut cluster).await;
    shows(&cluster, 2, "/metrics", STOPPED).await;
    let ann = cluster.client(2).as_user("ann", "a secret").await.unwrap();
    assert!(ann.alarm(pb::AlarmRequest { action: 2, member_id: 0, alarm: 0 }).await.is_err());
    assert!(until_done(&cluster, 2, "--user=root:top alarm disarm").await.contains("CORRUPT"));
    cluster.log(2).wait_for(0, "serving again").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_majority_members_keep_serving_and_backups_stay_stopped_after_a_restart() {
    let backups = tempfile::tempdir().unwrap();
    let location = format!("--backup-url={}", backups.path().display());
    let flags = vec!["--corrupt-check-time=1s".to_owned(), location];
    let mut cluster = Cluster::start(Settings { members: 2, flags, ..Settings::default() }).await;
    let client = cluster.client(1);
    eventually("a write", || client.write("k", VICTIM)).await;
    diverge(&mut cluster).await;
    for member in 0..2 {
        shows(&cluster, member, "/metrics", "raftd_peers_with_different_data 1").await;
        cluster.log(member).wait_for(0, "have stopped because no majority").await;
    }
    for member in 0..2 {
        until_done(&cluster, member, "endpoint health").await;
    }

    // A member stores the result of one round before it takes part in the next.
    let before = count_hashes(&cluster, 0).await;
    eventually("another round", async || {
        if count_hashes(&cluster, 0).await > before { Ok(()) } else { Err("not yet") }
    })
    .await;
    cluster.kill_all().await;
    let restart = cluster.log(0).len();
    // The other member stays down, so no comparison can find the difference again.
    cluster.launch(0);
    cluster.log(0).wait_for(restart, "have stopped because no majority").await;
    shows(&cluster, 0, "/metrics", "raftd_peers_with_different_data 1").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stored_dispute_ends_when_no_other_member_is_left() {
    let flags = vec!["--corrupt-check-time=1s".to_owned()];
    let mut cluster = Cluster::start(Settings { members: 1, flags, ..Settings::default() }).await;
    cluster.kill(0).await;
    // This is what a member leaves behind if it stops right after its last peer was removed.
    let marker = cluster.data_dir(0).join("DISPUTED");
    fs::write(&marker, "").unwrap();
    cluster.launch(0);
    eventually(
        "the dispute has ended",
        async || {
            if marker.exists() { Err("not yet") } else { Ok(()) }
        },
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_and_compactions_during_the_comparisons_raise_no_alarm() {
    let flags = vec!["--corrupt-check-time=100ms".to_owned()];
    let cluster = Cluster::start(Settings { flags, ..Settings::default() }).await;
    let client = cluster.client(0);
    for member in 0..3 {
        eventually("the member has hashed its store ten times", async || {
            let revision = client.write("k", "v").await?;
            client
                .compact(pb::CompactionRequest { revision: revision - 1, physical: false })
                .await?;
            client.write("k", "w").await?;
            let count = count_hashes(&cluster, member).await;
            if count >= 10 { Ok(()) } else { Err(Status::not_found("not yet")) }
        })
        .await;
    }
    for member in 0..3 {
        assert_eq!(cluster.log(member).find("diverged"), None);
    }
}
