//! A network namespace without a name, held by a process that does nothing else.

use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::net::TcpListener;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::thread;

use tokio::io::copy_bidirectional;
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio::task::JoinSet;

/// A namespace, which exists until it is dropped and all its processes have exited.
#[derive(Debug)]
pub(super) struct Namespace {
    /// A `cat` that runs until its stdin is closed, at the latest when this process ends.
    holder: Child,
}

/// The way into a namespace.
#[derive(Clone, Debug)]
pub(crate) struct Entrance(PathBuf);

impl Namespace {
    /// Creates a namespace.
    pub(super) fn new() -> io::Result<Self> {
        let mut command = Command::new("unshare");
        command.args(["--net", "cat"]);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut namespace = Self { holder: command.spawn()? };
        let Child { stdin, stdout, stderr, .. } = &mut namespace.holder;
        // An echo proves that `cat` runs inside the namespace. Without it, `unshare` has failed.
        let mut echo = [0];
        let sent = stdin.as_mut().expect("it is piped").write_all(b"?");
        let received = stdout.as_mut().expect("it is piped").read_exact(&mut echo);
        if sent.and(received).is_err() {
            let mut why = String::new();
            stderr.as_mut().expect("it is piped").read_to_string(&mut why)?;
            return Err(io::Error::other(why.trim().to_owned()));
        }
        Ok(namespace)
    }

    /// The process that holds it.
    pub(super) fn process(&self) -> u32 {
        self.holder.id()
    }

    pub(super) fn entrance(&self) -> Entrance {
        Entrance(format!("/proc/{}/ns/net", self.holder.id()).into())
    }

    /// Runs `ip` inside, with one command a line.
    pub(super) fn try_ip(&self, lines: &str) -> io::Result<()> {
        let mut command = self.entrance().command("ip");
        command.args(["-batch", "-"]);
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
        let mut child = command.spawn()?;
        let mut stdin = child.stdin.take().expect("it is piped");
        // If the write fails, `ip` has exited, and its error output has the reason.
        let sent = stdin.write_all(lines.as_bytes());
        drop(stdin);
        let output = child.wait_with_output()?;
        if output.status.success() {
            return sent;
        }
        let why = String::from_utf8_lossy(&output.stderr).trim().replace('\n', "; ");
        Err(io::Error::other(why))
    }

    /// Like [`try_ip`](Self::try_ip), but panics on an error.
    pub(super) fn ip(&self, lines: &str) {
        self.try_ip(lines).unwrap_or_else(|error| panic!("ip: {error}:\n{lines}"));
    }
}

impl Drop for Namespace {
    fn drop(&mut self) {
        // An error means that it has exited already.
        _ = self.holder.kill();
        _ = self.holder.wait();
    }
}

impl Entrance {
    /// A command that runs inside, as the very process that is started.
    pub(crate) fn command(&self, program: impl AsRef<std::ffi::OsStr>) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net={}", self.0.display())).arg(program);
        command
    }

    /// Forwards connections from a loopback port of this machine to the same port inside.
    ///
    /// # Errors
    ///
    /// The port is taken.
    pub(crate) fn forward_port(&self, port: u16) -> io::Result<PortForward> {
        let listener = TcpListener::bind(("127.0.0.1", port))?;
        listener.set_nonblocking(true)?;
        let namespace = File::open(&self.0)?;
        let (open, closed) = oneshot::channel();
        // A socket belongs to the namespace of its thread, so a new thread enters it for good.
        thread::spawn(move || {
            enter(&namespace).expect("the process that made a namespace may enter it");
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            runtime.expect("a thread can have a runtime").block_on(async {
                tokio::select! {
                    _ = closed => {}
                    () = pass(listener, port) => {}
                }
            });
        });
        Ok(PortForward { _open: open })
    }
}

/// A port of this machine that leads into a namespace, until it is dropped.
#[derive(Debug)]
pub(crate) struct PortForward {
    _open: oneshot::Sender<()>,
}

/// Forwards each accepted connection to `port` in the namespace of this thread.
async fn pass(listener: TcpListener, port: u16) {
    let listener = tokio::net::TcpListener::from_std(listener).expect("it does not block");
    let mut connections = JoinSet::new();
    // A failed accept means that the test has too many open files, which fails it elsewhere.
    while let Ok((mut client, _)) = listener.accept().await {
        connections.spawn(async move {
            let mut member = TcpStream::connect(("127.0.0.1", port)).await?;
            client.set_nodelay(true)?;
            member.set_nodelay(true)?;
            // Client and member both notice when the connection ends.
            copy_bidirectional(&mut client, &mut member).await
        });
        while connections.try_join_next().is_some() {}
    }
}

#[cfg(target_os = "linux")]
fn enter(namespace: &File) -> io::Result<()> {
    use std::os::fd::AsFd as _;

    use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

    let kind = Some(LinkNameSpaceType::Network);
    Ok(move_into_link_name_space(namespace.as_fd(), kind)?)
}

#[cfg(not(target_os = "linux"))]
fn enter(_: &File) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}
