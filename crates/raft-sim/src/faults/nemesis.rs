//! Faults: their kind, time and target.
//!
//! Now and then a fault is drawn from the kinds of this world. It begins at once, or waits for a
//! node in a certain phase: faults that are not aimed hardly ever hit the short ones. Most faults
//! end after a while; none lasts into liveness mode, except what freezes there.
//!
//! Read next: `world/process.rs`, where most of it is carried out.

use raft_core::{NodeId, Role};

use super::damage_rules::Class;
use crate::choice::Site;
use crate::coverage::{Fault, Habit, Phase, Phases};
use crate::disk::{CallFault, Crash, DamageKind, SimDisk};
use crate::oracle::{Check, Failure};
use crate::simulation::World;
use crate::simulation::clock::TRUE_RATE;
use crate::simulation::event::{Event, Remedy};
use crate::simulation::group::Group;
use crate::simulation::machine::Leading;
use crate::simulation::network::{Burst, place};
use crate::trace::What;

const MILLIS: u64 = 1_000_000;
const SECONDS: u64 = 1_000_000_000;

/// Faults that wait for a phase.
#[derive(Debug, Default)]
pub(crate) struct Nemesis {
    armed: Vec<(Fault, Phase)>,
    /// The habit that waits for a phase.
    habit: Option<(Habit, Phase)>,
    has_stopped: bool,
}

/// From one node to another.
type Link = (NodeId, NodeId);

const fn both(one: NodeId, other: NodeId) -> [Link; 2] {
    [(one, other), (other, one)]
}

/// Faults that wait at once.
const ARMED_MAX: usize = 16;

/// Phases that faults are aimed at; those that are short or rare are listed more than once.
const AIMS: [&[Phase]; 5] = [
    Phase::ALL,
    &[Phase::Joint, Phase::Transferring, Phase::Capturing, Phase::Installing],
    &[Phase::Truncating, Phase::Stopping, Phase::SteppingDown, Phase::Truncating],
    &[Phase::Truncating, Phase::Stopping, Phase::Recovery, Phase::SegmentRoll],
    Phase::ALL,
];

impl Nemesis {
    pub(crate) fn stop(&mut self) {
        self.armed.clear();
        self.habit = None;
        self.has_stopped = true;
    }
}

impl World {
    /// The next fault is drawn.
    pub(crate) fn strike(&mut self) -> Check {
        if self.nemesis.has_stopped {
            return Ok(());
        }
        let at = self.some_time(self.swarm.fault_ns);
        self.push(at, Event::Strike);
        self.focus_any();
        let fault = *self.choices.pick(Site::Nemesis, &self.swarm.faults);
        if self.choices.chance(Site::Nemesis, 600_000) {
            let aims = *self.choices.pick(Site::Nemesis, &AIMS);
            let phase = *self.choices.pick(Site::Nemesis, aims);
            self.arm(fault, phase);
            return Ok(());
        }
        let seat = self.choices.choose(Site::Nemesis, self.seats.len() as u64);
        self.inject(fault, usize::try_from(seat).expect("a small number"))?;
        Ok(())
    }

    pub(crate) fn open_habits(&mut self) {
        if !self.swarm.habits.is_empty() {
            let at = self.some_time(self.habit_ns());
            self.push(at, Event::Habit);
        }
    }

    /// The mean time between two careless acts. They are rarer than faults, so that a group has
    /// something to lose.
    fn habit_ns(&self) -> u64 {
        self.swarm.fault_ns + 6 * self.swarm.election_ns
    }

    /// The operator follows one of the habits, at once or when a node is in a certain phase.
    pub(crate) fn act_carelessly(&mut self) -> Check {
        if self.nemesis.has_stopped {
            return Ok(());
        }
        self.open_habits();
        self.focus_any();
        let habit = *self.choices.pick(Site::Operator, &self.swarm.habits);
        let has_no_copy = self.seats.iter().all(|machine| machine.copy.is_none());
        if habit == Habit::SetBack && (has_no_copy || self.choices.chance(Site::Operator, 400_000))
        {
            self.copy_disks();
        } else if self.choices.chance(Site::Operator, 400_000) {
            let aims = *self.choices.pick(Site::Operator, &AIMS);
            self.nemesis.habit = Some((habit, *self.choices.pick(Site::Operator, aims)));
        } else {
            let seat = self.choices.choose(Site::Operator, self.seats.len() as u64);
            self.follow_habit(habit, usize::try_from(seat).expect("a small number"))?;
        }
        Ok(())
    }

