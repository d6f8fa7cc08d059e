//! The disk lane: the writes and loads of all groups of a machine take turns on its one disk.
//!
//! Read next: `snapshots.rs`.

use std::collections::BTreeSet;

use raft_core::{EntryId, Persist};
use raft_storage::{Storage, Written, write};

use super::World;
use super::event::Event;
use super::group::group_id;
use super::machine::{DiskJob, DiskWork, Seat};
use crate::coverage::{Phase, Phases};
use crate::oracle::{Check, Failure, WriteFacts};
use crate::trace::What;

impl World {
    pub(super) fn pull_disk(&mut self, seat: usize) -> Result<bool, Failure> {
        let (writes_max, id) = (self.swarm.writes_max, self.seats[seat].id);
        let mut is_busy = false;
        while let Some(process) = self.seats[seat].process_mut()
            && process.writes < writes_max
            && let Some(persist) = process.raft.take_persist()
        {
            is_busy = true;
            self.note_entries(seat, &persist)?;
            self.narrate_held_write(seat, &persist);
            let now = self.seats[seat].clock.at(self.now);
            let process = self.seats[seat].process_mut().expect("it runs");
            process.writes += 1;
            // A node measures from the last time it was given.
            process.written_since.push_back((process.touched_at, now));
            process.disk_queue.push_back(DiskJob::Write(persist));
        }
        let Some(process) = self.seats[seat].process_mut() else { return Ok(false) };
        while let Some(load) = process.raft.take_load() {
            is_busy = true;
            process.disk_queue.push_back(DiskJob::Load(load));
        }
        if process.disk_queue.len() > writes_max + LOADS_MAX {
            let text = format!("{} jobs wait for the disk of {id}", process.disk_queue.len());
            return Err(Failure::of("bounds", id, text));
        }
        self.begin_disk_work(seat);
        self.aim(seat)?;
        Ok(is_busy)
    }

    /// Log Matching is shown where entries are about to be written.
    fn note_entries(&mut self, seat: usize, persist: &Persist) -> Check {
        let machine = &self.seats[seat];
        let (id, Some(process)) = (machine.id, machine.process()) else { return Ok(()) };
        let Some(first) = persist.entries().first() else { return Ok(()) };
        let before = first.id.index.prev();
        let term = process.raft.state().log().term_at(before);
        let term = term.ok_or_else(|| {
            Failure::of("log matching", id, format!("{id} writes {} after nothing", first.id))
        })?;
        let mut prev = EntryId::new(term, before);
        for entry in persist.entries() {
            self.group.oracle.entry(id, prev, entry)?;
            prev = entry.id;
        }
        Ok(())
    }

    /// Does the next job of the disk, if it is not busy. The groups take turns.
    pub(super) fn begin_disk_work(&mut self, seat: usize) {
        let (before, count) = (self.group.place, self.group_count());
        let Some(host) = self.seats[seat].host_mut().filter(|host| host.disk_work.is_none()) else {
            return;
        };
        if let Some(place) = host.deletions.pop_front() {
            self.focus(place);
            self.delete_on_disk(seat);
        } else {
            let (turn, replicas) = (host.turn, &self.seats[seat].replicas);
            let has_job = |place: &usize| {
                replicas[*place].process.as_ref().is_some_and(|it| !it.disk_queue.is_empty())
            };
            let Some(place) = (1..=count).map(|next| (turn + next) % count).find(has_job) else {
                return;
            };
            self.focus(place);
            if let Some(job) = self.next_disk_job(seat) {
                self.work_on_disk(seat, job);
            }
        }
        self.focus(before);
    }

    fn delete_on_disk(&mut self, seat: usize) {
        let (id, machine) = (self.group.id(), &mut self.seats[seat]);
        machine.disk.begin_job(self.now);
        self.group.oracle.deletes(machine.id);
        let host = machine.host_mut().expect("it asked for the work");
        let result = host.storage.remove_group(id).map_err(|error| error.to_string());
        let result =
            result.and_then(|()| host.snapshots.remove_group(id).map_err(|it| it.to_string()));
        self.finish_later(seat, DiskWork::Deleted { result, facts: WriteFacts::removal() });
    }

    /// Executes a job of the disk. Its result is known at once and delivered when its time has
    /// come.
    pub(crate) fn work_on_disk(&mut self, seat: usize, job: DiskJob) {
        let (id, machine) = (self.group.id(), &mut self.seats[seat]);
        machine.disk.begin_job(self.now);
        let Some(host) = machine.host_mut() else { return };
        let work = match job {
            DiskJob::Load(load) => {
                let result = host.storage.entries(id, load.range(), load.bytes_max());
                DiskWork::Loaded { load, result }
            }
            DiskJob::Write(persist) => {
                let mut batch = vec![(self.group.place, persist)];
                // A script finishes one write after the other.
                if self.script.is_none() {
                    batch.extend(machine.waiting_writes());
                }
                self.write(seat, batch)
            }
            DiskJob::Snapshot(job) => self.work_on_snapshot(seat, job),
        };
        self.finish_later(seat, work);
    }

    fn finish_later(&mut self, seat: usize, work: DiskWork) {
        let (place, machine) = (self.group.place, &mut self.seats[seat]);
        let (life, at) = (machine.life, machine.disk.job_end().max(self.now));
        let host = machine.host_mut().expect("it asked for the work");
        (host.disk_work, host.turn) = (Some((place, work)), place);
        self.push(at, Event::DiskDone { seat, life });
    }

