//! `trait Storage`, the interface of a node to its disk, and `write`, the only function that
//! creates receipts.
//!
//! * A receipt exists only after [`Storage::persist`] returned `Ok` for the write it is for.
//! * An error of a write is final: it is never retried; the node stops, and its next start uses
//!   what the disk really holds.

use core::ops::Range;
use core::time::Duration;

use raft_core::{
    Entry, GroupId, Identity, Index, Message, Persist, Persisted, Restored, SnapshotError,
};

use crate::{SnapshotManager, StorageError};

/// Durable storage for one node: its identity, and the logs of all its Raft groups.
///
/// Use [`FileStorage`](crate::FileStorage) or [`MemoryStorage`](crate::MemoryStorage), or implement
/// this trait to keep the log somewhere else. [`LogState`](crate::LogState) does most of the
/// bookkeeping, and the `contract` module (feature `contract`) tests every rule that is stated
/// here.
///
/// Methods may block. The *host* (the code that runs the node) calls them from one thread at a
/// time, but not always from the same thread.
///
/// # Notes
///
/// A `Base::Created` write can arrive even when the log already has entries. It's then a *note*
/// about the node's own status. Overwrite the previous value with it, leave the log unchanged, and
/// return the latest one in `Restored::created`. [`LogState`](crate::LogState) already accepts
/// notes.
///
/// # Types and the catalog
///
/// Implement these two pairs of methods, although they have defaults that save nothing:
///
/// * Without [`types`](Self::types) and [`set_types`](Self::set_types), a node can't detect that a
///   new release has incompatible types, so it starts anyway and misreads the existing data.
/// * Without [`catalog`](Self::catalog) and [`set_catalog`](Self::set_catalog), the nodes forget
///   which groups have been deleted or split if they all restart at the same time. In addition,
///   sessions that are opened while a member is down get sequential IDs, which a restored group
///   could reuse for a different client.
///
/// # Examples
///
/// ```
/// use raft_core::{ClusterId, GroupId, Identity, Incarnation, NodeId, Peer};
/// use raft_storage::{MemoryStorage, Storage};
///
/// let mut storage: Box<dyn Storage> = Box::new(MemoryStorage::new());
/// let peer = Peer { node: NodeId::new(1).expect("not zero"), incarnation: Incarnation::new(77) };
/// let identity = Identity { cluster: ClusterId::new(7), peer };
///
/// storage.initialize(identity)?;
/// assert_eq!(storage.identity(), Some(identity));
/// assert!(storage.restore(GroupId::ZERO)?.is_blank());
/// # Ok::<(), raft_storage::StorageError>(())
/// ```
pub trait Storage: Send {
    /// Returns the node that owns this storage, or `None` if it hasn't been initialized.
    fn identity(&self) -> Option<Identity>;

    /// Durably records the node that owns this storage. Calling this again with the same identity
    /// succeeds.
    ///
    /// # Errors
    ///
    /// Returns [`StorageError::Foreign`] if the storage already has a different owner.
    fn initialize(&mut self, identity: Identity) -> Result<(), StorageError>;

    /// Returns a group's stored state, which is empty if nothing was ever written for the group.
    ///
    /// The returned state must be durable and must pass [`Restored::validate`].
    fn restore(&mut self, group: GroupId) -> Result<Restored, StorageError>;

    /// Returns the groups that have a log or a snapshot in this storage. A host that runs many
    /// groups needs this. The default implementation returns none.
    fn groups(&self) -> Vec<GroupId> {
        Vec::new()
    }

    /// Durably deletes a group's log, but keeps its term and vote, like
    /// [`LogState::remove`](crate::LogState::remove). The caller deletes the group's snapshots with
    /// [`SnapshotManager::remove_group`].
    ///
    /// # Errors
    ///
    /// The default implementation always fails. A storage that supports many groups must override
    /// it.
    fn remove_group(&mut self, group: GroupId) -> Result<(), StorageError> {
        let unsupported = std::io::ErrorKind::Unsupported.into();
        Err(StorageError::io("remove a group from", format!("this storage: {group}"), unsupported))
    }

