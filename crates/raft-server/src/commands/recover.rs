//! `raftd recover`: creates a new cluster from one surviving member after a majority of the members
//! are permanently lost.
//!
//! Without `--unsafe-forget-lost-members`, the command only prints a plan, which shows the
//! surviving logs, the members that still respond, and what may be lost. The plan and the actual
//! recovery are based on the same comparison. The command refuses to recover if the cluster still
//! has a quorum or if another survivor has a more up-to-date log.
//!
//! Recovery writes a new data directory and leaves the data in the old one unchanged. At the end,
//! it *fences* the old directory, which means adding a file that prevents `raftd` from starting
//! there.
//!
//! The recovered member uses a new cluster ID with its peers, although clients still see the old
//! ID. If a lost member comes back, its connections are rejected, and both members log the
//! rejection.

pub(super) mod in_place;
pub mod output;
mod replay;
pub mod write;

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use raft_runtime::{
    FileStorage, GroupId, NodeId, Protection, SnapshotError, StartError, Storage as _,
    StorageError, Tls,
};
use raft_service::data_dir::owner::{Owner, missing};
use raft_service::recovery::fence::DirectoryError;
use raft_service::recovery::probes::{ProbeFailure, addresses, probe_all};
pub use raft_service::recovery::{compare, survey};

use self::compare::{Comparison, Evidence, compare};
use self::replay::Losses;
use self::survey::Report;
use self::write::{Fence, Plan, Recovered, act, check_free, fence_of, with_suffix};
use crate::clock;
use crate::commands::data_dir::LAYOUT;
use crate::config::ConfigError;
use crate::config::go_flags::{self, Flag, Kind};
use crate::config::ids::MemberId;
use crate::error_chain::chain;
use crate::shell::quote_path;

/// The help text for `raftd recover`.
pub const HELP: &str = "\
Usage:

  raftd recover survey --data-dir DIR > n1.report
  raftd recover --data-dir DIR [--survivors FILE,...] [--lost ID,...] [--to DIR] [--json]
                [--unsafe-forget-lost-members]

Creates a new cluster from one surviving member after a majority of the members have permanently
lost their disks. Any write that is not on the survivor's disk is lost, even if it was acknowledged.

If a majority of the disks still exist, start those members instead. If you have a backup that is
newer than the survivors' data, use 'raftd restore'.

  1. Stop raftd on all members.
  2. On each survivor, write a report that describes its log:
       raftd recover survey --data-dir /var/lib/raftd/n1 > n1.report
     This changes nothing. Copy the report to the other survivors, and don't edit it.
  3. On one survivor, review the recovery plan:
       raftd recover --data-dir /var/lib/raftd/n1 --survivors n2.report,n3.report
     The plan shows what may be lost, and tells you if another survivor has newer data.
  4. Run the same command with --unsafe-forget-lost-members to write the new data directory.
  5. Start raftd with the new directory and its usual flags, but without --wal-dir:
       raftd --data-dir /var/lib/raftd/n1.recovered ...
  6. Add each of the other members with 'raftctl member add'. Start it with an empty data directory
     and --initial-cluster-state=auto or existing.

  --survivors
        Comma-separated reports from the other survivors. You can repeat this flag. Without it,
        this member is assumed to be the only survivor.
  --lost
        IDs of members to abandon even though something still responds at their addresses.
  --to 'DIR.recovered'
        New data directory, which must be empty or not exist. Its disk needs space for a copy of
        the log and the snapshot. The old directory keeps its data, but gets a file named
        RECOVERED that prevents raftd from starting there.
  --peer-cert-file, --peer-key-file, --peer-trusted-ca-file
        If the members use TLS for peer traffic, pass all three with the same values as for raftd.
  --accept-damaged-values
        Recover even if value files are corrupted. When you start the recovered member, it logs the
        affected keys. Overwrite those keys and compact before you add other members.
  --accept-data-loss
        If a transaction in the log needs a corrupted value for a less-than or greater-than
        comparison, drop that transaction and all later writes. Requires --accept-damaged-values.
  --json
        Print the result as JSON.
  --unsafe-forget-lost-members
        Write the new data directory. The lost members can never rejoin with their old disks.