    /// Faults that concern one replica hit any group.
    fn focus_any(&mut self) {
        if self.group_count() > 1 {
            let place = self.choices.choose(Site::Nemesis, self.group_count() as u64);
            self.focus(usize::try_from(place).expect("a small number"));
        }
    }

    /// Lets a fault wait for a phase. Damage is allowed seldom, so it waits the longest.
    fn arm(&mut self, fault: Fault, phase: Phase) {
        let armed = &mut self.nemesis.armed;
        if armed.len() >= ARMED_MAX
            && let Some(oldest) = armed.iter().position(|(fault, _)| !fault.is_damage())
        {
            armed.remove(oldest);
        }
        if armed.len() < 2 * ARMED_MAX {
            armed.push((fault, phase));
        }
    }

    /// Where anything may be damaged, some of it waits for a truncation from the beginning: few
    /// runs see one.
    pub(crate) fn arm_damage(&mut self) {
        if self.swarm.class != Class::C {
            return;
        }
        let faults = self.swarm.faults.clone();
        for fault in faults.into_iter().filter(|fault| fault.is_damage()) {
            if self.choices.chance(Site::Nemesis, 500_000) {
                self.arm(fault, Phase::Truncating);
            }
        }
    }

    /// A node may have entered a phase that a fault waits for.
    pub(crate) fn aim(&mut self, seat: usize) -> Check {
        if let Some((habit, phase)) = self.nemesis.habit
            && self.phases(seat).has(phase)
        {
            self.nemesis.habit = None;
            self.follow_habit(habit, seat)?;
        }
        if self.nemesis.armed.is_empty() {
            return Ok(());
        }
        let phases = self.phases(seat);
        // Faults of disk calls have to be set before the job begins.
        let jobless = phases.without_jobs();
        let is_meant = |(fault, phase): &(Fault, Phase)| {
            if fault.is_of_calls() { jobless.has(*phase) } else { phases.has(*phase) }
        };
        let Some(at) = self.nemesis.armed.iter().position(is_meant) else {
            return Ok(());
        };
        let (fault, phase) = self.nemesis.armed.remove(at);
        // What the atlas does not allow now it may allow later.
        if !self.inject(fault, seat)? && fault.is_damage() {
            self.arm(fault, phase);
        }
        Ok(())
    }

    /// Puts the faults that wait for this phase into the job that a disk is about to do.
    pub(crate) fn aim_before(&mut self, seat: usize, phases: Phases) {
        let is_meant = |(fault, phase): &(Fault, Phase)| fault.is_of_calls() && phases.has(*phase);
        while let Some(at) = self.nemesis.armed.iter().position(is_meant) {
            let (fault, _) = self.nemesis.armed.remove(at);
            if self.carry_out(fault, seat) {
                self.note(fault, seat, Phases::default());
            }
        }
    }

    /// Counts the faults that struck the calls of the job that a disk has just done.
    pub(crate) fn count_job(&mut self, seat: usize, phases: Phases) {
        for fault in self.seats[seat].disk.job_met() {
            self.coverage.met(fault, phases);
        }
    }

    /// A fault was put there.
    fn note(&mut self, fault: Fault, seat: usize, phases: Phases) {
        let id = self.seats[seat].id;
        let is_of_messages = matches!(
            fault,
            Fault::Loss | Fault::Double | Fault::Late | Fault::Reorder | Fault::Corrupt
        );
        // Faults that happen to single messages are counted where they do.
        if !is_of_messages {
            let phases = if fault.is_of_calls() { phases.without_jobs() } else { phases };
            self.coverage.hit(fault, phases);
        }
        self.feed(0xfa << 32 | (fault as u64) << 8 | seat as u64);
        self.tell(|| What::Fault { nodes: vec![id], text: format!("{fault}") });
    }

    /// A fault hits a machine, if it can.
    fn inject(&mut self, fault: Fault, seat: usize) -> Result<bool, Failure> {
        let phases = self.phases(seat);
        if self.seats[seat].is_out || !self.carry_out(fault, seat) {
            return Ok(false);
        }
        if fault == Fault::Campaign && self.choices.chance(Site::Nemesis, 300_000) {
            self.avoid_leading(seat, true);
            self.push(self.now + self.a_while(), Event::Mend(Remedy::Leading(seat)));
        } else if fault == Fault::Campaign {
            self.campaign(seat)?;
        }
        if matches!(fault, Fault::Change | Fault::Transfer) {
            // It is counted where it is carried out, if it is.
            return self.ask_operator(fault, seat);
        }
        self.note(fault, seat, phases);
        // A stop is short: a fault that waits for it must begin now.
        if fault == Fault::CleanStop {
            self.aim(seat)?;
        }
        Ok(true)
    }

