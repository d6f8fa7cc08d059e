//! Opens a storage and reads a group from it; creates storages from a state or from a survivor.

use std::sync::Arc;

use raft_core::{
    ClusterId, ConfigError, FatalError, GroupId, HistoryId, Identity, Incarnation, Membership,
    Peer, RaftConfig, RaftNode, Restored, SnapshotMeta, StateMachine, Term,
};
use raft_host::{Applier, BootstrapError, Copies, FIRST, NewCluster};
use raft_storage::{SnapshotCompression, SnapshotWork, Storage};

use crate::clock::Clock;
use crate::driver::knowledge::{StoredGroup, Types};
use crate::error::StartError;
use crate::node::resources::{Opened, Recovered};
use crate::random::random_u64;

/// Makes the applier of a state machine, which has not looked at a log yet.
pub(crate) type NewApplier = Box<dyn FnOnce() -> Applier + Send>;

/// The log of a group, as the storage has it.
pub(crate) struct StoredLog {
    group: GroupId,
    pub(crate) restored: Restored,
    /// Whether the storage verifies the checksums of payloads, so that the applier need not.
    is_verified: bool,
    types: Vec<u8>,
}

/// Identifies the storage, and opens its snapshots.
pub(crate) fn open_storage(
    storage: &mut dyn Storage,
    config: &RaftConfig,
    compression: SnapshotCompression,
) -> Result<Opened, StartError> {
    if !compression.is_supported() {
        return Err(StartError::UnsupportedCompression);
    }
    let identity = identify(storage, config)?;
    let manager = storage.snapshots().map_err(|error| StartError::Snapshot(error.to_string()))?;
    let manager = Arc::new(manager.with_compression(compression));
    let copies = Arc::new(Copies::new(Arc::clone(&manager), Clock::since_1970));
    let opened = Opened { identity, manager, copies, clock: Clock::start() };
    opened.expire_copies();
    Ok(opened)
}

/// Reads the log of a group. Damaged entries are fetched from other members later.
///
/// `is_initial_member` says whether this node would create the group if the log is empty.
pub(crate) fn read_log(
    storage: &mut dyn Storage,
    group: GroupId,
    types: Option<&Types>,
    snapshots: &Arc<raft_storage::SnapshotManager>,
    is_initial_member: bool,
) -> Result<StoredLog, StartError> {
    let restored = storage.restore(group).map_err(StartError::Storage)?;
    if let Some(first) = restored.holes.first() {
        let count = restored.holes.len();
        tracing::warn!(%group, count, first = %first.id, "found corrupted log entries on disk");
    }
    let stored = StoredGroup { id: group, log: &restored, snapshots, is_initial_member };
    let types = types.map_or(Ok(Vec::new()), |it| (it.compare_stored)(storage, &stored))?;
    Ok(StoredLog { group, restored, is_verified: storage.verifies_payloads(), types })
}

/// Restores the state machine of a group, and creates its `RaftNode`.
pub(crate) fn recover(
    opened: &Opened,
    StoredLog { group, restored, is_verified, types }: StoredLog,
    state: NewApplier,
    config: &RaftConfig,
) -> Result<Recovered, StartError> {
    let applier = restore_state(state, opened, group, &restored)?;
    let mut applier = applier.with_verified_payloads(is_verified);
    if let Some(stored) =
        restored.snapshot.as_ref().and_then(|_| opened.manager.stored_effects(group))
    {
        applier.pulse().effects().adopt(stored);
    }
    // Members that were bootstrapped with different states may have the same id of a history.
    let is_backup = |it: &SnapshotMeta| {
        it.last_included == FIRST
            && it.membership.members().values().all(|it| it.incarnation.is_none())
    };
    let first = restored.snapshot.as_ref().filter(|it| is_backup(it));
    let first_fingerprint = first.and_then(|_| applier.fingerprint()?());
    let config = config.clone().with_seed(random_u64()?);
    let config = config.with_unix_seconds_at_zero(opened.clock.unix_seconds_at_zero());
    let now = opened.clock.now();
    let mut node = RaftNode::new(config, opened.identity.peer.incarnation, restored, now)
        .map_err(StartError::Config)?;
    node.set_apply_when(applier.apply_when());
    node.set_timing(applier.timing(), applier.initial_state());
    node.set_crc32c(raft_storage::crc32c);
    if applier.is_compared_at_snapshots() {
        node.align_snapshots();
    }
    Ok(Recovered { applier, node, first_fingerprint, types })
}

