//! Statistics of snapshots while a node runs.
//!
//! Storage has no clock: the host supplies times and durations.

use std::time::Duration;

use raft_core::{EntryId, Time};

/// Current snapshots, and counters since the manager was opened.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SnapshotStats {
    /// Number of snapshots on this node.
    pub count: u64,
    /// Bytes of their data, as the state machine wrote it.
    pub bytes: u64,
    /// Bytes of their data on the disk.
    pub stored_bytes: u64,
    /// Bytes of the files of their blobs, which they share. The other sizes leave these out.
    pub blob_file_bytes: u64,
    /// Bytes of the blobs that the newest names.
    pub newest_blob_bytes: u64,
    /// The newest of them, by its last entry.
    pub newest: Option<NewestSnapshot>,
    /// Duration of the latest successful build.
    pub last_build: Option<Duration>,
    /// Duration of the latest successful fetch, since its last interruption.
    pub last_receive: Option<Duration>,
    /// Duration of the latest restore of the state machine from a snapshot.
    pub last_install: Option<Duration>,
    /// Snapshots of this node that were published.
    pub built: u64,
    /// Snapshots of peers that were published.
    pub received: u64,
    /// Chunks sent to peers, including manifests.
    pub chunks_served: u64,
    /// Chunks received from peers, including manifests.
    pub chunks_received: u64,
    /// Chunks reused from interrupted fetches.
    pub chunks_resumed: u64,
    /// Snapshots removed because newer ones replaced them.
    pub removed: u64,
    /// Failed builds and fetches.
    pub failed: u64,
    /// Snapshots and blobs that were found damaged, at the start or when they were read.
    pub damaged: u64,
    /// The last error of a build or a fetch, or the last damage found.
    pub last_error: Option<String>,
}

/// The newest snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NewestSnapshot {
    /// The last entry it covers.
    pub last_included: EntryId,
    /// Bytes of its data, as the state machine wrote it.
    pub bytes: u64,
    /// Bytes of its data on the disk.
    pub stored_bytes: u64,
    /// When it was built or received, by the clock of the host; `None` if an earlier process did.
    pub at: Option<Time>,
}

impl NewestSnapshot {
    /// The compression ratio: size of the data divided by its size on the disk.
    #[expect(clippy::cast_precision_loss, reason = "fifteen digits are enough")]
    pub fn ratio(&self) -> f64 {
        if self.stored_bytes == 0 { 1.0 } else { self.bytes as f64 / self.stored_bytes as f64 }
    }

    /// Its age. For a snapshot of an earlier process this is the time since the host's clock
    /// started: a lower bound.
    pub fn age(&self, now: Time) -> Duration {
        now.since(self.at.unwrap_or(Time::ZERO))
    }
}

/// An operation on a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotWork {
    /// Writing the state to the disk.
    Build,
    /// Fetching it from a peer.
    Receive,
    /// Restoring the state machine from it.
    Install,
}
