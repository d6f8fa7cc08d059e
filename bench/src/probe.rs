//! The disk probe: how long a page and its sync take right now.
//!
//! It runs before and after every slice. If its results around a pair of slices differ much,
//! another process used the disk or CPUs, and the pair is dropped.

use std::fs::{File, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use crate::clock::now;
use crate::error::BenchError;
use crate::statistics::median;

/// A zero-filled file, and the times that were measured on it.
pub(crate) struct Probe {
    file: File,
    path: PathBuf,
    pub(crate) samples_us: Vec<f64>,
}

/// Writes per measurement, enough that a few slow ones do not move the median.
const WRITES: usize = 24;

const PAGE: [u8; 4096] = [0x5a; 4096];

impl Probe {
    pub(crate) fn new(directory: &Path) -> Result<Self, BenchError> {
        let path = directory.join("probe");
        let io = |error| BenchError::io("prepare", &path)(error);
        let mut options = OpenOptions::new();
        let file = options.write(true).create(true).truncate(true).open(&path).map_err(io)?;
        file.write_all_at(&vec![0; WRITES * PAGE.len()], 0).map_err(io)?;
        file.sync_all().map_err(io)?;
        Ok(Self { file, path, samples_us: Vec::new() })
    }

    /// The median time of a page and its sync, in microseconds.
    pub(crate) fn measure(&mut self) -> Result<f64, BenchError> {
        let mut times = Vec::with_capacity(WRITES);
        for page in 0..WRITES {
            let began = now();
            let written = self.file.write_all_at(&PAGE, (page * PAGE.len()) as u64);
            written
                .and_then(|()| self.file.sync_data())
                .map_err(BenchError::io("write", &self.path))?;
            times.push((now() - began).as_secs_f64() * 1e6);
        }
        let us = median(times);
        self.samples_us.push(us);
        Ok(us)
    }
}
