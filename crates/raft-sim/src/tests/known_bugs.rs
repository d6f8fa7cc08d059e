//! The ledger of known bugs, the registry of mutants and their patches agree with each other.

#[path = "../../../raft-protocol/tests/support/sources.rs"]
mod sources;

use std::collections::BTreeSet;
use std::fs;

use self::sources::{files, names_in, repository};
use crate::mutants::REGISTRY;

/// The lines of `found_by.txt`: the id of a mutant, and its tests.
fn found_by() -> Vec<(String, Vec<String>)> {
    let text =
        fs::read_to_string(repository().join("testing/mutants/found_by.txt")).expect("it is there");
    let lines = text.lines().skip(1).map(|line| line.split_once(' ').expect("it names a test"));
    lines.map(|(id, names)| (id.into(), names.split(' ').map(str::to_owned).collect())).collect()
}

/// The rows of `known_bugs.md`: the id of a bug that is no mutant, and its tests.
fn page() -> Vec<(String, Vec<String>)> {
    let text = include_str!("known_bugs.md");
    let rows = text.lines().filter(|line| line.starts_with("| ") && !line.starts_with("| id "));
    let row = |line: &str| {
        let cells: Vec<&str> = line.trim_matches('|').split('|').map(str::trim).collect();
        let [id, _, last] = cells[..] else { panic!("three cells in {line}") };
        let names = last.split('`').skip(1).step_by(2).filter(|name| !name.contains(' '));
        (id.to_owned(), names.map(str::to_owned).collect())
    };
    rows.map(row).collect()
}

/// Every test function and every golden script of the repository.
fn tests() -> BTreeSet<String> {
    let crates = repository().join("crates");
    let mut found = BTreeSet::new();
    let folders =
        ["crates", "server", "testing", "bench/src"].map(|folder| repository().join(folder));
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
    let crates = ["raft-protocol", "raft-persistence", "raft-host"]
        .map(|name| repository().join("crates").join(name));
    let sources: Vec<_> = crates.iter().flat_map(|path| files(path, "rs")).collect();
    assert!(names_in("mutant", &sources).is_empty());
}

/// Each mutant has a line in `found_by.txt`, and no id is used twice.
#[test]
fn the_ledger_has_a_line_for_every_mutant() {
    let lines: BTreeSet<String> = found_by().into_iter().map(|(id, _)| id).collect();
    assert_eq!(lines, REGISTRY.iter().map(|mutant| mutant.id.to_owned()).collect());
    let all = [found_by(), page()].concat();
    assert_eq!(all.iter().map(|(id, _)| id).collect::<BTreeSet<_>>().len(), all.len());
    assert!(all.len() > 200, "only {} bugs are found", all.len());
}

/// Every test and every script that the ledger names is there.
#[test]
fn what_the_ledger_names_exists() {
    let tests = tests();
    for (id, names) in [found_by(), page()].concat() {
        for name in names {
            assert!(tests.contains(&name), "{id} names {name}, which is neither test nor script");
        }
    }
}
