//! Reads: the keys of a request, and the answer to a range.
//!
//! * The newest revision is read from the index alone, in O(log n + keys returned): a count adds up
//!   leaves, and a limit stops the walk, from either end.
//! * Filters and sorting work on references; only the keys in the answer are cloned.

use core::cmp::Ordering;

use super::{Mvcc, Revision, Version};
use crate::{RangeRequest, RangeResponse, RequestError, SortOrder, SortTarget};

/// The keys that `key` and `range_end` of a request select.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeyRange<'a> {
    /// This key.
    One(&'a [u8]),
    /// All keys from the first on, before the second.
    Between(&'a [u8], &'a [u8]),
    /// All keys from this on.
    From(&'a [u8]),
}

impl<'a> KeyRange<'a> {
    pub(crate) fn new(key: &'a [u8], range_end: &'a [u8]) -> Self {
        match range_end {
            [] => Self::One(key),
            [0] => Self::From(key),
            end => Self::Between(key, end),
        }
    }

    pub(crate) fn holds(self, key: &[u8]) -> bool {
        match self {
            Self::One(one) => one == key,
            Self::Between(start, end) => start <= key && key < end,
            Self::From(start) => start <= key,
        }
    }
}

impl Mvcc {
    /// Answers a range.
    ///
    /// # Errors
    ///
    /// [`RequestError::FutureRevision`], [`RequestError::Compacted`], or those of
    /// [`RangeRequest::validate`].
    pub(crate) fn range(&self, request: &RangeRequest<'_>) -> Result<RangeResponse, RequestError> {
        request.validate()?;
        let at = self.revision_of(request.revision)?;
        let range = KeyRange::new(request.key, request.range_end);
        let mut response = RangeResponse { revision: self.revision.get(), ..Default::default() };
        if request.count_only {
            response.count = as_count(self.count(range, at));
            return Ok(response);
        }
        let limit = usize::try_from(request.limit).unwrap_or(0);
        let (mut found, count) = self.fetch(request, range, at, fetch_max(request, limit));
        response.count = as_count(count);
        if has_filters(request) {
            found.retain(|version| passes(request, version));
        }
        sort(request, &mut found);
        if limit > 0 && found.len() > limit {
            found.truncate(limit);
            response.more = true;
        }
        let kv = if request.keys_only { Version::key_only } else { Version::key_value };
        response.kvs = found.into_iter().map(kv).collect::<Vec<_>>();
        Ok(response)
    }

    /// Whether a range is answered within a few hundred steps, wherever it is.
    pub(crate) fn is_short(&self, request: &RangeRequest<'_>) -> bool {
        let range = KeyRange::new(request.key, request.range_end);
        if self.index.count_leaves(range) <= SHORT_LEAVES {
            return true;
        }
        let is_newest = request.revision <= 0 || request.revision == self.revision.get();
        let returned = usize::try_from(request.limit).unwrap_or(0);
        let is_limited =
            (1..=SHORT_KEYS).contains(&returned) && fetch_max(request, returned) != usize::MAX;
        is_newest && (request.count_only || is_limited)
    }

    /// The revision to read at: the newest for 0 and below. Future and compacted revisions are
    /// errors.
    pub(super) fn revision_of(&self, requested: i64) -> Result<Revision, RequestError> {
        if requested <= 0 {
            return Ok(Revision::NEWEST);
        }
        if requested > self.revision.get() {
            return Err(RequestError::FutureRevision { requested, current: self.revision.get() });
        }
        self.refuse_compacted(requested)?;
        if requested == self.revision.get() {
            return Ok(Revision::NEWEST);
        }
        Ok(Revision::new(requested))
    }

    pub(super) fn refuse_compacted(&self, requested: i64) -> Result<(), RequestError> {
        if requested >= self.compacted.get() {
            return Ok(());
        }
        Err(RequestError::Compacted { requested, compacted: self.compacted.get() })
    }

    /// The keys of a range at a revision, in order.
    pub(super) fn keys_at<'a>(
        &'a self,
        range: KeyRange<'_>,
        at: Revision,
    ) -> impl DoubleEndedIterator<Item = &'a Version> + use<'a> {
        self.index.slots(range).filter_map(move |newest| {
            let version = self.history.version_at(newest, at)?;
            (!version.is_tombstone()).then_some(version)
        })
    }

    /// The keys of a range now, in order.
    pub(super) fn keys_now<'a>(
        &'a self,
        range: KeyRange<'_>,
    ) -> impl DoubleEndedIterator<Item = &'a Version> + use<'a> {
        self.index.live_slots(range)
    }

    fn count(&self, range: KeyRange<'_>, at: Revision) -> usize {
        if at == Revision::NEWEST {
            self.index.count_live(range)
        } else {
            self.keys_at(range, at).count()
        }
    }

    /// The first `max` keys of a range in the order of the keys, from its end if the answer
    /// descends, and how many there are without `max`.
    fn fetch<'a>(
        &'a self,
        request: &RangeRequest<'_>,
        range: KeyRange<'_>,
        at: Revision,
        max: usize,
    ) -> (Vec<&'a Version>, usize) {
        let found: Vec<_> = match (at == Revision::NEWEST, is_by_key_descending(request)) {
            (true, false) => self.keys_now(range).take(max).collect(),
            (true, true) => self.keys_now(range).rev().take(max).collect(),
            (false, false) => self.keys_at(range, at).take(max).collect(),
            (false, true) => self.keys_at(range, at).rev().take(max).collect(),
        };
        let count = if found.len() < max { found.len() } else { self.count(range, at) };
        (found, count)
    }
}

