//! The WAL stream: batches into segments, one sync for all of them.
//!
//! * A batch is acknowledged only after the sync that follows it. A failed sync is final.
//! * A segment gets its first batch only after all earlier segments are durable.
//! * Blocks are allocated in advance, by recycling a file or filling it with zeros, so that a sync
//!   writes data but no metadata. The next segment is *prepared*: it has its name and its header
//!   before the active one ends, so the write that begins it only adds a Checkpoint.
//!
//! We rejected direct I/O. It uses less CPU time, but it's slower when several logs make large
//! writes to one disk.

mod reclaim;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use raft_core::{EntryId, GroupId, Identity, mark};

use super::checkpoint::{Checkpoint, Ended, GroupSummary};
use super::free::{Disposal, FreeList};
use super::group::{GroupLog, Groups};
use super::options::FileOptions;
use super::record::{BatchEncoder, Kind, Place};
use super::segment::{BATCHES_AT, SegmentHeader, TRAILER_BYTES, WalFile, segment_path, write_all};
use super::superblock::Super;
use crate::disk::{Disk, DiskFile, Environment, OpenMode};
use crate::{StorageError, StorageStats, SyncMode};

/// The free space that is reserved for elections, replication and snapshots, in segments.
const RESERVE_SEGMENTS: u64 = 4;

/// On a small disk the reserve is at most its size divided by this.
const RESERVE_SHARE: u64 = 10;

/// The writing end of the stream.
pub(super) struct Wal {
    disk: Arc<dyn Disk>,
    directory: PathBuf,
    options: FileOptions,
    environment: Environment,
    identity: Identity,
    super_path: PathBuf,
    super_file: Box<dyn DiskFile>,
    superblock: Super,
    /// Every segment the log is in; readers need salts and alignments.
    segments: BTreeMap<u64, SegmentHeader>,
    /// Segments that are no longer needed. They are `obsolete` until the Checkpoint that says so is
    /// durable, and `reusable` from then on.
    obsolete: Vec<u64>,
    reusable: Vec<u64>,
    /// Segments behind an accepted truncation: moved to `quarantine` before the next one is begun.
    quarantined: Vec<u64>,
    /// Segments with damage: they are moved to `quarantine` when they are obsolete, and never
    /// written again.
    damaged: BTreeSet<u64>,
    /// Segments before this one were written by a version whose Checkpoints lack what is needed to
    /// start from them.
    whole_from: u64,
    /// The highest segment number in use, including segments that never got a batch.
    newest_seq: u64,
    active: Option<Active>,
    /// The segment after the active one: it is durable and holds nothing.
    prepared: Option<Active>,
    free: FreeList,
    /// When the free space is next compared with the reserve.
    space_check_at: Duration,
    /// The last batch at the time when unneeded segments were last reclaimed.
    reclaimed_lsn: Option<u64>,
    tail: Tail,
    durable_lsn: u64,
    /// When the oldest batch was acknowledged that is not synced; never in mode `full`.
    unsynced_since: Option<Duration>,
    /// Since when the durable end is not recorded in `SUPER`.
    unrecorded_since: Option<Duration>,
    /// How many bytes had been written at the last sync.
    bytes_synced: u64,
    pub(super) encoder: BatchEncoder,
    pub(super) stats: StorageStats,
}

/// A segment that is written, or will be next.
struct Active {
    seq: u64,
    path: PathBuf,
    file: Box<dyn DiskFile>,
    header: SegmentHeader,
    /// Where the next batch begins.
    at: u64,
    /// The end of the allocated blocks.
    filled: u64,
    /// Whether a batch or new zeros wait for their sync.
    dirty: bool,
}

/// When the next segment is prepared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Pace {
    /// Between writes.
    Early,
    /// During a write, if there was no idle time.
    Late,
}

