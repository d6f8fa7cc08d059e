//! Starts a member and serves its clients until it stops. This is what `raftd` does when you run it
//! with flags only.
//!
//! A starting member checks its settings, opens its data directory, determines its member and
//! cluster IDs, starts the Raft node and its peer connections, and finally opens the client ports.
//! It logs `ready to serve client requests` once it can respond to requests. A start that ends
//! before the node runs leaves the data directory as it was.

mod automatic_restore;
mod error;
mod identity;
mod prepare;
mod process;
mod storage;
mod undo;

use std::future::Future;
use std::sync::Arc;

use raft_backup::progress::Progress;
use raft_host::start::CALL_INTERVAL;
use raft_net::Keyring;
use raft_process::backups::driver::{self, Exit, Peers, Runner, back_up};
use raft_process::open_files::raise_limit;
use raft_process::systemd::notify;
use raft_runtime::cluster::Member as RaftMember;
use raft_runtime::internal::{Contents, with_check, with_starter};
use raft_runtime::options::Limits;
use raft_runtime::remote::connections_for_clients;
use raft_runtime::{
    Builder, Disk as _, FileStorage, Founding, Halted, Host, NodeId, Raft, RaftConfig,
    SnapshotPolicy, StartError, Storage as _,
};
use raft_storage::disk::RealDisk;
use tokio::sync::{Semaphore, watch};
use tokio::task::{JoinError, JoinSet, spawn_blocking};

use self::automatic_restore::AutomaticRestore;
pub use self::error::{REMOVED_STATUS, ServeError};
use self::identity::{Identified, identify, watch_disk};
pub use self::process::run;
use self::process::told_to_stop;
pub(crate) use self::storage::check_directory;
use self::storage::is_near_other_data;
use self::undo::Undo;
use crate::api::backup::BACKUPS_MAX;
use crate::auth::{Passwords, Tokens, Users};
use crate::commands::guard;
use crate::commands::huge_pages::Loading;
use crate::commands::recover::in_place::must_find_no_rival;
use crate::config::{Config, ETCD_VERSION, PRODUCT_VERSION};
use crate::frontend::accept::{ClientListener, DRAIN_TIME_MAX, accept};
use crate::frontend::handshake::{ClientPort, Scope};
use crate::frontend::listener::Listener;
use crate::frontend::worker_pool::WorkerPool;
use crate::member::LocalMember;
use crate::member::backups;
use crate::member::cluster::departures::respond_to_roll_calls;
use crate::member::cluster::departures::shutdown_wait::wait_until_not_needed;
use crate::member::cluster::departures::size_file::follow_size_file;
use crate::member::cluster::join::MemberIdentity;
use crate::member::cluster::moves::follow_move;
use crate::member::cluster::other_clusters::ask_other_clusters;
use crate::member::cluster::outsiders::call_outsiders;
use crate::member::cluster::self_join::{Doorkeeper, ask_until_led};
use crate::member::cluster::survey::Process;
use crate::member::cluster::{remembered, start, transport};
use crate::member::health::corruption_check::compare_data;
use crate::member::health::freshness::{CatchUp, follow_cluster};
use crate::member::health::isolation::{isolation_for, track_isolation};
use crate::member::health::readiness::announce_when_ready;
use crate::member::health::slow_disk::{DiskWatch, watch_disk_speed};
use crate::member::health::trouble;
use crate::member::lease_ticker::{RENEWALS_AT_LEADER_MAX, tick_leases};
use crate::member::marker::{self, Marker};
use crate::member::renewals::Renewals;
use crate::member::state_machine::{Machine, uses_reserve};
use crate::member::values::incremental_snapshots;
use crate::member::values::switch_to_files;
use crate::member::values::{self, ValueFiles};
use crate::shutdown::Shutdown;
use crate::store::auto_compaction::{compact_periodically, compact_to_fit};
use crate::store::proposer::Proposer;
use crate::store::quota::Quota;
use crate::store::throttles::Throttles;
use crate::store::turns::Turns;
use crate::telemetry::certificate_expiry::watch_certificates;
use crate::telemetry::decisions::Decisions;
use crate::telemetry::logging::{name_member, open_outputs};
use crate::telemetry::metrics::Metrics;
use crate::telemetry::rejected_clients::Refusals;

