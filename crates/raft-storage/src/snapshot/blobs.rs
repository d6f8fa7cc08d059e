//! The blobs of the snapshots of a node: which it has, and in which files.
//!
//! * Each group has its own files. A file never changes, and its table says what it holds, so there
//!   is no list of files: a start reads the tables. Of two copies of a blob, the later one counts.
//! * A blob counts as stored only once its file and the name of that are durable.
//! * A blob is compared with its id when it is written, and with the checksum that it had then
//!   whenever it is read. So the file of another past cannot give a wrong value.
//! * A blob that fails a read is *suspect*: the next build or fetch that needs it writes it again.
//!   It is kept until then, because the failure may pass.

mod fetch;
mod file;
mod id;
mod list;
mod sweep;

use std::collections::BTreeMap;
use std::hash::RandomState;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use raft_core::{BlobId, GroupId, SnapshotError};

pub(super) use self::fetch::BlobFetch;
pub(super) use self::file::BlobWriter;
use self::file::Row;
pub use self::id::{blob_id, read_blob};
pub(super) use self::list::{BlobList, ListEncoder, ListMeta};
use self::sweep::LastFetch;
use super::files::{checksum, failed};
use crate::disk::{Disk, DiskFile, OpenMode};
use crate::file::read_exact;

/// A file is closed at this size.
const FILE_BYTES: u64 = 64 << 20;

/// Each build reads as much as this many full files, to find rot while the state has the bytes.
const SCRUBBED_FILES: u64 = 2;

/// The blobs of all groups. Blocking.
pub(super) struct Blobs {
    disk: Arc<dyn Disk>,
    directory: PathBuf,
    pub(super) file_bytes: AtomicU64,
    next_file: AtomicU64,
    /// The size of all files. Metrics read it without waiting for a sweep.
    stored_bytes: AtomicU64,
    groups: Mutex<BTreeMap<GroupId, Stock>>,
}

/// The blobs of one group.
#[derive(Default)]
struct Stock {
    places: Places,
    /// The length of each file, by its number.
    files: BTreeMap<u64, u64>,
    /// The lists of snapshots and fetches. Each keeps its blobs for as long as it exists.
    pins: Vec<Weak<BlobList>>,
    last_fetch: LastFetch,
    /// The file that was scrubbed last.
    scrubbed: u64,
}

#[expect(
    clippy::disallowed_types,
    reason = "each snapshot looks up millions of ids, and what leaves the map is sorted"
)]
type Places = std::collections::HashMap<BlobId, Place, RandomState>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    file: u64,
    offset: u32,
    checksum: u32,
    is_suspect: bool,
    /// Set while a sweep looks for garbage.
    is_listed: bool,
}

impl Stock {
    fn has(&self, id: BlobId) -> bool {
        self.places.get(&id).is_some_and(|place| !place.is_suspect)
    }

    /// The blobs in some files, in the order in which they lie on the disk.
    fn in_files(&self, is_chosen: impl Fn(u64) -> bool) -> Vec<(Place, BlobId)> {
        let chosen = self.places.iter().filter(|(_, place)| is_chosen(place.file));
        let mut chosen: Vec<_> = chosen.map(|(id, place)| (*place, *id)).collect();
        chosen.sort_unstable();
        chosen
    }
}

impl Blobs {
    pub(super) fn new(disk: Arc<dyn Disk>, directory: PathBuf) -> Self {
        let (next_file, stored_bytes, groups) = Default::default();
        Self { disk, directory, file_bytes: FILE_BYTES.into(), next_file, stored_bytes, groups }
    }

    /// Takes over a file of an earlier process, if it is one of blobs.
    ///
    /// # Errors
    ///
    /// Why its table cannot be read. The file then waits for a sweep.
    pub(super) fn load(&self, path: &Path) -> Result<(), SnapshotError> {
        let Some((group, number)) = file::parse_name(path) else { return Ok(()) };
        self.next_file.fetch_max(number.saturating_add(1), Ordering::Relaxed);
        self.with(group, |stock| stock.last_fetch = LastFetch::Unknown);
        let table = file::read_table(self.disk.as_ref(), path);
        let (rows, bytes) = table.as_ref().map_or((&[][..], 0), |(rows, bytes)| (rows, *bytes));
        self.add_file(group, number, rows, bytes);
        table.map(drop)
    }

