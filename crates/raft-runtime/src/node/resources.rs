//! What the groups of a node share: its identity, its connections, its disk and its threads.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use parking_lot::Mutex;
use raft_core::{GroupId, Identity, Index, RaftConfig, RaftNode, Time};
use raft_host::{Applier, Copies, FIRST};
use raft_net::{Inbox, InboxLimits, Transport};
use raft_storage::{SnapshotManager, Storage};
use tokio::sync::{Notify, watch};

use crate::clock::Clock;
use crate::driver::apply::{Application, ApplySettings};
use crate::driver::comparisons::Comparisons;
use crate::driver::description::build_of;
use crate::driver::disk_thread::Disk;
use crate::driver::executor::Executor;
use crate::driver::group_loop::{GroupLoop, LogGrowth, Newcomer, Permission, PlacementFeed, Watch};
use crate::driver::knowledge::LocalNode;
use crate::driver::log_limit::LogLimit;
use crate::driver::log_reader::{LogReader, Pages};
use crate::driver::pool::Pool;
use crate::driver::read_permit::PublishedPermit;
use crate::driver::registry::Registry;
use crate::driver::running::{Running, Timeouts};
use crate::driver::snapshot_thread::{GroupQueue, Jobs, SnapshotAccess, Snapshots};
use crate::driver::upgrade::UpgradeGuard;
use crate::driver::wakes::Wakes;
use crate::error::{End, Halted, StartError};
use crate::handle::raft::Raft;
use crate::metrics::Metrics;
use crate::node::builder::GroupSettings;
use crate::node::directory::NodeDirectory;
use crate::shared::admission::Admission;
use crate::shared::group_state::{Health, Shared};
use crate::shared::input_queue::InputQueue;
use crate::shared::pending::Tickets;
use crate::shared::throttle::Throttle;
use crate::telemetry::event_log::{EventLog, HostEvents};
use crate::telemetry::stages::{StageTimes, Stages};

/// An opened storage: the identity of its node, its snapshots, and the clock of the node.
#[derive(Clone)]
pub(crate) struct Opened {
    pub(crate) identity: Identity,
    pub(crate) manager: Arc<SnapshotManager>,
    pub(crate) copies: Arc<Copies>,
    pub(crate) clock: Clock,
}

impl Opened {
    pub(crate) fn expire_copies(&self) {
        if let Err(error) = self.copies.expire() {
            tracing::warn!(%error, "cannot delete the old copies of discarded replicas");
        }
    }
}

/// A group that was read from the disk.
pub(crate) struct Recovered {
    pub(crate) applier: Applier,
    pub(crate) node: RaftNode,
    /// The fingerprint of the backup, if the log has no later snapshot.
    pub(crate) first_fingerprint: Option<u64>,
    /// The description of the types of its data.
    pub(crate) types: Vec<u8>,
}

/// What the groups of a node share.
pub(crate) struct Resources {
    pub(crate) opened: Opened,
    pub(crate) registry: Arc<Registry>,
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) disk: Arc<Disk>,
    pub(crate) snapshots: Snapshots,
    /// The times that proposals spend in each stage, summed over all groups.
    pub(crate) stages: StageTimes,
    pub(crate) events: Arc<HostEvents>,
    pub(crate) pool: Pool,
    pages: Arc<Pages>,
}

impl Resources {
    /// Starts the connections, then the threads.
    pub(crate) fn start(
        opened: Opened,
        storage: Box<dyn Storage>,
        transport: Arc<dyn Transport>,
        registry: Arc<Registry>,
        inbox: InboxLimits,
        GroupSettings { config, operation_timeout, procedure, .. }: &GroupSettings,
    ) -> Result<(Self, Executor), StartError> {
        let system = |error: io::Error| StartError::System(error.to_string());
        registry.knowledge.read(&*storage)?;
        let inbox = Inbox::new(inbox, Arc::clone(&registry) as _);
        let directory = NodeDirectory {
            registry: Arc::clone(&registry),
            me: opened.identity,
            procedure: procedure.clone(),
        };
        transport.set_directory(Arc::new(directory));
        let executor = Executor::new(transport.home()).map_err(system)?;
        executor
            .enter(|| transport.start(opened.identity, inbox))
            .map_err(StartError::Transport)?;
        if registry.is_host {
            registry.wakes.get_or_init(|| Wakes::new(executor.handle().clone()));
        }
        let access = SnapshotAccess { manager: Arc::clone(&opened.manager), jobs: Jobs::new() };
        let log_limit = LogLimit::new(config, registry.is_host);
        let disk = Disk::start(
            storage,
            Arc::clone(&registry),
            Arc::clone(&transport),
            access.clone(),
            opened.clock,
            log_limit,
        )
        .map_err(system)?;
        let pool = Pool::new(executor.handle().clone()).map_err(system)?;
        let snapshots = Snapshots::start(
            access,
            Arc::clone(&registry),
            Arc::clone(&transport),
            opened.clock,
            registry.is_host.then(|| (pool.clone(), operation_timeout.saturating_mul(2))),
        )
        .map_err(system)?;
        let (disk, stages, events) = (Arc::new(disk), StageTimes::default(), Arc::default());
        registry.knowledge.disk.get_or_init(|| Arc::downgrade(&disk));
        let incarnation = opened.identity.peer.incarnation;
        registry.knowledge.node.get_or_init(|| LocalNode { config: config.clone(), incarnation });
        let pages = Arc::default();
        let own =
            Self { opened, registry, transport, disk, snapshots, stages, events, pool, pages };
        Ok((own, executor))
    }

