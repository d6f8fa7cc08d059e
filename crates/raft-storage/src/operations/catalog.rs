//! `Catalog`: the facts that a node knows of its cluster.
//!
//! Nodes pass facts on to each other in any order, and none is ever taken back. So the lack of a
//! fact proves nothing, and no quorum is needed. `docs/internals/WIRE_FORMAT.md` has the bytes.

mod codec;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use crc_fast::{CrcAlgorithm, checksum};
use raft_core::{EntryId, GroupId, History, HistoryId, Membership, NodeId};

use super::ALL;
use crate::{FIRST, Split};

/// Stands for the first history of a group, in an operation that has found no replica of it.
pub(super) const FIRST_HISTORY: HistoryId = HistoryId::new(0);

fn is_first_history(membership: &Membership) -> bool {
    membership.history().is_none_or(|it| it.since().index <= FIRST.index)
}

/// Something that has happened in the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fact {
    /// A node has this address, or none after it was drained. The highest generation counts.
    Node {
        node: NodeId,
        generation: u64,
        address: Option<Bytes>,
    },
    /// A node was seen with version 0.2 of the library, or with a later one, which counts more.
    Program {
        node: NodeId,
        is_current: bool,
    },
    Group(GroupId, GroupFact),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GroupFact {
    /// The id is meant for the first members with this checksum.
    Created(u32),
    /// It counts once the new history has begun.
    Replaces(Box<Replacement>),
    /// A replica of a history that replaces others has run.
    Begun(HistoryId),
    Split(Box<SplitFact>),
    /// The state would agree to the split into this group again, so its consent proves nothing.
    /// That is the state of the old group, or that of the new group itself.
    Repeatable(GroupId),
    /// The replicas of a history are to be deleted, unless they have later entries.
    Ended {
        history: Option<HistoryId>,
        upto: EntryId,
        keeps_copy: bool,
    },
    /// All members have run this version of the application.
    Version(u32),
    /// A history has committed entries on a backup with this fingerprint, in this version of the
    /// application.
    Backup {
        history: Option<HistoryId>,
        version: u32,
        fingerprint: u64,
    },
}

/// One history takes the place of another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replacement {
    pub old: Option<HistoryId>,
    pub by: HistoryId,
    /// The last entry that the operation has seen of the old history.
    pub upto: EntryId,
    /// Whether the new history continues from that entry, and so has applied the splits up to it.
    pub continues: bool,
    /// The groups of the other known splits, each with whether the new history has its part.
    pub parts: Vec<(GroupId, bool)>,
    /// What a restore knew to be over: the deleted histories of its group, and those of other groups
    /// that had taken its keys.
    pub outlasts: Vec<HistoryId>,
}

impl Replacement {
    fn may_have_part(&self, split: &SplitFact) -> bool {
        let known = self.parts.iter().find(|(new, _)| *new == split.new);
        let is_old =
            split.history == self.old || split.is_of_first && self.old == Some(FIRST_HISTORY);
        known.map_or(is_old && (!self.continues || split.id > self.upto), |it| it.1)
    }
}

/// An entry of a history has split a group off.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SplitFact {
    pub history: Option<HistoryId>,
    /// Whether that is the first history of its group.
    pub is_of_first: bool,
    pub id: EntryId,
    pub new: GroupId,
    pub new_history: HistoryId,
    pub at: Bytes,
}

/// Whether a replica may run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Standing {
    #[default]
    Current,
    /// Another history has its place. `has_more` if that does not know of all entries here.
    Replaced {
        by: HistoryId,
        has_more: bool,
    },
    /// Its keys come from this group, which has since begun a history that may have them.
    Orphan {
        old: GroupId,
    },
    /// Its group has ended on other nodes, which did not know this history.
    Revived,
    Ended {
        keeps_copy: bool,
    },
}

impl Standing {
    /// Why a replica does not run, with the remedy.
    pub fn reason(self) -> Option<String> {
        let keep = "`discard` keeps a copy of it for a day, which `restore_group` can take";
        Some(match self {
            Self::Current => return None,
            Self::Replaced { by, has_more: false } => {
                format!("history {by} has replaced it, and `recover` discards it")
            }
            Self::Replaced { by, has_more: true } => {
                format!("history {by} has replaced it, and lacks its last entries: {keep}")
            }
            Self::Orphan { old } => format!(
                "it was split from group {old}, which was restored or recovered since and may \
                 serve the same keys: {keep}"
            ),
            Self::Revived => {
                format!("it stems from a group that was deleted without knowledge of it: {keep}")
            }
            Self::Ended { .. } => "its group has ended".to_owned(),
        })
    }
}

