//! Builds a node from its configuration, storage, transport and state machine.
//!
//! An empty storage gets an identity and the initial membership of the configuration. If the
//! storage has data, its membership is used, and its identity must match the configuration. A node
//! whose storage is empty or restored bootstraps only when the start procedure allows it.

use std::sync::Arc;
use std::time::Duration;

use raft_core::{Founding, GroupId, RaftConfig, RaftNode, SessionLimits, StateMachine};
use raft_host::{Applier, Observer};
use raft_net::{InboxLimits, TcpConfig, TcpTransport, Transport};
use raft_storage::{SnapshotCompression, Storage};
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

use crate::driver::executor::Executor;
use crate::driver::group_loop::GroupLoop;
use crate::driver::knowledge::Types;
use crate::driver::registry::Registry;
use crate::driver::running::CheckCommand;
use crate::error::{End, Halted, StartError};
use crate::handle::membership::leader_requests;
use crate::handle::raft::Raft;
use crate::node::open::{NewApplier, open_storage, read_log, recover};
use crate::node::resources::{Opened, Resources, close_group, new_queue, spawn_host};
use crate::node::start::{Check, Contents, Library, Starter, Surroundings as _};
use crate::shared::admission::Admission;

impl Raft {
    /// Returns a builder for a node with the given configuration.
    ///
    /// If you run more than one deployment, give each its own [cluster
    /// ID](RaftConfig::with_cluster_id) before the first start. Nodes reject peers and data
    /// directories that have a different cluster ID, which protects you from a wrong address or a
    /// mixed-up disk.
    pub fn builder(config: RaftConfig) -> Builder {
        Builder::new(config)
    }
}

/// Configures and starts a node. Create one with [`Raft::builder`].
///
/// Every node needs a [`storage`](Self::storage) and a state machine. How you finish depends on the
/// kind of state machine that you have:
///
/// * For a [`State`](crate::State), call [`replicate`](Self::replicate).
/// * For a [`Database`](crate::database::Database), call
///   [`replicate_database`](Self::replicate_database).
/// * For a [`StateMachine`], call [`state_machine`](Self::state_machine) and then
///   [`start`](Self::start).
///
/// If the storage is empty, the node takes its initial members from the configuration. After that,
/// it uses the membership in its storage. An empty node bootstraps a new group only if every
/// initial member says that it's empty too, and no other node has called. Until then,
/// [`Raft::troubles`] says what it's waiting for.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
/// use raft_runtime::{InMemoryStateMachine, Loopback, MemoryStorage, Raft, RaftConfig};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let raft = Raft::builder(RaftConfig::new(1, vec![]))
///     .storage(MemoryStorage::new())
///     .transport(Loopback::network().join())
///     .operation_timeout(Duration::from_secs(2))
///     .state_machine(InMemoryStateMachine::new())
///     .start()?;
/// # raft.shutdown().await;
/// # Ok(())
/// # }
/// ```
#[must_use = "a builder does nothing until it is built"]
pub struct Builder {
    pub(crate) settings: GroupSettings,
    pub(crate) storage: Option<Box<dyn Storage>>,
    applier: Option<NewApplier>,
    observer: Option<Arc<dyn Observer>>,
    transport: Option<Arc<dyn Transport>>,
    pub(crate) inbox: InboxLimits,
    snapshot_compression: SnapshotCompression,
    check: Option<Check>,
}

/// Who runs the start procedure of a node with a single group.
#[derive(Clone, Debug)]
pub(crate) enum Procedure {
    /// The runtime, which can't probe other nodes.
    OfRuntime(Arc<Starter>),
    /// The program, with [`Surroundings`](crate::node::start::Surroundings) of its own.
    OfProgram(Arc<Starter>),
}

impl Procedure {
    pub(crate) fn starter(&self) -> &Starter {
        let (Self::OfRuntime(starter) | Self::OfProgram(starter)) = self;
        starter
    }
}

/// Leaves it to the program to [run](Starter::run) the start procedure once the node is built.
pub fn with_starter(mut builder: Builder, starter: Arc<Starter>) -> Builder {
    builder.settings.procedure = Some(Procedure::OfProgram(starter));
    builder
}

