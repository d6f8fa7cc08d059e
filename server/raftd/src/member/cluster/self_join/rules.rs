//! Who may join a cluster, and under which id.

use raft_api::etcdserverpb as pb;
use raft_runtime::cluster::Membership;
use raft_runtime::network::Trust;
use raft_runtime::{ClusterId, NodeId};

use super::{Answer, Request, signed};
use crate::config::ids::{DEFAULT_TOKEN, MemberId};
use crate::config::{ClusterState, Config, Url};
use crate::member::cluster::join::{add_command, ids_at};
use crate::member::cluster::transport;
use crate::member::state_machine::Announced;

/// What the member that is asked knows.
pub(crate) struct Rules<'a> {
    pub(super) config: &'a Config,
    pub(super) own_id: u64,
    pub(super) raft_cluster: ClusterId,
    pub(super) membership: Membership,
    pub(super) announced: &'a Announced,
}

impl Rules<'_> {
    /// Whether the token of the asking member fits this cluster. `member add` prints no token, so
    /// the lack of one, on either side, says nothing against a member that the cluster lists.
    pub(super) fn has_token(&self, request: &Request, urls: &[Url]) -> bool {
        let (config, token) = (self.config, &self.config.initial_cluster_token);
        // Version 0.4 sends no `flags_id` in a lookup.
        let flags_id = if request.is_lookup { request.member.id } else { request.flags_id };
        let has = |token: &str| MemberId::of(urls, token).get() == flags_id;
        let may_have_joined = config.initial_cluster_state == ClusterState::Existing
            || config.member_id().get() != self.own_id;
        let is_missing = has(DEFAULT_TOKEN) || token == DEFAULT_TOKEN && may_have_joined;
        has(token)
            || self.membership.members().keys().any(|node| node.get() == flags_id)
            || is_missing && self.listed(&request.member).is_some()
    }

    /// Checks that a new member belongs, and returns how it has shown that. A certificate that
    /// `has_other_issuer` than this member's may come from a client CA that the peer CA has signed.
    pub(super) fn check_proof(
        &self,
        request: &Request,
        has_other_issuer: bool,
    ) -> Result<&'static str, String> {
        let config = self.config;
        let message = signed(self.raft_cluster, &request.member);
        let refusal = match &config.join_secret {
            _ if config.initial_cluster_state != ClusterState::Auto => {
                "the cluster is not running with --initial-cluster-state=auto"
            }
            Some(secret) if secret.has_signed(&message, &request.proof) => {
                return Ok("the join secret");
            }
            Some(_) => "the new member's --join-secret is missing or wrong",
            None if has_other_issuer => {
                "another CA issued the new member's certificate, and the cluster has no \
                 --join-secret"
            }
            None if verifies_peers(config) => match config.ports.takes_clients_for_peers() {
                Ok(false) => return Ok("a peer certificate"),
                Ok(true) => "clients and peers share a CA, and the cluster has no --join-secret",
                Err(_) => "the contacted member cannot read its CA files",
            },
            None => "the cluster has neither --join-secret nor --peer-trusted-ca-file",
        };
        let pb::Member { name, peer_urls, .. } = &request.member;
        Err(format!("{refusal}; fix that, or run {}", add_command(name, peer_urls)))
    }

    /// The id that a member has, or else the one that `member add` would give it.
    pub(super) fn answer_lookup(&self, new: &pb::Member, urls: &[Url]) -> Result<Answer, String> {
        if self.membership.members().is_empty() {
            return Err(
                "the contacted member does not know the cluster's membership yet".to_owned()
            );
        }
        let listed = self.listed(new).filter(|listed| !listed.is_taken);
        let is_guess = listed.is_none();
        let others = self.membership.members().keys().map(|node| node.get());
        let is_other =
            |id: &u64| self.announced.get(*id).is_some_and(|known| known.name != new.name);
        let id = listed.map(|listed| listed.id).or_else(|| self.free_id(urls));
        Ok(Answer {
            id: id.ok_or("every member ID derived from this peer URL is already in use")?,
            is_guess,
            others: others.filter(is_other).collect(),
            ..Answer::default()
        })
    }

    /// The first id for these peer URLs that no member has.
    pub(crate) fn free_id(&self, urls: &[Url]) -> Option<u64> {
        let mut ids = ids_at(urls, &self.config.initial_cluster_token).map(MemberId::get);
        ids.find(|id| self.membership.members().keys().all(|node| node.get() != *id))
    }

    /// The id of the member that has one of these peer URLs, or else this id.
    pub(super) fn listed(&self, new: &pb::Member) -> Option<Answer> {
        let urls: Vec<Url> = new.peer_urls.iter().filter_map(|url| Url::parse(url).ok()).collect();
        let addresses = transport::addresses(&urls);
        let mut members = self.membership.members().iter();
        if let Some((node, _)) = members.find(|(_, it)| {
            addresses.iter().any(|own| it.address.eq_ignore_ascii_case(own.as_bytes()))
        }) {
            return Some(Answer { id: node.get(), ..Answer::default() });
        }
        self.membership.members().get(&NodeId::new(new.id)?)?;
        // Under the same name it is the member itself, whose flags do not have its new URLs.
        let is_taken = self.announced.get(new.id).is_some_and(|known| known.name != new.name);
        Some(Answer { id: new.id, is_taken, ..Answer::default() })
    }

    /// The ID of the member that has the name, a peer URL, and the token of `asking`, whose ID is
    /// the one from its flags. A missing token doesn't do, because the result can stop a cluster.
    pub(super) fn same_member(&self, asking: &pb::Member) -> Option<u64> {
        let id = self.listed(asking)?.id;
        let urls: Vec<_> = asking.peer_urls.iter().filter_map(|url| Url::parse(url).ok()).collect();
        let with_our_token = MemberId::of(&urls, &self.config.initial_cluster_token).get();
        let has_name = self.announced.get(id)?.name == asking.name;
        (has_name && [id, with_our_token].contains(&asking.id)).then_some(id)
    }

    /// The ids of the removed members that had this id or one of these peer URLs.
    pub(super) fn former_members(&self, new: &pb::Member) -> Vec<u64> {
        self.announced.ids_where(|old| {
            let is_same =
                old.id == new.id || old.peer_urls.iter().any(|url| new.peer_urls.contains(url));
            is_same
                && !old.is_learner
                && self.membership.members().keys().all(|node| node.get() != old.id)
        })
    }
}

/// Whether a member with the same settings as this one can prove that it belongs.
pub(crate) fn admits_members(config: &Config) -> bool {
    config.join_secret.is_some()
        || verifies_peers(config) && matches!(config.ports.takes_clients_for_peers(), Ok(false))
}

fn verifies_peers(config: &Config) -> bool {
    !config.ports.peers.allows_plaintext()
        && config.ports.peers.tls().is_some_and(|tls| tls.trust != Trust::Anybody)
}
