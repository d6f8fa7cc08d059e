//! The other systems: what compiles for them, and what runs under an emulator.
//!
//! `docs/server/sizing.md` says what this proves. The emulated tests cover the library's storage,
//! file formats, clusters, and clients. On arm64, they also start `raftd` on the data of each
//! release. No emulator shows that a disk is durable.

use std::error::Error;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use crate::{cargo, succeed};

const ARM: &str = "aarch64-unknown-linux-gnu";
const WINDOWS: &str = "x86_64-pc-windows-gnu";
const MAC: &str = "aarch64-apple-darwin";

const QEMU: &str = "qemu-aarch64 -L /usr/aarch64-linux-gnu";

/// Each system with its target, the programs that it needs, and their packages in Debian.
const SYSTEMS: [(&str, &str, &[&str], &str); 3] = [
    (
        "arm64",
        ARM,
        &["aarch64-linux-gnu-gcc", "qemu-aarch64"],
        "gcc-aarch64-linux-gnu libc6-dev-arm64-cross qemu-user",
    ),
    ("windows", WINDOWS, &["x86_64-w64-mingw32-gcc", "wine"], "gcc-mingw-w64-x86-64 wine wine64"),
    ("macos", MAC, &[], ""),
];

/// What compiles everywhere, beside the crates that it depends on.
const PORTABLE: &str = "-p raft-runtime -p raft-sim -p raftctl";

/// The contract of storages, the files of released versions, and clusters with their clients.
const TESTS: [&str; 3] = [
    "--lib -- contract",
    "--test storage -- golden",
    "--test runtime -- cluster:: durable:: remote::",
];

/// Checks the named systems, or all.
pub(crate) fn run(root: &Path, names: &[&str]) -> Result<(), Box<dyn Error>> {
    if let Some(name) = names.iter().find(|name| SYSTEMS.iter().all(|it| it.0 != **name)) {
        return Err(format!("unknown system {name:?}: expected arm64, windows or macos").into());
    }
    for (name, target, programs, packages) in SYSTEMS {
        if !names.is_empty() && !names.contains(&name) {
            continue;
        }
        println!("== {name}");
        let is_missing = |it: &&&str| Command::new(it).arg("--version").output().is_err();
        if let Some(program) = programs.iter().find(is_missing) {
            return Err(format!("{program} is missing: apt-get install {packages}").into());
        }
        require_std(target)?;
        let raftd = if target == WINDOWS { "" } else { "-p raftd" };
        let lint = format!("clippy --all-features {PORTABLE} {raftd} -- -D warnings");
        succeed(&mut cross(root, target, &lint))?;
        if target == WINDOWS {
            complete_wine(root)?;
        }
        for tests in TESTS.iter().filter(|_| target != MAC) {
            succeed(&mut cross(
                root,
                target,
                &format!("test -p raft-persistence -p raft-host -p raft-runtime {tests}"),
            ))?;
        }
        if target == ARM {
            open_released_data(root)?;
        }
    }
    Ok(())
}

pub(crate) fn require_std(target: &str) -> Result<(), Box<dyn Error>> {
    let found =
        Command::new("rustc").args(["--print=target-libdir", "--target", target]).output()?;
    if Path::new(String::from_utf8(found.stdout)?.trim()).exists() {
        return Ok(());
    }
    let remedy = format!("install it, or take `rust` and `rust-std-{target}` from conda-forge");
    succeed(Command::new("rustup").args(["target", "add", target])).map_err(|error| {
        format!("the standard library of {target} is missing: {error}; {remedy}").into()
    })
}

/// Rust's standard library needs a function that Wine has had only since version 8.14.
fn complete_wine(root: &Path) -> Result<(), Box<dyn Error>> {
    const CODE: &str = "unsigned char SystemFunction036(void *, unsigned long);
        int ProcessPrng(void *to, unsigned long long len) { return SystemFunction036(to, len); }";
    let folder = root.join(format!("target/systems/{WINDOWS}/debug/deps"));
    fs::write(folder.join("random.c"), CODE)?;
    let mut compile = Command::new("x86_64-w64-mingw32-gcc");
    compile.args(["-shared", "-o", "bcryptprimitives.dll", "random.c", "-ladvapi32"]);
    succeed(compile.current_dir(folder))
}

/// A command of cargo for another system.
fn cross(root: &Path, target: &str, words: &str) -> Command {
    let (mut command, mut words) = (cargo(), words.split_whitespace());
    command.args(words.next()).args(["--locked", "--target", target]).args(words);
    command.current_dir(root).env("CARGO_TARGET_DIR", root.join("target/systems")).envs([
        ("CARGO_INCREMENTAL", "0"),
        ("CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER", "aarch64-linux-gnu-gcc"),
        ("CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_RUNNER", QEMU),
        ("CARGO_TARGET_X86_64_PC_WINDOWS_GNU_RUNNER", "wine"),
        ("WINEDEBUG", "-all"),
        // An emulator is several times slower, and the tests have timeouts of elections.
        ("RUST_TEST_THREADS", "2"),
        // Apple's headers may not be copied. Only types are checked, so no C code is needed.
        ("CC_aarch64_apple_darwin", "true"),
        ("CXX_aarch64_apple_darwin", "true"),
        ("AR_aarch64_apple_darwin", "true"),
    ]);
    command.env("WINEPREFIX", root.join("target/systems/wine"));
    command
}

/// Starts three emulated members of `raftd` on the data of each released version.
fn open_released_data(root: &Path) -> Result<(), Box<dyn Error>> {
    succeed(&mut cross(root, ARM, "build -p raftd --bin raftd"))?;
    let script = root.join("target/systems/raftd");
    let run = format!("exec {QEMU} \"$(dirname \"$0\")/{ARM}/debug/raftd\" \"$@\"");
    fs::write(&script, format!("#!/bin/sh\n{run}\n"))?;
    fs::set_permissions(&script, fs::Permissions::from_mode(0o755))?;
    let mut test = cargo();
    test.args(["test", "--locked", "--workspace", "--test", "e2e", "released::"]);
    succeed(test.current_dir(root).env("RAFT_TESTS_RAFTD", script).env("RUST_TEST_THREADS", "1"))
}
