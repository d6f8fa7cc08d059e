//! raftd: a replicated key-value store that speaks the etcd v3 API.
//!
//! **Contract.** Clients, scripts and manifests for etcd work unchanged, or get an error that names
//! what is not supported.
//!
//! ```
//! use raft_server::config::Config;
//!
//! let arguments = ["--name=n1", "--initial-cluster=n1=http://localhost:2380"];
//! let arguments: Vec<String> = arguments.iter().map(ToString::to_string).collect();
//! let config = Config::parse(&arguments, &[]).expect("a right command line");
//! assert_eq!(config.data_dir.to_str(), Some("n1.etcd"), "defaults are etcd's");
//! ```
//!
//! **Map.** [`command`] reads the command line. Serving: [`config`], [`identity`], [`join`],
//! [`server`], [`client_port`], [`dial`], [`tls`], [`auth`], [`member`], [`trouble`], [`logging`],
//! [`http`], [`console`], [`metrics`], [`shutdown`]. [`grpc`] gives each call to its service in
//! [`api`], also those that came as JSON; [`log`] and [`quota`] are what services share; [`watch`]
//! sends events. What clients may take: [`connection_limiter`], [`memory_budget`], [`refusals`].
//! Backups: [`backup`] streams one, [`restore`] makes the data directory of a new cluster from it;
//! [`recover`] makes one from what a survivor has. Trying out: [`dev`] runs a cluster on this
//! machine, [`demo`] kills its leaders under load and judges what clients were promised; both stand
//! on [`cluster`].

#[cfg(raft_mutants)]
compile_error!("known bugs are compiled in: this is no build to run");

pub mod api;
pub mod auth;
pub mod backup;
mod client;
pub mod client_port;
mod clients;
pub mod clock;
pub mod cluster;
pub mod command;
mod compaction;
pub mod config;
pub mod connection_limiter;
pub mod console;
pub mod convert;
mod corruption;
mod data_dir;
pub mod demo;
pub mod dev;
pub mod dial;
pub mod flags;
mod freshness;
mod gateway;
pub mod grpc;
pub mod http;
mod http2;
pub mod identity;
pub mod join;
#[doc(hidden)]
pub mod judge;
mod leases;
mod listener;
#[doc(hidden)]
pub mod load;
pub mod log;
pub mod logging;
mod marker;
pub mod member;
pub mod memory_budget;
pub mod metered_io;
pub mod metrics;
mod mirror;
#[cfg(test)]
mod pages;
mod peers;
pub mod quota;
mod readiness;
pub mod recover;
pub mod refusals;
pub mod restore;
mod router;
pub mod server;
pub mod shutdown;
pub mod state_machine;
pub mod tls;
pub mod trouble;
pub mod watch;
pub mod worker_pool;

#[doc(hidden)]
pub use gateway::ROUTES;
