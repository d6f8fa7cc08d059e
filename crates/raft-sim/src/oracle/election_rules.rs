//! Checks of the election rules that protect availability rather than data.
//!
//! * A candidate had a quorum of pre-votes (thesis §9.6).
//! * A node that heard its leader, or granted its vote, less than the lower election timeout ago
//!   does not campaign (§5.2), and adopts no term from candidates (thesis §4.2.3). With leases,
//!   a node adopts none for that long after its start either (thesis §6.4.1).
//! * No request deposes a leader, and a better log is not refused without a cause (§5.4.1).
//! * A follower without messages campaigns within the upper election timeout (§5.2).
//! * A pre-candidate that is stuck in an earlier term receives the current one.
//! * Within a replication session the match index only grows (Figure 2).

use std::collections::BTreeSet;

use raft_core::{
    Body, EntryId, Epoch, Message, NodeId, ProgressStatus, RaftNode, RaftState, Role, RoleName,
    Term, Time,
};

use super::members::{is_quorum, recorded};
use super::{Check, Failure};
use crate::simulation::network::machine_of;

/// What a node received and sent in elections.
#[derive(Clone, Debug, Default)]
struct NodeElections {
    /// When the node last heard the leader of its term.
    heard: Option<Time>,
    /// When the node last heard its leader, or received a request for a vote that it then granted.
    calmed: Option<Time>,
    /// When a connection of the node last broke, after which it may campaign early.
    alarmed: Option<Time>,
    /// The last request for its vote: the term, the candidate and the time.
    asked: Option<(Term, NodeId, Time)>,
    /// Its last round of pre-votes, and the nodes that granted them.
    pre_vote: Option<(Term, Epoch)>,
    promised: BTreeSet<NodeId>,
    /// The newest term in which a quorum granted its pre-votes. It is kept apart, because a later
    /// round of pre-votes may leave before the requests for votes that an earlier round led to.
    won: Option<Term>,
    /// The progress of the followers as last seen, while the node leads with the term and
    /// membership in `led`.
    progress: Vec<(NodeId, ProgressStatus)>,
    led: (Term, EntryId),
    /// The newest replication session in which a leader sent to the node. The node drops late
    /// messages of an earlier one.
    session: Option<(Term, Epoch)>,
    /// When the node last had a reason to restart its election timeout.
    began: Time,
    /// Whether the node led or campaigned when it was last checked.
    is_active: bool,
    /// A pre-candidate of an earlier term that the node has to answer at once.
    owes: Option<(NodeId, Epoch)>,
    /// The last entry that the group had committed when a report last reached the node.
    reported: EntryId,
    /// The node's floor, as far as it had a reason to raise it.
    floor: EntryId,
    /// Whether the node's disk lost entries, so that a leader may lower its match index.
    has_forgotten: bool,
}

/// The state of a node before it handles a message or a timeout.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Before {
    term: Term,
    role: RoleName,
    hears: bool,
    leader: Option<NodeId>,
}

/// The state of these rules for all nodes.
#[derive(Debug)]
pub(crate) struct ElectionRules {
    nodes: Vec<NodeElections>,
    /// The lower end of election timeouts.
    timeout: std::time::Duration,
    /// The upper end of election timeouts, including adaptive ones.
    timeout_max: std::time::Duration,
    pre_vote: bool,
}

impl ElectionRules {
    pub(crate) fn new(
        nodes: usize,
        [timeout, timeout_max]: [std::time::Duration; 2],
        pre_vote: bool,
    ) -> Self {
        Self { nodes: vec![NodeElections::default(); nodes], timeout, timeout_max, pre_vote }
    }

    /// Resets the record of a node whose process begins or ends.
    pub(crate) fn forget(&mut self, node: NodeId, now: Time) {
        // `won` is kept, because a write of a stopped replica can still release its request for
        // votes.
        let NodeElections { has_forgotten, won, floor, .. } = self.nodes[machine_of(node)];
        self.nodes[machine_of(node)] =
            NodeElections { began: now, has_forgotten, won, floor, ..NodeElections::default() };
    }

    /// Notes the start of a node with leases. It may have promised one to a leader that it has
    /// forgotten, so it has to act as if it had just heard that leader.
    pub(crate) fn may_be_bound(&mut self, node: NodeId, now: Time) {
        self.nodes[machine_of(node)].heard = Some(now);
    }

