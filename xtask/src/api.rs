//! Checks that a program that follows the newest release's manual still compiles.
//!
//! We copy that release's examples to `target/api`, add each Rust block of its manual as a test,
//! and run `cargo check` against the current crates.
//!
//! An intended break is listed in [`STEPS`] as the edit that the changelog asks of users. The
//! programs must compile with all of these edits, and must fail without any one of them. Listing
//! the programs that fail instead would hide every further break in the same programs.

use std::collections::BTreeMap;
use std::error::Error;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::sources::NEWEST;
use crate::{cargo, files};

/// An upgrade step that a program for the newest release has to take.
struct Step {
    /// The words with which the changelog gives the step.
    changelog: &'static str,
    /// Each text to replace in the programs, with its replacement.
    edits: &'static [(&'static str, &'static str)],
}

const STEPS: &[Step] = &[
    Step { changelog: "Derive `Hash`", edits: &[("Deserialize)]", "Deserialize, Hash)]")] },
    Step {
        changelog: "`StateMachine::applied` is gone",
        // Users also have to implement `Durable`, which the current example tests.
        edits: &[("fn applied(", "#[cfg(false)] fn applied("), ("machine.applied()", "0")],
    },
    Step {
        changelog: "If you depend on `raft-core`",
        edits: &[("raft-core.workspace", "raft-protocol.workspace")],
    },
];

/// The pages and chapters that are written for users of the library.
const MANUAL: [&str; 6] = [
    "README.md",
    "crates/raft-runtime/README.md",
    "crates/raft-service/README.md",
    "crates/raft-sim/README.md",
    "docs/getting-started",
    "docs/library",
];

/// The page with the application that the blocks of [`SEQUELS`] add to.
const TUTORIAL: &str = "docs/getting-started/first-application.md";
const SEQUELS: [&str; 2] = ["docs/library/schema-changes.md", "docs/library/simulator.md"];

/// The text of each file in the package of the programs, by its path there.
type Package = BTreeMap<PathBuf, String>;

pub(crate) fn run(root: &Path) -> Result<(), Box<dyn Error>> {
    let version = NEWEST.version;
    let changelog = fs::read_to_string(root.join("CHANGELOG.md"))?;
    if let Some(step) = STEPS.iter().find(|step| !is_announced(&changelog, step.changelog)) {
        return Err(format!("the changes since {version} don't say {:?}", step.changelog).into());
    }
    let package = programs(&NEWEST.sources(root)?)?;
    if !prepare_check(root, &package, STEPS.iter())?.arg("--keep-going").status()?.success() {
        let remedy = "restore the API, or add the upgrade step to CHANGELOG.md and to STEPS";
        return Err(format!("programs for {version} break (see target/api); {remedy}").into());
    }
    for Step { changelog, .. } in STEPS {
        let others = STEPS.iter().filter(|other| other.changelog != *changelog);
        if prepare_check(root, &package, others)?.output()?.status.success() {
            return Err(format!("no program needs {changelog:?}; remove it from STEPS").into());
        }
    }
    println!("the programs for {version} compile after {} upgrade steps", STEPS.len());
    Ok(())
}

/// Whether the changes since the newest release contain these words, wherever their lines wrap.
fn is_announced(changelog: &str, words: &str) -> bool {
    let heading = format!("\n## {}", NEWEST.version);
    let changes = changelog.split_once(&heading).map_or(changelog, |(changes, _)| changes);
    changes.split_whitespace().collect::<Vec<_>>().join(" ").contains(words)
}