/// Runs a member until `shutdown` tells it to stop or the Raft node stops.
///
/// # Errors
///
/// Returns a [`ServeError`] if the member can't start or has to stop. No data on disk is lost.
pub async fn serve(config: Config, shutdown: Shutdown) -> Result<(), ServeError> {
    open_outputs(&config.log_outputs, config.log_rotation).map_err(ServeError::Log)?;
    log_warnings(&config);
    let process = Process::new();
    let mut stop = std::pin::pin!(told_to_stop(shutdown, Arc::clone(&process)));
    let files_max = raise_limit();
    let own = config.clone();
    let preparing = spawn_blocking(move || prepare::prepare(&own));
    let mut undo = tokio::select! {
        prepared = preparing => Some(prepared.map_err(ServeError::Task)??),
        () = &mut stop => return Ok(()),
    };
    let mut restore = AutomaticRestore::default();
    loop {
        let node =
            run_node(config.clone(), &mut undo, &mut restore, files_max, &process, &mut stop);
        if Box::pin(node).await? == End::Stopped {
            return Ok(());
        }
        restore.install_if_ready(&config).await?;
    }
}

/// Why a node has ended without an error.
#[derive(Clone, Copy, PartialEq, Eq)]
enum End {
    Stopped,
    /// It has had no leader, and has learned more about its cluster.
    StartAgain,
}

impl End {
    /// Starts again, unless a signal has arrived and the member was only waiting to stop.
    fn start_again_or_stop(member: &LocalMember) -> Self {
        if member.is_told_to_stop() { Self::Stopped } else { Self::StartAgain }
    }
}

async fn run_node(
    mut config: Config,
    undo: &mut Option<Undo>,
    restore: &mut AutomaticRestore,
    files_max: u64,
    process: &Arc<Process>,
    mut stop: impl Future<Output = ()> + Unpin,
) -> Result<End, ServeError> {
    let opened = storage::open_storage(&config)?;
    let keyring = config.ports.clients.clone().map(Keyring::open).transpose();
    let keyring = keyring.map_err(ServeError::Keyring)?;
    let backups = config.backups.as_ref().map(|it| backups::open(it, &config.data_dir));
    let backups = backups.transpose().map_err(ServeError::Backups)?.map(Arc::new);
    let Identified { storage, identity, contents } = tokio::select! {
        biased;
        found = identify(&mut config, process, opened) => found?,
        () = &mut stop => return Ok(End::Stopped),
    };
    let is_empty = contents == Contents::Empty;
    let is_nested = is_empty && is_near_other_data(&config, identity).await?;
    let disk = storage.identity();
    log_start(&config, identity);
    let mut raft = raft_config(&config, identity);
    if contents != Contents::Log {
        raft.bootstrap_delay = Some(start::time_for_calls(&config));
    }
    let builder = with_starter(Raft::builder(raft), Arc::clone(&process.starter));
    let builder = with_check(builder, check_for_other_data(&config, is_nested, backups.clone()));
    storage::protect(&config, is_empty)?;
    let loading = Loading::begin();
    let progress = Progress::logged(|text| tracing::info!("loading the store: {text}"));
    let (member, host) =
        start_node(config, storage, (identity, builder), backups, Arc::clone(process))?;
    drop(progress);
    if let Some(undo) = undo.take() {
        undo.keep();
    }
    tokio::select! {
        biased;
        looked = must_find_no_rival(&member.config) => looked.map_err(ServeError::ForceNewCluster)?,
        () = &mut stop => return Ok(End::Stopped),
    }
    record_start(&member.config)?;
    tokio::spawn(loading.until_replayed(member.raft.clone()));
    let mut acceptors = accept_clients(&member, keyring.as_ref(), files_max).await?;
    let mut background = spawn_background_tasks(&member);
    let ended = tokio::select! {
        () = async { stop.await; wait_until_not_needed(&member).await } => Ok(End::Stopped),
        halted = host.run() => halted.map(|()| End::Stopped).map_err(|halted| match halted {
            Halted::Removed => ServeError::Removed,
            Halted::Storage(_) | Halted::StateMachine(_) | Halted::Panicked(_) | _ => {
                ServeError::Halted(halted)
            }
        }),
        watched = restore.watch_start(&member, identity, is_nested) => {
            watched.map(|()| End::start_again_or_stop(&member)).map_err(ServeError::Join)
        }
        Err(error) = follow_move(&member) => Err(ServeError::Join(error)),
        error = watch_disk(&member, disk) => Err(error),
        error = failed(&mut background, &mut acceptors) => Err(ServeError::Task(error)),
    };
    background.abort_all();
    stop_node(&member, acceptors, ended.as_ref().ok().copied()).await;
    ended
}

