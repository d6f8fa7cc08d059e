//! Creates groups on all of their members, without creating any group twice.
//!
//! Creating a group means writing its initial membership to each member's disk. The danger is an ID
//! that is already in use. Applications retry the call or make it at every startup, and a node with
//! an empty disk can't tell whether a group is new. If that node simply went ahead, it could start
//! a second, empty group next to the real one.
//!
//! So the calling node asks before it writes. Suppose that node 1 has lost its disk and then
//! creates groups 7 and 8 on nodes 1, 2, and 3. Group 7 has been running for a year, and 8 is new.
//!
//! 1. Node 1 *probes* the other nodes, which means that it asks them which of the IDs are in use.
//!    Node 2 has log entries for group 7, so node 1 skips that group.
//! 2. Node 1 looks up group 8 in the *catalog*, the set of facts about groups that all nodes share.
//!    The catalog would show if the group had been deleted, or had been given to other members.
//! 3. Node 1 records in the catalog that group 8 belongs to nodes 1, 2, and 3, and tells the other
//!    nodes. It then checks the catalog again, in case a concurrent call chose other members.
//! 4. Node 1 asks the three members to write and start group 8.
//!
//! This file is the caller's side, and `create/serve.rs` is the side of the nodes that are asked.
//! `create/callers.rs` delays the response of a node with an empty disk, and `create/started.rs`
//! records that a creation is over. `create/manual.rs` writes a group on one node without asking,
//! for transports that can't send requests.

mod callers;
mod manual;
mod serve;
mod started;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use raft_core::{GroupId, NodeId, Persist};
use raft_host::planner::{Creation, Fact, GroupFact, OwnDisk, Witnesses};
use raft_storage::Storage;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::error::{OperationError, StartError};
use crate::groups::group_host::GroupHost;
use crate::groups::requests::{Create, Request, decode_groups};
use crate::groups::survey::Introductions;

/// The most groups in one probe, which keeps the request below the transport's size limit.
const PROBED_GROUPS_MAX: usize = 50_000;

/// The most groups that the members write in one step. With larger steps, a fast member would get
/// far ahead, and its groups would keep sending messages to replicas that don't exist yet.
const WRITTEN_GROUPS_MAX: usize = 256;

/// The number of retries before the first warning about unreachable members. The interval between
/// warnings then doubles.
const RETRIES_BEFORE_WARNING: u64 = 4;

impl GroupHost {
    /// Creates groups with the given members and starts them on every member.
    ///
    /// You can call this method on any node. Before it creates a group, it waits without a timeout
    /// until it reaches all of `members` and a majority of the cluster's nodes, so that two sides
    /// of a network partition can't both use the same ID.
    ///
    /// A node that you've removed from each of its groups without [`drain`](Self::drain) still
    /// counts toward that majority while any group has no reachable majority.
    ///
    /// Creating many groups in one call is efficient, because hundreds of groups share one disk
    /// sync. The call returns before the groups have leaders, which they elect about two heartbeat
    /// intervals later. Requests wait for that election. On a node that was started with
    /// [`Builder::start_host`](crate::Builder::start_host), you start the new replicas yourself.
    ///
    /// You can safely retry the call, or make it at every startup. It skips any group that a node
    /// knows to exist or to have been deleted, even if that group has different members. A node
    /// with an empty disk first waits for its [bootstrap
    /// delay](crate::RaftConfig::with_bootstrap_delay), and also asks the nodes that connect to it
    /// in that time. If an ID has been used before but no node that responds has the group, the
    /// call waits for all nodes.
    ///
    /// # Errors
    ///
    /// Returns an [`OperationError`] if a member is invalid or can't write to its disk, or if this
    /// node has stopped. [`OperationError::Conflict`] lists the IDs that were already assigned to
    /// different members, if none of the reachable members has the group.
    /// [`OperationError::Missing`] lists the groups that have run, but have lost every replica.
    pub async fn create_groups<A: Into<Bytes>>(
        &self,
        groups: impl IntoIterator<Item = GroupId>,
        members: impl IntoIterator<Item = (u64, A)>,
    ) -> Result<(), OperationError> {
        let groups = groups.into_iter().collect();
        Creator::new(self, checked_members(members)?, Witnesses::AllMembers).create(groups).await
    }

