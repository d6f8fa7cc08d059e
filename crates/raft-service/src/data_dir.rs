//! The files of a data directory: who owns them, who may read them, and how they are replaced.

pub mod owner;
pub mod private;
pub mod replace;

use std::path::{Path, PathBuf};
use std::{fs, io};

/// What a program adds to the files of the storage.
#[derive(Debug)]
pub struct Layout {
    /// The names that a member creates in its data directory.
    pub own: &'static [&'static str],
    /// The files that describe the data, and go when the data is replaced.
    pub of_data: &'static [&'static str],
    /// The files that stay when the data is replaced.
    pub kept: &'static [&'static str],
    /// Keeps other programs from starting in a directory.
    pub guard: fn(&Path) -> io::Result<()>,
}

/// The files of a log, sorted by name. A missing directory has none.
pub fn log_files(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = match list(directory) {
        Ok(files) => files,
        Err((_, error)) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        Err((_, error)) => return Err(error),
    };
    files.retain(|file| file.extension().is_some_and(|extension| extension == "wal"));
    files.sort();
    Ok(files)
}

/// Lists the entries of a directory.
pub fn list(directory: &Path) -> Result<Vec<PathBuf>, (PathBuf, io::Error)> {
    let entries = fs::read_dir(directory).and_then(Iterator::collect::<io::Result<Vec<_>>>);
    let entries = entries.map_err(|error| (directory.to_path_buf(), error))?;
    Ok(entries.into_iter().map(|entry| entry.path()).collect())
}

/// Whether a file system made this file itself: `lost+found`, or `.nfs…` for an open file.
pub fn is_of_system(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    name == "lost+found" || name.starts_with(".nfs")
}
