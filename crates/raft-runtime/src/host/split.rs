//! Begins a split: makes sure that the id of the new group is free, and proposes the entry.
//!
//! An entry that has begun a split cannot be undone, so the id is checked before. Each node keeps a
//! free id for one split for a while, so that two splits do not both find it free.

use bytes::Bytes;
use raft_core::{Checksum, GroupId, HistoryId, Membership, NodeId};
use raft_storage::{Split, SplitRefusal};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use crate::error::{OperationError, StartError, WriteError};
use crate::handle::raft::{Consistency, Raft};
use crate::host::group_host::GroupHost;
use crate::host::plan::{Plan, Task, unsettled};
use crate::host::requests::{Cut, Request, Verdict};
use crate::host::survey::Survey;
use crate::node::open::random_u64;

/// The place of a split is sent to all nodes and kept in snapshots, so it has to be short.
const AT_BYTES_MAX: usize = 64 << 10;

const NO_HISTORY: &str = "it has to record its history and its disks first: upgrade all members, \
    and remove the settings that allow a downgrade or let wiped disks vote";

/// Whether a history may be that of a group which was split from this one.
pub(super) fn is_split_from(history: HistoryId, old: GroupId) -> bool {
    history.get() >> 96 == u128::from(Checksum::of(&old.get().to_le_bytes()).get())
}

impl Cut {
    /// The upper half of the history of the new group, by which a repeated call recognises it.
    fn mark(&self) -> u128 {
        let old = Checksum::of(&self.old.get().to_le_bytes());
        u128::from(old.get()) << 32 | u128::from(old.extend(&self.at).get())
    }

    fn has_begun(&self, membership: &Membership) -> bool {
        membership.history().is_some_and(|history| history.id().get() >> 64 == self.mark())
    }

    fn taken(&self) -> String {
        format!("{} is or was the id of another group: choose an id that was never used", self.new)
    }
}

impl GroupHost {
    /// Takes the next step of a split. The plan is empty when the split is done.
    pub(super) async fn plan_split(
        &self,
        cut: &Cut,
        survey: &Survey,
    ) -> Result<Plan, OperationError> {
        let (Cut { old, new, at }, invalid) = (cut, |text| Err(OperationError::Invalid(text)));
        if at.len() > AT_BYTES_MAX {
            let bytes = at.len();
            return invalid(format!(
                "the place of a split has {bytes} bytes: use {AT_BYTES_MAX} at most"
            ));
        }
        let Some(group) = survey.groups.get(old) else {
            return invalid(format!("no node has the group {old}: name one of `GroupHost::list`"));
        };
        let source = survey.source_of(*new).map(|(id, _)| id);
        let task = match survey.groups.get(new) {
            _ if source.is_some_and(|id| id != *old) => return invalid(cut.taken()),
            Some(it)
                if it.membership.is_empty()
                    && (source.is_some()
                        || it.replicas.values().any(|it| it.runs || it.is_starting)) =>
            {
                Some(Task::Waits(format!("group {new} starts")))
            }
            Some(it) if !cut.has_begun(&it.membership) => return invalid(cut.taken()),
            Some(it) if source.is_none() && it.leader.is_some() && group.leader.is_some() => None,
            Some(_) => Some(Task::Waits(format!("group {new} has not begun"))),
            None => match unsettled(group) {
                None => {
                    let leader = group.leader.expect("a settled group has a leader");
                    Some(Task::Waits(self.ask_to_split(cut, survey, leader).await?))
                }
                waits => waits,
            },
        };
        Ok(task.map(|task| (*old, task)).into_iter().collect())
    }

    /// Claims the id and asks the leader to split. Returns the reason that the progress shows.
    async fn ask_to_split(
        &self,
        cut: &Cut,
        survey: &Survey,
        leader: NodeId,
    ) -> Result<String, OperationError> {
        // Of two splits that claim one id, the first node decides which goes on.
        let mut verdict = None;
        for node in survey.disks.keys() {
            if verdict.is_none() {
                verdict = self.claim(cut, [*node].into_iter()).await.err();
            }
        }
        if verdict.is_none() {
            let limit = self.inner.settings.operation_timeout;
            let answer = self.ask(leader, &Request::Split(cut.clone()), limit).await;
            verdict = answer.and_then(|it| Verdict::decode(&it));
        }
        match verdict {
            Some(Verdict::Yes) => Ok(format!("group {} starts", cut.new)),
            Some(Verdict::Later(reason)) => Ok(reason),
            Some(Verdict::Never(reason)) => Err(OperationError::Invalid(reason)),
            Some(Verdict::Absent) | None => Ok(format!("{leader} does not answer")),
        }
    }