/// Where the stream ends.
#[derive(Clone, Copy, Debug)]
pub(super) struct Tail {
    /// The segment of the last batch; zero before the first.
    pub(super) seq: u64,
    /// Where the last batch ends in it.
    pub(super) end: u64,
    pub(super) ended: Ended,
    pub(super) last_lsn: u64,
    /// The next batch gets this number: numbers of torn batches are not used again.
    pub(super) next_lsn: u64,
    /// The sum of the last header.
    pub(super) chain: u64,
}

impl Tail {
    /// Before the first batch.
    pub(super) const START: Self =
        Self { seq: 0, end: 0, ended: Ended::First, last_lsn: 0, next_lsn: 1, chain: 0 };
}

/// The parts of a new stream.
pub(super) struct Opened {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) directory: PathBuf,
    pub(super) options: FileOptions,
    pub(super) environment: Environment,
    pub(super) super_path: PathBuf,
    pub(super) super_file: Box<dyn DiskFile>,
    pub(super) superblock: Super,
    pub(super) segments: BTreeMap<u64, SegmentHeader>,
    pub(super) reusable: Vec<u64>,
    pub(super) unused: Vec<u64>,
    pub(super) quarantined: Vec<u64>,
    pub(super) whole_from: u64,
    pub(super) newest_seq: u64,
    pub(super) tail: Tail,
    pub(super) stats: StorageStats,
}

impl Wal {
    /// Continues a stream. Nothing is written before the first batch.
    pub(super) fn new(opened: Opened) -> Self {
        let free = FreeList::new(opened.disk.clone(), opened.directory.clone(), opened.options);
        Self {
            disk: opened.disk,
            directory: opened.directory,
            options: opened.options,
            environment: opened.environment,
            identity: opened.superblock.identity,
            super_path: opened.super_path,
            super_file: opened.super_file,
            superblock: opened.superblock,
            segments: opened.segments,
            // The Checkpoint of the next segment skips the segments without a batch.
            obsolete: opened.unused,
            reusable: opened.reusable,
            quarantined: opened.quarantined,
            damaged: BTreeSet::new(),
            whole_from: opened.whole_from,
            newest_seq: opened.newest_seq,
            active: None,
            prepared: None,
            free,
            space_check_at: Duration::ZERO,
            reclaimed_lsn: None,
            tail: opened.tail,
            durable_lsn: opened.tail.last_lsn,
            unsynced_since: None,
            unrecorded_since: None,
            bytes_synced: 0,
            encoder: BatchEncoder::default(),
            stats: StorageStats { sync_mode: opened.options.sync_mode, ..opened.stats },
        }
    }

    /// The time of the host's clock.
    pub(super) fn now(&self) -> Duration {
        (self.environment.clock)()
    }

    /// The header of a segment the log is in.
    pub(super) fn segment(&self, seq: u64) -> Option<&SegmentHeader> {
        self.segments.get(&seq)
    }

    /// Bytes that are allocated on the disk and hold no batch yet.
    pub(super) fn filled_bytes(&self) -> u64 {
        let begun = self.active.iter().chain(&self.prepared);
        begun.map(|segment| segment.filled - segment.at).sum::<u64>() + self.free.filled_bytes()
    }

    /// Marks a damaged segment, which will not be recycled.
    pub(super) fn note_damage(&mut self, path: &Path) {
        if let Some(WalFile::Segment(seq)) = WalFile::from_path(path) {
            self.damaged.insert(seq);
        }
    }

    /// Like `note_damage`, for damage found after the start. It also marks `SUPER`, so that the
    /// next start reads the whole log.
    pub(super) fn record_damage(&mut self, path: &Path) {
        self.note_damage(path);
        if !self.superblock.damaged {
            self.superblock =
                Super { update: self.superblock.update + 1, damaged: true, ..self.superblock };
            // If this write fails, the next start merely finds the damage as late as this one did.
            let _ = self.write_super();
        }
    }

    /// Where a segment is.
    pub(super) fn path(&self, seq: u64) -> PathBuf {
        segment_path(&self.directory, seq)
    }

