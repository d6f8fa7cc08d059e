//! The Raft protocol as a pure state machine: it decides, and nothing in it can block, sleep, start
//! a thread or see a clock.
//!
//! # Raft in a page
//!
//! A group of nodes keeps one *log*. Time is divided into *terms*; a term has at most one *leader*,
//! elected by a majority (§5.2). The leader appends what is proposed, sends it to the others, and
//! an entry of its term that a majority holds durably is *committed*, with everything before it
//! (§5.3, §5.4.2). Committed entries are applied, in order, by every node's [`StateMachine`]. Votes
//! go only to logs at least as up-to-date as the voter's (§5.4.1), so what is committed is in the
//! log of every later leader. "§" points into the extended Raft paper, "thesis §" into Ongaro's
//! dissertation.
//!
//! # The contract
//!
//! [`RaftNode`] has four kinds of methods. *Commands* ([`propose`](RaftNode::propose),
//! [`read`](RaftNode::read)) are refused at once or accepted; the outcome of an accepted one comes
//! back with its [`Ticket`], exactly once. *Events* (`handle_…`) are infallible. *Queries*
//! ([`status`](RaftNode::status)) change nothing. *Outputs* (`take_…`) are three queues of work;
//! the thread of each queue takes work when it has capacity:
//!
//! | queue | job | receipt |
//! |---|---|---|
//! | disk | [`Persist`], [`Load`] | [`Persisted`], [`Loaded`] |
//! | network | [`Message`]s | none: they may be lost |
//! | network | [`Fetch`] | [`Fetched`] |
//! | application | [`Apply`], [`Restore`] | [`Applied`] |
//! | application | [`Capture`] | [`Captured`] |
//!
//! A message that must still be true after a crash (a vote, an acknowledgement) is a *promise*: it
//! is inside the [`Persist`] it depends on and comes out only when that is written.
//!
//! # A running example
//!
//! A group of one, with a host of ten lines and a disk that never fails:
//!
//! ```
//! use raft_core::{ApplyJob, Incarnation, Payload, RaftConfig, RaftNode};
//! use raft_core::{Restored, Ticket, Time};
//!
//! let config = RaftConfig::new(1, vec![]);
//! let mut node = RaftNode::new(config, Incarnation::new(7), Restored::default(), Time::ZERO)?;
//! let mut now = Time::ZERO;
//! let mut applied = Vec::new();
//! for step in 0..4 {
//!     now = now.max(node.deadline().at);
//!     node.handle_timeout(now); // campaigns, later sends heartbeats
//!     if step == 2 {
//!         node.propose(now, Payload::command("hello"), Ticket::new(1))?;
//!     }
//!     while let Some(persist) = node.take_persist() {
//!         let (persisted, _promises) = persist.into_persisted(); // a real host writes first
//!         node.handle_persisted(now, persisted);
//!     }
//!     while let Some(ApplyJob::Apply(apply)) = node.take_apply() {
//!         applied.extend(apply.entries().iter().map(|entry| entry.payload.bytes().clone()));
//!         node.handle_applied(now, apply.into_applied());
//!     }
//! }
//! // The no-op of the new leader, the record of its disk in the membership, and the command.
//! assert!(applied.iter().any(|bytes| bytes == "hello"));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Map
//!
//! Read in this order: `node.rs` is the entry point, `node/commands.rs` has its commands,
//! `node/receive.rs` dispatches messages to roles. `server_state.rs` is Figure 2, and `state.rs`
//! adds the role; `role.rs` and `role/*` are the roles; `vote.rs` answers candidates. `log.rs` is
//! the log, made of `entries.rs`; `compaction.rs` decides when it is compacted. `output.rs` has the
//! jobs and receipts. `membership.rs`, `change.rs` and `quorum.rs` are members, their changes and
//! majorities; `identity.rs` and `history.rs` guard against disks that forget; `session.rs`
//! recognises repeated commands; `codec.rs` encodes everything.
//!
//! # Caveats
//!
//! Set [`RaftConfig::with_founding`], as `raft-runtime` does. Without it a node behaves as in
//! version 0.1: it founds its group without asking, and the group gets no [`History`]. Then a
//! majority of wiped disks forms a second group, and a disk that went back to an older copy is not
//! noticed.

