//! Defines `GroupHost`, and starts and stops the node behind it.
//!
//! A node may run thousands of groups, so they share its disk, connections, and threads. This file
//! sets up those resources and the state that the other files in `groups/` work on.
//!
//! The most important part of that state is the answer to "which replicas does this node have?" It
//! comes from two tables. The *registry* has the replicas that are starting, running, or being
//! deleted, and it routes messages to them. The *idle* table has the replicas that aren't running.
//!
//! For example, when a node starts with group 7 on its disk, group 7 is idle. Starting the replica
//! moves it to the registry. If its state machine panics, the replica becomes idle again, and it
//! stays that way until the application restarts or deletes it. A replica enters one table before
//! it leaves the other, so the node never mistakes it for a group that it doesn't have.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use raft_core::{EntryId, GroupId, Membership, NodeId, RaftConfig, Status};
use raft_host::planner::ReplicaHealth;
use raft_storage::Storage;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::driver::executor::Executor;
use crate::driver::registry::Registry;
use crate::error::{Halted, StartError};
use crate::groups::deletion::OwnData;
use crate::groups::managed::GroupFactory;
use crate::groups::metrics::Totals;
use crate::groups::new_group::Splits;
use crate::groups::steps::request_handler;
use crate::handle::raft::Raft;
use crate::node::builder::{Builder, GroupSettings};
use crate::node::resources::{Resources, spawn_host};
use crate::shared::admission::Admission;

