//! The incidents that a cluster with a past has to heal by itself.

use std::collections::BTreeSet;

use raft_core::{EntryId, Membership, Term};

use super::Stage;
use crate::choice::Site;
use crate::disk::Crash;
use crate::oracle::Check;
use crate::simulation::Simulation;
use crate::simulation::event::Event;
use crate::trace::What;

/// An incident, with the state of the cluster before it.
#[derive(Clone, Debug)]
pub(crate) struct Incident {
    began_at: u64,
    pub(super) membership: Membership,
    /// The hashes of the committed entries.
    pub(super) committed: Vec<u64>,
    /// The machines whose disks were wiped or set back.
    pub(super) forgetful: BTreeSet<usize>,
    /// The machine whose disk hangs or is full, or some of whose links are cut.
    pub(super) sick: Option<(usize, Sickness)>,
    /// The term and the membership of each node when the time to heal was over.
    pub(super) healed: Option<Vec<Option<(Term, EntryId)>>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sickness {
    Disk,
    Links,
}

/// The time to heal, and the time after it in which nothing may change, in the longest election
/// timeouts.
const HEALING_TIMEOUTS: u64 = 25;
const REST_TIMEOUTS: u64 = 8;

/// Stopped members restart only this early in an incident, so that the cluster can come to rest.
const RESTART_TIMEOUTS: u64 = 17;

impl Simulation {
    pub(super) fn begin_incident(&mut self, leader: usize) {
        let Some(state) = self.state(leader) else { return };
        let commit = usize::try_from(state.commit_index().get()).unwrap_or(usize::MAX);
        let hashes = &self.group.oracle.images[leader].hashes;
        let mut incident = Incident {
            began_at: self.now,
            membership: state.membership().clone(),
            committed: hashes.iter().take(commit).copied().collect(),
            forgetful: BTreeSet::new(),
            sick: None,
            healed: None,
        };
        let running: Vec<usize> =
            (0..self.machines.len()).filter(|it| self.has_data(*it)).collect();
        let any = *self.choices.pick(Site::Operator, &running);
        let victim = *self.choices.pick(Site::Operator, &[leader, any, any]);
        let (nodes, kind) =
            (vec![self.machines[victim].id], self.choices.choose(Site::Operator, 7));
        // Only such a member can bootstrap a second cluster with the ID of the first.
        let first = &self.machines[0].installation;
        let lists_only_itself = first.listed == 1 && !first.has_moved;
        let text = match kind {
            _ if lists_only_itself && self.choices.chance(Site::Operator, 600_000) => {
                self.lose_disks_unseen(&running, &mut incident)
            }
            0 => self.replace_machine(victim),
            1 => self.break_disk(victim, &mut incident),
            2 => self.cut_some_links(victim, &mut incident),
            3 => self.lose_disks_unseen(&running, &mut incident),
            _ => self.lose_disks(&running, &mut incident),
        };
        self.record(|| What::Fault { nodes, text: format!("incident: {text}") });
        self.stage = Stage::Healing(Box::new(incident));
    }

    fn replace_machine(&mut self, victim: usize) -> &'static str {
        if let Some(new) = self.machines.iter().position(|machine| machine.life == 0) {
            self.power_off(victim);
            self.power_on(new);
        }
        "a machine is replaced by one with another address"
    }

