//! Operations on all groups of a cluster. Each one surveys the nodes, plans the next steps and
//! sends them, until nothing is left to do.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::pin::Pin;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use raft_core::{GroupId, HistoryId, NodeId, StateMachine};
use raft_storage::Applier;
use raft_storage::operations::{Aim, Cut, Place, Places, Plan, Planner, Step, Survey, Task};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::error::OperationError;
use crate::host::create::checked_nodes;
use crate::host::group_host::GroupHost;
use crate::host::requests::{Request, decode_failures};
use crate::host::restore::Backup;
use crate::host::survey::Introductions;
use crate::random::random_u64;

/// A node that may get replicas. A pair of id and address converts into one.
#[derive(Clone, Debug)]
pub struct Node {
    pub(super) id: u64,
    pub(super) place: Place,
}

impl Node {
    /// A node without a zone.
    pub fn new(id: u64, address: impl Into<Bytes>) -> Self {
        Self { id, place: Place { address: address.into(), zone: None } }
    }

    /// Names the zone of the node, such as a rack or a data centre: its nodes may fail together.
    #[must_use]
    pub fn in_zone(mut self, zone: impl Into<String>) -> Self {
        self.place.zone = Some(zone.into());
        self
    }
}

impl<A: Into<Bytes>> From<(u64, A)> for Node {
    fn from((id, address): (u64, A)) -> Self {
        Self::new(id, address)
    }
}

/// How far an operation has come.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Progress {
    /// The groups of the cluster; one for a split or a deletion.
    pub groups: usize,
    /// The groups that are known to need a change. One may need several, one after the other.
    pub remaining: usize,
    /// Whether a rebalance has spread the replicas, and only moves leaders now.
    pub moves_leaders: bool,
    /// The nodes that do not answer. The operation waits for them.
    pub silent: Vec<NodeId>,
    /// The groups that the operation waits for, each with the reason.
    pub waiting: Vec<(GroupId, String)>,
}

impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {} groups to go", self.remaining, self.groups)?;
        if self.moves_leaders {
            f.write_str("; the replicas are spread, and leaders move")?;
        }
        for node in &self.silent {
            write!(f, "; {node} does not answer")?;
        }
        let first = self.waiting.first();
        first.map_or(Ok(()), |(group, reason)| write!(f, "; group {group}: {reason}"))
    }
}

/// An operation on all groups of a cluster, which runs when it is awaited.
///
/// It can be called on any node that knows the cluster or is given one that does. It has no time
/// limit: it ends when it is done, and waits for members that do not answer. Dropping it stops it;
/// calling it again, on any node, continues it. Two operations that contradict each other end with
/// [`OperationError::Conflict`].
#[must_use = "an operation does nothing until it is awaited"]
pub struct Operation {
    host: GroupHost,
    goal: Goal,
    nodes: Option<Vec<Node>>,
    lost: BTreeSet<NodeId>,
    asked: Vec<Node>,
    moves_max: usize,
    keeps_copies: bool,
    keeps_parts: bool,
    report: Box<dyn FnMut(&Progress) + Send>,
}

enum Goal {
    Readmit(NodeId),
    UpdateAddress(NodeId, Bytes),
    Drain(NodeId),
    /// It has the number of transfers that it may still ask for, once the replicas are spread.
    Rebalance(Option<usize>),
    Recover,
    Restore(GroupId, Backup),
    Split(Cut),
    /// It has the histories that the call saw when it recorded the end of the group.
    Delete(GroupId, Option<Vec<HistoryId>>),
}

/// A rebalance asks for at most this multiple of the transfers that were needed at first. Groups
/// may prefer other leaders, and each restart of a node undoes some.
const TRANSFERS_MAX: usize = 2;

/// Maximum number of steps in one request, whose size is limited.
const STEPS_MAX: usize = 128;

impl GroupHost {
    /// Readmits a node that was started with an empty disk to all of its groups, as
    /// [`Raft::readmit_member`](crate::Raft::readmit_member) does for one. It ends when the node
    /// votes in them again. Call it on another node.
    pub fn readmit_node(&self, node: NodeId) -> Operation {
        self.operation(Goal::Readmit(node), None)
    }

    /// Changes the address of a node in all of its groups, once it answers at the new one.
    pub fn update_address(&self, node: NodeId, address: impl Into<Bytes>) -> Operation {
        self.operation(Goal::UpdateAddress(node, address.into()), None)
    }

