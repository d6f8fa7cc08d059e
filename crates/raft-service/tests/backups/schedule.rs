//! What running nodes write to the backup location, and what they do when it's unusable.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::time::Duration;

use age::secrecy::ExposeSecret as _;
use raft_service::backups::{Location, Point, Recipients, Retention, Source, Target};

use crate::group::{DIFFERENT, Group, Site, eventually, restorer};

#[tokio::test]
async fn a_new_leader_and_a_restarted_group_continue_the_series() {
    let site = Site::new();
    let mut group = Group::new(&site, "old", 7, 3).started();
    site.reaches(group.write(1).await).await;
    let knows_series = |id| group.data_dir(id).join("backup-series").exists();
    eventually("all members know the series", || (1..=3).all(knows_series)).await;
    let oldest = site.only_series().catalog().unwrap().fulls[0].end.revision;

    group.write(2).await;
    eventually("there is a leader", || group.any().raft().leader().is_some()).await;
    let leader = group.any().raft().leader().map_or(1, raft_runtime::NodeId::get);
    group.crash(leader).await;
    let third = group.write(3).await;
    site.reaches(third).await;

    // The nodes restart from snapshots, which don't record the hash or the series.
    group.start(leader);
    for (node, _) in group.nodes.values() {
        node.raft().snapshot().await.unwrap();
    }
    group.stop().await;
    let mut group = group.started();
    site.reaches(group.write(4).await).await;
    group.stop().await;

    let series = site.only_series();
    assert_eq!(series.audit().unwrap().problems, Vec::<String>::new());
    assert_eq!(series.service().unwrap().as_deref(), Some("numbers"));
    assert_eq!(series.restorable().unwrap().spans()[0].from.revision, oldest);
    for (target, expected) in
        [(Target::Revision(third.cast_signed()), &[1, 2, 3][..]), (Target::Newest, &[1, 2, 3, 4])]
    {
        assert_eq!(site.numbers_at(&Source::Point(site.point(target))).await, expected);
    }
}

#[tokio::test]
async fn the_last_writes_are_stored_at_shutdown() {
    let mut site = Site::new();
    site.config.log_interval = Duration::from_hours(1);
    let mut group = Group::new(&site, "old", 7, 1).started();
    let backups = group.nodes[&1].1.clone();
    eventually("there is a full backup", || backups.status().counts.full_backups > 0).await;
    group.write(1).await;
    group.write(2).await;
    group.stop().await;
    assert_eq!(site.numbers_at(&Source::Point(site.point(Target::Newest))).await, [1, 2]);
}

#[tokio::test]
async fn encrypted_backups_expire_and_need_the_key_for_a_restore_but_not_for_an_audit() {
    let (mut site, key) = (Site::new(), age::pq::Identity::generate());
    fs::write(site.path("key"), key.to_string().expose_secret()).unwrap();
    site.config.recipients = Recipients::parse([key.to_public().to_string().as_str()]).unwrap();
    site.config.interval = Duration::from_millis(1);
    site.config.retention = Retention { count: 2, age: Duration::ZERO };
    let mut group = Group::new(&site, "old", 7, 1).started();
    for number in 1..=4 {
        let index = group.write(number).await;
        eventually("the write is in a full backup", || {
            let all = site.archive().list_series().unwrap_or_default();
            let fulls =
                all.first().and_then(|series| series.catalog().ok()).unwrap_or_default().fulls;
            fulls.last().is_some_and(|full| full.end.index >= index)
        })
        .await;
    }
    let series = site.only_series();
    let count_fulls = || series.catalog().map_or(0, |files| files.fulls.len());
    eventually("the older full backups are deleted", || count_fulls() == 2).await;
    group.stop().await;

    let locked = site.point(Target::Newest);
    let error = restorer().verify(&Source::Point(locked.clone())).unwrap_err();
    assert!(error.to_string().contains("is encrypted"), "{error}");
    let source = Source::Point(Point { identity: Some(site.path("key")), ..locked });
    restorer().verify(&source).unwrap();
    assert_eq!(site.numbers_at(&source).await, [1, 2, 3, 4]);

    // A restore of the newest state doesn't read the oldest file, but an audit does.
    let folder = site.path("backups").join(series.name()).join("full");
    let oldest = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).min().unwrap();
    let mut bytes = fs::read(&oldest).unwrap();
    bytes[100] ^= 1;
    fs::write(&oldest, bytes).unwrap();
    let problems = series.audit().unwrap().problems;
    assert!(problems.len() == 1 && problems[0].contains("is corrupted"), "{problems:?}");
}

