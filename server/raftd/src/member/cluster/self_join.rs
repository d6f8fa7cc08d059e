//! With `--initial-cluster-state=auto`, a member asks the cluster to add it, over the peer port.
//!
//! * It proves that it belongs by `--join-secret` if the cluster has one, and otherwise by the peer
//!   certificate with which it has connected, unless clients have such certificates too.
//! * A *stranger* is a caller whose certificate is valid for no host that this member knows. It may
//!   be any application with a certificate from the peer CA, so it can only ask about a member at
//!   one of its own hosts.
//! * It is refused if it was removed. The announcement of a member outlasts its removal, so the
//!   replicated state knows all who were sent away. Retiring a member, with `raftctl member retire`
//!   or through `--cluster-size-file`, marks the announcement so that the member may return.
//! * Only that refusal is final. After any other, such as a wrong secret or a cluster without a
//!   quorum, the member keeps its data and asks again.

mod rules;
#[cfg(test)]
mod tests;

use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use raft_api::etcdserverpb as pb;
use raft_api::prost::{self, Message};
use raft_api::tonic::Status;
use raft_host::start::CallerData;
use raft_net::request_as_guest;
use raft_process::backups::driver::PeerReport;
use raft_runtime::cluster::Membership;
use raft_runtime::network::CallerCertificate;
use raft_runtime::port::Identity;
use raft_runtime::{
    Change, ChangeRequest, ClusterId, Consistency, EntryId, NodeId, Promotion, Trouble,
};
use tokio::time::{Instant, sleep, timeout};

use self::rules::Rules;
pub(super) use self::rules::admits_members;
use super::join::{Found, add_command, ids_at, must_be_free, other_addresses, probe_all};
use super::moves::{Finding, Report};
use super::other_clusters::Claim;
use super::transport::member_addresses;
use crate::config::ids::MemberId;
use crate::config::{ClusterState, Config, Url};
use crate::member::LocalMember;
use crate::member::cluster_flag::ClusterFlag;
use crate::member::state_machine::announcement;
use crate::member::values::peers;
use crate::store::proposer::{partly_applied, write_refused};

/// The time between two requests of a member.
const ASK_INTERVAL: Duration = Duration::from_secs(1);

/// The number of election timeouts after which a member repeats why it isn't being added.
const REMINDER_TIMEOUTS: u32 = 20;

/// A running member looks an id up in a round trip or two, and a founding waits no longer for it.
const LOOKUP_TIME_MAX: Duration = Duration::from_secs(2);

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
    /// Whether the member asks only for the id that it has.
    #[prost(bool, tag = "4")]
    is_lookup: bool,
    /// In a lookup: whether the asking member has data, so that an empty one has to ask it.
    #[prost(bool, tag = "5")]
    has_data: bool,
    /// Where a member that may have moved can be found.
    #[prost(message, optional, tag = "6")]
    moved: Option<Report>,
    /// Whether a member of another cluster asks for a [`Claim`]. Versions before 0.5 see a lookup.
    #[prost(bool, tag = "7")]
    wants_claim: bool,
}

#[derive(Message)]
#[prost(prost_path = "prost")]
#[expect(clippy::struct_excessive_bools, reason = "each is a field on the wire")]
pub(crate) struct Answer {
    /// The id that the member has in the cluster; zero if it was not added.
    #[prost(uint64, tag = "1")]
    pub(super) id: u64,
    #[prost(string, tag = "2")]
    pub(super) refusal: String,
    /// Whether the id belongs to another member, which has moved away from these peer URLs.
    #[prost(bool, tag = "3")]
    is_taken: bool,
    /// In a lookup: whether no member is listed at these peer URLs, so that the id is a guess.
    #[prost(bool, tag = "4")]
    pub(super) is_guess: bool,
    /// In a lookup: the ids of the members that have run under another name.
    #[prost(uint64, repeated, tag = "5")]
    pub(super) others: Vec<u64>,
    /// Whether the member that answers has no entry.
    #[prost(bool, tag = "6")]
    pub(super) is_empty: bool,
    /// The random number of the process that answers.
    #[prost(uint64, tag = "7")]
    pub(super) process: u64,
    /// Whether the member that answers has a leader.
    #[prost(bool, tag = "8")]
    pub(super) has_leader: bool,
    /// The addresses of its voters.
    #[prost(string, repeated, tag = "9")]
    pub(super) voters: Vec<String>,
    /// Where it has found data, while it is empty or was just restored.
    #[prost(string, repeated, tag = "10")]
    pub(super) found: Vec<String>,
    #[prost(message, optional, tag = "11")]
    pub(crate) backups: Option<PeerReport>,
    /// The response to the report of a move.
    #[prost(message, optional, tag = "12")]
    pub(super) finding: Option<Finding>,
    #[prost(message, optional, tag = "13")]
    pub(super) claim: Option<Claim>,
    /// Whether its data comes from `--restore-if-empty`, and it has had no leader since.
    #[prost(bool, tag = "20")]
    pub(super) is_provisional: bool,
}

