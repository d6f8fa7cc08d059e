//! `GroupHost`: many groups on one node.
//!
//! The groups share the disk, the connections and the threads. Each has its own members, log and
//! state machine, and the handle of a group is the same as that of a node with one group.

use std::collections::BTreeSet;
use std::fmt;
use std::future::pending;
use std::sync::Arc;

use bytes::Bytes;
use raft_core::{
    ChangeError as ChangeRefusal, GroupId, Membership, NodeId, Persist, RaftConfig, RaftNode,
    Restored, StateMachine,
};
use raft_storage::{Applier, LogState, Storage, bootstrap_group};
use tokio::runtime::Handle;
use tokio::sync::{oneshot, watch};
use tokio::task::{JoinSet, spawn_blocking};

use crate::driver::executor::Executor;
use crate::driver::snapshot_thread::{self, GroupQueue};
use crate::error::{ChangeError, Halted, StartError};
use crate::handle::raft::Raft;
use crate::lock::Mutex;
use crate::node::builder::{Builder, GroupSettings, Host};
use crate::node::open::{CompareTypes, Recover, read_log, recover};
use crate::node::resources::{Opened, Resources, close_group, new_queue, spawn_host};

impl Host {
    /// Does what [`GroupHost::builder`] does.
    pub fn builder(config: RaftConfig) -> Builder {
        Builder::new(config)
    }
}

/// A running node with many groups. Cheap to clone. Dropping it does not stop the node;
/// [`shutdown`](Self::shutdown) does.
///
/// All groups share a log, of which one sync makes the writes of all groups durable, the
/// connections to other nodes, and a few threads. A group has its own members, and the settings of
/// the node.
///
/// ```
/// use raft_runtime::{GroupId, Host, Loopback, MemoryStorage, RaftConfig, State};
/// use serde::{Deserialize, Serialize};
///
/// #[derive(Clone, Default, Serialize, Deserialize)]
/// struct Counter(u64);
///
/// impl State for Counter {
///     type Command = u64;
///     type Answer = u64;
///     fn apply(&mut self, number: u64) -> u64 {
///         self.0 += number;
///         self.0
///     }
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let host = Host::builder(RaftConfig::join(1))
///     .storage(MemoryStorage::new()) // durable: `FileStorage::open(path)?`
///     .transport(Loopback::network().join())
///     .start_host()?;
/// let orders = GroupId::new(7);
/// host.create(orders, [(1, "")])?; // on each of the first members
/// let orders = host.group(orders).replicate(Counter::default())?;
/// assert_eq!(orders.propose(2).await?, 2);
/// # host.shutdown().await;
/// # Ok(())
/// # }
/// ```
///
/// # Limits
///
/// * An idle group costs a heartbeat to each follower every ten seconds. Followers learn from the
///   transport that a node has stopped or is silent. With [lease reads], preferred leaders or
///   without pre-vote, all groups send heartbeats at the usual interval.
/// * Before the log, which all groups share, becomes larger than
///   [`SnapshotPolicy::pinned_bytes_max`], groups that hold old parts of it take a snapshot and
///   drop them. A group whose state machine hangs cannot, and keeps the log.
///
/// [lease reads]: RaftConfig::with_lease_reads
/// [`SnapshotPolicy::pinned_bytes_max`]: raft_core::SnapshotPolicy::pinned_bytes_max
#[derive(Clone)]
pub struct GroupHost {
    resources: Arc<Resources>,
    /// The groups on the disk.
    stored: Arc<Mutex<BTreeSet<GroupId>>>,
    settings: Arc<GroupSettings>,
    runtime: Handle,
    stop: watch::Sender<bool>,
    stopped: watch::Receiver<bool>,
}

impl fmt::Debug for GroupHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GroupHost").field("node", &self.id()).finish_non_exhaustive()
    }
}

impl GroupHost {
    /// Creates a builder for a node with many groups: [`Builder::start_host`] starts it.
    pub fn builder(config: RaftConfig) -> Builder {
        Builder::new(config)
    }