Exit status: 0 on success, 1 on failure or invalid usage, 2 if the recovery was refused.
";

/// The options of `raftd recover`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecoverOptions {
    /// The directory to recover from.
    pub data_dir: PathBuf,
    /// The TLS settings for connections to other members.
    pub protection: Protection,
    /// Whether to skip values that can't be read (`--accept-damaged-values`).
    pub accepts_damage: bool,
    /// Whether to also drop log entries that can't be applied without the unreadable values
    /// (`--accept-data-loss`).
    pub accepts_loss: bool,
    /// What the command should do.
    pub task: Task,
}

/// The two modes of `raftd recover`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Task {
    /// Print a report that describes the data directory (`raftd recover survey`).
    Survey,
    /// Compare the survivors' logs and, if requested, write the new data directory.
    Recover {
        /// The report files from the other survivors.
        survivors: Vec<PathBuf>,
        /// The members to abandon even though something still responds at their addresses.
        lost: BTreeSet<NodeId>,
        /// The path of the new data directory.
        to: PathBuf,
        /// Whether the result is printed as JSON.
        is_json: bool,
        /// Whether to write the new data directory. If this is `false`, only the plan is printed.
        is_act: bool,
    },
}

const FLAGS: [Flag; 11] = [
    Flag { name: "data-dir", kind: Kind::Value, example: "/var/lib/raftd/n1" },
    Flag { name: "survivors", kind: Kind::List, example: "n2.report,n3.report" },
    Flag { name: "lost", kind: Kind::List, example: "91bc3c398fb3c146" },
    Flag { name: "to", kind: Kind::Value, example: "/var/lib/raftd/n1.recovered" },
    Flag { name: "peer-cert-file", kind: Kind::Value, example: "/etc/raftd/peer.crt" },
    Flag { name: "peer-key-file", kind: Kind::Value, example: "/etc/raftd/peer.key" },
    Flag { name: "peer-trusted-ca-file", kind: Kind::Value, example: "/etc/raftd/peer-ca.crt" },
    Flag { name: "accept-damaged-values", kind: Kind::Switch, example: "true" },
    Flag { name: "accept-data-loss", kind: Kind::Switch, example: "true" },
    Flag { name: "json", kind: Kind::Switch, example: "true" },
    Flag { name: "unsafe-forget-lost-members", kind: Kind::Switch, example: "true" },
];

