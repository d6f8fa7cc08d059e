//! The members of a group: voters, learners, and both majorities while a change is under way (§6).
//!
//! * A membership is a value. It is derived from snapshot and log and never patched in place.
//! * Quorums are computed only here.

use alloc::collections::{BTreeMap, BTreeSet};

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;

use bytes::Bytes;

use crate::history::Leadership;
use crate::{EntryId, History, HistoryId, Incarnation, Index, NodeId, Promotion, quorum};

/// A member with its address and the incarnation of its disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Member {
    /// The address at which other nodes reach it. Transport and application define its form.
    pub address: Bytes,
    /// The data directory that promised to vote, once it is recorded; `None` right after bootstrap.
    pub incarnation: Option<Incarnation>,
}

/// The nodes of a group (C of §6), with the entry that brought it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Membership {
    id: EntryId,
    pub(crate) members: BTreeMap<NodeId, Member>,
    pub(crate) voters: BTreeSet<NodeId>,
    outgoing: BTreeSet<NodeId>,
    pub(crate) promotions: BTreeMap<NodeId, Promotion>,
    departures: BTreeMap<NodeId, RemovalKind>,
    pub(crate) history: Option<Arc<History>>,
    /// The entry of the last change, if a new leader only repeats the members.
    pub(crate) restates: Option<EntryId>,
    /// Differs from the default only in the note of a replica (`identity/note.rs`).
    pub(crate) standing: Standing,
}

/// What a replica has found out about its own disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) enum Standing {
    #[default]
    Sound,
    /// The disk lacks entries that it acknowledged.
    SetBack,
    /// The disk has committed entries that the group has lost.
    Diverged,
}

impl Standing {
    /// Decodes the two flags that stand for a standing in memberships and reports.
    pub(crate) const fn from_flags(is_set_back: bool, has_diverged: bool) -> Self {
        match (is_set_back, has_diverged) {
            (_, true) => Self::Diverged,
            (true, false) => Self::SetBack,
            (false, false) => Self::Sound,
        }
    }
}

/// What happens to an outgoing voter when the joint membership ends. By default it becomes a
/// learner.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum RemovalKind {
    /// It is removed from the group.
    Removed,
    /// It rejoins as a learner with the disk of this incarnation. Until then the membership records
    /// the old incarnation, and messages of the new disk count in neither majority.
    Readmitted(Incarnation),
}

impl Membership {
    /// The first membership of a group, in which every member votes.
    pub fn bootstrap(members: BTreeMap<NodeId, Member>) -> Self {
        let voters = members.keys().copied().collect();
        Self { members, voters, ..Self::default() }
    }

    /// Creates a membership from its decoded parts.
    ///
    /// `None` if a voter is not a member, or if there are outgoing voters but no incoming ones.
    pub fn from_parts(
        id: EntryId,
        members: BTreeMap<NodeId, Member>,
        voters: BTreeSet<NodeId>,
        outgoing: BTreeSet<NodeId>,
    ) -> Option<Self> {
        let known = voters.iter().chain(&outgoing).all(|node| members.contains_key(node));
        let sound = known && (outgoing.is_empty() || !voters.is_empty());
        sound.then(|| Self { id, members, voters, outgoing, ..Self::default() })
    }

    /// Adds the planned promotions of learners and the planned removals of outgoing voters.
    ///
    /// `None` if a promotion is planned for a node that is not a learner, or a removal for one that
    /// is not an outgoing voter.
    pub fn with_plans(
        mut self,
        promotions: BTreeMap<NodeId, Promotion>,
        departures: BTreeMap<NodeId, RemovalKind>,
    ) -> Option<Self> {
        let learns = |node: &NodeId| self.members.contains_key(node) && !self.voters.contains(node);
        let goes = |node: &NodeId| learns(node) && self.outgoing.contains(node);
        let sound = promotions.keys().all(learns) && departures.keys().all(goes);
        (self.promotions, self.departures) = (promotions, departures);
        sound.then_some(self)
    }