    /// Drives the runtime of the node in a new thread, until the node is shut down.
    pub(crate) fn run(
        resources: Resources,
        executor: Executor,
        settings: GroupSettings,
    ) -> Result<Self, StartError> {
        let stored = resources.disk.with_storage(|storage| storage.groups());
        let stored = stored.ok_or(StartError::Stopped)?.into_iter().collect();
        let (stop, mut stop_requested) = watch::channel(false);
        let (ended, stopped) = watch::channel(false);
        let (resources, runtime) = (Arc::new(resources), executor.handle().clone());
        let shared = Arc::clone(&resources);
        spawn_host(move || {
            executor.run(async move {
                if stop_requested.wait_for(|is_requested| *is_requested).await.is_err() {
                    // All handles were dropped, and the groups keep running.
                    pending::<()>().await;
                }
            });
            // Each group has stopped its own state machine.
            shared.stop(executor, || ());
            ended.send_replace(true);
        })?;
        let stored = Arc::new(Mutex::new(stored));
        Ok(Self { resources, stored, settings: Arc::new(settings), runtime, stop, stopped })
    }

    /// The id of this node.
    pub fn id(&self) -> NodeId {
        self.settings.config.node_id()
    }

    /// Creates a group with these members and their addresses. Call it on each of them. A group
    /// that is on the disk already is not changed, so this can be called at each start. The group
    /// begins only once its members have asked each other whether it exists
    /// ([`RaftConfig::with_founding`]), so a node that has lost its disk does not begin it again.
    ///
    /// Other nodes are added later ([`Raft::add_member`]); there, [`group`](Self::group) alone is
    /// enough.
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
        if self.stored.lock().contains(&id) {
            return Ok(());
        }
        let config = self.first_config(members)?;
        let Opened { identity, clock, .. } = self.resources.opened.clone();
        self.create_from(id, move |restored| {
            let incarnation = identity.peer.incarnation;
            let mut node = RaftNode::new(config, incarnation, restored, clock.now())
                .map_err(StartError::Config)?;
            // This `RaftNode` only produces the first write and is dropped; the group is loaded
            // from disk when it starts.
            Ok(node.take_persist())
        })
    }

    /// Creates a group that starts from the state in `machine`, for example to restore a backup.
    /// Call it on each of the members with the same state, before any of them starts the group.
    /// Members with different states refuse each other. As with [`create`](Self::create), a group
    /// that is on the disk already is not changed.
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
        if self.stored.lock().contains(&id) {
            return Ok(());
        }
        let membership = Membership::bootstrap(self.first_config(members)?.initial_members());
        let is_running = self.resources.registry.contains(id);
        // This check comes first, because a snapshot written for a group that cannot be created
        // would be left behind.
        if self.with_storage(move |storage| read_new(storage, id, is_running))??.is_none() {
            return Ok(());
        }
        let first = bootstrap_group(&self.resources.opened.manager, id, &membership, machine);
        let (_, write) = first.map_err(|error| StartError::Snapshot(error.to_string()))?;
        self.create_from(id, |_| Ok(Some(write)))
    }

    fn first_config<A: Into<Bytes>>(
        &self,
        members: impl IntoIterator<Item = (u64, A)>,
    ) -> Result<RaftConfig, StartError> {
        let config = self.settings.config.with_group(members);
        config.validate().map_err(StartError::Config)?;
        Ok(config)
    }

    /// Does the first write of a group, unless it is on the disk.
    fn create_from(
        &self,
        id: GroupId,
        first: impl FnOnce(Restored) -> Result<Option<Persist>, StartError> + Send + 'static,
    ) -> Result<(), StartError> {
        let is_running = self.resources.registry.contains(id);
        let create = move |storage: &mut dyn Storage| {
            let Some(restored) = read_new(storage, id, is_running)? else { return Ok(()) };
            let batch: Vec<_> = first(restored)?.map(|persist| (id, persist)).into_iter().collect();
            storage.reserve(&batch).map_err(StartError::Storage)?;
            storage.persist(&batch).map_err(StartError::Storage)
        };
        self.with_storage(create)??;
        self.stored.lock().insert(id);
        Ok(())
    }

    /// The groups that run here, in the order of their ids.
    pub(crate) fn running(&self) -> impl Iterator<Item = Raft> + use<> {
        let timeout = self.settings.operation_timeout;
        self.resources
            .registry
            .running()
            .into_iter()
            .map(move |running| Raft::new(running, timeout))
    }

    /// A builder that starts a group on this node. If the group is not on the disk, it waits until
    /// a member adds this node.
    pub fn group(&self, id: GroupId) -> GroupBuilder {
        GroupBuilder { host: self.clone(), id, recover: None, compare_types: None }
    }

    /// The groups on the disk, whether they run or not.
    ///
    /// # Errors
    ///
    /// [`StartError`] if the node has stopped.
    pub fn groups(&self) -> Result<Vec<GroupId>, StartError> {
        self.with_storage(|storage| storage.groups())
    }

    /// Leaves a group and deletes its data on this node. To end a group, call it on one member
    /// after the other: the last one has nothing to leave.
    ///
    /// The group must run here. If another node removes this one from the group, that has the same
    /// effect. It cannot be created here again; [`Raft::add_member`] brings this node back.
    ///
    /// # Errors
    ///
    /// [`StartError::StillMember`] if the other members did not remove this node, for example
    /// because most of them do not answer: the group keeps running then. Other [`StartError`]s if
    /// the disk is full or has failed: the group has stopped, and the call can be repeated.
    pub async fn remove(&self, id: GroupId) -> Result<(), StartError> {
        if !self.use_storage(move |storage, me| has_left(storage, id, me)).await?? {
            let Some(running) = self.resources.registry.get(id) else {
                return Err(StartError::StillMember { group: id, error: None });
            };
            let group = Raft::new(running, self.settings.operation_timeout);
            match group.remove_member(self.id()).await {
                Ok(_) | Err(ChangeError::Refused(ChangeRefusal::UnknownMember { .. })) => {}
                Err(error) => {
                    return Err(StartError::StillMember { group: id, error: Some(error) });
                }
            }
        }
        self.force_remove(id).await
    }

    /// Deletes the data of a group on this node, whether the group needs it or not: for a group
    /// that has lost most of its members, or that ends on all nodes at once.
    ///
    /// If other members keep running, they treat this like a lost disk: if the group starts here
    /// again, this node has no vote until it has caught up.
    ///
    /// # Errors
    ///
    /// [`StartError`] if the disk failed or the node has stopped.
    pub async fn force_remove(&self, id: GroupId) -> Result<(), StartError> {
        if let Some(running) = self.resources.registry.get(id) {
            Raft::new(running, self.settings.operation_timeout).shutdown().await;
        }
        let host = self.clone();
        // The deletion continues if the caller drops this future.
        let deleted = self.runtime.spawn_blocking(move || host.delete(id)).await;
        deleted.map_err(|_| StartError::Stopped)?
    }

    /// Deletes the data of a group that does not run.
    fn delete(&self, id: GroupId) -> Result<(), StartError> {
        // The lock is held until the end, so that a second call waits and the group is not created
        // meanwhile.
        let mut stored = self.stored.lock();
        let inputs = new_queue(id).inputs;
        drop(inputs.close());
        // A closed queue in the registry keeps the group from being started meanwhile.
        if !self.resources.registry.add(id, inputs) {
            return Err(StartError::AlreadyRunning { group: id });
        }
        let deleted = self.delete_data(id);
        if deleted.is_ok() {
            stored.remove(&id);
        }
        self.resources.registry.remove(id);
        deleted
    }

    fn delete_data(&self, id: GroupId) -> Result<(), StartError> {
        let removed = self.with_storage(move |storage| storage.remove_group(id))?;
        removed.map_err(StartError::Storage)?;
        let (answer, removed) = oneshot::channel();
        self.resources.snapshots.jobs.submit(snapshot_thread::Job::RemoveGroup(id, answer));
        let removed = removed.blocking_recv().map_err(|_| StartError::Stopped)?;
        removed.map_err(|error| StartError::Snapshot(error.to_string()))
    }

    /// Stops all groups and the node, and waits until its storage is closed. Groups that this node
    /// leads get another leader first.
    pub async fn shutdown(&self) {
        let mut ending = JoinSet::new();
        for group in self.running() {
            ending.spawn(async move { group.shutdown().await });
        }
        while ending.join_next().await.is_some() {}
        self.stop.send_replace(true);
        // An error means that the thread has ended already.
        let _ = self.stopped.clone().wait_for(|has_stopped| *has_stopped).await;
    }

    /// Waits until the node has been [shut down](Self::shutdown), or until an error has ended all
    /// of its groups. An error of a single group is returned by [`Raft::stopped`] of that group.
    ///
    /// # Errors
    ///
    /// [`Halted`] if the disk failed, or if a thread that all groups share panicked. Call
    /// [`shutdown`](Self::shutdown) then, which closes the connections and the storage.
    pub async fn stopped(&self) -> Result<(), Halted> {
        let mut stopped = self.stopped.clone();
        tokio::select! {
            // A failure is also returned after the shutdown that followed it.
            biased;
            halted = self.resources.registry.failed() => Err(halted),
            ended = stopped.wait_for(|has_stopped| *has_stopped) => {
                ended.map(drop).map_err(|_| Halted::Panicked("host"))
            }
        }
    }

    /// As [`with_storage`](Self::with_storage), without blocking the caller's thread.
    async fn use_storage<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut dyn Storage, NodeId) -> T + Send + 'static,
    ) -> Result<T, StartError> {
        let (host, me) = (self.clone(), self.id());
        let used = move || host.with_storage(move |storage| work(storage, me));
        self.runtime.spawn_blocking(used).await.map_err(|_| StartError::Stopped)?
    }

    fn with_storage<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut dyn Storage) -> T + Send + 'static,
    ) -> Result<T, StartError> {
        self.resources.disk.with_storage(work).ok_or(StartError::Stopped)
    }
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

