//! The inputs of a group's main loop, from handles, the transport and the other threads.

use std::any::Any;
use std::sync::Arc;

use raft_core::{
    Applied, Captured, ChangeRequest, FatalError, Fetched, Loaded, NodeId, Payload, Persisted,
    ReadMode, SnapshotError, SnapshotMeta, Status, Term, Ticket, Time,
};
use raft_host::comparison::Finding;
use raft_host::{Applier, Query};
use raft_net::TransportEvent;
use raft_storage::StorageError;
use tokio::sync::oneshot;

use crate::error::TransferError;
use crate::telemetry::catch_up::FetchFailure;

/// An input of the main loop.
#[derive(Debug)]
pub(crate) enum Input {
    Arrived(Box<TransportEvent>),
    Read {
        ticket: Ticket,
        query: Query,
        consistency: ReadMode,
    },
    StaleRead {
        ticket: Ticket,
        query: Query,
    },
    Forget(Ticket),
    Change {
        request: ChangeRequest,
        ticket: Ticket,
    },
    Transfer(Transfer),
    /// The receipt of a write, with the time at which it was durable.
    Persisted(Persisted, Time),
    Loaded(Loaded),
    /// The receipt for applied entries, with the time at which they were applied.
    Applied(Applied, Time),
    Captured(Box<Captured>),
    /// The state machine has refused its own snapshot for this reason.
    Unreadable(String),
    /// What a newcomer has found out about a peer.
    Met(NodeId, Likeness),
    /// What a member has found out about a leader whose entries it takes in any case.
    MetLeader(NodeId, Likeness),
    /// Why the fetch has failed whose receipt follows.
    FetchFailed(FetchFailure),
    Compared(Finding),
    /// The operator accepts the data of this replica, although it's proven wrong.
    Resume(oneshot::Sender<()>),
    Fetched(Box<Fetched>),
    Snapshot(SnapshotAnswer),
    /// Asks the group to take a snapshot and to drop as much of its log as possible.
    Compact,
    /// Asks the group to erase the blobs that its newest snapshot does not name.
    Purge(oneshot::Sender<Result<(), SnapshotError>>),
    /// The group did not compact, so its entries were moved to the end of the shared log.
    Moved {
        is_large: bool,
    },
    Inspect(Inspect),
    /// Asks the node to campaign now, if the group has not had an election yet.
    ElectFirstLeader,
    Status(oneshot::Sender<Status>),
    /// Asks each of the other members whether it's upgraded. `None` stands for silence.
    AskIfUpgraded(oneshot::Sender<Vec<(NodeId, Option<bool>)>>),
    /// The disk got full (`false`), or has enough space again (`true`).
    DiskRoom(bool),
    /// The reserve of a full disk is used up (`false`), or there again (`true`).
    DiskReserve(bool),
    /// The application wants this node not to lead (`true`), or allows it again (`false`).
    AvoidLeading(bool),
    AllowFounding,
    /// The start procedure has changed its decision, or the obstacle that it names.
    StartDecided {
        may_bootstrap: bool,
        obstacle: Option<String>,
    },
    /// The transport has refused a caller that may be a later member. The text is for the operator.
    RefusedCall(String),
    /// A caller that the transport has refused, and its evidence that this disk is an old copy.
    Evidence(NodeId, Box<raft_core::GrowthEvidence>),
    /// Asks the replica to find out from this node, which isn't a peer, whether it was removed.
    AskIfRemoved(NodeId),
    /// A member of a cluster with another ID, its membership, and the ID that this node has there.
    OtherCluster(Box<(raft_core::Peer, raft_core::Membership, NodeId)>),
    DiskFailed(Arc<StorageError>),
    Halted(FatalError),
    /// The name of the thread and the message of its panic.
    Panicked(&'static str, String),
    Stop,
}

/// A request to transfer leadership.
#[derive(Debug)]
pub(crate) struct Transfer {
    pub(crate) to: Option<NodeId>,
    pub(crate) origin: TransferOrigin,
    pub(crate) answer: TransferAnswer,
}

/// Who asked for a transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TransferOrigin {
    /// The application chose a leader, so leader placement pauses.
    Application,
    /// The node is stopping, and any successor will do.
    Shutdown,
}

/// Whether a peer has the types and the backup of this node.
#[derive(Debug)]
pub(crate) enum Likeness {
    Same,
    Differs(String),
    Unknown,
}

/// A proposal on its way to the main loop.
#[derive(Debug)]
pub(crate) struct Proposal {
    pub(crate) payload: Payload,
    pub(crate) ticket: Ticket,
    /// When the caller made the request.
    pub(crate) requested_at: Time,
    /// If set, the proposal is refused unless this node is the leader in this term.
    pub(crate) leader_term: Option<Term>,
}

/// Receives the result of a leadership transfer.
pub(crate) type TransferAnswer = oneshot::Sender<Result<NodeId, TransferError>>;

/// Receives the result of a snapshot.
pub(crate) type SnapshotAnswer = oneshot::Sender<Result<SnapshotMeta, SnapshotError>>;

/// Runs on the apply thread, between two entries.
pub(crate) struct Inspect(pub(crate) Box<dyn FnOnce(&mut Applier) + Send>);

impl std::fmt::Debug for Inspect {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Inspect")
    }
}

/// The message of a panic.
pub(crate) fn panic_message(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
    text.unwrap_or("a panic without a message").to_owned()
}
