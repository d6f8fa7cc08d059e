//! The one trait an application implements.
//!
//! *Same log, same answers, on every node.* Whatever decides inside `apply` comes from the command:
//! no clock, no randomness, no order of a hash map.

mod blob;
mod boxed;
mod in_memory;
mod items;

use alloc::boxed::Box;
use alloc::format;
use alloc::string::{String, ToString as _};
use alloc::vec::Vec;
use core::fmt;
use core::mem;

use bytes::Bytes;

#[doc(hidden)]
pub use self::blob::BlobStore;
pub use self::blob::{Blob, BlobId, SnapshotPart, SnapshotParts};
pub use self::in_memory::InMemoryStateMachine;
pub use self::items::SnapshotItems;
use crate::codec::Reader;
use crate::{EntryId, GroupId};

/// A deterministic state machine, replicated by applying the same commands in the same order.
///
/// ```
/// use bytes::Bytes;
/// use raft_core::{EntryId, FatalError, SnapshotError, SnapshotSource, StateMachine};
///
/// /// Adds up the lengths of its commands.
/// #[derive(Default)]
/// struct Counter(u64);
///
/// impl StateMachine for Counter {
///     fn apply(&mut self, _id: EntryId, command: &[u8]) -> Result<Bytes, FatalError> {
///         self.0 += command.len() as u64;
///         Ok(Bytes::copy_from_slice(&self.0.to_le_bytes()))
///     }
///     fn query(&self, _query: &[u8]) -> Bytes {
///         Bytes::copy_from_slice(&self.0.to_le_bytes())
///     }
///     fn snapshot(&self) -> Result<Box<dyn SnapshotSource>, FatalError> {
///         Ok(Box::new(Some(self.query(&[]))))
///     }
///     fn restore(&mut self, snapshot: &mut dyn SnapshotSource) -> Result<(), SnapshotError> {
///         let bytes = snapshot.read_all()?;
///         let bytes = bytes.try_into().map_err(|_| SnapshotError::malformed("not eight bytes"))?;
///         self.0 = u64::from_le_bytes(bytes);
///         Ok(())
///     }
/// }
/// ```
pub trait StateMachine: Send + 'static {
    /// Applies a committed command and returns the answer for the caller that proposed it.
    ///
    /// An error of the application is an answer like any other.
    ///
    /// # Errors
    ///
    /// [`FatalError`] stops the node.
    fn apply(&mut self, id: EntryId, command: &[u8]) -> Result<Bytes, FatalError>;

    /// Applies a command whose answer no client session keeps. It must change the state exactly as
    /// [`apply`](Self::apply) does, which is the default. A state machine with costly answers
    /// leaves them out where no caller waits: on the other nodes, and in a replay of the log.
    ///
    /// # Errors
    ///
    /// [`FatalError`] stops the node.
    fn apply_awaited(
        &mut self,
        id: EntryId,
        command: &[u8],
        _awaited: Awaited,
    ) -> Result<Bytes, FatalError> {
        self.apply(id, command)
    }

    /// Called after a batch of commands or a snapshot, when the state holds everything up to entry
    /// `last` and before any of it is answered. A state machine that keeps its data on disk writes
    /// the changes and `last` in one transaction here. That need not be synced, because the log is.
    ///
    /// # Errors
    ///
    /// [`FatalError`] stops the node.
    fn end_batch(&mut self, _last: EntryId) -> Result<(), FatalError> {
        Ok(())
    }

    /// Whether a command takes microseconds, whatever the state is. A node applies it at once then,
    /// without handing it to the apply thread. While it does, it handles no messages: a command
    /// that waits or takes long makes other nodes believe that their leader has failed.
    fn is_quick(&self, _command: &[u8]) -> bool {
        false
    }

    /// Answers a query from the current state, without changing it.
    fn query(&self, query: &[u8]) -> Bytes;

    /// Freezes the present state. Cheap: the bytes are pulled later, on another thread.
    ///
    /// # Errors
    ///
    /// [`FatalError`] if the state cannot be read any more.
    fn snapshot(&self) -> Result<Box<dyn SnapshotSource>, FatalError>;

    /// Replaces the whole state by a snapshot.
    ///
    /// # Errors
    ///
    /// [`SnapshotError`] if the bytes are not a snapshot of this state machine.
    fn restore(&mut self, snapshot: &mut dyn SnapshotSource) -> Result<(), SnapshotError>;

    /// The last entry that the state holds already, for state machines that keep their data on disk
    /// themselves. The node calls it once at its start, and does not apply entries up to it again.
    fn applied(&self) -> EntryId {
        EntryId::ZERO
    }

    /// A hash of the whole state, if it has one. The simulator compares it at equal indexes.
    fn digest(&self) -> Option<u64> {
        None
    }

    /// Freezes the present state for a hash, which running nodes compare from time to time, and
    /// after a bootstrap. Equal states must give equal hashes. Cheap: the function is called later,
    /// on another thread.
    fn fingerprint(&self) -> Option<Fingerprint> {
        None
    }

    /// `Some(self)` if the state machine keeps its data on disk together with the records of its
    /// node. Those take the place of [`applied`](Self::applied).
    fn durable(&mut self) -> Option<&mut dyn Durable> {
        None
    }

    /// `Some(self)` if the group of this state machine can be split. Otherwise the entry of a split
    /// stops the node, as an unknown command should.
    fn splittable(&mut self) -> Option<&mut dyn Splittable> {
        None
    }

    /// Offers the files of blobs, before any other call. If the state machine returns `true`,
    /// [`restore`](Self::restore) gets the snapshots of its node without the bytes of their blobs.
    #[doc(hidden)]
    fn take_blob_store(&mut self, _blobs: Box<dyn BlobStore>) -> bool {
        false
    }
}

