//! The `recover` command, which creates a new cluster from one survivor after a majority of the
//! members are permanently lost. [`crate::recovery`] describes the steps.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use raft_runtime::{ClusterId, FileStorage, Identity, NodeId, StartError, Term, force_new_cluster};

use super::print;
use crate::clock;
use crate::config::Config;
use crate::error::ServiceError;
use crate::error_chain::chain;
use crate::recovery::compare::{Evidence, compare_with_ids};
use crate::recovery::fence::{self, DirectoryError, Switch, fence_of, with_suffix};
use crate::recovery::probes::{ProbeFailure, addresses, probe_all};
use crate::recovery::survey::{Report, check_stopped};
use crate::recovery::{IdFormat, first_term, next_cluster, output};

pub(super) const NAME: &str = "recover";

const CONFIRM: &str = "unsafe-forget-lost-members";

const ABOUT: &str = "\
Create a new cluster from one survivor after a majority of the members have lost their disks.

Any write that is not on the survivor's disk is lost, even if it was acknowledged. If a majority \
of the disks still exist, start those members instead.

  1. Stop all members.
  2. On each survivor, run 'recover survey' and save its output as a report.
  3. On one survivor, run 'recover --survivors FILE,...' with the others' reports.
     It prints a plan, and tells you if another survivor has newer data.
  4. Run the same command with --unsafe-forget-lost-members.
  5. Start the survivor with the data_dir and cluster that the command prints.
  6. Add the other members again, with empty data directories.";

const CLIENT_ADVICE: &str = "clients may have seen results that the new cluster does not have";

/// The files that an interrupted recovery can leave in the unfinished directory.
const OWN_NAMES: [&str; 7] =
    ["LOCK", "SUPER", "SUPER.new", "TYPES", "TYPES.new", "wal", "snapshots"];

pub(super) fn command() -> Command {
    let list = |name| Arg::new(name).long(name).action(ArgAction::Append).value_delimiter(',');
    Command::new(NAME)
        .about("Create a new cluster from one survivor after a majority is lost")
        .long_about(ABOUT)
        .args([
            Arg::new("survey")
                .value_parser(["survey"])
                .hide_possible_values(true)
                .conflicts_with_all(["survivors", "lost", "to", CONFIRM])
                .help("Only print a report that describes this node's log"),
            list("survivors")
                .value_name("FILES")
                .value_parser(value_parser!(PathBuf))
                .help("Reports from the other survivors"),
            list("lost")
                .value_name("IDS")
                .value_parser(member_id)
                .help("Members to abandon even though something responds at their addresses"),
            Arg::new("to")
                .long("to")
                .value_name("DIR")
                .value_parser(value_parser!(PathBuf))
                .help("New data directory [default: data_dir with the suffix .recovered]"),
            Arg::new(CONFIRM)
                .long(CONFIRM)
                .action(ArgAction::SetTrue)
                .help("Write the new data directory instead of only printing the plan"),
        ])
}

fn member_id(text: &str) -> Result<NodeId, &'static str> {
    let id = raft_api::parse_node_id(text).and_then(NodeId::new);
    id.ok_or("expected a node ID, such as 2")
}

pub(super) fn run(
    program: &str,
    config: &Config,
    arguments: &ArgMatches,
) -> Result<ExitCode, ServiceError> {
    let from = absolute(&config.data_dir)?;
    check_stopped(&from).map_err(|error| ServiceError::Refused(error.to_string()))?;
    let report = survey(&from)?;
    if arguments.contains_id("survey") {
        print(&report.encode())?;
        return Ok(ExitCode::SUCCESS);
    }
    let to = match arguments.get_one::<PathBuf>("to") {
        Some(to) => absolute(to)?,
        None => beside(&from)?,
    };
    let mut source = lock(&from)?;
    fence::check_free(&to)?;
    // The directory is read again, now that it's locked and can't change.
    let report = survey(&from)?;
    let term = print_plan(&report, config, arguments)?;
    if !arguments.get_flag(CONFIRM) {
        let to = to.display();
        print(&format!("next       nothing was changed; to write {to}, add --{CONFIRM}\n"))?;
        return Ok(ExitCode::SUCCESS);
    }
    let now = clock::unix_seconds();
    let cluster = copy(&mut source, report.owner, &to, term)?;
    Switch { from: &from, to: &to, cluster, number: 1, now }.commit()?;
    print(&format!(
        "done       this member is the only voter of a new cluster; change these settings:\n\
         \n    data_dir = {}\n    cluster = {}\n\n\
         next       run {program} serve; then start the other members with that cluster, \
         join = true, and empty data directories, add them with raftctl member add, and restart \
         the clients\n",
        to.display(),
        cluster.get(),
    ))?;
    Ok(ExitCode::SUCCESS)
}

fn absolute(path: &Path) -> Result<PathBuf, ServiceError> {
    let failed = ServiceError::io(format!("cannot resolve {}", path.display()));
    Ok(std::path::absolute(path).map_err(failed)?.components().collect())
}

/// Returns the default path for the new directory. If the old directory is a separate volume, as in
/// a container, a sibling directory may not outlive this process.
fn beside(from: &Path) -> Result<PathBuf, ServiceError> {
    let device = |path: &Path| {
        let failed = ServiceError::io(format!("cannot read {}", path.display()));
        fs::metadata(path).map(|metadata| metadata.dev()).map_err(failed)
    };
    let to = with_suffix(from, ".recovered");
    if device(from)? == device(from.parent().unwrap_or(from))? {
        return Ok(to);
    }
    Err(ServiceError::Refused(format!(
        "{} would not be on the same volume as data_dir; choose a directory on durable storage, \
         such as --to {}",
        to.display(),
        from.join("recovered").display()
    )))
}

