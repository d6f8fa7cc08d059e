//! A child process with line-based input and output, to run the examples and the guide.

use std::path::Path;
use std::process::Stdio;

use raft_tests::TIMEOUT;
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::time::timeout;

/// A running program. Dropping it kills it.
pub(crate) struct Program {
    pub(crate) child: Child,
    stdin: ChildStdin,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Program {
    pub(crate) fn start(program: &Path, arguments: &[String], dir: &Path) -> Self {
        let mut command = Command::new(program);
        command.args(arguments).current_dir(dir).kill_on_drop(true);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        Self { stdin: child.stdin.take().unwrap(), lines, child }
    }

    /// The next line it prints; `None` after its end.
    pub(crate) async fn next(&mut self) -> Option<String> {
        timeout(TIMEOUT, self.lines.next_line()).await.expect("it says something").unwrap()
    }

    /// Sends a line and returns the next line of output; `None` if the program dies.
    pub(crate) async fn ask(&mut self, line: &str) -> Option<String> {
        self.stdin.write_all(format!("{line}\n").as_bytes()).await.ok()?;
        self.next().await
    }

    /// All its output, until it exits.
    pub(crate) async fn whole(mut self) -> Vec<String> {
        let mut lines = Vec::new();
        while let Some(line) = self.next().await {
            lines.push(line);
        }
        assert!(self.child.wait().await.unwrap().success(), "{lines:?}");
        lines
    }
}

/// Sends SIGKILL.
pub(crate) fn kill(pid: u32) {
    send(pid, Signal::KILL);
}

/// Sends SIGINT, as Ctrl-C does.
pub(crate) fn interrupt(pid: u32) {
    send(pid, Signal::INT);
}

fn send(pid: u32, signal: Signal) {
    let pid = i32::try_from(pid).ok().and_then(Pid::from_raw).unwrap();
    kill_process(pid, signal).unwrap();
}
