//! `SharedBytes`: the immutable bytes of a key or a value, shared by counting.
//!
//! * A clone is one counter, never a copy: the index, the history, a frozen snapshot and an answer
//!   to a reader hold the same bytes.
//! * A key and its value are parts of one allocation, which stays as long as one of them is held.
//!   They are copied out of a command, so no buffer of the log or of the network stays in memory
//!   because of a small key inside.

use core::cmp::Ordering;
use core::fmt;
use core::hash::{Hash, Hasher};
use core::ops::{Deref, Range};

use bytes::Bytes;
use triomphe::ThinArc;

/// Reference-counted bytes. The pointer has half the size of `Arc<[u8]>`, which matters because
/// index and history hold millions of them.
pub(crate) type Allocation = ThinArc<(), u8>;

/// The immutable bytes of a key or a value; a clone shares them.
///
/// # Examples
///
/// ```
/// use raft_kv::SharedBytes;
///
/// let key = SharedBytes::from("a key");
/// assert_eq!(&key[..], b"a key");
/// assert_eq!(bytes::Bytes::from(key), "a key");
/// ```
#[derive(Clone, Default)]
pub struct SharedBytes {
    /// `None` if there are no bytes, which needs no memory.
    whole: Option<Allocation>,
    range: Range<usize>,
}

impl SharedBytes {
    /// Returns the bytes.
    pub fn as_slice(&self) -> &[u8] {
        self.whole.as_ref().map_or(&[], |whole| &whole.slice[self.range.clone()])
    }

    pub(crate) fn part_of(whole: &Allocation, range: Range<usize>) -> Self {
        Self { whole: (!range.is_empty()).then(|| whole.clone()), range }
    }
}

impl PartialEq for SharedBytes {
    fn eq(&self, other: &Self) -> bool {
        self.as_slice() == other.as_slice()
    }
}

impl Eq for SharedBytes {}

impl PartialOrd for SharedBytes {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for SharedBytes {
    fn cmp(&self, other: &Self) -> Ordering {
        self.as_slice().cmp(other.as_slice())
    }
}

impl Hash for SharedBytes {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.as_slice().hash(state);
    }
}

impl Deref for SharedBytes {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        self.as_slice()
    }
}

impl AsRef<[u8]> for SharedBytes {
    fn as_ref(&self) -> &[u8] {
        self.as_slice()
    }
}

impl From<&[u8]> for SharedBytes {
    fn from(bytes: &[u8]) -> Self {
        let whole = (!bytes.is_empty()).then(|| Allocation::from_header_and_slice((), bytes));
        Self { whole, range: 0..bytes.len() }
    }
}

impl From<&str> for SharedBytes {
    fn from(text: &str) -> Self {
        Self::from(text.as_bytes())
    }
}

impl From<SharedBytes> for Bytes {
    /// Hands the bytes over without copying them.
    fn from(shared: SharedBytes) -> Self {
        if shared.is_empty() { Self::new() } else { Self::from_owner(shared) }
    }
}

impl PartialEq<[u8]> for SharedBytes {
    fn eq(&self, other: &[u8]) -> bool {
        self.as_slice() == other
    }
}

impl PartialEq<&[u8]> for SharedBytes {
    fn eq(&self, other: &&[u8]) -> bool {
        self.as_slice() == *other
    }
}

impl PartialEq<&str> for SharedBytes {
    fn eq(&self, other: &&str) -> bool {
        self.as_slice() == other.as_bytes()
    }
}

impl fmt::Debug for SharedBytes {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "\"{}\"", self.as_slice().escape_ascii())
    }
}