/// Computes the hash of a frozen state; `None` if that fails.
pub type Fingerprint = Box<dyn FnOnce() -> Option<u64> + Send>;

/// A [`StateMachine`] whose data outlives its process. Its node stores records in the transactions
/// of the commands, which say what the data is: its history, its last entry, and the answers that
/// clients may ask for again. `raft_runtime::database` has the typed form.
pub trait Durable {
    /// All records with their keys, in any order.
    ///
    /// # Errors
    ///
    /// [`FatalError`] stops the node, here and in the other methods.
    fn records(&self) -> Result<Vec<(u64, Bytes)>, FatalError>;

    /// Writes these records, deletes those without a value, and commits that with all changes since
    /// the last call. A crash may undo whole commits, unless a later one had `sync`.
    fn commit(&mut self, records: &[(u64, Option<Bytes>)], sync: bool) -> Result<(), FatalError>;

    /// Deletes data and records. The state machine has its initial state afterwards.
    fn delete(&mut self) -> Result<(), FatalError>;
}

/// Whether a caller waits at this node for the answer to a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Awaited {
    /// The node passes the answer to a caller.
    Yes,
    /// The node drops the answer.
    No,
}

/// A [`StateMachine`] that can hand a part of its state to a new group.
///
/// The part stays in the state, and in its snapshots, until the new group has it on a quorum. There
/// is at most one part at a time. Like `apply`, these methods must be deterministic.
pub trait Splittable {
    /// Says whether [`begin_split`](Self::begin_split) would agree now. The leader asks before it
    /// proposes a split, so that a request which a later version would accept stays out of the log.
    ///
    /// # Errors
    ///
    /// A reason for the caller.
    fn check_split(&self, new: GroupId, at: &[u8]) -> Result<(), String>;

    /// Whether a split there would leave something on both sides. A restore asks a backup this, to
    /// learn whether it has keys of another group.
    fn has_both_parts(&self, new: GroupId, at: &[u8]) -> bool {
        self.check_split(new, at).is_ok()
    }

    /// Sets the part aside that `at` describes, as the command of entry `id`. From now on, commands
    /// and queries must not touch it: they should answer that it is in the group `new`. An inner
    /// error refuses the split with a reason for the caller, and must leave the state unchanged.
    /// A recovery may repeat the split on an older state, so the values must not choose its place.
    ///
    /// # Errors
    ///
    /// [`FatalError`] stops the node.
    fn begin_split(
        &mut self,
        id: EntryId,
        new: GroupId,
        at: &[u8],
    ) -> Result<Result<(), String>, FatalError>;

    /// The part as it was set aside, as a snapshot that the state machine of the new group can
    /// [`restore`](StateMachine::restore). `None` unless entry `id` has set the present part aside.
    /// It is called after [`end_batch`](StateMachine::end_batch). Cheap: the bytes are pulled
    /// later, on another thread, and maybe after the split has ended.
    ///
    /// # Errors
    ///
    /// [`FatalError`] if the state cannot be read any more.
    fn part(&self, id: EntryId) -> Result<Option<Box<dyn SnapshotSource>>, FatalError>;