/// A running node that hosts many Raft groups, for example one for each shard of your data.
///
/// Most applications need only a few methods:
///
/// | To do this | Call |
/// |---|---|
/// | Start a node | [`builder`](Self::builder), then [`Builder::replicate_groups`] |
/// | Create groups | [`create_groups`](Self::create_groups) |
/// | Read from or write to a group | [`replicated`](Self::replicated) |
/// | Find the nodes that have a group | [`placements`](Self::placements) |
/// | Add or remove nodes | [`rebalance`](Self::rebalance), [`drain`](Self::drain) |
/// | Stop the node | [`shutdown`](Self::shutdown) |
///
/// ```
/// use raft_runtime::{GroupHost, GroupId, Loopback, MemoryStorage, RaftConfig, State};
/// use serde::{Deserialize, Serialize};
///
/// #[derive(Clone, Default, Hash, Serialize, Deserialize)]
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
/// let host = GroupHost::builder(RaftConfig::join(1))
///     .storage(MemoryStorage::new()) // In production, use `FileStorage::open(path)?`.
///     .transport(Loopback::network().join())
///     .replicate_groups(|_group| Counter::default())
///     .await?;
///
/// // Create 100 groups whose only member is node 1. The loopback network needs no addresses.
/// host.create_groups((1..=100).map(GroupId::new), [(1, "")]).await?;
///
/// let orders = host.replicated::<Counter>(GroupId::new(7)).ok_or("group 7 is on other nodes")?;
/// assert_eq!(orders.propose(2).await?, 2);
/// host.shutdown().await;
/// # Ok(())
/// # }
/// ```
///
/// A `GroupHost` is cheap to clone. Dropping it doesn't stop the node, so call
/// [`shutdown`](Self::shutdown) when you're done. For a guide, see `docs/library/many-groups.md`.
/// For backups, see `docs/library/many-groups-backup.md`, and for disaster recovery, see
/// `docs/library/many-groups-recovery.md`.
///
/// # Other methods
///
/// These methods give you access to the groups:
///
/// | To do this | Call |
/// |---|---|
/// | Use a group whose state is a database | [`database`](Self::database) |
/// | Get a group's low-level handle | [`raft`](Self::raft) |
/// | Accept requests from remote clients | [`serve_clients`](Self::serve_clients) |
///
/// These methods change the whole cluster, and you call them on one node:
///
/// | To do this | Call |
/// |---|---|
/// | Create groups while some nodes are down | [`add_groups`](Self::add_groups) |
/// | Split a group in two | [`split`](Self::split) |
/// | Delete a group | [`delete_group`](Self::delete_group) |
/// | Bring back a node with a new disk | [`readmit_node`](Self::readmit_node) |
/// | Change a node's address | [`update_address`](Self::update_address) |
///
/// These methods get data back after a disaster or a mistake:
///
/// | To do this | Call |
/// |---|---|
/// | Restore a group from a backup | [`restore_group`](Self::restore_group) |
/// | Restart groups that have lost their majority | [`recover`](Self::recover) |
/// | Load a catalog that 0.3 or 0.4 exported | [`import_catalog`](Self::import_catalog) |
/// | Find saved copies of deleted replicas | [`discarded`](Self::discarded) |
///
/// These methods maintain the node that you call them on:
///
/// | To do this | Call |
/// |---|---|
/// | Hand leaders to less busy nodes | [`balance_leaders`](Self::balance_leaders) |
/// | Give up all leaders before maintenance | [`release_leaders`](Self::release_leaders) |
/// | Restart a replica that has stopped | [`restart`](Self::restart) |
/// | Create a replica if the transport has no requests | [`create`](Self::create) |
/// | Start a replica manually | [`group`](Self::group) |
/// | Leave a group, which continues on other nodes | [`remove`](Self::remove) |
/// | Delete a replica that can't leave, and keep a copy | [`discard`](Self::discard) |
/// | Delete such a replica if no copy can be saved | [`force_remove`](Self::force_remove) |
///
/// These methods monitor the node:
///
/// | To do this | Call |
/// |---|---|
/// | Get the node's ID | [`id`](Self::id) |
/// | See its replicas | [`list`](Self::list), [`counts`](Self::counts) |
/// | Follow changes to its replicas | [`events`](Self::events) |
/// | Export metrics | [`families`](Self::families), or `publish_metrics` (`metrics` feature) |
/// | Detect that the node has failed | [`stopped`](Self::stopped) |
///
/// Every log message about a group carries the group's ID, in a `tracing` span or field named
/// `group`. Elections are logged at the `info` level.
///
/// # Shared resources
///
/// Each group has its own members, leader, and state machine. A group's copy on one node is called
/// a *replica*. All replicas on a node use the node's settings and share its connections, its
/// threads, and one log on disk. A single sync makes the writes of all groups durable.
///
/// ## Memory
///
/// The groups on a node cache a total of 256 MiB of log entries, in addition to their uncommitted
/// entries. [`Builder::admission_bytes_max`] limits the pending proposals of all groups together,
/// and one group can use up to a quarter of that limit. A node writes one snapshot at a time and
/// fetches up to four at a time. All other configured limits apply to each group separately.
///
/// ## Disk space
///
/// A segment of the shared log can be deleted only when no group needs it. When the log reaches
/// half of [`SnapshotPolicy::pinned_bytes_max`], the groups with the oldest entries take snapshots.
/// If you keep the default limit, it grows to three times the size of the largest snapshot as long
/// as the disk has room.
///
/// If a group still can't compact its entries when the log nears the limit, the node copies those
/// entries to the end of the log and logs a warning. That group accepts no new entries until it has
/// caught up. The log therefore stays near the limit plus three times the size of the copied
/// entries.
///
/// The node doesn't copy a group's entries if they are corrupted or exceed 2 GiB. In those cases,
/// the old segments stay on disk.
///
/// To make sure that it never votes twice in a term, a node remembers its term and vote for every
/// group that it has left. This takes about 50 bytes per group in each log segment.
///
/// ## Heartbeats and latency
///
/// An idle group sends each follower a heartbeat only every ten seconds. Followers rely on the
/// transport to detect that the leader's node is down or unresponsive. If you enable [lease reads],
/// set preferred leaders, or disable pre-vote, all groups send heartbeats at the normal interval.
///
/// A busy node batches its work. A group with several concurrent callers holds their commands for
/// up to 10 ms so that it can replicate them together. Followers may apply a command up to a third
/// of the minimum election timeout later than the leader. Proposals and linearizable reads on a
/// follower aren't subject to that delay.
///
/// ## Failure isolation
///
/// A state machine that panics or hangs while starting, applying a command, or taking a snapshot
/// stops only its own group. A hung snapshot delays the snapshots of other groups once, by twice
/// the [operation timeout](Builder::operation_timeout) or ten seconds, whichever is shorter.
///
/// [Quick commands](crate::StateMachine::is_quick) are the exception. They run on the thread that
/// handles the messages of all groups, so a quick command that hangs blocks the whole node.
///
/// [lease reads]: RaftConfig::with_lease_reads
/// [`SnapshotPolicy::pinned_bytes_max`]: raft_core::SnapshotPolicy::pinned_bytes_max
#[derive(Clone)]
pub struct GroupHost {
    pub(super) inner: Arc<Inner>,
}

