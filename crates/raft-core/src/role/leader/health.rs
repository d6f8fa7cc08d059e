//! The one test of a member's health: it answers, and makes entries durable in time. A member whose
//! disk hangs or is full still answers heartbeats, but helps to commit nothing.

use alloc::vec::Vec;
use core::time::Duration;

use super::Leader;
use crate::server_state::ServerState;
use crate::{Index, NodeId, Time};

/// What the heartbeats have shown of a follower.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Health {
    /// The entry that the follower has to acknowledge next, and since when.
    owed: (Index, Time),
    is_overdue: bool,
    /// Whether the entry before was overdue, so that a crawling disk is not healthy in between.
    was_overdue: bool,
    unhealthy_since: Option<Time>,
    /// When the leader repeats its news of the voters, which may have been lost or overtaken.
    repeat_at: Option<Time>,
}

impl Leader {
    /// Updates the health of all followers at a heartbeat, and tells them of a change.
    pub(super) fn check_health(&mut self, state: &mut ServerState) {
        let now = state.now;
        for progress in self.progress.values_mut() {
            let answers = progress.is_recently_active(state);
            let (matched, health) = (progress.match_index(), &mut progress.health);
            if matched >= health.owed.0 {
                health.owed = (state.log.last().index, now);
                health.was_overdue = health.is_overdue;
            }
            health.is_overdue = now.since(health.owed.1) > state.election_timeout().1;
            let is_healthy = answers && !health.is_overdue && !health.was_overdue;
            health.unhealthy_since = (!is_healthy).then(|| health.unhealthy_since.unwrap_or(now));
        }
        // A new leader has heard of no follower, and gives them time to answer.
        let is_unhealthy = |node: &NodeId| {
            state.membership.is_voter(*node)
                && self.unhealthy_for(state, *node) >= Some(state.config.election_timeout_min)
        };
        let unhealthy: Vec<NodeId> =
            self.progress.iter().map(|it| *it.0).filter(is_unhealthy).collect();
        // A lost peer must not make thousands of idle groups send reports.
        let is_news = unhealthy != state.unhealthy && state.config.idle_interval().is_none();
        for progress in self.progress.values_mut() {
            let repeat_at = &mut progress.health.repeat_at;
            if is_news || repeat_at.is_some_and(|at| now >= at) {
                *repeat_at = is_news.then(|| now.after(state.config.election_timeout_max));
                progress.is_new = true;
            }
        }
        state.unhealthy = unhealthy;
    }

    /// Whether a follower still owes an entry that is overdue.
    pub(super) fn is_stuck(&self, node: NodeId) -> bool {
        let progress = self.progress.get(&node);
        progress.is_some_and(|it| it.health.is_overdue && it.match_index() < it.health.owed.0)
    }

    /// For how long a follower has been unhealthy, if it is.
    pub(super) fn unhealthy_for(&self, state: &ServerState, node: NodeId) -> Option<Duration> {
        Some(state.now.since(self.progress.get(&node)?.health.unhealthy_since?))
    }
}
