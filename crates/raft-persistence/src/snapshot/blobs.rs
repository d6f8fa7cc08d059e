//! The blobs of the snapshots of a node: which it has, and in which files.
//!
//! * Each group has its own files. A file never changes, and its table says what it holds, so there
//!   is no list of files: a start reads the tables. Of two copies of a blob, the later one counts,
//!   unless only the earlier is intact.
//! * A blob counts as stored only once its file and the name of that are durable.
//! * A blob is compared with its id when it is written, and with the checksum that it had then
//!   whenever it is read. So the file of another past cannot give a wrong value.
//! * A blob that fails a read is *suspect*: the next build or fetch that needs it writes it again.
//!   It is kept until then, because the failure may pass.
//! * A state machine may keep its blobs here instead of in memory (`blobs/store.rs`).
//!
//! We don't keep blobs in an embedded database such as `fjall` or `redb`, because those can't run
//! on the simulator's disk.

mod fetch;
mod file;
mod id;
mod list;
mod read;
mod salvage;
mod store;
mod sweep;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use raft_core::{BlobId, GroupId, HoldNumber, HoldSpan, Holds, Index, SnapshotError};

pub(super) use self::fetch::BlobFetch;
pub(super) use self::file::BlobWriter;
use self::file::{Row, read_table};
pub use self::id::{blob_id, read_blob};
pub(super) use self::list::{BlobList, ListEncoder, ListMeta};
pub(super) use self::read::BlobReader;
pub(super) use self::sweep::Sweep;
use self::sweep::{LastFetch, Purge};
use super::files::failed;
use crate::disk::Disk;

/// A file is closed at this size.
const FILE_BYTES: u64 = 64 << 20;

/// A pass over a list takes the lock for this many blobs at a time, about a millisecond.
const STEP_BLOBS: usize = 4096;

/// The blobs of all groups. Blocking.
pub(super) struct Blobs {
    disk: Arc<dyn Disk>,
    directory: PathBuf,
    pub(super) file_bytes: AtomicU64,
    next_file: AtomicU64,
    /// The size of all files. Metrics read it without waiting for a sweep.
    stored_bytes: AtomicU64,
    /// The number of blobs that an error of the disk has made suspect.
    pub(super) unreadable: AtomicU64,
    groups: Mutex<BTreeMap<GroupId, Stock>>,
    /// The number of threads that wait for `groups`.
    waiting: AtomicUsize,
}

/// The blobs of one group.
#[derive(Default)]
struct Stock {
    places: Places,
    /// The length of each file, by its number.
    files: BTreeMap<u64, u64>,
    /// The files whose tables could not be read. They may have the only copy of a missing blob,
    /// even if some of their blobs were salvaged.
    unloaded: BTreeSet<u64>,
    holds: Holds,
    /// The size of the snapshot that was last opened without its blobs.
    opened_bytes: u64,
    /// How often a blob has become suspect.
    failures: u64,
    /// The lists of snapshots and fetches, with their last entries. Each keeps its blobs for as
    /// long as it exists.
    pins: Vec<(Index, Weak<BlobList>)>,
    last_fetch: LastFetch,
    has_built_since_fetch: bool,
    /// The files that this round of scrubs has yet to read; `None` before the first round.
    unscrubbed: Option<Vec<u64>>,
    /// Set while sweeps leave no garbage at all.
    purge: Option<Purge>,
}