    /// Carries out a fault. `false` if that is not possible now.
    fn carry_out(&mut self, fault: Fault, seat: usize) -> bool {
        match fault {
            Fault::PowerLoss => self.dies(seat, Crash::Power),
            Fault::Kill => self.dies(seat, Crash::Process),
            Fault::EffectCrash => self.dies_between_effects(seat),
            Fault::RestartAll => {
                let mut any = false;
                for machine in 0..self.seats.len() {
                    any |= self.dies(machine, Crash::Power);
                }
                any
            }
            Fault::Pause => {
                let until = self.now + self.a_while();
                // Time passes also for a machine that sleeps, where leases rely on it.
                let may_freeze = self.swarm.lease_drift_ppm.is_none();
                let freezes = self.choices.chance(Site::Nemesis, 500_000) && may_freeze;
                let can = !self.seats[seat].is_paused() && !self.seats[seat].is_down();
                if can {
                    self.pause(seat, until, freezes);
                }
                can
            }
            Fault::CleanStop => !self.seats[seat].is_paused() && self.stop(seat),
            Fault::Campaign | Fault::Change | Fault::Transfer => {
                self.seats[seat].process().is_some()
            }
            Fault::Wipe => self.wipe(seat),
            Fault::Swap => self.swap(seat),
            Fault::ClockRate | Fault::ClockJump => self.break_clock(fault, seat),
            Fault::Loss => self.burst(seat, Burst::Loss),
            Fault::Double => self.burst(seat, Burst::Double),
            Fault::Late => {
                let at = self.now + self.a_while();
                self.push(at, Event::SendKept { to: None });
                self.burst(seat, Burst::Late)
            }
            Fault::Reorder => self.burst(seat, Burst::Reorder),
            Fault::Corrupt => self.burst(seat, Burst::Corrupt),
            Fault::SlowLink => self.burst(seat, Burst::Slow),
            Fault::Clog => self.burst(seat, Burst::Clog),
            Fault::Cut => self.cut(seat, Self::one_link),
            Fault::OneWay => self.cut(seat, Self::one_way),
            Fault::Bridge => self.cut(seat, Self::bridge),
            Fault::Isolate => self.cut(seat, Self::all_links),
            Fault::Reset => self.reset(seat),
            Fault::SyncError => self.fail_call(seat, CallFault::Sync),
            Fault::WriteError => self.fail_call(seat, CallFault::Write),
            Fault::ReadError => self.fail_call(seat, CallFault::Read),
            Fault::OpenError => self.fail_call(seat, CallFault::Open),
            Fault::ShortIo => self.trouble(seat, |_, disk, _| disk.set_short(true)),
            Fault::Full => self.trouble(seat, |world, disk, _| {
                disk.set_room(Some(world.choices.spread(Site::Nemesis, 1, 64 << 10) - 1));
            }),
            Fault::SlowDisk => self.trouble(seat, |world, disk, _| {
                disk.set_slowness(world.choices.spread(Site::Nemesis, 2, 500));
            }),
            Fault::HungDisk => self.trouble(seat, |_, disk, until| disk.hang_until(until)),
            Fault::BitRot => self.damage(seat, DamageKind::BitRot),
            Fault::Unreadable => self.damage(seat, DamageKind::Unreadable),
            Fault::Misdirected => self.damage(seat, DamageKind::Misdirected),
            Fault::Stale => self.damage(seat, DamageKind::Stale),
        }
    }

    /// How long a fault lasts: as often about a heartbeat as many election timeouts.
    fn a_while(&self) -> u64 {
        self.choices.spread(Site::Nemesis, 5 * MILLIS, 16 * SECONDS)
    }

    // Processes and clocks.

    fn dies(&mut self, seat: usize, crash: Crash) -> bool {
        if self.seats[seat].is_down() {
            return false;
        }
        let why = match crash {
            Crash::Power => "its power fails",
            Crash::Process => "is killed",
        };
        self.crash(seat, crash, why);
        self.start_later(seat);
        self.peers_may_notice(seat);
        true
    }

