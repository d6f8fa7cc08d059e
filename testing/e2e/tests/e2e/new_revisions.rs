//! A restored or recovered cluster never reuses a revision, and keeps its older history.

use std::fs;

use raft_api::EtcdError;
use raft_api::etcdserverpb as pb;
use raft_tests::{Client, Cluster, eventually};

use crate::backups::{restore, save};

fn at(revision: i64) -> pb::RangeRequest {
    pb::RangeRequest { key: "k".into(), revision, ..Default::default() }
}

async fn revision(client: &Client) -> i64 {
    let local = pb::RangeRequest { serializable: true, ..at(0) };
    let found = eventually("the member serves", || client.range(local.clone())).await;
    found.header.unwrap().revision
}

/// The first value that a watch gets, or the revision at which it's compacted.
async fn watch(client: &Client, start_revision: i64) -> Result<String, i64> {
    let mut watch = client.watch().await.unwrap();
    let request = pb::WatchCreateRequest { key: "k".into(), start_revision, ..Default::default() };
    watch.create(request).await;
    let response = watch.next().await.unwrap();
    let event = response.events.first().ok_or(response.compact_revision)?;
    Ok(String::from_utf8(event.kv.as_ref().unwrap().value.to_vec()).unwrap())
}

async fn assert_is_lost(client: &Client, lost: i64) {
    let error = client.range(at(lost)).await.unwrap_err();
    assert_eq!(EtcdError::from_status(&error), Some(EtcdError::Compacted));
    let compacted = watch(client, lost + 1).await.unwrap_err();
    assert!(compacted > lost && watch(client, compacted).await.is_ok());
}

/// Restores the first `members`, and returns the first revision that a client gets to see.
async fn restore_all(cluster: &mut Cluster, members: usize, file: &str) -> i64 {
    cluster.kill_all().await;
    for member in 0..members {
        cluster.wipe(member);
        restore(cluster, member, file).await;
    }
    (0..members).for_each(|member| cluster.launch(member));
    revision(&cluster.client(members - 1)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn restoring_a_backup_twice_reuses_no_revision() {
    let mut cluster = Cluster::with_members(3).await;
    let saved = cluster.client(0).write("k", "saved").await.unwrap();
    let (file, _) = save(&cluster, 0, "backup").await;
    let mut lost = vec![cluster.client(0).write("k", "lost").await.unwrap()];
    for value in ["first", "second"] {
        let jumped = restore_all(&mut cluster, 3, &file).await;
        assert!(lost.iter().all(|lost| lost + 1000 < jumped) && jumped < 10_i64.pow(14));
        let written = cluster.client(2).write("k", value).await.unwrap();
        assert_eq!(written, jumped + 1);
        for client in (0..3).map(|member| cluster.client(member)) {
            assert_eq!(client.range(at(saved)).await.unwrap().kvs[0].value, "saved");
            assert_eq!(watch(&client, saved + 1).await.as_deref(), Ok(value));
            for lost in &lost {
                assert_is_lost(&client, *lost).await;
            }
        }
        lost.push(written);
    }
    cluster.kill_all().await;
    (0..3).for_each(|member| cluster.launch(member));
    let read = eventually("a read", async || cluster.client(1).range(at(0)).await).await;
    assert_eq!(Some(&read.header.unwrap().revision), lost.last(), "a restart doesn't jump");
}

#[tokio::test(flavor = "multi_thread")]
async fn backups_in_both_formats_keep_the_gaps() {
    let mut cluster = Cluster::with_members(1).await;
    let (mut kept, mut lost) = (Vec::new(), Vec::new());
    for (is_etcd, writes) in [(false, true), (true, true), (true, false), (false, true)] {
        let client = cluster.client(0);
        if writes {
            kept.push(client.write("k", "kept").await.unwrap());
        }
        let before = revision(&client).await;
        let hash = async |client: &Client| {
            client.hash_kv(pb::HashKvRequest { revision: before }).await.unwrap().hash
        };
        let expected = hash(&client).await;
        let backup = if is_etcd { client.etcd_backup().await } else { client.backup().await };
        let file = cluster.dir().join("backup").display().to_string();
        fs::write(&file, backup.unwrap()).unwrap();
        lost.push(client.write("k", "lost").await.unwrap());
        restore_all(&mut cluster, 1, &file).await;
        assert_eq!(hash(&cluster.client(0)).await, expected);
    }
    let client = cluster.client(0);
    client.write("k", "new").await.unwrap();
    for (kept, lost) in kept.iter().cycle().zip(&lost) {
        assert_eq!(client.range(at(*kept)).await.unwrap().kvs[0].mod_revision, *kept);
        assert_is_lost(&client, *lost).await;
    }
    client.compact(pb::CompactionRequest { revision: lost[1], physical: true }).await.unwrap();
    assert!(client.range(at(kept[1])).await.is_err() && client.range(at(kept[2])).await.is_ok());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forced_cluster_reuses_no_revision() {
    let mut cluster = Cluster::with_members(3).await;
    let kept = cluster.client(0).write("k", "kept").await.unwrap();
    cluster.stop(0).await;
    let others = cluster.client(1);
    let lost = eventually("the others write", || others.write("k", "lost")).await;
    cluster.kill_all().await;
    cluster.set_flags(0, &["--force-new-cluster".to_owned()]);
    cluster.launch(0);
    let client = cluster.client(0);
    assert!(revision(&client).await > lost + 1000);
    client.write("k", "new").await.unwrap();
    assert_is_lost(&client, lost).await;
    assert_eq!(watch(&client, kept + 1).await.as_deref(), Ok("new"));
}