    /// Opens a segment for reading.
    pub(super) fn open(&self, seq: u64) -> Result<Box<dyn DiskFile>, StorageError> {
        let path = self.path(seq);
        self.disk.open(&path, OpenMode::Read).map_err(|error| StorageError::io("open", path, error))
    }

    /// Makes sure that a batch of this size fits into the present segment and has blocks there, or
    /// begins another one. If the disk is full, it can be called again.
    ///
    /// Called before the batch changes the groups: a new segment begins with their state.
    pub(super) fn ensure_space(&mut self, bytes: u64, groups: &Groups) -> Result<(), StorageError> {
        let bytes = bytes.next_multiple_of(self.options.alignment.bytes());
        let fits = self
            .active
            .as_ref()
            .is_some_and(|active| active.at + bytes <= active.header.bytes - TRAILER_BYTES);
        if fits {
            return self.fill_active(bytes);
        }
        mark!("segment-ends-inside-call", self.active.as_ref().is_some_and(|active| active.dirty));
        self.sync()?;
        self.begin_segment(bytes, groups)
    }

    /// Allocates the blocks for the next bytes of the active segment, unless it has them.
    fn fill_active(&mut self, bytes: u64) -> Result<(), StorageError> {
        let Some(active) = self.active.as_mut().filter(|_| self.options.zero_fill) else {
            return Ok(());
        };
        let end = active.at + bytes;
        if end > active.filled {
            // The segment may end before a batch is written here.
            active.dirty = true;
            active
                .file
                .allocate_zeroed(end)
                .map_err(|error| StorageError::io("fill", &active.path, error))?;
            self.stats.bytes_filled += end - active.filled;
            active.filled = end;
        }
        Ok(())
    }

    /// Writes the batch in the encoder and returns its place. Durable after [`sync`](Self::sync).
    pub(super) fn write(&mut self) -> Result<(u64, u64), StorageError> {
        let active = self.active.as_mut().expect("make_room comes first");
        let place = Place {
            salt: active.header.salt,
            alignment: active.header.alignment,
            lsn: self.tail.next_lsn,
            durable_lsn: self.durable_lsn,
            chain: self.tail.chain,
        };
        let header = self.encoder.seal(place).expect("make_room checked the size");
        let bytes = header.bytes().next_multiple_of(place.alignment);
        let offset = active.at;
        assert!(offset + bytes <= active.header.bytes, "a batch stays inside its segment");
        let began = (self.environment.clock)();
        write_all(active.file.as_mut(), &mut self.encoder.slices(), offset)
            .map_err(|error| StorageError::io("write", &active.path, error))?;
        self.stats.write.record((self.environment.clock)().saturating_sub(began));
        active.at += bytes;
        active.filled = active.filled.max(active.at);
        active.dirty = true;
        self.tail = Tail {
            seq: active.seq,
            end: active.at,
            ended: Ended::Left,
            last_lsn: place.lsn,
            next_lsn: place.lsn + 1,
            chain: header.sum(place.salt),
        };
        self.stats.batches += 1;
        self.stats.records += u64::from(self.encoder.records());
        self.stats.bytes_written += bytes;
        Ok((active.seq, offset))
    }

    /// Syncs the batches before they are acknowledged, unless the sync mode allows a later sync. In
    /// mode `Normal` an urgent write is synced at once.
    pub(super) fn sync_per_mode(&mut self, is_urgent: bool) -> Result<(), StorageError> {
        match self.options.sync_mode {
            SyncMode::Full => return self.sync(),
            SyncMode::Normal if is_urgent => return self.sync(),
            SyncMode::Normal | SyncMode::None => {}
        }
        self.stats.unsynced_bytes = self.stats.bytes_written - self.bytes_synced;
        let now = self.now();
        self.unsynced_since.get_or_insert(now);
        self.sync_in_time().map(|_| ())
    }

