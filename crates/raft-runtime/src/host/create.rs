//! Creates groups: on the disk of this node, and on all of their members.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use raft_core::{
    EntryId, GroupId, Membership, NodeId, Persist, RaftConfig, RaftNode, Restored, StateMachine,
};
use raft_storage::{LogState, Storage, bootstrap_group};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::driver::registry::spread;
use crate::error::{OperationError, StartError};
use crate::host::group_host::{GroupHost, Idle};
use crate::host::requests::{Create, Request, decode_groups};
use crate::host::survey::Introductions;
use crate::node::resources::Opened;
use crate::shared::input::Input;

/// Maximum number of groups in one request, whose size is limited.
const GROUPS_MAX: usize = 50_000;

/// The number of groups that are created at a time. With more, one member would be far ahead of the
/// others, and its groups would keep asking for them.
const CREATED_MAX: usize = 256;

impl GroupHost {
    /// Creates groups on all of these members, with one sync for hundreds, and starts them. Call it
    /// on any node. It waits for members that do not answer, without a time limit.
    ///
    /// A group is left alone if one of the members knows that it has begun, also if it has moved to
    /// other nodes since. So the call can be repeated, and a node that has lost its disk does not
    /// begin a group again, unless it was its only first member.
    ///
    /// # Errors
    ///
    /// [`OperationError`] if a member is invalid or cannot write, or if this node has stopped.
    pub async fn create_groups<A: Into<Bytes>>(
        &self,
        groups: impl IntoIterator<Item = GroupId>,
        members: impl IntoIterator<Item = (u64, A)>,
    ) -> Result<(), OperationError> {
        let members = members.into_iter().map(|(node, address)| (node, address.into()));
        let members = checked_nodes(members)?;
        let mut introductions = Introductions::new(self);
        for (node, address) in &members {
            introductions.add(*node, address, false);
        }
        let groups: Vec<GroupId> = BTreeSet::from_iter(groups).into_iter().collect();
        for groups in groups.chunks(GROUPS_MAX) {
            let (groups, members) = (groups.to_vec(), members.clone());
            let mut request = Create { groups, members, only_asks: true };
            self.ask_all(&mut request).await?;
            for groups in request.groups.chunks(CREATED_MAX) {
                let (groups, members) = (groups.to_vec(), request.members.clone());
                self.ask_all(&mut Create { groups, members, only_asks: false }).await?;
            }
        }
        Ok(())
    }

    /// Sends the request until each member has answered, and takes out the groups that have begun.
    async fn ask_all(&self, request: &mut Create) -> Result<(), OperationError> {
        let mut silent: Vec<NodeId> = request.members.keys().copied().collect();
        // If all groups have begun here, no other node has to answer.
        let own = silent.extract_if(.., |node| request.only_asks && *node == self.id()).collect();
        self.ask_until_answered(request, own).await?;
        self.ask_until_answered(request, silent).await
    }

    /// Asks the nodes at the same time, because a group that runs on one of them keeps asking the
    /// others until it runs there, too.
    async fn ask_until_answered(
        &self,
        request: &mut Create,
        mut silent: Vec<NodeId>,
    ) -> Result<(), OperationError> {
        for round in 0_u64.. {
            if request.groups.is_empty() {
                break;
            }
            let (mut asked, limit) = (JoinSet::new(), self.inner.settings.operation_timeout);
            for node in std::mem::take(&mut silent) {
                let (host, request) = (self.clone(), Request::Create(request.clone()));
                asked.spawn(async move { (node, host.ask(node, &request, limit).await) });
            }
            for (node, answer) in asked.join_all().await {
                match answer.and_then(|answer| decode_groups(answer).ok()) {
                    Some(Ok(begun)) => request.groups.retain(|id| !begun.contains(id)),
                    Some(Err(reason)) => return Err(OperationError::Failed { node, reason }),
                    None => silent.push(node),
                }
            }
            if silent.is_empty() {
                break;
            }
            self.check_running()?;
            if round >= 8 && round.is_power_of_two() {
                tracing::warn!(?silent, "groups are created when all of their members answer");
            }
            sleep(self.inner.settings.config.heartbeat_interval).await;
        }
        Ok(())
    }