    /// Moves all replicas of a node, which may be dead, to these nodes. Each goes to the zone that
    /// has the fewest replicas of its group, and there to the emptiest node. To replace a node,
    /// give only the new one.
    pub fn drain(&self, node: NodeId, to: impl IntoIterator<Item = impl Into<Node>>) -> Operation {
        self.operation(Goal::Drain(node), Some(to.into_iter().map(Into::into).collect()))
    }

    /// Spreads the replicas of each group over the zones of these nodes, and then replicas and
    /// leaders over the nodes. No move takes a copy or a zone from a group. Replicas on other nodes
    /// stay where they are. The leaders may end uneven if nodes restart meanwhile.
    pub fn rebalance(&self, nodes: impl IntoIterator<Item = impl Into<Node>>) -> Operation {
        let nodes = nodes.into_iter().map(Into::into).collect();
        self.operation(Goal::Rebalance(None), Some(nodes))
    }

    /// Splits a group: the part of its state that `at` describes becomes the group `new`, which has
    /// the same members. [`State::split_group`](crate::State::split_group) or
    /// [`Splittable`](crate::Splittable) says what the part is. Both groups keep the client
    /// sessions, so a command that is repeated in either of them takes effect once.
    ///
    /// The part is not served until a majority has written it to its disks. This operation does not
    /// wait for other members, and may run beside others. Once the split has begun, the members
    /// finish it by themselves. Repeating a split that is done changes nothing.
    ///
    /// It fails with [`OperationError::Invalid`] if the state refuses, or if `new` is or was the id
    /// of another group on a node that answers.
    pub fn split(&self, group: GroupId, new: GroupId, at: impl Into<Bytes>) -> Operation {
        self.operation(Goal::Split(Cut { old: group, new, at: at.into() }), None)
    }

    /// Continues each group that has lost the disks of a majority from its most up-to-date replica.
    /// **Writes that only the lost disks had are lost.** Name the nodes that are gone for good with
    /// [`without`](Operation::without), make sure that they stay down, and [`drain`](Self::drain)
    /// them afterwards. Nodes that run with an empty disk get these groups again.
    ///
    /// A group whose nodes have histories that may each be the latest is left alone, and named by
    /// [`OperationError::Conflict`].
    ///
    /// The hosts must run their groups by themselves ([`Builder::start_groups`]).
    ///
    /// [`Builder::start_groups`]: crate::Builder::start_groups
    pub fn recover(&self) -> Operation {
        self.operation(Goal::Recover, None)
    }

    /// Puts the state of `backup` in the place of a group, on these members, of which this node
    /// must be one. **The present data of the group is discarded on all nodes**, which keep
    /// [copies](Self::discarded) for a day. Its sessions end. Until the operation ends, the group
    /// may have a single voter. The old replicas go on if the backup has the part of a group that
    /// was split off since, or if a state in memory cannot load it.
    ///
    /// A second call begins with the backup again, and so deletes what was written since. To finish
    /// a restore that was interrupted, or to start the old replicas if it had not begun, call
    /// [`recover`](Self::recover).
    ///
    /// The hosts must run their groups by themselves ([`Builder::start_groups`]).
    ///
    /// [`Builder::start_groups`]: crate::Builder::start_groups
    pub fn restore_group(
        &self,
        id: GroupId,
        members: impl IntoIterator<Item = impl Into<Node>>,
        backup: impl StateMachine,
    ) -> Operation {
        let backup = Backup::Unwritten(Some(Box::new(Applier::new(backup))));
        self.operation(
            Goal::Restore(id, backup),
            Some(members.into_iter().map(Into::into).collect()),
        )
    }

    /// Ends a group, and deletes its replicas on all nodes, which keep [copies](Self::discarded)
    /// for a day. It waits only until the members that do not answer are no majority; those delete
    /// their replicas when they are back. The id cannot be created again.
    pub fn delete_group(&self, id: GroupId) -> Operation {
        self.operation(Goal::Delete(id, None), None)
    }

    fn operation(&self, goal: Goal, nodes: Option<Vec<Node>>) -> Operation {
        let (host, lost, report) = (self.clone(), BTreeSet::new(), Box::new(|_: &Progress| ()));
        Operation {
            host,
            goal,
            nodes,
            lost,
            asked: Vec::new(),
            moves_max: 32,
            keeps_copies: true,
            keeps_parts: false,
            report,
        }
    }

    pub(super) fn is_serving(&self) -> bool {
        !self.inner.is_stopping.load(Ordering::SeqCst) && !self.registry().has_failed()
    }

