//! Plans where replicas and leaders go when a node is drained or the cluster is rebalanced.
//!
//! A voter moves in two stages. The group first adds a learner on the target node, and the leader
//! swaps it for the old voter only after the learner has caught up. So a move never reduces the
//! number of voters that have the data.
//!
//! Zones matter more than load, because losing a zone shouldn't cost a group its quorum. For
//! example, a group has voters on n1 and n2 in zone A, and on n3 in zone B. If n4 is in zone C, a
//! rebalance moves one of zone A's voters to n4, even if n4 is already the busiest node. Among the
//! moves that make no difference to zones, it takes replicas from the nodes that have the most.

use std::cmp::{Ordering, Reverse};
use std::collections::{BTreeMap, BTreeSet};

use raft_core::{Change, GroupId, NodeId, Promotion};

use super::members::{change_step, learner_status};
use crate::FIRST;
use crate::planner::{DiscardLimit, Group, Plan, Planner, ReplicaStep, Task};

/// A move between two nodes evens out their loads only if the loads differ by at least this much.
/// With a difference of one, the nodes would just trade places.
const USEFUL_GAP_MIN: usize = 2;

/// The number of replicas or leaders on each node that may receive some.
struct Loads(BTreeMap<NodeId, usize>);

/// Which moves a rebalance makes for the sake of load alone.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Balance {
    /// Only those from a node above the mean load to a node below it. No later move undoes these.
    AcrossMean,
    /// Any move that evens out two nodes. These are needed if zones keep nodes away from the mean.
    AnyPair,
}

/// Why a replica should move. The more important reason comes first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Benefit {
    SpreadsZones,
    EvensLoad,
}

/// A useful move of one voter. The fields are in order of importance, so the best move is the
/// least.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    benefit: Benefit,
    source_load: Reverse<usize>,
    target_crowding: usize,
    target_load: usize,
    from: NodeId,
    to: NodeId,
}