/// The state that all clones of a [`GroupHost`] share.
pub(super) struct Inner {
    /// The disk, the transport, the threads, and the registry.
    pub(super) resources: Resources,
    /// The settings that every replica starts from.
    pub(super) settings: GroupSettings,
    /// When the node began to accept connections.
    pub(super) started_at: Instant,
    /// The time that the nodes that have groups with this one get to call it.
    pub(super) bootstrap_delay: Duration,
    /// The replicas that a creation, split, restore, or recovery has written, until they start.
    /// The other nodes were asked before each of those, so these replicas wait for no callers.
    pub(super) just_written: Mutex<BTreeSet<GroupId>>,
    /// Runs the replicas' main loops and the node's background tasks.
    pub(super) runtime: Handle,
    /// Set if the node starts its replicas automatically (see `managed.rs`).
    pub(super) program: OnceLock<GroupFactory>,
    /// The replicas that aren't running. A leader's message never starts one of these.
    pub(super) idle: Mutex<BTreeMap<GroupId, Idle>>,
    /// Held while a replica is created or its log and snapshots are deleted. Deleting takes two
    /// steps, and a creation must not come between them.
    pub(super) changing: Mutex<()>,
    /// The databases of the replicas that have been started, for use in a later deletion.
    pub(super) databases: Mutex<BTreeMap<GroupId, Arc<OwnData>>>,
    /// For each stopped replica whose state machine may still write to its data on disk, a channel
    /// that disconnects when it no longer can.
    pub(super) writers: Mutex<BTreeMap<GroupId, std::sync::mpsc::Receiver<()>>>,
    /// The splits that are in progress on this node.
    pub(super) splits: Mutex<Splits>,
    /// The counters of the replicas that have stopped.
    pub(super) totals: Mutex<Totals>,
    /// Set when a shutdown starts, before it stops the replicas.
    pub(super) is_stopping: AtomicBool,
    /// Set when the replicas have stopped, to make the host thread close the shared resources.
    stop: watch::Sender<bool>,
    /// Set when the shared resources have been closed, which completes the shutdown.
    pub(super) stopped: watch::Receiver<bool>,
}

/// A replica that isn't running.
#[derive(Clone, Debug)]
pub(super) enum Idle {
    /// The replica is on disk, but it hasn't run in this process.
    NotStarted,
    /// The replica was stopped, or it stopped itself.
    Stopped {
        reason: String,
        /// The final status, or `None` if the replica was stopped before it ever ran.
        status: Option<Box<Status>>,
        /// What the replica's last troubles mean for a recovery.
        health: ReplicaHealth,
    },
    /// The replica couldn't start. `membership` and `last` come from its log, and they're empty if
    /// the log can't be read.
    Failed { reason: String, membership: Box<Membership>, last: EntryId },
}

impl Idle {
    /// Whether the replica has stopped or failed, as opposed to waiting for its first start.
    pub(super) const fn has_stopped(&self) -> bool {
        match self {
            Self::NotStarted => false,
            Self::Stopped { .. } | Self::Failed { .. } => true,
        }
    }
}

impl fmt::Debug for GroupHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GroupHost").field("node", &self.id()).finish_non_exhaustive()
    }
}

/// The node limits the total size of pending proposals. It takes this many groups to reach that
/// limit, so one stuck group can't block the others.
const GROUPS_TO_FILL_A_NODE: u64 = 4;

/// The default heartbeat interval of a group without traffic. With 1,000 idle groups on three
/// nodes, each node sends about 70 heartbeats per second.
const IDLE_HEARTBEAT_INTERVAL: Duration = Duration::from_secs(10);

