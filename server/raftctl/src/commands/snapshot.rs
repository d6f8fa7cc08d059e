//! `snapshot`: saves, verifies, inspects and restores backups of a cluster.
//!
//! * A file gets its name when it is complete, durable and verified; until then it is `FILE.part`.
//! * A doubtful snapshot may be the only copy of the data, but must not replace a good backup. The
//!   command fails and keeps it under another name: `FILE.damaged` if the store has lost records,
//!   and `FILE.stale-REVISION` if it may be missing acknowledged writes.
//! * Only an earlier backup is replaced, never another file.
//! * `verify` and `inspect` only read a file.
//!
//! The crates `raft-backup` and `raftd-etcd` define the two formats.

mod draft;
mod pipe;
pub(super) mod restore;

use core::time::Duration;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand, ValueEnum};
use raft_api::bytes::Bytes;
use raft_api::etcdserverpb::{RangeRequest, SnapshotRequest, SnapshotResponse};
use raft_api::{SERVICE_HEADER, VERSION_HEADER, WITHOUT_QUORUM_HEADER};
use raft_backup::progress::{Progress, step};
use raftd_etcd::DatabaseError;
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use tonic::metadata::AsciiMetadataValue;
use tonic::{Request, Status, Streaming};

use self::draft::{Draft, with_suffix};
use self::restore::RestoreArgs;
use crate::backup_file::{BackupSummary, Unusable, inspect, read_whole};
use crate::client::{Client, Connection};
use crate::endpoint::Endpoint;
use crate::error::{CallError, CliError, Failure};
use crate::output::responses::{Action, Described};
use crate::output::{Format, Report, human_bytes};

/// The commands about backups.
#[derive(Debug, Subcommand)]
pub(crate) enum SnapshotCommand {
    /// Save a snapshot of the cluster to a file
    ///
    /// The snapshot includes every write that was acknowledged before you ran the command. If that
    /// can't be confirmed, for example without a quorum, the command fails and saves the snapshot
    /// as FILE.stale-REVISION. There is no timeout unless you set --command-timeout.
    ///
    /// If the file holds an earlier snapshot, raftctl replaces it once the new snapshot is
    /// complete. Any other kind of file is never overwritten.
    ///
    /// If FILE is -, the snapshot goes to standard output, and its hash is checked as it passes. If
    /// the command fails, the output is incomplete and can't be restored.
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
  raftctl --endpoints 10.0.0.2:2379 --command-timeout 10m snapshot save /backup/today.db
  kubectl exec raftd-0 -- raftctl snapshot save - > backup.db")]
pub(crate) struct SaveArgs {
    /// Snapshot file to create, or - for standard output
    file: PathBuf,
    /// File format. Both raftd and etcdutl can read etcd's format, but only raftd can read raftd's
    /// format. A service always sends its own format
    #[arg(long, value_enum, default_value_t = BackupFormat::Etcd)]
    format: BackupFormat,
}

/// The format of a saved backup.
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
        SnapshotCommand::Save(args) if args.file.as_os_str() == "-" => {
            return pipe::save(client, args.format.name()).await.map(|()| Report::default());
        }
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
    let _progress = Progress::on_terminal("snapshot");
    let summary = read(file).map_err(|error| CliError::Backup { file: file.into(), error })?;
    Ok(Described { action, file: file.into(), summary, version: String::new() })
}

/// A snapshot that a server has begun to send.
struct Download {
    stream: Streaming<SnapshotResponse>,
    /// Whether a quorum has confirmed that the server has every acknowledged write.
    is_confirmed: bool,
}

impl Download {
    async fn request(to: Connection, format: &'static str) -> Result<Self, Status> {
        // etcd sends whatever it has without saying so. After a linearizable read, that's enough.
        let key = "snapshot".into();
        let mut read = Request::new(RangeRequest { key, count_only: true, ..Default::default() });
        read.metadata_mut().insert("hasleader", AsciiMetadataValue::from_static("true"));
        let has_caught_up = to.clone_handle().kv().range(read).await.is_ok();

        let mut request = Request::new(SnapshotRequest {});
        request.metadata_mut().insert(FORMAT_HEADER, AsciiMetadataValue::from_static(format));
        let (metadata, stream, _) = to.maintenance().snapshot(request).await?.into_parts();
        let asks_quorum_itself =
            metadata.contains_key(VERSION_HEADER) || metadata.contains_key(SERVICE_HEADER);
        let is_confirmed =
            (has_caught_up || asks_quorum_itself) && !metadata.contains_key(WITHOUT_QUORUM_HEADER);
        Ok(Self { stream, is_confirmed })
    }
}