#[tokio::test]
async fn an_empty_group_does_not_bootstrap_while_the_location_has_backups() {
    let site = Site::new();
    let mut old = Group::new(&site, "old", 7, 1).started();
    site.reaches(old.write(1).await).await;
    old.stop().await;

    let mut empty = Group::new(&site, "empty", 7, 1).started();
    let backups = empty.nodes[&1].1.clone();
    let refuses = || backups.objection().is_some_and(|text| text.contains("refusing to bootstrap"));
    eventually("the node refuses", refuses).await;
    assert_eq!(empty.any().raft().leader(), None);
    fs::rename(site.path("backups"), site.path("retired")).unwrap();
    empty.write(1).await;
    empty.crash(1).await;
}

#[tokio::test]
async fn writes_continue_and_failures_are_counted_while_the_location_is_gone() {
    let mut site = Site::new();
    let (volume, link) = (site.path("volume"), site.path("link"));
    fs::create_dir(site.path("disk")).unwrap();
    fs::write(site.path("not-a-directory"), "").unwrap();
    // Replacing a link is atomic, so an upload can't create the directory in between.
    let mount = |target| {
        symlink(target, &link).unwrap();
        fs::rename(&link, &volume).unwrap();
    };
    mount("disk");
    site.config.location = Location::Directory(volume.join("backups"));
    let mut group = Group::new(&site, "old", 7, 1).started();
    site.reaches(group.write(1).await).await;

    mount("not-a-directory");
    let index = group.write(2).await;
    let backups = group.nodes[&1].1.clone();
    eventually("the failure is reported", || {
        let status = backups.status();
        status.failure.is_some() && status.counts.failures > 0 && !status.lag.is_zero()
    })
    .await;
    mount("disk");
    site.reaches(index).await;
    group.stop().await;
    assert_eq!(site.numbers_at(&Source::Point(site.point(Target::Newest))).await, [1, 2]);
}

#[tokio::test]
async fn a_leader_that_fails_right_after_the_first_backup_leaves_no_extra_series() {
    let site = Site::new();
    let mut group = Group::new(&site, "old", 7, 3).started();
    site.reaches(1).await;
    eventually("there is a leader", || group.any().raft().leader().is_some()).await;
    let leader = group.any().raft().leader().map_or(1, raft_runtime::NodeId::get);
    group.crash(leader).await;
    site.reaches(group.write(1).await).await;
    site.only_series();
    group.stop().await;
}

#[tokio::test]
async fn a_series_that_has_vanished_is_not_created_again_unless_the_url_has_changed() {
    let mut site = Site::new();
    let mut group = Group::new(&site, "old", 7, 1).started();
    site.reaches(group.write(1).await).await;
    group.stop().await;
    fs::rename(site.path("backups"), site.path("unmounted")).unwrap();

    let mut group = group.started();
    group.write(2).await;
    let backups = group.nodes[&1].1.clone();
    let reports = || backups.status().failure.is_some_and(|it| it.contains("mount the backup"));
    eventually("the missing series is reported", reports).await;
    group.crash(1).await;
    drop(backups);
    assert!(!site.path("backups").exists());

    site.config.location = Location::Directory(site.path("elsewhere"));
    let mut group = Group::new(&site, "old", 7, 1).started();
    site.reaches(group.write(3).await).await;
    group.stop().await;
}

