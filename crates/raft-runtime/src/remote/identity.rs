//! Decides whether a node belongs to the cluster that a client has been using.
//!
//! Addresses get reused, and many clusters keep the default cluster ID. Suppose that a client
//! writes 1000 to a counter, and then a node of another cluster takes over one of the client's
//! addresses. If the client used that node, a linearizable read could return 0. The same would
//! happen after an operator restored an older backup under the same cluster ID.
//!
//! To prevent this, every node shows its *marks*, which are random numbers that only the nodes of
//! its cluster know, such as the IDs of their disks. The client collects the marks of the first
//! node that has data. From then on, it accepts only nodes that show one of those marks, and it
//! collects their marks too, so it keeps up while members are replaced.
//!
//! The client doesn't fall back to an unknown node when no known one responds, because after a
//! restore it would silently continue with older data.
//!
//! The client also requires all replies of a group to come from the same log lineage. That catches
//! a group that was restored or recovered within its cluster, and a member that lost its disk and
//! bootstrapped a second group. If the nodes run a single group, another lineage means another
//! cluster. If they run many, it fails only the calls to that group.
//!
//! Marks guard against accidents. Only TLS keeps out a node that lies.

use std::collections::{BTreeMap, BTreeSet};

use raft_core::{GroupId, HistoryId};
use serde::{Deserialize, Serialize};

use crate::remote::wire::Welcome;

/// A client that has collected this many marks starts over with the marks of the latest node.
const MARKS_MAX: usize = 1 << 16;

/// The byte after an [`Affiliation`]. Version 0.4 neither sends nor reads it.
const CHECKS_LINEAGE: u8 = 1;

/// What a node appends to its [`Welcome`].
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Affiliation {
    /// `None` if the node runs many groups, whose lineages only its replies show.
    pub(super) only_group: Option<OnlyGroup>,
    pub(super) marks: Vec<u128>,
}

impl Affiliation {
    pub(super) fn encode(&self) -> Vec<u8> {
        postcard::to_allocvec(&(self, CHECKS_LINEAGE)).expect("it has plain types")
    }
}

/// The group of a node that runs just one.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct OnlyGroup {
    /// This is `None` until the node has committed an entry that names the lineage.
    pub(super) lineage: Option<u128>,
}

/// Everything that a node has said about who it is.
#[derive(Clone, Debug)]
pub(super) struct Evidence {
    cluster: u128,
    disk: u128,
    only_group: Option<OnlyGroup>,
    marks: Vec<u128>,
    /// Whether the node understands [`Ask::ProposeIn`](super::wire::Ask::ProposeIn) and the
    /// requests after it.
    pub(super) checks_lineage: bool,
}

impl Evidence {
    /// Combines a welcome with the bytes that follow it. The disks that a welcome names are marks
    /// too.
    pub(super) fn new(welcome: &Welcome, appended: &[u8]) -> Self {
        let (Affiliation { only_group, mut marks }, rest) =
            postcard::take_from_bytes(appended).unwrap_or_default();
        let checks_lineage = rest.first() == Some(&CHECKS_LINEAGE);
        marks.extend(welcome.nodes.iter().map(|(_, disk, _)| *disk));
        Self {
            cluster: welcome.cluster,
            disk: welcome.incarnation,
            only_group,
            marks,
            checks_lineage,
        }
    }
}

/// Why a client won't use a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Stranger {
    #[error(
        "the node belongs to another cluster (its cluster ID differs); after a restore or \
         recovery, connect a new `Client`"
    )]
    OtherId,
    #[error(
        "the node belongs to another cluster (its log has a different lineage); after a restore or \
         recovery, connect a new `Client`"
    )]
    OtherLineage,
    #[error(
        "the node belongs to another cluster or has lost its disk; after a restore or recovery, \
         connect a new `Client`"
    )]
    NoSharedMark,
}

