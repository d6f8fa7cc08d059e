//! The checks of this repository, run as `cargo xtask COMMAND`.
//!
//! * `tidy` checks what no compiler checks: that the dependencies between crates are those in
//!   `ARCHITECTURE.md`, and the rules of `docs/internals/style.md` that can be read off the text.
//! * `seeds` runs the simulator on seeds, known bugs and a canary.
//! * `mutants` puts known bugs back and checks that the simulator finds them.
//! * `model` checks the TLA+ model, and validates traces of the simulator against it.
//! * `torture` runs real processes under all faults at once.
//! * `upgrade` upgrades a cluster from the newest release.
//! * `disks` wipes or sets back the disks of real members.
//! * `picture` takes the picture of the console for the README.
//! * `release` builds the archives, packages, image, and chart, and `installs` tries them.
//! * `crates` builds the packages of the libraries.
//! * `runbooks` runs the server manual on the Debian packages.
//! * `systems` compiles for arm64, Windows and macOS, and runs tests under emulators.
//! * `api` compiles the newest release's manual and examples against the current libraries.
//! * `ci` runs what CI runs, with the time each step took.
//! * `release-check` runs the checklist of a release in the same way.
//!
//! This crate depends on no other crate of the workspace, so it runs even if those do not build.

#![expect(clippy::print_stdout, clippy::print_stderr, reason = "a command line tool prints")]

mod api;
mod ci;
mod crates;
mod disks;
mod files;
mod model;
mod mutants;
mod picture;
mod release;
mod seeds;
mod sources;
mod systems;
mod tidy;
mod torture;
mod upgrade;

use std::error::Error;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

const USAGE: &str = "\
usage: cargo xtask COMMAND

  tidy               check crate edges, file and function sizes, documents
  ci                 format, lints, tidy, docs, dependencies, simulation, all tests
  ci STAGE           one stage of it: checks, simulations, or tests
  release-check [PART...]
                     the checklist of a release, or these parts of it: ci, seeds, advisories,
                     mutants, disks, torture, costly, upgrade, api, release, installs, runbooks,
                     crates, systems
  seeds              simulate: known bugs, a canary, fixed seeds, the exhaustive search
  seeds PART         one of these: bugs, fixed, or fresh (seeds derived from the commit)
  mutants [ID...]    put known bugs back into a copy of the sources, and find all or these
  mutants --fast     the same with those that are found soon
  mutants --tests ID run the tests with one of them
  mutants --named [ID...]  run the tests that are named for these, or for the simulator's misses
  mutants --renew    write the patches anew after the copy in target/mutants/source was edited
  mutants --simulator ...  run raft-sim from the copy
  model              check the TLA+ model, its mistakes, and traces of the simulator
  model KIND         one of these: scopes, mistakes, or traces [--seeds N --start N --events N]
  torture [FLAG...]  real processes under all faults, judged by etcd's model; needs Go; see --help
  torture --brief    the same as CI runs it
  upgrade            upgrade a cluster under load from the newest release
  disks [TEXT...]    wipe or set back the disks of real members: all cases, or those with a TEXT
  picture            take the picture of the console for the README, with chromium
  release [FOLDER]   build archives, Debian packages, the image, and the chart into target/dist,
                     or into a new folder
  installs [FOLDER]  install that release in every way, and run a put and a get on each, as root
  runbooks [FLAG...] run the commands of the server manual on the Debian packages, as root
  systems [NAME...]  compile and test for arm64, windows and macos, or for these
  api                compile the newest release's manual and examples against the libraries
  crates [URL]       package the committed libraries for a crate registry; URL: their repository
  crates --brief     the same as CI runs it: the packages are only checked";

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    match arguments.as_slice() {
        ["tidy"] => tidy(),
        ["seeds", arguments @ ..] => done("seeds", seeds::run(&root(), arguments)),
        ["mutants", arguments @ ..] => done("mutants", mutants::run(&root(), arguments)),
        ["model", arguments @ ..] => {
            done("model", model::run(&root(), arguments).map_err(|error| error as Box<dyn Error>))
        }
        ["torture", arguments @ ..] => {
            done("torture", torture::run(&root(), arguments).map(|()| ExitCode::SUCCESS))
        }
        ["upgrade"] => done("upgrade", upgrade::run(&root()).map(|()| ExitCode::SUCCESS)),
        ["disks", texts @ ..] => {
            done("disks", disks::run(&root(), texts).map(|()| ExitCode::SUCCESS))
        }
        ["picture"] => done("picture", picture::run(&root()).map(|()| ExitCode::SUCCESS)),
        ["release", folder @ ..] if is_optional_folder(folder) => done(
            "release",
            release::run(&root(), folder.first().copied()).map(|()| ExitCode::SUCCESS),
        ),
        ["installs", folder @ ..] if is_optional_folder(folder) => done(
            "installs",
            release::installs(&root(), folder.first().copied()).map(|()| ExitCode::SUCCESS),
        ),
        ["runbooks", arguments @ ..] => {
            done("runbooks", release::runbooks(&root(), arguments).map(|()| ExitCode::SUCCESS))
        }
        ["api"] => done("api", api::run(&root()).map(|()| ExitCode::SUCCESS)),
        ["crates", argument @ ..] if argument.len() < 2 => done(
            "crates",
            crates::run(&root(), argument.first().copied()).map(|()| ExitCode::SUCCESS),
        ),
        ["systems", names @ ..] => {
            done("systems", systems::run(&root(), names).map(|()| ExitCode::SUCCESS))
        }
        ["ci", stage @ ..] => done("ci", ci::run(&root(), stage)),
        ["release-check", parts @ ..] => done("release-check", ci::check_release(&root(), parts)),
        ["help" | "--help" | "-h"] => {
            println!("{USAGE}");
            ExitCode::SUCCESS
        }
        _ => {
            eprintln!("{USAGE}");
            ExitCode::from(2)
        }
    }
}

