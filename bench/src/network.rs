//! `raft-bench network`: what the others notice when the network of one member breaks.
//!
//! * A pair is a slice of puts before the fault and one with the same load during it, one right
//!   after the other on the same cluster. Ratios are taken pair by pair.
//! * The fault may hit the leader; then the others elect a new one. The time without answers is
//!   reported separately, and the measurement starts after it.
//!
//! Members, their networks and the load are in a program of `raft-tests`, which is built and
//! started here and prints what it saw: `testing/e2e/src/bin/trouble.rs`.
//!
//! A *deaf* member receives nothing, a *mute* one sends nothing, a *loose* cable is in and out for
//! 300 ms each, a *black hole* drops large packets, and a *still* process is stopped.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use clap::Args;
use serde_json::{Value, json};

use crate::conditions::Conditions;
use crate::error::BenchError;
use crate::histogram::Histogram;
use crate::implementation::Peers;
use crate::paired_run::{Pair, PairedRun};
use crate::process::{DIRECTORY, build, scratch};
use crate::progress::log_progress;
use crate::report::{Report, Row, Target};
use crate::statistics::{Slice, median};

/// Measures what the others notice when the network of one member breaks.
///
/// Runs three members in networks of their own, which takes root, and breaks these in every way.
/// Takes about ten minutes, and what it takes to build them.
#[derive(Debug, Args)]
pub(crate) struct Network {
    /// Prints JSON to standard output instead of a table, of the same form as that of `wal`.
    #[arg(long)]
    pub(crate) json: bool,
    /// How often each fault is injected.
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Seconds of each measurement. Members give up a connection after three.
    #[arg(long, default_value_t = 6)]
    seconds: u64,
    /// One member only: follower or leader.
    #[arg(long, value_parser = VICTIMS)]
    only: Option<String>,
    /// A directory with the programs `raftd` and `trouble` to measure, instead of building them.
    #[arg(long)]
    programs: Option<PathBuf>,
    /// Where members keep their data, below a directory that is removed at the end.
    #[arg(long, default_value = DIRECTORY)]
    dir: PathBuf,
}

/// The member with the fault.
const VICTIMS: [&str; 2] = ["follower", "leader"];

/// The faults, as the program `trouble` names them. The first shows the random variation.
const FAULTS: [&str; 7] = ["nothing", "unplugged", "deaf", "mute", "loose", "black-hole", "still"];

/// The target: the p99 latency during a fault, divided by that before it.
const RATIO_MAX: f64 = 2.0;

impl Network {
    pub(crate) fn run(&self) -> Result<Report, BenchError> {
        let conditions = Conditions::observe(&self.dir)?;
        let programs = self.programs.clone().map_or_else(build_programs, Ok)?;
        let mut rows = Vec::new();
        let victims =
            VICTIMS.iter().filter(|who| self.only.as_deref().is_none_or(|it| it == **who));
        for (victim, fault) in victims.flat_map(|who| FAULTS.map(|what| (*who, what))) {
            let (mut paired, mut gaps) = (PairedRun::default(), Vec::new());
            for round in 1..=self.rounds {
                log_progress(&format!("{victim}, {fault}, {round} of {}", self.rounds));
                let observed = self.inject(&programs, victim, fault)?;
                let (during, before) =
                    (slice(&observed["during_us"]), slice(&observed["before_us"]));
                paired.pairs.push(Pair { ours: during, peer: before });
                gaps.push(observed["gap_us"].as_f64().unwrap_or(f64::NAN) / 1e3);
            }
            rows.extend(self::rows(&format!("{victim} {fault}"), &paired, gaps));
        }
        let (machine, mut conditions) = conditions.json(&Peers::default());
        conditions["rounds"] = json!(self.rounds);
        conditions["seconds"] = json!(self.seconds);
        Ok(Report { rows, machine, conditions, time_line: None })
    }

    /// Injects one fault into a new cluster, and returns what the clients measured.
    fn inject(&self, programs: &Path, victim: &str, fault: &str) -> Result<Value, BenchError> {
        let directory = scratch(&self.dir)?;
        let mut command = Command::new(programs.join("trouble"));
        command.args([victim, fault, &self.seconds.to_string()]).arg(directory.path());
        command.env("RAFT_TESTS_RAFTD", programs.join("raftd"));
        serde_json::from_slice(&output(&mut command)?).map_err(|error| failed(error.into()))
    }
}

/// Builds `raftd` and `trouble`, and returns their directory.
fn build_programs() -> Result<PathBuf, BenchError> {
    build("raftd", "raftd")?;
    Ok(build("raft-tests", "trouble")?.with_file_name(""))
}

/// Runs a program and returns its standard output. Its standard error is passed through.
fn output(command: &mut Command) -> Result<Vec<u8>, BenchError> {
    let output = command.stderr(Stdio::inherit()).output();
    let output = output.map_err(|error| failed(error.into()))?;
    let is_success = output.status.success();
    if is_success { Ok(output.stdout) } else { Err(failed(output.status.to_string().into())) }
}

fn failed(error: Box<dyn std::error::Error + Send + Sync>) -> BenchError {
    BenchError::Peer { name: "the members", error }
}

/// Converts a JSON list of latencies in microseconds into a slice.
fn slice(times_us: &Value) -> Slice {
    let mut times = Histogram::default();
    for us in times_us.as_array().into_iter().flatten().filter_map(Value::as_u64) {
        times.record(Duration::from_micros(us));
    }
    // Puts are due at a steady rate, so what matters is how long each took.
    Slice { entries: times.count(), took: Duration::ZERO, times, ..Slice::default() }
}

fn rows(what: &str, paired: &PairedRun, gaps: Vec<f64>) -> [Row; 3] {
    let name = |figure: &str| format!("{what}, {figure}");
    let target = Target::AtMost(RATIO_MAX);
    [
        Row::compare(name("put p50"), "us", paired, "before", Slice::p50_us, Target::None),
        Row::compare(name("put p99"), "us", paired, "before", Slice::p99_us, target),
        Row::alone(name("answers again"), "ms", median(gaps), Target::None),
    ]
}
