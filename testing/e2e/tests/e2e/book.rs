//! The guide is true: what a newcomer types from it compiles, runs, and finds the bug it promises.
//!
//! Tests start in the order of their names. In CI this one takes the longest, so its file has a
//! name that sorts early.

mod service;

use std::fs;
use std::path::Path;
use std::process::Output;

use raft_tests::{Ports, libraries, may_skip};
use tempfile::TempDir;
use tokio::process::Command;

use crate::program::{Program, kill};

const FIRST_APPLICATION: &str =
    include_str!("../../../../docs/getting-started/first-application.md");
const SIMULATOR: &str = include_str!("../../../../docs/library/simulator.md");

/// Writes the code of a chapter into its files: the line above each block has the name of the file,
/// and whether the block is appended.
fn follow(chapter: &str, dir: &Path) {
    let root = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
    let mut lines = chapter.lines();
    while let Some(line) = lines.next() {
        let Some((path, rest)) = line.strip_prefix('`').and_then(|line| line.split_once('`'))
        else {
            continue;
        };
        let is_at_end = rest == ", at the end:";
        if !is_at_end && rest != ":" {
            continue;
        }
        let mut code =
            if is_at_end { fs::read_to_string(dir.join(path)).unwrap() } else { String::new() };
        let block = lines.by_ref().skip_while(|line| !line.starts_with("```")).skip(1);
        for line in block.take_while(|line| *line != "```") {
            code.extend([&*line.replace("../raft", root), "\n"]);
        }
        fs::create_dir_all(dir.join(path).parent().unwrap()).unwrap();
        fs::write(dir.join(path), code).unwrap();
    }
}

/// Builds the program of the guide, or builds and runs its tests. CI calls cargo as the
/// reader does, which checks the manifest too, but builds all dependencies again.
async fn build(dir: &Path, is_test: bool) -> Output {
    let target = std::env::current_exe().unwrap().ancestors().nth(3).unwrap().join("guide");
    // Other tests run at the same time, and some of them have deadlines.
    let mut command = Command::new("nice");
    command.arg("-n19").current_dir(dir);
    if !may_skip() {
        command.args([env!("CARGO"), if is_test { "test" } else { "build" }, "--offline"]);
        command.envs([("CARGO_PROFILE_DEV_DEBUG", "false"), ("CARGO_INCREMENTAL", "0")]);
        let output = command.arg("--target-dir").arg(&target).output().await.unwrap();
        _ = std::os::unix::fs::symlink(target.join("debug/stock"), dir.join("stock"));
        return output;
    }
    command.args(["rustc", "--edition=2024", "src/main.rs", "-o", "stock"]);
    command.args(libraries(&["raft_runtime", "raft_sim", "serde", "tokio"]));
    let built = command.args(is_test.then_some("--test")).output().await.unwrap();
    if !is_test || !built.status.success() {
        return built;
    }
    Command::new(dir.join("stock")).output().await.unwrap()
}

fn text(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned()
}

/// A crate outside the workspace, which depends on `raft-runtime` and tokio alone: three processes
/// serve a client, two are killed in turn, and nothing that was sold is forgotten. Then its test in
/// the simulator passes, and fails once the state forgets something in its snapshots.
#[tokio::test(flavor = "multi_thread")]
async fn a_newcomer_follows_the_guide() {
    let (dir, ports) = (TempDir::new().unwrap(), Ports::lease());
    let dir = dir.path();
    follow(FIRST_APPLICATION, dir);
    follow(SIMULATOR, dir);
    let lock = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../Cargo.lock");
    fs::copy(lock, dir.join("Cargo.lock")).unwrap();
    let mut code = fs::read_to_string(dir.join("src/main.rs")).unwrap();
    let blocks = FIRST_APPLICATION.split("```").skip(1).step_by(2);
    assert!(blocks.map(|block| block.lines().count() - 1).sum::<usize>() < 100);
    for member in 0..3 {
        for (first, port) in [(7001, ports.peer(member)), (8001, ports.client(member))] {
            let address = format!(":{}\"", first + member);
            assert!(code.contains(&address), "{address}");
            code = code.replace(&address, &format!(":{port}\""));
        }
    }
    fs::write(dir.join("src/main.rs"), &code).unwrap();
    let built = build(dir, false).await;
    assert!(built.status.success(), "{}", text(&built));
    assert!(!text(&built).contains("src/main.rs:"), "a warning: {}", text(&built));

    let program = dir.join("stock");
    let start = |what: &str, n: u64| Program::start(&program, &[what.into(), n.to_string()], dir);
    let mut branches = [1, 2, 3].map(|id| start("serve", id));
    assert_eq!(start("buy", 5).whole().await, ["left: Ok(5)", "sold: 0"]);
    kill(branches[0].child.id().unwrap());
    branches[0].child.wait().await.unwrap();
    assert_eq!(start("sell", 2).whole().await, ["left: Ok(3)", "sold: 2"]);
    branches[0] = start("serve", 1);
    kill(branches[1].child.id().unwrap());
    assert_eq!(start("sell", 4).whole().await, ["left: Err(\"only 3 left\")", "sold: 2"]);
    drop(branches);

    let tested = build(dir, true).await;
    assert!(tested.status.success(), "{}", text(&tested));
    let forgetful = code.replace("    sold: u64,", "    #[serde(skip)]\n    sold: u64,");
    assert_ne!(forgetful, code);
    fs::write(dir.join("src/main.rs"), forgetful).unwrap();
    let tested = build(dir, true).await;
    assert!(text(&tested).contains("RAFT_SIM_SEED="), "{}", text(&tested));
}