/// Returns the package of a release's examples, with a test for each Rust block of its manual.
fn programs(released: &Path) -> Result<Package, Box<dyn Error>> {
    let (examples, mut package) = (released.join("examples"), Package::new());
    for path in files::walk(&examples)?.iter().filter(|path| path.is_file()) {
        package.insert(path.strip_prefix(&examples)?.to_owned(), fs::read_to_string(path)?);
    }
    let tutorial = rust_blocks(&fs::read_to_string(released.join(TUTORIAL))?);
    let (_, application) = tutorial.first().ok_or("the tutorial has no Rust block")?;
    for part in MANUAL {
        for path in files::walk(&released.join(part))?.iter().filter(|path| path.is_file()) {
            let page = path.strip_prefix(released)?.to_string_lossy();
            for (line, block) in rust_blocks(&fs::read_to_string(path)?) {
                // Such a block needs a second file. The examples have these programs whole.
                if block.lines().any(|code| code.contains("mod ") && code.ends_with(';')) {
                    continue;
                }
                let program = if SEQUELS.contains(&&*page) {
                    format!("{application}mod sequel {{\nuse super::*;\n{block}}}\n")
                } else {
                    // A closure can hold items as well as statements that end with a result.
                    format!("fn block() {{\nlet _ = || {{\n{block}}};\n}}\n")
                };
                let name = format!("tests/{}_{line}.rs", page.replace(['/', '-', '.'], "_"));
                package
                    .insert(name.into(), format!("#![allow(missing_docs, warnings)]\n{program}"));
            }
        }
    }
    Ok(package)
}

/// Returns the line number and the code of each block that rustdoc would compile.
fn rust_blocks(page: &str) -> Vec<(usize, String)> {
    let mut blocks = Vec::new();
    let mut lines = page.lines().map(str::trim).enumerate();
    while let Some((index, line)) = lines.next() {
        if matches!(line, "```rust" | "```rust,no_run") {
            let mut block = String::new();
            for (_, code) in lines.by_ref().take_while(|(_, code)| *code != "```") {
                // A line that starts with `#` and a space is hidden from readers.
                block += if code == "#" { "" } else { code.strip_prefix("# ").unwrap_or(code) };
                block.push('\n');
            }
            blocks.push((index + 1, block));
        }
    }
    blocks
}

/// Writes the package after these steps, and returns the command that checks it.
fn prepare_check<'a>(
    root: &Path,
    package: &Package,
    steps: impl Iterator<Item = &'a Step>,
) -> Result<Command, Box<dyn Error>> {
    let workspace = files::empty_folder(root.join("target/api"))?;
    // With the same versions and profiles, Cargo can reuse the dependencies that it has built.
    let mut manifest = String::new();
    for line in fs::read_to_string(root.join("Cargo.toml"))?.lines() {
        let line = if line.starts_with("members = ") { "members = [\"examples\"]" } else { line };
        manifest += &line.replace("path = \"", "path = \"../../");
        manifest.push('\n');
    }
    fs::write(workspace.join("Cargo.toml"), manifest)?;
    fs::copy(root.join("Cargo.lock"), workspace.join("Cargo.lock"))?;

    let examples = workspace.join("examples");
    let edits: Vec<_> = steps.flat_map(|step| step.edits).collect();
    for (path, text) in package {
        let text = edits.iter().fold(text.clone(), |text, (old, new)| text.replace(*old, new));
        files::write(&examples.join(path), text.as_bytes())?;
    }
    let mut check = cargo();
    // The workspace turns off the default features of `raft-service`, but an application has them.
    check.args(["check", "--all-targets", "--features=raft-service/default"]);
    check.arg("--target-dir").arg(root.join("target")).current_dir(examples);
    Ok(check)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_changelog_has_every_step() {
        let changelog = fs::read_to_string(crate::root().join("CHANGELOG.md")).unwrap();
        for step in STEPS {
            assert!(is_announced(&changelog, step.changelog), "{}", step.changelog);
        }
    }

    #[test]
    fn a_step_of_an_earlier_release_does_not_count() {
        let changelog = format!("## Next\n* Call\n  `new`.\n## {}\n* Call `old`.", NEWEST.version);
        assert!(is_announced(&changelog, "Call `new`"));
        assert!(!is_announced(&changelog, "Call `old`"));
    }

    #[test]
    fn a_block_includes_its_hidden_lines() {
        let page = "```rust,ignore\na\n```\n  ```rust\n  # b\n  #\n  #[c]\n  ```\n```sh\nd\n```\n";
        assert_eq!(rust_blocks(page), [(4, "b\n\n#[c]\n".to_owned())]);
    }
}
