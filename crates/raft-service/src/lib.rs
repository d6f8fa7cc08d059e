//! Runs a replicated state machine as a production service.
//!
//! `raft-runtime` replicates your state, but a process in production needs more: settings, TLS,
//! logs, metrics, health probes, a clean shutdown, and a way back from a lost majority. This crate
//! provides all of that as a `main` function:
//!
//! ```no_run
//! use std::process::ExitCode;
//!
//! use raft_service::Service;
//! # #[derive(Clone, Default, Hash, serde::Serialize, serde::Deserialize)]
//! # struct Stock(u64);
//! # impl raft_runtime::State for Stock {
//! #     type Command = u64;
//! #     type Answer = ();
//! #     fn apply(&mut self, more: u64) { self.0 += more }
//! # }
//!
//! fn main() -> ExitCode {
//!     Service::state("stock", Stock::default).with_version(env!("CARGO_PKG_VERSION")).main()
//! }
//! ```
//!
//! Run the program with `--help` to see its commands. The manual has a guide in
//! `docs/library/production.md`, and describes the settings in `docs/library/settings.md`.
//!
//! If your application has its own `main` function, use the parts instead. [`Service::config`]
//! validates the settings, [`Service::start`] starts the node, and [`Monitor`] has the responses of
//! `/metrics`, `/livez`, and `/readyz` for your HTTP server. The [administration port](admin), the
//! [`console`], and [`backups`] also work with a node that you build without [`Service`].
//!
//! [`Service::with_port`] adds your own server, and [`testing`] runs a whole cluster in a test.
//!
//! This crate works on Linux and other Unix systems.
//!
//! # Cargo features
//!
//! | Feature | Provides |
//! |---|---|
//! | `admin` (default) | The administration port for `raftctl`, and the console |
//! | `axum` | Lets you pass a [`Port`] to `axum::serve` |
//! | `s3` | Backups to a bucket |
//! | `age` | Encrypted backups |
//!
//! If you don't need the administration port, set `default-features = false`. Your build then
//! leaves out its gRPC stack. This crate always enables the `tls` and `compression` features of
//! `raft-runtime`, and the `axum` feature needs axum 0.8.

#[cfg(feature = "admin")]
pub mod admin;
pub mod backups;
mod commands;
mod config;
#[cfg(feature = "admin")]
pub mod console;
mod error;
#[cfg(feature = "admin")]
mod group;
pub mod logging;
pub mod metrics;
mod monitor;
mod port;
mod running;
mod service;
pub mod shutdown;
mod start;
pub mod testing;

pub use raft_process::data_dir::Fence;

pub use self::config::Config;
pub use self::config::setting::Setting;
pub use self::error::{BoxError, ServiceError};
pub use self::monitor::Monitor;
pub use self::port::{Connection, Port};
pub use self::running::{Node, Running};
pub use self::service::Service;

/// The examples in the manual are compiled with the tests.
#[cfg(all(doctest, feature = "admin", feature = "axum"))]
#[doc = include_str!("../../../docs/library/production.md")]
#[doc = include_str!("../../../docs/library/own-server.md")]
#[doc = include_str!("../../../docs/library/test-a-service.md")]
struct Guide;
