//! What `raftd` contributes to the runtime's start procedure.
//!
//! [`Starter`](raft_runtime::internal::Starter) runs the procedure for an empty or restored member.
//! This module decides nothing. It probes the peers, translates the flags and the responses into
//! the inputs of the decision (`start/inputs.rs`), asks a cluster to add the member, and words the
//! obstacles for the operator (`start/messages.rs`).
//!
//! `raftd` computes the cluster ID and the member ID from its flags. Those IDs can be wrong for a
//! member that has lost its disk, for example because the cluster has been restored since the flags
//! were written. Nodes with different cluster IDs don't exchange reports, so the library's identity
//! checks alone wouldn't find the existing cluster.
//!
//! An empty member therefore calls [`identify`] to get IDs for its Raft node. Once the node is
//! running, [`watch`] probes the peers twice per election timeout. If a peer turns out to have data
//! under another cluster ID, `watch` returns, and the caller starts a new node.
//!
//! We rejected waiting to start the Raft node until the IDs are known. A waiting member couldn't
//! respond to probes or report health conditions, and the initial members would need a second
//! protocol to agree on a bootstrap.

mod inputs;
mod messages;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::time::Duration;

use raft_host::start::{
    CallerData, Ids, NO_CLUSTER, Obstacle, Response, RestoreIfEmpty, Settings, StartDecision,
    StartStep,
};
use raft_runtime::internal::{Contents, Outcome, Surroundings};
use raft_runtime::{EntryId, NodeId, Raft, Trouble};

use super::discovery::{has_new_records, look_up};
use super::join::{Found, JoinError, MemberIdentity, agreed, must_be_free};
use super::remembered;
use super::self_join::{ask_for_id, log_refusals};
use super::survey::{Process, survey};
use crate::config::{ClusterState, Config};
use crate::member::LocalMember;
use crate::member::marker::{HOLDERS, JOINED, Marker, RESTORED_FROM};

/// Works on an automatic restore, as [`Surroundings::restore`] does.
pub(crate) type Restorer<'a> = &'a mut (dyn FnMut() -> ControlFlow<(), Option<String>> + Send);

/// How long a member waits for its own peer URL to work.
pub(crate) fn own_address_timeout(config: &Config) -> Duration {
    inputs::settings(config).own_address_timeout()
}

/// Returns the IDs under which an empty member starts its node.
pub(crate) async fn identify(
    config: &Config,
    process: &Process,
    disk: Option<MemberIdentity>,
) -> Result<MemberIdentity, JoinError> {
    let is_existing = config.initial_cluster_state == ClusterState::Existing;
    if is_existing && disk.is_none_or(|disk| disk.cluster == NO_CLUSTER) {
        return MemberIdentity::learned(config).await;
    }
    let mut peers = Peers::new(config, process);
    peers.remember_listed();
    Ok(process.starter.identify(&mut peers, disk.map(Ids::from)).await?.into())
}

/// Runs the start procedure of a member whose node is running. Without a `restorer`, the member
/// never restores.
pub(crate) async fn watch<'a>(
    member: &'a LocalMember,
    identity: MemberIdentity,
    restorer: Option<Restorer<'a>>,
) -> Result<Outcome, JoinError> {
    let mut peers = Peers::new(&member.config, &member.process);
    peers.restore = peers.restore.filter(|_| restorer.is_some());
    peers.restorer = restorer;
    // The transport reports only the callers that it refuses. After a member has joined, it
    // therefore relies on the addresses that it saved.
    for address in peers.joined.text().lines().filter(|_| member.is_empty()) {
        member.process.starter.handle_call(address.to_owned(), CallerData::Unknown);
    }
    member.process.starter.run(&member.raft, identity.into(), &mut peers).await
}

impl LocalMember {
    /// Whether the data comes from `--restore-if-empty`, and has had no leader since.
    pub(crate) fn is_provisional(&self) -> bool {
        self.raft.metrics().status().membership.id() == EntryId::ZERO
            && self.config.data_dir.join(RESTORED_FROM).exists()
    }
}

/// How long an empty or restored member gives the members of an existing cluster to call.
pub(crate) fn time_for_calls(config: &Config) -> Duration {
    inputs::settings(config).time_for_calls
}

/// The peers of a starting member, as its flags and its probes show them.
struct Peers<'a> {
    config: &'a Config,
    process: &'a Process,
    joined: Marker,
    /// The peers that had data in the last round, whose identities a request to join needs.
    with_data: Found,
    /// Why the other addresses didn't respond in that round.
    errors: Vec<String>,
    /// The reasons for not joining that were logged last, so that they aren't repeated.
    logged: Vec<String>,
    restore: Option<RestoreIfEmpty>,
    restorer: Option<Restorer<'a>>,
}

impl<'a> Peers<'a> {
    fn new(config: &'a Config, process: &'a Process) -> Self {
        let joined = Marker::read(&config.data_dir, JOINED);
        let (with_data, errors, logged) = Default::default();
        let restore = config.restores_if_empty.then(|| {
            let saved = remembered::read(&config.data_dir, HOLDERS).unwrap_or_default();
            let holders = saved.lines().filter_map(|id| NodeId::new(id.parse().ok()?));
            RestoreIfEmpty { holders: holders.collect() }
        });
        Self { config, process, joined, with_data, errors, logged, restore, restorer: None }
    }

