//! What the core knows of a snapshot: its description, not its data.
//!
//! The data moves in chunks between two traits that other crates implement: a [`ChunkStore`] serves
//! the chunks, and a [`ChunkSink`] receives them. `raft_storage::SnapshotManager` provides both.

use alloc::boxed::Box;

use bytes::Bytes;

use crate::{Checksum, EntryId, GroupId, Membership, SnapshotError, SnapshotId};

/// Describes a snapshot (Figure 13): the last entry it covers, and the membership at that point.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct SnapshotMeta {
    /// Hash of the manifest: equal ids, equal content.
    pub id: SnapshotId,
    /// The last entry it covers: `lastIncludedIndex` and `lastIncludedTerm` of Figure 13.
    pub last_included: EntryId,
    /// The membership in force at that entry, with the entry that brought it.
    pub membership: Membership,
    /// Bytes of its data as the state machine wrote them. Of a [`Blob`](crate::Blob), only the
    /// name counts.
    pub data_bytes: u64,
}

/// A part of a snapshot as it is stored and sent. Number zero is the manifest, which lists the
/// others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chunk {
    /// Its position: zero is the manifest, data begins at one.
    pub number: u32,
    /// The bytes of the chunk as stored, perhaps compressed.
    pub bytes: Bytes,
    /// The checksum of the bytes.
    pub checksum: Checksum,
}

impl Chunk {
    /// Seals a chunk.
    pub fn new(number: u32, bytes: Bytes) -> Self {
        let checksum = Checksum::of(&bytes);
        Self { number, bytes, checksum }
    }

    /// Whether the bytes still match their checksum.
    pub fn verify(&self) -> bool {
        Checksum::of(&self.bytes) == self.checksum
    }
}

/// Serves the chunks of published snapshots. Blocking.
pub trait ChunkStore: Send + Sync {
    /// One chunk of a snapshot. A snapshot that is being read is kept for a while although a newer
    /// one took its place.
    ///
    /// # Errors
    ///
    /// [`SnapshotError::Gone`] if this node does not hold that snapshot, or it has no such chunk.
    fn chunk(&self, group: GroupId, id: SnapshotId, number: u32) -> Result<Chunk, SnapshotError>;

    /// The bytes that this node has written to its log since its start. A transport that limits
    /// the rate of snapshots keeps them faster than that. It does not block.
    fn log_bytes_written(&self) -> u64 {
        0
    }
}

/// Receives the chunks of one snapshot in any order, and publishes it when it is complete.
/// Blocking.
pub trait ChunkSink: Send {
    /// The next chunk to request: the manifest first, then the first missing one; `None` if the
    /// snapshot is complete. An interrupted fetch continues where it stopped.
    fn wanted(&self) -> Option<u32>;

    /// Takes a chunk. One that is here already is ignored.
    ///
    /// # Errors
    ///
    /// [`SnapshotError`] if it is not what the manifest promises, or if it cannot be written.
    fn accept(&mut self, chunk: Chunk) -> Result<(), SnapshotError>;

    /// Ends the fetch. It is called exactly once.
    fn close(self: Box<Self>, outcome: FetchOutcome);

    /// Takes the reason for [`FetchOutcome::Broken`] before the close, if the transport knows it,
    /// and whether the peer only serves too many others. It does not block.
    fn explain(&mut self, _reason: &str, _is_busy: bool) {}
}

/// How a fetch ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FetchOutcome {
    /// Every chunk arrived.
    Complete,
    /// The connection was lost or timed out. Received chunks are kept.
    Broken,
    /// The peer no longer has the snapshot.
    Gone,
    /// A chunk could not be stored.
    Failed(SnapshotError),
}