    /// Deletes the part.
    ///
    /// # Errors
    ///
    /// [`FatalError`] stops the node.
    fn end_split(&mut self) -> Result<(), FatalError>;
}

/// The types behind the bytes of a [`StateMachine`], for tools that show them to people. The
/// simulator is one.
pub trait StateMachineCodec: StateMachine {
    /// A command, as [`apply`](StateMachine::apply) receives it.
    type Command;

    /// The answer to a command.
    type Answer;

    /// The whole state, which is the answer to an empty [`query`](StateMachine::query).
    type State;

    /// Encodes a command.
    fn encode_command(command: &Self::Command) -> Bytes;

    /// Decodes a command. `None` if the bytes are not exactly one command.
    fn decode_command(bytes: &[u8]) -> Option<Self::Command>;

    /// Decodes the answer to a command. `None` if the bytes are not exactly one answer.
    fn decode_answer(bytes: &[u8]) -> Option<Self::Answer>;

    /// Decodes the answer to an empty query. `None` if the bytes are not exactly one state.
    fn decode_state(bytes: &[u8]) -> Option<Self::State>;

    /// Calls `look` with the present state, including parts that are not encoded.
    fn look_at_state<T>(&self, look: impl FnOnce(&Self::State) -> T) -> T;
}

/// The bytes of a snapshot, pulled chunk by chunk.
///
/// Chunk boundaries have no meaning: disk and network split the bytes anew, anywhere. A state
/// machine of several parts writes their lengths and reads them through a [`SnapshotCursor`].
pub trait SnapshotSource: Send {
    /// The next chunk; `None` at the end.
    ///
    /// # Errors
    ///
    /// [`SnapshotError`] if the bytes cannot be produced or verified.
    fn next_chunk(&mut self) -> Result<Option<Bytes>, SnapshotError>;

    /// The next part of a snapshot that may have [`Blob`]s; `None` at the end. A node stores its
    /// own snapshots through this method, and takes backups and first states of groups through
    /// [`next_chunk`](Self::next_chunk), never both from one source. Either way,
    /// [`restore`](StateMachine::restore) gets all bytes back to back. The default gives no blobs.
    ///
    /// Versions up to 0.2 cannot read a snapshot with blobs.
    ///
    /// # Errors
    ///
    /// As [`next_chunk`](Self::next_chunk).
    fn next_part(&mut self) -> Result<Option<SnapshotPart>, SnapshotError> {
        Ok(self.next_chunk()?.map(SnapshotPart::Bytes))
    }

    /// All remaining bytes, for state machines small enough.
    ///
    /// # Errors
    ///
    /// As [`next_chunk`](Self::next_chunk).
    fn read_all(&mut self) -> Result<Vec<u8>, SnapshotError> {
        let mut all = Vec::new();
        while let Some(chunk) = self.next_chunk()? {
            all.extend_from_slice(&chunk);
        }
        Ok(all)
    }
}

/// A snapshot of a single chunk.
impl SnapshotSource for Option<Bytes> {
    fn next_chunk(&mut self) -> Result<Option<Bytes>, SnapshotError> {
        Ok(self.take())
    }
}

/// Reads exact numbers of bytes from a snapshot, wherever its chunks were cut. The cursor is itself
/// a source of the remaining bytes.
///
/// ```
/// use bytes::Bytes;
/// use raft_core::{SnapshotCursor, SnapshotSource};
///
/// let mut source = Some(Bytes::from_static(b"\x02hiand more"));
/// let mut cursor = SnapshotCursor::new(&mut source);
/// let len = cursor.read(1)?[0];
/// assert_eq!(cursor.read(len.into())?, b"hi"[..]);
/// assert_eq!(cursor.read_all()?, b"and more");
/// # Ok::<(), raft_core::SnapshotError>(())
/// ```
pub struct SnapshotCursor<'a> {
    source: &'a mut dyn SnapshotSource,
    /// What was pulled and not read yet.
    chunk: Bytes,
}

impl<'a> SnapshotCursor<'a> {
    /// Reads from the next byte of `source` on.
    pub fn new(source: &'a mut dyn SnapshotSource) -> Self {
        Self { source, chunk: Bytes::new() }
    }

