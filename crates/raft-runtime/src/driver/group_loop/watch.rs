//! Watches for a replica that cannot serve: it was removed, or its state machine hangs, is of
//! another history or gives snapshots that cannot be read.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use raft_core::{Dispute, Index, RaftNode, ReadMode, Time, Trouble, Verdict};
use raft_host::Applier;
use raft_host::comparison::{Difference, Finding};
use raft_storage::SnapshotManager;
use tokio::sync::oneshot;

use super::{GroupLoop, Newcomer};
use crate::driver::apply;
use crate::shared::pending::Refusal;
use crate::telemetry::catch_up::Tracker;

const DIFFERS: &str = "they have different states after the same entry; make sure that `apply` is \
                       deterministic and that each release increases `VERSION`, and see \
                       docs/library/errors.md#replicas-that-differ";

const DISPUTED: &str = "no majority has the same state, so scheduled backups have stopped; make \
                        `apply` deterministic, replace any HashMap or HashSet, and restore the \
                        group from one replica (docs/library/errors.md#replicas-that-differ)";

/// What the main loop knows about its state machine.
pub(crate) struct Watch {
    /// Whether a leader has yet to confirm that the group has the entries of the state machine.
    pub(super) needs_read_index: bool,
    /// Why the last snapshot was refused.
    pub(super) unreadable: Option<String>,
    /// A call of the state machine hangs after this time.
    patience: Duration,
    /// How far the state machine was when it was last seen at work, and since when.
    seen: Option<(apply::Progress, Time)>,
    pub(super) newcomer: Option<Box<Newcomer>>,
    /// The difference from another member's state that no comparison has settled yet.
    difference: Option<Difference>,
    pub(super) catch_up: Tracker,
    /// When the progress was last logged, or the replica fell behind.
    pub(super) logged_at: Option<Time>,
    pub(super) snapshots: Arc<SnapshotManager>,
}

impl Watch {
    pub(crate) fn new(
        applier: &Applier,
        node: &RaftNode,
        patience: Duration,
        newcomer: Option<Box<Newcomer>>,
        snapshots: Arc<SnapshotManager>,
    ) -> Self {
        let disputed = |Dispute { peer, index }| Difference { peer, index, is_disputed: true };
        Self {
            needs_read_index: applier.unconfirmed().is_some(),
            unreadable: None,
            patience,
            seen: None,
            newcomer,
            difference: node.dispute().map(disputed),
            catch_up: Tracker::new(),
            logged_at: None,
            snapshots,
        }
    }
}

impl GroupLoop {
    /// Asks for a read index although no caller does, because a state of another history would
    /// skip commands in silence.
    pub(super) fn confirm_state(&mut self) {
        if self.watch.needs_read_index
            && self.reads.is_empty()
            && self.node.state().leader().is_some()
        {
            let ticket = self.shared.tickets.draw();
            if self.node.read(self.clock.now(), ReadMode::Linearizable, ticket).is_ok() {
                self.reads.insert(ticket, Vec::new());
            }
        }
    }

    /// Passes the first read index to a state machine that waits for one.
    pub(super) fn note_read_index(&mut self, index: Index) {
        if std::mem::take(&mut self.watch.needs_read_index) {
            self.application.submit(apply::Job::CompareReadIndex(index));
        }
    }

    /// Tells the handles whether the replica was removed, and returns whether that is news. Its
    /// callers get their errors as soon as nothing more can be applied here.
    pub(super) fn note_removal(&self) -> bool {
        let (state, seems_removed) = (self.node.state(), self.node.seems_removed());
        let published = &self.shared.health.seems_removed;
        if seems_removed && state.leader().is_none() && state.last_applied() >= state.commit_index()
        {
            self.shared.tickets.close_all(&Err(Refusal::Stopped { accepted: true }));
        }
        published.load(Ordering::Acquire) != seems_removed
            && published.swap(seems_removed, Ordering::AcqRel) != seems_removed
    }

    pub(super) fn note_comparison(&mut self, finding: Finding) {
        let is_wrong = finding.verdict == Verdict::Wrong;
        if is_wrong {
            self.node.mark_state_wrong();
        }
        let difference = finding.remaining(self.watch.difference);
        let dispute = difference.filter(|difference| difference.is_disputed);
        self.node
            .set_dispute(dispute.map(|Difference { peer, index, .. }| Dispute { peer, index }));
        if std::mem::replace(&mut self.watch.difference, difference) != difference || is_wrong {
            self.publish(true);
        }
    }

    pub(super) fn resume_serving(&mut self, now: Time, done: oneshot::Sender<()>) {
        if self.node.keep_log(now) {
            tracing::warn!(target: "decision", "serving again: an operator accepted this data");
        }
        if self.watch.difference.take().is_some() {
            tracing::warn!(target: "decision", "an operator dismissed a difference between states");
        }
        self.node.set_dispute(None);
        self.publish(true);
        // The caller may have dropped its future.
        let _ = done.send(());
    }

    /// The troubles of the protocol, and those of the state machine.
    pub(super) fn troubles(&mut self, now: Time) -> Vec<Trouble> {
        let mut troubles = self.node.troubles();
        self.add_obstacle(&mut troubles);
        let members = self.node.state().membership();
        troubles.extend(self.watch.newcomer.iter().flat_map(|it| it.troubles(members)));
        // A dispute outlasts the removal of its peer, because the other members may differ too.
        let still_counts =
            |known: &Difference| known.is_disputed || members.members().contains_key(&known.peer);
        let difference = self.watch.difference.filter(still_counts);
        let differs = difference.map(|difference| difference.peer);
        let is_disputed = difference.is_some_and(|difference| difference.is_disputed);
        self.shared.health.is_disputed.store(is_disputed, Ordering::Release);
        let reason = if is_disputed { DISPUTED } else { DIFFERS };
        troubles.extend(differs.map(|peer| Trouble::OtherState { peer, reason: reason.into() }));
        let unreadable = self.watch.unreadable.clone();
        troubles.extend(unreadable.map(|reason| Trouble::UnreadableSnapshot { reason }));
        let Watch { seen, patience, .. } = &mut self.watch;
        let progress = self.application.progress();
        *seen = progress.map(|it| seen.filter(|(before, _)| *before == it).unwrap_or((it, now)));
        let hangs = seen.is_some_and(|(_, since)| now.since(since) > *patience);
        let behind = self.review_catch_up(now);
        troubles.extend(hangs.then_some(Trouble::StateMachineHangs).or(behind));
        troubles
    }
}
