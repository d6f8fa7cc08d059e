//! The bytes of one file: what reads see, what is durable, and what was written in between.
//!
//! * A power failure keeps or loses whole sectors of 512 bytes, the unit that every disk writes
//!   atomically. Independently of its neighbours, each sector has its durable content or that of
//!   any later write.
//! * The length is the durable one, or any that the file had since.
//! * A write after a truncation survives only if the truncation does.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::ops::Range;
use std::sync::Arc;

use super::Random;

/// The smallest piece that a power failure keeps or loses.
pub(super) const SECTOR_BYTES: usize = 512;

/// The unit in which the durable and the current content share memory.
const PAGE_BYTES: usize = 4096;

/// The content of a file.
#[derive(Debug, Default)]
pub(super) struct Content {
    now: Bytes,
    durable: Bytes,
    /// What happened since the last sync, in order.
    pending: Vec<Change>,
}

#[derive(Debug)]
enum Change {
    Write { at: usize, bytes: Vec<u8> },
    SetLen(usize),
}

impl Content {
    pub(super) const fn len(&self) -> usize {
        self.now.len
    }

    pub(super) fn read(&self, at: usize, len: usize) -> Vec<u8> {
        self.now.read(at, len)
    }

    pub(super) fn write(&mut self, at: usize, bytes: &[u8]) {
        self.now.write(at, bytes);
        self.pending.push(Change::Write { at, bytes: bytes.to_vec() });
    }

    pub(super) fn set_len(&mut self, len: usize) {
        self.now.set_len(len);
        self.pending.push(Change::SetLen(len));
    }

    /// Makes everything durable.
    pub(super) fn sync(&mut self) {
        for change in mem::take(&mut self.pending) {
            match change {
                Change::Write { at, bytes } => {
                    for (page, _) in blocks(at, at + bytes.len(), PAGE_BYTES) {
                        match self.now.pages.get(&page) {
                            Some(bytes) => self.durable.pages.insert(page, Arc::clone(bytes)),
                            None => self.durable.pages.remove(&page),
                        };
                    }
                }
                Change::SetLen(len) => self.durable.set_len(len),
            }
        }
        self.durable.len = self.now.len;
    }

    /// Loses all or some pending changes, and returns the number of sectors that changed.
    pub(super) fn lose_power(&mut self, random: &mut Random) -> usize {
        let kept = random.kept();
        let mut after = self.durable.clone();
        let mut lost = BTreeSet::new();
        let mut lens = vec![after.len];
        for change in mem::take(&mut self.pending) {
            match change {
                Change::Write { at, bytes } => {
                    lens.push(lens[lens.len() - 1].max(at + bytes.len()));
                    for (sector, range) in blocks(at, at + bytes.len(), SECTOR_BYTES) {
                        if lost.contains(&sector) || !random.chance(kept) {
                            lost.insert(sector);
                            continue;
                        }
                        let start = sector * SECTOR_BYTES + range.start;
                        after.write(start, &bytes[start - at..][..range.len()]);
                    }
                }
                Change::SetLen(len) if random.chance(kept) => {
                    after.set_len(len);
                    lens = vec![len];
                }
                Change::SetLen(_) => break,
            }
        }
        let len = match kept {
            0 => lens[0],
            100 => lens[lens.len() - 1],
            _ => lens[random.below(lens.len())],
        };
        after.set_len(len);
        let changed = after.differing_sectors(&self.now);
        self.now = after.clone();
        self.durable = after;
        changed
    }
}

/// Bytes in pages. Everything after the end is zero.
#[derive(Clone, Debug, Default)]
struct Bytes {
    len: usize,
    /// A missing page holds zeros, so that preallocated files take no memory.
    pages: BTreeMap<usize, Arc<[u8; PAGE_BYTES]>>,
}

impl Bytes {
    fn read(&self, at: usize, len: usize) -> Vec<u8> {
        let end = at.saturating_add(len).min(self.len).max(at);
        let mut bytes = Vec::with_capacity(end - at);
        for (page, range) in blocks(at, end, PAGE_BYTES) {
            match self.pages.get(&page) {
                Some(page) => bytes.extend_from_slice(&page[range]),
                None => bytes.resize(bytes.len() + range.len(), 0),
            }
        }
        bytes
    }

    fn write(&mut self, at: usize, bytes: &[u8]) {
        let mut rest = bytes;
        for (page, range) in blocks(at, at + bytes.len(), PAGE_BYTES) {
            let (piece, after) = rest.split_at(range.len());
            rest = after;
            if !self.pages.contains_key(&page) && piece.iter().all(|byte| *byte == 0) {
                continue;
            }
            let page = self.pages.entry(page).or_insert_with(|| Arc::new([0; PAGE_BYTES]));
            Arc::make_mut(page)[range].copy_from_slice(piece);
        }
        self.len = self.len.max(at + bytes.len());
    }

