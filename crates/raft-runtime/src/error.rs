//! One error type per operation. `outcome()` tells whether the operation took effect.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use raft_core::{ConfigError, FatalError, GroupId, Identity, NodeId, Outcome, SessionError};
use raft_net::NetError;
use raft_storage::{IdentifyError, RefoundError, StorageError};

/// The error of a proposal. [`outcome`](Self::outcome) tells whether the command was applied.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum WriteError {
    /// No leader was known within the time limit. Not applied.
    NoLeader,
    /// This node is not the leader, and forwarding is disabled. Not applied.
    NotLeader {
        /// The leader, if one is known.
        leader: Option<NodeId>,
    },
    /// The command exceeds `command_bytes_max`. Not applied.
    TooLarge {
        /// Its size in bytes.
        bytes: u64,
        /// The limit of this node in bytes; `None` if the leader has a lower limit.
        max: Option<u64>,
    },
    /// A transfer of leadership lasted until the time limit. Not applied.
    Transferring,
    /// A queue is full: too many proposals are pending. Not applied.
    Overloaded,
    /// The disk of the leader is nearly full. Not applied. The remaining space is reserved for
    /// elections, replication and snapshots.
    StorageFull,
    /// The leader changed before the proposal was committed. The outcome is unknown.
    Dropped,
    /// No answer arrived within the time limit. The outcome is unknown: the command may still be
    /// applied.
    TimedOut {
        /// The time limit.
        after: Duration,
    },
    /// The other members refuse this node, because its disk is not the one that they know:
    /// [`Raft::readmit_member`](crate::Raft::readmit_member) at another node admits it. The outcome
    /// is unknown.
    NotAdmitted {
        /// The message of the member that refused last.
        reason: String,
    },
    /// The node stopped. On a host, only this group may have: for example, its replica has moved.
    Stopped {
        /// Whether the proposal was accepted before; then its outcome is unknown.
        accepted: bool,
    },
    /// The session ended before the command was first sent. Not applied.
    NoSession,
    /// The session has no answer for the command. The reason tells whether it was applied.
    Session(SessionError),
    /// The command would not be read back from the log as it is. Not applied.
    UnreadableCommand {
        /// The cause and the remedy.
        reason: String,
    },
    /// The command was applied, but its answer cannot be encoded or decoded.
    UnreadableAnswer {
        /// The cause and the remedy.
        reason: String,
    },
    /// A remote client has found no node that serves the group within the time limit. Not applied.
    Unreachable {
        /// The reason at each address.
        reason: String,
    },
    /// A node refuses a remote client, for its permissions or its types. Not applied.
    Refused {
        /// The cause.
        reason: String,
    },
}

impl WriteError {
    /// Whether the command was applied.
    pub const fn outcome(&self) -> Outcome {
        match self {
            Self::NoLeader
            | Self::NotLeader { .. }
            | Self::TooLarge { .. }
            | Self::Transferring
            | Self::Overloaded
            | Self::StorageFull
            | Self::NoSession
            | Self::UnreadableCommand { .. }
            | Self::Unreachable { .. }
            | Self::Refused { .. }
            | Self::Stopped { accepted: false } => Outcome::NotApplied,
            Self::Dropped
            | Self::TimedOut { .. }
            | Self::NotAdmitted { .. }
            | Self::Stopped { accepted: true } => Outcome::Unknown,
            Self::Session(reason) => reason.outcome(),
            Self::UnreadableAnswer { .. } => Outcome::Applied,
        }
    }
}

impl fmt::Display for WriteError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoLeader => f.write_str("not applied: no leader is known"),
            Self::NotLeader { leader: Some(leader) } => {
                write!(f, "not applied: this node is not the leader, {leader} is")
            }
            Self::NotLeader { leader: None } => {
                f.write_str("not applied: this node is not the leader and knows none")
            }
            Self::TooLarge { bytes, max: None } => {
                write!(
                    f,
                    "not applied: the command of {bytes} bytes exceeds the limit of the leader"
                )
            }
            Self::TooLarge { bytes, max: Some(max) } => {
                write!(f, "not applied: the command has {bytes} bytes, the limit is {max}")
            }
            Self::Transferring => f.write_str("not applied: a leadership transfer is in progress"),
            Self::Overloaded => f.write_str("not applied: too many proposals are pending"),
            Self::StorageFull => f.write_str("not applied: the disk of the leader is nearly full"),
            Self::Dropped => f.write_str("outcome unknown: the leader changed"),
            Self::TimedOut { after } => write!(f, "outcome unknown: no answer within {after:?}"),
            Self::NotAdmitted { reason } => write!(f, "outcome unknown: {reason}"),
            Self::Stopped { accepted: false } => {
                f.write_str("not applied: the node stopped or left the group")
            }
            Self::Stopped { accepted: true } => f.write_str(
                "outcome unknown: the node stopped or left the group before the answer was known",
            ),
            Self::NoSession => f.write_str("not applied: the session ended"),
            Self::Session(reason) => reason.fmt(f),
            Self::UnreadableCommand { reason } => {
                write!(f, "not applied: the command could not be read again: {reason}")
            }
            Self::UnreadableAnswer { reason } => {
                write!(f, "applied, but the answer cannot be read: {reason}")
            }
            Self::Unreachable { reason } => {
                write!(f, "not applied: no node serves the group: {reason}")
            }
            Self::Refused { reason } => write!(f, "not applied: {reason}"),
        }
    }
}

