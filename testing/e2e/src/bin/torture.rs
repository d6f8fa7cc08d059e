//! Runs real processes under faults, seed after seed, and lets etcd's model judge each history.
//!
//! Started by `cargo xtask torture`, which builds the programs. A run that fails leaves a folder
//! with its history, the logs, and pages that show it.

#![expect(clippy::print_stdout, reason = "a program that reports")]

use std::collections::BTreeMap;
use std::error::Error;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use clap::{Parser, ValueEnum};
use raft_tests::VolatileDisk;
use raft_tests::torture::{self, Plan, Record, Workload};
use tokio::process::Command;
use tokio::task::JoinSet;

type Failure = Box<dyn Error + Send + Sync>;

/// Runs real processes under faults, and lets etcd's model judge what their clients saw.
#[derive(Debug, Parser)]
#[command(name = "cargo xtask torture")]
struct Cli {
    /// Number of seeds.
    #[arg(long, default_value_t = 8)]
    seeds: u64,
    /// The first seed.
    #[arg(long, default_value_t = 0)]
    start: u64,
    /// How long each run has faults, in seconds.
    #[arg(long, default_value_t = 60)]
    seconds: u64,
    /// Number of runs at the same time.
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u64).range(1..=16))]
    jobs: u64,
    /// The workloads, which the seeds take in turn.
    #[arg(long, value_delimiter = ',', default_value = "server,library,server,two-versions")]
    workloads: Vec<Kind>,
    /// Switches on this known bug of the server or the runtime, P1 to P5.
    #[arg(long, value_name = "ID")]
    mutant: Option<String>,
    /// Goes on after a run has failed.
    #[arg(long)]
    keep_going: bool,
    /// Runs without the faults that this machine cannot make, instead of failing.
    #[arg(long)]
    allow_skips: bool,
    /// The folder with the programs: raftd, raftd-released, raftd-flawed, torture-host and judge.
    #[arg(long, hide = true)]
    programs: PathBuf,
    /// The folder that gets the evidence of failed runs.
    #[arg(long, hide = true)]
    out: PathBuf,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Kind {
    /// A cluster of raftd.
    Server,
    /// Hosts of many groups.
    Library,
    /// Hosts of a thousand groups, which are rebalanced, readmitted and drained.
    Operations,
    /// Members that change between this version and the last release.
    TwoVersions,
    /// Version 0.1.1 alone, which has known bugs.
    Released,
}

/// The counts of all runs.
#[derive(Default)]
struct Totals {
    runs: u64,
    failures: u64,
    faults: BTreeMap<&'static str, usize>,
    operations: usize,
    events: usize,
    intrusions: u64,
}