    fn set_len(&mut self, len: usize) {
        if len < self.len {
            drop(self.pages.split_off(&len.div_ceil(PAGE_BYTES)));
            if let Some(page) = self.pages.get_mut(&(len / PAGE_BYTES)) {
                Arc::make_mut(page)[len % PAGE_BYTES..].fill(0);
            }
        }
        self.len = len;
    }

    fn differing_sectors(&self, other: &Self) -> usize {
        let pages: BTreeSet<&usize> = self.pages.keys().chain(other.pages.keys()).collect();
        let zeros = Arc::new([0; PAGE_BYTES]);
        let differing = |page: &usize| {
            let one = self.pages.get(page).unwrap_or(&zeros);
            let other = other.pages.get(page).unwrap_or(&zeros);
            if Arc::ptr_eq(one, other) {
                return 0;
            }
            let sectors = one.chunks(SECTOR_BYTES).zip(other.chunks(SECTOR_BYTES));
            sectors.filter(|(one, other)| one != other).count()
        };
        pages.into_iter().map(differing).sum()
    }
}

/// Splits `start..end` into blocks of `size` bytes: the number of each, and the range within it.
fn blocks(start: usize, end: usize, size: usize) -> impl Iterator<Item = (usize, Range<usize>)> {
    (start / size..end.div_ceil(size)).map(move |block| {
        let first = block * size;
        (block, start.max(first) - first..end.min(first + size) - first)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What was synced survives every power failure; of what came after, each sector is old or any
    /// of the states it had, and both halves of a torn write are met.
    #[test]
    fn a_sector_is_old_or_was_written() {
        let (mut is_torn, mut is_between) = (false, false);
        for seed in 0..200 {
            let mut content = Content::default();
            content.write(0, &[1; 3 * SECTOR_BYTES]);
            content.sync();
            content.write(SECTOR_BYTES, &[2; 3 * SECTOR_BYTES]);
            content.write(SECTOR_BYTES, &[3; 2 * SECTOR_BYTES]);
            let before = content.read(0, usize::MAX);
            let changed = content.lose_power(&mut Random::new(seed));
            let after = content.read(0, usize::MAX);
            let sectors: Vec<&[u8]> = after.chunks(SECTOR_BYTES).collect();
            assert!(sectors.iter().all(|sector| sector.iter().all(|byte| *byte == sector[0])));
            let first: Vec<u8> = sectors.iter().map(|sector| sector[0]).collect();
            assert_eq!(first[0], 1, "it was synced");
            assert!(first[1..3].iter().all(|byte| [1, 2, 3].contains(byte)), "{first:?}");
            assert!(first[3..].iter().all(|byte| [0, 2].contains(byte)), "{first:?}");
            assert_eq!(changed == 0, first == [1, 3, 3, 2], "{first:?} after {}", before.len());
            is_torn |= first[1] != first[2];
            is_between |= first[1] == 2;
        }
        assert!(is_torn && is_between);
    }

    /// A file that is emptied and written again never shows a new sector among old ones.
    #[test]
    fn what_is_written_after_a_cut_does_not_survive_without_it() {
        for seed in 0..200 {
            let mut content = Content::default();
            content.write(0, &[1; 4 * SECTOR_BYTES]);
            content.sync();
            content.set_len(0);
            content.write(SECTOR_BYTES, &[2; SECTOR_BYTES]);
            content.lose_power(&mut Random::new(seed));
            let after = content.read(0, usize::MAX);
            assert!(!after.contains(&1) || !after.contains(&2));
            assert!(after.len() == 4 * SECTOR_BYTES || !after.contains(&1));
        }
    }

    /// A synced file reads the same after any power failure, wherever it was cut and written.
    #[test]
    fn what_was_synced_survives() {
        let mut random = Random::new(7);
        let (mut content, mut model) = (Content::default(), Vec::new());
        for step in 1..2000_usize {
            let (at, len) = (random.below(20_000), random.below(6_000));
            if random.chance(10) {
                content.set_len(at);
                model.resize(at, 0);
            } else {
                let byte = u8::try_from(step % 256).unwrap();
                content.write(at, &vec![byte; len]);
                model.resize(model.len().max(at + len), 0);
                model[at..at + len].fill(byte);
            }
            assert!(content.read(0, usize::MAX) == model, "step {step}");
            if random.chance(20) {
                content.sync();
                assert_eq!(content.lose_power(&mut random), 0, "step {step}");
                assert!(content.read(0, usize::MAX) == model, "step {step}");
            }
        }
    }
}
