//! The list of all metrics.
//!
//! * A name ends with its unit; counters end with `_total`.
//! * Every series exists from the start, and as long as its peer is a member. Values that only the
//!   leader knows are zero on other nodes.
//! * The label `peer` is a node id in hexadecimal, as etcd writes them.

use std::collections::BTreeMap;
use std::time::Duration;

use raft_core::placement::{Condition, MoveReason};
use raft_core::{
    ElectionCause, NodeId, ProgressMode, ProgressStatus, RoleName, Status, Trouble, Usage,
};
use raft_net::{NetStats, PeerStats, RoundTrips};
use raft_storage::{
    DOUBLING_BUCKETS, SYNC_BUCKETS, SnapshotStats, StorageStats, SyncMode, SyncStats,
};

use super::families::Family;
use crate::metrics::Metrics;
use crate::shared::disk_state::DiskState;
use crate::shared::group_state::PublishedPlacement;
use crate::telemetry::histogram::DurationStats;
use crate::telemetry::stages::StageTimes;
use crate::telemetry::traces::Stage;

impl Metrics {
    /// Returns all metric families with their current samples. Use this to write your own exporter.
    pub fn families(&self) -> Vec<Family> {
        let (status, network, snapshots) = (self.status(), self.network(), self.snapshots());
        let peers = peers(&status, &network);
        let mut all = Vec::new();
        all.extend(protocol(&status));
        all.push(troubles(&self.shared.troubles()));
        all.extend(placement(&self.shared.health.placement.lock(), status.id));
        all.extend(self.proposals(&status));
        all.extend(self.queues(&status, &network));
        all.extend(replication(&status, &peers));
        all.extend(connections(&peers));
        all.extend(storage(&self.storage(), self.has_disk_room()));
        all.extend(taken_snapshots(&snapshots, self.snapshot_age().unwrap_or_default()));
        all.extend(sent_snapshots(&network));
        all
    }

    /// Returns the most recent connection error for each peer that is currently unreachable.
    pub fn connection_errors(&self) -> BTreeMap<NodeId, String> {
        self.transport.connection_errors()
    }

    fn proposals(&self, status: &Status) -> [Family; 5] {
        let counters = &status.counters;
        [
            stages(&self.shared.stages),
            Family::gauge("raft_waiting_callers", "Proposals and reads in progress.")
                .is(self.waiting() as u64),
            Family::counter("raft_forwarded_total", "Proposals forwarded to the leader.")
                .is(counters.forwarded),
            Family::counter(
                "raft_proposals_failed_total",
                "Proposals that were rejected or whose outcome is unknown.",
            )
            .is(counters.proposals_failed),
            Family::counter("raft_reads_total", "Linearizable reads that were confirmed.")
                .is(counters.reads),
        ]
    }

    /// The usage and the limit of each queue.
    fn queues(&self, status: &Status, network: &NetStats) -> [Family; 2] {
        let queues = [
            ("admission", self.admission()),
            ("uncommitted", status.uncommitted),
            ("forwarded", status.forwarded),
            ("apply", status.apply_backlog),
            ("inbox_control", network.inbox_control),
            ("inbox_bulk", network.inbox_bulk),
        ];
        add_usage(
            Family::gauge(
                "raft_queue_bytes",
                "Bytes in each queue: pending requests (admission), uncommitted entries, \
                 forwarded proposals, entries waiting to be applied, and messages from peers \
                 (inbox).",
            ),
            Family::gauge(
                "raft_queue_bytes_max",
                "Size limit of each queue. When a queue is full, the node rejects requests or \
                 stops reading from peers.",
            ),
            queues.map(|(queue, usage)| ([("queue", queue)], usage)),
        )
    }
}

