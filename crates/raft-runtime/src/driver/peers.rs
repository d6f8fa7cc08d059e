//! Passes the addresses of the members to the transport.

use std::collections::BTreeMap;

use raft_core::{Member, NodeId};
use raft_net::{PeerAddress, PeerList, Transport};

/// Sets the peer list of the transport. If no member has an address, the transport keeps the list
/// that the application set.
pub(crate) fn set_peer_list(transport: &dyn Transport, members: &BTreeMap<NodeId, Member>) {
    if members.values().all(|member| member.address.is_empty()) {
        return;
    }
    let peer_list: PeerList = members
        .iter()
        .map(|(node, member)| {
            let address = String::from_utf8_lossy(&member.address).into_owned();
            (*node, PeerAddress { address, incarnation: member.incarnation })
        })
        .collect();
    transport.set_roster(peer_list);
}