/// Keeps an empty node from bootstrapping until `check` has found that no earlier group has left
/// data behind, such as backups. The check may block. Its error tells the operator what to do.
pub fn with_check(
    mut builder: Builder,
    check: impl Fn() -> Result<(), String> + Send + 'static,
) -> Builder {
    builder.check = Some(Check(Box::new(check)));
    builder
}

/// The settings of a group.
#[derive(Clone, Debug)]
pub(crate) struct GroupSettings {
    pub(crate) config: RaftConfig,
    pub(crate) operation_timeout: Duration,
    /// The end of the default bootstrap delay, if the node has to wait for it.
    pub(crate) timeouts_start_at: Option<Instant>,
    pub(crate) admission_bytes_max: u64,
    /// The limit of pending proposals that all groups of a node share; `None` with a single group.
    pub(crate) node_admission: Option<Arc<Admission>>,
    pub(crate) session_limits: SessionLimits,
    pub(crate) trace_one_in: u64,
    pub(crate) application_version: u32,
    pub(crate) uses_reserve: Option<fn(&[u8]) -> bool>,
    pub(crate) logs_troubles: bool,
    /// Whether the transport measures round trips for leader placement. It never does on a node
    /// with many groups.
    pub(crate) has_round_trips: bool,
    pub(crate) types: Option<&'static Types>,
    pub(crate) check_command: Option<CheckCommand>,
    pub(crate) procedure: Option<Procedure>,
    /// Whether the group needs the permission of that procedure to bootstrap.
    pub(crate) is_held: bool,
}

impl Builder {
    pub(crate) fn new(mut config: RaftConfig) -> Self {
        config.founding.get_or_insert(Founding::Unanimous);
        let settings = GroupSettings {
            operation_timeout: Duration::from_secs(5) + 2 * config.election_timeout_max,
            timeouts_start_at: None,
            config,
            admission_bytes_max: 128 << 20,
            node_admission: None,
            session_limits: SessionLimits::default(),
            trace_one_in: 0,
            application_version: 0,
            uses_reserve: None,
            logs_troubles: true,
            has_round_trips: false,
            types: None,
            check_command: None,
            procedure: None,
            is_held: false,
        };
        Self {
            settings,
            storage: None,
            applier: None,
            observer: None,
            transport: None,
            inbox: InboxLimits::default(),
            snapshot_compression: SnapshotCompression::None,
            check: None,
        }
    }

    /// Sets where the node stores its log and snapshots. This setting is required.
    ///
    /// Use [`FileStorage`](crate::FileStorage) in production and
    /// [`MemoryStorage`](crate::MemoryStorage) in tests.
    pub fn storage(mut self, storage: impl Storage + 'static) -> Self {
        self.storage = Some(Box::new(storage));
        self
    }

    /// Sets the state machine that applies committed commands. You must set one before you call
    /// [`start`](Self::start) or [`build`](Self::build).
    pub fn state_machine(mut self, machine: impl StateMachine) -> Self {
        self.applier = Some(Box::new(|| Applier::new(machine)));
        self
    }

    /// Reports every entry that this node applies to `observer`, for example to back it up.
    ///
    /// If you only need the commands, use the change feed instead. A slow consumer of the feed
    /// doesn't delay writes, but a slow observer does.
    ///
    /// # Panics
    ///
    /// Panics if the node already has an observer, as a service with continuous backups does.
    pub fn observer(mut self, observer: Arc<dyn Observer>) -> Self {
        assert!(self.observer.is_none(), "a node can have only one observer");
        self.observer = Some(observer);
        self
    }

    /// Sets the transport that carries messages to the other nodes.
    ///
    /// By default, the node uses plaintext TCP and listens on its own address from
    /// [`RaftConfig::with_addresses`]. The default only works with loopback addresses. To connect
    /// different machines, pass a [`TcpTransport`] that is configured for TLS or explicitly for
    /// plaintext.
    pub fn transport(mut self, transport: impl Transport) -> Self {
        self.transport = Some(Arc::new(transport));
        self
    }

