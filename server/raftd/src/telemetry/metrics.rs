//! The server's metrics, under the names that etcd's dashboards and alerts expect.
//!
//! [`Metrics`] has one field per metric family. Code updates a field with an atomic operation, and
//! `/metrics` renders all of them with [`Metrics::render`]. Every series exists from startup with a
//! value of zero, so that rates include the first event.
//!
//! A metric with an etcd name has the same type, labels, and meaning as in etcd. If `raftd` has no
//! equivalent, the metric is omitted, because a constant zero would silence alerts.

mod applied;
mod leaders;
mod rpc;
mod versions;

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
pub use raft_process::metrics::{
    CONTENT_TYPE, Counter, Exposition, Gauge, Histogram, Labeled, TimeSeries,
};
use raft_runtime::Index;
use raft_runtime::monitoring::RoundTrips;

use self::leaders::SeenLeaders;
use crate::config::{ETCD_VERSION, PRODUCT_VERSION};
use crate::telemetry::requests::Requests;

pub(crate) use self::applied::BatchClock;
pub use self::applied::{ApplyTimes, BySuccess};
pub use self::rpc::{CallTimer, MethodMetrics, RpcMetrics};
pub use self::versions::ClientVersions;

/// Declares the struct, its constructor and its rendering from one table, so that a family cannot
/// be forgotten in one of the three.
macro_rules! families {
    ($($field:ident: $type:ty = $new:expr, $name:literal, $help:literal;)*) => {
        /// What the server measures; one field per family.
        #[derive(Debug)]
        pub struct Metrics {
            $(#[doc = $help] #[doc = concat!("\n\nShown as `", $name, "`.")] pub $field: $type,)*
            /// Calls by service and method.
            pub rpc: RpcMetrics,
            /// The metrics of the library as of the last scrape, under their own names.
            pub node: Mutex<Vec<raft_runtime::monitoring::Family>>,
            pub(crate) requests: Requests,
            pub(crate) leaders: Mutex<SeenLeaders>,
            /// Commands up to this index were counted before the restart.
            replay_until: AtomicU64,
        }

        impl Metrics {
            /// All families, at zero.
            pub fn new() -> Self {
                Self::with_calls(RpcMetrics::new())
            }

            fn with_calls(rpc: RpcMetrics) -> Self {
                let (node, leaders) = (Mutex::default(), Mutex::default());
                let replay_until = AtomicU64::new(u64::MAX);
                let requests = Requests::new(crate::clock::now());
                let metrics = Self { $($field: $new,)* rpc, node, requests, leaders, replay_until };
                metrics.fill_constants();
                metrics
            }

            /// Writes everything in the text format of Prometheus.
            pub fn render(&self) -> String {
                let mut out = Exposition::default();
                $(out.family($name, $help, &self.$field);)*
                self.requests.render(&mut out);
                self.rpc.render(&mut out);
                for family in &*self.node.lock() {
                    out.measured(family);
                }
                out.process();
                out.into_text()
            }
        }
    };
}

families! {
    // The server and its place in the cluster.
    has_leader: Gauge = Gauge::new(), "etcd_server_has_leader",
        "1 if this member knows of a leader, and 0 otherwise.";
    is_leader: Gauge = Gauge::new(), "etcd_server_is_leader",
        "1 if this member is the leader, and 0 otherwise.";
    is_learner: Gauge = Gauge::new(), "etcd_server_is_learner",
        "1 if this member is a learner, and 0 otherwise.";
    leader_changes: Counter = Counter::new(), "etcd_server_leader_changes_seen_total",
        "The number of leader changes seen.";
    proposals_committed: Gauge = Gauge::new(), "etcd_server_proposals_committed_total",
        "The total number of consensus proposals committed.";
    proposals_applied: Gauge = Gauge::new(), "etcd_server_proposals_applied_total",
        "The total number of consensus proposals applied.";
    proposals_pending: Gauge = Gauge::new(), "etcd_server_proposals_pending",
        "Number of proposals that are waiting to be committed.";
    proposals_failed: Counter = Counter::new(), "etcd_server_proposals_failed_total",
        "The total number of failed proposals seen.";
    heartbeat_send_failures: Counter = Counter::new(),
        "etcd_server_heartbeat_send_failures_total",
        "Number of heartbeats that this member sent late while it was the leader.";
    slow_apply: Counter = Counter::new(), "etcd_server_slow_apply_total",
        "The total number of commands that took longer than 100 ms to apply.";
    apply_seconds: ApplyTimes = ApplyTimes::new(), "etcd_server_apply_duration_seconds",
        "Time taken to apply a command to the database.";
    range_seconds: BySuccess = BySuccess::new(), "etcd_server_range_duration_seconds",
        "Time taken to read a range of keys from the database.";
    slow_read_indexes: Counter = Counter::new(), "etcd_server_slow_read_indexes_total",
        "Number of linearizable reads that timed out waiting for confirmation.";
    read_indexes_failed: Counter = Counter::new(), "etcd_server_read_indexes_failed_total",
        "Number of linearizable reads that failed to get a read index.";
    snapshot_apply_in_progress: Gauge = Gauge::new(),
        "etcd_server_snapshot_apply_in_progress_total",
        "1 while this member is applying a snapshot from another member, and 0 otherwise.";
    quota_bytes: Gauge = Gauge::new(), "etcd_server_quota_backend_bytes",
        "Storage quota in bytes, or -1 if there is no quota.";
    alarms: Labeled<Gauge> = Labeled::new(&["server_id", "alarm_type"]),
        "etcd_debugging_server_alarms",
        "1 for each alarm that is active on this member.";
    server_id: Labeled<Gauge> = Labeled::new(&["server_id"]), "etcd_server_id",
        "Always 1. The label holds this member's ID in hexadecimal.";
    server_version: Labeled<Gauge> = Labeled::new(&["server_version"]), "etcd_server_version",
        "Always 1. The label holds the etcd API version that this member implements.";
    product_version: Labeled<Gauge> = Labeled::new(&["version"]), "raftd_version",
        "Always 1. The label holds the raftd version.";
    cluster_version: Labeled<Gauge> = Labeled::new(&["cluster_version"]), "etcd_cluster_version",
        "Always 1. The label holds the cluster version.";
    features: Labeled<Gauge> = Labeled::new(&["name", "stage"]), "etcd_server_feature_enabled",
        "Always 1, because members always compare their data.";
    client_requests: ClientVersions = ClientVersions::default(),
        "etcd_server_client_requests_total",
        "The total number of client requests per client version.";

    alarm_active: Labeled<Gauge> = Labeled::new(&["alarm"]), "raftd_alarm_active",
        "1 while this member reports an alarm of this type, and 0 otherwise.";
    differing_peers: Gauge = Gauge::new(), "raftd_peers_with_different_data",
        "Number of members whose data differed from this member's in the last comparison.";

    // The membership.
    members: Gauge = Gauge::new(), "raftd_members",
        "Number of members in the cluster, including learners.";
    voters: Gauge = Gauge::new(), "raftd_voters",
        "Number of voting members in the cluster.";
    learners: Gauge = Gauge::new(), "raftd_learners",
        "Number of learners in the cluster.";
    is_joint: Gauge = Gauge::new(), "raftd_membership_is_joint",
        "1 during a membership change that needs a majority of both the old voters and the new \
         voters.";
    failures_tolerated: Gauge = Gauge::new(), "raftd_failures_tolerated",
        "Number of additional voters that can fail without the cluster losing quorum.";
    backup_lag: Gauge = Gauge::new(), "raftd_backup_lag_seconds",
        "Age of the oldest write that can't yet be restored from the backup location.";
    backup_overdue: Gauge = Gauge::new(), "raftd_backup_full_overdue_seconds",
        "Number of seconds by which the next full backup is overdue.";
    stored_value_bytes: Gauge = Gauge::new(), "raftd_value_stored_bytes",
        "Bytes of the database that are stored in value files instead of in memory.";
    index_bytes: Gauge = Gauge::new(), "raftd_index_bytes",
        "Memory used by the index, which holds keys, revisions, and values that aren't in files.";
    index_bytes_max: Gauge = Gauge::new(), "raftd_index_max_bytes",
        "Index size at which writes are rejected, or -1 if there is no limit.";
    cached_bytes: Gauge = Gauge::new(), "raftd_value_cache_bytes",
        "Memory used by the cache for values that are stored in files.";
    cached_bytes_max: Gauge = Gauge::new(), "raftd_value_cache_max_bytes",
        "Maximum size of the value cache, in bytes.";
    unwritten_bytes: Gauge = Gauge::new(), "raftd_value_unwritten_bytes",
        "Memory used by new values that haven't been written to files yet.";
    cache_hits: Counter = Counter::new(), "raftd_value_cache_hits_total",
        "Number of reads of large values that were served from memory.";
    value_reads: Counter = Counter::new(), "raftd_value_reads_total",
        "Number of values read from files.";
    failed_value_reads: Counter = Counter::new(), "raftd_value_read_failures_total",
        "Number of failed attempts to read a value from a file.";
    scrubbed_bytes: Counter = Counter::new(), "raftd_value_scrubbed_bytes_total",
        "Bytes read from value files by the background check for corruption.";
    repaired_values: Counter = Counter::new(), "raftd_value_repairs_total",
        "Number of corrupted values that were repaired from an intact copy.";
    damaged_values: Gauge = Gauge::new(), "raftd_value_damaged",
        "Number of corrupted values for which no intact copy has been found.";
    backup_failures: Counter = Counter::new(), "raftd_backup_failures_total",
        "Number of failed requests to the backup location, plus the number of problems found in \
         stored backups.";
    backup_gaps: Counter = Counter::new(), "raftd_backup_gaps_total",
        "Number of full backups that were taken to make up for a gap in the backed-up log.";
    full_backups: Counter = Counter::new(), "raftd_backup_full_total",
        "Number of full backups that this member has written and verified.";
    transfers: Counter = Counter::new(), "raftd_leadership_transfers_total",
        "Number of leadership transfer requests that this member received as the leader.";
    is_disk_slow: Gauge = Gauge::new(), "raftd_disk_is_slow",
        "1 if this member's disk was slow or stalled in the last minute.";

    // Health checks, as reported to their callers.
    health_success: Counter = Counter::new(), "etcd_server_health_success",
        "The total number of successful health checks.";
    health_failures: Counter = Counter::new(), "etcd_server_health_failures",
        "The total number of failed health checks.";
    healthcheck: Labeled<Gauge> = Labeled::new(&["type", "name"]), "etcd_server_healthcheck",
        "1 if this health check passed the last time it ran, and 0 otherwise.";
    healthchecks: Labeled<Counter> = Labeled::new(&["type", "name", "status"]),
        "etcd_server_healthchecks_total",
        "Number of health checks, by check and result.";

    // The disk.
    wal_fsync_seconds: Histogram = Histogram::exponential(0.001, 2.0, 14),
        "etcd_disk_wal_fsync_duration_seconds",
        "Time taken to sync the write-ahead log to disk.";
    wal_write_seconds: Histogram = Histogram::exponential(0.001, 2.0, 14),
        "etcd_disk_wal_write_duration_seconds",
        "Time taken to write to the write-ahead log.";
    wal_write_bytes: Gauge = Gauge::new(), "etcd_disk_wal_write_bytes_total",
        "Total number of bytes written to the write-ahead log.";
    backend_commit_seconds: Histogram = Histogram::exponential(0.001, 2.0, 14),
        "etcd_disk_backend_commit_duration_seconds",
        "Time taken to apply one batch of log entries to the database.";
    snapshot_save_seconds: Histogram = Histogram::exponential(0.01, 2.0, 17),
        "etcd_disk_backend_snapshot_duration_seconds",
        "Time taken to save a snapshot of the database.";
    snapshot_receive_seconds: Histogram = Histogram::exponential(0.1, 2.0, 10),
        "etcd_snap_db_save_total_duration_seconds",
        "Time taken to receive a snapshot from another member.";

    // The network.
    peer_sent_bytes: Labeled<Counter> = Labeled::new(&["To"]),
        "etcd_network_peer_sent_bytes_total",
        "The total number of bytes sent to peers.";
    peer_received_bytes: Labeled<Counter> = Labeled::new(&["From"]),
        "etcd_network_peer_received_bytes_total",
        "The total number of bytes received from peers.";
    peer_sent_failures: Labeled<Counter> = Labeled::new(&["To"]),
        "etcd_network_peer_sent_failures_total",
        "The total number of failures to send to a peer.";
    peer_round_trip_seconds: Labeled<Histogram> =
        Labeled::with(&["To"], || {
            Histogram::with_bounds(RoundTrips::BOUNDS.map(|bound| bound.as_secs_f64()).to_vec())
        }),
        "etcd_network_peer_round_trip_time_seconds",
        "Round-trip time between this member and a peer.";
    peer_received_failures: Labeled<Counter> = Labeled::new(&["From"]),
        "etcd_network_peer_received_failures_total",
        "The total number of errors on connections with peers.";
    active_peers: Labeled<Gauge> = Labeled::new(&["Local", "Remote"]),
        "etcd_network_active_peers",
        "The current number of active peer connections.";
    disconnected_peers: Labeled<Counter> = Labeled::new(&["Local", "Remote"]),
        "etcd_network_disconnected_peers_total",
        "The total number of lost connections to peers.";
    known_peers: Labeled<Gauge> = Labeled::new(&["Local", "Remote"]), "etcd_network_known_peers",
        "The current number of known peers.";
    client_sent_bytes: Counter = Counter::new(),
        "etcd_network_client_grpc_sent_bytes_total",
        "The total number of bytes sent to gRPC clients.";
    client_received_bytes: Counter = Counter::new(),
        "etcd_network_client_grpc_received_bytes_total",
        "The total number of bytes received from gRPC clients.";

    client_connections: Gauge = Gauge::new(), "raftd_client_connections",
        "Number of open client connections.";
    client_connections_max: Gauge = Gauge::new(), "raftd_client_connections_max",
        "Maximum number of client connections, derived from the open file limit.";
    client_request_bytes: Gauge = Gauge::new(), "raftd_client_inflight_bytes",
        "Memory used by in-flight client requests, in bytes.";
    client_request_bytes_max: Gauge = Gauge::new(), "raftd_client_inflight_bytes_max",
        "Memory limit for in-flight client requests. Requests that would exceed the limit are \
         rejected.";
    client_refusals: Labeled<Counter> = Labeled::new(&["reason"]), "raftd_client_refusals_total",
        "Number of rejected client connections and requests, by reason.";
    certificate_ends: Labeled<Gauge> = Labeled::new(&["file", "common_name"]),
        "raftd_certificate_expiration_timestamp_seconds",
        "Expiration time of each certificate that this member presents or trusts, as a Unix \
         timestamp.";

    // The store.
    put: Counter = Counter::new(), "etcd_mvcc_put_total",
        "Total number of puts seen by this member.";
    delete: Counter = Counter::new(), "etcd_mvcc_delete_total",
        "Total number of deletes seen by this member.";
    txn: Counter = Counter::new(), "etcd_mvcc_txn_total",
        "Total number of transactions seen by this member.";
    range: Counter = Counter::new(), "etcd_mvcc_range_total",
        "Total number of range requests seen by this member.";
    db_bytes: Gauge = Gauge::new(), "etcd_mvcc_db_total_size_in_bytes",
        "Total size of the stored data in bytes.";
    db_in_use_bytes: Gauge = Gauge::new(), "etcd_mvcc_db_total_size_in_use_in_bytes",
        "Total size of the stored data that is logically in use, in bytes.";
    hash_seconds: Histogram = Histogram::exponential(0.01, 2.0, 15),
        "etcd_mvcc_hash_rev_duration_seconds",
        "Time taken to compute the hash of the database at a revision.";
    keys: Gauge = Gauge::new(), "etcd_debugging_mvcc_keys_total",
        "Total number of keys.";
    current_revision: Gauge = Gauge::new(), "etcd_debugging_mvcc_current_revision",
        "The current revision of the database.";
    compact_revision: Gauge = Gauge::new(), "etcd_debugging_mvcc_compact_revision",
        "The revision of the last compaction.";
    auth_revision: Gauge = Gauge::new(), "etcd_debugging_auth_revision",
        "The current revision of the authentication data (users and roles).";
    put_bytes: Gauge = Gauge::new(), "etcd_debugging_mvcc_total_put_size_in_bytes",
        "Total size of the keys and values in puts seen by this member.";
    watch_streams: Gauge = Gauge::new(), "etcd_debugging_mvcc_watch_stream_total",
        "Total number of watch streams.";
    watchers: Gauge = Gauge::new(), "etcd_debugging_mvcc_watcher_total",
        "Total number of watchers.";
    slow_watchers: Gauge = Gauge::new(), "etcd_debugging_mvcc_slow_watcher_total",
        "Number of watchers that are lagging behind the current revision.";
    events: Counter = Counter::new(), "etcd_debugging_mvcc_events_total",
        "Total number of events sent by this member.";
    pending_events: Gauge = Gauge::new(), "etcd_debugging_mvcc_pending_events_total",
        "Total number of pending events to be sent.";
    compacted_keys: Counter = Counter::new(), "etcd_debugging_mvcc_db_compaction_keys_total",
        "Total number of old key revisions removed by compaction.";
    compaction_pause_millis: Histogram = Histogram::exponential(1.0, 2.0, 13),
        "etcd_debugging_mvcc_db_compaction_pause_duration_milliseconds",
        "How long commands were paused while a compaction freed memory, in milliseconds.";
    compaction_millis: Histogram = Histogram::exponential(100.0, 2.0, 14),
        "etcd_debugging_mvcc_db_compaction_total_duration_milliseconds",
        "Total time that a compaction took to free its memory, in milliseconds.";
    compacted_at: Gauge = Gauge::new(), "etcd_debugging_mvcc_db_compaction_last",
        "Unix time of the last compaction. Resets to 0 when the member starts.";
    leases_granted: Counter = Counter::new(), "etcd_debugging_lease_granted_total",
        "The total number of granted leases.";
    leases_revoked: Counter = Counter::new(), "etcd_debugging_lease_revoked_total",
        "The total number of revoked leases.";
    leases_renewed: Counter = Counter::new(), "etcd_debugging_lease_renewed_total",
        "The number of lease renewals seen by the leader.";
    lease_ttl: Histogram = Histogram::exponential(1.0, 2.0, 24), "etcd_debugging_lease_ttl_total",
        "Distribution of lease TTLs, in seconds.";
    leases_expired: Counter = Counter::new(), "etcd_debugging_server_lease_expired_total",
        "The total number of expired leases.";
}

impl Metrics {
    /// Like [`Metrics::new`], but adds the gRPC latency histograms that `--metrics=extensive`
    /// enables. They add many series.
    pub fn extensive() -> Self {
        Self::with_calls(RpcMetrics::timed())
    }

    /// Counts only commands after `index`. Earlier ones are replayed after a restart, and were
    /// counted before it.
    pub(crate) fn count_after(&self, index: Index) {
        self.replay_until.store(index.get(), Ordering::Relaxed);
    }

    /// Whether the command with this index is new.
    pub(crate) fn is_new(&self, index: Index) -> bool {
        index.get() > self.replay_until.load(Ordering::Relaxed)
    }

    /// Stores what does not change while the process runs.
    fn fill_constants(&self) {
        for gate in ["InitialCorruptCheck", "CompactHashCheck"] {
            self.features.at(&[gate, "ALPHA"]).set_flag(true);
        }
        self.server_version.at(&[ETCD_VERSION]).set(1.0);
        self.product_version.at(&[PRODUCT_VERSION]).set(1.0);
        for (kind, checks) in [
            ("/livez", &["serializable_read"][..]),
            ("/readyz", &["data_corruption", "serializable_read", "linearizable_read"]),
            ("/readyz", &["non_learner"]),
        ] {
            for name in checks {
                self.healthcheck.at(&[kind, name]);
                self.healthchecks.at(&[kind, name, "success"]);
                self.healthchecks.at(&[kind, name, "error"]);
            }
        }
    }
}

impl Default for Metrics {
    fn default() -> Self {
        Self::new()
    }
}

#[cfg(test)]
impl Metrics {
    /// Metrics with a series in each family, as on a member that has a peer and has served each
    /// kind of request.
    pub(crate) fn with_all_series() -> Self {
        use std::time::Duration;

        use raftd_store::{Action, Command, KvStore, Proposal, PutRequest};

        let metrics = Self::extensive();
        for family in [&metrics.server_id, &metrics.cluster_version] {
            family.at(&["1"]);
        }
        metrics.alarms.at(&["1", "NOSPACE"]);
        metrics.alarms.at(&["1", "CORRUPT"]);
        metrics.alarm_active.at(&["NOSPACE"]);
        metrics.alarm_active.at(&["CORRUPT"]);
        metrics.active_peers.at(&["1", "2"]);
        metrics.certificate_ends.at(&["n1.crt", "n1"]);
        metrics.known_peers.at(&["1", "2"]);
        metrics.disconnected_peers.at(&["1", "2"]);
        metrics.peer_round_trip_seconds.at(&["2"]);
        for family in [
            &metrics.peer_sent_bytes,
            &metrics.peer_received_bytes,
            &metrics.peer_sent_failures,
            &metrics.peer_received_failures,
        ] {
            family.at(&["2"]);
        }
        for is_it in [false, true] {
            metrics.client_requests.count(Some(b"3.5"), is_it);
            metrics.ranged(is_it, Duration::ZERO);
        }
        let put = PutRequest { key: b"k", ..PutRequest::default() };
        let proposal = Proposal { caller: None, action: Action::Command(Command::Put(put)) };
        let answer = KvStore::new().apply_proposal(&proposal);
        metrics.applied(&proposal.action, &answer, Duration::ZERO);
        metrics
    }
}

#[cfg(test)]
mod tests;