    pub(super) fn check_running(&self) -> Result<(), OperationError> {
        self.is_serving().then_some(()).ok_or(OperationError::Stopped)
    }
}

impl Operation {
    /// Calls `report` whenever the progress changes. The log has it, too.
    pub fn on_progress(self, report: impl FnMut(&Progress) + Send + 'static) -> Self {
        Self { report: Box::new(report), ..self }
    }

    /// Limits the groups that move at the same time. Default 32.
    pub fn moves_max(self, groups: usize) -> Self {
        Self { moves_max: groups.max(1), ..self }
    }

    /// Discards replicas without the [copies](GroupHost::discarded) that nodes keep for a day, for
    /// disks that have no space for them.
    pub fn without_copies(self) -> Self {
        Self { keeps_copies: false, ..self }
    }

    /// Lets a restore take a backup that seems to have the part of a group which was split off.
    /// **If it does have it, two groups serve the same keys.**
    pub fn keeping_parts(self) -> Self {
        Self { keeps_parts: true, ..self }
    }

    /// Names nodes that are gone, so that the operation does not wait for them. It cannot see a
    /// group that only these nodes have, and gives them no replicas.
    pub fn without(mut self, lost: impl IntoIterator<Item = NodeId>) -> Self {
        self.lost.extend(lost);
        self
    }

    /// Names nodes that have to answer, although this one may not have heard of them. A node that
    /// has lost its disk, or was away for long, does not know where the other groups are.
    pub fn asking(mut self, nodes: impl IntoIterator<Item = impl Into<Node>>) -> Self {
        self.asked.extend(nodes.into_iter().map(Into::into));
        self
    }

    async fn run(mut self) -> Result<(), OperationError> {
        let places = self.places()?;
        let mut nodes = Introductions::new(&self.host);
        if let Goal::UpdateAddress(node, address) = &self.goal {
            nodes.add(*node, address, true);
        }
        for (node, place) in &places {
            nodes.add(*node, &place.address, false);
        }
        if !self.asked.is_empty() {
            let asked = checked_nodes(self.asked.iter().map(|it| (it.id, &it.place.address)))?;
            for (node, address) in asked.into_iter().filter(|it| !self.lost.contains(&it.0)) {
                nodes.add(node, address, false);
            }
        }
        let (mut reported, mut log_at) = (None, Instant::now());
        let patient_until = log_at + self.host.inner.settings.operation_timeout;
        loop {
            self.host.check_running()?;
            let began = Instant::now();
            let survey = nodes.survey(&self.lost).await;
            self.host.catalog().learn(survey.twins());
            let (silent, took) =
                (self.silent(&survey, &places, began < patient_until)?, began.elapsed());
            let plan = self.plan(&survey, &places, &silent).await?;
            let groups = if matches!(self.goal, Goal::Split(_) | Goal::Delete(..)) {
                1
            } else {
                survey.groups.len()
            };
            let is_transfer = |task: &Task| matches!(task, Task::Move(_, Step::Transfer(_)));
            let (remaining, moves_leaders) = (plan.len(), plan.values().any(is_transfer));
            let [stuck, disputed] = [Task::NoPlace, Task::Conflict].map(|kind| {
                plan.iter()
                    .filter(|(_, task)| **task == kind)
                    .map(|(id, _)| *id)
                    .collect::<Vec<_>>()
            });
            let waiting = self.take_steps(plan).await;
            let progress = Progress { groups, remaining, moves_leaders, silent, waiting };
            let is_over = progress.silent.is_empty() && remaining == stuck.len() + disputed.len();
            if is_over || Instant::now() >= log_at {
                tracing::info!(operation = self.goal.name(), "{progress}");
                log_at = Instant::now() + self.host.inner.settings.operation_timeout;
            }
            // This is no error, because an operation that is done may be repeated.
            if let Goal::Readmit(node) | Goal::UpdateAddress(node, _) | Goal::Drain(node) =
                self.goal
                && is_over
                && reported.is_none()
                && !survey.members().contains(&node)
            {
                tracing::warn!(%node, "no group that answers has the node, so nothing was changed");
            }
            if reported.as_ref() != Some(&progress) {
                (self.report)(reported.insert(progress));
            }
            if is_over {
                self.pass_on_news(&mut nodes, &survey, disputed.is_empty()).await;
                return self.goal.result(stuck, disputed);
            }
            // Surveys take at most a fifth of the time, however many groups there are.
            let settings = &self.host.inner.settings;
            let pause = (4 * took).min(settings.config.election_timeout_max);
            sleep(pause.max(settings.config.heartbeat_interval)).await;
        }
    }

