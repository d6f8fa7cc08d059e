//! A disk that loses what was not synced, tears writes, decays, fills up, fails and hangs.
//!
//! * A file has what reads see and what surely survives a power loss; blocks written since the last
//!   sync are *pending*, and a power loss keeps any subset of them, torn ones too.
//! * Names are pending until their directory is synced.
//! * Calls block, but the calls of a job take effect one after the other in virtual time. Each can
//!   be undone, so a crash may fall between any two of them.
//! * Every call belongs to a process, and a killed process cannot write any more.

mod damage;
mod image;
mod port;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

pub use self::damage::{Damage, DamageKind};
pub use self::port::DiskHandle;

use self::image::{Image, Tears};
use crate::choice::{Choices, Site};
use crate::coverage::Fault;

/// A simulated disk. Clones share the content, which outlives the processes that use it.
#[derive(Clone, Debug)]
pub struct SimDisk(Arc<Mutex<State>>);

/// The speed and the properties of a simulated disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskProfile {
    /// The largest size that is written atomically: 512 or 4096 bytes.
    pub block_bytes: usize,
    /// Duration of a call other than a sync, in nanoseconds.
    pub call_ns: u64,
    /// Minimum duration of a sync, in nanoseconds.
    pub sync_ns: u64,
    /// Maximum additional duration of a sync, in nanoseconds.
    pub sync_jitter_ns: u64,
    /// Whether reads and writes may process only a part of the data.
    pub short: bool,
    /// Whether a block that was being written when the power failed may hold garbage. Otherwise it
    /// is old up to some byte and new from there, or the other way round: what was rewritten with
    /// the same bytes is safe, which logs that write a sector again rely on.
    pub tears_to_garbage: bool,
    /// What reads show after a failed sync: the old content, or the new until it is dropped from
    /// memory (ext4, XFS and Btrfs differ).
    pub failed_sync_shows_old: bool,
}

impl Default for DiskProfile {
    fn default() -> Self {
        Self {
            block_bytes: 4096,
            call_ns: 5_000,
            sync_ns: 100_000,
            sync_jitter_ns: 100_000,
            short: false,
            tears_to_garbage: true,
            failed_sync_shows_old: false,
        }
    }
}

/// A call that fails once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CallFault {
    /// A sync fails, and the operating system marks the pages as clean.
    Sync,
    /// A write fails, in the middle.
    Write,
    /// A read fails.
    Read,
    /// Opening a file fails, because too many files are open.
    Open,
}

/// The kind of a crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Crash {
    /// The process is killed; the operating system keeps its writes.
    Process,
    /// The power fails: only synced data is certain to survive.
    Power,
}

/// Counters of a simulated disk.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DiskCounts {
    /// Number of calls.
    pub calls: u64,
    /// Number of syncs that returned.
    pub syncs: u64,
    /// Blocks lost in power failures.
    pub lost_blocks: u64,
    /// Blocks torn in power failures.
    pub torn_blocks: u64,
    /// Reads and writes that processed only a part of the data.
    pub short: u64,
    /// Calls that failed because of an injected fault.
    pub failed: u64,
    /// Calls refused because the disk was full.
    pub full: u64,
}

#[derive(Clone, Debug)]
struct State {
    profile: DiskProfile,
    choices: Choices,
    image: Image,
    /// Numbers the processes that use the disk. Calls of earlier ones are refused.
    life: u64,
    /// Files that a lock is held on.
    locks: BTreeSet<PathBuf>,
    /// Virtual time of the next call of the present job.
    clock: u64,
    /// Blocks are torn at multiples of this many bytes.
    tear_bytes: usize,
    /// For each kind of call that is to fail, the number of successful calls before that.
    faults: BTreeMap<CallFault, u64>,
    /// Limit of the bytes of all files together.
    quota: u64,
    slowness: u64,
    hung_until: u64,
    counts: DiskCounts,
    /// Whether the current job has opened a file for writing or renamed one, as the start of a
    /// segment does.
    begins: bool,
    /// The faults that hit calls of the current job.
    met: BTreeSet<Fault>,
}

