//! Translates `raftd`'s flags and wire messages into the inputs of the startup decision.
//!
//! The decision knows nothing about flags or versions. For example, if a peer responds to a probe
//! but not to a lookup, this module presents it as a peer that has data and an unknown token.

use raft_host::start::{Ids, Policy, Response, Settings, Token};
use raft_runtime::NodeId;

use crate::config::{ClusterState, Config};
use crate::member::cluster::join::{MemberIdentity, other_addresses};
use crate::member::cluster::survey::{Peer, Process};
use crate::member::cluster::transport;

const fn policy(config: &Config) -> Policy {
    match config.initial_cluster_state {
        ClusterState::Auto => Policy::Automatic,
        ClusterState::New => Policy::Manual,
        ClusterState::Existing => Policy::JoinOnly,
    }
}

pub(super) fn settings(config: &Config) -> Settings<String> {
    let own_addresses = transport::addresses(&config.initial_advertise_peer_urls);
    let election_timeout_max = 2 * config.election_timeout;
    Settings {
        ids: MemberIdentity::of_flags(config).into(),
        policy: policy(config),
        listed: other_addresses(config).into_iter().map(|(_name, address)| address).collect(),
        own_addresses: own_addresses.into_iter().collect(),
        election_timeout_max,
        time_for_calls: policy(config).time_for_calls(election_timeout_max),
        restore: None,
    }
}

/// Translates a peer's response to a member that runs under the ID `own`.
pub(super) fn response(peer: &Peer, process: &Process, own: NodeId) -> Response<String> {
    let answer = peer.answer.as_ref();
    // A peer that refuses our certificate sends no process number, and hasn't compared tokens.
    let considered = answer.filter(|answer| answer.process != 0);
    let token = match considered {
        None => Token::Unknown,
        Some(answer) if answer.id == 0 => Token::Different,
        Some(_) => Token::Same,
    };
    // A peer that doesn't know this member suggests a free ID. That matters only if `own` is taken,
    // which happens when a member has moved away from this member's URL and kept its ID.
    let with_id = answer.filter(|answer| !answer.is_guess || answer.others.contains(&own.get()));
    Response {
        cluster: peer.identity.cluster,
        node: peer.identity.peer.node,
        is_self: peer.is(process),
        has_data: peer.may_have_data(),
        is_provisional: answer.is_some_and(|answer| answer.is_provisional),
        has_leader: considered.is_some_and(|answer| answer.has_leader),
        token,
        our_id: with_id.and_then(|answer| NodeId::new(answer.id)),
        voters: answer.map(|answer| answer.voters.clone()).unwrap_or_default(),
        suspects: answer.map(|answer| answer.found.clone()).unwrap_or_default(),
    }
}

impl From<MemberIdentity> for Ids {
    fn from(MemberIdentity { member, cluster, is_founder }: MemberIdentity) -> Self {
        let node = NodeId::new(member.get()).expect("an id of a node or a hash is not zero");
        Self { cluster, node, is_founder }
    }
}

impl From<Ids> for MemberIdentity {
    fn from(Ids { cluster, node, is_founder }: Ids) -> Self {
        Self { member: node.get().into(), cluster, is_founder }
    }
}
