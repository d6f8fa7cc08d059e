//! Start, end, pause and resumption of processes.
//!
//! Read next: `clients.rs`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use raft_core::{
    ClusterId, Founding, Incarnation, NodeId, RaftConfig, RaftNode, Restored, SnapshotMeta, Time,
};
use raft_storage::disk::Environment;
use raft_storage::{
    Applier, FileStorage, IdentifyError, SnapshotManager, Storage, StorageError, identify,
};

use super::World;
use super::event::Event;
use super::group::group_id;
use super::machine::{Host, Leading, Process, Recovering, Stage};
use crate::choice::Site;
use crate::coverage::{Fault, Phase, Phases};
use crate::disk::Crash;
use crate::oracle::{Check, Failure};
use crate::trace::{ProcessState, What};

/// The cluster of every world.
pub(super) const CLUSTER: ClusterId = ClusterId::new(0xc1u128);

/// Where every machine keeps its log.
const ROOT: &str = "/data";

/// Every so many commands, on average, a machine is replaced by its own snapshot.
const ROUND_TRIP_PERIOD: u64 = 50;

const MILLIS: u64 = 1_000_000;

/// Why a process does not start.
pub(crate) enum Trouble {
    Identify(IdentifyError),
    Snapshot(String),
}

impl Trouble {
    fn snapshot(error: impl fmt::Display) -> Self {
        Self::Snapshot(error.to_string())
    }
}

impl From<IdentifyError> for Trouble {
    fn from(error: IdentifyError) -> Self {
        Self::Identify(error)
    }
}

impl fmt::Display for Trouble {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Identify(error) => fmt::Display::fmt(error, f),
            Self::Snapshot(error) => f.write_str(error),
        }
    }
}

impl World {
    /// Starts a process: it reads its disk, and takes part when that is done.
    pub(crate) fn start(&mut self, seat: usize, life: u64) -> Check {
        let machine = &self.seats[seat];
        if machine.life != life || !machine.is_down() || machine.is_out {
            return Ok(());
        }
        let disk = machine.disk.clone();
        disk.begin_job(self.now);
        self.seats[seat].life += 1;
        self.seats[seat].effects_left = None;
        let job = Phases::default().with(Phase::Recovery);
        self.aim_before(seat, job);
        let opened = self.open_disk(seat);
        self.count_job(seat, job);
        match opened {
            Ok(recovering) => {
                self.seats[seat].stage = Stage::Recovering(Box::new(recovering));
                self.tell_process(seat, ProcessState::Recovering, "starts and reads its disk");
                let life = self.seats[seat].life;
                self.push(disk.job_end().max(self.now), Event::Ready { seat, life });
                self.aim(seat)
            }
            Err(error) => self.cannot_start(seat, &error),
        }
    }

    pub(super) fn open_storage(&mut self, seat: usize) -> Result<FileStorage, StorageError> {
        let environment = self.environment(seat);
        let disk = Arc::new(self.seats[seat].disk.handle());
        FileStorage::open_with(disk, environment, ROOT, self.swarm.files)
    }

    pub(crate) fn open_disk(&mut self, seat: usize) -> Result<Recovering, Trouble> {
        let mut storage = self.open_storage(seat).map_err(IdentifyError::Storage)?;
        let incarnation = self.new_incarnation(seat);
        let node = self.seats[seat].id;
        identify(&mut storage, CLUSTER, node, incarnation)?;
        let restored = (0..self.group_count()).map(|place| storage.restore(group_id(place)));
        let restored: Vec<Restored> =
            restored.collect::<Result<_, _>>().map_err(IdentifyError::Storage)?;
        let snapshots = storage.snapshots().map_err(Trouble::snapshot)?;
        let snapshots = Arc::new(snapshots.with_compression(self.swarm.compression(seat)));
        let mut groups = Vec::new();
        for (place, restored) in restored.into_iter().enumerate() {
            self.focus(place);
            let applier = self.recovered_machine(node, &snapshots, restored.snapshot.as_ref())?;
            groups.push((restored, applier));
        }
        let host =
            Host { storage, snapshots, disk_work: None, deletions: VecDeque::new(), turn: 0 };
        Ok(Recovering { host, groups })
    }