    /// Prepares a group to run. Returns its handle, its main loop, and the sender that notifies the
    /// handles when the group has stopped. The caller tells the registry that it has started.
    pub(crate) fn group(
        &self,
        group: GroupQueue,
        Recovered { mut applier, mut node, first_fingerprint, types }: Recovered,
        settings: &GroupSettings,
    ) -> (Raft, Box<GroupLoop>, watch::Sender<Option<End>>) {
        let (id, inputs, span) = (group.id, Arc::clone(&group.inputs), group.span.clone());
        let Opened { manager, clock, .. } = &self.opened;
        node.reserve_for(settings.uses_reserve);
        let event_log = EventLog::of_group(id, Arc::clone(&self.events));
        let (shared, status) = share(&node, &mut applier, settings, self.stages.clone(), event_log);
        shared.health.fingerprints.lock().extend(first_fingerprint.map(|it| (FIRST.index, it)));
        let newcomer = Newcomer::new(&node, settings.types.is_some(), first_fingerprint);
        let patience = settings.operation_timeout;
        let watch = Watch::new(&applier, &node, patience, newcomer, Arc::clone(manager));
        let (ended_sender, ended) = watch::channel(None);
        let running = self.running((&group, &applier), &shared, ended, settings, types);
        let mut comparisons = Comparisons::new(&running, settings.config.snapshots.entries);
        comparisons.resume(&applier, node.dispute());
        let application = Application::new(
            applier,
            group,
            Arc::clone(&shared),
            *clock,
            SnapshotAccess { manager: Arc::clone(manager), jobs: self.snapshots.jobs.clone() },
            ApplySettings {
                pool: self.pool.clone(),
                backlog_bytes_max: settings.config.limits.apply_backlog_bytes_max,
                registry: Arc::clone(&self.registry),
                comparisons,
                has_feed: settings.check_command.is_some(),
            },
        );
        let log_growth =
            LogGrowth::new(settings.config.snapshots.bytes, node.state().log().snapshot());
        let group_loop = GroupLoop {
            group: id,
            span,
            registry: Arc::clone(&self.registry),
            stages: Stages::new(shared.stages.clone(), running.timeouts.sampling, &node),
            node,
            clock: *clock,
            disk: self.disk.for_group(id, Arc::clone(&inputs)),
            inputs,
            shared,
            transport: Arc::clone(&self.transport),
            application,
            snapshots: self.snapshots.jobs.clone(),
            snapshot_manager: Arc::clone(manager),
            reads: BTreeMap::new(),
            status,
            status_at: Time::ZERO,
            transfers: Vec::new(),
            gate_queries: Vec::new(),
            wanted_snapshots: Vec::new(),
            unrecorded_snapshots: Vec::new(),
            replace_snapshot_at: Time::ZERO,
            logs_troubles: settings.logs_troubles,
            heartbeat_interval: running.timeouts.retry_interval,
            busy_wait_max: longest_election_timeout(&settings.config),
            uses_reserve: settings.uses_reserve,
            lost: Vec::new(),
            is_loaded: false,
            turn: None,
            log_growth: log_growth.filter(|_| !self.registry.is_host),
            pause: None,
            watch,
            permission: Permission::new(settings.config.founding, settings.is_held),
            placement: settings.has_round_trips.then(|| Box::new(PlacementFeed::new(clock.now()))),
            panic: None,
            running: Arc::clone(&running),
        };
        (Raft::new(running, settings.operation_timeout), Box::new(group_loop), ended_sender)
    }

    fn running(
        &self,
        (group, applier): (&GroupQueue, &Applier),
        shared: &Arc<Shared>,
        ended: watch::Receiver<Option<End>>,
        settings: &GroupSettings,
        stored_types: Vec<u8>,
    ) -> Arc<Running> {
        Arc::new(Running {
            id: settings.config.node_id(),
            group: group.id,
            application_version: settings.application_version,
            build: build_of(settings.application_version, settings.types),
            inputs: Arc::clone(&group.inputs),
            shared: Arc::clone(shared),
            metrics: self.metrics(group.id, shared),
            log: Arc::new(LogReader {
                group: group.id,
                pulse: applier.pulse(),
                shared: Arc::clone(shared),
                inputs: Arc::clone(&group.inputs),
                disk: Arc::downgrade(&self.disk),
                pages: Arc::clone(&self.pages),
                newest: Mutex::default(),
            }),
            ended,
            timeouts: Timeouts::new(&settings.config, settings.trace_one_in),
            timeouts_start_at: settings.timeouts_start_at,
            copies: Arc::clone(&self.opened.copies),
            knowledge: Arc::clone(&self.registry.knowledge),
            types: settings.types,
            check_command: settings.check_command,
            stored_types: self.registry.knowledge.share_types(stored_types.into()),
            upgrade: UpgradeGuard::default(),
            read_permit: PublishedPermit::none(),
        })
    }

