//! `raft-bench groups`: many Raft groups on three nodes, busy beside dragonboat, and idle.
//!
//! * Busy: all nodes are in one process and speak TCP, dragonboat's as well. Clients are spread
//!   over the groups. Each number of groups is also compared with one group.
//! * Idle: three processes each host all groups. The command measures what the groups cost, how
//!   long a start takes, and how long groups are without a leader after `SIGKILL`.

mod busy;
mod dragonboat;
mod idle;

use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use serde_json::json;

pub(crate) use self::idle::Node;
use crate::conditions::Conditions;
use crate::error::BenchError;
use crate::implementation::{ClientLoad, Cluster as _, Peers};
use crate::paired_run::PairedRun;
use crate::probe::Probe;
use crate::process::{DIRECTORY, scratch};
use crate::progress::log_progress;
use crate::report::{Report, Row, Target};
use crate::statistics::Slice;

/// Measures many Raft groups on three nodes, beside dragonboat.
///
/// Building dragonboat takes a Go compiler and a few minutes, once.
#[derive(Debug, Args)]
pub(crate) struct Groups {
    /// Prints JSON to standard output instead of a table.
    #[arg(long)]
    pub(crate) json: bool,
    /// Takes a rough measurement: fewer pairs, shorter slices.
    #[arg(long)]
    quick: bool,
    /// Leaves dragonboat out, and does not build it.
    #[arg(long)]
    without_peers: bool,
    /// Where nodes write, below a directory that is removed at the end.
    #[arg(long, default_value = DIRECTORY)]
    dir: PathBuf,
    /// Numbers of busy groups. Dragonboat runs only up to 256, because it takes many minutes to
    /// start thousands.
    #[arg(long = "groups", value_delimiter = ',', default_values_t = [1, 16, 48, 256, 4096])]
    busy: Vec<u64>,
    /// Number of clients, spread over the groups.
    #[arg(long, default_value_t = 1024)]
    clients: usize,
    /// Sizes of a command, in bytes.
    #[arg(long, value_delimiter = ',', default_values_t = [16, 256])]
    bytes: Vec<usize>,
    /// Number of idle groups; 0 leaves them out.
    #[arg(long, default_value_t = 10_000)]
    idle: u64,
}

impl Groups {
    pub(crate) fn run(&self) -> Result<Report, BenchError> {
        let conditions = Conditions::observe(&self.dir)?;
        let directory = scratch(&self.dir)?;
        let peer = if self.without_peers { None } else { Some(dragonboat::build()?) };
        let mut rows = Vec::new();
        for groups in &self.busy {
            // Dragonboat's logs take gigabytes.
            let place = directory.path().join(groups.to_string());
            std::fs::create_dir(&place).map_err(BenchError::io("create", &place))?;
            let peer = peer.as_deref().filter(|_| *groups <= 256);
            rows.extend(self.compare(*groups, peer, &place)?);
            std::fs::remove_dir_all(&place).map_err(BenchError::io("remove", &place))?;
        }
        if self.idle > 0 {
            rows.extend(idle::measure(self.idle, &directory.path().join("idle"))?);
        }
        let (machine, mut conditions) = conditions.json(&Peers::default());
        conditions["clients"] = json!(self.clients);
        conditions["quick"] = json!(self.quick);
        Ok(Report { rows, machine, conditions, time_line: None })
    }

    fn compare(
        &self,
        groups: u64,
        peer: Option<&Path>,
        directory: &Path,
    ) -> Result<Vec<Row>, BenchError> {
        log_progress(&format!("{groups} busy groups"));
        let (pairs, length) = if self.quick { (4, 500) } else { (10, 2000) };
        let length = Duration::from_millis(length);
        let mut probe = Probe::new(directory)?;
        let mut ours = busy::open(groups, &directory.join("ours"))?;
        let load = |bytes: usize| {
            let command = Bytes::from(vec![0x5a; bytes]);
            ClientLoad { clients: self.clients, length, command, batch: 1 }
        };
        let mut rows = Vec::new();
        if groups > 1 {
            let mut one = busy::open(1, &directory.join("one"))?;
            for bytes in &self.bytes {
                let load = load(*bytes);
                ours.run(&load)?;
                one.run(&load)?;
                let mut paired = PairedRun::default();
                while !paired.is_decided(pairs) {
                    paired.round(&mut probe, &mut || ours.run(&load), &mut || one.run(&load))?;
                }
                let target = Target::AtLeast(if groups <= 256 { 0.33 } else { 0.1 });
                let name = format!("{groups} groups, {bytes} bytes, rate by one group");
                rows.push(Row::compare(name, "1/s", &paired, "one group", Slice::rate, target));
            }
        }
        // Dragonboat starts only now, because its idle groups would disturb the pairs above.
        let place = directory.join("dragonboat");
        let mut peer = peer.map(|program| dragonboat::open(program, groups, &place)).transpose()?;
        for bytes in &self.bytes {
            let load = load(*bytes);
            let name = |what: &str| format!("{groups} groups, {bytes} bytes, {what}");
            ours.run(&load)?;
            let Some(peer) = &mut peer else {
                let slice = crate::paired_run::with_cpu(&mut || ours.run(&load))?;
                let row = |what, unit, figure| Row::alone(name(what), unit, figure, Target::None);
                rows.push(row("rate", "1/s", slice.rate()));
                rows.push(row("processors per command", "us", slice.cpu_us()));
                rows.push(row("p99", "us", slice.p99_us()));
                continue;
            };
            peer.run(&load)?;
            let mut paired = PairedRun { servers: vec![peer.pid()], ..PairedRun::default() };
            while !paired.is_decided(pairs) {
                paired.round(&mut probe, &mut || ours.run(&load), &mut || peer.run(&load))?;
            }
            let mut row = |what, unit, figure, target| {
                rows.push(Row::compare(name(what), unit, &paired, "dragonboat", figure, target));
            };
            row("rate", "1/s", Slice::rate, Target::AtLeast(2.0));
            row("processors per command", "us", Slice::cpu_us, Target::AtMost(0.5));
            row("p99", "us", Slice::p99_us, Target::None);
        }
        Ok(rows)
    }
}
