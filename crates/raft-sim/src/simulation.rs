//! A simulation: machines with disks and clocks, a network, clients and faults, in virtual time.
//!
//! * The machines run the production code: `RaftNode`, `FileStorage`, `Applier` and the codec. The
//!   simulation is their host and makes no decision of the protocol.
//! * Every random choice comes from one stream, and idle time is skipped. Nothing depends on an
//!   address, a hash order or a real clock.
//! * After every event the oracles check the node it touched. The first failure ends the run.

mod backups;
mod blobs;
mod client_checks;
mod clients;
pub(crate) mod clock;
mod databases;
mod disk_queue;
mod driver;
pub(crate) mod event;
pub(crate) mod group;
mod group_clock;
pub(crate) mod habits;
mod healing;
mod inputs;
mod liveness;
pub(crate) mod machine;
pub(crate) mod network;
mod operations;
mod operator;
pub(crate) mod overload;
pub(crate) mod pasts;
mod phases;
mod process;
mod queue;
pub(crate) mod regions;
mod reports;
mod sessions;
mod slow_members;
mod snapshots;
mod split_checks;
pub(crate) mod splits;
mod startups;
mod verdicts;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use raft_core::{Body, Founding, Message, NodeId, RaftNode, Role};

use crate::checked_state_machine::{StateMachineChecks, StateMachines};
use crate::choice::{Choices, Site, mix};
use crate::coverage::{Coverage, Fault};
use crate::disk::SimDisk;
use crate::faults::damage_rules::{DamageRules, Disk};
use crate::faults::nemesis::Nemesis;
use crate::faults::parameters::{Fixed, Parameters};
use crate::oracle::members::recorded;
use crate::oracle::{Check, ElectionRules, Failure};
use crate::script::{Control, notation};
use crate::timed::TimedShard;
use crate::trace::{ProcessState, Trace, TraceEvent, What};
use crate::workload::Workload;

pub(crate) use self::client_checks::{HistoryChecker, Search};
use self::event::Event;
use self::group::Group;
use self::group_clock::GroupClocks;
use self::inputs::Input;
use self::machine::Machine;
use self::network::{Network, Packet, machine_of};
use self::overload::{Overload, ProcessThrottle};
use self::queue::Queue;
use self::slow_members::SlowMembers;
use self::splits::{Descent, NEW_GROUPS, Splitting};

/// Everything that defines a simulation, except its random choices.
#[derive(Clone)]
pub(crate) struct Setup {
    pub(crate) state_machines: Arc<dyn StateMachines>,
    pub(crate) workload: Arc<dyn Workload>,
    pub(crate) history_checker: Option<Arc<dyn HistoryChecker>>,
    pub(crate) fixed: Fixed,
    /// Number of events with faults (the storm), before a core of machines is healed.
    pub(crate) events: u64,
    /// The number of groups; `None`: the seed decides.
    pub(crate) groups: Option<usize>,
    pub(crate) splitting: Option<Splitting>,
    /// The chance, in a million, of a run with a past (`pasts.rs`).
    pub(crate) past_ppm: u64,
    /// The share of the runs, in a million, in which state machines are databases.
    pub(crate) database_ppm: u64,
    /// The share of the runs, in a million, in which a `TimedShard` replaces the state machine.
    pub(crate) clock_ppm: u64,
    /// The share of the runs with one group and a storm, in a million, that are overloaded.
    pub(crate) overload_ppm: u64,
}

