//! `raftd recover`: creates a new cluster from one surviving member after a majority of the members
//! are permanently lost.
//!
//! [`raft_process::recovery`] does the work. This module adds the flags, the JSON output, and the
//! checks of corrupted values and alarms.

pub(super) mod in_place;
mod replay;

use std::collections::BTreeSet;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use raft_backup::progress::{Progress, suspend};
use raft_process::recovery::{
    End, Findings, IdFormat, Outcome, Program, RecoverError, Recovered, Recovery, output,
    survey_stopped,
};
use raft_runtime::{FileStorage, NodeId, Protection, Tls};

use crate::commands::data_dir::LAYOUT;
use crate::config::ConfigError;
use crate::config::go_flags::{self, Flag, Kind};
use crate::error_chain::chain;
use crate::member::marker::CORRUPT;
use crate::shell::quote_path;

const PROGRAM: Program = Program {
    layout: &LAYOUT,
    ids: IdFormat::Hexadecimal,
    client_advice: "clients may have seen writes that the new cluster does not have",
    tls_advice: "pass raftd's --peer-cert-file, --peer-key-file, and --peer-trusted-ca-file",
};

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
        RECOVERED that prevents raftd from starting there. Required if DIR is a mount point.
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
        /// The path of the new data directory, if it's not the default.
        to: Option<PathBuf>,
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
        let task = if is_survey {
            Task::Survey
        } else {
            Task::Recover {
                survivors,
                lost,
                to: parsed.text("to").map(|to| Path::new(to).components().collect()),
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
    let report = survey_stopped(directory)?;
    let facts = match &report.log {
        Ok(log) => output::facts(&report, log),
        Err(damage) => format!("unreadable: {damage}"),
    };
    let summary = match replay::count_damaged_values(directory, &report) {
        Ok(0) => facts,
        Ok(count) => format!(
            "{facts}; corrupted values: {count}; see \
             docs/server/corrupted-values.md#corrupted-values-during-a-recovery"
        ),
        Err(error) => format!("{facts}; unreadable snapshot: {error}"),
    };
    _ = writeln!(io::stderr(), "raftd recover: {}: {summary}", directory.display());
    Ok(CommandOutput { out: report.encode(), status: 0 })
}

/// Compares the survivors' logs, performs the recovery if requested, and returns the output to
/// print.
///
/// # Errors
///
/// Returns a [`RecoverError`] if the command fails. If the comparison finds a reason to refuse the
/// recovery, you get `Ok` instead, with the reason in the output and an exit status of 2.
pub fn recover(options: &RecoverOptions) -> Result<CommandOutput, RecoverError> {
    let Task::Recover { survivors, lost, to, is_json, is_act } = &options.task else {
        return survey(&options.data_dir);
    };
    let recovery = Recovery {
        program: &PROGRAM,
        data_dir: &options.data_dir,
        to: to.as_deref(),
        survivors,
        lost,
        protection: &options.protection,
        accepts_damage: options.accepts_damage,
        is_confirmed: *is_act,
    };
    let _progress = Progress::on_stderr("raftd recover");
    let warn = |note| suspend(|| _ = writeln!(io::stderr(), "raftd recover: warning: {note}"));
    let Outcome { text, mut document, to, end } =
        recovery.run(|source| check(options, source), &warn)?;
    let cluster = if let End::Done(done) = &end { Some(done.cluster.to_string()) } else { None };
    document["to"] = to.display().to_string().into();
    document["recovered"] = cluster.is_some().into();
    document["newCluster"] = cluster.into();
    let out = if *is_json { format!("{document:#}\n") } else { text + &next(&end, &to) };
    Ok(CommandOutput { out, status: if end == End::Refused { 2 } else { 0 } })
}

/// Finds out whether the survivor has an alarm, and what it loses to corrupted values.
fn check(options: &RecoverOptions, source: &mut FileStorage) -> Result<Findings, RecoverError> {
    let mut findings = Findings::default();
    let is_corrupt = options.data_dir.join(CORRUPT).exists();
    findings.fields.insert("corrupt".into(), is_corrupt.into());
    if is_corrupt {
        findings.text.push_str(
            "warning    this member has a CORRUPT alarm, which recovery does not clear; if \
             possible, recover from another survivor and omit this member's report\n",
        );
    }
    if !options.accepts_damage {
        return Ok(findings);
    }
    let losses = replay::losses(source).map_err(|error| RecoverError::Io {
        path: options.data_dir.clone(),
        error: io::Error::other(format!("cannot replay the log: {}", chain(&*error))),
    })?;
    findings.fields.insert("acceptsDamagedValues".into(), true.into());
    findings.fields.insert("damagedValues".into(), losses.values.into());
    findings.text.push_str(&losses.describe());
    match losses.cut {
        Some((_, why)) if !options.accepts_loss => Err(RecoverError::Inapplicable(why)),
        cut => Ok(Findings { cut: cut.map(|(last, _)| last), ..findings }),
    }
}

fn next(end: &End, to: &Path) -> String {
    let to = quote_path(to);
    match end {
        End::Refused => "nothing was changed\n".to_owned(),
        End::Planned => format!(
            "next       nothing was changed; to write {to}, add --unsafe-forget-lost-members\n"
        ),
        End::Done(Recovered { cluster, number, last, entry }) => format!(
            "done       {to} has all entries up to {last} and belongs to cluster {cluster} \
             (recovery {number}); entry {entry} makes this member the only voter\n\
             next       start raftd with --data-dir={to} and its usual flags except --wal-dir, \
             then add the other members with raftctl member add and start them with empty data \
             directories\n"
        ),
    }
}

#[cfg(test)]
mod tests;
