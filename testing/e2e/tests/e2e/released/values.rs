//! Opens and restores what version 0.3.0 wrote with `--incremental-snapshots`.
//!
//! The cluster had values of many sizes, older revisions, a compaction, and a lease. `n1` stopped
//! cleanly and is behind. The other two members were killed later, so only their logs have the
//! newest values.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use raft_api::etcdserverpb::{LeaseTimeToLiveResponse, WatchCreateRequest};
use raft_api::mvccpb::KeyValue;
use raft_tests::{Client, Cluster, http, run};
use serde_json::{Value, json};

use super::server::{
    Series, all_at, assert_is_compacted_at, hash, leases, read, restored, revision, stored_cluster,
};
use super::{read_json, unpack};

/// Without a cache, every read goes to the files.
fn in_files() -> Vec<String> {
    ["--incremental-snapshots", "--value-cache-bytes=0"].map(str::to_owned).to_vec()
}

fn in_memory() -> Vec<String> {
    vec!["--incremental-snapshots=false".to_owned()]
}

/// A key as in the recorded responses, which have the start of a hash instead of the value.
fn summary(pair: &KeyValue) -> Value {
    let KeyValue { key, create_revision, mod_revision, version, lease, value } = pair;
    let key = STANDARD.encode(key);
    json!([key, create_revision, mod_revision, version, lease, value.len(), hash(value, 24)])
}

/// Returns the first `count` events from a revision on, each with the previous value.
async fn events(client: &Client, start_revision: i64, count: usize) -> Vec<Value> {
    let mut watch = client.watch().await.unwrap();
    let request = WatchCreateRequest {
        key: vec![0].into(),
        range_end: vec![0].into(),
        start_revision,
        prev_kv: true,
        ..WatchCreateRequest::default()
    };
    watch.create(request).await;
    let mut events = Vec::new();
    while events.len() < count {
        for event in watch.next().await.unwrap().events {
            let previous = event.prev_kv.as_ref().map_or(Value::Bool(false), summary);
            let current = summary(event.kv.as_ref().unwrap());
            events.push(json!([event.r#type().as_str_name(), current, previous]));
        }
    }
    events
}

/// Compares the keys at three revisions, the events since the compaction, and the leases.
async fn assert_equal(cluster: &Cluster, member: usize, expected: &Value) {
    let client = cluster.client(member);
    // A restore or a recovery may raise the revision, but it changes no key.
    let newest = expected["revision"].as_i64().unwrap();
    assert!(revision(&client).await >= newest);
    for (at, keys) in expected["states"].as_object().unwrap() {
        let at = at.parse().unwrap();
        let found = read(&client, all_at(if at == newest { 0 } else { at })).await;
        assert_eq!(found.iter().map(summary).collect::<Value>(), *keys, "at {at}");
    }
    let compacted = expected["compacted"].as_i64().unwrap();
    assert_is_compacted_at(&client, compacted).await;
    let recorded = expected["events"].as_array().unwrap();
    assert_eq!(events(&client, compacted + 1, recorded.len()).await, *recorded);

    let describe = |lease: LeaseTimeToLiveResponse| {
        let mut keys: Vec<_> = lease.keys.iter().map(|key| STANDARD.encode(key)).collect();
        keys.sort();
        (lease.id.to_string(), json!([lease.granted_ttl, keys]))
    };
    let leases: Value = leases(&client).await.into_iter().map(describe).collect();
    assert_eq!(leases, expected["leases"]);

    // A repair from a peer would hide a file that was misread.
    let metrics = http(cluster.ports().client(member), "GET", "/metrics").await.unwrap().body;
    for name in ["repairs_total", "damaged", "read_failures_total"] {
        let name = format!("raftd_value_{name} ");
        let count = metrics.lines().find_map(|line| line.strip_prefix(&name));
        assert_eq!(count.unwrap_or("0"), "0", "{name}");
    }
}

/// Each member opens its directory once with values in files and once with them in memory.
#[tokio::test(flavor = "multi_thread")]
async fn directories_with_values_in_files_open_whole() {
    for flags in [[in_files(), in_memory(), in_files()], [in_memory(), in_files(), in_memory()]] {
        let dir = unpack("0.3.0", "values-cluster");
        let mut cluster = stored_cluster(&dir.path().join("cluster"), "released");
        for (member, flags) in flags.iter().enumerate() {
            cluster.set_flags(member, flags);
            cluster.launch(member);
        }
        let expected = read_json(dir.path().join("expect.json"));
        for member in 0..cluster.len() {
            cluster.ready(member).await;
            assert_equal(&cluster, member, &expected).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_survivor_is_recovered() {
    let dir = unpack("0.3.0", "values-cluster");
    let mut cluster = stored_cluster(dir.path(), "released");
    let recover = [
        "recover".to_owned(),
        format!("--data-dir={}", dir.path().join("cluster/n3").display()),
        format!("--to={}", cluster.data_dir(2).display()),
        "--unsafe-forget-lost-members".to_owned(),
    ];
    let output = run(&recover, &[]).await;
    assert!(output.status.success(), "{output:?}");
    cluster.set_flags(2, &in_files());
    cluster.restart(2).await;
    assert_equal(&cluster, 2, &read_json(dir.path().join("expect.json"))).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn snapshots_in_the_format_of_etcd_and_in_our_own_are_restored() {
    let dir = unpack("0.3.0", "values-saved");
    for (file, flags) in [("saved.db", in_files()), ("saved.backup", Vec::new())] {
        let cluster = restored(&dir.path().join(file), &[], flags).await;
        assert_equal(&cluster, 0, &read_json(dir.path().join("saved.json"))).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn plain_continuous_backups_are_restored() {
    every_point_is_restored("backups-plain", [346, 800]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn encrypted_continuous_backups_are_restored() {
    every_point_is_restored("backups-encrypted", [177, 229]).await;
}

async fn every_point_is_restored(archive: &str, [earlier, newest]: [i64; 2]) {
    let dir = unpack("0.3.0", archive);
    let series = Series(dir.path());
    let check = async |option: Option<String>, flags: Vec<String>, revision: i64| {
        let expected = read_json(dir.path().join(format!("expect-{revision}.json")));
        assert_equal(&series.restored(option, flags).await, 0, &expected).await;
    };
    series.assert_is_listed_up_to(newest).await;
    check(Some(format!("--to-revision={earlier}")), Vec::new(), earlier).await;
    check(None, in_files(), newest).await;
    series.keep_only_the_first_full_backup();
    check(None, Vec::new(), newest).await;
}