impl std::error::Error for WriteError {}

/// The error of a read. Reads change nothing and can always be retried.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ReadError {
    /// No leader was known within the time limit.
    #[error("no leader is known")]
    NoLeader,
    /// The read was not confirmed by a quorum, or the state machine did not catch up, within the
    /// time limit.
    #[error("no quorum confirmed the read within {after:?}")]
    TimedOut {
        /// The time limit.
        after: Duration,
    },
    /// Too many reads are pending (`waiting_reads_max`).
    #[error("too many reads are pending")]
    Overloaded,
    /// Lease reads are disabled; see
    /// [`RaftConfig::with_lease_reads`](crate::RaftConfig::with_lease_reads).
    #[error("lease reads are disabled: configure them with with_lease_reads")]
    LeaseDisabled,
    /// The node stopped. On a host, only this group may have: for example, its replica has moved.
    #[error("the node stopped or left the group")]
    Stopped,
    /// The other members refuse this node, because its disk is not the one that they know:
    /// [`Raft::readmit_member`](crate::Raft::readmit_member) at another node admits it. Or one of
    /// its [troubles](crate::Raft::troubles) keeps it out of the group.
    #[error("{reason}")]
    NotAdmitted {
        /// The cause and the remedy.
        reason: String,
    },
    /// The [database](crate::database::Database) gave no view of its state.
    #[error("the database cannot be read: {reason}")]
    Database {
        /// Its error.
        reason: String,
    },
    /// A remote client has found no node that serves the group within the time limit.
    #[error("no node serves the group: {reason}")]
    Unreachable {
        /// The reason at each address.
        reason: String,
    },
    /// A node refuses a remote client or its query. Repeating the read does not help.
    #[error("{reason}")]
    Refused {
        /// The cause.
        reason: String,
    },
}

impl ReadError {
    /// Always [`Outcome::NotApplied`]: a read changes nothing.
    pub const fn outcome(&self) -> Outcome {
        Outcome::NotApplied
    }
}

/// The error of a membership change. [`outcome`](Self::outcome) tells whether it took effect.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ChangeError {
    /// The leader refused the change. Not applied.
    Refused(raft_core::ChangeError),
    /// This node lost leadership during the change. The outcome is unknown: check the membership.
    Dropped,
    /// The change was not committed within the time limit. The outcome is unknown: check the
    /// membership.
    TimedOut {
        /// The time limit.
        after: Duration,
    },
    /// The node stopped. On a host, only this group may have: for example, its replica has moved.
    Stopped {
        /// Whether the change was accepted before; then its outcome is unknown.
        accepted: bool,
    },
}

impl ChangeError {
    /// Whether the change took effect.
    pub const fn outcome(&self) -> Outcome {
        match self {
            Self::Refused(_) | Self::Stopped { accepted: false } => Outcome::NotApplied,
            Self::Dropped | Self::TimedOut { .. } | Self::Stopped { accepted: true } => {
                Outcome::Unknown
            }
        }
    }
}

impl fmt::Display for ChangeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Refused(reason) => write!(f, "not applied: {reason}"),
            Self::Dropped => f.write_str("outcome unknown: the leader changed"),
            Self::TimedOut { after } => {
                write!(f, "outcome unknown: not committed within {after:?}")
            }
            Self::Stopped { accepted: false } => f.write_str("not applied: the node stopped"),
            Self::Stopped { accepted: true } => {
                f.write_str("outcome unknown: the node stopped before the change was committed")
            }
        }
    }
}

impl std::error::Error for ChangeError {}

