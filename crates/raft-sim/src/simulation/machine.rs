//! A machine of the world: its disk, its clock, and the process that may run on it.
//!
//! Read next: `world/process.rs`, which starts and ends processes, and `world/lanes.rs`, which
//! pumps them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use bytes::Bytes;
use raft_core::{
    Apply, Capture, Captured, Chunk, Entry, Fetch, Fetched, Incarnation, Index, Load, NodeId,
    Persist, RaftNode, Restore, Restored, RoleName, SnapshotError, SnapshotSource, Term, Ticket,
    Time,
};
use raft_storage::{Applier, FileStorage, Receiver, SnapshotManager, StorageError, Written};

use super::clock::NodeClock;
use super::event::{ChunkRequest, Event};
use super::habits::DiskCopy;
use crate::disk::{Crash, SimDisk};
use crate::oracle::WriteSummary;

/// A machine.
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent")]
pub(crate) struct Machine {
    pub(crate) id: NodeId,
    pub(crate) disk: SimDisk,
    pub(crate) clock: NodeClock,
    /// Events of earlier lives are void.
    pub(crate) life: u64,
    pub(crate) stage: Stage,
    /// What happened while the machine did nothing, by group; `None` unless it is paused.
    pub(crate) backlog: Option<Vec<(usize, Event)>>,
    /// Effects until it crashes, if that is planned, and how.
    pub(crate) effects_left: Option<(u64, Crash)>,
    /// Numbers the starts of the operating system.
    pub(crate) boot: u64,
    /// Whether its disk got an identity.
    pub(crate) is_initialized: bool,
    /// Why its last process ended without a request.
    pub(crate) halted: Option<String>,
    /// Calls that were made to fail, and writes refused for want of room, before this process.
    pub(crate) excused: u64,
    /// It takes no part any more.
    pub(crate) is_out: bool,
    /// Another disk once had its id.
    pub(crate) was_replaced: bool,
    /// Which disk it has, once that was read.
    pub(crate) incarnation: Option<Incarnation>,
    /// It has another machine's disk.
    pub(crate) is_swapped: bool,
    /// Whether it has left version 0.1 behind, in a world that upgrades.
    pub(crate) is_upgraded: bool,
    /// Whether it is cut off and restarted while it catches up.
    pub(crate) is_hindered: bool,
    /// The newest copy of its disk.
    pub(crate) copy: Option<DiskCopy>,
    /// Its part of each group.
    pub(crate) replicas: Vec<Replica>,
    /// The group in focus, whose replica the seat dereferences to.
    pub(crate) focus: usize,
}

/// The part of a machine that belongs to one group.
pub(crate) struct Replica {
    pub(crate) process: Option<Box<Process>>,
    /// Writes that were under way when a process ended, until the disk is read again.
    pub(crate) under_way: Vec<WriteSummary>,
    /// A blank disk of it waits to be added, instead of beginning with the first members.
    pub(crate) joins: bool,
    /// A leadership transfer was requested and has not happened yet.
    pub(crate) is_transferring: bool,
    /// The commit index as last reported.
    pub(crate) traced_commit: Index,
    /// When it last ceased to lead.
    pub(crate) led_until: Option<u64>,
    pub(crate) role: RoleName,
}

impl Deref for Machine {
    type Target = Replica;

    fn deref(&self) -> &Replica {
        &self.replicas[self.focus]
    }
}

impl DerefMut for Machine {
    fn deref_mut(&mut self) -> &mut Replica {
        &mut self.replicas[self.focus]
    }
}

/// What a machine does.
pub(crate) enum Stage {
    /// No process runs.
    Down,
    /// A process reads its disk.
    Recovering(Box<Recovering>),
    /// A process runs.
    Up(Box<Host>),
    /// A process is shutting down and closes its disk.
    Stopping,
}

/// What a process has read before it takes part.
pub(crate) struct Recovering {
    pub(crate) host: Host,
    /// What it has read of each group.
    pub(crate) groups: Vec<(Restored, Applier)>,
}

/// What the groups of a running process share.
pub(crate) struct Host {
    pub(crate) storage: FileStorage,
    pub(crate) snapshots: Arc<SnapshotManager>,
    /// What the disk does, and the group that it began with.
    pub(crate) disk_work: Option<(usize, DiskWork)>,
    /// The groups whose replicas have stopped and wait to be deleted.
    pub(crate) deletions: VecDeque<usize>,
    /// The group that the disk served last.
    pub(crate) turn: usize,
}

