//! Decides where a replica takes fingerprints of its state, which of them it keeps, and what
//! follows from comparing them with the other members' fingerprints.
//!
//! Fingerprints can be compared only if they're of the same entry. But nodes have different
//! settings and speeds, and they don't negotiate. Instead, they all prefer *round* indexes, where
//! the *roundness* of an index is the highest power of two that divides it. A node that has to do
//! less, for whatever reason, gives up its least round indexes first.
//!
//! Suppose that node 1 takes a fingerprint every 1,024 entries, and node 2 can afford one only
//! every 65,536. Node 1 then has every index that node 2 has. When node 1 forgets old
//! fingerprints, it keeps the round ones, so it still has entry 65,536 when node 2 asks for it.

use std::collections::BTreeMap;

use raft_core::{Comparison, Index, Membership, NodeId, Verdict};

use crate::FIRST;

/// Every power of two from this one on is a point, so that a young group finds a fault early.
const FIRST_POWER: u64 = 1024;

/// The stride for the default snapshot settings, and for any that take fewer snapshots.
const STRIDE_MAX: u64 = 1 << 17;

/// A node keeps this many of its latest fingerprints, however round they are.
const RECENT: usize = 16;

/// Chooses the entries after which a replica takes a fingerprint.
#[derive(Clone, Debug)]
pub struct Schedule {
    stride: u64,
    /// The indexes of the last snapshots, oldest first.
    snapshots: [Index; 3],
    /// The entry of a dispute from before the restart.
    disputed: Option<Index>,
}

/// An entry after which a replica takes a fingerprint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Point {
    /// The index of the entry.
    pub index: Index,
    /// Whether a state that can be hashed only from a clone is cloned here.
    pub may_clone: bool,
}

impl Schedule {
    /// Creates a schedule for a node with this [`entries`](raft_core::SnapshotPolicy::entries).
    pub fn new(snapshot_entries: u64) -> Self {
        let entries = if snapshot_entries == 0 { STRIDE_MAX } else { snapshot_entries };
        let stride = entries.min(STRIDE_MAX).next_power_of_two();
        Self { stride, snapshots: [Index::ZERO; 3], disputed: None }
    }

    /// Records that the node starts with a state that includes the entries up to `start`. If it
    /// applies a `disputed` entry again, that's a point, because the result may be another one now.
    pub fn start_at(&mut self, start: Index, disputed: Option<Index>) {
        self.snapshots = [start; 3];
        self.disputed = disputed.filter(|index| *index > start);
    }

    /// Returns the usual distance between two points, which is a power of two.
    pub const fn stride(&self) -> u64 {
        self.stride
    }

    /// Records that the node has taken or loaded a snapshot of this entry.
    pub fn note_snapshot(&mut self, index: Index) {
        self.snapshots = [self.snapshots[1], self.snapshots[2], index];
    }

    /// Returns the roundest point in a batch of entries that follows `applied` and ends at `last`.
    /// A node whose hashes take long asks for some `doublings` of its stride.
    pub fn point_between(&self, applied: Index, last: Index, doublings: u32) -> Option<Point> {
        if last <= applied {
            return None;
        }
        if let Some(index) = self.disputed.filter(|index| applied < *index && *index <= last) {
            return Some(Point { index, may_clone: true });
        }
        let shift = (applied.get() ^ last.get()).ilog2();
        let index = Index::new((last.get() >> shift) << shift);
        let roundness = roundness(index);
        let is_power = roundness == index.get() && roundness >= FIRST_POWER.min(self.stride);
        let is_due = is_power || (roundness >> doublings) >= self.stride;
        if !is_due || index <= FIRST.index {
            return None;
        }
        // Commands wait for a clone, so clones have to be rarer than snapshots. If snapshots are
        // aligned, such an index has one anyway, and the two share their clone.
        let since_snapshots = index.get().saturating_sub(self.snapshots[0].get());
        Some(Point { index, may_clone: roundness >= self.stride.max(since_snapshots) })
    }
}

/// Returns the highest power of two that divides an index, which must not be zero.
pub const fn roundness(index: Index) -> u64 {
    1 << index.get().trailing_zeros()
}

