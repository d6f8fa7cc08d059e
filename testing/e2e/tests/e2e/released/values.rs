//! Opens and restores what version 0.3.0 wrote with `--incremental-snapshots`.
//!
//! The cluster had values of many sizes, older revisions, a compaction, and a lease. `n1` stopped
//! cleanly and is behind. The other two members were killed later, so only their logs have the
//! newest values. `expect.json` records what the cluster returned at the end, and `saved.json` what
//! it returned when the two files `saved.*` were saved.

use std::fs;
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use raft_api::etcdserverpb::{LeaseLeasesRequest, RangeRequest, WatchCreateRequest};
use raft_api::mvccpb::KeyValue;
use raft_tests::{Cluster, Settings, http, raftd};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use tempfile::TempDir;
use tokio::process::Command;

use super::{DATA, unpack};

/// Without a cache, every read goes to the files.
fn in_files() -> Vec<String> {
    ["--incremental-snapshots", "--value-cache-bytes=0"].map(str::to_owned).to_vec()
}

fn unpacked() -> TempDir {
    let dir = TempDir::new().unwrap();
    unpack(&Path::new(DATA).join("released-0.3.0-values"), dir.path());
    dir
}

fn read_json(path: &Path) -> Value {
    serde_json::from_slice(&fs::read(path).unwrap()).unwrap()
}

/// A key as in the recorded responses, which have the start of a hash instead of the value.
fn summary(pair: &KeyValue) -> Value {
    let hash = Sha256::digest(&pair.value);
    let hash = hash[..12].iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().concat();
    let KeyValue { create_revision, mod_revision, version, lease, .. } = pair;
    let key = STANDARD.encode(&pair.key);
    json!([key, create_revision, mod_revision, version, lease, pair.value.len(), hash])
}

/// Compares the keys at three revisions, the events since the compaction, and the leases.
async fn assert_equal(cluster: &Cluster, member: usize, expected: &Value) {
    let client = cluster.client(member);
    let all_at = |revision| RangeRequest {
        key: vec![0].into(),
        range_end: vec![0].into(),
        revision,
        ..RangeRequest::default()
    };
    for (revision, keys) in expected["states"].as_object().unwrap() {
        let found = client.range(all_at(revision.parse().unwrap())).await.unwrap();
        assert_eq!(found.header.unwrap().revision, expected["revision"]);
        assert_eq!(found.kvs.iter().map(summary).collect::<Value>(), *keys, "at {revision}");
    }
    let compacted = expected["compacted"].as_i64().unwrap();
    let error = client.range(all_at(compacted - 1)).await.unwrap_err();
    assert!(error.message().contains("compacted"), "{error}");

    let mut watch = client.watch().await.unwrap();
    let request = WatchCreateRequest {
        key: vec![0].into(),
        range_end: vec![0].into(),
        start_revision: compacted + 1,
        prev_kv: true,
        ..WatchCreateRequest::default()
    };
    watch.create(request).await;
    let (mut events, recorded) = (Vec::new(), expected["events"].as_array().unwrap());
    while events.len() < recorded.len() {
        for event in watch.next().await.unwrap().events {
            let previous = event.prev_kv.as_ref().map_or(Value::Bool(false), summary);
            let current = summary(event.kv.as_ref().unwrap());
            events.push(json!([event.r#type().as_str_name(), current, previous]));
        }
    }
    assert_eq!(events, *recorded);

    let leases = client.lease_leases(LeaseLeasesRequest {}).await.unwrap().leases;
    let ids = leases.iter().map(|lease| lease.id.to_string());
    assert!(ids.eq(expected["leases"].as_object().unwrap().keys().cloned()), "{leases:?}");

    // A repair from a peer would hide a file that was misread.
    let metrics = http(cluster.ports().client(member), "GET", "/metrics").await.unwrap().body;
    for name in ["raftd_value_repairs_total ", "raftd_value_read_failures_total "] {
        let count = metrics.lines().find_map(|line| line.strip_prefix(name));
        assert_eq!(count.unwrap_or("0"), "0", "{name}");
    }
}

/// Each member opens its directory once with values in files and once with them in memory.
#[tokio::test(flavor = "multi_thread")]
async fn directories_with_values_in_files_open_whole() {
    for with_flag in [&[0, 2][..], &[1]] {
        let dir = unpacked();
        let flags = vec!["--initial-cluster-state=existing".to_owned()];
        let settings = Settings { token: "released".to_owned(), flags, ..Settings::default() };
        let mut cluster = Cluster::prepare(settings);
        for member in 0..cluster.len() {
            if with_flag.contains(&member) {
                cluster.set_flags(member, &in_files());
            } else {
                cluster.set_flags(member, &["--incremental-snapshots=false".to_owned()]);
            }
            let from = dir.path().join("cluster").join(cluster.name(member));
            fs::rename(from, cluster.data_dir(member)).unwrap();
            cluster.launch(member);
        }
        let expected = read_json(&dir.path().join("expect.json"));
        for member in 0..cluster.len() {
            cluster.ready(member).await;
            assert_equal(&cluster, member, &expected).await;
        }
    }
}

async fn is_restored(backup: &str, expected: &str, flags: Vec<String>) {
    let dir = unpacked();
    let mut cluster = Cluster::prepare(Settings { members: 1, flags, ..Settings::default() });
    let mut restore = Command::new(raftd());
    restore.arg("restore").arg(dir.path().join(backup)).args(cluster.arguments(0));
    let output = restore.output().await.unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    cluster.restart(0).await;
    assert_equal(&cluster, 0, &read_json(&dir.path().join(expected))).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_in_the_format_of_etcd_is_restored() {
    is_restored("saved.db", "saved.json", in_files()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_in_our_own_format_is_restored() {
    is_restored("saved.backup", "saved.json", Vec::new()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn continuous_backups_are_restored() {
    is_restored("plain/backups", "expect.json", in_files()).await;
}
