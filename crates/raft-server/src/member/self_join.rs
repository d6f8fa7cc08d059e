//! With `--initial-cluster-state=auto`, a member asks the cluster to add it, over the peer port.
//!
//! * It proves that it belongs by `--join-secret` if the cluster has one, and otherwise by the peer
//!   certificate with which it has connected.
//! * It is refused if it was removed. The announcement of a member outlasts its removal, and the
//!   cluster removes no member by itself, so the replicated state knows all who were sent away.
//!   `raftctl member retire` deletes the announcement.

use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use raft_api::etcdserverpb as pb;
use raft_api::prost::{self, Message};
use raft_api::tonic::Status;
use raft_runtime::{
    Change, ChangeRequest, ClusterId, Identity, Membership, NodeId, Promotion, Protection, Tls,
    Trouble, Trust, request_as_guest,
};
use tokio::time::sleep;

use super::join::{other_addresses, probe_all};
use super::state_machine::announcement;
use super::{Member, transport};
use crate::config::ids::MemberId;
use crate::config::{ClusterState, Config, Url};
use crate::store::proposer::{partly_applied, write_refused};

/// The time between two requests of a member.
pub(super) const ASK_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Message)]
#[prost(prost_path = "prost")]
struct Request {
    /// The id, the name and the peer URLs of the new member.
    #[prost(message, required, tag = "1")]
    member: pb::Member,
    /// The id that its flags give, which shows whether it has the token of the cluster.
    #[prost(uint64, tag = "2")]
    flags_id: u64,
    #[prost(bytes = "vec", tag = "3")]
    proof: Vec<u8>,
}

#[derive(Message)]
#[prost(prost_path = "prost")]
struct Answer {
    /// The id that the member has in the cluster; zero if it was not added.
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(string, tag = "2")]
    refusal: String,
}

/// What a proof signs. A replay can only ask for the same member in the same cluster.
fn signed(cluster: ClusterId, member: &pb::Member) -> Vec<u8> {
    [&b"raftd join"[..], &cluster.get().to_le_bytes(), &member.encode_to_vec()].concat()
}

/// Asks the members at these addresses in turn. Returns the id of this member and its cluster, or
/// the reasons why it is none.
pub(super) async fn ask(
    config: &Config,
    id: MemberId,
    members: impl IntoIterator<Item = (String, Identity)>,
) -> Result<(MemberId, ClusterId), Vec<String>> {
    let peer_urls = config.initial_advertise_peer_urls.iter().map(Url::to_string).collect();
    let member =
        pb::Member { id: id.get(), name: config.name.clone(), peer_urls, ..pb::Member::default() };
    let mut reasons = Vec::new();
    for (address, node) in members {
        let proof = config.join_secret.as_ref().map(|it| it.sign(&signed(node.cluster, &member)));
        let (flags_id, proof) = (config.member_id().get(), proof.unwrap_or_default());
        let request = Request { member: member.clone(), flags_id, proof }.encode_to_vec();
        let limit = 2 * config.operation_timeout();
        let answer = request_as_guest(&address, &config.ports.peers, node, &request, limit).await;
        reasons.push(match answer.and_then(|answer| Ok(Answer::decode(answer)?)) {
            Ok(Answer { id: id @ 1.., .. }) => return Ok((id.into(), node.cluster)),
            Ok(answer) => answer.refusal,
            Err(error) => format!("{address} does not answer, or has version 0.1: {error}"),
        });
    }
    reasons.sort();
    reasons.dedup();
    Err(reasons)
}

/// Asks to be added until this process is a member under a leader: it may have been retired, or its
/// cluster restored or recovered without it. One that is removed after that stays out.
pub(crate) async fn ask_until_led(member: Arc<Member>) {
    let (config, mut logged) = (&member.config, Vec::new());
    if config.initial_cluster_state != ClusterState::Auto {
        return;
    }
    loop {
        sleep(ASK_INTERVAL).await;
        let (membership, troubles) = (member.raft.membership().await, member.raft.troubles());
        let seems_out = |it: &Trouble| matches!(it, Trouble::Removed | Trouble::NotAdmitted { .. });
        let is_listed = membership.members().contains_key(&member.raft.id());
        if is_listed && member.raft.leader().is_some() {
            return;
        }
        if is_listed && troubles.is_empty() || !troubles.iter().all(seems_out) {
            continue;
        }
        let mut addresses = other_addresses(config);
        let known = membership.members().iter().filter(|(node, _)| **node != member.raft.id());
        let known = known.map(|(_, known)| String::from_utf8_lossy(&known.address).into_owned());
        addresses.extend(known.map(|address| (String::new(), address)));
        let (mut found, _) = probe_all(&addresses, &config.ports.peers, Duration::MAX).await;
        found.retain(|_, node| node.cluster == member.raft_cluster);
        if let Err(reasons) = ask(config, member.id().into(), found).await {
            log_refusals(reasons, &mut logged);
        }
    }
}

/// Logs why this member is not added, unless that is the same as the last time.
pub(super) fn log_refusals(reasons: Vec<String>, logged: &mut Vec<String>) {
    if !reasons.is_empty() && reasons != *logged {
        tracing::warn!("this member cannot join the cluster yet: {}", reasons.join("; "));
        *logged = reasons;
    }
}

/// The member that answers requests. The transport needs its handler before the member exists.
pub(crate) type Doorkeeper = Arc<OnceLock<Weak<Member>>>;

