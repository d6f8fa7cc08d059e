//! A directory as a store. Only its owner can read the files, which have all keys and values.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::hash::{BuildHasher as _, RandomState};
use std::io::{self, BufWriter, ErrorKind, Read, Write};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::io::Errno;

use super::{Content, Store};

#[derive(Debug)]
pub(super) struct Directory(pub(super) PathBuf);

/// The ending of a file that is being written.
const PARTIAL: &str = "partial";

/// A partial file that was not written to for this long is left from a crash.
const PARTIAL_AGE_MAX: Duration = Duration::from_hours(1);

impl Store for Directory {
    fn put(&self, path: &str, content: Content<'_>) -> io::Result<()> {
        let path = self.0.join(path);
        let folder = path.parent().unwrap_or(&self.0);
        create_durably(folder)?;
        let partial = folder.join(format!("{:x}.{PARTIAL}", RandomState::new().hash_one(&path)));
        let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&partial)?;
        let mut out = BufWriter::with_capacity(64 << 10, Paced { file, unsynced: 0 });
        let written = content(&mut out)
            .and_then(|()| out.into_inner()?.file.sync_all())
            .and_then(|()| fs::rename(&partial, &path));
        if written.is_err() {
            // The disk may be full, and the first error is the one to report.
            _ = fs::remove_file(&partial);
        }
        written.and_then(|()| File::open(folder)?.sync_all())
    }

    fn get(&self, path: &str) -> io::Result<Box<dyn Read + Send + '_>> {
        let file = ReadOnce(File::open(self.0.join(path))?);
        Ok(Box::new(io::BufReader::with_capacity(256 << 10, file)))
    }

    fn list(&self, folder: &str, from: &str) -> io::Result<Vec<(String, u64)>> {
        let mut files = Vec::new();
        for name in names(&self.0.join(folder))?.into_iter().filter(|name| name.as_str() >= from) {
            let found = unless_missing(fs::metadata(self.0.join(folder).join(&name)))?;
            files.extend(found.map(|file| (name, file.len())));
        }
        Ok(files)
    }

    fn folders(&self) -> io::Result<Vec<String>> {
        let place = std::path::absolute(&self.0)?;
        if let Some(parent) = place.parent()
            && !parent.try_exists()?
        {
            let parent = parent.display();
            return Err(io::Error::other(format!("{parent} does not exist; mount or create it")));
        }
        names(&self.0)
    }

    fn delete(&self, paths: &[String]) -> io::Result<()> {
        for path in paths {
            unless_missing(fs::remove_file(self.0.join(path)))?;
        }
        let Some(folder) = paths.first().and_then(|path| Path::new(path).parent()) else {
            return Ok(());
        };
        let folder = self.0.join(folder);
        for path in names(&folder)?.into_iter().map(|name| folder.join(name)) {
            let age = || fs::metadata(&path).ok()?.modified().ok()?.elapsed().ok();
            if path.extension() == Some(PARTIAL.as_ref()) && age() > Some(PARTIAL_AGE_MAX) {
                unless_missing(fs::remove_file(&path))?;
            }
        }
        Ok(())
    }
}

/// A file that is synced in steps while it is written. On the disk of a member, one sync at the end
/// would hold up the syncs of the log for as long as the whole file takes.
struct Paced {
    file: File,
    unsynced: usize,
}

const PACE_BYTES: usize = 1 << 20;

impl Write for Paced {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.unsynced == PACE_BYTES {
            self.file.sync_data()?;
            self.unsynced = 0;
        }
        let written = self.file.write(&bytes[..bytes.len().min(PACE_BYTES - self.unsynced)])?;
        self.unsynced += written;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A file whose pages leave the cache when it is closed. Each file is read back once, and the next
/// one then gets the same memory instead of displacing that of the log.
struct ReadOnce(File);

impl Read for ReadOnce {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer).map_err(|error| {
            let is_bad_block = Errno::from_io_error(&error) == Some(Errno::IO);
            if is_bad_block { io::Error::new(ErrorKind::InvalidData, error) } else { error }
        })
    }
}

#[cfg(target_os = "linux")]
impl Drop for ReadOnce {
    fn drop(&mut self) {
        // The kernel may refuse the advice, which costs only memory.
        _ = rustix::fs::fadvise(&self.0, 0, None, rustix::fs::Advice::DontNeed);
    }
}

/// Creates a folder and those above it, so that they outlast a power failure.
fn create_durably(folder: &Path) -> io::Result<()> {
    if folder.is_dir() {
        return Ok(());
    }
    let parent =
        folder.parent().filter(|it| *it != Path::new("")).unwrap_or_else(|| Path::new("."));
    if parent != folder {
        create_durably(parent)?;
    }
    DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
    File::open(parent)?.sync_all()
}

/// The names in a folder; none if it does not exist.
fn names(folder: &Path) -> io::Result<Vec<String>> {
    let entries = unless_missing(fs::read_dir(folder))?.into_iter().flatten();
    entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
}

fn unless_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}