    fn metrics(&self, id: GroupId, shared: &Arc<Shared>) -> Metrics {
        Metrics {
            shared: Arc::clone(shared),
            transport: Arc::clone(&self.transport),
            storage: self.disk.state(),
            snapshots: Arc::clone(&self.opened.manager),
            clock: self.opened.clock,
            group: self.registry.is_host.then_some(id),
        }
    }

    /// Stops the network and the tasks of the node.
    pub(crate) fn stop_network(&self, executor: Executor) {
        self.transport.stop();
        drop(executor);
    }

    /// Stops the threads and closes the storage. The state machines have to stop first, because
    /// they may still pass a snapshot to these threads.
    pub(crate) fn stop_threads(&self) {
        self.pool.stop_tasks();
        self.registry.knowledge.try_save();
        self.disk.stop();
        self.snapshots.stop();
    }
}

/// Starts the thread that drives the runtime of a node and then closes the node, which may block.
pub(crate) fn spawn_host(work: impl FnOnce() + Send + 'static) -> Result<(), StartError> {
    let thread = std::thread::Builder::new().name("raft-host".into()).spawn(work);
    thread.map(drop).map_err(|error| StartError::System(error.to_string()))
}

/// Closes a group whose loop has ended. `stop` runs after the group has stopped receiving messages,
/// and before its callers are answered.
pub(crate) fn close_group(
    mut group: Box<GroupLoop>,
    outcome: Result<(), Halted>,
    stop: impl FnOnce(&GroupLoop),
) -> End {
    let end = End::new(outcome, group.panic.as_deref());
    let (node, id, reason) = (group.node.id(), group.group, &end.reason);
    let _entered = group.span.clone().entered();
    if group.registry.is_host {
        if matches!(end.outcome, Ok(()) | Err(Halted::Removed)) {
            tracing::info!(%node, reason, "the group stopped");
        } else {
            tracing::error!(%node, reason, "the group stopped");
        }
    } else if end.outcome.is_ok() {
        tracing::info!(%node, group = %id, "the node stopped as requested");
    } else {
        tracing::error!(%node, group = %id, reason, "the node stopped");
    }
    if end.outcome.is_ok() {
        group.node.persist_commit_index();
        // After a clean stop, the log has every entry that this node has applied.
        while let Some(persist) = group.node.take_persist() {
            group.disk.write(persist);
        }
    }
    let left = group.inputs.close();
    group.registry.remove(id);
    stop(&group);
    group.end(left, &end.reason);
    end
}

fn longest_election_timeout(config: &RaftConfig) -> Duration {
    config.election_timeout_max.max(config.adaptive_election_timeout_max.unwrap_or_default())
}

fn share(
    node: &RaftNode,
    applier: &mut Applier,
    settings: &GroupSettings,
    stages: StageTimes,
    event_log: EventLog,
) -> (Arc<Shared>, watch::Sender<raft_core::Status>) {
    let status = watch::Sender::new(node.status());
    let unconfirmed = applier.unconfirmed().map(|held| held.index);
    let reached =
        unconfirmed.map_or_else(|| applier.applied().index, |_| node.state().last_applied());
    // The group of a replica that joins may have begun with a backup or a split.
    let joins = node.state().membership().is_empty();
    let timing = applier.timing();
    let is_initial = !applier.is_on_disk() && timing.is_some_and(|it| !it.has_begun());
    let shared = Shared {
        is_provisional: is_initial.into(),
        readable_from: unconfirmed.unwrap_or_else(|| Index::new(joins.into())),
        tickets: Tickets::new(),
        admission: Admission::for_group(
            settings.admission_bytes_max,
            settings.node_admission.clone(),
        ),
        throttle: Throttle::new(settings.operation_timeout),
        applied: AtomicU64::new(reached.get()),
        has_timing: timing.is_some(),
        has_stamp: timing.is_some_and(|it| it.stamp.is_some()).into(),
        applies: Notify::new(),
        durable: AtomicU64::new(0),
        syncs: Notify::new(),
        term: AtomicU64::new(node.state().current_term().get()),
        leader: AtomicU64::new(0),
        committed: AtomicU64::new(node.state().commit_index().get()),
        session_limits: settings.session_limits,
        status: status.subscribe(),
        event_log,
        stages,
        late_heartbeats: AtomicU64::new(0),
        refusal: Mutex::default(),
        troubles: Mutex::default(),
        health: Health::default(),
    };
    shared.replace_troubles(node.troubles());
    (Arc::new(shared), status)
}

/// Creates the queue of inputs for a group.
pub(crate) fn new_queue(id: GroupId, registry: &Registry) -> GroupQueue {
    // The span has the highest level, so that no filter which shows a line hides its group.
    let span = if registry.is_host {
        tracing::error_span!(parent: None, "group", %id)
    } else {
        tracing::Span::none()
    };
    GroupQueue { id, inputs: Arc::new(InputQueue::new()), span }
}
