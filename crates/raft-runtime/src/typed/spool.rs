//! `Spool`: bytes that are written once and then read several times, without staying in memory.
//!
//! A snapshot is encoded, read back for a check, and then read again to be stored. A spool keeps
//! those bytes in a scratch file in the meantime. For example, of 1,000 KiB it writes three blocks
//! of 256 KiB to the file and keeps the last 232 KiB in memory. A small state never needs a file.
//!
//! The file only saves memory, so it must never cause a failure. If it can't be written, or if it
//! would take space that the log or the snapshot needs, the spool moves everything to memory.

use std::fmt;
use std::io::{self, IoSlice, Read, Write};
use std::path::PathBuf;
use std::sync::Arc;

use raft_storage::SnapshotManager;
use raft_storage::disk::{Disk, DiskFile, OpenMode, RealDisk};

use crate::random::random_u64;

/// The unit in which a spool writes its file.
pub(super) const BLOCK_BYTES: usize = 256 << 10;

/// The disk space that a spool leaves for the log, in addition to the space for the snapshot.
const SPARE_BYTES: u64 = 256 << 20;

/// The directory in which spools create their files.
#[derive(Clone)]
pub(super) struct ScratchDirectory {
    disk: Arc<dyn Disk>,
    path: PathBuf,
}

impl fmt::Debug for ScratchDirectory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.path.fmt(f)
    }
}

impl ScratchDirectory {
    pub(super) fn beside(snapshots: &SnapshotManager) -> Self {
        Self { disk: Arc::clone(snapshots.disk()), path: snapshots.directory().to_owned() }
    }

    pub(super) fn temporary() -> Self {
        Self { disk: Arc::new(RealDisk), path: std::env::temp_dir() }
    }

    /// Creates a file without a name, which disappears when it's closed, even in a crash.
    fn create_file(&self) -> io::Result<Box<dyn DiskFile>> {
        let random = random_u64().map_err(|error| io::Error::other(error.to_string()))?;
        // If the node crashes before the removal, its next start deletes files with this ending.
        let path = self.path.join(format!("{random:016x}.data.building"));
        let file = self.disk.open(&path, OpenMode::Create)?;
        self.disk.remove(&path).map(|()| file)
    }
}

/// The bytes in the file, followed by the bytes in memory.
#[derive(Default)]
pub(super) struct Spool {
    /// `None` if all bytes stay in memory.
    directory: Option<ScratchDirectory>,
    file: Option<Box<dyn DiskFile>>,
    file_bytes: u64,
    tail: Vec<u8>,
}

impl Spool {
    pub(super) fn new(directory: ScratchDirectory) -> Self {
        Self { directory: Some(directory), ..Self::default() }
    }

    pub(super) fn holding(bytes: &[u8]) -> Self {
        Self { tail: bytes.to_vec(), ..Self::default() }
    }

    pub(super) const fn has_file(&self) -> bool {
        self.file.is_some()
    }

    /// Returns a reader of the bytes from `offset` on.
    pub(super) const fn reader(&self, offset: u64) -> Reader<'_> {
        Reader { spool: self, offset }
    }

    /// Gives up the file, and returns all bytes.
    pub(super) fn move_to_memory(&mut self) -> io::Result<&[u8]> {
        if self.has_file() {
            let len = usize::try_from(self.file_bytes).map_err(io::Error::other)? + self.tail.len();
            let mut all = vec![0; len];
            self.reader(0).read_exact(&mut all)?;
            *self = Self { tail: all, ..Self::default() };
        }
        self.directory = None;
        Ok(&self.tail)
    }

    /// Appends the bytes in memory to the file. After an error, they are still in memory.
    fn move_to_file(&mut self) -> io::Result<()> {
        let Some(directory) = &self.directory else { return Ok(()) };
        let end = self.file_bytes + self.tail.len() as u64;
        // The snapshot will be about as large as the file, and both exist at the same time.
        if directory.disk.free_bytes(&directory.path)? < end + SPARE_BYTES {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let file = match &mut self.file {
            Some(file) => file,
            None => self.file.insert(directory.create_file()?),
        };
        let mut rest = &self.tail[..];
        while !rest.is_empty() {
            match file.write_at(&[IoSlice::new(rest)], end - rest.len() as u64)? {
                0 => return Err(io::ErrorKind::WriteZero.into()),
                written => rest = &rest[written..],
            }
        }
        self.file_bytes = end;
        self.tail.clear();
        Ok(())
    }
}

