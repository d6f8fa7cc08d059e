//! Known bugs that the simulator misses have to be found by the tests that the ledger names.

use std::collections::BTreeSet;
use std::fs;
use std::process::{Command, Stdio};

use super::{Result, SourceCopy};

const LEDGER: &str = "testing/mutants/found_by.txt";

/// The test that plays all golden scripts. An assertion ends it without the name of a script.
const SCRIPTS: &str = "every_script_tells_the_story_it_recorded";

/// Checks these known bugs or, without any, those for which the simulator does not search.
pub(super) fn run(copy: &SourceCopy, ids: &[&str]) -> Result<()> {
    let list;
    let ids = if ids.is_empty() {
        list = passed(&mut copy.simulator(&["mutants", "--list"]))?;
        &unseen(&list)?
    } else {
        ids
    };
    let ledger = fs::read_to_string(copy.root.join(LEDGER))?;
    let mut missed = Vec::new();
    for id in ids {
        let names = named(&ledger, id)?;
        let mut tests = copy.tests(id)?;
        tests.arg("--").args(&names);
        // A failure shows the bug only if the same tests pass without it.
        passed(tests.env_remove("RAFT_MUTANT"))?;
        let output = tests.env("RAFT_MUTANT", id).stderr(Stdio::null()).output()?;
        let printed = String::from_utf8_lossy(&output.stdout);
        let found: Vec<&str> = names
            .into_iter()
            .filter(|name| printed.contains(&format!("{name} ... FAILED")))
            .collect();
        if found.is_empty() {
            println!("{id:<5} NOT FOUND");
            missed.push(*id);
        } else {
            println!("{id:<5} found by {}", found.join(", "));
        }
    }
    if missed.is_empty() {
        return Ok(());
    }
    Err(format!("the tests that {LEDGER} names do not find {}", missed.join(", ")).into())
}

/// Runs a command that has to succeed, and returns its output.
fn passed(command: &mut Command) -> Result<String> {
    let output = command.output()?;
    let printed = String::from_utf8(output.stdout)?;
    if output.status.success() {
        return Ok(printed);
    }
    let errors = String::from_utf8_lossy(&output.stderr);
    Err(format!("{command:?}: {}\n{printed}{errors}", output.status).into())
}

/// The ids in the output of `raft-sim mutants --list` that have an indented reason below them.
fn unseen(list: &str) -> Result<Vec<&str>> {
    let marked = list.lines().zip(list.lines().skip(1)).filter(|(_, next)| next.starts_with(' '));
    let ids: Vec<&str> = marked.filter_map(|(line, _)| line.split(' ').next()).collect();
    if ids.is_empty() {
        return Err("`raft-sim mutants --list` marks no known bug as skipped".into());
    }
    Ok(ids)
}

/// The tests that the ledger names for a mutant.
fn named<'a>(ledger: &'a str, id: &str) -> Result<BTreeSet<&'a str>> {
    let names = ledger.lines().find_map(|line| line.strip_prefix(&format!("{id} ")));
    let names = names.ok_or_else(|| format!("{id}: {LEDGER} has no such line"))?.split(' ');
    Ok(names.map(|name| if name.contains(".script") { SCRIPTS } else { name }).collect())
}