impl Builder {
    /// Starts a node whose replicas your application starts manually, with [`GroupHost::group`].
    /// Most applications should use [`replicate_groups`](Self::replicate_groups) or
    /// [`start_groups`](Self::start_groups) instead, which manage the replicas for you.
    ///
    /// After each start, you must either start or [discard](GroupHost::discard) every group in
    /// [`GroupHost::list`], including groups that were deleted while the node was down. Operations
    /// such as [`GroupHost::drain`] wait until you do.
    ///
    /// This method ignores the builder's initial members and state machine.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`build`](Self::build).
    pub fn start_host(mut self) -> Result<GroupHost, StartError> {
        self.settings.config.idle_heartbeat_interval.get_or_insert(IDLE_HEARTBEAT_INTERVAL);
        let node_bytes_max = self.settings.admission_bytes_max;
        self.settings.node_admission = Some(Arc::new(Admission::new(node_bytes_max)));
        self.settings.admission_bytes_max = node_bytes_max / GROUPS_TO_FILL_A_NODE;

        let mut storage = self.storage.take().ok_or(StartError::Missing("storage"))?;
        let (opened, transport) = self.open(&mut *storage)?;
        let stored = storage.groups();
        let bootstrap_delay =
            self.settings.config.bootstrap_delay.unwrap_or_else(|| transport.reconnect_time());
        let registry = Arc::new(Registry::of_host());
        let (resources, executor) =
            Resources::start(opened, storage, transport, registry, self.inbox, &self.settings)?;
        GroupHost::launch(resources, executor, self.settings, bootstrap_delay, stored)
    }
}

impl GroupHost {
    /// Creates a builder for a node with many groups. Configure it, and then call
    /// [`Builder::replicate_groups`] to start the node.
    pub fn builder(config: RaftConfig) -> Builder {
        Builder::new(config)
    }

    /// Returns this node's ID.
    pub fn id(&self) -> NodeId {
        self.inner.settings.config.node_id()
    }

    /// Returns the untyped handle of a group, or `None` if the group isn't running on this node.
    ///
    /// A handle stops working when its replica stops or moves to another node, so get a new handle
    /// for each request.
    pub fn raft(&self, id: GroupId) -> Option<Raft> {
        let running = self.registry().get(id)?;
        Some(Raft::new(running, self.inner.settings.operation_timeout))
    }

    /// Stops the node and all of its groups, and waits until the storage is closed.
    ///
    /// The node first transfers leadership of the groups that it leads to other members. If a state
    /// machine hangs, this method gives up on it after the [operation
    /// timeout](Builder::operation_timeout) and leaves its thread running.
    pub async fn shutdown(&self) {
        // A replica that finishes starting after this point sees the flag and stops itself.
        self.inner.is_stopping.store(true, Ordering::SeqCst);
        let mut shutdowns = JoinSet::new();
        for group in self.running() {
            shutdowns.spawn(async move { group.shutdown().await });
        }
        while shutdowns.join_next().await.is_some() {}

        // The replicas needed the network and the disk until now, to transfer their leadership and
        // to make their last writes.
        self.inner.stop.send_replace(true);
        // An error means that the host thread is already gone.
        let _ = self.inner.stopped.clone().wait_for(|has_stopped| *has_stopped).await;
        self.registry().knowledge.listeners.closed().await;
    }

    /// Waits until the node has been [shut down](Self::shutdown) or an error has stopped all of its
    /// groups. To watch for the failure of a single group, use [`Raft::stopped`].
    ///
    /// # Errors
    ///
    /// Returns [`Halted`] if the disk failed or a thread that all groups share panicked. In that
    /// case, call [`shutdown`](Self::shutdown) to close the connections and the storage.
    pub async fn stopped(&self) -> Result<(), Halted> {
        let mut stopped = self.inner.stopped.clone();
        tokio::select! {
            // The failure comes first, so that it's still reported after the node has shut down.
            biased;
            halted = self.registry().failed() => Err(halted),
            result = stopped.wait_for(|has_stopped| *has_stopped) => {
                // The host thread drops the sender without setting it only if the thread panics.
                result.map(drop).map_err(|_| Halted::Panicked("host"))
            }
        }
    }