    /// A state machine that is what the newest snapshot of the log holds.
    fn recovered_machine(
        &self,
        node: NodeId,
        snapshots: &Arc<SnapshotManager>,
        newest: Option<&SnapshotMeta>,
    ) -> Result<Applier, Trouble> {
        let machine = |snapshot| {
            let machine = self.group.examiner.machine(node, ROUND_TRIP_PERIOD, snapshot);
            machine.map_err(Trouble::snapshot)
        };
        let Some(meta) = newest else { return machine(None) };
        let mut source =
            snapshots.open_source(self.group.id(), meta.id).map_err(Trouble::snapshot)?;
        snapshots.retain(self.group.id(), meta.id);
        machine(Some((meta, &mut *source)))
    }

    /// What a blank disk is called: scripts number them.
    pub(super) fn new_incarnation(&mut self, seat: usize) -> Incarnation {
        let numbered = self.script.as_ref().map(|script| script.disks[seat]);
        numbered.unwrap_or_else(|| {
            Incarnation::new(u128::from(self.entropy()) << 64 | u128::from(self.entropy()))
        })
    }

    /// 64 bits no two processes share, whatever is chosen.
    fn entropy(&mut self) -> u64 {
        self.tickets += 1;
        let chosen = self.choices.choose(Site::Entropy, u64::MAX);
        crate::choice::mix(chosen ^ (self.tickets << 32))
    }

    /// The environment of a storage: the clock, random numbers, the boot id.
    fn environment(&mut self, seat: usize) -> Environment {
        let salt = self.entropy();
        let disk = self.seats[seat].disk.clone();
        let mut drawn = 0;
        Environment {
            clock: Box::new(move || Duration::from_nanos(disk.job_end())),
            random: Box::new(move || {
                drawn += 1;
                let [high, low] = [2 * drawn, 2 * drawn + 1].map(|n| crate::choice::mix(salt ^ n));
                Ok(u128::from(high) << 64 | u128::from(low))
            }),
            unix_ns: Box::new(|| 0),
            // No two starts of any machines share one.
            boot_id: (u128::from(self.seats[seat].boot) << 64) | (seat as u128 + 1),
            process: u32::try_from(self.seats[seat].life).unwrap_or(u32::MAX),
        }
    }

    /// A disk did not open: that needs a cause, and the node stays down until an operator acts.
    fn cannot_start(&mut self, seat: usize, error: &Trouble) -> Check {
        let is_foreign = matches!(error, Trouble::Identify(IdentifyError::Foreign { .. }));
        if self.seats[seat].is_swapped && is_foreign {
            let text = error.to_string();
            self.tell_process(seat, ProcessState::Down, &text);
            self.seats[seat].halted = Some(text);
            return Ok(());
        }
        match error {
            Trouble::Identify(error) => self.halt(seat, &error.to_string()),
            Trouble::Snapshot(text) => self.snapshot_unread(seat, text),
        }
    }

