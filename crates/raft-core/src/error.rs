//! One error per operation; each reports whether the operation took effect.

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use crate::{NodeId, RestoreError};

/// Whether an operation that ended in an error took effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// It did not take effect and can be repeated safely.
    NotApplied,
    /// It may have taken effect, or may still do so. Only a command of a session can be repeated
    /// safely.
    Unknown,
    /// The command took effect, but its answer is no longer stored.
    Applied,
}

/// A proposal was refused before it reached a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ProposeError {
    /// This node does not lead and cannot forward.
    NotLeader {
        /// The leader, if one is known.
        leader: Option<NodeId>,
    },
    /// The payload is not a command: memberships are changed by `change`, and no-ops are appended
    /// by elections.
    NotACommand,
    /// The command is larger than `command_bytes_max`.
    TooLarge {
        /// Size of the command, in bytes.
        bytes: u64,
        /// The limit, in bytes.
        max: u64,
    },
    /// Too many bytes of proposals are not committed yet.
    Overloaded {
        /// The limit, in bytes.
        max: u64,
    },
    /// The disk of this node is nearly full, as reported by
    /// [`RaftNode::handle_room`](crate::RaftNode::handle_room); the rest is reserved for elections,
    /// replication and snapshots.
    StorageFull,
    /// A leadership transfer is under way; retry when the new leader is known.
    Transferring {
        /// The node that takes over leadership.
        to: NodeId,
    },
}

impl ProposeError {
    /// Always [`Outcome::NotApplied`].
    pub const fn outcome(&self) -> Outcome {
        Outcome::NotApplied
    }
}

impl fmt::Display for ProposeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotLeader { leader: Some(leader) } => {
                write!(f, "this node is not the leader, {leader} is")
            }
            Self::NotLeader { leader: None } => f.write_str("no leader is known"),
            Self::Transferring { to } => {
                write!(f, "a leadership transfer to {to} is in progress")
            }
            Self::NotACommand => f.write_str("not a command: only commands can be proposed"),
            Self::TooLarge { bytes, max } => {
                write!(f, "command of {bytes} bytes: at most {max} (command_bytes_max)")
            }
            Self::StorageFull => f.write_str("the disk of the leader is nearly full"),
            Self::Overloaded { max } => {
                write!(f, "{max} bytes are uncommitted (uncommitted_bytes_max); try again later")
            }
        }
    }
}

impl core::error::Error for ProposeError {}

/// Why a read failed. Reads change nothing and can always be repeated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ReadError {
    /// No leader is known.
    NoLeader,
    /// Leadership changed before a quorum confirmed the read.
    LeaderChanged,
    /// Lease reads need `with_lease_reads` and its bound on clocks.
    LeaseDisabled,
    /// Too many reads wait.
    Overloaded {
        /// The maximum number of waiting reads.
        max: usize,
    },
}

impl ReadError {
    /// Always [`Outcome::NotApplied`]: a read changes nothing.
    pub const fn outcome(&self) -> Outcome {
        Outcome::NotApplied
    }
}

impl fmt::Display for ReadError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoLeader => f.write_str("no leader is known"),
            Self::LeaseDisabled => {
                f.write_str("lease reads are off: they need with_lease_reads and a bound on clocks")
            }
            Self::LeaderChanged => f.write_str("the leader changed before the read was confirmed"),
            Self::Overloaded { max } => write!(f, "{max} reads already wait (waiting_reads_max)"),
        }
    }
}

impl core::error::Error for ReadError {}

/// Why a node cannot be created from this configuration and this disk.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ConfigError {
    /// Invalid settings, each with its name, its value and what is allowed.
    Violations(Vec<String>),
    /// The data on the disk is inconsistent.
    Restored(RestoreError),
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Violations(violations) => {
                for (i, violation) in violations.iter().enumerate() {
                    write!(f, "{}{violation}", if i == 0 { "" } else { "; " })?;
                }
                Ok(())
            }
            Self::Restored(error) => write!(f, "{error}"),
        }
    }
}

impl core::error::Error for ConfigError {}

impl From<RestoreError> for ConfigError {
    fn from(error: RestoreError) -> Self {
        Self::Restored(error)
    }
}

/// Why leadership was not transferred.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum TransferError {
    /// This node does not lead.
    NotLeader {
        /// The leader, if one is known.
        leader: Option<NodeId>,
    },
    /// This node leads already.
    AlreadyLeader,
    /// The node has no vote: it cannot lead.
    NotAVoter {
        /// The node that is not a voter.
        node: NodeId,
    },
    /// A transfer is under way.
    InProgress {
        /// The target of the transfer under way.
        to: NodeId,
    },
    /// No other voter answers.
    NoSuccessor,
}

impl TransferError {
    /// Always [`Outcome::NotApplied`].
    pub const fn outcome(&self) -> Outcome {
        Outcome::NotApplied
    }
}

impl fmt::Display for TransferError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotLeader { leader: Some(leader) } => {
                write!(f, "this node is not the leader, {leader} is")
            }
            Self::NotLeader { leader: None } => f.write_str("no leader is known"),
            Self::AlreadyLeader => f.write_str("this node is the leader already"),
            Self::NotAVoter { node } => write!(f, "{node} is not a voter and cannot lead"),
            Self::InProgress { to } => write!(f, "a leadership transfer to {to} is in progress"),
            Self::NoSuccessor => f.write_str("no other voter answers"),
        }
    }
}

impl core::error::Error for TransferError {}
