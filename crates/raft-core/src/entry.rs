//! Log entries.
//!
//! * [`EntryId`] compares by term, then index: its derived order *is* the up-to-date rule (§5.4.1).
//! * A [`Payload`] gets its checksum once and is never encoded again.
//! * A [`LogSlice`] has no gaps: indexes are implied and terms never fall.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;

use bytes::{Bytes, BytesMut};

use crate::{
    Checksum, Entries, Index, Membership, NodeId, SessionLimits, SessionTag, Term, Ticket,
};

/// Identifies an entry for ever (Log Matching, Figure 3): equal ids, equal entries, equal history.
///
/// The derived order compares terms first and indexes second, as §5.4.1 compares logs.
///
/// ```
/// use raft_core::{EntryId, Index, Term};
/// let long = EntryId::new(Term::new(2), Index::new(9));
/// let late = EntryId::new(Term::new(3), Index::new(4));
/// assert!(late > long, "the later term is more up-to-date, whatever the length");
/// ```
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EntryId {
    /// The term of the leader that appended the entry.
    pub term: Term,
    /// Its place in the log.
    pub index: Index,
}

impl EntryId {
    /// Precedes the first entry of every log.
    pub const ZERO: Self = Self { term: Term::ZERO, index: Index::ZERO };

    /// Pairs a term with an index.
    pub const fn new(term: Term, index: Index) -> Self {
        Self { term, index }
    }
}

impl fmt::Display for EntryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.index, self.term)
    }
}

impl fmt::Debug for EntryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// What a payload means to Raft itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum PayloadKind {
    /// No effect: a new leader appends it to commit earlier entries (§5.4.2).
    NoOp,
    /// A command of the application.
    Command,
    /// A membership, in force as soon as it is in the log (§6).
    Membership,
}

/// The node and process that forwarded a payload to the leader.
///
/// Every node sees it when the entry reaches its log, so the proposer finds its waiting ticket
/// again and answers from its own state machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Origin {
    /// The node that accepted the proposal from its caller.
    pub node: NodeId,
    /// A random number of that node's process: tickets are invalid after a restart.
    pub boot: u64,
    /// The caller's ticket at that node.
    pub ticket: Ticket,
}

/// The payload of an entry: opaque bytes, sealed with a checksum by the node that accepted the
/// proposal.
///
/// The checksum covers kind, origin, session tag and bytes. The same bytes and checksum travel
/// through AppendEntries, the log on disk and apply; they are never encoded again, and any reader
/// may [`verify`](Self::verify) them.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Payload {
    kind: PayloadKind,
    pub(crate) is_split: bool,
    origin: Option<Origin>,
    /// Boxed, because few payloads have one.
    session: Option<Arc<SessionTag>>,
    bytes: Bytes,
    checksum: Checksum,
}

impl Payload {
    /// Seals a command of the application.
    pub fn command(bytes: impl Into<Bytes>) -> Self {
        Self::seal(PayloadKind::Command, None, None, bytes.into())
    }

    /// Seals a command with a checksum that the caller computes faster than this crate, for example
    /// with the instructions of the processor: the CRC-32C of both parts, one after the other.
    pub fn command_with(bytes: impl Into<Bytes>, crc32c: impl FnOnce(&[u8], &[u8]) -> u32) -> Self {
        let kind = PayloadKind::Command;
        let mut payload = Self::from_parts(kind, None, None, bytes.into(), Checksum::default());
        let (header, len) = crate::codec::payload_header(&payload);
        payload.checksum = Checksum::new(crc32c(&header[..len], &payload.bytes));
        payload
    }

    /// A command of a client session: applied once, however often it is proposed (thesis §6.3).
    pub fn in_session(tag: SessionTag, bytes: impl Into<Bytes>) -> Self {
        Self::seal(PayloadKind::Command, None, Some(tag), bytes.into())
    }

    /// A request for a new session. The index of its entry becomes the id of the client.
    pub fn open_session(limits: &SessionLimits) -> Self {
        let mut bytes = BytesMut::new();
        limits.encode(&mut bytes);
        let tag = SessionTag { client: Index::ZERO, serial: 0, answered: 0 };
        Self::in_session(tag, bytes)
    }

