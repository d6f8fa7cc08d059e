//! Limits the size of the log that all groups of a node share.
//!
//! A segment is only deleted when no group needs it, and a group that is not written to needs the
//! segment of its last entries for ever.
//!
//! * From half of the limit on, such groups take a snapshot and drop their entries, a few at a
//!   time, because each holds a copy of its state meanwhile.
//! * Near the limit, the entries of those that could not are moved to the end of the log: they have
//!   no quorum, hang or do not run. A group that was moved takes no new entries while it lags.
//!
//! We rejected shutting down a replica that keeps the log from shrinking, because that would
//! permanently stop a replica that is merely slow.

use std::collections::{BTreeMap, BTreeSet};

use raft_core::{GroupId, RaftConfig, SnapshotPolicy};
use raft_storage::{Storage, StorageError};

use crate::driver::registry::Registry;
use crate::shared::input::Input;

#[derive(Debug)]
pub(crate) struct LogLimit {
    /// The size that the log should not reach.
    bytes_max: u64,
    /// The policy, if its limit grows with the state.
    growing: Option<SnapshotPolicy>,
    is_shared: bool,
    /// The segments that may begin before groups are moved, after the limit has fallen.
    spared_segments: u8,
    /// Segments of the log after the last write.
    segments: u64,
    /// Groups that were asked to compact since the last segment began. A group that cannot drop its
    /// entries, for example because a follower needs them, is not asked again before the next
    /// segment.
    requested: BTreeSet<GroupId>,
    /// The groups in `requested` that have not compacted yet.
    working: BTreeSet<GroupId>,
    /// The last group that was asked; the next round begins after it.
    last: Option<GroupId>,
    /// The groups that are moved after the next writes.
    to_move: Vec<GroupId>,
}

/// The groups that were moved and have not compacted since, with the bytes of their entries.
pub(crate) type Moved = BTreeMap<GroupId, u64>;

/// Maximum number of groups that compact at the same time.
const CONCURRENCY: usize = 64;

/// Maximum number of groups that are moved between two writes.
const MOVES_MAX: usize = 1024;

/// As many segments usually begin between a request to compact and a move.
const SPARED_SEGMENTS: u8 = 6;

/// A moved log is large from this fraction of the limit on.
const LARGE_SHARE: u64 = 16;

impl LogLimit {
    /// A single group limits its log itself (`group_loop/log_growth.rs`).
    pub(crate) fn new(config: &RaftConfig, is_shared: bool) -> Self {
        let policy = config.snapshots;
        let grows = policy.pinned_bytes_max == SnapshotPolicy::default().pinned_bytes_max;
        Self {
            bytes_max: if is_shared { policy.pinned_bytes_max } else { u64::MAX },
            growing: grows.then_some(policy),
            is_shared,
            spared_segments: 0,
            segments: 0,
            requested: BTreeSet::new(),
            working: BTreeSet::new(),
            last: None,
            to_move: Vec::new(),
        }
    }

    /// Adapts the limit to the largest state and the free space. Returns the free space that the
    /// groups may count on for their own limits.
    pub(crate) fn grow(&mut self, state_bytes: u64, free_bytes: u64) -> u64 {
        let Some(policy) = self.growing else { return 0 };
        if self.is_shared {
            let bytes_max = policy.log_bytes_max(state_bytes, free_bytes);
            if bytes_max < self.bytes_max / 4 * 3 {
                self.spared_segments = SPARED_SEGMENTS;
            }
            self.bytes_max = bytes_max;
        }
        free_bytes
    }

    /// Asks groups to compact if the log is too long. Runs after each write, with the groups that
    /// dropped a part of their log in it.
    pub(crate) fn check(
        &mut self,
        storage: &dyn Storage,
        compacted: impl Iterator<Item = GroupId>,
        registry: &Registry,
        moved: &mut Moved,
    ) {
        let was_working = !self.working.is_empty();
        for group in compacted {
            self.working.remove(&group);
            moved.remove(&group);
        }
        let segments = storage.stats().segments;
        let has_grown = segments > self.segments;
        self.segments = segments;
        if has_grown {
            self.requested.clear();
        }
        if has_grown || was_working && self.working.is_empty() {
            self.request_compaction(&storage.groups_to_compact(self.bytes_max), registry);
        }
        if has_grown && self.spared_segments > 0 {
            self.spared_segments -= 1;
        } else if has_grown && self.is_shared && self.to_move.is_empty() {
            // Old segments go only when the next one begins, so the moves come before the limit. It
            // rises with what was moved, so that moving frees more than it writes.
            let limit = (self.bytes_max / 8 * 7).saturating_add(2 * moved.values().sum::<u64>());
            // The storage names groups from half of the size that it is given.
            self.to_move = storage.groups_to_compact(limit.saturating_mul(2));
        }
    }

    fn request_compaction(&mut self, old: &[GroupId], registry: &Registry) {
        let next = old.partition_point(|group| Some(*group) <= self.last);
        let (before, after) = old.split_at(next);
        self.working.clear();
        for group in after.iter().chain(before) {
            if self.working.len() == CONCURRENCY {
                break;
            }
            if !self.requested.contains(group) && registry.send(*group, Input::Compact) {
                self.requested.insert(*group);
                self.working.insert(*group);
                self.last = Some(*group);
            }
        }
    }

    /// Moves some of the groups that are due, and returns them.
    pub(crate) fn move_some(
        &mut self,
        storage: &mut dyn Storage,
        registry: &Registry,
    ) -> Result<Moved, StorageError> {
        let groups = self.to_move.split_off(self.to_move.len().saturating_sub(MOVES_MAX));
        if groups.is_empty() {
            return Ok(Moved::new());
        }
        let sizes = storage.move_to_end(&groups)?;
        let moved: Moved = groups.into_iter().zip(sizes).filter(|(_, bytes)| *bytes > 0).collect();
        let Some(first) = moved.keys().next() else { return Ok(moved) };
        tracing::warn!(
            count = moved.len(),
            %first,
            bytes = moved.values().sum::<u64>(),
            "some groups are not compacting their logs, so their entries were moved to the end of \
             the shared log to free space; check that each of those groups is running, is \
             responsive, and has a quorum"
        );
        for (group, bytes) in &moved {
            let is_large = *bytes >= self.bytes_max / LARGE_SHARE;
            registry.send(*group, Input::Moved { is_large });
        }
        Ok(moved)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_default_limit_grows_with_the_largest_state_and_only_while_the_disk_has_room() {
        let limits = |pinned_gib: u64, free_gib: u64| {
            let mut config = RaftConfig::join(1);
            config.snapshots.pinned_bytes_max = pinned_gib << 30;
            let mut limit = LogLimit::new(&config, true);
            [limit.grow(6 << 30, free_gib << 30), limit.bytes_max].map(|it| it >> 30)
        };
        assert_eq!([limits(1, 15), limits(1, 14), limits(2, 99)], [[15, 18], [14, 1], [0, 2]]);
    }

    #[test]
    fn groups_get_time_to_compact_before_they_are_moved_when_the_limit_falls() {
        let mut limit = LogLimit::new(&RaftConfig::join(1), true);
        let spared = [99, 99, 1].map(|free_gib| {
            limit.grow(6 << 30, free_gib << 30);
            limit.spared_segments
        });
        assert_eq!(spared, [0, 0, SPARED_SEGMENTS]);
    }
}