    /// Background work: prepares the next segment and performs due syncs; returns when it has to be
    /// called again.
    pub(super) fn idle(&mut self, groups: &Groups) -> Result<Option<Duration>, StorageError> {
        self.reclaim_if_due(groups)?;
        self.prepare(Pace::Early)?;
        let due = [self.sync_in_time()?, self.record_durable_end_if_due()?];
        Ok(due.into_iter().flatten().min())
    }

    /// Records the number of the last batch in `SUPER` soon after its sync, because no later batch
    /// proves that it was durable. Returns when it has to be called again.
    fn record_durable_end_if_due(&mut self) -> Result<Option<Duration>, StorageError> {
        if self.active.is_none() || self.durable_lsn <= self.superblock.durable_lsn {
            return Ok(None);
        }
        let now = self.now();
        let waited = now.saturating_sub(*self.unrecorded_since.get_or_insert(now));
        if waited < UNRECORDED_TIME_MAX {
            return Ok(Some(UNRECORDED_TIME_MAX.saturating_sub(waited)));
        }
        mark!("durable-end-recorded");
        self.update_super(false)?;
        Ok(None)
    }

    /// Syncs writes that waited long enough; returns when it has to be called again.
    fn sync_in_time(&mut self) -> Result<Option<Duration>, StorageError> {
        let Some(since) = self.unsynced_since else { return Ok(None) };
        if self.options.sync_mode == SyncMode::None {
            return Ok(None);
        }
        let waited = self.now().saturating_sub(since);
        if waited < UNSYNCED_TIME_MAX && self.stats.unsynced_bytes < UNSYNCED_BYTES_MAX {
            return Ok(Some(UNSYNCED_TIME_MAX.saturating_sub(waited)));
        }
        self.sync()?;
        self.recycle_obsolete()?;
        Ok(None)
    }

    /// Makes every batch so far durable.
    pub(super) fn sync(&mut self) -> Result<(), StorageError> {
        let Some(active) = self.active.as_mut().filter(|active| active.dirty) else {
            return Ok(());
        };
        let began = (self.environment.clock)();
        if let Err(error) = active.file.sync_data() {
            let error = StorageError::io("sync", &active.path, error);
            self.note_loss();
            return Err(error);
        }
        let ended = (self.environment.clock)();
        self.stats.sync.record(ended.saturating_sub(began));
        active.dirty = false;
        (self.unsynced_since, self.stats.unsynced_bytes) = (None, 0);
        self.bytes_synced = self.stats.bytes_written;
        self.durable_lsn = self.tail.last_lsn;
        self.reusable.append(&mut self.obsolete);
        Ok(())
    }

    /// Records in `SUPER`, as for a crash of the machine, that acknowledged but unsynced writes may
    /// be lost: after a failed sync the kernel may mark their pages clean. If this write fails too,
    /// the loss stays unnoticed, which is a risk of the sync modes below `Full`.
    fn note_loss(&mut self) {
        if self.unsynced_since.is_some() {
            self.environment.boot_id = 0;
            let _ = self.update_super(false);
        }
    }

    /// Recycles or removes segments that a durable Checkpoint declares obsolete, and quarantines
    /// damaged ones. Durably, before any of them is written: a segment that reappeared under its
    /// old name would need its old content.
    pub(super) fn recycle_obsolete(&mut self) -> Result<(), StorageError> {
        if self.reusable.is_empty() {
            return Ok(());
        }
        let reusable = core::mem::take(&mut self.reusable);
        let (damaged, reusable): (Vec<_>, Vec<_>) =
            reusable.into_iter().partition(|seq| self.damaged.contains(seq));
        self.stats.segments_removed += damaged.len() as u64;
        self.set_aside(&damaged)?;
        for seq in reusable {
            match self.free.recycle(&segment_path(&self.directory, seq))? {
                Disposal::Gone => {}
                Disposal::Removed => self.stats.segments_removed += 1,
                Disposal::Recycled => {
                    self.stats.segments_removed += 1;
                    self.stats.segments_recycled += 1;
                }
            }
        }
        let synced = self.disk.sync_directory(&self.directory);
        synced.map_err(|error| StorageError::io("sync", &self.directory, error))
    }

