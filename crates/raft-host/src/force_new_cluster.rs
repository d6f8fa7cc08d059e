//! `force_new_cluster`: initializes an empty storage from the log of a survivor, as a new cluster
//! of one member, for a group that lost its quorum for good.
//!
//! * Everything in the log of the survivor counts as committed, and a last entry, of a term above
//!   all earlier ones, makes its node the only voter. This is outside of §6: no quorum agreed to
//!   it.
//! * Earlier memberships are not copied: snapshot and log contain only the single voter. Otherwise
//!   a joining node with only the beginning of the log would use an old membership, in which it may
//!   be a voter together with other joining nodes: two of them could elect each other.
//! * The new disk has another cluster id and another incarnation, so that members of the old
//!   cluster are refused at the handshake, with an old disk or an empty one.
//! * The disk of the survivor is only read.
//! * The identity is written first: an interrupted copy belongs to the new cluster but is
//!   incomplete. The caller writes it to a directory from which no node starts.
//!
//! Recovery writes a copy, because a crash during an edit in place could leave a mix of the old and
//! new clusters. It keeps only one survivor, because we'd first have to make the logs of several
//! identical.

use std::sync::Arc;

use raft_core::{
    Base, Entry, EntryId, GroupId, HardState, Identity, Index, Member, Membership, Payload,
    PayloadKind, Persist, SnapshotError, SnapshotMeta, Term,
};
use raft_storage::{Storage, StorageError};

/// The result of [`force_new_cluster`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct NewCluster {
    /// The last entry that was copied. All entries up to this one are committed in the new cluster.
    pub taken_over: EntryId,
    /// The new membership, which follows the copied entries and has a single voter.
    pub membership: Membership,
}

/// The reason why a new cluster can't be created from a surviving node.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ForceNewClusterError {
    /// The new disk already belongs to a node.
    #[error("the new disk already belongs to {disk}")]
    NotBlank {
        /// Identity of the node that owns the disk.
        disk: Identity,
    },
    /// The surviving node's log can't be used, for the given reason.
    #[error("{0}")]
    Unfit(&'static str),
    /// An entry is missing from the surviving node's log.
    #[error("the surviving node's log is missing entry {index}")]
    Gap {
        /// The index of the first missing entry.
        index: Index,
    },
    /// The surviving node's disk failed.
    #[error("error on the surviving node's disk: {0}")]
    Source(StorageError),
    /// The new disk failed.
    #[error("error on the new disk: {0}")]
    Target(StorageError),
    /// The snapshot could not be read or written.
    #[error("{0}")]
    Snapshot(SnapshotError),
}

/// Creates a new single-node cluster from a surviving node's data.
///
/// This copies the snapshot and the log from `source` to the empty storage `target`, and
/// initializes `target` with `identity`. It then appends an entry in `term` that makes this node
/// the only voter. Copied entries keep their IDs, but membership changes become no-ops.
///
/// The checksums of the snapshot and of every entry are verified during the copy. Everything is
/// durable when this returns.
///
/// # Errors
///
/// Returns [`ForceNewClusterError`]. The target may be partly written after an error, so delete it.
pub fn force_new_cluster(
    source: &mut dyn Storage,
    target: &mut dyn Storage,
    identity: Identity,
    term: Term,
) -> Result<NewCluster, ForceNewClusterError> {
    force_new_cluster_with(source, target, identity, term, None)
}

