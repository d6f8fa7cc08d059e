//! `raft-bench snapshot`: how a snapshot of a large key-value store delays its writers.
//!
//! * One thread applies entries, as in a node; a pause is what it takes for one of them, or for the
//!   capture. Another thread builds the snapshot and syncs it.
//! * Puts come at a steady rate, so that a period with a snapshot under way and the quiet one
//!   before it do the same work, and their difference is the cost of the snapshot.
//! * Old revisions are compacted all the time, as operators do, so any memory that is held longer
//!   is held for the snapshot.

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
use crate::progress::log_progress;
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

/// The length of a period without a snapshot.
const QUIET: Duration = Duration::from_secs(5);

/// The writer sleeps this long when no put is due, and then makes all that are.
const PACE: Duration = Duration::from_millis(1);

/// The longest pause of apply that a snapshot may cause, in milliseconds.
const PAUSE_MS_MAX: f64 = 10.0;

/// The measurements of all periods of one kind.
#[derive(Default)]
struct Observed {
    /// The time to apply each entry.
    applies: Histogram,
    /// The longest of these times, without the time that the thread waited for a CPU.
    longest_own: Duration,
    captures: Vec<Duration>,
    builds: Vec<Duration>,
    /// How much more memory was resident at the peak than at the beginning.
    extra_bytes: Vec<f64>,
    ratio: f64,
    /// Periods in which other processes used the CPUs.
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
        log_progress(&format!("filling a store of {} keys", self.keys));
        let mut machine = Machine::filled(self.keys)?;
        let store_bytes = own_resident_bytes();
        // The first snapshot shortens the log, which holds what filled the store.
        self.measure_period(&mut machine, Some(&managers[0]), &mut Observed::default())?;
        let (mut quiet, mut busy) =
            (Observed::default(), [Observed::default(), Observed::default()]);
        for round in 1..=self.rounds {
            for (manager, observed) in managers.iter().zip(&mut busy) {
                log_progress(&format!("round {round} of {}", self.rounds));
                self.measure_period(&mut machine, None, &mut quiet)?;
                self.measure_period(&mut machine, Some(manager), observed)?;
            }
        }
        let mut rows = rows("no snapshot", &quiet);
        for (kind, observed) in kinds.iter().zip(&busy) {
            rows.extend(self::rows(&format!("snapshot ({})", kind.name()), observed));
        }
        let (machine, mut conditions) = conditions.json(&Peers::default());
        conditions["keys"] = json!(self.keys);
        conditions["value_bytes"] = json!(machine::VALUE_BYTES);
        conditions["puts_per_second"] = json!(self.rate);
        conditions["rounds"] = json!(self.rounds);
        conditions["resident_bytes_when_filled"] = json!(store_bytes);
        let disturbed =
            quiet.disturbed + busy.iter().map(|observed| observed.disturbed).sum::<usize>();
        conditions["stretches_disturbed"] = json!(disturbed);
        conditions["stretches"] = json!(4 * self.rounds);
        Ok(Report { rows, machine, conditions, time_line: None })
    }

    /// Writes at a steady rate for a while, or as long as a snapshot is being built.
    fn measure_period(
        &self,
        machine: &mut Machine,
        manager: Option<&Arc<SnapshotManager>>,
        observed: &mut Observed,
    ) -> Result<(), BenchError> {
        let (others, began, before) = (CpuTicks::now(&[]), now(), own_resident_bytes());
        let build =
            manager.map(|manager| machine.capture(manager, &mut observed.captures)).transpose()?;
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
            machine.put(observed)?;
            puts += 1;
            if puts % (self.rate / 100).max(1) == 0 {
                peak = peak.max(own_resident_bytes());
            }
        }
        #[expect(clippy::cast_precision_loss, reason = "some gigabytes")]
        observed.extra_bytes.push(peak.saturating_sub(before) as f64);
        observed.disturbed += usize::from(others.is_disturbed_until(CpuTicks::now(&[])));
        let Some((build, manager)) = build.zip(manager) else { return Ok(()) };
        observed.builds.push(machine.captured(build)?);
        observed.ratio = manager.stats().newest.map_or(f64::NAN, |newest| newest.ratio());
        Ok(())
    }
}

fn rows(kind: &str, observed: &Observed) -> Vec<Row> {
    let ms = |spans: &[Duration]| spans.iter().map(|span| span.as_secs_f64() * 1e3).collect();
    let [captures, builds]: [Vec<f64>; 2] = [ms(&observed.captures), ms(&observed.builds)];
    let mut rows = Vec::new();
    let mut row = |what: &str, unit, figure, target| {
        rows.push(Row::alone(format!("{kind}, {what}"), unit, figure, target));
    };
    for (what, per_mille) in [("apply p50", 500), ("apply p99", 990), ("apply p99.9", 999)] {
        row(what, "us", observed.applies.per_mille_us(per_mille), Target::None);
    }
    let pause = Target::AtMost(PAUSE_MS_MAX);
    row("longest apply", "ms", observed.applies.longest().as_secs_f64() * 1e3, pause);
    let own = observed.longest_own.as_secs_f64() * 1e3;
    row("longest apply with a processor", "ms", own, pause);
    let extra = median(observed.extra_bytes.iter().copied()) / f64::from(1 << 20);
    row("more memory at the peak", "MiB", extra, Target::None);
    if !captures.is_empty() {
        row("longest capture", "ms", captures.iter().copied().fold(0.0, f64::max), pause);
        row("build", "ms", median(builds), Target::None);
        row("ratio", "", observed.ratio, Target::None);
    }
    rows
}
