//! A cluster with `--restore-if-empty` that loses its disks.

use std::fs;
use std::path::{Path, PathBuf};

use raft_backup::{Archive, Location, Recipients, Series};
use raft_tests::{Cluster, Settings, eventually};
use tempfile::TempDir;

use crate::self_operation::voters_are;

const RESTORING: &str = "no member has data, so restoring the backups";
const RESTORED: &str = "restored the state of";

fn settings(backups: &TempDir, members: usize, more: &[&str]) -> Settings {
    let url = format!("--backup-url={}", backups.path().display());
    let own = [&url, "--restore-if-empty", "--backup-log-interval=100ms"];
    let flags = own.iter().chain(more).map(|flag| (*flag).to_owned()).collect();
    Settings { members, flags, election_ms: 500, ..Settings::default() }
}

const AUTO: [&str; 2] = ["--initial-cluster-state=auto", "--join-secret=0123456789abcdef"];

fn all_series(backups: &TempDir) -> Vec<Series> {
    let store = Location::Directory(backups.path().into()).open().unwrap();
    Archive::new(store, Recipients::default()).list_all_series().unwrap()
}

/// Writes a value, and waits until it can be restored. Returns its revision.
async fn back_up(cluster: &Cluster, backups: &TempDir, value: &str) -> i64 {
    let client = cluster.client(0);
    let revision = eventually("a write", || client.write("key", value)).await;
    eventually("the write is backed up", || async {
        let is_sealed = |series: &Series| series.origin().is_ok_and(|origin| origin.is_some());
        let sealed = all_series(backups).into_iter().filter(is_sealed);
        let ends = sealed.filter_map(|series| series.restorable().ok()?.end());
        ends.map(|end| end.revision).max().filter(|end| *end >= revision).ok_or("not yet")
    })
    .await;
    revision
}

async fn lose_disks(cluster: &mut Cluster, members: impl IntoIterator<Item = usize>) {
    cluster.kill_all().await;
    members.into_iter().for_each(|member| cluster.wipe(member));
}

async fn assert_all_serve(cluster: &mut Cluster, value: &str) {
    for member in 0..cluster.len() {
        cluster.ready(member).await;
        let client = cluster.client(member);
        assert_eq!(eventually("a read", || client.read("key")).await.unwrap(), value);
    }
}

/// Starts a member, and returns the first new line of its log that has this text.
async fn launch_until(cluster: &mut Cluster, member: usize, text: &str) -> String {
    let from = cluster.log(member).len();
    cluster.launch(member);
    cluster.log(member).wait_for(from, text).await
}

#[tokio::test]
async fn a_cluster_restores_itself_each_time_that_it_loses_all_disks() {
    let backups = TempDir::new().unwrap();
    let mut cluster = Cluster::start(settings(&backups, 3, &AUTO)).await;
    let mut revision = back_up(&cluster, &backups, "0").await;
    for round in 0..2 {
        lose_disks(&mut cluster, 0..3).await;
        (0..3).for_each(|member| cluster.launch(member));
        assert_all_serve(&mut cluster, &round.to_string()).await;
        let next = back_up(&cluster, &backups, &(round + 1).to_string()).await;
        assert!(next > revision + 1000, "revision {next} may have been used before");
        revision = next;
    }
    assert!(!cluster.data_dir(0).join(".restore.part").exists());
}

#[tokio::test]
async fn a_cluster_recognizes_its_backups_after_restores_at_other_sizes() {
    let backups = TempDir::new().unwrap();
    let mut cluster = Cluster::start(settings(&backups, 3, &AUTO)).await;
    back_up(&cluster, &backups, "3").await;
    for size in [2, 1] {
        lose_disks(&mut cluster, 0..=size).await;
        let members: Vec<usize> = (0..size).collect();
        let list = [cluster.list_of(&members)];
        for member in members {
            cluster.set_flags(member, &list);
            cluster.launch(member);
        }
        cluster.ready(0).await;
        let client = cluster.client(0);
        let value = eventually("a read", || client.read("key")).await.unwrap();
        assert_eq!(value, (size + 1).to_string());
        back_up(&cluster, &backups, &size.to_string()).await;
    }
}

