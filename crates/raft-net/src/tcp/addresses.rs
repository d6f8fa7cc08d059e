//! The addresses at which a node is dialled when it is unreachable at the address in the peer list.

use std::fmt;
use std::sync::Arc;

use raft_core::NodeId;

use super::LocalNode;

/// The addresses that the application provides besides those in the peer list.
#[derive(Clone, Default)]
pub(super) struct OtherAddresses {
    /// Addresses at which any node may be.
    pub(super) fallbacks: Vec<String>,
    /// Addresses that belong to one node.
    pub(super) of_node: Option<Arc<dyn Fn(NodeId) -> Vec<String> + Send + Sync>>,
}

impl fmt::Debug for OtherAddresses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OtherAddresses").field("fallbacks", &self.fallbacks).finish_non_exhaustive()
    }
}

impl LocalNode {
    /// The addresses that the application knows for this node.
    pub(super) fn addresses_of(&self, node: NodeId) -> Vec<String> {
        self.others.of_node.as_ref().map(|of_node| of_node(node)).unwrap_or_default()
    }

    /// The fallback addresses that belong to no node. A node that waits to learn its id would take
    /// that of any node for which it is dialled.
    pub(super) fn fallbacks(&self) -> Vec<String> {
        if self.others.fallbacks.is_empty() {
            return Vec::new();
        }
        let peer_list = self.peer_list.read().clone();
        let mut taken = vec![self.advertised.clone()];
        for (node, listed) in peer_list {
            taken.push(listed.address);
            taken.extend(self.addresses_of(node));
        }
        self.others.fallbacks.iter().filter(|address| !taken.contains(address)).cloned().collect()
    }
}