/// Whether the other members of a group do not count on this node, as far as its own log tells.
fn has_left(storage: &mut dyn Storage, id: GroupId, me: NodeId) -> Result<bool, StartError> {
    let restored = storage.restore(id).map_err(StartError::Storage)?;
    let newest = restored.memberships.last();
    let covered = restored.snapshot.as_ref().map(|snapshot| &snapshot.membership);
    let newest = newest.or(covered);
    let Some(newest) = newest.or(restored.created.as_ref()) else { return Ok(true) };
    // A replica that is catching up sees memberships from before it was added, which do not mean
    // that it has left.
    if restored.last < restored.floor() {
        return Ok(false);
    }
    let is_alone = newest.members().keys().all(|node| *node == me);
    let is_committed = newest.id().index <= restored.hard_state.commit;
    Ok(is_alone || is_committed && !newest.members().contains_key(&me))
}

/// Starts a group on a node; see [`GroupHost::group`].
#[must_use = "a builder does nothing until the group is started"]
pub struct GroupBuilder {
    host: GroupHost,
    id: GroupId,
    recover: Option<Recover>,
    pub(crate) compare_types: Option<CompareTypes>,
}

impl GroupBuilder {
    /// Sets the state machine of the group. Required.
    pub fn state_machine(mut self, machine: impl StateMachine) -> Self {
        self.recover = Some(Box::new(|snapshot| Applier::recovered(machine, snapshot)));
        self
    }

