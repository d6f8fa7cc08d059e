//! Publishes the state of a group to its handles.

use std::sync::atomic::Ordering;
use std::time::Duration;

use raft_core::{NodeId, Notice, Peer, RefusalReason, RoleName, Trouble};

use super::GroupLoop;
use crate::driver::registry::Warning;
use crate::telemetry::event_log::Event;

/// Interval for publishing the status while the node is active.
const STATUS_INTERVAL: Duration = Duration::from_millis(50);

/// The interval on a host that is short of time, where most iterations would publish otherwise.
const LOADED_STATUS_INTERVAL: Duration = Duration::from_millis(500);

/// Bytes of the newest entries that a node keeps in memory while it does not lead. A follower sends
/// no entries, and loads older ones from its disk if it becomes leader.
const FOLLOWER_LOG_CACHE: u64 = 4 << 20;

/// Whether the full status has to be published at once.
pub(super) const fn is_change(notice: &Notice) -> bool {
    matches!(
        notice,
        Notice::RoleChanged { .. }
            | Notice::MembershipChanged { .. }
            | Notice::MembershipCommitted { .. }
    )
}

impl GroupLoop {
    /// Publishes term, leader and commit index. The full status is published only after a change of
    /// role or membership, or after an interval.
    pub(super) fn publish(&mut self, changed: bool) {
        let state = self.node.state();
        let leader = state.leader().map_or(0, NodeId::get);
        self.shared.term.store(state.current_term().get(), Ordering::Release);
        self.shared.committed.store(state.commit_index().get(), Ordering::Release);
        self.shared.set_durable(state.commit_index().min(state.log().durable()));
        self.shared.leader.store(leader, Ordering::Release);
        let now = self.clock.now();
        let was_wrong = self.shared.health.is_proven_wrong.load(Ordering::Acquire);
        if changed || now >= self.status_at || was_wrong != self.node.is_stopped() {
            let is_rare = self.is_loaded && self.registry.is_host;
            self.status_at =
                now.after(if is_rare { LOADED_STATUS_INTERVAL } else { STATUS_INTERVAL });
            let own_max =
                if leader == self.node.id().get() { u64::MAX } else { FOLLOWER_LOG_CACHE };
            self.node.limit_log_cache(self.registry.log_cache_bytes_max().min(own_max));
            self.publish_troubles();
            let state = self.node.state();
            self.shared.health.awaits_vote.store(state.awaits_vote(), Ordering::Release);
            state.unhealthy_voters().clone_into(&mut self.shared.health.unhealthy.lock());
            self.status.send_if_modified(|status| {
                self.node.update_status(status);
                // `Shared` always holds one receiver, from which subscribers are cloned, so the
                // channel notifies only if there are more. A later subscriber sees the new value
                // without a notification.
                self.status.receiver_count() > 1
            });
        }
        if changed {
            // A new member may run an older version. The status has to show that member first.
            self.running.upgrade.revoke_clearance();
        }
    }

    /// Publishes the troubles of the node, and logs those that are new.
    fn publish_troubles(&mut self) {
        let troubles = self.troubles(self.clock.now());
        let before = self.shared.replace_troubles(troubles.clone());
        let kind = |trouble: &Trouble| (trouble.name(), trouble.node());
        let is_new = |trouble: &Trouble| {
            // Each obstacle to a start has a remedy of its own.
            if matches!(trouble, Trouble::StartBlocked { .. }) {
                return !before.contains(trouble);
            }
            before.iter().all(|old| kind(old) != kind(trouble))
        };
        for trouble in troubles.into_iter().filter(is_new) {
            // On a host, a removal is the usual end of a move, and the end of the group is logged.
            let is_planned = self.registry.is_host && matches!(trouble, Trouble::Removed);
            if self.logs_troubles && !is_planned {
                tracing::warn!(group = %self.group, trouble = trouble.name(), "{trouble}");
            }
            self.shared.event_log.record(Event::Trouble(trouble));
        }
    }

    /// Logs that messages of a peer are refused.
    pub(super) fn log_refused_peer(&self, peer: Peer, reason: RefusalReason) {
        if !self.registry.is_host {
            tracing::warn!(%peer, ?reason, "peer refused");
        } else if self.registry.is_due(Warning::Refused(peer.node), self.clock.now()) {
            tracing::warn!(%peer, ?reason, "peer refused by this node; if the peer lost its disk, \
                call `readmit_node`");
        }
    }

    /// Publishes the last status, without a leader, and the last event.
    pub(super) fn publish_end(&self, reason: &str) {
        let mut last = self.node.status();
        if last.role == RoleName::Leader {
            last.role = RoleName::Follower;
        }
        last.leader = None;
        self.shared.leader.store(0, Ordering::Release);
        self.status.send_replace(last);
        self.shared.event_log.record(Event::Stopped { reason: reason.to_owned() });
    }
}
