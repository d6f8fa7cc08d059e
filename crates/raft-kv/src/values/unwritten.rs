//! The blobs that wait for a file. As in the files, each stays while a hold from before its last
//! use exists. So a compaction frees them even while the disk takes nothing.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use raft_core::BlobId;

use super::Held;
use crate::mvcc::as_u64;

#[derive(Default)]
pub(super) struct Unwritten {
    blobs: BTreeMap<BlobId, Waiting>,
    /// Additions and holds are numbered in one sequence, of which this is the last number.
    last: u64,
    holds: Vec<(u64, Weak<Held>)>,
}

struct Waiting {
    bytes: Bytes,
    /// The number of its last addition.
    added: u64,
    /// The last number when it was added or kept.
    used: u64,
}

impl Unwritten {
    pub(super) fn get(&self, id: BlobId) -> Option<Bytes> {
        Some(self.blobs.get(&id)?.bytes.clone())
    }

    /// Returns the new bytes.
    pub(super) fn add(&mut self, id: BlobId, bytes: impl FnOnce() -> Bytes) -> u64 {
        let (before, number) = (self.blobs.len(), self.next());
        let new = || Waiting { bytes: bytes(), added: number, used: number };
        let waiting = self.blobs.entry(id).or_insert_with(new);
        (waiting.added, waiting.used) = (number, number);
        as_u64((self.blobs.len() - before) * id.size())
    }

    pub(super) fn note_hold(&mut self, hold: &Arc<Held>) {
        let number = self.next();
        self.holds.retain(|(_, hold)| hold.strong_count() > 0);
        self.holds.push((number, Arc::downgrade(hold)));
    }

    /// Puts blobs under all holds.
    pub(super) fn keep(&mut self, ids: &[BlobId]) {
        for id in ids {
            self.blobs.entry(*id).and_modify(|waiting| waiting.used = self.last);
        }
    }

    /// Drops the blobs that no hold needs, and returns their bytes.
    pub(super) fn drop_garbage(&mut self) -> u64 {
        let oldest = self.holds.iter().find(|(_, hold)| hold.strong_count() > 0);
        let oldest = oldest.map_or(u64::MAX, |(number, _)| *number);
        let garbage = self.blobs.extract_if(.., |_, waiting| waiting.used < oldest);
        garbage.map(|(id, _)| as_u64(id.size())).sum()
    }

    /// All blobs, each with the number of its addition.
    pub(super) fn list(&self) -> Vec<(u64, (BlobId, Bytes))> {
        self.blobs.iter().map(|(id, it)| (it.added, (*id, it.bytes.clone()))).collect()
    }

    /// Drops a blob that was written, and returns its bytes. One that was added again stays,
    /// because the files may have put it under an earlier hold.
    pub(super) fn remove(&mut self, id: BlobId, added: u64) -> u64 {
        let is_same = self.blobs.get(&id).is_some_and(|waiting| waiting.added == added);
        is_same.then(|| self.blobs.remove(&id)).map_or(0, |_| as_u64(id.size()))
    }

    const fn next(&mut self) -> u64 {
        self.last += 1;
        self.last
    }
}
