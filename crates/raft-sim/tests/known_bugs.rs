//! The ledger of known bugs, the registry of mutants and their patches agree with each other.

#[path = "../../raft-core/tests/support/sources.rs"]
mod sources;

use std::collections::BTreeSet;
use std::fs;

use raft_sim::mutants::REGISTRY;

use crate::sources::{files, names_in, repository};

/// A line of the ledger.
struct Row {
    id: String,
    bug: String,
    status: String,
    found_by: Vec<String>,
}

/// What stands between backticks.
fn names(cell: &str) -> Vec<String> {
    cell.split('`').skip(1).step_by(2).map(str::to_owned).collect()
}

fn ledger() -> Vec<Row> {
    let path = repository().join("docs/evidence/KNOWN_BUGS.md");
    let text = fs::read_to_string(path).expect("the ledger can be read");
    let table = text.lines().filter(|line| line.starts_with("| ") && !line.starts_with("| id "));
    let rows: Vec<Row> = table
        .map(|line| {
            let cells: Vec<&str> = line.trim_matches('|').split('|').map(str::trim).collect();
            let [id, bug, status, found_by] = cells[..] else { panic!("four cells in {line}") };
            let (id, bug, status) = (id.into(), bug.into(), status.into());
            Row { id, bug, status, found_by: names(found_by) }
        })
        .collect();
    assert!(rows.len() > 200, "only {} rows are found", rows.len());
    rows
}

/// Every test function and every golden script of the repository.
fn tests() -> BTreeSet<String> {
    let crates = repository().join("crates");
    let mut found = BTreeSet::new();
    let folders = ["crates", "testing", "bench/src"].map(|folder| repository().join(folder));
    for path in folders.iter().flat_map(|folder| files(folder, "rs")) {
        let text = fs::read_to_string(path).expect("it can be read");
        let mut is_test = false;
        for line in text.lines().map(str::trim) {
            let name = line.trim_start_matches("async ").strip_prefix("fn ");
            let name = name.and_then(|rest| rest.split('(').next());
            is_test |= line == "#[test]" || line.starts_with("#[tokio::test");
            if let Some(name) = name {
                if is_test {
                    found.insert(name.to_owned());
                }
                is_test = false;
            }
        }
    }
    let scripts = files(&crates.join("raft-sim/scripts"), "script");
    found.extend(scripts.iter().filter_map(|path| Some(path.file_name()?.to_str()?.to_owned())));
    found
}

/// An id means one bug, and every mutant says what it does wrong and what that breaks.
#[test]
fn every_mutant_has_an_id_of_its_own_and_a_sentence() {
    let ids: BTreeSet<&str> = REGISTRY.iter().map(|mutant| mutant.id).collect();
    assert_eq!(ids.len(), REGISTRY.len(), "an id is used twice");
    let codes = "ES LM LC SMS CI MT QC CFG ID LIN EO DUR REC LIVE RES DET";
    for mutant in REGISTRY {
        assert!(mutant.bug.ends_with('.'), "{} is described by a sentence", mutant.id);
        for code in mutant.property.split(' ') {
            assert!(codes.split(' ').any(|known| known == code), "{}: {code}?", mutant.id);
        }
    }
}

/// What the registry lists is in the patches, and what is in the patches is listed.
#[test]
fn every_mutant_is_in_the_patches() {
    let found = names_in("mutant", &files(&repository().join("testing/mutants"), "patch"));
    let listed: BTreeSet<String> = REGISTRY.iter().map(|mutant| mutant.id.to_owned()).collect();
    assert_eq!(found, listed);
}

/// What is shipped has none: they are in the copy that `cargo xtask mutants` makes.
#[cfg(not(raft_mutants))]
#[test]
fn the_sources_have_no_mutants() {
    let crates = ["raft-core", "raft-storage"].map(|name| repository().join("crates").join(name));
    let sources: Vec<_> = crates.iter().flat_map(|path| files(path, "rs")).collect();
    assert!(names_in("mutant", &sources).is_empty());
}

/// Each id is one line, each line is complete, and its status fits the rest of it.
#[test]
fn every_line_of_the_ledger_is_complete() {
    let rows = ledger();
    let ids: BTreeSet<&str> = rows.iter().map(|row| row.id.as_str()).collect();
    assert_eq!(ids.len(), rows.len(), "an id has two lines");
    for Row { id, bug, status, found_by } in &rows {
        assert!(!bug.is_empty(), "{id} says what the bug is");
        let is_covered = match status.split(':').next() {
            Some("mutant" | "test") => true,
            Some("not yet" | "does not apply") => {
                assert!(status.contains(": "), "{id} says why");
                false
            }
            Some(_) | None => panic!("{id} has the status {status}"),
        };
        assert!(!is_covered || !found_by.is_empty(), "{id} names what finds it");
    }
}

/// The mutants of the ledger are those of the registry.
#[test]
fn the_ledger_has_a_line_for_every_mutant() {
    let in_ledger: BTreeSet<String> =
        ledger().into_iter().filter(|row| row.status == "mutant").map(|row| row.id).collect();
    let listed: BTreeSet<String> = REGISTRY.iter().map(|mutant| mutant.id.to_owned()).collect();
    assert_eq!(in_ledger, listed);
}

/// Every test and every script that the ledger names is there.
#[test]
fn what_the_ledger_names_exists() {
    let tests = tests();
    for Row { id, found_by, .. } in ledger() {
        for name in found_by {
            assert!(tests.contains(&name), "{id} names {name}, which is neither test nor script");
        }
    }
}