#![no_std]

extern crate alloc;

#[doc(hidden)]
#[macro_use]
pub mod marks;

mod change;
mod checksum;
pub mod codec;
mod compaction;
mod config;
mod entries;
mod entry;
mod error;
#[cfg(test)]
mod fixtures;
mod forward;
#[doc(hidden)]
pub mod gate;
mod healing;
mod history;
mod id;
mod identity;
mod invariants;
mod log;
mod membership;
mod message;
mod node;
mod node_map;
mod outbox;
mod output;
mod quorum;
mod restore;
mod rng;
mod role;
mod server_state;
mod session;
mod snapshot;
#[doc(hidden)]
pub mod start;
mod state;
mod state_machine;
mod status;
mod time;
mod vote;

pub use self::change::{Change, ChangeError, ChangeRequest, Promotion};
pub use self::checksum::Checksum;
pub use self::compaction::SnapshotPolicy;
pub use self::config::{ClockBound, Limits, RaftConfig};
pub use self::entries::Entries;
pub use self::entry::{Entry, EntryId, LogSlice, Origin, Payload, PayloadKind, SliceError};
pub use self::error::{ConfigError, Outcome, ProposeError, ReadError, TransferError};
pub use self::healing::{Decision, Healing};
pub use self::history::History;
pub use self::id::{
    ClusterId, Epoch, GroupId, HistoryId, Identity, Incarnation, Index, NodeId, Peer, Round,
    SnapshotId, Term, Ticket, WriteId,
};
pub use self::identity::{Extent, Founding, Trouble};
pub use self::log::{Log, MissingEntry, Tail};
pub use self::membership::{Member, Membership, RemovalKind};
pub use self::message::{
    AppendEntries, AppendEntriesResponse, AppendResult, Body, Content, Envelope, FetchEntry,
    FetchEntryResponse, Found, InstallSnapshot, InstallSnapshotResponse, Message, PreVote,
    PreVoteResponse, Propose, ProposeResponse, ReadIndex, ReadIndexResponse, RefusedProposal,
    RequestVote, RequestVoteResponse,
};
pub use self::node::{Proposed, RaftNode, ReadMode};
pub use self::output::{
    Applied, Apply, ApplyJob, Base, Capture, Captured, Deadline, DeadlineReason, Fetch, Fetched,
    HardState, Load, Loaded, Notice, Persist, Persisted, RefusalReason, Restore, Violation,
};
pub use self::restore::{RestoreError, Restored};
pub use self::role::Role;
pub use self::role::candidate::Candidate;
pub use self::role::follower::Follower;
pub use self::role::leader::Leader;
pub use self::role::transition::Ballot;
#[doc(hidden)]
pub use self::session::{Call, CallTag, ClientSession};
pub use self::session::{Execution, SessionError, SessionLimits, SessionTable, SessionTag};
pub use self::snapshot::{Chunk, ChunkSink, ChunkStore, FetchOutcome, SnapshotMeta};
pub use self::state::RaftState;
#[doc(hidden)]
pub use self::state_machine::BlobStore;
pub use self::state_machine::{
    Awaited, Blob, BlobId, Durable, FatalError, Fingerprint, InMemoryStateMachine, SnapshotCursor,
    SnapshotError, SnapshotItems, SnapshotPart, SnapshotParts, SnapshotSource, Splittable,
    StateMachine, StateMachineCodec,
};
pub use self::status::{
    Counters, ElectionCause, ProgressMode, ProgressStatus, RoleCause, RoleName, Status, Usage,
};
pub use self::time::Time;

/// Earlier name of [`RemovalKind`].
#[doc(no_inline)]
pub use self::membership::RemovalKind as Departure;
/// Earlier name of [`ReadMode`].
#[doc(no_inline)]
pub use self::node::ReadMode as Consistency;

/// Earlier name of [`FatalError`].
#[deprecated(note = "use FatalError")]
pub type Halt = FatalError;

/// Earlier name of [`Usage`].
#[deprecated(note = "use Usage")]
pub type Fill = Usage;

/// Earlier name of [`MissingEntry`].
#[deprecated(note = "use MissingEntry")]
pub type Hole = MissingEntry;

/// The example of the README is tested.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
