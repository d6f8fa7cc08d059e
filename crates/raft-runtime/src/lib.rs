//! Runs a Raft node: the tokio tasks, threads, disk and network I/O around `raft-core`.
//!
//! This is the only crate an application depends on. The application implements [`State`] for its
//! data, builds a node with [`Raft::builder`], and uses the returned [`Replicated`] handle. Every
//! node accepts proposals and linearizable reads.
//!
//! ```
//! use raft_runtime::{Consistency, Loopback, MemoryStorage, Raft, RaftConfig, State};
//! use serde::{Deserialize, Serialize};
//!
//! #[derive(Clone, Default, Serialize, Deserialize)]
//! struct Names(Vec<String>);
//!
//! impl State for Names {
//!     type Command = String;
//!     type Answer = usize;
//!     fn apply(&mut self, name: String) -> usize {
//!         self.0.push(name);
//!         self.0.len()
//!     }
//! }
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let network = Loopback::network(); // between machines: `RaftConfig::with_addresses`
//! let mut nodes = Vec::new();
//! for (id, peers) in [(1, vec![2, 3]), (2, vec![1, 3]), (3, vec![1, 2])] {
//!     let node = Raft::builder(RaftConfig::new(id, peers))
//!         .storage(MemoryStorage::new()) // durable: `FileStorage::open(path)?`
//!         .transport(network.join())
//!         .replicate(Names::default())?;
//!     nodes.push(node);
//! }
//! assert_eq!(nodes[0].propose("Ada".into()).await?, 1);
//! let names = nodes[2].read(Consistency::Linearizable, |names| names.0.clone()).await?;
//! assert_eq!(names, ["Ada"]);
//! # for node in nodes { node.raft().shutdown().await; }
//! # Ok(())
//! # }
//! ```
//!
//! An application that works with bytes, or keeps its data in a database, implements
//! [`StateMachine`] instead and uses a [`Raft`] handle. The guide in `docs/library` begins with a
//! first application; the programs in `examples` are complete.
//!
//! | for | look at |
//! |---|---|
//! | a first program | [`State`], [`Replicated`], [`Raft`], [`Builder`], [`RaftConfig`] |
//! | settings | [`Settings`], [`Limits`], [`SnapshotPolicy`], [`SessionLimits`] |
//! | errors | [`WriteError`], [`ReadError`], [`StartError`], [`Halted`], [`Outcome`] |
//! | clients that retry | [`Session`], [`Request`], [`SessionTag`] |
//! | members | [`Raft::add_member`], [`ChangeRequest`], [`Membership`], [`ChangeError`] |
//! | new releases | [`check_types`], [`State::VERSION`], [`Raft::wait_for_version`] |
//! | the network and TLS | [`TcpTransport`], [`TcpConfig`], [`Protection`], [`Loopback`] |
//! | the disk | [`FileStorage`], [`FileOptions`], [`SyncMode`], [`MemoryStorage`] |
//! | monitoring | [`Raft::status`], [`Raft::events`], [`Metrics`] |
//! | many groups on a node | [`Host::builder`], [`GroupHost`] |
//! | backups and lost majorities | [`bootstrap`], [`force_new_cluster`] |
//! | a transport or a storage of your own | [`port`] |
//!
//! A node has three threads. The *host* thread runs the Raft core and the network between nodes, on
//! its own tokio runtime; the *disk* thread writes and syncs the log; the *snapshot* thread writes
//! and receives snapshots. Slow commands of state machines run on *apply* threads, which start when
//! they are needed.
//!
//! Source map: `builder.rs` builds a node from `parts.rs`, `group_host.rs` one with many groups
//! (`groups.rs` knows them, `placement.rs` moves them, `log_limit.rs` bounds their log); `open.rs`
//! reads the storage; `raft.rs` is the handle, `session.rs` client sessions, `state.rs` and
//! `replicated.rs` the typed API; `host.rs` is the main loop and `host_event.rs` its input;
//! `disk.rs`, `apply.rs` and `snapshots.rs` the other threads; `tickets.rs` and `admission.rs`
//! track pending requests and their size; `events.rs` is the event log, `series/` the metrics.

#[cfg(raft_mutants)]
compile_error!("known bugs are compiled in: this is no build to run");