/// A node with what pumps it: the host's part of production, without its threads.
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent")]
pub(crate) struct Process {
    pub(crate) raft: RaftNode,
    /// Its term and vote when the oracle last looked.
    pub(crate) ballot: (Term, Option<NodeId>),
    /// Whether it has led a log from the first entry on.
    pub(crate) has_founded: bool,
    pub(crate) applier: Applier,
    pub(crate) snapshots: Arc<SnapshotManager>,
    pub(crate) fetch: Option<Fetching>,
    pub(crate) is_capturing: bool,
    pub(crate) disk_queue: VecDeque<DiskJob>,
    /// Writes taken from the node and not durable yet.
    pub(crate) writes: usize,
    /// The time of the last event before each of them was taken, and the time of taking it.
    pub(crate) written_since: VecDeque<(Time, Time)>,
    pub(crate) application_queue: VecDeque<ApplicationJob>,
    pub(crate) is_applying: bool,
    /// When the timer event that counts will come.
    pub(crate) timer: Option<u64>,
    pub(crate) is_drive_due: bool,
    pub(crate) leading: Leading,
    /// When the first thing happened to it that its lanes do not show yet.
    pub(crate) touched_at: Time,
    /// Callers that wait.
    pub(crate) open: BTreeSet<Ticket>,
    /// Of these, the ones that gave up: they may be answered, or never.
    pub(crate) forgotten: BTreeSet<Ticket>,
    pub(crate) queries: BTreeMap<Ticket, Bytes>,
    /// Of these, the ones that may be answered from an older state.
    pub(crate) bounded: BTreeSet<Ticket>,
}

/// Whether the host of a node lets it lead.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Leading {
    Allowed,
    /// The node may still lead or campaign from before, or because an operator asked it to.
    Avoided,
    /// The node has followed since this time, and has to leave elections to the others at first.
    Left(Time),
}

/// What waits for the disk.
pub(crate) enum DiskJob {
    Write(Persist),
    Load(Load),
    Snapshot(SnapshotJob),
}

/// What is to be done about a snapshot.
pub(crate) enum SnapshotJob {
    Build(Capture, Box<dyn SnapshotSource>),
    Receive(Fetch),
    Accept(Chunk),
    Finish,
    Serve(ChunkRequest),
}

/// What was done about a snapshot.
pub(crate) enum SnapshotWork {
    Captured(Box<Captured>),
    Opened(Box<Result<Receiver, SnapshotError>>, Fetch),
    Accepted(bool),
    Fetched(Option<Box<Fetched>>),
    Served(Result<Chunk, SnapshotError>, ChunkRequest),
}

/// A snapshot on its way to a machine.
pub(crate) struct Fetching {
    pub(crate) number: u64,
    /// Number of chunks requested so far.
    pub(crate) asked: u64,
    pub(crate) fetch: Fetch,
    pub(crate) receiver: Receiver,
}

/// What the disk is doing; its result is known and its time has not come.
pub(crate) enum DiskWork {
    Wrote {
        result: Result<Vec<Written>, StorageError>,
        writes: Vec<(usize, WriteSummary)>,
        begins: bool,
    },
    /// A replica was deleted.
    Deleted {
        result: Result<(), String>,
        summary: WriteSummary,
    },
    Loaded {
        load: Load,
        result: Result<Vec<Entry>, StorageError>,
    },
    Snapshot(SnapshotWork),
}

/// What waits for the state machine.
pub(crate) enum ApplicationJob {
    Apply(Apply),
    Capture(Capture),
    Restore(Restore, Result<Box<dyn SnapshotSource>, SnapshotError>),
    Read { index: Index, ticket: Ticket, query: Bytes },
}

impl Machine {
    pub(crate) fn new(id: NodeId, disk: SimDisk, groups: usize, joins: bool) -> Self {
        let replica = |_| Replica {
            process: None,
            under_way: Vec::new(),
            joins,
            is_transferring: false,
            traced_commit: Index::ZERO,
            led_until: None,
            role: RoleName::Follower,
        };
        Self {
            id,
            disk,
            clock: NodeClock::new(),
            life: 0,
            stage: Stage::Down,
            backlog: None,
            effects_left: None,
            boot: 1,
            is_initialized: false,
            halted: None,
            excused: 0,
            is_out: false,
            was_replaced: false,
            incarnation: None,
            is_swapped: false,
            is_upgraded: false,
            is_hindered: false,
            copy: None,
            replicas: (0..groups).map(replica).collect(),
            focus: 0,
        }
    }

    pub(crate) fn process(&self) -> Option<&Process> {
        self.process.as_deref()
    }

    pub(crate) fn process_mut(&mut self) -> Option<&mut Process> {
        self.process.as_deref_mut()
    }

    pub(crate) fn host(&self) -> Option<&Host> {
        match &self.stage {
            Stage::Up(host) => Some(host),
            Stage::Down | Stage::Recovering(_) | Stage::Stopping => None,
        }
    }

    pub(crate) fn host_mut(&mut self) -> Option<&mut Host> {
        match &mut self.stage {
            Stage::Up(host) => Some(host),
            Stage::Down | Stage::Recovering(_) | Stage::Stopping => None,
        }
    }

    /// The writes of the group in focus that the disk is busy with.
    pub(crate) fn being_written(&self) -> Vec<&WriteSummary> {
        match self.host().and_then(|host| host.disk_work.as_ref()) {
            Some((_, DiskWork::Wrote { writes, .. })) => {
                let own = writes.iter().filter(|(group, _)| *group == self.focus);
                own.map(|(_, summary)| summary).collect()
            }
            Some((group, DiskWork::Deleted { summary, .. })) if *group == self.focus => {
                vec![summary]
            }
            Some(_) | None => Vec::new(),
        }
    }

    pub(crate) fn is_down(&self) -> bool {
        matches!(self.stage, Stage::Down)
    }

    pub(crate) const fn is_paused(&self) -> bool {
        self.backlog.is_some()
    }
}