    /// Starts the group and returns its handle.
    ///
    /// # Errors
    ///
    /// [`StartError`], also if the group runs already.
    pub fn start(self) -> Result<Raft, StartError> {
        let Self { host, id, recover, compare_types } = self;
        let state = recover.ok_or(StartError::Missing("state machine"))?;
        let (group, registry) = (new_queue(id), Arc::clone(&host.resources.registry));
        if !registry.add(id, Arc::clone(&group.inputs)) {
            return Err(StartError::AlreadyRunning { group: id });
        }
        let result = host.start(group, state, compare_types);
        if result.is_err() {
            registry.remove(id);
        }
        result
    }
}

impl GroupHost {
    fn start(
        &self,
        group: GroupQueue,
        state: Recover,
        compare_types: Option<CompareTypes>,
    ) -> Result<Raft, StartError> {
        let id = group.id;
        let log = self.with_storage(move |storage| read_log(storage, id, compare_types))??;
        let none: [(u64, Bytes); 0] = [];
        let mut settings = (*self.settings).clone();
        settings.config = settings.config.with_group(none);
        let recovered = recover(&self.resources.opened, log, state, &settings.config)?;
        let (peer_list, transport) = (recovered.node.peer_list(), &*self.resources.transport);
        self.resources.registry.update_peer_list(transport, id, peer_list);
        let (raft, group, ended) = self.resources.group(group, recovered, &settings);
        let host = self.clone();
        self.runtime.spawn(async move {
            let (mut group, outcome) = group.run_guarded().await;
            if matches!(outcome, Err(Halted::StateMachine(_) | Halted::Panicked("apply"))) {
                // The connections stay open, so the followers would not notice that the group has
                // stopped here.
                group.hand_over();
            }
            // Closing runs on a blocking thread, because it waits for the state machine and the
            // disk.
            let close = move || {
                let has_left = matches!(outcome, Err(Halted::Removed));
                let end = close_group(group, outcome, |group| group.application.stop());
                ended.send_replace(Some(end));
                // The entries of a group that was left would keep the shared log from shrinking.
                if has_left && let Err(error) = host.delete(id) {
                    tracing::warn!(group = %id, %error, "cannot delete a group that was left");
                }
            };
            drop(spawn_blocking(close));
        });
        Ok(raft)
    }
}
