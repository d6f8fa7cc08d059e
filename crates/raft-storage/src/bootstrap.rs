//! `bootstrap`: initializes an empty storage with a state, for a new cluster that is restored from
//! a backup.
//!
//! * The state becomes a snapshot of [`FIRST`], and the log begins after it, as if a leader had
//!   installed it (Figure 13). Every member that starts from the same state with the same members
//!   has the same entry there, so the Log Matching Property holds. The checksum of the state
//!   is the id of the history, so members that start from different states refuse each other.
//! * The identity is written first: an interrupted disk belongs to the new cluster but is empty.
//!   Its node waits, and never begins with an empty log.

use core::fmt;

use crc_fast::{CrcAlgorithm, Digest};
use raft_core::{
    Base, EntryId, FatalError, GroupId, HardState, HistoryId, Identity, Index, Membership, Persist,
    SnapshotError, SnapshotMeta, SnapshotSource, StateMachine, Term,
};

use crate::applier::framed_alone;
use crate::{Applier, SnapshotManager, Storage, StorageError};

/// The id of the entry that stands for the initial state: the first entry of the first term.
pub const FIRST: EntryId = EntryId::new(Term::new(1), Index::new(1));

/// Why a storage cannot be initialized with a state.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum BootstrapError {
    /// The storage already belongs to a node.
    NotBlank {
        /// Identity of the node that owns the disk.
        disk: Identity,
    },
    /// The disk failed.
    Storage(StorageError),
    /// The snapshot could not be written.
    Snapshot(SnapshotError),
    /// The state machine returned an error.
    StateMachine(FatalError),
}

impl fmt::Display for BootstrapError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotBlank { disk } => write!(f, "this disk belongs to {disk} already"),
            Self::Storage(error) => error.fmt(f),
            Self::Snapshot(error) => error.fmt(f),
            Self::StateMachine(halt) => halt.fmt(f),
        }
    }
}

impl std::error::Error for BootstrapError {}

/// Initializes an empty storage with its owner, a first membership, and the state of `machine` as
/// its first snapshot. Durable on return.
///
/// # Errors
///
/// [`BootstrapError`]. The storage may be partly written then: remove it.
pub fn bootstrap(
    storage: &mut dyn Storage,
    identity: Identity,
    membership: &Membership,
    machine: &dyn StateMachine,
) -> Result<SnapshotMeta, BootstrapError> {
    if let Some(disk) = storage.identity() {
        return Err(BootstrapError::NotBlank { disk });
    }
    storage.initialize(identity).map_err(BootstrapError::Storage)?;
    let manager = storage.snapshots().map_err(BootstrapError::Snapshot)?;
    let (snapshot, write) = bootstrap_group(&manager, GroupId::ZERO, membership, machine)?;
    storage.persist(&[(GroupId::ZERO, write)]).map_err(BootstrapError::Storage)?;
    Ok(snapshot)
}

/// Writes the state of `machine` as the first snapshot of a group. Returns it, and the write with
/// which the log of the group begins. The group does not run yet, so that needs no receipt.
///
/// # Errors
///
/// [`BootstrapError::StateMachine`] and [`BootstrapError::Snapshot`].
pub fn bootstrap_group(
    manager: &SnapshotManager,
    group: GroupId,
    membership: &Membership,
    machine: &dyn StateMachine,
) -> Result<(SnapshotMeta, Persist), BootstrapError> {
    let membership = &membership.clone().restored_from(checksum(machine)?, FIRST);
    let state = machine.snapshot().map_err(BootstrapError::StateMachine)?;
    let mut source = framed_alone(state);
    first_write(manager, group, membership, &mut source).map_err(BootstrapError::Snapshot)
}

/// Writes the first snapshot of a group. Returns it, and the write with which the log begins.
pub(crate) fn first_write(
    manager: &SnapshotManager,
    group: GroupId,
    membership: &Membership,
    data: &mut dyn SnapshotSource,
) -> Result<(SnapshotMeta, Persist), SnapshotError> {
    let snapshot = manager.build_of(group, FIRST, membership, data)?;
    let state = HardState { term: FIRST.term, commit: FIRST.index, ..HardState::default() };
    let base = Some(Base::Installed(snapshot.clone()));
    Ok((snapshot, Persist::unnumbered(state, base, Vec::new())))
}

/// Writes the state and the sessions of `applier` as a snapshot with which a group begins another
/// history. Returns the writes that put it in the place of the group's log, for one call of
/// [`Storage::persist`].
///
/// The id of `membership` is the entry that stands for the state. Its term and its index have to be
/// above all that the group has used, so that no state machine takes its own state for newer.
///
/// # Errors
///
/// [`BootstrapError::StateMachine`] and [`BootstrapError::Snapshot`].
pub fn begin_history(
    manager: &SnapshotManager,
    group: GroupId,
    history: HistoryId,
    membership: Membership,
    applier: &Applier,
) -> Result<[(GroupId, Persist); 2], BootstrapError> {
    let first = membership.id();
    let membership = membership.restored_from(history, first);
    let mut source = applier.freeze().map_err(BootstrapError::StateMachine)?;
    let snapshot = manager.build_of(group, first, &membership, &mut source);
    let snapshot = snapshot.map_err(BootstrapError::Snapshot)?;
    let state = HardState { term: first.term, commit: first.index, ..HardState::default() };
    // The note replaces what the replica remembers about its place in the old history.
    let note = Membership::default().brought_by(first);
    let write = |base| (group, Persist::unnumbered(state, Some(base), Vec::new()));
    Ok([Base::Installed(snapshot), Base::Created(note)].map(write))
}

/// The checksum of the snapshot of a state, with its length. The order of the bytes does not count,
/// because equal hash maps write their entries in different orders.
fn checksum(machine: &dyn StateMachine) -> Result<HistoryId, BootstrapError> {
    let mut state = machine.snapshot().map_err(BootstrapError::StateMachine)?;
    let mut counts = [0_u64; 256];
    while let Some(chunk) = state.next_chunk().map_err(BootstrapError::Snapshot)? {
        for byte in &chunk {
            counts[usize::from(*byte)] += 1;
        }
    }
    let mut digest = Digest::new(CrcAlgorithm::Crc64Nvme);
    for count in counts {
        digest.update(&count.to_le_bytes());
    }
    Ok(HistoryId::new(u128::from(digest.finalize()) << 64 | u128::from(counts.iter().sum::<u64>())))
}
