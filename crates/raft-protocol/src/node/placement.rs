//! The host's side of leader placement (`placement.rs`): measurements in, and status out.
//!
//! A measurement is the mean of the pings, because the median would hide packet loss.

use core::time::Duration;

use super::RaftNode;
use crate::placement::news::{Measurement, News};
use crate::placement::rule::Check;
use crate::placement::{LeaderMove, MoveReason, PlacementStatus};
use crate::role::Role;
use crate::server_state::ServerState;
use crate::{Index, NodeId, Peer, Term, Time, TransferError};

/// For how many of the longest election timeouts a leader that stepped aside waits to see who took
/// over. That covers the transfer and several failed elections.
const SUCCESSOR_TIMEOUTS: u32 = 10;

impl RaftNode {
    /// Tells the node the mean round trip to each peer, for [leader placement](crate::placement).
    ///
    /// Call this method on every member once per
    /// [`MEASUREMENT_INTERVAL`](crate::placement::MEASUREMENT_INTERVAL), even if no peer responded,
    /// and then take the node's messages. Each call sends one small message to every peer, so a
    /// host of many groups shouldn't call it. The node needs a
    /// [bootstrap rule](crate::RaftConfig::with_founding) to exchange measurements.
    ///
    /// Ping each peer about ten times a second, at random intervals and without waiting for earlier
    /// responses. For each peer, pass the mean over the responses that *arrived* since the previous
    /// call. A ping without a response doesn't count until its response arrives, and then it counts
    /// with its full delay. Leave out a peer from which no response arrived, which marks the link
    /// as down for this interval. Don't smooth the figures or repeat old ones, because a single
    /// hiccup would then look like a lasting fault.
    pub fn handle_round_trips(
        &mut self,
        now: Time,
        round_trips: impl IntoIterator<Item = (NodeId, Duration)>,
    ) {
        self.advance(now);
        let (state, role) = self.state.split();
        // Before the first commit, reports decide who bootstraps, and there's no leader to place.
        let has_started = state.compares_histories() && state.commit_index() > Index::ZERO;
        if !has_started || !state.placement.checks.is_due(state.now) {
            return;
        }
        state.check_members(round_trips);
        if let Role::Leader(leader) = role {
            leader.transfer_if_slow(state, &mut self.out);
        }
        self.share_placement();
        self.finish();
    }

    /// Like [`transfer_leadership`](Self::transfer_leadership), but for a transfer that a person
    /// asked for.
    ///
    /// If the new leader is slow or partly connected, [placement](crate::placement) leaves it in
    /// place for an hour, so that the operator's choice isn't undone. Use `transfer_leadership` for
    /// transfers that your host makes by itself, for example when it shuts down.
    ///
    /// # Errors
    ///
    /// Returns a [`TransferError`] if the transfer can't start.
    pub fn transfer_leadership_for_operator(
        &mut self,
        now: Time,
        to: Option<NodeId>,
    ) -> Result<NodeId, TransferError> {
        let to = self.transfer_leadership(now, to)?;
        self.state.server.start_move(MoveReason::Operator, to);
        Ok(to)
    }

    /// Takes the leader move that this node has learned of since the previous call, if any.
    ///
    /// Every member returns each move once, shortly after the new leader is elected. A member that
    /// has restarted also returns the last move from before its start, so check the move's
    /// [`age`](LeaderMove::age). The call is cheap enough to make after every event.
    pub fn take_leader_move(&mut self) -> Option<LeaderMove> {
        let state = &mut self.state.server;
        state.placement.moves.take(state.now)
    }

    /// Returns which members are slow, why the leader last moved, and whether placement is paused.
    ///
    /// The result changes about once a second. It's more expensive than [`status`](Self::status),
    /// so refresh it after [`handle_round_trips`](Self::handle_round_trips) and after a move.
    pub fn placement(&self) -> PlacementStatus {
        let state = &self.state.server;
        PlacementStatus {
            is_enabled: state.config.leader_placement,
            members: state.placement.checks.members(state.now, &state.measuring_voters()),
            last_move: state.placement.moves.last_shown(state.now),
            paused_for: state.placement.moves.paused_for(state.now, self.state.leader()),
        }
    }

    /// Records the move that this node started, now that `leader` is known to lead `term`.
    pub(super) fn complete_move(&mut self, leader: NodeId, term: Term) {
        let state = &mut self.state.server;
        let wait_max = SUCCESSOR_TIMEOUTS * state.config.election_timeout_max;
        // The peers hear of it immediately, because an operator may be about to stop this node.
        if state.placement.moves.complete(state.now, leader, term, wait_max)
            && state.compares_histories()
        {
            self.share_placement();
        }
    }

    /// Sends every peer a report. Nobody requests these reports, because a leader takes a request
    /// as a sign that the follower dropped its entries.
    fn share_placement(&mut self) {
        let (state, role) = self.state.split();
        for peer in state.peers() {
            match role {
                Role::Leader(leader) => leader.report_again(peer),
                Role::Follower(_) | Role::Candidate(_) => {
                    state.send_report(&mut self.out, peer, None, None);
                }
            }
        }
    }
}

impl ServerState {
    /// Takes in what a peer's report, sent in `term`, says about placement.
    pub(super) fn on_placement_news(&mut self, from: Peer, term: Term, news: &News) {
        let members = self.membership.members();
        if !members.contains_key(&from.node) || !self.is_of_our_history(from) {
            return;
        }
        for measurement in &news.measurements {
            if measurement.node != self.me.node && members.contains_key(&measurement.node) {
                self.placement.links.record(self.now, from.node, measurement.clone());
            }
        }
        // A move from the future would hide all real ones. A sender that is merely behind repeats
        // the move once it has caught up.
        if let Some(last_move) = news.last_move.as_ref().filter(|moved| moved.term <= term) {
            self.placement.moves.learn(self.now, last_move.clone());
        }
    }

    /// Records this node's own measurement and ranks all members.
    fn check_members(&mut self, round_trips: impl IntoIterator<Item = (NodeId, Duration)>) {
        let (now, me, commit_index) = (self.now, self.me.node, self.commit_index());
        let members = self.membership.members();
        // A peer that isn't a member here may be one in a membership that this node still lacks.
        let round_trips = round_trips.into_iter().collect();
        let links = &mut self.placement.links;
        links.record(now, me, Measurement { node: me, age: Duration::ZERO, round_trips });
        links.expire(now);
        let ranks =
            members.keys().map(|node| (*node, links.rank(&self.membership, *node))).collect();
        let check = Check { at: now, commit_index, ranks };
        let condition = check.condition(me, &self.measuring_voters());
        self.placement.traffic.record(now, self.compaction.handed_bytes(), condition);
        self.placement.checks.push(check);
    }
}