/// The families of what all groups of a node share.
pub(crate) fn of_node(
    times: &StageTimes,
    network: &NetStats,
    disk: &DiskState,
    snapshots: &SnapshotStats,
    snapshot_age: Duration,
) -> Vec<Family> {
    let peer = |(node, link): (&NodeId, &PeerStats)| Peer {
        name: format!("{:x}", node.get()),
        progress: None,
        link: link.clone(),
    };
    let mut all = vec![stages(times)];
    all.extend(connections(&network.peers.iter().map(peer).collect::<Vec<_>>()));
    all.extend(storage(&disk.read(), disk.has_room()));
    all.extend(taken_snapshots(snapshots, snapshot_age));
    all.extend(sent_snapshots(network));
    all
}

fn stages(times: &StageTimes) -> Family {
    Family::histogram(
        "raft_proposal_stage_seconds",
        "Time that proposals spend in each processing stage between the request and the response.",
    )
    .each(Stage::ALL, |family, stage| {
        let (times, labels) = (times.read(stage), [("stage", stage.name())]);
        family.durations(&labels, &DurationStats::BOUNDS, &times.buckets, times.total)
    })
}

fn troubles(troubles: &[Trouble]) -> Family {
    let help = "1 if this node or one of its peers has the health condition named in the label.";
    Family::gauge("raft_trouble", help).each(Trouble::NAMES, |family, kind| {
        family.with(&[("kind", kind)], troubles.iter().any(|trouble| trouble.name() == *kind))
    })
}

fn placement(published: &PublishedPlacement, me: NodeId) -> [Family; 2] {
    let own = published.status.members.iter().find(|member| member.node == me);
    let own = own.map(|member| member.condition);
    let label = |name: &str| name.replace('-', "_");
    [
        Family::gauge(
            "raft_member_degraded",
            "1 if this node is much slower than another voter, or can't reach some of the voters.",
        )
        .each([Condition::Slow, Condition::PartlyConnected], |family, condition| {
            family.with(&[("reason", &label(condition.name()))], own == Some(condition))
        }),
        Family::counter(
            "raft_leader_moves_total",
            "Number of times that leader placement moved leadership away from this node.",
        )
        .each([MoveReason::Slow, MoveReason::PartlyConnected], |family, reason| {
            family.with(&[("reason", &label(reason.name()))], published.moves_for(reason))
        }),
    ]
}

/// Adds the usage and the limit of each queue to two families, with the same labels.
fn add_usage<'a, const N: usize>(
    level: Family,
    limit: Family,
    queues: impl IntoIterator<Item = ([(&'static str, &'a str); N], Usage)>,
) -> [Family; 2] {
    queues.into_iter().fold([level, limit], |[level, limit], (labels, usage)| {
        [level.with(&labels, usage.bytes), limit.with(&labels, usage.bytes_max)]
    })
}

fn protocol(status: &Status) -> [Family; 12] {
    let counters = &status.counters;
    let roles = [
        RoleName::Follower,
        RoleName::Learner,
        RoleName::PreCandidate,
        RoleName::Candidate,
        RoleName::Leader,
    ];
    let elections = ElectionCause::ALL.into_iter().zip(counters.elections);
    [
        Family::gauge("raft_role", "1 for this node's current role, and 0 for the other roles.")
            .each(roles, |family, role| {
                family.with(&[("role", &role.to_string())], role == status.role)
            }),
        Family::gauge("raft_has_leader", "1 if this node knows who the leader is.")
            .is(status.leader.is_some()),
        Family::gauge("raft_term", "The current term.").is(status.term.get()),
        Family::gauge("raft_last_index", "Index of the last log entry.")
            .is(status.last.index.get()),
        Family::gauge("raft_durable_index", "Index of the last entry synced to this node's disk.")
            .is(status.durable.get()),
        Family::gauge("raft_commit_index", "Index of the last entry known to be committed.")
            .is(status.commit_index.get()),
        Family::gauge(
            "raft_applied_index",
            "Index of the last entry applied to the state machine.",
        )
        .is(status.last_applied.get()),
        Family::gauge("raft_members", "Number of members in the group, including learners.")
            .is(status.membership.members().len() as u64),
        Family::counter(
            "raft_leader_changes_total",
            "Number of leader changes seen by this node. Losing the leader counts as a change.",
        )
        .is(counters.leader_changes),
        Family::counter("raft_elections_total", "Elections started by this node, by cause.").each(
            elections,
            |family, (cause, times)| {
                family.with(&[("cause", &cause.to_string().replace(' ', "_"))], times)
            },
        ),
        Family::counter("raft_elections_won_total", "Elections won by this node.")
            .is(counters.elections_won),
        Family::counter("raft_messages_ignored_total", "Messages from peers that were ignored.")
            .is(counters.dropped.values().sum::<u64>()),
    ]
}

