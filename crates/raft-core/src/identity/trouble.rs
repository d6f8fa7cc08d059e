//! `Trouble`: the states of a replica that an operator has to know of.

use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt;

use super::peer_view::{PeerView, Relation, Source};
use crate::server_state::ServerState;
use crate::{EntryId, History, HistoryId, Index, NodeId};

/// Why a replica, or one of its peers, takes no part in the group.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Trouble {
    /// This replica is empty, and cannot tell yet whether its group is new.
    WaitingForFounders {
        /// The initial members that have not answered that they are empty.
        missing: Vec<NodeId>,
    },
    /// This replica is empty, its group has data, and no leader has admitted it.
    NotAdmitted {
        /// A member that has data.
        holder: NodeId,
    },
    /// Too many voters came back with empty or replaced disks for the rest to be a quorum.
    MajorityEmpty {
        /// The members that are known to have such a disk.
        empty: Vec<NodeId>,
        /// The member with the most complete log, of those that answer.
        survivor: NodeId,
        /// The last entry of that log.
        last: EntryId,
    },
    /// A peer continues another log under the name of this group. Neither takes anything from the
    /// other.
    TwoHistories {
        /// The peer.
        peer: NodeId,
        /// The log of this replica.
        ours: Extent,
        /// The log of the peer.
        theirs: Extent,
    },
    /// A disk lacks entries that it acknowledged. Its replica has no vote until the other voters
    /// have readmitted it, which they do by themselves.
    SetBack {
        /// This replica or, at the leader, a follower.
        node: NodeId,
    },
    /// The group has lost entries that are committed, or may be. The replica that still has them
    /// keeps them and takes no part any more.
    LostWrites {
        /// This replica, or a peer.
        holder: NodeId,
        /// The last entry of its log.
        last: EntryId,
    },
    /// The group does not list this replica any more.
    Removed,
    /// This replica lacks committed entries, and no leader brings them.
    Behind {
        /// The peer that has them.
        holder: NodeId,
        /// The last entry that it knows to be committed.
        committed: EntryId,
    },
    /// This replica is the only voter, and a node that it should work with has data of another
    /// cluster. Only a host can find that out.
    OtherCluster {
        /// The node.
        peer: NodeId,
    },
    /// A snapshot of the state could not be read again, so this replica keeps its whole log. Only a
    /// host can find that out.
    UnreadableSnapshot {
        /// The cause and the remedy.
        reason: String,
    },
    /// A call of the state machine has not returned, so this replica applies nothing. Only a host
    /// can find that out.
    StateMachineHangs,
    /// A peer has another state at the same entry, or other types. Only a host can find that out.
    OtherState {
        /// The peer.
        peer: NodeId,
        /// What differs, and the remedy.
        reason: String,
    },
    /// This replica is behind its leader, and will stay so. Only a host can find that out.
    CannotCatchUp {
        /// The cause and the remedy.
        reason: String,
    },
}

/// Which log a replica has, and how much of it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Extent {
    /// The id of its history; `None` for a log of version 0.1.
    pub history: Option<HistoryId>,
    /// When that history began, in seconds since 1970; zero if that is unknown.
    pub began_at: u64,
    /// The last entry that is known to be committed.
    pub committed: EntryId,
    /// The last entry.
    pub last: EntryId,
}

impl Extent {
    pub(super) fn new(history: Option<&History>, committed: EntryId, last: EntryId) -> Self {
        let began_at = history.map_or(0, History::began_at);
        Self { history: history.map(History::id), began_at, committed, last }
    }

    pub(super) fn has_entries(&self) -> bool {
        self.last != EntryId::ZERO
    }

    /// Whether the log is that of a first leader, which may have failed.
    pub(super) fn is_uncommitted(&self) -> bool {
        self.has_entries() && self.committed == EntryId::ZERO
    }
}

/// `history 1f3a with 120 entries`, and when it began if that is known.
impl fmt::Display for Extent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.history {
            Some(id) => write!(f, "history {id}")?,
            None => f.write_str("a history without an id")?,
        }
        write!(f, " with {} entries", self.last.index)?;
        if self.began_at > 0 {
            write!(f, ", begun at Unix time {}", self.began_at)?;
        }
        Ok(())
    }
}

impl Trouble {
    /// The names of all kinds.
    pub const NAMES: &[&str] = &[
        "waiting_for_founders",
        "not_admitted",
        "majority_empty",
        "two_histories",
        "set_back",
        "lost_writes",
        "removed",
        "behind",
        "other_cluster",
        "unreadable_snapshot",
        "state_machine_hangs",
        "other_state",
        "cannot_catch_up",
    ];

