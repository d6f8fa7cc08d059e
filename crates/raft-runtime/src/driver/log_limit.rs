//! Limits the size of the log that all groups of a node share.
//!
//! A segment is only deleted when no group needs it, and a group that is not written to needs the
//! segment of its last entries for ever. Such groups take a snapshot and drop their entries, a few
//! at a time, because each holds a copy of its state meanwhile.

use std::collections::BTreeSet;

use raft_core::GroupId;
use raft_storage::Storage;

use crate::driver::registry::Registry;
use crate::shared::input::Input;

#[derive(Debug)]
pub(crate) struct LogLimit {
    /// The size that the log should not reach.
    bytes_max: u64,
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
}

/// Maximum number of groups that compact at the same time.
const CONCURRENCY: usize = 64;

impl LogLimit {
    pub(crate) const fn new(bytes_max: u64) -> Self {
        Self {
            bytes_max,
            segments: 0,
            requested: BTreeSet::new(),
            working: BTreeSet::new(),
            last: None,
        }
    }

    /// Asks groups to compact if the log is too long. Runs after each write, with the groups that
    /// dropped a part of their log in it.
    pub(crate) fn check(
        &mut self,
        storage: &dyn Storage,
        compacted: impl Iterator<Item = GroupId>,
        registry: &Registry,
    ) {
        let was_working = !self.working.is_empty();
        for group in compacted {
            self.working.remove(&group);
        }
        let segments = storage.stats().segments;
        let has_grown = segments > self.segments;
        self.segments = segments;
        if has_grown {
            self.requested.clear();
        }
        if has_grown || was_working && self.working.is_empty() {
            self.request_compaction(
                &storage.groups_to_compact(self.bytes_max),
                registry,
                has_grown,
            );
        }
    }

    fn request_compaction(&mut self, old: &[GroupId], registry: &Registry, is_first: bool) {
        let next = old.partition_point(|group| Some(*group) <= self.last);
        let (before, after) = old.split_at(next);
        self.working.clear();
        let mut stopped = Vec::new();
        for group in after.iter().chain(before) {
            if self.working.len() == CONCURRENCY {
                break;
            }
            if self.requested.contains(group) {
                continue;
            }
            if registry.send(*group, Input::Compact) {
                self.requested.insert(*group);
                self.working.insert(*group);
                self.last = Some(*group);
            } else {
                stopped.push(*group);
            }
        }
        if is_first && let Some(first) = stopped.first() {
            let count = stopped.len();
            tracing::warn!(count, %first, "groups that do not run here keep the log long");
        }
    }
}