    /// Checks that the deadline of a follower is within the longest election timeout, unless it
    /// waits for calls.
    pub(crate) fn check_deadline(
        &mut self,
        node: NodeId,
        before: Before,
        raft: &RaftNode,
        now: Time,
    ) -> Check {
        let record = &mut self.nodes[machine_of(node)];
        let Role::Follower(_) = raft.state().role() else { return Ok(()) };
        if before.role != RoleName::Follower {
            record.began = now;
        }
        let latest = record.began.after(self.timeout_max);
        let deadline = raft.deadline().at;
        if deadline <= latest || raft.is_in_bootstrap_delay() {
            return Ok(());
        }
        let text = format!(
            "{node} should have last reset its election timer at {}, but waits until {deadline}, \
             longer than the maximum election timeout",
            record.began
        );
        Err(Failure::on_node("impatience (§5.2)", node, text))
    }

    /// Notes the role of a node. When it stops leading or campaigning, its election timeout
    /// restarts.
    pub(crate) fn note_role(&mut self, node: NodeId, state: &RaftState, now: Time) {
        let record = &mut self.nodes[machine_of(node)];
        let follows = matches!(state.role(), Role::Follower(_));
        if follows && record.is_active {
            record.began = now;
        }
        record.is_active = !follows;
    }

    /// Notes that the election timeout of a node restarts, as when it may not campaign.
    pub(crate) fn restart_timeout(&mut self, node: NodeId, now: Time) {
        self.nodes[machine_of(node)].began = now;
    }

    /// Checks that a node has answered the pre-candidate of an earlier term, once all its immediate
    /// responses are sent.
    pub(crate) fn check_answered(&mut self, node: NodeId) -> Check {
        let Some((to, _)) = self.nodes[machine_of(node)].owes.take() else { return Ok(()) };
        let text = format!("{node} does not send the current term to pre-candidate {to}");
        Err(Failure::on_node("pre-vote (thesis §9.6)", node, text))
    }

    /// Notes whether the disk of a node has lost entries under its present incarnation.
    pub(crate) fn may_have_forgotten(&mut self, node: NodeId, has_forgotten: bool) {
        self.nodes[machine_of(node)].has_forgotten |= has_forgotten;
    }

    /// Notes that a report reaches the node, which may name any entry up to `committed`.
    pub(crate) fn note_report(&mut self, node: NodeId, committed: EntryId) {
        self.nodes[machine_of(node)].reported = committed;
    }

    /// Notes the floor of a node. Only a replica that is empty or has lost entries has a reason to
    /// put it above the last entry that the group has `committed`.
    pub(crate) fn note_floor(&mut self, node: NodeId, state: &RaftState, committed: EntryId) {
        let record = &mut self.nodes[machine_of(node)];
        let is_empty = state.log().last() == EntryId::ZERO;
        if state.floor().index <= committed.index || is_empty || record.has_forgotten {
            record.floor = state.floor();
        }
    }

    /// Notes that a connection of the node broke.
    pub(crate) fn alarm(&mut self, node: NodeId, now: Time) {
        self.nodes[machine_of(node)].alarmed = Some(now);
    }

    /// Whether `moment` was less than the shortest election timeout ago, and no connection of the
    /// node broke since.
    fn is_recent(&self, node: NodeId, moment: Option<Time>, now: Time) -> bool {
        let recently = moment.is_some_and(|moment| now.since(moment) < self.timeout);
        recently && self.nodes[machine_of(node)].alarmed < moment
    }

    /// Captures the state of a node before it handles a message or a timeout.
    pub(crate) fn before(&self, node: NodeId, state: &RaftState, now: Time) -> Before {
        let role = match state.role() {
            Role::Leader(_) => RoleName::Leader,
            Role::Candidate(_) => RoleName::Candidate,
            Role::Follower(_) => RoleName::Follower,
        };
        let hears = self.is_recent(node, self.nodes[machine_of(node)].heard, now);
        Before { term: state.current_term(), role, hears, leader: state.leader() }
    }

    /// Checks a node that has handled a message: a request for votes must not disturb a node that
    /// has a leader.
    pub(crate) fn check_received(
        &mut self,
        message: &Message,
        before: Before,
        state: &RaftState,
        is_durable: bool,
        now: Time,
    ) -> Check {
        let node = message.to;
        let is_question = matches!(message.body, Body::PreVote(_))
            || matches!(&message.body, Body::RequestVote(ask) if !ask.transfer);
        let term = state.current_term();
        let leads = before.role == RoleName::Leader;
        // If the sender is the node's own leader, it has stopped leading, so the node may follow it
        // into a new term.
        let is_led = before.leader != Some(message.from.node);
        let follows = before.role == RoleName::Follower && before.hears && is_led;
        if is_question && term > before.term && (leads || follows) {
            let text = format!(
                "{node}, which {} in term {}, adopts term {term} from a PreVote or RequestVote \
                 sent by {}",
                if leads { "leads" } else { "may still have an active leader" },
                before.term,
                message.from.node
            );
            return Err(Failure::on_node("stickiness (thesis §4.2.3)", node, text));
        }
        self.check_vote_rule(message, before, state)?;
        self.note(message, before, state, now);
        if matches!(message.body, Body::PreVote(_)) && message.term < before.term && is_durable {
            self.nodes[machine_of(node)].owes = Some((message.from.node, message.epoch));
        }
        if matches!(message.body, Body::AppendEntriesResponse(_)) {
            self.check_progress(node, state)?;
        }
        Ok(())
    }