    /// The replica that the trouble names, which is this one for `None`.
    pub const fn node(&self) -> Option<NodeId> {
        match self {
            Self::TwoHistories { peer: node, .. }
            | Self::OtherCluster { peer: node }
            | Self::OtherState { peer: node, .. }
            | Self::SetBack { node }
            | Self::LostWrites { holder: node, .. } => Some(*node),
            Self::WaitingForFounders { .. }
            | Self::NotAdmitted { .. }
            | Self::MajorityEmpty { .. }
            | Self::Behind { .. }
            | Self::UnreadableSnapshot { .. }
            | Self::StateMachineHangs
            | Self::CannotCatchUp { .. }
            | Self::Removed => None,
        }
    }

    /// The name of its kind, for metrics and logs.
    pub const fn name(&self) -> &'static str {
        Self::NAMES[match self {
            Self::WaitingForFounders { .. } => 0,
            Self::NotAdmitted { .. } => 1,
            Self::MajorityEmpty { .. } => 2,
            Self::TwoHistories { .. } => 3,
            Self::SetBack { .. } => 4,
            Self::LostWrites { .. } => 5,
            Self::Removed => 6,
            Self::Behind { .. } => 7,
            Self::OtherCluster { .. } => 8,
            Self::UnreadableSnapshot { .. } => 9,
            Self::StateMachineHangs => 10,
            Self::OtherState { .. } => 11,
            Self::CannotCatchUp { .. } => 12,
        }]
    }
}

/// The cause and the remedy, for users of the library.
impl fmt::Display for Trouble {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::WaitingForFounders { missing } if missing.is_empty() => {
                f.write_str("this node is empty, and bootstraps its group after allow_founding")
            }
            Self::WaitingForFounders { missing } => write!(
                f,
                "this node is empty and waits for the initial members {}, which may have \
                 data: start them",
                listed(missing)
            ),
            Self::NotAdmitted { holder } => write!(
                f,
                "this node is empty, but {holder} has data of the group: if this node lost its \
                 disk, readmit it at another member; otherwise it joins once the group has a leader"
            ),
            Self::MajorityEmpty { empty, survivor, last } => write!(
                f,
                "{} came back with empty disks, or with ones that were replaced, and the others \
                 are no quorum: keep the disk of {survivor}, which has the entries up to {last}, \
                 and bring the lost disks back or call force_new_cluster there",
                listed(empty)
            ),
            Self::TwoHistories { peer, ours, theirs } => write!(
                f,
                "there are two groups under one name: this node has {ours}; {peer} has {theirs}; \
                 keep both disks until you have chosen the group that continues"
            ),
            Self::SetBack { node } => write!(
                f,
                "the disk of {node} went back to an older state, so it has no vote: the other \
                 voters readmit it as soon as they are a quorum; if too few of them are left, call \
                 force_new_cluster on the node with the most complete log"
            ),
            Self::LostWrites { holder, last } => write!(
                f,
                "a disk went back to an older state, and the group lacks entries that may have \
                 been acknowledged: {holder} keeps its entries up to {last} and takes no part; \
                 keep its disk until you have chosen the log that continues"
            ),
            Self::Behind { holder, committed } => write!(
                f,
                "{holder} has committed entries up to {committed}, which this node lacks, and no \
                 leader brings them: start or connect the other voters; if their disks went back, \
                 call force_new_cluster on {holder}, or stop it to go on without those entries"
            ),
            Self::OtherCluster { peer } => write!(
                f,
                "this node runs alone, and {peer} has data of another cluster: choose one of \
                 them, and add the other nodes to it with empty disks"
            ),
            Self::UnreadableSnapshot { reason } => {
                write!(f, "this node takes no snapshot, so its log keeps growing: {reason}")
            }
            Self::StateMachineHangs => f.write_str(
                "a call of the state machine has outlasted the time limit of requests, and this \
                 node applies nothing meanwhile: send requests to another node, and restart this \
                 one if the call does not end",
            ),
            Self::OtherState { peer, reason } => write!(f, "this node and {peer} differ: {reason}"),
            Self::CannotCatchUp { reason } => write!(f, "this node cannot catch up: {reason}"),
            Self::Removed => f.write_str("this node was removed from its group"),
        }
    }
}

