//! Tests with real processes, real files and real networks.
//!
//! The tests are in `tests/stories`; this library has their tools:
//!
//! * [`Cluster`]: members as child processes on free ports, killed and started at will, gone when
//!   the test is, however it ends;
//! * [`Client`] and [`Load`]: calls to one member; many writers through all members, and the
//!   verdict about what became of every write;
//! * [`Network`]: a proxy between the members, whose directed connections can be cut and healed;
//! * [`Switch`], on Linux: a network of its own for each member, and cables that can be pulled;
//! * `VolatileDisk`, on Linux: a disk for members that forgets what was not synced;
//! * [`Browser`]: one without a window, for what people see;
//! * [`Segment`]: the positions of the batches in a log, for tests that damage them;
//! * [`lost_disks`]: every way to lose some disks of a cluster and start its members again.
//!
//! Everything that is waited for is waited for with [`eventually`], and nothing for ever. Helpers
//! panic with a reason, which fails the test.
//!
//! Read next: `cluster.rs`, then `tests/e2e/main.rs`.

#![expect(clippy::missing_panics_doc, reason = "everything here panics: that is how a test fails")]

mod binary;
mod browser;
mod client;
mod cluster;
#[cfg(target_os = "linux")]
mod disk;
mod http;
pub mod http2;
mod load;
pub mod lost_disks;
mod process;
mod proxy;
mod switch;
mod wait;
mod wal;

pub use binary::{example, raftctl, raftd};
pub use browser::Browser;
pub use client::{Client, Watching};
pub use cluster::{Cluster, Settings};
#[cfg(target_os = "linux")]
pub use disk::{Loss, VolatileDisk};
pub use http::{http, http_with};
pub use load::{History, Load};
pub use process::{Log, ended, run, start};
pub use proxy::{Network, Route};
pub use switch::Switch;
pub use wait::{PATIENCE, eventually};
pub use wal::{Batch, Segment, newest_segment};

pub use raft_server::judge::Verdict;
pub use raft_server::load::{Failure, Outcome};
pub use raft_supervisor::{HttpAnswer, Ports, Process};
