//! The messages of Figures 2 and 13 and of the thesis, one struct per RPC.
//!
//! Every message may be lost, duplicated or late. Answers echo three numbers, by which late ones
//! are recognised: the term, the [`Epoch`] of the replication session, and the [`Round`] of the
//! heartbeat.

use alloc::vec::Vec;
use core::time::Duration;

use crate::{
    EntryId, Epoch, GroupId, Index, LogSlice, NodeId, Payload, Peer, Round, SnapshotMeta, Term,
    Ticket,
};

/// A message with the group it belongs to: what a transport carries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Envelope {
    /// The group that the message belongs to.
    pub group: GroupId,
    /// The message to send.
    pub message: Message,
}

/// One message of the protocol.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Message {
    /// The sender. Its incarnation is set by the receiver from the handshake of the connection,
    /// never taken from the message.
    pub from: Peer,
    /// The receiver.
    pub to: NodeId,
    /// The sender's current term (§5.1).
    pub term: Term,
    /// The replication session or campaign that it belongs to, echoed in responses.
    pub epoch: Epoch,
    /// The request or response.
    pub body: Body,
}

/// The content of a message.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Body {
    /// Asks whether the receiver would vote for the sender in the next term (thesis §9.6).
    PreVote(PreVote),
    /// Answers [`PreVote`].
    PreVoteResponse(PreVoteResponse),
    /// Requests a vote (§5.2).
    RequestVote(RequestVote),
    /// Answers [`RequestVote`].
    RequestVoteResponse(RequestVoteResponse),
    /// Replicates entries; without entries a heartbeat (§5.3).
    AppendEntries(AppendEntries),
    /// Answers [`AppendEntries`].
    AppendEntriesResponse(AppendEntriesResponse),
    /// Offers a snapshot. Its data is fetched separately (§7).
    InstallSnapshot(InstallSnapshot),
    /// Answers [`InstallSnapshot`].
    InstallSnapshotResponse(InstallSnapshotResponse),
    /// Asks the leader for a read index (thesis §6.4).
    ReadIndex(ReadIndex),
    /// Answers [`ReadIndex`].
    ReadIndexResponse(ReadIndexResponse),
    /// Forwards proposals to the leader.
    Propose(Propose),
    /// Reports refused proposals of a [`Propose`].
    ProposeResponse(ProposeResponse),
    /// Requests an immediate campaign (leadership transfer, thesis §3.10).
    TimeoutNow,
    /// Requests an entry that is damaged on the sender's disk.
    FetchEntry(FetchEntry),
    /// Answers [`FetchEntry`].
    FetchEntryResponse(FetchEntryResponse),
}

impl Body {
    /// Name and variable content of each kind of message. All code that distinguishes kinds by
    /// these uses this table, so that a new kind is added once.
    const fn traits(&self) -> (&'static str, Content<'_>) {
        match self {
            Self::PreVote(_) => ("PreVote", Content::Nothing),
            Self::PreVoteResponse(_) => ("PreVoteResponse", Content::Nothing),
            Self::RequestVote(_) => ("RequestVote", Content::Nothing),
            Self::RequestVoteResponse(_) => ("RequestVoteResponse", Content::Nothing),
            Self::AppendEntries(request) => ("AppendEntries", Content::Entries(&request.slice)),
            Self::AppendEntriesResponse(_) => ("AppendEntriesResponse", Content::Nothing),
            Self::InstallSnapshot(offer) => ("InstallSnapshot", Content::Snapshot(&offer.snapshot)),
            Self::InstallSnapshotResponse(_) => ("InstallSnapshotResponse", Content::Nothing),
            Self::ReadIndex(_) => ("ReadIndex", Content::Nothing),
            Self::ReadIndexResponse(_) => ("ReadIndexResponse", Content::Nothing),
            Self::Propose(propose) => ("Propose", Content::Payloads(propose.payloads.as_slice())),
            Self::ProposeResponse(response) => {
                ("ProposeResponse", Content::Refused(response.refused.as_slice()))
            }
            Self::TimeoutNow => ("TimeoutNow", Content::Nothing),
            Self::FetchEntry(_) => ("FetchEntry", Content::Nothing),
            Self::FetchEntryResponse(response) => ("FetchEntryResponse", response.found.content()),
        }
    }

    /// The name of the message, for logs, counters and scripts.
    pub const fn name(&self) -> &'static str {
        self.traits().0
    }

    /// Its variable content, which determines its cost in memory and on the network.
    pub const fn content(&self) -> Content<'_> {
        self.traits().1
    }

    /// Whether it carries log entries or commands. Other messages are small and must not be delayed
    /// by these.
    pub fn is_bulk(&self) -> bool {
        match self.content() {
            Content::Entries(slice) => !slice.is_empty(),
            Content::Payloads(_) => true,
            Content::Nothing | Content::Snapshot(_) | Content::Refused(_) => false,
        }
    }

    /// Whether it requests a vote that could depose a working leader (thesis §4.2.3).
    pub(crate) const fn may_disturb(&self) -> bool {
        matches!(self, Self::PreVote(_) | Self::RequestVote(RequestVote { transfer: false, .. }))
    }
}

