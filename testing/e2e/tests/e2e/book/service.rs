//! Follows the tutorial "Build a production service" by running its shell blocks in one Bash
//! session, on free ports.
//!
//! As in the runbooks, a line that starts with `#>` must match a line of its block's output, and
//! `…` matches any text. For example, `#> restored …` matches `restored the state at index 7`.
//!
//! The page's `cargo` commands compile every dependency again, so only a thorough run executes
//! them. Other runs use the programs of `examples/stock`, which have the same code as the page.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use raft_tests::{Log, Ports, Process, TIMEOUT, ended, example, raftctl, skip};
use tempfile::TempDir;
use tokio::time::timeout;

use super::{follow, text};
use crate::thorough;

const PAGE: &str = include_str!("../../../../../docs/getting-started/production-service.md");
const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

/// The directory that the page's `cargo new` creates.
const CRATE: &str = "stock-service";

/// The line that the script prints after each block.
const END_OF_BLOCK: &str = "=== end of block ===";

/// Runs before the page's commands. The trap keeps the nodes from outliving the script. They can't
/// watch their standard input instead, because a background job has none.
///
/// A busy machine can cause an election or a timeout at any moment, so `raftctl` is retried. That
/// is safe because the page uses it only for commands that can be repeated.
const PRELUDE: &str = r#"
set -eo pipefail
unset RAFTD_EXIT_WITH_STDIN
trap 'kill -9 $(jobs -p) 2> /dev/null || true' EXIT
raftctl() { until command raftctl "$@"; do sleep 0.2; done; }
"#;

/// Returns the contents of the code blocks in one language.
fn blocks<'a>(page: &'a str, language: &str) -> Vec<&'a str> {
    let fenced = page.split("```").skip(1).step_by(2);
    fenced.filter_map(|block| block.strip_prefix(language)?.strip_prefix('\n')).collect()
}

/// Returns a file of `examples/stock` without its opening comment and lint attributes.
fn example_code(name: &str) -> String {
    let code = fs::read_to_string(format!("{ROOT}/examples/stock/{name}")).unwrap();
    let is_header =
        |line: &&str| line.is_empty() || line.starts_with("//!") || line.starts_with("#![");
    code.lines().skip_while(is_header).flat_map(|line| [line, "\n"]).collect()
}

/// Replaces the page's ports, such as `:7102` and `:710$id`, with leased ones.
fn on_free_ports(page: &str, ports: &Ports) -> String {
    // The ports of one kind are consecutive, and a block has enough client ports for two kinds.
    let kinds = [
        (":700", ports.peer(0)),
        (":710", ports.client(0)),
        (":720", ports.proxy(0)),
        (":730", ports.client(4)),
    ];
    let mut page = page.to_owned();
    for (prefix, base) in kinds {
        page = page.replace(&format!("{prefix}$id"), &format!(":$(({base} + id))"));
        for id in 1..=3 {
            page = page.replace(&format!("{prefix}{id}"), &format!(":{}", base + id));
        }
    }
    assert!(!page.contains("127.0.0.1:7"), "the page has a port that the test doesn't replace");
    page
}

/// Returns whether a line is the expected one, in which `…` stands for any text.
fn is_match(expected: &str, line: &str) -> bool {
    let Some((start, rest)) = expected.split_once('…') else { return expected == line };
    let Some(line) = line.strip_prefix(start) else { return false };
    (0..=line.len()).filter_map(|skipped| line.get(skipped..)).any(|end| is_match(rest, end))
}

/// Runs a block of `cargo` commands, and returns what they printed.
async fn run_cargo(block: &str, dir: &Path) -> String {
    // Other tests run at the same time, and some of them have deadlines.
    let mut command = tokio::process::Command::new("nice");
    command.args(["-n19", "bash", "-ec", block]).current_dir(dir).env_remove("CARGO_TARGET_DIR");
    command.envs([
        ("CARGO_NET_OFFLINE", "true"),
        ("CARGO_PROFILE_DEV_DEBUG", "false"),
        ("CARGO_INCREMENTAL", "0"),
    ]);
    let output = command.output().await.unwrap();
    assert!(output.status.success(), "{block}{}", text(&output));
    text(&output)
}

/// Runs the blocks in one shell, and returns the output of each.
async fn run_session(blocks: &[&str], dir: &Path) -> Vec<String> {
    let steps = blocks.iter().flat_map(|block| [*block, "echo ", END_OF_BLOCK, "\n"]);
    let script: String = [PRELUDE].into_iter().chain(steps).collect();
    let mut command = Command::new("bash");
    command.args(["-c", &script]).current_dir(dir).env("no_proxy", "*");
    let log = Log::new();
    let mut shell = Process::start(command, log.collector()).unwrap();
    if timeout(TIMEOUT, shell.ended()).await.is_err() {
        // Unlike SIGKILL, this signal lets the shell run its trap.
        shell.terminate();
    }
    let status = ended(&mut shell).await;
    let printed = log.lines().join("\n");
    let node_log = |id| fs::read_to_string(dir.join(format!("node-{id}.log"))).unwrap_or_default();
    assert!(status.success(), "{status}\n{printed}\n{}", [1, 2, 3].map(node_log).join("\n"));
    printed.split_terminator(END_OF_BLOCK).map(str::to_owned).collect()
}

#[test]
fn the_tutorial_and_the_readme_show_the_code_of_the_example() {
    assert_eq!(blocks(PAGE, "rust"), ["stock.rs", "main.rs", "client.rs"].map(example_code));
    let readme = blocks(include_str!("../../../../../README.md"), "rust,ignore");
    assert!(example_code("main.rs").ends_with(readme[0]), "{}", readme[0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_newcomer_runs_a_service_and_restores_it() {
    let has_tools = "openssl version | grep ^OpenSSL && curl --version";
    let probe = Command::new("bash").args(["-c", has_tools]).output();
    if !probe.is_ok_and(|output| output.status.success()) {
        return skip("the tutorial needs bash, OpenSSL, and curl");
    }
    let (parent, ports) = (TempDir::new().unwrap(), Ports::lease());
    let dir = parent.path().join(CRATE);
    let page = on_free_ports(PAGE, &ports);
    let (cargo, session): (Vec<&str>, Vec<&str>) =
        blocks(&page, "sh").into_iter().partition(|block| block.starts_with("cargo "));
    let [create, build] = cargo[..] else { panic!("unexpected cargo commands: {cargo:?}") };

    if thorough::times() > 1 {
        symlink(ROOT, parent.path().join("raft")).unwrap();
        run_cargo(create, parent.path()).await;
        follow(&page, &dir);
        // These versions of the dependencies are already downloaded.
        fs::copy(format!("{ROOT}/Cargo.lock"), dir.join("Cargo.lock")).unwrap();
        let printed = run_cargo(build, &dir).await;
        assert!(!printed.contains("--> src/"), "a warning: {printed}");
    } else {
        follow(&page, &dir);
        let programs = dir.join("target/debug");
        fs::create_dir_all(&programs).unwrap();
        for program in [example("stock"), example("stock_client"), raftctl()] {
            symlink(&program, programs.join(program.file_name().unwrap())).unwrap();
        }
    }

    let outputs = run_session(&session, &dir).await;
    assert_eq!(outputs.len(), session.len(), "{outputs:#?}");
    for (block, output) in session.iter().zip(&outputs) {
        let mut lines = output.lines();
        for expected in block.lines().filter_map(|line| line.strip_prefix("#> ")) {
            let is_found = lines.any(|line| is_match(expected, line));
            assert!(is_found, "no line matches {expected:?}\n{block}{output}");
        }
    }
}
