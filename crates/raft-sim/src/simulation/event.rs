//! What can happen in a world, as plain data: nothing here knows the world itself.
//!
//! Read next: `world.rs`, where it happens.

use raft_core::{Chunk, NodeId, SnapshotId, Ticket};

use super::network::{Packet, place};
use crate::disk::Crash;

/// What can happen next.
#[derive(Clone, Debug)]
pub(crate) enum Event {
    Arrive(Packet),
    Timer { seat: usize, life: u64, at: u64 },
    Pump { seat: usize, life: u64 },
    DiskDone { seat: usize, life: u64 },
    Applied { seat: usize, life: u64 },
    Ready { seat: usize, life: u64 },
    Stopped { seat: usize, life: u64 },
    Start { seat: usize, life: u64 },
    Resume { seat: usize },
    Unreachable { seat: usize, life: u64, peer: NodeId },
    Client { client: usize, at: u64 },
    Ask { client: usize, ticket: Ticket, seat: usize },
    GiveUp { client: usize, operation: usize },
    SendKept { to: Option<NodeId> },
    ChunkAsked(Ask),
    ChunkHere { ask: Ask, chunk: Option<Chunk> },
    ChunkLate { seat: usize, life: u64, fetch: u64, asked: u64 },
    Strike,
    Habit,
    Operate,
    Exchange(Exchange),
    Mend(Remedy),
    Checkup,
}

impl Event {
    /// The machine that has to run for it to happen.
    pub(super) fn seat(&self) -> Option<usize> {
        match self {
            Self::Arrive(packet) => Some(place(packet.to)),
            Self::ChunkAsked(ask) => Some(place(ask.at)),
            Self::ChunkHere { ask, .. } => Some(ask.by),
            Self::Timer { seat, .. }
            | Self::ChunkLate { seat, .. }
            | Self::Pump { seat, .. }
            | Self::DiskDone { seat, .. }
            | Self::Applied { seat, .. }
            | Self::Ready { seat, .. }
            | Self::Stopped { seat, .. }
            | Self::Unreachable { seat, .. }
            | Self::Ask { seat, .. } => Some(*seat),
            Self::Start { .. }
            | Self::Resume { .. }
            | Self::Client { .. }
            | Self::GiveUp { .. }
            | Self::SendKept { .. }
            | Self::Strike
            | Self::Habit
            | Self::Operate
            | Self::Exchange(_)
            | Self::Mend(_)
            | Self::Checkup => None,
        }
    }
}

/// A question for a chunk, or its answer.
#[derive(Clone, Debug)]
pub(crate) struct Ask {
    /// The seat that fetches, in which life, and the number of the fetch there.
    pub(crate) by: usize,
    pub(crate) life: u64,
    pub(crate) fetch: u64,
    /// The receiver of the request.
    pub(crate) at: NodeId,
    pub(crate) id: SnapshotId,
    pub(crate) chunk: u32,
}

/// A member that a script replaces as quickly as it can: it is removed, gets a blank disk, and is
/// added again under its old id.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Exchange {
    pub(super) seat: usize,
    pub(super) step: Step,
    /// Whether the member deletes only its replica, and comes back with the same disk.
    pub(super) keeps_disk: bool,
    /// How often the script tries on.
    pub(super) tries: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Wipe,
    Add,
}

/// What ends a fault.
#[derive(Clone, Debug)]
pub(crate) enum Remedy {
    Links(Vec<(NodeId, NodeId)>),
    Clock(usize),
    Disk(usize),
    /// The host of this node lets it lead again.
    Leading(usize),
    Swap,
    /// Not the end of a fault, but its second half: a process is killed while its disk is opened or
    /// closed.
    Power {
        seat: usize,
        life: u64,
        crash: Crash,
    },
}
