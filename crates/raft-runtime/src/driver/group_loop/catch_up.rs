//! Publishes and logs how far a replica is with catching up.

use std::time::Duration;

use raft_core::{Body, Index, Message, Time, Trouble};

use super::GroupLoop;
use crate::driver::registry::Warning;
use crate::telemetry::catch_up::CatchUp;

/// The log tells the progress at this interval.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

impl GroupLoop {
    /// The core forgets the commit index of the leader where its own log ends before it.
    pub(super) fn note_leader_commit(&mut self, message: &Message) {
        if let Body::AppendEntries(request) = &message.body
            && self.node.state().leader() == Some(message.from.node)
        {
            self.watch.catch_up.leader_commit = request.leader_commit;
        }
    }

    /// Publishes the progress, and returns why the replica cannot finish.
    pub(super) fn review_catch_up(&mut self, now: Time) -> Option<Trouble> {
        let (state, tracker) = (self.node.state(), &mut self.watch.catch_up);
        // A replica without a leader has other troubles, and keeps its counts for the next one.
        let has_leader = state.leader().is_some();
        if state.leader() == Some(self.node.id()) {
            tracker.leader_commit = Index::ZERO;
        }
        if has_leader {
            let incoming = |id| self.watch.snapshots.incoming(self.group, id);
            tracker.observe(now, state.last_applied(), incoming);
        }
        let reason = tracker.trouble(now, self.disk.state().has_room());
        let progress = tracker
            .progress()
            .filter(|_| has_leader)
            .map(|it| CatchUp { time_left: it.time_left.filter(|_| reason.is_none()), ..it });
        *self.shared.health.catch_up.lock() = progress;
        let Some(progress) = progress else {
            self.watch.logged_at = None;
            return None;
        };
        let logged_at = self.watch.logged_at.get_or_insert(now);
        if now.since(*logged_at) >= LOG_INTERVAL {
            *logged_at = now;
            if self.registry.is_due(Warning::Behind, now) {
                tracing::info!("catching up, {progress}");
            }
        }
        reason.map(|reason| Trouble::CannotCatchUp { reason })
    }
}