    /// Serves a request on this node. Returns the groups that have begun.
    pub(super) async fn serve_create(&self, request: Create) -> Result<Vec<GroupId>, StartError> {
        let Create { groups, members, only_asks } = request;
        let own = led_first_by(self.id(), &groups, &members);
        let config = self.first_config(members.into_iter().map(|(node, at)| (node.get(), at)))?;
        let (ids, registry) = (groups.clone(), Arc::clone(&self.inner.resources.registry));
        let opened = self.inner.resources.opened.clone();
        let create = move |storage: &mut dyn Storage| {
            let (mut begun, mut batch) = (Vec::new(), Vec::new());
            for id in ids {
                let restored = storage.restore(id).map_err(StartError::Storage)?;
                // A replica that runs without data was started by a leader, or waits for one.
                let waits = restored.created.is_none() && registry.contains(id);
                let has_left = restored.created.is_none() && !restored.is_blank();
                if waits || has_left || restored.last.max(restored.floor()) != EntryId::ZERO {
                    begun.push(id);
                } else if restored.is_blank() && !only_asks {
                    batch.extend(first_write(&config, &opened, restored)?.map(|it| (id, it)));
                }
            }
            write(storage, &batch)?;
            Ok((begun, batch.into_iter().map(|(id, _)| id).collect::<Vec<_>>()))
        };
        let host = self.clone();
        // The groups start although the caller may stop waiting.
        let created = self.inner.runtime.spawn(async move {
            let (begun, new) = host
                .unblocked(|host| {
                    let _changing = host.inner.changing.lock();
                    host.with_storage(create)?
                })
                .await?;
            // A leader that the other members have elected may have started a replica meanwhile.
            let unstarted = new.iter().filter(|id| !host.registry().contains(**id));
            host.inner.idle.lock().extend(unstarted.map(|id| (*id, Idle::NotStarted)));
            host.start_all(new).await.map(|()| begun)
        });
        let begun = created.await.map_err(|_| StartError::Stopped)??;
        if !only_asks {
            self.await_starts(&groups).await;
            self.elect_first_leaders(own.into_iter().filter(|id| !begun.contains(id)).collect());
        }
        Ok(begun)
    }

    /// Lets these groups campaign here without waiting for an election timeout. The pause gives
    /// their members the time to ask each other; if it is too short, the timeout elects a leader.
    fn elect_first_leaders(&self, groups: Vec<GroupId>) {
        let registry = Arc::clone(&self.inner.resources.registry);
        let pause = 2 * self.inner.settings.config.heartbeat_interval;
        self.inner.runtime.spawn(async move {
            sleep(pause).await;
            for id in groups {
                registry.send(id, Input::ElectFirstLeader);
            }
        });
    }

    /// Creates a group on this node alone, for a host whose groups are started by hand. It blocks.
    /// Call it on each of the members, with their addresses. A group
    /// that is on the disk already is not changed, so this can be called at each start, until the
    /// node has left the group. The group begins only once its members have asked each other
    /// whether it exists ([`RaftConfig::with_founding`]), so a node that has lost its disk does not
    /// begin it again.
    ///
    /// Other nodes are added later ([`Raft::add_member`](crate::Raft::add_member)); there,
    /// [`group`](Self::group) alone is enough.
    ///
    /// # Errors
    ///
    /// [`StartError`] if this node is not among the members, if the group was started before and
    /// waits to be added, or if the disk failed.
    pub fn create<A: Into<Bytes>>(
        &self,
        id: GroupId,
        members: impl IntoIterator<Item = (u64, A)>,
    ) -> Result<(), StartError> {
        if self.is_not_started(id) {
            return Ok(());
        }
        let (config, opened) = (self.first_config(members), self.inner.resources.opened.clone());
        self.create_from(id, move |restored| first_write(&config?, &opened, restored))
    }

    /// Creates a group that starts from the state in `machine`, for example to restore a backup.
    /// Call it on each of the members with the same state, before any of them starts the group.
    /// Members with different states refuse each other. As with [`create`](Self::create), a group
    /// that is on the disk already is not changed; [`restore_group`](Self::restore_group) replaces
    /// it.
    ///
    /// # Errors
    ///
    /// As [`create`](Self::create), and if the state machine or its snapshot fails.
    pub fn bootstrap<A: Into<Bytes>>(
        &self,
        id: GroupId,
        members: impl IntoIterator<Item = (u64, A)>,
        machine: &dyn StateMachine,
    ) -> Result<(), StartError> {
        let is_running = self.registry().contains(id);
        // This check comes first, because a snapshot written for a group that cannot be created
        // would be left behind.
        if self.with_storage(move |storage| read_new(storage, id, is_running))??.is_none() {
            tracing::info!(group = %id, "the group is on the disk, so it is not bootstrapped");
            return Ok(());
        }
        let membership = Membership::bootstrap(self.first_config(members)?.initial_members());
        let first = bootstrap_group(&self.inner.resources.opened.manager, id, &membership, machine);
        let (_, write) = first.map_err(|error| StartError::Snapshot(error.to_string()))?;
        self.create_from(id, |_| Ok(Some(write)))
    }

