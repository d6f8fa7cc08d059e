//! When a node takes a snapshot, how much of its log it keeps, and what it fetches (§7, thesis §5).
//!
//! * A snapshot is due when enough entries or bytes were applied since the last one. Entries are
//!   counted from the beginning of the log, so that all nodes snapshot at the same indexes and
//!   their snapshots are identical: a fetch that loses its source continues from another node.
//! * A large state is not written again and again: the log may grow to a multiple of the last
//!   snapshot before the next one (thesis §5.1.3), so that snapshots are a small part of all
//!   writes. The bound in bytes keeps a restart short.
//! * The bounds grow with the state while the disk has room. With a fixed one, a follower could
//!   never fetch a large state before the leader drops the entries after it.
//! * At most one capture and one fetch run at a time, and the next begins when the log on the disk
//!   names the last. A trigger that arrives in the meantime is not lost, because it is derived from
//!   the indexes. That snapshot is taken at whatever index is applied by then, so it may differ
//!   from those of the other nodes.
//! * A large state is hashed from a clone, which it can share with a snapshot of the same entry.
//!   Members compare their states at round indexes, so *aligned* snapshots are taken early, at a
//!   round index. If one is due every 1,400 entries, the nodes soon settle on multiples of 1,024.
//! * Behind the snapshot a tail of the log stays, bounded in entries and bytes, so that a follower
//!   that was away for a moment need not install a snapshot.

use alloc::boxed::Box;
use alloc::collections::VecDeque;

use crate::bundle::Bundle;
use crate::{Entry, Index, SnapshotMeta, Time};

/// Settings for when a node takes snapshots and how much of the log it keeps afterward.
///
/// ```
/// use raft_core::{RaftConfig, SnapshotPolicy};
///
/// let mut policy = SnapshotPolicy::default();
/// policy.entries = 10_000;
/// assert!(RaftConfig::new(1, vec![2, 3]).with_snapshots(policy).validate().is_ok());
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct SnapshotPolicy {
    /// The number of entries between snapshots. The default is 100,000, and 0 disables this
    /// trigger.
    ///
    /// The node takes a snapshot whenever the applied index reaches a multiple of this value. If
    /// the previous snapshot is larger than 1 MiB, the node skips multiples until it has applied
    /// entries that total four times that snapshot's size.
    ///
    /// Typed commands can share an entry. A snapshot is also due after this many such commands.
    pub entries: u64,
    /// The number of bytes of applied entries between snapshots. The default is 256 MiB, and 0
    /// disables this trigger.
    ///
    /// If the previous snapshot is larger than this value, the node uses the snapshot's size as the
    /// threshold instead, up to [`pinned_bytes_max`](Self::pinned_bytes_max). Blobs count toward
    /// the snapshot's size, but for no more than three times the size of its other data.
    ///
    /// A node that runs a single group also takes a snapshot when its log has grown on disk by 1.5
    /// times this value, or 1.5 times the snapshot's size if that is larger.
    pub bytes: u64,
    /// How many entries to keep after a snapshot covers them, so that a slightly lagging follower
    /// can catch up from the log. The default is 5,000.
    pub keep_entries: u64,
    /// The maximum total size of the entries that `keep_entries` retains, in bytes. The default is
    /// 64 MiB.
    pub keep_bytes: u64,
    /// How many bytes of log to retain for followers that are installing a snapshot or catching up
    /// after one. The default is 1 GiB.
    ///
    /// The default limit grows to three times the snapshot's size, as long as the disk has room for
    /// two more snapshots plus 2 GiB. Any other value is a fixed limit.
    ///
    /// On a node that runs many groups, the limit also applies to the log that they share. Before
    /// that log reaches the limit, the groups with the oldest entries take a snapshot and discard
    /// those entries.
    pub pinned_bytes_max: u64,
}

/// A follower needs the entries from before its fetch, those during the fetch, and those while it
/// verifies the snapshot. Each part is smaller than the state, if the fetch outruns the writes.
const PINNED_STATES: u64 = 3;