impl Planner<'_> {
    /// Plans to move all replicas off a node, so that its data directory can be deleted.
    pub fn drain(&self, node: NodeId) -> Plan {
        let mut loads = self.replica_loads().0;
        loads.remove(&node);
        let mut plan = self.for_groups_of(node, |group, leader| {
            if let Some(task) = self.continue_move(group, Some(node)) {
                return Some(task);
            }
            let voters = future_voters(group);
            let target = loads
                .iter_mut()
                .filter(|(to, _)| !group.has_member(**to))
                .min_by_key(|(to, load)| (self.crowding(&voters, node, **to), **load));
            let Some((to, load)) = target else { return Some(Task::NoPlace) };
            *load += 1;
            Some(Task::Move(leader, self.move_step(group, node, *to)))
        });
        for (id, group) in &self.survey.groups {
            if self.may_have_only_copy(node, *id, group) {
                plan.entry(*id).or_insert(Task::Conflict);
            }
        }
        plan
    }

    /// Returns whether a node has a replica outside of the group's main log lineage
    /// that may hold the only copy of some writes. No move would take those writes along.
    fn may_have_only_copy(&self, node: NodeId, id: GroupId, group: &Group) -> bool {
        let catalog = &self.survey.catalog;
        if let Some(retired) = group.retired.get(&node) {
            let is_last_trace = group.membership.is_empty() && !catalog.has_ended(id);
            return is_last_trace || retired.is_in_doubt();
        }
        let Some((_, replica)) = group.others().find(|(holder, _)| **holder == node) else {
            return false;
        };
        // Release 0.2 doesn't record replacements, so the replicas that it replaced aren't retired.
        // We take this replica for one of those, unless the group's replacements are recorded, or
        // the replica's lineage started at the same index as the main one and has been written to.
        let records_replacements = catalog.later_histories(id).next().is_some();
        let is_twin = replica.since() == group.since() && Some(replica.last.index) > group.since();
        records_replacements || is_twin
    }

    /// Plans to spread each group's voters over zones, and then to even out the nodes' loads.
    pub fn spread_replicas(&self) -> Plan {
        let mut plan = Plan::new();
        let mut movable = Vec::new();
        for (id, group) in &self.survey.groups {
            if let Some(task) = self.continue_move(group, None) {
                plan.insert(*id, task);
            } else {
                movable.push((*id, group));
            }
        }
        // Unsettled groups come last, so that we wait for one only if no other group would do.
        movable.sort_by_key(|(_, group)| !group.is_settled);
        plan.extend(self.new_moves(&movable, Balance::AcrossMean));
        if plan.is_empty() {
            return self.new_moves(&movable, Balance::AnyPair);
        }
        plan
    }

    /// Plans at most one move for each group, taking the earlier moves into account.
    fn new_moves(&self, groups: &[(GroupId, &Group)], balance: Balance) -> Plan {
        let mut loads = self.replica_loads();
        let mut plan = Plan::new();
        for (id, group) in groups {
            let Some(Candidate { from, to, .. }) = self.best_move(group, &loads, balance) else {
                continue;
            };
            loads.shift(from, to);
            let task = match group.settled_leader() {
                Ok(leader) => Task::Move(leader, self.move_step(group, from, to)),
                Err(wait) => wait,
            };
            plan.insert(*id, task);
        }
        plan
    }

    /// Returns the most useful move of one of a group's voters. No move may crowd a zone further.
    fn best_move(&self, group: &Group, loads: &Loads, balance: Balance) -> Option<Candidate> {
        let voters = future_voters(group);
        let (total_load, node_count) = (loads.0.values().sum::<usize>(), loads.0.len());
        let evens_load = |source_load: usize, target_load: usize| {
            let crosses_mean =
                source_load * node_count > total_load && target_load * node_count < total_load;
            source_load >= target_load + USEFUL_GAP_MIN
                && (crosses_mean || balance == Balance::AnyPair)
        };
        let mut candidates = Vec::new();
        for (from, source_load) in loads.iter().filter(|(node, _)| group.membership.is_voter(*node))
        {
            let source_crowding = self.crowding(&voters, from, from);
            for (to, target_load) in loads.iter().filter(|(node, _)| !group.has_member(*node)) {
                let target_crowding = self.crowding(&voters, from, to);
                let benefit = match target_crowding.cmp(&source_crowding) {
                    Ordering::Less => Benefit::SpreadsZones,
                    Ordering::Equal if evens_load(source_load, target_load) => Benefit::EvensLoad,
                    Ordering::Equal | Ordering::Greater => continue,
                };
                let source_load = Reverse(source_load);
                let candidate =
                    Candidate { benefit, source_load, target_crowding, target_load, from, to };
                candidates.push(candidate);
            }
        }
        candidates.into_iter().min()
    }

    /// Plans leadership transfers that even out the number of leaders on each node.
    pub fn spread_leaders(&self) -> Plan {
        let groups = &self.survey.groups;
        let mut loads = self.count_by_node(groups.values().filter_map(|group| group.leader));
        let mut plan = Plan::new();
        for (id, group) in groups {
            let Some(leader) = group.leader else { continue };
            let Some(&leader_load) = loads.0.get(&leader) else { continue };
            let voters = loads.iter().filter(|(node, _)| group.membership.is_voter(*node));
            if let Some((to, target_load)) = voters.min_by_key(|(_, load)| *load)
                && leader_load >= target_load + USEFUL_GAP_MIN
            {
                loads.shift(leader, to);
                plan.insert(*id, Task::Move(leader, ReplicaStep::Transfer(to)));
            }
        }
        plan
    }

    /// Returns the task of a group that's in the middle of a move, or `None` if it isn't. The move
    /// is canceled if its learner can't finish, or is on the node that's being `drained`.
    fn continue_move(&self, group: &Group, drained: Option<NodeId>) -> Option<Task> {
        let mut promotions = group.membership.promotions().iter();
        let Some((&learner, _)) = promotions.find(|(_, how)| matches!(how, Promotion::Replaces(_)))
        else {
            let is_swapping = group.membership.is_joint();
            return is_swapping.then(|| Task::Moving("the group's voters are changing".into()));
        };
        let leader = match group.settled_leader() {
            Ok(leader) => leader,
            Err(wait) if group.leader.is_none() => return Some(wait),
            Err(_) => return Some(Task::Moving(learner_status(group, learner))),
        };
        let is_abandoned = !self.places.contains_key(&learner) && !self.survey.answers(learner);
        if is_abandoned || drained == Some(learner) || self.is_wiped(group, learner) {
            let cancel = change_step(group, vec![Change::Remove { node: learner }]);
            return Some(Task::Steps(vec![(leader, cancel)]));
        }
        // The node missed a restore or a recovery, which would have discarded this replica.
        if let Some(retired) = group.retired.get(&learner)
            && !retired.is_in_doubt()
        {
            let step = self.discard(group, learner, &retired.replica, DiscardLimit::Unlimited);
            return Some(Task::Steps(vec![(learner, step)]));
        }
        if let Some(replica) = group.replicas.get(&learner)
            && replica.health.awaits_replaced_history
        {
            // The limit lets the node delete the replica only if it's still empty.
            let limit = DiscardLimit::Below(FIRST.index);
            return Some(Task::Steps(vec![(
                learner,
                self.discard(group, learner, replica, limit),
            )]));
        }
        Some(Task::Moving(learner_status(group, learner)))
    }

    /// Returns the membership change that starts to move a replica from one node to another.
    fn move_step(&self, group: &Group, from: NodeId, to: NodeId) -> ReplicaStep {
        assert!(!group.has_member(to), "a replica moves only to a node that has none");
        let address = self.places[&to].address.clone();
        let add = |promotion| Change::AddLearner { node: to, address, promotion };
        let changes = if future_voters(group).contains(&from) {
            vec![add(Promotion::Replaces(from))]
        } else {
            // No quorum depends on a permanent learner, so it can leave right away.
            vec![Change::Remove { node: from }, add(Promotion::Manual)]
        };
        change_step(group, changes)
    }

    /// Counts the voters that each node will have when the moves in progress have finished.
    fn replica_loads(&self) -> Loads {
        self.count_by_node(self.survey.groups.values().flat_map(future_voters))
    }

    /// Counts how often each of the [places](Self::places) occurs in `nodes`.
    fn count_by_node(&self, nodes: impl Iterator<Item = NodeId>) -> Loads {
        let mut counts: BTreeMap<_, _> = self.places.keys().map(|node| (*node, 0)).collect();
        for node in nodes {
            counts.entry(node).and_modify(|count| *count += 1);
        }
        Loads(counts)
    }

    /// Counts the voters that would share a zone with `node` if it took the place of `replaced`.
    fn crowding(&self, voters: &BTreeSet<NodeId>, replaced: NodeId, node: NodeId) -> usize {
        let zone_of = |node| self.places.get(&node).and_then(|place| place.zone.as_ref());
        let Some(zone) = zone_of(node) else { return 0 };
        voters.iter().filter(|voter| **voter != replaced && zone_of(**voter) == Some(zone)).count()
    }
}

impl Loads {
    fn iter(&self) -> impl Iterator<Item = (NodeId, usize)> {
        self.0.iter().map(|(node, load)| (*node, *load))
    }

    fn shift(&mut self, from: NodeId, to: NodeId) {
        assert_ne!(from, to, "a move has two different nodes");
        self.0.entry(from).and_modify(|load| *load -= 1);
        self.0.entry(to).and_modify(|load| *load += 1);
    }
}

/// Returns the voters that a group will have once all of its pending promotions have happened.
fn future_voters(group: &Group) -> BTreeSet<NodeId> {
    let promotions = group.membership.promotions();
    let mut voters = group.membership.voters().clone();
    voters.extend(promotions.keys());
    for promotion in promotions.values() {
        if let Promotion::Replaces(replaced) = promotion {
            voters.remove(replaced);
        }
    }
    voters
}