/// Returns a check that fails unless it's certain that no earlier cluster has left data other than
/// on a peer.
fn check_for_other_data(
    config: &Config,
    is_nested: bool,
    backups: Option<Arc<Runner>>,
) -> impl Fn() -> Result<(), String> + Send + use<> {
    let restores_if_empty = config.restores_if_empty;
    move || {
        if is_nested {
            let text = "this member is refusing to bootstrap because it found another data \
                        directory that may hold its data (see the startup log for the path); \
                        correct --data-dir";
            return Err(text.to_owned());
        }
        let Some(backups) = &backups else { return Ok(()) };
        backups.check_before_bootstrap(|location| {
            if restores_if_empty {
                "start all initial members, which then restore the backups".to_owned()
            } else {
                format!("run raftd restore {location}")
            }
        })
    }
}

/// Stores what the next start has to know about this one.
fn record_start(config: &Config) -> Result<(), ServeError> {
    remembered::store(config);
    // The old form still keeps etcd out, and the next start tries again.
    _ = guard::upgrade(&config.data_dir);
    prepare::remember_force(config)
}

/// Ends the calls of clients, and then the node.
async fn stop_node(member: &Arc<LocalMember>, mut acceptors: JoinSet<()>, end: Option<End>) {
    let starts_again = end == Some(End::StartAgain);
    if starts_again {
        tracing::info!("restarting this member with updated information about its cluster");
    } else {
        tracing::info!("stopping");
        notify("STOPPING=1\nSTATUS=stopping");
    }
    member.stopping.send_replace(true);
    let drained = async { while acceptors.join_next().await.is_some() {} };
    // A thread that hangs must not keep the member from stopping.
    _ = tokio::time::timeout(2 * DRAIN_TIME_MAX, drained).await;
    driver::finish(member, if end == Some(End::Stopped) { Exit::Clean } else { Exit::Abrupt })
        .await;
    member.raft.shutdown().await;
    // Leak the store: dropping millions of keys takes seconds, and the system frees the memory of a
    // process at once.
    if !starts_again {
        std::mem::forget(member.store.clone());
    }
    tracing::info!("stopped");
}

/// Opens the ports for clients and starts their tasks.
async fn accept_clients(
    member: &Arc<LocalMember>,
    keyring: Option<&Arc<Keyring>>,
    files_max: u64,
) -> Result<JoinSet<()>, ServeError> {
    let refusals = Arc::new(Refusals::new(Arc::clone(&member.metrics)));
    let listeners = listen(&member.config, keyring, &refusals).await?;
    let threads = WorkerPool::start()
        .map_err(|error| ServeError::Start(Box::new(StartError::System(error.to_string()))))?;
    let connections_max = connections_for_clients(files_max);
    let client_listener = ClientListener::new(member, refusals, connections_max, threads);
    let mut acceptors = JoinSet::new();
    for (listener, port) in listeners {
        let client_listener = match port.scope() {
            Scope::All => client_listener.clone(),
            Scope::Probes => client_listener.for_probes(),
        };
        acceptors.spawn(accept(listener, port, client_listener, member.stopping.subscribe()));
    }
    Ok(acceptors)
}