impl RecoverOptions {
    /// Parses the arguments that follow `raftd recover`.
    ///
    /// # Errors
    ///
    /// Returns a [`ConfigError`] that lists every invalid argument.
    pub fn parse(arguments: &[String]) -> Result<Self, ConfigError> {
        let is_survey = arguments.first().is_some_and(|word| word == "survey");
        let (rest, known) =
            if is_survey { (&arguments[1..], &FLAGS[..1]) } else { (arguments, &FLAGS[..]) };
        let mut parsed = go_flags::parse(rest, known);
        let words = |name: &str| -> Vec<String> {
            let words = parsed.text(name).unwrap_or_default().split(',').map(str::trim);
            words.filter(|word| !word.is_empty()).map(str::to_owned).collect()
        };
        let survivors = words("survivors").into_iter().map(PathBuf::from).collect();
        let (mut lost, mut problems) = (BTreeSet::new(), Vec::new());
        for word in words("lost") {
            match u64::from_str_radix(&word, 16).ok().and_then(NodeId::new) {
                Some(node) => drop(lost.insert(node)),
                None => problems.push(format!(
                    "--lost {word:?} is not a member ID; use a hexadecimal ID such as --lost={}",
                    FLAGS[2].example
                )),
            }
        }
        let data_dir = PathBuf::from(parsed.text("data-dir").unwrap_or_default());
        if data_dir.as_os_str().is_empty() {
            let text = "--data-dir is required; pass the surviving member's data directory, for \
                        example --data-dir=/var/lib/raftd";
            problems.push(text.to_owned());
        }
        let [certificate, key, authorities] =
            ["peer-cert-file", "peer-key-file", "peer-trusted-ca-file"].map(|it| parsed.text(it));
        let protection = match (certificate, key, authorities) {
            (None, None, None) => Protection::Plaintext,
            (Some(certificate), Some(key), Some(authorities)) => {
                Protection::Tls(Tls::mutual(certificate, key, authorities))
            }
            _ => {
                let text = "--peer-cert-file, --peer-key-file, and --peer-trusted-ca-file must be \
                            given together";
                problems.push(text.to_owned());
                Protection::Plaintext
            }
        };
        if parsed.is_on("accept-data-loss") && !parsed.is_on("accept-damaged-values") {
            problems.push("--accept-data-loss needs --accept-damaged-values".to_owned());
        }
        parsed.problems.extend(problems);
        if !parsed.problems.is_empty() {
            return Err(ConfigError { violations: parsed.problems });
        }
        // A slash at the end would put the new directory into the old one.
        let data_dir: PathBuf = data_dir.components().collect();
        let task = if is_survey {
            Task::Survey
        } else {
            let to = parsed.text("to").map(|to| Path::new(to).components().collect());
            // The result belongs beside the directory, also if that is given as `.`.
            let named = data_dir.canonicalize().ok().filter(|_| data_dir.file_name().is_none());
            Task::Recover {
                survivors,
                lost,
                to: to.unwrap_or_else(|| {
                    with_suffix(named.as_ref().unwrap_or(&data_dir), ".recovered")
                }),
                is_json: parsed.is_on("json"),
                is_act: parsed.is_on("unsafe-forget-lost-members"),
            }
        };
        Ok(Self {
            data_dir,
            protection,
            accepts_damage: parsed.is_on("accept-damaged-values"),
            accepts_loss: parsed.is_on("accept-data-loss"),
            task,
        })
    }
}

/// Why the recovery failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RecoverError {
    /// The directory is not a data directory.
    #[error("{0} is not a raftd data directory: its SUPER file is missing or unreadable")]
    NoDirectory(PathBuf),
    /// A running member is using the data directory.
    #[error("{}", describe_running(.0))]
    Running(StorageError),
    /// The data directory is corrupted.
    #[error(
        "data directory {directory} is corrupted and was not changed: {damage}; recover from \
         another survivor, or restore a backup"
    )]
    Damaged {
        /// The directory.
        directory: PathBuf,
        /// A description of the corruption.
        damage: String,
    },
    /// An entry in the log can't be applied because it needs a corrupted value.
    #[error(
        "{0}; recover from another survivor and omit this member's report, or use \
         --accept-data-loss to drop the writes that cannot be applied"
    )]
    Inapplicable(String),
    /// The data directory has already been recovered.
    #[error(
        "data directory {directory} was already recovered into {}, which belongs to cluster {}; \
         start the member with --data-dir={}",
        .fence.into.display(),
        .fence.cluster,
        quote_path(&.fence.into)
    )]
    Fenced {
        /// The directory.
        directory: PathBuf,
        /// The fence, which names the new directory.
        fence: Fence,
    },
    /// A server at a member's address uses TLS, but no peer certificates were given.
    #[error(
        "the server at {address} uses TLS and may be a running member; pass raftd's \
         --peer-cert-file, --peer-key-file, and --peer-trusted-ca-file"
    )]
    Encrypted {
        /// The server's address.
        address: String,
    },
    /// A probe of a member's address failed, but the failure doesn't prove that the member is down.
    #[error(
        "cannot tell whether member {member} is still running at {address}: {cause}; check the \
         peer certificates, or if the member is permanently down, add --lost {member}"
    )]
    Unidentified {
        /// The member.
        member: MemberId,
        /// The member's address.
        address: String,
        /// Why the probe failed.
        cause: String,
    },
    /// A survivor's report can't be read.
    #[error("{file}: {fault}")]
    Report {
        /// The file.
        file: PathBuf,
        /// What is wrong with the report.
        fault: String,
    },
    /// The new directory already exists and is not empty.
    #[error("{0} is not empty; choose another directory with --to, or move its files away")]
    NotEmpty(PathBuf),
    /// The record of earlier recoveries is unreadable.
    #[error(
        "cannot read the record of earlier recoveries in {path}; move the file away to start a new \
         record"
    )]
    Audit {
        /// The file.
        path: PathBuf,
    },
    /// A file or directory cannot be read or written.
    #[error("{path}: {error}")]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The operating system's error.
        error: io::Error,
    },
    /// Writing the new data directory failed partway through.
    #[error(
        "cannot finish writing {part}: {error}; nothing else was changed, so you can run the \
         command again"
    )]
    Refound {
        /// The incomplete directory.
        part: PathBuf,
        /// What went wrong.
        error: Box<StartError>,
    },
}

