//! The steps of CI, each with its time. `.ci/run` prepares a machine and then calls this module.
//!
//! All steps run even when one fails, so that a developer sees all failures at once.

use std::io;
use std::path::Path;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use crate::cargo;

/// Whether the tests and the model are among the steps.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tests {
    /// Run them last.
    Run,
    /// `.ci/run` runs them itself, side by side, and the summary of the tests ends the log.
    LeaveToCaller,
}

struct Step {
    name: &'static str,
    arguments: &'static [&'static str],
    environment: Option<(&'static str, &'static str)>,
    /// A cargo command that fails if the tool is missing; the step is then reported as not run.
    needs: Option<&'static [&'static str]>,
}

const fn step(name: &'static str, arguments: &'static [&'static str]) -> Step {
    Step { name, arguments, environment: None, needs: None }
}

/// The checks, with the fastest first.
const CHECKS: &[Step] = &[
    step("fmt", &["fmt", "--all", "--check"]),
    step("tidy", &["run", "--quiet", "--locked", "--package", "xtask", "--", "tidy"]),
    step("clippy", &["clippy", "--locked", "--workspace", "--all-targets", "--", "-D", "warnings"]),
    Step {
        name: "doc",
        arguments: &["doc", "--locked", "--workspace", "--no-deps"],
        environment: Some(("RUSTDOCFLAGS", "-D warnings")),
        needs: None,
    },
    step("seeds", &["run", "--quiet", "--locked", "--package", "xtask", "--", "seeds"]),
    step(
        "torture",
        &["run", "--quiet", "--locked", "--package", "xtask", "--", "torture", "--brief"],
    ),
    Step {
        name: "deny",
        arguments: &["deny", "--workspace", "check"],
        environment: None,
        needs: Some(&["deny", "--version"]),
    },
];

const LAST: &[Step] = &[
    step("model", &["run", "--quiet", "--locked", "--package", "xtask", "--", "model"]),
    step("test", &["test", "--workspace"]),
];

enum Outcome {
    Passed,
    Failed,
    NotRun,
}

/// Runs the steps in the repository at `root` and prints a summary.
pub(crate) fn run(root: &Path, tests: Tests) -> ExitCode {
    let mut results = Vec::new();
    for step in CHECKS.iter().chain(if tests == Tests::Run { LAST } else { &[] }) {
        println!("== {}: cargo {}", step.name, step.arguments.join(" "));
        let started = now();
        let outcome = step.run(root).unwrap_or_else(|error| {
            eprintln!("{}: cannot start cargo: {error}", step.name);
            Outcome::Failed
        });
        results.push((step.name, outcome, now().duration_since(started)));
    }
    summarize(&results)
}

impl Step {
    fn run(&self, root: &Path) -> io::Result<Outcome> {
        if let Some(question) = self.needs
            && !cargo().current_dir(root).args(question).output()?.status.success()
        {
            return Ok(Outcome::NotRun);
        }
        let mut command = cargo();
        command.current_dir(root).args(self.arguments).envs(self.environment);
        Ok(if command.status()?.success() { Outcome::Passed } else { Outcome::Failed })
    }
}

fn summarize(results: &[(&str, Outcome, Duration)]) -> ExitCode {
    println!("== summary");
    let mut code = ExitCode::SUCCESS;
    for (name, outcome, took) in results {
        let outcome = match outcome {
            Outcome::Passed => "passed",
            Outcome::NotRun => "not run: cargo does not know this command here",
            Outcome::Failed => {
                code = ExitCode::FAILURE;
                "FAILED"
            }
        };
        println!("{name:<8} {:>7.1} s  {outcome}", took.as_secs_f64());
    }
    code
}

#[expect(clippy::disallowed_methods, reason = "the one clock of this tool: it times its steps")]
fn now() -> Instant {
    Instant::now()
}