    /// Checks that a node that follows a candidate into its term votes for it if and only if the
    /// candidate's log is at least as up-to-date (§5.4.1).
    fn check_vote_rule(&self, message: &Message, before: Before, state: &RaftState) -> Check {
        let Body::RequestVote(ask) = &message.body else { return Ok(()) };
        let (node, from, term) = (message.to, message.from.node, message.term);
        if term <= before.term || state.current_term() != term {
            return Ok(());
        }
        let (last, votes) = (state.log().last(), state.voted_for() == Some(from));
        let to_reach = entry_to_reach(node, state);
        // A blank node that waits to be added knows no group, so it gives no vote.
        let is_blank = state.membership().is_empty() && last == EntryId::ZERO;
        let may_refuse = is_blank || self.may_refuse(node, ask.last, state);
        if votes == (ask.last >= to_reach && !is_blank) || !votes && may_refuse {
            return Ok(());
        }
        let does = if votes { "gives" } else { "refuses" };
        let text = format!(
            "{node}, whose log ends with {last}, {does} {from} its vote in term {term}; the \
             candidate's log ends with {} and must reach at least {to_reach}",
            ask.last
        );
        Err(Failure::on_node("vote rule (§5.4.1)", node, text))
    }

    /// Whether a node may refuse a log that reaches [`entry_to_reach`]. A replica that may have
    /// forgotten promises refuses any log. A learner also asks for its entries up to its floor, and
    /// for those that a peer has reported as committed.
    fn may_refuse(&self, node: NodeId, candidate: EntryId, state: &RaftState) -> bool {
        let NodeElections { floor, reported, .. } = self.nodes[machine_of(node)];
        !state.has_voice() || candidate < floor.max(reported).min(state.log().last())
    }

    fn note(&mut self, message: &Message, before: Before, state: &RaftState, now: Time) {
        let is_good = matches!(&message.body, Body::RequestVote(ask)
            if ask.last >= entry_to_reach(message.to, state)
                && !self.may_refuse(message.to, ask.last, state));
        let record = &mut self.nodes[machine_of(message.to)];
        let (from, term) = (message.from.node, message.term);
        let is_present = term == state.current_term();
        let is_from_leader =
            matches!(message.body, Body::AppendEntries(_) | Body::InstallSnapshot(_));
        let may_calm = is_from_leader || matches!(message.body, Body::RequestVote(_));
        if is_present && may_calm {
            record.began = now;
        }
        if is_present && is_from_leader {
            let session = Some((term, message.epoch));
            if state.leader() == Some(from) && record.session <= session {
                record.session = session;
                (record.heard, record.calmed) = (Some(now), Some(now));
            }
        } else if is_present && matches!(message.body, Body::RequestVote(_)) {
            // A vote that still waits for the disk does not answer a copy that the node refuses.
            let is_copy = record.asked.is_some_and(|(asked, by, _)| (asked, by) == (term, from));
            if !is_copy || is_good && !before.hears {
                record.asked = Some((term, from, now));
            }
        } else if let Body::PreVoteResponse(vote) = &message.body
            && vote.granted
            && record.pre_vote == Some((term, message.epoch))
        {
            record.promised.insert(from);
            if is_quorum(state.membership(), |node| record.promised.contains(&node)) {
                record.won = record.won.max(Some(term));
            }
        }
    }

    /// Checks that the match indexes of a leader only grow within one term and membership.
    fn check_progress(&mut self, node: NodeId, state: &RaftState) -> Check {
        let Role::Leader(leader) = state.role() else { return Ok(()) };
        let mut progress = leader.progress();
        progress.retain(|(peer, _)| !self.nodes[machine_of(*peer)].has_forgotten);
        let record = &mut self.nodes[machine_of(node)];
        let known = std::mem::replace(&mut record.progress, progress);
        let present = (state.current_term(), state.membership().id());
        let led = std::mem::replace(&mut record.led, present);
        // A node that was added again, or readmitted, begins a new replication session.
        if led != present {
            return Ok(());
        }
        let is_recorded = |peer| recorded(state.membership(), peer).is_some();
        for (peer, before) in known.iter().filter(|(peer, _)| is_recorded(*peer)) {
            let Some((_, now)) = record.progress.iter().find(|(other, _)| other == peer) else {
                continue;
            };
            if now.match_index < before.match_index {
                let text = format!(
                    "{node} decreases the match index of {peer} from {} to {}",
                    before.match_index, now.match_index
                );
                return Err(Failure::on_node("match index", node, text));
            }
        }
        Ok(())
    }

