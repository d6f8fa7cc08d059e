//! Answers which nodes belong to the cluster, and where they are.
//!
//! An operation has to find every replica of a group, but a node's own groups name only some of the
//! cluster's nodes. The catalog therefore lists all nodes, and an operation asks each of them.
//!
//! An address can change, so each announcement has a generation, and the highest generation wins.
//! For example, node 3 is first recorded at `10.0.0.3` with generation 1. Draining the node records
//! "no address" with generation 2, and operations stop waiting for it. If node 3 then returns with
//! the only replica of some group, it announces its address again with generation 3.

use bytes::Bytes;
use raft_core::{GroupId, NodeId};

use super::{Catalog, Fact, Standing};
use crate::planner::Replica;

/// The latest announcement of one of a node's addresses.
#[derive(Clone, Debug)]
pub(super) struct Announced<Address> {
    pub(super) generation: u64,
    pub(super) address: Address,
}

impl<Address: Ord> Announced<Address> {
    /// Returns whether this announcement equals or supersedes another one. Two nodes can pick the
    /// same generation independently. The greater address then wins, so that all catalogs agree.
    pub(super) fn covers(&self, generation: u64, address: &Address) -> bool {
        (self.generation, &self.address) >= (generation, address)
    }
}

/// Returns the generation with which to announce an address, or `None` if it's already the latest.
fn next_generation<Address: Eq>(
    latest: Option<&Announced<Address>>,
    address: &Address,
) -> Option<u64> {
    match latest {
        None => Some(1),
        Some(latest) if latest.address == *address => None,
        Some(latest) => Some(latest.generation.saturating_add(1)),
    }
}

impl Catalog {
    /// Returns the nodes that haven't been drained, with their peer addresses.
    pub fn nodes(&self) -> impl Iterator<Item = (NodeId, &Bytes)> {
        self.nodes.iter().filter_map(|(node, latest)| Some((*node, latest.address.as_ref()?)))
    }

    /// Returns all nodes, including the drained ones.
    pub(crate) fn all_nodes(&self) -> impl Iterator<Item = NodeId> {
        self.nodes.keys().copied()
    }

    /// Returns whether the catalog knows of a node, even as a drained one.
    pub fn has_node(&self, node: NodeId) -> bool {
        self.nodes.contains_key(&node)
    }

    /// Returns whether a node was drained and hasn't been announced again since.
    pub fn is_drained(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|latest| latest.address.is_none())
    }

    /// Returns the fact that gives a node this peer address, or that marks the node as drained if
    /// `address` is `None`. Returns `None` if the catalog already says so.
    pub fn news_of(&self, node: NodeId, address: Option<Bytes>) -> Option<Fact> {
        let generation = next_generation(self.nodes.get(&node), &address)?;
        Some(Fact::Node { node, generation, address })
    }

    /// Returns the fact that a node serves clients at this address, or `None` if the catalog
    /// already says so.
    pub fn news_of_listener(&self, node: NodeId, address: Bytes) -> Option<Fact> {
        let generation = next_generation(self.listeners.get(&node), &address)?;
        Some(Fact::Listener { node, generation, address })
    }

    /// Returns whether a drained node has to announce itself again because of this replica.
    ///
    /// Operations ask a drained node only if some other replica names it as a member. So they would
    /// overlook a replica that may be the only one with its data.
    pub fn is_hidden(&self, group: GroupId, replica: &Replica) -> bool {
        match self.standing_of(group, &replica.membership, replica.last) {
            Standing::Current => {
                let voters = replica.membership.voters();
                replica.leads() || voters.iter().all(|voter| self.is_drained(*voter))
            }
            // The replica stays on disk until an operation or an operator decides its fate.
            Standing::Replaced { .. } | Standing::Orphan { .. } | Standing::Revived => true,
            // The node deletes the replica by itself.
            Standing::Ended { .. } => false,
        }
    }

    /// Returns the latest [`Fact::Node`] of each node.
    pub(super) fn peer_addresses(&self) -> impl Iterator<Item = Fact> {
        self.nodes.iter().map(|(node, latest)| Fact::Node {
            node: *node,
            generation: latest.generation,
            address: latest.address.clone(),
        })
    }

    /// Returns the latest [`Fact::Listener`] of each node.
    pub fn listeners(&self) -> impl Iterator<Item = Fact> {
        self.listeners.iter().map(|(node, latest)| Fact::Listener {
            node: *node,
            generation: latest.generation,
            address: latest.address.clone(),
        })
    }
}
