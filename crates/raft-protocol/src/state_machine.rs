//! The one trait an application implements.
//!
//! *Same log, same answers, on every node.* Whatever decides inside `apply` comes from the command:
//! no clock, no randomness, no order of a hash map.

mod blob;
mod boxed;
mod hold;
mod in_memory;
mod items;

use alloc::boxed::Box;
use alloc::format;
use alloc::string::{String, ToString as _};
use alloc::vec::Vec;
use core::fmt;
use core::mem;

use bytes::Bytes;

pub use self::blob::{Blob, BlobId, BlobStore, SnapshotPart, SnapshotParts};
pub use self::hold::{HoldNumber, HoldSpan, Holds};
pub use self::in_memory::InMemoryStateMachine;
pub use self::items::SnapshotItems;
use crate::bundle::Timing;
use crate::codec::Reader;
use crate::{EntryId, GroupId};

/// The application state that Raft replicates by applying the same commands in the same order on
/// every node.
///
/// Your implementation must be deterministic. The effect and the result of a command may depend
/// only on the current state and the command itself. For example, don't read the clock, generate
/// random numbers, or rely on a hash map's iteration order.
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
    /// Applies a committed command and returns the result for the caller that proposed it.
    ///
    /// Encode application errors, such as "insufficient funds", in the result that you return.
    ///
    /// # Errors
    ///
    /// Return a [`FatalError`] only if the node can't continue. The error stops the node.
    fn apply(&mut self, id: EntryId, command: &[u8]) -> Result<Bytes, FatalError>;

    /// Applies a command whose result won't be stored in a client session. The default
    /// implementation calls [`apply`](Self::apply).
    ///
    /// Override this method if results are expensive to build. You can skip building the result
    /// when no caller is waiting for it, which is the case on the other nodes and during log
    /// replay. You must still change the state exactly as `apply` does.
    ///
    /// # Errors
    ///
    /// Returning a [`FatalError`] stops the node.
    fn apply_awaited(
        &mut self,
        id: EntryId,
        command: &[u8],
        _awaited: Awaited,
    ) -> Result<Bytes, FatalError> {
        self.apply(id, command)
    }

    /// Called after the node has applied a batch of commands or restored a snapshot, and before
    /// callers receive any results.
    ///
    /// At this point, the state includes every entry up to `last`. If you keep your data on disk,
    /// save the changes in [`Durable::commit`], which the node calls next.
    ///
    /// # Errors
    ///
    /// Returning a [`FatalError`] stops the node.
    fn end_batch(&mut self, _last: EntryId) -> Result<(), FatalError> {
        Ok(())
    }

    /// Returns whether this command always takes only microseconds, regardless of the state.
    ///
    /// The node applies quick commands inline instead of handing them to the apply thread. It can't
    /// handle messages during that time, so a command that blocks or runs for long can make the
    /// other nodes think that their leader has failed.
    fn is_quick(&self, _command: &[u8]) -> bool {
        false
    }

    /// Returns whether committed entries must be on this node's own disk before they're applied.
    /// The node calls this method once at startup, and the default is [`ApplyWhen::Durable`].
    ///
    /// Return [`ApplyWhen::Committed`] if your state lives in memory, so that a slow disk doesn't
    /// delay this node's callers. The node ignores that choice if you implement
    /// [`durable`](Self::durable).
    fn apply_when(&self) -> ApplyWhen {
        ApplyWhen::Durable
    }

    /// Runs a read-only query against the current state and returns the result.
    fn query(&self, query: &[u8]) -> Bytes;

    /// Returns a point-in-time view of the state, from which the node writes a snapshot.
    ///
    /// Keep this method fast. The node reads the bytes from the returned source later, on another
    /// thread.
    ///
    /// # Errors
    ///
    /// Return a [`FatalError`] if the state is unreadable.
    fn snapshot(&self) -> Result<Box<dyn SnapshotSource>, FatalError>;

    /// Replaces the entire state with the contents of a snapshot.
    ///
    /// # Errors
    ///
    /// Return a [`SnapshotError`] if the bytes aren't a valid snapshot of this state machine.
    fn restore(&mut self, snapshot: &mut dyn SnapshotSource) -> Result<(), SnapshotError>;

    /// Returns a hash of the entire state, or `None` if you don't provide one.
    ///
    /// The simulator uses the hash to check that nodes have the same state at the same log index.
    fn digest(&self) -> Option<u64> {
        None
    }

    /// Returns a function that hashes a point-in-time view of the state, or `None` if you don't
    /// provide one.
    ///
    /// Running nodes compare their hashes periodically and after a bootstrap, so equal states must
    /// produce equal hashes. Keep this method fast. The node calls the returned function later, on
    /// another thread.
    fn fingerprint(&self) -> Option<Fingerprint> {
        None
    }

    /// Like [`fingerprint`](Self::fingerprint), but returns `None` if commands would have to wait
    /// long for it. A node calls this method instead of the other one while it's serving.
    fn quick_fingerprint(&self) -> Option<Fingerprint> {
        self.fingerprint()
    }

    /// Returns `Some(self)` if this state machine implements [`Durable`].
    ///
    /// You must implement this method if your data survives a restart. Otherwise, the node assumes
    /// that the state machine starts in its initial state, and applies the log's commands again.
    fn durable(&mut self) -> Option<&mut dyn Durable> {
        None
    }

    /// Returns `Some(self)` if this state machine implements [`Splittable`].
    ///
    /// If you return `None`, a split entry in the log stops the node, just as an unknown command
    /// should.
    fn splittable(&mut self) -> Option<&mut dyn Splittable> {
        None
    }

    /// Returns `Some` if this state machine applies [bundles](crate::bundle) as well as plain
    /// commands, as the typed state machines do. The leader then stamps each command with the time.
    ///
    /// The node calls this method at startup and after each batch of entries. If you wrap another
    /// state machine, forward this call only if you pass bundles on to it.
    fn timing(&self) -> Option<Timing> {
        None
    }

    /// Returns the encoded initial state that the group's first bundle should store. The node calls
    /// this method at startup, and only if [`timing`](Self::timing) returns `Some`.
    fn initial_state(&self) -> Option<Bytes> {
        None
    }

    /// Offers the files of blobs, before any other call. If the state machine returns `true`,
    /// [`restore`](Self::restore) gets the snapshots of its node without the bytes of their blobs.
    fn take_blob_store(&mut self, _blobs: Box<dyn BlobStore>) -> bool {
        false
    }
}

