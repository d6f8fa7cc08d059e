//! Checks the TLA+ model in `testing/model`, and that the code behaves as the model does.
//!
//! The checker is young, so each of its verdicts has a counterpart that must come out the other
//! way: variants of the model with a mistake must fail, and traces of known bugs must be rejected.

use std::error::Error;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::sync::Mutex;

use serde_json::Value;

use crate::mutants::SourceCopy;
use crate::{cargo, succeed};

type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

/// The version of the crate `tla-checker`.
const CHECKER: &str = "0.24.11";

/// Each mistake, the scope in which it shows, and the definition of `Raft.tla` that it replaces.
const MISTAKES: [(&str, &str, &str); 16] = [
    ("a node votes twice in a term", "elections", "HasNotVoted <- Always1"),
    ("a vote goes to any log", "elections", "IsUpToDate <- Always2"),
    ("a quorum is one node short", "elections", "IsMajority <- IsOneShort"),
    ("the longer log wins", "three-terms", "IsUpToDate <- IsLonger"),
    ("a vote leaves before its sync", "slow-vote", "SentVotes <- UnsyncedVotes"),
    ("an acknowledgement leaves before its sync", "slow-log", "SentAcks <- UnsyncedAcks"),
    ("a joint membership asks the new voters only", "membership", "BothAgree <- NewVotersAgree"),
    ("voters change without a joint membership", "membership", "IsJointStep <- Always2"),
    ("a learner votes for any log", "membership", "ReachesCommit <- Always2"),
    ("a promoted learner votes as a learner", "promotion", "IsLearner <- WasLearner"),
    ("every disk of a node counts", "wipe", "Counts <- Always3"),
    ("a new disk takes over the vote of the old one", "wipe", "KeepsDisks <- Always2"),
    ("an empty member founds without asking", "two-wipes", "HasAsked <- Always1"),
    ("a founder records a disk that is newer than its votes", "founding", "WasPresent <- Always2"),
    ("a replica votes below its floor", "return", "ReachesFloor <- Always2"),
    ("a deleted replica gets any floor", "return", "IsCoveringFloor <- Always3"),
];

/// Known bugs of the core, some trace of which the model must reject.
const MUTANTS: [&str; 7] = ["E3", "E4b", "R1", "R9", "R12", "D23a", "M1"];

/// The seeds whose traces are validated, and the events of each.
const SEEDS: [&str; 4] = ["--seeds", "40", "--events", "2000"];

/// Fewer traces than this mean that the recorder has stopped working.
const TRACES_MIN: usize = 100;

const TRACE_CONFIG: &str = "INIT TraceInit\nNEXT TraceNext\nCONSTANTS\nNode <- RunNode\n\
                            Initial <- RunInitial\nFounding <- RunFounding\nSteps <- RunSteps\n";

struct Checker {
    program: PathBuf,
    /// The folder of the modules.
    model: PathBuf,
    /// The folder for configurations and traces.
    work: PathBuf,
}

