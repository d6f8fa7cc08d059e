//! Builds the programs and generates the documents that the formats of a release have in common.

use std::error::Error;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::{Architecture, PROGRAMS, libraries, require};
use crate::{cargo, files, output, succeed, systems};

/// The completions of `raftctl`, by shell.
const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "bash-completion/completions/raftctl"),
    ("zsh", "zsh/vendor-completions/_raftctl"),
    ("fish", "fish/vendor_completions.d/raftctl.fish"),
];

/// The files that go into archives, packages, and images.
pub(super) struct Contents {
    pub(super) root: PathBuf,
    /// A folder for intermediate files.
    pub(super) scratch: PathBuf,
    /// The time of the commit in Unix seconds. Every packed file gets it, so that packing the same
    /// programs again gives the same checksums.
    pub(super) time: u64,
}

impl Contents {
    pub(super) fn build(
        root: &Path,
        architectures: &[Architecture],
    ) -> Result<Self, Box<dyn Error>> {
        require("cargo-zigbuild", "--version")?;
        require("dpkg-deb", "--version")?;
        let time =
            output(Command::new("git").args(["log", "-1", "--format=%ct"]).current_dir(root));
        let contents = Self {
            root: root.to_owned(),
            time: time?.trim().parse()?,
            scratch: files::empty_folder(root.join("target/release-files"))?,
        };
        for architecture in architectures {
            systems::require_std(architecture.target)?;
            let mut build = cargo();
            build.args(["zigbuild", "--release", "--locked", "--target", architecture.target]);
            build.args(PROGRAMS.map(|program| format!("--package={program}")));
            succeed(build.arg("--target-dir").arg(root.join("target")).current_dir(root))?;
        }
        contents.generate_manuals()?;
        contents.collect_documents()?;
        Ok(contents)
    }

    pub(super) fn program(&self, name: &str, architecture: Architecture) -> PathBuf {
        self.root.join("target").join(architecture.target).join("release").join(name)
    }

    /// The folder with what belongs in `/usr/share` for a program.
    pub(super) fn share(&self, program: &str) -> PathBuf {
        self.scratch.join(program).join("usr/share")
    }

    /// The folder with the licenses that have to accompany every copy of the programs.
    pub(super) fn licenses(&self) -> PathBuf {
        self.scratch.join("licenses")
    }

    /// The programs generate manual pages and completions from the definitions of their flags.
    fn generate_manuals(&self) -> Result<(), Box<dyn Error>> {
        let mut build = cargo();
        // With the whole workspace selected, Cargo reuses what `cargo test` has built.
        build.args(["build", "--locked", "--workspace", "--bin=raftctl", "--example=manual"]);
        succeed(build.arg("--target-dir").arg(self.root.join("target")).current_dir(&self.root))?;
        let programs = self.root.join("target/debug");

        succeed(Command::new(programs.join("examples/manual")).arg(self.scratch.join("raftd")))?;
        files::compress_all(&self.share("raftd").join("man/man8"))?;

        let (raftctl, share) = (programs.join("raftctl"), self.share("raftctl"));
        for (shell, name) in COMPLETIONS {
            let completion = output(Command::new(&raftctl).args(["completion", shell]))?;
            files::write(&share.join(name), completion.as_bytes())?;
        }
        let pages = files::empty_folder(share.join("man/man1"))?;
        succeed(Command::new(&raftctl).arg("manual").arg(&pages))?;
        files::compress_all(&pages)
    }

    fn collect_documents(&self) -> Result<(), Box<dyn Error>> {
        // The errors of the programs name pages of the manual.
        let documents = self.share("raftd").join("doc/raftd");
        files::copy(&self.root.join("docs"), &documents.join("docs"))?;
        for program in PROGRAMS {
            let readme = self.share(program).join("doc").join(program).join("README");
            files::copy(&self.root.join("dist/README"), &readme)?;
        }
        for name in ["alerts.yml", "dashboard.json"] {
            let source = self.root.join("docs/server/monitoring").join(name);
            files::copy(&source, &documents.join("examples").join(name))?;
        }
        for name in ["LICENSE-APACHE", "LICENSE-MIT"] {
            files::copy(&self.root.join(name), &self.licenses().join(name))?;
        }
        Ok(fs::write(self.licenses().join("libraries"), libraries::licences(&self.root)?)?)
    }
}
