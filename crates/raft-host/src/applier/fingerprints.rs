//! Freezes the state for the fingerprints that replicas compare.

use raft_core::{FatalError, Fingerprint, Index};

use super::Applier;
use crate::comparison::Point;

impl Applier {
    /// Freezes the state for a [`fingerprint`](raft_core::StateMachine::fingerprint). Returns
    /// `None` if the state machine is ahead of the log.
    pub fn fingerprint(&self) -> Option<Fingerprint> {
        (self.held.index <= self.reached.index).then(|| self.machine.fingerprint())?
    }

    /// Like [`fingerprint`](Self::fingerprint), but returns `None` if commands would have to wait.
    pub fn quick_fingerprint(&self) -> Option<Fingerprint> {
        (self.held.index <= self.reached.index).then(|| self.machine.quick_fingerprint())?
    }

    /// Returns whether the state machine is a typed state in memory. Once it's large, it has a
    /// quick fingerprint only while a snapshot has a clone of it.
    pub fn is_compared_at_snapshots(&mut self) -> bool {
        self.machine.timing().is_some() && !self.is_on_disk()
    }

    /// Returns the last entry that the state includes, even if a database is ahead of the log.
    pub fn last_included(&self) -> Index {
        self.held.index.max(self.reached.index)
    }

    /// Asks for a fingerprint at a point of the next batch.
    pub fn plan_fingerprint(&mut self, point: Point) {
        self.planned = Some(point);
    }

    /// Returns the fingerprint that was planned, once its entry is applied.
    pub fn take_fingerprint(&mut self) -> Option<(Point, Fingerprint)> {
        self.frozen.take()
    }

    /// Freezes the state if a fingerprint is planned after the entry that was just applied.
    pub(super) fn freeze_if_planned(&mut self) -> Result<(), FatalError> {
        let reached = self.reached;
        let Some(point) = self.planned.take_if(|point| point.index == reached.index) else {
            return Ok(());
        };
        self.end_batch(reached)?;
        let mut fingerprint = self.quick_fingerprint();
        if fingerprint.is_none() && point.may_clone && self.is_compared_at_snapshots() {
            // A snapshot that nobody reads costs only its clone, which the fingerprint keeps.
            // If it fails, this point is skipped, and the next real snapshot reports the error.
            let snapshot = self.machine.snapshot();
            fingerprint = self.quick_fingerprint();
            drop(snapshot);
        }
        self.frozen = fingerprint.map(|fingerprint| (point, fingerprint));
        Ok(())
    }
}
