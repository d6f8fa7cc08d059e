//! Runs the simulator on seeds and on the small scopes of the exhaustive search, and checks that it
//! still finds known bugs. Each seed runs twice, and both runs must be the same.
//!
//! CI uses only fixed seeds, so a commit can't fail because of an old bug that a new seed happens
//! to reach. Fresh seeds look for such bugs before a release.
//!
//! A canary is a known bug that must make a run fail. If it does not, the simulator's results mean
//! nothing, and this step fails.

use std::error::Error;
use std::path::Path;
use std::process::{Command, ExitCode};

use serde_json::Value;

use crate::mutants::{FAST, SourceCopy};

/// Seeds of the fixed set, from zero on: what a slow machine does in a minute and a half.
const FIXED: &str = "500";

/// Seeds of the fresh set.
const FRESH: &str = "2000";

/// Seeds of five nodes over three regions.
const REGIONAL: &str = "100";

/// The known bug that must not pass.
const CANARY: &str = "R9";

/// Known bugs that the exhaustive search has to find.
const EXPLORED: &str = "E4b,E7,R1,R9,C2,C7b,I1a,I2a,I2c,I3b";

/// Runs the named part, or `bugs` and `fixed`. All steps run even after a failure. They share one
/// build, that with the known bugs, which are off unless a step turns one on.
pub(crate) fn run(root: &Path, arguments: &[&str]) -> Result<ExitCode, Box<dyn Error>> {
    let parts = match arguments {
        [] => &["bugs", "fixed"],
        ["bugs" | "fixed" | "fresh"] => arguments,
        _ => return Err(format!("{arguments:?}: expected bugs, fixed, or fresh").into()),
    };
    let copy = SourceCopy::new(root)?;
    copy.refresh()?;
    let mut failed = Vec::new();
    let mut step = |name: &str, passed: bool| {
        println!("== {name}: {}", if passed { "passed" } else { "FAILED" });
        if !passed {
            failed.push(name.to_owned());
        }
    };
    // This search has a time limit, so unlike the other parts it must not run at a low priority.
    if parts.contains(&"bugs") {
        step("canary, which has to fail", canary(&copy));
        let bugs = ["mutants", "--json", "--control", "50", "--seconds", "180", "--only", FAST];
        step("known bugs", simulate(&copy, &bugs));
    }
    if parts.contains(&"fixed") {
        step("fixed seeds", simulate(&copy, &["run", "--seeds", FIXED, "--json"]));
        step("regions", simulate(&copy, &["run", "--regions", "--seeds", REGIONAL, "--json"]));
        step("every schedule of the small scopes", simulate(&copy, &["explore"]));
        step("known bugs in the search", simulate(&copy, &["explore", "--mutants", EXPLORED]));
    }
    if parts.contains(&"fresh") {
        let start = fresh(root).ok_or("there is no commit to derive fresh seeds from")?.to_string();
        let words = ["run", "--seeds", FRESH, "--start", &start, "--json"];
        step(&format!("{FRESH} fresh seeds from {start}"), simulate(&copy, &words));
    }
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
