//! `bootstrap`: initializes an empty storage with a state, for a new cluster that is restored from
//! a backup.
//!
//! * The state becomes a snapshot of [`FIRST`], and the log begins after it, as if a leader had
//!   installed it (Figure 13). Every member that starts from the same state with the same members
//!   has the same entry there, so the Log Matching Property holds. The checksum of the state
//!   is the id of the history, so members that start from different states refuse each other.
//! * The identity is written first: an interrupted disk belongs to the new cluster but is empty.
//!   Its node waits, and never begins with an empty log.

use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use crc_fast::{CrcAlgorithm, Digest};
use raft_core::{
    Base, EntryId, FatalError, GroupId, HardState, HistoryId, Identity, Index, Membership, Persist,
    SnapshotCursor, SnapshotError, SnapshotMeta, SnapshotSource, StateMachine, Term,
};
use raft_storage::{Cache, SnapshotManager, Storage, StorageError, read_ahead};

use crate::Applier;
use crate::applier::framed_alone;

/// The ID of the entry that represents a group's initial state: index 1 in term 1.
pub const FIRST: EntryId = EntryId::new(Term::new(1), Index::new(1));

/// Why a storage cannot be initialized with a state.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BootstrapError {
    /// The storage already belongs to a node.
    #[error("this disk already belongs to {disk}")]
    NotBlank {
        /// Identity of the node that owns the disk.
        disk: Identity,
    },
    /// The disk failed.
    #[error("{0}")]
    Storage(StorageError),
    /// The snapshot could not be written.
    #[error("{0}")]
    Snapshot(SnapshotError),
    /// The state machine returned an error.
    #[error("{0}")]
    StateMachine(FatalError),
}

/// Initializes an empty storage with a node identity, an initial membership, and the state of
/// `machine` as its first snapshot. Everything is durable when this returns.
///
/// # Errors
///
/// Returns [`BootstrapError`]. The storage may be partly written after an error, so delete it.
pub fn bootstrap(
    storage: &mut dyn Storage,
    identity: Identity,
    membership: &Membership,
    machine: &dyn StateMachine,
) -> Result<SnapshotMeta, BootstrapError> {
    initialize(storage, identity, |manager| {
        bootstrap_group(manager, GroupId::ZERO, membership, machine)
    })
}

/// Like [`bootstrap`], but gives the log the ID `lineage` instead of deriving one from the state.
///
/// # Errors
///
/// Returns the same errors as [`bootstrap`].
pub fn bootstrap_with_lineage(
    storage: &mut dyn Storage,
    identity: Identity,
    membership: &Membership,
    machine: &dyn StateMachine,
    lineage: HistoryId,
) -> Result<SnapshotMeta, BootstrapError> {
    initialize(storage, identity, |manager| {
        let mut state = framed_alone(machine.snapshot().map_err(BootstrapError::StateMachine)?);
        let membership = membership.clone().restored_from(lineage, FIRST);
        first_write(manager, GroupId::ZERO, &membership, &mut state)
            .map_err(BootstrapError::Snapshot)
    })
}

/// Writes the identity, the snapshot that `build` makes, and the start of the log, in that order.
fn initialize(
    storage: &mut dyn Storage,
    identity: Identity,
    build: impl FnOnce(&SnapshotManager) -> Result<(SnapshotMeta, Persist), BootstrapError>,
) -> Result<SnapshotMeta, BootstrapError> {
    if let Some(disk) = storage.identity() {
        return Err(BootstrapError::NotBlank { disk });
    }
    storage.initialize(identity).map_err(BootstrapError::Storage)?;
    let manager = storage.snapshots().map_err(BootstrapError::Snapshot)?;
    let (snapshot, write) = build(&manager)?;
    storage.persist(&[(GroupId::ZERO, write)]).map_err(BootstrapError::Storage)?;
    Ok(snapshot)
}

/// Writes the state of `machine` as a group's first snapshot. Returns the snapshot and the first
/// write of the group's log. The group isn't running yet, so that write needs no receipt.
///
/// # Errors
///
/// Returns [`BootstrapError::StateMachine`] or [`BootstrapError::Snapshot`].
pub fn bootstrap_group(
    manager: &SnapshotManager,
    group: GroupId,
    membership: &Membership,
    machine: &dyn StateMachine,
) -> Result<(SnapshotMeta, Persist), BootstrapError> {
    let state = machine.snapshot().map_err(BootstrapError::StateMachine)?;
    let counts = Arc::new(Mutex::new(ByteCounts([0; 256])));
    let mut source = framed_alone(Box::new(Counted { state, counts: Arc::clone(&counts) }));
    let membership = || {
        let history = counts.lock().unwrap_or_else(PoisonError::into_inner).checksum();
        membership.clone().restored_from(history, FIRST)
    };
    let snapshot = read_ahead(&mut source, |source| {
        if !manager.has_files_of(group) || !manager.list_of(group).is_empty() {
            return manager.build_with(group, FIRST, membership, source, Cache::Bypassed);
        }
        // The state machine has put its blobs here, so the snapshot only names them. The history
        // still depends on all bytes, because other members may have them in memory.
        while source.next_chunk()?.is_some() {}
        let parts = machine.snapshot().map_err(SnapshotError::io)?;
        manager.build_with(group, FIRST, membership, &mut framed_alone(parts), Cache::Bypassed)
    });
    snapshot.map(begin_with).map_err(BootstrapError::Snapshot)
}