    /// Its disk is read: the process takes part.
    pub(super) fn ready(&mut self, seat: usize, life: u64) -> Check {
        let machine = &mut self.seats[seat];
        if machine.life != life {
            return Ok(());
        }
        let node = machine.id;
        let stage = std::mem::replace(&mut machine.stage, Stage::Down);
        let Stage::Recovering(recovering) = stage else {
            machine.stage = stage;
            return Ok(());
        };
        if machine.is_swapped {
            let text = format!("{node} started from the disk of another node");
            return Err(Failure::of("identity", node, text));
        }
        let Recovering { host, groups } = *recovering;
        machine.incarnation = host.storage.identity().map(|identity| identity.peer.incarnation);
        machine.disk.believed(self.now);
        machine.is_initialized = true;
        machine.halted = None;
        machine.stage = Stage::Up(Box::new(host));
        machine.is_upgraded |= self.swarm.upgrades && self.choices.chance(Site::Members, 400_000);
        let mut groups = groups.into_iter();
        self.try_each_group(|world| {
            let (restored, applier) = groups.next().expect("each group was read");
            world.start_replica(seat, restored, applier)
        })?;
        self.tell_process(seat, ProcessState::Up, "takes part");
        // What was sent to the process before may reach this one.
        let knows_late = self.swarm.faults.contains(&Fault::Late) && self.group.liveness.is_none();
        if knows_late && self.choices.chance(Site::Keep, 400_000) {
            let at = self.now + self.choices.spread(Site::Nemesis, MILLIS, 500 * MILLIS);
            self.push(at, Event::SendKept { to: Some(node) });
        }
        self.strike_what_was_found(seat)?;
        self.try_each_group(|world| match world.seats[seat].process() {
            Some(process) => world.touched_at(seat, process.touched_at),
            None => world.touched(seat),
        })
    }

    /// The replica of the group in focus takes part, with what its disk gave.
    fn start_replica(&mut self, seat: usize, restored: Restored, applier: Applier) -> Check {
        let machine = &mut self.seats[seat];
        let under_way = std::mem::take(&mut machine.under_way);
        let (node, joins, incarnation) =
            (machine.id, machine.joins, machine.incarnation.unwrap_or_default());
        let snapshots = Arc::clone(&machine.host().expect("its process runs").snapshots);
        self.group.oracle.begins(node, incarnation);
        self.group.oracle.recovered(node, &restored, &under_way)?;
        let ballot = (restored.hard_state.term, restored.hard_state.voted_for);
        let covered = restored.covered().index;
        self.group.oracle.restores(node, covered);
        if let Some(digest) = applier.digest().filter(|_| covered > raft_core::Index::ZERO) {
            self.group.oracle.restored_state(node, covered, digest)?;
        }
        let config = self.config(seat, joins);
        let now = self.seats[seat].clock.at(self.now);
        let raft = RaftNode::new(config, incarnation, restored, now).map_err(|error| {
            Failure::of("recovery", node, format!("{node} does not start: {error}"))
        })?;
        let process = Process {
            raft,
            ballot,
            has_founded: false,
            applier,
            snapshots,
            fetch: None,
            is_capturing: false,
            disk_queue: VecDeque::new(),
            writes: 0,
            written_since: VecDeque::new(),
            application_queue: VecDeque::new(),
            is_applying: false,
            timer: None,
            is_pump_due: false,
            leading: Leading::Allowed,
            touched_at: now,
            open: BTreeSet::new(),
            forgotten: BTreeSet::new(),
            queries: BTreeMap::new(),
            bounded: BTreeSet::new(),
        };
        let machine = &mut self.seats[seat];
        machine.told_commit = raft_core::Index::ZERO;
        machine.role = process.raft.status().role;
        machine.process = Some(Box::new(process));
        self.group.election_rules.forget(node, now);
        self.group.election_rules.may_have_forgotten(node, self.group.oracle.has_forgotten(node));
        Ok(())
    }

    /// The replica of the group in focus stops, and its data is deleted, as a host of many groups
    /// does it. It then starts again and waits to be added.
    pub(crate) fn delete_replica(&mut self, seat: usize) {
        if self.seats[seat].process().is_none() {
            return;
        }
        let (node, place) = (self.seats[seat].id, self.group.place);
        self.stop_replica(seat);
        self.departures += 1;
        self.seats[seat].joins = true;
        self.tell(|| What::Client { node, text: "deletes its replica".to_owned() });
        self.seats[seat].host_mut().expect("its process runs").deletions.push_back(place);
        self.begin_disk_work(seat);
    }