/// How many keys the walk needs: one more than the limit tells whether there are more.
///
/// With a filter or a sort order, the whole range is fetched first. As in etcd, an order of `None`
/// with a target does not count as a sort order, so its limit applies in key order: the walk finds
/// the first `limit` keys and one more, and the greatest of these by the target is dropped.
fn fetch_max(request: &RangeRequest<'_>, limit: usize) -> usize {
    let is_sorted = match (request.sort_order, request.sort_target) {
        (SortOrder::None, _) | (SortOrder::Ascend | SortOrder::Descend, SortTarget::Key) => false,
        (SortOrder::Ascend | SortOrder::Descend | SortOrder::Unrecognized, _) => true,
    };
    if limit == 0 || is_sorted || has_filters(request) { usize::MAX } else { limit + 1 }
}

pub(super) fn has_filters(request: &RangeRequest<'_>) -> bool {
    request.min_mod_revision != 0
        || request.max_mod_revision != 0
        || request.min_create_revision != 0
        || request.max_create_revision != 0
}

fn passes(request: &RangeRequest<'_>, version: &Version) -> bool {
    let is_within = |revision: i64, min: i64, max: i64| {
        (min == 0 || revision >= min) && (max == 0 || revision <= max)
    };
    is_within(version.modified().get(), request.min_mod_revision, request.max_mod_revision)
        && is_within(
            version.written().created.get(),
            request.min_create_revision,
            request.max_create_revision,
        )
}

fn is_by_key_descending(request: &RangeRequest<'_>) -> bool {
    (request.sort_order, request.sort_target) == (SortOrder::Descend, SortTarget::Key)
}

/// Sorts versions that are in key order; equal ones stay in key order.
fn sort(request: &RangeRequest<'_>, found: &mut [&Version]) {
    let by: fn(&Version, &Version) -> Ordering = match request.sort_target {
        // `fetch` returned the keys in this order already.
        SortTarget::Key | SortTarget::Unrecognized => return,
        SortTarget::Version => |one, two| one.written().puts.cmp(&two.written().puts),
        SortTarget::Create => |one, two| one.written().created.cmp(&two.written().created),
        SortTarget::Mod => |one, two| one.modified().cmp(&two.modified()),
        SortTarget::Value => |one, two| one.written().value.cmp(two.written().value),
    };
    match request.sort_order {
        SortOrder::None | SortOrder::Ascend | SortOrder::Unrecognized => {
            found.sort_by(|one, two| by(one, two));
        }
        SortOrder::Descend => found.sort_by(|one, two| by(two, one)),
    }
}

pub(super) fn as_count(len: usize) -> i64 {
    i64::try_from(len).expect("memory holds fewer than 2^63 keys")
}

/// A range over at most this many leaves, about two thousand keys, is short.
const SHORT_LEAVES: usize = 16;
/// A range that returns at most this many keys is short.
const SHORT_KEYS: usize = 1000;