    /// Sets how long proposals, reads, and other requests wait before they fail.
    ///
    /// The default is 5 seconds plus twice `election_timeout_max`, which lets a request outlast an
    /// election. To wait without a limit, pass [`Duration::MAX`]. At a node's first start, the
    /// default [bootstrap delay](RaftConfig::with_bootstrap_delay) doesn't count toward the limit.
    pub fn operation_timeout(mut self, timeout: Duration) -> Self {
        self.settings.operation_timeout = timeout.min(crate::handle::raft::NO_LIMIT);
        self
    }

    /// Limits the memory for messages that have arrived from peers but haven't been processed yet.
    pub fn inbox_limits(mut self, limits: InboxLimits) -> Self {
        self.inbox = limits;
        self
    }

    /// Limits the total size, in bytes, of the proposals that are pending on this node.
    ///
    /// At the limit, new proposals wait for earlier ones to finish. A proposal that is still
    /// waiting at its timeout fails with [`WriteError::Overloaded`](crate::WriteError::Overloaded).
    ///
    /// The default is 128 MiB. On a node with many groups, a single group can use up to a quarter
    /// of the limit.
    pub fn admission_bytes_max(mut self, bytes: u64) -> Self {
        self.settings.admission_bytes_max = bytes;
        self
    }

    /// Sets how this node compresses the snapshots that it takes.
    ///
    /// Snapshots stay compressed on disk and when peers fetch them. A snapshot that this node
    /// receives from a peer is stored as it arrives. The default is [`SnapshotCompression::None`],
    /// which every release can read.
    ///
    /// The node fails to start if the compression
    /// [isn't supported](SnapshotCompression::is_supported) by this build.
    ///
    /// Enable the `compression` feature on every node first. A node without it can't start on a
    /// compressed snapshot or catch up from one. It keeps its data and reports an error that names
    /// the feature. `raft-service` and `raft-sim` always enable the feature, so your tests can have
    /// it even if your application doesn't.
    ///
    /// To remove the feature from a cluster that has used it, first turn compression off on every
    /// node. Wait until each group has taken two more snapshots on every node, and until any copies
    /// of [discarded data](crate::GroupHost::discarded) have expired. An idle group takes no
    /// snapshots, so write to it before each call to [`Raft::snapshot`]. Then deploy the build
    /// without compression, one node at a time.
    pub fn snapshot_compression(mut self, compression: SnapshotCompression) -> Self {
        self.snapshot_compression = compression;
        self
    }

    /// Limits how many client sessions the group keeps and how many results it remembers for them.
    ///
    /// Use the same limits on every node. Whenever a node opens a session, the whole group adopts
    /// that node's limits.
    pub fn session_limits(mut self, limits: SessionLimits) -> Self {
        self.settings.session_limits = limits;
        self
    }

    /// Traces one out of every `entries` log entries. The default, 0, disables tracing.
    ///
    /// Each traced entry gets a `tracing` span with the target `raft::proposal`. Use the same value
    /// on every node. The nodes then pick the same entries and compute the same
    /// [`TraceId`](crate::monitoring::TraceId), so their spans join into one trace.
    pub fn trace_one_in(mut self, entries: u64) -> Self {
        self.settings.trace_one_in = entries;
        self
    }

    /// Sets the application version that this node announces to its peers. The default is 0.
    ///
    /// During a rolling upgrade, [`Raft::wait_for_version`] uses these announcements to tell when
    /// every member has been upgraded. [`replicate`](Self::replicate) sets the version to
    /// [`State::VERSION`](crate::State::VERSION) for you.
    pub fn application_version(mut self, version: u32) -> Self {
        self.settings.application_version = version;
        self
    }

    /// Chooses which commands are still accepted when the leader's disk is nearly full.
    ///
    /// `uses_reserve` receives the encoded command. Return `true` for commands that help free
    /// space, such as deletions. These commands may use the storage's reserved space until it's
    /// almost gone. Other commands fail with
    /// [`WriteError::StorageFull`](crate::WriteError::StorageFull). By default, no command may use
    /// the reserve.
    pub fn reserve_for(mut self, uses_reserve: fn(&[u8]) -> bool) -> Self {
        self.settings.uses_reserve = Some(uses_reserve);
        self
    }

