//! What a script controls instead of random choices: automatic steps wait for a command.
//!
//! Messages stay on the wire, writes and fetches stay in the queue of their disk, and no node wakes
//! at its deadline. Everything else happens at once. Read next: `stage.rs`, the commands.

use std::collections::{BTreeMap, BTreeSet};

use raft_core::{Epoch, Incarnation, Message, Persist};

use super::command::{Lane, Link};
use crate::simulation::World;
use crate::simulation::event::Event;
use crate::simulation::machine::{DiskJob, SnapshotJob};
use crate::simulation::network::Packet;

/// What a script holds back, and what happened since its last command.
#[derive(Debug, Default)]
pub(crate) struct Control {
    /// Messages under way, the oldest first.
    pub(super) wire: Vec<Packet>,
    /// Links that `settle` passes over.
    pub(super) links: BTreeSet<Link>,
    /// Lanes that are held, by seat.
    pub(super) lanes: BTreeSet<(usize, Lane)>,
    /// The epoch of the last request, by link and name.
    pub(super) conversations: BTreeMap<(Link, &'static str), Epoch>,
    /// The incarnation of each disk, by seat.
    pub(crate) disks: Vec<Incarnation>,
    /// Node, term and role as last reported, by seat.
    pub(super) names: Vec<String>,
    pub(crate) records_disks: bool,
    pub(super) tickets: u64,
    pub(super) story: Vec<String>,
}

impl Control {
    /// Remembers the epoch of a request, for messages made by hand.
    pub(super) fn sends(&mut self, message: &Message) {
        let name = message.body.name();
        if !name.ends_with("Response") {
            let link = (message.from.node, message.to);
            self.conversations.insert((link, conversation(name)), message.epoch);
        }
    }

    /// The epoch for a message of this name.
    pub(super) fn epoch(&self, (from, to): Link, name: &'static str) -> Epoch {
        let link = if name.ends_with("Response") { (to, from) } else { (from, to) };
        let known = self.conversations.get(&(link, conversation(name)));
        known.copied().unwrap_or(Epoch::new(1))
    }
}

/// What a message belongs to: entries and offers of snapshots are one session of replication.
fn conversation(name: &'static str) -> &'static str {
    let name = name.strip_suffix("Response").unwrap_or(name);
    if name == "InstallSnapshot" { "AppendEntries" } else { name }
}

/// The lane by which a script holds a job back.
fn lane(job: &DiskJob) -> Option<Lane> {
    let DiskJob::Snapshot(job) = job else {
        return matches!(job, DiskJob::Write(_)).then_some(Lane::Disk);
    };
    match job {
        SnapshotJob::Build(..) => Some(Lane::Capture),
        SnapshotJob::Receive(_) => Some(Lane::Fetch),
        SnapshotJob::Accept(_) | SnapshotJob::Finish | SnapshotJob::Serve(_) => None,
    }
}

impl World {
    /// Takes an event that a script decides about; gives back what just happens.
    pub(crate) fn hold_back(&mut self, event: Event) -> Option<Event> {
        let Some(script) = &mut self.script else { return Some(event) };
        match event {
            Event::Arrive(packet) => {
                script.wire.push(packet);
                None
            }
            Event::DiskDone { .. }
            | Event::Ready { .. }
            | Event::ChunkAsked(_)
            | Event::ChunkHere { .. } => Some(event),
            // Commands let time pass, the state machine work, and processes start.
            Event::Timer { .. }
            | Event::Pump { .. }
            | Event::Applied { .. }
            | Event::Stopped { .. }
            | Event::Start { .. }
            | Event::Resume { .. }
            | Event::Unreachable { .. }
            | Event::Client { .. }
            | Event::Ask { .. }
            | Event::GiveUp { .. }
            | Event::SendKept { .. }
            | Event::ChunkLate { .. }
            | Event::Strike
            | Event::Habit
            | Event::Operate
            | Event::Exchange(_)
            | Event::Mend(_)
            | Event::Checkup => None,
        }
    }

    /// Whether a script holds back what this node does there.
    pub(crate) fn is_held(&self, seat: usize, lane: Lane) -> bool {
        self.script.as_ref().is_some_and(|script| script.lanes.contains(&(seat, lane)))
    }

    /// The next job of a disk: the oldest, or the oldest for which a script needs no command.
    pub(crate) fn next_disk_job(&mut self, seat: usize) -> Option<DiskJob> {
        let waits = |job: &DiskJob| match lane(job) {
            Some(Lane::Disk | Lane::Fetch) => self.script.is_some(),
            Some(lane) => self.is_held(seat, lane),
            None => false,
        };
        let queue = &self.seats[seat].process()?.disk_queue;
        let at = queue.iter().position(|job| !waits(job))?;
        self.seats[seat].process_mut()?.disk_queue.remove(at)
    }

    /// The oldest job of a disk that waits in this lane.
    pub(super) fn take_job(&mut self, seat: usize, wanted: Lane) -> Option<DiskJob> {
        let queue = &mut self.seats[seat].process_mut()?.disk_queue;
        let at = queue.iter().position(|job| lane(job) == Some(wanted))?;
        queue.remove(at)
    }

    /// Whether a job waits in this lane.
    pub(super) fn has_job(&self, seat: usize, wanted: Lane) -> bool {
        let process = self.seats[seat].process();
        process.is_some_and(|p| p.disk_queue.iter().any(|job| lane(job) == Some(wanted)))
    }

    /// The writes of a node that are not finished.
    pub(super) fn writes(&self, seat: usize) -> impl DoubleEndedIterator<Item = &Persist> {
        let jobs = self.seats[seat].process().into_iter().flat_map(|p| &p.disk_queue);
        jobs.filter_map(|job| match job {
            DiskJob::Write(persist) => Some(persist),
            DiskJob::Load(_) | DiskJob::Snapshot(_) => None,
        })
    }
}