/// Adds a fingerprint to a replica's list, which is ordered by index. An old fingerprint stays only
/// while it's rounder than all later ones, or if it belongs to the replica's backup.
pub fn keep_fingerprint(all: &mut Vec<(Index, u64)>, index: Index, fingerprint: u64) {
    all.retain(|(other, _)| *other != index);
    let place = all.partition_point(|(other, _)| *other <= index);
    all.insert(place, (index, fingerprint));
    let recent_from = all.len().saturating_sub(RECENT);
    let mut roundest = 0;
    for position in (0..all.len()).rev() {
        let (kept, _) = all[position];
        if position < recent_from && roundness(kept) <= roundest && kept != FIRST.index {
            all.remove(position);
        }
        roundest = roundest.max(roundness(kept));
    }
}

/// A member whose state has differed from this replica's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Difference {
    /// The other member.
    pub peer: NodeId,
    /// The entry after which the states differed.
    pub index: Index,
    /// Whether no quorum shows which of the two is wrong.
    pub is_disputed: bool,
}

/// What one comparison has found out about a replica's state. The default is no finding at all.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Finding {
    /// Whether the state is right.
    pub verdict: Verdict,
    /// The latest entry after which a quorum had this replica's state.
    pub agreed_at: Option<Index>,
    /// One of the members that differ.
    pub difference: Option<Difference>,
}

impl Finding {
    /// The finding that the state is wrong.
    pub const WRONG: Self = Self { verdict: Verdict::Wrong, agreed_at: None, difference: None };

    /// Compares this replica's fingerprints with the other members' fingerprints.
    pub fn of(
        me: NodeId,
        membership: &Membership,
        fingerprints: &BTreeMap<NodeId, Vec<(Index, u64)>>,
    ) -> Self {
        let Comparison { verdict, differing, .. } = Comparison::of(me, membership, fingerprints);
        let hash_of = |node: NodeId, index: Index| {
            fingerprints.get(&node)?.iter().find(|(at, _)| *at == index).map(|(_, hash)| *hash)
        };
        let own = fingerprints.get(&me).map_or(&[][..], Vec::as_slice);
        let agreed = own.iter().rfind(|(index, hash)| {
            membership.has_quorum(|node| hash_of(node, *index) == Some(*hash))
        });
        let difference = differing.first().and_then(|&peer| {
            let (index, _) = own.iter().rfind(|(index, _)| hash_of(peer, *index).is_some())?;
            Some(Difference { peer, index: *index, is_disputed: verdict == Verdict::Disputed })
        });
        Self { verdict, agreed_at: agreed.map(|(index, _)| *index), difference }
    }

    /// Returns the difference that remains after this finding, given the one that was `known`.
    ///
    /// Only a quorum that agrees at the same entry or a later one settles a difference. Silence
    /// doesn't, and neither do the earlier entries that a replica applies again after a restart.
    pub fn remaining(self, known: Option<Difference>) -> Option<Difference> {
        if self.verdict == Verdict::Wrong {
            return None;
        }
        let unsettled = known.filter(|known| self.agreed_at < Some(known.index));
        let all = unsettled.into_iter().chain(self.difference);
        all.max_by_key(|difference| (difference.is_disputed, difference.index))
    }
}

#[cfg(test)]
mod tests {
    use raft_core::Member;

    use super::*;

    /// Returns the points of a node that applies the entries up to `end` in batches.
    fn points(schedule: &Schedule, doublings: u32, batch: u64, end: u64) -> Vec<Point> {
        let point_of = |number: u64| {
            let (applied, last) = (Index::new(number * batch), Index::new((number + 1) * batch));
            schedule.point_between(applied, last, doublings)
        };
        (0..end.div_ceil(batch)).filter_map(point_of).collect()
    }

    fn indexes(points: &[Point]) -> Vec<u64> {
        points.iter().map(|point| point.index.get()).collect()
    }

    #[test]
    fn points_are_the_powers_of_two_and_the_multiples_of_the_stride() {
        let due =
            |entries, doublings, end| indexes(&points(&Schedule::new(entries), doublings, 1, end));
        assert_eq!(due(3000, 0, 13_000), [1024, 2048, 4096, 8192, 12_288]);
        assert_eq!(due(3000, 1, 25_000), [1024, 2048, 4096, 8192, 16_384, 24_576]);
        assert_eq!(due(10, 0, 50), [16, 32, 48]);
        assert_eq!(due(1, 0, 3), [2, 3]);
    }