    /// Allocates blocks ahead: of the active segment just before the next sync needs them, and of
    /// the next segment if there was no idle time to prepare it.
    pub(super) fn fill_ahead(&mut self) -> Result<(), StorageError> {
        let step = self.options.fill_step();
        let Some(active) = self.active.as_mut().filter(|_| self.options.zero_fill) else {
            return Ok(());
        };
        let full = active.header.bytes;
        if active.filled < full && active.at + step / 4 > active.filled {
            let ahead = full.min(active.filled + step) - active.at;
            return match self.fill_active(ahead) {
                // The blocks are not needed yet, and `ensure_space` tries again.
                Err(StorageError::Full { .. }) => Ok(()),
                result => result,
            };
        }
        self.prepare(Pace::Late)
    }

    /// Takes a step towards the next segment, if it is time: allocates a part of it, or writes its
    /// header and renames it.
    fn prepare(&mut self, pace: Pace) -> Result<(), StorageError> {
        let Some(active) = self.active.as_ref().filter(|_| self.options.zero_fill) else {
            return Ok(());
        };
        if self.prepared.is_some() {
            return Ok(());
        }
        let (at, full) = (active.at, active.header.bytes);
        let segment_bytes = self.options.segment_bytes;
        let (filling_from, naming_from) = match pace {
            Pace::Early => (full / 4, full / 2),
            Pace::Late => (full / 2, full / 8 * 7),
        };
        let filled = self.free.filled();
        if filled >= segment_bytes && at >= naming_from {
            self.prepared = Some(self.activate(segment_bytes)?);
            return Ok(());
        }
        let wanted = (at.saturating_sub(filling_from) * 2).min(segment_bytes);
        let step = self.options.fill_step();
        if wanted < filled + step {
            return Ok(());
        }
        // A snapshot may need the reserve, and cannot use the blocks of a segment.
        let free = self.disk.free_bytes(&self.directory).unwrap_or(u64::MAX);
        let has_room = self.covers_reserve(&self.directory, free, 1);
        match has_room.then(|| self.free.grow(filled + step)) {
            Some(Ok(grown)) => self.stats.bytes_filled += grown,
            // The next segment is not needed yet: `begin_segment` tries again.
            None | Some(Err(StorageError::Full { .. })) => mark!("zero-fill-refused"),
            Some(Err(error)) => return Err(error),
        }
        Ok(())
    }

    /// Whether `free` bytes are at least the reserve of a directory's disk, divided by `divisor`.
    pub(super) fn covers_reserve(&self, directory: &Path, free: u64, divisor: u64) -> bool {
        let has = |needed: u64| free >= needed / divisor;
        has(RESERVE_SEGMENTS * self.options.segment_bytes)
            || has(self.disk.total_bytes(directory).unwrap_or(u64::MAX) / RESERVE_SHARE)
    }

