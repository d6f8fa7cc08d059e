//! Finds the watches that match a key.
//!
//! Nearly all watches are for one key or one prefix, and those are found by lookups, however many
//! there are. Only other ranges are compared one by one.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::Watch;

/// The keys of a watch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Keys {
    key: Bytes,
    range_end: Bytes,
    kind: Kind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    One,
    Prefix,
    Other,
}

impl Keys {
    /// Reads the range of a request, in which an empty key is the lowest; `None` for an empty
    /// range.
    pub(crate) fn new(key: Bytes, range_end: Bytes) -> Option<Self> {
        let key = if key.is_empty() { Bytes::from_static(b"\0") } else { key };
        let kind = match &range_end[..] {
            [] => Kind::One,
            [0] if key == b"\0"[..] => return Some(Self { key, range_end, kind: Kind::Prefix }),
            [0] => Kind::Other,
            end if end <= &key[..] => return None,
            end if end_of_prefix(&key) == end => Kind::Prefix,
            _ => Kind::Other,
        };
        Some(Self { key, range_end, kind })
    }

    /// A single key.
    pub(crate) fn one(key: Bytes) -> Self {
        Self { key, range_end: Bytes::new(), kind: Kind::One }
    }

    /// The key and the range end, as a request has them.
    pub(crate) fn range(&self) -> (&[u8], &[u8]) {
        (&self.key, &self.range_end)
    }

    /// The prefix of a watch of the kind `Prefix`; empty for all keys.
    fn prefix(&self) -> Bytes {
        if self.range_end == b"\0"[..] { Bytes::new() } else { self.key.clone() }
    }

    fn holds(&self, key: &[u8]) -> bool {
        self.key <= *key && (self.range_end == b"\0"[..] || *key < self.range_end[..])
    }
}

/// The first key after all keys with this prefix; empty if there is none.
fn end_of_prefix(prefix: &[u8]) -> Vec<u8> {
    let mut end = prefix.to_vec();
    while end.last() == Some(&0xff) {
        end.pop();
    }
    if let Some(last) = end.last_mut() {
        *last += 1;
    }
    end
}

/// All watches by what they watch. Those of one key or prefix are in the order of their numbers.
#[derive(Debug, Default)]
pub(super) struct Index {
    keys: BTreeMap<Bytes, Vec<Watch>>,
    prefixes: BTreeMap<Bytes, Vec<Watch>>,
    /// How many prefixes there are of each length.
    lens: BTreeMap<usize, usize>,
    others: Vec<(Keys, Watch)>,
}

impl Index {
    pub(super) fn is_empty(&self) -> bool {
        self.keys.is_empty() && self.prefixes.is_empty() && self.others.is_empty()
    }

    pub(super) fn add(&mut self, keys: &Keys, watch: Watch) {
        // Most keys have one watch, and an empty vector would grow to a capacity of four.
        let new_list = || Vec::with_capacity(1);
        match keys.kind {
            Kind::One => insert(self.keys.entry(keys.key.clone()).or_insert_with(new_list), watch),
            Kind::Prefix => {
                let prefix = keys.prefix();
                let len = prefix.len();
                let watches = self.prefixes.entry(prefix).or_insert_with(new_list);
                if watches.is_empty() {
                    *self.lens.entry(len).or_default() += 1;
                }
                insert(watches, watch);
            }
            Kind::Other => self.others.push((keys.clone(), watch)),
        }
    }

    pub(super) fn remove(&mut self, keys: &Keys, number: u64) {
        match keys.kind {
            Kind::One => _ = remove(&mut self.keys, &keys.key, number),
            Kind::Prefix => {
                let prefix = keys.prefix();
                if remove(&mut self.prefixes, &prefix, number)
                    && let Some(count) = self.lens.get_mut(&prefix.len())
                {
                    *count -= 1;
                    if *count == 0 {
                        self.lens.remove(&prefix.len());
                    }
                }
            }
            Kind::Other => self.others.retain(|(_, watch)| watch.number != number),
        }
    }