    #[test]
    fn nodes_meet_whatever_their_settings_speeds_and_batches() {
        for entries in [0, 7, 3000, 100_000, u64::MAX] {
            for (doublings, batch) in [(0, 777), (1, 5000), (3, 99_999)] {
                let due = indexes(&points(&Schedule::new(entries), doublings, batch, 8 << 20));
                let has_all = (1..=8_u64).all(|multiple| due.contains(&(multiple << 20)));
                assert!(has_all, "{entries} entries, {doublings} doublings");
            }
        }
    }

    #[test]
    fn a_restarted_node_hashes_a_disputed_entry_again_and_soon_clones_again() {
        let mut schedule = Schedule::new(16);
        schedule.start_at(Index::new(4100), Some(Index::new(4105)));
        let due = |applied, last| schedule.point_between(Index::new(applied), Index::new(last), 0);
        assert_eq!(due(4100, 4110), Some(Point { index: Index::new(4105), may_clone: true }));
        assert_eq!(due(4110, 4120), Some(Point { index: Index::new(4112), may_clone: true }));
    }

    /// Returns where a large state is cloned, if its snapshots are `distance` entries apart.
    fn clones(distance: u64) -> Vec<u64> {
        let (mut schedule, mut clones) = (Schedule::new(16), Vec::new());
        for index in 1..=8192 {
            let point = schedule.point_between(Index::new(index - 1), Index::new(index), 0);
            if index > 4096 && point.is_some_and(|point| point.may_clone) {
                clones.push(index);
            }
            if index.is_multiple_of(distance) {
                schedule.note_snapshot(Index::new(index));
            }
        }
        clones
    }

    #[test]
    fn clones_are_rarer_than_snapshots_and_still_meet() {
        assert_eq!(clones(512), [6144, 8192], "aligned snapshots have these clones anyway");
        assert_eq!(clones(333), [5120, 6144, 7168, 8192]);
        assert_eq!(clones(u64::MAX), [8192]);
    }

    #[test]
    fn a_fast_node_keeps_the_last_point_of_every_slower_one() {
        let mut all = vec![(FIRST.index, 0)];
        for index in 2..5000_u64 {
            keep_fingerprint(&mut all, Index::new(index), 0);
            for shift in 0..=index.ilog2() {
                assert!(all.contains(&(Index::new((index >> shift) << shift), 0)));
            }
            assert_eq!(all[0].0, FIRST.index);
            assert!(all.len() <= RECENT + 13);
        }
    }

    /// Returns what node 1 of three finds. The hashes are for entries 10 and 20, and 0 means that
    /// a node lacks the hash.
    fn finding(hashes: [[u64; 2]; 3]) -> Finding {
        let list = |hashes: [u64; 2]| {
            let all = [Index::new(10), Index::new(20)].into_iter().zip(hashes);
            all.filter(|(_, hash)| *hash != 0).collect::<Vec<_>>()
        };
        let nodes = [1, 2, 3].map(|id| NodeId::new(id).unwrap());
        let members = nodes.iter().map(|node| (*node, Member::default())).collect();
        let fingerprints = nodes.into_iter().zip(hashes.map(list)).collect();
        Finding::of(nodes[0], &Membership::bootstrap(members), &fingerprints)
    }

    #[test]
    fn only_an_agreement_at_its_entry_or_later_ends_a_dispute() {
        let dispute = finding([[1, 2], [1, 3], [0, 0]]).remaining(None);
        let peer = NodeId::new(2).unwrap();
        assert_eq!(dispute, Some(Difference { peer, index: Index::new(20), is_disputed: true }));
        assert_eq!(Finding::default().remaining(dispute), dispute);
        assert_eq!(finding([[1, 0], [1, 0], [1, 0]]).remaining(dispute), dispute);
        assert_eq!(finding([[1, 2], [0, 0], [1, 2]]).remaining(dispute), None);
        let outvoted = finding([[1, 2], [1, 3], [1, 2]]).remaining(dispute);
        assert!(outvoted.is_some_and(|difference| !difference.is_disputed));
    }

    #[test]
    fn slower_members_end_a_dispute_without_the_latest_point() {
        let dispute = finding([[1, 0], [2, 0], [0, 0]]).remaining(None);
        assert!(dispute.is_some());
        assert_eq!(finding([[1, 5], [0, 0], [1, 0]]).remaining(dispute), None);
    }
}
