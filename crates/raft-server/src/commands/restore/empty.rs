//! Decides whether a restore may write to a directory: it must hold no member's data.

use std::fs;
use std::io;
use std::path::Path;

use raft_service::recovery::unused;

use super::RestoreError;
use crate::commands::data_dir::LOG_OWNER;
use crate::commands::guard::{GUARD, is_only_guard};
use crate::member::marker::{FORCED, JOINED, RESTORING};
use crate::member::remembered::{NAME, TOKEN};

/// Refuses a directory in which there is anything but what a file system puts there itself, what a
/// member leaves before its first log entry, and what an interrupted restore leaves before it has
/// read the backup.
pub(super) fn check_empty(directory: &Path) -> Result<(), RestoreError> {
    let failed = |error| RestoreError::Directory { directory: directory.into(), error };
    let entries = match fs::read_dir(directory) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(failed(error)),
    };
    let leftovers = unused::leftovers(directory, &OF_FIRST_START);
    for entry in entries {
        let found = entry.map_err(failed)?.file_name();
        let is_left = match found.to_str() {
            Some("lost+found" | "fixtures" | LOG_OWNER | RESTORING) => true,
            Some(GUARD) => is_only_guard(directory),
            Some(SNAPSHOTS) if has_only_values(directory) => true,
            _ => leftovers.contains(&directory.join(&found)),
        };
        if !is_left {
            let (directory, found) = (directory.into(), found.into());
            return Err(RestoreError::NotEmpty { directory, found });
        }
    }
    Ok(())
}

/// Whether a restore was interrupted, and the directory of snapshots has nothing but its values.
pub(super) fn has_only_values(directory: &Path) -> bool {
    let is_of_values = |file: io::Result<fs::DirEntry>| {
        file.is_ok_and(|file| file.file_name().to_string_lossy().contains(".blobs"))
    };
    directory.join(RESTORING).exists()
        && fs::read_dir(directory.join(SNAPSHOTS)).is_ok_and(|mut files| files.all(is_of_values))
}

pub(super) const SNAPSHOTS: &str = "snapshots";

/// The marker files that a member may write before it has a log entry.
pub(super) const OF_FIRST_START: [&str; 4] = [NAME, TOKEN, JOINED, FORCED];