/// What a client knows about its cluster.
#[derive(Debug, Default)]
pub(super) struct KnownCluster {
    /// The cluster ID of the first node.
    id: Option<u128>,
    /// The lineage of each group that the client has used.
    lineages: BTreeMap<GroupId, HistoryId>,
    /// This is empty until a node has shown that it has data. A node with an empty disk knows
    /// nothing about its cluster, so relying on that node would lock out all the others.
    marks: BTreeSet<u128>,
}

impl KnownCluster {
    /// Checks a node that has sent a welcome, and collects its marks.
    pub(super) fn check_welcome(&mut self, node: &Evidence) -> Result<(), Stranger> {
        let lineage = node.only_group.and_then(|group| group.lineage);
        self.check_reply(node, lineage.map(HistoryId::new))?;
        if !self.marks.is_empty() {
            if self.marks.len() >= MARKS_MAX && !node.marks.is_empty() {
                self.marks.clear();
            }
            self.marks.extend(&node.marks);
        }
        Ok(())
    }

    /// Checks a reply that was served from a log with this lineage. A welcome alone isn't enough,
    /// because the node may have had no data when it sent the welcome.
    pub(super) fn check_reply(
        &mut self,
        node: &Evidence,
        lineage: Option<HistoryId>,
    ) -> Result<(), Stranger> {
        if *self.id.get_or_insert(node.cluster) != node.cluster {
            return Err(Stranger::OtherId);
        }
        let has_one_group = node.only_group.is_some();
        if has_one_group && self.is_other_lineage(GroupId::ZERO, lineage) {
            return Err(Stranger::OtherLineage);
        }
        if self.marks.is_empty() {
            if lineage.is_some() {
                self.marks.extend(&node.marks);
            }
        } else if ![node.disk].iter().chain(&node.marks).any(|mark| self.marks.contains(mark)) {
            return Err(Stranger::NoSharedMark);
        }
        if has_one_group && self.lineage(GroupId::ZERO).is_none() {
            self.pin(GroupId::ZERO, lineage);
            // A welcome from before the bootstrap lacks this mark. Collecting it is safe, because
            // nodes show a lineage ID as a mark only if it's random.
            self.marks.extend(lineage.map(HistoryId::get));
        }
        Ok(())
    }

    /// Returns the lineage to which the client is bound in a group.
    pub(super) fn lineage(&self, group: GroupId) -> Option<HistoryId> {
        self.lineages.get(&group).copied()
    }

    /// Binds the client to a group's lineage, unless it's already bound to one.
    pub(super) fn pin(&mut self, group: GroupId, lineage: Option<HistoryId>) {
        if let Some(lineage) = lineage {
            self.lineages.entry(group).or_insert(lineage);
        }
    }

