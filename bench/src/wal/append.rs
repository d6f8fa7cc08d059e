//! Appends of one thread, in batches.

use std::time::Duration;

use super::Stage;
use crate::clock::now;
use crate::error::BenchError;
use crate::histogram::Histogram;
use crate::implementation::{Bare, MeasuredLog, Ours, Peer};
use crate::paired_run::PairedRun;
use crate::payloads::{PAYLOAD_BYTES, Payloads};
use crate::progress::log_progress;
use crate::report::{Row, Target};
use crate::statistics::Slice;

/// Entries per append.
const BATCHES: [usize; 3] = [1, 16, 256];

/// Bytes written to an old log before it is measured: five of our segments, and more than the
/// garbage that raft-engine accumulates before it recycles files.
pub(super) const RUN_IN_BYTES: usize = 320 << 20;

/// How much a log has been written before it is measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Age {
    /// The log is empty and its files are new.
    New,
    /// The log has been written long enough to recycle its files.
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
        let paired = run_paired(stage, batch, Age::RunIn, "bare loop", Some(&mut bare))?;
        let target = if batch == 1 { Target::None } else { Target::AtMost(1.25) };
        let p50 = if batch == 1 { Target::AtMost(1.15) } else { Target::None };
        let name = |figure: &str| format!("append {batch}, {figure}");
        stage.rows.extend([
            Row::compare(name("p50"), "us", &paired, "bare loop", Slice::p50_us, p50),
            Row::compare(name("mean"), "us", &paired, "bare loop", Slice::mean_us, target),
        ]);

        let target = if batch == 1 { Target::None } else { Target::AtLeast(1.3) };
        let (engine, log) = (stage.peers.raft_engine, stage.peers.raft_log);
        for age in [Age::New, Age::RunIn] {
            peer_row(stage, batch, age, "raft-engine", engine, target)?;
        }
        peer_row(stage, batch, Age::RunIn, "raft-log", log, Target::None)?;
    }
    Ok(())
}

fn peer_row(
    stage: &mut Stage<'_>,
    batch: usize,
    age: Age,
    name: &'static str,
    peer: Option<Peer>,
    target: Target,
) -> Result<(), BenchError> {
    let directory = stage.directory.join(format!("{name}-{batch}-{age:?}"));
    let mut log = peer.map(|peer| (peer.open)(&directory)).transpose()?;
    let log = log.as_mut().map(|log| &mut **log as &mut dyn MeasuredLog);
    let paired = run_paired(stage, batch, age, name, log)?;
    let row = format!("append {batch}, {}, rate", age.text());
    stage.rows.push(Row::compare(row, "1/s", &paired, name, Slice::rate, target));
    Ok(())
}

/// Measures a paired run, which is empty without a peer. The first round is a warm-up.
fn run_paired(
    stage: &mut Stage<'_>,
    batch: usize,
    age: Age,
    name: &str,
    peer: Option<&mut dyn MeasuredLog>,
) -> Result<PairedRun, BenchError> {
    let Some(peer) = peer else { return Ok(PairedRun::default()) };
    log_progress(&format!("appends of {batch} against {name}, {}", age.text()));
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
    PairedRun::default().round(&mut stage.probe, &mut ours, &mut peer)?;
    let mut paired = PairedRun::default();
    while !paired.is_decided(stage.scale.pairs) {
        paired.round(&mut stage.probe, &mut ours, &mut peer)?;
    }
    Ok(paired)
}

/// Writes several segments in large appends, compacting now and then.
fn run_in(log: &mut dyn MeasuredLog, payloads: &mut Payloads) -> Result<(), BenchError> {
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
    log: &mut dyn MeasuredLog,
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
    Ok(Slice { entries, took: before - began, times, ..Slice::default() })
}