impl RecoverError {
    /// The exit status of the program: 2 for a refusal, 1 for a failure.
    fn exit_status(&self) -> u8 {
        match self {
            Self::Running(_)
            | Self::Inapplicable(_)
            | Self::Damaged { .. }
            | Self::Fenced { .. }
            | Self::Report { .. } => 2,
            Self::NoDirectory(_)
            | Self::NotEmpty(_)
            | Self::Encrypted { .. }
            | Self::Unidentified { .. }
            | Self::Audit { .. }
            | Self::Io { .. }
            | Self::Refound { .. } => 1,
        }
    }
}

impl From<ProbeFailure> for RecoverError {
    fn from(failure: ProbeFailure) -> Self {
        match failure {
            ProbeFailure::Encrypted { address } => Self::Encrypted { address },
            ProbeFailure::Unidentified { member, address, cause } => {
                Self::Unidentified { member: member.get().into(), address, cause }
            }
            ProbeFailure::Runtime(error) => Self::Io { path: "tokio".into(), error },
        }
    }
}

impl From<DirectoryError> for RecoverError {
    fn from(error: DirectoryError) -> Self {
        match error {
            DirectoryError::NotEmpty(path) => Self::NotEmpty(path),
            DirectoryError::Io { path, error } => Self::Io { path, error },
        }
    }
}

fn describe_running(error: &StorageError) -> String {
    let StorageError::Locked { path, holder } = error else { return error.to_string() };
    // The lock file has the id in decimal, which no command of raftd shows or takes.
    let process = holder.split(", node ").next().unwrap_or(holder);
    StorageError::Locked { path: path.clone(), holder: process.to_owned() }.to_string()
}

/// Runs the command and prints the result. Returns the exit status.
pub fn run(options: &RecoverOptions) -> ExitCode {
    let said = match &options.task {
        Task::Survey => survey(&options.data_dir),
        Task::Recover { .. } => recover(options),
    };
    let (text, status) = match said {
        Ok(said) => (said.out, said.status),
        Err(error) => {
            _ = writeln!(io::stderr(), "raftd recover: {error}");
            return ExitCode::from(error.exit_status());
        }
    };
    // If stdout is closed, the exit status still reports the result; an unwritten survey is a
    // failure.
    match io::stdout().write_all(text.as_bytes()).and_then(|()| io::stdout().flush()) {
        Err(_) if matches!(options.task, Task::Survey) => ExitCode::FAILURE,
        Ok(()) | Err(_) => ExitCode::from(status),
    }
}

/// The output of a command and its exit status.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommandOutput {
    /// The text to print.
    pub out: String,
    /// The exit status, which is 0 on success or 2 if the recovery was refused.
    pub status: u8,
}

/// Prints the report to stdout and a summary to stderr.
fn survey(directory: &Path) -> Result<CommandOutput, RecoverError> {
    refuse_running(directory)?;
    let report = survey_directory(directory)?;
    let facts = match &report.log {
        Ok(log) => output::facts(&report, log),
        Err(damage) => format!("unreadable: {damage}"),
    };
    let summary = match replay::count_damaged_values(directory, &report) {
        Ok(0) => facts,
        Ok(count) => format!(
            "{facts}; corrupted values: {count}; see \
             docs/server/repair.md#corrupted-values-during-a-recovery"
        ),
        Err(error) => format!("{facts}; unreadable snapshot: {error}"),
    };
    _ = writeln!(io::stderr(), "raftd recover: {}: {summary}", directory.display());
    Ok(CommandOutput { out: report.encode(), status: 0 })
}

