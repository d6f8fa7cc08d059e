//! The baseline log: `pwrite` and `fdatasync` on a zero-filled file that is overwritten in a
//! circle.
//!
//! It has no checksum, index, header or second file. No log that writes its entries once and never
//! rewrites an acknowledged page can be faster on the same disk. Libraries that come without a log
//! get this one.

use std::fs::{File, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use super::MeasuredLog;
use crate::error::BenchError;
use crate::payloads::Sample;

/// A preallocated file that is overwritten in a circle, and cannot be read back.
#[derive(Debug)]
pub struct BareFile {
    file: File,
    path: PathBuf,
    at: u64,
    buffer: Vec<u8>,
}

/// The size of the file, which equals that of one of our segments.
const FILE_BYTES: u64 = 64 << 20;

/// Writes begin at multiples of this.
const PAGE_BYTES: usize = 4096;

impl BareFile {
    /// Creates the file and its directory, and fills the file with zeros.
    ///
    /// # Errors
    ///
    /// The error of the system.
    pub fn create(path: &Path) -> Result<Self, BenchError> {
        let io = |error| BenchError::io("prepare", path)(error);
        if let Some(directory) = path.parent() {
            std::fs::create_dir_all(directory).map_err(io)?;
        }
        let file = OpenOptions::new().read(true).write(true).create(true).truncate(true).open(path);
        let file = file.map_err(io)?;
        // Our own log fills its files in writes of this size, which decides what later syncs cost.
        let zeros = vec![0; 64 << 10];
        for at in (0..FILE_BYTES).step_by(zeros.len()) {
            file.write_all_at(&zeros, at).map_err(io)?;
        }
        file.sync_all().map_err(io)?;
        Ok(Self { file, path: path.into(), at: 0, buffer: Vec::new() })
    }

    /// What the next sync will write; empty after each.
    pub const fn buffer(&mut self) -> &mut Vec<u8> {
        &mut self.buffer
    }

    /// Writes the buffer, with zeros up to the next page, and waits until it is durable.
    ///
    /// # Errors
    ///
    /// The error of the system.
    pub fn sync(&mut self) -> Result<(), BenchError> {
        self.buffer.resize(self.buffer.len().next_multiple_of(PAGE_BYTES), 0);
        if self.at + self.buffer.len() as u64 > FILE_BYTES {
            self.at = 0;
        }
        let written = self.file.write_all_at(&self.buffer, self.at);
        let synced = written.and_then(|()| self.file.sync_data());
        synced.map_err(BenchError::io("write", &self.path))?;
        self.at += self.buffer.len() as u64;
        self.buffer.clear();
        Ok(())
    }
}

pub(crate) struct Bare(BareFile);

impl Bare {
    pub(crate) fn open(directory: &Path) -> Result<Self, BenchError> {
        BareFile::create(&directory.join("bare")).map(Self)
    }
}

impl MeasuredLog for Bare {
    fn append(&mut self, payloads: &[Sample]) -> Result<(), BenchError> {
        for payload in payloads {
            self.0.buffer().extend_from_slice(&payload.bytes);
        }
        self.0.sync()
    }

    fn compact(&mut self) -> Result<(), BenchError> {
        Ok(())
    }

    /// Returns zero, because the file has no entry boundaries and cannot be read back.
    fn read_all(&mut self) -> Result<u64, BenchError> {
        Ok(0)
    }
}
