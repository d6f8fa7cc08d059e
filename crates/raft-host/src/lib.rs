//! What the runtime and the simulator share. This is an internal crate, and any release may change
//! it. Applications use `raft-runtime` instead.
//!
//! A *host* runs the protocol core and connects it to a disk, a network, a clock, and a state
//! machine. It makes decisions that aren't part of Raft, and a mistake in one of them can lose data
//! or apply a command twice. Those decisions live here, so that `raft-sim` tests the same code that
//! `raft-runtime` runs in production. This crate reads no clock, and it reaches a disk only through
//! `raft_storage`.
//!
//! | Part | The question that it answers |
//! |---|---|
//! | [`start`] | Does an empty or restored member bootstrap a cluster, join one, or wait? |
//! | [`gate`] | When is a node woken to handle its queued inputs? |
//! | [`throttle`] | Does a write start now, wait, or get refused because of an overload? |
//! | [`Applier`] | What do committed entries and snapshots do to a state machine? |
//! | [`comparison`] | At which entries do replicas compare their states, and what follows? |
//! | [`session`] | May a client retry a command? |
//! | [`bootstrap()`] | What does a disk hold when its cluster starts from a backup? |
//! | [`force_new_cluster()`] | What does a disk hold when its cluster starts from a survivor? |
//! | [`Discarded`] | What is kept of a replica that was discarded? |
//! | [`planner`] | What does an operation on many groups do next? |

mod applier;
mod bootstrap;
pub mod comparison;
mod discarded;
mod force_new_cluster;
pub mod gate;
pub mod planner;
pub mod session;
pub mod start;
pub mod throttle;

pub use self::applier::{
    Answer, Applier, Effect, Effects, LogMark, LogPosition, NewGroup, Observer, Placing, Pulse,
    Query, Split, SplitRefusal, SplitStep, newest_membership,
};
pub use self::bootstrap::{
    BootstrapError, FIRST, begin_history, bootstrap, bootstrap_group, bootstrap_with_lineage,
};
pub use self::discarded::{Copies, Discarded};
pub use self::force_new_cluster::{
    ForceNewClusterError, NewCluster, force_new_cluster, force_new_cluster_with,
};
