//! Recognizes the files of a node that never took part in a cluster, so that a restore can replace
//! them.
//!
//! For example, a supervisor starts a node on a new disk before the operator has restored it. The
//! node writes its identity, and waits for the other members. Its log has no entry, so no write and
//! no membership can depend on it.

use std::path::{Path, PathBuf};
use std::{fs, io};

use raft_runtime::{EntryId, FileStorage, RealDisk, inspect};

use super::survey::check_stopped;

/// What a storage creates before its first entry, apart from the log.
const NAMES: [&str; 6] = ["LOCK", "SUPER", "SUPER.new", "TYPES", "CATALOG", "snapshots"];

/// Whether the log is known to have never had an entry. An unreadable log may have had some.
pub fn has_no_entries(directory: &Path) -> bool {
    if directory.join("SUPER").exists() {
        return inspect::verify(&RealDisk, directory).is_ok_and(|found| {
            found.groups.values().all(|log| log.last.max(log.floor()) == EntryId::ZERO)
        });
    }
    let log = directory.join("wal");
    let is_other = |entry: io::Result<fs::DirEntry>| {
        entry.is_ok_and(|entry| entry.path().extension().is_none())
    };
    log.symlink_metadata().is_err() || fs::read_dir(log).is_ok_and(|mut all| all.all(is_other))
}

/// Lists what a stopped node without log entries has left in a directory. `more` names the files
/// and empty directories that the program adds. The list is empty for any other node.
pub fn leftovers(directory: &Path, more: &[&str]) -> Vec<PathBuf> {
    if check_stopped(directory).is_err() || !has_no_entries(directory) {
        return Vec::new();
    }
    let is_empty = |path: &Path| fs::read_dir(path).is_ok_and(|mut all| all.next().is_none());
    let paths = NAMES.iter().chain(more).map(|name| directory.join(name));
    paths.filter(|path| path.is_file() || is_empty(path)).chain([directory.join("wal")]).collect()
}

/// Removes the files among the [`leftovers`], so that the directory can get a new identity.
///
/// # Errors
///
/// Fails if a file can't be removed, or if a node has started in the directory meanwhile.
pub fn discard(directory: &Path, more: &[&str]) -> io::Result<()> {
    let leftovers = leftovers(directory, more);
    if leftovers.contains(&directory.join("SUPER")) {
        let disowned = FileStorage::open(directory).and_then(FileStorage::disown);
        if !disowned.map_err(io::Error::other)? {
            return Err(io::Error::other("a node has written to it meanwhile"));
        }
    }
    let mut files = leftovers.iter().filter(|path| path.is_file() && !path.ends_with("LOCK"));
    files.try_for_each(fs::remove_file)
}
