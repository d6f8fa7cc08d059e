//! The metrics of a running node, their names and their export. A reader takes them from the shared
//! state, so it never waits for a thread of the node.

#[cfg(feature = "metrics")]
pub(crate) mod exporter;
pub(crate) mod families;
pub(crate) mod list;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use raft_core::{GroupId, Status, Usage};
use raft_net::{NetStats, Transport};
use raft_storage::{SnapshotManager, SnapshotStats, StorageStats};

use crate::clock::Clock;
use crate::shared::disk_state::DiskState;
use crate::shared::group_state::Shared;
use crate::telemetry::histogram::DurationStats;
use crate::telemetry::traces::Stage;

/// The metrics of a node. Each method returns the current values.
#[derive(Clone)]
pub struct Metrics {
    pub(crate) shared: Arc<Shared>,
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) storage: Arc<DiskState>,
    pub(crate) snapshots: Arc<SnapshotManager>,
    pub(crate) clock: Clock,
    /// The group, if it is one of many.
    pub(crate) group: Option<GroupId>,
}

impl Metrics {
    /// Whether the disk has enough free space for proposals.
    pub fn has_disk_room(&self) -> bool {
        self.storage.has_room()
    }

    /// Syncs, written bytes and segments of the log.
    pub fn storage(&self) -> StorageStats {
        self.storage.read()
    }

    /// Snapshots taken, received, served and deleted.
    pub fn snapshots(&self) -> SnapshotStats {
        self.snapshots.stats()
    }

    /// The age of the newest snapshot; `None` without one. For a snapshot of an earlier process,
    /// the time since the start of this one.
    pub fn snapshot_age(&self) -> Option<Duration> {
        self.snapshots().newest.map(|newest| newest.age(self.clock.now()))
    }

    /// Messages, bytes and dropped messages, by peer.
    pub fn network(&self) -> NetStats {
        self.transport.stats()
    }

    /// The last published status: counters, indexes, progress of followers.
    pub fn status(&self) -> Status {
        self.shared.status.borrow().clone()
    }

    /// Time that proposals spent in a stage, since the start of the node.
    pub fn stage(&self, stage: Stage) -> DurationStats {
        self.shared.stages.read(stage)
    }

    /// The number of pending proposals and reads.
    pub fn waiting(&self) -> usize {
        self.shared.tickets.len()
    }

    /// The number of pending proposals.
    pub fn pending_proposals(&self) -> u64 {
        self.shared.admission.pending()
    }

    /// Heartbeat rounds that this node, as a leader, began more than one `heartbeat_interval` late.
    pub fn late_heartbeats(&self) -> u64 {
        self.shared.late_heartbeats.load(Ordering::Relaxed)
    }

    /// Bytes of pending proposals, and their limit `admission_bytes_max`.
    pub fn admission(&self) -> Usage {
        self.shared.admission.usage()
    }
}

impl fmt::Debug for Metrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Metrics").finish_non_exhaustive()
    }
}