    /// Records the later members that have shown their data to the node, also for the next process.
    /// A restore asks the initial members anyway.
    fn remember_holders(&mut self, troubles: &[Trouble]) {
        use Trouble::{MajorityEmpty, NotAdmitted};
        let Some(RestoreIfEmpty { holders }) = &mut self.restore else { return };
        for trouble in troubles {
            let (NotAdmitted { holder: id } | MajorityEmpty { survivor: id, .. }) = trouble else {
                continue;
            };
            if is_later(self.config, *id) && holders.insert(*id) {
                let ids: Vec<String> = holders.iter().map(|id| id.get().to_string()).collect();
                // The list in memory holds for this process anyway.
                _ = remembered::write(&self.config.data_dir, HOLDERS, &ids.join("\n"));
            }
        }
    }

    /// A member whose DNS record disappears may still have data, so its address is kept.
    fn remember_listed(&self) {
        if self.config.discovery.is_some() {
            for address in self.settings().listed {
                self.process.starter.handle_call(address, CallerData::Unknown);
            }
        }
    }
}

impl Surroundings for Peers<'_> {
    type Error = JoinError;

    fn settings(&self) -> Settings<String> {
        Settings { restore: self.restore.clone(), ..inputs::settings(self.config) }
    }

    fn describe(&self, obstacle: &Obstacle<String>, contents: Contents) -> String {
        if contents == Contents::Restored {
            messages::for_restored(self.config, obstacle)
        } else {
            messages::for_empty(self.config, obstacle)
        }
    }

    async fn probe(
        &mut self,
        addresses: BTreeSet<String>,
        own: NodeId,
    ) -> BTreeMap<String, Response<String>> {
        // A restored member claims to be empty as well. Otherwise the other restored members would
        // wait for its advertised address, which may be wrong after a restore.
        let (peers, errors) = survey(self.config, addresses, false).await;
        let responses = (peers.iter())
            .map(|(address, peer)| (address.clone(), inputs::response(peer, self.process, own)))
            .collect();
        self.with_data = (peers.into_iter())
            .filter(|(_, peer)| peer.may_have_data())
            .map(|(address, peer)| (address, peer.identity))
            .collect();
        self.errors = errors;
        responses
    }

    /// Records on disk that the cluster exists and where it is, for the next process.
    async fn refresh(&mut self, raft: &Raft) -> bool {
        self.remember_holders(&raft.troubles());
        let is_proof = |trouble: &Trouble| proves_cluster(self.config, trouble);
        if !self.joined.is_set() && raft.troubles().iter().any(is_proof) {
            self.joined.set(true).await;
        }
        self.joined.set_text(&self.process.starter.suspects().join("\n"));
        self.remember_listed();
        has_new_records(self.config, look_up).await
    }

    /// Asks to be added if the decision says so, and logs why the member hasn't joined.
    async fn follow_up(
        &mut self,
        decision: &mut StartDecision<String>,
        disk: Option<Ids>,
    ) -> Result<(), JoinError> {
        let mut reasons = Vec::new();
        match decision.step {
            StartStep::Ask(cluster) => {
                self.with_data.retain(|_, peer| peer.cluster == cluster);
                match ask_for_id(self.config, &self.with_data).await {
                    Ok(id) => {
                        must_be_free(id, &self.with_data)?;
                        let node = NodeId::new(id.get()).expect("an ID of zero is a refusal");
                        decision.handle_added(disk, node);
                    }
                    Err(refusals) => reasons = refusals,
                }
            }
            StartStep::Refuse => {
                reasons.extend(agreed(&self.with_data).err().map(|error| error.to_string()));
            }
            // Silent peers are normal, except for a member that's still looking for its cluster.
            StartStep::Wait if decision.ids.cluster == NO_CLUSTER => {
                reasons.append(&mut self.errors);
            }
            StartStep::Bootstrap
            | StartStep::Restore
            | StartStep::Wait
            | StartStep::WaitForAddress => {}
        }
        log_refusals(reasons, &mut self.logged);
        Ok(())
    }

    fn restore(&mut self) -> ControlFlow<(), Option<String>> {
        self.restorer.as_mut().map_or(ControlFlow::Continue(None), |restorer| restorer())
    }
}

/// Whether a health condition shows that the cluster has worked. Data on an initial member doesn't
/// show that, because it may be left over from a bootstrap that never finished.
fn proves_cluster(config: &Config, trouble: &Trouble) -> bool {
    matches!(trouble, Trouble::MajorityEmpty { .. })
        || matches!(trouble, Trouble::NotAdmitted { holder } if is_later(config, *holder))
}

fn is_later(config: &Config, node: NodeId) -> bool {
    config.initial_member_ids().values().all(|id| id.get() != node.get())
}

#[cfg(test)]
mod tests;