/// What a proof signs. A replay can only ask for the same member in the same cluster.
fn signed(cluster: ClusterId, member: &pb::Member) -> Vec<u8> {
    [&b"raftd join"[..], &cluster.get().to_le_bytes(), &member.encode_to_vec()].concat()
}

impl Request {
    /// Another cluster may still list the address of an empty member, which is no reason to wait.
    const fn is_worth_a_survey(&self, has_token: bool) -> bool {
        self.is_lookup && (has_token || !self.has_data)
    }

    /// Checks that a stranger with this certificate may send this request.
    fn check_stranger(&self, certificate: &CallerCertificate) -> Result<(), String> {
        let urls = self.moved.as_ref().map_or(&self.member.peer_urls, |report| &report.peer_urls);
        let fits = |url: &String| {
            Url::parse(url).is_ok_and(|url| certificate.fits_node_at(&url.authority()))
        };
        if !urls.iter().any(fits) {
            return Err(format!(
                "{certificate:?} is not a peer certificate for {}; issue one for that host, or \
                 list the members' names in --peer-cert-allowed-cn",
                urls.join(",")
            ));
        }
        // A claim reveals the lineage ID, with which a caller can stop a sole voter. A process that
        // has a member's place has that member's host too, so it's no stranger.
        if self.wants_claim {
            return Err(format!("{certificate:?} is not valid for the host of any member"));
        }
        // Anyone can learn a member's disk ID with a probe, so that alone can't justify a move.
        match self.moved.as_ref().and_then(|report| NodeId::new(report.id)) {
            Some(node) if !certificate.is_named_like(node) => Err(format!(
                "{certificate:?} has neither the host nor the name of member {0:x}; if that member \
                 has moved, run raftctl member update {0:x} on another member",
                node.get()
            )),
            Some(_) | None => Ok(()),
        }
    }

    fn lookup(config: &Config) -> Self {
        Self { is_lookup: true, ..Self::new(config, config.member_id()) }
    }

    /// The request of this member, without a proof.
    fn new(config: &Config, id: MemberId) -> Self {
        let peer_urls = config.initial_advertise_peer_urls.iter().map(Url::to_string).collect();
        let name = config.name.clone();
        let member = pb::Member { id: id.get(), name, peer_urls, ..pb::Member::default() };
        Self { member, flags_id: config.member_id().get(), ..Self::default() }
    }
}

/// A request for the id of this member, which adds none.
pub(super) fn lookup_request(config: &Config, has_data: bool) -> Vec<u8> {
    Request { has_data, ..Request::lookup(config) }.encode_to_vec()
}

/// Asks a cluster with another ID whether it takes this member for one of its own.
pub(super) fn claim_request(config: &Config) -> Vec<u8> {
    Request { has_data: true, wants_claim: true, ..Request::lookup(config) }.encode_to_vec()
}

/// Asks for the id that this member was added under, or else the one that it would get.
pub(super) async fn look_up(config: &Config, members: &Found) -> Option<Answer> {
    timeout(LOOKUP_TIME_MAX, ask(config, Request::lookup(config), members)).await.ok()?.ok()
}

