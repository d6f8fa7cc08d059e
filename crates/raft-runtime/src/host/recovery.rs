//! Gives a group another history under its id: from a backup, or from a survivor.
//!
//! 1. All replicas stop, so that the old history acknowledges nothing more.
//! 2. One node replaces its log by a snapshot in which it is the only voter, and the other members
//!    are learners. That is one write, so a crash leaves the old replica or the new one.
//! 3. The other nodes delete their replicas, get the snapshot, and are promoted.
//!
//! This is outside of Raft: no quorum agrees to it. A replica that was away has another history
//! afterwards, so it takes no part and keeps its data. Where it is in doubt which of two histories
//! has replaced the other, both are left alone.

use std::collections::BTreeMap;

use bytes::Bytes;
use raft_core::{
    EntryId, GroupId, History, HistoryId, Index, Member, Membership, NodeId, Promotion, Restored,
    SnapshotError, SnapshotMeta, Term,
};
use raft_storage::{Applier, FIRST, Storage, begin_history};

use crate::error::StartError;
use crate::handle::raft::Consistency;
use crate::host::create::write;
use crate::host::deletion::READ_BYTES;
use crate::host::group_host::{GroupHost, Idle};
use crate::host::managed::guarded;
use crate::host::plan::{Plan, Planner, Task, lag, unsettled};
use crate::host::requests::{Replica, Step};
use crate::host::split::is_split_from;
use crate::host::survey::{Group, can_work};
use crate::node::open::{random_u64, read_log, restore_state};

/// A restore deletes the replicas of other histories whatever their entries are.
pub(super) const ALL: Index = Index::new(u64::MAX);

const TERM_GAP_MAX: u64 = 10_000;

const NO_PROGRAM: StartError = StartError::Missing("function that makes state machines");

/// The members of a new history, and when each of them is promoted.
pub(super) type Members = BTreeMap<NodeId, (Bytes, Promotion)>;

/// Where the first state of a new history comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    Backup,
    /// The group itself, which had this history.
    Group(Option<HistoryId>),
}

