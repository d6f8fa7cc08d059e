//! `raft-bench server` and `everyday`: three processes of `raftd` beside three of etcd, under the
//! same clients.
//!
//! * Both have their defaults, so whatever is acknowledged was synced. Both run all the time and
//!   are idle while the other is measured.
//! * Clients have a connection each, up to 100, or share nine: three to each member. They are
//!   spread over the members, like clients that do not know the leader.
//! * The *ceiling* is a gRPC server, built on hyper and tonic, that responds immediately. It shows
//!   what gRPC alone costs.
//!
//! `docs/internals/benchmarks.md` explains the rows.

mod stage;
mod system;

use std::time::Duration;

use clap::Args;
use serde_json::json;

use self::stage::{CPU, P50, P99, SHARED, Stage, WRITTEN, WRITTEN_NEW, at_most, connections};
use crate::conditions::Conditions;
use crate::error::BenchError;
use crate::generator::{KEYS, Request};
use crate::implementation::Peers;
use crate::members::Setup;
use crate::payloads::PAYLOAD_BYTES;
use crate::report::Report;
use crate::statistics::median;

/// Compares three members of this system with three of etcd, under the same clients.
///
/// Builds `raftd` and etcd if need be. Takes about half an hour.
#[derive(Debug, Args)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag of its own")]
pub(crate) struct Server {
    /// Prints JSON to standard output instead of a table, of the same form as that of `wal`.
    #[arg(long)]
    pub(crate) json: bool,
    /// Takes a rough measurement: fewer pairs, shorter slices.
    #[arg(long)]
    quick: bool,
    /// Numbers of clients.
    #[arg(long, value_delimiter = ',', default_values_t = [1, 64, 256, 1000])]
    clients: Vec<usize>,
    /// Measures only these kinds of calls.
    #[arg(long, value_delimiter = ',')]
    only: Vec<Request>,
    /// Skips the rows in which many clients share nine connections.
    #[arg(long)]
    without_shared: bool,
    /// Calls per second of the open loop, instead of half of what the slower one can answer.
    #[arg(long)]
    rate: Option<u32>,
    /// Compares puts with continuous backups and without, instead of comparing with etcd.
    #[arg(long)]
    backups: bool,
    /// Where those backups go, instead of a directory beside the logs. They are left there.
    #[arg(long, requires = "backups")]
    backup_url: Option<String>,
    #[command(flatten)]
    setup: Setup,
}

/// How much is measured.
struct Scale {
    pairs: usize,
    slice: Duration,
    /// Puts after which memory is compared.
    puts: u32,
}

impl Server {
    pub(crate) fn run(&self) -> Result<Report, BenchError> {
        let conditions = Conditions::observe(&self.setup.dir)?;
        if self.backups {
            let url = self.backup_url.as_deref();
            let rows = stage::backups(&self.setup, &self.scale(), &self.clients, url)?;
            let (machine, conditions) = conditions.json(&Peers::default());
            return Ok(Report { rows, machine, conditions, time_line: None });
        }
        let mut stage = Stage::open(&self.setup, self.scale())?;
        stage.start_ceiling(&self.setup)?;
        stage.fill()?;
        stage.compare_memory(&format!("memory after {} puts", stage.scale.puts));
        let requests = [Request::Put, Request::Get, Request::Stale];
        // `--quick` has five minutes, so it skips stale reads, which have no target for the rate.
        let is_selected = |request: &Request| match &self.only[..] {
            [] => !self.quick || *request != Request::Stale,
            only => only.contains(request),
        };
        for request in requests.into_iter().filter(is_selected) {
            let mut slower = 0.0;
            for clients in &self.clients {
                slower = stage.closed(request, *clients, connections(*clients))?;
            }
            let figures = [P50, at_most(P99, 0.25), at_most(CPU, 0.4)];
            stage.open_loop(request, self.rate.unwrap_or_else(|| half(slower)), &figures)?;
            if self.without_shared {
                continue;
            }
            // With at most `SHARED` clients, each already had its own connection above.
            for clients in self.clients.iter().filter(|clients| **clients > SHARED) {
                stage.closed(request, *clients, SHARED)?;
            }
        }
        stage.compare_memory("memory at the end");
        Ok(report(stage, &conditions, self.quick))
    }

    const fn scale(&self) -> Scale {
        if self.quick {
            return Scale { pairs: 4, slice: Duration::from_millis(300), puts: 50_000 };
        }
        Scale { pairs: 8, slice: Duration::from_secs(2), puts: 200_000 }
    }
}

/// Compares three members with three of etcd at the load that most clusters have.
///
/// Puts are due at a steady rate. Builds `raftd` and etcd if need be. Takes 10 to 15 minutes.
#[derive(Debug, Args)]
pub(crate) struct Everyday {
    /// Prints JSON to standard output instead of a table, of the same form as that of `wal`.
    #[arg(long)]
    pub(crate) json: bool,
    /// Takes a rough measurement: fewer pairs, shorter slices, and only with a new log.
    #[arg(long)]
    quick: bool,
    /// Puts per second.
    #[arg(long, value_delimiter = ',', default_values_t = [50, 500, 2000])]
    #[arg(value_parser = clap::value_parser!(u32).range(1..))]
    rates: Vec<u32>,
    #[command(flatten)]
    setup: Setup,
}

impl Everyday {
    pub(crate) fn run(&self) -> Result<Report, BenchError> {
        let conditions = Conditions::observe(&self.setup.dir)?;
        let (pairs, seconds) = if self.quick { (4, 1) } else { (8, 4) };
        let scale = Scale { pairs, slice: Duration::from_secs(seconds), puts: KEYS };
        let mut stage = Stage::open(&self.setup, scale)?;
        stage.fill()?;
        for rate in &self.rates {
            stage.open_loop(Request::Put, *rate, &[at_most(CPU, 0.3), P50, P99, WRITTEN_NEW])?;
        }
        if self.quick {
            return Ok(report(stage, &conditions, self.quick));
        }
        stage.age()?;
        for rate in self.rates.iter().filter(|rate| **rate >= 500) {
            let written = at_most(WRITTEN, if *rate < 2000 { 1.2 } else { 1.5 });
            stage.open_loop(Request::Put, *rate, &[written])?;
        }
        Ok(report(stage, &conditions, self.quick))
    }
}

fn report(stage: Stage, conditions: &Conditions, quick: bool) -> Report {
    let (machine, mut conditions) = conditions.json(&Peers::default());
    conditions["versions"]["etcd"] = json!(stage.peer_version);
    conditions["servers"] = json!("all run all the time, idle while others are measured");
    conditions["value_bytes"] = json!(PAYLOAD_BYTES);
    conditions["keys"] = json!(KEYS);
    conditions["pairs_wanted"] = json!(stage.scale.pairs);
    conditions["slice_ms"] = json!(stage.scale.slice.as_millis());
    conditions["quick"] = json!(quick);
    conditions["probe_p50_us"] = json!(median(stage.runner.probe.samples_us.iter().copied()));
    Report { rows: stage.rows, machine, conditions, time_line: None }
}

/// Returns half of `rate`, and at least one call a second.
#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a rate of calls")]
fn half(rate: f64) -> u32 {
    (rate / 2.0).max(1.0) as u32
}