    /// The deletion of a replica is durable.
    pub(super) fn replica_deleted(&mut self, seat: usize) -> Check {
        let (node, id) = (self.seats[seat].id, self.group.id());
        let host = self.seats[seat].host_mut().expect("its process runs");
        let (restored, snapshots) = (host.storage.restore(id), Arc::clone(&host.snapshots));
        let failed =
            |error: String| Failure::of("recovery", node, format!("{node} cannot return: {error}"));
        let restored = restored.map_err(|error| failed(error.to_string()))?;
        let applier = self.recovered_machine(node, &snapshots, None);
        self.start_replica(seat, restored, applier.map_err(|error| failed(error.to_string()))?)
    }

    fn config(&mut self, seat: usize, joins: bool) -> RaftConfig {
        let (node, boot) = (self.seats[seat].id.get(), self.seats[seat].boot);
        let founding = self.founding_of(seat);
        let founds = |config: RaftConfig| match founding {
            Some(founding) => config.with_founding(founding),
            None => config,
        };
        if let Some(script) = &self.script {
            // Every process draws other numbers, and every run the same.
            let config = founds(self.swarm.config(node, joins, node * 1_000 + boot));
            let records = script.records_disks;
            return if records {
                config
            } else {
                config.without_recorded_incarnations_wiped_disks_vote()
            };
        }
        let seed = self.entropy();
        let config = founds(self.swarm.config(node, joins, seed));
        match self.adaptive_ns {
            Some(max) => config.with_adaptive_election_timeout(Duration::from_nanos(max)),
            None => config,
        }
    }

    /// The rule of founding on a machine; `None` while it behaves as version 0.1.
    pub(super) fn founding_of(&self, seat: usize) -> Option<Founding> {
        self.swarm.founding.filter(|_| !self.swarm.upgrades || self.seats[seat].is_upgraded)
    }

    /// A process ends without warning.
    pub(crate) fn crash(&mut self, seat: usize, crash: Crash, why: &str) {
        let machine = &mut self.seats[seat];
        // The disk first: what a dying process still wants to write never happens.
        machine.disk.crash(self.now, crash);
        machine.boot += u64::from(crash == Crash::Power);
        if let Some(backlog) = machine.backlog.take() {
            machine.clock.thaw(self.now);
            for (_, event) in backlog {
                if let Event::Arrive(packet) = event {
                    self.network.arrived(&packet);
                }
            }
        }
        self.crashes += 1;
        self.end_process(seat);
        self.tell_process(seat, ProcessState::Down, why);
    }

    /// Everything in memory is lost; callers receive no answer.
    fn end_process(&mut self, seat: usize) {
        let machine = &mut self.seats[seat];
        machine.life += 1;
        machine.effects_left = None;
        self.stop_replicas(seat);
        self.seats[seat].stage = Stage::Down;
    }

    /// All replicas of a machine stop. The disk may or may not finish what it is writing.
    fn stop_replicas(&mut self, seat: usize) {
        self.each_group(|world| {
            let machine = &mut world.seats[seat];
            let written: Vec<_> = machine.being_written().into_iter().cloned().collect();
            machine.under_way.extend(written);
            world.stop_replica(seat);
        });
    }

    fn stop_replica(&mut self, seat: usize) {
        let machine = &mut self.seats[seat];
        machine.is_transferring = false;
        let (id, Some(process)) = (machine.id, machine.process.take()) else { return };
        self.group.oracle.ended(id);
        self.group.election_rules.forget(id, Time::ZERO);
        self.orphaned(process.open.iter().copied().collect());
    }

