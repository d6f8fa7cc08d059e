//! Checks of the heartbeat rounds by which leaders know that they still lead (thesis §6.4).
//!
//! * A read without a lease is answered after a quorum answered a round that was begun later.
//! * With lease reads on, a node that acknowledges a round promises not to help replace its leader.
//!   For as long as a lease may last, the node votes for no other node in a later term, even if it
//!   restarts in the meantime (thesis §6.4.1). It may vote for the same leader, because a leader
//!   that campaigns again has given up its own lease.

use std::collections::{BTreeMap, BTreeSet};

use raft_core::{Body, Index, Membership, Message, NodeId, RaftState, Role, Round, Term, Ticket};

use super::members::{is_majority, is_quorum};
use super::{Check, Failure, Oracle};

/// The messages of heartbeat rounds.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Rounds {
    /// How long a lease may last, in nanoseconds, if there are any.
    pub(super) lease_ns: Option<u64>,
    /// When the first message of a round left.
    sent: BTreeMap<(Term, Round), u64>,
    /// The newest round of a term that a node answered.
    answered: BTreeMap<(Term, NodeId), Round>,
    /// Each node's promise for the most recently started round that it acknowledged, of any term.
    promises: BTreeMap<NodeId, Promise>,
    /// Nodes that campaigned because their leader sent `TimeoutNow`.
    transfer_targets: BTreeSet<(Term, NodeId)>,
}

/// What a node promises by acknowledging a round. Promises are ordered by the start of their round.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Promise {
    since: u64,
    term: Term,
    leader: NodeId,
}

const FIRST: Round = Round::new(0);
const LAST: Round = Round::new(u64::MAX);

impl Rounds {
    /// The newest round of this term of which a message was sent.
    pub(super) fn newest(&self, term: Term) -> Option<Round> {
        let sent = self.sent.range((term, FIRST)..=(term, LAST));
        sent.last().map(|((_, round), _)| *round)
    }

    fn sends(&mut self, term: Term, round: Round, now: u64) {
        self.sent.entry((term, round)).or_insert(now);
    }

    fn answers(&mut self, node: NodeId, leader: NodeId, term: Term, round: Round) {
        let newest = self.answered.entry((term, node)).or_insert(round);
        *newest = round.max(*newest);
        if let Some(&since) = self.sent.get(&(term, round)) {
            let promise = Promise { since, term, leader };
            let latest = self.promises.entry(node).or_insert(promise);
            *latest = promise.max(*latest);
        }
    }

    /// Releases a node from its promise, because its new disk has promised nothing.
    pub(super) fn forget(&mut self, node: NodeId) {
        self.promises.remove(&node);
    }
}

impl Oracle {
    /// Notes the round that a sent message belongs to, and checks that a vote breaks no lease.
    pub(super) fn track_rounds(&mut self, message: &Message) -> Check {
        let (node, to, term, now) = (message.from.node, message.to, message.term, self.now);
        let rounds = &mut self.rounds;
        let leads = self.leaders.get(&term) == Some(&to);
        match &message.body {
            Body::AppendEntries(append) => rounds.sends(term, append.round, now),
            Body::InstallSnapshot(offer) => rounds.sends(term, offer.round, now),
            Body::AppendEntriesResponse(answer) if leads => {
                rounds.answers(node, to, term, answer.round);
            }
            Body::InstallSnapshotResponse(answer) if leads => {
                rounds.answers(node, to, term, answer.round);
            }
            Body::RequestVote(ask) if ask.transfer => {
                rounds.transfer_targets.insert((term, node));
            }
            Body::RequestVoteResponse(vote) => {
                if vote.granted && !rounds.transfer_targets.contains(&(term, to)) {
                    return self.check_no_lease_binds(node, to, term);
                }
            }
            Body::PreVote(_)
            | Body::PreVoteResponse(_)
            | Body::RequestVote(_)
            | Body::AppendEntriesResponse(_)
            | Body::InstallSnapshotResponse(_)
            | Body::ReadIndex(_)
            | Body::ReadIndexResponse(_)
            | Body::Propose(_)
            | Body::ProposeResponse(_)
            | Body::TimeoutNow
            | Body::FetchEntry(_)
            | Body::FetchEntryResponse(_) => {}
        }
        Ok(())
    }

    /// Checks that no lease forbids `node` to vote for `to`.
    fn check_no_lease_binds(&self, node: NodeId, to: NodeId, term: Term) -> Check {
        let (Some(lease), Some(promise)) = (self.rounds.lease_ns, self.rounds.promises.get(&node))
        else {
            return Ok(());
        };
        // A vote waits for the disk, but an acknowledgment doesn't. A node with a slow disk can
        // therefore acknowledge the winner of an election before its vote for a loser leaves. That
        // vote can't replace the leader, because a term has only one leader.
        let could_replace_leader = term > promise.term && to != promise.leader;
        if !could_replace_leader || self.now >= promise.since + lease {
            return Ok(());
        }
        let text = format!(
            "{node} votes for {to} in term {term} only {} ns after the start of a heartbeat round \
             that it acknowledged, but the leader's lease lasts {lease} ns",
            self.now - promise.since
        );
        Err(Failure::on_node("promise of a lease (thesis §6.4.1)", node, text))
    }

    /// Checks a read without a lease at the leader: a quorum must have answered a round that began
    /// after the read was invoked.
    pub(crate) fn check_read_is_confirmed(
        &mut self,
        ticket: Ticket,
        node: NodeId,
        state: &RaftState,
    ) -> Check {
        if self.is_forked {
            return Ok(());
        }
        let (term, round) = match (self.asked.get(&ticket), state.role()) {
            (Some(asked), Role::Leader(_)) => match asked.led {
                Some((term, round)) if term == state.current_term() => (term, round),
                Some(_) | None => return Ok(()),
            },
            (Some(_) | None, _) => return Ok(()),
        };
        let answered = |peer| self.rounds.answered.get(&(term, peer));
        let confirms = |peer| peer == node || answered(peer).copied() > round;
        if is_backed(state.membership(), state.commit_index(), confirms) {
            return Ok(());
        }
        let text = format!(
            "{node} allows read t{ticket} in term {term}, but no quorum has acknowledged a \
             heartbeat round later than {round:?}"
        );
        Err(Failure::on_node("read index", node, text))
    }
}

/// Whether enough of the voters that may have been asked confirm a leader.
///
/// A membership change may have begun in between: until it is committed, the earlier voters are
/// sufficient.
pub(super) fn is_backed(
    membership: &Membership,
    commit: Index,
    confirms: impl Fn(NodeId) -> bool,
) -> bool {
    let is_begun = membership.id().index > commit && membership.is_joint();
    is_quorum(membership, &confirms) || is_begun && is_majority(membership.outgoing(), &confirms)
}
