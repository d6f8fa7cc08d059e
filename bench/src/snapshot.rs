//! `raft-bench snapshot`: how a snapshot of a large key-value store delays its writers.
//!
//! * One thread applies entries, as in a node; a pause is what it takes for one of them, or for the
//!   capture. Another thread builds the snapshot and syncs it.
//! * Puts come at a steady rate, so that a stretch with a snapshot under way and the quiet one
//!   before it do the same work, and their difference is the snapshot.
//! * Old revisions are compacted all the time, as operators do: what is kept longer is kept for the
//!   snapshot.
//!
//! `docs/evidence/BENCHMARKS.md` explains the rows. Read next: `snapshot/machine.rs`.

mod machine;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use raft_storage::{SnapshotCompression, SnapshotManager};
use serde_json::json;

use self::machine::Machine;
use crate::clock::now;
use crate::conditions::Conditions;
use crate::cpu_time::CpuTicks;
use crate::error::BenchError;
use crate::histogram::Histogram;
use crate::implementation::Peers;
use crate::process::{DIRECTORY, own_resident_bytes, scratch};
use crate::progress::say;
use crate::report::{Report, Row, Target};
use crate::statistics::median;

/// Measures how a snapshot of a large key-value store delays its writers.
///
/// Fills a store, then writes to it at a steady rate, by turns with and without a snapshot under
/// way. Takes about three minutes, and 3 GiB of memory with the keys of the default.
#[derive(Debug, Args)]
pub(crate) struct Snapshot {
    /// Prints JSON to standard output instead of a table, of the same form as that of `wal`.
    #[arg(long)]
    pub(crate) json: bool,
    /// Keys in the store, each with a value of 1 KiB.
    #[arg(long, default_value_t = 1 << 20)]
    keys: u64,
    /// Puts per second while something is measured.
    #[arg(long, default_value_t = 10_000)]
    rate: u32,
    /// Snapshots of each kind.
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Where snapshots are written, below a directory that is removed at the end.
    #[arg(long, default_value = DIRECTORY)]
    dir: PathBuf,
}

/// How long a stretch without a snapshot is.
const QUIET: Duration = Duration::from_secs(5);

/// What is due in so much time is put at once.
const PACE: Duration = Duration::from_millis(1);

/// The longest pause of apply that a snapshot may cause, in milliseconds.
const PAUSE_MS_MAX: f64 = 10.0;

/// What was seen in stretches of one kind.
#[derive(Default)]
struct Seen {
    /// What each entry took to be applied.
    applies: Histogram,
    /// The longest of them without the time in which the thread was ready and others ran.
    longest_own: Duration,
    captures: Vec<Duration>,
    builds: Vec<Duration>,
    /// How much more memory was resident at the peak than at the beginning.
    extra_bytes: Vec<f64>,
    ratio: f64,
    /// Stretches in which other processes were at work.
    disturbed: usize,
}

impl Snapshot {
    pub(crate) fn run(&self) -> Result<Report, BenchError> {
        let conditions = Conditions::observe(&self.dir)?;
        let directory = scratch(&self.dir)?;
        let manager = |compression: SnapshotCompression| {
            let manager = SnapshotManager::open(directory.path().join(compression.name()))?;
            Ok::<_, BenchError>(Arc::new(manager.with_compression(compression)))
        };
        let kinds = [SnapshotCompression::None, SnapshotCompression::Zstd];
        let managers = [manager(kinds[0])?, manager(kinds[1])?];
        say(&format!("filling a store of {} keys", self.keys));
        let mut machine = Machine::filled(self.keys)?;
        let store_bytes = own_resident_bytes();
        // The first snapshot shortens the log, which holds what filled the store.
        self.stretch(&mut machine, Some(&managers[0]), &mut Seen::default())?;
        let (mut quiet, mut busy) = (Seen::default(), [Seen::default(), Seen::default()]);
        for round in 1..=self.rounds {
            for (manager, seen) in managers.iter().zip(&mut busy) {
                say(&format!("round {round} of {}", self.rounds));
                self.stretch(&mut machine, None, &mut quiet)?;
                self.stretch(&mut machine, Some(manager), seen)?;
            }
        }
        let mut rows = rows("no snapshot", &quiet);
        for (kind, seen) in kinds.iter().zip(&busy) {
            rows.extend(self::rows(&format!("snapshot ({})", kind.name()), seen));
        }
        let (machine, mut conditions) = conditions.json(&Peers::default());
        conditions["keys"] = json!(self.keys);
        conditions["value_bytes"] = json!(machine::VALUE_BYTES);
        conditions["puts_per_second"] = json!(self.rate);
        conditions["rounds"] = json!(self.rounds);
        conditions["resident_bytes_when_filled"] = json!(store_bytes);
        let disturbed = quiet.disturbed + busy.iter().map(|seen| seen.disturbed).sum::<usize>();
        conditions["stretches_disturbed"] = json!(disturbed);
        conditions["stretches"] = json!(4 * self.rounds);
        Ok(Report { rows, machine, conditions, time_line: None })
    }

