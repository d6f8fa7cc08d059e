//! Compaction: deletes the history before a revision.
//!
//! *Logically* a compaction is one assignment: from the next command on, older revisions are
//! refused. *Physically* the history is a queue of changes, each with the version it replaced, so
//! the oldest changes are dropped from its front, with exactly the versions that can no longer be
//! read. Only a tombstone needs access to the index: its key is removed, unless it was created
//! again.
//!
//! * No command waits for space: each one reclaims at most [`Mvcc::RECLAIM_CHANGES_MAX`] changes
//!   and frees at most one segment of the history, some ten microseconds in all. A host may reclaim
//!   more in idle time.
//! * A change *at* the compacted revision stays, tombstones too: a watch from there still sees it.
//! * Nothing that can be read or digested depends on how far reclaiming has come, so nodes may
//!   differ.
//! * Each change is looked at once in its life, however often the store is compacted.

use super::{CHANGE_BYTES, Mvcc, Revision, SLOT_BYTES, version_bytes};
use crate::{CompactionRequest, CompactionResponse, RequestError};

impl Mvcc {
    /// The maximum number of changes that one command reclaims: far more than most commands add.
    pub(crate) const RECLAIM_CHANGES_MAX: usize = 32;

    /// Makes a revision the oldest that can be read.
    ///
    /// # Errors
    ///
    /// [`RequestError::FutureRevision`], [`RequestError::Compacted`].
    pub(super) fn compact(
        &mut self,
        request: &CompactionRequest,
    ) -> Result<CompactionResponse, RequestError> {
        let (requested, current) = (request.revision, self.revision.get());
        if requested > current {
            return Err(RequestError::FutureRevision { requested, current });
        }
        if requested <= self.compacted.get() {
            return Err(RequestError::Compacted { requested, compacted: self.compacted.get() });
        }
        self.compacted = Revision::new(requested);
        Ok(CompactionResponse { revision: current })
    }

    /// Skips `by` revisions and compacts all older ones. Returns the new revision; `None`, without
    /// a change, if it would overflow.
    pub(crate) fn bump(&mut self, by: u64) -> Option<Revision> {
        let bumped = Revision::new(self.revision.get().checked_add_unsigned(by)?);
        // The skipped revisions have no changes, so they are compacted and no client can read them.
        let fits = bumped < Revision::NEWEST;
        fits.then(|| {
            (self.revision, self.compacted) = (bumped, bumped);
            bumped
        })
    }

    /// Ends an import: sets the two revisions, which its changes do not determine, and reclaims the
    /// compacted changes.
    pub(crate) fn end_import(&mut self, revision: Revision, compacted: Revision) {
        (self.revision, self.compacted) = (revision, compacted);
        self.reclaim(usize::MAX);
    }

    /// How many changes wait to be reclaimed.
    pub(crate) fn reclaimable(&self) -> u64 {
        self.history.number_at(self.compacted).saturating_sub(self.unreclaimed)
    }

    /// How many changes are in the history, those that wait to be reclaimed included.
    pub(crate) fn changes(&self) -> u64 {
        self.history.next() - self.unreclaimed
    }

    /// The oldest revision whose compaction frees this many bytes, or else the newest one; and the
    /// bytes that it frees.
    pub(crate) fn revision_that_frees(&self, bytes: u64) -> (Revision, u64) {
        let mut freed = 0;
        for change in self.changes_from(self.compacted) {
            let revision = change.version.modified();
            if freed >= bytes || revision == self.revision {
                return (revision, freed);
            }
            freed += CHANGE_BYTES + change.replaced.as_ref().map_or(0, version_bytes);
        }
        (self.revision, freed)
    }

    /// Reclaims at most `changes_max` changes; returns how many.
    pub(crate) fn reclaim(&mut self, changes_max: usize) -> usize {
        for reclaimed in 0..changes_max {
            let next = self.history.get(self.unreclaimed);
            let Some(change) = next.filter(|next| next.version.modified() < self.compacted) else {
                return reclaimed;
            };
            self.bytes -= CHANGE_BYTES;
            self.bytes -= change.replaced.as_ref().map_or(0, version_bytes);
            if change.version.is_tombstone() {
                let place = self.index.locate(change.version.key());
                let newest = self.index.at(place).map(|newest| newest.links().change);
                // If the key was created again, its next change holds the tombstone and its slot
                // stays.
                if newest == Some(self.unreclaimed) {
                    self.bytes -= version_bytes(&change.version) + SLOT_BYTES;
                    self.index.remove(place);
                }
            }
            self.unreclaimed += 1;
            self.history.forget_below(self.unreclaimed);
        }
        changes_max
    }
}
