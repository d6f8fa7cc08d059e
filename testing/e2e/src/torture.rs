//! Real processes under all faults at once, which a seed chooses, and the history of their clients.
//!
//! This module only records. The program `torture` passes each history to etcd's model in
//! `testing/judge`, and a test passes short ones to the checker of `raft-sim`.
//!
//! * `stage.rs` has the processes with their disks, network and clocks; `faults.rs` disturbs them,
//!   and `slowness.rs` slows them down.
//! * `server.rs` runs `raftd`, and `library.rs` hosts of many groups.
//! * `history.rs` has the operations, `json.rs` their form for the judge, and `page.rs` draws them.
//! * `costly.rs` is a run of its own, with costly requests instead of faults.
//!
//! Besides a history that the model rejects, a run fails in any of these cases:
//!
//! * A check is skipped or times out.
//! * A client without permission manages to write, or receives keys, events, or a backup.
//! * A lease expires early, or never expires.
//! * An acknowledged write is lost or applied twice, or the log contains a write that was reported
//!   as not applied.
//! * A restored backup, or a copy that was built from the change feed, differs from the real state.
//! * A process panics, exits unexpectedly, or doesn't resume serving requests after the faults
//!   stop.

pub mod costly;
mod faults;
pub mod history;
mod json;
mod library;
mod page;
mod server;
mod slowness;
mod stage;

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{fs, io};

use tokio::time::Instant;

use self::history::History;
pub use self::library::{
    GROUPS, MANY_GROUPS, NOT_APPLIED, Registers, SEGMENTS_MAX, SPLITS, remote_port,
};
use self::stage::Stage;

/// What a run does.
#[derive(Clone, Debug)]
pub struct Plan {
    /// Chooses the faults and the requests. Their timing differs from run to run.
    pub seed: u64,
    /// How long there are faults.
    pub duration: Duration,
    /// The programs under test.
    pub workload: Workload,
    /// The kinds of faults.
    pub mix: Mix,
    /// The library `libfaketimeMT.so.1`, without which clocks do not jump.
    pub faketime: Option<PathBuf>,
}

/// The kinds of faults that a run injects in addition to those of its workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Mix {
    /// All kinds.
    All,
    /// Only slow disks, slow or lossy links, and power failures while a disk is slow.
    Slow,
}

/// The programs under test.
#[derive(Clone, Debug)]
pub enum Workload {
    /// A cluster of this `raftd`.
    Server(PathBuf),
    /// A cluster whose members change between two versions of `raftd`.
    TwoVersions {
        /// The `raftd` of this version.
        current: PathBuf,
        /// A released one.
        released: PathBuf,
    },
    /// A cluster of a released `raftd`, to show that its known bugs are found.
    Released(PathBuf),
    /// Hosts of many groups, each a process of this `torture-host`.
    Library(PathBuf),
    /// Hosts of this `torture-host` that run a thousand groups by themselves, while the cluster
    /// grows, a disk is wiped and a host is drained.
    Operations(PathBuf),
}

/// What happened in a run.
#[derive(Clone, Debug, Default)]
pub struct Record {
    /// One history for a server, and one for each group of the library.
    pub histories: Vec<History>,
    /// The faults, in the order in which they ended.
    pub faults: Vec<Fault>,
    /// The calls that members have refused because their clients had no rights.
    pub intrusions: u64,
    /// The writes of floods that members have refused with `too many requests`.
    pub excess_writes: u64,
    /// What remote clients and consumers of the library have seen, with the number of each.
    pub remote: BTreeMap<&'static str, u64>,
    /// What went wrong that needs no judge: a leak, a panic, a cluster that does not heal.
    pub violations: Vec<String>,
    /// The output of each process.
    pub logs: Vec<Vec<String>>,
}

/// A fault that has happened.
#[derive(Clone, Debug)]
pub struct Fault {
    /// Its kind, in a word or two.
    pub kind: &'static str,
    /// The processes that it hit.
    pub members: Vec<usize>,
    /// When it began and ended, since the start of the run.
    pub span: [Duration; 2],
}

/// The record of a run under way, with its clock.
#[derive(Debug)]
struct Journal {
    began: Instant,
    record: Mutex<Record>,
}

/// Runs a plan. A panic of the run itself, such as a wait that is too long, is a violation.
pub async fn run(plan: &Plan) -> Record {
    let stage = Arc::new(Stage::start(plan.clone()).await);
    let running = match plan.workload {
        Workload::Library(_) | Workload::Operations(_) => {
            tokio::spawn(library::run(Arc::clone(&stage)))
        }
        Workload::Server(_) | Workload::TwoVersions { .. } | Workload::Released(_) => {
            tokio::spawn(server::run(Arc::clone(&stage)))
        }
    };
    if let Err(error) = running.await {
        stage.journal.violation(format!("the run did not finish: {error}"));
    }
    let logs = stage.end().await;
    let mut record = stage.journal.record().clone().with_logs(logs);
    let wrong = record.histories.iter().flat_map(History::wrongly_persisted);
    record.violations.extend(wrong.take(10).collect::<Vec<_>>());
    // The cluster panics at its end if a member has, which is in the record already.
    _ = std::panic::catch_unwind(AssertUnwindSafe(|| drop(stage)));
    record
}

impl Record {
    /// How often each kind of fault has happened.
    pub fn fault_counts(&self) -> BTreeMap<&'static str, usize> {
        let mut counts = BTreeMap::new();
        self.faults.iter().for_each(|fault| *counts.entry(fault.kind).or_default() += 1);
        counts
    }

    /// Writes `history.json`, the file that the judge reads.
    pub fn write_history(&self, dir: &Path) -> io::Result<PathBuf> {
        let path = dir.join("history.json");
        let histories: Vec<_> = self.histories.iter().map(json::history).collect();
        fs::write(&path, serde_json::to_vec(&histories)?)?;
        Ok(path)
    }

    /// Writes the logs, and `timeline.html` with the faults and operations.
    pub fn write_evidence(&self, title: &str, dir: &Path) -> io::Result<()> {
        for (member, log) in self.logs.iter().enumerate() {
            fs::write(dir.join(format!("n{}.log", member + 1)), log.join("\n"))?;
        }
        fs::write(dir.join("timeline.html"), page::timeline(title, self))
    }

    /// Adds the output of the processes, and their panics as violations.
    fn with_logs(mut self, logs: Vec<Vec<String>>) -> Self {
        for (member, log) in logs.iter().enumerate() {
            let panic = log.iter().find(|line| line.contains("panicked at"));
            self.violations.extend(panic.map(|line| format!("n{}: {line}", member + 1)));
        }
        Self { logs, ..self }
    }
}

impl Journal {
    fn new() -> Self {
        Self { began: Instant::now(), record: Mutex::default() }
    }

    fn now(&self) -> Duration {
        self.began.elapsed()
    }

    fn record(&self) -> MutexGuard<'_, Record> {
        self.record.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records a violation, unless the same one is known.
    fn violation(&self, text: String) {
        let violations = &mut self.record().violations;
        if !violations.contains(&text) {
            violations.push(text);
        }
    }

    /// Records a fault that ends now.
    fn fault(&self, kind: &'static str, members: &[usize], began: Duration) {
        let fault = Fault { kind, members: members.to_vec(), span: [began, self.now()] };
        self.record().faults.push(fault);
    }
}
