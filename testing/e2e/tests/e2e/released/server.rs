//! Starts `raftd` on stored directories and backups, and compares its responses with recorded ones.

use std::fs;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use raft_api::etcdserverpb::{
    LeaseLeasesRequest, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse, RangeRequest,
};
use raft_api::mvccpb::KeyValue;
use raft_tests::{Client, Cluster, Settings, eventually, raftctl, run};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use tokio::process::Command;

/// Prepares three members, and moves their directories from `from`, as far as it has them.
///
/// The members get other ports than the ones in their stored membership, and find each other as
/// any cluster does that has moved.
pub(super) fn stored_cluster(from: &Path, token: &str) -> Cluster {
    let flags = vec!["--initial-cluster-state=existing".to_owned()];
    let cluster = Cluster::prepare(Settings { token: token.into(), flags, ..Settings::default() });
    for member in 0..cluster.len() {
        let stored = from.join(cluster.name(member));
        if stored.exists() {
            fs::rename(stored, cluster.data_dir(member)).unwrap();
        }
    }
    cluster
}

/// Restores a backup as a cluster of one member, and starts it. `options` are for the restore only.
pub(super) async fn restored(backup: &Path, options: &[String], flags: Vec<String>) -> Cluster {
    let mut cluster = Cluster::prepare(Settings { members: 1, flags, ..Settings::default() });
    let command = ["restore".to_owned(), backup.display().to_string()];
    let output = run(&[&command, options, &cluster.arguments(0)].concat(), &[]).await;
    let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(output.status.success(), "{options:?}: {printed}");
    assert!(!printed.contains("passed over"), "{options:?} skipped a file: {printed}");
    cluster.restart(0).await;
    cluster
}

/// The continuous backups in a directory that holds `backups`, and `test-key.txt` if they're
/// encrypted.
pub(super) struct Series<'a>(pub(super) &'a Path);

impl Series<'_> {
    fn location(&self) -> PathBuf {
        self.0.join("backups")
    }

    /// Restores the point that `option` selects, or the newest one.
    pub(super) async fn restored(&self, option: Option<String>, flags: Vec<String>) -> Cluster {
        let key = self.0.join("test-key.txt");
        let identity = key.exists().then(|| format!("--identity={}", key.display()));
        let options: Vec<_> = option.into_iter().chain(identity).collect();
        restored(&self.location(), &options, flags).await
    }

    pub(super) async fn assert_is_listed_up_to(&self, revision: i64) {
        let mut list = Command::new(raftctl());
        let output = list.args(["backup", "list"]).arg(self.location()).output().await.unwrap();
        let is_listed =
            String::from_utf8_lossy(&output.stdout).contains(&format!(" to {revision}"));
        assert!(output.status.success() && is_listed, "{output:?}");
    }

    /// Deletes the later full backups, so that a restore has to replay the whole log.
    pub(super) fn keep_only_the_first_full_backup(&self) {
        let series = fs::read_dir(self.location()).unwrap().next().unwrap().unwrap().path();
        let files = fs::read_dir(series.join("full")).unwrap();
        let mut paths: Vec<_> = files.map(|file| file.unwrap().path()).collect();
        paths.sort();
        assert!(paths.len() > 1, "{paths:?}");
        for later in &paths[1..] {
            fs::remove_file(later).unwrap();
        }
    }
}

/// A request for all keys at a revision, where 0 is the newest one.
pub(super) fn all_at(revision: i64) -> RangeRequest {
    RangeRequest { key: "\0".into(), range_end: "\0".into(), revision, ..RangeRequest::default() }
}

/// Reads keys, and retries if the leader changes meanwhile.
pub(super) async fn read(client: &Client, request: RangeRequest) -> Vec<KeyValue> {
    eventually("the keys can be read", || client.range(request.clone())).await.kvs
}

pub(super) async fn revision(client: &Client) -> i64 {
    let count = RangeRequest { count_only: true, ..all_at(0) };
    let found = eventually("the keys can be counted", || client.range(count.clone())).await;
    found.header.unwrap().revision
}

pub(super) async fn log_in(client: &Client, name: &str, password: &str) -> Client {
    eventually("the user logs in", || client.as_user(name, password)).await
}

/// Checks that `revision` is the oldest one that can be read.
pub(super) async fn assert_is_compacted_at(client: &Client, revision: i64) {
    read(client, all_at(revision)).await;
    let error = client.range(all_at(revision - 1)).await.unwrap_err();
    assert!(error.message().contains("compacted"), "{error}");
}

/// Returns each lease with its keys.
pub(super) async fn leases(client: &Client) -> Vec<LeaseTimeToLiveResponse> {
    let listed = eventually("a list of leases", || client.lease_leases(LeaseLeasesRequest {}));
    let mut leases = Vec::new();
    for lease in listed.await.leases {
        let ask = || client.lease_time_to_live(LeaseTimeToLiveRequest { id: lease.id, keys: true });
        leases.push(eventually("the leader describes the lease", ask).await);
    }
    leases
}

/// Returns keys as `etcdctl get -w json` prints them.
pub(super) fn as_json(pairs: &[KeyValue]) -> Value {
    let one = |pair: &KeyValue| {
        without_defaults(json!({
            "key": STANDARD.encode(&pair.key),
            "create_revision": pair.create_revision,
            "mod_revision": pair.mod_revision,
            "version": pair.version,
            "value": STANDARD.encode(&pair.value),
            "lease": pair.lease,
        }))
    };
    pairs.iter().map(one).collect()
}

/// Removes the fields that `etcdctl` doesn't print.
pub(super) fn without_defaults(mut object: Value) -> Value {
    object.as_object_mut().unwrap().retain(|_, value| *value != 0 && *value != "");
    object
}

/// Returns the first digits of a SHA-256 hash, which stand for a large value in recorded responses.
pub(super) fn hash(value: impl AsRef<[u8]>, digits: usize) -> String {
    let hash = Sha256::digest(value);
    hash[..digits / 2].iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().concat()
}
