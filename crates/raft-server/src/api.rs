//! The services of etcd's API that this server has, each a thin layer over `Member`.

mod alarms;
mod auth;
mod cluster;
mod downgrade;
mod election;
mod health;
mod kv;
mod lease;
mod lock;
mod maintenance;
mod membership;
mod mirror;
mod waiter;
mod watch;

use std::sync::Arc;

use crate::member::Member;

/// The implementation of every service: one value, shared by all connections.
#[derive(Clone, Debug)]
pub struct Api(pub(crate) Arc<Member>);