/// The error of a leadership transfer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TransferError {
    /// The transfer was refused.
    #[error("{0}")]
    Refused(raft_core::TransferError),
    /// The target did not take over in time. This node remains leader.
    #[error("{to} did not become leader in time")]
    NotTaken {
        /// The target of the transfer.
        to: NodeId,
    },
    /// Another node became leader.
    #[error("{leader} became leader instead")]
    OtherLeader {
        /// The new leader.
        leader: NodeId,
    },
    /// No new leader was known within the time limit.
    #[error("no new leader within {after:?}")]
    TimedOut {
        /// The time limit.
        after: Duration,
    },
    /// The node stopped. On a host, only this group may have: for example, its replica has moved.
    #[error("the node stopped")]
    Stopped,
}

/// The reason why a node could not start. The storage is unchanged, except that an empty one may
/// have an identity now. The text includes all causes.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// A required part was not passed to the builder.
    #[error("the builder needs a {0}")]
    Missing(&'static str),
    /// No transport was passed to the builder, and the configuration has no address for this node.
    #[error(
        "the configuration has no address for {node} (it has those of: {}); add it with \
         with_addresses or join_at, or pass a transport",
        listed(known)
    )]
    NoAddress {
        /// This node.
        node: NodeId,
        /// The nodes that have an address.
        known: Vec<NodeId>,
    },
    /// The configuration is invalid, or does not match the storage.
    #[error("configuration: {0}")]
    Config(#[source] ConfigError),
    /// The storage cannot be read or written.
    #[error("cannot open the log: {}", with_causes(.0))]
    Storage(#[source] StorageError),
    /// The storage belongs to another node or another cluster.
    #[error(
        "this disk belongs to {disk}, but the configuration says {node} of cluster {cluster}: use \
         the data directory of this node, or an empty one, which a bootstrap always needs"
    )]
    ForeignDisk {
        /// The identity in the storage.
        disk: Identity,
        /// The node id in the configuration.
        node: NodeId,
        /// The cluster id in the configuration.
        cluster: raft_core::ClusterId,
    },
    /// The snapshots cannot be read, or the state machine cannot be restored from the newest one.
    #[error("cannot restore the state machine: {0}")]
    Snapshot(String),
    /// The types of this program are incompatible with the stored commands or state.
    #[error(
        "{0}: this program cannot read the stored data. Add variants at the end of an enum, keep \
         the old name of a renamed part with #[serde(rename)], and put a changed type into a new \
         variant; another encoding needs a new group"
    )]
    Types(String),
    /// [`force_new_cluster`](crate::force_new_cluster) cannot use the source or the target.
    #[error("{0}")]
    Refound(Box<RefoundError>),
    /// The transport could not start.
    #[error("cannot start the transport: {}", with_causes(.0))]
    Transport(#[source] NetError),
    /// The operating system provided no random numbers or no thread.
    #[error("operating system: {0}")]
    System(String),
    /// The group runs on this node already.
    #[error("group {group} runs already")]
    AlreadyRunning {
        /// The group.
        group: GroupId,
    },
    /// The node has stopped, so it can start no group.
    #[error("the node has stopped")]
    Stopped,
    /// The group still counts on this node, which therefore keeps its data.
    #[error(
        "this node is a member of group {group}, which may need its data: {}",
        way_out(error.as_ref())
    )]
    StillMember {
        /// The group.
        group: GroupId,
        /// Why this node could not be removed from it; `None` if the group does not run here.
        #[source]
        error: Option<ChangeError>,
    },
    /// The group holds the part of a split whose new group has not begun.
    #[error(
        "group {group} holds the data of group {new}, which has not begun: start the members of \
         that, or call `recover`"
    )]
    Splits {
        /// The group.
        group: GroupId,
        /// The new group.
        new: GroupId,
    },
    /// A backup has the part of a group that was split off since.
    #[error(
        "the backup of group {group} has the part that group {new} serves: take that part out of \
         it, or first delete group {new} and those that were split from it"
    )]
    HasPart {
        /// The group.
        group: GroupId,
        /// The new group.
        new: GroupId,
    },
    /// The copy of a replica cannot be written, so it was not discarded.
    #[error(
        "cannot keep a copy of group {group}: {reason}; free some space, or use `without_copies` \
         or `force_remove`"
    )]
    NoCopy {
        /// The group.
        group: GroupId,
        /// The error of the disk.
        reason: String,
    },
    /// The database of a replica cannot be deleted, so its log was kept, too.
    #[error(
        "cannot delete the database of group {group}: {error}; delete its files, and call \
         `force_remove`"
    )]
    Database {
        /// The group.
        group: GroupId,
        /// The error of the database.
        error: FatalError,
    },
    /// This node has left the group, or waits to be added to it, and can only come back as a new
    /// member.
    #[error(
        "this node has voted in group {group} before and has no data of it, so it cannot create \
         it: if the group still runs, add this node as a member; if it has ended, call \
         restore_group or use another group id"
    )]
    HasLeft {
        /// The group.
        group: GroupId,
    },
    /// The port for clients cannot be opened, or would not be safe.
    #[error("cannot serve clients: {0}")]
    Clients(String),
}