#[derive(Clone, Debug, Default)]
pub struct Catalog {
    nodes: BTreeMap<NodeId, (u64, Option<Bytes>)>,
    programs: BTreeMap<NodeId, bool>,
    groups: BTreeMap<GroupId, Vec<GroupFact>>,
    /// The old group of each one that was split off.
    sources: BTreeMap<GroupId, GroupId>,
    /// The sum of the checksums of all facts.
    digest: u64,
}

impl Fact {
    /// The fact that a node stores before it writes the group that this entry has split off.
    pub fn of_split(old: GroupId, id: EntryId, split: &Split) -> Self {
        let history = split.membership.history().map(History::id);
        let (new, new_history, at) = (split.new, split.history, split.at.clone());
        let is_of_first = is_first_history(&split.membership);
        let split = SplitFact { history, is_of_first, id, new, new_history, at };
        Self::Group(old, GroupFact::Split(Box::new(split)))
    }

    pub(super) fn checksum(&self) -> u64 {
        // Sums of plain CRCs of similar facts would cancel out.
        let crc = checksum(CrcAlgorithm::Crc64Nvme, &Self::encode_all([self]));
        let mixed = crc.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        mixed ^ mixed >> 29
    }

    /// Whether a node has to store it before it answers, because it stops replicas or operations.
    pub const fn is_urgent(&self) -> bool {
        !matches!(
            self,
            Self::Node { .. }
                | Self::Program { .. }
                | Self::Group(
                    _,
                    GroupFact::Created(_) | GroupFact::Version(_) | GroupFact::Backup { .. }
                )
        )
    }
}

impl Catalog {
    /// Equal catalogs have equal digests.
    pub const fn digest(&self) -> u64 {
        self.digest
    }

    /// All facts, in the order of their subjects.
    pub fn facts(&self) -> impl Iterator<Item = Fact> {
        let nodes = self.nodes.iter().map(|(node, (generation, address))| Fact::Node {
            node: *node,
            generation: *generation,
            address: address.clone(),
        });
        let (nodes, groups) = (nodes.chain(self.programs()), self.groups.iter());
        nodes.chain(groups.flat_map(|(id, all)| all.iter().map(|it| Fact::Group(*id, it.clone()))))
    }

    /// The facts about the programs of nodes.
    pub fn programs(&self) -> impl Iterator<Item = Fact> {
        self.programs.iter().map(|(node, it)| Fact::Program { node: *node, is_current: *it })
    }

    /// Whether a node was seen with a later version than 0.2.
    pub fn is_current(&self, node: NodeId) -> bool {
        self.programs.get(&node) == Some(&true)
    }

    /// Whether a node that was not drained was only seen with version 0.2.
    pub fn has_old_node(&self) -> bool {
        let is_drained = |node| self.nodes.get(node).is_some_and(|it| it.1.is_none());
        self.programs.iter().any(|(node, is_current)| !is_current && !is_drained(node))
    }

    /// Whether it has this fact, or one that outdates it.
    pub fn knows(&self, fact: &Fact) -> bool {
        match fact {
            Fact::Node { node, generation, address } => {
                self.nodes.get(node).is_some_and(|it| (it.0, &it.1) >= (*generation, address))
            }
            Fact::Program { node, is_current } => self.programs.get(node) >= Some(is_current),
            Fact::Group(id, GroupFact::Version(version)) => self.version(*id) >= *version,
            Fact::Group(id, fact) => self.of(*id).contains(fact),
        }
    }

    /// Adds facts, and returns those that were news.
    pub fn learn(&mut self, facts: impl IntoIterator<Item = Fact>) -> Vec<Fact> {
        facts.into_iter().filter(|fact| !self.knows(fact) && self.add(fact)).collect()
    }

