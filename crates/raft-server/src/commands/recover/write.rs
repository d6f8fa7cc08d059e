//! Writes the recovered data directory, with the record of recoveries and the files that only
//! `raftd` has. [`fence`] explains why you can safely run the command again after a crash.

use std::io::ErrorKind::{NotADirectory, NotFound};
use std::path::Path;
use std::{fs, io};

use raft_runtime::{
    ClusterId, EntryId, FileStorage, Identity, Incarnation, Peer, StartError, Storage as _, Term,
};
use raft_service::recovery::fence::{self, Switch, write_durably};
pub use raft_service::recovery::fence::{FENCE, Fence, fence_of, with_suffix};
use raft_service::recovery::{first_term, next_cluster};
use raft_storage::force_new_cluster_with;
use serde_json::{Value, json};

use super::RecoverError;
use crate::commands::guard::{GUARD, keep_etcd_out};
use crate::member::marker::CORRUPT;

/// The name of the file in a recovered data directory that lists all recoveries so far.
pub const AUDIT: &str = "RECOVERY";

/// Returns the records of the recoveries that led to this directory, oldest first.
///
/// # Errors
///
/// Returns [`RecoverError::Audit`] if the [`AUDIT`] file is unreadable. Ignoring the file would
/// restart the numbering of recoveries.
pub fn history_of(directory: &Path) -> Result<Vec<Value>, RecoverError> {
    let path = directory.join(AUDIT);
    let text = match fs::read(&path) {
        Ok(text) => text,
        Err(error) if matches!(error.kind(), NotFound | NotADirectory) => return Ok(Vec::new()),
        Err(error) => return Err(RecoverError::Io { path, error }),
    };
    let document = serde_json::from_slice::<Value>(&text).ok();
    let recoveries = document.as_ref().and_then(|document| document["recoveries"].as_array());
    recoveries.cloned().ok_or(RecoverError::Audit { path })
}

/// The parameters of a recovery.
#[derive(Debug)]
pub struct Plan<'a> {
    /// The old data directory.
    pub from: &'a Path,
    /// The new data directory.
    pub to: &'a Path,
    /// The minimum term for the log entry that removes the other members.
    pub term: Term,
    /// The time of the recovery, as Unix time in seconds.
    pub now: u64,
    /// The result of the comparison, which is recorded in the [`AUDIT`] file.
    pub compared: Value,
    /// The last entry to keep. This is set only if unreadable values are being skipped.
    pub salvaged_to: Option<EntryId>,
}

/// The result of a recovery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recovered {
    /// The new cluster ID.
    pub cluster: ClusterId,
    /// How many times this cluster has been recovered, including this recovery.
    pub number: usize,
    /// The last entry that was copied from the old log.
    pub last: String,
    /// The entry that makes the member the only voter.
    pub entry: String,
}

/// Performs the recovery. `source` is the old directory's storage, which keeps that directory
/// locked.
///
/// # Errors
///
/// Returns a [`RecoverError`] if a step fails. It's safe to retry the recovery.
pub fn act(source: &mut FileStorage, plan: &Plan<'_>) -> Result<Recovered, RecoverError> {
    check_free(plan.to)?;
    // An unreadable record stops the recovery before anything is removed.
    history_of(plan.from)?;
    let part = fence::prepare(plan.to, &OURS)?;
    let done = copy_as_new_cluster(source, plan, &part)?;
    // etcd does not know the fence, and the settings of the member still name the old directory.
    keep_etcd_out(plan.from).map_err(failed(plan.from))?;
    let (from, to) = (plan.from, plan.to);
    Switch { from, to, cluster: done.cluster, number: done.number, now: plan.now }.commit()?;
    Ok(done)
}

/// Writes the survivor's data into the empty directory `part`, as a cluster of one member.
pub(super) fn copy_as_new_cluster(
    source: &mut FileStorage,
    plan: &Plan<'_>,
    part: &Path,
) -> Result<Recovered, RecoverError> {
    let mut history = history_of(plan.from)?;
    let old = source.identity().ok_or_else(|| RecoverError::NoDirectory(plan.from.into()))?;
    let number = history.len() + 1;
    let cluster = next_cluster(old, number as u64, plan.now);
    let term = first_term(plan.term, plan.now.saturating_mul(1000)).max(plan.term);
    let unfinished = |error| RecoverError::Refound { part: part.into(), error: Box::new(error) };
    let mut target =
        FileStorage::open(part).map_err(|error| unfinished(StartError::Storage(error)))?;
    keep_etcd_out(part).map_err(failed(part))?;
    let peer = Peer { node: old.peer.node, incarnation: new_incarnation().map_err(unfinished)? };
    let identity = Identity { cluster, peer };
    let forced = force_new_cluster_with(source, &mut target, identity, term, plan.salvaged_to)
        .map_err(|error| unfinished(StartError::Refound(Box::new(error))))?;
    crate::member::marker::copy_with_data(plan.from, part).map_err(failed(part))?;
    let done = Recovered {
        cluster,
        number,
        last: forced.taken_over.to_string(),
        entry: forced.membership.id().to_string(),
    };
    history.push(json!({
        "recovery": number,
        "at": plan.now,
        "from": plan.from.display().to_string(),
        "oldOwner": old.to_string(),
        "newCluster": cluster.to_string(),
        "entry": done.entry,
        "compared": plan.compared,
    }));
    let audit = json!({ "recoveries": history });
    write_durably(part, AUDIT, &audit).map_err(failed(part))?;
    target.close().map_err(|error| unfinished(StartError::Storage(error)))?;
    Ok(done)
}

/// Returns a random ID for the new data directory, so that no peer mistakes it for the old one.
fn new_incarnation() -> Result<Incarnation, StartError> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes)
        .map_err(|error| StartError::System(format!("cannot get random numbers: {error}")))?;
    Ok(Incarnation::new(u128::from_le_bytes(bytes)))
}

fn failed(path: &Path) -> impl FnOnce(io::Error) -> RecoverError {
    |error| RecoverError::Io { path: path.into(), error }
}

/// Checks that the directory is empty or doesn't exist.
///
/// # Errors
///
/// Returns [`RecoverError::NotEmpty`] if the directory contains anything, or another error if it
/// can't be read.
pub fn check_free(to: &Path) -> Result<(), RecoverError> {
    Ok(fence::check_free(to)?)
}

/// The names that an attempt may leave.
const OURS: [&str; 9] =
    ["LOCK", "SUPER", "SUPER.new", "wal", "snapshots", GUARD, CORRUPT, AUDIT, "RECOVERY.new"];
