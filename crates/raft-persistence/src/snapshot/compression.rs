//! Compression and decompression of snapshot chunks.
//!
//! * A chunk is stored compressed only after it was decompressed correctly, so that a bug of the
//!   compressor costs space instead of data.
//! * Decompression allocates the size that the manifest states, never one that the compressed bytes
//!   state.
//! * The compressor runs on one thread with fixed settings, so equal chunks give equal bytes in
//!   every run of a program. The simulator relies on that.
//!
//! Compressing in the transport instead would repeat the work for every fetch and save no disk
//! space. No compressor in pure Rust fits: `rusty_zstd` is young and has much unsafe code, `ruzstd`
//! is slow, and `lz4_flex` produces larger files.
//!
//! A build without the `compression` feature may still meet a compressed snapshot, for example one
//! that an earlier build wrote. That snapshot is intact, so it must not be treated as corrupted,
//! which would allow the node to replace or delete it. A snapshot can only come from the disk, from
//! a peer, or from a build, and each of these paths calls [`require_support`] before it touches a
//! chunk.

use std::fmt::Display;

use bytes::Bytes;
use raft_core::SnapshotError;

use super::manifest::ChunkMeta;

/// How the chunks of new snapshots are compressed. Existing and received snapshots can be read
/// regardless of this setting, as long as their compression [is supported](Self::is_supported).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SnapshotCompression {
    /// Uncompressed.
    #[default]
    None,
    /// Each chunk is compressed with Zstandard if that makes it smaller. Writing and reading such
    /// a snapshot needs the Cargo feature `compression`.
    Zstd,
}

impl SnapshotCompression {
    /// Returns the name that is used in settings.
    pub const fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Zstd => "zstd",
        }
    }

    /// Returns whether this build can write and read snapshots with this compression.
    ///
    /// The result is `false` only for [`Zstd`](Self::Zstd) in an application that was built
    /// without the Cargo feature `compression`.
    pub const fn is_supported(self) -> bool {
        match self {
            Self::None => true,
            Self::Zstd => cfg!(feature = "compression"),
        }
    }
}

/// Fails if this build can't handle `compression`. The error names the `snapshot` that needs it.
///
/// The error is [`SnapshotError::Io`], because callers take that to mean that the data may be fine.
/// They take any other error as a reason to give up on the data.
pub(super) fn require_support(
    compression: SnapshotCompression,
    snapshot: impl Display,
) -> Result<(), SnapshotError> {
    if compression.is_supported() {
        return Ok(());
    }
    Err(SnapshotError::Io(format!(
        "{snapshot} needs {} compression; rebuild this application with the `compression` \
         feature of raft-runtime",
        compression.name()
    )))
}

/// Compresses a chunk; `None` unless the result is smaller and decompresses to the same bytes.
pub(super) fn compress(raw: &[u8]) -> Option<Vec<u8>> {
    let compressed = codec::compress(raw)?;
    let is_smaller = compressed.len() < raw.len();
    (is_smaller && codec::decompress(&compressed, raw.len()).is_ok_and(|back| back == raw))
        .then_some(compressed)
}

/// The data of a stored chunk for a state machine.
///
/// # Errors
///
/// The message of the decoder, or both lengths if the result is not as long as the manifest says.
pub(super) fn decompress(stored: Bytes, chunk_meta: ChunkMeta) -> Result<Bytes, String> {
    if !chunk_meta.is_compressed() {
        return Ok(stored);
    }
    codec::decompress(&stored, chunk_meta.raw_len as usize).map(Into::into)
}

/// The calls to the `zstd` crate.
#[cfg(feature = "compression")]
mod codec {
    use zstd::bulk::{Compressor, Decompressor};
    use zstd::zstd_safe::CParameter;

    use crate::snapshot::manifest::CHUNK_BYTES;

    /// The fastest Zstandard level that also compresses literal bytes.
    const LEVEL: i32 = 1;

    /// The format limits a frame's window to the size of a chunk, and version 0.4.0 rejects more.
    const WINDOW_LOG: u32 = CHUNK_BYTES.ilog2();

    pub(super) fn compress(raw: &[u8]) -> Option<Vec<u8>> {
        let mut compressor = Compressor::new(LEVEL).ok()?;
        compressor.set_parameter(CParameter::WindowLog(WINDOW_LOG)).ok()?;
        compressor.compress(raw).ok()
    }

    pub(super) fn decompress(compressed: &[u8], raw_len: usize) -> Result<Vec<u8>, String> {
        // The output also serves as the window, so a frame can't make the decoder allocate more.
        let mut raw = vec![0; raw_len];
        let len = Decompressor::new()
            .and_then(|mut decoder| decoder.decompress_to_buffer(compressed, raw.as_mut_slice()))
            .map_err(|error| error.to_string())?;
        if len == raw_len {
            Ok(raw)
        } else {
            Err(format!("a chunk decompressed to {len} bytes instead of {raw_len}"))
        }
    }
}

/// Stands in for the `zstd` crate in a build that leaves it out.
#[cfg(not(feature = "compression"))]
mod codec {
    pub(super) fn compress(_raw: &[u8]) -> Option<Vec<u8>> {
        unreachable!("`require_support` rejects a build that would compress")
    }

    pub(super) fn decompress(_compressed: &[u8], _raw_len: usize) -> Result<Vec<u8>, String> {
        unreachable!("`require_support` rejects every manifest that can have a compressed chunk")
    }
}
