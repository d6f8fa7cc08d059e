//! `raftctl snapshot save` never replaces a good file with one that may lack acknowledged writes.

use std::fs;
use std::path::Path;

use raft_tests::{Cluster, eventually, raftctl};
use tokio::process::Command;

/// Saves `backup.db` through the first member. The error is what `raftctl` has printed.
async fn save(cluster: &Cluster, directory: &Path) -> Result<(), String> {
    let mut command = Command::new(raftctl());
    command.args(["--endpoints", &cluster.url(0), "snapshot", "save", "backup.db"]);
    let output = command.current_dir(directory).output().await.unwrap();
    if output.status.success() { Ok(()) } else { Err(String::from_utf8(output.stderr).unwrap()) }
}

/// Saves a snapshot that has one write, and returns the file's contents.
async fn save_a_write(cluster: &Cluster, directory: &Path) -> Vec<u8> {
    let client = cluster.client(0);
    eventually("a write", || client.write("key", "value")).await;
    eventually("a snapshot", || save(cluster, directory)).await;
    fs::read(directory.join("backup.db")).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_without_a_quorum_replaces_nothing() {
    let (mut cluster, directory) = (Cluster::with_members(2).await, tempfile::tempdir().unwrap());
    let good = save_a_write(&cluster, directory.path()).await;
    cluster.kill(1).await;
    // Until the member notices that it's alone, the call times out.
    eventually("the snapshot gets another name", async || {
        let error = save(&cluster, directory.path()).await.unwrap_err();
        if error.contains("instead of backup.db: no quorum") { Ok(()) } else { Err(error) }
    })
    .await;
    assert!(fs::read(directory.path().join("backup.db")).unwrap() == good);
    assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_of_a_wiped_cluster_replaces_nothing() {
    let (mut cluster, directory) = (Cluster::with_members(1).await, tempfile::tempdir().unwrap());
    let good = save_a_write(&cluster, directory.path()).await;
    cluster.kill(0).await;
    cluster.wipe(0);
    cluster.restart(0).await;
    // The second cluster has another ID.
    for empty in [cluster, Cluster::with_members(1).await] {
        let error = save(&empty, directory.path()).await.unwrap_err();
        assert!(error.contains("saved backup.db.stale-1 instead"), "{error}");
        assert!(fs::read(directory.path().join("backup.db")).unwrap() == good);
    }
}