/// The state of one run.
pub(crate) struct Simulation {
    pub(crate) choices: Choices,
    pub(crate) parameters: Parameters,
    pub(crate) setup: Setup,
    pub(crate) now: u64,
    pub(crate) step: u64,
    /// The events to come, each with the position of its group.
    pub(crate) queue: Queue<(usize, Event)>,
    pub(crate) machines: Vec<Machine>,
    pub(crate) network: Network,
    /// The group in focus, which most methods work on; see `group.rs`.
    pub(crate) group: Group,
    other_groups: Vec<Group>,
    pub(crate) damage_rules: DamageRules,
    pub(crate) nemesis: Nemesis,
    slow_members: SlowMembers,
    /// The throttle of each machine, in an overloaded run.
    throttles: BTreeMap<usize, ProcessThrottle>,
    /// Set if the state machines use the group's clock.
    clocks: Option<GroupClocks>,
    /// How long election timeouts may become where they adapt to the network, in nanoseconds.
    pub(crate) adaptive_ns: Option<u64>,
    pub(crate) coverage: Coverage,
    pub(crate) tickets: u64,
    /// How often a process ended without warning.
    pub(crate) crashes: u64,
    /// How often a replica was deleted.
    pub(crate) departures: u64,
    /// What a script holds back, and its transcript; `None` if choices are random.
    pub(crate) script: Option<Control>,
    stage: pasts::Stage,
    hash: [u64; 2],
    /// Whether the run ends early, because something happened after which version 0.1 promises
    /// nothing.
    pub(crate) is_over: bool,
    /// Maximum number of events.
    step_max: u64,
}

/// The result of a run.
#[derive(Debug)]
pub(crate) struct Outcome {
    pub(crate) failure: Option<Failure>,
    pub(crate) hash: [u64; 2],
}

/// A run fails if more events are pending, because then events multiply without bound.
const QUEUE_MAX: usize = 200_000;

/// The reason in the trace for a packet whose sender the receiver does not admit.
const NOT_ADMITTED: &str = "not let in";

/// The step limit counts a storm as at least this many events for each group, so that the liveness
/// part has enough steps after a short storm, too.
const LENGTH_MIN: u64 = 10_000;

/// A run fails if it takes more than this multiple of the events of its storm.
const LENGTH_MAX: u64 = 60;

impl Simulation {
    pub(crate) fn new(choices: Choices, mut setup: Setup) -> Self {
        let is_timed_shard = choices.chance(Site::Clock, setup.clock_ppm);
        if is_timed_shard {
            setup.state_machines = Arc::new(Arc::new(StateMachineChecks::new(TimedShard::default)));
        }
        let has_clock = setup.state_machines.has_clock();
        let mut parameters = Parameters::draw(&choices, &setup.fixed);
        parameters.groups = setup.groups.unwrap_or(parameters.groups);
        if setup.splitting.is_some() || has_clock {
            // Version 0.1 has neither splits nor a group clock.
            parameters.founding = Some(Founding::Unanimous);
            (parameters.upgrades, parameters.records_disks) = (false, true);
        }
        if setup.splitting.is_some() {
            parameters.groups = setup.groups.unwrap_or(1) + NEW_GROUPS;
        }
        let has_past = setup.past_ppm > 0 && choices.chance(Site::Core, setup.past_ppm);
        parameters.is_confirmed_new &= !has_past;
        let parameters = if has_past { parameters.with_past(&choices) } else { parameters };
        let mut parameters =
            if setup.fixed.is_regional { parameters.without_disturbance() } else { parameters };
        parameters.has_slow_members = parameters.suits_slow_members(&setup.fixed);
        let suits_overload = parameters.groups == 1 && !has_past && !setup.fixed.is_regional;
        if suits_overload && choices.chance(Site::Overload, setup.overload_ppm) {
            parameters.overload = Some(Overload::draw(&choices));
        }
        let nodes = usize::try_from(parameters.machines).expect("a simulation has few nodes");
        let adapts =
            choices.chance(Site::Members, 250_000) && !setup.fixed.is_regional && !has_past;
        let adaptive_ns = adapts.then(|| 2 * parameters.election_max_ns());
        let mut simulation = Self::powered_off(choices, setup, parameters, adaptive_ns);
        for machine in 0..nodes {
            // Some machines start late, so that their first start meets faults, too.
            let is_late = simulation.choices.chance(Site::Nemesis, 300_000);
            let at =
                if is_late { simulation.random_time(simulation.parameters.fault_ns) } else { 0 };
            // A machine that joins later is started by the operator.
            if !simulation.machines[machine].joins {
                simulation.push(at, Event::Start { machine, life: 0 });
            }
        }
        if has_clock {
            // A user's state may need the time for every command, and an upgrade is a fault.
            let is_calm = has_past || simulation.setup.fixed.is_regional;
            simulation.begin_group_clocks(is_timed_shard && !is_calm);
        }
        simulation.draw_regions();
        simulation.each_group(|it| {
            if it.has_begun() { it.start_operator() } else { it.schedule_split() }
        });
        simulation.each_group(|it| {
            if it.has_begun() {
                it.start_clients();
            }
        });
        simulation.start_crowd();
        simulation.arm_damage();
        simulation.schedule_habit();
        simulation.schedule_slowness();
        if !simulation.parameters.faults.is_empty() {
            let at = simulation.random_time(simulation.parameters.fault_ns);
            simulation.push(at, Event::DrawFault);
        }
        simulation
    }