/// As [`force_new_cluster`]. A state machine that holds its blobs can start without some: with
/// `salvaged_to`, lost blobs are left out, and so is the log after that entry.
pub fn force_new_cluster_with(
    source: &mut dyn Storage,
    target: &mut dyn Storage,
    identity: Identity,
    term: Term,
    salvaged_to: Option<EntryId>,
) -> Result<NewCluster, ForceNewClusterError> {
    if let Some(disk) = target.identity() {
        return Err(ForceNewClusterError::NotBlank { disk });
    }
    if source.groups().iter().any(|group| *group != GroupId::ZERO) {
        return Err(ForceNewClusterError::Unfit(
            "the surviving node has several groups, but only group 0 would be copied: start its \
             host and call `GroupHost::recover` instead",
        ));
    }
    let restored = source.restore(GroupId::ZERO).map_err(ForceNewClusterError::Source)?;
    let own = identity.peer.node;
    let newest = restored.memberships.last();
    let covered = restored.snapshot.as_ref().map(|snapshot| &snapshot.membership);
    let newest = newest.or(covered);
    let member = newest.or(restored.created.as_ref()).and_then(|last| last.members().get(&own));
    let same = source.identity().filter(|old| old.peer.node == own);
    let unfit = ForceNewClusterError::Unfit;
    let old = same.ok_or_else(|| unfit("the source disk belongs to a different node"))?;
    let member =
        member.ok_or_else(|| unfit("the node is not a member according to the surviving log"))?;
    if old.cluster == identity.cluster || old.peer.incarnation == identity.peer.incarnation {
        return Err(unfit(
            "the new disk must have a different cluster ID and incarnation than the old one",
        ));
    }
    if term <= restored.hard_state.term {
        return Err(unfit("the new term must be higher than the surviving node's term"));
    }
    let member = Member { incarnation: Some(identity.peer.incarnation), ..member.clone() };
    let alone = Membership::bootstrap([(own, member)].into());
    target.initialize(identity).map_err(ForceNewClusterError::Target)?;
    if let Some(types) = source.types().map_err(ForceNewClusterError::Source)? {
        target.set_types(&types).map_err(ForceNewClusterError::Target)?;
    }
    let snapshot = restored.snapshot.as_ref();
    let base = match snapshot {
        Some(snapshot) => {
            Base::Installed(copy_snapshot(source, target, snapshot, &alone, salvaged_to.is_some())?)
        }
        None => Base::Created(alone.clone()),
    };
    let first = snapshot.map_or(restored.base, |snapshot| snapshot.last_included);
    let mut log = Copy { target, term, base: Some(base) };
    log.write(Vec::new(), first)?;
    let last = salvaged_to.unwrap_or(restored.last);
    log.entries(source, first, last)?;
    let id = EntryId::new(term, last.index.next());
    let membership = alone.brought_by(id);
    log.write(vec![Entry { id, payload: Payload::membership(&membership) }], id)?;
    Ok(NewCluster { taken_over: last, membership })
}

/// Copies a snapshot with the new membership, which gives it another id.
fn copy_snapshot(
    source: &dyn Storage,
    target: &dyn Storage,
    snapshot: &SnapshotMeta,
    alone: &Membership,
    accepts_lost_blobs: bool,
) -> Result<SnapshotMeta, ForceNewClusterError> {
    let from = source.snapshots().map(Arc::new).map_err(ForceNewClusterError::Snapshot)?;
    let to = target.snapshots().map_err(ForceNewClusterError::Snapshot)?;
    let data = if accepts_lost_blobs {
        from.accept_lost_blobs();
        to.accept_lost_blobs();
        // It opens a snapshot whose files are missing too, and gives its blobs as parts.
        from.open_without_blobs(GroupId::ZERO, snapshot)
    } else {
        from.open_source(GroupId::ZERO, snapshot.id)
    };
    let mut data = data.map_err(ForceNewClusterError::Snapshot)?;
    let membership = alone.clone().brought_by(snapshot.membership.id());
    let copied = to.build_of(GroupId::ZERO, snapshot.last_included, &membership, &mut *data);
    copied.map_err(ForceNewClusterError::Snapshot)
}

/// The state of copying a log to the new disk.
struct Copy<'a> {
    target: &'a mut dyn Storage,
    term: Term,
    /// The base, until the first write takes it.
    base: Option<Base>,
}

impl Copy<'_> {
    /// Copies the entries after `first` up to `last`, `COPY_BYTES` at a time.
    fn entries(
        &mut self,
        source: &mut dyn Storage,
        first: EntryId,
        last: EntryId,
    ) -> Result<(), ForceNewClusterError> {
        let mut next = first.index.next();
        while next <= last.index {
            let range = next..last.index.next();
            let entries = source.entries(GroupId::ZERO, range, COPY_BYTES);
            let mut entries = entries.map_err(ForceNewClusterError::Source)?;
            for entry in &mut entries {
                if entry.payload.kind() == PayloadKind::Membership {
                    entry.payload = Payload::no_op();
                }
            }
            let Some(end) = entries.last().map(|entry| entry.id) else {
                return Err(ForceNewClusterError::Gap { index: next });
            };
            self.write(entries, end)?;
            next = end.index.next();
        }
        Ok(())
    }

    /// Writes entries, with a commit hint that covers them all.
    fn write(&mut self, entries: Vec<Entry>, end: EntryId) -> Result<(), ForceNewClusterError> {
        let state = HardState { term: self.term, voted_for: None, commit: end.index };
        // No node runs on this storage yet, so the write needs no receipt.
        let write = Persist::unnumbered(state, self.base.take(), entries);
        self.target.persist(&[(GroupId::ZERO, write)]).map_err(ForceNewClusterError::Target)
    }
}

/// Entries of this many bytes are held in memory at once.
const COPY_BYTES: u64 = 1 << 20;
