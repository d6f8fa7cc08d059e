//! A long log: how soon it is open, how fast it is read, what its index takes.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use rustix::fs::{Advice, fadvise};

use super::Stage;
use crate::clock::now;
use crate::error::BenchError;
use crate::histogram::Histogram;
use crate::implementation::{MeasuredLog, Ours, Peer};
use crate::paired_run::PairedRun;
use crate::payloads::Payloads;
use crate::progress::log_progress;
use crate::report::{Row, Target};
use crate::statistics::Slice;

/// Entries per append, while the log was written: a log at some load, and one at high load.
const BATCHES: [usize; 2] = [16, 256];

const ENGINE: &str = "raft-engine";

/// Writes the logs, then opens and reads them by turns.
pub(super) fn measure(stage: &mut Stage<'_>) -> Result<(), BenchError> {
    for batch in BATCHES {
        let entries = stage.scale.long;
        let ours = Long { name: "ours", directory: stage.place("ours", batch), entries };
        write(stage, &ours, batch, &mut Ours::open(&ours.directory)?)?;
        let mut runs = PairedRuns::default();
        if let Some(engine) = stage.peers.raft_engine {
            let peer = Long { name: ENGINE, directory: stage.place(ENGINE, batch), entries };
            write(stage, &peer, batch, (engine.open)(&peer.directory)?.as_mut())?;
            runs = compare_open_and_read(stage, &ours, &engine, &peer)?;
        }
        let name = |what: &str| format!("{entries} entries by {batch}, {what}");
        let (soon, fast) = (Target::AtMost(1.0), Target::AtLeast(1.5));
        stage.rows.extend([
            Row::compare(name("open, cold"), "ms", &runs.cold, ENGINE, Slice::took_ms, soon),
            Row::compare(name("open, warm"), "ms", &runs.warm, ENGINE, Slice::took_ms, soon),
            Row::compare(name("read, rate"), "1/s", &runs.read, ENGINE, Slice::rate, fast),
        ]);
        let batches = entries.div_ceil(batch as u64);
        #[expect(clippy::cast_precision_loss, reason = "a few megabytes")]
        let bytes = Ours::open(&ours.directory)?.index_bytes() as f64 / batches as f64;
        let row = Row::alone(name("index per batch"), "B", bytes, Target::AtMost(12.0));
        stage.rows.push(row);
        for directory in [&ours.directory, &stage.place(ENGINE, batch)] {
            // An error is ignored, because the parent directory is removed at the end.
            let _ = fs::remove_dir_all(directory);
        }
    }
    Ok(())
}

/// A log that was written before.
struct Long {
    name: &'static str,
    directory: PathBuf,
    entries: u64,
}

#[derive(Default)]
struct PairedRuns {
    /// Opening with a cold page cache, as after a restart of the machine.
    cold: PairedRun,
    /// Opening with a warm page cache, as after a restart of the process.
    warm: PairedRun,
    /// Reading every entry of the open log.
    read: PairedRun,
}

impl Stage<'_> {
    fn place(&self, name: &str, batch: usize) -> PathBuf {
        self.directory.join(format!("{name}-long-{batch}"))
    }
}

fn write(
    stage: &Stage<'_>,
    target: &Long,
    batch: usize,
    log: &mut dyn MeasuredLog,
) -> Result<(), BenchError> {
    let entries = stage.scale.long;
    log_progress(&format!("writing {entries} entries in batches of {batch}: {}", target.name));
    let mut payloads = Payloads::new();
    let mut left = usize::try_from(entries).unwrap_or(usize::MAX);
    while left > 0 {
        let count = batch.min(left);
        log.append(payloads.take(count))?;
        log.rest()?;
        left -= count;
    }
    Ok(())
}

fn compare_open_and_read(
    stage: &mut Stage<'_>,
    ours: &Long,
    engine: &Peer,
    peer: &Long,
) -> Result<PairedRuns, BenchError> {
    log_progress("opening and reading them");
    let wanted = stage.scale.openings;
    let open_ours = |path: &Path| -> Result<Box<dyn MeasuredLog>, BenchError> {
        Ok(Box::new(Ours::open(path)?))
    };
    let mut runs = PairedRuns::default();
    let probe = &mut stage.probe;
    while !runs.cold.is_decided(wanted) {
        let (mut a, mut b) = (|| ours.open(evict, open_ours), || peer.open(evict, engine.open));
        runs.cold.round(probe, &mut a, &mut b)?;
    }
    while !runs.warm.is_decided(wanted) {
        let (mut a, mut b) = (|| ours.open(touch, open_ours), || peer.open(touch, engine.open));
        runs.warm.round(probe, &mut a, &mut b)?;
    }
    let (mut our_log, mut peer_log) =
        (open_ours(&ours.directory)?, (engine.open)(&peer.directory)?);
    while !runs.read.is_decided(wanted) {
        let mut a = || ours.read(our_log.as_mut());
        let mut b = || peer.read(peer_log.as_mut());
        runs.read.round(probe, &mut a, &mut b)?;
    }
    Ok(runs)
}

impl Long {
    /// Times one opening of the log, after `prepare` has evicted or cached its files.
    fn open(
        &self,
        prepare: fn(&Path) -> Result<(), BenchError>,
        open: impl Fn(&Path) -> Result<Box<dyn MeasuredLog>, BenchError>,
    ) -> Result<Slice, BenchError> {
        prepare(&self.directory)?;
        let began = now();
        let log = open(&self.directory)?;
        let took = now() - began;
        drop(log);
        Ok(Slice { entries: self.entries, took, times: Histogram::default(), ..Slice::default() })
    }

    /// Times one read of all entries.
    fn read(&self, log: &mut dyn MeasuredLog) -> Result<Slice, BenchError> {
        let began = now();
        let found = log.read_all()?;
        let took = now() - began;
        if found != self.entries {
            let (name, expected) = (self.name, self.entries);
            return Err(BenchError::Short { name, expected, found });
        }
        Ok(Slice { entries: found, took, times: Histogram::default(), ..Slice::default() })
    }
}

/// Takes the files of a directory out of the page cache.
pub(crate) fn evict(directory: &Path) -> Result<(), BenchError> {
    for_each_file(directory, &|path| {
        let file = File::open(path)?;
        file.sync_all()?;
        Ok(fadvise(&file, 0, None, Advice::DontNeed)?)
    })
}

/// Brings the files of a directory into the page cache.
fn touch(directory: &Path) -> Result<(), BenchError> {
    for_each_file(directory, &|path| {
        std::io::copy(&mut File::open(path)?, &mut std::io::sink()).map(drop)
    })
}

/// Visits all files below a directory.
pub(crate) fn for_each_file(
    directory: &Path,
    visit: &dyn Fn(&Path) -> std::io::Result<()>,
) -> Result<(), BenchError> {
    for entry in fs::read_dir(directory).map_err(BenchError::io("list", directory))? {
        let path = entry.map_err(BenchError::io("list", directory))?.path();
        if path.is_dir() {
            for_each_file(&path, visit)?;
        } else {
            visit(&path).map_err(BenchError::io("visit", &path))?;
        }
    }
    Ok(())
}