    /// Checks and notes a message that a node sends.
    pub(crate) fn check_sent(&mut self, message: &Message) -> Check {
        let (node, term) = (message.from.node, message.term);
        match &message.body {
            Body::PreVote(_) => {
                let record = &mut self.nodes[machine_of(node)];
                // The requests of a round may wait for a write, and leave after those of the next
                // round. A process counts its epochs from a random number, so only near ones
                // compare.
                let is_known = record.pre_vote.is_some_and(|(_, newest)| {
                    newest.get().wrapping_sub(message.epoch.get()) < u16::MAX.into()
                });
                if !is_known {
                    record.pre_vote = Some((term, message.epoch));
                    record.promised = BTreeSet::from([node]);
                }
                Ok(())
            }
            Body::RequestVote(ask) if self.pre_vote && !ask.transfer => {
                if self.nodes[machine_of(node)].won.is_some_and(|won| won.next() >= term) {
                    return Ok(());
                }
                let text =
                    format!("{node} requests votes in term {term} without winning a pre-vote");
                Err(Failure::on_node("pre-vote (thesis §9.6)", node, text))
            }
            Body::RequestVoteResponse(vote) => {
                let record = &mut self.nodes[machine_of(node)];
                if let Some((asked, from, at)) = record.asked
                    && vote.granted
                    && (asked, from) == (term, message.to)
                {
                    record.calmed = record.calmed.max(Some(at));
                }
                Ok(())
            }
            Body::PreVoteResponse(_) => {
                let record = &mut self.nodes[machine_of(node)];
                record.owes = record.owes.filter(|owed| *owed != (message.to, message.epoch));
                Ok(())
            }
            Body::RequestVote(_)
            | Body::AppendEntries(_)
            | Body::AppendEntriesResponse(_)
            | Body::InstallSnapshot(_)
            | Body::InstallSnapshotResponse(_)
            | Body::ReadIndex(_)
            | Body::ReadIndexResponse(_)
            | Body::Propose(_)
            | Body::ProposeResponse(_)
            | Body::TimeoutNow
            | Body::FetchEntry(_)
            | Body::FetchEntryResponse(_) => Ok(()),
        }
    }

    /// Checks that a follower that begins to campaign has neither heard its leader nor voted
    /// recently.
    pub(crate) fn check_campaign(&self, node: NodeId, now: Time) -> Check {
        if !self.is_recent(node, self.nodes[machine_of(node)].calmed, now) {
            return Ok(());
        }
        let text = format!(
            "{node} starts an election although it heard from its leader or granted a vote less \
             than {:?} ago",
            self.timeout
        );
        Err(Failure::on_node("patience (§5.2)", node, text))
    }
}

/// The entry that a candidate needs for the vote of this node: the last one, or the last committed
/// one if the node is known to have no vote at that entry or after it.
fn entry_to_reach(node: NodeId, state: &RaftState) -> EntryId {
    let (log, commit) = (state.log(), state.commit_index());
    let later = log.memberships().iter().filter(|it| it.id().index > commit);
    let mut open = log.membership_at(commit).into_iter().chain(later);
    if state.membership().is_empty() || open.any(|it| it.is_voter(node)) {
        return log.last();
    }
    EntryId::new(log.term_at(commit).unwrap_or_default(), commit)
}

#[cfg(test)]
mod tests {
    use raft_core::{Incarnation, Peer, PreVote};

    use super::*;

    #[test]
    fn pre_votes_that_leave_late_do_not_end_the_round_after_them() {
        let mut rules = ElectionRules::new(2, [std::time::Duration::from_secs(1); 2], true);
        let [node, to] = [1, 2].map(|id| NodeId::new(id).unwrap());
        let mut round_after = |epoch| {
            let from = Peer { node, incarnation: Incarnation::new(1) };
            let body = Body::PreVote(PreVote { last: EntryId::ZERO });
            let message = Message { from, to, term: Term::new(2), epoch: Epoch::new(epoch), body };
            rules.check_sent(&message).unwrap();
            rules.nodes[0].pre_vote.map(|(_, epoch)| epoch.get())
        };
        assert_eq!(round_after(1 << 40), Some(1 << 40));
        assert_eq!(round_after((1 << 40) - 1), Some(1 << 40));
        assert_eq!(round_after((1 << 40) + 1), Some((1 << 40) + 1));
        assert_eq!(round_after(7), Some(7), "another process has begun with another number");
    }
}