/// Starts the background tasks of a member. They end when the set is dropped.
fn spawn_background_tasks(member: &Arc<LocalMember>) -> JoinSet<()> {
    let mut background = JoinSet::new();
    background.spawn(back_up(Arc::clone(member)));
    if member.config.compacts_to_fit {
        let own = Arc::clone(member);
        background.spawn(async move {
            compact_to_fit(&own.raft, &own.store, &own.quota, &own.decisions).await;
        });
    }
    background.spawn(ask_until_led(Arc::clone(member)));
    respond_to_roll_calls(member);
    background.spawn(follow_size_file(Arc::clone(member)));
    background.spawn(call_outsiders(Arc::clone(member)));
    background.spawn(ask_other_clusters(Arc::clone(member)));
    background.spawn(follow_cluster(Arc::clone(member)));
    background.spawn(raft_process::recovery::successor::watch(
        member.raft.clone(),
        member.raft_cluster,
        member.config.data_dir.clone(),
        member.config.ports.peers.clone(),
    ));
    background.spawn(track_isolation(Arc::clone(member)));
    background.spawn(trouble::log_troubles(Arc::clone(member)));
    background.spawn(crate::member::health::view::share_view(Arc::clone(member)));
    background.spawn(crate::frontend::console::share_traffic(Arc::clone(member)));
    background.spawn(watch_disk_speed(Arc::clone(member)));
    background.spawn(announce_when_ready(Arc::clone(member)));
    background.spawn(tick_leases(Arc::clone(member)));
    let own = Arc::clone(member);
    background.spawn(async move { own.renewals.run(&own.raft).await });
    background.spawn(incremental_snapshots::follow(Arc::clone(member)));
    background.spawn(switch_to_files::follow(Arc::clone(member)));
    background.spawn(values::defrag::queue::respond_to_peers(Arc::clone(member)));
    let (raft, store) = (member.raft.clone(), member.store.clone());
    background.spawn(compact_periodically(raft, store, member.config.retention));
    let own = Arc::clone(member);
    background.spawn(async move { own.quota.watch(&own.raft).await });
    background.spawn(compare_data(Arc::clone(member)));
    let (ports, metrics) = (member.config.ports.clone(), Arc::clone(&member.metrics));
    background.spawn(watch_certificates(ports, metrics));
    let watchers = Arc::clone(&member.watchers);
    background.spawn(async move { watchers.serve().await });
    background
}

/// Waits until a task fails. Without one of them the member would look healthy and let no lease
/// expire, or answer no client.
async fn failed(background: &mut JoinSet<()>, acceptors: &mut JoinSet<()>) -> JoinError {
    loop {
        let ended = tokio::select! {
            Some(ended) = background.join_next() => ended,
            Some(ended) = acceptors.join_next() => ended,
            else => std::future::pending().await,
        };
        if let Err(error) = ended {
            return error;
        }
    }
}

/// Opens the ports for clients and for probes.
async fn listen(
    config: &Config,
    keyring: Option<&Arc<Keyring>>,
    refusals: &Arc<Refusals>,
) -> Result<Vec<(Listener, ClientPort)>, ServeError> {
    let mut listeners = Vec::new();
    let clients = config.listen_client_urls.iter().map(|url| (url, Scope::All));
    let probes = config.listen_metrics_urls.iter().map(|url| (url, Scope::Probes));
    for (url, scope) in clients.chain(probes) {
        let address = url.authority();
        let listener = Listener::bind(url).await;
        let listener = listener.map_err(|source| ServeError::Listen { address, source })?;
        let keyring = keyring.filter(|_| url.scheme().is_tls()).cloned();
        let names_users = config.ports.client_cert_auth;
        let port = ClientPort::new(keyring, names_users, scope, Arc::clone(refusals));
        listeners.push((listener, port));
    }
    Ok(listeners)
}

