//! The size of a growing log on disk, and how soon a node that opens it may vote.
//!
//! The log is not compacted, although a node that takes snapshots has at most 100,000 entries to
//! open. It is opened after a clean stop, and after a crash, when its newest part has to be
//! scanned. In both cases the files are first evicted from the page cache.

use std::fs;
use std::path::Path;
use std::time::Duration;

use super::{BASE, Stage};
use crate::clock::now;
use crate::error::BenchError;
use crate::implementation::{MeasuredLog, Ours};
use crate::payloads::Payloads;
use crate::process::own_resident_bytes;
use crate::progress::log_progress;
use crate::report::Target;
use crate::statistics::median;
use crate::wal::{evict, for_each_file};

const LENGTHS: [u64; 5] = [1_000, 10_000, 100_000, 1_000_000, 10_000_000];

/// The length of log that has a target, and the target in milliseconds until a node may vote.
const WANTED: (u64, f64) = (1_000_000, 300.0);

/// Entries per append.
const BATCH: usize = 256;

pub(super) fn measure(stage: &mut Stage<'_>) -> Result<(), BenchError> {
    let lengths = if stage.is_quick { &LENGTHS[..4] } else { &LENGTHS };
    let before = own_resident_bytes();
    for entries in lengths {
        log_progress(&format!("a log of {entries} entries of {} bytes", BASE.payload_bytes));
        let (place, copy) = (stage.directory.join("log"), stage.directory.join("crashed"));
        let mut log = Ours::open(&place)?;
        write(&mut log, *entries)?;
        let mut crashed = Vec::new();
        for _ in 0..stage.slices.min(3) {
            // A copy of the files of an open log is what a crash would leave.
            duplicate(&place, &copy)?;
            crashed.push(open(&copy)?.0);
            remove(&copy)?;
        }
        drop(log);
        let mut clean = Vec::new();
        let mut resident = 0;
        for _ in 0..stage.slices.min(3) {
            let (took, bytes) = open(&place)?;
            clean.push(took);
            resident = bytes.saturating_sub(before);
        }
        let name = |what: &str| format!("{entries} entries, {what}");
        let within = if *entries == WANTED.0 { Target::AtMost(WANTED.1) } else { Target::None };
        stage.row(name("ready to vote"), "ms", ms(clean), within);
        stage.row(name("ready to vote after a crash"), "ms", ms(crashed), within);
        stage.row(name("on disk"), "MiB", mebibytes(disk_bytes(&place)?), Target::None);
        stage.row(name("resident memory"), "MiB", mebibytes(resident), Target::None);
        remove(&place)?;
    }
    Ok(())
}

fn write(log: &mut Ours, entries: u64) -> Result<(), BenchError> {
    let mut payloads = Payloads::new();
    let mut left = usize::try_from(entries).unwrap_or(usize::MAX);
    while left > 0 {
        let count = BATCH.min(left);
        log.append(payloads.take(count))?;
        log.rest()?;
        left -= count;
    }
    Ok(())
}

/// Opens the log from a cold cache; returns the time that took and the resident memory after it.
fn open(place: &Path) -> Result<(Duration, u64), BenchError> {
    evict(place)?;
    let began = now();
    let log = Ours::open(place)?;
    let took = now() - began;
    let resident = own_resident_bytes();
    drop(log);
    Ok((took, resident))
}

fn duplicate(from: &Path, to: &Path) -> Result<(), BenchError> {
    for_each_file(from, &|path| {
        let place = to.join(path.strip_prefix(from).unwrap_or(path));
        fs::create_dir_all(place.parent().unwrap_or(to))?;
        fs::copy(path, place).map(drop)
    })
}

fn remove(place: &Path) -> Result<(), BenchError> {
    fs::remove_dir_all(place).map_err(BenchError::io("remove", place))
}

/// Returns the size of all files, including those that are preallocated for future entries.
fn disk_bytes(place: &Path) -> Result<u64, BenchError> {
    let bytes = std::cell::Cell::new(0);
    for_each_file(place, &|path| {
        bytes.set(bytes.get() + fs::metadata(path)?.len());
        Ok(())
    })?;
    Ok(bytes.get())
}

fn ms(spans: Vec<Duration>) -> f64 {
    median(spans.into_iter().map(|span| span.as_secs_f64() * 1e3))
}

#[expect(clippy::cast_precision_loss, reason = "three digits are wanted")]
fn mebibytes(bytes: u64) -> f64 {
    bytes as f64 / f64::from(1 << 20)
}