#[tokio::main]
async fn main() -> Result<ExitCode, Failure> {
    let (cli, mut totals, mut runs) = (Arc::new(Cli::parse()), Totals::default(), JoinSet::new());
    if faketime().is_none() {
        println!("SKIPPED: clocks do not jump without libfaketime (Debian: libfaketime)");
    }
    if (VolatileDisk::mount().is_none() || faketime().is_none()) && !cli.allow_skips {
        println!("this machine cannot make all faults; --allow-skips runs the others");
        return Ok(ExitCode::FAILURE);
    }
    let mut seeds = (0..cli.seeds).map(|number| cli.start.wrapping_add(number));
    loop {
        while (runs.len() as u64) < cli.jobs
            && (totals.failures == 0 || cli.keep_going)
            && let Some(seed) = seeds.next()
        {
            runs.spawn(run(Arc::clone(&cli), seed));
        }
        let Some(record) = runs.join_next().await else { break };
        totals.add(&record??);
    }
    let Totals { runs, failures, faults, operations, events, intrusions } = totals;
    let kinds: Vec<String> =
        faults.iter().map(|(kind, count)| format!("{kind}: {count}")).collect();
    println!("{} faults; {}", faults.values().sum::<usize>(), kinds.join("; "));
    println!(
        "torture: {runs} runs with {} s of faults, {failures} failed; {operations} operations and \
         {events} watch events judged, {intrusions} calls refused for lack of rights",
        runs * cli.seconds
    );
    Ok(if failures == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Runs a seed and judges it. The record has the verdict of the judge among its violations.
async fn run(cli: Arc<Cli>, seed: u64) -> Result<Record, Failure> {
    let kind = cli.workloads[usize::try_from(seed % cli.workloads.len() as u64)?];
    let [current, released, flawed, host] =
        ["raftd", "raftd-released", "raftd-flawed", "torture-host"].map(|it| cli.programs.join(it));
    let workload = match kind {
        Kind::Server => Workload::Server(current),
        Kind::Library => Workload::Library(host),
        Kind::Operations => Workload::Operations(host),
        Kind::TwoVersions => Workload::TwoVersions { current, released },
        Kind::Released => Workload::Released(flawed),
    };
    let duration = Duration::from_secs(cli.seconds);
    let mut record = torture::run(&Plan { seed, duration, workload, faketime: faketime() }).await;
    let name = kind.to_possible_value().ok_or("every workload has a name")?.get_name().to_owned();
    let dir = cli.out.join(format!("{name}-{seed}"));
    _ = fs::remove_dir_all(&dir);
    fs::create_dir_all(&dir)?;
    record.violations.extend(judge(&cli, &record, &dir).await?);
    if record.violations.is_empty() {
        println!("{name} {seed}: passed, {} faults", record.faults.len());
        fs::remove_dir_all(dir)?;
        return Ok(record);
    }
    let mutant = cli.mutant.as_ref().map(|id| format!(" --mutant {id}")).unwrap_or_default();
    let again = format!(
        "cargo xtask torture --workloads {name} --start {seed} --seeds 1 --seconds {}{mutant}",
        cli.seconds
    );
    record.write_evidence(&again, &dir)?;
    let violations = record.violations.join("\n  ");
    fs::write(dir.join("seed.txt"), format!("{again}\n  {violations}\n"))?;
    println!("{name} {seed}: FAILED, see {}\n  {violations}", dir.display());
    Ok(record)
}

/// Writes the history to `dir`, and returns the objection of the judge, if it has one.
async fn judge(cli: &Cli, record: &Record, dir: &Path) -> Result<Option<String>, Failure> {
    let history = record.write_history(dir)?;
    if record.histories.iter().any(|history| history.persisted.is_empty()) {
        return Ok(Some("not judged: the run ended before its log was read".to_owned()));
    }
    let judged = Command::new(cli.programs.join("judge")).arg(history).output().await?;
    let verdict = String::from_utf8_lossy(&judged.stdout);
    let last = verdict.lines().last().unwrap_or("the judge has crashed: see judge.log").to_owned();
    fs::write(dir.join("judge.log"), [judged.stderr, judged.stdout].concat())?;
    Ok((!judged.status.success()).then_some(last))
}

/// The library of libfaketime for programs with threads, where distributions put it.
fn faketime() -> Option<PathBuf> {
    let multiarch = format!("/usr/lib/{}-linux-gnu", std::env::consts::ARCH);
    let folders = [&multiarch, "/usr/lib64", "/usr/lib", "/usr/local/lib"];
    let paths = folders.map(|folder| PathBuf::from(folder).join("faketime/libfaketimeMT.so.1"));
    paths.into_iter().find(|path| path.exists())
}

impl Totals {
    fn add(&mut self, record: &Record) {
        self.runs += 1;
        self.failures += u64::from(!record.violations.is_empty());
        for (kind, count) in record.fault_counts() {
            *self.faults.entry(kind).or_default() += count;
        }
        for history in &record.histories {
            self.operations += history.decided().len();
            self.events += history.watch_events();
        }
        self.intrusions += record.intrusions;
    }
}
