//! Makes a restored or recovered cluster skip the revisions of the writes that it has lost.
//!
//! Members restore separately and must write the same data, so a restore can't choose the new
//! revision. The cluster commits it instead, as a *jump*. Until a member has applied the jump, it
//! serves no client, lets no lease expire, and neither announces itself nor stores that it has
//! caught up. A crash at any point therefore leads to the same decision again.
//!
//! The auth revision, which a JWT names, follows at the next change to users or roles.
//!
//! We rejected compacting the key history at the jump, as `--bump-revision` does, because every
//! watch would have to reload its keys after a migration that lost nothing.
//!
//! [`rules`] makes the decisions, and this file does the I/O.

pub(crate) mod rules;
#[cfg(test)]
mod simulation;

use std::path::Path;

use raft_process::data_dir::AUDIT;
use raft_runtime::Consistency;
use tokio::time::{Instant, sleep};

use self::rules::{Directory, Jump, Start};
use super::LocalMember;
use super::marker::{CAUGHT_UP, JOINED};
use crate::clock;

/// Returns after the jump, or at once if the cluster needs none.
pub(super) async fn skip_lost_revisions(member: &LocalMember) {
    let start = Start {
        cluster: member.raft_cluster,
        directory: directory(&member.config.data_dir),
        was_mirror: member.mirror.is_running(),
    };
    if start.may_need_jump() {
        jump_if_needed(member, start).await;
    }
}

fn directory(path: &Path) -> Directory {
    let signs = [
        (CAUGHT_UP, Directory::Served),
        (JOINED, Directory::Joined),
        (AUDIT, Directory::Recovered),
    ];
    let found = signs.into_iter().find(|(name, _)| path.join(name).exists());
    found.map_or(Directory::Unmarked, |(_, directory)| directory)
}

async fn jump_if_needed(member: &LocalMember, start: Start) {
    let (raft, config) = (&member.raft, &member.config);
    let mut needed_since = None;
    loop {
        // An error means that the node has stopped, which ends the member.
        _ = raft.status().wait_for(|status| status.leader.is_some()).await;
        if raft.barrier(Consistency::Linearizable).await.is_ok() {
            let membership = raft.membership().await;
            let is_restored = membership.history().is_some_and(|it| it.began_at() == 0);
            if !start.needs_jump(&member.announced, &member.mirror, is_restored) {
                return;
            }
            // The leader goes first. It knows of no need if it has served with an earlier release.
            let waited = needed_since.get_or_insert_with(Instant::now).elapsed();
            let has_turn = member.leader() == member.id() || waited >= config.election_timeout;
            if has_turn && propose(member).await {
                return;
            }
        }
        sleep(config.heartbeat_interval / 4).await;
    }
}

/// Proposes the jump unless it would stop a running member. Returns whether it was applied.
///
/// A silent member mustn't block the others. If it runs an earlier release, it stops at the jump
/// and asks for an upgrade.
async fn propose(member: &LocalMember) -> bool {
    let older = member.raft.upgrade_gate().await.older;
    if !older.is_empty() {
        let ids: Vec<String> = older.iter().map(|node| format!("{:x}", node.get())).collect();
        let obstacle = format!(
            "this restored cluster would reuse revisions, because these members run a version \
             before 0.5.0: {}; upgrade or stop them",
            ids.join(", ")
        );
        if member.log.gate.set_obstacle(Some(&obstacle)) {
            tracing::warn!("{obstacle}");
        }
        sleep(member.config.heartbeat_interval).await;
        return false;
    }
    member.log.gate.set_obstacle(None);
    let from = member.store.revision();
    let jump = Jump::new(member.raft_cluster, from, clock::unix_millis());
    let is_applied = member.raft.propose(jump.encode()).await.is_ok();
    let to = member.store.revision();
    if is_applied && from < to {
        tracing::info!(from, to, "skipped the revisions that lost writes may have used");
    }
    is_applied
}
