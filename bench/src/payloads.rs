//! The payloads: the same random, incompressible bytes for all systems.

use bytes::Bytes;
use raft_core::Payload;

/// Bytes of a payload.
pub(crate) const PAYLOAD_BYTES: usize = 256;

/// The number of distinct payloads: more than the largest batch, and too many for the CPU caches.
const POOL: usize = 4096;

/// A command of a client.
#[derive(Clone, Debug)]
pub struct Sample {
    /// Its bytes.
    pub bytes: Bytes,
    /// The bytes with the checksum that the proposing node computes long before they reach a log.
    /// Our log verifies it, which corresponds to the checksum that the other logs compute.
    pub(crate) sealed: Payload,
}

impl Sample {
    /// Seals `bytes` as a command.
    pub(crate) fn new(bytes: Vec<u8>) -> Self {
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
    /// Generates the payloads from a fixed seed, so that every run has the same.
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
    Sample::new(words.flatten().collect())
}

/// One step of `SplitMix64`.
pub(crate) fn random(state: &mut u64) -> u64 {
    *state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let mut mixed = *state;
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

/// Large values, which are cheap to make.
pub(crate) struct Values {
    pool: Bytes,
    is_text: bool,
}

impl Values {
    /// Values that cannot be compressed.
    pub(crate) fn random() -> Self {
        let mut state = 1;
        let words = std::iter::repeat_with(|| random(&mut state).to_le_bytes());
        Self { pool: words.flatten().take(64 << 20).collect(), is_text: false }
    }

    /// Values like the managed fields of Kubernetes, of which a twentieth is random.
    pub(crate) fn text() -> Self {
        let mut state = 1;
        let field =
            || format!(r#""f:field{:x}":{{".":{{}},"f:name":{{}}}},"#, random(&mut state) >> 48);
        let fields = std::iter::repeat_with(field).flat_map(String::into_bytes);
        Self { pool: fields.take(64 << 10).collect(), is_text: true }
    }

    /// A value of at most 64 KiB.
    pub(crate) fn take(&self, len: usize, state: &mut u64) -> Bytes {
        if self.is_text {
            let head = std::iter::repeat_with(|| random(state).to_le_bytes()).flatten();
            let mut value: Vec<u8> = head.take(len / 20).collect();
            value.extend_from_slice(&self.pool[len / 20..len]);
            return value.into();
        }
        let at = usize::try_from(random(state) % (self.pool.len() - len) as u64).unwrap_or(0);
        self.pool.slice(at..at + len)
    }
}