    fn add(&mut self, fact: &Fact) -> bool {
        let outdated = match fact.clone() {
            Fact::Node { node, generation, address } => {
                let before = self.nodes.insert(node, (generation, address));
                before.map(|(generation, address)| Fact::Node { node, generation, address })
            }
            Fact::Program { node, is_current } => {
                let before = self.programs.insert(node, is_current);
                before.map(|is_current| Fact::Program { node, is_current })
            }
            Fact::Group(id, fact) => {
                if let GroupFact::Split(split) = &fact {
                    self.sources.insert(split.new, id);
                }
                let all = self.groups.entry(id).or_default();
                let is_version = |it: &GroupFact| matches!(it, GroupFact::Version(_));
                let before = all.iter().position(|it| is_version(it) && is_version(&fact));
                all.reserve_exact(1);
                all.push(fact);
                before.map(|at| Fact::Group(id, all.remove(at)))
            }
        };
        let outdated = outdated.as_ref().map_or(0, Fact::checksum);
        self.digest = self.digest.wrapping_add(fact.checksum()).wrapping_sub(outdated);
        true
    }

    pub fn of(&self, group: GroupId) -> &[GroupFact] {
        self.groups.get(&group).map_or(&[], Vec::as_slice)
    }

    /// The nodes that were not drained, with their addresses.
    pub fn nodes(&self) -> impl Iterator<Item = (NodeId, &Bytes)> {
        self.nodes.iter().filter_map(|(node, (_, address))| Some((*node, address.as_ref()?)))
    }

    /// All nodes, also those that were drained.
    pub(super) fn all_nodes(&self) -> impl Iterator<Item = NodeId> {
        self.nodes.keys().copied()
    }

    pub fn has_node(&self, node: NodeId) -> bool {
        self.nodes.contains_key(&node)
    }

    /// The groups of which some replica may be retired.
    pub fn groups_with_retirements(&self) -> impl Iterator<Item = GroupId> {
        let retires = |it: &GroupFact| matches!(it, GroupFact::Begun(_) | GroupFact::Ended { .. });
        let direct = self.groups.iter().filter(move |(_, all)| all.iter().any(retires));
        direct.flat_map(|(id, _)| self.family(*id))
    }

    /// The fact that a node has this address now, or none; `None` if that is known.
    pub fn news_of(&self, node: NodeId, address: Option<Bytes>) -> Option<Fact> {
        let known = self.nodes.get(&node);
        let generation = known.map_or(1, |it| it.0.saturating_add(1));
        known.is_none_or(|it| it.1 != address).then_some(Fact::Node { node, generation, address })
    }

    /// The highest version of the application that all members of a group have run.
    pub fn version(&self, group: GroupId) -> u32 {
        let version = |it: &GroupFact| if let GroupFact::Version(it) = it { *it } else { 0 };
        self.of(group).iter().map(version).max().unwrap_or_default()
    }

    /// The group from which this one was split.
    pub fn source_of(&self, new: GroupId) -> Option<GroupId> {
        self.sources.get(&new).copied()
    }

    /// A group, the one from which it was split, and so on.
    pub fn line_of(&self, group: GroupId) -> impl Iterator<Item = GroupId> {
        // Ids that were used again could make a circle.
        std::iter::successors(Some(group), |it| self.source_of(*it)).take(self.sources.len() + 1)
    }

    /// A group, those that were split from it, and so on.
    pub fn family(&self, group: GroupId) -> BTreeSet<GroupId> {
        let (mut open, mut all) = (vec![group], BTreeSet::from([group]));
        while let Some(id) = open.pop() {
            open.extend(self.splits(id).iter().map(|it| it.new).filter(|it| all.insert(*it)));
        }
        all
    }

    /// The splits of all histories of a group, in the order of their entries.
    pub fn splits(&self, group: GroupId) -> Vec<&SplitFact> {
        let facts = self.of(group).iter();
        let mut all: Vec<&SplitFact> = facts
            .filter_map(|it| if let GroupFact::Split(it) = it { Some(&**it) } else { None })
            .collect();
        all.sort_by_key(|it| it.id);
        all
    }

    /// The splits of a history that a log with this last entry lacks.
    pub fn missed_splits(
        &self,
        group: GroupId,
        history: Option<HistoryId>,
        last: EntryId,
    ) -> impl Iterator<Item = &SplitFact> {
        self.splits(group).into_iter().filter(move |it| it.history == history && it.id > last)
    }

    /// The replacements in a group that have taken effect, or those that have not.
    fn replacements(&self, group: GroupId, has_begun: bool) -> impl Iterator<Item = &Replacement> {
        let facts = self.of(group);
        let all = facts
            .iter()
            .filter_map(|it| if let GroupFact::Replaces(it) = it { Some(&**it) } else { None });
        all.filter(move |it| facts.contains(&GroupFact::Begun(it.by)) == has_begun)
    }