    /// Calls `visit` with each watch that matches a key.
    pub(super) fn for_each_matching(&self, key: &[u8], mut visit: impl FnMut(&Watch)) {
        let of_key = self.keys.get(key).into_iter();
        let begins = self.lens.keys().map_while(|len| key.get(..*len));
        let of_prefix = begins.filter_map(|begin| self.prefixes.get(begin));
        of_key.chain(of_prefix).flatten().for_each(&mut visit);
        self.others.iter().filter(|(keys, _)| keys.holds(key)).for_each(|(_, watch)| visit(watch));
    }

    /// Calls `visit` with each watch.
    pub(super) fn for_each(&self, visit: impl FnMut(&Watch)) {
        let found = self.keys.values().chain(self.prefixes.values()).flatten();
        found.chain(self.others.iter().map(|(_, watch)| watch)).for_each(visit);
    }
}

fn insert(watches: &mut Vec<Watch>, watch: Watch) {
    watches.insert(watches.partition_point(|other| other.number < watch.number), watch);
}

/// Removes a watch, and returns whether it was the last one for its key.
fn remove(watches: &mut BTreeMap<Bytes, Vec<Watch>>, key: &Bytes, number: u64) -> bool {
    let Some(here) = watches.get_mut(key) else { return false };
    if let Ok(place) = here.binary_search_by_key(&number, |watch| watch.number) {
        here.remove(place);
    }
    here.is_empty() && watches.remove(key).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(key: &'static [u8], range_end: &'static [u8]) -> Option<Keys> {
        Keys::new(Bytes::from_static(key), Bytes::from_static(range_end))
    }

    /// A watch that had fallen behind is added again after younger ones.
    #[test]
    fn watches_of_one_key_are_removed_in_whatever_order_they_came() {
        let (mut index, key) = (Index::default(), keys(b"k", b"").unwrap());
        for number in [5, 7, 1, 6, 2] {
            index.add(&key, Watch { number, from: 0, queue: std::sync::Arc::default() });
        }
        for number in [1, 7, 2, 3] {
            index.remove(&key, number);
        }
        let mut left = Vec::new();
        index.for_each(|watch| left.push(watch.number));
        assert_eq!(left, [5, 6]);
    }

    /// Each kind of range finds its keys and no others, and leaves nothing behind.
    #[test]
    fn a_key_matches_its_watches() {
        let ranges: [(&[u8], &[u8], &[&str]); 8] = [
            (b"b", b"", &["b"]),
            (b"b", b"c", &["b", "ba", "bz"]),
            (b"b", b"bz", &["b", "ba"]),
            (b"ba", b"\0", &["ba", "bz", "c"]),
            (b"\0", b"\0", &["a", "b", "ba", "bz", "c"]),
            (b"", b"\0", &["a", "b", "ba", "bz", "c"]),
            (b"a", b"c", &["a", "b", "ba", "bz"]),
            (b"c\xff", b"d", &[]),
        ];
        let mut index = Index::default();
        for (number, (key, end, _)) in (0..).zip(ranges) {
            let watch = Watch { number, from: 0, queue: std::sync::Arc::default() };
            index.add(&keys(key, end).unwrap(), watch);
        }
        for key in ["a", "b", "ba", "bz", "c"] {
            let mut found = Vec::new();
            index.for_each_matching(key.as_bytes(), |watch| found.push(watch.number));
            found.sort_unstable();
            let expected = (0..).zip(ranges).filter(|(_, (.., holds))| holds.contains(&key));
            assert_eq!(found, expected.map(|(number, _)| number).collect::<Vec<_>>(), "{key}");
        }
        for (number, (key, end, _)) in (0..).zip(ranges) {
            assert!(!index.is_empty());
            index.remove(&keys(key, end).unwrap(), number);
        }
        assert!(index.is_empty() && index.lens.is_empty());
        assert_eq!(keys(b"b", b"b"), None);
        assert_eq!(keys(b"b", b"a"), None);
    }
}