mod admission;
mod apply;
mod builder;
mod clock;
mod disk;
mod error;
mod event_queue;
mod events;
#[cfg(feature = "metrics")]
mod facade;
mod group_host;
mod groups;
mod histogram;
mod host;
mod host_event;
mod leader_request;
mod log_limit;
mod membership;
mod metrics;
mod node_runtime;
mod open;
mod parts;
mod peers;
mod placement;
pub mod port;
mod propose;
mod queue;
mod raft;
#[cfg(feature = "serde")]
mod replicated;
mod series;
mod session;
mod settings;
#[cfg(feature = "serde")]
mod shape;
mod shared;
mod snapshots;
mod stages;
#[cfg(feature = "serde")]
mod state;
#[cfg(feature = "serde")]
mod state_lock;
mod tickets;
mod traces;
#[cfg(feature = "serde")]
mod types;

pub use bytes::Bytes;
pub use raft_core::{
    Change, ChangeRequest, ClockBound, ClusterId, ConfigError, Counters, ElectionCause, EntryId,
    Extent, FatalError, Founding, GroupId, History, HistoryId, Identity, InMemoryStateMachine,
    Incarnation, Index, Limits, Member, Membership, NodeId, Outcome, Peer, ProgressMode,
    ProgressStatus, Promotion, RaftConfig, RemovalKind, Restored, RoleCause, RoleName,
    SessionError, SessionLimits, SessionTag, SnapshotCursor, SnapshotError, SnapshotItems,
    SnapshotMeta, SnapshotPolicy, SnapshotSource, StateMachine, Status, Term, Trouble, Usage,
};
#[doc(no_inline)]
#[expect(deprecated, reason = "earlier names, for programs that use them")]
pub use raft_core::{Departure, Fill, Halt};
/// Earlier name of [`UnknownPeerPolicy`].
#[doc(no_inline)]
pub use raft_net::UnknownPeerPolicy as Strangers;
#[cfg(feature = "tls")]
pub use raft_net::{
    CertificateName, Keyring, KeyringError, Socket, Tls, TlsError, TlsIdentity, TlsVersion, Trust,
};
pub use raft_net::{
    InboxLimits, Loopback, LoopbackTransport, NetError, NetStats, PeerStats, ProbeError,
    Protection, Refusal, RefusalCode, RoundTrips, TcpConfig, TcpTransport, Transport,
    UnknownPeerPolicy, connect, probe, resolve, wanted_node, wanted_node_at_any,
};
pub use raft_storage::disk::{Disk, DiskLock, RealDisk};
pub use raft_storage::{
    Corruption, FileOptions, FileStorage, MemoryStorage, NewestSnapshot, RecoveryReport,
    RefoundError, Refounded, SYNC_BUCKETS, SnapshotCompression, SnapshotManager, SnapshotStats,
    Storage, StorageError, StorageStats, SyncMode, inspect,
};
/// Re-exported for programs that do not depend on serde themselves: their types add
/// `#[serde(crate = "serde")]`.
#[cfg(feature = "serde")]
pub use serde;

pub use self::builder::{Builder, Host};
pub use self::error::{ChangeError, Halted, ReadError, StartError, TransferError, WriteError};
/// Earlier name of [`Event`].
#[doc(no_inline)]
pub use self::events::Event as Happening;
pub use self::events::{EVENTS_MAX, Event, EventRecord, Events, EventsError};
pub use self::group_host::{GroupBuilder, GroupHost};
pub use self::histogram::DurationStats;
pub use self::metrics::Metrics;
pub use self::node_runtime::block_on;
pub use self::open::{bootstrap, force_new_cluster};
#[expect(deprecated, reason = "earlier names, for programs that use them")]
pub use self::open::{found, refound};
pub use self::placement::GroupCounts;
pub use self::raft::{Consistency, Raft};
#[cfg(feature = "serde")]
pub use self::replicated::Replicated;
pub use self::series::{Family, FamilyKind, Sample};
pub use self::session::{Request, Session};
pub use self::settings::Settings;
#[cfg(feature = "serde")]
pub use self::state::{State, TypedStateMachine};
pub use self::traces::{Stage, TraceId};
#[cfg(feature = "serde")]
pub use self::types::check_types;
pub use raft_core::{ChangeError as ChangeRefusal, TransferError as TransferRefusal};

/// Earlier name of [`EventRecord`].
#[deprecated(note = "use `EventRecord`")]
pub type Happened = EventRecord;

/// Earlier name of [`TypedStateMachine`].
#[cfg(feature = "serde")]
#[deprecated(note = "use `TypedStateMachine`")]
pub type Typed<S> = TypedStateMachine<S>;

/// The examples in the READMEs are compiled and run with the tests.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
#[doc = include_str!("../../../README.md")]
struct Readme;

/// The examples of the guide that are not complete programs are tested, too.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/library/errors.md")]
#[doc = include_str!("../../../docs/library/many-groups.md")]
#[doc = include_str!("../../../docs/library/operating.md")]
struct Guide;
