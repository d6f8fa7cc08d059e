//! The data that each release stored opens whole. `data/README.md` describes the archives.

mod continuous_backups;
mod library;
mod members;
mod pasts;
mod server;
mod values;

use std::fs::{self, File};
use std::io::BufReader;
use std::path::Path;

use lzma_rust2::XzReader;
use serde::de::DeserializeOwned;
use tempfile::TempDir;

/// Unpacks the archive `data/VERSION/NAME.tar.xz` into a temporary directory.
fn unpack(version: &str, name: &str) -> TempDir {
    let path = format!("{}/data/{version}/{name}.tar.xz", env!("CARGO_MANIFEST_DIR"));
    let packed = BufReader::new(File::open(path).unwrap());
    let dir = TempDir::new().unwrap();
    tar::Archive::new(XzReader::new(packed, false)).unpack(dir.path()).unwrap();
    dir
}

/// Reads a file that holds JSON, which includes a plain number.
fn read_json<T: DeserializeOwned>(path: impl AsRef<Path>) -> T {
    serde_json::from_slice(&fs::read(path).unwrap()).unwrap()
}
