//! Puts a recovered data directory, `DIR`, in the place of the old one, so that at most one of the
//! two can ever start. If the process crashes at any step, you can safely run the recovery again.
//!
//! 1. Build the new directory as `DIR.part`, after deleting anything that an earlier attempt left
//!    there ([`prepare`]). No member starts from this path.
//! 2. Fence the old directory by adding the file [`FENCE`], which names the new directory. From
//!    then on, a member refuses to start from the old directory, although its data is unchanged.
//! 3. Rename `DIR.part` to `DIR`. [`Switch::commit`] performs the last two steps.
//!
//! A crash between steps 2 and 3 leaves the old directory fenced and no `DIR`. Running the recovery
//! again starts over from step 1.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use raft_runtime::ClusterId;
use serde_json::{Value, json};

/// The name of the file that prevents a member from starting in a data directory that a recovery
/// has replaced.
pub const FENCE: &str = "RECOVERED";

/// Why a new data directory can't be written.
#[derive(Debug, thiserror::Error)]
pub enum DirectoryError {
    /// The directory already exists and is not empty.
    #[error("{0} is not empty; choose another directory with --to, or move its files away")]
    NotEmpty(PathBuf),
    /// A file or directory cannot be read or written.
    #[error("{path}: {error}")]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The operating system's error.
        error: io::Error,
    },
}

/// The contents of a [`FENCE`] file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fence {
    /// The data directory that replaces the fenced one.
    pub into: PathBuf,
    /// The ID of the cluster that the new directory belongs to.
    pub cluster: String,
}

/// Reads a directory's [`FENCE`] file, if it has one. A file with invalid contents still counts as
/// a fence.
///
/// # Errors
///
/// Returns an error if the file exists but can't be read.
pub fn fence_of(directory: &Path) -> io::Result<Option<Fence>> {
    let text = match fs::read(directory.join(FENCE)) {
        Ok(text) => text,
        Err(error) if is_absent(&error) => return Ok(None),
        Err(error) => return Err(error),
    };
    let document: Value = serde_json::from_slice(&text).unwrap_or_default();
    let word = |name: &str| document[name].as_str().unwrap_or("unknown").to_owned();
    Ok(Some(Fence { into: word("into").into(), cluster: word("cluster") }))
}

fn is_absent(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory)
}

/// Makes room for the new data directory `to`, and returns the path at which to build it.
///
/// # Errors
///
/// Returns [`DirectoryError::NotEmpty`] if `to` contains anything, or if the directory of an
/// earlier attempt contains a file whose name isn't in `own_names`.
pub fn prepare(to: &Path, own_names: &[&str]) -> Result<PathBuf, DirectoryError> {
    check_free(to)?;
    let part = with_suffix(to, ".part");
    clear(&part, own_names)?;
    // Remove the empty target first: once the fence exists, an existing target counts as a finished
    // recovery. This also detects a mount point, which a rename can't replace.
    if to.symlink_metadata().is_ok() {
        fs::remove_dir(to).map_err(|error| {
            let text = format!(
                "{error}; if this is a link or a mount point, pass a directory inside it as --to"
            );
            failed(to)(io::Error::new(error.kind(), text))
        })?;
    }
    Ok(part)
}

/// The switch from an old data directory to the one that was built after [`prepare`].
#[derive(Debug)]
pub struct Switch<'a> {
    /// The old data directory.
    pub from: &'a Path,
    /// The new data directory, as an absolute path.
    pub to: &'a Path,
    /// The ID of the new cluster.
    pub cluster: ClusterId,
    /// How many recoveries are on record, including this one.
    pub number: usize,
    /// The time of the recovery, as Unix time in seconds.
    pub now: u64,
}

impl Switch<'_> {
    /// Fences the old directory, and then gives the new directory its final name.
    ///
    /// # Errors
    ///
    /// Returns an error if a file can't be written. It's safe to retry the recovery.
    pub fn commit(self) -> Result<(), DirectoryError> {
        let Self { from, to, cluster, number, now } = self;
        let fence = json!({
            "into": to.display().to_string(),
            "cluster": cluster.to_string(),
            "recovery": number,
            "at": now,
        });
        write_durably(from, FENCE, &fence).map_err(failed(from))?;
        fs::rename(with_suffix(to, ".part"), to).map_err(failed(to))?;
        sync_directory(parent(to)).map_err(failed(to))
    }
}

fn failed(path: &Path) -> impl FnOnce(io::Error) -> DirectoryError {
    |error| DirectoryError::Io { path: path.into(), error }
}

/// Appends a suffix to a path. For example, `/var/lib/stock` with the suffix `.part` becomes
/// `/var/lib/stock.part`.
pub fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}

/// Checks that the directory is empty or doesn't exist.
///
/// # Errors
///
/// Returns [`DirectoryError::NotEmpty`] if the directory contains anything, or another error if it
/// can't be read.
pub fn check_free(to: &Path) -> Result<(), DirectoryError> {
    match fs::read_dir(to).map(|mut entries| entries.next().is_none()) {
        Ok(true) => Ok(()),
        Ok(false) => Err(DirectoryError::NotEmpty(to.into())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(DirectoryError::Io { path: to.into(), error }),
    }
}

/// Removes the directory of an earlier attempt, unless it has foreign files.
fn clear(part: &Path, own_names: &[&str]) -> Result<(), DirectoryError> {
    let failed = |error| DirectoryError::Io { path: part.into(), error };
    let entries = match fs::read_dir(part) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(failed(error)),
    };
    for entry in entries {
        let name = entry.map_err(failed)?.file_name();
        let is_ours = name.to_str().is_some_and(|name| own_names.contains(&name));
        if !is_ours {
            return Err(DirectoryError::NotEmpty(part.into()));
        }
    }
    fs::remove_dir_all(part).map_err(failed)
}

/// Writes a JSON file that, after a crash, is either complete or absent.
pub fn write_durably(directory: &Path, name: &str, body: &Value) -> io::Result<()> {
    let new = directory.join(format!("{name}.new"));
    let mut options = OpenOptions::new();
    let mut file = options.write(true).create(true).truncate(true).mode(0o600).open(&new)?;
    file.write_all(format!("{body:#}\n").as_bytes())?;
    file.sync_all()?;
    fs::rename(&new, directory.join(name))?;
    sync_directory(directory)
}

fn sync_directory(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

fn parent(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        Some(_) | None => Path::new("."),
    }
}
