//! A disk on which a test counts calls, holds them up or lets them fail.

use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};

use raft_storage::disk::{Disk, DiskFile, DiskLock, OpenMode};

/// What happens before a call reaches the disk. Each open file has a clone.
pub(crate) trait Hooks: Clone + Send + Sync + 'static {
    fn before_write(&self) {}

    fn before_sync(&self) -> io::Result<()>;

    fn before_allocation(&self) -> io::Result<()> {
        Ok(())
    }

    fn free_bytes(&self) -> u64 {
        TOTAL
    }
}

/// The size of the disk.
pub(crate) const TOTAL: u64 = 1 << 40;

/// A disk or a file, and its hooks.
pub(crate) struct Hooked<T, H>(pub(crate) T, pub(crate) H);

impl<D: Disk, H: Hooks> Disk for Hooked<D, H> {
    fn create_directory(&self, path: &Path) -> io::Result<()> {
        self.0.create_directory(path)
    }
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn DiskFile>> {
        Ok(Box::new(Hooked(self.0.open(path, mode)?, self.1.clone())))
    }
    fn list(&self, directory: &Path) -> io::Result<Vec<PathBuf>> {
        self.0.list(directory)
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.0.rename(from, to)
    }
    fn remove(&self, path: &Path) -> io::Result<()> {
        self.0.remove(path)
    }
    fn sync_directory(&self, directory: &Path) -> io::Result<()> {
        self.0.sync_directory(directory)
    }
    fn lock(&self, path: &Path) -> io::Result<Box<dyn DiskLock>> {
        self.0.lock(path)
    }
    fn free_bytes(&self, _: &Path) -> io::Result<u64> {
        Ok(self.1.free_bytes())
    }
    fn total_bytes(&self, _: &Path) -> io::Result<u64> {
        Ok(TOTAL)
    }
}

impl<H: Hooks> DiskFile for Hooked<Box<dyn DiskFile>, H> {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.0.read_at(buffer, offset)
    }
    fn write_at(&mut self, buffers: &[IoSlice<'_>], offset: u64) -> io::Result<usize> {
        self.1.before_write();
        self.0.write_at(buffers, offset)
    }
    fn sync_data(&mut self) -> io::Result<()> {
        self.1.before_sync()?;
        self.0.sync_data()
    }
    fn allocate_zeroed(&mut self, bytes: u64) -> io::Result<()> {
        self.1.before_allocation()?;
        self.0.allocate_zeroed(bytes)
    }
    fn bytes(&self) -> io::Result<u64> {
        self.0.bytes()
    }
    fn drop_cache(&self) -> io::Result<()> {
        self.0.drop_cache()
    }
}
