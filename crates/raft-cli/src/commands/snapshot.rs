//! `snapshot`: saves, verifies, inspects and restores backups of a cluster.
//!
//! * A file gets its name when it is complete, durable and verified; until then it is `FILE.part`.
//! * An intact copy of a store that has lost records is kept as `FILE.damaged`: it may be the only
//!   copy, but must not replace a good backup.
//! * Only an earlier backup is replaced, never another file.
//! * `verify` and `inspect` only read a file.
//!
//! The crates `raft-backup` and `raft-etcd` define the two formats.

mod draft;
pub(super) mod restore;

use core::time::Duration;
use std::io::{self, IsTerminal as _, Write as _};
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand, ValueEnum};
use raft_api::WITHOUT_QUORUM_HEADER;
use raft_api::etcdserverpb::{SnapshotRequest, SnapshotResponse};
use raft_etcd::DatabaseError;
use tokio::time::{Instant, timeout};
use tonic::metadata::AsciiMetadataValue;
use tonic::{Request, Response, Streaming};

use self::draft::{Draft, with_suffix};
use self::restore::RestoreArgs;
use crate::backup_file::{BackupSummary, Unusable, inspect, read_whole};
use crate::client::{Client, Connection};
use crate::endpoint::Endpoint;
use crate::error::{CallError, CliError, Failure};
use crate::output::responses::{Action, Described};
use crate::output::{Format, Report, eprint_line, human_bytes};

/// The commands about backups.
#[derive(Debug, Subcommand)]
pub(crate) enum SnapshotCommand {
    /// Save a snapshot of the cluster to a file
    ///
    /// If the cluster has a quorum, the snapshot includes every write that was acknowledged before
    /// you ran the command. There is no timeout unless you set --command-timeout.
    ///
    /// If the file holds an earlier snapshot, raftctl replaces it once the new snapshot is
    /// complete. Any other kind of file is never overwritten.
    Save(SaveArgs),
    /// Create a data directory for a new cluster from a snapshot
    ///
    /// Run this command for every member, using the same snapshot file, --initial-cluster, and
    /// --initial-cluster-token.
    ///
    /// It runs `raftd restore`, so raftd must be in the same directory as raftctl or in your PATH.
    Restore(RestoreArgs),
    /// Check a raftd or etcd snapshot for corruption
    ///
    /// Reads the whole file and reports the location of any corruption. It also detects whether the
    /// database had already lost records when the snapshot was saved. You don't need a running
    /// cluster.
    Verify(VerifyArgs),
    /// Show a snapshot's hash, revision, key count, size, and members
    ///
    /// For a file in raftd's own format, this command reads only the header and the stored hash. To
    /// check the whole file, use `snapshot verify`.
    #[command(visible_alias = "status")]
    Inspect(InspectArgs),
}

/// The arguments of `snapshot save`.
#[derive(Args, Debug)]
#[command(after_help = "Examples:
  raftctl snapshot save backup.db
  raftctl --endpoints 10.0.0.2:2379 --command-timeout 10m snapshot save /backup/today.db")]
pub(crate) struct SaveArgs {
    /// Snapshot file to create
    file: PathBuf,
    /// File format. Both raftd and etcdutl can read etcd's format, but only raftd can read raftd's
    /// format. A service always sends its own format
    #[arg(long, value_enum, default_value_t = BackupFormat::Etcd)]
    format: BackupFormat,
}

/// The format of a saved backup. Servers before version 0.2 always send raftd's.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum BackupFormat {
    Etcd,
    Raftd,
}

impl BackupFormat {
    fn name(self) -> &'static str {
        match self {
            Self::Etcd => "etcd",
            Self::Raftd => "raftd",
        }
    }
}

/// The metadata that asks a server for a format.
const FORMAT_HEADER: &str = "raftd-backup-format";

/// The arguments of `snapshot verify`.
#[derive(Args, Debug)]
#[command(after_help = "\
Exit codes:
  0  The snapshot is intact.
  2  The snapshot is corrupted.
  3  The file is unreadable, has an unsupported version, or isn't a snapshot.")]
pub(crate) struct VerifyArgs {
    /// Snapshot file to verify
    file: PathBuf,
}

/// The arguments of `snapshot inspect`.
#[derive(Args, Debug)]
#[command(after_help = "Examples:
  raftctl snapshot inspect backup.db -w table
  raftctl snapshot status backup.db -w json")]
pub(crate) struct InspectArgs {
    /// Snapshot file to inspect
    file: PathBuf,
}

/// Runs a command about backups.
pub(crate) async fn run(
    client: &Client,
    format: Format,
    command: SnapshotCommand,
) -> Result<Report, CliError> {
    let described = match command {
        SnapshotCommand::Save(args) => save(client, &args).await?,
        SnapshotCommand::Restore(args) => return restore::run(args),
        SnapshotCommand::Verify(args) => describe(Action::Verified, &args.file, read_whole)?,
        SnapshotCommand::Inspect(args) => describe(Action::Inspected, &args.file, inspect)?,
    };
    Ok(Report::new(&described, format))
}

fn describe(
    action: Action,
    file: &Path,
    read: impl FnOnce(&Path) -> Result<BackupSummary, Unusable>,
) -> Result<Described, CliError> {
    let summary = read(file).map_err(|error| CliError::Backup { file: file.into(), error })?;
    Ok(Described { action, file: file.into(), summary, version: String::new() })
}

