//! `raft-bench`: runs a command itself, or builds and runs the program in `peers` for it.
//!
//! The peers are not part of the workspace. They are built when a command compares with them.

#![expect(clippy::print_stderr, reason = "a command line speaks")]

use std::path::PathBuf;
use std::process::ExitCode;

use raft_bench::{Cli, Peers, cargo};

fn main() -> ExitCode {
    let cli = Cli::from_arguments();
    if cli.is_without_peers() {
        return cli.run(&Peers::default());
    }
    run_with_peers(cli.package_of_peers())
}

/// Builds and runs the program in `peers`, with its own profile and lock file. The build goes below
/// the target directory of this program, so that nothing is written among the sources.
fn run_with_peers(package: &str) -> ExitCode {
    let manifest = concat!(env!("CARGO_MANIFEST_DIR"), "/peers/Cargo.toml");
    let mut command = cargo();
    command.args([
        "run",
        "--release",
        "--quiet",
        "--manifest-path",
        manifest,
        "--package",
        package,
    ]);
    command.arg("--target-dir").arg(target_directory()).arg("--");
    command.args(std::env::args_os().skip(1));
    eprintln!("raft-bench: building the peers, unless they are");
    match command.status() {
        Ok(status) if status.success() => ExitCode::SUCCESS,
        Ok(_) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("raft-bench: cargo does not start ({error}); --without-peers needs none");
            ExitCode::FAILURE
        }
    }
}

fn target_directory() -> PathBuf {
    let exe = std::env::current_exe().ok();
    let target = exe.as_ref().and_then(|exe| exe.parent()?.parent());
    let target =
        target.unwrap_or_else(|| concat!(env!("CARGO_MANIFEST_DIR"), "/../target").as_ref());
    target.join("raft-bench-peers")
}
