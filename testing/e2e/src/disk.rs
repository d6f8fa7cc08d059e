//! A disk that loses power: a file system of our own, mounted through FUSE for real processes.
//!
//! * It has the cache of a real disk and no write-back: what is not synced is pending, and
//!   [`VolatileDisk::lose_power`] keeps any part of that, drawn from a seed.
//! * All of it is in the memory of the test. Nothing is left behind: dropping a disk unmounts it
//!   even if it is in use, and mounts of a killed test are removed by the next one.
//! * The kernel waits for a FUSE file system without a time limit, and a process in such a call
//!   cannot even be killed. So dropping a disk also ends every call that is under way.
//!
//! `tree.rs` and `content.rs` define what is durable when.

mod content;
mod server;
mod tree;

use std::path::Path;
use std::sync::Arc;
use std::{fs, io, process};

use fuser::{BackgroundSession, Config, Errno, MountOption, ReplyEmpty, Session};
use rustix::mount::{UnmountFlags, unmount};
use tempfile::TempDir;
use tokio::sync::watch;
use tokio::time::timeout;

use self::server::Server;
use self::tree::Tree;
use crate::skip::skip;
use crate::wait::TIMEOUT;

/// The device through which the kernel passes requests to a FUSE file system.
const DEVICE: &str = "/dev/fuse";

/// The prefix of the names of our mounts; the id of the serving process follows it.
const NAME: &str = "raft-tests-";

/// A mounted disk.
#[derive(Debug)]
pub struct VolatileDisk {
    medium: Arc<Medium>,
    /// The session must end before the directory is removed.
    session: Option<BackgroundSession>,
    dir: TempDir,
}

/// The state without a mount; waiting threads are woken when the power fails.
#[derive(Debug)]
struct Medium(watch::Sender<State>);

#[derive(Debug)]
struct State {
    tree: Tree,
    /// The number of calls that change or sync something until the power fails; zero for never.
    calls_left: u64,
    is_off: bool,
    /// The free space that the disk reports; `None` for all of it. Writes succeed anyway.
    free_bytes: Option<u64>,
    /// Whether the disk reports no free space, and refuses to let a file grow.
    is_full: bool,
    /// The files and replies of the syncs that are held back; `None` unless `hold_syncs` is in
    /// effect.
    held_syncs: Option<Vec<(u64, ReplyEmpty)>>,
}

/// The effect of a power failure.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Loss {
    /// Bytes, in whole sectors, that differ from what was written.
    pub bytes: usize,
    /// Changes of file names that were lost.
    pub names: usize,
}

impl VolatileDisk {
    /// Mounts an empty disk on a directory of its own. `None` if that is not possible; then the
    /// test is [skipped](skip()).
    pub fn mount() -> Option<Self> {
        let why = format!("no disk can be mounted, which takes {DEVICE} and root or fusermount3");
        Self::try_mount().inspect_err(|error| skip(&format!("{why}: {error}"))).ok()
    }

    fn try_mount() -> io::Result<Self> {
        unmount_leftovers()?;
        let dir = tempfile::tempdir()?;
        let state = State {
            tree: Tree::new(),
            calls_left: 0,
            is_off: false,
            free_bytes: None,
            is_full: false,
            held_syncs: None,
        };
        let medium = Arc::new(Medium(watch::Sender::new(state)));
        let mut config = Config::default();
        config.mount_options = vec![MountOption::FSName(format!("{NAME}{}", process::id()))];
        let session = Session::new(Server(Arc::clone(&medium)), dir.path(), &config)?.spawn()?;
        Ok(Self { medium, session: Some(session), dir })
    }

    /// The mount point.
    pub fn path(&self) -> &Path {
        self.dir.path()
    }

    /// Lets the power fail at a call that changes or syncs something, the first being the next one,
    /// and waits for it. What the call writes is pending, and what it syncs is not synced.
    pub async fn fail_at(&self, call: u64) {
        assert!(call > 0, "the next call is the first");
        self.medium.0.send_modify(|state| state.calls_left = call);
        let mut state = self.medium.0.subscribe();
        let failed = timeout(TIMEOUT, state.wait_for(|state| state.is_off)).await;
        let failed = failed.is_ok();
        assert!(failed, "{} of {call} calls are missing", self.medium.0.borrow().calls_left);
    }

    /// Reports this much free space from now on.
    pub fn set_free_bytes(&self, bytes: u64) {
        self.medium.0.send_modify(|state| state.free_bytes = Some(bytes));
    }

    /// Fills the disk, so that no file can grow, or frees it again.
    pub fn set_full(&self, is_full: bool) {
        self.medium.0.send_modify(|state| state.is_full = is_full);
    }