/// Begins a backup at the first endpoint that has a quorum, or else at the first that answers.
async fn begin(
    client: &Client,
    format: &'static str,
) -> Result<(Endpoint, Streaming<SnapshotResponse>), CallError> {
    let call = async |to: Connection| {
        let mut request = Request::new(SnapshotRequest {});
        request.metadata_mut().insert(FORMAT_HEADER, AsciiMetadataValue::from_static(format));
        to.maintenance().snapshot(request).await
    };
    let is_unconfirmed =
        |backup: &Response<_>| backup.metadata().contains_key(WITHOUT_QUORUM_HEADER);
    let (mut endpoint, mut backup) = client.read_from(call).await?;
    if is_unconfirmed(&backup) {
        let others = client.endpoints().iter().filter(|other| **other != endpoint);
        for other in others.cloned().collect::<Vec<_>>() {
            let answer = client.with_endpoints(vec![other.clone()]).read(call).await;
            if let Some(confirmed) = answer.ok().filter(|backup| !is_unconfirmed(backup)) {
                (endpoint, backup) = (other, confirmed);
                break;
            }
        }
    }
    if is_unconfirmed(&backup) {
        eprint_line(format_args!(
            "warning: {endpoint} has no quorum, so the backup may be missing acknowledged writes"
        ));
    }
    Ok((endpoint, backup.into_inner()))
}

/// Saves a backup.
async fn save(client: &Client, args: &SaveArgs) -> Result<Described, CliError> {
    let SaveArgs { file, format } = args;
    let mut draft = Draft::create(file)?;
    let saved = async {
        let (endpoint, stream) = begin(client, format.name()).await?;
        let received = receive(stream, &mut draft).await?;
        match received {
            Ok(version) => Ok((endpoint, version)),
            Err((received, failure)) => Err(CliError::Broken { endpoint, received, failure }),
        }
    };
    let (endpoint, version) = match client.time_limit() {
        None => saved.await?,
        Some(limit) => {
            let ended = timeout(limit, saved).await;
            ended.map_err(|_elapsed| CliError::NotSaved { file: file.clone(), limit })??
        }
    };
    let summary = match read_whole(draft.settle()?) {
        Ok(summary) => summary,
        Err(error @ Unusable::Etcd(DatabaseError::Lost(_))) => {
            let file = with_suffix(file, ".damaged");
            draft.publish(&file)?;
            return Err(CliError::Backup { file, error });
        }
        Err(error) => return Err(CliError::NoBackup { endpoint, error }),
    };
    draft.publish(file)?;
    Ok(Described { action: Action::Saved, file: file.into(), summary, version })
}

/// The number of bytes that were received, and the failure that ended the stream.
type Broken = (u64, Failure);

/// Writes the received data to the file, and returns the version of the store if the server sends
/// it. The outer error is about the file, the inner one about the stream.
async fn receive(
    mut stream: Streaming<SnapshotResponse>,
    draft: &mut Draft,
) -> Result<Result<String, Broken>, CliError> {
    let mut progress = Progress::new();
    let (mut received, mut version) = (0, String::new());
    loop {
        let next = match timeout(SILENCE_MAX, stream.message()).await {
            Ok(Ok(next)) => next,
            Ok(Err(status)) => return Ok(Err((received, Failure::Status(Box::new(status))))),
            Err(_elapsed) => return Ok(Err((received, Failure::Timeout(SILENCE_MAX)))),
        };
        let Some(response) = next else { return Ok(Ok(version)) };
        draft.write(&response.blob)?;
        received += response.blob.len() as u64;
        version = response.version;
        progress.update(received, response.remaining_bytes);
    }
}

/// Time without data after which the download fails. It is long, because a server reads all of a
/// large store before it sends the first part.
const SILENCE_MAX: Duration = Duration::from_mins(2);

/// A progress line on standard error, if that is a terminal.
struct Progress {
    is_shown: bool,
    printed_at: Option<Instant>,
}

impl Progress {
    fn new() -> Self {
        Self { is_shown: io::stderr().is_terminal(), printed_at: None }
    }

    fn update(&mut self, received: u64, remaining: u64) {
        let now = Instant::now();
        let is_due = self.printed_at.is_none_or(|printed_at| now - printed_at > PROGRESS_INTERVAL);
        if !self.is_shown || !is_due {
            return;
        }
        self.printed_at = Some(now);
        let all = received.saturating_add(remaining);
        let percent = (u128::from(received) * 100).checked_div(all.into()).unwrap_or(100);
        let size = |bytes: u64| human_bytes(i64::try_from(bytes).unwrap_or(i64::MAX));
        // A service doesn't know the size of its backup in advance.
        let share = (remaining > 0).then(|| format!(" of {}, {percent}%", size(all)));
        let text = format!("\r{}{}\x1b[K", size(received), share.unwrap_or_default());
        // A closed standard error is not a failure.
        let _ = io::stderr().lock().write_all(text.as_bytes());
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if self.printed_at.is_some() {
            let _ = io::stderr().lock().write_all(b"\r\x1b[K");
        }
    }
}

/// Minimum time between two updates of the progress line.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);
