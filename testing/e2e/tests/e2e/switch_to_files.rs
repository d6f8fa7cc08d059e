//! A member switches to value files by itself once its large values outgrow the cache, and clients
//! don't notice.

use std::fs;

use raft_api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use raft_api::etcdserverpb::range_request::{SortOrder, SortTarget};
use raft_api::etcdserverpb::{self as pb, request_op};
use raft_tests::{Cluster, Settings, eventually, http, run};

use crate::incremental_snapshots::metric;
use crate::recovery::recover_member;

const VALUE_BYTES: usize = 10_000;
const KEYS: usize = 20;

/// Half of the keys fit into this cache.
const SMALL_CACHE: &str = "--value-cache-bytes=100000";
const AUTO: &str = "--incremental-snapshots=auto";
const OFF: &str = "--incremental-snapshots=false";

const STORED: &str = "raftd_value_stored_bytes ";
const SWITCHED: &str = "keeping large values in files";

fn value(key: usize) -> String {
    format!("<{key:08}>").repeat(VALUE_BYTES / 10)
}

fn words(flags: &[&str]) -> Vec<String> {
    flags.iter().map(ToString::to_string).collect()
}

/// Prepares one member for each list of flags.
fn prepare(flags: &[&[&str]]) -> Cluster {
    let common = words(&["--snapshot-catchup-entries=1"]);
    let mut cluster =
        Cluster::prepare(Settings { members: flags.len(), flags: common, ..Settings::default() });
    for (member, own) in flags.iter().enumerate() {
        cluster.set_flags(member, &words(own));
    }
    cluster
}

fn launch(flags: &[&[&str]]) -> Cluster {
    let mut cluster = prepare(flags);
    (0..flags.len()).for_each(|member| cluster.launch(member));
    cluster
}

async fn write(cluster: &Cluster, keys: std::ops::Range<usize>) {
    for key in keys {
        let (client, name, value) = (cluster.client(0), format!("k{key:02}"), value(key));
        eventually("a write", || client.write(&name, &value)).await;
    }
}

async fn has_values(cluster: &Cluster, member: usize) {
    let found = eventually("a read", async || cluster.client(member).read_all("k", false).await);
    let values = found.await.kvs.into_iter().map(|kv| kv.value.to_vec());
    assert!(values.eq((0..KEYS).map(|key| value(key).into_bytes())));
}

/// Waits until a metric has reached the size of this many values.
async fn until_at_least(cluster: &Cluster, member: usize, name: &str, values: usize) {
    eventually(name, async || {
        let bytes = metric(cluster, member, name).await;
        if bytes >= values * VALUE_BYTES { Ok(()) } else { Err(bytes) }
    })
    .await;
}

fn has_value_files(cluster: &Cluster, member: usize) -> bool {
    let mut files = fs::read_dir(cluster.data_dir(member).join("snapshots")).unwrap().flatten();
    files.any(|file| file.path().extension().is_some_and(|extension| extension == "blobs"))
}