    /// Returns the groups that must be compacted to keep the shared log below `log_bytes_max`
    /// bytes.
    ///
    /// This applies only to storages in which all groups share one log. The default implementation
    /// returns none.
    fn groups_to_compact(&self, log_bytes_max: u64) -> Vec<GroupId> {
        let _ = log_bytes_max;
        Vec::new()
    }

    /// Copies the entries of groups that can't be compacted to the end of the shared log, so that
    /// they don't keep its older parts on disk.
    ///
    /// Returns the approximate size of each group's entries in bytes, or zero if the group wasn't
    /// moved. A group isn't moved if it has no entries, corrupted entries, or more than 2 GiB of
    /// entries, or if the disk is full. The default implementation has no shared log and moves
    /// nothing.
    ///
    /// # Errors
    ///
    /// Fails like [`persist`](Self::persist), and errors are final here too.
    fn move_to_end(&mut self, groups: &[GroupId]) -> Result<Vec<u64>, StorageError> {
        Ok(vec![0; groups.len()])
    }

    /// Writes a batch and makes it durable before returning. The writes take effect in order, and
    /// each [`Persist`] is atomic.
    ///
    /// If a write's first entry has an index that is already in the log, the write replaces all
    /// entries from that index on. A write that [is empty](Persist::is_empty) needs no I/O, because
    /// everything it depends on is already durable.
    ///
    /// # Errors
    ///
    /// Every error is final. It's unknown which writes reached the disk, and every later call must
    /// return the same error. In particular, never retry a failed sync, because the kernel may have
    /// marked the lost pages as clean.
    fn persist(&mut self, batch: &[(GroupId, Persist)]) -> Result<(), StorageError>;

    /// Reads consecutive entries from the start of the range.
    ///
    /// Returns as many entries as fit in `bytes_max`, as measured by `Payload::cost`, but at least
    /// one. Returns no entries if the first one isn't in the log, because it was compacted or
    /// truncated in the meantime. Every payload is verified against its checksum before it's
    /// returned.
    ///
    /// # Errors
    ///
    /// Returns [`StorageError::Corrupt`] if the data on disk differs from what was written.
    fn entries(
        &mut self,
        group: GroupId,
        range: Range<Index>,
        bytes_max: u64,
    ) -> Result<Vec<Entry>, StorageError>;

    /// Allocates space for a batch. The host calls this before it passes the same batch to
    /// [`persist`](Self::persist).
    ///
    /// # Errors
    ///
    /// [`StorageError::Full`] leaves the storage unchanged, and the host retries until there is
    /// space. All other errors are final.
    fn reserve(&mut self, _batch: &[(GroupId, Persist)]) -> Result<(), StorageError> {
        Ok(())
    }

    /// Does background work between jobs. Returns the longest that the host may wait before calling
    /// this again, or `None` if nothing is due before the next job.
    ///
    /// A storage uses this to sync writes that it has already acknowledged, when its [`SyncMode`]
    /// is weaker than `Full`. It can also free up space on a nearly full disk while nothing is
    /// being written.
    ///
    /// # Errors
    ///
    /// Fails like [`persist`](Self::persist), and errors are final here too.
    fn idle(&mut self) -> Result<Option<Duration>, StorageError> {
        Ok(None)
    }

    /// Whether there is space for client writes, in addition to the space that elections,
    /// membership changes, and snapshots need. The host calls this periodically and passes the
    /// result to [`RaftNode::handle_room`](raft_core::RaftNode::handle_room).
    fn has_room(&self) -> bool {
        true
    }

    /// Returns the free space on the log's disk in bytes, or `None` to use the free space on the
    /// snapshots' disk. The log of a large state grows only while both disks have enough space (see
    /// [`RaftNode::allow_log_growth`](raft_core::RaftNode::allow_log_growth)).
    fn free_bytes(&self) -> Option<u64> {
        None
    }