impl Planner<'_> {
    /// Continues each group from a survivor that has lost the disks of a majority.
    pub(super) fn recover(&self) -> Plan {
        let groups = &self.survey.groups;
        let sources: BTreeMap<_, _> =
            groups.iter().filter_map(|(id, it)| Some((it.splits_to?, (*id, it)))).collect();
        let task = |(id, group): (&GroupId, &Group)| {
            let history = group.membership.history();
            let is_unborn = sources.contains_key(id) && group.leader.is_none();
            let has_data = |node| {
                let is_own = |it: &Replica| {
                    it.history().map_or(!is_unborn, |it| Some(it) == history.map(History::id))
                        && !it.lacks_vote
                };
                !self.is_wiped(group, node) && group.replicas.get(&node).is_some_and(is_own)
            };
            let has_quorum = group.membership.is_empty() || group.membership.has_quorum(has_data);
            let task = if is_disputed(group, has_quorum) {
                Some(Task::Conflict)
            } else if has_quorum {
                // A replica with later entries than the survivor had may hold their only copy.
                let rejoin = |it: &History| self.rejoin(group, it.id(), it.since().index);
                resume(group).or_else(|| history.and_then(rejoin))
            } else if let Some((node, _)) = group.replicas.iter().find(|(_, it)| it.is_unread) {
                // It may have the newest entries, or be the survivor that begins the new history.
                Some(Task::Waits(format!(
                    "it has not started on {node}; if it cannot, force_remove it"
                )))
            } else {
                self.await_source(group).or_else(|| stop_all(group)).or_else(|| survive(group))
            };
            Some((*id, task?))
        };
        let mut plan: Plan = groups.iter().filter_map(task).collect();
        for (new, (old, source)) in &sources {
            plan.entry(*old).or_insert_with(|| Task::Waits(format!("it splits to group {new}")));
            plan.extend(self.begin_split(*new, *old, source).map(|task| (*new, task)));
        }
        plan
    }

    /// A group that was split off, and never led, waits until the old group has applied enough of
    /// its log to say whether the split has ended.
    fn await_source(&self, group: &Group) -> Option<Task> {
        let history = group.membership.history().filter(|_| group.membership.id() == FIRST)?;
        let is_current = |it: &Group| it.replicas.values().any(|it| it.leads && it.is_current);
        let mut sources = self.survey.groups.iter();
        let (old, _) =
            sources.find(|(old, it)| is_split_from(history.id(), **old) && !is_current(it))?;
        Some(Task::Waits(format!("group {old}, from which it was split, has to continue first")))
    }

    /// The task of a new group that has no leader, as long as members of the old group may still
    /// write it, or if none of them has.
    fn begin_split(&self, new: GroupId, old: GroupId, source: &Group) -> Option<Task> {
        let group = self.survey.groups.get(&new).cloned().unwrap_or_default();
        if group.leader.is_some() {
            return None;
        }
        // Members that write the group after it has begun another history could elect a leader.
        let may_write = |(node, it): &(&NodeId, &Replica)| {
            let is_behind = it.is_starting || it.runs && it.last != EntryId::ZERO;
            let has_written = it.splits_to == Some(new) && it.has_written;
            is_behind && !has_written && source.membership.is_voter(**node)
        };
        if let Some((node, _)) = source.replicas.iter().find(may_write) {
            return Some(Task::Waits(format!("{node} may still write it for group {old}")));
        }
        if group.replicas.values().any(|it| it.is_unread || it.last != EntryId::ZERO) {
            return None;
        }
        stop_all(&group).or_else(|| Some(Task::Steps(vec![(source.leader?, Step::BeginFrom(old))])))
    }

    /// Deletes the replicas of the old history that end below an index, and waits for the promotion
    /// of the learners.
    pub(super) fn rejoin(&self, group: &Group, history: HistoryId, below: Index) -> Option<Task> {
        let is_old = |(node, replica): &(&NodeId, &Replica)| {
            // A replica that has stopped with an error while it joined would only do so again.
            let has_failed =
                replica.membership.is_empty() && !replica.is_suspended && !replica.is_unread;
            replica.history() != Some(history)
                && !group.membership.is_voter(**node)
                && !replica.is_starting
                && (replica.last != EntryId::ZERO || !replica.runs && !has_failed)
                && replica.last.index < below
                && (below == ALL || is_replaced(group, **node, replica))
        };
        let discard = |(node, replica): (&NodeId, &Replica)| {
            // The first snapshot replaces only a database that is known to be behind it.
            let since = group.membership.history().map(|it| it.since().index);
            let is_behind = !replica.is_unread && Some(replica.last.index) < since;
            let refills =
                replica.can_refill && is_behind && group.membership.members().contains_key(node);
            (*node, Step::Discard { kept: history, below, refills })
        };
        let steps: Vec<_> = group.replicas.iter().filter(is_old).map(discard).collect();
        let joins = |node: &&NodeId| {
            self.survey.answers(**node)
                && !self.is_wiped(group, **node)
                && self.is_joining(group, **node)
        };
        let learner = group.membership.promotions().keys().find(joins);
        if steps.is_empty() && learner.is_none() && !group.membership.is_joint() {
            return None;
        }
        unsettled(group).or_else(|| {
            let waits = learner.filter(|_| steps.is_empty());
            Some(waits.map_or(Task::Steps(steps), |node| Task::Waits(lag(group, *node))))
        })
    }
}

/// Whether a replica has a history which the one that counts may not have replaced. Indexes of two
/// histories cannot be compared, so only a history that works beside an earlier one is above doubt.
fn is_disputed(group: &Group, has_quorum: bool) -> bool {
    let Some(history) = group.membership.history() else { return false };
    let is_other = |it: &Replica| it.history().is_some_and(|it| it != history.id());
    group.replicas.iter().filter(|(_, it)| is_other(it)).any(|(node, it)| {
        let is_member = group.membership.members().contains_key(node);
        can_work(&group.replicas, it.history())
            || it.since() == Some(history.since().index)
            || !has_quorum && !is_member
    })
}

/// Whether the history that counts has taken the place of this replica: it wants the node as a
/// learner, or its operation has stopped it.
fn is_replaced(group: &Group, node: NodeId, replica: &Replica) -> bool {
    let is_meant = group.membership.members().contains_key(&node) || replica.is_suspended;
    is_meant && !can_work(&group.replicas, replica.history())
}

/// A step for each replica that `needs` it; `None` if none does.
fn for_each(group: &Group, step: &Step, needs: impl Fn(&Replica) -> bool) -> Option<Task> {
    let nodes = group.replicas.iter().filter(|(_, replica)| needs(replica));
    let steps: Vec<_> = nodes.map(|(node, _)| (*node, step.clone())).collect();
    (!steps.is_empty()).then_some(Task::Steps(steps))
}