/// A peer: its replication progress, if this node leads, and its connection.
struct Peer {
    name: String,
    progress: Option<ProgressStatus>,
    link: PeerStats,
}

fn peers(status: &Status, network: &NetStats) -> Vec<Peer> {
    let progress: BTreeMap<NodeId, ProgressStatus> = status.progress.iter().copied().collect();
    let others = status.membership.members().keys().filter(|node| **node != status.id);
    let peer = |node: &NodeId| Peer {
        name: format!("{:x}", node.get()),
        progress: progress.get(node).copied(),
        link: network.peers.get(node).cloned().unwrap_or_default(),
    };
    others.map(peer).collect()
}

fn replication(status: &Status, peers: &[Peer]) -> [Family; 4] {
    let modes = [ProgressMode::Probe, ProgressMode::Replicate, ProgressMode::Snapshot];
    let last = status.last.index.get();
    [
        Family::gauge(
            "raft_peer_lag_entries",
            "Number of entries that the follower has not yet stored. Only the leader reports a \
             nonzero value.",
        )
        .each(peers, |family, peer| {
            let lag = peer.progress.map_or(0, |progress| last - progress.match_index.get());
            family.with(&[("peer", &peer.name)], lag)
        }),
        Family::gauge(
            "raft_peer_inflight_bytes",
            "Bytes sent to the follower and not yet acknowledged. Only the leader reports a \
             nonzero value.",
        )
        .each(peers, |family, peer| {
            let bytes = peer.progress.map_or(0, |progress| progress.inflight_bytes);
            family.with(&[("peer", &peer.name)], bytes)
        }),
        Family::gauge(
            "raft_peer_is_silent",
            "1 if the follower is not responding. Only the leader reports a nonzero value.",
        )
        .each(peers, |family, peer| {
            let is_silent = peer.progress.is_some_and(|progress| !progress.in_contact);
            family.with(&[("peer", &peer.name)], is_silent)
        }),
        Family::gauge(
            "raft_peer_mode",
            "1 for the follower's current replication mode, and 0 for the other modes. Only the \
             leader reports a nonzero value.",
        )
        .each(peers, |family, peer| {
            family.each(modes, |family, mode| {
                let is_present = peer.progress.is_some_and(|progress| progress.mode == mode);
                family.with(&[("peer", &peer.name), ("mode", &mode.to_string())], is_present)
            })
        }),
    ]
}