    /// Creates a simulation whose machines are switched off, and in which no event is scheduled.
    pub(crate) fn powered_off(
        choices: Choices,
        setup: Setup,
        parameters: Parameters,
        adaptive_ns: Option<u64>,
    ) -> Self {
        let nodes = usize::try_from(parameters.machines).expect("a simulation has few nodes");
        let idle_ns = parameters.idle_heartbeat_ns().unwrap_or_default();
        let latest_ns = adaptive_ns.unwrap_or_else(|| parameters.election_max_ns()) + 2 * idle_ns;
        let machines = (1..=parameters.machines).filter_map(NodeId::new).map(|id| {
            let disk = SimDisk::new(parameters.disk, choices.clone());
            Machine::new(id, disk, parameters.groups, id.get() > parameters.nodes)
        });
        let group = |position| {
            let oracle = parameters.oracle();
            let timeouts = [parameters.election_ns, latest_ns].map(Duration::from_nanos);
            let rules = ElectionRules::new(nodes, timeouts, parameters.pre_vote);
            let has_splits = setup.splitting.is_some();
            let checker = setup.state_machines.state_machine_checker(has_splits);
            let is_new = has_splits && position + NEW_GROUPS >= parameters.groups;
            Group {
                descent: is_new.then(Descent::default),
                ..Group::new(position, oracle, rules, checker)
            }
        };
        Self {
            now: 0,
            step: 0,
            queue: Queue::new(),
            machines: machines.collect(),
            network: Network::new(nodes, parameters.network),
            group: group(0),
            other_groups: (1..parameters.groups).map(group).collect(),
            damage_rules: DamageRules::new(parameters.class),
            nemesis: Nemesis::default(),
            slow_members: SlowMembers::default(),
            throttles: BTreeMap::new(),
            clocks: None,
            adaptive_ns,
            coverage: Coverage::default(),
            tickets: 0,
            crashes: 0,
            departures: 0,
            script: None,
            stage: pasts::Stage::default(),
            hash: [0x243f_6a88_85a3_08d3, 0x1319_8a2e_0370_7344],
            is_over: false,
            step_max: u64::MAX,
            choices,
            parameters,
            setup,
        }
    }

    /// Keeps a trace and a journal of each group, for a report.
    pub(crate) fn traced(mut self) -> Self {
        self.each_group(|simulation| {
            let nodes = simulation.machines.iter().map(|machine| machine.id).collect();
            simulation.group.trace = Some(Trace { nodes, events: Vec::new() });
            simulation.group.state_machine_checker.keep_journal();
        });
        self
    }

    /// Ends the run after `step_max` events. Reaching this limit is not a failure.
    pub(crate) fn up_to(mut self, step_max: u64) -> Self {
        self.step_max = step_max;
        self
    }