/// Tells a peer where this member may be found.
pub(super) async fn report_move(
    config: Config,
    address: String,
    peer: Identity,
    report: Report,
) -> Finding {
    let request = Request { has_data: true, moved: Some(report), ..Request::lookup(&config) };
    let (request, limit) = (request.encode_to_vec(), 2 * config.operation_timeout());
    let answer = request_as_guest(&address, &config.ports.peers, peer, &request, limit).await;
    let answer = answer.ok().and_then(|answer| Answer::decode(answer).ok());
    answer.and_then(|answer| answer.finding).unwrap_or_default()
}

/// Asks to be added under the first id that no other member has. Returns the id of this member,
/// or the reasons why it is none.
pub(super) async fn ask_for_id(config: &Config, members: &Found) -> Result<MemberId, Vec<String>> {
    for id in ids_at(&config.initial_advertise_peer_urls, &config.initial_cluster_token) {
        // A member that has moved away from this URL still has its ID, and may respond with it.
        if must_be_free(id, members).is_ok() {
            let answer = ask(config, Request::new(config, id), members).await?;
            if !answer.is_taken {
                return Ok(answer.id.into());
            }
        }
    }
    Err(vec![
        "every member ID derived from this peer URL is already in use; choose another peer URL"
            .to_owned(),
    ])
}

/// Asks these members in turn. Returns the first answer with an id, or the reasons of all.
async fn ask(
    config: &Config,
    mut request: Request,
    members: &Found,
) -> Result<Answer, Vec<String>> {
    let mut reasons = Vec::new();
    for (address, &node) in members {
        if let Some(secret) = config.join_secret.as_ref().filter(|_| !request.is_lookup) {
            request.proof = secret.sign(&signed(node.cluster, &request.member));
        }
        let request = request.encode_to_vec();
        let limit = 2 * config.operation_timeout();
        let answer = request_as_guest(address, &config.ports.peers, node, &request, limit).await;
        reasons.push(match answer.and_then(|answer| Ok(Answer::decode(answer)?)) {
            Ok(answer @ Answer { id: 1.., .. }) => return Ok(answer),
            Ok(answer) => answer.refusal,
            Err(error) => format!("{address} is not responding: {error}"),
        });
    }
    reasons.sort();
    reasons.dedup();
    Err(reasons)
}

/// Asks to be added until this process is a member under a leader: it may have been retired, or its
/// cluster restored or recovered without it. One that is removed after that stays out.
///
/// With `--cluster-size-file`, the leader may retire a running member that is only cut off, so such
/// a member asks again whenever it finds that it's out.
pub(crate) async fn ask_until_led(member: Arc<LocalMember>) {
    let (config, mut logged) = (&member.config, Vec::new());
    if config.initial_cluster_state != ClusterState::Auto {
        return;
    }
    member.raft.keep_running_if_removed(true);
    let mut reminded_at = Instant::now();
    loop {
        sleep(ASK_INTERVAL).await;
        let (membership, troubles) = (member.raft.membership().await, member.raft.troubles());
        let is_listed = membership.members().contains_key(&member.raft.id());
        let is_led = is_listed && member.raft.leader().is_some();
        if is_led && config.cluster_size_file.is_none() && is_listed_now(&member).await {
            return member.raft.keep_running_if_removed(false);
        }
        if !seems_left_out(is_listed, &troubles) {
            continue;
        }
        let mut addresses = other_addresses(config);
        let known = member_addresses(&membership, |node| node != member.raft.id()).into_iter();
        addresses.extend(known.map(|address| (String::new(), address)));
        addresses
            .extend(member.process.starter.callers().into_iter().map(|at| (String::new(), at)));
        let (mut found, _) = probe_all(&addresses, &config.ports.peers, Duration::MAX).await;
        found.retain(|_, node| node.cluster == member.raft_cluster);
        let asked = ask(config, Request::new(config, member.id().into()), &found).await;
        // An ID that belongs to another member is as final as a removal.
        let is_final = match &asked {
            Ok(answer) => answer.is_taken,
            Err(reasons) => reasons.iter().any(|reason| reason.starts_with(REMOVED)),
        };
        member.raft.keep_running_if_removed(!is_final);
        log_refusals(asked.err().unwrap_or_default(), &mut logged);
        if !logged.is_empty() && reminded_at.elapsed() > REMINDER_TIMEOUTS * config.election_timeout
        {
            reminded_at = Instant::now();
            tracing::warn!("this member is still asking to be added: {}", logged.join("; "));
        }
    }
}