    fn break_disk(&mut self, victim: usize, incident: &mut Incident) -> &'static str {
        incident.sick = Some((victim, Sickness::Disk));
        // A host waits for room on a full disk, so its node sees the same in both cases.
        self.machines[victim].disk.hang_until(self.end_of(incident) + self.parameters.election_ns);
        "a disk hangs or is full"
    }

    fn cut_some_links(&mut self, victim: usize, incident: &mut Incident) -> &'static str {
        incident.sick = Some((victim, Sickness::Links));
        let id = self.machines[victim].id;
        for other in self.machines.iter().filter(|other| other.id != id) {
            if self.choices.chance(Site::Operator, 700_000) {
                self.network.cut(id, other.id);
                self.network.cut(other.id, id);
            }
        }
        "links are cut"
    }

    /// Wipes disks or sets them back, also that of a retired member. All machines may lose power.
    fn lose_disks(&mut self, running: &[usize], incident: &mut Incident) -> &'static str {
        let loses_power = self.choices.chance(Site::Operator, 400_000);
        let copy_ppm = *self.choices.pick(Site::Operator, &[0, 500_000, 1_000_000]);
        let is_retired = !incident.membership.members().contains_key(&self.machines[0].id);
        for machine in running.iter().copied().chain(is_retired.then_some(0)) {
            let is_hit = self.choices.chance(Site::Operator, 400_000);
            let has_copy = self.machines[machine].copy.is_some() && running.contains(&machine);
            if is_hit && has_copy && self.choices.chance(Site::Operator, copy_ppm) {
                self.set_back(machine);
            } else if is_hit {
                self.replace_disk(machine);
                let late = *self.choices.pick(Site::Operator, &[0, 0, 7]);
                let own = &mut self.machines[machine].installation;
                own.ids = None;
                own.resolves_at = self.now + late * self.parameters.election_max_ns();
            } else if loses_power && running.contains(&machine) {
                self.power_off(machine);
            } else {
                continue;
            }
            incident.forgetful.extend(is_hit.then_some(machine));
            self.power_on(machine);
        }
        "disks are wiped or set back"
    }

    /// Gives the group every chance to fork: the first member is wiped or set back, or a majority
    /// is set back, while all members that remember are down.
    fn lose_disks_unseen(&mut self, running: &[usize], incident: &mut Incident) -> &'static str {
        let began_alone =
            self.parameters.nodes == 1 && self.choices.chance(Site::Operator, 800_000);
        let wipes = began_alone && self.choices.chance(Site::Operator, 600_000);
        let hits = if began_alone { 1 } else { running.len() / 2 + 1 };
        for (position, machine) in running.iter().copied().enumerate() {
            if position >= hits || !wipes && self.machines[machine].copy.is_none() {
                self.power_off(machine);
                self.power_on_after(machine, 5);
                continue;
            }
            if wipes {
                self.replace_disk(machine);
                self.machines[machine].installation.ids = None;
            } else {
                self.set_back(machine);
            }
            incident.forgetful.insert(machine);
            self.start_after(machine, 0);
        }
        "disks are wiped or set back while the other members are down"
    }

    /// Now and then restarts a member that has stopped serving, which must not make it serve again.
    fn restart_stopped_members(&mut self) {
        for machine in 0..self.machines.len() {
            let is_stopped =
                self.machines[machine].process().is_some_and(|it| it.raft.is_stopped());
            if is_stopped && self.choices.chance(Site::Operator, 50_000) {
                self.power_off(machine);
                self.start_after(machine, 0);
            }
        }
    }

    pub(super) fn power_off(&mut self, machine: usize) {
        if !self.machines[machine].is_down() {
            self.crash(machine, Crash::Power, "is switched off");
            self.peers_may_notice(machine);
        }
        self.machines[machine].is_out = true;
    }

    pub(super) fn power_on(&mut self, machine: usize) {
        self.power_on_after(machine, 0);
    }

    /// Starts a machine at a random time after this many of the longest election timeouts.
    fn power_on_after(&mut self, machine: usize, timeouts_min: u64) {
        if self.machines[machine].is_down() {
            let timeout = self.parameters.election_max_ns();
            let timeouts = *self.choices.pick(Site::Operator, &[1, 3, 8]);
            let delay = self.choices.choose(Site::Operator, timeouts * timeout);
            self.start_after(machine, timeouts_min * timeout + delay);
        }
    }

    fn start_after(&mut self, machine: usize, delay_ns: u64) {
        let target = &mut self.machines[machine];
        if target.is_down() {
            // This start takes the place of any that is scheduled.
            (target.is_out, target.life) = (false, target.life + 1);
            let life = target.life;
            self.push(self.now + delay_ns, Event::Start { machine, life });
        }
    }

    fn end_of(&self, incident: &Incident) -> u64 {
        incident.began_at + (HEALING_TIMEOUTS + REST_TIMEOUTS) * self.parameters.election_max_ns()
    }

    /// Checks the outcome of the incident once its time is over, and begins the next one.
    pub(super) fn watch_incident(&mut self) -> Check {
        let terms = self.terms_and_memberships();
        let Stage::Healing(incident) = &mut self.stage else { return Ok(()) };
        if self.now >= incident.began_at + HEALING_TIMEOUTS * self.parameters.election_max_ns() {
            incident.healed.get_or_insert(terms);
        }
        let incident = incident.clone();
        self.check_intact_quorum_serves(&incident)?;
        if self.now < incident.began_at + RESTART_TIMEOUTS * self.parameters.election_max_ns() {
            self.restart_stopped_members();
        }
        if self.now < self.end_of(&incident) {
            return self.resolve_stop().map(drop);
        }
        self.check_outcome(&incident)?;
        let goes_on = incident.sick.is_none() && !self.group.oracle.is_forked;
        match self.serving_leader().filter(|_| goes_on && self.step < self.setup.events) {
            Some(leader) => self.begin_incident(leader),
            None => self.group.is_finished = true,
        }
        Ok(())
    }
}