    /// Whether a reply comes from a different log than the group's earlier replies. A replica that
    /// is still catching up shows no lineage, and neither does a log that has yet to get one.
    pub(super) fn is_other_lineage(&self, group: GroupId, shown: Option<HistoryId>) -> bool {
        self.lineage(group).zip(shown).is_some_and(|(known, shown)| known != shown)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(disk: u128, lineage: Option<u128>, others: &[u128]) -> Evidence {
        let marks = [&[disk], others].concat();
        let affiliation = Affiliation { only_group: Some(OnlyGroup { lineage }), marks };
        let welcome = Welcome { incarnation: disk, ..Welcome::default() };
        Evidence::new(&welcome, &affiliation.encode())
    }

    fn node_without_marks(disk: u128, named: &[u128]) -> Evidence {
        let nodes = named.iter().map(|disk| (0, *disk, String::new())).collect();
        Evidence::new(&Welcome { incarnation: disk, nodes, ..Welcome::default() }, &[])
    }

    #[test]
    fn a_client_keeps_up_while_every_member_is_replaced() {
        let mut known = KnownCluster::default();
        for disk in 1..5 {
            assert_eq!(known.check_welcome(&node(disk, Some(70), &[disk - 1])), Ok(()));
        }
    }

    #[test]
    fn a_client_that_connects_before_the_bootstrap_outlasts_its_first_node() {
        let (mut known, first) = (KnownCluster::default(), node(1, None, &[]));
        known.check_welcome(&first).unwrap();
        known.check_reply(&first, Some(HistoryId::new(70))).unwrap();
        assert_eq!(known.check_welcome(&node(2, Some(70), &[3, 70])), Ok(()));
    }

    #[test]
    fn a_second_restore_of_one_backup_has_the_same_lineage_but_is_another_cluster() {
        let mut known = KnownCluster::default();
        known.check_welcome(&node(1, Some(70), &[2])).unwrap();
        assert_eq!(known.check_welcome(&node(3, Some(70), &[4])), Err(Stranger::NoSharedMark));
    }

    #[test]
    fn a_first_node_with_an_empty_disk_does_not_lock_out_the_others() {
        let (mut known, empty) = (KnownCluster::default(), node(9, None, &[]));
        known.check_welcome(&empty).unwrap();
        known.check_reply(&empty, None).unwrap();
        assert_eq!(known.check_welcome(&node(2, Some(70), &[1, 3])), Ok(()));
        assert_eq!(known.check_reply(&empty, None), Err(Stranger::NoSharedMark));
    }

    #[test]
    fn a_known_member_that_bootstraps_a_second_group_is_rejected_at_its_first_reply() {
        let (mut known, wiped) = (KnownCluster::default(), node(9, None, &[]));
        known.check_welcome(&node(2, Some(70), &[9])).unwrap();
        known.check_welcome(&wiped).unwrap();
        let second = Some(HistoryId::new(71));
        assert_eq!(known.check_reply(&wiped, second), Err(Stranger::OtherLineage));
    }

    #[test]
    fn each_group_of_a_host_keeps_the_first_lineage_that_it_shows() {
        let (mut known, [one, two]) = (KnownCluster::default(), [1, 2].map(GroupId::new));
        let [first, second] = [70, 71].map(|id| Some(HistoryId::new(id)));
        for lineage in [None, first, None, second] {
            known.pin(one, lineage);
        }
        let others = [None, first, second].map(|lineage| known.is_other_lineage(one, lineage));
        assert_eq!(others, [false, false, true]);
        assert!(!known.is_other_lineage(two, second));
    }

    #[test]
    fn the_affiliation_starts_with_the_bytes_of_version_0_4() {
        let groups =
            [None, Some(OnlyGroup { lineage: None }), Some(OnlyGroup { lineage: Some(7) })];
        let released: [&[u8]; 3] = [&[0, 1, 9], &[1, 0, 1, 9], &[1, 1, 7, 1, 9]];
        for (only_group, released) in groups.into_iter().zip(released) {
            let current = Affiliation { only_group, marks: vec![9] }.encode();
            assert_eq!(current, [released, &[CHECKS_LINEAGE]].concat());
            let [old, new] = [released, &current].map(|it| Evidence::new(&Welcome::default(), it));
            assert_eq!((old.marks, old.checks_lineage, new.checks_lineage), (vec![9], false, true));
        }
    }

    #[test]
    fn nodes_without_marks_are_recognized_by_the_disks_that_they_name() {
        let (mut known, lineage) = (KnownCluster::default(), Some(HistoryId::new(70)));
        // A node's second listener names no disks, so there is nothing to compare.
        known.check_reply(&node_without_marks(1, &[]), lineage).unwrap();
        known.check_reply(&node_without_marks(2, &[2, 3]), lineage).unwrap();
        assert_eq!(known.check_welcome(&node_without_marks(3, &[])), Ok(()));
        assert_eq!(known.check_welcome(&node(4, Some(70), &[2])), Ok(()));
        let stranger = node_without_marks(8, &[8, 9]);
        assert_eq!(known.check_welcome(&stranger), Err(Stranger::NoSharedMark));
    }
}