/// The variable content of a message, without its fixed fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Content<'a> {
    /// Fixed fields only.
    Nothing,
    /// Entries that follow each other in the log; a heartbeat has none.
    Entries(&'a LogSlice),
    /// Commands, or a requested entry.
    Payloads(&'a [Payload]),
    /// The description of a snapshot, which is as long as its membership.
    Snapshot(&'a SnapshotMeta),
    /// Proposals that were refused, each with the reason.
    Refused(&'a [(Ticket, RefusedProposal)]),
}

/// Asks about the next term within the current one, so that the rule for higher terms needs no
/// exception.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct PreVote {
    /// The last entry of the sender's log: `lastLogIndex` and `lastLogTerm`.
    pub last: EntryId,
}

/// The answer to [`PreVote`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct PreVoteResponse {
    /// Whether the vote would be granted.
    pub granted: bool,
}

/// Figure 2, RequestVote.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct RequestVote {
    /// The last entry of the candidate's log: `lastLogIndex` and `lastLogTerm`.
    pub last: EntryId,
    /// Whether the candidate campaigns on request of the leader. Then a node votes even if it still
    /// hears that leader (thesis §4.2.3).
    pub transfer: bool,
}

/// The result of RequestVote (Figure 2). It is sent after the vote is durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct RequestVoteResponse {
    /// `voteGranted` of Figure 2.
    pub granted: bool,
}

/// Figure 2, AppendEntries.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct AppendEntries {
    /// `prevLogIndex`, `prevLogTerm` and `entries[]`.
    pub slice: LogSlice,
    /// `leaderCommit` of Figure 2.
    pub leader_commit: Index,
    /// The leader's newest heartbeat round.
    pub round: Round,
    /// How long recent rounds took until a quorum had answered (§5.6, `broadcastTime`), for
    /// adaptive election timeouts; in whole microseconds. Zero: unknown.
    pub broadcast_time: Duration,
}

/// The answer to [`AppendEntries`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct AppendEntriesResponse {
    /// The round of the request.
    pub round: Round,
    /// The result of the request.
    pub result: AppendResult,
    /// Whether the sender is fit to lead: its disk has space for proposals, and its host does not
    /// keep it from leading. A leader that is not fit transfers leadership to a node that is.
    /// A learner sets it once it has applied the log up to its membership.
    pub has_room: bool,
}

/// The result of an AppendEntries request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum AppendResult {
    /// The log matches that of the leader up to here.
    Matched {
        /// The last durable entry, which counts for commitment.
        match_index: Index,
        /// The last entry in memory, which reveals lost messages.
        accepted: Index,
    },
    /// The entry before the first sent one is missing.
    Conflict {
        /// The last entry, below the missing one, whose term is not above the leader's `prev` term:
        /// the leader continues at the last entry that may match it.
        hint: EntryId,
        /// The `prev` of the rejected request, to recognise late responses.
        rejected: Index,
    },
}

/// An offer: the leader no longer has the entries this follower needs (§7, Figure 13).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct InstallSnapshot {
    /// The offered snapshot.
    pub snapshot: SnapshotMeta,
    /// The leader's newest heartbeat round.
    pub round: Round,
}

/// The answer to [`InstallSnapshot`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct InstallSnapshotResponse {
    /// Everything up to here is durable at the follower.
    pub match_index: Index,
    /// The round of the offer.
    pub round: Round,
}

/// A follower requests one read index for all its waiting reads (thesis §6.4).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ReadIndex {
    /// The number of this batch of reads, ascending.
    pub batch: u64,
}

/// The answer to [`ReadIndex`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ReadIndexResponse {
    /// The number of the batch.
    pub batch: u64,
    /// The read index; `None` if this node cannot provide one.
    pub index: Option<Index>,
}

/// Proposals that a follower forwards. Sent once: their outcome is known from the log only.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Propose {
    /// The random number of the sender's process, as in each payload's origin.
    pub boot: u64,
    /// The sequence number of this message. Duplicates and overtaken messages are dropped.
    pub serial: u64,
    /// The sealed payloads, each with its origin.
    pub payloads: Vec<Payload>,
}

/// The answer to a [`Propose`] with the proposals that were refused before they reached a log.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ProposeResponse {
    /// The random number of the requesting process.
    pub boot: u64,
    /// The refused proposals, which were certainly not applied.
    pub refused: Vec<(Ticket, RefusedProposal)>,
}

/// Why a forwarded proposal was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum RefusedProposal {
    /// The receiver is not the leader.
    NotLeader,
    /// Too many bytes of proposals are not committed yet.
    Overloaded,
    /// One command is larger than the leader's limit.
    TooLarge,
    /// The leader's disk is nearly full.
    StorageFull,
}

/// Requests an entry that is damaged on the sender's disk. Its id is known there, and by the Log
/// Matching Property (Figure 3) it is the same everywhere.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct FetchEntry {
    /// The entry that the sender is missing.
    pub id: EntryId,
}

/// The answer to [`FetchEntry`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct FetchEntryResponse {
    /// The entry that was requested.
    pub id: EntryId,
    /// The entry, or why it is not sent.
    pub found: Found,
}

/// The answer of a member that was asked for an entry.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Found {
    /// The payload of the entry.
    Entry(Payload),
    /// The entry is missing or unreadable there too.
    Absent,
    /// The log begins later. This snapshot covers the entry.
    Compacted(SnapshotMeta),
}

impl Found {
    const fn content(&self) -> Content<'_> {
        match self {
            Self::Entry(payload) => Content::Payloads(core::slice::from_ref(payload)),
            Self::Compacted(snapshot) => Content::Snapshot(snapshot),
            Self::Absent => Content::Nothing,
        }
    }
}