    /// Claims the id on these nodes. Returns those that have agreed, unless one objects.
    async fn claim(
        &self,
        cut: &Cut,
        nodes: impl Iterator<Item = NodeId>,
    ) -> Result<Vec<NodeId>, Verdict> {
        let mut asking = JoinSet::new();
        for node in nodes {
            let (host, request) = (self.clone(), cut.clone());
            asking.spawn(async move { Some((node, host.ask_for_claim(node, request).await?)) });
        }
        let agreed = |(node, answer): (NodeId, Bytes)| match Verdict::decode(&answer) {
            Some(Verdict::Yes) => Some(Ok(node)),
            Some(Verdict::Absent) => None,
            Some(objection) => Some(Err(objection)),
            // Version 0.1 could not read the entry of the split.
            None => Some(Err(Verdict::Later(format!("{node} starts, or runs version 0.1")))),
        };
        asking.join_all().await.into_iter().flatten().filter_map(agreed).collect()
    }

    /// Unlike `ask`, this does not lead to `serve_split`, whose future would contain itself.
    async fn ask_for_claim(&self, node: NodeId, cut: Cut) -> Option<Bytes> {
        if node == self.id() {
            return Some(self.serve_claim(&cut).await.encode());
        }
        let asked = self.inner.resources.transport.request(node, Request::Claim(cut).encode());
        timeout(self.step_time_max() / 2, asked).await.ok()?.ok()
    }

    pub(super) async fn serve_claim(&self, cut: &Cut) -> Verdict {
        let (new, until) = (cut.new, Instant::now() + 3 * self.inner.settings.operation_timeout);
        if !self.inner.splits.lock().claim(cut.old, new, until) {
            return Verdict::Later(format!("a split of another group has claimed the id {new}"));
        }
        let read = move |host: &Self| {
            host.with_storage(move |it| it.restore(new))?.map_err(StartError::Storage)
        };
        match self.unblocked(read).await {
            Err(error) => Verdict::Later(error.to_string()),
            Ok(stored) if stored.is_blank() && !self.registry().contains(new) => Verdict::Yes,
            // The next survey shows whose group it is.
            Ok(_) if self.registry().contains(new) || self.inner.idle.lock().contains_key(&new) => {
                Verdict::Later(format!("{} has a group {new}", self.id()))
            }
            Ok(_) => Verdict::Never(cut.taken()),
        }
    }

    pub(super) async fn serve_split(&self, cut: Cut) -> Verdict {
        let Some(group) = self.raft(cut.old) else {
            return Verdict::Later(format!("it does not run on {}", self.id()));
        };
        self.propose_split(&group, cut).await.err().unwrap_or(Verdict::Yes)
    }

    async fn propose_split(&self, group: &Raft, cut: Cut) -> Result<(), Verdict> {
        let later = |error: &dyn std::fmt::Display| Verdict::Later(error.to_string());
        group.barrier(Consistency::Linearizable).await.map_err(|it| later(&it))?;
        let refused = |reason| Verdict::Never(format!("group {} was not split: {reason}", cut.old));
        let (new, at) = (cut.new, cut.at.clone());
        let read = group.with_applier(move |it| {
            it.pending_split().is_none().then(|| (it.last_split(), it.check_split(new, &at)))
        });
        let (after, check) =
            read.await.map_err(|it| later(&it))?.ok_or_else(|| later(&"it splits"))?;
        // If an earlier attempt has split the group before `after` was read, a quorum knows the id.
        let membership = group.membership().await;
        let agreed = self.claim(&cut, membership.members().keys().copied()).await?;
        check.map_err(refused)?;
        if membership.history().is_none() || self.inner.settings.config.allows_downgrade() {
            return Err(refused(NO_HISTORY.to_owned()));
        }
        if membership.is_joint() || !membership.has_quorum(|node| agreed.contains(&node)) {
            return Err(later(&"too few of its members answer, or they change"));
        }
        let random = random_u64().map_err(|it| later(&it))?;
        let history = HistoryId::new(cut.mark() << 64 | u128::from(random));
        let split = Split { new: cut.new, at: cut.at.clone(), history, membership, after };
        let answer = match group.submit(split.begin(), Instant::now(), false).await {
            Err(error @ WriteError::TooLarge { .. }) => Err(Verdict::Never(error.to_string())),
            answer => answer.map_err(|it| later(&it)),
        };
        match SplitRefusal::of(&answer?.bytes) {
            None => Ok(()),
            Some(SplitRefusal::Outdated) => Err(later(&"its leader or its members have changed")),
            Some(SplitRefusal::State(reason)) => Err(refused(reason)),
        }
    }
}