    /// Tells all nodes what the last survey has found, and that a drained node is gone. After a
    /// conflict it stays known, because it may have the replica that counts.
    async fn pass_on_news(&mut self, nodes: &mut Introductions, survey: &Survey, is_clear: bool) {
        if let Goal::Drain(node) = self.goal
            && is_clear
            && !survey.members().contains(&node)
        {
            let mut catalog = self.host.catalog();
            let gone = catalog.news_of(node, None);
            catalog.learn(gone);
        }
        if self.host.catalog().digest() != survey.catalog.digest() {
            nodes.exchange(&[]).await;
        }
    }

    fn places(&mut self) -> Result<Places, OperationError> {
        let nodes = self.nodes.take().map(|nodes| nodes.into_iter().map(|it| (it.id, it.place)));
        let mut places = nodes.map(checked_nodes).transpose()?.unwrap_or_default();
        places.retain(|node, _| !self.lost.contains(node));
        let me = self.host.id();
        // All groups share the connection to a node, so a wrong address in one would harm all.
        for (node, used) in self.host.registry().peers.lock().members() {
            let other = places.get_mut(&node).filter(|it| it.address != used);
            if let Some(place) = other.filter(|_| node != me && !used.is_empty()) {
                tracing::warn!(%node, "the node keeps its address: change it with update_address");
                place.address = used;
            }
        }
        let needs_program = matches!(self.goal, Goal::Recover | Goal::Restore(..) | Goal::Split(_));
        let fault = match self.goal {
            _ if self.lost.contains(&me) => format!("{me} is named as lost: call another node"),
            _ if needs_program && self.host.inner.program.get().is_none() => {
                "this host starts no groups by itself: start it with start_groups".to_owned()
            }
            Goal::Restore(..) if !places.contains_key(&me) => {
                format!("{me} is not among the members: restore the group on one of them")
            }
            Goal::Readmit(node) if node == me => {
                format!("{me} cannot readmit itself: call another node")
            }
            Goal::Readmit(_)
            | Goal::UpdateAddress(..)
            | Goal::Drain(_)
            | Goal::Rebalance(_)
            | Goal::Recover
            | Goal::Restore(..)
            | Goal::Split(_)
            | Goal::Delete(..) => return Ok(places),
        };
        Err(OperationError::Invalid(fault))
    }

    /// The nodes that the operation waits for.
    fn silent(
        &self,
        survey: &Survey,
        places: &Places,
        is_patient: bool,
    ) -> Result<Vec<NodeId>, OperationError> {
        let aim = match self.goal {
            Goal::Restore(id, Backup::Unwritten(_)) => Aim::Restore(id),
            Goal::Delete(id, None) => Aim::End(id),
            Goal::Delete(..) => Aim::Discard,
            Goal::Split(Cut { old, .. }) => Aim::Split(old),
            Goal::Recover => Aim::Recover,
            Goal::Drain(node) => Aim::Drain { node, is_patient },
            Goal::Readmit(_) | Goal::UpdateAddress(..) => Aim::ChangeNode,
            Goal::Rebalance(_) | Goal::Restore(..) => Aim::Move,
        };
        let given = self.asked.iter().filter_map(|it| NodeId::new(it.id)).chain([self.host.id()]);
        let awaited = Planner::new(survey, places).awaited(aim, given);
        let silent: Vec<NodeId> = awaited.difference(&self.lost).copied().collect();
        let needs_group = !matches!(self.goal, Goal::Delete(..) | Goal::Restore(..));
        if survey.groups.is_empty() && silent.is_empty() && needs_group {
            let fault = "neither this node nor a given one has a group: call a node that has one";
            return Err(OperationError::Invalid(fault.into()));
        }
        Ok(silent)
    }