/// Answers the request of a new member.
pub(super) async fn answer(doorkeeper: Doorkeeper, request: Bytes) -> Bytes {
    let id = match (doorkeeper.get().and_then(Weak::upgrade), Request::decode(request)) {
        (Some(member), Ok(request)) => member.admit(&request).await,
        (None, _) => Err("a member is starting or stopping".to_owned()),
        (_, Err(error)) => Err(format!("the request is malformed: {error}")),
    };
    let answer =
        Answer { id: id.clone().unwrap_or_default(), refusal: id.err().unwrap_or_default() };
    answer.encode_to_vec().into()
}

impl Member {
    /// Adds a member, unless it is one. Returns its id.
    async fn admit(&self, request: &Request) -> Result<u64, String> {
        let new = &request.member;
        let urls: Result<Vec<Url>, _> = new.peer_urls.iter().map(|url| Url::parse(url)).collect();
        let urls = urls?;
        let (Some(first), Some(node)) = (urls.first(), NodeId::new(new.id)) else {
            return Err("the request has no id or no peer URL".to_owned());
        };
        if MemberId::of(&urls, &self.config.initial_cluster_token).get() != request.flags_id {
            return Err("the cluster has another --initial-cluster-token".to_owned());
        }
        // A member that has lost its disk gets its id without a quorum, so that it can start and
        // the others see that it is empty.
        if let Some(id) = Self::listed_id(&self.raft.membership().await, new) {
            return Ok(id);
        }
        let proof = self.check_proof(request)?;
        let failed =
            |error: &dyn std::fmt::Display| format!("the cluster cannot add it now: {error}");
        self.log.linearizable().await.map_err(|status| failed(&status.message()))?;
        let membership = self.raft.membership().await;
        if let Some(id) = Self::listed_id(&membership, new) {
            return Ok(id);
        }
        let (name, peer_urls) = (&new.name, new.peer_urls.join(","));
        if !self.former_members(&membership, new).is_empty() {
            self.decisions.record(format!("not adding {name} at {peer_urls}: it was removed"));
            return Err(format!(
                "it was removed from the cluster; to bring it back, run raftctl member add {name} \
                 --peer-urls={peer_urls}"
            ));
        }
        let (address, promotion) = (first.authority().into(), Promotion::Automatic);
        // The change fails if the member was added and removed since the check above.
        let add = ChangeRequest::new([Change::AddLearner { node, address, promotion }]);
        self.raft
            .reconfigure(add.with_expected(membership.id()))
            .await
            .map_err(|it| failed(&it))?;
        self.decisions
            .record(format!("added {name} at {peer_urls} as a learner: it asked with {proof}"));
        // The member announces itself as well, so a failure only delays its name.
        _ = self.raft.propose(announcement(&pb::Member { is_learner: false, ..new.clone() })).await;
        Ok(new.id)
    }

    /// Checks that a new member belongs, and returns how it has shown that.
    fn check_proof(&self, request: &Request) -> Result<&'static str, String> {
        let config = &self.config;
        let is_verified =
            matches!(config.ports.peers, Protection::Tls(Tls { trust: Trust::SignedBy(_), .. }));
        let message = signed(self.raft_cluster, &request.member);
        let refusal = match &config.join_secret {
            _ if config.initial_cluster_state != ClusterState::Auto => {
                "the cluster does not run with --initial-cluster-state=auto"
            }
            Some(secret) if secret.has_signed(&message, &request.proof) => {
                return Ok("the join secret");
            }
            Some(_) => "it lacks the --join-secret of the cluster",
            None if is_verified => return Ok("a peer certificate"),
            None => "the cluster has neither --join-secret nor --peer-trusted-ca-file",
        };
        let pb::Member { name, peer_urls, .. } = &request.member;
        let command = format!("raftctl member add {name} --peer-urls={}", peer_urls.join(","));
        Err(format!("{refusal}; correct that, or run {command}"))
    }

    /// The id of the member that has this id or one of these peer URLs.
    fn listed_id(membership: &Membership, new: &pb::Member) -> Option<u64> {
        let urls: Vec<Url> = new.peer_urls.iter().filter_map(|url| Url::parse(url).ok()).collect();
        let addresses = transport::addresses(&urls);
        let mut members = membership.members().iter();
        let (node, _) = members.find(|(node, member)| {
            node.get() == new.id || addresses.iter().any(|address| member.address == *address)
        })?;
        Some(node.get())
    }

    /// The ids of the removed members that had this id or one of these peer URLs.
    fn former_members(&self, membership: &Membership, new: &pb::Member) -> Vec<u64> {
        self.announced.ids_where(|old| {
            let is_same =
                old.id == new.id || old.peer_urls.iter().any(|url| new.peer_urls.contains(url));
            is_same
                && !old.is_learner
                && membership.members().keys().all(|node| node.get() != old.id)
        })
    }

    /// Forgets that a member was removed, so that it may join again by itself.
    pub(crate) async fn forget(&self, id: u64) -> Result<(), Status> {
        self.log.linearizable().await.map_err(partly_applied)?;
        let removed = self.announced.get(id).unwrap_or_default();
        for id in self.former_members(&self.raft.membership().await, &removed) {
            let clearing = pb::Member { id, is_learner: true, ..pb::Member::default() };
            let cleared = self.raft.propose(announcement(&clearing)).await;
            cleared.map_err(|error| partly_applied(write_refused(&error)))?;
        }
        Ok(())
    }
}
