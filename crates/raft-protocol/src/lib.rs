//! The Raft consensus protocol as a pure state machine, with no I/O, threads, or clock.
//!
//! To replicate your application's state, use `raft-runtime`, which adds storage, networking, and
//! an async API to this crate. Use `raft-protocol` directly if you need to drive the protocol
//! yourself, for example in a simulator or your own event loop. The crate is `no_std` and needs
//! only `alloc`.
//!
//! # How Raft works
//!
//! A *group* of nodes maintains one replicated *log*. Time is divided into *terms*, and each term
//! has at most one *leader*, elected by a majority (§5.2). The leader appends proposed commands to
//! its log and sends them to the other nodes. Once a majority has stored an entry from the leader's
//! term on disk, that entry and all earlier ones are *committed* (§5.3, §5.4.2).
//!
//! Every node applies the committed entries to its [`StateMachine`] in the same order, so all nodes
//! reach the same state. A node votes only for a candidate whose log is at least as up to date as
//! its own (§5.4.1). As a result, every future leader has all committed entries.
//!
//! In this documentation, "§" and "Figure" refer to the extended Raft paper, and "thesis §" refers
//! to Diego Ongaro's dissertation.
//!
//! # Driving a node
//!
//! The code that owns a [`RaftNode`] and performs its I/O is called the *host*. The host uses four
//! kinds of methods:
//!
//! * **Commands**, such as [`propose`](RaftNode::propose) and [`read`](RaftNode::read), start an
//!   operation. The node either returns an error immediately or reports the outcome later, exactly
//!   once, with the [`Ticket`] that you passed in.
//! * **Events** (`handle_…`) tell the node that something happened. They never fail.
//! * **Outputs** (`take_…`) return jobs for the host to perform.
//! * **Queries**, such as [`status`](RaftNode::status), inspect the node without changing it.
//!
//! Jobs wait in three queues, and you take them whenever you have capacity. When a job is done, you
//! convert it into a *receipt* and pass the receipt back to the node.
//!
//! | Queue | Job | Receipt |
//! |---|---|---|
//! | Disk | [`Persist`], [`Load`] | [`Persisted`], [`Loaded`] |
//! | Network | [`Message`] | None, because Raft tolerates lost messages |
//! | Network | [`Fetch`] | [`Fetched`] |
//! | Application | [`Apply`], [`Restore`] | [`Applied`] |
//! | Application | [`Capture`] | [`Captured`] |
//!
//! Some messages, such as votes and acknowledgments, are *promises* that the node must keep even
//! after a crash. To prevent you from sending a promise too early, the node stores it inside the
//! [`Persist`] job that it depends on. You get the message when you report that write as durable.
//!
//! # Example
//!
//! This minimal host runs a single-node group and only pretends to write to disk:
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
//!     node.handle_timeout(now); // starts an election, and later sends heartbeats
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
//! // The log also holds entries that the leader wrote for Raft's own use.
//! assert!(applied.iter().any(|bytes| bytes == "hello"));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Protect against lost disks
//!
//! Call [`RaftConfig::with_founding`] when you configure a node, as `raft-runtime` does. Without
//! it, the node behaves as in version 0.1: it bootstraps a new group without checking whether its
//! peers have data, and the log gets no lineage ID (see [`History`]). If a majority of the disks
//! are then wiped, those nodes form a second group. A disk that was rolled back to an older copy
//! also goes undetected.
//!
//! # Reading the source
//!
//! | Files | Contents |
//! |---|---|
//! | `node.rs`, `node/` | The entry point, commands, and message dispatch. Start here. |
//! | `server_state.rs`, `state.rs` | The state from Figure 2, plus the current role |
//! | `role.rs`, `role/`, `vote.rs` | Follower, candidate, and leader, and the voting rules |
//! | `log.rs`, `entries.rs`, `compaction.rs` | The log, and when to compact it |
//! | `output.rs` | Jobs and receipts |
//! | `membership.rs`, `change.rs`, `quorum.rs` | Members, membership changes, and majorities |
//! | `identity.rs`, `history.rs` | Detection of wiped and rolled-back disks |
//! | `placement.rs`, `placement/` | Moving leadership away from a slow member |
//! | `session.rs` | Deduplication of retried commands |
//! | `codec.rs` | Binary encodings |

#![no_std]

extern crate alloc;

#[macro_use]
pub mod marks;

pub mod bundle;
mod change;
mod checksum;
mod clock;
pub mod codec;
mod compaction;
mod comparison;
mod config;
mod entries;
mod entry;
mod error;
#[cfg(test)]
mod fixtures;
mod forward;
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
pub mod placement;
mod quorum;
mod restore;
mod rng;
mod role;
mod server_state;
mod session;
mod snapshot;
mod state;
mod state_machine;
mod status;
mod time;
mod vote;

pub use self::change::{Change, ChangeError, ChangeRequest, Promotion};
pub use self::checksum::Checksum;
pub use self::compaction::SnapshotPolicy;
pub use self::comparison::{Comparison, Dispute, Verdict};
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
pub use self::identity::{
    Extent, FailedHandshake, Founding, GrowthEvidence, REFUSED_CALL_TIME, Trouble,
};
pub use self::log::{Log, MissingEntry, Tail};
pub use self::membership::{Member, Membership, RemovalKind};
pub use self::message::{
    AppendEntries, AppendEntriesResponse, AppendResult, Body, Content, Envelope, FetchEntry,
    FetchEntryResponse, Found, InstallSnapshot, InstallSnapshotResponse, Message, PreVote,
    PreVoteResponse, Propose, ProposeResponse, ReadIndex, ReadIndexResponse, RefusedProposal,
    RequestVote, RequestVoteResponse,
};
pub use self::node::{Proposed, RaftNode, ReadMode, ReadPermit};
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
pub use self::session::{Execution, SessionError, SessionLimits, SessionTable, SessionTag};
pub use self::snapshot::{Chunk, ChunkSink, ChunkStore, FetchOutcome, SnapshotMeta};
pub use self::state::RaftState;
pub use self::state_machine::{
    ApplyWhen, Awaited, Blob, BlobId, Durable, FatalError, Fingerprint, InMemoryStateMachine,
    SnapshotCursor, SnapshotError, SnapshotItems, SnapshotPart, SnapshotParts, SnapshotSource,
    Splittable, StateMachine, StateMachineCodec,
};
pub use self::state_machine::{BlobStore, HoldNumber, HoldSpan, Holds};
pub use self::status::{
    Counters, ElectionCause, ProgressMode, ProgressStatus, RoleCause, RoleName, Status, Usage,
};
pub use self::time::Time;

/// The example of the README is tested.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