    /// The power fails between two messages, calls or answers; or, while a disk is opened or
    /// closed, between two of its calls.
    fn dies_between_effects(&mut self, seat: usize) -> bool {
        let machine = &mut self.seats[seat];
        if machine.is_down() {
            return false;
        }
        let crash = *self.choices.pick(Site::Nemesis, &[Crash::Power, Crash::Process]);
        if machine.process().is_some() {
            let after = self.choices.choose(Site::Nemesis, 40);
            machine.effects_left = Some((after, crash));
            return true;
        }
        let left = machine.disk.job_end().saturating_sub(self.now);
        let at = self.now + self.choices.choose(Site::Nemesis, left + 1);
        let life = machine.life;
        self.push(at, Event::Mend(Remedy::Power { seat, life, crash }));
        true
    }

    /// Connections to a killed process are reset, mostly.
    fn peers_may_notice(&mut self, seat: usize) {
        if self.choices.chance(Site::Nemesis, 700_000) {
            let peer = self.seats[seat].id;
            for other in 0..self.seats.len() {
                self.notices(other, peer);
            }
        }
    }

    /// A machine is notified that its connection to a peer broke.
    fn notices(&mut self, seat: usize, peer: NodeId) {
        if self.seats[seat].id == peer {
            return;
        }
        let life = self.seats[seat].life;
        let at = self.now + self.choices.choose(Site::Delay, 5 * MILLIS);
        self.push(at, Event::Unreachable { seat, life, peer });
    }

    fn break_clock(&mut self, fault: Fault, seat: usize) -> bool {
        let drift = self.swarm.lease_drift_ppm.map(u64::from);
        if drift.is_some() && fault == Fault::ClockJump {
            return false;
        }
        if fault == Fault::ClockJump {
            let nanos = self.choices.spread(Site::Nemesis, MILLIS, 10 * SECONDS);
            self.seats[seat].clock.jump(self.now, nanos);
        } else {
            let (slow, fast) = match drift {
                Some(drift) => (TRUE_RATE - drift, TRUE_RATE + drift + 1),
                None => (TRUE_RATE / 2, 2 * TRUE_RATE),
            };
            let rate = self.choices.between(Site::Nemesis, slow, fast);
            self.seats[seat].clock.set_rate(self.now, rate);
            let at = self.now + self.a_while();
            self.push(at, Event::Mend(Remedy::Clock(seat)));
        }
        self.clock_changed(seat);
        true
    }

    pub(crate) fn clock_changed(&mut self, seat: usize) {
        self.each_group(|world| {
            if let Some(process) = world.seats[seat].process_mut() {
                process.timer = None;
            }
            world.set_timer(seat);
        });
    }

    /// An operator asks a node to campaign: a leader keeps leading.
    pub(crate) fn campaign(&mut self, seat: usize) -> Check {
        let machine = &mut self.seats[seat];
        let (id, now) = (machine.id, machine.clock.at(self.now));
        let Some(process) = machine.process_mut() else { return Ok(()) };
        let led = matches!(process.raft.state().role(), Role::Leader(_));
        if let Leading::Left(_) = process.leading {
            process.leading = Leading::Avoided;
        }
        process.raft.campaign(now);
        if led && !matches!(process.raft.state().role(), Role::Leader(_)) {
            let text = format!("{id} led, was asked to campaign, and stepped down");
            return Err(Failure::of("leadership", id, text));
        }
        self.touched(seat)
    }

    /// The host of a node keeps it from leading, or allows it again.
    pub(crate) fn avoid_leading(&mut self, seat: usize, avoids: bool) {
        let Some(process) = self.seats[seat].process_mut() else { return };
        process.raft.avoid_leading(avoids);
        process.leading = if avoids { Leading::Avoided } else { Leading::Allowed };
        if avoids {
            let nodes = vec![self.seats[seat].id];
            self.tell(|| What::Fault { nodes, text: "is kept from leading".to_owned() });
        }
    }

    /// An operator sends a request to this node.
    fn ask_operator(&mut self, fault: Fault, seat: usize) -> Result<bool, Failure> {
        if self.swarm.operator_ns == 0 {
            return Ok(false);
        }
        if fault == Fault::Transfer { self.hand_over(seat) } else { self.change_at(seat) }
    }

    // Links.

    fn others(&self, seat: usize) -> Vec<NodeId> {
        let ids = self.seats.iter().map(|other| other.id);
        ids.filter(|id| *id != self.seats[seat].id).collect()
    }