pub(super) fn stop_all(group: &Group) -> Option<Task> {
    for_each(group, &Step::Stop, |it| it.runs || it.is_starting)
}

/// Starts the replicas again that were stopped for an operation that was given up.
pub(super) fn resume(group: &Group) -> Option<Task> {
    let history = group.membership.history().map(History::id);
    for_each(group, &Step::Start, |it| {
        it.is_suspended && (it.history() == history || it.last == EntryId::ZERO)
    })
}

/// The highest term and the highest index that any replica has used.
pub(super) fn highest(group: &Group) -> EntryId {
    let replicas = group.replicas.values();
    let term = replicas.clone().map(|it| it.term).max().unwrap_or_default();
    EntryId::new(term, replicas.map(|it| it.last.index).max().unwrap_or_default())
}

/// Chooses the replica that is most up-to-date (§5.4.1).
fn survive(group: &Group) -> Option<Task> {
    let history = group.membership.history().map(History::id);
    let own = group.replicas.iter().filter(|(_, replica)| replica.history() == history);
    let (node, best) = own.max_by_key(|(_, replica)| replica.last)?;
    Some(if best.last == EntryId::ZERO {
        Task::Waits("no node has data of it: restore it from a backup, or remove it".to_owned())
    } else {
        Task::Steps(vec![(*node, Step::Survive { last: best.last, above: highest(group) })])
    })
}

impl GroupHost {
    /// Continues a group from the stopped replica of this node, with all entries of its log: any of
    /// them may have been acknowledged.
    pub(super) async fn survive(
        &self,
        id: GroupId,
        last: EntryId,
        above: EntryId,
    ) -> Result<(), StartError> {
        let old = match self.inner.idle.lock().get(&id) {
            Some(Idle::Stopped { status: Some(it), .. }) if it.last == last => {
                it.membership.clone()
            }
            Some(_) | None => return Err(StartError::AlreadyRunning { group: id }),
        };
        let before = Origin::Group(old.history().map(History::id));
        self.begin_history(id, self.successors(&old), above, before, move |it| it.replay(id))
            .await?
            .map(drop)
    }

    /// Begins a group with the part that a split has set aside, because no member has written it.
    pub(super) async fn begin_from(&self, old: GroupId, id: GroupId) -> Result<(), String> {
        let group = self.raft(old).ok_or_else(|| format!("group {old} does not run here"))?;
        group.barrier(Consistency::Linearizable).await.map_err(|it| it.to_string())?;
        let new = group.with_applier(Applier::new_group).await.map_err(|it| it.to_string())?;
        let new = new.map_err(|it| it.to_string())?.filter(|it| it.split.new == id);
        let new = new.ok_or("the split has ended")?;
        let before = Origin::Group(Some(new.split.history));
        let state = move |host: &Self| {
            let recover = host.configured(id).applier.ok_or(NO_PROGRAM)?;
            let opened = &host.inner.resources.opened;
            let written = new.write(&opened.manager);
            let (snapshot, _) = written.map_err(|it| StartError::Snapshot(it.to_string()))?;
            let (base, snapshot) = (snapshot.last_included, Some(snapshot));
            let log = Restored { snapshot, base, last: base, ..Restored::default() };
            restore_state(recover, opened, id, &log)
        };
        let members = self.successors(&group.membership().await);
        self.begin_history(id, members, FIRST, before, state)
            .await
            .flatten()
            .map(drop)
            .map_err(|it| it.to_string())
    }

    /// The members of a history that this node begins in the place of this membership.
    fn successors(&self, old: &Membership) -> Members {
        let member = |(node, member): (&NodeId, &Member)| {
            let promotion = match old.promotion(*node) {
                _ if old.voters().contains(node) => Promotion::Automatic,
                // The voter that it was to replace stays.
                Promotion::Replaces(_) if *node != self.id() => return None,
                Promotion::Automatic | Promotion::Replaces(_) => Promotion::Automatic,
                Promotion::Manual => Promotion::Manual,
            };
            Some((*node, (member.address.clone(), promotion)))
        };
        old.members().iter().filter_map(member).collect()
    }