    /// Starts the node's background tasks and the host thread, which runs them until the shutdown.
    /// The `stored` groups start out idle.
    fn launch(
        resources: Resources,
        executor: Executor,
        settings: GroupSettings,
        bootstrap_delay: Duration,
        stored: Vec<GroupId>,
    ) -> Result<Self, StartError> {
        let (stop, mut stop_requested) = watch::channel(false);
        let (report_stopped, stopped) = watch::channel(false);
        let inner = Arc::new(Inner {
            resources,
            settings,
            started_at: Instant::now(),
            bootstrap_delay,
            just_written: Mutex::default(),
            runtime: executor.handle().clone(),
            program: OnceLock::new(),
            idle: Mutex::new(stored.into_iter().map(|id| (id, Idle::NotStarted)).collect()),
            changing: Mutex::default(),
            databases: Mutex::default(),
            writers: Mutex::default(),
            splits: Mutex::default(),
            totals: Mutex::default(),
            is_stopping: AtomicBool::new(false),
            stop,
            stopped,
        });
        inner.resources.transport.handle_requests(request_handler(&inner));
        let host = Self { inner: Arc::clone(&inner) };

        let (sender, new_groups) = mpsc::unbounded_channel();
        assert!(host.registry().new_groups.set(sender).is_ok(), "a new host has no listener yet");
        inner.runtime.spawn(host.clone().finish_splits(new_groups));
        inner.runtime.spawn(host.clone().keep_catalog());
        inner.runtime.spawn(host.clone().track_older_nodes());

        spawn_host(move || {
            // This thread owns `inner`, and with it the `stop` sender. The node therefore keeps
            // running if the application drops all of its handles.
            executor.run(async move {
                drop(stop_requested.wait_for(|is_requested| *is_requested).await);
            });
            // Each replica has stopped its own state machine, so only shared resources are left.
            inner.resources.stop_network(executor);
            inner.resources.stop_threads();
            report_stopped.send_replace(true);
        })?;
        Ok(host)
    }

    /// Returns the handles of the replicas that are running, ordered by group ID.
    pub(super) fn running(&self) -> impl Iterator<Item = Raft> + use<> {
        let timeout = self.inner.settings.operation_timeout;
        self.registry().running().into_iter().map(move |running| Raft::new(running, timeout))
    }

    /// Whether the replica is on disk and waiting for its first start in this process.
    pub(super) fn is_not_started(&self, id: GroupId) -> bool {
        matches!(self.inner.idle.lock().get(&id), Some(Idle::NotStarted))
    }

    /// Returns the transport that all groups share.
    #[cfg(feature = "serde")]
    pub(crate) fn transport(&self) -> &dyn raft_net::Transport {
        &*self.inner.resources.transport
    }

    /// Returns the table of the replicas that are starting, running, or being deleted.
    pub(crate) fn registry(&self) -> &Registry {
        &self.inner.resources.registry
    }

    /// Waits for a background task's next piece of work. Returns `None` when the node has stopped.
    ///
    /// A background task has to end itself, because it may run on a runtime that belongs to the
    /// transport and outlives the node.
    pub(super) async fn receive_until_stopped<T>(
        &self,
        queue: &mut mpsc::UnboundedReceiver<T>,
    ) -> Option<T> {
        let mut stopped = self.inner.stopped.clone();
        tokio::select! {
            work = queue.recv() => work,
            _ = stopped.changed() => None,
        }
    }

    /// Runs blocking work on the thread pool, so that it doesn't hold up the replicas' main loops.
    ///
    /// The work starts immediately, and it continues if the caller drops the returned future.
    pub(super) fn unblocked<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Self) -> Result<T, StartError> + Send + 'static,
    ) -> impl Future<Output = Result<T, StartError>> + 'static {
        let host = self.clone();
        let (sender, result) = oneshot::channel();
        self.inner.resources.pool.run(move || drop(sender.send(work(&host))));
        async move { result.await.unwrap_or(Err(StartError::Stopped)) }
    }

    /// Runs `work` on the disk thread, between two writes, and blocks until it's done. Async code
    /// must call this through [`unblocked`](Self::unblocked).
    pub(super) fn with_storage<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut dyn Storage) -> T + Send + 'static,
    ) -> Result<T, StartError> {
        self.inner.resources.disk.with_storage(work).ok_or(StartError::Stopped)
    }
}