fn survey_directory(directory: &Path) -> Result<Report, RecoverError> {
    Report::of(directory, clock::unix_seconds())
        .map_err(|_| RecoverError::NoDirectory(directory.into()))
}

fn refuse_running(directory: &Path) -> Result<(), RecoverError> {
    survey::check_stopped(directory).map_err(RecoverError::Running)
}

/// Compares the survivors' logs, performs the recovery if requested, and returns the output to
/// print.
///
/// # Errors
///
/// Returns a [`RecoverError`] if the command fails. If the comparison finds a reason to refuse the
/// recovery, you get `Ok` instead, with the reason in the output and an exit status of 2.
pub fn recover(options: &RecoverOptions) -> Result<CommandOutput, RecoverError> {
    let owner = Owner::of(&options.data_dir.join("SUPER"));
    let result = compare_and_act(options, owner);
    // Even a comparison that changes no data may add a segment to the log.
    if matches!(options.task, Task::Recover { .. }) {
        give(owner, &options.data_dir, &[]);
    }
    result
}

/// Lets the user of the service open a directory in which root has written.
fn give(owner: Option<Owner>, directory: &Path, made: &[&Path]) {
    if let Some(Err(note)) = owner.map(|owner| owner.give(directory, &LAYOUT, made)) {
        _ = writeln!(io::stderr(), "raftd recover: warning: {note}");
    }
}

fn compare_and_act(
    options: &RecoverOptions,
    owner: Option<Owner>,
) -> Result<CommandOutput, RecoverError> {
    let RecoverOptions { data_dir, protection, accepts_damage, task, .. } = options;
    let Task::Recover { survivors, lost, to, is_json, is_act } = task else {
        return survey(data_dir);
    };
    survey_directory(data_dir)?;
    if let Some(fence) = fence(data_dir)?.filter(|fence| fence.into.exists()) {
        return Err(RecoverError::Fenced { directory: data_dir.clone(), fence });
    }
    let _progress = super::progress::Progress::of("recover");
    let mut source = open(data_dir, *accepts_damage)?;
    // Read it again, now that the directory is locked and cannot change.
    let report = survey_directory(data_dir)?;
    let log = report
        .log
        .clone()
        .map_err(|damage| RecoverError::Damaged { directory: data_dir.clone(), damage })?;
    let brought = read_reports(survivors)?;
    let surveyed = brought.iter().map(|(_, report)| report.node()).chain([report.node()]);
    let stopped = surveyed.chain(lost.iter().copied()).collect();
    let answers = probe_all(&addresses(&log, &brought), &stopped, protection)?;
    let losses = accepts_damage.then(|| losses_of(options, &mut source)).transpose()?;
    let cut = losses.as_ref().and_then(|losses| Some(losses.cut.as_ref()?.0));
    let evidence =
        Evidence { own: &report, log: &log, brought: &brought, answers: &answers, lost, cut };
    let found = compare(&evidence);
    let mut document = output::document(&evidence, &found);
    let mut text = output::describe(&evidence, &found);
    let is_corrupt = data_dir.join(crate::member::marker::CORRUPT).exists();
    document["corrupt"] = is_corrupt.into();
    if is_corrupt {
        text.push_str(
            "warning    this member has a CORRUPT alarm, which recovery does not clear; if \
             possible, recover from another survivor and omit this member's report\n",
        );
    }
    if let Some(losses) = &losses {
        document["acceptsDamagedValues"] = true.into();
        document["damagedValues"] = losses.values.into();
        text.push_str(&losses.describe());
    }
    let may_act = found.refusals.is_empty();
    let done = if *is_act && may_act {
        let (from, compared) = (std::path::absolute(data_dir), document.clone());
        let from = from.map_err(|error| RecoverError::Io { path: data_dir.clone(), error })?;
        let to = std::path::absolute(to);
        let to = to.map_err(|error| RecoverError::Io { path: data_dir.clone(), error })?;
        let now = clock::unix_seconds();
        let salvaged_to = accepts_damage.then_some(found.last);
        let plan = Plan { from: &from, to: &to, term: found.term, now, compared, salvaged_to };
        let made = missing(&to);
        let done = act(&mut source, &plan)?;
        give(owner, &to, &made);
        Some(done)
    } else {
        check_free(to)?;
        None
    };
    document["to"] = to.display().to_string().into();
    document["recovered"] = done.is_some().into();
    document["newCluster"] = done.as_ref().map(|done| done.cluster.to_string()).into();
    text.push_str(&next(&found, done.as_ref(), to));
    let out = if *is_json { format!("{document:#}\n") } else { text };
    Ok(CommandOutput { out, status: if may_act { 0 } else { 2 } })
}