    async fn plan(
        &mut self,
        survey: &Survey,
        places: &Places,
        silent: &[NodeId],
    ) -> Result<Plan, OperationError> {
        let voters_max = self.host.inner.settings.config.healing.and_then(|it| it.voters_max);
        let planner = Planner { survey, places, voters_max, keeps_copies: self.keeps_copies };
        let mut plan = match &mut self.goal {
            Goal::Readmit(node) => planner.readmit(*node),
            Goal::UpdateAddress(node, address) => planner.update_address(*node, address),
            Goal::Drain(node) => planner.drain(*node),
            Goal::Rebalance(transfers) => {
                let mut plan = planner.spread_replicas();
                if plan.is_empty() && silent.is_empty() && *transfers != Some(0) {
                    plan = planner.spread_leaders();
                    transfers.get_or_insert(TRANSFERS_MAX * (plan.len() + places.len()));
                }
                plan
            }
            Goal::Recover => planner.recover(),
            Goal::Split(_) if !silent.is_empty() => return Ok(Plan::new()),
            Goal::Split(cut) => return self.host.plan_split(cut, survey).await,
            Goal::Restore(id, backup) => {
                let rules = (!silent.is_empty(), self.keeps_parts);
                let task = backup.next_task(&self.host, *id, &planner, rules).await?;
                task.map(|task| (*id, task)).into_iter().collect()
            }
            Goal::Delete(id, seen) => {
                if !silent.is_empty() {
                    return Ok([(*id, Task::Steps(Vec::new()))].into());
                }
                let is_silent = |node| !survey.answers(node) && !self.lost.contains(&node);
                let task = self.host.plan_deletion(*id, seen, &planner, is_silent).await?;
                return Ok(task.map(|task| (*id, task)).into_iter().collect());
            }
        };
        if !matches!(self.goal, Goal::Restore(..)) {
            plan = planner.complete(plan);
        }
        // A picture that lacks a node could lead to needless moves, or to a recovery from a stale
        // replica.
        if !silent.is_empty() {
            for task in plan.values_mut() {
                *task = Task::Steps(Vec::new());
            }
        }
        Ok(plan)
    }

    /// Sends the steps that are due. Returns the groups that wait, or whose step failed.
    async fn take_steps(&mut self, plan: Plan) -> Vec<(GroupId, String)> {
        let moving = plan.values().filter(|task| matches!(task, Task::Moving(_))).count();
        let mut moves_left = self.moves_max.saturating_sub(moving);
        let (mut due, mut waiting) = (BTreeMap::<NodeId, Vec<_>>::new(), Vec::new());
        // Each round begins at another group, so that steps which always fail hold up no others.
        let mut plan: Vec<_> = plan.into_iter().collect();
        let first = random_u64().unwrap_or_default() % plan.len().max(1) as u64;
        plan.rotate_left(usize::try_from(first).unwrap_or_default());
        for (id, task) in plan {
            match task {
                Task::Steps(steps) => {
                    for (node, step) in steps {
                        due.entry(node).or_default().push((id, step));
                    }
                }
                Task::Move(leader, step) if moves_left > 0 => {
                    moves_left -= 1;
                    if let (Goal::Rebalance(Some(left)), Step::Transfer(_)) =
                        (&mut self.goal, &step)
                    {
                        *left = left.saturating_sub(1);
                    }
                    due.entry(leader).or_default().push((id, step));
                }
                Task::Moving(reason) | Task::Waits(reason) => waiting.push((id, reason)),
                Task::Move(..) | Task::NoPlace | Task::Conflict => {}
            }
        }
        let mut asking = JoinSet::new();
        for (node, mut steps) in due {
            steps.truncate(STEPS_MAX);
            let (host, limit) = (self.host.clone(), self.host.inner.settings.operation_timeout);
            asking.spawn(async move { host.ask(node, &Request::Steps(steps), limit).await });
        }
        let answers = asking.join_all().await.into_iter().flatten();
        let mut failed: Vec<_> =
            answers.filter_map(|it| decode_failures(it).ok()).flatten().collect();
        failed.sort();
        waiting.sort();
        [failed, waiting].concat()
    }
}

impl Goal {
    /// The result of an operation that has nothing left to do but for these groups.
    fn result(self, stuck: Vec<GroupId>, disputed: Vec<GroupId>) -> Result<(), OperationError> {
        if let Self::Restore(_, Backup::Failed(error)) = self {
            Err(error)
        } else if !disputed.is_empty() {
            Err(OperationError::Conflict(disputed))
        } else if !stuck.is_empty() {
            Err(OperationError::NoPlace(stuck))
        } else {
            Ok(())
        }
    }

    const fn name(&self) -> &'static str {
        match self {
            Self::Readmit(_) => "readmit",
            Self::UpdateAddress(..) => "update address",
            Self::Drain(_) => "drain",
            Self::Rebalance(_) => "rebalance",
            Self::Recover => "recover",
            Self::Restore(..) => "restore",
            Self::Split(_) => "split",
            Self::Delete(..) => "delete",
        }
    }
}

impl IntoFuture for Operation {
    type Output = Result<(), OperationError>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.run())
    }
}

impl fmt::Debug for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Operation").field("goal", &self.goal.name()).finish_non_exhaustive()
    }
}
