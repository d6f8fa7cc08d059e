//! Simulation in CI: a fixed set of seeds, a fresh one made from the commit, the small scopes of
//! the exhaustive search, known bugs, and a canary. Each seed runs twice, and both runs must be the
//! same.
//!
//! A canary is a known bug that must make a run fail. If it does not, the simulator's results mean
//! nothing, and this step fails.

use std::error::Error;
use std::path::Path;
use std::process::{Command, ExitCode, Stdio};

use serde_json::Value;

use crate::mutants::{FAST, SourceCopy};

/// Seeds of the fixed set, from zero on: what a slow machine does in a minute and a half.
const FIXED: u32 = 500;

/// Seeds of the fresh set: the larger number, if this machine can do that in the time below.
const FRESH: (u32, u32) = (200, 1000);

/// What the fresh set may take, in seconds.
const FRESH_SECONDS: f64 = 60.0;

/// Seeds of five nodes over three regions.
const REGIONAL: &str = "100";

/// The known bug that must not pass.
const CANARY: &str = "R9";

/// Known bugs that the exhaustive search has to find.
const EXPLORED: &str = "E4b,E7,R1,R9,C2,I1a,I2a,I2c,I3b";

/// Runs all steps, even after a failure, and lists the failed ones. They share one build, that with
/// the known bugs, which are off unless a step turns one on.
pub(crate) fn run(root: &Path) -> Result<ExitCode, Box<dyn Error>> {
    let copy = SourceCopy::new(root)?;
    copy.refresh()?;
    let mut failed = Vec::new();
    let mut step = |name: &str, passed: bool| {
        println!("== {name}: {}", if passed { "passed" } else { "FAILED" });
        if !passed {
            failed.push(name.to_owned());
        }
    };
    let (passed, took) = fixed(&copy);
    step("fixed seeds", passed);
    match fresh(root) {
        Some(start) => {
            let (start, count) = (start.to_string(), affordable(took).to_string());
            let words = ["run", "--seeds", &count, "--start", &start, "--json"];
            step(&format!("{count} fresh seeds from {start}"), simulate(&copy, &words));
        }
        None => step("fresh seeds: there is no commit to make them from", false),
    }
    step("regions", simulate(&copy, &["run", "--regions", "--seeds", REGIONAL, "--json"]));
    step("canary, which has to fail", canary(&copy));
    let bugs = ["mutants", "--json", "--control", "50", "--seconds", "180", "--only", FAST];
    step("known bugs", simulate(&copy, &bugs));
    step("every schedule of the small scopes", simulate(&copy, &["explore"]));
    step("known bugs in the search", simulate(&copy, &["explore", "--mutants", EXPLORED]));
    if failed.is_empty() {
        return Ok(ExitCode::SUCCESS);
    }
    eprintln!("seeds: {} failed", failed.join(", "));
    Ok(ExitCode::FAILURE)
}

fn simulate(copy: &SourceCopy, words: &[&str]) -> bool {
    match copy.simulator(words).status() {
        Ok(status) => status.success(),
        Err(error) => {
            eprintln!("cannot start cargo: {error}");
            false
        }
    }
}

/// Runs the fixed set. Returns whether it passed, and how many seconds it took.
fn fixed(copy: &SourceCopy) -> (bool, f64) {
    let words = ["run", "--seeds", &FIXED.to_string(), "--json"];
    let output = copy.simulator(&words).stderr(Stdio::inherit()).output();
    let Ok(output) = output else { return (false, f64::INFINITY) };
    let result: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    println!("{result}");
    (output.status.success(), result["wall_seconds"].as_f64().unwrap_or(f64::INFINITY))
}

/// Returns the number of fresh seeds that fit into the time, if the fixed ones took `took` seconds.
fn affordable(took: f64) -> u32 {
    let (least, most) = FRESH;
    let each = took / f64::from(FIXED);
    if each * f64::from(most) <= FRESH_SECONDS { most } else { least }
}

/// Whether seeds fail with the canary's bug because an oracle reports it, and not because nothing
/// ran.
fn canary(copy: &SourceCopy) -> bool {
    let words = ["run", "--seeds", "10", "--json", "--mutant", CANARY];
    let Ok(output) = copy.simulator(&words).output() else { return false };
    let result: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    println!("{result}");
    let failures = result["failures"].as_u64().unwrap_or(0);
    output.status.code() == Some(1) && failures > 0 && result["nondeterministic"] == 0
}

/// Derives the first fresh seed from the hash of the current commit.
fn fresh(root: &Path) -> Option<u64> {
    let output = Command::new("git").current_dir(root).args(["rev-parse", "HEAD"]).output().ok()?;
    if !output.status.success() {
        return None;
    }
    let hash = String::from_utf8(output.stdout).ok()?;
    u64::from_str_radix(hash.get(..12)?, 16).ok()
}