    /// Runs to the end.
    pub(crate) fn run(&mut self) -> Outcome {
        let mut failure = self.restore_at_the_start().and_then(|()| self.begin_past()).err();
        while failure.is_none() && !self.is_finished() && self.step < self.step_max {
            failure = self.next().err().filter(|_| !self.is_over);
        }
        failure =
            failure.or_else(|| self.try_each_group(|simulation| simulation.check_clients()).err());
        failure = failure.or_else(|| self.try_backups().and_then(|()| self.try_operations()).err());
        failure = failure.or_else(|| self.try_startups().err());
        if let Some(failure) = &mut failure {
            if self.group_count() > 1 {
                failure.statement = format!("in group {}, {}", self.group.id(), failure.statement);
            }
            let (node, text) = (failure.node, failure.to_string());
            self.record(|| What::Failure { node, text });
        }
        self.add_to_hash(self.group.oracle.committed() as u64);
        Outcome { failure, hash: self.hash }
    }

    fn is_finished(&self) -> bool {
        self.is_over || self.groups().all(|group| group.is_finished)
    }

    /// The number of events of the storm. Each further group adds only half of them, to keep runs
    /// short.
    fn storm_events(&self) -> u64 {
        self.setup.events.saturating_mul(self.group_count() as u64 + 1) / 2
    }

    /// Handles the next event, and ends the storm when its events are used up.
    fn next(&mut self) -> Check {
        let Some((at, (group, event))) = self.queue.pop() else {
            return Err(Failure::new("progress", "no event is left"));
        };
        self.now = self.now.max(at);
        self.step += 1;
        self.focus(group);
        if self.queue.len() > QUEUE_MAX
            || self.step
                > self
                    .storm_events()
                    .max(LENGTH_MIN * self.group_count() as u64)
                    .saturating_mul(LENGTH_MAX)
        {
            let text = format!("{} events to come after {}", self.queue.len(), self.step);
            return Err(Failure::new("progress", text));
        }
        self.group.oracle.set_time(self.now);
        self.add_to_hash(self.now);
        if self.group.liveness.is_none() && self.step >= self.storm_events() {
            if self.setup.fixed.is_regional {
                self.end_regions()?;
            } else if self.parameters.past.is_none() {
                self.end_doubts();
                self.begin_liveness();
            }
        }
        self.dispatch(event)?;
        self.review_throttles()
    }

    pub(crate) fn dispatch(&mut self, event: Event) -> Check {
        let Some(machine) = event.machine() else { return self.handle(event) };
        if let Some(backlog) = &mut self.machines[machine].backlog {
            backlog.push((self.group.position, event));
            return Ok(());
        }
        if let Some(at) = self.starved_until(machine) {
            self.push(at, event);
            return Ok(());
        }
        self.handle(event)
    }

    fn handle(&mut self, event: Event) -> Check {
        match event {
            Event::Arrive(packet) => self.arrive(&packet),
            Event::Timer { machine, life, at } => self.timer(machine, life, at),
            Event::Drive { machine, life } => self.on_drive(machine, life),
            Event::Turn { machine, life, ends } => self.on_turn(machine, life, ends),
            Event::DiskDone { machine, life } => self.disk_done(machine, life),
            Event::Applied { machine, life } => self.application_done(machine, life),
            Event::Ready { machine, life } => self.ready(machine, life),
            Event::Stopped { machine, life } => {
                self.stopped(machine, life);
                Ok(())
            }
            Event::Start { machine, life } => self.start(machine, life),
            Event::Resume { machine } => {
                self.resume(machine);
                Ok(())
            }
            Event::Unreachable { machine, life, peer } => {
                self.try_each_group(|simulation| simulation.unreachable(machine, life, peer))
            }
            Event::Connected { machine, life, peer } => self.connected(machine, life, peer),
            Event::Client { client, at } => {
                self.on_client_due(client, at);
                Ok(())
            }
            Event::Request { client, ticket, machine } => self.on_request(client, ticket, machine),
            Event::GiveUp { client, operation } => {
                self.give_up(client, operation);
                Ok(())
            }
            Event::SendKept { to } => {
                self.send_kept(to);
                Ok(())
            }
            Event::ChunkRequested(request) => {
                self.on_chunk_request(request);
                Ok(())
            }
            Event::ChunkReceived { request, chunk } => self.on_chunk(&request, chunk),
            Event::ChunkTimeout { machine, life, fetch, asked } => {
                self.on_chunk_timeout(machine, life, fetch, asked)
            }
            Event::Measure { machine, life } => self.measure(machine, life),
            Event::MoveSlowness => {
                self.on_move_slowness();
                Ok(())
            }
            Event::ChangeClock => self.change_clock(),
            Event::FinishUpgrade => {
                self.finish_upgrade();
                Ok(())
            }
            Event::DrawFault => self.draw_fault(),
            Event::Habit => self.act_carelessly(),
            Event::Operate => self.operate(),
            Event::Survey => self.continue_past(),
            Event::Split => self.continue_split(),
            Event::Forget { machine, life, ticket } => {
                self.forget((machine, life), ticket);
                Ok(())
            }
            Event::Exchange(exchange) => self.continue_exchange(exchange),
            Event::Repair(repair) => {
                self.repair(repair);
                Ok(())
            }
            Event::CheckLiveness => self.check_liveness(),
        }
    }

