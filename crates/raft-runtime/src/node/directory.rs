//! Tells the transport what a node knows about its callers beyond the members of its groups.

use std::sync::Arc;

use raft_core::{EntryId, FatalError, NodeId, Peer, Status};
use raft_net::Directory;

use crate::driver::registry::Registry;
use crate::driver::running::Running;
use crate::shared::input::Input;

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

    /// Stops a sole voter that is still waiting for calls from later members.
    ///
    /// Such a call would show that its disk is an old copy. We can't let this caller in to find
    /// out, and we can't rule it out either. Once the voter has been elected, calls are only
    /// refused, so that an application's certificate can't stop a running group.
    fn handle_unknown_caller(&self, node: NodeId, address: &str, setting: &str) {
        let Self { registry, me } = self;
        let Some(config) = registry.knowledge.node.get().map(|local| &local.config) else { return };
        // A host that knows other nodes hears of later ones through its catalog.
        let knows_others = registry.knowledge.catalog.lock().nodes().any(|(it, _)| it != me.node);
        if knows_others || !config.may_have_grown && config.healing.is_none() {
            return;
        }
        for group in registry.running() {
            if waits_alone(&group.shared.status.borrow()) {
                group.inputs.push(Input::Halted(FatalError::new(format!(
                    "refusing to lead alone: the unknown node {node} at {address:?} calls this one \
                     as its peer, so this disk may be an old copy; list the peers' certificate \
                     names in {setting}, or stop that node if it was removed"
                ))));
            }
        }
    }
}

/// Whether this replica has restarted as its group's only voter, and hasn't had a leader since.
fn waits_alone(status: &Status) -> bool {
    let Status { id, membership, counters, .. } = status;
    let is_sole_voter = membership.is_voter(*id) && membership.has_quorum(|node| node == *id);
    is_sole_voter && membership.id() != EntryId::ZERO && counters.leader_changes == 0
}