/// Begins a backup at the first endpoint that has a quorum, or else at the first that responds.
async fn begin(client: &Client, format: &'static str) -> Result<(Endpoint, Download), CallError> {
    step("waiting for the server");
    let call = async |to: Connection| Download::request(to, format).await;
    let (endpoint, first) = client.read_from(call).await?;
    if !first.is_confirmed {
        for other in client.endpoints().iter().filter(|other| **other != endpoint) {
            let download = client.with_endpoints(vec![other.clone()]).read(call).await;
            if let Some(confirmed) = download.ok().filter(|download| download.is_confirmed) {
                return Ok((other.clone(), confirmed));
            }
        }
    }
    Ok((endpoint, first))
}

/// Says why a new snapshot may be missing acknowledged writes, if it may.
fn why_stale(
    new: &BackupSummary,
    is_confirmed: bool,
    earlier: Option<BackupSummary>,
) -> Option<String> {
    if !is_confirmed {
        return Some(
            "no quorum has confirmed that the snapshot has every acknowledged write; \
             try again when the cluster has a leader"
                .to_owned(),
        );
    }
    // The cluster was wiped or restored, so the file may have the only copy of the later writes.
    // Revisions of different clusters can't be compared, but a wipe can also change the cluster ID.
    let is_unused = new.store_revision <= 1;
    let comparable = earlier.filter(|old| is_unused || old.header.cluster == new.header.cluster);
    let newer = comparable.filter(|old| old.store_revision > new.store_revision)?;
    Some(format!(
        "the existing file has revision {}, but the cluster is back at {}; \
         move the file away if you restored or reset the cluster",
        newer.store_revision, new.store_revision
    ))
}

/// Saves a backup.
async fn save(client: &Client, args: &SaveArgs) -> Result<Described, CliError> {
    let SaveArgs { file, format } = args;
    let mut draft = Draft::create(file)?;
    let _progress = Progress::on_terminal("snapshot save");
    // Reading a large file takes a while, so it happens during the download.
    let path = file.clone();
    let earlier = spawn_blocking(move || inspect(&path).ok());
    let saved = async {
        let (endpoint, Download { stream, is_confirmed }) = begin(client, format.name()).await?;
        match receive(stream, async |piece| draft.write(&piece)).await? {
            Ok(version) => Ok((endpoint, version, is_confirmed)),
            Err((received, failure)) => Err(CliError::Broken { endpoint, received, failure }),
        }
    };
    let (endpoint, version, is_confirmed) = match client.time_limit() {
        None => saved.await?,
        Some(limit) => {
            let ended = timeout(limit, saved).await;
            ended.map_err(|_elapsed| CliError::NotSaved { file: file.clone(), limit })??
        }
    };
    step("verifying the file");
    let summary = match read_whole(draft.settle()?) {
        Ok(summary) => summary,
        Err(error @ Unusable::Etcd(DatabaseError::Lost(_))) => {
            let file = with_suffix(file, ".damaged");
            draft.publish(&file)?;
            return Err(CliError::Backup { file, error });
        }
        Err(error) => return Err(CliError::NoBackup { endpoint, error }),
    };
    let earlier = earlier.await.expect("reading a file doesn't panic");
    if let Some(why) = why_stale(&summary, is_confirmed, earlier) {
        let kept = with_suffix(file, &format!(".stale-{}", summary.store_revision));
        draft.publish(&kept)?;
        let (file, kept) = (file.display(), kept.display());
        return Err(CliError::Backups(format!("saved {kept} instead of {file}: {why}")));
    }
    draft.publish(file)?;
    Ok(Described { action: Action::Saved, file: file.into(), summary, version })
}

/// The number of bytes that were received, and the failure that ended the stream.
type Broken = (u64, Failure);

/// Passes the received data to `write`, and returns the version of the store if the server sends
/// it. The outer error is from `write`, and the inner one is about the stream.
async fn receive(
    mut stream: Streaming<SnapshotResponse>,
    mut write: impl AsyncFnMut(Bytes) -> Result<(), CliError>,
) -> Result<Result<String, Broken>, CliError> {
    let (mut received, mut version) = (0, String::new());
    loop {
        let next = match timeout(SILENCE_MAX, stream.message()).await {
            Ok(Ok(next)) => next,
            Ok(Err(status)) => return Ok(Err((received, Failure::Status(Box::new(status))))),
            Err(_elapsed) => return Ok(Err((received, Failure::Timeout(SILENCE_MAX)))),
        };
        let Some(response) = next else { return Ok(Ok(version)) };
        received += response.blob.len() as u64;
        write(response.blob).await?;
        version = response.version;
        step(describe_download(received, response.remaining_bytes));
    }
}

fn describe_download(received: u64, remaining: u64) -> String {
    let size = |bytes: u64| human_bytes(i64::try_from(bytes).unwrap_or(i64::MAX));
    // A service doesn't know the size of its backup in advance.
    if remaining == 0 {
        return size(received);
    }
    let all = received.saturating_add(remaining);
    format!(
        "{} of {}, {}%",
        size(received),
        size(all),
        u128::from(received) * 100 / u128::from(all)
    )
}

/// Time without data after which the download fails. It is long, because a server reads all of a
/// large store before it sends the first part.
const SILENCE_MAX: Duration = Duration::from_mins(2);
