//! Appends of one thread, in batches.

use std::time::Duration;

use super::Stage;
use crate::clock::now;
use crate::error::BenchError;
use crate::histogram::Histogram;
use crate::implementation::{Bare, Contestant, Ours, Peer};
use crate::paired_run::Duel;
use crate::payloads::{PAYLOAD_BYTES, Payloads};
use crate::progress::say;
use crate::report::{Row, Target};
use crate::statistics::Slice;

/// Entries per append.
const BATCHES: [usize; 3] = [1, 16, 256];

/// An old log has been given so much before anything counts: five segments of ours, and more than
/// raft-engine lets become garbage before it recycles.
pub(super) const RUN_IN_BYTES: usize = 320 << 20;

/// Since when a log is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Age {
    /// Just now: its files are new.
    New,
    /// For long: its files go round.
    RunIn,
}

impl Age {
    pub(super) const fn text(self) -> &'static str {
        match self {
            Self::New => "new log",
            Self::RunIn => "old log",
        }
    }
}

/// Compares this log with the others, for each batch size. Each has a log of its own, which grows
/// from slice to slice and is compacted between them.
pub(super) fn measure(stage: &mut Stage<'_>) -> Result<(), BenchError> {
    for batch in BATCHES {
        let bare = stage.directory.join(format!("bare-{batch}"));
        let mut bare = Bare::open(&bare)?;
        let duel = duel(stage, (batch, Age::RunIn), "bare loop", Some(&mut bare))?;
        let target = if batch == 1 { Target::None } else { Target::AtMost(1.25) };
        let p50 = if batch == 1 { Target::AtMost(1.15) } else { Target::None };
        let duel = (&duel, "bare loop");
        stage.row((format!("append {batch}, p50"), "us"), duel, Slice::p50_us, p50);
        stage.row((format!("append {batch}, mean"), "us"), duel, Slice::mean_us, target);

        let target = if batch == 1 { Target::None } else { Target::AtLeast(1.3) };
        let (engine, log) = (stage.peers.raft_engine, stage.peers.raft_log);
        for age in [Age::New, Age::RunIn] {
            peer_row(stage, (batch, age), ("raft-engine", engine), target)?;
        }
        peer_row(stage, (batch, Age::RunIn), ("raft-log", log), Target::None)?;
    }
    Ok(())
}

fn peer_row(
    stage: &mut Stage<'_>,
    (batch, age): (usize, Age),
    (name, peer): (&'static str, Option<Peer>),
    target: Target,
) -> Result<(), BenchError> {
    let directory = stage.directory.join(format!("{name}-{batch}-{age:?}"));
    let mut log = peer.map(|peer| (peer.open)(&directory)).transpose()?;
    let log = log.as_mut().map(|log| &mut **log as &mut dyn Contestant);
    let duel = duel(stage, (batch, age), name, log)?;
    let row = format!("append {batch}, {}, rate", age.text());
    stage.row((row, "1/s"), (&duel, name), Slice::rate, target);
    Ok(())
}

/// A duel; nothing if the peer is not there. A first round does not count.
fn duel(
    stage: &mut Stage<'_>,
    (batch, age): (usize, Age),
    name: &str,
    peer: Option<&mut dyn Contestant>,
) -> Result<Duel, BenchError> {
    let Some(peer) = peer else { return Ok(Duel::default()) };
    say(&format!("appends of {batch} against {name}, {}", age.text()));
    let directory = format!("ours-{batch}-{age:?}-{}", name.replace(' ', "-"));
    let mut ours = Ours::open(&stage.directory.join(directory))?;
    let (mut our_payloads, mut peer_payloads) = (Payloads::new(), Payloads::new());
    let length = stage.scale.slice;
    if age == Age::RunIn {
        run_in(&mut ours, &mut our_payloads)?;
        run_in(&mut *peer, &mut peer_payloads)?;
    }
    let mut ours = || slice(&mut ours, batch, &mut our_payloads, length);
    let mut peer = || slice(&mut *peer, batch, &mut peer_payloads, length);
    Duel::default().round(&mut stage.probe, &mut ours, &mut peer)?;
    let mut duel = Duel::default();
    while !duel.is_decided(stage.scale.pairs) {
        duel.round(&mut stage.probe, &mut ours, &mut peer)?;
    }
    Ok(duel)
}

/// Writes several segments in large appends, compacting now and then.
fn run_in(log: &mut dyn Contestant, payloads: &mut Payloads) -> Result<(), BenchError> {
    let batch = 1024;
    for part in 0..RUN_IN_BYTES / (batch * PAYLOAD_BYTES) {
        log.append(payloads.take(batch))?;
        log.rest()?;
        if part % 128 == 127 {
            log.compact()?;
        }
    }
    log.compact()
}

/// Appends for a while.
fn slice(
    log: &mut dyn Contestant,
    batch: usize,
    payloads: &mut Payloads,
    length: Duration,
) -> Result<Slice, BenchError> {
    let mut times = Histogram::default();
    let began = now();
    let mut before = began;
    while before - began < length {
        log.append(payloads.take(batch))?;
        times.record(now() - before);
        log.rest()?;
        before = now();
    }
    let entries = times.count() * batch as u64;
    log.compact()?;
    Ok(Slice { entries, took: before - began, times, cpu: Duration::ZERO })
}

impl Stage<'_> {
    /// Adds a row that compares a figure of the slices of a duel.
    pub(super) fn row(
        &mut self,
        what: (String, &'static str),
        (duel, peer): (&Duel, &'static str),
        figure: fn(&Slice) -> f64,
        target: Target,
    ) {
        self.rows.push(Row::compare(what, (duel, peer), figure, target));
    }
}