impl SnapshotPolicy {
    /// The entries that may follow a snapshot of this size. One that only names its blobs frees no
    /// more than the log, so it waits for a multiple of itself, up to the size of the state.
    pub fn bytes_after(snapshot_bytes: u64, state_bytes: u64) -> u64 {
        state_bytes.clamp(snapshot_bytes, GROWTH.saturating_mul(snapshot_bytes))
    }

    /// `pinned_bytes_max` for a state of this size, on a disk with this much free space.
    pub fn log_bytes_max(&self, state_bytes: u64, free_bytes: u64) -> u64 {
        // Only a snapshot frees the log, and the state may have doubled since the last one.
        let has_room = free_bytes / 2 > state_bytes.saturating_add(self.pinned_bytes_max);
        let grown = if has_room { state_bytes.saturating_mul(PINNED_STATES) } else { 0 };
        self.pinned_bytes_max.max(grown)
    }
}

/// The part of the log that followers still need.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pinned {
    pub(crate) after: Index,
    /// The largest snapshot that they were offered, because the state may have shrunk since.
    pub(crate) offered_bytes: u64,
}

impl Default for SnapshotPolicy {
    fn default() -> Self {
        Self {
            entries: 100_000,
            bytes: 256 << 20,
            keep_entries: 5_000,
            keep_bytes: 64 << 20,
            pinned_bytes_max: 1 << 30,
        }
    }
}

/// Snapshots being taken or fetched, and sizes of the log.
#[derive(Clone, Debug, Default, Hash)]
#[expect(clippy::struct_excessive_bools, reason = "the four are independent")]
pub(crate) struct Compaction {
    /// The value of `handed_bytes` when the capture in progress began.
    capturing: Option<u64>,
    is_wanted: bool,
    /// Whether the next compaction drops all entries that the snapshot covers.
    keeps_nothing: bool,
    retry_at: Option<Time>,
    /// Bytes of entries that were handed out to be applied since the process started.
    handed_bytes: u64,
    /// The value of `handed_bytes` when the last completed capture began.
    captured_bytes: u64,
    /// How many commands have shared an entry with an earlier one since the last capture began.
    bundled: u64,
    /// The value of `handed_bytes` at the last multiple of `SnapshotPolicy::entries`.
    multiple_bytes: u64,
    /// Values of `handed_bytes` at some indexes, ascending.
    marks: VecDeque<(Index, u64)>,
    is_fetching: bool,
    /// An installed snapshot that the state machine was not restored from yet.
    restore: Option<Box<SnapshotMeta>>,
    /// The free space of the disk; zero if the limits are fixed.
    pub(crate) free_bytes: u64,
    /// The size of the state with its blobs, as far as the host has told it.
    pub(crate) state_bytes: u64,
    /// Whether a snapshot that is half due is taken at the next [round index](round_index).
    pub(crate) is_aligned: bool,
}

/// The first index after `after` that is rounder than all others since `covered`, which means that
/// it's a multiple of a higher power of two.
fn round_index(covered: Index, after: Index) -> Index {
    let mut index = covered.next().get();
    while index <= after.get() {
        index += 1 << index.trailing_zeros();
    }
    Index::new(index)
}

/// Approximate number of `marks` for the kept part of the log.
const MARKS: u64 = 64;

/// How many times the size of a snapshot is applied before the next one, unless it is small.
const GROWTH: u64 = 4;
/// Snapshots below this size are cheap enough to be taken at every multiple.
const SMALL_BYTES: u64 = 1 << 20;

impl Compaction {
    /// Records that entries up to `last`, of size `bytes`, were handed out to be applied.
    pub(crate) fn handed(&mut self, last: Index, bytes: u64, policy: &SnapshotPolicy) {
        self.handed_bytes += bytes;
        if policy.entries > 0 && last.get().is_multiple_of(policy.entries) {
            self.multiple_bytes = self.handed_bytes;
        }
        let step = policy.keep_bytes.min(policy.pinned_bytes_max) / MARKS;
        if self.marks.back().is_none_or(|(_, at)| self.handed_bytes - at >= step) {
            self.marks.push_back((last, self.handed_bytes));
        }
    }

    /// The bytes of the entries that were handed out to be applied since the process started.
    pub(crate) const fn handed_bytes(&self) -> u64 {
        self.handed_bytes
    }

