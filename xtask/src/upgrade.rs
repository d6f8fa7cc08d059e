//! The rolling upgrade from each released version, with real members of both.
//!
//! A released version is built once from its commit, and kept as `target/upgrade/raftd-VERSION`.
//! The test itself is `testing/e2e/src/bin/upgrade.rs`.

use std::error::Error;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::sources::{RELEASES, Release};
use crate::{cargo, succeed};

/// Builds all versions, and upgrades a cluster of each released one.
pub(crate) fn run(root: &Path) -> Result<(), Box<dyn Error>> {
    let target = root.join("target");
    let new = target.join("debug/raftd");
    // The test mostly waits for timeouts, so debug builds are enough. With a test among the
    // targets, cargo selects the features of `cargo test` and shares its build.
    let mut build = cargo();
    build.args(["build", "--locked", "--workspace", "--test", "e2e", "--bin", "upgrade"]);
    build.args(["--bin", "raftd"]);
    succeed(build.arg("--target-dir").arg(&target).current_dir(root))?;
    for release in RELEASES {
        let old = released_raftd(root, release)?;
        println!("== upgrade from {}", release.version);
        succeed(Command::new(target.join("debug/upgrade")).arg(old).arg(&new))?;
    }
    Ok(())
}

fn released_raftd(root: &Path, release: Release) -> Result<PathBuf, Box<dyn Error>> {
    // The releases share their dependencies, so each build replaces the program of the last one.
    let target = root.join("target/upgrade");
    let kept = target.join(format!("raftd-{}", release.version));
    if !kept.exists() {
        fs::rename(build_raftd(&release.sources(root)?, &target)?, &kept)?;
    }
    Ok(kept)
}

fn build_raftd(source: &Path, target: &Path) -> Result<PathBuf, Box<dyn Error>> {
    let mut build = cargo();
    build.args(["build", "--locked", "--bin", "raftd", "--target-dir"]).arg(target);
    succeed(build.current_dir(source))?;
    Ok(target.join("debug/raftd"))
}