fn connections(peers: &[Peer]) -> Vec<Family> {
    let queues = peers.iter().flat_map(|peer| {
        let labels = |class| [("peer", peer.name.as_str()), ("class", class)];
        [(labels("control"), peer.link.queued_control), (labels("bulk"), peer.link.queued_bulk)]
    });
    let queues = add_usage(
        Family::gauge("raft_peer_queue_bytes", "Bytes of messages queued for a peer."),
        Family::gauge(
            "raft_peer_queue_bytes_max",
            "Size limit of the outgoing queue for a peer. When the queue is full, messages are \
             dropped.",
        ),
        queues,
    );
    let mut all = vec![
        Family::gauge("raft_peer_is_connected", "1 if this node has a connection to the peer.")
            .each(peers, |family, peer| {
                family.with(&[("peer", &peer.name)], peer.link.is_connected)
            }),
        Family::counter(
            "raft_peer_breaks_total",
            "Number of times the connection to the peer was lost.",
        )
        .each(peers, |family, peer| family.with(&[("peer", &peer.name)], peer.link.breaks)),
        Family::counter(
            "raft_peer_dropped_total",
            "Messages to a peer that were dropped, by reason.",
        )
        .each(peers, |family, peer| {
            let dropped = peer.link.dropped;
            let reasons = [
                ("full", dropped.full),
                ("down", dropped.down),
                ("too_large", dropped.too_large),
                ("broken", dropped.broken),
            ];
            family.each(reasons, |family, (reason, times)| {
                family.with(&[("peer", &peer.name), ("reason", reason)], times)
            })
        }),
        Family::histogram(
            "raft_peer_round_trip_seconds",
            "Round-trip time between this node and the peer.",
        )
        .each(peers, |family, peer| {
            let trips = &peer.link.round_trips;
            let (bounds, counts) = (&RoundTrips::BOUNDS[..], &trips.buckets()[..]);
            family.durations(&[("peer", &peer.name)], bounds, counts, trips.total())
        }),
    ];
    all.extend(queues);
    all
}

fn storage(storage: &StorageStats, has_room: bool) -> [Family; 8] {
    let (bounds, counts) = sync_buckets(&storage.sync);
    [
        Family::histogram("raft_sync_seconds", "Time taken to sync the log to disk.").durations(
            &[],
            &bounds,
            &counts,
            storage.sync.total,
        ),
        Family::counter("raft_storage_written_bytes_total", "Bytes written to the log.")
            .is(storage.bytes_written),
        Family::gauge("raft_storage_segments", "Number of segment files in the log.")
            .is(storage.segments),
        Family::gauge(
            "raft_storage_sync_mode",
            "1 for the current sync mode, and 0 for the other modes.",
        )
        .each([SyncMode::Full, SyncMode::Normal, SyncMode::None], |family, mode| {
            family.with(&[("mode", mode.name())], mode == storage.sync_mode)
        }),
        Family::gauge(
            "raft_storage_has_room",
            "1 if the disk has enough free space. A leader rejects proposals as long as this value \
             is 0.",
        )
        .is(has_room),
        Family::gauge(
            "raft_storage_damaged_segments",
            "Corrupted log segments found since startup. Restart the node to repair them.",
        )
        .is(storage.damaged_segments),
        Family::gauge(
            "raft_storage_unsynced_bytes",
            "Log bytes that have been acknowledged but not yet synced to disk.",
        )
        .is(storage.unsynced_bytes),
        Family::counter(
            "raft_storage_torn_tails_total",
            "Number of writes that a crash left incomplete, counted when the log is opened.",
        )
        .is(storage.torn_tails),
    ]
}

/// The bounds and the counts of `raft_sync_seconds`, with one more count for longer syncs.
///
/// Prometheus interpolates inside a bucket. [`SYNC_BUCKETS`] jumps from 100 ms to 1 s, so a sync of
/// 110 ms would be drawn as 0.99 s. The storage also counts each sync in [`DOUBLING_BUCKETS`], and
/// those bounds fill the gap.
fn sync_buckets(sync: &SyncStats) -> (Vec<Duration>, Vec<u64>) {
    const GAP_START: Duration = Duration::from_millis(100);
    let up_to = |counts: &[u64], bucket: usize| counts[..=bucket].iter().sum::<u64>();
    let mut cumulative = BTreeMap::new();
    for (bucket, bound) in SYNC_BUCKETS.into_iter().enumerate() {
        cumulative.insert(bound, up_to(&sync.buckets, bucket));
    }
    for (bucket, bound) in DOUBLING_BUCKETS.into_iter().enumerate() {
        if bound > GAP_START {
            cumulative.insert(bound, up_to(&sync.doubling, bucket));
        }
    }
    let (mut counts, mut counted) = (Vec::new(), 0);
    for total in cumulative.values().copied().chain([sync.buckets.iter().sum()]) {
        // An application's own storage may fill only one of the two histograms.
        let count = total.saturating_sub(counted);
        counts.push(count);
        counted += count;
    }
    (cumulative.into_keys().collect(), counts)
}