    pub(crate) fn push(&mut self, at: u64, event: Event) {
        let Some(event) = self.hold_back(event) else { return };
        let tie = if self.parameters.permutes { self.choices.choose(Site::Tie, 4) } else { 0 };
        self.queue.push(at, tie, (self.group.position, event));
    }

    /// Draws a time between a quarter of `mean` and twice `mean` from now.
    pub(crate) fn random_time(&self, mean: u64) -> u64 {
        self.now + self.choices.between(Site::Nemesis, mean / 4, 2 * mean)
    }

    // Hash and trace.

    /// Mixes a word into the hash of the run, by which two runs of a seed are compared.
    pub(crate) const fn add_to_hash(&mut self, word: u64) {
        self.hash[0] = mix(self.hash[0] ^ word);
        self.hash[1] = self.hash[1].rotate_left(23).wrapping_mul(0x9fb2_1c65_1e98_df25) ^ word;
    }

    /// Records an event, if the trace is kept. All groups see what happens to a machine.
    pub(crate) fn record(&mut self, what: impl FnOnce() -> What) {
        let Some(trace) = &mut self.group.trace else { return };
        let event = TraceEvent { step: self.step, at: self.now, what: what() };
        if matches!(event.what, What::Process { .. } | What::Fault { .. }) {
            let others = self.other_groups.iter_mut().filter_map(|group| group.trace.as_mut());
            others.for_each(|other| other.events.push(event.clone()));
        }
        trace.events.push(event);
    }

    pub(crate) fn record_process(&mut self, machine: usize, state: ProcessState, text: &str) {
        let node = self.machines[machine].id;
        self.add_to_hash(0x70 ^ state as u64);
        self.record(|| What::Process { node, state, text: text.to_owned() });
    }

    // Messages.