/// Finds out what a member with damaged values loses.
fn losses_of(options: &RecoverOptions, source: &mut FileStorage) -> Result<Losses, RecoverError> {
    let losses = replay::losses(source).map_err(|error| RecoverError::Io {
        path: options.data_dir.clone(),
        error: io::Error::other(format!("cannot replay the log: {}", chain(&*error))),
    })?;
    match losses.cut {
        Some((_, why)) if !options.accepts_loss => Err(RecoverError::Inapplicable(why)),
        Some(_) | None => Ok(losses),
    }
}

/// Locks and opens a survivor, and reads the snapshot that its log begins after: the log was read
/// when it was opened.
fn open(directory: &Path, accepts_damage: bool) -> Result<FileStorage, RecoverError> {
    let damaged = |error: &dyn std::error::Error| RecoverError::Damaged {
        directory: directory.into(),
        damage: chain(error),
    };
    let mut source = FileStorage::open(directory).map_err(|error| {
        if matches!(error, StorageError::Locked { .. }) {
            return RecoverError::Running(error);
        }
        damaged(&error)
    })?;
    let restored = source.restore(GroupId::ZERO).map_err(|error| damaged(&error))?;
    if let Some(snapshot) = restored.snapshot {
        let read = |has_values| {
            let manager = Arc::new(source.snapshots()?);
            let mut data = if has_values {
                manager.open_source(GroupId::ZERO, snapshot.id)?
            } else {
                manager.open_without_blobs(GroupId::ZERO, &snapshot)?
            };
            while data.next_chunk()?.is_some() {}
            Ok::<_, SnapshotError>(())
        };
        read(!accepts_damage).map_err(|error| {
            let remedy = "; copy snapshots/*.blobs from another survivor, or skip the unreadable \
                          values with --accept-damaged-values";
            let damage = chain(&error) + if read(false).is_ok() { remedy } else { "" };
            RecoverError::Damaged { directory: directory.into(), damage }
        })?;
    }
    Ok(source)
}

fn fence(directory: &Path) -> Result<Option<Fence>, RecoverError> {
    fence_of(directory).map_err(|error| RecoverError::Io { path: directory.into(), error })
}

fn next(found: &Comparison, done: Option<&Recovered>, to: &Path) -> String {
    let to = quote_path(to);
    match done {
        None if !found.refusals.is_empty() => "nothing was changed\n".to_owned(),
        None => format!(
            "next       nothing was changed; to write {to}, add --unsafe-forget-lost-members\n"
        ),
        Some(Recovered { cluster, number, last, entry }) => format!(
            "done       {to} has all entries up to {last} and belongs to cluster {cluster} \
             (recovery {number}); entry {entry} makes this member the only voter\n\
             next       start raftd with --data-dir={to} and its usual flags except --wal-dir, \
             then add the other members with raftctl member add and start them with empty data \
             directories\n"
        ),
    }
}

fn read_reports(files: &[PathBuf]) -> Result<Vec<(String, Report)>, RecoverError> {
    let read = |file: &PathBuf| {
        let fault = |fault| RecoverError::Report { file: file.clone(), fault };
        let text = fs::read_to_string(file).map_err(|error| fault(error.to_string()))?;
        Ok((file.display().to_string(), Report::decode(&text).map_err(fault)?))
    };
    files.iter().map(read).collect()
}

#[cfg(test)]
mod tests;