    fn write(&mut self, seat: usize, batch: Vec<(usize, Persist)>) -> DiskWork {
        let facts: Vec<(usize, WriteFacts)> =
            batch.iter().map(|(place, persist)| (*place, WriteFacts::of(persist))).collect();
        let batch = batch.into_iter().map(|(place, persist)| (group_id(place), persist)).collect();
        let len = self.group.oracle.images[seat].log.len();
        let truncates =
            facts.iter().any(|(place, facts)| *place == self.group.place && facts.truncates(len));
        let job = Phases::default().with_if(truncates, Phase::Truncating);
        self.aim_before(seat, job);
        let machine = &mut self.seats[seat];
        let host = machine.host_mut().expect("it asked for the write");
        // As in production, the storage does what is due between two jobs; if that fails, the
        // receipts of this one may be lost with the process.
        let result = write(&mut host.storage, batch)
            .and_then(|written| host.storage.idle().map(|_| written));
        // Now the log names these: the ones it named before may go.
        for (place, facts) in facts.iter().filter(|_| result.is_ok()) {
            if let Some(snapshot) = facts.snapshot() {
                host.snapshots.retain(group_id(*place), snapshot.id);
            }
        }
        let begins = machine.disk.job_begins();
        self.count_job(seat, job.with_if(begins, Phase::SegmentRoll));
        DiskWork::Wrote { result, facts, begins }
    }

    pub(super) fn disk_done(&mut self, seat: usize, life: u64) -> Check {
        let machine = &mut self.seats[seat];
        let (id, is_present) = (machine.id, machine.life == life);
        let host = machine.host_mut().filter(|_| is_present);
        let Some((place, work)) = host.and_then(|host| host.disk_work.take()) else {
            return Ok(());
        };
        self.focus(place);
        match work {
            DiskWork::Snapshot(work) => self.snapshot_work_done(seat, work)?,
            DiskWork::Wrote { result: Ok(written), facts, .. } => {
                self.wrote(seat, written, &facts)?;
            }
            DiskWork::Loaded { load, result: Ok(entries) } => {
                self.group.oracle.loaded(id, &entries)?;
                self.with_raft(seat, |raft, now| {
                    raft.handle_loaded(now, load.into_loaded(entries));
                })?;
            }
            DiskWork::Deleted { result: Ok(()), facts } => {
                self.group.oracle.wrote(id, &facts)?;
                self.replica_deleted(seat)?;
            }
            DiskWork::Wrote { result: Err(error), facts, .. } => {
                for (place, facts) in facts {
                    self.seats[seat].replicas[place].under_way.push(facts);
                }
                return self.halt(seat, &error.to_string());
            }
            DiskWork::Deleted { result: Err(error), facts } => {
                self.seats[seat].under_way.push(facts);
                return self.halt(seat, &error);
            }
            DiskWork::Loaded { result: Err(error), .. } => {
                return self.halt(seat, &error.to_string());
            }
        }
        self.touched(seat)?;
        self.begin_disk_work(seat);
        Ok(())
    }

    /// Writes are durable: the oracle records them, promises leave, receipts go in.
    fn wrote(
        &mut self,
        seat: usize,
        written: Vec<Written>,
        facts: &[(usize, WriteFacts)],
    ) -> Check {
        let (id, life, first) = (self.seats[seat].id, self.seats[seat].life, self.group.place);
        let unsynced = self.seats[seat].disk.pending_log();
        if unsynced > 0 {
            let text = format!("{id} has a receipt while {unsynced} pieces of its WAL are pending");
            return Err(Failure::of("durability", id, text));
        }
        for (place, facts) in facts {
            self.focus(*place);
            self.tell_write(seat, facts);
            self.group.oracle.wrote(id, facts)?;
            if let Some(process) = self.seats[seat].process_mut() {
                process.writes -= 1;
                process.written_since.pop_front();
            }
        }
        for Written { group, persisted, promises } in written {
            self.focus((0..self.group_count()).find(|it| group_id(*it) == group).unwrap_or(first));
            if !self.send(seat, promises)? || self.effect(seat) {
                return Ok(());
            }
            let now = self.seats[seat].clock.at(self.now);
            let Some(process) = self.seats[seat].process_mut() else { continue };
            process.raft.handle_persisted(now, persisted);
            self.look(seat)?;
            if self.seats[seat].life != life {
                return Ok(());
            }
        }
        let others: BTreeSet<usize> = facts.iter().map(|(place, _)| *place).collect();
        for place in others.into_iter().filter(|place| *place != first) {
            self.focus(place);
            self.touched(seat)?;
        }
        self.focus(first);
        Ok(())
    }

    /// Records what a write changes on the disk, if anything.
    fn tell_write(&mut self, seat: usize, facts: &WriteFacts) {
        if self.group.trace.is_none() && self.script.is_none() {
            return;
        }
        let (node, image) = (self.seats[seat].id, &self.group.oracle.images[seat]);
        let text = facts.describe(image, image.hard);
        if !text.is_empty() {
            self.narrate(seat, |_| format!("⇒ disk {text}"));
            self.tell(|| What::Wrote { node, text });
        }
    }
}

/// Loads that may wait for a disk: one for each follower and one to apply.
const LOADS_MAX: usize = 64;

impl Seat {
    /// The writes of all groups that wait, each up to its next load: one batch, one sync.
    fn waiting_writes(&mut self) -> Vec<(usize, Persist)> {
        let mut batch = Vec::new();
        for (place, replica) in self.replicas.iter_mut().enumerate() {
            let Some(queue) = replica.process.as_mut().map(|it| &mut it.disk_queue) else {
                continue;
            };
            while let Some(DiskJob::Write(_)) = queue.front() {
                if let Some(DiskJob::Write(persist)) = queue.pop_front() {
                    batch.push((place, persist));
                }
            }
        }
        batch
    }
}
