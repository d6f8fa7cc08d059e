//! The `recover` command, which creates a new cluster from one survivor after a majority of the
//! members are permanently lost. [`raft_process::recovery`] describes the steps.
//!
//! A service takes the new cluster ID from its settings, because a node that trusted the ID on its
//! disk couldn't detect a data directory from the wrong deployment.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use raft_backup::progress::{Progress, suspend};
use raft_process::data_dir::Layout;
use raft_process::recovery::{
    End, Findings, IdFormat, Program, RecoverError, Recovery, survey_stopped,
};
use raft_runtime::{FileStorage, GroupId, NodeId, Storage as _};

use super::print;
use crate::config::Config;
use crate::error::ServiceError;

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

const PROGRAM: Program = Program {
    layout: &Layout::SERVICE,
    ids: IdFormat::Decimal,
    client_advice: "clients may have seen results that the new cluster does not have",
    tls_advice: "set peer_cert_file, peer_key_file, and peer_ca_file",
};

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
    let data_dir = &absolute(&config.data_dir)?;
    if arguments.contains_id("survey") {
        print(&survey_stopped(data_dir)?.encode())?;
        return Ok(ExitCode::SUCCESS);
    }
    let to = arguments.get_one::<PathBuf>("to").map(|to| absolute(to)).transpose()?;
    let survivors = arguments.get_many::<PathBuf>("survivors").into_iter().flatten();
    let recovery = Recovery {
        program: &PROGRAM,
        data_dir,
        to: to.as_deref(),
        survivors: &survivors.cloned().collect::<Vec<_>>(),
        lost: &arguments.get_many::<NodeId>("lost").into_iter().flatten().copied().collect(),
        protection: &config.peers.protection,
        accepts_damage: false,
        is_confirmed: arguments.get_flag(CONFIRM),
    };
    let progress = Progress::on_stderr(program);
    let warn = |note| suspend(|| tracing::warn!("{note}"));
    let outcome = recovery.run(|source| check(data_dir, source), &warn)?;
    drop(progress);
    print(&outcome.text)?;
    let to = outcome.to.display();
    print(&match outcome.end {
        End::Refused => {
            let text = "the recovery was refused; nothing was changed";
            return Err(ServiceError::Refused(text.into()));
        }
        End::Planned => format!("next       nothing was changed; to write {to}, add --{CONFIRM}\n"),
        End::Done(done) => format!(
            "done       this member is the only voter of a new cluster; change these settings:\n\
             \n    data_dir = {to}\n    cluster = {}\n\n\
             next       run {program} serve; then start the other members with that cluster, \
             join = true, and empty data directories, add them with raftctl member add, and \
             restart the clients\n",
            done.cluster.get(),
        ),
    })?;
    Ok(ExitCode::SUCCESS)
}

/// Refuses a survivor whose state is proven wrong, because the new cluster would serve that state.
fn check(directory: &Path, source: &mut FileStorage) -> Result<Findings, RecoverError> {
    let log = source.restore(GroupId::ZERO).map_err(|error| RecoverError::Damaged {
        directory: directory.into(),
        damage: error.to_string(),
    })?;
    if log.has_wrong_state() {
        return Err(RecoverError::WrongState(directory.into()));
    }
    Ok(Findings::default())
}

fn absolute(path: &Path) -> Result<PathBuf, ServiceError> {
    let failed = ServiceError::io(format!("cannot resolve {}", path.display()));
    Ok(std::path::absolute(path).map_err(failed)?.components().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_survivor_whose_state_is_proven_wrong_is_refused() {
        use raft_runtime::{InMemoryStateMachine, Loopback, Raft, RaftConfig};

        let directory = tempfile::tempdir().unwrap();
        let open = || FileStorage::open(directory.path()).unwrap();
        let builder = Raft::builder(RaftConfig::new(1, Vec::new())).storage(open());
        let builder = builder.transport(Loopback::network().join());
        let raft = builder.state_machine(InMemoryStateMachine::default()).start().unwrap();
        raft.barrier(raft_runtime::Consistency::Linearizable).await.unwrap();
        raft.report_wrong_state();
        raft.status().wait_for(|_| raft.is_proven_wrong()).await.unwrap();
        raft.shutdown().await;
        let refusal = check(directory.path(), &mut open()).unwrap_err();
        assert!(matches!(refusal, RecoverError::WrongState(_)), "{refusal}");
    }

    #[test]
    fn member_ids_are_decimal_like_the_id_setting() {
        assert_eq!(IdFormat::Decimal.format(member_id("16").unwrap()), "16");
        assert_eq!(member_id("10").unwrap().get(), 10);
    }
}