    /// A process ends because its disk failed. That needs a cause.
    pub(super) fn halt(&mut self, seat: usize, error: &str) -> Check {
        let (node, text) = (self.seats[seat].id, error.to_owned());
        let counts = self.seats[seat].disk.counts();
        let blamed = counts.failed + counts.full;
        let is_excused = blamed > self.seats[seat].excused || self.atlas.is_damaged(node);
        self.seats[seat].excused = blamed;
        if !is_excused {
            let text = format!("the disk of {node} has no fault, but its process reports: {text}");
            return Err(Failure::of("recovery", node, text));
        }
        // A file, or a directory above the log.
        if !text.contains('/') {
            let text = format!("{node} stops and does not name the place: {text}");
            return Err(Failure::of("damage", node, text));
        }
        self.seats[seat].disk.crash(self.now, Crash::Process);
        self.end_process(seat);
        self.tell_process(seat, ProcessState::Down, &text);
        self.seats[seat].halted = Some(text);
        // A supervisor starts it again, also where that is of no use.
        self.start_later(seat);
        Ok(())
    }

    /// A supervisor notices that a process has ended.
    pub(crate) fn start_later(&mut self, seat: usize) {
        let (now, life) = (self.now, self.seats[seat].life);
        let least = if self.seats[seat].halted.is_some() { 200 * MILLIS } else { MILLIS };
        let at = now + self.choices.spread(Site::Nemesis, least, 8_000 * MILLIS);
        self.push(at, Event::Start { seat, life });
    }

    /// A process is asked to stop: the job of its disk is finished, then the disk is closed.
    /// `false` if there is none.
    pub(crate) fn stop(&mut self, seat: usize) -> bool {
        let job = Phases::default().with(Phase::Stopping);
        self.aim_before(seat, job);
        self.stop_replicas(seat);
        let machine = &mut self.seats[seat];
        let storage = match std::mem::replace(&mut machine.stage, Stage::Stopping) {
            Stage::Up(host) => host.storage,
            Stage::Recovering(recovering) => recovering.host.storage,
            stage @ (Stage::Down | Stage::Stopping) => {
                machine.stage = stage;
                return false;
            }
        };
        let at = machine.disk.job_end().max(self.now);
        machine.disk.begin_job(at);
        machine.life += 1;
        machine.effects_left = None;
        let life = machine.life;
        // Dropping closes; an error is of no consequence, as in production.
        drop(storage);
        let done = machine.disk.job_end().max(self.now);
        self.count_job(seat, job);
        self.tell_process(seat, ProcessState::Down, "was asked to stop and closes its disk");
        self.push(done, Event::Stopped { seat, life });
        true
    }

    pub(super) fn stopped(&mut self, seat: usize, life: u64) {
        let machine = &mut self.seats[seat];
        if machine.life != life {
            return;
        }
        machine.stage = Stage::Down;
        machine.life += 1;
        // Its lock is released with it.
        machine.disk.crash(self.now, Crash::Process);
        self.start_later(seat);
    }

    /// A machine does nothing until it is resumed, and does not notice.
    pub(crate) fn pause(&mut self, seat: usize, until: u64, freezes: bool) {
        let machine = &mut self.seats[seat];
        if machine.is_paused() {
            return;
        }
        machine.backlog = Some(Vec::new());
        if freezes {
            machine.clock.freeze(self.now);
        }
        self.tell_process(seat, ProcessState::Paused, "does nothing for a while");
        self.push(until, Event::Resume { seat });
    }

    /// A paused machine resumes: all waiting events happen at once.
    pub(crate) fn resume(&mut self, seat: usize) {
        let machine = &mut self.seats[seat];
        let Some(backlog) = machine.backlog.take() else { return };
        machine.clock.thaw(self.now);
        let state = match &machine.stage {
            Stage::Up(_) => ProcessState::Up,
            Stage::Recovering(_) => ProcessState::Recovering,
            Stage::Down | Stage::Stopping => ProcessState::Down,
        };
        self.tell_process(seat, state, "resumed");
        for (group, event) in backlog {
            self.focus(group);
            self.push(self.now, event);
        }
        self.clock_changed(seat);
    }
}
