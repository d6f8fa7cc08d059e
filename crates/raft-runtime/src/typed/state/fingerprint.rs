//! The fingerprint of a `State`: a checksum of its encoded bytes, which replicas compare.
//!
//! A small state is encoded between two commands, which takes a few milliseconds at most. A large
//! one is encoded in the background, from the clone of a snapshot.

use std::io::{self, BufWriter, Write};
use std::sync::atomic::Ordering;

use crc_fast::{CrcAlgorithm, Digest};
use raft_core::Fingerprint;
use serde::Serialize;

use super::{State, TypedStateMachine};
use crate::typed::encoding::{Encoding, Format};

/// Commands wait for at most this many bytes to be encoded.
const QUICK_BYTES_MAX: u64 = 1 << 20;

impl<S: State> TypedStateMachine<S> {
    /// Hashes a state of any size now, while commands wait.
    pub(super) fn hash_now(&self) -> Option<Fingerprint> {
        let hash = hash(S::ENCODING, &*self.state.look()?, u64::MAX);
        Some(Box::new(move || hash))
    }

    /// Notes the encoded size of a loaded state, which spares a large one a failed attempt.
    pub(super) fn note_size(&self, bytes: usize) {
        self.is_large.fetch_or(bytes as u64 > QUICK_BYTES_MAX, Ordering::Relaxed);
    }

    /// Returns `None` for a large state, unless a snapshot has a clone of it.
    pub(super) fn hash_quickly(&self) -> Option<Fingerprint> {
        if let Some(clone) = self.state.frozen() {
            return Some(Box::new(move || hash(S::ENCODING, &clone, u64::MAX)));
        }
        // Some types do all of their work before the first byte, so a failed attempt can be slow.
        if self.is_large.load(Ordering::Relaxed) {
            return None;
        }
        let hash = hash(S::ENCODING, &*self.state.look()?, QUICK_BYTES_MAX);
        self.is_large.store(hash.is_none(), Ordering::Relaxed);
        hash.map(|hash| Box::new(move || Some(hash)) as Fingerprint)
    }
}

/// Returns `None` if the state has more than `bytes_max` bytes. That's also the result if it can't
/// be encoded, which its next snapshot reports.
fn hash(encoding: Encoding, state: &impl Serialize, bytes_max: u64) -> Option<u64> {
    let mut out = BufWriter::new(Sum { crc: Digest::new(CrcAlgorithm::Crc32Iscsi), bytes_max });
    // Without the version, a release that changes no type can still recognize its backup.
    Format::new(encoding, 0).write_to(&mut out, state).ok()?;
    let Sum { crc, .. } = out.into_inner().ok()?;
    Some(crc.get_amount() << 32 | crc.finalize())
}

struct Sum {
    crc: Digest,
    bytes_max: u64,
}

impl Write for Sum {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.crc.get_amount() + bytes.len() as u64 > self.bytes_max {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        self.crc.update(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