    /// Whether there is still space for the few commands that an application must be able to write
    /// when the disk is too full for client writes (see
    /// [`RaftNode::reserve_for`](raft_core::RaftNode::reserve_for)).
    fn has_reserve(&self) -> bool {
        self.has_room()
    }

    /// Whether this storage verifies payload checksums both when it writes and when it reads. If
    /// so, the node doesn't verify them again when it applies entries, because it only applies
    /// entries that have been written.
    fn verifies_payloads(&self) -> bool {
        false
    }

    /// Whether this storage never blocks, like one in memory. If so, the host calls it directly
    /// instead of waking another thread.
    fn is_instant(&self) -> bool {
        false
    }

    /// Counters since the storage was opened.
    fn stats(&self) -> StorageStats;

    /// Opens this storage's snapshots. The host calls this once, when the node starts. Snapshots
    /// must be as durable as the log, so that the snapshot that the log refers to still exists
    /// after a restart.
    ///
    /// # Errors
    ///
    /// Returns [`SnapshotError`] if the snapshots can't be read.
    fn snapshots(&self) -> Result<SnapshotManager, SnapshotError>;

    /// Returns the stored description of the application's types, which prevents an application
    /// with different types from starting. Returns `None` if no description is stored or the
    /// storage isn't persistent.
    ///
    /// # Errors
    ///
    /// Returns [`StorageError::Io`] if the description can't be read.
    fn types(&self) -> Result<Option<Vec<u8>>, StorageError> {
        Ok(None)
    }

    /// Durably replaces the description that [`types`](Self::types) returns.
    ///
    /// # Errors
    ///
    /// Returns [`StorageError::Io`] if the description can't be written. The old description is
    /// kept.
    fn set_types(&mut self, _types: &[u8]) -> Result<(), StorageError> {
        Ok(())
    }

    /// Returns what the node has learned about its cluster, such as which groups were deleted, or
    /// `None` if nothing is stored. With the default implementation, the node relearns this from
    /// its peers after each start.
    ///
    /// # Errors
    ///
    /// Returns [`StorageError::Io`] if the catalog can't be read.
    fn catalog(&self) -> Result<Option<Vec<u8>>, StorageError> {
        Ok(None)
    }

    /// Durably replaces the data that [`catalog`](Self::catalog) returns.
    ///
    /// # Errors
    ///
    /// Returns [`StorageError::Io`] if the catalog can't be written. The old catalog is kept.
    fn set_catalog(&mut self, _catalog: &[u8]) -> Result<(), StorageError> {
        Ok(())
    }
}

impl<S: Storage + ?Sized> Storage for Box<S> {
    fn identity(&self) -> Option<Identity> {
        (**self).identity()
    }

    fn initialize(&mut self, identity: Identity) -> Result<(), StorageError> {
        (**self).initialize(identity)
    }

    fn restore(&mut self, group: GroupId) -> Result<Restored, StorageError> {
        (**self).restore(group)
    }

    fn groups(&self) -> Vec<GroupId> {
        (**self).groups()
    }

    fn remove_group(&mut self, group: GroupId) -> Result<(), StorageError> {
        (**self).remove_group(group)
    }

    fn groups_to_compact(&self, log_bytes_max: u64) -> Vec<GroupId> {
        (**self).groups_to_compact(log_bytes_max)
    }

    fn move_to_end(&mut self, groups: &[GroupId]) -> Result<Vec<u64>, StorageError> {
        (**self).move_to_end(groups)
    }

    fn persist(&mut self, batch: &[(GroupId, Persist)]) -> Result<(), StorageError> {
        (**self).persist(batch)
    }

    fn entries(
        &mut self,
        group: GroupId,
        range: Range<Index>,
        bytes_max: u64,
    ) -> Result<Vec<Entry>, StorageError> {
        (**self).entries(group, range, bytes_max)
    }

    fn reserve(&mut self, batch: &[(GroupId, Persist)]) -> Result<(), StorageError> {
        (**self).reserve(batch)
    }