impl Write for Spool {
    #[inline]
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.tail.len() == BLOCK_BYTES
            && let Err(error) = self.move_to_file()
        {
            tracing::warn!(
                %error,
                "cannot use a scratch file, so this snapshot needs more memory; check the free \
                 disk space"
            );
            self.move_to_memory()?;
        }
        let room =
            if self.directory.is_some() { BLOCK_BYTES - self.tail.len() } else { usize::MAX };
        let taken = &bytes[..bytes.len().min(room)];
        self.tail.extend_from_slice(taken);
        Ok(taken.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

pub(super) struct Reader<'a> {
    spool: &'a Spool,
    offset: u64,
}

impl Read for Reader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Spool { file, file_bytes, tail, .. } = self.spool;
        let len = match file {
            Some(file) if self.offset < *file_bytes => {
                // A failed write may have left more bytes in the file than count.
                let left = usize::try_from(file_bytes - self.offset).unwrap_or(usize::MAX);
                let wanted = left.min(buffer.len());
                match file.read_at(&mut buffer[..wanted], self.offset)? {
                    0 if wanted > 0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                    len => len,
                }
            }
            Some(_) | None => {
                let start = usize::try_from(self.offset - file_bytes).map_err(io::Error::other)?;
                tail.get(start..).unwrap_or_default().read(buffer)?
            }
        };
        self.offset += len as u64;
        Ok(len)
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::atomic::{AtomicU64, Ordering};

    use raft_storage::disk::{DiskLock, MemoryDisk};

    use super::*;

    fn write_and_read(directory: ScratchDirectory, len: usize) -> Spool {
        let bytes: Vec<u8> = (0..=250).cycle().take(len).collect();
        let (mut spool, mut read) = (Spool::new(directory), Vec::new());
        bytes.chunks(100_000).try_for_each(|piece| spool.write_all(piece)).unwrap();
        spool.reader(0).read_to_end(&mut read).unwrap();
        assert!(read == bytes, "{len} bytes");
        spool
    }

    #[test]
    fn a_spool_keeps_one_block_in_memory_and_leaves_no_file_behind() {
        let disk = Arc::new(MemoryDisk::default());
        for len in [0, BLOCK_BYTES, BLOCK_BYTES + 1, 3 * BLOCK_BYTES] {
            let directory = ScratchDirectory { disk: disk.clone(), path: "/".into() };
            let spool = write_and_read(directory, len);
            assert_eq!(spool.has_file(), len > BLOCK_BYTES);
            assert!(spool.tail.len() <= BLOCK_BYTES);
            assert!(disk.files().is_empty());
        }
    }

    #[test]
    fn a_spool_uses_memory_if_its_directory_is_missing() {
        let temporary = tempfile::tempdir().unwrap();
        let path = temporary.path().join("missing");
        let directory = ScratchDirectory { disk: Arc::new(RealDisk), path };
        assert!(!write_and_read(directory, 3 * BLOCK_BYTES).has_file());
    }

    /// A disk that has free space only the first few times that it's asked.
    struct Filling {
        disk: MemoryDisk,
        blocks_left: AtomicU64,
    }

    impl Disk for Filling {
        fn free_bytes(&self, _: &Path) -> io::Result<u64> {
            let has_room = self.blocks_left.fetch_sub(1, Ordering::Relaxed) > 0;
            Ok(if has_room { u64::MAX } else { SPARE_BYTES })
        }
        fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn DiskFile>> {
            self.disk.open(path, mode)
        }
        fn remove(&self, path: &Path) -> io::Result<()> {
            self.disk.remove(path)
        }
        fn create_directory(&self, _: &Path) -> io::Result<()> {
            unreachable!()
        }
        fn list(&self, _: &Path) -> io::Result<Vec<PathBuf>> {
            unreachable!()
        }
        fn rename(&self, _: &Path, _: &Path) -> io::Result<()> {
            unreachable!()
        }
        fn sync_directory(&self, _: &Path) -> io::Result<()> {
            unreachable!()
        }
        fn lock(&self, _: &Path) -> io::Result<Box<dyn DiskLock>> {
            unreachable!()
        }
    }

    #[test]
    fn a_spool_gives_up_its_file_when_the_disk_gets_full() {
        for blocks in 0..3 {
            let disk = Filling { disk: MemoryDisk::default(), blocks_left: blocks.into() };
            let directory = ScratchDirectory { disk: Arc::new(disk), path: "/".into() };
            assert!(!write_and_read(directory, 4 * BLOCK_BYTES).has_file());
        }
    }
}