    /// Sets the entry of this membership.
    #[must_use]
    pub fn brought_by(mut self, id: EntryId) -> Self {
        self.id = id;
        self
    }

    /// The entry of this membership; zero for the initial one.
    pub const fn id(&self) -> EntryId {
        self.id
    }

    /// The entry that last changed the members. It is [`id`](Self::id), unless a later leader has
    /// repeated the membership, as every leader of a group with a history does in its first entry.
    pub fn last_change(&self) -> EntryId {
        self.restates.unwrap_or(self.id)
    }

    /// Whether the members are those that this entry brought or repeated.
    pub(crate) fn is_unchanged_since(&self, id: EntryId) -> bool {
        let is_repetition =
            |history: &History| id > self.last_change() && history.has_leadership(id);
        id == self.id || id == self.last_change() || self.history().is_some_and(is_repetition)
    }

    /// The identity of the log; `None` while the group may have members of version 0.1.
    pub fn history(&self) -> Option<&History> {
        self.history.as_deref()
    }

    /// Gives the initial membership of a group the history of a backup, which stands for the entry
    /// `first`. Members that restore different backups then refuse each other.
    #[must_use]
    pub fn restored_from(mut self, backup: HistoryId, first: EntryId) -> Self {
        let leaderships = Vec::from([Leadership { first, nonce: 0 }]);
        self.history =
            Some(Arc::new(History { id: backup, since: first, began_at: 0, leaderships }));
        self
    }

    /// Whether this is the note of a replica that waits to be readmitted, because its disk went
    /// back.
    pub fn is_set_back(&self) -> bool {
        self.standing == Standing::SetBack
    }

    /// Whether this is the note of a replica that keeps entries which its group has lost.
    pub fn has_diverged(&self) -> bool {
        self.standing == Standing::Diverged
    }

    /// The initial membership that a note took the place of.
    pub(crate) fn into_initial(self) -> Self {
        if self.id == EntryId::ZERO { self } else { Self::bootstrap(self.members) }
    }

    /// The disk that is recorded for a node.
    pub(crate) fn recorded(&self, node: NodeId) -> Option<Incarnation> {
        self.members.get(&node)?.incarnation
    }

    /// Whether a member counts in no quorum because its disk is not recorded yet: that disk cannot
    /// be distinguished from one that was recorded elsewhere and then wiped. Always `false` in the
    /// initial membership, which records no disks, and in a group without a history, whose leaders
    /// may count every member.
    pub fn awaits_record(&self, node: NodeId) -> bool {
        self.history.is_some()
            && self.id != EntryId::ZERO
            && self.members.get(&node).is_some_and(|member| member.incarnation.is_none())
    }

    /// Every member, voter or learner, in order.
    pub const fn members(&self) -> &BTreeMap<NodeId, Member> {
        &self.members
    }

    /// The voters (of C_new while joint).
    pub const fn voters(&self) -> &BTreeSet<NodeId> {
        &self.voters
    }

    /// The voters of C_old while the membership is joint; empty otherwise.
    pub const fn outgoing(&self) -> &BTreeSet<NodeId> {
        &self.outgoing
    }

