//! Decides from the hashes of the members' states whether this replica's state is wrong.
//!
//! Replicas that have applied the same entries must have the same state. If nodes 1 and 2 have the
//! hash `a` after entry 1024, and node 3 has `b`, then node 3 is wrong and has to stop serving. If
//! node 2 is down or has the hash `c`, nobody knows who is wrong. Their states are then *disputed*:
//! all nodes keep serving, but none of them may pass its state on to the backups.
//!
//! Each replica judges only itself. Two quorums share a voter, so a quorum that agrees is never
//! found to be wrong. A mismatch with the leader alone isn't enough, because the leader may be the
//! one that's wrong.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use crate::{Index, Membership, NodeId};

/// What a replica stores about a difference that no quorum has decided.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Dispute {
    /// A member that had another state.
    pub peer: NodeId,
    /// The entry after which the states differed.
    pub index: Index,
}

/// The result of comparing this replica's state with the other members' states.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Comparison {
    /// Whether this replica's state is right.
    pub verdict: Verdict,
    /// The members whose states differ from this replica's.
    pub differing: Vec<NodeId>,
}

/// What the hashes of the members prove about this replica's state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Verdict {
    /// A quorum has this replica's latest state.
    Right,
    /// A quorum agrees on another state, and outnumbers the members that agree with this replica.
    Wrong,
    /// Another member has a different state, and no quorum shows which of the two is wrong.
    Disputed,
    /// Too few members have a hash to compare.
    #[default]
    Undecided,
}

impl Comparison {
    /// Compares the hashes of `me` with the other members' hashes.
    ///
    /// Each member has a list of hashes, oldest first. Each hash comes with a point in the log,
    /// such as an index, and only hashes of the same point are compared. A member without a hash
    /// for a point counts for neither side.
    pub fn of<P: PartialEq>(
        me: NodeId,
        membership: &Membership,
        hashes: &BTreeMap<NodeId, Vec<(P, u64)>>,
    ) -> Self {
        let mut result = Self::default();
        // An old difference says nothing about a member that has had the same state since.
        let mut agreeing = BTreeSet::<NodeId>::new();
        for (age, (point, own)) in hashes.get(&me).into_iter().flatten().rev().enumerate() {
            let hash_of = |node| Some(hashes.get(&node)?.iter().find(|it| it.0 == *point)?.1);
            let members = || membership.members().keys().copied();
            let count = |hash| members().filter(|node| hash_of(*node) == Some(hash)).count();
            let has_quorum = |hash| membership.has_quorum(|node| hash_of(node) == Some(hash));
            let differs = |node: &NodeId| hash_of(*node).is_some_and(|hash| hash != *own);
            if result.differing.is_empty() {
                let still_differs = |node: &NodeId| differs(node) && !agreeing.contains(node);
                result.differing = members().filter(still_differs).collect();
            }
            agreeing.extend(members().filter(|node| hash_of(*node) == Some(*own)));
            match members().filter_map(hash_of).find(|hash| has_quorum(*hash)) {
                Some(agreed) if count(agreed) > count(*own) => result.verdict = Verdict::Wrong,
                Some(agreed) if agreed == *own && age == 0 => result.verdict = Verdict::Right,
                // The members that differ now had already left the quorum at this point.
                Some(_) if result.differing.iter().all(differs) => {}
                Some(_) => result.verdict = Verdict::Disputed,
                // Slower members may only have an older point.
                None => continue,
            }
            return result;
        }
        if !result.differing.is_empty() {
            result.verdict = Verdict::Disputed;
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use super::Verdict::{Disputed, Right, Undecided, Wrong};
    use super::*;
    use crate::Member;

    fn node(id: u64) -> NodeId {
        NodeId::new(id).unwrap()
    }

    /// Each word has the hashes of one member, with `-` for a point that it lacks. The members
    /// after the first `voters` are learners.
    fn verdicts(voters: u64, states: &str) -> Vec<Verdict> {
        let list = |word: &str| {
            let all = word.bytes().map(u64::from).enumerate();
            all.filter(|(_, hash)| *hash != u64::from(b'-')).collect::<Vec<_>>()
        };
        let hashes: BTreeMap<_, _> = (1..).map(node).zip(states.split(' ').map(list)).collect();
        let members = hashes.keys().map(|id| (*id, Member::default())).collect();
        let mut membership = Membership::bootstrap(members);
        membership.voters.retain(|id| id.get() <= voters);
        hashes.keys().map(|me| Comparison::of(*me, &membership, &hashes).verdict).collect()
    }

    #[test]
    fn only_a_minority_is_wrong() {
        for (voters, states, expected) in [
            (1, "a", &[Right][..]),
            (3, "a a b", &[Right, Right, Wrong]),
            (3, "a a -", &[Right, Right, Undecided]),
            (5, "a a a b c", &[Right, Right, Right, Wrong, Wrong]),
            // Learners can be wrong, but they can't outvote a quorum.
            (1, "a b", &[Right, Undecided]),
            (2, "a a b", &[Right, Right, Wrong]),
            (3, "a a b -", &[Right, Right, Wrong, Undecided]),
            (3, "a a b b b", &[Right, Right, Undecided, Undecided, Undecided]),
            // The latest point at which a quorum agrees decides.
            (3, "aa a- bb", &[Undecided, Right, Wrong]),
            (3, "aa aa ba", &[Right; 3]),
        ] {
            assert_eq!(verdicts(voters, states), expected, "{voters} voters: {states}");
        }
    }

    #[test]
    fn a_difference_without_a_majority_is_a_dispute_and_silence_is_none() {
        for (voters, states, expected) in [
            (3, "a b c", &[Disputed; 3][..]),
            (2, "a b", &[Disputed; 2]),
            (4, "a a b b", &[Disputed; 4]),
            (3, "a b -", &[Disputed, Disputed, Undecided]),
            (5, "a a b - -", &[Disputed, Disputed, Disputed, Undecided, Undecided]),
            (3, "a - -", &[Undecided; 3]),
            // An earlier agreement doesn't settle a later difference.
            (3, "aa ab ac", &[Disputed; 3]),
            (3, "aa a- ab", &[Disputed, Right, Disputed]),
        ] {
            assert_eq!(verdicts(voters, states), expected, "{voters} voters: {states}");
        }
    }

    #[test]
    fn members_that_have_agreed_since_an_old_difference_have_no_dispute() {
        assert_eq!(verdicts(5, "aa ba -- -- --"), [Undecided; 5]);
    }
}