    /// Continues in the prepared segment, or activates one now, and writes its Checkpoint.
    fn begin_segment(&mut self, bytes: u64, groups: &Groups) -> Result<(), StorageError> {
        let quarantined = core::mem::take(&mut self.quarantined);
        self.set_aside(&quarantined)?;
        if self.active.is_none() {
            self.adopt_prepared()?;
        }
        let checkpoint = self.checkpoint(groups);
        let oldest = checkpoint.oldest_seq;
        let checkpoint = checkpoint.encode();
        let places = self.places(groups);
        let frame = self.options.alignment.bytes() + CHECKPOINT_FRAME_BYTES;
        let encoded = places.iter().map(|(_, encoded)| encoded.len() as u64 + PLACES_FRAME_BYTES);
        let needed = checkpoint.len() as u64 + encoded.sum::<u64>() + bytes;
        let needed = BATCHES_AT + needed + frame + TRAILER_BYTES;
        let full = self.options.segment_bytes.max(needed.next_multiple_of(4096));
        mark!("segment-enlarged", full > self.options.segment_bytes);
        let prepared = match self.prepared.take() {
            Some(prepared) if prepared.header.bytes >= full => {
                mark!("segment-was-prepared");
                prepared
            }
            small => {
                // Segment numbers ascend along the log, so a prepared segment that is too small is
                // skipped for good.
                self.obsolete.extend(small.map(|small| small.seq));
                let step = self.options.fill_step().max(needed).min(full);
                let step = if self.options.zero_fill { step } else { BATCHES_AT };
                self.stats.bytes_filled += self.free.grow(step)?;
                self.activate(full)?
            }
        };
        let (seq, header) = (prepared.seq, prepared.header);
        self.active = Some(prepared);
        self.encoder.clear();
        self.encoder.put_record_with_payload(
            Kind::Checkpoint,
            GroupId::ZERO,
            EntryId::ZERO,
            &checkpoint,
        );
        for (group, encoded) in &places {
            self.encoder.put_record_with_payload(Kind::Places, *group, EntryId::ZERO, encoded);
        }
        if let Err(error) = self.write() {
            // After a full disk the caller tries again, and no batch may precede the Checkpoint.
            self.prepared = self.active.take();
            return Err(error);
        }
        self.segments.insert(seq, header);
        let needed = self.segments.split_off(&oldest);
        self.obsolete.extend(core::mem::replace(&mut self.segments, needed).into_keys());
        self.stats.segments = self.segments.len() as u64;
        self.stats.closed_segments_bytes =
            self.segments.values().rev().skip(1).map(|segment| segment.bytes).sum();
        Ok(())
    }

    /// The first segment of a process is the one that the last process had prepared: filling a new
    /// file would delay the first writes. After a crash the segment may hold a torn batch, and is
    /// not used.
    fn adopt_prepared(&mut self) -> Result<(), StorageError> {
        let is_usable = self.superblock.clean && self.tail.seq > 0;
        let Some(seq) = self.obsolete.pop_if(|seq| is_usable && *seq == self.newest_seq) else {
            return Ok(());
        };
        let path = segment_path(&self.directory, seq);
        let io = |error| StorageError::io("open", &path, error);
        let mut file = self.disk.open(&path, OpenMode::ReadWrite).map_err(io)?;
        let filled = file.bytes().map_err(io)?;
        // A process that was killed may have left its name and its header in memory only.
        let synced = file.sync_data().and_then(|()| self.disk.sync_directory(&self.directory));
        synced.map_err(|error| StorageError::io("sync", &path, error))?;
        // The alignment may have been configured differently when the segment was prepared.
        let alignment = self.options.alignment.bytes();
        let header = SegmentHeader::former(file.as_ref()).ok().flatten();
        let Some(header) = header.filter(|header| header.alignment == alignment) else {
            self.obsolete.push(seq);
            return Ok(());
        };
        mark!("segment-adopted");
        self.update_super(false)?;
        let at = BATCHES_AT;
        self.prepared = Some(Active { seq, path, file, header, at, filled, dirty: false });
        Ok(())
    }

