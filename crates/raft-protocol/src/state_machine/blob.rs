//! Blobs: large parts of a snapshot that a node stores once and that later snapshots only name.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;

use bytes::Bytes;

use super::{HoldNumber, SnapshotError, SnapshotSource};

/// Identifies a [`Blob`] by its content, using the first 160 bits of its BLAKE3 hash and its
/// length.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BlobId([u8; Self::ENCODED_BYTES]);

/// Clients choose the values, and a determined client could find a collision in a 128-bit hash.
const HASH_BYTES: usize = 20;

impl BlobId {
    /// The length of an encoded ID, in bytes.
    pub const ENCODED_BYTES: usize = HASH_BYTES + 4;

    /// Creates an ID from a blob's BLAKE3 hash and length. To compute an ID from the bytes
    /// themselves, use `blob_id` from `raft-runtime`.
    pub fn new(hash: &[u8; 32], len: usize) -> Self {
        let mut id = [0; Self::ENCODED_BYTES];
        id[..HASH_BYTES].copy_from_slice(&hash[..HASH_BYTES]);
        let len = u32::try_from(len).unwrap_or(u32::MAX);
        id[HASH_BYTES..].copy_from_slice(&len.to_le_bytes());
        Self(id)
    }

    /// The length of the blob in bytes.
    pub const fn size(self) -> usize {
        let [.., a, b, c, d] = self.0;
        u32::from_le_bytes([a, b, c, d]) as usize
    }

    /// Encodes the ID as the hash followed by the little-endian length.
    pub const fn to_bytes(self) -> [u8; Self::ENCODED_BYTES] {
        self.0
    }

    /// Decodes an ID that was encoded with [`to_bytes`](Self::to_bytes).
    pub const fn from_bytes(bytes: [u8; Self::ENCODED_BYTES]) -> Self {
        Self(bytes)
    }
}

impl fmt::Display for BlobId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0[..HASH_BYTES].iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for BlobId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "BlobId({self}, {} bytes)", self.size())
    }
}

/// A large piece of a snapshot that is stored once and shared by later snapshots.
///
/// Use blobs for data that rarely changes. A node reads a blob from your state machine only if the
/// blob isn't already on disk, and a follower fetches only the blobs that it's missing.
///
/// Each blob adds 30 bytes to every snapshot and uses about 150 bytes of memory, so use plain bytes
/// for values smaller than 1 KiB. Blobs aren't compressed. On disk, the blob files take up to 1.5
/// times the total size of the blobs in the last two snapshots.
///
/// Store each blob's ID next to its value, so that you don't have to hash all your data for every
/// snapshot. The node calls a blob's function later and on another thread, so the function must
/// read data that never changes.
pub struct Blob {
    id: BlobId,
    since: u64,
    read: Box<dyn FnOnce() -> Result<Bytes, SnapshotError> + Send>,
}

impl Blob {
    /// The maximum size of a blob, 1 MiB. Split larger values into several blobs. A blob must not
    /// be empty.
    pub const BYTES_MAX: usize = 1 << 20;

    /// Creates a blob whose bytes are loaded on demand by `read`.
    ///
    /// `since` says when the data was added to the state, for example as the index of the log entry
    /// that wrote it. The value must be the same on all nodes. Blobs of a similar age are
    /// transferred together, so a follower that was offline downloads few blobs that it already
    /// has.
    pub fn new(
        id: BlobId,
        since: u64,
        read: impl FnOnce() -> Result<Bytes, SnapshotError> + Send + 'static,
    ) -> Self {
        Self { id, since, read: Box::new(read) }
    }

    /// Returns the blob's ID.
    pub const fn id(&self) -> BlobId {
        self.id
    }

    /// Returns when the blob was added to the state, as passed to [`new`](Self::new).
    pub const fn since(&self) -> u64 {
        self.since
    }

    /// Loads the blob's bytes.
    ///
    /// # Errors
    ///
    /// Returns a [`SnapshotError`] if the bytes can't be read.
    pub fn read(self) -> Result<Bytes, SnapshotError> {
        (self.read)()
    }
}

impl fmt::Debug for Blob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Blob")
            .field("id", &self.id)
            .field("since", &self.since)
            .finish_non_exhaustive()
    }
}

/// The files in which a node has the blobs of a group, for a state machine that does not keep them
/// in memory. Any method may wait for the disk.
///
/// A blob stays while a snapshot names it, or while a [`hold`](Self::hold) exists under which it
/// was written or [kept](Self::keep). No hold outlasts its process.
pub trait BlobStore: Send + Sync {
    /// The verified bytes of a blob. An error names file and offset.
    fn read(&self, id: BlobId) -> Result<Bytes, SnapshotError>;

    /// Lets the disk begin to read these blobs.
    fn read_soon(&self, ids: &[BlobId]);

    /// Makes blobs durable, unless an intact copy is, and [keeps](Self::keep) them. The caller has
    /// computed their ids.
    fn write(&self, blobs: &[(BlobId, Bytes)], since: HoldNumber) -> Result<(), SnapshotError>;

    /// Creates a hold with the next number. It exists until the result is dropped.
    fn hold(&self) -> Arc<HoldNumber>;

    /// Puts blobs under all holds from `since` to the newest one. Returns the positions of those
    /// that are missing or have failed a read.
    fn keep(&self, ids: &[BlobId], since: HoldNumber) -> Vec<usize>;

    /// Reads the next files in turn until it has read at least `bytes`, and also the files that
    /// show damage. Returns the size of the former, and the first damage.
    fn scrub(&self, bytes: u64) -> (u64, Option<SnapshotError>);

    /// How often a blob that counted as intact has failed a read.
    fn failures(&self) -> u64;

    /// The free space of the disk, if that is known.
    fn free_bytes(&self) -> Option<u64> {
        None
    }

    /// The uncompressed size, without blobs, of the snapshot that was last opened for the state
    /// machine. It is zero if there was none.
    fn opened_snapshot_bytes(&self) -> u64 {
        0
    }
}

/// One piece of a snapshot, as returned by [`SnapshotSource::next_part`].
#[derive(Debug)]
pub enum SnapshotPart {
    /// Bytes that are written again with every snapshot.
    Bytes(Bytes),
    /// Bytes that are stored once, and that snapshots refer to by ID.
    Blob(Blob),
}

impl SnapshotPart {
    /// Returns the part's bytes, loading them first if the part is a blob.
    ///
    /// # Errors
    ///
    /// Returns any error from [`Blob::read`].
    pub fn read(self) -> Result<Bytes, SnapshotError> {
        match self {
            Self::Bytes(bytes) => Ok(bytes),
            Self::Blob(blob) => blob.read(),
        }
    }
}

/// Adapts an iterator of [`SnapshotPart`]s into a [`SnapshotSource`], for snapshots that contain
/// blobs.
pub struct SnapshotParts<I>(I);

impl<I: Iterator<Item = Result<SnapshotPart, SnapshotError>> + Send> SnapshotParts<I> {
    /// Creates a snapshot source that yields `parts`.
    pub const fn new(parts: I) -> Self {
        Self(parts)
    }
}

impl<I> fmt::Debug for SnapshotParts<I> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SnapshotParts")
    }
}

impl<I: Iterator<Item = Result<SnapshotPart, SnapshotError>> + Send> SnapshotSource
    for SnapshotParts<I>
{
    fn next_chunk(&mut self) -> Result<Option<Bytes>, SnapshotError> {
        self.next_part()?.map(SnapshotPart::read).transpose()
    }

    fn next_part(&mut self) -> Result<Option<SnapshotPart>, SnapshotError> {
        self.0.next().transpose()
    }
}
