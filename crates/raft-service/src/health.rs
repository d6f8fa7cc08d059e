//! Judges the health of a group from one node, for the tools that operators use.
//!
//! A node can serve reads and still be in a state that an operator must know about. For example, if
//! node 3 of three has just crashed, then removing node 2 would leave a group of nodes 1 and 3,
//! which has no quorum. [`is_quorum_cut_off`] detects that before the change is proposed.

use std::collections::BTreeSet;
use std::time::Duration;

use raft_runtime::placement::{Condition, MoveReason};
use raft_runtime::{Change, Consistency, Membership, NodeId, Raft, Trouble};

/// How long an automatic leader move is reported. The `RaftLeaderMoved` alert lasts just as long.
const MOVE_AGE_MAX: Duration = Duration::from_mins(15);

/// Returns this node and the peers that it's connected to.
pub fn reachable_nodes(raft: &Raft) -> BTreeSet<NodeId> {
    let peers = raft.metrics().network().peers.into_iter();
    let connected = peers.filter(|(_, peer)| peer.is_connected).map(|(node, _)| node);
    connected.chain([raft.id()]).collect()
}

/// Returns whether the leader would be unable to reach a quorum after `changes`, given the nodes
/// that are `reachable`.
///
/// The leader checks this too, based on recent messages, but a broken connection shows it sooner.
pub fn is_quorum_cut_off(
    changes: &[Change],
    membership: &Membership,
    reachable: &BTreeSet<NodeId>,
) -> bool {
    let mut voters = membership.voters().clone();
    for change in changes {
        match change {
            Change::Remove { node } | Change::Demote { node } => {
                voters.remove(node);
            }
            Change::Promote { node } if membership.members().contains_key(node) => {
                voters.insert(*node);
            }
            // The leader rejects the promotion of an unknown node. The other changes add no voter,
            // and a member that is readmitted has already lost its vote.
            Change::Promote { .. }
            | Change::AddLearner { .. }
            | Change::Readmit { .. }
            | Change::UpdateAddress { .. } => {}
        }
    }
    // A change that leaves no voter is another error, which the leader reports.
    let has_new_voters = voters != *membership.voters() && !voters.is_empty();
    has_new_voters && voters.intersection(reachable).count() <= voters.len() / 2
}

/// Explains why writes don't commit even though there is a leader, or returns `None` if they do.
/// Reads don't reveal this, because a voter whose disk hangs still responds. `names` formats a list
/// of nodes for the message.
pub fn stall(raft: &Raft, names: impl FnOnce(&[NodeId]) -> String) -> Option<String> {
    let (status, unhealthy) = (raft.metrics().status(), raft.unhealthy_voters());
    let is_stalled = status.leader.is_some()
        && !unhealthy.is_empty()
        && !status.membership.has_quorum(|node| !unhealthy.contains(&node));
    is_stalled.then(|| {
        format!(
            "writes are stalled because too many voters are down or slow; start {}, or check their \
             disks",
            names(&unhealthy)
        )
    })
}

/// Returns a message for each slow member, and for a recent automatic move of the leader. Every
/// member uses the same words, so a tool can show each warning just once.
pub fn placement_warnings(raft: &Raft) -> Vec<String> {
    let placement = raft.placement();
    let mut warnings = Vec::new();
    for member in &placement.members {
        if matches!(member.condition, Condition::Slow | Condition::PartlyConnected) {
            warnings.push(member.to_string());
        }
    }
    if let Some(moved) = &placement.last_move
        && moved.reason != MoveReason::Operator
        && moved.age < MOVE_AGE_MAX
    {
        warnings.push(moved.to_string());
    }
    warnings
}

/// Returns a message for each active health condition of a service's node.
pub(crate) fn trouble_messages(raft: &Raft) -> Vec<String> {
    let troubles = raft.troubles().into_iter().map(|trouble| trouble.to_string());
    troubles.chain(stall(raft, list_nodes)).collect()
}

/// Explains why an operator can't count on a service's node, if that is so. Before a rolling
/// restart stops a member, it relies on this check of all the others.
pub(crate) async fn why_unhealthy(raft: &Raft) -> Option<String> {
    // A condition that names a peer is reported by that peer, and doesn't count against this node.
    let is_own = |trouble: &Trouble| trouble.node().is_none_or(|node| node == raft.id());
    if let Some(trouble) = raft.troubles().into_iter().find(is_own) {
        return Some(trouble.to_string());
    }
    // The read would wait for a leader for longer than `raftctl` waits for us.
    if raft.leader().is_none() {
        return Some("this member has no leader".to_owned());
    }
    if let Err(error) = raft.barrier(Consistency::Linearizable).await {
        return Some(error.to_string());
    }
    if raft.awaits_vote() {
        return Some("this member is about to become a voter".to_owned());
    }
    if !raft.metrics().has_disk_room() {
        return Some("this member's disk is almost full; free up space".to_owned());
    }
    stall(raft, list_nodes)
}

/// Lists nodes in the form `n1, n3`.
fn list_nodes(nodes: &[NodeId]) -> String {
    nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use raft_runtime::Member;

    use super::*;

    #[test]
    fn a_change_must_leave_a_reachable_majority() {
        let [one, two, three] = [1, 2, 3].map(|id| NodeId::new(id).unwrap());
        let member = |node| (node, Member { address: "a:1".into(), incarnation: None });
        let membership = Membership::bootstrap([one, two, three].map(member).into());
        let is_cut_off = |change| is_quorum_cut_off(&[change], &membership, &[one, two].into());
        assert!(is_cut_off(Change::Remove { node: two }));
        assert!(is_cut_off(Change::Demote { node: one }));
        assert!(!is_cut_off(Change::Remove { node: three }));
        assert!(!is_cut_off(Change::UpdateAddress { node: three, address: "b:1".into() }));
    }
}