    /// A request for a new session with a random id, which no other group or history has. It is
    /// written like a step of a split, so that version 0.2 stops at it instead of diverging.
    pub fn open_named_session(client: Index, limits: &SessionLimits) -> Self {
        let mut bytes = BytesMut::from(&[NAMED_SESSION][..]);
        bytes.extend_from_slice(&client.get().to_le_bytes());
        limits.encode(&mut bytes);
        Self::split(bytes)
    }

    /// The client and the encoded limits of [`open_named_session`](Self::open_named_session).
    pub fn named_session(&self) -> Option<(Index, &[u8])> {
        let bytes = self.bytes.strip_prefix(&[NAMED_SESSION]).filter(|_| self.is_split)?;
        let (client, limits) = bytes.split_first_chunk()?;
        Some((Index::new(u64::from_le_bytes(*client)), limits))
    }

    /// Ends a session: its answers are dropped.
    pub fn close_session(client: Index) -> Self {
        Self::in_session(SessionTag { client, serial: 0, answered: 0 }, Bytes::new())
    }

    /// Seals a step of splitting a group. It is replicated as a command, but does not reach
    /// [`StateMachine::apply`](crate::StateMachine::apply). Version 0.1 refuses to decode it.
    pub fn split(step: impl Into<Bytes>) -> Self {
        Self { is_split: true, ..Self::command(step) }.sealed()
    }

    /// Seals the entry a new leader appends (§5.4.2).
    pub fn no_op() -> Self {
        Self::seal(PayloadKind::NoOp, None, None, Bytes::new())
    }

    /// Seals a membership, in force on every node as soon as the entry is in its log (§6).
    pub fn membership(membership: &Membership) -> Self {
        let bytes = crate::codec::encode_membership(membership);
        Self::seal(PayloadKind::Membership, None, None, bytes)
    }

    /// Seals it again with the node that forwards it.
    #[must_use]
    pub(crate) fn with_origin(self, origin: Origin) -> Self {
        Self { origin: Some(origin), ..self }.sealed()
    }

    fn seal(
        kind: PayloadKind,
        origin: Option<Origin>,
        session: Option<SessionTag>,
        bytes: Bytes,
    ) -> Self {
        Self::from_parts(kind, origin, session, bytes, Checksum::default()).sealed()
    }

    fn sealed(self) -> Self {
        Self { checksum: self.computed_checksum(), ..self }
    }

    /// Builds a payload from decoded parts, without verifying the checksum.
    pub(crate) fn from_parts(
        kind: PayloadKind,
        origin: Option<Origin>,
        session: Option<SessionTag>,
        bytes: Bytes,
        checksum: Checksum,
    ) -> Self {
        Self { kind, is_split: false, origin, session: session.map(Arc::new), bytes, checksum }
    }

    /// Whether the bytes still match their checksum.
    pub fn verify(&self) -> bool {
        self.computed_checksum() == self.checksum
    }

    fn computed_checksum(&self) -> Checksum {
        let (header, len) = crate::codec::payload_header(self);
        Checksum::of(&header[..len]).extend(&self.bytes)
    }

    /// Whether it is a command, a membership or a no-op.
    pub const fn kind(&self) -> PayloadKind {
        self.kind
    }

    /// Whether it is a step of [splitting](Self::split) the group.
    pub const fn is_split(&self) -> bool {
        self.is_split
    }

    /// The node that forwarded it; `None` if it was proposed at the leader.
    pub const fn origin(&self) -> Option<Origin> {
        self.origin
    }

    /// The client session it belongs to, if any (thesis §6.3).
    pub fn session(&self) -> Option<SessionTag> {
        self.session.as_deref().copied()
    }

    /// The opaque bytes: the command, or an encoded membership.
    pub const fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// The checksum.
    pub const fn checksum(&self) -> Checksum {
        self.checksum
    }

