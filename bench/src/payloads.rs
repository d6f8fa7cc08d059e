//! The payloads: the same random, incompressible bytes for all systems.

use bytes::Bytes;
use raft_core::Payload;

/// Bytes of a payload.
pub(crate) const PAYLOAD_BYTES: usize = 256;

/// So many different payloads: more than the largest batch, and too many for the caches of a CPU.
const POOL: usize = 4096;

/// A command of a client.
#[derive(Clone, Debug)]
pub struct Sample {
    /// Its bytes.
    pub bytes: Bytes,
    /// The same with the seal that it gets from the node that proposes it, long before it comes to
    /// a log. Ours compares it with the bytes, as the others make a checksum of theirs.
    pub(crate) sealed: Payload,
}

impl Sample {
    /// These bytes.
    pub(crate) fn of(bytes: Vec<u8>) -> Self {
        let bytes = Bytes::from(bytes);
        Self { sealed: Payload::command(bytes.clone()), bytes }
    }
}

/// Payloads to take batches from.
pub(crate) struct Payloads {
    pool: Vec<Sample>,
    next: usize,
}

impl Payloads {
    /// The same ones in every run.
    pub(crate) fn new() -> Self {
        let mut state = 0x5eed_u64;
        let pool = (0..POOL).map(|_| payload(&mut state)).collect();
        Self { pool, next: 0 }
    }

    /// The next batch.
    pub(crate) fn take(&mut self, count: usize) -> &[Sample] {
        assert!(count <= POOL, "a batch is a part of the pool");
        if self.next + count > POOL {
            self.next = 0;
        }
        self.next += count;
        &self.pool[self.next - count..self.next]
    }
}

fn payload(state: &mut u64) -> Sample {
    let words = (0..PAYLOAD_BYTES / 8).map(|_| random(state).to_le_bytes());
    Sample::of(words.flatten().collect())
}

/// One step of `SplitMix64`.
pub(crate) fn random(state: &mut u64) -> u64 {
    *state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let mut mixed = *state;
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}