fn survey(directory: &Path) -> Result<Report, ServiceError> {
    Report::of(directory, clock::unix_seconds()).map_err(|error| {
        let (directory, cause) = (directory.display(), chain(&error));
        ServiceError::Failed(format!("{directory} is not a readable data directory: {cause}"))
    })
}

/// Opens the survivor's storage, which keeps a node from starting there in the meantime.
fn lock(directory: &Path) -> Result<FileStorage, ServiceError> {
    let path = directory.display();
    let unreadable = || ServiceError::io(format!("cannot read {path}"));
    let fence = fence_of(directory).map_err(unreadable())?;
    // An interrupted recovery leaves a fence without a new directory, and can be run again.
    if let Some(fence) = fence.filter(|fence| fence.into.exists()) {
        let error = ServiceError::Recovered { path: directory.into(), fence };
        return Err(ServiceError::Refused(error.to_string()));
    }
    // Even opening the storage may create a file, which the service must be able to read later.
    let owner = fs::metadata(directory.join("SUPER")).map_err(unreadable())?.uid();
    if owner != rustix::process::geteuid().as_raw() {
        let text = format!("{path} belongs to user {owner}; run this command as that user");
        return Err(ServiceError::Refused(text));
    }
    FileStorage::open(directory).map_err(|error| unusable(directory.display(), &chain(&error)))
}

fn unusable(directory: impl std::fmt::Display, cause: &str) -> ServiceError {
    ServiceError::Refused(format!(
        "cannot recover from {directory}: {cause}; recover from another survivor, or restore a \
         backup"
    ))
}

/// Compares the survivors and prints the plan. If it's safe to go on, this returns a term that is
/// higher than any that the survivors have seen.
fn print_plan(own: &Report, config: &Config, arguments: &ArgMatches) -> Result<Term, ServiceError> {
    let log = own.log.as_ref().map_err(|damage| unusable(&own.directory, damage))?;
    let files = arguments.get_many::<PathBuf>("survivors").into_iter().flatten();
    let brought = files.map(|file| read_report(file)).collect::<Result<Vec<_>, _>>()?;
    let lost: BTreeSet<NodeId> =
        arguments.get_many::<NodeId>("lost").into_iter().flatten().copied().collect();
    let surveyed = brought.iter().map(|(_, report)| report.node()).chain([own.node()]);
    let stopped = surveyed.chain(lost.iter().copied()).collect();
    let answers = probe_all(&addresses(log, &brought), &stopped, &config.peers.protection)?;
    let evidence =
        Evidence { own, log, brought: &brought, answers: &answers, lost: &lost, cut: None };
    let found = compare_with_ids(&evidence, IdFormat::Decimal);
    print(&output::describe(&evidence, &found, IdFormat::Decimal, CLIENT_ADVICE))?;
    if !found.refusals.is_empty() {
        return Err(ServiceError::Refused("the recovery was refused; nothing was changed".into()));
    }
    Ok(found.term)
}

fn read_report(file: &Path) -> Result<(String, Report), ServiceError> {
    let name = file.display().to_string();
    let text = fs::read_to_string(file).map_err(|error| error.to_string());
    match text.and_then(|text| Report::decode(&text)) {
        Ok(report) => Ok((name, report)),
        Err(fault) => Err(ServiceError::Refused(format!("{name}: {fault}"))),
    }
}

/// Builds the new directory under a temporary name, and returns its cluster ID. A database isn't
/// copied, because the node rebuilds it from the snapshot and the log.
fn copy(
    source: &mut FileStorage,
    old: Identity,
    to: &Path,
    term: Term,
) -> Result<ClusterId, ServiceError> {
    let part = fence::prepare(to, &OWN_NAMES)?;
    let mut target = FileStorage::open(part).map_err(StartError::Storage)?;
    let cluster = next_cluster(old, 1, clock::unix_seconds());
    force_new_cluster(source, &mut target, cluster, first_term(term, clock::unix_millis()))?;
    target.close().map_err(StartError::Storage)?;
    Ok(cluster)
}

impl From<DirectoryError> for ServiceError {
    fn from(error: DirectoryError) -> Self {
        Self::Failed(error.to_string())
    }
}

impl From<ProbeFailure> for ServiceError {
    fn from(failure: ProbeFailure) -> Self {
        match failure {
            ProbeFailure::Encrypted { address } => Self::Failed(format!(
                "the server at {address} uses TLS and may be a running member; set peer_cert_file, \
                 peer_key_file, and peer_ca_file"
            )),
            ProbeFailure::Unidentified { member, address, cause } => {
                let member = member.get();
                Self::Failed(format!(
                    "cannot tell whether member {member} is still running at {address}: {cause}; \
                     check the peer certificates, or if it is permanently down, add --lost {member}"
                ))
            }
            ProbeFailure::Runtime(source) => Self::io("cannot start the tokio runtime")(source),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_new_directory_stays_on_the_volume_of_the_old_one() {
        let volume = tempfile::tempdir().unwrap();
        let data = volume.path().join("data");
        fs::create_dir(&data).unwrap();
        assert_eq!(beside(&data).unwrap(), volume.path().join("data.recovered"));
        // This path is a mount point on every supported system.
        let refusal = beside(Path::new("/dev")).unwrap_err().to_string();
        assert!(refusal.contains("--to /dev/recovered"), "{refusal}");
    }

    #[test]
    fn member_ids_are_decimal_like_the_id_setting() {
        assert_eq!(IdFormat::Decimal.format(member_id("16").unwrap()), "16");
        assert_eq!(member_id("10").unwrap().get(), 10);
    }
}