/// A function that hashes a point-in-time view of the state. It returns `None` if hashing fails.
pub type Fingerprint = Box<dyn FnOnce() -> Option<u64> + Send>;

/// Extra methods for a [`StateMachine`] that keeps its data on disk across restarts.
///
/// The node stores its own bookkeeping *records* in your database, in the same transactions as your
/// commands. The records say which log the data came from, which entry was applied last, and which
/// results clients may still request in a retry. For a typed version of this trait, see
/// `raft_runtime::database`.
///
/// Reads of such a state machine block writes, and you have to delete its data yourself. When a
/// `GroupHost` emits the `Deleted` event for a group, delete the group's data before you add the
/// node to that group again. If a restore or recovery replaces a replica on the same node, you get
/// that event only if the new replica fails to start. For an example, see `examples/on_disk.rs`.
pub trait Durable {
    /// Returns all stored records with their keys, in any order.
    ///
    /// # Errors
    ///
    /// Returning a [`FatalError`] from any method of this trait stops the node.
    fn records(&self) -> Result<Vec<(u64, Bytes)>, FatalError>;

    /// Commits `records` together with all changes that commands made since the previous call.
    ///
    /// Delete each record whose value is `None`. If `sync` is true, this commit and all earlier
    /// ones must survive a crash. Commits after the last synced one may be lost, but never
    /// partially.
    fn commit(&mut self, records: &[(u64, Option<Bytes>)], sync: bool) -> Result<(), FatalError>;

    /// Deletes all data and records, which resets the state machine to its initial state.
    fn delete(&mut self) -> Result<(), FatalError>;
}

/// The earliest moment at which a node applies a committed entry.
///
/// Either way, an applied entry is durable on a majority of the voters, so no crash can undo it.
/// The difference is whether this node has to be part of that majority.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum ApplyWhen {
    /// The entry must also be durable in this node's own log. A state machine that keeps its data
    /// across restarts needs this, because its data must never get ahead of the log.
    #[default]
    Durable,
    /// The node doesn't wait for its own disk. After a power failure, its log may be missing
    /// entries that it had applied. It then gets the same entries from the leader and applies them
    /// again.
    Committed,
}

