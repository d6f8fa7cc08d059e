//! What an operator may see of a node.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::fmt;

use crate::{EntryId, Index, Membership, NodeId, Term};

/// The name of a role.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RoleName {
    /// Follows a leader or waits for one (§5.1).
    Follower,
    /// A follower without a vote (thesis §4.2.1).
    Learner,
    /// Requests pre-votes (thesis §9.6).
    PreCandidate,
    /// Requests votes (§5.2).
    Candidate,
    /// Leads (§5.3).
    Leader,
}

impl fmt::Display for RoleName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Follower => "follower",
            Self::Learner => "learner",
            Self::PreCandidate => "pre-candidate",
            Self::Candidate => "candidate",
            Self::Leader => "leader",
        })
    }
}

/// Why a node began an election.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ElectionCause {
    /// No leader was heard for an election timeout (§5.2).
    Timeout,
    /// The connection to the leader was lost, and the leader was not heard again.
    ConnectionLost,
    /// The leader transferred leadership (thesis §3.10).
    Transfer,
    /// The previous election had no result in time (§5.2, split votes).
    NoResult,
    /// The host requested an election.
    Asked,
}

impl ElectionCause {
    /// All causes, in the order of [`Counters::elections`].
    pub const ALL: [Self; 5] =
        [Self::Timeout, Self::ConnectionLost, Self::Transfer, Self::NoResult, Self::Asked];
}

impl fmt::Display for ElectionCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Timeout => "timeout",
            Self::ConnectionLost => "connection lost",
            Self::Transfer => "transfer",
            Self::NoResult => "no result",
            Self::Asked => "asked",
        })
    }
}

/// Why the role, the term or the leader of a node changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RoleCause {
    /// It started an election.
    Election(ElectionCause),
    /// A quorum would vote for it (thesis §9.6).
    PreVotesWon,
    /// A quorum voted for it (§5.2).
    VotesWon,
    /// A message with a higher term arrived (§5.1).
    HigherTerm,
    /// A message of the leader of the term arrived (§5.2).
    LeaderHeard,
    /// A candidate voted for another node.
    VoteGiven,
    /// A leader had no contact to a quorum for an election timeout (thesis §6.2), or a node that
    /// does not campaign had none to its leader.
    QuorumLost,
    /// A disk write was pending for too long.
    DiskStalled,
    /// A membership change gave this node a vote or removed its vote.
    Membership,
}

impl fmt::Display for RoleCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Election(cause) => return cause.fmt(f),
            Self::PreVotesWon => "pre-votes won",
            Self::VotesWon => "votes won",
            Self::HigherTerm => "higher term",
            Self::LeaderHeard => "leader heard",
            Self::VoteGiven => "vote given",
            Self::QuorumLost => "quorum lost",
            Self::DiskStalled => "disk stalled",
            Self::Membership => "membership",
        })
    }
}

/// The status of a node at one time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// The id of this node.
    pub id: NodeId,
    /// `currentTerm`.
    pub term: Term,
    /// The role of this node.
    pub role: RoleName,
    /// The leader of the term, if known.
    pub leader: Option<NodeId>,
    /// The candidate that received its vote in this term.
    pub voted_for: Option<NodeId>,
    /// `commitIndex`: the highest entry known to be committed.
    pub commit_index: Index,
    /// The last entry inside the state machine.
    pub last_applied: Index,
    /// The last entry of the log.
    pub last: EntryId,
    /// The last entry that is durable on this node.
    pub durable: Index,
    /// The membership in force.
    pub membership: Membership,
    /// Replication progress of the followers; empty unless leading.
    pub progress: Vec<(NodeId, ProgressStatus)>,
    /// Size of the leader's log above the commit index, and its limit `uncommitted_bytes_max`.
    pub uncommitted: Usage,
    /// Size of forwarded proposals whose entries have not arrived yet, and its limit
    /// `forwarded_bytes_max`.
    pub forwarded: Usage,
    /// Size of the entries that are being applied, and its limit `apply_backlog_bytes_max`.
    pub apply_backlog: Usage,
    /// Counters since the node started.
    pub counters: Counters,
}

/// The use of a limited resource.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// Bytes in use.
    pub bytes: u64,
    /// The limit, in bytes. A single large command may exceed it.
    pub bytes_max: u64,
}

/// Replication progress of one follower, as tracked by the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProgressStatus {
    /// How the leader sends entries.
    pub mode: ProgressMode,
    /// `matchIndex`: the last entry that is durable on the follower.
    pub match_index: Index,
    /// `nextIndex`: the next entry to send.
    pub next_index: Index,
    /// The last entry that the follower has at least in memory.
    pub accepted: Index,
    /// Size of the entries in flight, in bytes.
    pub inflight_bytes: u64,
    /// Whether the follower answered recently. Checked at each heartbeat.
    pub in_contact: bool,
}

/// How a leader sends to a follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ProgressMode {
    /// One message at a time, to find where the logs match.
    Probe,
    /// Many messages at a time, without waiting for answers.
    Replicate,
    /// The entries it needs are compacted: a snapshot is offered.
    Snapshot,
}

impl fmt::Display for ProgressMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Probe => "probe",
            Self::Replicate => "replicate",
            Self::Snapshot => "snapshot",
        })
    }
}

/// Counted since the node started.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// How often the known leader changed, or was lost.
    pub leader_changes: u64,
    /// Pre-vote and vote rounds that this node started.
    pub campaigns: u64,
    /// Elections begun here, by [`ElectionCause`]; a pre-vote and its vote are one.
    pub elections: [u64; ElectionCause::ALL.len()],
    /// Elections that made this node the leader.
    pub elections_won: u64,
    /// Proposals that this node appended to its log.
    pub proposals: u64,
    /// Proposals forwarded to a leader.
    pub forwarded: u64,
    /// Proposals refused or dropped.
    pub proposals_failed: u64,
    /// Reads whose index was confirmed.
    pub reads: u64,
    /// Messages dropped, by reason.
    pub dropped: BTreeMap<&'static str, u64>,
}