/// Runs all checks, or those of one kind: `scopes`, `mistakes` or `traces`. Further words after
/// `traces` select other seeds, as for `raft-sim traces`.
pub(crate) fn run(root: &Path, arguments: &[&str]) -> Result<ExitCode> {
    let checker = Checker::install(root)?;
    let passed = match arguments {
        [] => checker.scopes()? & checker.mistakes()? & checker.traces(root, &SEEDS)?,
        ["scopes"] => checker.scopes()?,
        ["mistakes"] => checker.mistakes()?,
        ["traces"] => checker.traces(root, &SEEDS)?,
        ["traces", seeds @ ..] => checker.traces(root, seeds)?,
        _ => return Err(format!("{arguments:?}: expected scopes, mistakes or traces").into()),
    };
    Ok(if passed { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

impl Checker {
    /// Builds the checker once. Its own profile takes minutes longer, mostly for its user
    /// interface.
    fn install(root: &Path) -> Result<Self> {
        let (tools, work) = (root.join(format!("target/tla-{CHECKER}")), root.join("target/model"));
        let program = tools.join("bin/tla");
        if !program.exists() {
            let mut install = cargo();
            install.args(["install", "--quiet", "--locked", "--bin", "tla", "tla-checker"]);
            for setting in
                ["lto='off'", "codegen-units=16", "opt-level=0", "package.tla-checker.opt-level=2"]
            {
                install.arg("--config").arg(format!("profile.release.{setting}"));
            }
            let installed = succeed(install.args(["--version", CHECKER, "--root"]).arg(&tools));
            installed.map_err(|error| error.to_string())?;
        }
        fs::create_dir_all(&work)?;
        Ok(Self { program, model: root.join("testing/model"), work })
    }

    /// Returns the result of the checker, whose `status` is `ok` if it has visited every state.
    fn check(&self, module: &Path, config: &Path) -> Result<Value> {
        let mut checker = Command::new(&self.program);
        checker.arg(module).arg("--config").arg(config).args(["--json", "--allow-deadlock"]);
        let output =
            checker.args(["--max-depth", "100000", "--max-states", "10000000"]).output()?;
        let [printed, errors] =
            [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
        let result = printed.lines().rev().find_map(|line| serde_json::from_str(line).ok());
        result.ok_or_else(|| format!("{}: {printed}{errors}", module.display()).into())
    }

    fn scopes(&self) -> Result<bool> {
        let results = in_parallel(files(&self.model.join("scopes"))?, |config| {
            let result = self.check(&self.model.join("Scope.tla"), &config)?;
            println!("scope {}: {}", name(&config), summary(&result));
            Ok(result["status"] == "ok")
        });
        Ok(results?.into_iter().all(|passed| passed))
    }

    fn mistakes(&self) -> Result<bool> {
        let results = in_parallel(MISTAKES.into(), |(mistake, scope, replacement)| {
            let right = fs::read_to_string(self.model.join(format!("scopes/{scope}.cfg")))?;
            let config = self.work.join(format!("{}.cfg", mistake.replace(' ', "-")));
            fs::write(&config, format!("{right}CONSTANT {replacement}\n"))?;
            let result = self.check(&self.model.join("Scope.tla"), &config)?;
            let is_found = result["status"] == "invariant_violation";
            let verdict = if is_found { "fails, as it must" } else { "NOT FOUND" };
            println!("mistake \"{mistake}\": {verdict}: {}", summary(&result));
            Ok(is_found)
        });
        Ok(results?.into_iter().all(|is_found| is_found))
    }

    /// Validates the traces of all golden scripts and of seeds, and then those of known bugs.
    fn traces(&self, root: &Path, seeds: &[&str]) -> Result<bool> {
        let copy = SourceCopy::new(root).and_then(|copy| copy.refresh().map(|()| copy));
        let copy = copy.map_err(|error| error.to_string())?;
        let folders = files(&root.join("crates/raft-sim/scripts"))?;
        let scripts =
            folders.iter().map(|folder| files(folder)).collect::<Result<Vec<_>>>()?.concat();
        let record = |folder: &str, words: &[&str]| {
            let folder = self.work.join(folder);
            _ = fs::remove_dir_all(&folder);
            let mut simulator = copy.simulator(&["traces"]);
            let recorded = succeed(simulator.arg(&folder).args(&scripts).args(words));
            recorded.map_err(|error| error.to_string())?;
            files(&folder)
        };
        let results = in_parallel(record("traces", seeds)?, |folder| self.validate(&folder))?;
        let (all, steps) = (results.len(), results.iter().flatten().sum::<usize>());
        let rejected: Vec<String> =
            results.into_iter().filter_map(std::result::Result::err).collect();
        for step in &rejected {
            println!("REJECTED {step}");
        }
        println!("traces: {} of {all} validate, with {steps} steps", all - rejected.len());
        let found = in_parallel(MUTANTS.into(), |id| {
            for folder in record(id, &["--mutant", id])? {
                // A trace that the bug has not changed is known to validate.
                let read = |folder: &Path| fs::read(folder.join("Run.tla")).ok();
                if read(&folder) != read(&self.work.join("traces").join(name(&folder)))
                    && let Err(step) = self.validate(&folder)?
                {
                    println!("mutant {id}: rejected, as it must be: {step}");
                    return Ok(true);
                }
            }
            println!("mutant {id}: NO TRACE IS REJECTED");
            Ok(false)
        });
        Ok(found?.into_iter().all(|it| it) && rejected.is_empty() && all >= TRACES_MIN)
    }

    /// Returns the number of steps of a trace, or the first step that the model does not allow.
    fn validate(&self, folder: &Path) -> Result<std::result::Result<usize, String>> {
        for module in ["Raft.tla", "Trace.tla"] {
            fs::copy(self.model.join(module), folder.join(module))?;
        }
        let (module, config) = (folder.join("Run.tla"), folder.join("Run.cfg"));
        fs::write(&config, TRACE_CONFIG)?;
        let (result, text) = (self.check(&module, &config)?, fs::read_to_string(&module)?);
        let depth = result["stats"]["max_depth"].as_u64().filter(|_| result["status"] == "ok");
        let depth = depth.ok_or_else(|| format!("{}: {result}", module.display()))?;
        // The first state has depth 1.
        let done = usize::try_from(depth)? - 1;
        let next = text.lines().filter(|line| line.starts_with("  [")).nth(done);
        Ok(next.map_or(Ok(done), |step| Err(format!("{}, step {}:{step}", name(folder), done + 1))))
    }
}

fn summary(result: &Value) -> String {
    let (stats, verdict) =
        (&result["stats"], result.get("invariant_name").unwrap_or_else(|| &result["status"]));
    let verdict = verdict.as_str().unwrap_or_default();
    format!("{verdict}, {} states, {} s", stats["states_explored"], stats["elapsed_secs"])
}

fn name(path: &Path) -> String {
    path.file_stem().unwrap_or_default().to_string_lossy().into_owned()
}

/// What a folder has, in order.
fn files(folder: &Path) -> Result<Vec<PathBuf>> {
    let entries = fs::read_dir(folder).map_err(|error| format!("{}: {error}", folder.display()))?;
    let mut paths = entries.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
    paths.sort();
    Ok(paths)
}

/// Does the jobs on all CPUs, because the checker uses one. The results are in any order.
fn in_parallel<J: Send, T: Send>(
    jobs: Vec<J>,
    work: impl Fn(J) -> Result<T> + Sync,
) -> Result<Vec<T>> {
    let (jobs, results) = (Mutex::new(jobs.into_iter()), Mutex::new(Vec::new()));
    let next = || jobs.lock().expect("no job runs under this lock").next();
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| {
                while let Some(result) = next().map(&work) {
                    results.lock().expect("no job runs under this lock").push(result);
                }
            });
        }
    });
    results.into_inner().expect("no job runs under this lock").into_iter().collect()
}