/// Prints the text of [`Display`](fmt::Display), because a `main` that returns an error uses
/// `Debug`.
impl fmt::Debug for StartError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl From<IdentifyError> for StartError {
    fn from(error: IdentifyError) -> Self {
        match error {
            IdentifyError::Foreign { disk, node, cluster } => {
                Self::ForeignDisk { disk, node, cluster }
            }
            IdentifyError::Storage(error) => Self::Storage(error),
        }
    }
}

fn listed(nodes: &[NodeId]) -> String {
    let nodes: Vec<String> = nodes.iter().map(ToString::to_string).collect();
    if nodes.is_empty() { "none".to_owned() } else { nodes.join(", ") }
}

/// Why a member could not leave its group, or what the caller has to do first.
fn way_out(error: Option<&ChangeError>) -> String {
    let remedy = "start the group, so that the node can leave it; if it cannot run, remove this \
                  node on another member and call force_remove";
    error.map_or_else(|| remedy.to_owned(), |it| format!("it cannot leave: {}", with_causes(it)))
}

/// Formats an error with all its causes, except for those that its text already contains.
pub(crate) fn with_causes(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    for cause in std::iter::successors(error.source(), |error| error.source()) {
        let cause = cause.to_string();
        if !text.contains(&cause) {
            text = format!("{text}: {cause}");
        }
    }
    text
}

/// The error of an operation on the groups of a cluster. What it has done so far stays, and it can
/// be repeated.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum OperationError {
    /// The arguments are wrong; the text says why.
    #[error("{0}")]
    Invalid(String),
    /// Each of the given nodes has a replica of these groups already. All other groups are done.
    #[error(
        "{} groups, the first of them {}, have a replica on each of the given nodes already: give \
         another node",
        .0.len(),
        .0.first().copied().unwrap_or_default()
    )]
    NoPlace(Vec<GroupId>),
    /// The nodes have several histories of these groups, or have given their ids to other members.
    /// They were left alone, and all other groups are done.
    #[error(
        "{} groups, the first of them {}, have several histories, or were created with other \
         members: compare `list` on each node, `discard` the replicas that do not count, and \
         repeat the call",
        .0.len(),
        .0.first().copied().unwrap_or_default()
    )]
    Conflict(Vec<GroupId>),
    /// A node cannot do its part.
    #[error("{node}: {reason}")]
    Failed {
        /// The node.
        node: NodeId,
        /// The reason, with all causes.
        reason: String,
    },
    /// This node has stopped.
    #[error("this node has stopped: repeat the call on another one")]
    Stopped,
}

/// How a node stopped.
#[derive(Clone, Debug)]
pub(crate) struct End {
    /// The result of [`Host::run`](crate::Host::run).
    pub(crate) outcome: Result<(), Halted>,
    /// The reason with all causes.
    pub(crate) reason: String,
}

impl End {
    /// Builds the reason from the outcome and the message of the panic that stopped the node, if
    /// any.
    pub(crate) fn new(outcome: Result<(), Halted>, panic: Option<&str>) -> Self {
        let reason = match &outcome {
            Ok(()) => "it was asked to stop".to_owned(),
            Err(halted) => {
                let causes = with_causes(halted);
                match panic {
                    Some(panic) => format!("{causes}: {panic}"),
                    None => causes,
                }
            }
        };
        Self { outcome, reason }
    }
}

/// The error that stopped a node. To continue, build the node again.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Halted {
    /// A write, a sync or a read of the disk failed.
    Storage(Arc<StorageError>),
    /// The state machine returned a fatal error.
    StateMachine(FatalError),
    /// The node was removed from its group.
    Removed,
    /// A thread of the node panicked. `apply` runs the state machine; a panic in another thread is
    /// a bug of this library. [`Raft::stop_reason`](crate::Raft::stop_reason) returns the message.
    Panicked(&'static str),
}

impl fmt::Display for Halted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Storage(_) => f.write_str("the node stopped because of a disk error"),
            Self::StateMachine(halt) => write!(f, "the node stopped: {halt}"),
            Self::Removed => f.write_str("this node was removed from its group"),
            Self::Panicked(thread) => write!(f, "the {thread} thread panicked"),
        }
    }
}

impl std::error::Error for Halted {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            Self::Storage(error) => Some(&**error),
            Self::StateMachine(_) | Self::Removed | Self::Panicked(_) => None,
        }
    }
}
