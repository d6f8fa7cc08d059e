//! Real members lose their disks in every combination, and start again in every order.
//!
//! The check is `testing/e2e/src/bin/disks.rs`. It mostly waits for timeouts, so a debug
//! build is fast enough.

use std::error::Error;
use std::path::Path;

use crate::{succeed, with_raftd};

/// Builds the programs, and runs the cases that contain one of `texts`, or all.
pub(crate) fn run(root: &Path, texts: &[&str]) -> Result<(), Box<dyn Error>> {
    succeed(with_raftd(root, "disks")?.args(texts))
}