    fn is_not_started(&self, id: GroupId) -> bool {
        matches!(self.inner.idle.lock().get(&id), Some(Idle::NotStarted))
    }

    fn first_config<A: Into<Bytes>>(
        &self,
        members: impl IntoIterator<Item = (u64, A)>,
    ) -> Result<RaftConfig, StartError> {
        let config = self.inner.settings.config.with_group(members);
        config.validate().map_err(StartError::Config)?;
        Ok(config)
    }

    /// Does the first write of a group, unless it is on the disk.
    fn create_from(
        &self,
        id: GroupId,
        first: impl FnOnce(Restored) -> Result<Option<Persist>, StartError> + Send + 'static,
    ) -> Result<(), StartError> {
        let _changing = self.inner.changing.lock();
        let is_running = self.registry().contains(id);
        let create = move |storage: &mut dyn Storage| {
            let Some(restored) = read_new(storage, id, is_running)? else { return Ok(false) };
            let batch: Vec<_> = first(restored)?.map(|persist| (id, persist)).into_iter().collect();
            write(storage, &batch).map(|()| true)
        };
        if self.with_storage(create)?? {
            self.inner.idle.lock().insert(id, Idle::NotStarted);
        }
        Ok(())
    }
}

/// The groups of a request in which `node` campaigns first. The members take turns, and the first
/// group decides who begins, so that groups which are created one by one spread, too.
fn led_first_by(
    node: NodeId,
    groups: &[GroupId],
    members: &BTreeMap<NodeId, Bytes>,
) -> Vec<GroupId> {
    let first = groups.first().map_or(0, |id| spread(*id, members.len()));
    let turns = groups.iter().zip(members.keys().cycle().skip(first));
    turns.filter(|(_, member)| **member == node).map(|(id, _)| *id).collect()
}

/// The nodes by their ids, which have to be valid and different.
pub(super) fn checked_nodes<T>(
    nodes: impl IntoIterator<Item = (u64, T)>,
) -> Result<BTreeMap<NodeId, T>, OperationError> {
    let mut checked = BTreeMap::new();
    for (id, value) in nodes {
        let invalid = |what| OperationError::Invalid(format!("the node id {id} is {what}"));
        let node = NodeId::new(id).ok_or_else(|| invalid("invalid: ids begin with 1"))?;
        if checked.insert(node, value).is_some() {
            return Err(invalid("given twice: name each node once"));
        }
    }
    if checked.is_empty() {
        return Err(OperationError::Invalid("no nodes are given: name at least one".into()));
    }
    Ok(checked)
}

/// The write with which an initial member begins. The group is loaded from the disk when it starts.
fn first_write(
    config: &RaftConfig,
    opened: &Opened,
    restored: Restored,
) -> Result<Option<Persist>, StartError> {
    let incarnation = opened.identity.peer.incarnation;
    let node = RaftNode::new(config.clone(), incarnation, restored, opened.clock.now());
    Ok(node.map_err(StartError::Config)?.take_persist())
}

/// Writes for groups that do not run, with one sync.
pub(super) fn write(
    storage: &mut dyn Storage,
    batch: &[(GroupId, Persist)],
) -> Result<(), StartError> {
    storage.reserve(batch).and_then(|()| storage.persist(batch)).map_err(StartError::Storage)
}

/// Reads the stored state of a group that is to be created; `None` if the group exists already.
fn read_new(
    storage: &mut dyn Storage,
    id: GroupId,
    is_running: bool,
) -> Result<Option<Restored>, StartError> {
    let restored = storage.restore(id).map_err(StartError::Storage)?;
    if LogState::from(restored.clone()).has_data() {
        Ok(None)
    } else if !restored.is_blank() {
        Err(StartError::HasLeft { group: id })
    } else if is_running {
        Err(StartError::AlreadyRunning { group: id })
    } else {
        Ok(Some(restored))
    }
}
