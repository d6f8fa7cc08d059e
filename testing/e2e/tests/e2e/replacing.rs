//! Members that lose what they had: they are replaced, and all machines move at once.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use raft_api::etcdserverpb as pb;
use raft_tests::{Cluster, Load, Settings, eventually};

use crate::membership::{votes, wait_for};

/// How often a member is replaced.
const REPLACEMENTS: usize = 6;

/// Removes a member, wipes it, and adds it again under its old URL, one step right after the other.
async fn replace(cluster: &mut Cluster, member: usize) {
    let (id, client) = (cluster.member_id(member), cluster.client((member + 1) % 3));
    eventually("the member is removed", async || {
        client.member_remove(pb::MemberRemoveRequest { id }).await
    })
    .await;
    cluster.kill(member).await;
    fs::remove_dir_all(cluster.data_dir(member)).unwrap();
    let url = cluster.peer_url(member);
    eventually("it is added again", async || client.add_member(&url, false).await).await;
    cluster.set_flags(member, &["--initial-cluster-state=existing".to_owned()]);
    cluster.restart(member).await;
    wait_for(&client, "the new member votes", |shown| votes(shown, id)).await;
}

/// One member after the other is replaced under load, the leader among them. Each gets a snapshot,
/// which may be from before the one before it was replaced. Nothing that was acknowledged is lost.
#[tokio::test(flavor = "multi_thread")]
async fn members_are_replaced_one_right_after_the_other() {
    let flags = ["--snapshot-count=100", "--snapshot-catchup-entries=10"];
    let flags = flags.map(str::to_owned).to_vec();
    let mut cluster = Cluster::start(Settings { flags, ..Settings::default() }).await;
    let load = Load::start("w", &cluster.urls(), 6, 100);
    for number in 0..REPLACEMENTS {
        load.progress(150).await;
        replace(&mut cluster, number % 3).await;
    }
    let history = load.stop().await;
    for member in 0..3 {
        history.check(&cluster.client(member)).await;
    }
}

/// All machines get new addresses while the cluster is down. Started with these, the members find
/// each other and have what they had.
#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_whose_members_all_moved_keeps_serving() {
    let mut cluster = Cluster::with_members(3).await;
    cluster.client(0).write("k", "v").await.unwrap();
    let moved = |member: usize| format!("http://127.0.0.1:{}", cluster.ports().peer(member + 4));
    let urls = [0, 1, 2].map(moved);
    let all: Vec<String> =
        urls.iter().enumerate().map(|(at, url)| format!("{}={url}", cluster.name(at))).collect();
    for member in 0..3 {
        cluster.stop(member).await;
    }
    for (member, url) in urls.iter().enumerate() {
        let flags = [
            format!("--listen-peer-urls={url}"),
            format!("--initial-advertise-peer-urls={url}"),
            format!("--initial-cluster={}", all.join(",")),
            "--initial-cluster-state=existing".to_owned(),
        ];
        cluster.set_flags(member, &flags);
        cluster.launch(member);
    }
    for member in 0..3 {
        cluster.ready(member).await;
        assert_eq!(cluster.client(member).read("k").await.unwrap().as_deref(), Some("v"));
    }
    cluster.client(0).write("k", "w").await.unwrap();
}

fn for_each_path(path: &Path, see: &mut impl FnMut(&Path, u32)) {
    see(path, fs::metadata(path).unwrap().permissions().mode() & 0o777);
    if path.is_dir() {
        for entry in fs::read_dir(path).unwrap() {
            for_each_path(&entry.unwrap().path(), see);
        }
    }
}

/// Only the owner reads what a member keeps: its data directory, its log, its snapshots. What an
/// earlier version left open to others is closed at the next start.
#[tokio::test(flavor = "multi_thread")]
async fn only_the_owner_reads_the_data_of_a_member() {
    let flags = vec!["--snapshot-count=10".to_owned()];
    let mut cluster = Cluster::start(Settings { members: 1, flags, ..Settings::default() }).await;
    let dir = cluster.data_dir(0);
    for _ in 0..2 {
        for number in 0..30 {
            cluster.client(0).write("k", &number.to_string()).await.unwrap();
        }
        let snapshots = dir.join("snapshots");
        eventually("there is a snapshot", async || {
            let mut names = fs::read_dir(&snapshots).unwrap().map(|entry| entry.unwrap().path());
            let is_there = names.any(|path| path.extension().is_some_and(|end| end == "manifest"));
            if is_there { Ok(()) } else { Err("none is whole") }
        })
        .await;
        cluster.stop(0).await;
        for_each_path(&dir, &mut |path, mode| {
            let right = if path.is_dir() { 0o700 } else { 0o600 };
            assert_eq!(mode, right, "{} has {mode:o}", path.display());
        });
        for_each_path(&dir, &mut |path, mode| {
            fs::set_permissions(path, fs::Permissions::from_mode(mode | 0o044)).unwrap();
        });
        cluster.restart(0).await;
    }
}