    /// Moves segments to `quarantine`: those behind an accepted truncation before the next one is
    /// begun, so that a crash in between leaves a log that ends too early, and not one with foreign
    /// segments; damaged ones when they are obsolete.
    fn set_aside(&self, segments: &[u64]) -> Result<(), StorageError> {
        if segments.is_empty() {
            return Ok(());
        }
        let root = self.directory.parent().expect("the WAL has a directory of its own");
        let aside = root.join("quarantine");
        let io = |operation, path: &Path, error| StorageError::io(operation, path, error);
        self.disk.create_directory(&aside).map_err(|error| io("create", &aside, error))?;
        self.disk.sync_directory(root).map_err(|error| io("sync", root, error))?;
        for seq in segments {
            let from = segment_path(&self.directory, *seq);
            let to = aside.join(from.file_name().expect("a segment has a name"));
            let moved = self.disk.rename(&from, &to).or_else(|error| {
                if error.kind() != io::ErrorKind::CrossesDevices {
                    return Err(error);
                }
                // The WAL is on a file system of its own. Recovery ignores a file with this
                // extension.
                self.disk.rename(&from, &from.with_extension("quarantined"))
            });
            moved.map_err(|error| io("rename", &from, error))?;
        }
        for directory in [&aside, &self.directory] {
            self.disk.sync_directory(directory).map_err(|error| io("sync", directory, error))?;
        }
        Ok(())
    }

    /// Encodes where the entries of every group are in the segment that ends, so that a start need
    /// not read it. Returns nothing if any entry is missing or was rewritten.
    fn places(&self, groups: &Groups) -> Vec<(GroupId, Vec<u8>)> {
        if self.tail.seq == 0 || groups.values().any(|log| !log.moved.is_empty()) {
            return Vec::new();
        }
        let places = |log: &GroupLog| log.index.encode_segment(self.tail.seq);
        groups.iter().map(|(group, log)| (*group, places(log))).collect()
    }

    fn checkpoint(&self, groups: &Groups) -> Checkpoint {
        Checkpoint {
            ended: self.tail.ended,
            previous_seq: self.tail.seq,
            previous_end: self.tail.end,
            last_lsn: self.tail.last_lsn,
            chain: self.tail.chain,
            oldest_seq: self.oldest_needed(groups),
            groups: groups
                .iter()
                .map(|(group, log)| (*group, GroupSummary::from(&log.replay)))
                .collect(),
            states: groups.iter().map(|(group, log)| (*group, log.replay.clone())).collect(),
        }
    }

    /// The oldest segment from which the log can be read again: that of the oldest entry of any
    /// group. The last segment is kept in any case.
    fn oldest_needed(&self, groups: &Groups) -> u64 {
        let entries = groups.values().filter_map(|log| log.index.oldest_segment()).min();
        let next = self.prepared.as_ref().map_or(self.newest_seq + 1, |prepared| prepared.seq);
        let last = if self.tail.seq == 0 { next } else { self.tail.seq };
        let needed = entries.map_or(last, |oldest| oldest.min(last));
        let first = self.segments.keys().next().copied().unwrap_or(needed);
        if needed < self.whole_from { first } else { needed }
    }

    /// The first segment to keep if the log is to stay below `bytes_max`; `None` if it is far from
    /// that. Compaction takes time, so it begins at half of the limit and aims at a quarter.
    pub(super) fn first_kept(&self, bytes_max: u64) -> Option<u64> {
        let all: u64 = self.segments.values().map(|segment| segment.bytes).sum();
        let mut left = bytes_max / 4;
        let last = *self.segments.keys().next_back()?;
        let mut newest = self.segments.iter().rev();
        let is_beyond = |(_, segment): &(&u64, &SegmentHeader)| {
            let is_beyond = segment.bytes > left;
            left = left.saturating_sub(segment.bytes);
            is_beyond
        };
        let beyond = newest.find(is_beyond).filter(|_| all > bytes_max / 2);
        // The last segment is always kept.
        beyond.map(|(seq, _)| last.min(seq + 1))
    }

