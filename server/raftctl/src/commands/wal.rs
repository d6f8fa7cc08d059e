//! `wal`: shows what is in a data directory, and what a start would do with it.
//!
//! The commands only read the directory, with `raft_storage::inspect`, so they also work while a
//! member is using it.

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use raft_backup::progress::Progress;
use raft_storage::Corruption;
use raft_storage::disk::RealDisk;
use raft_storage::inspect::{Inspection, Item, dump, verify};
use serde_json::json;

use crate::error::CliError;
use crate::output::responses::Inspected;
use crate::output::{Format, Report, WriteOut};

/// The commands about logs on a disk.
#[derive(Debug, Subcommand)]
pub(crate) enum WalCommand {
    /// Check the write-ahead log in a data directory for corruption
    ///
    /// This command doesn't modify any files. If the member is running, its last write may be
    /// reported as incomplete.
    Verify(VerifyArgs),
    /// Print every segment, batch, and record in the write-ahead log
    ///
    /// The output continues past corrupted records. With -w json, each line is a separate JSON
    /// document.
    Dump(DumpArgs),
}

/// The arguments of `wal verify`.
#[derive(Args, Debug)]
#[command(after_help = "\
Exit codes:
  0  The log is intact.
  1  The last write is incomplete, which is normal after a crash.
  2  Acknowledged data is corrupted.
  3  The directory is unreadable, has an unsupported version, or isn't a data directory.")]
pub(crate) struct VerifyArgs {
    /// The member's data directory
    directory: PathBuf,
}

/// The arguments of `wal dump`.
#[derive(Args, Debug)]
#[command(after_help = "Examples:
  raftctl wal dump n1.etcd | less
  raftctl wal dump n1.etcd -w json | jq 'select(.record == \"Entry\")'")]
pub(crate) struct DumpArgs {
    /// The member's data directory
    directory: PathBuf,
}

/// Runs a command about logs.
pub(crate) fn run(format: Format, command: &WalCommand) -> Result<Report, CliError> {
    match command {
        WalCommand::Verify(args) => check(&args.directory, format),
        WalCommand::Dump(args) => show(&args.directory, format),
    }
}

fn check(directory: &Path, format: Format) -> Result<Report, CliError> {
    let _progress = Progress::on_terminal("wal verify");
    let found = verify(&RealDisk, directory).map_err(wrong(directory))?;
    let exit_code = if found.report.missing.is_empty() { 0 } else { 2 };
    let mut problems: Vec<String> =
        found.report.missing.iter().map(|damage| missing(damage, &found)).collect();
    problems.extend(torn(&found));
    let inspected = Inspected { directory: directory.into(), found };
    let mut report = Report::new(&inspected, format);
    report.problems.extend(problems);
    report.exit_code = exit_code;
    Ok(report)
}

/// Describes entries whose payload is damaged while their headers are intact.
fn missing(damage: &Corruption, found: &Inspection) -> String {
    let is_open = damage.lost.iter().any(|(group, range)| {
        let entries = found.groups.get(group).map(|log| log.holes.as_slice());
        entries.unwrap_or_default().iter().any(|entry| range.contains(&entry.id.index))
    });
    let remedy = if is_open {
        "the next time the member starts, it will fetch these entries from the other members, \
         unless it's the only member"
    } else {
        "these entries have already been repaired with copies from other members, or are no longer \
         needed"
    };
    format!("{damage}; {remedy}")
}

/// Describes an incomplete last write.
fn torn(found: &Inspection) -> Option<String> {
    let torn = found.report.torn.as_ref()?;
    Some(format!(
        "{}: batch {} at byte {} is incomplete, which is normal after a crash, and will be \
         discarded when the member next starts",
        torn.path.display(),
        torn.lsn,
        torn.offset
    ))
}

/// Prints each item as it is read, because a log may be large.
fn show(directory: &Path, format: Format) -> Result<Report, CliError> {
    let mut out = io::BufWriter::new(io::stdout().lock());
    let mut printed = Ok(());
    let shown = dump(&RealDisk, directory, &mut |item| {
        if printed.is_ok() {
            printed = match format.write_out {
                WriteOut::Json => writeln!(out, "{}", document(&item)),
                WriteOut::Simple | WriteOut::Fields | WriteOut::Table | WriteOut::Protobuf => {
                    print(&mut out, &item)
                }
            };
        }
    });
    match printed.and_then(|()| out.flush()) {
        // The reader closed the pipe, as `head` does.
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => {}
        result => result.map_err(CliError::Output)?,
    }
    shown.map_err(wrong(directory))?;
    Ok(Report::default())
}

fn wrong(directory: &Path) -> impl FnOnce(raft_storage::StorageError) -> CliError {
    let directory = directory.to_path_buf();
    move |error| CliError::Log { directory, error: Box::new(error) }
}

fn print(out: &mut dyn Write, item: &Item) -> io::Result<()> {
    match item {
        Item::Segment { path, seq, alignment, bytes, .. } => writeln!(
            out,
            "segment {seq} {}: {bytes} bytes, batches at multiples of {alignment}",
            path.display()
        ),
        Item::Batch { offset, bytes, lsn, durable_lsn, records } => writeln!(
            out,
            "  {offset}: batch {lsn}, durable up to {durable_lsn}, {records} records, {bytes} bytes"
        ),
        Item::Record { kind, group, numbers: [a, b, c], bytes } => match *kind {
            "Entry" => writeln!(out, "    entry {b}@{a} of type {c}, {bytes} bytes, group {group}"),
            "HardState" => writeln!(out, "    term {a}, vote {b}, commit {c}, group {group}"),
            other => writeln!(out, "    {other} {a} {b} {c}, {bytes} bytes, group {group}"),
        },
        Item::Strange { offset, what } => writeln!(out, "  {offset}: NOT A BATCH: {what}"),
        _ => Ok(()),
    }
}

fn document(item: &Item) -> serde_json::Value {
    match item {
        Item::Segment { path, seq, alignment, bytes, created_unix_ns } => json!({
            "segment": seq, "path": path.display().to_string(), "alignment": alignment,
            "bytes": bytes, "createdUnixNs": created_unix_ns,
        }),
        Item::Batch { offset, bytes, lsn, durable_lsn, records } => json!({
            "batch": lsn, "offset": offset, "bytes": bytes, "durableLsn": durable_lsn,
            "records": records,
        }),
        Item::Record { kind, group, numbers, bytes } => json!({
            "record": kind, "group": group.get(), "numbers": numbers, "bytes": bytes,
        }),
        Item::Strange { offset, what } => json!({ "strange": what, "offset": offset }),
        _ => serde_json::Value::Null,
    }
}