    /// Writes at a steady rate for a while, or as long as a snapshot is being built.
    fn stretch(
        &self,
        machine: &mut Machine,
        manager: Option<&Arc<SnapshotManager>>,
        seen: &mut Seen,
    ) -> Result<(), BenchError> {
        let (others, began, before) = (CpuTicks::now(&[]), now(), own_resident_bytes());
        let build =
            manager.map(|manager| machine.capture(manager, &mut seen.captures)).transpose()?;
        let (mut peak, mut puts) = (before, 0);
        let is_over = || match &build {
            Some(build) => build.is_finished(),
            None => began.elapsed() >= QUIET,
        };
        while !is_over() {
            let due = began.elapsed().as_secs_f64() * f64::from(self.rate);
            if f64::from(puts) >= due {
                std::thread::park_timeout(PACE);
                continue;
            }
            machine.put(seen)?;
            puts += 1;
            if puts % (self.rate / 100).max(1) == 0 {
                peak = peak.max(own_resident_bytes());
            }
        }
        #[expect(clippy::cast_precision_loss, reason = "some gigabytes")]
        seen.extra_bytes.push(peak.saturating_sub(before) as f64);
        seen.disturbed += usize::from(others.is_disturbed_until(CpuTicks::now(&[])));
        let Some((build, manager)) = build.zip(manager) else { return Ok(()) };
        seen.builds.push(machine.captured(build)?);
        seen.ratio = manager.stats().newest.map_or(f64::NAN, |newest| newest.ratio());
        Ok(())
    }
}

fn rows(kind: &str, seen: &Seen) -> Vec<Row> {
    let ms = |spans: &[Duration]| spans.iter().map(|span| span.as_secs_f64() * 1e3).collect();
    let [captures, builds]: [Vec<f64>; 2] = [ms(&seen.captures), ms(&seen.builds)];
    let mut rows = Vec::new();
    let mut row = |what: &str, unit, figure, target| {
        rows.push(Row::alone((format!("{kind}, {what}"), unit), figure, target));
    };
    for (what, per_mille) in [("apply p50", 500), ("apply p99", 990), ("apply p99.9", 999)] {
        row(what, "us", seen.applies.per_mille_us(per_mille), Target::None);
    }
    let pause = Target::AtMost(PAUSE_MS_MAX);
    row("apply, longest", "ms", seen.applies.longest().as_secs_f64() * 1e3, pause);
    let own = seen.longest_own.as_secs_f64() * 1e3;
    row("apply, longest, given a processor", "ms", own, pause);
    let extra = median(seen.extra_bytes.iter().copied()) / f64::from(1 << 20);
    row("more memory at the peak", "MiB", extra, Target::None);
    if !captures.is_empty() {
        row("capture, longest", "ms", captures.iter().copied().fold(0.0, f64::max), pause);
        row("build", "ms", median(builds), Target::None);
        row("ratio", "", seen.ratio, Target::None);
    }
    rows
}