    /// Records a durable file.
    fn add_file(&self, group: GroupId, file: u64, rows: &[Row], bytes: u64) {
        self.stored_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.with(group, |stock| {
            stock.files.insert(file, bytes);
            let mut offset = 0;
            for &Row { id, checksum } in rows {
                let place = Place { file, offset, checksum, is_suspect: false, is_listed: false };
                stock.places.insert(id, place);
                offset += u32::try_from(id.size()).expect("a blob is small");
            }
        });
    }

    fn groups(&self) -> MutexGuard<'_, BTreeMap<GroupId, Stock>> {
        self.groups.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn with<T>(&self, group: GroupId, work: impl FnOnce(&mut Stock) -> T) -> T {
        work(self.groups().entry(group).or_default())
    }

    fn path(&self, group: GroupId, file: u64) -> PathBuf {
        self.directory.join(file::name(group, file))
    }

    fn file_bytes(&self) -> u64 {
        self.file_bytes.load(Ordering::Relaxed)
    }

    pub(super) fn stored_bytes(&self) -> u64 {
        self.stored_bytes.load(Ordering::Relaxed)
    }

    /// Whether a blob is stored and not suspect.
    pub(super) fn has(&self, group: GroupId, id: BlobId) -> bool {
        self.with(group, |stock| stock.has(id))
    }

    /// Checks that all blobs of a list are stored and not suspect, without reading them.
    pub(super) fn check(&self, group: GroupId, list: &BlobList) -> Result<(), SnapshotError> {
        let lacking = self.with(group, |stock| list.ids().find(|id| !stock.has(*id)));
        lacking.map_or(Ok(()), |id| Err(self.missing(group, id)))
    }

    fn missing(&self, group: GroupId, id: BlobId) -> SnapshotError {
        let files = self.directory.join(format!("{group}.*.blobs"));
        SnapshotError::Malformed(format!("{}: none has the blob {id} intact", files.display()))
    }