    pub(crate) fn burst(&mut self, seat: usize, what: Burst) -> bool {
        let until = self.now + self.a_while();
        let id = self.seats[seat].id;
        for other in self.others(seat) {
            self.network.burst((id, other), what, until);
            self.network.burst((other, id), what, until);
        }
        self.seats.len() > 1
    }

    /// Cuts links for a while; now and then both ends are notified.
    fn cut(&mut self, seat: usize, links: fn(&Self, usize) -> Vec<Link>) -> bool {
        if self.seats.len() < 2 {
            return false;
        }
        let links = links(self, seat);
        for (from, to) in &links {
            self.network.cut(*from, *to);
        }
        if self.choices.chance(Site::Nemesis, 400_000) {
            for (from, to) in &links {
                self.notices(place(*from), *to);
            }
        }
        let can = !links.is_empty();
        let at = self.now + self.a_while();
        self.push(at, Event::Mend(Remedy::Links(links)));
        can
    }

    /// Cuts a machine off from all others until this time.
    pub(crate) fn isolate_until(&mut self, seat: usize, until: u64) {
        let links = self.all_links(seat);
        for (from, to) in &links {
            self.network.cut(*from, *to);
        }
        self.push(until, Event::Mend(Remedy::Links(links)));
    }

    /// Between a machine and one other, both ways.
    fn one_link(&self, seat: usize) -> Vec<Link> {
        both(self.seats[seat].id, *self.choices.pick(Site::Nemesis, &self.others(seat))).into()
    }

    /// A machine receives from all and reaches none, or the other way round.
    fn one_way(&self, seat: usize) -> Vec<Link> {
        let id = self.seats[seat].id;
        let is_mute = self.choices.chance(Site::Nemesis, 500_000);
        let way = |other| if is_mute { (id, other) } else { (other, id) };
        self.others(seat).into_iter().map(way).collect()
    }

    /// Between two halves of the others: only this machine reaches both.
    fn bridge(&self, seat: usize) -> Vec<Link> {
        let others = self.others(seat);
        let (left, right) = others.split_at(others.len() / 2);
        let pairs = left.iter().flat_map(|left| right.iter().map(move |right| (*left, *right)));
        pairs.flat_map(|(left, right)| both(left, right)).collect()
    }

    /// Between a machine and all others.
    fn all_links(&self, seat: usize) -> Vec<Link> {
        let id = self.seats[seat].id;
        self.others(seat).into_iter().flat_map(|other| both(id, other)).collect()
    }

    fn reset(&mut self, seat: usize) -> bool {
        let id = self.seats[seat].id;
        let others = self.others(seat);
        for other in &others {
            self.notices(seat, *other);
            self.notices(place(*other), id);
        }
        !others.is_empty()
    }

    // Disks.

    /// One of the next calls of this kind fails.
    fn fail_call(&mut self, seat: usize, call: CallFault) -> bool {
        self.trouble(seat, |_, _, _| {});
        let after = self.choices.choose(Site::Nemesis, 4);
        self.seats[seat].disk.fail(call, after);
        true
    }

    /// Something is wrong with a disk for a while.
    fn trouble(&mut self, seat: usize, make: fn(&Self, &SimDisk, u64)) -> bool {
        let until = self.now + self.a_while();
        make(self, &self.seats[seat].disk, until);
        self.push(until, Event::Mend(Remedy::Disk(seat)));
        true
    }

    /// Whether everything on this disk may be lost.
    fn may_lose(&self, seat: usize) -> bool {
        let allows = |group: &Group| {
            self.atlas.allows(self.seats[seat].id, &self.disks_of(group), &group.oracle.possible())
        };
        self.swarm.class != Class::Undamaged && self.groups().all(allows)
    }

    fn damage(&mut self, seat: usize, kind: DamageKind) -> bool {
        if !self.may_lose(seat) || self.seats[seat].is_swapped {
            return false;
        }
        let Some(damage) = self.seats[seat].disk.damage(self.now, kind) else { return false };
        let id = self.seats[seat].id;
        self.atlas.strike(id);
        self.tell(|| What::Fault { nodes: vec![id], text: damage.to_string() });
        // The damage stays unnoticed until the next start reads it, and by then it may be purged.
        if !self.seats[seat].is_down() && self.choices.chance(Site::Nemesis, 400_000) {
            self.dies(seat, Crash::Power);
        }
        true
    }