/// Writes the first snapshot of a group. Returns it, and the write with which the log begins.
pub(crate) fn first_write(
    manager: &SnapshotManager,
    group: GroupId,
    membership: &Membership,
    data: &mut dyn SnapshotSource,
) -> Result<(SnapshotMeta, Persist), SnapshotError> {
    // The cursor gives no blobs, which a member of an earlier version could not read.
    manager.build_of(group, FIRST, membership, &mut SnapshotCursor::new(data)).map(begin_with)
}

fn begin_with(snapshot: SnapshotMeta) -> (SnapshotMeta, Persist) {
    let state = HardState { term: FIRST.term, commit: FIRST.index, ..HardState::default() };
    let base = Some(Base::Installed(snapshot.clone()));
    (snapshot, Persist::unnumbered(state, base, Vec::new()))
}

/// Starts a group's log over from the state and the sessions of `applier`, as a new log lineage.
/// This writes a snapshot and returns the writes that replace the old log. Pass them all to one
/// call of [`Storage::persist`].
///
/// `membership` names the new lineage, and its ID is the entry that represents the state. That
/// entry's term and index must be higher than any that the group has used, so that no state machine
/// mistakes its own state for a newer one.
///
/// # Errors
///
/// Returns [`BootstrapError::StateMachine`] or [`BootstrapError::Snapshot`].
pub fn begin_history(
    manager: &SnapshotManager,
    group: GroupId,
    membership: &Membership,
    applier: &Applier,
) -> Result<[(GroupId, Persist); 2], BootstrapError> {
    let first = membership.id();
    let mut source = applier.freeze().map_err(BootstrapError::StateMachine)?;
    let snapshot =
        manager.build_of(group, first, membership, &mut SnapshotCursor::new(&mut source));
    let snapshot = snapshot.map_err(BootstrapError::Snapshot)?;
    let state = HardState { term: first.term, commit: first.index, ..HardState::default() };
    // The note replaces what the replica remembers about its place in the old history.
    let note = Membership::default().brought_by(first);
    let write = |base| (group, Persist::unnumbered(state, Some(base), Vec::new()));
    Ok([Base::Installed(snapshot), Base::Created(note)].map(write))
}

/// How often each byte occurs in the snapshot of a state. The order of the bytes does not count,
/// because equal hash maps write their entries in different orders.
struct ByteCounts([u64; 256]);

impl ByteCounts {
    fn add(&mut self, bytes: &[u8]) {
        // With one table, each of a run of equal bytes would wait for the count of the one before.
        let mut tables = [[0_u64; 256]; 4];
        let (words, rest) = bytes.as_chunks::<4>();
        for word in words {
            for (table, byte) in tables.iter_mut().zip(word) {
                table[usize::from(*byte)] += 1;
            }
        }
        for byte in rest {
            self.0[usize::from(*byte)] += 1;
        }
        for table in &tables {
            self.0.iter_mut().zip(table).for_each(|(count, more)| *count += more);
        }
    }

    /// The checksum of the counts, with their sum.
    fn checksum(&self) -> HistoryId {
        let mut digest = Digest::new(CrcAlgorithm::Crc64Nvme);
        for count in self.0 {
            digest.update(&count.to_le_bytes());
        }
        HistoryId::new(u128::from(digest.finalize()) << 64 | u128::from(self.0.iter().sum::<u64>()))
    }
}

/// Counts the bytes of a state while it is written, so that it is encoded only once.
struct Counted {
    state: Box<dyn SnapshotSource>,
    counts: Arc<Mutex<ByteCounts>>,
}

impl SnapshotSource for Counted {
    fn next_chunk(&mut self) -> Result<Option<Bytes>, SnapshotError> {
        let chunk = self.state.next_chunk()?;
        let mut counts = self.counts.lock().unwrap_or_else(PoisonError::into_inner);
        counts.add(chunk.as_deref().unwrap_or_default());
        Ok(chunk)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Members that different versions have restored must get the same history.
    #[test]
    fn every_byte_is_counted_however_the_chunks_are_cut() {
        let bytes: Vec<u8> = (0..1000_u32).map(|at| (at * at / 7).to_le_bytes()[0]).collect();
        let mut expected = [0; 256];
        for byte in &bytes {
            expected[usize::from(*byte)] += 1;
        }
        for len in [1, 3, 4, 7, 1000] {
            let mut counts = ByteCounts([0; 256]);
            bytes.chunks(len).for_each(|chunk| counts.add(chunk));
            assert_eq!(counts.0, expected);
        }
    }
}