    /// The groups that were split from this one, and whose parts a history of it may have again.
    pub fn regained_parts(&self, group: GroupId, history: Option<HistoryId>) -> Vec<GroupId> {
        let mut others: Vec<_> = self.replacements(group, true).collect();
        // The histories that this one continues, and the replacements that began them.
        let (mut line, mut own) = (vec![history], Vec::new());
        while let Some(at) = others.iter().position(|it| line.contains(&Some(it.by))) {
            let it = others.swap_remove(at);
            line.extend(it.continues.then_some(it.old));
            own.push(it);
        }
        // An operation may not have known the history of a split. Version 0.2 records none, and a
        // recovery adds no doubt to the history that it continues.
        let is_recorded = |it: HistoryId| self.of(group).contains(&GroupFact::Begun(it));
        let is_unknown = |split: &SplitFact| {
            let is_named = own.iter().flat_map(|it| &it.parts).any(|it| it.0 == split.new);
            let mut both = line[line.len() - 1].into_iter().chain(split.history);
            !is_named && !line.contains(&split.history) && both.any(is_recorded)
        };
        let splits = self.splits(group).into_iter();
        let regained = splits
            .filter(|split| is_unknown(split) || own.iter().any(|it| it.may_have_part(split)));
        regained.map(|it| it.new).collect()
    }

    /// The fact that a running replica of this history proves.
    pub fn proof_of(&self, group: GroupId, history: HistoryId) -> Option<Fact> {
        let replaces = self.replacements(group, false).any(|it| it.by == history);
        replaces.then_some(Fact::Group(group, GroupFact::Begun(history)))
    }

    /// Whether a group has ended, and no known history of it goes on.
    pub fn has_ended(&self, group: GroupId) -> bool {
        self.of(group).iter().any(|it| matches!(it, GroupFact::Ended { .. }))
            && self.later_histories(group).all(|it| it.1 != Standing::Current)
    }

    /// The histories of a group that have replaced others.
    pub(super) fn later_histories(
        &self,
        group: GroupId,
    ) -> impl Iterator<Item = (HistoryId, Standing)> {
        let facts = self.of(group).iter();
        let begun =
            facts.filter_map(|it| if let GroupFact::Begun(it) = it { Some(*it) } else { None });
        begun.map(move |it| (it, self.standing(group, Some(it), EntryId::ZERO)))
    }

    /// Whether the group of a split has begun and was deleted since, so that the split may end.
    pub fn has_outlived(&self, new: GroupId, history: HistoryId) -> bool {
        let standing = self.standing(new, Some(history), EntryId::ZERO);
        self.has_ended(new)
            && matches!(standing, Standing::Ended { .. } | Standing::Replaced { .. })
    }

    /// The standing of a replica, by its membership and its last entry.
    pub fn standing_of(&self, group: GroupId, membership: &Membership, last: EntryId) -> Standing {
        if membership.is_empty() {
            return Standing::Current;
        }
        let history = membership.history().map(History::id);
        let standing = self.standing(group, history, last);
        if !is_first_history(membership) || standing != Standing::Current {
            return standing;
        }
        // Nobody has seen the entries of this replica, so it stops and stays.
        match self.standing(group, Some(FIRST_HISTORY), EntryId::ZERO) {
            Standing::Replaced { by, .. } => Standing::Replaced { by, has_more: true },
            Standing::Ended { .. } => Standing::Revived,
            Standing::Current | Standing::Orphan { .. } | Standing::Revived => Standing::Current,
        }
    }

    /// The replacement that began a history, the one that began the history which it continues,
    /// and so on.
    fn origins(
        &self,
        group: GroupId,
        history: Option<HistoryId>,
    ) -> impl Iterator<Item = &Replacement> {
        let origin =
            move |history| self.replacements(group, true).find(|it| Some(it.by) == history);
        let before = move |it: &&Replacement| origin(it.old).filter(|_| it.continues);
        std::iter::successors(origin(history), before).take(self.of(group).len())
    }

    /// Whether a later history began without news of an end that did not know it either.
    fn is_revived(&self, group: GroupId, history: Option<HistoryId>) -> bool {
        let Some(root) = self.origins(group, history).last() else { return false };
        let has_missed = |origin: &Replacement| {
            origin.continues && self.ends(group).any(|it| it.0 == origin.old && it.1 > origin.upto)
        };
        self.origins(group, history).any(has_missed)
            || self.deletions(group).any(|it| !root.outlasts.contains(&it))
                && !self.ended_line(group).contains(&history)
    }

