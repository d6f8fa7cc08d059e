//! Calls the addresses of `--initial-cluster` at which the membership has no member.
//!
//! An empty process there, such as that of a retired member, learns that its cluster exists. One
//! with other data is a trouble for a member that runs alone.

use std::sync::Arc;

use raft_runtime::{NodeId, Trouble};
use tokio::time::sleep;

use super::join::other_addresses;
use super::survey::survey;
use super::{Member, transport};

pub(crate) async fn call_outsiders(member: Arc<Member>) {
    let (config, ids) = (&member.config, member.config.initial_member_ids());
    loop {
        sleep(config.election_timeout).await;
        let membership = member.raft.metrics().status().membership;
        let is_alone = membership.members().len() == 1;
        let mut outsiders = other_addresses(config);
        outsiders.retain(|_| !member.is_empty() && (is_alone || config.healing.is_some()));
        for (node, known) in membership.members() {
            let announced = transport::announced_addresses(&member.announced, *node);
            outsiders
                .retain(|(_, address)| known.address != *address && !announced.contains(address));
        }
        let addresses: Vec<String> = outsiders.iter().map(|(_, address)| address.clone()).collect();
        let (mut peers, _) = survey(config, addresses, true).await;
        // Members that began with the default flags all have the same ids.
        peers.retain(|_, peer| {
            let is_other = peer.identity.cluster != member.raft_cluster
                || peer.identity.peer.node == member.raft.id() && !peer.is(&member.process);
            is_alone && is_other && peer.answer.is_some() && peer.may_have_data()
        });
        let others = outsiders.iter().filter(|(_, address)| peers.contains_key(address));
        let others = others.filter_map(|(name, _)| NodeId::new(ids.get(name)?.get()));
        member.raft.report_troubles(others.map(|peer| Trouble::OtherCluster { peer }).collect());
    }
}
