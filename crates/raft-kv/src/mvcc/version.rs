//! `Version`: a key, and what it was from one revision until its next change.
//!
//! A version is one allocation, because a store has millions of them: each further one would cost
//! its counters, the header of the allocator, and a cache miss for each reader.
//!
//! ```text
//! modified    8 bytes
//! key start   1 byte: where the key begins
//! numbers     varints: puts, length of the key, lease, age, change, distance of the skip, depth
//! key, value
//! ```
//!
//! * A version never changes once it is written: the index, the history, frozen snapshots and
//!   answers share it.
//! * A version with zero puts is a tombstone: the key does not exist from its revision on.

use core::fmt;
use core::ops::Range;

use super::revision::{ChangeNumber, Revision};
use crate::codec::Sink;
use crate::shared_bytes::Allocation;
use crate::{KeyValue, SharedBytes};

/// A key, and what it was from one revision until its next change. A clone shares it.
#[derive(Clone)]
pub(crate) struct Version(Allocation);

/// The fields that a change writes for a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Written<'a> {
    pub(crate) value: &'a [u8],
    /// The lease the key is attached to; 0 for none.
    pub(crate) lease: i64,
    /// The revision that created this generation of the key; meaningless for a tombstone.
    pub(crate) created: Revision,
    /// How often the key was put in this generation; 0 for a tombstone.
    pub(crate) puts: i64,
}

impl Written<'_> {
    pub(crate) const TOMBSTONE: Self =
        Self { value: &[], lease: 0, created: Revision::FRESH, puts: 0 };
}

/// The place of a version in the history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Links {
    /// The change that wrote it; history may have forgotten that one.
    pub(crate) change: ChangeNumber,
    /// An older change of the same key, or `change` if there is none: see `history.rs`.
    pub(crate) skip: ChangeNumber,
    /// How many older changes of the key were known when this was written.
    pub(crate) depth: u64,
}

impl Links {
    /// The links of a version that was restored without its change. No change has this number.
    pub(crate) const FORGOTTEN: Self =
        Self { change: ChangeNumber::MAX, skip: ChangeNumber::MAX, depth: 0 };
}

const KEY_START_AT: usize = 8;
const NUMBERS_AT: usize = 9;
/// The maximum size of the fields before the key: seven varints of ten bytes each.
const HEAD_BYTES_MAX: usize = NUMBERS_AT + 7 * 10;

impl Version {
    pub(crate) fn new(key: &[u8], modified: Revision, written: Written<'_>, links: Links) -> Self {
        let mut bytes = Vec::with_capacity(HEAD_BYTES_MAX + key.len() + written.value.len());
        bytes.write(&modified.get().to_le_bytes());
        bytes.byte(0);
        bytes.unsigned(written.puts.cast_unsigned());
        bytes.length(key.len());
        bytes.unsigned(written.lease.cast_unsigned());
        // Differences make shorter varints. `change` is stored plus one, so that `FORGOTTEN`
        // becomes 0.
        bytes.unsigned(modified.get().wrapping_sub(written.created.get()).cast_unsigned());
        bytes.unsigned(links.change.wrapping_add(1));
        bytes.unsigned(links.change - links.skip);
        bytes.unsigned(links.depth);
        bytes[KEY_START_AT] = u8::try_from(bytes.len()).expect("the head is short");
        bytes.write(key);
        bytes.write(written.value);
        Self(Allocation::from_header_and_slice((), &bytes))
    }

    /// The revision that wrote it.
    pub(crate) fn modified(&self) -> Revision {
        Revision::new(i64::from_le_bytes(*self.0.slice.first_chunk().expect("it begins with it")))
    }

    pub(crate) fn is_tombstone(&self) -> bool {
        self.0.slice[NUMBERS_AT] == 0
    }

    pub(crate) fn key(&self) -> &[u8] {
        &self.0.slice[self.key_range()]
    }

    pub(crate) fn written(&self) -> Written<'_> {
        let [puts, key_len, lease, age] = self.numbers();
        Written {
            value: &self.0.slice[self.key_of_len(key_len).end..],
            lease: lease.cast_signed(),
            created: Revision::new(self.modified().get().wrapping_sub(age.cast_signed())),
            puts: puts.cast_signed(),
        }
    }

    pub(crate) fn links(&self) -> Links {
        let [_, _, _, _, next, distance, depth] = self.numbers();
        let change = next.wrapping_sub(1);
        Links { change, skip: change - distance, depth }
    }

    /// The key, which keeps the whole version in memory.
    pub(crate) fn shared_key(&self) -> SharedBytes {
        SharedBytes::part_of(&self.0, self.key_range())
    }

    pub(crate) fn key_value(&self) -> KeyValue {
        let value = SharedBytes::part_of(&self.0, self.key_range().end..self.0.slice.len());
        KeyValue { value, ..self.key_only() }
    }

    pub(crate) fn key_only(&self) -> KeyValue {
        let Written { lease, created, puts, .. } = self.written();
        KeyValue {
            key: self.shared_key(),
            create_revision: created.get(),
            mod_revision: self.modified().get(),
            version: puts,
            value: SharedBytes::default(),
            lease,
        }
    }

    /// The length of key and value.
    pub(crate) fn content_len(&self) -> usize {
        self.0.slice.len() - usize::from(self.0.slice[KEY_START_AT])
    }

    fn key_range(&self) -> Range<usize> {
        let [_, key_len] = self.numbers();
        self.key_of_len(key_len)
    }

    fn key_of_len(&self, len: u64) -> Range<usize> {
        let start = usize::from(self.0.slice[KEY_START_AT]);
        start..start + usize::try_from(len).expect("the key is in memory")
    }

    /// The first `N` numbers.
    fn numbers<const N: usize>(&self) -> [u64; N] {
        let (mut numbers, mut at) = ([0; N], NUMBERS_AT);
        for number in &mut numbers {
            let mut shift = 0;
            loop {
                let byte = self.0.slice[at];
                *number |= u64::from(byte & 0x7f) << shift;
                (at, shift) = (at + 1, shift + 7);
                if byte < 0x80 {
                    break;
                }
            }
        }
        numbers
    }
}

impl fmt::Debug for Version {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.key_value(), formatter)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_gives_back_the_least_and_the_greatest_numbers() {
        let far = Links { change: u64::MAX - 1, skip: 0, depth: u64::MAX };
        for number in [1, 127, 128, -1, i64::MIN, i64::MAX] {
            for (key, links) in [(&[7; 1][..], Links::FORGOTTEN), (&[0x80; 300], far)] {
                let (modified, created) = (Revision::NEWEST, Revision::new(number));
                let written = Written { value: b"value", lease: number, created, puts: number };
                let version = Version::new(key, modified, written, links);
                assert_eq!((version.key(), version.modified()), (key, modified));
                assert_eq!((version.written(), version.links()), (written, links));
                assert!(!version.is_tombstone());
            }
        }
    }

    /// With the counters of its allocation, a key of 30 bytes with a value of 100 takes 166.
    #[test]
    fn the_head_of_one_of_ten_million_keys_has_at_most_twenty_bytes() {
        let revision = Revision::new(10_000_000);
        let written = Written { value: &[0; 100], lease: 0, created: revision, puts: 1 };
        let links = Links { change: 10_000_000, skip: 10_000_000, depth: 0 };
        assert!(Version::new(&[0; 30], revision, written, links).0.slice.len() <= 150);
    }
}