    /// Whether two majorities are required (§6, `C_old,new`).
    pub fn is_joint(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// The members that do not vote and are not about to lose their vote, in order.
    pub fn learners(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.members.keys().copied().filter(|node| !self.is_voter(*node))
    }

    /// When this learner becomes a voter.
    pub fn promotion(&self, node: NodeId) -> Promotion {
        self.promotions.get(&node).copied().unwrap_or(Promotion::Manual)
    }

    /// The planned promotions of learners, by node.
    pub const fn promotions(&self) -> &BTreeMap<NodeId, Promotion> {
        &self.promotions
    }

    /// What happens to outgoing voters when the joint membership ends, by node; those not listed
    /// stay as learners.
    pub const fn departures(&self) -> &BTreeMap<NodeId, RemovalKind> {
        &self.departures
    }

    /// The next step toward a target membership: the target itself if the same nodes vote,
    /// otherwise the joint membership (§6, `C_old,new`).
    ///
    /// # Panics
    ///
    /// If this membership is joint: one change at a time.
    #[must_use]
    pub(crate) fn toward(&self, target: Self) -> Self {
        assert!(!self.is_joint(), "one membership change at a time");
        if target.voters == self.voters {
            return target;
        }
        let mut joint = target;
        joint.outgoing.clone_from(&self.voters);
        for (node, member) in &self.members {
            match joint.members.get_mut(node) {
                None if self.voters.contains(node) => {
                    joint.members.insert(*node, member.clone());
                    joint.departures.insert(*node, RemovalKind::Removed);
                }
                Some(next) if self.voters.contains(node) && !joint.voters.contains(node) => {
                    if let Some(incarnation) = next.incarnation
                        && next.incarnation != member.incarnation
                    {
                        next.incarnation = member.incarnation;
                        joint.departures.insert(*node, RemovalKind::Readmitted(incarnation));
                    }
                }
                // A removed learner counts in no majority, so it leaves at once.
                None | Some(_) => {}
            }
        }
        joint
    }

    /// The membership after the joint one (§6, `C_new`).
    #[must_use]
    pub(crate) fn left(&self) -> Self {
        let mut next = self.clone();
        next.outgoing.clear();
        for (node, departure) in core::mem::take(&mut next.departures) {
            match departure {
                RemovalKind::Removed => {
                    next.members.remove(&node);
                    next.promotions.remove(&node);
                }
                RemovalKind::Readmitted(incarnation) => {
                    let member =
                        next.members.get_mut(&node).expect("an outgoing voter is a member");
                    member.incarnation = Some(incarnation);
                }
            }
        }
        next
    }

    /// Whether this node votes, in either majority of a joint membership.
    pub fn is_voter(&self, node: NodeId) -> bool {
        self.voters.contains(&node) || self.outgoing.contains(&node)
    }

    /// Whether it has no members: the node waits to be added.
    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// Whether the nodes for which `granted` returns `true` form a quorum, in both majorities while
    /// joint.
    pub fn has_quorum(&self, granted: impl Fn(NodeId) -> bool) -> bool {
        let granted = |node| granted(node) && !self.awaits_record(node);
        quorum::has_majority(&self.voters, granted)
            && (self.outgoing.is_empty() || quorum::has_majority(&self.outgoing, granted))
    }

    /// The highest value that a quorum has reached, for example of commit indexes.
    pub fn quorum_value<T: Copy + Ord>(&self, value: impl Fn(NodeId) -> T) -> Option<T> {
        let value = |node| (!self.awaits_record(node)).then(|| value(node));
        let incoming = quorum::nth_reached(&self.voters, value)?;
        if self.outgoing.is_empty() {
            return incoming;
        }
        incoming.min(quorum::nth_reached(&self.outgoing, value)?)
    }

    /// The highest index that is durable on a quorum (§5.3, §5.4.2 adds the rule about terms).
    pub fn committed_index(&self, match_index: impl Fn(NodeId) -> Index) -> Index {
        self.quorum_value(match_index).unwrap_or(Index::ZERO)
    }
}

/// `voters n1 n2 n3, learners n4`, and while joint `outgoing n1 n2`.
impl fmt::Display for Membership {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("voters")?;
        self.voters.iter().try_for_each(|node| write!(f, " {node}"))?;
        if self.is_joint() {
            f.write_str(", outgoing")?;
            self.outgoing.iter().try_for_each(|node| write!(f, " {node}"))?;
        }
        if self.learners().next().is_some() {
            f.write_str(", learners")?;
            self.learners().try_for_each(|node| write!(f, " {node}"))?;
        }
        Ok(())
    }
}