    /// Creates groups like [`create_groups`](Self::create_groups), but works while some nodes are
    /// down.
    ///
    /// The call needs only a majority of `members`, in addition to a majority of the cluster. The
    /// remaining members get the groups when they come back.
    ///
    /// If this node and the ones that respond all have empty disks, the call still waits for all of
    /// `members`, because a missing member may already have the groups.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`create_groups`](Self::create_groups).
    pub async fn add_groups<A: Into<Bytes>>(
        &self,
        groups: impl IntoIterator<Item = GroupId>,
        members: impl IntoIterator<Item = (u64, A)>,
    ) -> Result<(), OperationError> {
        let groups = groups.into_iter().collect();
        Creator::new(self, checked_members(members)?, Witnesses::MostMembers).create(groups).await
    }
}

/// What a node is asked to do. Either way, it responds with the IDs that are in use there.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// Change nothing.
    Probe,
    /// Write and start the groups that the node doesn't have.
    Write,
}

/// One call to `create_groups` or `add_groups`.
///
/// Its methods pass along `groups`, the list of IDs that may still have to be created. An ID leaves
/// that list for good as soon as any node reports that it's in use.
struct Creator<'a> {
    host: &'a GroupHost,
    /// The initial members of the new groups, with their addresses.
    members: BTreeMap<NodeId, Bytes>,
    /// Identifies `members` in the catalog, so that a retry recognizes its own reservation.
    members_checksum: u32,
    /// The nodes that the application wants to wait for. A probe may need more.
    witnesses: Witnesses,
    /// Keeps the members reachable, although they may not share a group with this node yet.
    nodes: Introductions,
}

impl<'a> Creator<'a> {
    fn new(host: &'a GroupHost, members: BTreeMap<NodeId, Bytes>, witnesses: Witnesses) -> Self {
        assert!(!members.is_empty(), "`checked_members` rejects an empty list");
        let mut nodes = Introductions::new(host);
        for (node, address) in &members {
            nodes.add(*node, address);
        }
        let members_checksum = Creation::founders(members.keys().copied());
        Self { host, members, members_checksum, witnesses, nodes }
    }

    /// Creates the groups whose IDs are free. IDs that belong to other members don't keep the rest
    /// from being created, and are reported at the end.
    async fn create(mut self, groups: BTreeSet<GroupId>) -> Result<(), OperationError> {
        let (mut taken, mut missing) = (Vec::new(), Vec::new());
        for chunk in Vec::from_iter(groups).chunks(PROBED_GROUPS_MAX) {
            let mut groups = chunk.to_vec();
            self.skip_existing(&mut groups).await?;
            taken.extend(self.reserve_ids(&mut groups).await);
            let mut started = self.extract(&mut groups, Creation::Started);
            self.write_on_members(&groups).await?;
            // A concurrent call may have created these groups since the last probe.
            self.skip_existing(&mut started).await?;
            missing.extend(started);
        }
        if !taken.is_empty() {
            return Err(OperationError::Conflict(taken));
        }
        if missing.is_empty() { Ok(()) } else { Err(OperationError::Missing(missing)) }
    }

    /// Removes the IDs that are in use on some node, or whose groups have been deleted.
    async fn skip_existing(&mut self, groups: &mut Vec<GroupId>) -> Result<(), OperationError> {
        // This node comes first, so that repeating the call at startup needs no other node.
        self.ask_once(Phase::Probe, groups, &BTreeSet::from([self.host.id()])).await?;
        let mut retries = 0;
        while !groups.is_empty() {
            let was_empty = self.host.is_empty();
            let mut responses = self.probe_cluster(groups).await?;
            if was_empty {
                // Members with empty disks hear from their callers during a probe, so their
                // catalogs may have grown since the exchange.
                for (node, has_responded) in self.probe_cluster(groups).await? {
                    *responses.entry(node).or_insert(has_responded) &= has_responded;
                }
            }
            let awaited = self.awaited(groups, responses).await;
            if awaited.is_empty() {
                break;
            }
            self.pause(retries, &awaited).await?;
            retries += 1;
        }
        Ok(())
    }