async fn take_incremental_snapshot(cluster: &Cluster, member: usize) {
    cluster.log(member).wait_for(0, "snapshots are incremental").await;
    cluster.client(member).defragment(pb::DefragmentRequest {}).await.unwrap();
    until_at_least(cluster, member, "raft_snapshot_blob_bytes ", KEYS).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_member_switches_and_stays_switched_until_a_flag_turns_files_off() {
    let mut cluster = launch(&[&[AUTO, SMALL_CACHE]]);
    write(&cluster, 0..3).await;
    assert_eq!(metric(&cluster, 0, STORED).await, 0);
    assert!(!has_value_files(&cluster, 0));
    write(&cluster, 3..KEYS).await;
    until_at_least(&cluster, 0, STORED, KEYS).await;
    cluster.log(0).wait_for(0, SWITCHED).await;
    let metrics = http(cluster.ports().client(0), "GET", "/metrics").await.unwrap().body;
    assert!(metrics.contains("raftd_index_max_bytes -1"), "the index has no limit");

    // No snapshot refers to the files yet, and the default cache has room for all values.
    for (flag, is_stored) in [(AUTO, true), (OFF, false)] {
        cluster.kill(0).await;
        cluster.set_flags(0, &words(&[flag]));
        cluster.restart(0).await;
        has_values(&cluster, 0).await;
        assert_eq!(metric(&cluster, 0, STORED).await > 0, is_stored);
    }
    let marker = cluster.data_dir(0).join("VALUE_FILES");
    eventually("the marker is gone", async || if marker.exists() { Err("no") } else { Ok(()) })
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recovered_member_stays_switched() {
    let mut cluster = launch(&[&[AUTO, SMALL_CACHE], &[AUTO]]);
    write(&cluster, 0..KEYS).await;
    cluster.log(0).wait_for(0, SWITCHED).await;
    cluster.kill_all().await;
    assert!(recover_member(&mut cluster, 0, &[]).await.join("VALUE_FILES").exists());
    cluster.launch(0);
    has_values(&cluster, 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn kills_around_the_switch_lose_nothing() {
    let mut cluster = launch(&[&[AUTO, SMALL_CACHE]]);
    write(&cluster, 0..9).await;
    for key in 9..13 {
        write(&cluster, key..key + 1).await;
        cluster.kill(0).await;
        cluster.launch(0);
    }
    write(&cluster, 13..KEYS).await;
    until_at_least(&cluster, 0, STORED, KEYS).await;
    has_values(&cluster, 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn members_decide_differently_and_a_new_one_follows_the_snapshot_that_it_fetches() {
    let mut cluster = launch(&[&[AUTO, SMALL_CACHE], &[OFF, SMALL_CACHE], &[AUTO]]);
    write(&cluster, 0..KEYS).await;
    for member in 0..3 {
        has_values(&cluster, member).await;
        assert_eq!(metric(&cluster, member, STORED).await > 0, member == 0);
    }

    let mut alone = launch(&[&[AUTO, SMALL_CACHE]]);
    cluster.kill_all().await;
    write(&alone, 0..KEYS).await;
    take_incremental_snapshot(&alone, 0).await;
    let new = alone.add_place();
    alone.client(0).add_member(&alone.peer_url(new), true).await.unwrap();
    alone.set_flags(new, &words(&[AUTO, "--initial-cluster-state=existing"]));
    alone.launch(new);
    alone.log(new).wait_for(0, SWITCHED).await;
    let read = async || alone.client(new).read_local("k07").await.ok().flatten().ok_or("not yet");
    assert!(eventually("the new member has the values", read).await == value(7));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_switches_if_the_backup_is_large_and_a_downgrade_need_not_stay_possible() {
    let source = launch(&[&[OFF]]);
    write(&source, 0..KEYS).await;
    let client = source.client(0);
    let (own, of_etcd) = (client.backup().await.unwrap(), client.etcd_backup().await.unwrap());
    let cases: [(_, &[&str], _); 4] = [
        (&own, &[AUTO, SMALL_CACHE], true),
        (&of_etcd, &[AUTO, SMALL_CACHE], true),
        (&own, &[AUTO], false),
        (&own, &["--incremental-snapshots=false", SMALL_CACHE], false),
    ];
    for (backup, flags, switches) in cases {
        let mut cluster = prepare(&[flags]);
        let file = cluster.dir().join("backup").display().to_string();
        fs::write(&file, backup).unwrap();
        let restored = run(&[words(&["restore", &file]), cluster.arguments(0)].concat(), &[]).await;
        assert!(restored.status.success(), "{restored:?}");
        assert_eq!(has_value_files(&cluster, 0), switches, "{flags:?}");
        cluster.restart(0).await;
        has_values(&cluster, 0).await;
        assert_eq!(metric(&cluster, 0, STORED).await > 0, switches, "{flags:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_switched_member_sorts_by_value_and_orders_thousands_of_values() {
    let cluster = launch(&[&[AUTO, SMALL_CACHE]]);
    write(&cluster, 0..KEYS).await;
    let client = cluster.client(0);
    let request = pb::RangeRequest {
        key: "k".into(),
        range_end: "l".into(),
        sort_order: SortOrder::Descend.into(),
        sort_target: SortTarget::Value.into(),
        ..Default::default()
    };
    let values = client.range(request).await.unwrap().kvs.into_iter().map(|kv| kv.value.to_vec());
    assert!(values.eq((0..KEYS).rev().map(|key| value(key).into_bytes())));

    let put = |key: String| {
        let put = pb::PutRequest { key: key.into(), value: "v".into(), ..Default::default() };
        pb::RequestOp { request: Some(request_op::Request::RequestPut(put)) }
    };
    for batch in 0..33 {
        let success = (0..128).map(|key| put(format!("k/{batch}/{key}"))).collect();
        client.txn(pb::TxnRequest { success, ..Default::default() }).await.unwrap();
    }
    let compare = pb::Compare {
        key: "k".into(),
        range_end: "l".into(),
        result: CompareResult::Less.into(),
        target: CompareTarget::Value.into(),
        target_union: Some(TargetUnion::Value("w".into())),
    };
    let success = vec![put("done".to_owned())];
    let txn = pb::TxnRequest { compare: vec![compare], success, ..Default::default() };
    assert!(client.txn(txn).await.unwrap().succeeded);
}
