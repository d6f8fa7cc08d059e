//! Known bugs, put back into the code: the patches in `testing/mutants/` add a switch for each to a
//! copy of the sources, and the simulator has to find them there.
//!
//! The bugs are patches because `cfg` switches would add test conditions to more than a hundred
//! places in production code.
//!
//! The copy is a clone that shares its objects with this repository. Its tag `clean` has the
//! sources as they are, its index the same with the patches: there, `git diff clean` shows every
//! switch, and `git diff` what was edited since.

mod named_tests;

use std::collections::BTreeSet;
use std::error::Error;
use std::ffi::OsStr;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use crate::{cargo, succeed};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// Known bugs that are found within a second or two. The full list is run by hand or at night.
pub(crate) const FAST: &str = "E2a,E3,E4b,E6,E7,E10a,E11c,E17,R1,R2b,R3a,R4,R6a,R9,R12,R13,R14a,\
                               R15,R18,R20,R22,C7a,D2,D5,D6,D10b,D11,D21";

/// The folder of the patches, from the root of the repository.
const PATCHES: &str = "testing/mutants";

/// Context lines in a patch. With fewer, some places in the sources are ambiguous.
const CONTEXT: &str = "--unified=2";

/// Searches for all known bugs, the fast ones or the named ones; or runs the given option.
pub(crate) fn run(root: &Path, arguments: &[&str]) -> Result<ExitCode> {
    let copy = SourceCopy::new(root)?;
    if arguments == ["--renew"] {
        copy.renew()?;
        return Ok(ExitCode::SUCCESS);
    }
    copy.refresh()?;
    let mut command = match arguments {
        [] => {
            let searched = succeed(&mut copy.simulator(&["mutants", "--seconds", "600"]));
            let tested = named_tests::run(&copy, &[]);
            return searched.and(tested).map(|()| ExitCode::SUCCESS);
        }
        ["--named", ids @ ..] => return named_tests::run(&copy, ids).map(|()| ExitCode::SUCCESS),
        ["--fast"] => copy.simulator(&["mutants", "--only", FAST]),
        ["--simulator", words @ ..] => copy.simulator(words),
        ["--tests", id] => copy.tests(id)?,
        ids => copy.simulator(&["mutants", "--only", &ids.join(",")]),
    };
    let code = command.status()?.code().and_then(|code| u8::try_from(code).ok());
    Ok(ExitCode::from(code.unwrap_or(1)))
}

/// The sources with the patches applied, and what was built from them.
pub(crate) struct SourceCopy {
    root: PathBuf,
    target: PathBuf,
    source: PathBuf,
}

impl SourceCopy {
    pub(crate) fn new(root: &Path) -> Result<Self> {
        let target = root.join("target/mutants");
        let copy = Self { root: root.into(), source: target.join("source"), target };
        if !copy.source.join(".git").exists() {
            let mut clone = Command::new("git");
            clone.args(["clone", "--quiet", "--shared", "--no-checkout"]);
            output(clone.arg(root).arg(&copy.source))?;
        }
        Ok(copy)
    }

    /// Updates the copy to the current sources and patches. Unchanged files keep their modification
    /// times, so that little is rebuilt.
    pub(crate) fn refresh(&self) -> Result<()> {
        if let Some(edited) = self.edited()?.first() {
            let copy = self.source.display();
            return Err(format!(
                "{copy}/{edited} was edited: `cargo xtask mutants --renew` takes that into the \
                 patches; delete {copy} to forget it"
            )
            .into());
        }
        // The index is emptied, because it would otherwise bring back a resolved conflict.
        self.git(&self.root, &["read-tree", "--empty"])?;
        self.git(&self.root, &["add", "--all", "."])?;
        let clean = self.git(&self.root, &["write-tree"])?;
        self.git(&self.root, &["tag", "--force", "clean", clean.trim()])?;
        let mut stale = Vec::new();
        for patch in self.patches()? {
            let name = patch.to_string_lossy();
            if let Err(error) = self.git(&self.source, &["apply", "--cached", "--3way", &name]) {
                let file = self.source.join(self.patched_by(&patch)?);
                let shown = patch.strip_prefix(&self.root)?.display();
                stale.push(format!("{shown} does not apply: mend {}\n{error}", file.display()));
            }
        }
        // This fails if a file differs from the index, which the checkout below corrects.
        let _ = self.git(&self.source, &["update-index", "-q", "--refresh"]);
        self.git(&self.source, &["checkout", "--merge", "--", "."])?;
        self.git(&self.source, &["clean", "--quiet", "--force", "-d"])?;
        if stale.is_empty() {
            return Ok(());
        }
        stale.push("then `cargo xtask mutants --renew` writes the patches anew".to_owned());
        Err(stale.join("\n").into())
    }

