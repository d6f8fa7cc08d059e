//! `raft-bench wal`: our log beside other logs and beside the bare disk.
//!
//! * All logs are measured in one run, in pairs of short slices (`paired_run.rs`).
//! * An append counts only when it is durable.
//!
//! `docs/internals/benchmarks.md` explains the rows.

mod append;
mod concurrent;
mod long;

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, ValueEnum};
use serde_json::json;

pub(crate) use self::long::{evict, for_each_file};
use crate::conditions::Conditions;
use crate::cpu_time::OTHERS_MAX;
use crate::error::BenchError;
use crate::implementation::Peers;
use crate::paired_run::{DISTURBED, PAIRS_MIN};
use crate::probe::Probe;
use crate::process::{DIRECTORY, scratch};
use crate::report::{Report, Row};
use crate::statistics::percentile;

/// Compares the log with raft-engine, raft-log and a bare loop of write and sync.
///
/// Every figure comes from pairs of short slices, ours and a peer's, one right after the other; a
/// ratio is ours divided by the peer's, the median over all pairs. Pairs during which the disk
/// changed its pace are dropped and counted. Takes about four minutes, with --quick one.
#[derive(Debug, Args)]
pub(crate) struct Wal {
    /// Prints JSON to standard output instead of a table: `rows`, each with `name`, `ours`, `peer`,
    /// `peer_name`, `ratio`, `target` and `met`, beside `machine` and `conditions`.
    #[arg(long)]
    pub(crate) json: bool,
    /// Takes a rough measurement: fewer pairs, shorter slices, a log of a tenth.
    #[arg(long)]
    quick: bool,
    /// Where the logs are written, below a directory that is removed at the end. A few gigabytes on
    /// a real disk; memory file systems are refused.
    #[arg(long, default_value = DIRECTORY)]
    dir: PathBuf,
    /// Measures one part alone.
    #[arg(long, value_enum)]
    only: Option<Part>,
    /// Leaves the peers out, and does not build them.
    #[arg(long)]
    pub(crate) without_peers: bool,
}

/// What is measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Part {
    /// Appends of one thread, in batches of 1, 16 and 256.
    Append,
    /// Single appends of 64 threads.
    #[value(name = "crowd")]
    Concurrent,
    /// Opening and reading a long log, and what its index takes.
    Long,
}

type Measure = fn(&mut Stage<'_>) -> Result<(), BenchError>;

const PARTS: [(Part, Measure); 3] = [
    (Part::Append, append::measure),
    (Part::Concurrent, concurrent::measure),
    (Part::Long, long::measure),
];

/// How much is measured.
struct Scale {
    /// Pairs in a paired run of appends.
    pairs: usize,
    /// Length of a slice of appends.
    slice: Duration,
    /// Entries of the long log.
    long: u64,
    /// Pairs of opening and reading it.
    openings: usize,
}

/// What every measurement needs.
struct Stage<'a> {
    directory: &'a Path,
    peers: &'a Peers,
    scale: Scale,
    probe: Probe,
    rows: Vec<Row>,
}

impl Wal {
    pub(crate) fn run(&self, peers: &Peers) -> Result<Report, BenchError> {
        let conditions = Conditions::observe(&self.dir)?;
        let directory = scratch(&self.dir)?;
        let directory = directory.path();
        let probe = Probe::new(directory)?;
        let mut stage = Stage { directory, peers, scale: self.scale(), probe, rows: Vec::new() };
        for (part, measure) in PARTS {
            if self.only.is_none_or(|only| only == part) {
                measure(&mut stage)?;
            }
        }
        let Stage { scale, probe, rows, .. } = stage;
        let (machine, mut conditions) = conditions.json(peers);
        conditions["sync_mode"] = json!("full");
        conditions["payload_bytes"] = json!(crate::payloads::PAYLOAD_BYTES);
        conditions["run_in_bytes"] = json!(append::RUN_IN_BYTES);
        conditions["pairs_wanted"] = json!(scale.pairs);
        conditions["slice_ms"] = json!(scale.slice.as_millis());
        conditions["long_log_entries"] = json!(scale.long);
        conditions["opening_pairs_wanted"] = json!(scale.openings);
        conditions["quick"] = json!(self.quick);
        conditions["disturbed_beyond"] = json!(DISTURBED);
        conditions["disturbed_by_others_beyond"] = json!(OTHERS_MAX);
        conditions["pairs_min"] = json!(PAIRS_MIN);
        conditions["probe_us"] = json!({
            "what": "4096 bytes written in place and synced",
            "looks": probe.samples_us.len(),
            "p10": percentile(probe.samples_us.iter().copied(), 10),
            "p50": percentile(probe.samples_us.iter().copied(), 50),
            "p90": percentile(probe.samples_us.iter().copied(), 90),
        });
        Ok(Report { rows, machine, conditions, time_line: None })
    }

    const fn scale(&self) -> Scale {
        if self.quick {
            let slice = Duration::from_millis(80);
            return Scale { pairs: 6, slice, long: 100_000, openings: 4 };
        }
        Scale { pairs: 20, slice: Duration::from_millis(200), long: 1_000_000, openings: 8 }
    }
}