    /// Size of this payload against all limits, in bytes: its content and the maximum overhead of
    /// an entry.
    pub fn cost(&self) -> u64 {
        self.bytes.len() as u64 + ENTRY_OVERHEAD
    }
}

impl fmt::Debug for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.kind {
            PayloadKind::NoOp => f.write_str("no-op"),
            PayloadKind::Membership => f.write_str("membership"),
            PayloadKind::Command if self.named_session().is_some() => f.write_str("session"),
            PayloadKind::Command if self.is_split => f.write_str("split"),
            PayloadKind::Command => match core::str::from_utf8(&self.bytes) {
                Ok(text) if text.len() <= 32 => write!(f, "{text:?}"),
                Ok(_) | Err(_) => write!(f, "{} bytes", self.bytes.len()),
            },
        }
    }
}

/// The steps of a split begin with 0 and 1.
const NAMED_SESSION: u8 = 2;

/// Memory and framing around a payload, counted with every entry.
pub(crate) const ENTRY_OVERHEAD: u64 = 64;

/// One entry of the log.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Entry {
    /// Its term and index.
    pub id: EntryId,
    /// Command, membership or no-op.
    pub payload: Payload,
}

impl fmt::Debug for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {:?}", self.id, self.payload)
    }
}

/// A piece of a log: consecutive entries after `prev`.
///
/// * Indexes are consecutive and begin at `prev.index + 1`.
/// * Terms never fall, beginning with `prev.term`.
///
/// `prev` is what Figure 2 calls `prevLogIndex` and `prevLogTerm`.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct LogSlice {
    prev: EntryId,
    entries: Entries,
}

/// Why entries do not form a [`LogSlice`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SliceError {
    /// The entry before the offending one.
    pub before: EntryId,
    /// The entry that cannot follow it.
    pub found: EntryId,
}

impl fmt::Display for SliceError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "entry {} cannot follow entry {} in a log", self.found, self.before)
    }
}

impl core::error::Error for SliceError {}

impl LogSlice {
    /// Checks that the entries follow `prev` without a gap and that terms never fall.
    ///
    /// # Errors
    ///
    /// [`SliceError`] names the first entry that does not follow the one before.
    pub fn new(prev: EntryId, entries: Vec<Entry>) -> Result<Self, SliceError> {
        Self::shared(prev, entries.into())
    }

    /// Like [`new`](Self::new), for entries whose memory is shared.
    pub(crate) fn shared(prev: EntryId, entries: Entries) -> Result<Self, SliceError> {
        let mut before = prev;
        for entry in &entries {
            if entry.id.index != before.index.next() || entry.id.term < before.term {
                return Err(SliceError { before, found: entry.id });
            }
            before = entry.id;
        }
        Ok(Self { prev, entries })
    }

    /// A slice without entries: a heartbeat, which only checks `prev`.
    pub fn empty(prev: EntryId) -> Self {
        Self { prev, entries: Entries::default() }
    }

    /// The entry right before the first of the slice.
    pub const fn prev(&self) -> EntryId {
        self.prev
    }

    /// The entries, in order.
    pub const fn entries(&self) -> &Entries {
        &self.entries
    }

    /// The last entry of the slice; `prev` if it is empty.
    pub fn last(&self) -> EntryId {
        self.entries.last().map_or(self.prev, |entry| entry.id)
    }

    /// The id that the slice has at an index: `prev` or one of its entries.
    pub(crate) fn id_at(&self, index: Index) -> Option<EntryId> {
        if index == self.prev.index {
            return Some(self.prev);
        }
        let after = index.since(self.prev.index).checked_sub(1)?;
        self.entries.get(usize::try_from(after).ok()?).map(|entry| entry.id)
    }

    /// Whether it holds no entries.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// The cost of its entries against the limits, in bytes.
    pub const fn cost(&self) -> u64 {
        self.entries.cost()
    }
}

impl fmt::Debug for LogSlice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "prev={} [", self.prev)?;
        for (i, entry) in self.entries.iter().enumerate() {
            write!(f, "{}{}", if i == 0 { "" } else { " " }, entry.id)?;
        }
        f.write_str("]")
    }
}
