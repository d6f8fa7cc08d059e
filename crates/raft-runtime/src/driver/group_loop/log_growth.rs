//! Limits the space that the log of a node with one group takes on its disk.
//!
//! The core counts the bytes of entries, but each sync takes a whole page. Small commands that come
//! one by one take ten times their size, and would fill the disk before a snapshot is due.

use std::sync::atomic::Ordering;

use raft_core::{Index, SnapshotMeta, SnapshotPolicy, Time};

use super::GroupLoop;

/// The growth of the log since the newest snapshot.
#[derive(Debug)]
pub(crate) struct LogGrowth {
    /// `SnapshotPolicy::bytes`.
    policy_bytes: u64,
    /// The last entry of the newest snapshot.
    covered: Index,
    /// The least size of the log since that snapshot. It is zero for the snapshot that a start
    /// finds, so that restarts do not hide the growth.
    least_bytes: u64,
    /// The end of the log when it passed its limit. An earlier snapshot, as during the replay after
    /// a start, would free too little.
    passed_at: Option<Index>,
}

/// How far a log reaches.
#[derive(Clone, Copy, Debug)]
struct LogExtent<'a> {
    /// Its size on the disk.
    bytes: u64,
    snapshot: Option<&'a SnapshotMeta>,
    /// The size of the state with its blobs.
    state_bytes: u64,
    applied: Index,
    last: Index,
}

impl GroupLoop {
    /// Tells the core how far the log may grow, and takes a snapshot if it is too large on the
    /// disk.
    pub(super) fn limit_log(&mut self, now: Time) {
        let disk = self.disk.state();
        let [free_bytes, state_bytes] =
            [&disk.growth_bytes, &disk.state_bytes].map(|it| it.load(Ordering::Relaxed));
        self.node.allow_log_growth(free_bytes, state_bytes);
        let Some(growth) = &mut self.log_growth else { return };
        let state = self.node.state();
        let log = LogExtent {
            bytes: self.disk.state().stats.lock().closed_segments_bytes,
            snapshot: state.log().snapshot(),
            state_bytes,
            applied: state.last_applied(),
            last: state.log().last().index,
        };
        if growth.needs_snapshot(log) {
            self.node.capture(now);
        }
    }
}

impl LogGrowth {
    /// Returns `None` if the policy takes no snapshots by bytes.
    pub(crate) fn new(policy_bytes: u64, newest: Option<&SnapshotMeta>) -> Option<Self> {
        let covered = covered(newest);
        (policy_bytes > 0).then_some(Self {
            policy_bytes,
            covered,
            least_bytes: 0,
            passed_at: None,
        })
    }

    /// Whether a snapshot is due. The limit rises with the last snapshot, so that a large state is
    /// not written again and again. It is half as large again as that for entries, so that a log of
    /// full pages keeps the snapshots that all members share.
    fn needs_snapshot(&mut self, log: LogExtent<'_>) -> bool {
        let is_new = std::mem::replace(&mut self.covered, covered(log.snapshot)) != self.covered;
        if is_new || log.bytes < self.least_bytes {
            (self.least_bytes, self.passed_at) = (log.bytes, None);
        }
        let size = log.snapshot.map_or(0, |newest| newest.data_bytes);
        let bytes = self.policy_bytes.max(SnapshotPolicy::bytes_after(size, log.state_bytes));
        log.bytes - self.least_bytes > bytes.saturating_add(bytes / 2)
            && log.applied >= *self.passed_at.get_or_insert(log.last)
    }
}

fn covered(snapshot: Option<&SnapshotMeta>) -> Index {
    snapshot.map_or(Index::ZERO, |snapshot| snapshot.last_included.index)
}

#[cfg(test)]
mod tests {
    use raft_core::{EntryId, Membership, SnapshotId, Term};

    use super::*;

    fn snapshot(index: u64, data_bytes: u64) -> SnapshotMeta {
        let last_included = EntryId::new(Term::new(1), Index::new(index));
        let (id, membership) = (SnapshotId::default(), Membership::default());
        SnapshotMeta { id, last_included, membership, data_bytes }
    }

    /// A log whose entries are all applied.
    fn log(bytes: u64, snapshot: &SnapshotMeta) -> LogExtent<'_> {
        let last = Index::new(50);
        LogExtent { bytes, snapshot: Some(snapshot), state_bytes: 0, applied: last, last }
    }

    #[test]
    fn a_log_that_a_start_finds_needs_a_snapshot_once_it_is_replayed() {
        let found = snapshot(7, 10);
        let mut growth = LogGrowth::new(100, Some(&found)).unwrap();
        let needs = [(8, 50), (49, 60), (50, 70)].map(|(applied, last)| {
            let (applied, last) = (Index::new(applied), Index::new(last));
            growth.needs_snapshot(LogExtent { applied, last, ..log(151, &found) })
        });
        assert_eq!(needs, [false, false, true]);
    }

    #[test]
    fn entries_that_a_snapshot_cannot_free_cause_no_further_one() {
        let (mut growth, taken) = (LogGrowth::new(100, None).unwrap(), snapshot(7, 10));
        let sizes = [900, 1000, 800, 950, 951];
        let needs = sizes.map(|bytes| growth.needs_snapshot(log(bytes, &taken)));
        assert_eq!(needs, [false, false, false, false, true]);
    }

    #[test]
    fn the_log_of_a_large_state_may_be_larger() {
        let large = snapshot(7, 1000);
        let mut growth = LogGrowth::new(100, Some(&large)).unwrap();
        let needs = [1500, 1501].map(|bytes| growth.needs_snapshot(log(bytes, &large)));
        assert_eq!(needs, [false, true]);
    }

    #[test]
    fn a_policy_without_bytes_sets_no_limit() {
        assert!(LogGrowth::new(0, None).is_none());
    }
}
