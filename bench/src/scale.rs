//! `raft-bench scale`: how the cost of this system grows, without a comparison.
//!
//! * One thing grows at a time: members, payload, clients, keys, or the length of the log. The
//!   others keep their values of [`BASE`].
//! * Rows are named `<how many> <of what>, <figure>`, so that a page draws them as curves.

mod group;
mod keys;
mod log;

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, ValueEnum};
use serde_json::json;

use crate::conditions::Conditions;
use crate::error::BenchError;
use crate::implementation::Peers;
use crate::process::{DIRECTORY, scratch};
use crate::report::{Report, Row, Target};

/// Measures how cost grows with members, payloads, clients, keys and the length of the log.
///
/// In memory, or with --durable on disk. There is no other system. Takes about two minutes, with
/// --quick less than one.
#[derive(Debug, Args)]
pub(crate) struct Scale {
    /// Prints JSON to standard output instead of a table, of the same form as that of `wal`.
    #[arg(long)]
    pub(crate) json: bool,
    /// Takes a rough measurement: one slice of each, and the longest log left out.
    #[arg(long)]
    quick: bool,
    /// Nodes write to disk, and whatever counts as done is synced.
    #[arg(long)]
    durable: bool,
    /// Measures one part alone. Without it, keys are measured in memory and the log on disk.
    #[arg(long, value_enum)]
    only: Option<Part>,
    /// Where nodes and logs are written, below a directory that is removed at the end: a few
    /// gigabytes on a real disk, without --quick ten.
    #[arg(long, default_value = DIRECTORY)]
    dir: PathBuf,
}

/// What grows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Part {
    /// Members of a group: 1, 3, 5 and 7.
    Members,
    /// Bytes of a command: from 16 to a mebibyte.
    Payload,
    /// Clients: from 1 to 4096.
    Clients,
    /// Keys of the key-value store: up to a million.
    Keys,
    /// Entries of a log on disk: up to ten million.
    Log,
}

type Measure = fn(&mut Stage<'_>) -> Result<(), BenchError>;

/// Memory is compared with what was resident before, so logs and keys come first.
const PARTS: [(Part, Measure); 5] = [
    (Part::Log, log::measure),
    (Part::Keys, keys::measure),
    (Part::Members, group::members),
    (Part::Payload, group::payload),
    (Part::Clients, group::clients),
];

/// What does not grow.
struct Base {
    members: u64,
    clients: usize,
    payload_bytes: usize,
    /// Clients while the payload grows, few enough that a leader admits a mebibyte from each.
    clients_with_payload: usize,
}

const BASE: Base = Base { members: 3, clients: 64, payload_bytes: 256, clients_with_payload: 16 };

/// What every measurement needs.
struct Stage<'a> {
    directory: &'a Path,
    is_durable: bool,
    is_quick: bool,
    /// Slices of each load, of which the medians count.
    slices: usize,
    slice: Duration,
    rows: Vec<Row>,
}

impl Scale {
    pub(crate) fn run(&self) -> Result<Report, BenchError> {
        let conditions = Conditions::observe(&self.dir)?;
        let directory = scratch(&self.dir)?;
        let (slices, length) = if self.quick { (1, 500) } else { (5, 1000) };
        let mut stage = Stage {
            directory: directory.path(),
            is_durable: self.durable,
            is_quick: self.quick,
            slices,
            slice: Duration::from_millis(length),
            rows: Vec::new(),
        };
        for (part, measure) in PARTS {
            if self.is_selected(part) {
                measure(&mut stage)?;
            }
        }
        let rows = stage.rows;
        let (machine, mut conditions) = conditions.json(&Peers::default());
        conditions["durable"] = json!(self.durable);
        conditions["members"] = json!(BASE.members);
        conditions["clients"] = json!(BASE.clients);
        conditions["clients_with_payload"] = json!(BASE.clients_with_payload);
        conditions["payload_bytes"] = json!(BASE.payload_bytes);
        conditions["slices"] = json!(slices);
        conditions["slice_ms"] = json!(length);
        conditions["quick"] = json!(self.quick);
        Ok(Report { rows, machine, conditions, time_line: None })
    }

    fn is_selected(&self, part: Part) -> bool {
        match part {
            _ if self.only.is_some() => self.only == Some(part),
            Part::Members | Part::Payload | Part::Clients => true,
            Part::Keys => !self.durable,
            Part::Log => self.durable,
        }
    }
}

impl Stage<'_> {
    fn row(&mut self, name: String, unit: &'static str, figure: f64, target: Target) {
        self.rows.push(Row::alone(name, unit, figure, target));
    }
}
