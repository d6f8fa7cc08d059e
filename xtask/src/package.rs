//! The Debian package of `raftd` and `raftctl`, made with `dpkg-deb`.
//!
//! The installed files are in `dist`, and the programs generate their manuals and completions.

mod libraries;

use std::error::Error;
use std::fmt::Write as _;
use std::fs::{self, File};
use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use flate2::Compression;
use flate2::write::GzEncoder;

use crate::sources::NEWEST;
use crate::{cargo, succeed};

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The programs; their packages have the same names.
const PROGRAMS: [&str; 2] = ["raftd", "raftctl"];

/// Files of the repository, and where the package has them.
const FILES: &[(&str, &str)] = &[
    ("dist/raftd.service", "usr/lib/systemd/system/raftd.service"),
    ("dist/raftd.default", "etc/default/raftd"),
    ("dist/debian/copyright", "usr/share/doc/raftd/copyright"),
    ("docs/server/monitoring/alerts.yml", "usr/share/doc/raftd/examples/alerts.yml"),
    ("docs/server/monitoring/dashboard.json", "usr/share/doc/raftd/examples/dashboard.json"),
    ("dist/debian/conffiles", "DEBIAN/conffiles"),
    ("dist/debian/postinst", "DEBIAN/postinst"),
    ("dist/debian/prerm", "DEBIAN/prerm"),
    ("dist/debian/postrm", "DEBIAN/postrm"),
];

/// Directories of completions, by shell.
const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "usr/share/bash-completion/completions/raftctl"),
    ("zsh", "usr/share/zsh/vendor-completions/_raftctl"),
    ("fish", "usr/share/fish/vendor_completions.d/raftctl.fish"),
];

/// Builds the programs and the package, and prints the path of the package.
pub(crate) fn run(root: &Path) -> Result<PathBuf, Box<dyn Error>> {
    let architecture = match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => return Err(format!("no Debian architecture is known for {other}").into()),
    };
    let place = root.join("target/package");
    let tree = place.join("raftd");
    if tree.exists() {
        fs::remove_dir_all(&tree)?;
    }
    for program in PROGRAMS {
        let mut build = cargo();
        build.args(["build", "--release", "--locked", "--package", program, "--bin", program]);
        succeed(build.arg("--all-features").current_dir(root))?;
        copy(&root.join("target/release").join(program), &tree.join("usr/bin").join(program))?;
    }
    for (source, target) in FILES {
        copy(&root.join(source), &tree.join(target))?;
    }
    manuals(root, &tree)?;
    let documents = tree.join("usr/share/doc/raftd");
    copy_pages(&root.join("docs"), &documents.join("docs"))?;
    fs::write(documents.join("libraries"), libraries::licences(root)?)?;
    fs::write(documents.join("changelog"), changelog(root)?)?;
    compress(&[documents.join("libraries"), documents.join("changelog")])?;
    let control = control(&fs::read_to_string(root.join("dist/debian/control"))?, &tree)?;
    fs::write(tree.join("DEBIAN/control"), control.replace("@ARCHITECTURE@", architecture))?;
    set_modes(&tree)?;

    let package = place.join(format!("raftd_{VERSION}_{architecture}.deb"));
    let mut pack = Command::new("dpkg-deb");
    succeed(pack.args(["--root-owner-group", "--build"]).arg(&tree).arg(&package))?;
    println!("{}", package.display());
    Ok(package)
}

/// Builds the package and the last release, and runs the commands of the server manual.
pub(crate) fn runbooks(root: &Path, arguments: &[&str]) -> Result<(), Box<dyn Error>> {
    let previous = root.join("target/upgrade");
    let mut build = cargo();
    build.args(["build", "--locked", "--bin", "raftd", "--bin", "raftctl", "--target-dir"]);
    succeed(build.arg(&previous).current_dir(NEWEST.sources(root)?))?;
    let mut program = Command::new(root.join("testing/runbooks/runbooks.py"));
    succeed(program.arg(run(root)?).arg("--previous").arg(previous.join("debug")).args(arguments))
}

fn copy(source: &Path, target: &Path) -> Result<(), Box<dyn Error>> {
    let folder = target.parent().ok_or("a file of the package has a folder")?;
    fs::create_dir_all(folder)?;
    match fs::copy(source, target) {
        Ok(_) => Ok(()),
        Err(error) => Err(format!("{}: {error}", source.display()).into()),
    }
}

/// Copies the manual, whose pages the errors of the programs name.
fn copy_pages(source: &Path, target: &Path) -> Result<(), Box<dyn Error>> {
    for entry in fs::read_dir(source)? {
        let entry = entry?;
        let (path, target) = (entry.path(), target.join(entry.file_name()));
        if path.is_dir() {
            copy_pages(&path, &target)?;
        } else if path.extension().is_some_and(|extension| extension == "md") {
            copy(&path, &target)?;
        }
    }
    Ok(())
}