fn taken_snapshots(snapshots: &SnapshotStats, age: Duration) -> [Family; 10] {
    let newest = snapshots.newest;
    let durations = [
        ("build", snapshots.last_build),
        ("receive", snapshots.last_receive),
        ("install", snapshots.last_install),
    ];
    [
        Family::gauge("raft_snapshots", "Number of snapshots on disk.").is(snapshots.count),
        Family::counter("raft_snapshots_built_total", "Snapshots taken by this node.")
            .is(snapshots.built),
        Family::counter(
            "raft_snapshot_failures_total",
            "Snapshots that could not be taken or received.",
        )
        .is(snapshots.failed),
        Family::gauge(
            "raft_snapshot_last_included_index",
            "Index of the last entry in the newest snapshot.",
        )
        .is(newest.map_or(0, |newest| newest.last_included.index.get())),
        Family::gauge("raft_snapshot_bytes", "Size of the newest snapshot before compression.")
            .is(newest.map_or(0, |newest| newest.bytes)),
        Family::gauge(
            "raft_snapshot_blob_bytes",
            "Total size of the blobs that the newest snapshot references.",
        )
        .is(snapshots.newest_blob_bytes),
        Family::gauge("raft_snapshot_blob_file_bytes", "Total size of all blob files on disk.")
            .is(snapshots.blob_file_bytes),
        Family::gauge("raft_snapshot_stored_bytes", "Size of the newest snapshot on disk.")
            .is(newest.map_or(0, |newest| newest.stored_bytes)),
        Family::gauge(
            "raft_snapshot_age_seconds",
            "Age of the newest snapshot. If the snapshot was taken before the last restart, its \
             age is measured from that restart.",
        )
        .is(age),
        Family::gauge(
            "raft_snapshot_duration_seconds",
            "Time that it took to build, receive, or install the most recent snapshot.",
        )
        .each(durations, |family, (work, took)| {
            family.with(&[("work", work)], took.unwrap_or_default())
        }),
    ]
}

fn sent_snapshots(network: &NetStats) -> [Family; 3] {
    let snapshots = &network.snapshots;
    [
        Family::gauge(
            "raft_snapshots_fetching",
            "Number of snapshots that this node is downloading.",
        )
        .is(snapshots.fetching()),
        Family::gauge(
            "raft_snapshots_serving",
            "Number of peers that are downloading a snapshot from this node.",
        )
        .is(snapshots.serving),
        Family::counter(
            "raft_snapshot_chunk_bytes_total",
            "Snapshot bytes transferred between nodes, by direction.",
        )
        .with(&[("direction", "fetched")], snapshots.fetched.bytes)
        .with(&[("direction", "served")], snapshots.served.bytes),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_syncs_land_in_narrow_buckets() {
        let mut sync = SyncStats::default();
        for took in [3, 110, 900, 1_010, 5_000, 60_000].map(Duration::from_millis) {
            sync.buckets[SYNC_BUCKETS.partition_point(|bound| *bound < took)] += 1;
            sync.doubling[DOUBLING_BUCKETS.partition_point(|bound| *bound < took)] += 1;
        }
        let (bounds, counts) = sync_buckets(&sync);
        let used = bounds.iter().zip(&counts).filter(|(_, count)| **count == 1);
        let used: Vec<u128> = used.map(|(bound, _)| bound.as_millis()).collect();
        assert_eq!(used, [5, 128, 1_000, 1_024, 8_192]);
        assert_eq!((counts[bounds.len()], counts.iter().sum::<u64>()), (1, 6));
    }
}
