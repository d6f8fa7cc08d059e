//! What leaves the core: jobs for three queues, their receipts, notices and one deadline.
//!
//! * A *promise* is a message that must still be true after a crash. Promises are private to the
//!   [`Persist`] they depend on and come out only by consuming it, which only `raft_storage::write`
//!   does.
//! * Receipts have no public constructor: they exist only after a write.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::ops::Range;
use core::time::Duration;

use crate::{
    Entries, Entry, EntryId, Epoch, Index, Membership, Message, NodeId, Peer, ReadError,
    RefusedProposal, RoleCause, RoleName, SnapshotMeta, Term, Ticket, Time, WriteId,
};

/// Figure 2's persistent state without the log, plus a commit hint that shortens restarts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct HardState {
    /// `currentTerm`: latest term this node has seen.
    pub term: Term,
    /// `votedFor`: the candidate that received this node's vote in that term.
    pub voted_for: Option<NodeId>,
    /// An index known to be committed and in the log; at most the last index of the log.
    pub commit: Index,
}

/// Where the log begins.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Base {
    /// The initial membership is written to an empty disk. The log begins at index 1.
    ///
    /// With an [id](Membership::id) above zero it is a note of the replica about itself, such as
    /// the entry from which it is a member. A note may come at any time. It replaces the earlier
    /// `Created` and leaves the log as it is.
    Created(Membership),
    /// This snapshot covers the log up to its last entry, and the log now begins after `upto`, at
    /// or below that. What lies between is kept for followers that are a little behind.
    Compacted {
        /// The newest snapshot, durable already.
        snapshot: SnapshotMeta,
        /// The entry right before the first that is kept.
        upto: EntryId,
    },
    /// The log is replaced by this snapshot; nothing above it is kept (Figure 13, step 7).
    Installed(SnapshotMeta),
}

/// One atomic, ordered write: base first, then entries, with the hard state.
#[derive(Clone, Debug, Hash)]
#[must_use = "a node makes no progress until its writes are durable"]
pub struct Persist {
    pub(crate) id: WriteId,
    pub(crate) hard_state: HardState,
    pub(crate) base: Option<Box<Base>>,
    pub(crate) entries: Entries,
    pub(crate) copies: Vec<Entry>,
    pub(crate) changed: bool,
    pub(crate) promises: Vec<Message>,
}

impl Persist {
    /// A write that belongs to no node: for tools that build a disk, and for tests of storages.
    ///
    /// Every node refuses its receipt, so it cannot make anything look durable.
    pub fn unnumbered(hard_state: HardState, base: Option<Base>, entries: Vec<Entry>) -> Self {
        let (id, promises) = (WriteId::ZERO, Vec::new());
        let (base, entries) = (base.map(Box::new), entries.into());
        Self { id, hard_state, base, entries, copies: Vec::new(), changed: true, promises }
    }

    /// Adds copies of missing entries to the write, for tests of storages.
    pub fn with_copies(mut self, copies: Vec<Entry>) -> Self {
        self.copies = copies;
        self
    }

    /// Numbers the write; receipts are handed back in this order.
    pub const fn id(&self) -> WriteId {
        self.id
    }

    /// Term, vote and commit hint as they are to be found after this write.
    pub const fn hard_state(&self) -> HardState {
        self.hard_state
    }

    /// The new start of the log, if it changes.
    pub fn base(&self) -> Option<&Base> {
        self.base.as_deref()
    }

    /// Entries that replace everything from the index of the first one on.
    pub const fn entries(&self) -> &Entries {
        &self.entries
    }

    /// Copies of damaged entries ([`Restored::holes`]), ascending: written in addition to them, and
    /// read in their place.
    ///
    /// [`Restored::holes`]: crate::Restored::holes
    pub fn copies(&self) -> &[Entry] {
        &self.copies
    }

    /// Whether there is nothing to write: its promises only wait for earlier writes.
    pub fn is_empty(&self) -> bool {
        !self.changed && self.base.is_none() && self.entries.is_empty() && self.copies.is_empty()
    }

    /// Turns a write that is durable into its receipt and the promises it frees.
    ///
    /// Called by `raft_storage::write` alone, after the storage returned `Ok`.
    pub fn into_persisted(self) -> (Persisted, Vec<Message>) {
        (Persisted { id: self.id }, self.promises)
    }
}

/// The receipt for a [`Persist`].
#[derive(Debug)]
#[must_use = "the node waits for it"]
pub struct Persisted {
    pub(crate) id: WriteId,
}

/// Requests entries that are no longer in memory.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Load {
    pub(crate) range: Range<Index>,
    pub(crate) bytes_max: u64,
    pub(crate) purpose: LoadPurpose,
}

/// What loaded entries are for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum LoadPurpose {
    /// To be applied here.
    Apply,
    /// For a follower that is behind, in this replication session.
    Replicate { to: NodeId, epoch: Epoch },
    /// For a member that misses the entry.
    Repair { to: NodeId },
}

impl Load {
    /// The indexes to load: at least the first one, and as many more as fit.
    pub fn range(&self) -> Range<Index> {
        self.range.clone()
    }

