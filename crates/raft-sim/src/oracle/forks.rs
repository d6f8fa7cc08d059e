//! The moment from which Raft cannot keep its guarantees, because a disk that forgot takes part.
//!
//! Sometimes a node that has lost data rejoins undetected, and the simulator then considers the
//! group *forked*. A forked group may lose writes, but it must report the loss, and it must never
//! mix entries from the two logs. The checks allow for the few cases that members can't detect. A
//! run that doesn't track log lineage ends early if it loses a disk in a way that only the lineage
//! would reveal.

use raft_core::{
    EntryId, Founding, HardState, Membership, NodeId, RaftNode, Role, Term, Time, Trouble,
};

use super::members::{LostDisk, recorded};
use super::{Check, Failure, Oracle};
use crate::simulation::network::machine_of;

/// How a disk that forgot takes part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fork {
    /// Its node founds the group again.
    Founding,
    /// Its node votes or follows as if it had not seen what its disk has lost.
    Forgetting,
}

/// What a process had done when it was last reviewed.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub(crate) struct Conduct {
    ballot: (Term, Option<NodeId>),
    has_founded: bool,
    /// When the bootstrap delay of the process ends.
    calls_until: Time,
    has_started_alone: bool,
}

impl Conduct {
    /// The conduct of a process that starts with this term and vote.
    pub(crate) const fn new(hard: HardState) -> Self {
        let ballot = (hard.term, hard.voted_for);
        Self { ballot, has_founded: false, calls_until: Time::ZERO, has_started_alone: false }
    }

    /// Notes when the bootstrap delay of a node that has just started ends.
    pub(crate) fn awaiting_calls(self, raft: &RaftNode, calls_until: Time) -> Self {
        let has_started_alone = raft.state().membership().has_quorum(|node| node == raft.id());
        Self { calls_until, has_started_alone, ..self }
    }

    /// A first leader and a sole voter must give the members that they don't know time to call.
    pub(crate) fn check_wait_for_calls(&self, raft: &RaftNode, now: Time) -> Check {
        let leads_alone = self.has_started_alone && matches!(raft.state().role(), Role::Leader(_));
        if now < self.calls_until && (leads_alone || leads_first(raft)) {
            let node = raft.id();
            let text = format!("{node} leads before later members have had the time to call");
            return Err(Failure::on_node("one history", node, text));
        }
        Ok(())
    }

    /// Finds out whether the last step of a node has forked the group, and checks that the rule of
    /// founding and the node's own knowledge allowed it.
    pub(crate) fn review(
        &mut self,
        oracle: &Oracle,
        raft: &RaftNode,
        founding: Option<Founding>,
    ) -> Result<Option<Fork>, Failure> {
        let (node, state) = (raft.id(), raft.state());
        let (term, vote) = (state.current_term(), state.voted_for());
        let before = std::mem::replace(&mut self.ballot, (term, vote));
        let founds = leads_first(raft) && !std::mem::replace(&mut self.has_founded, true);
        if !oracle.has_lost_a_disk() || oracle.is_forked {
            return Ok(None);
        }
        // A first leader that counts only on disks from before each loss is just late.
        if founds && !oracle.records_only_first_disks(state.membership()) {
            if founding.is_some() {
                oracle.check_founding(node)?;
            }
            return Ok(Some(Fork::Founding));
        }
        let Some(past) = oracle.forgotten_by(node) else { return Ok(None) };
        let votes = vote.is_some() && before != (term, vote);
        let knows = raft.troubles().contains(&Trouble::SetBack { node });
        if votes && knows {
            let text = format!(
                "{node} votes in term {term} although it knows that its disk was rolled back"
            );
            return Err(Failure::on_node("identity", node, text));
        }
        let votes_blindly = votes && (term <= past.term || state.log().last() < past.last);
        let follows_blindly = state.leader().is_some() && term < past.term && !knows;
        let reenters = before.0 < term && term == past.term && past.has_campaigned;
        Ok((votes_blindly || follows_blindly || reenters).then_some(Fork::Forgetting))
    }
}

/// Whether this node leads the term in which its log began.
fn leads_first(raft: &RaftNode) -> bool {
    let state = raft.state();
    matches!(state.role(), Role::Leader(_))
        && state.log().term_at(raft_host::FIRST.index) == Some(state.current_term())
}

impl Oracle {
    /// Whether a membership records disks, and none of them has taken the place of a lost one or
    /// has itself forgotten.
    fn records_only_first_disks(&self, membership: &Membership) -> bool {
        let has_successor = |lost: &LostDisk| {
            let (recorded, present) =
                (recorded(membership, lost.node), self.images[machine_of(lost.node)].incarnation);
            recorded.is_some() && (recorded != lost.image.incarnation || recorded == present)
        };
        membership.history().is_some() && !self.lost_disks.iter().any(has_successor)
    }

    /// A replica must not help to elect a log that ends below the floor on its disk. That log may
    /// lack entries that were committed before the replica was added.
    pub(crate) fn check_floor(&self, node: NodeId, does: &str, last: EntryId) -> Check {
        let floor = self.images[machine_of(node)].floor;
        if last >= floor {
            return Ok(());
        }
        let text = format!(
            "{node} {does} a log that ends with {last}, but the log must reach {floor} (the node's \
             floor) or it may be missing committed entries"
        );
        Err(Failure::on_node("leader completeness", node, text))
    }
}