/// Whether a caller on this node is waiting for a command's result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Awaited {
    /// The node returns the result to a caller.
    Yes,
    /// The node discards the result.
    No,
}

/// Extra methods for a [`StateMachine`] that can move part of its state to a new group.
///
/// A split starts by setting the part aside. You must keep that part in your state and your
/// snapshots until a quorum of the new group has stored it and the node calls
/// [`end_split`](Self::end_split). Only one part is set aside at a time. Like `apply`, these
/// methods must be deterministic.
pub trait Splittable {
    /// Checks whether [`begin_split`](Self::begin_split) would accept this split now.
    ///
    /// The leader calls this method before it proposes a split. That keeps rejected requests out of
    /// the log, where a later version of your application might accept them on replay.
    ///
    /// # Errors
    ///
    /// Return the reason for rejecting the split, which the caller receives.
    fn check_split(&self, new: GroupId, at: &[u8]) -> Result<(), String>;

    /// Returns a function that runs [`check_split`](Self::check_split) on a point-in-time view of
    /// the state. Override this method if the check is slow, so that commands don't wait for it.
    fn check_split_later(
        &self,
        new: GroupId,
        at: &[u8],
    ) -> Box<dyn FnOnce() -> Result<(), String> + Send> {
        let checked = self.check_split(new, at);
        Box::new(|| checked)
    }

    /// Returns whether a split at `at` would leave data on both sides.
    ///
    /// During a restore, the node uses this method to find out whether a backup contains keys that
    /// belong to another group.
    fn has_both_parts(&self, new: GroupId, at: &[u8]) -> bool {
        self.check_split(new, at).is_ok()
    }

    /// Sets aside the part of the state that `at` describes. `id` is the split's log entry.
    ///
    /// From now on, commands and queries must not touch that part. They should tell the caller that
    /// the data has moved to the group `new`. To reject the split, leave the state unchanged and
    /// return `Ok(Err(reason))`.
    ///
    /// Don't choose the split point based on the stored values, because a recovery may replay the
    /// split on an older state.
    ///
    /// # Errors
    ///
    /// Returning a [`FatalError`] stops the node.
    fn begin_split(
        &mut self,
        id: EntryId,
        new: GroupId,
        at: &[u8],
    ) -> Result<Result<(), String>, FatalError>;

    /// Returns the part that entry `id` set aside, as a snapshot that the new group can
    /// [`restore`](StateMachine::restore).
    ///
    /// Return `None` if no part is set aside or if a different entry set it aside. The node calls
    /// this method after [`end_batch`](StateMachine::end_batch). Keep the method fast. The node
    /// reads the bytes later on another thread, possibly after the split has finished.
    ///
    /// # Errors
    ///
    /// Return a [`FatalError`] if the state is unreadable.
    fn part(&self, id: EntryId) -> Result<Option<Box<dyn SnapshotSource>>, FatalError>;

    /// Finishes the split by deleting the part that was set aside.
    ///
    /// # Errors
    ///
    /// Returning a [`FatalError`] stops the node.
    fn end_split(&mut self) -> Result<(), FatalError>;
}

/// Converts between a [`StateMachine`]'s raw bytes and Rust types, so that tools such as the
/// simulator can display commands, results, and states.
pub trait StateMachineCodec: StateMachine {
    /// The type of the commands that [`apply`](StateMachine::apply) receives.
    type Command;

    /// The type of a command's result.
    type Answer;

    /// The type of the entire state, which an empty [`query`](StateMachine::query) returns.
    type State;

    /// Encodes a command.
    fn encode_command(command: &Self::Command) -> Bytes;

    /// Decodes a command. Returns `None` unless the bytes contain exactly one command.
    fn decode_command(bytes: &[u8]) -> Option<Self::Command>;

    /// Decodes a command's result. Returns `None` unless the bytes contain exactly one result.
    fn decode_answer(bytes: &[u8]) -> Option<Self::Answer>;

    /// Decodes the result of an empty query. Returns `None` unless the bytes contain exactly one
    /// state.
    fn decode_state(bytes: &[u8]) -> Option<Self::State>;

    /// Calls `look` with the current state, including any parts that aren't encoded.
    fn look_at_state<T>(&self, look: impl FnOnce(&Self::State) -> T) -> T;
}

