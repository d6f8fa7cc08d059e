//! Replicates your application's state across several machines with the Raft consensus algorithm.
//!
//! You write a type that holds your data and a function that applies commands to it. This crate
//! runs a copy of that type on each *node* and applies the same commands in the same order
//! everywhere. The nodes form a *group*, which stays available as long as a majority of them are
//! running. You can send writes and reads to any node, and this is the only crate that you need to
//! depend on.
//!
//! # Example
//!
//! Implement [`State`] for your data, start a node with [`Raft::builder`], and use the
//! [`Replicated`] handle that you get back. This example runs three nodes in one process. It writes
//! to the first node and reads the result from the third:
//!
//! ```
//! use raft_runtime::{Consistency, Loopback, MemoryStorage, Raft, RaftConfig, State};
//! use serde::{Deserialize, Serialize};
//!
//! #[derive(Clone, Default, Hash, Serialize, Deserialize)]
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
//! let network = Loopback::network(); // An in-process network.
//! let mut nodes = Vec::new();
//! for (id, peers) in [(1, vec![2, 3]), (2, vec![1, 3]), (3, vec![1, 2])] {
//!     let node = Raft::builder(RaftConfig::new(id, peers))
//!         .storage(MemoryStorage::new()) // In production, use `FileStorage::open(path)?`.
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
//! # Ways to keep your data
//!
//! | Your data | Implement | Your handle |
//! |---|---|---|
//! | Rust types that fit in memory | [`State`] | [`Replicated`] |
//! | A database, such as SQLite | [`database::Database`] | [`database::ReplicatedDatabase`] |
//! | Bytes that you encode yourself | [`StateMachine`] | [`Raft`] |
//!
//! # Going to production
//!
//! The `raft-service` crate provides a complete `main` function, with settings, TLS, and
//! monitoring. If you assemble a node yourself:
//!
//! * Keep the log on disk with [`FileStorage`].
//! * List the nodes' addresses with [`RaftConfig::with_addresses`]. Between machines, also pass a
//!   [`TcpTransport`] that is configured for TLS or explicitly for plaintext.
//! * Give each deployment its own ID with [`RaftConfig::with_cluster_id`]. Nodes reject peers and
//!   data directories that have a different cluster ID, so a wrong address can't connect a staging
//!   node to production.
//! * Check [`WriteError::outcome`] before you retry a failed write, because the write may have been
//!   applied.
//! * Watch [`Raft::stopped`], so that you notice when an error stops the node.
//! * Call [`Raft::shutdown`] before the process exits. It abandons any snapshot that's in progress,
//!   so await [`Raft::snapshot`] first if you want the next start to be fast.
//! * If you keep backups yourself, check that there are none before a group bootstraps. With
//!   [`Founding::OnRequest`], an empty node waits until you call `raft.allow_founding()`.
//! * Keep the default [`SyncMode`]. With the others, you can lose acknowledged writes if several
//!   machines lose power at the same time.
//!
//! # Where to look next
//!
//! The manual has a tutorial in `docs/getting-started/first-application.md` and guides in
//! `docs/library`. The `examples` directory contains complete applications.
//!
//! This page lists the items that most applications need, and the modules group the rest by
//! subject.
//!
//! | To | See |
//! |---|---|
//! | Start a node | [`Builder`], [`RaftConfig`] |
//! | Connect clients | [`remote`], or [`Session`] if you have your own protocol |
//! | Follow the applied commands | [`feed`] |
//! | Add and remove nodes | [`Raft::add_member`], [`cluster`] |
//! | Change your types | [`Encoding`], [`State::VERSION`], [`check_types`] |
//! | Roll out a new command | [`Raft::wait_for_version`] |
//! | Change limits and other settings | [`Settings`], [`RaftConfig`], [`options`] |
//! | Set up the network and TLS | [`TcpTransport`], [`network`] |
//! | Restore a backup or recover from quorum loss | [`bootstrap`], [`force_new_cluster`] |
//! | Monitor a node | [`Raft::status`], [`Raft::events`], [`monitoring`] |
//! | Run many groups on each node | [`GroupHost`] |
//! | Bring your own transport or storage | [`port`] |
//!
//! # Cargo features
//!
//! | Feature | Provides |
//! |---|---|
//! | `serde` (default) | [`State`], [`database`], [`feed`], and [`remote`] |
//! | `tls` | TLS for peers and clients |
//! | `compression` | Writing and reading compressed snapshots |
//! | `metrics` | `Metrics::publish`, which exports to the `metrics` crate |
//! | `contract` | Test suites for your own transport or storage |
//! | `internal` | What only this project's own crates need, which isn't a stable API |
//!
//! This crate enables only the tokio features that it uses, so list every feature that your own
//! code needs, such as `signal`, in your own manifest.
//!
//! ## Building without a C compiler
//!
//! The library hashes blobs with the `blake3` crate, which includes assembly and C code. On x86,
//! that crate falls back to Rust code if it finds no C compiler, but on arm64 its build fails. If
//! you don't have a C compiler for your target, add
//! `blake3 = { version = "1", features = ["pure"] }` to your dependencies. The `tls` and
//! `compression` features always need a C compiler, and so does `raft-sim`.
//!
//! # Threads
//!
//! A node runs on its own threads, so a busy application doesn't delay its heartbeats.
//!
//! | Thread | Purpose |
//! |---|---|
//! | *host* | Runs the Raft protocol and the peer connections on its own tokio runtime |
//! | *disk* | Writes and syncs the log |
//! | *snapshot* | Writes snapshots and starts fetching snapshots from peers |
//! | *apply* | Runs slow state machine commands |
//! | *tasks* | Runs the tasks that a state machine spawns, until the node stops |
//! | *clients* | Runs the connections of all remote clients and listeners in the process |
//! | *calls* | Handles the requests that those listeners receive, including queries |
//!
//! Apply threads start on demand, and so does a helper thread that frees large deleted files.