#[tokio::test]
async fn nobody_restores_while_an_initial_or_a_later_member_has_its_disk() {
    let backups = TempDir::new().unwrap();
    let mut cluster = Cluster::start(Settings { spares: 1, ..settings(&backups, 2, &AUTO) }).await;
    let list = [cluster.list_of(&[0, 1]), AUTO[0].to_owned()];
    cluster.set_flags(2, &list);
    cluster.restart(2).await;
    // The rest relies on every member knowing of the third voter, whose data must be on its disk.
    voters_are(&cluster, &[0, 1, 2]).await;
    let caught_up = cluster.data_dir(2).join("CAUGHT_UP");
    eventually("the later member has stored its data", || async { caught_up.metadata() }).await;
    back_up(&cluster, &backups, "kept").await;

    lose_disks(&mut cluster, [0]).await;
    cluster.launch(1);
    launch_until(&mut cluster, 0, "this member has no data, but").await;
    // Only the Raft node hears the later member, because both have the same cluster ID.
    lose_disks(&mut cluster, [0, 1]).await;
    cluster.launch(2);
    for member in 0..2 {
        cluster.launch(member);
        let holders = cluster.data_dir(member).join("HOLDERS");
        eventually("the later member is remembered", || async { holders.metadata() }).await;
    }
    assert_eq!(cluster.log(0).find(RESTORING), None);

    cluster.kill(2).await;
    cluster.wipe(2);
    cluster.launch(2);
    assert_all_serve(&mut cluster, "kept").await;
}

fn files_in(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let mut files: Vec<PathBuf> = entries.collect();
    files.sort();
    files
}

pub(crate) fn copy_tree(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for file in files_in(from) {
        let copy = to.join(file.file_name().unwrap());
        if file.is_dir() { copy_tree(&file, &copy) } else { _ = fs::copy(file, copy).unwrap() }
    }
}

#[tokio::test]
async fn a_member_that_has_restored_an_outdated_listing_restores_again() {
    let (backups, outdated) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let mut cluster = Cluster::start(settings(&backups, 2, &AUTO)).await;
    back_up(&cluster, &backups, "old").await;
    cluster.kill_all().await;
    copy_tree(backups.path(), outdated.path());
    (0..2).for_each(|member| cluster.launch(member));
    back_up(&cluster, &backups, "new").await;

    // The second member can't finish, as if it had crashed.
    lose_disks(&mut cluster, 0..2).await;
    cluster.set_flags(0, &[format!("--backup-url={}", outdated.path().display())]);
    cluster.set_flags(1, &["--restore-if-empty=false".to_owned()]);
    cluster.launch(1);
    launch_until(&mut cluster, 0, RESTORED).await;
    cluster.kill_all().await;

    for member in 0..2 {
        cluster.set_flags(member, &[]);
        cluster.launch(member);
    }
    assert_all_serve(&mut cluster, "new").await;
}

#[tokio::test]
async fn doubtful_backups_are_refused_until_the_cause_is_gone() {
    let (backups, logs) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let log = format!("--wal-dir={}", logs.path().display());
    let mut cluster = Cluster::start(settings(&backups, 1, &[&log])).await;
    back_up(&cluster, &backups, "first").await;
    back_up(&cluster, &backups, "value").await;
    assert!(cluster.stop(0).await.success());
    cluster.wipe(0);
    fs::remove_dir_all(logs.path()).unwrap();

    let series = backups.path().join(all_series(&backups)[0].name());
    let other = backups.path().join(Series::new_name(0, 7));
    copy_tree(&series, &other);
    launch_until(&mut cluster, 0, "it's unclear which backup series is current").await;
    cluster.kill(0).await;
    fs::remove_dir_all(other).unwrap();

    // The seal shows that this file is missing.
    let file = files_in(&series.join("log")).pop().unwrap();
    let bytes = fs::read(&file).unwrap();
    fs::remove_file(&file).unwrap();
    launch_until(&mut cluster, 0, "are incomplete or corrupted").await;
    assert_eq!(cluster.log(0).find(RESTORED), None);
    fs::write(&file, bytes).unwrap();
    assert_all_serve(&mut cluster, "value").await;
}

#[tokio::test]
async fn encrypted_backups_are_refused() {
    let backups = TempDir::new().unwrap();
    let key = format!("--backup-recipients={}", age::pq::Identity::generate().to_public());
    let mut cluster = Cluster::start(settings(&backups, 1, &[&key])).await;
    cluster.log(0).wait_for(0, "--restore-if-empty cannot read encrypted backups").await;
    back_up(&cluster, &backups, "value").await;
    lose_disks(&mut cluster, [0]).await;
    let line = launch_until(&mut cluster, 0, "cannot restore automatically").await;
    assert!(line.contains("is encrypted"), "{line}");
}