    fn idle(&mut self) -> Result<Option<Duration>, StorageError> {
        (**self).idle()
    }

    fn has_room(&self) -> bool {
        (**self).has_room()
    }

    fn free_bytes(&self) -> Option<u64> {
        (**self).free_bytes()
    }

    fn has_reserve(&self) -> bool {
        (**self).has_reserve()
    }

    fn verifies_payloads(&self) -> bool {
        (**self).verifies_payloads()
    }

    fn is_instant(&self) -> bool {
        (**self).is_instant()
    }

    fn stats(&self) -> StorageStats {
        (**self).stats()
    }

    fn snapshots(&self) -> Result<SnapshotManager, SnapshotError> {
        (**self).snapshots()
    }

    fn types(&self) -> Result<Option<Vec<u8>>, StorageError> {
        (**self).types()
    }

    fn set_types(&mut self, types: &[u8]) -> Result<(), StorageError> {
        (**self).set_types(types)
    }

    fn catalog(&self) -> Result<Option<Vec<u8>>, StorageError> {
        (**self).catalog()
    }

    fn set_catalog(&mut self, catalog: &[u8]) -> Result<(), StorageError> {
        (**self).set_catalog(catalog)
    }
}

/// A write that has become durable, with its receipt and the messages that were waiting for it.
#[derive(Debug)]
#[must_use = "the node is waiting for the receipt, and its peers are waiting for the messages"]
pub struct Written {
    /// The group of the write.
    pub group: GroupId,
    /// The receipt, for `RaftNode::handle_persisted`.
    pub persisted: Persisted,
    /// Messages that may be sent now that the write is durable.
    pub promises: Vec<Message>,
}

/// Makes a batch durable and returns a receipt for each write. This is the only function that
/// creates receipts.
///
/// # Errors
///
/// Returns the error from [`Storage::persist`], which is final. The batch and the messages that
/// were waiting for it are dropped, because a node must not acknowledge data that may not be on
/// disk.
pub fn write(
    storage: &mut dyn Storage,
    batch: Vec<(GroupId, Persist)>,
) -> Result<Vec<Written>, StorageError> {
    storage.persist(&batch)?;
    let written = batch.into_iter().map(|(group, persist)| {
        let (persisted, promises) = persist.into_persisted();
        Written { group, persisted, promises }
    });
    Ok(written.collect())
}

/// When writes are synced to disk, which determines what a power failure can lose.
///
/// | Mode | If the process crashes | If the machine loses power |
/// |---|---|---|
/// | `Full` | Nothing is lost. | Nothing is lost. |
/// | `Normal` | Nothing is lost. | The last 100 ms or 256 KiB may be lost. |
/// | `None` | Nothing is lost. | Anything since the newest segment was started may be lost. |
///
/// In the `Normal` and `None` modes, the storage refuses to open after the machine goes down
/// uncleanly ([`StorageError::Unsynced`]). It can't tell which writes it had acknowledged, and a
/// node that forgets acknowledged writes could cause the whole group to lose them. Readmit the node
/// with an empty disk instead. The group loses nothing unless a majority of its machines go down at
/// the same time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum SyncMode {
    /// A write is acknowledged only after it has been synced to disk.
    #[default]
    Full,
    /// A write is acknowledged once the operating system has it, and is synced within 100 ms or 256
    /// KiB. Terms, votes, memberships, and snapshots are still synced before they are acknowledged.
    Normal,
    /// A write is acknowledged once the operating system has it, and no sync is scheduled.
    None,
}

impl SyncMode {
    /// Returns the name that is used in flags, logs, and metrics.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Full => "full",
            Self::Normal => "normal",
            Self::None => "none",
        }
    }
}

