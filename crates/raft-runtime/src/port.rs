//! Everything for a transport, a storage or a state machine of one's own.
//!
//! It has the types in the signatures of [`Transport`], [`Storage`] and [`StateMachine`], and what
//! makes an implementation short:
//!
//! * [`RpcTransport`] is a [`Transport`] of which the application writes only *send these bytes to
//!   that node*, over HTTP, gRPC or any other channel (`examples/own_transport.rs`).
//! * [`LogState`] has the rules of the log for a [`Storage`] (`examples/own_storage.rs`).
//! * [`State`](crate::State) is built on [`StateMachine`]; `examples/on_disk.rs` has a state
//!   machine with a database.
//!
//! # Conformance kits
//!
//! The feature `contract` adds the module `contract` with test suites. Turn it on for tests only:
//!
//! ```toml
//! [dev-dependencies]
//! raft-runtime = { …, features = ["contract"] }
//! ```
//!
//! | implementation of | test |
//! |---|---|
//! | [`Storage`] | `port::contract::storage::check` |
//! | [`Transport`] | `port::contract::transport::check`; an [`RpcClient`] needs none |
//! | [`Storage`] on a [`Disk`](crate::Disk) | `raft_sim::kit::storage::check`, with power losses |
//! | [`Disk`](crate::Disk) | `raft_sim::kit::disk::check` |
//! | [`StateMachine`], [`State`](crate::State) | `raft_sim::check`, the simulator |
//!
//! The kits of `raft-sim` are behind its feature `kit`.

pub use bytes::Bytes;
pub use raft_core::codec::{CodecError, decode_entry, encode_entry};
pub use raft_core::{
    Base, Body, Checksum, Chunk, ChunkSink, ChunkStore, ClusterId, Entries, Entry, EntryId,
    Envelope, FatalError, FetchOutcome, GroupId, HardState, Identity, Incarnation, Index, Member,
    Membership, Message, MissingEntry, NodeId, Origin, Payload, PayloadKind, Peer, Persist,
    Restored, SessionTag, SnapshotCursor, SnapshotError, SnapshotId, SnapshotItems, SnapshotMeta,
    SnapshotSource, StateMachine, Term,
};
#[expect(deprecated, reason = "programs use the earlier name")]
#[doc(no_inline)]
pub use raft_net::Roster;
pub use raft_net::{
    Class, InboundHandler, Inbox, InboxLimits, InboxPermit, NetError, NetStats, PeerAddress,
    PeerList, PeerStats, Refusal, RefusalCode, RequestError, RequestHandler, ResponseFuture,
    RpcClient, RpcError, RpcServer, RpcTransport, SendError, TcpConfig, Transport, TransportEvent,
};
pub use raft_storage::{
    Corruption, LogState, RuleError, SnapshotManager, Storage, StorageError, StorageStats, SyncMode,
};

/// Test suites for implementations of [`Storage`] and [`Transport`].
#[cfg(feature = "contract")]
pub mod contract {
    pub use raft_net::contract as transport;
    pub use raft_storage::contract as storage;
}
