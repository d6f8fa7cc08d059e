//! Serves the callers that ask for a snapshot, and orders the snapshots of the members.

use std::time::Duration;

use raft_core::{
    Applied, Captured, Fetch, Fetched, Index, NodeId, SnapshotError, SnapshotMeta, Time,
};

use super::GroupLoop;
use crate::driver::snapshot_thread;
use crate::shared::input::{Input, SnapshotAnswer};

/// The replacement of a damaged snapshot can be damaged too, if both name a blob that is lost. A
/// leader would then take snapshots without end.
const REPLACEMENT_PAUSE: Duration = Duration::from_secs(10);

impl GroupLoop {
    /// Handles a request for a snapshot: returns the newest one if it covers everything that is
    /// applied, or takes a new one.
    pub(super) fn request_snapshot(&mut self, now: Time, answer: SnapshotAnswer) {
        let newest = self.node.state().log().snapshot();
        // The caller may have its answer before the core learns that the entry is applied.
        let applied = self.node.state().last_applied().max(self.shared.applied());
        if let Some(newest) = newest.filter(|newest| newest.last_included.index >= applied) {
            self.unrecorded_snapshots.push((newest.clone(), answer));
            self.confirm_snapshots();
        } else {
            self.node.capture(now);
            self.snapshots.submit(snapshot_thread::Job::Hurry(self.group));
            self.wanted_snapshots.push((applied, answer));
        }
    }

    /// Makes the log as short as possible.
    pub(super) fn compact(&mut self, now: Time) {
        self.node.compact(now);
        if !self.disk.state().has_room() {
            self.free_space_now();
        }
    }

    /// Removes the spare snapshot, and starts a snapshot that is waiting for its turn.
    pub(super) fn free_space_now(&self) {
        self.snapshots.submit(snapshot_thread::Job::RemoveOld(self.group));
        self.snapshots.submit(snapshot_thread::Job::Hurry(self.group));
    }

    pub(super) fn handle_captured(&mut self, now: Time, captured: Captured) {
        captured.snapshot().inspect(|snapshot| self.release_if_outrun(snapshot));
        self.node.handle_captured(now, captured);
    }

    /// Takes the fetch that the core asks for. During the pause after a failure, the fetch is
    /// declined instead of delayed, so that the retry uses the leader's latest offer.
    pub(super) fn take_due_fetch(&mut self) -> Option<Fetch> {
        let fetch = self.node.take_fetch()?;
        if self.watch.catch_up.is_retry_early(self.clock.now(), fetch.from()) {
            self.inputs.push(Input::Fetched(Box::new(fetch.into_failed())));
            return None;
        }
        Some(fetch)
    }

    pub(super) fn handle_fetched(&mut self, now: Time, fetched: Fetched) {
        self.release_if_outrun(fetched.snapshot());
        self.node.handle_fetched(now, fetched);
        // An installed snapshot may leave nothing to capture for the callers that wait.
        if let Some(newest) = self.node.state().log().snapshot().cloned() {
            self.end_snapshots(&Ok(newest));
        }
    }

    /// The storage keeps a new snapshot until the log names it or another one. It must not wait for
    /// that if the log is further already.
    fn release_if_outrun(&self, snapshot: &SnapshotMeta) {
        let named = self.node.state().log().snapshot().filter(|named| named.id != snapshot.id);
        if named.is_some_and(|named| named.last_included.index >= snapshot.last_included.index) {
            self.watch.snapshots.note_outrun(self.group, snapshot.id);
        }
    }

    /// Takes another snapshot if that of the log cannot be read, because a follower needs one. That
    /// takes an applied entry after the damaged one.
    pub(super) fn replace_damaged_snapshot(&mut self) {
        let (named, now) = (self.node.state().log().snapshot(), self.clock.now());
        let is_damaged = named.is_some_and(|it| !self.watch.snapshots.can_serve(self.group, it.id));
        if is_damaged && now >= self.replace_snapshot_at && self.node.capture(now) {
            self.replace_snapshot_at = now.after(REPLACEMENT_PAUSE);
        }
    }

    /// Handles the receipt of entries that were applied at the time `at`.
    pub(super) fn handle_applied(&mut self, now: Time, applied: Applied, at: Time) {
        self.stages.apply(applied.last().index, at);
        let before = self.node.state().last_applied();
        self.node.handle_applied(now, applied);
        self.confirm_backup();
        let has_waited = |(index, _): &(Index, _)| before < *index || before == Index::ZERO;
        if self.wanted_snapshots.iter().any(has_waited) {
            // The snapshot was requested before the core knew that its entry is applied.
            self.node.capture(now);
        }
    }

    /// Answers the callers that wait for a snapshot. A snapshot that began before the request may
    /// not cover enough: then another one is taken.
    pub(super) fn end_snapshots(&mut self, result: &Result<SnapshotMeta, SnapshotError>) {
        for (index, answer) in std::mem::take(&mut self.wanted_snapshots) {
            match result {
                Ok(snapshot) if snapshot.last_included.index >= index => {
                    self.unrecorded_snapshots.push((snapshot.clone(), answer));
                }
                Ok(_) => self.wanted_snapshots.push((index, answer)),
                // The caller may have dropped its future.
                Err(error) => drop(answer.send(Err(error.clone()))),
            }
        }
        self.confirm_snapshots();
        if !self.wanted_snapshots.is_empty() {
            self.node.capture(self.clock.now());
        }
    }

    /// Responds to callers once the durable log refers to their snapshot. Before that, a crash
    /// would leave the snapshot unused, and the node would start from the previous one.
    pub(super) fn confirm_snapshots(&mut self) {
        if self.node.state().is_snapshot_recorded() {
            for (snapshot, answer) in self.unrecorded_snapshots.drain(..) {
                // The caller may have dropped its future.
                let _ = answer.send(Ok(snapshot));
            }
        }
    }

    /// The number of members that write their snapshot before this node. All members freeze their
    /// state at the same entry; if they wrote at the same time, every disk would be busy. The
    /// leader is last.
    pub(super) fn snapshot_turn(&self) -> u32 {
        if !self.wanted_snapshots.is_empty() || !self.disk.state().has_room() {
            return 0;
        }
        let (me, leader) = (self.node.id(), self.node.status().leader);
        let is_before = |other: &NodeId| {
            leader != Some(*other) && (leader == Some(me) && *other != me || *other < me)
        };
        u32::try_from(self.node.peer_list().keys().filter(|other| is_before(other)).count())
            .unwrap_or(u32::MAX)
    }
}