    /// The histories that `delete_group` has ended, which sets no last entry.
    pub(super) fn deletions(&self, group: GroupId) -> impl Iterator<Item = HistoryId> {
        self.ends(group).filter(|it| it.1.index == ALL).filter_map(|it| it.0)
    }

    /// The histories of a group that have ended, each with its last entry.
    fn ends(&self, group: GroupId) -> impl Iterator<Item = (Option<HistoryId>, EntryId)> {
        self.of(group).iter().filter_map(|it| {
            if let GroupFact::Ended { history, upto, .. } = it {
                Some((*history, *upto))
            } else {
                None
            }
        })
    }

    /// The histories of a group that have ended, and all before them.
    fn ended_line(&self, group: GroupId) -> BTreeSet<Option<HistoryId>> {
        let mut open: Vec<_> = self.ends(group).map(|it| it.0).collect();
        let mut all: BTreeSet<_> = open.iter().copied().collect();
        while let Some(history) = open.pop() {
            let before = self.replacements(group, true).filter(|it| Some(it.by) == history);
            open.extend(before.map(|it| it.old).filter(|it| all.insert(*it)));
        }
        all
    }

    /// Whether a history has taken the keys of a group, and no restore of the group knew that.
    pub(super) fn has_new_taker(&self, group: GroupId) -> bool {
        let is_outlasted =
            |taker| self.replacements(group, true).any(|it| it.outlasts.contains(taker));
        !self.takers_of_keys(group).iter().all(is_outlasted)
    }

    pub(super) fn standing(
        &self,
        group: GroupId,
        history: Option<HistoryId>,
        last: EntryId,
    ) -> Standing {
        let ends = self.of(group).iter().filter_map(|it| {
            let GroupFact::Ended { history: ended, upto, keeps_copy } = it else { return None };
            // A first member may never have got an entry.
            let is_meant = *ended == history || history.is_none() && last == EntryId::ZERO;
            (is_meant && last <= *upto).then_some(*keeps_copy)
        });
        if let Some(keeps_copy) = ends.min() {
            return Standing::Ended { keeps_copy };
        }
        let successors = self.replacements(group, true).filter(|it| it.old == history);
        if let Some(it) = successors.max_by_key(|it| it.upto) {
            return Standing::Replaced { by: it.by, has_more: last > it.upto };
        }
        if self.is_revived(group, history) {
            return Standing::Revived;
        }
        let (mut new, mut history, mut outlasted) = (group, history, Vec::<HistoryId>::new());
        for old in self.line_of(group).skip(1) {
            let is_later = self.origins(new, history).next().is_some();
            let is_source =
                |it: &&SplitFact| it.new == new && (is_later || history == Some(it.new_history));
            let Some(split) = self.splits(old).into_iter().find(is_source) else { break };
            outlasted.extend(self.origins(new, history).flat_map(|it| &it.outlasts));
            let is_outlasted = |it: Option<HistoryId>| it.is_some_and(|it| outlasted.contains(&it));
            let has_keys = |it: &Replacement| it.may_have_part(split) && !is_outlasted(Some(it.by));
            if self.replacements(old, true).any(has_keys) {
                return Standing::Orphan { old };
            } else if self.is_revived(old, split.history) && !is_outlasted(split.history) {
                return Standing::Revived;
            }
            (new, history) = (old, split.history);
        }
        Standing::Current
    }

    /// The histories that may have got the keys of a group back, in those from which it was split,
    /// or that should not have had them.
    pub(super) fn takers_of_keys(&self, group: GroupId) -> Vec<HistoryId> {
        let mut all = Vec::new();
        for (new, old) in self.line_of(group).zip(self.line_of(group).skip(1)) {
            let splits = self.splits(old);
            let has_keys = |it: &&Replacement| {
                splits.iter().any(|split| split.new == new && it.may_have_part(split))
            };
            all.extend(self.replacements(old, true).filter(has_keys).map(|it| it.by));
            let sources = splits.iter().filter(|it| it.new == new).map(|it| it.history);
            all.extend(sources.filter(|it| self.is_revived(old, *it)).flatten());
        }
        all
    }
}

#[cfg(test)]
mod tests;
