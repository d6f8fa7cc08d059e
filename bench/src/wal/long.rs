//! A long log: how soon it is open, how fast it is read, what its index takes.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use rustix::fs::{Advice, fadvise};

use super::Stage;
use crate::clock::now;
use crate::error::BenchError;
use crate::histogram::Histogram;
use crate::implementation::{Contestant, Ours, Peer};
use crate::paired_run::Duel;
use crate::payloads::Payloads;
use crate::progress::say;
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
        let mut duels = Duels::default();
        if let Some(engine) = stage.peers.raft_engine {
            let peer = Long { name: ENGINE, directory: stage.place(ENGINE, batch), entries };
            write(stage, &peer, batch, (engine.open)(&peer.directory)?.as_mut())?;
            duels = stand_off(stage, &ours, (&engine, &peer))?;
        }
        let name = |what: &str| format!("{entries} entries by {batch}, {what}");
        let soon = Target::AtMost(1.0);
        stage.row((name("open, cold"), "ms"), (&duels.cold, ENGINE), Slice::took_ms, soon);
        stage.row((name("open, warm"), "ms"), (&duels.warm, ENGINE), Slice::took_ms, soon);
        let fast = Target::AtLeast(1.5);
        stage.row((name("read, rate"), "1/s"), (&duels.read, ENGINE), Slice::rate, fast);
        let batches = entries.div_ceil(batch as u64);
        #[expect(clippy::cast_precision_loss, reason = "a few megabytes")]
        let bytes = Ours::open(&ours.directory)?.index_bytes() as f64 / batches as f64;
        let row = Row::alone((name("index per batch"), "B"), bytes, Target::AtMost(12.0));
        stage.rows.push(row);
        for directory in [&ours.directory, &stage.place(ENGINE, batch)] {
            // What is left over goes with the whole directory.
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
struct Duels {
    /// To open, with the log on the disk alone, as after a restart of the machine.
    cold: Duel,
    /// To open, with the log in the page cache, as after a restart of the process.
    warm: Duel,
    /// To read every entry, after it was opened.
    read: Duel,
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
    log: &mut dyn Contestant,
) -> Result<(), BenchError> {
    let entries = stage.scale.long;
    say(&format!("writing {entries} entries in batches of {batch}: {}", target.name));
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

fn stand_off(
    stage: &mut Stage<'_>,
    ours: &Long,
    (engine, peer): (&Peer, &Long),
) -> Result<Duels, BenchError> {
    say("opening and reading them");
    let wanted = stage.scale.openings;
    let open_ours = |path: &Path| -> Result<Box<dyn Contestant>, BenchError> {
        Ok(Box::new(Ours::open(path)?))
    };
    let mut duels = Duels::default();
    let probe = &mut stage.probe;
    while !duels.cold.is_decided(wanted) {
        let (mut a, mut b) = (|| ours.open(evict, open_ours), || peer.open(evict, engine.open));
        duels.cold.round(probe, &mut a, &mut b)?;
    }
    while !duels.warm.is_decided(wanted) {
        let (mut a, mut b) = (|| ours.open(touch, open_ours), || peer.open(touch, engine.open));
        duels.warm.round(probe, &mut a, &mut b)?;
    }
    let (mut our_log, mut peer_log) =
        (open_ours(&ours.directory)?, (engine.open)(&peer.directory)?);
    while !duels.read.is_decided(wanted) {
        let mut a = || ours.read(our_log.as_mut());
        let mut b = || peer.read(peer_log.as_mut());
        duels.read.round(probe, &mut a, &mut b)?;
    }
    Ok(duels)
}

impl Long {
    /// Opens it once, after its files were prepared.
    fn open(
        &self,
        prepare: fn(&Path) -> Result<(), BenchError>,
        open: impl Fn(&Path) -> Result<Box<dyn Contestant>, BenchError>,
    ) -> Result<Slice, BenchError> {
        prepare(&self.directory)?;
        let began = now();
        let log = open(&self.directory)?;
        let took = now() - began;
        drop(log);
        Ok(Slice {
            entries: self.entries,
            took,
            times: Histogram::default(),
            cpu: std::time::Duration::ZERO,
        })
    }

    /// Reads all of it once.
    fn read(&self, log: &mut dyn Contestant) -> Result<Slice, BenchError> {
        let began = now();
        let found = log.read_all()?;
        let took = now() - began;
        if found != self.entries {
            let (name, expected) = (self.name, self.entries);
            return Err(BenchError::Short { name, expected, found });
        }
        Ok(Slice {
            entries: found,
            took,
            times: Histogram::default(),
            cpu: std::time::Duration::ZERO,
        })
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
