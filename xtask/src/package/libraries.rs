//! The licences of the linked libraries, which require that copies of the programs include them.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::fmt::Write as _;
use std::fs;
use std::path::Path;

use serde_json::Value;

use super::{PROGRAMS, files};
use crate::cargo;

/// How the names of files with licences and notices begin.
const NAMES: [&str; 4] = ["LICENSE", "LICENCE", "COPYING", "NOTICE"];

/// Each text with the libraries that have it.
pub(super) fn licences(root: &Path) -> Result<String, Box<dyn Error>> {
    let linked = linked(root)?;
    let described = output(root, &["metadata", "--locked", "--format-version=1"])?;
    let described: Value = serde_json::from_str(&described)?;
    let mut texts: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for package in described["packages"].as_array().ok_or("cargo metadata names no packages")? {
        let word = |key: &str| package[key].as_str().unwrap_or_default();
        let id = format!("{} v{}", word("name"), word("version"));
        if package["source"].is_null() || !linked.contains(&id) {
            continue;
        }
        let label = format!("{id} ({})", word("license"));
        let folder = Path::new(word("manifest_path")).parent().ok_or("a manifest has a folder")?;
        // A crate that wraps a C library has its licence in the folder of that library.
        let wrapped = word("name").strip_prefix("lib").and_then(|name| name.strip_suffix("-sys"));
        let wrapped = wrapped.and_then(|name| files(&folder.join(name)).ok()).unwrap_or_default();
        for path in files(folder)?.into_iter().chain(wrapped) {
            let name = path.file_name().unwrap_or_default().to_string_lossy().to_uppercase();
            if path.is_file() && NAMES.iter().any(|start| name.starts_with(start)) {
                texts.entry(fs::read_to_string(path)?).or_default().push(label.clone());
            }
        }
    }
    let mut page = String::from("Libraries in raftd and raftctl, and their licences.\n");
    for (text, libraries) in texts {
        let rule = "=".repeat(80);
        write!(page, "\n{rule}\n{}\n{rule}\n\n{}\n", libraries.join("\n"), text.trim_end())?;
    }
    Ok(page)
}

/// Names and versions of the libraries that are linked on this platform.
fn linked(root: &Path) -> Result<BTreeSet<String>, Box<dyn Error>> {
    let mut arguments =
        vec!["tree", "--locked", "--edges=normal", "--prefix=none", "--all-features"];
    arguments.extend(PROGRAMS.iter().flat_map(|package| ["--package", package]));
    let tree = output(root, &arguments)?;
    let ids = tree.lines().map(|line| line.split(' ').take(2).collect::<Vec<_>>().join(" "));
    Ok(ids.collect())
}

fn output(root: &Path, arguments: &[&str]) -> Result<String, Box<dyn Error>> {
    let output = cargo().args(arguments).current_dir(root).output()?;
    if !output.status.success() {
        let cause = String::from_utf8_lossy(&output.stderr);
        return Err(format!("cargo {}: {cause}", arguments.join(" ")).into());
    }
    Ok(String::from_utf8(output.stdout)?)
}
