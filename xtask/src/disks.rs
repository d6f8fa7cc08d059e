//! Real members lose their disks in every combination, and start again in every order.
//!
//! The check is `testing/e2e/src/bin/disks.rs`. It mostly waits for timeouts, so a debug
//! build is fast enough.

use std::error::Error;
use std::path::Path;
use std::process::Command;

use crate::{cargo, succeed};

/// Builds the programs, and runs the cases that contain one of `texts`, or all.
pub(crate) fn run(root: &Path, texts: &[&str]) -> Result<(), Box<dyn Error>> {
    let target = root.join("target");
    let mut build = cargo();
    build.args(["build", "--locked", "--workspace", "--bin", "raftd", "--bin", "disks"]);
    succeed(build.arg("--target-dir").arg(&target).current_dir(root))?;
    succeed(Command::new(target.join("debug/disks")).arg(target.join("debug/raftd")).args(texts))
}