    /// Counts the commands that share these entries, because each adds to the time of a replay.
    pub(crate) fn count_bundled(&mut self, entries: &[Entry]) {
        let in_session = entries.iter().filter(|entry| entry.payload.session().is_some());
        let bundles = in_session.filter_map(|entry| Bundle::decode(entry.payload.bytes()).ok()?);
        self.bundled += bundles.map(|it| it.commands.len().saturating_sub(1) as u64).sum::<u64>();
    }

    /// Requests a snapshot now.
    pub(crate) const fn want(&mut self) {
        self.is_wanted = true;
    }

    /// Makes the next compaction drop all covered entries, except those that followers need.
    pub(crate) const fn keep_nothing(&mut self) {
        self.keeps_nothing = true;
    }

    /// Whether no capture is in progress, and none has failed a moment ago.
    pub(crate) fn may_capture(&self, now: Time) -> bool {
        !self.is_capturing() && self.retry_at.is_none_or(|at| now >= at)
    }

    /// Whether a snapshot is due once everything up to `handed` is applied. `last` is the newest
    /// snapshot.
    pub(crate) fn is_due(
        &self,
        now: Time,
        last: Option<&SnapshotMeta>,
        handed: Index,
        policy: &SnapshotPolicy,
    ) -> bool {
        let covered = last.map_or(Index::ZERO, |last| last.last_included.index);
        if !self.may_capture(now) || handed <= covered {
            return false;
        }
        let size = last.map_or(0, |last| last.data_bytes);
        let needed = if size > SMALL_BYTES { GROWTH.saturating_mul(size) } else { 0 };
        let is_outgrown = self.multiple_bytes >= self.captured_bytes.saturating_add(needed);
        let bytes = self.handed_bytes - self.captured_bytes;
        let has_bundled = |share: u64| policy.entries > 0 && share * self.bundled >= policy.entries;
        let has_skipped = policy.entries > 0 && handed.get() - covered.get() > policy.entries;
        let has_skipped = has_skipped || has_bundled(2);
        let is_half_due = |bytes_max| {
            (has_skipped && 2 * bytes >= needed) || (policy.bytes > 0 && 2 * bytes >= bytes_max)
        };
        let is_round = || round_index(covered, Index::new(handed.get() - 1)) == handed;
        let grown = SnapshotPolicy::bytes_after(size, self.state_bytes);
        let bytes_max = policy.bytes.max(grown.min(policy.log_bytes_max(size, self.free_bytes)));
        let crossed = |every: u64| every > 0 && handed.get() / every > covered.get() / every;
        self.is_wanted
            || is_outgrown && crossed(policy.entries)
            || has_bundled(1) && bytes >= needed
            || policy.bytes > 0 && bytes >= bytes_max
            || self.is_aligned && is_half_due(bytes_max) && is_round()
    }

    /// The next index, from `after` on, at which an apply has to end for the snapshot taken there.
    pub(crate) fn boundary(after: Index, policy: &SnapshotPolicy) -> Index {
        match policy.entries {
            0 => Index::new(u64::MAX),
            every => Index::new((after.get() / every + 1).saturating_mul(every)),
        }
    }

    /// Like [`boundary`](Self::boundary), for an aligned snapshot that follows `last`.
    pub(crate) fn aligned_boundary(&self, after: Index, last: Option<&SnapshotMeta>) -> Index {
        let covered = last.map_or(Index::ZERO, |last| last.last_included.index);
        if self.is_aligned { round_index(covered, after) } else { Index::new(u64::MAX) }
    }

    pub(crate) const fn begin_capture(&mut self) {
        (self.capturing, self.is_wanted) = (Some(self.handed_bytes), false);
        self.bundled = 0;
    }

    /// Records the end of a capture. A failed one has a `retry_at` and is tried again then.
    pub(crate) const fn end_capture(&mut self, retry_at: Option<Time>) {
        if let (Some(bytes), None) = (self.capturing, retry_at) {
            self.captured_bytes = bytes;
        }
        (self.capturing, self.retry_at) = (None, retry_at);
    }

    pub(crate) const fn is_capturing(&self) -> bool {
        self.capturing.is_some()
    }

