//! Whether the last entry of a state machine on disk is an entry of its log.
//!
//! Such a state machine gets only entries that are durable in the log. So if the log is missing
//! that entry, the log was lost, rolled back, or replaced, and the state may belong to another log
//! lineage. The state then serves nothing until a leader has sent the entry, and the node stops if
//! the group turns out not to have it. A state with records identifies its lineage, so a snapshot
//! from another lineage replaces it.
//!
//! Data that the log may be unable to bring back is copied before it's replaced. That includes
//! data whose records are too old to compare, and data that has no records.
//!
//! The node takes snapshots even of a state machine on disk. Without one, a node whose database was
//! rolled back would have to fetch a peer's state while keeping its own log and vote.

use std::sync::Arc;

use raft_core::{
    Checksum, Durable, EntryId, FatalError, GroupId, History, Index, Membership, Restored,
    SnapshotMeta, SnapshotSource,
};

use super::records::{Lineage, Records};
use super::{Applier, framed_alone};
use crate::{Copies, FIRST};

/// Returns the membership that is in effect at index `at`, looking only at the log's snapshot and
/// the entries after it.
pub fn newest_membership(log: &Restored, at: Index) -> Option<&Membership> {
    let covered = log.snapshot.iter().map(|it| &it.membership);
    covered.chain(&log.memberships).filter(|it| it.id().index <= at).max_by_key(|it| it.id().index)
}

impl Applier {
    /// Lets the applier replace a database of another history, after it has made a copy.
    #[must_use]
    pub fn with_copies(self, group: GroupId, copies: Arc<Copies>) -> Self {
        Self { copies: Some((group, copies)), ..self }
    }

    /// Restores the state machine from the log's snapshot, whose data is in `source`. The snapshot
    /// is skipped if the state machine already contains a later entry of the same log.
    ///
    /// # Errors
    ///
    /// See [`recovered`](Self::recovered) and [`compare_with`](Self::compare_with).
    pub fn recover(
        mut self,
        log: &Restored,
        source: Option<&mut dyn SnapshotSource>,
    ) -> Result<Self, FatalError> {
        self.read_records()?;
        let has_run = log.last.index > log.covered().index;
        if has_run && self.records.as_ref().is_some_and(|it| it.were_absent) {
            self.reset_unrecorded()?;
        }
        self.is_unconfirmed &= !self.is_in(log);
        if let Some((meta, source)) = log.snapshot.as_ref().zip(source) {
            let begins = meta.membership.history().map(History::since) == Some(log.last);
            if begins && self.is_unconfirmed {
                self.set_aside("the log was restored from a backup")?;
            }
            self.load_snapshot(meta, source)?;
        }
        self.compare_with(log).map(|()| self)
    }

    /// Prepares the replay of a whole log for a new history. Its last entries may never be
    /// committed in the old one, so a database that gets them is rebuilt at its next start.
    pub fn part_from(&mut self, log: &Restored) -> Result<(), FatalError> {
        let history = newest_membership(log, log.last.index).and_then(Membership::history);
        let is_other = |it: &Records| it.lineage.history != history.map(History::id);
        if self.unconfirmed().is_some() && self.records.as_deref().is_some_and(is_other) {
            return Err(self.foreign("the log has a different lineage"));
        }
        self.records.iter_mut().for_each(|it| it.is_apart = true);
        Ok(())
    }

    /// Deletes the data of a durable state machine. With copies, it first keeps data that the log
    /// cannot bring back.
    pub fn delete(mut self, log: &Restored) -> Result<(), FatalError> {
        // A database that cannot be read has to go, too.
        if self.read_records().is_ok() && self.copies.is_some() && self.is_unconfirmed {
            let covers = |it: &SnapshotMeta| {
                let is_later = it.last_included.index > self.held.index;
                is_later && !self.contradicts(it) && !self.is_inconclusive(it)
            };
            if !self.is_in(log) && !log.snapshot.as_ref().is_some_and(covers) {
                self.set_aside("the group is being deleted")?;
            }
        }
        let Some(machine) = self.machine.durable() else { return Ok(()) };
        // The mark matters only after a crash, and a full disk may refuse it.
        drop(Records::default().void(machine));
        machine.delete()
    }

    /// Reads the position of a durable state machine, which is in doubt until a log shows it.
    pub(super) fn read_records(&mut self) -> Result<(), FatalError> {
        if let Some(machine) = self.machine.durable() {
            let records = Records::read(machine)?;
            (self.held, self.is_unconfirmed) = (records.last, records.last != EntryId::ZERO);
            self.records = Some(Box::new(records));
        }
        Ok(())
    }