    /// The next `len` bytes. Memory is allocated for bytes that arrive, not for `len`.
    ///
    /// # Errors
    ///
    /// [`SnapshotError::Malformed`] if the snapshot ends before; those of the source.
    pub fn read(&mut self, len: u64) -> Result<Bytes, SnapshotError> {
        let wanted = usize::try_from(len).unwrap_or(usize::MAX);
        if wanted <= self.chunk.len() {
            return Ok(self.chunk.split_to(wanted));
        }
        let mut bytes = Vec::new();
        while bytes.len() < wanted {
            if self.chunk.is_empty() {
                let next = self.source.next_chunk()?;
                self.chunk = next.ok_or_else(|| {
                    let missing = wanted - bytes.len();
                    SnapshotError::malformed(format!("expected {missing} more bytes"))
                })?;
            }
            let part = self.chunk.split_to((wanted - bytes.len()).min(self.chunk.len()));
            bytes.extend_from_slice(&part);
        }
        Ok(bytes.into())
    }
}

impl SnapshotCursor<'_> {
    /// The next number, as [`put_varint`](crate::codec::put_varint) wrote it.
    ///
    /// # Errors
    ///
    /// [`SnapshotError::Malformed`] if the snapshot ends early or the number exceeds 64 bits;
    /// errors of the source.
    pub fn read_varint(&mut self) -> Result<u64, SnapshotError> {
        let mut bytes = Vec::new();
        while bytes.last().is_none_or(|byte| byte & 0x80 != 0) && bytes.len() < 10 {
            bytes.push(self.read(1)?[0]);
        }
        let number = Reader::new(bytes.into()).varint("a number");
        number.map_err(|error| SnapshotError::malformed(format!("{error}")))
    }
}

impl SnapshotSource for SnapshotCursor<'_> {
    fn next_chunk(&mut self) -> Result<Option<Bytes>, SnapshotError> {
        if self.chunk.is_empty() {
            return self.source.next_chunk();
        }
        Ok(Some(mem::take(&mut self.chunk)))
    }
}

impl fmt::Debug for SnapshotCursor<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SnapshotCursor").field("pulled", &self.chunk.len()).finish_non_exhaustive()
    }
}

/// A state machine error that stops the node.
///
/// Any error converts into it with `?`, its causes included in the text. Therefore it does not
/// implement `Error` itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FatalError {
    reason: String,
}

impl FatalError {
    /// Creates an error that stops the node. The reason tells what failed, where, and the remedy if
    /// there is one.
    pub fn new(reason: impl Into<String>) -> Self {
        Self { reason: reason.into() }
    }

    /// What failed.
    pub fn reason(&self) -> &str {
        &self.reason
    }
}

impl fmt::Display for FatalError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "state machine halted: {}", self.reason)
    }
}

impl<E: core::error::Error> From<E> for FatalError {
    fn from(error: E) -> Self {
        let mut reason = error.to_string();
        let mut cause = error.source();
        while let Some(error) = cause {
            reason = format!("{reason}: {error}");
            cause = error.source();
        }
        Self { reason }
    }
}

/// Lets `?` work in `main` and in tests.
impl From<FatalError> for Box<dyn core::error::Error> {
    fn from(halt: FatalError) -> Self {
        halt.to_string().into()
    }
}

/// Why a snapshot cannot be read or written.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SnapshotError {
    /// The bytes are not a snapshot of this state machine. The text has the expected content.
    Malformed(String),
    /// The bytes could not be read or written; the text names the file and the cause.
    Io(String),
    /// The snapshot was replaced by another one, or never existed.
    Gone,
}

impl SnapshotError {
    /// Reports bytes that do not have the expected content.
    pub fn malformed(expected: impl Into<String>) -> Self {
        Self::Malformed(expected.into())
    }

    /// Reports a failed read or write.
    pub fn io(cause: impl fmt::Display) -> Self {
        Self::Io(cause.to_string())
    }
}

impl fmt::Display for SnapshotError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Malformed(expected) => write!(f, "malformed snapshot: {expected}"),
            Self::Io(cause) => write!(f, "snapshot input or output: {cause}"),
            Self::Gone => f.write_str("the snapshot is no longer available"),
        }
    }
}

impl core::error::Error for SnapshotError {}