    /// The entry before the first that is kept behind a snapshot that covers `covered`.
    pub(crate) fn keep_after(&mut self, covered: Index, policy: &SnapshotPolicy) -> Index {
        if core::mem::take(&mut self.keeps_nothing) {
            return covered;
        }
        let by_entries = covered.get().saturating_sub(policy.keep_entries);
        Index::new(by_entries).max(self.within(policy.keep_bytes)).min(covered)
    }

    /// Returns the lowest index that is known to have at most `bytes` of entries above it.
    pub(crate) fn within(&self, bytes: u64) -> Index {
        let from = self.handed_bytes.saturating_sub(bytes);
        let first = self.marks.partition_point(|(_, at)| *at < from);
        match self.marks.get(first) {
            // All entries since the process started fit. The size of earlier ones is unknown, so
            // they are kept.
            Some(_) if first == 0 => Index::ZERO,
            Some((index, _)) => *index,
            None => self.marks.back().map_or(Index::ZERO, |(index, _)| *index),
        }
    }

    /// Drops the `marks` that are not needed for a log that begins after `base`.
    pub(crate) fn forget(&mut self, base: Index) {
        while self.marks.get(1).is_some_and(|(index, _)| *index <= base) {
            self.marks.pop_front();
        }
    }

    /// Records the start of a fetch. Returns `false` if one is under way, so that a newer offer
    /// does not restart it.
    pub(crate) fn begin_fetch(&mut self) -> bool {
        !core::mem::replace(&mut self.is_fetching, true)
    }

    pub(crate) fn end_fetch(&mut self) {
        self.is_fetching = false;
    }

    pub(crate) fn must_restore(&mut self, snapshot: SnapshotMeta) {
        self.restore = Some(Box::new(snapshot));
    }

