//! The restored state of a disk, checked once before a node uses it.

use alloc::vec::Vec;
use core::fmt;

use crate::{Entry, EntryId, HardState, Index, Membership, MissingEntry, SnapshotMeta, Term};

/// The state of one group as a storage found it.
///
/// A blank disk gives [`Restored::default`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Restored {
    /// Term, vote and commit hint.
    pub hard_state: HardState,
    /// The newest [`Base::Created`](crate::Base::Created) of the group on this disk.
    pub created: Option<Membership>,
    /// The newest snapshot, if any.
    pub snapshot: Option<SnapshotMeta>,
    /// The entry right before the first one in the log: zero, or an entry at or below the last one
    /// the snapshot covers.
    pub base: EntryId,
    /// The terms of the log as runs: first index of each run of equal terms, ascending. Covers
    /// every entry from the base to `last`.
    pub terms: Vec<(Index, Term)>,
    /// The last entry; the base if the log is empty.
    pub last: EntryId,
    /// Every membership entry above the snapshot, ascending, as brought by its entry.
    pub memberships: Vec<Membership>,
    /// The newest entries, consecutive up to `last`: as many as the storage kept at hand. May be
    /// empty; older ones are loaded when needed.
    pub tail: Vec<Entry>,
    /// Unreadable entries above the base, ascending. The tail begins after the last of them.
    pub holes: Vec<MissingEntry>,
}

impl Restored {
    /// Whether nothing was written for this group.
    pub fn is_blank(&self) -> bool {
        *self == Self::default()
    }

    /// The entry that the group had reached when it admitted this replica; zero for a founder.
    /// Memberships up to there say nothing about this replica.
    pub fn floor(&self) -> EntryId {
        self.created.as_ref().map_or(EntryId::ZERO, Membership::id)
    }

    /// The last entry the snapshot covers; zero without one.
    pub fn covered(&self) -> EntryId {
        self.snapshot.as_ref().map_or(EntryId::ZERO, |snapshot| snapshot.last_included)
    }

    /// Checks that the parts fit together.
    ///
    /// # Errors
    ///
    /// [`RestoreError`] names the two parts that contradict each other.
    pub fn validate(&self) -> Result<(), RestoreError> {
        let (base, covered) = (self.base, self.covered());
        let fault = |what| Err(RestoreError { what, base, last: self.last });
        if self.last.index < base.index {
            return fault("the log ends before its base");
        }
        if base.index > covered.index || base.term > covered.term {
            return fault("the log begins after more than its snapshot covers");
        }
        if covered.index > self.last.index {
            return fault("the log ends before what its snapshot covers");
        }
        let empty = self.last.index == base.index;
        if empty && (self.last != base || !self.terms.is_empty() || !self.tail.is_empty()) {
            return fault("an empty log has entries");
        }
        if !empty && self.terms.first().is_none_or(|(first, _)| *first != base.index.next()) {
            return fault("the first run of terms does not begin after the base");
        }
        if self.terms.windows(2).any(|pair| pair[0].0 >= pair[1].0 || pair[0].1 >= pair[1].1) {
            return fault("runs of terms do not ascend");
        }
        if self.terms.first().is_some_and(|(_, term)| *term < base.term) {
            return fault("the first term of the log is below the term of its base");
        }
        if self
            .terms
            .last()
            .is_some_and(|(first, term)| *term != self.last.term || *first > self.last.index)
        {
            return fault("the last run of terms does not end at the last entry");
        }
        if self.last.term > self.hard_state.term {
            return fault("the log holds a later term than the hard state");
        }
        if self.hard_state.commit > self.last.index {
            return fault("the commit hint lies beyond the log");
        }
        if self.tail.last().is_some_and(|entry| entry.id != self.last) {
            return fault("the tail does not end at the last entry");
        }
        if self.tail.windows(2).any(|pair| pair[1].id.index != pair[0].id.index.next()) {
            return fault("the tail has a gap");
        }
        if self.holes.windows(2).any(|pair| pair[0].id.index >= pair[1].id.index) {
            return fault("missing entries do not ascend");
        }
        let tail = self.tail.first();
        let end = tail.map_or_else(|| self.last.index.next(), |entry| entry.id.index);
        if self
            .holes
            .iter()
            .any(|missing| missing.id.index <= base.index || missing.id.index >= end)
        {
            return fault("a missing entry lies outside the log, or in its tail");
        }
        Ok(())
    }
}

/// Inconsistent data on a disk: it is damaged, or has another format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RestoreError {
    /// The parts that contradict each other.
    pub what: &'static str,
    /// Where the log begins.
    pub base: EntryId,
    /// The last entry of the log.
    pub last: EntryId,
}

impl fmt::Display for RestoreError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (log from {} to {})", self.what, self.base, self.last)
    }
}

impl core::error::Error for RestoreError {}
