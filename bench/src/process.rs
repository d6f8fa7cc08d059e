//! What a measurement needs: its programs, built here, and a directory of its own.

use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

use procfs::FromRead as _;
use procfs::process::StatM;
use tempfile::TempDir;

use crate::error::BenchError;
use crate::progress::log_progress;

/// The project's own target directory.
pub(crate) const DIRECTORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../target");

/// A directory that is removed at the end.
pub(crate) fn scratch(directory: &Path) -> Result<TempDir, BenchError> {
    let made = tempfile::Builder::new().prefix("raft-bench-").tempdir_in(directory);
    made.map_err(BenchError::io("create a directory in", directory))
}

/// The target directory that this program was built in.
pub(crate) fn target_directory() -> Result<PathBuf, BenchError> {
    let own = std::env::current_exe().map_err(BenchError::server("find itself"))?;
    Ok(own.parent().and_then(Path::parent).unwrap_or(&own).to_owned())
}

/// Returns a `cargo` command without the variables that cargo set for this program, because some
/// crates are rebuilt whenever those differ.
pub fn cargo() -> Command {
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            command.env_remove(name);
        }
    }
    command
}

/// Builds a program unless it is up to date, and returns its path.
pub(crate) fn build(package: &str, program: &str) -> Result<PathBuf, BenchError> {
    log_progress(&format!("building {program}, unless it is"));
    let target = target_directory()?;
    let mut command = cargo();
    command.args(["build", "--release", "--quiet", "-p", package, "--bin", program]);
    command.arg("--target-dir").arg(&target).current_dir(env!("CARGO_MANIFEST_DIR"));
    let status = command.status().map_err(BenchError::server("be built"))?;
    if !status.success() {
        return Err(BenchError::server("be built")(io::Error::other(status.to_string())));
    }
    Ok(target.join("release").join(program))
}

/// Returns the resident memory of a process, or zero if it has ended.
pub(crate) fn resident_bytes(process: u32) -> u64 {
    let pages = StatM::from_file(format!("/proc/{process}/statm"));
    pages.map_or(0, |pages| pages.resident * procfs::page_size())
}

/// Returns the resident memory of this process.
pub(crate) fn own_resident_bytes() -> u64 {
    resident_bytes(std::process::id())
}