    /// Stops the node from logging its [health conditions](Raft::troubles).
    ///
    /// Use this if your application logs them itself, for example to suggest its own admin commands
    /// as the remedy.
    pub fn without_trouble_log(mut self) -> Self {
        self.settings.logs_troubles = false;
        self
    }

    /// Loads the node's data from storage, and starts its transport and threads.
    ///
    /// Most applications call [`start`](Self::start) instead, which returns the [`Raft`] handle
    /// directly.
    ///
    /// # Errors
    ///
    /// Returns a [`StartError`] that says what is missing or invalid and how to fix it.
    pub fn build(mut self) -> Result<Host, StartError> {
        let mut storage = self.storage.take().ok_or(StartError::Missing("storage"))?;
        let mut state = self.applier.take().ok_or(StartError::Missing("state machine"))?;
        if let Some(observer) = self.observer.take() {
            state = Box::new(move || state().with_observer(observer));
        }
        let mut settings = self.settings.clone();
        let (opened, transport) = self.open(&mut *storage)?;
        let default_delay =
            settings.config.bootstrap_delay.is_none().then(|| transport.reconnect_time());
        settings.config.bootstrap_delay = settings.config.bootstrap_delay.or(default_delay);
        settings.has_round_trips =
            settings.config.leader_placement && transport.measure_round_trips();
        let is_initial_member = !settings.config.initial_members().is_empty();
        let (types, snapshots) = (settings.types, &opened.manager);
        let log = read_log(&mut *storage, GroupId::ZERO, types, snapshots, is_initial_member)?;
        let mut config = settings.config.clone();
        let contents = Contents::of(&log.restored);
        settings.is_held = contents != Contents::Log;
        if settings.is_held {
            config.founding = Some(Founding::OnRequest);
        }
        let mut recovered = recover(&opened, log, state, &config)?;
        // `raftd` is restored by an operator, and probes for the old cluster. An application may
        // restore a backup whenever its disk is empty, so its nodes wait for all members. So does a
        // member that heals, which would take over a silent member's place without an operator.
        let is_operated = settings.procedure.is_some() && config.healing.is_none();
        if contents == Contents::Restored && is_operated {
            recovered.node.confirm_new_group();
        }
        let own_procedure = prepare_start(&mut settings, &recovered.node, self.check.take());
        // An application that didn't set the delay hasn't allowed for it in its timeouts either.
        settings.timeouts_start_at = default_delay
            .filter(|_| recovered.node.is_in_bootstrap_delay())
            .and_then(|delay| Instant::now().checked_add(delay));

        let registry = Arc::new(Registry::default());
        let group = new_queue(GroupId::ZERO, &registry);
        registry.add(group.id, Arc::clone(&group.inputs));
        registry.update_peer_list(&*transport, group.id, recovered.node.peer_list());
        let (resources, executor) =
            Resources::start(opened, storage, transport, registry, self.inbox, &settings)?;
        let (raft, group, ended) = resources.group(group, recovered, &settings);
        resources.registry.started(GroupId::ZERO, &raft.node, None);
        resources
            .transport
            .handle_requests(leader_requests(&resources.registry, settings.operation_timeout));
        if let Some((starter, mut library)) = own_procedure {
            let (raft, ids) = (raft.clone(), library.settings().ids);
            // The procedure ends when the node stops.
            executor.handle().spawn(async move { starter.run(&raft, ids, &mut library).await });
        }
        Ok(Host {
            raft,
            result: run(group, resources, executor, ended, settings.operation_timeout)?,
        })
    }

    /// Opens the storage, and prepares the transport, so that peers can fetch snapshots and learn
    /// the version of the application.
    pub(crate) fn open(
        &mut self,
        storage: &mut dyn Storage,
    ) -> Result<(Opened, Arc<dyn Transport>), StartError> {
        let config = &self.settings.config;
        config.validate().map_err(StartError::Config)?;
        let transport = transport_or_default(self.transport.take(), config)?;
        transport.check().map_err(StartError::Transport)?;
        let opened = open_storage(storage, config, self.snapshot_compression)?;
        transport.serve(Arc::clone(&opened.manager) as _);
        transport.set_application_version(self.settings.application_version);
        Ok((opened, transport))
    }