    /// Returns a database that has no records to its initial state, before the log is replayed.
    ///
    /// Such a database is usually a new file in the place of a missing one. But it can also be a
    /// dump of the application's own tables, which already contains the log's commands. We can tell
    /// the two apart only by what the deletion changes, so the copy comes first.
    fn reset_unrecorded(&mut self) -> Result<(), FatalError> {
        let cause = "its data has no records";
        let checksum = |applier: &Self| {
            let exported = applier.checksum_of_export();
            exported.map_err(|error| applier.foreign(&format!("{cause} ({})", error.reason())))
        };
        let before = checksum(self)?;
        let copy = self.copy(FIRST, cause)?;
        self.machine.durable().map_or(Ok(()), Durable::delete)?;
        if let Some((_, copies)) = &self.copies
            && checksum(self)? == before
        {
            copies.remove(copy)?;
        }
        Ok(())
    }

    fn checksum_of_export(&self) -> Result<Checksum, FatalError> {
        let (mut export, mut checksum) = (self.machine.snapshot()?, Checksum::of(&[]));
        while let Some(chunk) = export.next_chunk()? {
            checksum = checksum.extend(&chunk);
        }
        Ok(checksum)
    }

    /// Whether a log has the last entry of the state machine, as that of its snapshot or a later.
    fn is_in(&self, log: &Restored) -> bool {
        let (held, covered) = (self.held, log.covered());
        let run = log.terms.iter().rfind(|(first, _)| *first <= held.index);
        let is_later = (covered.index.next()..=log.last.index).contains(&held.index);
        let lineage = newest_membership(log, held.index).map(Lineage::of).unwrap_or_default();
        (held == covered || is_later && run.is_some_and(|it| it.1 == held.term))
            && self.records.as_ref().is_none_or(|it| it.lineage == lineage)
    }

    /// Whether the records and a snapshot cannot be of one log.
    fn contradicts(&self, meta: &SnapshotMeta) -> bool {
        let Some(ours) = self.records.as_ref().map(|it| it.lineage) else { return false };
        let (held, covered) = (self.held, meta.last_included);
        let is_other = |theirs: &History| match ours.history {
            None => theirs.since().index <= held.index,
            Some(id) => {
                let differs = |(term, nonce)| term == held.term && nonce != ours.nonce;
                // Disks that go back lose the end of a term, whose leader stays the same.
                let was_lost = held.index < covered.index && theirs.lacks(held);
                id != theirs.id() || theirs.leaders().any(differs) || was_lost
            }
        };
        // A log keeps its history once it has one.
        let has_lost_it = ours.history.is_some() && held.index <= covered.index;
        held.index <= covered.index && held.term > covered.term
            || held.index >= covered.index && held.term < covered.term
            || meta.membership.history().map_or(has_lost_it, is_other)
    }

    /// Lets a snapshot replace a database that is not of its log, whatever the indexes are.
    pub(super) fn replace_if_foreign(&mut self, meta: &SnapshotMeta) -> Result<(), FatalError> {
        if self.unconfirmed().is_some() && self.contradicts(meta) {
            self.set_aside("the log has a different lineage")?;
        }
        Ok(())
    }

    /// Whether a later snapshot can't show if its log has the database's last entry.
    ///
    /// A lineage names only its newest leaders. If the database is older than all of them, its last
    /// entries may be writes that the group has lost. An ordinary catch-up misses fewer leaders.
    fn is_inconclusive(&self, meta: &SnapshotMeta) -> bool {
        let Some(records) = self.records.as_ref().filter(|it| it.last != EntryId::ZERO) else {
            return false;
        };
        // In a group without a lineage, the node's own log is the only evidence.
        let Some(theirs) = meta.membership.history() else { return self.unconfirmed().is_some() };
        let has_forgotten_leader = theirs.leaders().count() == History::LEADERSHIPS_MAX
            && theirs.leaders().all(|(term, _)| term > records.last.term);
        has_forgotten_leader || records.lineage.history.is_none()
    }

    /// Copies a database that this snapshot is about to replace, if the two can't be compared.
    pub(super) fn copy_if_inconclusive(&self, meta: &SnapshotMeta) -> Result<(), FatalError> {
        if let Some(records) = self.records.as_ref().filter(|_| self.is_inconclusive(meta)) {
            self.copy(records.last, "it is too old to compare with the log")?;
        }
        Ok(())
    }

    /// Copies a database, which may be the only place of its data, and forgets its position.
    fn set_aside(&mut self, cause: &str) -> Result<(), FatalError> {
        self.copy(self.held, cause)?;
        (self.held, self.is_unconfirmed) = (EntryId::ZERO, false);
        self.records.iter_mut().for_each(|it| it.last = EntryId::ZERO);
        Ok(())
    }

    /// Saves a copy of the database as the state after entry `last`, and returns the copy's key.
    fn copy(&self, last: EntryId, cause: &str) -> Result<GroupId, FatalError> {
        let (group, copies) = self.copies.as_ref().ok_or_else(|| self.foreign(cause))?;
        let history = self.records.as_ref().and_then(|it| it.lineage.history);
        let state = Box::new(framed_alone(self.machine.snapshot()?));
        let kept = copies.keep_state((*group, history, last), state);
        let failed =
            |why: &str| self.foreign(&format!("{cause}, and the data cannot be copied ({why})"));
        kept.map_err(|error| failed(&error.to_string()))?.ok_or_else(|| failed("the export failed"))
    }

