//! Frees the space of garbage: the blobs that no snapshot, reader or latest fetch lists.
//!
//! A sweep removes the files that have only garbage. While the others take too much space, it
//! copies the blobs of the emptiest into a new file, and removes them once that is durable. It must
//! not run beside a build of its group, whose list is not complete, nor while a list is pinned.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use raft_core::{GroupId, SnapshotError};

use super::file::{FOOTER_BYTES, ROW_BYTES};
use super::{BlobList, BlobReader, BlobWriter, Blobs, Stock};
use crate::snapshot::files::failed;

/// The fetch whose blobs are kept although it has ended, so that the next one need not repeat it.
#[derive(Default)]
pub(super) enum LastFetch {
    #[default]
    None,
    /// An earlier process was fetching, so nothing is known to be garbage.
    Unknown,
    Listed {
        _pin: Arc<BlobList>,
    },
}

/// One call copies at most the blobs of this many full files, so that other work need not wait.
const FILES_PER_CALL: u64 = 4;

/// A file is small if it has less than this share of a full one. So many are joined.
const SMALL_FILES: u64 = 16;

/// The use of one file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Usage {
    file: u64,
    bytes: u64,
    /// The bytes that the file would have without its garbage.
    live: u64,
}

/// The files to copy, in order: the emptiest, until all take at most 1.4 times what is live, and
/// the small ones if there are many. A purge copies each file with garbage.
fn to_copy(mut files: Vec<Usage>, full_bytes: u64, is_purging: bool) -> Vec<Usage> {
    let share = |usage: &Usage| (u128::from(usage.live) << 32) / u128::from(usage.bytes.max(1));
    files.sort_by_key(share);
    let live: u64 = files.iter().map(|usage| usage.live).sum();
    let mut garbage = files.iter().map(|usage| usage.bytes).sum::<u64>() - live;
    let is_small = |usage: &Usage| usage.bytes < full_bytes / SMALL_FILES;
    let joins = files.iter().filter(|usage| is_small(usage)).count() as u64 >= SMALL_FILES;
    files.retain(|usage| {
        let allowed = if is_purging { 0 } else { 2 * live / 5 };
        let is_chosen = garbage > allowed || joins && is_small(usage);
        garbage -= if is_chosen { usage.bytes - usage.live } else { 0 };
        is_chosen
    });
    files
}

impl Stock {
    /// Forgets the garbage. Returns the use of each file without a suspect blob: the others cannot
    /// be copied.
    fn drop_garbage(&mut self) -> Vec<Usage> {
        self.pins.retain(|pin| pin.strong_count() > 0);
        for list in self.pins.iter().filter_map(Weak::upgrade) {
            for id in list.ids() {
                self.places.entry(id).and_modify(|place| place.is_listed = true);
            }
        }
        let mut live: BTreeMap<u64, (u64, bool)> = BTreeMap::new();
        self.places.retain(|id, place| {
            if place.is_listed {
                let (bytes, is_suspect) = live.entry(place.file).or_default();
                *bytes += (id.size() + ROW_BYTES) as u64;
                *is_suspect |= place.is_suspect;
            }
            std::mem::take(&mut place.is_listed)
        });
        let usage = |(file, bytes): (&u64, &u64)| match live.get(file) {
            None => Some(Usage { file: *file, bytes: *bytes, live: 0 }),
            Some((live, false)) => {
                let live = live + FOOTER_BYTES as u64;
                Some(Usage { file: *file, bytes: *bytes, live })
            }
            Some((_, true)) => None,
        };
        self.files.iter().filter_map(usage).collect()
    }
}

impl Blobs {
    /// Keeps the blobs of a list for as long as the result exists. No sweep may run meanwhile.
    pub(in crate::snapshot) fn pin(&self, group: GroupId, list: BlobList) -> Arc<BlobList> {
        let list = Arc::new(list);
        self.with(group, |stock| stock.pins.push(Arc::downgrade(&list)));
        list
    }

    /// Keeps all blobs until the next build or fetch, because an earlier process was fetching.
    pub(in crate::snapshot) fn continue_fetch(&self, group: GroupId) {
        self.groups().entry(group).and_modify(|stock| stock.last_fetch = LastFetch::Unknown);
    }

    /// Makes sweeps leave no garbage, until one finds no list of now but the one that is `kept`.
    pub(in crate::snapshot) fn purge(&self, group: GroupId, kept: Option<&Arc<BlobList>>) {
        self.with(group, |stock| {
            stock.last_fetch = LastFetch::None;
            let is_other = |pin: &&Weak<BlobList>| Some(pin.as_ptr()) != kept.map(Arc::as_ptr);
            stock.purge = Some(stock.pins.iter().filter(is_other).cloned().collect());
        });
    }

    pub(in crate::snapshot) fn is_purging(&self, group: GroupId) -> bool {
        self.groups().get(&group).is_some_and(|stock| stock.purge.is_some())
    }

    /// Lets sweeps remove what fetches have brought, except for one that is under way.
    pub(in crate::snapshot) fn end_fetches(&self, group: GroupId) {
        self.groups().entry(group).and_modify(|stock| stock.last_fetch = LastFetch::None);
    }

    /// Lets sweeps remove what the fetches of an earlier process have brought.
    pub(in crate::snapshot) fn end_earlier_fetches(&self, group: GroupId) {
        self.groups().entry(group).and_modify(|stock| {
            if matches!(stock.last_fetch, LastFetch::Unknown) {
                stock.last_fetch = LastFetch::None;
            }
        });
    }