/// An ID is a cryptographic hash already. With few steps on top, the CPU waits for the memory of
/// many lookups at once.
#[expect(
    clippy::disallowed_types,
    reason = "each snapshot looks up millions of ids, and what leaves the map is sorted"
)]
type Places = std::collections::HashMap<BlobId, Place, rustc_hash::FxBuildHasher>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
// There are millions of these, and padding would make each one 4 bytes larger.
#[repr(Rust, packed(4))]
struct Place {
    file: u64,
    offset: u32,
    checksum: u32,
    /// The holds under which a state machine wrote or kept the blob.
    holds: HoldSpan,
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
        let (next_file, stored_bytes, unreadable, groups, waiting) = Default::default();
        Self {
            disk,
            directory,
            file_bytes: FILE_BYTES.into(),
            next_file,
            stored_bytes,
            unreadable,
            groups,
            waiting,
        }
    }

    /// Takes over a file of an earlier process, if it is one of blobs.
    ///
    /// # Errors
    ///
    /// Why its table cannot be read. The blobs that can be salvaged are available anyway.
    pub(super) fn load(&self, path: &Path) -> Result<(), SnapshotError> {
        let Some((group, number)) = file::parse_name(path) else { return Ok(()) };
        self.next_file.fetch_max(number.saturating_add(1), Ordering::Relaxed);
        let file = self.open(group, number).map_err(|error| failed("open", path, &error));
        let table = file.as_deref().map_err(Clone::clone).and_then(|file| read_table(file, path));
        let (result, (rows, bytes)) = match table {
            Ok(table) => (Ok(()), table),
            Err(error) => {
                self.with(group, |stock| stock.unloaded.insert(number));
                (Err(error), file.ok().and_then(|file| salvage::table(&*file)).unwrap_or_default())
            }
        };
        let doubles = self.add_file(group, number, &rows, bytes, None);
        self.prefer_intact(group, &doubles);
        result
    }

    /// Records a durable file. Returns the blobs that were known, with the old and the new place.
    fn add_file(
        &self,
        group: GroupId,
        file: u64,
        rows: &[Row],
        bytes: u64,
        held_since: Option<HoldNumber>,
    ) -> Vec<(BlobId, [Place; 2])> {
        self.stored_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.with(group, |stock| {
            stock.files.insert(file, bytes);
            let (mut offset, mut doubles) = (0, Vec::new());
            let holds = held_since.map_or(HoldSpan::EMPTY, |first| stock.holds.since(first));
            for &Row { id, checksum } in rows {
                let new =
                    Place { file, offset, checksum, holds, is_suspect: false, is_listed: false };
                let place = stock.places.entry(id).or_insert(new);
                doubles.extend((place.file != file).then_some((id, [*place, new])));
                *place =
                    Place { holds: holds.join(place.holds), is_listed: place.is_listed, ..new };
                offset += u32::try_from(id.size()).expect("a blob is small");
            }
            doubles
        })
    }

    fn groups(&self) -> MutexGuard<'_, BTreeMap<GroupId, Stock>> {
        self.waiting.fetch_add(1, Ordering::Relaxed);
        let groups = self.groups.lock().unwrap_or_else(PoisonError::into_inner);
        self.waiting.fetch_sub(1, Ordering::Relaxed);
        groups
    }

    /// Works on many items. Readers get the lock in between, which it would not grant them by
    /// itself.
    fn in_steps<T>(&self, group: GroupId, items: &[T], mut work: impl FnMut(&mut Stock, &T)) {
        for step in items.chunks(STEP_BLOBS) {
            for _ in (0..STEP_BLOBS).take_while(|_| self.waiting.load(Ordering::Relaxed) > 0) {
                std::thread::yield_now();
            }
            self.with(group, |stock| step.iter().for_each(|item| work(stock, item)));
        }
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

    pub(super) fn has_files(&self, group: GroupId) -> bool {
        self.groups().get(&group).is_some_and(|stock| !stock.files.is_empty())
    }

    /// Whether a blob is stored and not suspect.
    pub(super) fn has(&self, group: GroupId, id: BlobId) -> bool {
        self.with(group, |stock| stock.has(id))
    }

    /// Checks that all blobs of a list are stored and not suspect, without reading them.
    pub(super) fn check(&self, group: GroupId, list: &BlobList) -> Result<(), SnapshotError> {
        let mut lacking = None;
        self.in_steps(group, &list.blobs, |stock, it| {
            lacking = lacking.or_else(|| (!stock.has(it.id)).then_some(it.id));
        });
        lacking.map_or(Ok(()), |id| Err(self.missing(group, id)))
    }

    fn missing(&self, group: GroupId, id: BlobId) -> SnapshotError {
        let files = self.directory.join(format!("{group}.*.blobs"));
        let unloaded = self.with(group, |stock| stock.unloaded.first().copied()).map(|file| {
            format!(
                ", and the blob table in {} is unreadable; check that file and its ownership",
                self.path(group, file).display()
            )
        });
        let (files, unloaded) = (files.display(), unloaded.unwrap_or_default());
        SnapshotError::Malformed(format!(
            "{files}: no file contains an intact copy of blob {id}{unloaded}"
        ))
    }

    /// Forgets a group whose files the caller removes.
    pub(super) fn forget(&self, group: GroupId) {
        let bytes = self.groups().remove(&group).map_or(0, |stock| stock.files.values().sum());
        self.stored_bytes.fetch_sub(bytes, Ordering::Relaxed);
    }
}