    /// Compares the state with the snapshot of a leader.
    pub(super) fn compare_snapshot(&self, meta: &SnapshotMeta) -> Result<(), FatalError> {
        // The readers of a running node wait for the index of the database, which may never come.
        let is_ahead = self.unconfirmed().is_some_and(|it| it.index > meta.last_included.index);
        if is_ahead && self.contradicts(meta) {
            return Err(self.foreign("the group's log has a different lineage"));
        }
        Ok(())
    }

    /// Notes that an entry was executed.
    pub(super) fn reach(&mut self, id: EntryId) -> Result<(), FatalError> {
        if id == self.held
            && let Some(records) = &mut self.records
        {
            if records.lineage != self.lineage {
                return Err(self.foreign("the group's log has a different lineage"));
            }
            records.end_replay(&mut self.sessions, &mut self.splits);
        }
        self.reached = id;
        Ok(())
    }

    /// Checks a recovered state machine's last applied entry against its log. If the entry is
    /// missing from the log, it becomes [`unconfirmed`](Self::unconfirmed).
    ///
    /// # Errors
    ///
    /// Returns [`FatalError`] if no leader can ever supply that entry, because the log was started
    /// over, for example from a backup.
    pub fn compare_with(&mut self, log: &Restored) -> Result<(), FatalError> {
        let covered = log.covered();
        self.is_unconfirmed = self.held.index >= covered.index && !self.is_in(log);
        let history = log.snapshot.as_ref().and_then(|snapshot| snapshot.membership.history());
        if self.is_unconfirmed && history.map(History::since) == Some(log.last) {
            return Err(self.foreign("the log was restored from a backup"));
        }
        self.compare_entry(covered, false)
    }

    /// Returns the state machine's last entry if that entry hasn't been seen in the log yet.
    ///
    /// While this returns `Some`, the host must not let callers read the state. The host asks a
    /// leader for a read index and passes it to [`compare_read_index`](Self::compare_read_index).
    pub fn unconfirmed(&self) -> Option<EntryId> {
        (self.is_unconfirmed && self.reached.index < self.held.index).then_some(self.held)
    }

    /// Checks the state against a read index that a leader has confirmed since this node started.
    ///
    /// # Errors
    ///
    /// Returns [`FatalError`] if the state contains more entries than the group has committed.
    pub fn compare_read_index(&self, index: Index) -> Result<(), FatalError> {
        match self.unconfirmed() {
            Some(held) if index < held.index => {
                Err(self.foreign(&format!("the group has committed only {index} entries")))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Compares the state with a committed entry. `is_new` if it was proposed since the start.
    pub(super) fn compare_entry(&self, id: EntryId, is_new: bool) -> Result<(), FatalError> {
        let held = self.held;
        // Terms never fall within a log.
        let precedes = id.index < held.index && id.term <= held.term;
        let fits = id.index > held.index || (id == held || precedes) && !is_new;
        if fits || !self.is_unconfirmed {
            return Ok(());
        }
        Err(self.foreign(&format!("the group's log diverges from the state machine at entry {id}")))
    }

    fn foreign(&self, cause: &str) -> FatalError {
        let state = match self.held {
            EntryId::ZERO => "the state machine keeps its data on disk".to_owned(),
            held => format!("the state machine has applied entries up to {held}"),
        };
        FatalError::new(format!(
            "{state}, but {cause}: move the state machine's data aside so that the state is \
             rebuilt from the log, and keep that data in case it is the only copy"
        ))
    }
}

#[cfg(test)]
mod tests {
    use raft_core::{Entry, InMemoryStateMachine, Payload, Term};

    use super::*;

    const fn id(term: u64, index: u64) -> EntryId {
        EntryId::new(Term::new(term), Index::new(index))
    }

    /// The log has the terms 1, 3 and 3. The result is whether the state is still in doubt.
    #[test]
    fn a_replay_fails_for_a_state_that_the_log_contradicts() {
        let ids = [id(1, 1), id(3, 2), id(3, 3)];
        let terms = ids[..2].iter().map(|it| (it.index, it.term)).collect();
        let log = Restored { terms, last: ids[2], ..Restored::default() };
        let replay = |held| {
            let applier = Applier::new(InMemoryStateMachine::new()).with_verified_payloads(true);
            let mut applier = Applier { held, ..applier };
            applier.compare_with(&log).unwrap();
            applier.replay(&ids.map(|id| Entry { id, payload: Payload::no_op() })).ok()?;
            Some(applier.unconfirmed().is_some())
        };
        assert_eq!([id(0, 0), id(1, 1), id(3, 3)].map(replay), [Some(false); 3]);
        assert_eq!([id(3, 4), id(4, 9)].map(replay), [Some(true); 2]);
        assert_eq!([id(1, 2), id(4, 3), id(2, 9)].map(replay), [None; 3]);
    }
}