/// Counters since the storage was opened, and the present size of the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct StorageStats {
    /// Number of segments in which corruption was found since the storage was opened. After the
    /// next start, they are repaired with data from other members.
    pub damaged_segments: u64,
    /// Non-empty writes.
    pub writes: u64,
    /// Batches written to the WAL.
    pub batches: u64,
    /// Records in these batches.
    pub records: u64,
    /// Entries among the records.
    pub entries: u64,
    /// Size of the batches with padding, in bytes.
    pub bytes_written: u64,
    /// Zeros written in advance, in bytes.
    pub bytes_filled: u64,
    /// Syncs that writes waited for, and their durations.
    pub sync: SyncStats,
    /// Writes of batches and their durations, without their syncs.
    pub write: SyncStats,
    /// The sync mode in use.
    pub sync_mode: SyncMode,
    /// Bytes that were acknowledged but aren't synced yet. Always zero in the `Full` sync mode.
    pub unsynced_bytes: u64,
    /// Number of segments of the WAL, including the active one.
    pub segments: u64,
    /// Size of the segments before the active one, in bytes.
    pub closed_segments_bytes: u64,
    /// Segments removed because snapshots cover them.
    pub segments_removed: u64,
    /// Removed segments whose files are kept for reuse.
    pub segments_recycled: u64,
    /// Torn tails found when the storage was opened: incomplete writes that were never
    /// acknowledged.
    pub torn_tails: u64,
}

/// Statistics on how long syncs or writes took.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SyncStats {
    /// Number of syncs.
    pub count: u64,
    /// Duration of the latest sync.
    pub last: Duration,
    /// Duration of the longest sync.
    pub max: Duration,
    /// Total duration of all syncs.
    pub total: Duration,
    /// Number of syncs in each bucket of [`SYNC_BUCKETS`]. The extra last bucket counts all longer
    /// syncs.
    pub buckets: [u64; SYNC_BUCKETS.len() + 1],
    /// Number of syncs in each bucket of [`DOUBLING_BUCKETS`]. The extra last bucket counts all
    /// longer syncs.
    pub doubling: [u64; DOUBLING_BUCKETS.len() + 1],
}

/// The upper bounds of the histogram buckets in [`SyncStats`].
pub const SYNC_BUCKETS: [Duration; 12] = [
    Duration::from_micros(50),
    Duration::from_micros(100),
    Duration::from_micros(250),
    Duration::from_micros(500),
    Duration::from_millis(1),
    Duration::from_micros(2_500),
    Duration::from_millis(5),
    Duration::from_millis(10),
    Duration::from_millis(25),
    Duration::from_millis(50),
    Duration::from_millis(100),
    Duration::from_secs(1),
];

/// The upper bounds of histogram buckets that double from 1 ms to 8.2 s. These match etcd's
/// buckets, so that alerts written for etcd work.
pub const DOUBLING_BUCKETS: [Duration; 14] = {
    let mut ends = [Duration::from_millis(1); 14];
    let mut place = 1;
    while place < ends.len() {
        ends[place] = Duration::from_millis(1 << place);
        place += 1;
    }
    ends
};

impl SyncStats {
    /// Records the duration of one sync or write.
    pub(crate) fn record(&mut self, took: Duration) {
        self.count += 1;
        self.last = took;
        self.max = self.max.max(took);
        self.total += took;
        self.buckets[SYNC_BUCKETS.partition_point(|end| *end < took)] += 1;
        self.doubling[DOUBLING_BUCKETS.partition_point(|end| *end < took)] += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A duration is counted in the first bucket whose end it does not exceed, the longest in the
    /// last.
    #[test]
    fn sync_times_land_in_their_buckets() {
        let mut stats = SyncStats::default();
        for (micros, bucket) in [(0, 0), (50, 0), (51, 1), (1_000_000, 11), (1_000_001, 12)] {
            let before = stats.buckets[bucket];
            stats.record(Duration::from_micros(micros));
            assert_eq!(stats.buckets[bucket], before + 1, "{micros} us");
        }
        assert_eq!(stats.count, 5);
        assert_eq!(stats.max, Duration::from_micros(1_000_001));
        assert_eq!(stats.total, Duration::from_micros(2_000_102));
        // One second is in the bucket up to 1.024 s.
        assert_eq!((stats.doubling[0], stats.doubling[10]), (3, 2));
    }
}
