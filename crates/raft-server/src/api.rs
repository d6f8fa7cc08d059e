//! The services of etcd's API, one module each. They are thin layers over [`Member`].

mod auth;
pub mod backup;
pub(crate) mod call;
mod cluster;
mod election;
pub mod encoding;
pub mod health;
pub(crate) mod kv;
mod lease;
mod lock;
mod lock_queue;
mod maintenance;
mod membership;
pub mod memory_budget;
mod mirror;
pub(crate) mod stream_metrics;
mod usage;
pub(crate) mod watch;

use std::sync::Arc;

use crate::member::Member;

/// The implementation of every service: one value, shared by all connections.
#[derive(Clone, Debug)]
pub struct Api(pub(crate) Arc<Member>);
