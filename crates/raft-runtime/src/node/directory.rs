//! Tells the transport what a node knows about its callers beyond the members of its groups.

use std::sync::Arc;

use raft_core::{NodeId, Peer};
use raft_net::Directory;

use crate::driver::registry::Registry;
use crate::driver::running::Running;

/// The groups and the catalog of the node `me`.
pub(super) struct NodeDirectory {
    pub(super) registry: Arc<Registry>,
    pub(super) me: Peer,
}

impl Directory for NodeDirectory {
    fn address(&self, node: NodeId) -> Option<String> {
        let catalog = self.registry.knowledge.catalog.lock();
        let (_, address) = catalog.nodes().find(|(known, _)| *known == node)?;
        Some(String::from_utf8_lossy(address).into_owned())
    }

    fn is_newcomer(&self) -> bool {
        let Self { registry, me } = self;
        // A host accepts connections before it has loaded its groups, but after its catalog.
        if registry.knowledge.catalog.lock().has_node(me.node) {
            return false;
        }
        let groups = registry.running();
        let has_our_disk = |group: &Arc<Running>| {
            let status = group.shared.status.borrow();
            let member = status.membership.members().get(&me.node);
            member.is_some_and(|member| member.incarnation == Some(me.incarnation))
        };
        // A node with one group that doesn't run is starting or stopping, and may have data.
        (registry.is_host || !groups.is_empty()) && !groups.iter().any(has_our_disk)
    }
}
