//! `RangeReader`: the answer to a range, whose keys are read one by one.
//!
//! A server encodes a long answer while it sends it. The reader holds nothing of the answer but the
//! leaves of the index that are still to be read, a pointer for about a hundred keys; so it costs
//! the same however large the values are, and however slowly the client takes them.
//!
//! * Only answers in the order of the index, from the newest revision, are read from it. Others are
//!   lists already: sorted, filtered or old keys have to be found first.
//! * Leaves are shared with the store. What is overwritten meanwhile stays in memory until the
//!   reader is past it.

use std::sync::Arc;
use std::vec;

use super::node::Node;
use super::range::{as_count, has_filters};
use super::{KeyRange, Mvcc, Revision, Version};
use crate::{KeyValue, RangeRequest, RangeResponse, RequestError, SortOrder, SortTarget};

/// The answer to a range, whose keys are read one by one.
///
/// # Examples
///
/// ```
/// use raft_core::{EntryId, StateMachine};
/// use raft_kv::{Command, PutRequest, RangeRequest, SharedStore};
///
/// let mut store = SharedStore::new();
/// let put = Command::Put(PutRequest { key: b"k", value: b"v", ..PutRequest::default() });
/// store.apply(EntryId::ZERO, &put.encode())?;
///
/// let all = RangeRequest { key: b"\0", range_end: b"\0", ..RangeRequest::default() };
/// let mut reader = store.read_range_for(None, &all).expect("that is a range");
/// assert_eq!(reader.count, 1);
/// assert_eq!(reader.next().expect("there is one key").value, "v");
/// # Ok::<(), raft_core::FatalError>(())
/// ```
#[derive(Clone, Debug)]
pub struct RangeReader {
    /// The revision for the header, as [`RangeResponse::revision`].
    pub revision: i64,
    /// Whether the range has more keys than the limit.
    pub more: bool,
    /// The number of keys in the range, as [`RangeResponse::count`].
    pub count: i64,
    keys: Keys,
}

/// Where the keys come from.
#[derive(Clone, Debug)]
enum Keys {
    Listed(vec::IntoIter<KeyValue>),
    Frozen(FrozenKeys),
}

/// Keys that exist, in leaves that are shared with the store.
#[derive(Clone, Debug)]
struct FrozenKeys {
    leaves: vec::IntoIter<Arc<Node<Version>>>,
    /// The next slot of the first leaf.
    slot: usize,
    left: usize,
    keys_only: bool,
}

impl RangeReader {
    /// Calls `look` for each remaining key, without advancing the reader.
    pub fn for_each_left(&self, look: impl FnMut(&KeyValue)) {
        match &self.keys {
            Keys::Listed(kvs) => kvs.as_slice().iter().for_each(look),
            Keys::Frozen(keys) => keys.each_left(look),
        }
    }
}

impl Iterator for RangeReader {
    type Item = KeyValue;

    fn next(&mut self) -> Option<KeyValue> {
        match &mut self.keys {
            Keys::Listed(kvs) => kvs.next(),
            Keys::Frozen(keys) => keys.next(),
        }
    }
}

impl From<RangeResponse> for RangeReader {
    fn from(response: RangeResponse) -> Self {
        let RangeResponse { revision, kvs, more, count } = response;
        Self { revision, more, count, keys: Keys::Listed(kvs.into_iter()) }
    }
}

impl FrozenKeys {
    fn key_value(&self, version: &Version) -> KeyValue {
        if self.keys_only { version.key_only() } else { version.key_value() }
    }

    fn each_left(&self, mut look: impl FnMut(&KeyValue)) {
        let slots = self.leaves.as_slice().iter().flat_map(|leaf| leaf.items()).skip(self.slot);
        let live = slots.filter(|slot| !slot.is_tombstone()).take(self.left);
        live.for_each(|slot| look(&self.key_value(slot)));
    }

    fn next(&mut self) -> Option<KeyValue> {
        while self.left > 0 {
            let leaf = self.leaves.as_slice().first()?;
            let Some(slot) = leaf.items().get(self.slot) else {
                self.leaves.next();
                self.slot = 0;
                continue;
            };
            self.slot += 1;
            if !slot.is_tombstone() {
                let kv = self.key_value(slot);
                self.left -= 1;
                return Some(kv);
            }
        }
        None
    }
}

impl Mvcc {
    /// Answers a range, without a list of its keys if that is possible.
    ///
    /// # Errors
    ///
    /// Those of [`range`](Self::range).
    pub(crate) fn read_range(
        &self,
        request: &RangeRequest<'_>,
    ) -> Result<RangeReader, RequestError> {
        let is_in_order = request.sort_target == SortTarget::Key
            && matches!(request.sort_order, SortOrder::None | SortOrder::Ascend);
        let is_newest = self.revision_of(request.revision) == Ok(Revision::NEWEST);
        if !is_in_order || !is_newest || has_filters(request) || request.count_only {
            return self.range(request).map(Into::into);
        }
        request.validate()?;
        let range = KeyRange::new(request.key, request.range_end);
        let (leaves, slot) = self.index.share_leaves(range);
        let count = self.index.count_live(range);
        let limit = usize::try_from(request.limit).unwrap_or(0);
        let left = if limit > 0 { count.min(limit) } else { count };
        let keys =
            FrozenKeys { leaves: leaves.into_iter(), slot, left, keys_only: request.keys_only };
        Ok(RangeReader {
            revision: self.revision.get(),
            more: left < count,
            count: as_count(count),
            keys: Keys::Frozen(keys),
        })
    }
}
