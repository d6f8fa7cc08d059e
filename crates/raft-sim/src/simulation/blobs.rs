//! Cuts blobs out of the snapshots of any state machine, so that every fault meets their files.

use std::iter::from_fn;

use bytes::Bytes;
use raft_core::{Blob, SnapshotPart, SnapshotParts, SnapshotSource};
use raft_storage::blob_id;

/// A snapshot gets at most this many, because each takes operations of the disk.
const BLOBS_MAX: u64 = 14;

/// The same bytes, of which most at the beginning are blobs of this size. Some of these are in the
/// next snapshot too, and others become garbage.
pub(super) fn with_blobs(
    mut source: Box<dyn SnapshotSource>,
    size: usize,
) -> Box<dyn SnapshotSource> {
    let (mut rest, mut count) = (Bytes::new(), 0);
    Box::new(SnapshotParts::new(from_fn(move || {
        while rest.is_empty() {
            match source.next_part().transpose()? {
                Ok(SnapshotPart::Bytes(bytes)) if count < BLOBS_MAX => rest = bytes,
                other @ (Ok(_) | Err(_)) => return Some(other),
            }
        }
        count += 1;
        let piece =
            rest.split_to(if count > BLOBS_MAX { rest.len() } else { size.min(rest.len()) });
        if count > BLOBS_MAX || count.is_multiple_of(5) {
            return Some(Ok(SnapshotPart::Bytes(piece)));
        }
        Some(Ok(SnapshotPart::Blob(Blob::new(blob_id(&piece), count % 3, || Ok(piece)))))
    })))
}
