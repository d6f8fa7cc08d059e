//! Lets applications that aren't members of a group use it over the network.
//!
//! Each node opens a client port, which you configure with a [`Listener`]. A [`Client`] connects to
//! any of these ports, discovers the other nodes, and switches to another node when one fails.
//! Clients can propose commands, run the [`Queries`] that you define, wait for their results to
//! change, and follow the [change feed](crate::feed).
//!
//! # Examples
//!
//! ```
//! use raft_runtime::remote::{Client, Queries};
//! use raft_runtime::{Consistency, GroupId, Loopback, MemoryStorage, Raft, RaftConfig, State};
//!
//! #[derive(Clone, Default, Hash, serde::Serialize, serde::Deserialize)]
//! struct Counter(u64);
//!
//! impl State for Counter {
//!     type Command = u64;
//!     type Answer = ();
//!     fn apply(&mut self, number: u64) {
//!         self.0 += number;
//!     }
//! }
//!
//! impl Queries for Counter {
//!     type Query = ();
//!     type Found = u64;
//!     fn query(&self, (): ()) -> u64 {
//!         self.0
//!     }
//! }
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let node = Raft::builder(RaftConfig::new(1, vec![]))
//!     .storage(MemoryStorage::new())
//!     .transport(Loopback::network().join())
//!     .replicate(Counter::default())?;
//! let address = node.serve_clients("127.0.0.1:0", |_caller, _group, _action| true)?;
//!
//! let counter = Client::connect([address]).await?.group::<Counter>(GroupId::ZERO);
//! counter.propose(2).await?;
//! assert_eq!(counter.query(Consistency::Linearizable, ()).await?, 2);
//! # node.raft().shutdown().await;
//! # Ok(())
//! # }
//! ```
//!
//! For permissions and TLS, see `docs/library/clients.md`.
//!
//! # Upgrades
//!
//! Upgrade all servers before their clients. With `Encoding::Named`, an older client ignores new
//! fields in the results that it receives. A client doesn't use a node whose encoding or compact
//! types differ from its own, and a node refuses a command or query that it can't decode.
//!
//! # Limits
//!
//! * A command or query may have 8 MiB (`command_bytes_max`). A larger command fails with
//!   `TooLarge`, and a query with `Refused`.
//! * A command or query may have 128 levels of nesting, and 65,536 values plus 16 per encoded byte.
//!   Beyond that, a command fails with `UnreadableCommand`, and a query with `Refused`.
//! * A listener accepts 1,024 connections, unless you call [`Listener::with_connections_max`]. With
//!   the common limit of 1,024 open files, a process accepts
//!   [only 512 in total](connections_for_clients). To serve more, raise that limit with
//!   `ulimit -n`, or with `LimitNOFILE` in a systemd unit.
//! * Requests in flight may total 64 MiB per connection and 256 MiB per listener. There may be
//!   about 16,000 waits per connection and 64,000 per listener. At these limits, the client waits
//!   or retries, and fails with `Overloaded` if it times out.
//! * A node closes a connection if the client is silent or stops reading for 30 seconds. A client
//!   closes it if the node is silent for 2 seconds.
//!
//! If you open a port of your own, hold a [`ConnectionPermit`] for each connection, so that it
//! shares the limit of open files. A service's ports already do.
//!
//! At the following limits, a request waits, and then the client tries another node:
//!
//! * 64 concurrent queries and change feed batches per connection, and 8 of those per group
//! * 4 concurrent downloads of the whole state per listener
//! * 65,536 commands since a session's oldest unfinished command, which is a quarter of
//!   `SessionLimits::commands_max`

#[cfg_attr(
    not(feature = "internal"),
    expect(unreachable_pub, reason = "only `internal` exports its items")
)]
pub(crate) mod acceptor;
mod announce;
mod client;
mod connection;
#[cfg(feature = "fuzz")]
pub(crate) mod fuzz;
mod group;
mod identity;
mod listener;
mod open_files;
mod permission;
mod readers;
mod route;
mod serve;
mod service;
mod threads;
mod wire;

pub use self::client::{Client, ConnectError};
pub use self::group::{Remote, RemoteDatabase, RemoteState};
pub use self::listener::{Action, Caller, Listener};
pub use self::open_files::{ConnectionPermit, TooManyConnections, connections_for_clients};
pub use self::permission::Request;
pub use self::service::{DatabaseQueries, Queries, Served};
