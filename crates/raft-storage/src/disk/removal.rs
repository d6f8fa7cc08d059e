//! Frees large files in synced steps. A file system frees a file in one transaction, for which
//! every sync waits: a quarter of a second for 800 MB on ext4, but a few milliseconds for one step.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Mutex;
use std::thread::{self, JoinHandle};

/// Bytes that are freed in one step.
const STEP_BYTES: u64 = 8 << 20;

/// Held by the thread that frees a file, because a sync would wait for one step of each.
static TURN: Mutex<()> = Mutex::new(());

/// Frees the space of a file, and then removes it.
pub(super) fn shrink_and_remove(path: &Path) -> io::Result<()> {
    shrink(&OpenOptions::new().write(true).open(path)?, 1)?;
    fs::remove_file(path)
}

/// Removes the name of a file. Returns the thread that frees its space, if that takes steps.
pub(super) fn remove_and_shrink(path: &Path) -> io::Result<Option<JoinHandle<io::Result<()>>>> {
    let is_large = fs::symlink_metadata(path)?.len() > STEP_BYTES;
    // The file keeps its space while it is open. After any failure, closing it frees the rest.
    let file = is_large.then(|| OpenOptions::new().write(true).open(path).ok()).flatten();
    fs::remove_file(path)?;
    let Some(file) = file else { return Ok(None) };
    let directory = path.with_file_name(".");
    let free = move || {
        let _turn = TURN.lock();
        // Otherwise a crash could bring the name back with a part of the content.
        File::open(directory)?.sync_all()?;
        shrink(&file, 0)?;
        drop(file);
        Ok(())
    };
    Ok(thread::Builder::new().name("raft-remove".into()).spawn(free).ok())
}

/// Truncates a file to at most one step. One with more than `names` links keeps its content,
/// because it is part of a backup.
fn shrink(file: &File, names: u64) -> io::Result<()> {
    let found = file.metadata()?;
    let mut bytes = if found.nlink() == names { found.len() } else { 0 };
    while bytes > STEP_BYTES {
        bytes -= STEP_BYTES;
        file.set_len(bytes)?;
        file.sync_all()?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const LARGE_BYTES: u64 = 3 * STEP_BYTES + 5;

    fn create(path: &Path, bytes: u64) -> File {
        let file = File::create(path).unwrap();
        file.set_len(bytes).unwrap();
        file
    }

    #[test]
    fn a_large_file_loses_its_name_at_once_and_its_space_in_its_turn() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("segment");
        let (file, turn) = (create(&path, LARGE_BYTES), TURN.lock());
        let thread = remove_and_shrink(&path).unwrap().unwrap();
        assert!(!path.exists());
        assert_eq!(file.metadata().unwrap().len(), LARGE_BYTES);
        drop(turn);
        thread.join().unwrap().unwrap();
        assert_eq!(file.metadata().unwrap().len(), 5);
    }

    #[test]
    fn a_file_that_is_linked_elsewhere_keeps_its_content() {
        let directory = tempfile::tempdir().unwrap();
        let [kept, hard, other, soft] = ["1", "2", "3", "4"].map(|it| directory.path().join(it));
        create(&kept, LARGE_BYTES);
        fs::hard_link(&kept, &hard).unwrap();
        fs::hard_link(&kept, &other).unwrap();
        std::os::unix::fs::symlink(&kept, &soft).unwrap();
        remove_and_shrink(&hard).unwrap().unwrap().join().unwrap().unwrap();
        shrink_and_remove(&other).unwrap();
        assert!(remove_and_shrink(&soft).unwrap().is_none());
        assert_eq!(fs::read_dir(&directory).unwrap().count(), 1);
        assert_eq!(fs::metadata(kept).unwrap().len(), LARGE_BYTES);
    }

    #[test]
    fn a_small_file_needs_no_thread_and_a_missing_one_is_an_error() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("manifest");
        create(&path, STEP_BYTES);
        assert!(remove_and_shrink(&path).unwrap().is_none());
        assert_eq!(remove_and_shrink(&path).unwrap_err().kind(), io::ErrorKind::NotFound);
    }
}
