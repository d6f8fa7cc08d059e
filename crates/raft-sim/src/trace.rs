//! The events of a simulation, from which reports and pictures are made.
//!
//! A trace is only kept if it will be shown; the hash of a run does not need it.

use raft_core::{EntryId, Index, NodeId, RoleName, Term};

/// Everything that happened, in order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Trace {
    /// The nodes, ascending.
    pub nodes: Vec<NodeId>,
    /// The events, in order.
    pub events: Vec<TraceEvent>,
}

/// One thing that happened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TraceEvent {
    /// The number of the event of the simulation that made it happen; several may share one.
    pub step: u64,
    /// Virtual time, in nanoseconds since the simulation began.
    pub at: u64,
    /// The event.
    pub what: What,
}

/// What happened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum What {
    /// A message left.
    Sent {
        /// Identifies the message until it arrives; a duplicate has a number of its own.
        packet: u64,
        /// The sender.
        from: NodeId,
        /// The receiver.
        to: NodeId,
        /// The message in the notation of scripts: `n1@4 → n2 AppendEntries prev=9@4 [10@4]`.
        text: String,
        /// A heartbeat or its answer: of little interest in a picture.
        is_heartbeat: bool,
    },
    /// A message arrived and was handled.
    Arrived {
        /// Number of the message.
        packet: u64,
        /// The receiver.
        to: NodeId,
    },
    /// A message never arrives.
    Vanished {
        /// Number of the message.
        packet: u64,
        /// The reason: `lost`, `cut`, `corrupted`, `no process`.
        why: &'static str,
    },
    /// Term, role or leader of a node changed.
    Role {
        /// The node that changed.
        node: NodeId,
        /// The current term.
        term: Term,
        /// The new role.
        role: RoleName,
        /// The leader of the term, if known.
        leader: Option<NodeId>,
    },
    /// A node knows that everything up to this entry is committed.
    Committed {
        /// The node that knows it.
        node: NodeId,
        /// The last committed entry.
        upto: EntryId,
    },
    /// A node applied everything up to here.
    Applied {
        /// The node that applied it.
        node: NodeId,
        /// The last applied index.
        upto: Index,
    },
    /// A write of a node is durable: `term=4 vote=n2 10@4 11@4`.
    Wrote {
        /// The node whose disk it is.
        node: NodeId,
        /// The write, in the notation of scripts.
        text: String,
    },
    /// A process began, ended, paused or resumed.
    Process {
        /// The node of the process.
        node: NodeId,
        /// The new state of the process.
        state: ProcessState,
        /// The reason, as text.
        text: String,
    },
    /// A fault began or ended.
    Fault {
        /// The affected nodes; empty if all.
        nodes: Vec<NodeId>,
        /// Description of the fault.
        text: String,
    },
    /// A client sent a request or received an answer.
    Client {
        /// Which node it spoke with.
        node: NodeId,
        /// The operation or its answer.
        text: String,
    },
    /// The run enters another part: storm, liveness.
    Part {
        /// Name of the part.
        text: String,
    },
    /// A check failed: the last event of a failing run.
    Failure {
        /// The node that did it, if there is one.
        node: Option<NodeId>,
        /// The oracle and its message.
        text: String,
    },
}

/// What a process is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProcessState {
    /// The process reads its disk.
    Recovering,
    /// The process runs.
    Up,
    /// The machine is suspended.
    Paused,
    /// No process runs.
    Down,
}
