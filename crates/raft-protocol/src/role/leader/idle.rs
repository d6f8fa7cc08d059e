//! Idle groups: a leader whose followers have everything sends heartbeats less often.
//!
//! * Only timers change. Terms, votes, logs and commitment are not touched.
//! * A follower that has heard nothing new for some rounds waits longer before it campaigns. The
//!   leader becomes idle later than its followers, so that none of them times out.
//! * Both rely on the transport to report a broken connection or a silent peer. Such a report, or a
//!   request, returns the group to the usual timers.
//!
//! An idle group can't stop its heartbeats entirely, because nothing would wake the followers if
//! the leader disappeared. Heartbeats per node instead of per group would be a second protocol.

use core::time::Duration;

use super::Leader;
use crate::server_state::ServerState;
use crate::{Round, Time};

/// Whether a leader is idle.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Idle {
    /// The last round before the leader ran out of work; `None` while it has work.
    quiet_after: Option<Round>,
    /// Rounds that began while the leader was idle; zero if it is not.
    rounds: u32,
    /// When the leader was last idle, or appended entries that spared a heartbeat. It counts as in
    /// contact with a quorum until then.
    pub(super) ended_at: Time,
    /// When the last entry was appended.
    pub(super) appended_at: Time,
}

/// The number of rounds without work that all reachable followers must answer before a leader is
/// idle. Late responses count, too: a node with thousands of new leaders answers slowly, and its
/// load would never fall if the leaders waited for timely responses.
const LEADER_ROUNDS: u64 = FOLLOWER_ROUNDS as u64 + 2;

/// The number of consecutive heartbeats without new entries after which a follower is idle.
pub(crate) const FOLLOWER_ROUNDS: u32 = 2;

impl Leader {
    pub(super) fn is_idle(&self, state: &ServerState) -> bool {
        state.config.idle_interval().is_some() && self.idle.rounds > 0
    }

    /// When the next heartbeats are due. Where groups may be idle there are many of them: all that
    /// are due within a sixteenth of the interval send theirs together, which takes fewer packets
    /// and fewer wake-ups of the node and its peers.
    pub(super) fn next_heartbeat(&self, state: &mut ServerState) -> Time {
        let usual = state.config.heartbeat_interval;
        let Some(idle) = state.config.idle_interval() else { return state.now.after(usual) };
        let longest = overloaded_interval(state);
        let interval = match self.idle.rounds {
            0 if state.host.is_overloaded => longest,
            // While rounds are unanswered the interval grows, because more heartbeats would only
            // delay the responses further.
            0 => {
                let unanswered = u32::try_from(self.rounds.len()).unwrap_or(u32::MAX);
                usual.saturating_mul(unanswered.saturating_sub(1).max(1)).min(longest)
            }
            // A random first interval spreads out groups that became idle at the same time.
            1 => usual.max(state.rng.span(idle / 4, idle)),
            _ => idle,
        };
        aligned(state.now, interval)
    }

    /// On an overloaded host, counts the interval from the last entry if all followers have
    /// acknowledged it, because that has shown both sides what a heartbeat would. Returns whether
    /// the round that is due was put off.
    pub(super) fn spare_heartbeat(&mut self, state: &ServerState) -> bool {
        let (last, appended_at) = (state.log.last().index, self.idle.appended_at);
        let due = aligned(appended_at, overloaded_interval(state));
        let is_spared = state.host.is_overloaded
            && state.config.idle_interval().is_some()
            && due > state.now
            && state.commit_index() == last
            && self.progress.values().all(|it| it.match_index() == last && !it.is_unreachable());
        if is_spared {
            mark!("heartbeat-spared");
            self.heartbeat_at = due;
            self.idle.ended_at = self.idle.ended_at.max(appended_at);
        }
        is_spared
    }

    /// Whether the leader has work that keeps it from becoming idle.
    pub(super) fn is_busy(&self, state: &ServerState) -> bool {
        let last = state.log.last().index;
        state.commit_index() < last
            || self.reads.has_waiting()
            || self.clock.held() > 0
            || self.transfer.is_some()
            || !state.is_fit_to_lead()
            || state.has_promotions()
            || self.departing().next().is_some()
            || !self.progress.values().all(|progress| progress.is_idle(last))
    }

    /// Decides before each round whether the leader is idle: it has no work, and the earlier rounds
    /// were answered.
    pub(super) fn update_idleness(&mut self, state: &ServerState) {
        let was_idle = self.is_idle(state);
        if was_idle {
            self.idle.ended_at = state.now;
        }
        if self.is_busy(state) {
            (self.idle.quiet_after, self.idle.rounds) = (None, 0);
            return;
        }
        let quiet_after = *self.idle.quiet_after.get_or_insert(self.round);
        let awaited =
            if was_idle { self.round } else { Round::new(quiet_after.get() + LEADER_ROUNDS) };
        let is_answered = self.confirmed_round(state) >= awaited
            && self.progress.values().all(|progress| progress.has_answered(awaited));
        self.idle.rounds = if is_answered { self.idle.rounds.saturating_add(1) } else { 0 };
        if was_idle && !is_answered {
            self.idle.quiet_after = None;
        }
        mark!("leader-idle", self.is_idle(state));
    }

    /// Whether the members that can be reached are a quorum.
    pub(super) fn reaches_quorum(&self, state: &ServerState) -> bool {
        let is_reached = |node| self.progress.get(&node).is_none_or(|it| !it.is_unreachable());
        state.membership.has_quorum(is_reached)
    }

    /// Ends idleness. The next round is due after the usual interval, and the count of rounds
    /// without work restarts, as it does on the followers.
    pub(crate) fn wake(&mut self, state: &ServerState) {
        if self.is_idle(state) {
            mark!("leader-woken");
            let soon = state.now.after(state.config.heartbeat_interval);
            self.heartbeat_at = self.heartbeat_at.min(soon);
            self.idle.ended_at = state.now;
        }
        (self.idle.quiet_after, self.idle.rounds) = (None, 0);
    }
}

/// The longest interval of a group that is not idle.
fn overloaded_interval(state: &ServerState) -> Duration {
    state.config.heartbeat_interval.max(state.config.election_timeout_min / 3)
}

/// The end of an interval, rounded down to a multiple of a sixteenth of it.
fn aligned(start: Time, interval: Duration) -> Time {
    let window = (interval / 16).as_nanos().max(1);
    let at = start.after(interval).as_nanos();
    let early = u64::try_from(u128::from(at) % window).unwrap_or_default();
    Time::from_nanos(at - early)
}