    /// Exchanges catalogs with all nodes and probes them, because a group may have moved away from
    /// its initial members. Removes the IDs that are in use or whose groups have been deleted.
    /// Returns all nodes, including this one, each with whether it responded to both requests.
    async fn probe_cluster(
        &mut self,
        groups: &mut Vec<GroupId>,
    ) -> Result<BTreeMap<NodeId, bool>, OperationError> {
        let mut responses = self.nodes.exchange(&[]).await;
        responses.insert(self.host.id(), true);
        let reached = responses.keys().copied().filter(|node| responses[node]).collect();
        let silent = self.ask_once(Phase::Probe, groups, &reached).await?;
        responses.extend(silent.into_iter().map(|node| (node, false)));
        groups.retain(|id| self.look_up(*id) != Creation::Ended);
        Ok(responses)
    }

    /// Returns the nodes that have to respond before `groups` may be created.
    async fn awaited(
        &self,
        groups: &[GroupId],
        mut responses: BTreeMap<NodeId, bool>,
    ) -> BTreeSet<NodeId> {
        let disk = if self.host.is_empty() { OwnDisk::Empty } else { OwnDisk::HasData };
        let needs = groups.iter().map(|&id| {
            let is_unstarted = self.host.is_not_started(id);
            let disk = if is_unstarted { OwnDisk::HasUnstartedReplica } else { disk };
            self.witnesses.needed_for(self.look_up(id), disk)
        });
        let Some(witnesses) = needs.max() else { return BTreeSet::new() };
        let silent = responses.keys().copied().filter(|node| !responses[node]).collect();
        let mut awaited = witnesses.awaited(&self.members.keys().copied().collect(), &silent);
        // This node is silent while it waits for its callers, whether or not it's a member.
        if responses.remove(&self.host.id()) == Some(false) {
            awaited.insert(self.host.id());
        }
        if awaited.is_empty() {
            // Two majorities overlap, so the call learns of the IDs that other calls have reserved.
            awaited.extend(self.nodes.check_majority(&responses).await.err());
        }
        awaited
    }

    /// Records in the catalog that `groups` belong to our members. Removes the IDs that the catalog
    /// has given to other members, and returns them.
    async fn reserve_ids(&mut self, groups: &mut Vec<GroupId>) -> Vec<GroupId> {
        let mut taken = self.extract(groups, Creation::Taken);
        if !groups.is_empty() {
            let created = GroupFact::Created(self.members_checksum);
            let mut facts = self.nodes.addresses(self.members.keys().copied());
            facts.extend(groups.iter().map(|id| Fact::Group(*id, created.clone())));
            self.host.catalog().learn(facts.clone());
            self.nodes.exchange(&facts).await;
            // Each call announces its IDs before it checks them. So if two concurrent calls for the
            // same ID reach a common node, at least one of them sees the other here.
            taken.extend(self.extract(groups, Creation::Taken));
        }
        // The exchange may also have brought the news that a group was deleted.
        groups.retain(|id| self.look_up(*id) != Creation::Ended);
        taken
    }

    /// Has the members write and start the groups, a few hundred at a time.
    async fn write_on_members(&self, groups: &[GroupId]) -> Result<(), OperationError> {
        let mut silent = BTreeSet::new();
        for chunk in groups.chunks(WRITTEN_GROUPS_MAX) {
            silent = self.write_chunk(chunk.to_vec(), silent).await?;
        }
        Ok(())
    }

    /// Asks the members to write the groups, until enough of them have responded or no groups are
    /// left. Returns the members that haven't responded.
    ///
    /// Members that `were_silent` in an earlier step are asked only if the others aren't enough.
    /// That way, a member that is down doesn't cost a timeout in every step.
    async fn write_chunk(
        &self,
        mut groups: Vec<GroupId>,
        were_silent: BTreeSet<NodeId>,
    ) -> Result<BTreeSet<NodeId>, OperationError> {
        let members: BTreeSet<NodeId> = self.members.keys().copied().collect();
        let mut silent =
            self.ask_once(Phase::Write, &mut groups, &(&members - &were_silent)).await?;
        silent.extend(were_silent);
        let mut retries = 0;
        while !groups.is_empty() && !self.witnesses.awaited(&members, &silent).is_empty() {
            self.pause(retries, &silent).await?;
            retries += 1;
            silent = self.ask_once(Phase::Write, &mut groups, &silent).await?;
        }
        Ok(silent)
    }

