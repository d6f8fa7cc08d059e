//! Tells the transport what a node knows about its callers beyond the members of its groups, and
//! hears from it which callers it has refused.

use std::sync::Arc;

use bytes::Bytes;
use raft_core::{EntryId, GrowthEvidence, Identity, NodeId, Status};
use raft_host::start::{CallerData, FailedHandshake};
use raft_net::{Directory, Refusal, RefusalCode};

use crate::driver::registry::Registry;
use crate::driver::running::Running;
use crate::node::builder::Procedure;
use crate::random::random_u64;
use crate::shared::input::Input;

/// The groups and the catalog of the node `me`.
pub(super) struct NodeDirectory {
    pub(super) registry: Arc<Registry>,
    pub(super) me: Identity,
    pub(super) procedure: Option<Procedure>,
}

impl Directory for NodeDirectory {
    fn address(&self, node: NodeId) -> Option<String> {
        let catalog = self.registry.knowledge.catalog.lock();
        let (_, address) = catalog.nodes().find(|(known, _)| *known == node)?;
        Some(String::from_utf8_lossy(address).into_owned())
    }

    fn is_newcomer(&self) -> bool {
        let (registry, me) = (&self.registry, self.me.peer);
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

    fn handle_refused_caller(&self, caller: Identity, address: &str, refusal: &Refusal) {
        match &self.procedure {
            Some(Procedure::OfProgram(starter)) if !address.is_empty() => {
                starter.handle_call(address.to_owned(), CallerData::Unknown);
            }
            Some(Procedure::OfRuntime(starter)) if !self.is_listed(caller, address) => {
                let (node, cluster) = (caller.peer.node, caller.cluster);
                starter.handle_refused_call(format!("{node} of cluster {cluster} at {address}"));
            }
            Some(Procedure::OfProgram(_) | Procedure::OfRuntime(_)) | None => {}
        }
        // A wrong address can lead a node back to itself.
        if self.registry.is_host && caller.peer != self.me.peer {
            self.registry.callers.lock().note_refused(caller.peer.node);
        }
        // With these codes, a caller of this cluster may be a peer that this node doesn't know.
        let may_be_peer = matches!(
            refusal.code,
            RefusalCode::Certificate | RefusalCode::UnknownNode | RefusalCode::Version
        );
        if may_be_peer && caller.cluster == self.me.cluster {
            self.hold_sole_voters(caller.peer.node, address, refusal);
        }
    }

    fn evidence_for(&self, node: NodeId) -> Bytes {
        // A hello has room for one group, so each call starts looking at a random one.
        let groups = self.registry.running();
        let drawn = random_u64().unwrap_or_default().checked_rem(groups.len() as u64);
        let start = usize::try_from(drawn.unwrap_or_default()).unwrap_or_default();
        let evidence = groups[start..].iter().chain(&groups[..start]).find_map(|running| {
            let status = running.shared.status.borrow();
            GrowthEvidence::new(running.group, &status.membership, status.commit_index, node)
        });
        evidence.as_ref().map(GrowthEvidence::encode).unwrap_or_default()
    }

    fn handle_evidence(&self, caller: NodeId, evidence: Bytes) {
        if let Ok(evidence) = GrowthEvidence::decode(evidence) {
            self.registry.send(evidence.group(), Input::Evidence(caller, Box::new(evidence)));
        }
    }

    fn handle_failed_handshake(&self, failure: FailedHandshake) {
        self.registry.callers.lock().note_failed_handshake(failure);
        if let Some(procedure) = &self.procedure {
            procedure.starter().handle_failed_handshake(failure);
        }
    }
}

impl NodeDirectory {
    /// Whether the caller is an initial member. The Raft node waits for those itself.
    fn is_listed(&self, caller: Identity, address: &str) -> bool {
        self.registry.running().iter().any(|group| {
            let status = group.shared.status.borrow();
            let member = status.membership.members().get(&caller.peer.node);
            member.is_some_and(|it| caller.cluster == self.me.cluster || it.address == address)
        })
    }

    /// Prolongs the wait of a sole voter that is still giving later members time to call.
    ///
    /// Such a call would show that its disk is an old copy. We can't let this caller in to find
    /// out, and we can't rule it out either. Once the voter has been elected, only
    /// [`GrowthEvidence`] counts, so that a certificate alone can't stop a running group.
    fn hold_sole_voters(&self, node: NodeId, address: &str, refusal: &Refusal) {
        let (registry, me) = (&self.registry, self.me.peer.node);
        // A host that knows other nodes hears of later ones through its catalog.
        if registry.is_host && registry.knowledge.catalog.lock().nodes().any(|(it, _)| it != me) {
            return;
        }
        for group in registry.running() {
            let is_held = {
                let status = group.shared.status.borrow();
                waits_alone(&status) && !status.membership.members().contains_key(&node)
            };
            if is_held {
                group.inputs.push(Input::RefusedCall(format!(
                    "waiting to lead alone: the unknown node {node} at {address} is calling, so \
                     this disk may be an old copy; stop that node if it was removed, or let it in: \
                     {}",
                    refusal.sentence
                )));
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