impl SimDisk {
    /// Creates an empty disk.
    pub fn new(profile: DiskProfile, choices: Choices) -> Self {
        Self(Arc::new(Mutex::new(State {
            profile,
            choices,
            image: Image::new(profile.block_bytes),
            life: 0,
            locks: BTreeSet::new(),
            clock: 0,
            tear_bytes: 1,
            faults: BTreeMap::new(),
            quota: u64::MAX,
            slowness: 1,
            hung_until: 0,
            counts: DiskCounts::default(),
            begins: false,
            met: BTreeSet::new(),
        })))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // After a panic inside a call the disk is only inspected, so a poisoned lock is harmless.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Begins a job at this moment: its calls follow each other from then on, and those of the
    /// previous job can no longer be undone.
    pub fn begin_job(&self, now: u64) {
        let mut state = self.state();
        state.image.forget_history();
        state.clock = state.clock.max(now);
        state.begins = false;
        state.met.clear();
    }

    /// When the last call of the present job is done.
    pub fn job_end(&self) -> u64 {
        self.state().clock
    }

    /// The times at which calls of the present job changed something, ascending. All crashes
    /// between two of them have the same effect.
    pub fn job_changes(&self) -> Vec<u64> {
        let mut moments: Vec<u64> = self.state().image.changes().collect();
        moments.dedup();
        moments
    }

    /// Whether the present job has opened a file for writing or renamed one, as a log does when it
    /// begins a segment.
    pub fn job_begins(&self) -> bool {
        self.state().begins
    }

    /// The faults that hit calls of the present job.
    pub(crate) fn job_met(&self) -> Vec<Fault> {
        self.state().met.iter().copied().collect()
    }

    /// A handle for a new process.
    pub fn handle(&self) -> DiskHandle {
        let mut state = self.state();
        state.life += 1;
        state.locks.clear();
        DiskHandle::new(self.clone(), state.life)
    }

    /// Kills the process that uses the disk at this time: later calls of its job have no effect,
    /// and new calls fail.
    pub fn crash(&self, at: u64, crash: Crash) {
        let mut guard = self.state();
        let state = &mut *guard;
        state.life += 1;
        state.locks.clear();
        state.faults.clear();
        let keeps_one_more = state.choices.chance(Site::PowerLoss, 500_000);
        state.image.rewind(at, keeps_one_more);
        state.clock = at;
        if crash == Crash::Power {
            let tears =
                Tears { multiple: state.tear_bytes, to_garbage: state.profile.tears_to_garbage };
            let counts = state.image.lose_power(&state.choices, tears);
            state.counts.lost_blocks += counts.0;
            state.counts.torn_blocks += counts.1;
        }
    }

    /// Number of pending changes: blocks written and names changed since their last sync. Zero
    /// whenever a storage reported that everything is durable.
    pub fn pending(&self) -> usize {
        self.state().image.pending()
    }

    /// Number of pending changes of the log alone: of its segments and their names.
    pub(crate) fn pending_log(&self) -> usize {
        self.state().image.pending_where(is_of_log)
    }

    /// Copies the disk with its content and its last job, and gives the copy other choices, so that
    /// one job can be crashed in many ways.
    #[must_use]
    pub fn fork(&self, choices: Choices) -> Self {
        let state = State { choices, ..self.state().clone() };
        Self(Arc::new(Mutex::new(state)))
    }

    /// A hash of names, content and pending blocks.
    pub fn digest(&self) -> u64 {
        self.state().image.digest()
    }

    /// Tears blocks only at multiples of `bytes`, so that all ways can be tried.
    pub fn set_tears(&self, bytes: usize) {
        self.state().tear_bytes = bytes.max(1);
    }

    /// Number of pending changes of the files whose paths `is_meant` selects.
    #[cfg(any(test, feature = "kit"))]
    pub(crate) fn pending_of(&self, is_meant: impl Fn(&Path) -> bool) -> usize {
        self.state().image.pending_where(is_meant)
    }

    /// Sets whether reads and writes may process only a part of the data.
    pub fn set_short(&self, short: bool) {
        self.state().profile.short = short;
    }

    /// Lets a later call of this kind fail, after a number of successful ones.
    pub fn fail(&self, fault: CallFault, after: u64) {
        self.state().faults.insert(fault, after);
    }

    /// Removes injected faults that have not happened yet, and makes the disk fast and not full.
    pub fn heal(&self) {
        let mut state = self.state();
        state.faults.clear();
        (state.quota, state.slowness, state.hung_until) = (u64::MAX, 1, 0);
    }

    /// Sets the free space in bytes; `None` for no limit.
    pub fn set_room(&self, room: Option<u64>) {
        let mut state = self.state();
        state.quota = room.map_or(u64::MAX, |room| state.image.bytes() + room);
    }

    /// Multiplies the duration of every call.
    pub fn set_slowness(&self, factor: u64) {
        self.state().slowness = factor.max(1);
    }

    /// Lets all calls wait until this time.
    pub fn hang_until(&self, at: u64) {
        self.state().hung_until = at;
    }

    /// Notes that a process has read this disk and takes part from now on. Other nodes may depend
    /// on what it found, so a loss must be provable from here on.
    pub(crate) fn believed(&self, now: u64) {
        self.state().image.believe(now);
    }

    /// Damages durable data whose loss can be proven, if there is any at this moment.
    pub fn damage(&self, now: u64, kind: DamageKind) -> Option<Damage> {
        let mut guard = self.state();
        let state = &mut *guard;
        damage::strike(&mut state.image, now, kind, &state.choices)
    }

    /// Damages the block at this offset of a file. Returns `false` if the file has no such offset.
    /// A misdirected write puts a copy of the file's first block there.
    pub fn damage_at(&self, kind: DamageKind, path: &Path, offset: usize) -> bool {
        damage::strike_at(&mut self.state().image, kind, path, offset)
    }

    /// Replaces the disk by an empty one.
    pub fn wipe(&self) {
        let mut state = self.state();
        state.life += 1;
        state.locks.clear();
        state.image = Image::new(state.profile.block_bytes);
    }

    /// Exchanges the content of two disks without processes.
    pub fn swap(&self, other: &Self) {
        if Arc::ptr_eq(&self.0, &other.0) {
            return;
        }
        let (mut mine, mut theirs) = (self.state(), other.state());
        mine.life += 1;
        theirs.life += 1;
        mine.locks.clear();
        theirs.locks.clear();
        std::mem::swap(&mut mine.image, &mut theirs.image);
    }

    /// The counters of the disk.
    pub fn counts(&self) -> DiskCounts {
        self.state().counts.clone()
    }

    /// The files with their lengths and hashes of their content, for reports.
    pub fn files(&self) -> Vec<(PathBuf, usize)> {
        let state = self.state();
        let files = &state.image;
        files.names().map(|(path, file)| (path.clone(), file.len())).collect()
    }
}

/// Whether a path is that of a segment in use. Free files hold no data.
fn is_of_log(path: &Path) -> bool {
    let name = path.file_name().map(|name| name.to_string_lossy());
    name.is_some_and(|name| name.starts_with("00-"))
}

impl State {
    /// Advances the time for a call, and fails if its process was killed.
    fn call(&mut self, life: u64, nanos: u64) -> io::Result<()> {
        if life != self.life {
            return Err(io::Error::other("the process is dead"));
        }
        self.counts.calls += 1;
        if self.slowness > 1 {
            self.met.insert(Fault::SlowDisk);
        }
        if self.hung_until > self.clock {
            self.met.insert(Fault::HungDisk);
        }
        self.clock = self.clock.max(self.hung_until) + nanos * self.slowness;
        self.image.now = self.clock;
        Ok(())
    }