/// Restores the state machine from the newest snapshot of the log, unless it is already newer.
pub(crate) fn restore_state(
    state: NewApplier,
    Opened { manager, clock, copies, .. }: &Opened,
    group: GroupId,
    log: &Restored,
) -> Result<Applier, StartError> {
    let fault = |halt: FatalError| StartError::Snapshot(halt.to_string());
    let blobs = manager.blob_store(group, random_u64()?);
    let applier = state().with_copies(group, Arc::clone(copies)).with_blob_store(blobs);
    let Some(meta) = &log.snapshot else { return applier.recover(log, None).map_err(fault) };
    let source = if applier.holds_blobs() {
        manager.open_without_blobs(group, meta)
    } else {
        manager.open_source(group, meta.id)
    };
    let mut source = source.map_err(|error| {
        let last = meta.last_included;
        StartError::Snapshot(format!(
            "the log depends on the snapshot that ends at entry {last}, but that snapshot cannot \
             be opened: {error}"
        ))
    })?;
    manager.retain(group, meta.id);
    let began = clock.now();
    let applier = raft_storage::read_ahead(&mut *source, |it| applier.recover(log, Some(it)));
    manager.note_work(SnapshotWork::Install, (group, meta.id), began..clock.now());
    applier.map_err(fault)
}

/// Reads the identity of the storage; an empty storage gets a new incarnation.
fn identify(storage: &mut dyn Storage, config: &RaftConfig) -> Result<Identity, StartError> {
    let incarnation = new_incarnation()?;
    Ok(raft_storage::identify(storage, config.cluster, config.node_id(), incarnation)?)
}

/// Prepares an empty storage so that a new cluster starts with the state in `machine`. Use this to
/// restore a backup.
///
/// Call this function for every member in `config`, with the same state each time. Members that
/// were given different states reject each other. When the function returns, the data is safely on
/// disk, and you can start a node with the storage.
///
/// # Restoring a backup
///
/// To back up a `State`, clone it during a linearizable read and serialize the clone. For a
/// database, see [`DatabaseStateMachine`](crate::database::DatabaseStateMachine). Such a backup
/// includes neither the group's time nor its epoch. This function doesn't perform the safety checks
/// of a service's `restore` command, so follow these steps carefully:
///
/// 1. Stop all nodes of the old group, and move their data directories out of the way.
/// 2. Copy the same backup file to every node.
/// 3. For each node, prepare a [`RaftConfig`] that lists all members of the new group. Give it a
///    new cluster ID, so that an old node can't connect by accident.
/// 4. On every node, deserialize the backup and pass it to this function, along with an empty data
///    directory.
/// 5. Start the nodes as usual, with the configuration from step 3. For this first start, every
///    node must run the same release of your application that you used in step 4.
///
/// ```
/// use raft_runtime::{FileStorage, RaftConfig, State, TypedStateMachine, bootstrap};
///
/// fn restore<S: State>(
///     backup: S,
///     config: &RaftConfig,
///     directory: &str,
/// ) -> Result<(), Box<dyn std::error::Error>> {
///     let mut storage = FileStorage::open(directory)?;
///     bootstrap(&mut storage, config, &TypedStateMachine::new(backup))?;
///     Ok(())
/// }
/// ```
///
/// # Errors
///
/// Returns [`StartError::Config`] if `config` is invalid or is for a node that
/// [joins](RaftConfig::join) a group, and [`StartError::ForeignDisk`] if the storage isn't empty.
/// In both cases, nothing changes.
///
/// Any other error leaves the storage incomplete, so delete it before you try again.
pub fn bootstrap(
    storage: &mut dyn Storage,
    config: &RaftConfig,
    machine: &dyn StateMachine,
) -> Result<SnapshotMeta, StartError> {
    bootstrap_from(storage, config, machine, None)
}

/// Like [`bootstrap`], but you choose the ID of the new log's lineage.
///
/// Members reject each other unless they were given the same `lineage`. Derive it from the point
/// that you restore, so that members which were restored from different points never form a group,
/// however similar their states are.
///
/// # Errors
///
/// Returns the same errors as [`bootstrap`].
pub fn bootstrap_with_lineage(
    storage: &mut dyn Storage,
    config: &RaftConfig,
    machine: &dyn StateMachine,
    lineage: HistoryId,
) -> Result<SnapshotMeta, StartError> {
    bootstrap_from(storage, config, machine, Some(lineage))
}

fn bootstrap_from(
    storage: &mut dyn Storage,
    config: &RaftConfig,
    machine: &dyn StateMachine,
    lineage: Option<HistoryId>,
) -> Result<SnapshotMeta, StartError> {
    config.validate().map_err(StartError::Config)?;
    let membership = restored_membership(config)?;
    let identity = Identity {
        cluster: config.cluster,
        peer: Peer { node: config.node_id(), incarnation: new_incarnation()? },
    };
    let written = match lineage {
        None => raft_host::bootstrap(storage, identity, &membership, machine),
        Some(lineage) => {
            raft_host::bootstrap_with_lineage(storage, identity, &membership, machine, lineage)
        }
    };
    written.map_err(|error| match error {
        BootstrapError::NotBlank { disk } => {
            let (node, cluster) = (config.node_id(), config.cluster);
            StartError::ForeignDisk { disk, node, cluster }
        }
        BootstrapError::Storage(error) => StartError::Storage(error),
        BootstrapError::Snapshot(_) | BootstrapError::StateMachine(_) | _ => {
            StartError::Snapshot(error.to_string())
        }
    })
}