fn log_warnings(config: &Config) {
    for warning in config.warnings.iter().chain(&config.ports.shared_ca_warning()) {
        tracing::warn!("{warning}");
    }
}

fn log_start(config: &Config, identity: MemberIdentity) {
    for (name, id) in config.initial_member_ids() {
        name_member(id.get(), &name);
    }
    name_member(identity.member.get(), &config.name);
    let on = |is_on| if is_on { "on" } else { "off" };
    let console = config.advertise_client_urls.first().filter(|_| config.clients.has_console);
    tracing::info!(
        version = PRODUCT_VERSION,
        etcd_version = ETCD_VERSION,
        name = config.name,
        member = %identity.member,
        cluster = %identity.cluster,
        data_dir = %config.data_dir.display(),
        sync_mode = config.sync_mode.name(),
        healing = on(config.healing.is_some()),
        backups = on(config.backups.is_some()),
        client_tls = on(config.listen_client_urls.iter().any(|url| url.scheme().is_tls())),
        peer_tls = on(config.listen_peer_urls.iter().any(|url| url.scheme().is_tls())),
        console = console.map_or_else(|| "off".to_owned(), |url| format!("{url}/console")),
        "starting"
    );
    let (flags, own) = (config.member_id(), identity.member);
    if flags != own {
        tracing::info!(%own, %flags, "using this member's existing ID instead of the ID derived \
                                      from its flags");
    }
}

fn machine_for(
    config: &Config,
    backups: Option<&Runner>,
    files: &ValueFiles,
    member: &Doorkeeper,
) -> Machine {
    let metrics = if config.has_extensive_metrics { Metrics::extensive() } else { Metrics::new() };
    Machine {
        tokens: Tokens::new(config.users.token_ttl),
        metrics: Arc::new(metrics),
        tail: backups.map(|backups| backups.tail().clone()),
        audit_prefixes: config.audit_prefixes.clone(),
        value_files: config.value_memory.map(|memory| values::ValueSettings {
            cache_bytes: memory.cache_bytes,
            disk_bytes: RealDisk.total_bytes(&config.data_dir).unwrap_or(u64::MAX),
            writer: Arc::clone(&files.writer),
            member: Arc::clone(member),
            runtime: tokio::runtime::Handle::current(),
        }),
        switch_bytes: switch_to_files::threshold_bytes(config),
        ..Machine::default()
    }
}