    /// Whether a call of this kind fails now.
    fn fails(&mut self, fault: CallFault) -> bool {
        match self.faults.get_mut(&fault) {
            None => false,
            Some(0) => {
                self.faults.remove(&fault);
                self.counts.failed += 1;
                self.met.insert(match fault {
                    CallFault::Sync => Fault::SyncError,
                    CallFault::Write => Fault::WriteError,
                    CallFault::Read => Fault::ReadError,
                    CallFault::Open => Fault::OpenError,
                });
                true
            }
            Some(after) => {
                *after -= 1;
                false
            }
        }
    }

    /// How many bytes a read or write processes: all, or sometimes a part if the profile has
    /// `short`.
    fn carried_out(&mut self, bytes: usize) -> usize {
        if !self.profile.short || bytes < 2 {
            return bytes;
        }
        if !self.choices.chance(Site::Short, 100_000) {
            return bytes;
        }
        self.counts.short += 1;
        self.met.insert(Fault::ShortIo);
        let part = self.choices.between(Site::Short, 1, bytes as u64);
        usize::try_from(part).unwrap_or(bytes)
    }

    /// Whether the disk has space for `more` bytes. Counts the refusal if not.
    fn has_room(&mut self, more: u64) -> bool {
        let fits = more == 0 || self.image.bytes() + more <= self.quota;
        if !fits {
            self.counts.full += 1;
            self.met.insert(Fault::Full);
        }
        fits
    }
}