/// Formats nodes as `n1, n2`.
fn listed(nodes: &[NodeId]) -> String {
    nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

/// The number of election timeouts after which the trouble of a silent peer outside the membership
/// is no longer reported.
const SILENT_TIMEOUTS: u32 = 10;

impl ServerState {
    /// The troubles of this replica and of the peers that it has heard from.
    pub(crate) fn troubles(&self, has_leader: bool) -> Vec<Trouble> {
        let me = self.me.node;
        let own = if self.replica.has_diverged() {
            Some(Trouble::LostWrites { holder: me, last: self.log.last() })
        } else if self.replica.is_set_back() {
            Some(Trouble::SetBack { node: me })
        } else if self.seems_removed() {
            Some(Trouble::Removed)
        } else if has_leader {
            None
        } else {
            self.empty_majority().or_else(|| self.founding_trouble()).or_else(|| self.behind())
        };
        let known =
            self.replica.known.iter().filter(|(node, known)| self.is_relevant(**node, known));
        let of_peers = known.filter_map(|(peer, known)| {
            let (peer, theirs) = (*peer, known.extent);
            match known.relation {
                Relation::Compatible => None,
                Relation::Forked if self.replica.has_diverged() => None,
                Relation::Diverged => Some(Trouble::LostWrites { holder: peer, last: theirs.last }),
                Relation::Foreign | Relation::Forked => {
                    let history = self.history().map(|history| &**history);
                    let ours = Extent::new(history, self.committed(), self.log.last());
                    Some(Trouble::TwoHistories { peer, ours, theirs })
                }
            }
        });
        own.into_iter().chain(of_peers).collect()
    }

    /// Whether a report still describes a member, or is recent.
    fn is_relevant(&self, node: NodeId, known: &PeerView) -> bool {
        let is_member = self.membership.members().get(&node).is_some_and(|member| {
            member.incarnation.is_none_or(|recorded| recorded == known.incarnation)
        });
        is_member
            || self.now.since(known.heard_at) < SILENT_TIMEOUTS * self.config.election_timeout_max
    }

    /// Why an empty member takes no part yet. The trouble is reported only after the longest
    /// election timeout.
    fn founding_trouble(&self) -> Option<Trouble> {
        let waited = self.now.since(self.replica.founder.started_at);
        if waited < self.config.election_timeout_max {
            return None;
        }
        if !self.is_founder() || self.may_found() {
            // A member that was added later has no founding to wait for, but may lose its disk too.
            let has_other = |it: &PeerView| it.records.is_some_and(|it| it != self.me.incarnation);
            let (holder, _) = self.replica.known.iter().find(|(_, known)| has_other(known))?;
            return self.is_empty().then_some(Trouble::NotAdmitted { holder: *holder });
        }
        if let Some(holder) = self.holder_of_data() {
            return Some(Trouble::NotAdmitted { holder });
        }
        let missing = self.missing_founders();
        // With healing, founders wait for later members first, which is no trouble.
        let all_answer = missing.iter().all(|peer| self.replica.known.contains_key(peer));
        if self.config.healing.is_some()
            && all_answer
            && waited < 4 * self.config.election_timeout_max
        {
            return None;
        }
        let is_held = self.awaits_permission();
        (is_held || !missing.is_empty()).then_some(Trouble::WaitingForFounders { missing })
    }

    /// Names the peer whose commit keeps this replica from campaigning, once an election would
    /// usually be over.
    fn behind(&self) -> Option<Trouble> {
        let since = self.heard_leader.unwrap_or(self.replica.founder.started_at);
        let (committed, holder) = self.witness()?;
        (committed > self.log.last()
            && self.now.since(since) > 3 * self.config.election_timeout_max)
            .then_some(Trouble::Behind { holder, committed })
    }

    /// The voters that came back with other disks, if the others are no quorum without them.
    pub(super) fn lost_voters(&self) -> Option<Vec<NodeId>> {
        if self.commit_index() == Index::ZERO || self.membership.is_empty() {
            return None;
        }
        // A peer that was just restored lacks nothing until a leader has committed more.
        let is_past_origin = self.commit_index() > self.origin().index;
        let known = self.replica.known.iter();
        let is_lost = |(node, known): &(&NodeId, &PeerView)| {
            let is_recorded = self.membership.recorded(**node) == Some(known.incarnation);
            let is_empty = (known.extent == Extent::default()
                || known.is_proven_empty() && is_past_origin)
                && known.accepts_history();
            // A peer that is ahead may have been readmitted by an entry that this log lacks.
            let is_replaced = self.membership.recorded(**node).is_some()
                && known.extent.has_entries()
                && known.extent.last < self.membership.last_change()
                && !known.is_foreign();
            (is_empty || is_replaced) && !is_recorded && self.membership.is_voter(**node)
        };
        let lost: Vec<NodeId> = known.filter(is_lost).map(|(node, _)| *node).collect();
        (!lost.is_empty() && !self.membership.has_quorum(|node| !lost.contains(&node)))
            .then_some(lost)
    }

    fn empty_majority(&self) -> Option<Trouble> {
        let known = || self.replica.known.iter().filter(|(_, known)| !known.is_foreign());
        let empty = if let Some(lost) = self.lost_voters() {
            lost
        } else if self.is_at_origin() {
            known().find(|(_, known)| {
                matches!(known.source, Source::Report { lacks_quorum: true, .. })
            })?;
            let peers = known().filter(|(_, known)| known.extent.last <= self.origin());
            let mut empty: Vec<_> = peers.map(|(node, _)| *node).chain([self.me.node]).collect();
            empty.sort_unstable();
            empty
        } else {
            return None;
        };
        let logs = known().map(|(node, known)| (known.extent.last, *node));
        let (last, survivor) = logs.chain([(self.log.last(), self.me.node)]).max()?;
        Some(Trouble::MajorityEmpty { empty, survivor, last })
    }
}