/// Recovers the node and connects to its peers.
fn start_node(
    config: Config,
    storage: FileStorage,
    (identity, builder): (MemberIdentity, Builder),
    continuous_backups: Option<Arc<Runner>>,
    process: Arc<Process>,
) -> Result<(Arc<LocalMember>, Host), ServeError> {
    let (value_files, doorkeeper) = (ValueFiles::default(), Doorkeeper::default());
    let machine = machine_for(&config, continuous_backups.as_deref(), &value_files, &doorkeeper);
    let (tokens, metrics) = (machine.tokens.clone(), Arc::clone(&machine.metrics));
    let (store, announced) = (machine.store.clone(), machine.announced.clone());
    let (watchers, mirror) = (Arc::clone(&machine.watchers), machine.mirror.clone());
    let (handover, gives_blobs) = (machine.handover.clone(), Arc::clone(&machine.gives_blobs));
    let shared = (Arc::clone(&doorkeeper), Arc::clone(&process));
    let transport = transport::transport(&config, announced.clone(), shared.0, shared.1);
    let host = builder
        .storage(storage)
        .state_machine(machine)
        .transport(transport)
        .snapshot_compression(config.snapshot_compression)
        .trace_one_in(config.trace_one_in)
        .operation_timeout(config.operation_timeout())
        .application_version(transport::APPLICATION_VERSION)
        .reserve_for(uses_reserve)
        .without_trouble_log()
        .build()
        .map_err(|error| ServeError::Start(Box::new(error)))?;
    let raft = host.handle();
    metrics.count_after(raft.commit_index());
    let corrupt = Marker::read(&config.data_dir, marker::CORRUPT);
    let isolation = Arc::new(isolation_for(&config));
    let gate = Arc::default();
    let log = Proposer { raft: raft.clone(), metrics: Arc::clone(&metrics), isolation, gate };
    let users = Users {
        log: log.clone(),
        store: store.clone(),
        kind: config.users.token.clone(),
        tokens,
        passwords: Passwords::new(config.users.bcrypt_cost),
    };
    let quota = Quota::new(store.clone(), config.quota, Arc::clone(&metrics))
        .with_index_limit(config.value_memory.and_then(|it| it.index_bytes_max));
    let member = Arc::new(LocalMember {
        raft,
        log,
        store,
        watchers,
        announced,
        users,
        metrics,
        view_sources: crate::member::health::view::ViewSources::new(&config),
        catch_up: CatchUp::new(Marker::read(&config.data_dir, marker::CAUGHT_UP)),
        disputed: Marker::read(&config.data_dir, marker::DISPUTED),
        throttles: Throttles::new(config.operation_timeout()),
        config,
        cluster_id: identity.cluster_id(),
        raft_cluster: identity.cluster,
        quota,
        turns: Turns::of_member(),
        handover,
        corrupt,
        disk_watch: DiskWatch::default(),
        mirror,
        renewals: Renewals::default(),
        renewals_at_leader: Semaphore::new(RENEWALS_AT_LEADER_MAX),
        backups: Arc::new(Semaphore::new(BACKUPS_MAX)),
        continuous_backups,
        backup_peers: Peers::default(),
        decisions: Decisions::default(),
        gives_blobs,
        value_files,
        process,
        stopping: watch::Sender::new(false),
    });
    doorkeeper.get_or_init(|| Arc::downgrade(&member));
    incremental_snapshots::choose_format(&member);
    Ok((member, host))
}

/// The settings of Raft for these settings of a member.
pub(crate) fn raft_config(config: &Config, identity: MemberIdentity) -> RaftConfig {
    let members = config.initial_member_ids().into_iter().filter_map(|(name, id)| {
        let node = NodeId::new(id.get())?;
        let address = config.initial_cluster.get(&name)?.first()?.authority();
        Some((node, RaftMember { address: address.into(), incarnation: None }))
    });
    let limits = Limits {
        // A command is a request with a few bytes around it.
        command_bytes_max: config.max_request_bytes.saturating_add(64 << 10),
        ..Limits::default()
    };
    let snapshots = SnapshotPolicy {
        entries: config.snapshot_count,
        keep_entries: config.snapshot_catchup_entries,
        ..SnapshotPolicy::default()
    };
    let mut raft = if identity.is_founder {
        RaftConfig::new(identity.member.get(), Vec::new()).with_members(members.collect())
    } else {
        RaftConfig::join(identity.member.get())
    };
    // A sole voter that restarts waits this long for the calls of members that joined later.
    raft.bootstrap_delay = Some(CALL_INTERVAL.max(2 * config.election_timeout));
    raft.healing = config.healing;
    raft.leader_placement = config.places_leader;
    raft.with_cluster_id(identity.cluster)
        .with_founding(Founding::Unanimous)
        .with_heartbeat_interval(config.heartbeat_interval)
        .with_election_timeout(config.election_timeout, 2 * config.election_timeout)
        .with_preferred_leaders(config.preferred_leaders.iter().map(|id| id.get()).collect())
        .with_snapshots(snapshots)
        .with_limits(limits)
}