/// Whether the current membership has this member. A leader also sends entries to a member that it
/// has just removed, whose own membership is then out of date.
async fn is_listed_now(member: &LocalMember) -> bool {
    let raft = &member.raft;
    raft.barrier(Consistency::Linearizable).await.is_ok()
        && raft.membership().await.members().contains_key(&raft.id())
}

/// Whether a member without a leader may have to be added, and has no trouble that forbids it.
fn seems_left_out(is_listed: bool, troubles: &[Trouble]) -> bool {
    let is_out = |it: &Trouble| matches!(it, Trouble::Removed | Trouble::NotAdmitted { .. });
    (!is_listed || !troubles.is_empty()) && troubles.iter().all(is_out)
}

/// Logs why this member is not added, unless that is the same as the last time.
pub(super) fn log_refusals(reasons: Vec<String>, logged: &mut Vec<String>) {
    if !reasons.is_empty() && reasons != *logged {
        tracing::warn!("this member cannot join the cluster yet: {}", reasons.join("; "));
        *logged = reasons;
    }
}

/// How the refusal of a removed member begins. This text is part of the protocol.
const REMOVED: &str = "it was removed from the cluster";

/// The refusal of a process whose node does not run. It says nothing about its data.
pub(super) const NOT_RUNNING: &str = "a member is starting or stopping";

/// The member that answers requests. The transport needs its handler before the member exists.
pub(crate) type Doorkeeper = Arc<OnceLock<Weak<LocalMember>>>;

/// Answers the request of a new member, or of one with damaged values. `stranger` is the
/// caller's certificate, unless the transport has identified the caller.
pub(super) async fn answer(
    doorkeeper: Doorkeeper,
    request: Bytes,
    stranger: Option<CallerCertificate>,
) -> Bytes {
    let refused = |refusal| Answer { refusal, ..Answer::default() };
    let Some(member) = doorkeeper.get().and_then(Weak::upgrade) else {
        return refused(NOT_RUNNING.to_owned()).encode_to_vec().into();
    };
    let wanted = peers::Request::decode(&*request).ok().filter(|it| !it.pieces.is_empty());
    if let Some(wanted) = wanted.filter(|_| stranger.is_none()) {
        return peers::answer(&member, wanted).await;
    }
    let request = Request::decode(request).map_err(|it| format!("the request is malformed: {it}"));
    if let Some(certificate) = &stranger {
        let checked = request.as_ref().map_err(String::clone);
        if let Err(refusal) = checked.and_then(|request| request.check_stranger(certificate)) {
            // Lookups come all the time, and the caller's next step is refused with a message too.
            if request.is_ok_and(|request| !request.is_lookup || request.moved.is_some()) {
                member.decisions.record(format!("refusing a request on the peer port: {refusal}"));
            }
            // Without a process number, the caller doesn't take this for a different token.
            let is_empty = member.is_empty();
            return Answer { is_empty, ..refused(refusal) }.encode_to_vec().into();
        }
    }
    let answer = match request {
        Ok(Request { moved: Some(report), .. }) if !member.is_empty() => {
            Answer { finding: Some(member.consider_move(&report).await), ..Answer::default() }
        }
        Ok(request) if request.wants_claim => {
            let id = member.join_rules(member.raft.membership().await).same_member(&request.member);
            let claim = if let Some(id) = id { member.claim(id).await } else { None };
            Answer { claim, ..Answer::default() }
        }
        Ok(request) => member.admit(&request, stranger.as_ref()).await.unwrap_or_else(refused),
        Err(refusal) => refused(refusal),
    };
    let (is_empty, process) = (member.is_empty(), member.process.number);
    let membership = member.raft.metrics().status().membership;
    let voters = member_addresses(&membership, |node| membership.voters().contains(&node));
    let has_leader = member.raft.leader().is_some();
    let mut found = member.process.starter.suspects();
    found.retain(|_| membership.id() == EntryId::ZERO);
    let backups = stranger.is_none().then(|| PeerReport::of(&*member));
    let is_provisional = member.is_provisional();
    Answer { is_empty, process, has_leader, voters, found, backups, is_provisional, ..answer }
        .encode_to_vec()
        .into()
}