    /// The state after all entries of the log of a group.
    fn replay(&self, id: GroupId) -> Result<Applier, StartError> {
        let group = self.configured(id);
        let (state, types) = (group.applier, group.types);
        let state = state.ok_or(NO_PROGRAM)?;
        let log = self.with_storage(move |storage| read_log(storage, id, types))??.restored;
        let opened = &self.inner.resources.opened;
        let mut applier = restore_state(state, opened, id, &log)?;
        let mut next = log.covered().index.next();
        while next <= log.last.index {
            let range = next..log.last.index.next();
            let entries = self.with_storage(move |it| it.entries(id, range, READ_BYTES))?;
            let entries = entries.map_err(StartError::Storage)?;
            let damaged = || StartError::Snapshot(format!("entry {next} is damaged on this disk"));
            next = entries.last().ok_or_else(damaged)?.id.index.next();
            applier.replay(&entries).map_err(|error| StartError::Snapshot(error.to_string()))?;
        }
        Ok(applier)
    }

    /// Replaces the stopped replica of this node by the first one of a new history, and starts it.
    /// The inner error is that of the start, after the replica was replaced.
    pub(super) async fn begin_history(
        &self,
        id: GroupId,
        members: Members,
        above: EntryId,
        origin: Origin,
        state: impl FnOnce(&Self) -> Result<Applier, StartError> + Send + 'static,
    ) -> Result<Result<HistoryId, StartError>, StartError> {
        // The upper half stays, so that a split that is repeated still recognises its group.
        let upper = match origin {
            Origin::Group(Some(before)) => before.get() >> 64,
            Origin::Group(None) | Origin::Backup => random_u64()?.into(),
        };
        let history = HistoryId::new(upper << 64 | u128::from(random_u64()?));
        let queue = self.reserve(id)?;
        let work = move |host: &Self| {
            let written =
                guarded(|| host.write_history(id, (history, origin), members, above, state(host)?));
            written.inspect_err(|_| host.registry().remove(id))?;
            tracing::warn!(group = %id, %history, "the group begins another history on this node");
            Ok(host.start_reserved(queue).map(|_| history))
        };
        self.unblocked(work).await
    }

    fn write_history(
        &self,
        id: GroupId,
        (history, origin): (HistoryId, Origin),
        members: Members,
        above: EntryId,
        state: Applier,
    ) -> Result<(), StartError> {
        let opened = &self.inner.resources.opened;
        let old: Restored =
            self.with_storage(move |it| it.restore(id))?.map_err(StartError::Storage)?;
        let (term, index) = (old.hard_state.term, old.last.index.max(old.floor().index));
        let index = index.max(above.index).max(state.applied().index);
        // A database that was away may hold any entry of the old history. With a random term, the
        // new one has no entry of that id.
        let term = Term::new(term.max(above.term).get() + 1 + random_u64()? % TERM_GAP_MAX);
        let first = EntryId::new(term, index.next());
        let me = opened.identity.peer;
        let learners =
            members.iter().filter(|(node, it)| **node != me.node && it.1 != Promotion::Manual);
        let promotions = learners.map(|(node, (_, promotion))| (*node, *promotion)).collect();
        let members = members.into_iter().map(|(node, (address, _))| {
            (node, Member { address, incarnation: (node == me.node).then_some(me.incarnation) })
        });
        let membership =
            Membership::from_parts(first, members.collect(), [me.node].into(), [].into())
                .and_then(|membership| membership.with_plans(promotions, BTreeMap::new()))
                .ok_or(StartError::HasLeft { group: id })?;
        let writes = begin_history(&opened.manager, id, history, membership, &state);
        let writes = writes.map_err(|error| StartError::Snapshot(error.to_string()))?;
        drop(state);
        if origin == Origin::Backup {
            self.try_backup(id, history)?;
        }
        self.keep_copy(id, &old)?;
        self.with_storage(move |storage: &mut dyn Storage| write(storage, &writes))??;
        // If this fails, the start replaces the database or reports why it cannot.
        drop(self.delete_database(id, &old, true));
        Ok(())
    }

    /// Fails if the program cannot load the first snapshot of a history, so that the old log stays.
    fn try_backup(&self, id: GroupId, history: HistoryId) -> Result<(), StartError> {
        let manager = &self.inner.resources.opened.manager;
        let is_first =
            |it: &SnapshotMeta| it.membership.history().map(History::id) == Some(history);
        let first = manager.list_of(id).into_iter().find(is_first).ok_or(SnapshotError::Gone);
        let empty = self.configured(id).applier.ok_or(NO_PROGRAM)?();
        let tried = first.and_then(|it| empty.try_snapshot(&mut *manager.open_source(id, it.id)?));
        tried.map_err(|error| StartError::Snapshot(error.to_string()))
    }
}

#[cfg(test)]
#[path = "recovery/tests.rs"]
mod tests;