/// A stream of snapshot bytes that you read one chunk at a time.
///
/// Don't rely on chunk boundaries, because storage and transport may split the bytes at any point.
/// If your snapshot has several sections, prefix each section with its length and read them with a
/// [`SnapshotCursor`].
pub trait SnapshotSource: Send {
    /// Returns the next chunk, or `None` at the end of the snapshot.
    ///
    /// # Errors
    ///
    /// Returns a [`SnapshotError`] if the bytes can't be produced or verified.
    fn next_chunk(&mut self) -> Result<Option<Bytes>, SnapshotError>;

    /// Returns the next part of a snapshot that may contain [`Blob`]s, or `None` at the end. The
    /// default implementation returns no blobs.
    ///
    /// A node calls this method to store its own snapshots. It calls
    /// [`next_chunk`](Self::next_chunk) instead for backups and for the initial state of a new
    /// group, and it never mixes the two methods on one source. In both cases,
    /// [`restore`](StateMachine::restore) receives all the bytes as one continuous stream.
    ///
    /// # Errors
    ///
    /// Returns a [`SnapshotError`] if the bytes can't be produced or verified.
    fn next_part(&mut self) -> Result<Option<SnapshotPart>, SnapshotError> {
        Ok(self.next_chunk()?.map(SnapshotPart::Bytes))
    }

    /// Reads all remaining bytes into memory, which is convenient for small states.
    ///
    /// # Errors
    ///
    /// Returns any error from [`next_chunk`](Self::next_chunk).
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

/// Reads exact numbers of bytes from a snapshot, regardless of chunk boundaries.
///
/// The cursor is itself a [`SnapshotSource`] that yields the bytes you haven't read yet.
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
    /// Creates a cursor at the current position of `source`.
    pub fn new(source: &'a mut dyn SnapshotSource) -> Self {
        Self { source, chunk: Bytes::new() }
    }

    /// Reads exactly `len` bytes.
    ///
    /// Memory is allocated as the bytes arrive, so a corrupted length can't cause a huge
    /// allocation.
    ///
    /// # Errors
    ///
    /// Returns [`SnapshotError::Malformed`] if the snapshot ends too early, or any error from the
    /// source.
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
    /// Reads an integer that was written with [`put_varint`](crate::codec::put_varint).
    ///
    /// # Errors
    ///
    /// Returns [`SnapshotError::Malformed`] if the snapshot ends too early or the number exceeds 64
    /// bits. Also returns any error from the source.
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
/// You can convert any error into a `FatalError` with `?`, and the message then includes the
/// error's chain of causes. To make that conversion possible, `FatalError` doesn't implement
/// `Error` itself.
///
/// ```
/// use raft_core::FatalError;
///
/// fn parse(command: &[u8]) -> Result<u64, FatalError> {
///     Ok(core::str::from_utf8(command)?.parse::<u64>()?)
/// }
/// assert_eq!(parse(b"x").unwrap_err().reason(), "invalid digit found in string");
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FatalError {
    reason: String,
}

impl FatalError {
    /// Creates an error that stops the node. In `reason`, say what failed, where, and how to fix it
    /// if you know.
    pub fn new(reason: impl Into<String>) -> Self {
        Self { reason: reason.into() }
    }

    /// Returns the description of the failure.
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

/// The reason that a snapshot can't be read or written.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SnapshotError {
    /// The bytes aren't a valid snapshot of this state machine. The string says what was expected.
    Malformed(String),
    /// An I/O operation failed. The string names the file and the cause.
    Io(String),
    /// The snapshot was replaced by a newer one, or never existed.
    Gone,
}

impl SnapshotError {
    /// Creates a [`Malformed`](Self::Malformed) error that describes the expected content.
    pub fn malformed(expected: impl Into<String>) -> Self {
        Self::Malformed(expected.into())
    }

    /// Creates an [`Io`](Self::Io) error for a failed read or write.
    pub fn io(cause: impl fmt::Display) -> Self {
        Self::Io(cause.to_string())
    }
}

impl fmt::Display for SnapshotError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Malformed(expected) => write!(f, "malformed snapshot: {expected}"),
            Self::Io(cause) => write!(f, "snapshot I/O error: {cause}"),
            Self::Gone => f.write_str("the snapshot is no longer available"),
        }
    }
}

impl core::error::Error for SnapshotError {}
