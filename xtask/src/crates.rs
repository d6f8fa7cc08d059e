//! The library crates as packages for a crate registry.
//!
//! There the names `raft-core` and `raft-storage` belong to other projects. So the packages are
//! called `raft-runtime`, `raft-runtime-core` and so on. The libraries in them keep their names:
//! `use raft_core::…` is the same with a dependency on the registry and with one on git.

use std::error::Error;
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};

use crate::{cargo, sources, succeed};

/// The crates with a public API for other programs.
pub(crate) const LIBRARIES: [&str; 10] = [
    "raft-core",
    "raft-storage",
    "raft-net",
    "raft-runtime",
    "raft-sim",
    "raft-kv",
    "raft-api",
    "raft-http2",
    "raft-backup",
    "raft-archive",
];

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The manifest of a program that uses the library, up to its dependency on it.
const USER: &str = r#"[package]
name = "user"
edition = "2024"

[dependencies]
serde = { version = "1", features = ["derive"] }
tokio = { version = "1", features = ["macros", "rt-multi-thread"] }"#;

/// Packages the committed sources and builds each package from its own files.
pub(crate) fn run(root: &Path, repository: Option<&str>) -> Result<(), Box<dyn Error>> {
    let place = root.join("target/crates");
    let source = place.join("source");
    if source.exists() {
        fs::remove_dir_all(&source)?;
    }
    sources::extract(root, "HEAD", &source)?;
    let mut package = cargo();
    package.args(["package", "--target-dir"]).arg(&place).current_dir(&source);
    for name in LIBRARIES {
        let own = format!("{name} = {{ path");
        let dependency =
            format!("{name} = {{ package = \"{}\", version = \"{VERSION}\", path", published(name));
        replace(&source.join("Cargo.toml"), &own, &dependency)?;
        prepare(&source, name, repository)?;
        package.args(["--package", &published(name)]);
    }
    succeed(&mut package)?;
    try_out(root, &place.join("package"))?;
    for name in LIBRARIES {
        println!("{}.crate", unpacked(&place.join("package"), name).display());
    }
    Ok(())
}

/// Where cargo leaves the files of a package after it was built from them.
fn unpacked(packages: &Path, name: &str) -> PathBuf {
    packages.join(format!("{}-{VERSION}", published(name)))
}

/// Follows the README of `raft-runtime` in a new crate outside of this repository, which names the
/// packages as the registry will.
fn try_out(root: &Path, packages: &Path) -> Result<(), Box<dyn Error>> {
    let readme = fs::read_to_string(unpacked(packages, "raft-runtime").join("README.md"))?;
    let program = readme.split("```rust\n").nth(1).and_then(|rest| rest.split("```").next());
    let mut manifest = format!("{USER}\nraft-runtime = \"{VERSION}\"\n\n[patch.crates-io]\n");
    for name in ["raft-core", "raft-storage", "raft-net", "raft-runtime"] {
        let path = unpacked(packages, name);
        writeln!(manifest, "{} = {{ path = '{}' }}", published(name), path.display())?;
    }
    let user = std::env::temp_dir().join(format!("raft-user-{}", std::process::id()));
    fs::create_dir_all(user.join("src"))?;
    fs::write(user.join("Cargo.toml"), manifest)?;
    fs::write(user.join("src/main.rs"), program.ok_or("the README has no program")?)?;
    let mut run = cargo();
    // With the profiles of the packages, so that their dependencies are not built again.
    run.args(["run", "--config"]).arg(root.join(".cargo/config.toml"));
    run.arg("--target-dir").arg(root.join("target/crates"));
    let result = succeed(run.current_dir(&user));
    fs::remove_dir_all(user)?;
    result
}

/// The name of a crate's package in the registry.
fn published(name: &str) -> String {
    match name {
        "raft-runtime" => name.into(),
        _ => name.replacen("raft-", "raft-runtime-", 1),
    }
}

/// Adds what a package needs and the crate in the repository does not have.
fn prepare(source: &Path, name: &str, repository: Option<&str>) -> Result<(), Box<dyn Error>> {
    let (folder, published) = (source.join("crates").join(name), published(name));
    let documentation = format!("https://docs.rs/{published}");
    let library = name.replace('-', "_");
    let manifest = folder.join("Cargo.toml");
    let mut head = format!("name = \"{published}\"\ndocumentation = \"{documentation}\"");
    if let Some(repository) = repository {
        write!(head, "\nrepository = \"{repository}\"")?;
    }
    replace(&manifest, &format!("name = \"{name}\""), &head)?;
    let library_and_docs = format!(
        "[lib]\nname = \"{library}\"\n\n[package.metadata.docs.rs]\nall-features = true\n\n[lints]"
    );
    replace(&manifest, "[lints]", &library_and_docs)?;
    replace(&manifest, "publish.workspace = true\n", "")?;
    for licence in ["LICENSE-APACHE", "LICENSE-MIT"] {
        fs::copy(source.join(licence), folder.join(licence))?;
    }
    let readme = folder.join("README.md");
    let mut text = fs::read_to_string(&readme)?;
    writeln!(text, "\nThe package `{published}` has the library `{library}`.")?;
    writeln!(text, "[Documentation]({documentation})")?;
    Ok(fs::write(readme, text)?)
}

/// Replaces the first occurrence of `old` in a file.
fn replace(path: &Path, old: &str, new: &str) -> Result<(), Box<dyn Error>> {
    let text = fs::read_to_string(path)?;
    if !text.contains(old) {
        return Err(format!("{}: no {old:?}, which the package changes", path.display()).into());
    }
    Ok(fs::write(path, text.replacen(old, new, 1))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_packaged_crate_depends_only_on_packaged_ones() {
        for name in LIBRARIES {
            let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../crates").join(name);
            let manifest = fs::read_to_string(folder.join("Cargo.toml")).unwrap();
            let lines = manifest.lines().take_while(|line| *line != "[dev-dependencies]");
            let keys = lines.filter_map(|line| line.split(['.', ' ']).next());
            for used in keys.filter(|key| key.starts_with("raft-")) {
                assert!(LIBRARIES.contains(&used), "{name} needs {used}");
            }
        }
    }
}