    /// Sends one request to each of `nodes`, and removes the IDs that any of them has in use.
    /// Returns the nodes that didn't respond.
    ///
    /// The requests go out in parallel, because a group that starts on one member keeps sending
    /// messages to the other members until it has started there too.
    async fn ask_once(
        &self,
        phase: Phase,
        groups: &mut Vec<GroupId>,
        nodes: &BTreeSet<NodeId>,
    ) -> Result<BTreeSet<NodeId>, OperationError> {
        let mut silent = BTreeSet::new();
        if groups.is_empty() {
            return Ok(silent);
        }
        let time_limit = self.host.inner.settings.operation_timeout;
        let mut requests = JoinSet::new();
        for &node in nodes {
            let host = self.host.clone();
            let request = self.request_for(node, phase, groups);
            requests.spawn(async move { (node, host.ask(node, &request, time_limit).await) });
        }
        for (node, response) in requests.join_all().await {
            match response.map(decode_groups) {
                Some(Ok(Ok(in_use))) => groups.retain(|id| !in_use.contains(id)),
                Some(Ok(Err(reason))) => return Err(OperationError::Failed { node, reason }),
                // A node that is shutting down sends an empty response, which doesn't decode.
                Some(Err(_)) | None => {
                    silent.insert(node);
                }
            }
        }
        Ok(silent)
    }

    fn request_for(&self, node: NodeId, phase: Phase, groups: &[GroupId]) -> Request {
        let members = if self.members.contains_key(&node) {
            self.members.clone()
        } else {
            // A node rejects a request that doesn't list it as a member. The made-up membership is
            // harmless, because a probe writes nothing.
            assert!(phase == Phase::Probe, "only members are asked to write a group");
            BTreeMap::from([(node, Bytes::new())])
        };
        let only_asks = phase == Phase::Probe;
        Request::Create(Create { groups: groups.to_vec(), members, only_asks })
    }

    /// Removes and returns the IDs for which the catalog gives this result.
    fn extract(&self, groups: &mut Vec<GroupId>, wanted: Creation) -> Vec<GroupId> {
        groups.extract_if(.., |id| self.look_up(*id) == wanted).collect()
    }

    /// Returns what this node's catalog says about creating the group with our members.
    fn look_up(&self, id: GroupId) -> Creation {
        Creation::of(&self.host.catalog(), id, self.members_checksum)
    }

    /// Waits before a retry, and now and then says whom the call is waiting for. Fails if the node
    /// has stopped, which ends every retry loop.
    async fn pause(&self, retries: u64, awaited: &BTreeSet<NodeId>) -> Result<(), OperationError> {
        self.host.check_running()?;
        if retries >= RETRIES_BEFORE_WARNING && retries.is_power_of_two() {
            tracing::warn!(
                ?awaited,
                "waiting for nodes before creating groups, because they may already have them; \
                 start these nodes, or drain them and list only running members"
            );
        }
        // A retry may include a survey of all groups, which must not run too often.
        let config = &self.host.inner.settings.config;
        let pause = config.heartbeat_interval.saturating_mul(1 << retries.min(16));
        sleep(pause.min(config.election_timeout_max)).await;
        Ok(())
    }
}

fn checked_members<A: Into<Bytes>>(
    members: impl IntoIterator<Item = (u64, A)>,
) -> Result<BTreeMap<NodeId, Bytes>, OperationError> {
    checked_nodes(members.into_iter().map(|(node, address)| (node, address.into())))
}

/// Turns a caller's list of nodes into a map. Fails if the list is empty, or if it has an invalid
/// or duplicate ID.
pub(super) fn checked_nodes<T>(
    nodes: impl IntoIterator<Item = (u64, T)>,
) -> Result<BTreeMap<NodeId, T>, OperationError> {
    let mut checked = BTreeMap::new();
    for (id, value) in nodes {
        let invalid = |what| OperationError::Invalid(format!("node ID {id} is {what}"));
        let node = NodeId::new(id).ok_or_else(|| invalid("invalid; IDs start at 1"))?;
        if checked.insert(node, value).is_some() {
            return Err(invalid("listed twice; list each node once"));
        }
    }
    if checked.is_empty() {
        return Err(OperationError::Invalid(
            "the list of nodes is empty; pass at least one".into(),
        ));
    }
    Ok(checked)
}

/// Makes the first writes of new replicas durable, with a single sync. The replicas must not be
/// running, because a running replica expects to be the only writer of its log.
pub(super) fn write(
    storage: &mut dyn Storage,
    batch: &[(GroupId, Persist)],
) -> Result<(), StartError> {
    storage.reserve(batch).and_then(|()| storage.persist(batch)).map_err(StartError::Storage)
}
