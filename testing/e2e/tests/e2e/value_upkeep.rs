//! How a member looks after its value files: what it caches, and what it reports when values are
//! lost.

use std::fs;

use raft_api::etcdserverpb as pb;
use raft_tests::{Cluster, http, run};

use crate::incremental_snapshots::metric;
use crate::values_in_files::{filled, has_values, place_of, start_with_lost_values};

const LARGE_BYTES: usize = 1_000_000;

/// Gives the key `large` a value that depends on `round`, and compacts its earlier values.
async fn overwrite(cluster: &Cluster, round: usize) {
    let (client, value) = (cluster.client(0), format!("{round:10}").repeat(LARGE_BYTES / 10));
    let revision = client.write("large", &value).await.unwrap();
    client.compact(pb::CompactionRequest { revision, physical: true }).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn compacted_values_leave_the_cache() {
    let cluster = filled(1, 64 << 20).await;
    let before = metric(&cluster, 0, "raftd_value_cache_bytes ").await;
    for round in 0..4 {
        overwrite(&cluster, round).await;
    }
    cluster.client(0).defragment(pb::DefragmentRequest {}).await.unwrap();
    let added = metric(&cluster, 0, "raftd_value_cache_bytes ").await - before;
    assert!((LARGE_BYTES..2 * LARGE_BYTES).contains(&added), "{added}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_member_whose_store_fits_into_its_cache_survives_the_loss_of_its_files() {
    let mut cluster = filled(1, 64 << 20).await;
    cluster.kill(0).await;
    cluster.restart(0).await;
    fs::remove_file(place_of(&cluster, 7).0).unwrap();
    has_values(&cluster.client(0)).await;
    cluster.client(0).backup().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_with_lost_values_is_alive_but_not_ready_until_they_are_compacted() {
    let mut cluster = filled(1, 0).await;
    cluster.kill(0).await;
    fs::remove_file(place_of(&cluster, 7).0).unwrap();
    let directory = format!("--data-dir={}", cluster.data_dir(0).display());
    let survey = run(&["recover".to_owned(), "survey".to_owned(), directory], &[]).await;
    let said = format!("{survey:?}");
    assert!(said.contains("corrupted values: "), "{said}");

    start_with_lost_values(&mut cluster).await;
    let (client, port) = (cluster.client(0), cluster.ports().client(0));
    for (path, status) in [
        ("/readyz", 503),
        ("/health", 503),
        ("/readyz?exclude=data_corruption", 200),
        ("/health?exclude=data_corruption", 200),
        ("/health?serializable=true", 200),
        ("/livez", 200),
    ] {
        assert_eq!(http(port, "GET", path).await.unwrap().status, status, "{path}");
    }
    // This is the read that `endpoint health` makes.
    let error = client.read("health").await.unwrap_err();
    assert!(error.message().contains("corrupted values"), "{error}");

    let (key, range_end) = ("k".into(), "l".into());
    let delete = pb::DeleteRangeRequest { key, range_end, ..Default::default() };
    let revision = client.delete_range(delete).await.unwrap().header.unwrap().revision;
    client.compact(pb::CompactionRequest { revision, physical: true }).await.unwrap();
    cluster.ready(0).await;
}
