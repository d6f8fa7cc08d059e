//! The rolling upgrade from each released version, with real members of both.
//!
//! A released version is built once from its commit, below `target/upgrade`. The test itself is
//! `testing/e2e/src/bin/upgrade.rs`.

use std::error::Error;
use std::path::Path;
use std::process::Command;

use crate::sources::RELEASES;
use crate::succeed;

/// Builds all versions, and upgrades a cluster of each released one.
pub(crate) fn run(root: &Path) -> Result<(), Box<dyn Error>> {
    let (target, built) = (root.join("target"), root.join("target/upgrade"));
    cargo(root, &target, &["--bin", "raftd"])?;
    cargo(root, &target, &["--package", "raft-tests", "--bin", "upgrade"])?;
    for release in RELEASES {
        // The releases share their dependencies, and each build replaces the program.
        cargo(&release.sources(root)?, &built, &["--bin", "raftd"])?;
        println!("== upgrade from {}", release.version);
        let [old, new] = [&built, &target].map(|built| built.join("release/raftd"));
        succeed(Command::new(target.join("release/upgrade")).arg(old).arg(new))?;
    }
    Ok(())
}

fn cargo(source: &Path, target: &Path, what: &[&str]) -> Result<(), Box<dyn Error>> {
    let program = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let mut command = Command::new(program);
    command.args(["build", "--release", "--locked"]).args(what).arg("--target-dir").arg(target);
    succeed(command.current_dir(source))
}