    /// Limit in bytes; the first entry is returned whatever its size.
    pub const fn bytes_max(&self) -> u64 {
        self.bytes_max
    }

    /// Creates the receipt from the entries on the disk, which begin with the first of the range.
    pub fn into_loaded(self, entries: Vec<Entry>) -> Loaded {
        Loaded { load: self, entries: entries.into() }
    }
}

/// The receipt for a [`Load`].
#[derive(Debug)]
#[must_use = "the node waits for it"]
pub struct Loaded {
    pub(crate) load: Load,
    pub(crate) entries: Entries,
}

/// Committed entries to apply, in order and without gaps.
#[derive(Debug)]
#[must_use = "the node waits for the receipt"]
pub struct Apply {
    pub(crate) entries: Entries,
    pub(crate) tickets: Vec<(Index, Ticket)>,
}

impl Apply {
    /// The committed entries.
    pub const fn entries(&self) -> &Entries {
        &self.entries
    }

    /// The callers that wait for an answer, by ascending index of their entries.
    pub fn tickets(&self) -> &[(Index, Ticket)] {
        &self.tickets
    }

    /// The receipt, once all of it is applied.
    pub fn into_applied(self) -> Applied {
        let last = self.entries.last().map_or(EntryId::ZERO, |entry| entry.id);
        Applied { last, cost: self.entries.cost() }
    }
}

/// The receipt for an [`Apply`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use = "the node waits for it"]
pub struct Applied {
    pub(crate) last: EntryId,
    pub(crate) cost: u64,
}

impl Applied {
    /// Its size against `apply_backlog_bytes_max`, in bytes.
    pub const fn cost(&self) -> u64 {
        self.cost
    }

    /// The last applied entry.
    pub const fn last(&self) -> EntryId {
        self.last
    }
}

/// Requests that the state machine is restored from a snapshot.
#[derive(Debug)]
#[must_use = "the node waits for the receipt"]
pub struct Restore {
    pub(crate) snapshot: SnapshotMeta,
}

impl Restore {
    /// The snapshot, published and verified on this disk.
    pub const fn snapshot(&self) -> &SnapshotMeta {
        &self.snapshot
    }

    /// Creates the receipt after the state machine was restored.
    pub fn into_applied(self) -> Applied {
        Applied { last: self.snapshot.last_included, cost: 0 }
    }
}

/// The next job for the state machine. Jobs must run in the order in which they are taken.
#[derive(Debug)]
#[must_use = "the node waits for the receipt"]
pub enum ApplyJob {
    /// Committed entries.
    Apply(Apply),
    /// A snapshot that was installed.
    Restore(Restore),
    /// A snapshot is to be taken of the state at this point.
    Capture(Capture),
}

/// The state machine is to be frozen and written as a snapshot.
///
/// Freezing is cheap and happens between two applies, on the thread of the state machine. Another
/// thread then reads, writes and publishes the bytes.
#[derive(Debug)]
#[must_use = "the node waits for the receipt"]
pub struct Capture {
    pub(crate) last_included: EntryId,
    pub(crate) membership: Membership,
}

impl Capture {
    /// The last entry applied before the snapshot.
    pub const fn last_included(&self) -> EntryId {
        self.last_included
    }

    /// The membership in force at that entry, with the entry that brought it.
    pub const fn membership(&self) -> &Membership {
        &self.membership
    }

    /// The receipt: the snapshot is published and durable.
    ///
    /// # Panics
    ///
    /// If the snapshot covers another entry than the job's: the host mixed up its jobs.
    pub fn into_captured(self, snapshot: SnapshotMeta) -> Captured {
        assert!(snapshot.last_included == self.last_included, "the snapshot that was asked for");
        Captured { snapshot: Some(snapshot) }
    }

    /// Creates the receipt of a failed capture. The log is kept, and a snapshot is requested again
    /// later.
    pub fn into_failed(self) -> Captured {
        Captured { snapshot: None }
    }
}

/// The receipt for a [`Capture`].
#[derive(Debug)]
#[must_use = "the node waits for it"]
pub struct Captured {
    pub(crate) snapshot: Option<SnapshotMeta>,
}

impl Captured {
    /// The snapshot, unless the capture has failed.
    pub const fn snapshot(&self) -> Option<&SnapshotMeta> {
        self.snapshot.as_ref()
    }
}

/// Requests that a snapshot is fetched from a peer, verified, and published on this disk.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Fetch {
    pub(crate) from: NodeId,
    pub(crate) snapshot: SnapshotMeta,
}

impl Fetch {
    /// The node that offered it. Any node that holds the same snapshot can serve it.
    pub const fn from(&self) -> NodeId {
        self.from
    }

    /// What is offered.
    pub const fn snapshot(&self) -> &SnapshotMeta {
        &self.snapshot
    }

    /// Creates the receipt after the snapshot was published.
    pub fn into_fetched(self) -> Fetched {
        Fetched { snapshot: self.snapshot, is_complete: true }
    }