    /// A machine has just started: none of its writes proves yet what it found.
    pub(crate) fn strike_what_was_found(&mut self, seat: usize) -> Check {
        let faults = self.swarm.faults.iter().filter(|fault| fault.is_damage());
        let damages: Vec<Fault> = faults.copied().collect();
        if !damages.is_empty()
            && !self.nemesis.has_stopped
            && self.choices.chance(Site::Nemesis, 100_000)
        {
            let fault = *self.choices.pick(Site::Nemesis, &damages);
            self.inject(fault, seat)?;
        }
        Ok(())
    }

    /// An empty disk replaces the old one. The node returns automatically under its old id, as one
    /// of the first members or as one that waits to be added; nodes that recorded its old disk
    /// ignore it until the operator readmits it.
    fn wipe(&mut self, seat: usize) -> bool {
        let id = self.seats[seat].id;
        let is_allowed = self.atlas.is_damaged(id) || self.may_lose(seat);
        if self.seats[seat].is_swapped || !is_allowed || !self.may_lose_disk(seat) {
            return false;
        }
        let joins = id.get() > self.swarm.nodes || self.choices.chance(Site::Members, 500_000);
        self.wipe_disk(seat, joins);
        true
    }

    pub(crate) fn replace_disk(&mut self, seat: usize) {
        let id = self.seats[seat].id;
        if !self.seats[seat].is_down() {
            self.crash(seat, Crash::Power, "its disk is replaced");
        }
        let machine = &mut self.seats[seat];
        machine.disk.wipe();
        machine.is_initialized = false;
        machine.halted = None;
        machine.was_replaced = true;
        machine.incarnation = None;
        self.each_group(|world| {
            let under_way = std::mem::take(&mut world.seats[seat].under_way);
            world.group.oracle.wiped(id, &under_way);
        });
        self.atlas.replaced(id);
        self.start_later(seat);
    }

    /// Two machines get each other's disk, and must refuse to start with it.
    fn swap(&mut self, seat: usize) -> bool {
        let fits = |seat: &usize| {
            let machine = &self.seats[*seat];
            machine.is_initialized && !machine.is_out && !self.atlas.is_damaged(machine.id)
        };
        let is_busy = self.seats.iter().any(|machine| machine.is_swapped);
        let others: Vec<usize> = (0..self.seats.len()).filter(|o| *o != seat && fits(o)).collect();
        if is_busy || !fits(&seat) || others.is_empty() {
            return false;
        }
        let other = *self.choices.pick(Site::Nemesis, &others);
        for machine in [seat, other] {
            self.unplug(machine);
        }
        self.seats[seat].disk.swap(&self.seats[other].disk);
        for machine in [seat, other] {
            self.seats[machine].is_swapped = true;
            let life = self.seats[machine].life;
            self.push(self.now + MILLIS, Event::Start { seat: machine, life });
        }
        let at = self.now + SECONDS + self.a_while();
        self.push(at, Event::Mend(Remedy::Swap));
        true
    }

    /// A machine is switched off, and with it goes what its memory held of the disk.
    fn unplug(&mut self, seat: usize) {
        self.crash(seat, Crash::Power, "is switched off to exchange disks");
    }

    /// Each machine has its own disk again.
    pub(crate) fn unswap(&mut self) {
        let swapped: Vec<usize> =
            (0..self.seats.len()).filter(|seat| self.seats[*seat].is_swapped).collect();
        let [one, other] = swapped[..] else { return };
        for seat in [one, other] {
            self.unplug(seat);
            self.seats[seat].is_swapped = false;
        }
        self.seats[one].disk.swap(&self.seats[other].disk);
        for seat in [one, other] {
            self.start_later(seat);
        }
    }

    /// A fault ends.
    pub(crate) fn mend(&mut self, remedy: Remedy) {
        if self.nemesis.has_stopped {
            return;
        }
        match remedy {
            Remedy::Links(links) => {
                for (from, to) in links {
                    self.network.mend(from, to);
                }
            }
            Remedy::Clock(seat) => {
                self.seats[seat].clock.set_rate(self.now, TRUE_RATE);
                self.clock_changed(seat);
            }
            Remedy::Disk(seat) => {
                self.seats[seat].disk.heal();
                self.seats[seat].disk.set_short(self.swarm.disk.short);
            }
            Remedy::Leading(seat) => self.avoid_leading(seat, false),
            Remedy::Swap => self.unswap(),
            Remedy::Power { seat, life, crash } => {
                if self.seats[seat].life == life {
                    self.dies(seat, crash);
                }
            }
        }
    }
}
