//! `raft-bench kubernetes`: three members with mutual TLS under the traffic of three API servers,
//! and then three of etcd.
//!
//! The two run one after the other and for long spans, because snapshots and compactions are a
//! large part of the cost.

mod traffic;

use std::path::Path;
use std::time::Duration;

use clap::Args;
use serde_json::json;
use tokio::runtime::Builder;

use self::traffic::Traffic;
use crate::conditions::Conditions;
use crate::error::BenchError;
use crate::implementation::Peers;
use crate::members::{Members, Setup};
use crate::progress::log_progress;
use crate::report::{Figure, Report, Target};
use crate::statistics::ratio;

/// Compares three members with three of etcd under the traffic of Kubernetes.
///
/// Builds `raftd` and etcd if need be. Takes about five minutes.
#[derive(Debug, Args)]
pub(crate) struct Kubernetes {
    /// Prints JSON to standard output instead of a table, of the same form as that of `wal`.
    #[arg(long)]
    pub(crate) json: bool,
    /// Pods of 16,000 bytes.
    #[arg(long, default_value_t = 30_000, value_parser = clap::value_parser!(u32).range(100..))]
    pods: u32,
    /// Updates per second; 0 is as many as possible.
    #[arg(long, value_delimiter = ',', default_values_t = [300, 0])]
    rates: Vec<u32>,
    /// Seconds for each rate.
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u16).range(1..))]
    seconds: u16,
    /// Leaves out the second run, whose values cannot be compressed.
    #[arg(long)]
    only_text: bool,
    #[command(flatten)]
    setup: Setup,
}

impl Kubernetes {
    pub(crate) fn run(&self) -> Result<Report, BenchError> {
        let conditions = Conditions::observe(&self.setup.dir)?;
        let runtime = Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(BenchError::server("start a runtime"))?;
        let mut rows = Vec::new();
        for is_random in [false, true].into_iter().filter(|it| !(*it && self.only_text)) {
            let measure = |name, program: &Path| self.measure(name, program.to_owned(), is_random);
            rows.extend(self.setup.in_turn(|name, it| runtime.block_on(measure(name, it)))?);
        }
        let (machine, mut conditions) = conditions.json(&Peers::default());
        conditions["pods"] = json!(self.pods);
        conditions["seconds"] = json!(self.seconds);
        Ok(Report { rows, machine, conditions, time_line: None })
    }

    async fn measure(
        &self,
        name: &'static str,
        program: impl AsRef<Path>,
        is_random: bool,
    ) -> Result<Vec<Figure>, BenchError> {
        let members = Members::start_with_tls(name, program.as_ref(), &self.setup.dir).await?;
        let values = if is_random { "random values" } else { "text" };
        log_progress(&format!("{name}: creating {} pods of {values}", self.pods));
        let traffic = Traffic::start(&members, self.pods, is_random).await;
        let mut traffic = traffic.map_err(BenchError::server("take all objects"))?;
        let (span, mut figures) = (Duration::from_secs(self.seconds.into()), Vec::new());
        for rate in &self.rates {
            let load = if *rate == 0 { "full rate".into() } else { format!("{rate} a second") };
            log_progress(&format!("{name}: {load}"));
            let (written, cpu) = (members.written_bytes()?, members.cpu());
            let times = traffic.run(*rate, span).await.map_err(BenchError::server("serve"))?;
            let cpu_us = u64::try_from(members.cpu().saturating_sub(cpu).as_micros());
            let written = members.written_bytes()? - written;
            let (cpu_max, written_max) = match rate {
                0 => (Target::AtMost(0.25), Target::None),
                300 => (Target::AtMost(0.5), Target::AtMost(1.0)),
                _ => (Target::None, Target::None),
            };
            let each = |total: u64| ratio(total, times.count());
            let found = [
                ("rate", "1/s", ratio(times.count(), self.seconds.into()), Target::None),
                ("p99", "us", times.per_mille_us(990), Target::None),
                ("processors per update", "us", each(cpu_us.unwrap_or(u64::MAX)), cpu_max),
                ("to the device per update", "byte", each(written), written_max),
            ];
            figures.extend(found.map(|(what, unit, value, target)| {
                (format!("{values}, {load}, {what}").into(), unit, value, target)
            }));
        }
        Ok(figures)
    }
}