    /// Turns a free file into a segment: writes its header, then renames it, each durable before
    /// the next step, then records it in `SUPER`.
    fn activate(&mut self, full: u64) -> Result<Active, StorageError> {
        let mut free = self.free.take()?;
        let former = SegmentHeader::former(free.file.as_ref());
        // An unreadable header may be of an earlier use; it is overwritten now.
        let earlier_uses = former.map_or(1, |former| former.map_or(0, |it| it.activation));
        let seq = self.newest_seq + 1;
        let random = (self.environment.random)();
        let salt = random
            .map_err(|error| StorageError::io("generate a salt for", &self.directory, error))?;
        let header = SegmentHeader {
            identity: self.identity,
            seq,
            salt,
            alignment: self.options.alignment.bytes(),
            bytes: full,
            activation: earlier_uses.saturating_add(1),
            created_unix_ns: (self.environment.unix_ns)(),
        };
        let copy = header.encode();
        let (from, path) = (free.path, segment_path(&self.directory, seq));
        let mut copies = [IoSlice::new(&copy), IoSlice::new(&copy)];
        write_all(free.file.as_mut(), &mut copies, 0)
            .and_then(|()| free.file.sync_data())
            .map_err(|error| StorageError::io("write the header of", &from, error))?;
        self.disk.rename(&from, &path).map_err(|error| StorageError::io("rename", &from, error))?;
        let named = self.disk.sync_directory(&self.directory);
        named.map_err(|error| StorageError::io("sync", &self.directory, error))?;
        self.newest_seq = seq;
        self.update_super(false)?;
        let (file, filled) = (free.file, free.filled.min(full));
        Ok(Active { seq, path, file, header, at: BATCHES_AT, filled, dirty: false })
    }

    /// Records the durable end of the stream in `SUPER`.
    fn update_super(&mut self, clean: bool) -> Result<(), StorageError> {
        self.unrecorded_since = None;
        self.superblock = Super {
            update: self.superblock.update + 1,
            boot_id: self.environment.boot_id,
            clean,
            damaged: !self.damaged.is_empty(),
            sync_mode: self.options.sync_mode,
            newest_seq: self.newest_seq,
            durable_lsn: self.durable_lsn,
            ..self.superblock
        };
        self.write_super()
    }

    fn write_super(&mut self) -> Result<(), StorageError> {
        let written = self.superblock.write(self.super_file.as_mut());
        written.map_err(|error| StorageError::io("write", &self.super_path, error))
    }

    /// Records in `SUPER` that the recovered log is durable, now that it is: the node may send
    /// messages that depend on it, and its last batch, which no later one proves, must not pass for
    /// a torn one at the next start. After a torn update the record is written to all copies.
    pub(super) fn record_durable_end(&mut self) -> Result<(), StorageError> {
        let (is_recorded, is_everywhere) =
            (self.tail.last_lsn <= self.superblock.durable_lsn, self.superblock.is_everywhere);
        if is_recorded && is_everywhere {
            return Ok(());
        }
        mark!("recovered-end-recorded", !is_recorded);
        self.superblock.update += 1;
        self.superblock.durable_lsn = self.superblock.durable_lsn.max(self.tail.last_lsn);
        self.superblock.clean &= is_recorded;
        self.superblock.is_everywhere = true;
        self.write_super()
    }

    /// Records in `SUPER` that everything written is durable. Without writes there is nothing to
    /// record.
    pub(super) fn close(&mut self) -> Result<(), StorageError> {
        if self.active.is_none() {
            mark!("closed-unwritten");
            return Ok(());
        }
        self.sync()?;
        self.update_super(true)
    }
}

/// In mode `Normal`, the longest time that a batch waits for its sync.
const UNSYNCED_TIME_MAX: Duration = Duration::from_millis(100);

/// In mode `Normal`, the number of unsynced bytes that forces a sync.
const UNSYNCED_BYTES_MAX: u64 = 256 << 10;

/// An upper bound for the batch header, table line and checksums around a Checkpoint.
const CHECKPOINT_FRAME_BYTES: u64 = 256;

/// An upper bound for the table line of the places of a group.
const PLACES_FRAME_BYTES: u64 = 32;

/// The durable end is recorded in `SUPER` at the latest this long after a write.
const UNRECORDED_TIME_MAX: Duration = Duration::from_secs(1);
