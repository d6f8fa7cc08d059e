//! The key-value store of `raft-kv` as the services use it: proposals to the replicated log,
//! conversion from and to etcd's messages, the quota, automatic compaction, and the distribution of
//! events to watches.

pub(crate) mod auto_compaction;
pub(crate) mod handover;
pub(crate) mod overtaken;
pub mod proposer;
pub mod protobuf;
pub mod quota;
pub(crate) mod turns;
pub mod watchers;
