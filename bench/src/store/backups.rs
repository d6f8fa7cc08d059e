//! Saves a backup as `etcdctl snapshot save` does, and restores it with the program of its maker.

use std::fs::File;
use std::io::{self, Write as _};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use crate::clock::now;
use crate::error::BenchError;
use crate::members::{ETCD, Members};
use crate::wire::{PREFIX_BYTES, bytes_of};

/// Receives a backup on a thread of its own, so that it delays no other client. Without a path,
/// the backup is dropped.
pub(crate) async fn save(members: &Members, path: Option<&Path>) -> io::Result<Duration> {
    let (dial, path) = (members.dial(0), path.map(Path::to_owned));
    let saved = tokio::task::spawn_blocking(move || {
        let mut file = path.map(File::create).transpose()?;
        let (began, mut received, mut written) = (now(), Vec::new(), Ok(()));
        let take = |part: &[u8]| {
            received.extend_from_slice(part);
            while let Some(end) = end_of_message(&received) {
                if let Some(file) = file.as_mut().filter(|_| written.is_ok()) {
                    written = file.write_all(bytes_of(&received[PREFIX_BYTES..end], 3));
                }
                received.drain(..end);
            }
        };
        let call = async {
            dial.connect().await?.read_all("/etcdserverpb.Maintenance/Snapshot", &[], take).await
        };
        tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(call)?;
        written?;
        file.as_ref().map(File::sync_all).transpose()?;
        Ok(began.elapsed())
    });
    saved.await?
}

/// Where the first message ends, if all of it is there.
fn end_of_message(received: &[u8]) -> Option<usize> {
    let [_, len @ ..] = *received.first_chunk::<PREFIX_BYTES>()?;
    Some(PREFIX_BYTES + u32::from_be_bytes(len) as usize).filter(|end| *end <= received.len())
}

pub(crate) fn add_restore_arguments(command: &mut Command, file: &Path) {
    command.arg("restore").arg(file).arg("--data-dir").arg(file.with_extension("restored"));
    command.args(["--name=a", "--initial-cluster-token=restored"]);
    command.arg("--initial-cluster=a=http://127.0.0.1:2380");
    command.arg("--initial-advertise-peer-urls=http://127.0.0.1:2380");
}

/// Restores a backup into a directory beside it, and returns the time until that is durable.
pub(super) fn restore(name: &str, program: &Path, file: &Path) -> Result<Duration, BenchError> {
    let mut command =
        Command::new(if name == ETCD { program.with_file_name("etcdutl") } else { program.into() });
    add_restore_arguments(command.args((name == ETCD).then_some("snapshot")), file);
    let mut restore = || {
        let file = File::open(file)?;
        rustix::fs::syncfs(&file)?;
        let began = now();
        let output = command.output()?;
        if !output.status.success() {
            return Err(io::Error::other(String::from_utf8_lossy(&output.stderr)));
        }
        rustix::fs::syncfs(&file)?;
        Ok(began.elapsed())
    };
    restore().map_err(BenchError::server("restore its backup"))
}