    /// Creates the receipt of a failed fetch. Received chunks are kept for the next attempt, which
    /// may use another snapshot or another node.
    pub fn into_failed(self) -> Fetched {
        Fetched { snapshot: self.snapshot, is_complete: false }
    }
}

/// The receipt for a [`Fetch`].
#[derive(Debug)]
#[must_use = "the node waits for it"]
pub struct Fetched {
    pub(crate) snapshot: SnapshotMeta,
    pub(crate) is_complete: bool,
}

impl Fetched {
    /// The snapshot that was offered.
    pub const fn snapshot(&self) -> &SnapshotMeta {
        &self.snapshot
    }
}

/// An event that the host reports to callers, operators or the transport.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Notice {
    /// The role, the term or the known leader changed.
    RoleChanged {
        /// The current term.
        term: Term,
        /// The new role.
        role: RoleName,
        /// The leader of the term, if known.
        leader: Option<NodeId>,
        /// The cause of the last change in this step.
        cause: RoleCause,
    },
    /// A read may be answered as soon as `index` is applied here.
    ReadReady {
        /// The ticket that the caller passed to `read`.
        ticket: Ticket,
        /// The read index: apply up to here, then read.
        index: Index,
        /// The maximum age of the state; zero for linearizable reads and for reads that a heartbeat
        /// round confirmed.
        age: Duration,
    },
    /// A read ended without an index. Reads change nothing, so it may be repeated.
    ReadFailed {
        /// The ticket that the caller passed to `read`.
        ticket: Ticket,
        /// The reason.
        error: ReadError,
    },
    /// The entry left this log. Another node may still hold it: the outcome is unknown.
    Dropped {
        /// The ticket that the caller passed with the proposal.
        ticket: Ticket,
    },
    /// A proposal was refused and will never be applied. It can be proposed again.
    Refused {
        /// The ticket that the caller passed with the proposal.
        ticket: Ticket,
        /// The reason.
        reason: RefusedProposal,
    },
    /// The membership changed.
    MembershipChanged {
        /// The membership, with the entry that brought it.
        membership: Membership,
    },
    /// The current membership is committed. Nodes that are not in it have left the group.
    MembershipCommitted {
        /// The membership, with the entry that brought it.
        membership: Membership,
    },
    /// The nodes to connect to changed: see [`peer_list`](crate::RaftNode::peer_list).
    RosterChanged,
    /// Leadership was not transferred in time: this node keeps leading.
    TransferFailed {
        /// The target of the transfer.
        to: NodeId,
    },
    /// This node stepped down because its disk is stalled.
    DiskStalled,
    /// A missing entry was received from another member and will be written.
    EntryRepaired {
        /// The entry that was repaired.
        id: EntryId,
    },
    /// A snapshot of this node is published; the log up to it may have been dropped.
    SnapshotTaken {
        /// The new snapshot.
        snapshot: SnapshotMeta,
    },
    /// A snapshot could not be taken. The log is kept, and it is tried again later.
    SnapshotFailed,
    /// Messages of a peer are refused.
    PeerRefused {
        /// The node whose message was refused.
        peer: Peer,
        /// The reason.
        reason: RefusalReason,
    },
    /// A message that no correct peer sends. It is dropped. Treat it as an alarm in production and
    /// as a failure in simulation.
    Violation(Violation),
}

/// Why the messages of a peer are refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum RefusalReason {
    /// The incarnation of its disk is not the recorded one: the disk was wiped, replaced or
    /// restored.
    ForeignIncarnation,
    /// The message was for another node.
    WrongAddressee,
}

/// A violation of the protocol by another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Violation {
    /// Another node claims to lead the term that this node leads.
    TwoLeaders {
        /// The term with two leaders.
        term: Term,
        /// The other node that claims to lead it.
        from: NodeId,
    },
    /// A leader sent another entry for an index that is committed here.
    CommittedConflict {
        /// The index at which the entries differ.
        index: Index,
        /// The leader that sent the other entry.
        from: NodeId,
    },
    /// A follower no longer has an entry that it acknowledged as durable: its disk lost it. Its
    /// acknowledgements cannot be trusted; the remedy is to remove the node and to add it again.
    AcknowledgedLost {
        /// The entry that it no longer has.
        index: Index,
        /// The follower that lost the entry.
        from: NodeId,
    },
    /// A follower acknowledged more than was ever sent to it.
    UnsentAcknowledged {
        /// The index it claims.
        index: Index,
        /// The follower that acknowledged the entry.
        from: NodeId,
    },
}

/// When to call the node, and why.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Deadline {
    /// The time at which to call [`handle_timeout`](crate::RaftNode::handle_timeout).
    pub at: Time,
    /// The timer that expires.
    pub reason: DeadlineReason,
}

/// The reason of a [`Deadline`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeadlineReason {
    /// Nothing is due: the node waits to be added or for its disk.
    None,
    /// No leader was heard: the node starts an election.
    Election,
    /// The election has no result: the node starts another one.
    Campaign,
    /// The leader starts a heartbeat round.
    Heartbeat,
    /// A follower repeats its request for a read index.
    ReadIndex,
    /// Missing entries are requested again, or the reports of the other initial members.
    Repair,
}
