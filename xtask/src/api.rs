//! The public API of the library crates, compared with each released version.
//!
//! Programs written for a released version have to compile with this one. `cargo semver-checks`,
//! which developers install, compares the items of both.

use std::error::Error;
use std::path::Path;

use crate::cargo;
use crate::crates::LIBRARIES;
use crate::sources::RELEASES;

/// The feature sets to compare: an item that moved behind a feature is missing without that.
const FEATURES: [&str; 3] = ["--default-features", "--all-features", "--only-explicit-features"];

/// Compares all crates, also after a finding.
pub(crate) fn run(root: &Path) -> Result<(), Box<dyn Error>> {
    if !cargo().args(["semver-checks", "--version"]).output()?.status.success() {
        return Err("install the tool: cargo install --locked cargo-semver-checks".into());
    }
    let mut broken = Vec::new();
    for release in RELEASES {
        let released = release.sources(root)?;
        // These two are not in a registry, and the first releases did not have both.
        let names = LIBRARIES.into_iter().chain(["raft-etcd"]);
        let names = names.filter(|name| released.join("crates").join(name).exists());
        for features in FEATURES {
            println!("== compared with {}, {features}", release.version);
            let mut check = cargo();
            check.args(["semver-checks", "--release-type", "minor", features, "--baseline-root"]);
            // The tool would otherwise compile all dependencies for each crate and feature set.
            check.env("CARGO_BUILD_BUILD_DIR", root.join("target/api"));
            check.arg(&released).args(names.clone().flat_map(|name| ["--package", name]));
            if !check.current_dir(root).status()?.success() {
                broken.push(release.version);
            }
        }
    }
    broken.dedup();
    if broken.is_empty() {
        return Ok(());
    }
    Err(format!("programs for {} break", broken.join(" and ")).into())
}