    /// Starts the node in the background and returns a handle to it.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`build`](Self::build).
    pub fn start(self) -> Result<Raft, StartError> {
        Ok(self.build()?.handle())
    }
}

/// A running node, as returned by [`Builder::build`].
///
/// Dropping this value doesn't stop the node. To stop it, call [`Raft::shutdown`].
#[derive(Debug)]
pub struct Host {
    raft: Raft,
    result: oneshot::Receiver<Result<(), Halted>>,
}

impl Host {
    /// Returns a handle to the node.
    pub fn handle(&self) -> Raft {
        self.raft.clone()
    }

    /// Waits until the node stops. [`Raft::stopped`] returns the same result.
    ///
    /// # Errors
    ///
    /// Returns [`Halted`] if an error stopped the node, such as a disk failure.
    pub async fn run(self) -> Result<(), Halted> {
        self.result.await.unwrap_or(Err(Halted::Panicked("host")))
    }
}

/// Prepares the start procedure of a node that needs one, and returns it if the runtime runs it.
fn prepare_start(
    settings: &mut GroupSettings,
    node: &RaftNode,
    check: Option<Check>,
) -> Option<(Arc<Starter>, Library)> {
    let (config, membership) = (&settings.config, node.state().membership());
    if !settings.is_held {
        return None;
    }
    if let Some(procedure) = &settings.procedure {
        procedure.starter().expect(node, config.cluster, check);
        return None;
    }
    // A node that joins has nothing to decide.
    if membership.is_empty() {
        return None;
    }
    let starter = Arc::new(Starter::default());
    starter.expect(node, config.cluster, check);
    settings.procedure = Some(Procedure::OfRuntime(Arc::clone(&starter)));
    Some((starter, Library::new(config, membership)))
}

/// Runs the only group of a node in a new thread. Unlike a group of a
/// [`GroupHost`](crate::GroupHost), it takes the node with it when it ends, and keeps its data when
/// it is removed. The receiver gets the reason.
fn run(
    group: Box<GroupLoop>,
    resources: Resources,
    executor: Executor,
    ended: watch::Sender<Option<End>>,
    patience: Duration,
) -> Result<oneshot::Receiver<Result<(), Halted>>, StartError> {
    let (sender, result) = oneshot::channel();
    spawn_host(move || {
        let (group, outcome) = executor.run(async {
            let (group, outcome) = group.run_guarded().await;
            // The disk may hang while the node closes, and new callers must not wait for it.
            group.refuse_queued(group.inputs.close());
            (group, outcome)
        });
        let mut hanging = None;
        let end = close_group(group, outcome, |group| {
            resources.stop_network(executor);
            hanging = group.application.stop(patience, true);
            if hanging.is_none() {
                resources.stop_threads();
            }
        });
        // The receivers may have been dropped.
        let _ = sender.send(end.outcome.clone());
        ended.send_replace(Some(end));
        // The storage stays locked, so that no second node runs beside a call that may still write.
        if hanging.is_some_and(|call| call.recv().is_err()) {
            resources.stop_threads();
        }
    })?;
    Ok(result)
}

/// The given transport, or a TCP transport that listens at the node's address.
fn transport_or_default(
    given: Option<Arc<dyn Transport>>,
    config: &RaftConfig,
) -> Result<Arc<dyn Transport>, StartError> {
    let own = || -> Option<Arc<dyn Transport>> {
        Some(Arc::new(TcpTransport::new(TcpConfig::listening(config.address()?))))
    };
    given.or_else(own).ok_or_else(|| {
        let members = config.initial_members();
        let known = members.iter().filter(|(_, member)| !member.address.is_empty());
        StartError::NoAddress {
            node: config.node_id(),
            known: known.map(|(node, _)| *node).collect(),
        }
    })
}