/// Whether the arguments are at most one folder. A flag such as `--help` isn't one.
fn is_optional_folder(arguments: &[&str]) -> bool {
    arguments.len() < 2 && !arguments.iter().any(|argument| argument.starts_with('-'))
}

fn done(command: &str, result: Result<ExitCode, Box<dyn Error>>) -> ExitCode {
    result.unwrap_or_else(|error| {
        eprintln!("{command}: {error}");
        ExitCode::FAILURE
    })
}

fn tidy() -> ExitCode {
    match tidy::run(&root()) {
        Ok(report) => {
            for finding in &report.findings {
                println!("{finding}");
            }
            println!("tidy: {} files, {} findings", report.files, report.findings.len());
            if report.findings.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
        }
        Err(error) => {
            eprintln!("tidy: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Cargo sets the path of its own binary for programs it runs; otherwise the one on the path is
/// used. Its other variables are removed, because they would make it rebuild some crates, now and
/// in the next run.
fn cargo() -> Command {
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    for (name, _) in std::env::vars_os() {
        let variable = name.to_string_lossy();
        if variable.starts_with("CARGO_PKG_") || variable.starts_with("CARGO_MANIFEST_") {
            command.env_remove(name);
        }
    }
    command
}

/// Makes debug builds of `raftd` and of a program of `testing/e2e`. Returns the command of that
/// program, with the path of `raftd` as its first argument.
fn with_raftd(root: &Path, program: &str) -> Result<Command, Box<dyn Error>> {
    let target = root.join("target");
    let mut build = cargo();
    // With a test among the targets, cargo selects the features of `cargo test` and shares its
    // build.
    build.args(["build", "--locked", "--workspace", "--test", "e2e"]);
    build.args(["--bin", "raftd", "--bin", program]);
    succeed(build.arg("--target-dir").arg(&target).current_dir(root))?;
    let mut command = Command::new(target.join("debug").join(program));
    command.arg(target.join("debug/raftd"));
    Ok(command)
}

fn succeed(command: &mut Command) -> Result<(), Box<dyn Error>> {
    let status = command.status().map_err(|error| format!("{command:?}: {error}"))?;
    if status.success() { Ok(()) } else { Err(format!("{command:?}: {status}").into()) }
}

/// Runs a command that must succeed, and returns what it printed.
fn output(command: &mut Command) -> Result<String, Box<dyn Error>> {
    let output = command.output().map_err(|error| format!("{command:?}: {error}"))?;
    if !output.status.success() {
        return Err(format!("{command:?}: {}", String::from_utf8_lossy(&output.stderr)).into());
    }
    Ok(String::from_utf8(output.stdout)?)
}

/// The root of the repository: the folder above this crate's.
fn root() -> PathBuf {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    here.parent().expect("xtask is a folder of the repository").to_path_buf()
}
