//! Recovery of a log: `SUPER` and the segments.
//!
//! ```text
//! input   mode u8 · recipe, or with RAW: SUPER · segments
//! file    count · pieces: zeros before it · bytes
//! ```
//!
//! Whatever is on the disk, neither an inspection nor a start that refuses it changes a byte. A log
//! that a start accepts can be read, written to and closed, and the next start finds the same.

mod recipe;
mod reverse;
pub(crate) mod seeds;

use std::path::Path;
use std::sync::Arc;

use raft_core::{Entry, EntryId, GroupId, HardState, Payload, Persist, Restored};
use raft_storage::disk::{Environment, MemoryDisk};
use raft_storage::{Alignment, FileOptions, FileStorage, Storage, StorageError, inspect, write};

use self::recipe::{ROOT, build_files, segment_path, super_path};
use crate::Files;
use crate::input::Input;

/// The files are in the input as they are, with whatever checksums they have.
const RAW: u8 = 1;
/// The start accepts the loss of what is damaged.
const ACCEPTS_LOSS: u8 = 2;
/// New batches begin at multiples of 4096 bytes.
const PAGES: u8 = 4;
/// Segments are filled ahead and recycled.
const FILLS: u8 = 8;

/// Starts from a disk that an input describes.
pub(crate) fn run(input: &[u8]) {
    let mut input = Input::new(input);
    let mode = input.byte();
    let files = if mode & RAW == 0 { build_files(&mut input) } else { raw(&mut input) };
    let disk = Arc::new(MemoryDisk::holding(files.clone()));
    let seen = inspect::verify(disk.as_ref(), Path::new(ROOT));
    drop(inspect::dump(disk.as_ref(), Path::new(ROOT), &mut |_| {}));
    assert!(disk.files() == files, "looking changes nothing");
    let Ok(mut storage) = open(&disk, mode) else {
        assert!(disk.files() == files, "a refusal changes nothing");
        return;
    };
    let mut groups = seen.map_or_else(|_| vec![], |seen| seen.groups.into_keys().collect());
    if groups.is_empty() {
        groups.push(GroupId::ZERO);
    }
    let mut kept = Vec::new();
    for group in groups {
        // Valid records may still break a rule of the log, or hold no valid entry.
        let Ok(before) = Held::read(&mut storage, group) else { return };
        let after = before.append(&mut storage, group);
        kept.push((group, after));
    }
    storage.close().expect("this disk never fails");
    let mut storage = open(&disk, mode & !ACCEPTS_LOSS).expect("it was whole when it was closed");
    assert_eq!(storage.recovery().torn, None, "it was closed after its last write");
    for (group, expected) in kept {
        let found = Held::read(&mut storage, group).expect("it was read before");
        assert_eq!(found, expected, "group {group} after another start");
    }
}

fn raw(input: &mut Input<'_>) -> Files {
    let mut files = Files::from([(super_path(), raw_file(input))]);
    for seq in 1..=SEGMENTS_MAX {
        if input.is_empty() {
            break;
        }
        files.insert(segment_path(seq), raw_file(input));
    }
    files
}

fn raw_file(input: &mut Input<'_>) -> Vec<u8> {
    let mut file = Vec::new();
    for _ in 0..input.byte() {
        file.resize(file.len() + input.below(ZEROS_MAX), 0);
        file.extend(input.bytes());
    }
    file
}

fn open(disk: &Arc<MemoryDisk>, mode: u8) -> Result<FileStorage, StorageError> {
    let alignment = if mode & PAGES == 0 { Alignment::Eight } else { Alignment::Page };
    let mut options = FileOptions::default().with_segment_bytes(32 << 10).with_alignment(alignment);
    if mode & FILLS == 0 {
        options = options.without_zero_fill();
    }
    if mode & ACCEPTS_LOSS != 0 {
        options = options.accepting_data_loss();
    }
    FileStorage::open_with(disk.clone(), Environment::from_seed(1), ROOT, options)
}

/// Everything that a storage gives back of a group.
#[derive(Debug, PartialEq, Eq)]
struct Held {
    restored: Restored,
    entries: Vec<Entry>,
}

impl Held {
    fn read(storage: &mut FileStorage, group: GroupId) -> Result<Self, StorageError> {
        let restored = storage.restore(group)?;
        let mut entries: Vec<Entry> = Vec::new();
        let mut next = restored.base.index.next();
        while next <= restored.last.index {
            if restored.holes.iter().any(|hole| hole.id.index == next) {
                next = next.next();
                continue;
            }
            let read = storage.entries(group, next..restored.last.index.next(), PIECE_BYTES)?;
            let last = read.last().expect("the log holds the first that was asked for");
            next = last.id.index.next();
            entries.extend(read);
        }
        assert!(entries.ends_with(&restored.tail), "the tail is the end of the log");
        Ok(Self { restored, entries })
    }

    /// Writes one more entry, and returns the expected content.
    fn append(self, storage: &mut FileStorage, group: GroupId) -> Self {
        let Self { mut restored, mut entries } = self;
        let HardState { term, voted_for, commit } = restored.hard_state;
        let entry = Entry {
            id: EntryId::new(term, restored.last.index.next()),
            payload: Payload::command("more"),
        };
        let state = HardState { term, voted_for, commit };
        let persist = Persist::unnumbered(state, None, vec![entry.clone()]);
        let written = write(storage, vec![(group, persist)]).expect("a write after a start");
        assert_eq!(written.len(), 1, "a receipt for the write");
        if restored.terms.last().is_none_or(|(_, last)| *last != term) {
            restored.terms.push((entry.id.index, term));
        }
        restored.last = entry.id;
        restored.tail.push(entry.clone());
        entries.push(entry);
        Self { restored, entries }
    }
}

/// The limits of files and of zeros before a piece. More would only cost time.
const SEGMENTS_MAX: u64 = 4;
const ZEROS_MAX: usize = 16 << 10;

/// The size of one read, small enough that most logs take several.
const PIECE_BYTES: u64 = 100;
