//! Opens the three members that each release left after a clean stop, and restores their backup.

use std::fs;
use std::path::Path;

use raft_api::etcdserverpb::RangeRequest;
use raft_api::tonic::Code;
use raft_tests::{Client, eventually};
use serde_json::Value;

use super::server::{all_at, as_json, leases, log_in, read, restored, revision, stored_cluster};
use super::{read_json, unpack};

#[tokio::test(flavor = "multi_thread")]
async fn the_data_of_version_0_1_0_opens_whole() {
    opens_whole("0.1.0").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_data_of_version_0_1_1_opens_whole() {
    opens_whole("0.1.1").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_data_of_version_0_2_0_opens_whole() {
    opens_whole("0.2.0").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_data_of_version_0_3_0_opens_whole() {
    opens_whole("0.3.0").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_data_of_version_0_4_0_opens_whole() {
    opens_whole("0.4.0").await;
}

async fn opens_whole(version: &str) {
    let dir = unpack(version, "server");
    let mut cluster = stored_cluster(&dir.path().join("cluster"), "released");
    cluster.set_flags(1, &["--incremental-snapshots".to_owned()]);
    (0..cluster.len()).for_each(|member| cluster.launch(member));
    for member in 0..cluster.len() {
        cluster.ready(member).await;
        let client = cluster.client(member);
        let root = log_in(&client, "root", "secret").await;
        let expected: Value = read_json(dir.path().join("expect.json"));
        assert_eq!(revision(&root).await, expected["header"]["revision"]);
        assert_equal(&root, dir.path()).await;
        let alice = log_in(&client, "alice", "wonder").await;
        assert!(eventually("alice reads her key", || alice.read("key/0")).await.is_some());
        assert_eq!(alice.read("empty").await.unwrap_err().code(), Code::PermissionDenied);
    }
    let root = log_in(&cluster.client(0), "root", "secret").await;
    eventually("a write succeeds", || root.write("new", "1")).await;
    drop(cluster);

    // The backup was saved before authentication was turned on.
    let cluster = restored(&dir.path().join("backup"), &[], Vec::new()).await;
    assert_equal(&cluster.client(0), dir.path()).await;
}

/// Compares the newest keys, an older value, and the lease with the responses recorded in `dir`.
async fn assert_equal(client: &Client, dir: &Path) {
    let expected: Value = read_json(dir.join("expect.json"));
    assert_eq!(as_json(&read(client, all_at(0)).await), expected["kvs"]);

    let expected: Value = read_json(dir.join("expect-old.json"));
    let revision = read_json(dir.join("expect-old.rev"));
    let old = RangeRequest { key: "key/1".into(), revision, ..RangeRequest::default() };
    assert_eq!(as_json(&read(client, old).await), expected["kvs"]);

    let [lease] = leases(client).await.try_into().unwrap();
    assert_eq!(format!("{:016x}", lease.id), fs::read_to_string(dir.join("lease")).unwrap().trim());
    assert_eq!(lease.keys, [&b"leased"[..]]);
}