#[tokio::test]
async fn a_restore_lists_the_branches_of_a_group_and_its_clone() {
    let site = Site::new();
    let mut group = Group::new(&site, "old", 7, 1).started();
    let common = group.write(1).await;
    site.reaches(common).await;
    group.stop().await;
    copy(&site.path("old-1"), &site.path("clone-1"));
    copy(&site.path("backups"), &site.path("common"));

    // Each group finds only the common files, as if both ran at the same moment.
    for (name, numbers) in [("old", 2..3), ("clone", 7..10)] {
        let mut group = Group::new(&site, name, 7, 1).started();
        for number in numbers {
            site.reaches(group.write(number).await).await;
        }
        group.stop().await;
        fs::rename(site.path("backups"), site.path(name)).unwrap();
        copy(&site.path("common"), &site.path("backups"));
    }
    for name in ["old", "clone"] {
        copy(&site.path(name), &site.path("backups"));
    }

    let newest = site.point(Target::Newest);
    let error = restorer().verify(&Source::Point(newest.clone())).unwrap_err().to_string();
    let mut states = Vec::new();
    for option in error.split("--history ").skip(1) {
        let history = option.split(' ').next().map(str::to_owned);
        states.push(site.numbers_at(&Source::Point(Point { history, ..newest.clone() })).await);
    }
    states.sort();
    assert_eq!(states, [&[1, 2][..], &[1, 7, 8, 9]], "{error}");
    let before = site.point(Target::Revision(common.cast_signed()));
    assert_eq!(site.numbers_at(&Source::Point(before)).await, [1]);
}

/// Copies the files of a directory into another one, which may exist.
fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        if entry.path().is_dir() {
            copy(&entry.path(), &to.join(entry.file_name()));
        } else {
            fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
        }
    }
}

#[tokio::test]
async fn a_node_that_is_proven_wrong_takes_no_backup() {
    let mut site = Site::new();
    let mut group = Group::new(&site, "old", 7, 1).started();
    site.reaches(group.write(1).await).await;
    let raft = group.any().raft().clone();
    raft.report_wrong_state();
    eventually("the node has stopped serving", || raft.is_proven_wrong()).await;
    group.stop().await;

    // In an empty location, a node would start with a full backup, and finish it before it stops.
    fs::create_dir(site.path("empty")).unwrap();
    site.config.location = Location::Directory(site.path("empty"));
    let mut group = Group::new(&site, "old", 7, 1).started();
    assert!(group.any().raft().is_proven_wrong());
    eventually("it leads", || group.any().raft().leader().is_some()).await;
    group.stop().await;
    assert_eq!(fs::read_dir(site.path("empty")).unwrap().count(), 0);
}

#[tokio::test]
async fn backups_stop_when_no_majority_has_the_same_state() {
    let site = Site::new();
    let mut group = Group::new(&site, "old", 7, 3).started();
    site.reaches(group.write(DIFFERENT).await).await;
    while group.write(1).await < 1024 {}
    let is_disputed = || group.nodes.values().all(|(node, _)| node.raft().is_state_disputed());
    eventually("every member reports the dispute", is_disputed).await;
    #[cfg(feature = "admin")]
    assert_has_corrupt_alarm(group.any().raft()).await;
    let last = group.write(2).await;
    // A node that may take backups would store all writes before it stops.
    group.stop().await;
    assert!(site.only_series().restorable().unwrap().end().unwrap().index < last);
}

/// Checks what `raftctl alarm list` would get from a node that still serves.
#[cfg(feature = "admin")]
async fn assert_has_corrupt_alarm(raft: &raft_runtime::Raft) {
    use raft_api::etcdserverpb::maintenance_client::MaintenanceClient;
    use raft_api::etcdserverpb::{AlarmMember, AlarmRequest, AlarmType};
    use raft_service::admin::Admin;
    use raft_service::console::Console;

    assert!(!raft.is_proven_wrong(), "only the dispute may raise the alarm");
    let port = Admin::plaintext("127.0.0.1:0").start(Console::new(raft)).unwrap();
    let url = format!("http://{}", port.address());
    let mut client = MaintenanceClient::connect(url).await.unwrap();
    let listed = client.alarm(AlarmRequest::default()).await.unwrap().into_inner();
    let expected = AlarmMember { member_id: raft.id().get(), alarm: AlarmType::Corrupt.into() };
    assert_eq!(listed.alarms, [expected]);
}
