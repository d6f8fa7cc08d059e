//! With the default flags, silence never proves that a cluster is new.

use std::fs;
use std::process::Command;

use raft_tests::{Cluster, Settings, eventually, raftctl};

#[tokio::test(flavor = "multi_thread")]
async fn two_wiped_members_wait_for_the_one_that_has_the_data() {
    let mut cluster = Cluster::with_members(3).await;
    cluster.kill_all().await;
    let seen = cluster.log(0).len();
    for member in 0..2 {
        cluster.wipe(member);
        cluster.launch(member);
    }
    cluster.log(0).wait_for(seen, "you can remove them from --initial-cluster").await;
    assert!(cluster.client(0).write("k", "v").await.is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_member_bootstraps_next_to_backups_only_without_the_backup_location() {
    let volume = tempfile::tempdir().unwrap();
    let location = volume.path().join("backups");
    fs::create_dir(&location).unwrap();
    let mut cluster = Cluster::prepare(Settings { members: 1, ..Settings::default() });
    cluster.set_flags(0, &[format!("--backup-url={}", location.display())]);
    cluster.restart(0).await;
    cluster.client(0).write("k", "v").await.unwrap();
    eventually("a backup", || async {
        let listed = Command::new(raftctl()).args(["backup", "list"]).arg(&location).output();
        let has_backup = String::from_utf8_lossy(&listed.unwrap().stdout).contains("revisions");
        has_backup.then_some(()).ok_or("there is none")
    })
    .await;
    cluster.kill_all().await;
    cluster.wipe(0);

    let seen = cluster.log(0).len();
    cluster.launch(0);
    cluster.log(0).wait_for(seen, "start once without a backup location").await;
    cluster.kill_all().await;
    cluster.set_flags(0, &[]);
    cluster.restart(0).await;
    assert_eq!(cluster.client(0).read("k").await.unwrap(), None);
}