    /// Writes the patches of edited files anew, and removes those of files that are gone.
    fn renew(&self) -> Result<()> {
        let edited = self.edited()?;
        for file in &edited {
            let text = fs::read_to_string(self.source.join(file)).unwrap_or_default();
            if text.contains("\n<<<<<<< ") {
                return Err(format!("{file} has a conflict that is not solved").into());
            }
        }
        self.git(&self.source, &["add", "--all", "."])?;
        for file in edited {
            let patch = self.root.join(PATCHES).join(format!("{file}.patch"));
            let diff = self.git(&self.source, &["diff", "--cached", CONTEXT, "clean", "--", &file]);
            fs::create_dir_all(patch.parent().expect("it is in the folder of patches"))?;
            fs::write(&patch, diff?)?;
            println!("{}", patch.display());
        }
        for patch in self.patches()? {
            if fs::metadata(&patch)?.len() == 0
                || !self.source.join(self.patched_by(&patch)?).exists()
            {
                fs::remove_file(patch)?;
            }
        }
        Ok(())
    }

    /// Files of the copy that are not as [`refresh`](Self::refresh) left them.
    fn edited(&self) -> Result<Vec<String>> {
        let kinds = ["ls-files", "--modified", "--deleted", "--others", "--exclude-standard"];
        let files = self.git(&self.source, &kinds)?;
        Ok(files.lines().map(str::to_owned).collect::<BTreeSet<_>>().into_iter().collect())
    }

    /// Every patch, in order.
    fn patches(&self) -> io::Result<Vec<PathBuf>> {
        let (mut found, mut folders) = (Vec::new(), vec![self.root.join(PATCHES)]);
        while let Some(folder) = folders.pop() {
            for entry in fs::read_dir(folder)? {
                let path = entry?.path();
                if path.is_dir() {
                    folders.push(path);
                } else if path.extension() == Some(OsStr::new("patch")) {
                    found.push(path);
                }
            }
        }
        found.sort();
        Ok(found)
    }

    /// The source file that a patch is for.
    fn patched_by(&self, patch: &Path) -> Result<PathBuf> {
        let inside = patch.strip_prefix(self.root.join(PATCHES))?;
        Ok(inside.with_extension(""))
    }

    /// Runs git on the repository of the copy, with `files` as its work tree.
    fn git(&self, files: &Path, words: &[&str]) -> Result<String> {
        let mut git = Command::new("git");
        git.arg("--git-dir").arg(self.source.join(".git")).arg("--work-tree").arg(files);
        output(git.args(words).current_dir(files))
    }

    /// Returns a command that runs the simulator. All bugs are off unless `words` turn one on.
    pub(crate) fn simulator(&self, words: &[&str]) -> Command {
        let mut cargo = self.cargo("run");
        cargo.args(["--quiet", "--profile", "mutants", "--package", "raft-sim", "--"]).args(words);
        cargo
    }

    /// Makes debug builds of these programs, in which `RAFT_MUTANT` switches on the known bug `id`.
    /// Returns their folder.
    pub(crate) fn build_with(&self, id: &str, programs: &[&str]) -> Result<PathBuf> {
        self.must_have(id)?;
        succeed(self.cargo("build").arg("--workspace").args(programs))?;
        Ok(self.target.join("debug"))
    }

    fn must_have(&self, id: &str) -> Result<()> {
        let switch = format!("!(\"{id}\")");
        let is_there =
            |patch: &PathBuf| fs::read_to_string(patch).is_ok_and(|it| it.contains(&switch));
        if self.patches()?.iter().any(is_there) {
            return Ok(());
        }
        Err(format!("{id}: no patch has such a known bug").into())
    }

    /// Returns a command that runs the tests of the patched crates with the known bug `id` on.
    fn tests(&self, id: &str) -> Result<Command> {
        self.must_have(id)?;
        let mut cargo = self.cargo("test");
        if id.starts_with('V') {
            // These are bugs of the store, which only one test puts into the simulator.
            cargo.args(["--workspace", "--test", "simulated_kv"]);
        } else if id.starts_with('K') {
            // The server has its own simulation of restores.
            cargo.args(["--package", "raftd", "--lib"]);
        } else {
            cargo.args(["--package", "raft-protocol", "--package", "raft-persistence", "--tests"]);
            cargo.args(["--package", "raft-sim", "--package", "raft-backup"]);
            cargo.args(["--package", "raft-host"]);
        }
        cargo.arg("--no-fail-fast").env("RAFT_MUTANT", id).envs([crate::ci::THOROUGH]);
        Ok(cargo)
    }

    fn cargo(&self, command: &str) -> Command {
        let mut cargo = cargo();
        cargo
            .env("RUSTFLAGS", "--cfg raft_mutants")
            // This variable would take precedence over `RUSTFLAGS`.
            .env_remove("CARGO_ENCODED_RUSTFLAGS")
            .args([command, "--locked", "--manifest-path"])
            .arg(self.source.join("Cargo.toml"))
            .arg("--target-dir")
            .arg(&self.target);
        cargo
    }
}

/// Runs git and returns its output, or its error message. The variables that a git hook sets are
/// removed, because they name another repository.
fn output(git: &mut Command) -> Result<String> {
    for name in ["GIT_DIR", "GIT_WORK_TREE", "GIT_INDEX_FILE", "GIT_PREFIX"] {
        git.env_remove(name);
    }
    let output = git.output().map_err(|error| format!("git does not start: {error}"))?;
    if output.status.success() {
        return Ok(String::from_utf8(output.stdout)?);
    }
    Err(String::from_utf8_lossy(&output.stderr).trim().into())
}