/// Returns the first membership of a group that starts from a backup.
pub(crate) fn restored_membership(config: &RaftConfig) -> Result<Membership, StartError> {
    let members = config.initial_members();
    if members.is_empty() {
        let reason = "members: the list is empty, so the restored group could never elect a \
                      leader; list all of its members, including this node, instead of joining";
        return Err(StartError::Config(ConfigError::Violations(vec![reason.to_owned()])));
    }
    Ok(Membership::bootstrap(members))
}

/// Creates a new single-node cluster from a surviving member's log. Use this when a majority of the
/// members are permanently lost.
///
/// This function copies the log from `source` to the empty storage `target`. Then it appends an
/// entry, in the given `term`, that makes this node the only voter of `cluster`. It doesn't modify
/// `source`. When it returns, `target` is safely on disk.
///
/// **Writes that never reached the survivor are lost,** and every entry in its log is treated as
/// committed, including commands that were never acknowledged. This function doesn't perform the
/// safety checks of a service's `recover` command, so follow these steps carefully:
///
/// 1. Stop all remaining nodes.
/// 2. If several nodes survived, choose the one whose last log entry has the highest term, or the
///    highest index if the terms are equal. If a node has reported `Trouble::MajorityEmpty`, that
///    report tells you which node to choose.
/// 3. On the chosen node, call this function with an empty directory. Pass a new cluster ID, so
///    that the old members can't connect, and a term that's higher than the node's current term.
/// 4. If you replicate a database, move its files out of the way, because they belong to the old
///    cluster. The node rebuilds the database from its snapshot and log when it starts.
/// 5. Start the node on the new directory, with its old node ID and the new cluster ID.
/// 6. Add the other nodes one at a time. Start each one with an empty data directory,
///    [`RaftConfig::join_at`], and the new cluster ID, and then call `add_member`. You can reuse
///    the old node IDs.
///
/// # Examples
///
/// This function prints a node's last entry, for step 2. If it prints `term 0, index 0`, the
/// directory is empty, so check the path.
///
/// ```
/// use raft_runtime::{FileStorage, GroupId, Storage};
///
/// fn print_last_entry(directory: &str) -> Result<(), Box<dyn std::error::Error>> {
///     let last = FileStorage::open(directory)?.restore(GroupId::ZERO)?.last;
///     println!("term {}, index {}", last.term.get(), last.index.get());
///     Ok(())
/// }
/// ```
///
/// This one performs step 3:
///
/// ```
/// use raft_runtime::{ClusterId, FileStorage, GroupId, Storage, force_new_cluster};
///
/// fn recover(old: &str, new: &str, cluster: ClusterId) -> Result<(), Box<dyn std::error::Error>> {
///     let mut source = FileStorage::open(old)?;
///     let mut target = FileStorage::open(new)?;
///     let term = source.restore(GroupId::ZERO)?.hard_state.term.next();
///     let recovered = force_new_cluster(&mut source, &mut target, cluster, term)?;
///     println!("copied the log up to entry {}", recovered.taken_over);
///     Ok(())
/// }
/// ```
///
/// # Errors
///
/// Returns a [`StartError`] if either storage can't be used. If `target` was empty before the call,
/// an error leaves it incomplete, so delete it before you try again.
///
/// The function also fails if the survivor runs many groups. Use
/// [`GroupHost::recover`](crate::GroupHost::recover) for such a node.
pub fn force_new_cluster(
    source: &mut dyn Storage,
    target: &mut dyn Storage,
    cluster: ClusterId,
    term: Term,
) -> Result<NewCluster, StartError> {
    let Some(old) = source.identity() else { return Err(StartError::Missing("survivor")) };
    if source.restore(GroupId::ZERO).is_ok_and(|log| log.has_wrong_state()) {
        return Err(StartError::WrongState { group: GroupId::ZERO });
    }
    let peer = Peer { node: old.peer.node, incarnation: new_incarnation()? };
    let identity = Identity { cluster, peer };
    raft_host::force_new_cluster(source, target, identity, term)
        .map_err(|error| StartError::Refound(Box::new(error)))
}

fn new_incarnation() -> Result<Incarnation, StartError> {
    let number = u128::from(random_u64()?) << 64 | u128::from(random_u64()?);
    Ok(Incarnation::new(number))
}