#[cfg(raft_mutants)]
compile_error!("`--cfg raft_mutants` compiles known bugs in: use it for raft-sim only");

mod clock;
mod driver;
mod error;
#[cfg(feature = "serde")]
pub mod feed;
mod groups;
mod handle;
#[cfg(feature = "internal")]
pub mod internal;
mod metrics;
#[cfg_attr(
    not(feature = "internal"),
    expect(dead_code, unreachable_pub, reason = "only `internal` exports some of its items")
)]
mod node;
pub mod port;
mod random;
mod release_0_4;
#[cfg(feature = "serde")]
pub mod remote;
mod settings;
mod shared;
mod subjects;
mod telemetry;
#[cfg(feature = "serde")]
mod typed;

pub use bytes::Bytes;
pub use raft_core::{
    ApplyWhen, Change, ChangeRequest, ClusterId, Decision, EntryId, FatalError, Founding, GroupId,
    Healing, History, InMemoryStateMachine, Index, NodeId, Outcome, Promotion, RaftConfig,
    SessionError, SessionLimits, SessionTag, SnapshotCursor, SnapshotError, SnapshotItems,
    SnapshotPolicy, SnapshotSource, Splittable, StateMachine, Term, Trouble,
};
#[cfg(feature = "tls")]
pub use raft_net::Tls;
pub use raft_net::{Loopback, Protection, TcpConfig, TcpTransport, Transport, probe};
pub use raft_storage::disk::Disk;
pub use raft_storage::{FileOptions, FileStorage, MemoryStorage, Storage, SyncMode};
/// Re-exported for programs that do not depend on serde themselves: their types add
/// `#[serde(crate = "serde")]`.
#[cfg(feature = "serde")]
pub use serde;

pub use self::driver::executor::block_on;
pub use self::error::{ChangeError, Halted, OperationError, ReadError, StartError, WriteError};
pub use self::groups::group_host::GroupHost;
pub use self::groups::monitoring::{GroupCounts, GroupState};
pub use self::groups::operation::{Node, Operation};
pub use self::groups::replica::GroupBuilder;
pub use self::handle::events::EventsError;
pub use self::handle::raft::{Consistency, Raft};
pub use self::handle::session::Session;
pub use self::node::builder::{Builder, Host};
pub use self::node::open::{bootstrap, force_new_cluster};
pub use self::settings::Settings;
#[cfg(feature = "serde")]
pub use self::subjects::database;
pub use self::subjects::{
    application, backup, cluster, errors, monitoring, network, options, persistence, placement,
    topics,
};
pub use self::telemetry::event_log::Event;
#[cfg(feature = "serde")]
pub use self::typed::compatibility::check_types;
#[cfg(feature = "serde")]
pub use self::typed::context::{Context, Timestamp};
#[cfg(feature = "serde")]
pub use self::typed::encoding::Encoding;
#[cfg(feature = "serde")]
pub use self::typed::replicated::Replicated;
#[cfg(feature = "serde")]
pub use self::typed::state::{State, TypedStateMachine};

/// The examples in the READMEs are compiled and run with the tests.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
#[doc = include_str!("../../../README.md")]
struct Readme;

/// The examples of the guide that are not complete programs are tested, too. One page needs the
/// feature `tls`, which the tests of the workspace enable.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/library/errors.md")]
#[doc = include_str!("../../../docs/library/retries.md")]
#[doc = include_str!("../../../docs/library/databases.md")]
#[doc = include_str!("../../../docs/library/many-groups.md")]
#[doc = include_str!("../../../docs/library/many-groups-nodes.md")]
#[doc = include_str!("../../../docs/library/split.md")]
#[doc = include_str!("../../../docs/library/many-groups-backup.md")]
#[doc = include_str!("../../../docs/library/many-groups-recovery.md")]
#[doc = include_str!("../../../docs/library/large-states.md")]
#[doc = include_str!("../../../docs/library/state-machines.md")]
#[doc = include_str!("../../../docs/library/time.md")]
#[doc = include_str!("../../../docs/library/leader-jobs.md")]
#[doc = include_str!("../../../docs/library/change-feed.md")]
#[cfg_attr(feature = "tls", doc = include_str!("../../../docs/library/clients.md"))]
struct Guide;
