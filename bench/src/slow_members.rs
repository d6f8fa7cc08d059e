//! `raft-bench slow-members`: what clients notice when members are slow or far apart.
//!
//! The measurement is the Go program in `bench/slow-members`. It's written in Go because it uses
//! etcd's own client, whose retries and choice of endpoints decide how many calls a sick member
//! affects. This module builds the two servers and that program, and passes the flags on.

use std::path::PathBuf;
use std::process::Command;

use clap::Args;

use crate::error::BenchError;
use crate::members::Setup;
use crate::process::target_directory;
use crate::progress::log_progress;

/// The sources of the Go program.
const SOURCES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/slow-members");

/// Compares raftd with etcd when members are slow or far apart, and prints tables in Markdown.
///
/// Needs Linux 5.19, root, ip, and Go. All scenarios together take about 12 minutes.
#[derive(Debug, Args)]
// Syncs are simulated, so a real disk would only add noise.
#[command(mut_arg("dir", |dir| dir.default_value("/dev/shm")))]
pub(crate) struct SlowMembers {
    /// The scenarios to measure, or groups of them: healthy, transfers, faults. The default is all.
    scenarios: Vec<String>,
    /// Lists the scenarios instead of measuring them.
    #[arg(long)]
    list: bool,
    /// The size of the cluster.
    #[arg(long, default_value = "3", value_parser = ["3", "5"])]
    members: String,
    /// Keeps the members' logs in this directory.
    #[arg(long)]
    logs: Option<PathBuf>,
    /// Runs without real-time priority, which lets other programs disturb the figures.
    #[arg(long)]
    normal_priority: bool,
    #[command(flatten)]
    setup: Setup,
}

impl SlowMembers {
    /// Runs the Go program, which prints its own results.
    pub(crate) fn run(&self) -> Result<(), BenchError> {
        let mut harness = Command::new(build_harness()?);
        if self.list {
            return succeed("slow-members", harness.arg("-list"));
        }
        harness.arg("-raftd").arg(self.setup.raftd()?);
        harness.args(self.setup.flag.iter().map(|flag| format!("-flag={flag}")));
        if let Some(peer) = self.setup.peer()? {
            harness.arg("-peer").arg(peer.program).args(["-peer-name", peer.name]);
        }
        if let Some(logs) = &self.logs {
            harness.arg("-logs").arg(logs);
        }
        harness.arg("-dir").arg(&self.setup.dir).args(["-members", &self.members]);
        harness.arg(format!("-real-time={}", !self.normal_priority));
        succeed("slow-members", harness.args(&self.scenarios))
    }
}

/// Builds the Go program unless it's up to date, and returns its path.
fn build_harness() -> Result<PathBuf, BenchError> {
    log_progress("building the Go program in bench/slow-members");
    let program = target_directory()?.join("slow-members");
    let mut go = Command::new("go");
    go.args(["build", "-buildvcs=false", "-o"]).arg(&program);
    succeed("go build", go.current_dir(SOURCES).env("CGO_ENABLED", "0"))?;
    Ok(program)
}

fn succeed(name: &'static str, command: &mut Command) -> Result<(), BenchError> {
    match command.status() {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(BenchError::Peer { name, error: status.to_string().into() }),
        Err(error) => Err(BenchError::Peer { name, error: error.into() }),
    }
}
