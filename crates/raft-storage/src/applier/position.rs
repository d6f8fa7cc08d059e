//! Whether the last entry of a state machine on disk is an entry of its log.
//!
//! A node applies only what its log has durably. So a log that lacks this entry was lost, set back
//! or replaced, and the state may be of another history. Such a state answers nothing until a
//! leader has brought the entry, and stops the node if the group turns out to lack it.

use raft_core::{EntryId, FatalError, History, Index, Restored};

use super::Applier;

impl Applier {
    /// Compares the [`applied`](raft_core::StateMachine::applied) entry of a recovered state
    /// machine with its log. If the log lacks it, it is [`unconfirmed`](Self::unconfirmed).
    ///
    /// # Errors
    ///
    /// [`FatalError`] if no leader can bring that entry, because the log begins another history.
    pub fn compare_with(&mut self, log: &Restored) -> Result<(), FatalError> {
        let (held, covered) = (self.held, log.covered());
        let run = log.terms.iter().rfind(|(first, _)| *first <= held.index);
        let is_in_log = held.index <= log.last.index && run.is_some_and(|it| it.1 == held.term);
        self.is_unconfirmed = held.index >= covered.index && held != covered && !is_in_log;
        let history = log.snapshot.as_ref().and_then(|snapshot| snapshot.membership.history());
        if self.is_unconfirmed && history.map(History::since) == Some(log.last) {
            return Err(self.foreign("the log begins with a backup"));
        }
        self.compare_entry(covered, false)
    }

    /// The last entry of the state machine, as long as the log has not shown it. The host must not
    /// let callers read the state meanwhile, and asks a leader for a read index to
    /// [compare](Self::compare_read_index).
    pub fn unconfirmed(&self) -> Option<EntryId> {
        (self.is_unconfirmed && self.reached.index < self.held.index).then_some(self.held)
    }

    /// Compares the state with a read index that a leader has confirmed since the start.
    ///
    /// # Errors
    ///
    /// [`FatalError`] if the state has more entries than the group has committed.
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
        Err(self.foreign(&format!("the group has another past at entry {id}")))
    }

    fn foreign(&self, cause: &str) -> FatalError {
        FatalError::new(format!(
            "the state machine holds entry {}, but {cause}: move its data away, and it is rebuilt \
             from the log; keep that data, which may be the only copy and can be a backup for \
             `bootstrap`",
            self.held
        ))
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use raft_core::{Entry, Payload, SnapshotError, SnapshotSource, StateMachine, Term};

    use super::*;

    /// A state machine that is only a position.
    struct At(EntryId);

    impl StateMachine for At {
        fn apply(&mut self, _: EntryId, _: &[u8]) -> Result<Bytes, FatalError> {
            Ok(Bytes::new())
        }
        fn query(&self, _: &[u8]) -> Bytes {
            Bytes::new()
        }
        fn snapshot(&self) -> Result<Box<dyn SnapshotSource>, FatalError> {
            Ok(Box::new(None::<Bytes>))
        }
        fn restore(&mut self, _: &mut dyn SnapshotSource) -> Result<(), SnapshotError> {
            Ok(())
        }
        fn applied(&self) -> EntryId {
            self.0
        }
    }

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
            let mut applier = Applier::new(At(held)).with_verified_payloads(true);
            applier.compare_with(&log).unwrap();
            applier.replay(&ids.map(|id| Entry { id, payload: Payload::no_op() })).ok()?;
            Some(applier.unconfirmed().is_some())
        };
        assert_eq!([id(0, 0), id(1, 1), id(3, 3)].map(replay), [Some(false); 3]);
        assert_eq!([id(3, 4), id(4, 9)].map(replay), [Some(true); 2]);
        assert_eq!([id(1, 2), id(4, 3), id(2, 9)].map(replay), [None; 3]);
    }
}