    /// Forgets a group whose files the caller removes.
    pub(super) fn forget(&self, group: GroupId) {
        let bytes = self.groups().remove(&group).map_or(0, |stock| stock.files.values().sum());
        self.stored_bytes.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Reads all blobs of a list from the medium, and tells `progress` the size of each.
    ///
    /// # Errors
    ///
    /// The first failure. It goes on after that, so that one more fetch replaces all bad ones.
    fn verify(
        &self,
        group: GroupId,
        list: &BlobList,
        progress: impl FnMut(usize),
    ) -> Result<(), SnapshotError> {
        let placed = |stock: &Stock, id| Some((*stock.places.get(&id)?, id));
        let mut blobs: Vec<_> =
            self.with(group, |stock| list.ids().filter_map(|id| placed(stock, id)).collect());
        blobs.sort_unstable();
        blobs.dedup();
        self.read_back(group, &blobs, progress)?;
        self.check(group, list)
    }

    /// Reads blobs that are sorted by place, and the tables of their files, without which the next
    /// start would not find them.
    fn read_back(
        &self,
        group: GroupId,
        blobs: &[(Place, BlobId)],
        mut progress: impl FnMut(usize),
    ) -> Result<(), SnapshotError> {
        let mut reader = BlobReader { bypasses_cache: true, ..BlobReader::new(group) };
        let (mut buffer, mut result) = (Vec::new(), Ok(()));
        for of_file in blobs.chunk_by(|one, next| one.0.file == next.0.file) {
            for (_, id) in of_file {
                buffer.clear();
                let read = reader.read(self, *id, &mut buffer);
                result = result.and(read);
                progress(id.size());
            }
            let file = of_file[0].0.file;
            if let Err(error) = file::read_table(self.disk.as_ref(), &self.path(group, file)) {
                // A sweep may have emptied and removed the file in the meantime.
                let suspects = self.with(group, |stock| {
                    let own = stock.places.values_mut().filter(|place| place.file == file);
                    own.map(|place| place.is_suspect = true).count()
                });
                result = result.and(if suspects > 0 { Err(error) } else { Ok(()) });
            }
        }
        result
    }

    /// Reads the next few files in turn, and those that are gone or have changed their length.
    ///
    /// # Errors
    ///
    /// The first failure; all bad blobs of these files are suspect then.
    pub(super) fn scrub(&self, group: GroupId) -> Result<(), SnapshotError> {
        let (files, mut last) = self.with(group, |stock| (stock.files.clone(), stock.scrubbed));
        let (mut budget, mut chosen) = (SCRUBBED_FILES * self.file_bytes(), Vec::new());
        let (earlier, later): (Vec<_>, Vec<_>) = files.into_iter().partition(|it| it.0 <= last);
        for (file, bytes) in later.into_iter().chain(earlier) {
            if budget > 0 {
                (budget, last) = (budget.saturating_sub(bytes), file);
                chosen.push(file);
                continue;
            }
            let opened = self.disk.open(&self.path(group, file), OpenMode::Read);
            if opened.and_then(|it| it.bytes()).ok() != Some(bytes) {
                chosen.push(file);
            }
        }
        let blobs = self.with(group, |stock| {
            stock.scrubbed = last;
            stock.in_files(|file| chosen.contains(&file))
        });
        self.read_back(group, &blobs, drop)
    }
}

/// Reads blobs, and keeps the file of the last one open.
pub(super) struct BlobReader {
    group: GroupId,
    bypasses_cache: bool,
    open: Option<(u64, Box<dyn DiskFile>)>,
}

impl BlobReader {
    pub(super) const fn new(group: GroupId) -> Self {
        Self { group, bypasses_cache: false, open: None }
    }

    /// Appends the verified bytes of a blob to `out`.
    pub(super) fn read(
        &mut self,
        blobs: &Blobs,
        id: BlobId,
        out: &mut Vec<u8>,
    ) -> Result<(), SnapshotError> {
        let (group, start) = (self.group, out.len());
        out.resize(start + id.size(), 0);
        loop {
            let place = blobs.with(group, |stock| stock.places.get(&id).copied());
            let place = place.ok_or_else(|| blobs.missing(group, id))?;
            let Err(error) = self.read_at(blobs, place, id, &mut out[start..]) else {
                return Ok(());
            };
            // A sweep may have moved the blob and removed its file during the read.
            let has_stayed = blobs.with(group, |stock| {
                let same = stock.places.get_mut(&id).filter(|now| now.file == place.file);
                same.map(|it| it.is_suspect = true).is_some()
            });
            if has_stayed {
                return Err(error);
            }
        }
    }

    fn read_at(
        &mut self,
        blobs: &Blobs,
        place: Place,
        id: BlobId,
        bytes: &mut [u8],
    ) -> Result<(), SnapshotError> {
        let Place { file: number, offset, .. } = place;
        let path = || blobs.path(self.group, number);
        let file = if let Some((_, file)) = self.open.take().filter(|open| open.0 == number) {
            file
        } else {
            let file = blobs.disk.open(&path(), OpenMode::Read).map_err(|error| {
                if error.kind() == ErrorKind::NotFound {
                    return SnapshotError::Malformed(format!("{}: missing", path().display()));
                }
                failed("open", &path(), &error)
            })?;
            if self.bypasses_cache {
                file.drop_cache().map_err(|error| failed("read", &path(), &error))?;
            }
            file
        };
        let read = read_exact(file.as_ref(), bytes, offset.into());
        read.map_err(|error| failed("read", &path(), &error))?;
        if checksum(bytes).get() != place.checksum {
            let text = format!("{} at {offset}: the blob {id} is damaged", path().display());
            return Err(SnapshotError::Malformed(text));
        }
        self.open = Some((number, file));
        Ok(())
    }
}
