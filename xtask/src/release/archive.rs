//! The `.tar.gz` archive of an architecture, and the tar format that the image uses too.

use std::error::Error;
use std::path::Path;
use std::{fs, io};

use tar::{Builder, EntryType, Header};

use super::contents::Contents;
use super::{Architecture, PROGRAMS, VERSION};
use crate::files;

/// Writes an archive whose `bin` and `share` folders can be copied to `/usr`.
pub(super) fn write(
    contents: &Contents,
    architecture: Architecture,
    folder: &Path,
) -> Result<(), Box<dyn Error>> {
    let name = format!("raftd-{VERSION}-linux-{}", architecture.name);
    let tree = files::empty_folder(contents.scratch.join("archive"))?;
    let top = tree.join(&name);
    for program in PROGRAMS {
        files::copy(&contents.program(program, architecture), &top.join("bin").join(program))?;
        files::copy(&contents.share(program), &top.join("share"))?;
    }
    files::copy(&contents.licenses(), &top.join("share/doc/raftd"))?;
    for file in ["README", "raftd.service", "raftd.default"] {
        files::copy(&contents.root.join("dist").join(file), &top.join(file))?;
    }
    let mut tar = Tar::new(contents.time);
    tar.add_tree(&tree)?;
    Ok(fs::write(folder.join(format!("{name}.tar.gz")), files::gzip(&tar.finish()?)?)?)
}

/// A tar file in memory, which records nothing about the machine or the user that built it.
pub(super) struct Tar {
    builder: Builder<Vec<u8>>,
    time: u64,
}

impl Tar {
    pub(super) fn new(time: u64) -> Self {
        Self { builder: Builder::new(Vec::new()), time }
    }

    /// Adds everything inside a folder, with root as the owner.
    pub(super) fn add_tree(&mut self, tree: &Path) -> Result<(), Box<dyn Error>> {
        for path in files::walk(tree)?.iter().skip(1) {
            let name = path.strip_prefix(tree)?;
            if path.is_dir() {
                self.add_folder(name, 0o755, 0)?;
            } else {
                let bytes = fs::read(path)?;
                let mut header = self.header(EntryType::Regular, files::mode(path)?, 0);
                header.set_size(bytes.len().try_into()?);
                self.builder.append_data(&mut header, name, bytes.as_slice())?;
            }
        }
        Ok(())
    }

    pub(super) fn add_folder(&mut self, name: &Path, mode: u32, owner: u64) -> io::Result<()> {
        let mut header = self.header(EntryType::Directory, mode, owner);
        self.builder.append_data(&mut header, name, io::empty())
    }

    pub(super) fn add_link(&mut self, name: &Path, target: &str) -> io::Result<()> {
        let mut header = self.header(EntryType::Symlink, 0o777, 0);
        self.builder.append_link(&mut header, name, target)
    }

    pub(super) fn finish(self) -> io::Result<Vec<u8>> {
        self.builder.into_inner()
    }

    fn header(&self, kind: EntryType, mode: u32, owner: u64) -> Header {
        let mut header = Header::new_gnu();
        header.set_entry_type(kind);
        header.set_mode(mode);
        header.set_uid(owner);
        header.set_gid(owner);
        header.set_mtime(self.time);
        header.set_size(0);
        header
    }
}