    /// Sends the messages of a node, after the oracles have checked them. Returns `false` if the
    /// node crashed between two messages.
    pub(crate) fn send(&mut self, machine: usize, messages: Vec<Message>) -> Result<bool, Failure> {
        for message in messages {
            self.record_step(|recorder| recorder.sent(&message));
            if matches!(message.body, Body::TimeoutNow) {
                self.check_timeout_now(machine, &message)?;
            }
            let leader =
                self.machines[machine_of(message.to)].process().map(|other| other.raft.state());
            self.group.oracle.check_sent(&message, leader)?;
            if !self.group.oracle.is_forked {
                self.group.election_rules.check_sent(&message)?;
            }
            self.post(machine, &message);
            if self.count_effect(machine) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Checks the successor to which a leader sends `TimeoutNow`, and notes that a transfer has
    /// begun.
    fn check_timeout_now(&mut self, machine: usize, message: &Message) -> Check {
        let target = &mut self.machines[machine];
        let leader = target.process().map(|process| process.raft.state());
        let leader = leader.filter(|state| matches!(state.role(), Role::Leader(_)));
        leader.map_or(Ok(()), |state| self.group.oracle.check_successor(message, state))?;
        target.is_transferring = true;
        Ok(())
    }

    fn post(&mut self, machine: usize, message: &Message) {
        let (from, to) = (message.from.node, message.to);
        if message.body.is_bulk() && !self.network.has_room(from, to) {
            return self.unsent(machine, message);
        }
        self.occupy_link(message);
        let posted = self.network.send(self.now, self.group.position, message, &self.choices);
        self.narrate_message(message, posted.vanished.is_some());
        let phases = self.phases(machine_of(from)).and(self.phases(machine_of(to)));
        for (fault, met) in [
            (Fault::Loss, posted.vanished == Some("lost")),
            (Fault::Double, posted.arrivals.len() > 1),
            (Fault::Reorder, posted.overtakes),
            (Fault::Corrupt, posted.arrivals.first().is_some_and(|(_, packet)| packet.is_damaged)),
        ] {
            if met {
                self.coverage.hit(fault, phases);
            }
        }
        if self.group.trace.is_some() {
            self.record_sent(message, &posted);
        }
        for (at, packet) in posted.arrivals {
            self.add_to_hash(u64::from(raft_core::Checksum::of(&packet.frame).get()));
            self.push(at, Event::Arrive(packet));
        }
    }

    fn message_text(&self, message: &Message) -> String {
        notation::message_with(self.setup.state_machines.texts(), message)
    }

    fn record_sent(&mut self, message: &Message, sent: &network::Sent) {
        let (from, to, text) = (message.from.node, message.to, self.message_text(message));
        let is_heartbeat = network::is_heartbeat(message);
        if let Some(why) = sent.vanished {
            let (packet, text) = (sent.number, text.clone());
            self.record(|| What::Sent { packet, from, to, text, is_heartbeat });
            self.record(|| What::Vanished { packet, why });
        }
        for (_, packet) in &sent.arrivals {
            let (text, packet) = (text.clone(), packet.number);
            self.record(|| What::Sent { packet, from, to, text, is_heartbeat });
        }
    }

    fn send_kept(&mut self, to: Option<NodeId>) {
        if let Some((at, packet)) = self.network.send_kept(self.now, to, &self.choices) {
            self.focus(packet.group);
            self.record_resent(&packet);
            self.push(at, Event::Arrive(packet));
        }
    }

    /// Counts and traces an old message that the network sends again.
    fn record_resent(&mut self, packet: &Packet) {
        let phases =
            self.phases(machine_of(packet.to)).and(self.phases(machine_of(packet.from.node)));
        self.coverage.hit(Fault::Late, phases);
        if self.group.trace.is_none() {
            return;
        }
        let (from, to, number) = (packet.from.node, packet.to, packet.number);
        let Some(message) = network::open(packet) else { return };
        let text = format!("{} (again)", self.message_text(&message));
        let is_heartbeat = network::is_heartbeat(&message);
        self.record(|| What::Sent { packet: number, from, to, text, is_heartbeat });
    }

    fn arrive(&mut self, packet: &Packet) -> Check {
        let (machine, number) = (machine_of(packet.to), packet.number);
        let passed = self.network.arrived(packet);
        let message = network::open(packet);
        let refusal = passed.then(|| self.refuse_handshake(packet)).flatten();
        let why = match (&message, passed, self.machines[machine].process()) {
            (_, false, _) => Some("cut"),
            (None, ..) => Some("corrupted"),
            (_, _, None) => Some("no process"),
            _ if refusal.is_some() => refusal,
            (_, _, Some(process)) if !process.raft.admits(packet.from) => Some(NOT_ADMITTED),
            (Some(_), true, Some(_)) => None,
        };
        if let Some(why) = why {
            self.record(|| What::Vanished { packet: number, why });
            if why == NOT_ADMITTED {
                self.check_refused_handshake(packet)?;
            }
            let sender = &mut self.machines[machine_of(packet.from.node)];
            let is_notified =
                why == NOT_ADMITTED && sender.incarnation == Some(packet.from.incarnation);
            if let Some(process) = sender.process_mut().filter(|_| is_notified) {
                process.raft.handle_refused(packet.to);
            }
            return Ok(());
        }
        let to = packet.to;
        self.record(|| What::Arrived { packet: number, to });
        let message = message.expect("it was opened above");
        if !self.queues_inputs() {
            return self.deliver(machine, &message);
        }
        self.queue_input(machine, Input::Message(Box::new(message)));
        self.turn_if_open(machine)
    }

    pub(crate) fn deliver(&mut self, machine: usize, message: &Message) -> Check {
        let now = self.machines[machine].clock.at(self.now);
        let unheard = self.unheard(machine);
        let Some(process) = self.machines[machine].process_mut() else { return Ok(()) };
        let raft = &mut process.raft;
        let node = message.to;
        let before = self.group.election_rules.before(node, raft.state(), now);
        let unscreened = |raft: &RaftNode| {
            let reasons = ["history not compared", "not at its recorded address"];
            reasons.map(|reason| raft.counters().dropped.get(reason).copied())
        };
        let screened_before = unscreened(raft);
        let vote_before = (raft.state().current_term(), raft.state().voted_for());
        raft.handle_message(now, message.clone());
        let vote = (raft.state().current_term(), raft.state().voted_for());
        if raft.counters().dropped.contains_key("malformed membership") && self.script.is_none() {
            let text = format!("{node} calls the entries of {} malformed", message.from.node);
            return Err(Failure::on_node("violation", node, text));
        }
        let is_report =
            matches!(&message.body, Body::FetchEntryResponse(it) if it.id.index.get() == 0);
        let committed = self.group.oracle.last_committed();
        self.group.election_rules.note_floor(node, raft.state(), committed);
        if is_report {
            self.group.election_rules.note_report(node, committed);
        }
        let is_heard =
            unscreened(raft) == screened_before && !is_report && !self.group.oracle.is_forked;
        let is_durable = self.group.oracle.knows_hard_state(node, raft.state());
        let recorded = recorded(raft.state().membership(), message.from.node);
        let is_other = recorded.is_some_and(|recorded| recorded != message.from.incarnation);
        let is_from_leader =
            matches!(message.body, Body::AppendEntries(_) | Body::InstallSnapshot(_));
        // The receiver may ignore a request from a disk other than the recorded one.
        if is_heard && (!is_other || is_from_leader) {
            self.group.election_rules.check_received(
                message,
                before,
                raft.state(),
                is_durable,
                now,
            )?;
        } else if matches!(message.body, Body::RequestVote(_)) {
            self.group.election_rules.restart_timeout(node, now);
        }
        if !self.group.oracle.is_forked {
            self.group.election_rules.check_deadline(node, before, raft, now)?;
        }
        if let Body::RequestVote(request) = &message.body
            && vote != vote_before
            && vote.1 == Some(message.from.node)
        {
            self.check_floor(machine, "votes for", request.last)?;
        }
        self.narrate_unheard(machine, message, &unheard);
        self.check_set_back_is_noticed(machine, message)?;
        let life = self.machines[machine].life;
        self.touched(machine)?;
        if self.parameters.pump_ns == 0
            && self.machines[machine].life == life
            && !self.group.oracle.is_forked
        {
            self.group.election_rules.check_answered(node)?;
        }
        Ok(())
    }

    /// The disks of all machines as the oracle of `group` knows them, for the damage rules.
    pub(crate) fn disks_of<'a>(&self, group: &'a Group) -> Vec<Disk<'a>> {
        let disk = |machine: &Machine| {
            let image = &group.oracle.images[machine_of(machine.id)];
            Disk { node: machine.id, incarnation: image.incarnation, log: &image.log }
        };
        self.machines.iter().map(disk).collect()
    }
}
