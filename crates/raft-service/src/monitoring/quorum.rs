//! Computes how close a group is to losing its quorum.

use std::collections::BTreeSet;

use raft_runtime::{Membership, NetStats, NodeId, Raft};

/// Returns how many more voters can fail before the group loses its quorum, as this node sees it.
///
/// Only the leader can tell which voters are healthy, so the result means nothing while this node
/// has no leader.
pub fn failures_tolerated(raft: &Raft, membership: &Membership, network: &NetStats) -> u64 {
    let unhealthy = raft.unhealthy_voters();
    spare_voters(membership, |node| {
        let is_connected = network.peers.get(node).is_some_and(|peer| peer.is_connected);
        (*node == raft.id() || is_connected) && !unhealthy.contains(node)
    })
}

/// How many of the connected voters may fail before the quorum is lost, in either half of a joint
/// membership.
fn spare_voters(membership: &Membership, is_reachable: impl Fn(&NodeId) -> bool) -> u64 {
    let spare = |voters: &BTreeSet<NodeId>| {
        let quorum = voters.len() / 2 + 1;
        voters.iter().filter(|node| is_reachable(node)).count().saturating_sub(quorum)
    };
    let halves = [membership.voters(), membership.outgoing()];
    let spares = halves.into_iter().filter(|half| !half.is_empty()).map(spare);
    spares.min().unwrap_or_default() as u64
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn node(id: u64) -> NodeId {
        NodeId::new(id).unwrap()
    }

    /// Three of three tolerate one failure, two of three none, and below a quorum it is none too.
    #[test]
    fn only_connected_voters_tolerate_failures() {
        let members = |ids: &[u64]| {
            let member = |id: &u64| (node(*id), raft_runtime::Member::default());
            Membership::bootstrap(ids.iter().map(member).collect::<BTreeMap<_, _>>())
        };
        let three = members(&[1, 2, 3]);
        for (reachable, expected) in [(3, 1), (2, 0), (1, 0)] {
            let is_reachable = |node: &NodeId| node.get() <= reachable;
            assert_eq!(spare_voters(&three, is_reachable), expected, "{reachable} of 3");
        }
        assert_eq!(spare_voters(&members(&[1, 2, 3, 4, 5]), |_| true), 2);
    }
}
