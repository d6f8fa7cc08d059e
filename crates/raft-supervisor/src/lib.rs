//! Members of a cluster as child processes of this one: starts, probes, signals and stops them.
//!
//! `raftd dev` and `raftd demo`, the tests with real processes and the benches all run their
//! servers with it. It knows the flags that `raftd` and etcd share, and nothing else of either.
//! Tests and benches also talk to members with [`exchange`] and the frames of [`http2`].
//!
//! * Members end when their [`Cluster`] or [`Process`] is dropped. Should this process be killed,
//!   those that look at [`SUPERVISED`] stop when their stdin closes.
//! * Each wait for a member also ends when the member exits.

mod cluster;
mod http;
pub mod http2;
mod ports;
mod process;

pub use cluster::{Cluster, Member, NotReady, agreed_leader};
pub use http::{HttpAnswer, exchange};
pub use ports::{PEER_PORT_OFFSET, Ports, is_port_free};
pub use process::{Process, SUPERVISED};
