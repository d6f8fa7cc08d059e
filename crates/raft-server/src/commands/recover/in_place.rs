//! `--force-new-cluster`: a recovery that a starting member runs in its own data directory.
//!
//! It uses the comparison of `raftd recover` with this member as the only survivor, and writes the
//! same result. Like that command, it changes nothing while another member responds, because the
//! operator may be wrong about the quorum being lost.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use raft_runtime::{ClusterId, NodeId};
use raft_service::data_dir::replace::replace;
use raft_service::recovery::probes::{addresses, probe_all};

use super::compare::{Comparison, Evidence, Fate, Loss, compare, label};
use super::write::{Plan, copy_as_new_cluster};
use super::{RecoverError, open, output, refuse_running, survey_directory};
use crate::clock;
use crate::commands::data_dir::{LAYOUT, link_log};
use crate::commands::progress::Progress;
use crate::config::Config;
use crate::member::clones::must_have_its_name;
use crate::member::join::other_addresses;
use crate::member::marker::{self, FORCED};
use crate::member::remembered::{self, NAME};

/// Makes this member the only member of its cluster, unless it already is.
pub(crate) fn force_new_cluster(config: &Config) -> io::Result<()> {
    let directory = &config.data_dir;
    refuse_running(directory).map_err(io::Error::other)?;
    let report = survey_directory(directory).map_err(io::Error::other)?;
    let damaged = |damage| RecoverError::Damaged { directory: directory.clone(), damage };
    let log = report.log.clone().map_err(damaged).map_err(io::Error::other)?;
    let is_alone = log.membership.members().keys().eq([&report.node()]);
    if is_alone || log.last.index.get() == 0 {
        tracing::info!("--force-new-cluster has nothing to do: there are no members to remove");
        return Ok(());
    }

    if log.has_had_no_leader() {
        must_be_meant_alone(config)?;
    }
    // The start checks this too, but by then the data would have changed.
    let name = remembered::read(directory, NAME);
    must_have_its_name(config, name.as_deref(), report.node(), &log.membership)
        .map_err(io::Error::other)?;

    let (lost, stopped) = (BTreeSet::new(), BTreeSet::from([report.node()]));
    let answers = probe_all(&addresses(&log, &[]), &stopped, &config.ports.peers);
    let answers =
        answers.map_err(|error| io::Error::other(describe_failed_probe(&error.into())))?;
    let evidence = Evidence {
        own: &report,
        log: &log,
        brought: &[],
        answers: &answers,
        lost: &lost,
        cut: None,
    };
    let found = compare(&evidence);
    if let Some(objection) = objection(&evidence, &found) {
        return Err(io::Error::other(objection));
    }

    must_miss_listed_members(config, report.owner.cluster)?;

    let _progress = Progress::begin(|text| tracing::info!("forcing a new cluster: {text}"));
    let mut source = open(directory, false).map_err(io::Error::other)?;
    let from = &std::path::absolute(directory)?;
    let (now, compared) = (clock::unix_seconds(), output::document(&evidence, &found));
    let plan = Plan { from, to: from, term: found.term, now, compared, salvaged_to: None };
    let recovered = replace(directory, &LAYOUT, |staging| {
        link_log(&staging.data_dir, &staging.wal_dir)?;
        let recovered = copy_as_new_cluster(&mut source, &plan, &staging.data_dir);
        let recovered = recovered.map_err(io::Error::other)?;
        // The marker takes effect together with the new cluster.
        marker::write(&staging.data_dir, FORCED, true)?;
        source.close().map_err(io::Error::other)?;
        Ok(recovered)
    })?;
    let outcome = if found.loss == Loss::Nothing {
        "no acknowledged write was lost"
    } else {
        "writes that reached only the other members are lost, so restart clients that cache keys"
    };
    tracing::warn!(
        cluster = %recovered.cluster,
        last_entry = recovered.last,
        "this member is now the only member of its cluster; {outcome}"
    );
    Ok(())
}

/// Fails if a member of this cluster responds at an address of `--initial-cluster`. The membership
/// on this disk doesn't have the members that moved or joined while this one was down.
fn must_miss_listed_members(config: &Config, cluster: ClusterId) -> io::Result<()> {
    let listed = other_addresses(config).into_iter().map(|(_, address)| address).collect();
    // The IDs in the list may be outdated, and only the responses matter.
    let any = NodeId::new(1).expect("it is not zero");
    let answers = probe_all(&[(any, listed)].into(), &[any].into(), &config.ports.peers);
    for answer in answers.map_err(RecoverError::from).map_err(io::Error::other)? {
        if answer.said.is_ok_and(|found| found.cluster == cluster) {
            return Err(io::Error::other(format!(
                "a member of this cluster is still running at {}; stop that member, or remove \
                 --force-new-cluster",
                answer.address
            )));
        }
    }
    Ok(())
}

/// Rejects the flag for a member that was just restored together with others, unless its list says
/// that it's alone now. The flag may be left over, because a restore removes its marker.
pub(crate) fn must_be_meant_alone(config: &Config) -> io::Result<()> {
    if config.stated.cluster && config.initial_cluster.len() == 1 {
        return Ok(());
    }
    Err(io::Error::other(
        "this member was just restored as part of a multi-member cluster; remove \
         --force-new-cluster, or if you want to run the member alone, make it the only entry in \
         --initial-cluster",
    ))
}

/// Whether `--force-new-cluster` was already given at the previous start.
pub(crate) fn was_forced(directory: &Path) -> bool {
    directory.join(FORCED).exists()
}

/// Words the refusals of the comparison for an operator who can't pass the options of
/// `raftd recover`.
fn objection(evidence: &Evidence<'_>, found: &Comparison) -> Option<String> {
    let is_refused = |code| found.refusals.iter().any(|refusal| refusal.code == code);
    // The only voter is a quorum by itself, and may still have learners to get rid of.
    let is_only_voter = found.membership.has_quorum(|node| node == evidence.own.node());
    let has_quorum = is_refused("quorum-lives") && !is_only_voter;
    let responding = evidence.answers.iter().filter(|answer| answer.said.is_ok());
    let responding: Vec<_> =
        responding.map(|answer| label(&found.membership, answer.node)).collect();
    let cluster = evidence.own.owner.cluster;
    let is_other_cluster =
        |fate: &Fate| matches!(fate, Fate::Replaced(id) if id.cluster != cluster);
    let refusal =
        found.refusals.iter().find(|refusal| has_quorum || refusal.code != "quorum-lives")?;
    let members = responding.join(", ");
    Some(if responding.is_empty() {
        refusal.sentence.clone()
    } else if has_quorum {
        format!("the cluster still has a quorum with {members}; remove --force-new-cluster")
    } else if found.fates.iter().any(|(_, fate)| is_other_cluster(fate)) {
        format!(
            "another cluster is running at the address of {members}; if it has replaced this \
             cluster, join it with an empty data directory; otherwise, stop it first"
        )
    } else {
        format!(
            "{members} is still running and may have newer writes; stop it first, or compare the \
             survivors with raftd recover"
        )
    })
}

fn describe_failed_probe(error: &RecoverError) -> String {
    if let RecoverError::Unidentified { member, address, cause } = error {
        return format!(
            "cannot tell whether member {member} is still running at {address}: {cause}; stop that \
             process, or check the peer certificates"
        );
    }
    error.to_string()
}
