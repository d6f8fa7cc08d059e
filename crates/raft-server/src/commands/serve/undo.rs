//! Takes back what a start has written, if it ends before the node runs.
//!
//! A start checks its settings before it writes, but it has to lock the directory and open the
//! storage before it can ask its peers, and they may refuse it. Without this module, a refused join
//! would leave a new directory behind, and a refused move would switch to the new `--wal-dir`.
//!
//! Only files that hold no data are ever removed. Once the directory has a new owner, as after a
//! conversion, everything stays.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use raft_runtime::{Disk as _, Identity, RealDisk, inspect};
use raft_service::data_dir::owner::missing;
use raft_service::data_dir::replace;

use crate::commands::data_dir::{LOG_OWNER, LogPlace};
use crate::commands::guard::GUARD;
use crate::config::Config;
use crate::member::marker::JOINED;

/// The directory of the self-signed certificates.
const FIXTURES: &str = "fixtures";

/// Puts a data directory back as it was when this value is dropped. Until then, other starts and
/// restores are locked out.
pub(super) struct Undo {
    directory: PathBuf,
    owner: Option<Identity>,
    log: LogPlace,
    /// What the start may create, with each file before its directory.
    absent: Vec<PathBuf>,
    is_kept: bool,
    _lock: Option<File>,
}

impl Undo {
    /// Creates and locks the data directory.
    pub(super) fn begin(config: &Config) -> io::Result<Self> {
        let directory = config.data_dir.clone();
        let logs = config.wal_dir.iter().flat_map(|log| missing(log));
        let directories = logs.chain(missing(&directory)).filter(|path| is_absent(path));
        let mut absent: Vec<_> = directories.map(Path::to_owned).collect();
        // The storage reports a directory that can't be created.
        _ = RealDisk.create_directory(&directory);
        let lock = replace::lock(&directory)?;

        let names = ["LOCK", JOINED, FIXTURES, "wal", GUARD, "member/snap"];
        let files = names.iter().map(|name| directory.join(name));
        let files = files.chain(config.wal_dir.iter().map(|log| log.join(LOG_OWNER)));
        absent.extend(files.filter(|file| is_absent(file)));
        absent.sort_by(|one, other| other.cmp(one));
        let (owner, log) = (owner_of(&directory), LogPlace::of(&directory));
        Ok(Self { directory, owner, log, absent, is_kept: false, _lock: lock })
    }

    /// Keeps all changes, and unlocks the directory.
    pub(super) fn keep(mut self) {
        self.is_kept = true;
    }
}

impl Drop for Undo {
    fn drop(&mut self) {
        let directory = &self.directory;
        if self.is_kept || replace::is_pending(directory) || owner_of(directory) != self.owner {
            return;
        }
        // The error to report is the one that ended the start.
        _ = self.log.put_back(directory);
        for path in &self.absent {
            _ = if *path == directory.join(FIXTURES) {
                fs::remove_dir_all(path)
            } else {
                fs::remove_dir(path).or_else(|_| fs::remove_file(path))
            };
        }
    }
}

fn is_absent(path: &Path) -> bool {
    path.symlink_metadata().is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
}

fn owner_of(directory: &Path) -> Option<Identity> {
    inspect::owner(&RealDisk, directory).ok()
}