    /// The snapshot from which the state machine must be restored before anything else is applied.
    pub(crate) const fn restore(&mut self) -> &mut Option<Box<SnapshotMeta>> {
        &mut self.restore
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;
    use crate::{EntryId, Membership, SnapshotId, Term};

    fn snapshot(index: u64, data_bytes: u64) -> SnapshotMeta {
        SnapshotMeta {
            id: SnapshotId::default(),
            last_included: EntryId::new(Term::new(1), Index::new(index)),
            membership: Membership::default(),
            data_bytes,
        }
    }

    /// Returns the indexes at which a node takes snapshots while it applies entries of 1 KiB to a
    /// state of `state_bytes`.
    fn taken(state_bytes: u64, policy: &SnapshotPolicy) -> Vec<u64> {
        taken_with(0, state_bytes, policy)
    }

    fn taken_with(free_bytes: u64, state_bytes: u64, policy: &SnapshotPolicy) -> Vec<u64> {
        let mut compaction = Compaction { free_bytes, ..Compaction::default() };
        let (mut last, mut taken) = (None, Vec::new());
        for index in (1..=100_000).map(Index::new) {
            compaction.handed(index, 1 << 10, policy);
            if compaction.is_due(Time::ZERO, last.as_ref(), index, policy) {
                compaction.begin_capture();
                compaction.end_capture(None);
                taken.push(index.get());
                last = Some(snapshot(index.get(), state_bytes));
            }
        }
        taken
    }

    /// A small state is written at every multiple. A larger one is written at the first multiple
    /// after the log outgrew it, so that all nodes have the same snapshots.
    #[test]
    fn a_large_state_is_written_less_often() {
        let policy = SnapshotPolicy { entries: 10_000, ..SnapshotPolicy::default() };
        assert_eq!(taken(1 << 20, &policy).len(), 10);
        assert_eq!(taken(5 << 20, &policy), [10_000, 40_000, 70_000, 100_000]);
    }

    /// Returns the indexes of the aligned snapshots of a node whose last one is at `covered`. It
    /// applies entries of 1 KiB to a state of 5 MiB, in batches of `batch`.
    fn aligned(covered: u64, batch: u64, policy: &SnapshotPolicy) -> Vec<u64> {
        let mut compaction = Compaction { is_aligned: true, ..Compaction::default() };
        let (mut last, mut taken) = (snapshot(covered, 5 << 20), Vec::new());
        let mut handed = Index::new(covered);
        while handed.get() < 400_000 {
            let end = Index::new(handed.get() + batch).min(Compaction::boundary(handed, policy));
            let end = end.min(compaction.aligned_boundary(handed, Some(&last)));
            compaction.handed(end, (end.get() - handed.get()) << 10, policy);
            handed = end;
            if compaction.is_due(Time::ZERO, Some(&last), handed, policy) {
                compaction.begin_capture();
                compaction.end_capture(None);
                taken.push(handed.get());
                last = snapshot(handed.get(), 5 << 20);
            }
        }
        taken
    }

    #[test]
    fn aligned_snapshots_meet_at_the_same_indexes_wherever_they_began() {
        let by_entries = SnapshotPolicy { entries: 10_000, ..SnapshotPolicy::default() };
        let by_bytes = SnapshotPolicy { entries: 0, bytes: 12 << 20, ..by_entries };
        for (policy, distance) in [(by_entries, 16_384), (by_bytes, 8192)] {
            for (covered, batch) in [(1, 1), (777, 50), (10_000, 333), (23_456, 7)] {
                let taken = aligned(covered, batch, &policy);
                let late: Vec<_> = taken.into_iter().filter(|index| *index > 200_000).collect();
                let expected = (200_000..400_000).filter(|index| index % distance == 0);
                assert_eq!(late, expected.collect::<Vec<_>>(), "after {covered}");
            }
        }
    }

    #[test]
    fn a_snapshot_with_blobs_waits_for_four_times_its_size_or_for_that_of_the_state() {
        let policy = SnapshotPolicy { entries: 0, bytes: 1, ..SnapshotPolicy::default() };
        for (state_bytes, due_at) in [(0, 100), (250, 250), (9000, 400)] {
            let mut compaction = Compaction { state_bytes, ..Compaction::default() };
            let is_due = |_: &u64| {
                compaction.handed(Index::new(2), 1, &policy);
                compaction.is_due(Time::ZERO, Some(&snapshot(1, 100)), Index::new(2), &policy)
            };
            assert_eq!((1..999).find(is_due), Some(due_at));
        }
    }

    /// A snapshot that could not be written is due again as soon as it may be tried, and not when
    /// the log has grown once more.
    #[test]
    fn a_snapshot_that_failed_is_due_again() {
        let policy = SnapshotPolicy { entries: 10, ..SnapshotPolicy::default() };
        let (mut compaction, last) = (Compaction::default(), Some(snapshot(10, 2 << 20)));
        compaction.handed(Index::new(20), 8 << 20, &policy);
        let at = |seconds| Time::ZERO.after(core::time::Duration::from_secs(seconds));
        let is_due = |compaction: &Compaction, seconds| {
            compaction.is_due(at(seconds), last.as_ref(), Index::new(21), &policy)
        };
        assert!(is_due(&compaction, 0));
        compaction.begin_capture();
        compaction.handed(Index::new(21), 1, &policy);
        compaction.end_capture(Some(at(9)));
        assert!(!is_due(&compaction, 8), "there is a pause");
        assert!(is_due(&compaction, 9));
    }

    /// However large the state is, the log stays within bounds.
    #[test]
    fn the_log_stays_within_bounds() {
        let (bytes, pinned_bytes_max) = (10 << 20, 30 << 20);
        let policy = SnapshotPolicy {
            entries: 10_000,
            bytes,
            pinned_bytes_max,
            ..SnapshotPolicy::default()
        };
        let taken = taken(1 << 30, &policy);
        assert_eq!(taken, [10_000, 40_720, 71_440]);
    }

    #[test]
    fn the_log_grows_to_the_size_of_the_state_only_while_two_more_snapshots_fit() {
        let (bytes, pinned_bytes_max) = (10 << 20, 30 << 20);
        let policy = SnapshotPolicy { entries: 0, bytes, pinned_bytes_max, ..Default::default() };
        assert_eq!(taken_with(161 << 20, 50 << 20, &policy), [10_240, 61_440]);
        assert_eq!(taken_with(160 << 20, 50 << 20, &policy), [10_240, 40_960, 71_680]);
        let limits = [0, 10, 11].map(|mib| policy.log_bytes_max(mib << 20, u64::MAX) >> 20);
        assert_eq!(limits, [30, 30, 33]);
    }
}