    /// Frees some space, by copying only if `copies`. Returns whether another call would free more.
    pub(in crate::snapshot) fn sweep(
        self: &Arc<Self>,
        group: GroupId,
        copies: bool,
        has_older_snapshots: bool,
    ) -> Result<bool, SnapshotError> {
        let mut groups = self.groups();
        let known =
            groups.get_mut(&group).filter(|it| !matches!(it.last_fetch, LastFetch::Unknown));
        let Some(stock) = known else { return Ok(false) };
        let purge = stock.purge.clone();
        let is_unlisted = purge.iter().flatten().all(|pin| pin.strong_count() == 0);
        let usage = stock.drop_garbage();
        let ends_purge = is_unlisted && !has_older_snapshots && usage.len() == stock.files.len();
        drop(groups);
        let (dead, alive): (Vec<_>, Vec<_>) = usage.into_iter().partition(|usage| usage.live == 0);
        dead.iter().try_for_each(|usage| self.remove_file(group, usage))?;
        if !copies {
            return Ok(false);
        }
        // A tight disk gets each copy in a file of its own, which would join nothing.
        let full_bytes = if self.is_tight() { 0 } else { self.file_bytes() };
        let has_more = self.copy(group, to_copy(alive, full_bytes, purge.is_some()))?;
        if purge.is_some() && ends_purge && !has_more {
            let synced = self.disk.sync_directory(&self.directory);
            synced.map_err(|error| failed("sync", &self.directory, &error))?;
            // A purge that has begun in the meantime goes on.
            let is_done = |now: &mut Vec<Weak<BlobList>>| {
                purge.is_some_and(|it| it.iter().map(Weak::as_ptr).eq(now.iter().map(Weak::as_ptr)))
            };
            self.with(group, |stock| stock.purge.take_if(is_done));
        }
        Ok(has_more)
    }

    /// Copies the blobs of the first few files, and removes those. Returns whether more are left.
    fn copy(self: &Arc<Self>, group: GroupId, chosen: Vec<Usage>) -> Result<bool, SnapshotError> {
        let (mut writer, mut reader) = (BlobWriter::new(self, group), BlobReader::new(group));
        let close = |writer: &mut BlobWriter, emptied: &mut Vec<Usage>| {
            writer.close()?;
            emptied.drain(..).try_for_each(|usage| self.remove_file(group, &usage))
        };
        let (mut emptied, mut buffer, mut bytes) = (Vec::new(), Vec::new(), 0);
        let mut chosen = chosen.into_iter();
        while bytes < FILES_PER_CALL * self.file_bytes()
            && let Some(usage) = chosen.next()
        {
            if self.is_tight() {
                close(&mut writer, &mut emptied)?;
            }
            if self.free_bytes() <= usage.live {
                let (path, bytes) = (self.path(group, usage.file), usage.live);
                let text =
                    format!("no space to copy {bytes} bytes of {}; free some", path.display());
                return Err(SnapshotError::Io(text));
            }
            for (_, id) in self.with(group, |stock| stock.in_files(|file| file == usage.file)) {
                if writer.is_full() {
                    close(&mut writer, &mut emptied)?;
                }
                buffer.clear();
                reader.read(self, id, &mut buffer)?;
                writer.push(id, &buffer)?;
            }
            emptied.push(usage);
            bytes += usage.live;
        }
        close(&mut writer, &mut emptied)?;
        Ok(chosen.next().is_some())
    }

    fn free_bytes(&self) -> u64 {
        self.disk.free_bytes(&self.directory).unwrap_or(u64::MAX)
    }

    /// Whether space is so short that a sweep needs what it frees at once.
    fn is_tight(&self) -> bool {
        self.free_bytes() < FILES_PER_CALL * self.file_bytes()
    }

    fn remove_file(&self, group: GroupId, usage: &Usage) -> Result<(), SnapshotError> {
        let path = self.path(group, usage.file);
        let removed = if self.is_tight() {
            self.disk.remove(&path)
        } else {
            self.disk.remove_in_background(&path)
        };
        match removed {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                return Err(failed("remove", &path, &error));
            }
            Ok(()) | Err(_) => {}
        }
        self.with(group, |stock| stock.files.remove(&usage.file));
        self.stored_bytes.fetch_sub(usage.bytes, Ordering::Relaxed);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn copied(files: &[(u64, u64)]) -> Vec<u64> {
        let usage =
            |(file, (bytes, live)): (u64, &(u64, u64))| Usage { file, bytes: *bytes, live: *live };
        to_copy((0..).zip(files).map(usage).collect(), 1600, false)
            .iter()
            .map(|it| it.file)
            .collect()
    }

    #[test]
    fn the_emptiest_files_are_copied_until_garbage_is_two_fifths_of_the_rest() {
        assert_eq!(copied(&[(1400, 1000), (1400, 1000)]), [0; 0]);
        assert_eq!(copied(&[(1400, 1000), (1400, 999)]), [1]);
        assert_eq!(copied(&[(1600, 800), (1600, 100), (200, 190), (3200, 400)]), [1, 3, 0]);
    }

    #[test]
    fn small_files_are_joined_once_there_are_many() {
        assert_eq!(copied(&[(99, 99); 15]), [0; 0]);
        assert_eq!(copied(&[(100, 100); 16]), [0; 0]);
        let files = [&[(1600, 1500)][..], &[(99, 99); 16]].concat();
        assert_eq!(copied(&files), (1..=16).collect::<Vec<_>>());
    }
}