/// Manual pages and completions, which the programs make from the definitions of their flags.
fn manuals(root: &Path, tree: &Path) -> Result<(), Box<dyn Error>> {
    let raftctl = tree.join("usr/bin/raftctl");
    for (shell, target) in COMPLETIONS {
        let completion = Command::new(&raftctl).args(["completion", shell]).output()?;
        if !completion.status.success() {
            return Err(format!("raftctl completion {shell}: {}", completion.status).into());
        }
        let target = tree.join(target);
        fs::create_dir_all(target.parent().ok_or("a file of the package has a folder")?)?;
        fs::write(target, completion.stdout)?;
    }
    let (commands, services) = (tree.join("usr/share/man/man1"), tree.join("usr/share/man/man8"));
    fs::create_dir_all(&commands)?;
    fs::create_dir_all(&services)?;
    succeed(Command::new(&raftctl).arg("manual").arg(&commands))?;
    let mut server = cargo();
    server.args(["run", "--locked", "--quiet", "--package", "raftd", "--example", "manual"]);
    succeed(server.arg("--").arg(tree).current_dir(root))?;
    compress(&files(&commands)?)?;
    compress(&files(&services)?)
}

fn files(folder: &Path) -> Result<Vec<PathBuf>, Box<dyn Error>> {
    let entries = fs::read_dir(folder)?.map(|entry| entry.map(|entry| entry.path()));
    Ok(entries.collect::<Result<_, _>>()?)
}

/// The changelog in the format of Debian, which dates each version.
fn changelog(root: &Path) -> Result<String, Box<dyn Error>> {
    let mut log = Command::new("git");
    let log = log.args(["log", "-1", "--format=%aD"]).current_dir(root).output()?;
    let date = String::from_utf8(log.stdout)?;
    let page = fs::read_to_string(root.join("CHANGELOG.md"))?;
    let mut changes = String::new();
    for section in page.split("\n## ").skip(1) {
        let (version, text) = section.split_once('\n').ok_or("a version has changes")?;
        write!(changes, "raftd ({version}) unstable; urgency=medium\n\n")?;
        for line in text.trim().lines() {
            writeln!(changes, "  {line}")?;
        }
        write!(changes, "\n -- the raft project authors <>  {}\n\n", date.trim())?;
    }
    Ok(changes)
}

/// Compresses files in place.
fn compress(files: &[PathBuf]) -> Result<(), Box<dyn Error>> {
    for path in files {
        let target = File::create(format!("{}.gz", path.display()))?;
        let mut encoder = GzEncoder::new(target, Compression::best());
        encoder.write_all(&fs::read(path)?)?;
        encoder.finish()?;
        fs::remove_file(path)?;
    }
    Ok(())
}

/// The control file for what the tree has.
fn control(template: &str, tree: &Path) -> Result<String, Box<dyn Error>> {
    let mut needed = (0, 0);
    for program in PROGRAMS {
        needed = needed.max(glibc(&fs::read(tree.join("usr/bin").join(program))?));
    }
    Ok(template
        .replace("@VERSION@", VERSION)
        .replace("@GLIBC@", &format!("{}.{}", needed.0, needed.1))
        .replace("@KIBIBYTES@", &(bytes(tree)? / 1024).to_string()))
}

/// The newest version of the C library whose functions a program calls: it names each version that
/// it needs, as in `GLIBC_2.34`.
fn glibc(program: &[u8]) -> (u32, u32) {
    const MARK: &[u8] = b"GLIBC_";
    let places = program.windows(MARK.len()).enumerate().filter(|(_, window)| *window == MARK);
    let versions = places.filter_map(|(at, _)| {
        let name = program[at + MARK.len()..].split(|byte| *byte == 0).next()?;
        let mut parts = std::str::from_utf8(name).ok()?.split('.').map(str::parse);
        Some((parts.next()?.ok()?, parts.next()?.ok()?))
    });
    versions.max().unwrap_or_default()
}

fn bytes(path: &Path) -> Result<u64, Box<dyn Error>> {
    if !path.is_dir() {
        return Ok(path.metadata()?.len());
    }
    files(path)?.iter().map(|path| bytes(path)).sum()
}

/// Gives the same permissions whatever the umask was.
fn set_modes(path: &Path) -> Result<(), Box<dyn Error>> {
    // Folders have this bit too.
    let is_executable = path.metadata()?.permissions().mode() & 0o100 != 0;
    let mode = if is_executable { 0o755 } else { 0o644 };
    fs::set_permissions(path, fs::Permissions::from_mode(mode))?;
    if path.is_dir() {
        files(path)?.iter().try_for_each(|path| set_modes(path))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::glibc;

    #[test]
    fn a_package_depends_on_the_newest_glibc_that_a_program_names() {
        let names = b"\0GLIBC_2.9\0GLIBC_PRIVATE\0GLIBC_2.34\0GLIBC_2.2.5\0fstat\0";
        assert_eq!(glibc(names), (2, 34));
        assert_eq!(glibc(b"static"), (0, 0));
    }
}
