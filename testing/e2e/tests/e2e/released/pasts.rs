//! Opens clusters of version 0.4.0 with different pasts, whose members were all killed.

use std::collections::BTreeMap;
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use raft_api::etcdserverpb::RangeRequest;
use raft_api::mvccpb::KeyValue;
use raft_tests::{Client, eventually};
use serde::Deserialize;

use super::server::{Series, all_at, hash, read, stored_cluster};
use super::{read_json, unpack};

/// A key, the revisions of its creation and its last change, and a hash of its value in Base64.
type Row = [String; 4];

/// The contents of `expect.json`.
#[derive(Deserialize)]
struct Recorded {
    token: String,
    /// The members that ran, each with the members in its `--initial-cluster`. They count from 1.
    lists: BTreeMap<usize, Vec<usize>>,
    contents: Vec<Row>,
}

/// Reads one key at a time, because all values together may exceed the size of a response.
async fn contents(client: &Client) -> Vec<KeyValue> {
    let mut pairs = Vec::new();
    for listed in read(client, RangeRequest { keys_only: true, ..all_at(0) }).await {
        let request = RangeRequest { key: listed.key, ..RangeRequest::default() };
        pairs.extend(read(client, request).await);
    }
    pairs
}

fn rows(pairs: &[KeyValue]) -> Vec<Row> {
    let row = |pair: &KeyValue| {
        [
            STANDARD.encode(&pair.key),
            pair.create_revision.to_string(),
            pair.mod_revision.to_string(),
            hash(STANDARD.encode(&pair.value), 16),
        ]
    };
    pairs.iter().map(row).collect()
}

async fn opens_whole(dir: &Path) -> Recorded {
    let recorded: Recorded = read_json(dir.join("expect.json"));
    let mut cluster = stored_cluster(dir, &recorded.token);
    for (number, list) in &recorded.lists {
        let list: Vec<_> = list.iter().map(|listed| listed - 1).collect();
        cluster.set_flags(number - 1, &[cluster.list_of(&list)]);
        cluster.launch(number - 1);
    }
    cluster.ready(0).await;
    let client = cluster.client(0);
    let first = contents(&client).await;
    assert_eq!(rows(&first), recorded.contents);
    // Comparing the other members with the first one is faster than hashing their values.
    for member in 1..recorded.lists.len() {
        cluster.ready(member).await;
        let is_equal = contents(&cluster.client(member)).await == first;
        assert!(is_equal, "{} differs", cluster.name(member));
    }
    eventually("a write succeeds", || client.write("later", "write")).await;
    recorded
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_grew_from_one_member_opens() {
    opens_whole(&unpack("0.4.0", "pasts").path().join("grown")).await;
}

/// It kept the formats of version 0.1, which version 0.4 had a flag for.
#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_without_a_log_lineage_opens() {
    opens_whole(&unpack("0.4.0", "pasts").path().join("without_lineage")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_was_converted_from_etcd_opens() {
    opens_whole(&unpack("0.4.0", "pasts").path().join("converted")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_survivor_that_forced_a_new_cluster_opens() {
    opens_whole(&unpack("0.4.0", "pasts").path().join("forced")).await;
}

/// It outgrew 128 MiB with default flags.
#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_moved_its_values_to_files_opens() {
    opens_whole(&unpack("0.4.0", "switched").path().join("switched")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_cluster_opens_and_its_continuous_backups_are_restored() {
    let dir = unpack("0.4.0", "pasts");
    let dir = dir.path().join("restored");
    let recorded = opens_whole(&dir).await;
    let cluster = Series(&dir).restored(None, Vec::new()).await;
    assert_eq!(rows(&contents(&cluster.client(0)).await), recorded.contents);
}