    /// Lets no sync of a file take effect or return until [`release_syncs`](Self::release_syncs).
    pub fn hold_syncs(&self) {
        self.medium.0.send_modify(|state| _ = state.held_syncs.get_or_insert_default());
    }

    /// Lets syncs return again.
    pub fn release_syncs(&self) {
        let mut held = None;
        self.medium.0.send_modify(|state| held = state.held_syncs.take());
        for (file, reply) in held.into_iter().flatten() {
            server::sync_file(&self.medium, file, reply);
        }
    }

    /// Lets the power fail now. Until [`lose_power`](Self::lose_power) every call ends with an
    /// error.
    pub fn fail(&self) {
        self.medium.0.send_modify(|state| state.is_off = true);
    }

    /// Drops the pending changes, except for a part that the seed chooses (none for seed zero), and
    /// restores the power. Every process that used the disk must have ended before.
    pub fn lose_power(&self, seed: u64) -> Loss {
        let mut loss = Loss::default();
        self.medium.0.send_modify(|state| {
            loss = state.tree.lose_power(&mut Random::new(seed));
            (state.calls_left, state.is_off) = (0, false);
        });
        loss
    }
}

impl Medium {
    /// Runs a call that changes nothing.
    fn query<T>(&self, query: impl FnOnce(&mut Tree) -> Result<T, Errno>) -> Result<T, Errno> {
        self.call(|state| state.query(query))
    }

    /// Runs a call whose change a power failure may undo.
    fn change<T>(&self, change: impl FnOnce(&mut Tree) -> Result<T, Errno>) -> Result<T, Errno> {
        self.call(|state| {
            let changed = state.query(change)?;
            state.count()?;
            Ok(changed)
        })
    }

    /// Runs a sync, unless the power fails at this call.
    fn sync(&self, sync: impl FnOnce(&mut Tree) -> Result<(), Errno>) -> Result<(), Errno> {
        self.call(|state| {
            state.count()?;
            state.query(sync)
        })
    }

    fn call<T>(&self, call: impl FnOnce(&mut State) -> Result<T, Errno>) -> Result<T, Errno> {
        let mut answer = Err(Errno::EIO);
        self.0.send_if_modified(|state| {
            let was_off = state.is_off;
            answer = call(state);
            state.is_off != was_off
        });
        answer
    }
}

impl State {
    fn query<T>(&mut self, query: impl FnOnce(&mut Tree) -> Result<T, Errno>) -> Result<T, Errno> {
        if self.is_off { Err(Errno::EIO) } else { query(&mut self.tree) }
    }

    /// Counts a call; the power may fail at it.
    const fn count(&mut self) -> Result<(), Errno> {
        self.is_off |= self.calls_left == 1;
        self.calls_left = self.calls_left.saturating_sub(1);
        if self.is_off { Err(Errno::EIO) } else { Ok(()) }
    }
}

impl Drop for VolatileDisk {
    fn drop(&mut self) {
        // A forced unmount ends the calls under way with an error, but only root may do it. For
        // other users the session unmounts, and waits for a few seconds at most.
        _ = unmount(self.dir.path(), UnmountFlags::FORCE | UnmountFlags::DETACH);
        drop(self.session.take());
    }
}

/// Unmounts what processes that were killed left behind.
fn unmount_leftovers() -> io::Result<()> {
    for line in fs::read_to_string("/proc/self/mounts")?.lines() {
        let mut words = line.split(' ');
        let (Some(name), Some(path)) = (words.next(), words.next()) else { continue };
        let Some(process) = name.strip_prefix(NAME) else { continue };
        if !Path::new("/proc").join(process).exists() {
            // Another test may have been faster.
            _ = unmount(path, UnmountFlags::DETACH);
            _ = fs::remove_dir(path);
        }
    }
    Ok(())
}

/// A seeded random number generator.
#[derive(Debug)]
pub(crate) struct Random {
    seed: u64,
    state: u64,
}

impl Random {
    pub(crate) const fn new(seed: u64) -> Self {
        Self { seed, state: seed }
    }

    /// One step of `SplitMix64`.
    pub(crate) const fn next(&mut self) -> u64 {
        self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.state ^ (self.state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    pub(crate) fn below(&mut self, end: usize) -> usize {
        usize::try_from(self.next() % end as u64).expect("it is below a usize")
    }

    /// Draws the percentage of the pending changes of one file or directory that survives: 0, 50 or
    /// 100. If each change were drawn alone, the two extremes would hardly ever occur.
    fn kept(&mut self) -> usize {
        if self.seed == 0 { 0 } else { [0, 50, 100][self.below(3)] }
    }

    pub(crate) fn chance(&mut self, percent: usize) -> bool {
        self.below(100) < percent
    }
}

#[cfg(test)]
mod tests;