impl LocalMember {
    pub(super) fn join_rules(&self, membership: Membership) -> Rules<'_> {
        let Self { config, announced, raft_cluster, .. } = self;
        Rules { config, own_id: self.id(), raft_cluster: *raft_cluster, membership, announced }
    }

    /// Adds a member, unless it is one. Returns its id.
    async fn admit(
        &self,
        request: &Request,
        stranger: Option<&CallerCertificate>,
    ) -> Result<Answer, String> {
        let new = &request.member;
        let urls: Result<Vec<Url>, _> = new.peer_urls.iter().map(|url| Url::parse(url)).collect();
        let urls = urls?;
        let (Some(first), Some(node)) = (urls.first(), NodeId::new(new.id)) else {
            return Err("the request is missing a member ID or peer URL".to_owned());
        };
        let rules = self.join_rules(self.raft.membership().await);
        let has_token = rules.has_token(request, &urls);
        if request.is_worth_a_survey(has_token) {
            let data = if request.has_data { CallerData::Present } else { CallerData::Absent };
            self.process.starter.handle_call(first.authority(), data);
        }
        if !has_token {
            return Err("the cluster uses a different --initial-cluster-token".to_owned());
        }
        if request.is_lookup {
            if self.leader() != 0 {
                // The membership may just have changed. Without a quorum, the known one has to do.
                _ = timeout(LOOKUP_TIME_MAX / 4, self.log.linearizable()).await;
            }
            return self.join_rules(self.raft.membership().await).answer_lookup(new, &urls);
        }
        // A member that has lost its disk gets its id without a quorum, so that it can start and
        // the others see that it is empty.
        if let Some(answer) = rules.listed(new) {
            return Ok(answer);
        }
        let (name, peer_urls) = (&new.name, new.peer_urls.join(","));
        let failed = |error: &dyn std::fmt::Display| {
            format!("the cluster cannot add the member right now: {error}")
        };
        self.log.linearizable().await.map_err(|status| failed(&status.message()))?;
        let rules = self.join_rules(self.raft.membership().await);
        if let Some(answer) = rules.listed(new) {
            return Ok(answer);
        }
        if !rules.former_members(new).is_empty() {
            self.decisions.record(format!("not adding {name} at {peer_urls}: it was removed"));
            let command = add_command(name, &new.peer_urls);
            return Err(format!("{REMOVED}; to bring it back, run {command}"));
        }
        let has_other_issuer = stranger.is_some_and(|shown| !shown.has_own_issuer());
        let proof = rules.check_proof(request, has_other_issuer).inspect_err(|cause| {
            self.decisions.record(format!("not adding a member at {first}: {cause}"));
        })?;
        let (address, promotion) = (first.authority().into(), Promotion::Automatic);
        // The change fails if the member was added and removed since the check above.
        let add = ChangeRequest::new([Change::AddLearner { node, address, promotion }]);
        self.raft
            .reconfigure(add.with_expected(rules.membership.id()))
            .await
            .map_err(|it| failed(&it))?;
        self.decisions
            .record(format!("added {name} at {peer_urls} as a learner after it presented {proof}"));
        // A member announces itself when it starts, so a failure only delays its name. One that was
        // retired while it ran doesn't do that again, and keeps its client URLs.
        let client_urls = self.announced.get(new.id).unwrap_or_default().client_urls;
        let added = pb::Member { is_learner: false, client_urls, ..new.clone() };
        _ = self.raft.propose(announcement(&added)).await;
        Ok(Answer { id: new.id, ..Answer::default() })
    }

    /// Forgets earlier removals at a member's peer URLs, which would keep it from joining again.
    pub(crate) async fn forget(&self, id: u64) -> Result<(), Status> {
        self.log.linearizable().await.map_err(partly_applied)?;
        let removed = self.announced.get(id).unwrap_or_default();
        for id in self.join_rules(self.raft.membership().await).former_members(&removed) {
            let cleared = self.raft.propose(announcement(&ClusterFlag::erasing(id))).await;
            cleared.map_err(|error| partly_applied(write_refused(&error)))?;
        }
        Ok(())
    }
}
