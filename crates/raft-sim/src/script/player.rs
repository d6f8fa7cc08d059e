//! Carries out commands on a world that takes them instead of chance, and collects what they made
//! happen.
//!
//! Read next: `control.rs`, what waits for commands; `story.rs`, the recorded lines.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use raft_core::{
    Base, EntryId, HardState, InMemoryStateMachine, Incarnation, Index, Log, Member, Membership,
    Message, NodeId, Payload, Peer, Persist, Proposed, RaftNode, ReadMode, Term, Ticket, Time,
};

use super::change::Asked;
use super::command::{Command, Lane, Link, Order, Which};
use super::settings::Settings;
use super::{Control, notation, transcript};
use crate::checked_state_machine::Examination;
use crate::choice::Choices;
use crate::disk::Crash;
use crate::faults::parameters::Fixed;
use crate::oracle::{Check, Failure, WriteFacts};
use crate::simulation::machine::{DiskJob, SnapshotJob, SnapshotWork};
use crate::simulation::network::{self, Packet};
use crate::simulation::{Ingredients, World};
use crate::workload::Registers;

/// What a script plays on. Empty until `cluster`.
#[derive(Default)]
pub(super) struct Stage {
    world: Option<World>,
}

/// Maximum number of steps of one command.
const STEPS_MAX: usize = 10_000;

/// The result of a command, or why it cannot be carried out.
type Outcome<T = ()> = Result<T, String>;

impl From<Failure> for String {
    fn from(failure: Failure) -> Self {
        failure.to_string()
    }
}

impl Stage {
    /// Carries out a command and returns the lines it made happen.
    pub(super) fn carry_out(&mut self, command: &Command) -> Outcome<Vec<String>> {
        if let Command::Cluster { settings } = command {
            self.world = Some(World::scripted(Settings::parse(settings)?)?);
        } else {
            let world = self.world.as_mut().ok_or("`cluster nodes=…` comes first")?;
            world.obey(command)?;
        }
        let script = self.world.as_mut().and_then(|world| world.script.as_mut());
        Ok(script.map(|script| std::mem::take(&mut script.story)).unwrap_or_default())
    }
}

impl World {
    /// A world with this many nodes, whose disks hold the first membership before the script
    /// begins.
    fn scripted(settings: Settings) -> Outcome<Self> {
        let ingredients = Ingredients {
            machines: Arc::new(Arc::new(Examination::new(InMemoryStateMachine::new))),
            workload: Arc::new(Registers::default()),
            judge: None,
            fixed: Fixed::default(),
            events: 0,
            groups: Some(1),
        };
        let mut world = Self::still(Choices::replay(&[]), ingredients, settings.swarm, None);
        let nodes: Vec<NodeId> = world.seats.iter().map(|seat| seat.id).collect();
        world.script = Some(Control {
            disks: nodes.iter().map(|node| Incarnation::new(node.get().into())).collect(),
            names: vec![String::new(); nodes.len()],
            records_disks: settings.records_disks,
            ..Control::default()
        });
        for node in nodes {
            world.switch_on(node)?;
            world.persist(node)?;
        }
        world.script().story.clear();
        Ok(world)
    }

    fn script(&mut self) -> &mut Control {
        self.script.as_mut().expect("commands come from a script")
    }

    fn obey(&mut self, command: &Command) -> Outcome {
        match command {
            Command::Cluster { .. } => Err("a script has one cluster".into()),
            Command::Given { node, term, vote, log } => {
                let hard = HardState { term: *term, voted_for: *vote, commit: Index::ZERO };
                self.give(*node, hard, log)
            }
            Command::Campaign(node) => self.at(*node, Self::campaign),
            Command::Elect(node) => {
                self.at(*node, Self::campaign)?;
                self.settle()?;
                self.script().story.clear();
                self.tell_status(*node)
            }
            Command::Propose { node, texts } => self.ask_to_propose(*node, texts),
            Command::Read { node, consistency } => self.ask_to_read(*node, *consistency),
            Command::Change { node, asked } => self.ask_to_change(*node, asked),
            Command::Transfer { node, to } => self.ask_to_transfer(*node, *to),
            Command::Snapshot(node) => self.ask_for_snapshot(*node),
            Command::Deliver { link, which } => self.arrive_next(*link, *which),
            Command::Drop { link, which } => self.take_away(*link, *which),
            Command::Duplicate(link) => self.double(*link),
            Command::Hold(link) => said(self.script().links.insert(*link), "the link is held"),
            Command::Release(link) => {
                said(self.script().links.remove(link), "the link is not held")
            }
            Command::Partition(sides) => self.part(sides),
            Command::Cut(link) => said(self.cut_link(*link)?, "the link is cut"),
            Command::Heal => {
                self.network.heal(self.now);
                Ok(())
            }
            Command::Persist(Some(node)) => {
                said(self.persist(*node)?, "this node has no write to finish")
            }
            Command::Persist(None) => self.persist_all(),
            Command::Lane { node, order } => self.order(*node, *order),
            Command::Wipe { node, joins } => self.exchange_disk(*node, *joins),
            Command::Delete(node) => self.delete(*node),
            Command::Copy(node) => self.seat(*node).map(|seat| self.copy_disk(seat)),
            Command::SetBack(node) => self.go_back(*node),
            Command::Crash(node) => self.end(*node),
            Command::Restart(node) => self.restart(*node),
            Command::Tick(node) => self.tick(*node),
            Command::Elapse(span) => self.pass(*span, |_| Ok(())),
            Command::Run(span) => self.pass(*span, Self::settle),
            Command::Settle => self.settle(),
            Command::Unreachable { node, peer } => {
                self.at(*node, |world, seat| world.unreachable(seat, world.seats[seat].life, *peer))
            }
            Command::Inject { from, term, to, words } => {
                self.make_arrive((*from, *to), *term, words)
            }
            Command::Status(Some(node)) => self.tell_status(*node),
            Command::Status(None) => self.tell_all(),
            Command::Log(node) => self.tell_log(*node),
            Command::Disk(node) => self.tell_disk(*node),
            Command::Members(node) => self.tell_members(*node),
            Command::Wire => {
                self.tell_wire();
                Ok(())
            }
            Command::Quietly(command) => {
                let before = self.script().story.len();
                self.obey(command)?;
                self.script().story.truncate(before);
                Ok(())
            }
        }
    }

    // Nodes.

    fn seat(&self, node: NodeId) -> Outcome<usize> {
        let seat = self.seats.iter().position(|seat| seat.id == node);
        seat.ok_or_else(|| format!("there is no {node}"))
    }

    fn running(&self, node: NodeId) -> Outcome<&RaftNode> {
        let process = self.seats[self.seat(node)?].process();
        process.map(|process| &process.raft).ok_or_else(|| format!("{node} is down"))
    }

    /// Acts on a running node, and lets everything follow that needs no command.
    fn at(&mut self, node: NodeId, act: impl FnOnce(&mut Self, usize) -> Check) -> Outcome {
        self.running(node)?;
        self.group.oracle.passes(self.now);
        let seat = self.seat(node)?;
        act(self, seat)?;
        Ok(self.go_on()?)
    }

    fn go_on(&mut self) -> Check {
        while let Some((_, (_, event))) = self.queue.pop() {
            self.happens(event)?;
        }
        Ok(())
    }

    /// Starts a node from its disk.
    fn switch_on(&mut self, node: NodeId) -> Outcome {
        let seat = self.seat(node)?;
        if self.running(node).is_ok() {
            return Err(format!("{node} runs"));
        }
        self.script().names[seat].clear();
        self.start(seat, self.seats[seat].life)?;
        self.go_on()?;
        let name = transcript::name(self.running(node)?);
        self.script().names[seat] = name;
        Ok(())
    }

    fn restart(&mut self, node: NodeId) -> Outcome {
        self.switch_on(node)?;
        self.tell_status(node)
    }

    /// Gives a node a disk of an earlier life, and starts it from there.
    fn give(&mut self, node: NodeId, hard: HardState, log: &[EntryId]) -> Outcome {
        let seat = self.seat(node)?;
        self.replace_disk(seat);
        let opened = self.open_disk(seat).map_err(|error| error.to_string())?;
        let mut storage = opened.host.storage;
        let disk = self.script().disks[seat];
        self.group.oracle.begins(node, disk);
        let entries: Vec<_> = log.iter().copied().map(notation::entry).collect();
        let mut prev = EntryId::ZERO;
        for entry in &entries {
            self.group.oracle.entry(node, prev, entry)?;
            prev = entry.id;
        }
        let created = Base::Created(self.first_members());
        let persist = Persist::unnumbered(hard, Some(created), entries);
        self.group.oracle.wrote(node, &WriteFacts::of(&persist))?;
        let written = raft_storage::write(&mut storage, vec![(self.group.id(), persist)]);
        written.map_err(|error| error.to_string())?;
        drop(storage);
        self.restart(node)
    }

    /// The disk is lost with everything else; the node starts with a new one.
    fn exchange_disk(&mut self, node: NodeId, joins: bool) -> Outcome {
        let seat = self.seat(node)?;
        self.replace_disk(seat);
        self.seats[seat].joins = joins;
        let disk = &mut self.script().disks[seat];
        *disk = Incarnation::new(disk.get() + 16);
        self.restart(node)
    }

    fn delete(&mut self, node: NodeId) -> Outcome {
        self.at(node, |world, seat| {
            world.delete_replica(seat);
            Ok(())
        })
    }

    /// The node starts from the copy of its disk.
    fn go_back(&mut self, node: NodeId) -> Outcome {
        let seat = self.seat(node)?;
        if self.seats[seat].copy.is_none() {
            return Err(format!("{node} has no copy: say `copy {node}` first"));
        }
        self.set_back(seat);
        self.restart(node)
    }

    /// The members that the nodes are configured to begin with.
    fn first_members(&self) -> Membership {
        let nodes = (1..=self.swarm.nodes).filter_map(NodeId::new);
        Membership::bootstrap(nodes.map(|node| (node, Member::default())).collect())
    }

    /// Memory and unfinished writes are lost.
    fn end(&mut self, node: NodeId) -> Outcome {
        self.running(node)?;
        let seat = self.seat(node)?;
        let lost = self.writes(seat).filter(|persist| !persist.is_empty()).count();
        let writes = match lost {
            0 => String::new(),
            1 => ", and with it an unfinished write".into(),
            _ => format!(", and with it {lost} unfinished writes"),
        };
        self.crash(seat, Crash::Power, "crashes");
        self.line(format!("{node} is down{writes}"));
        Ok(())
    }

    // Callers.

    fn ticket(&mut self) -> Ticket {
        let script = self.script();
        script.tickets += 1;
        Ticket::new(script.tickets)
    }

    fn ask_to_propose(&mut self, node: NodeId, texts: &[String]) -> Outcome {
        self.at(node, |world, seat| {
            for text in texts {
                let ticket = world.ticket();
                let proposed = world.propose(seat, Payload::command(text.clone()), ticket)?;
                world.narrate(seat, |_| match proposed {
                    Ok(Proposed::Appended(id)) => format!("appends {id} {text:?} for t{ticket}"),
                    Ok(Proposed::Forwarded(leader)) => {
                        format!("forwards {text:?} to {leader} for t{ticket}")
                    }
                    Err(error) => format!("refuses t{ticket} {text:?}: {error}"),
                });
            }
            world.touched(seat)
        })
    }

    fn ask_to_read(&mut self, node: NodeId, consistency: ReadMode) -> Outcome {
        if let ReadMode::Bounded { age_max } = consistency {
            self.swarm.age_max_ns = u64::try_from(age_max.as_nanos()).unwrap_or(u64::MAX);
        }
        self.at(node, |world, seat| {
            let ticket = world.ticket();
            let asked = world.read(seat, (consistency, Bytes::new()), ticket)?;
            world.narrate(seat, |_| match asked {
                Ok(()) => format!("reads for t{ticket}"),
                Err(error) => format!("refuses t{ticket}, a read: {error}"),
            });
            world.touched(seat)
        })
    }

    fn ask_to_change(&mut self, node: NodeId, asked: &Asked) -> Outcome {
        let disks = self.script().disks.clone();
        let disk = |node| self.seat(node).map_or_else(|_| Incarnation::default(), |at| disks[at]);
        let request = asked.request(disk);
        self.at(node, |world, seat| {
            let ticket = world.ticket();
            let appended = world.change_members(seat, &request, ticket);
            world.narrate(seat, |_| match appended {
                Ok(id) => format!("appends {id}, a membership, for t{ticket}"),
                Err(error) => format!("refuses t{ticket}, a change: {error}"),
            });
            world.touched(seat)
        })
    }

    fn ask_to_transfer(&mut self, node: NodeId, to: Option<NodeId>) -> Outcome {
        self.at(node, |world, seat| {
            let begun = world.transfer(seat, to)?;
            world.narrate(seat, |_| match begun {
                Ok(to) => format!("transfers leadership to {to}"),
                Err(error) => format!("does not transfer leadership: {error}"),
            });
            world.touched(seat)
        })
    }

    fn ask_for_snapshot(&mut self, node: NodeId) -> Outcome {
        self.at(node, |world, seat| {
            let mut is_taken = false;
            world.with_raft(seat, |raft, now| is_taken = raft.capture(now))?;
            if !is_taken {
                world.narrate(seat, |_| {
                    "takes no snapshot: there is nothing new, or one is being taken".into()
                });
            }
            Ok(())
        })
    }

    // The network.

    /// The places on the wire that are meant.
    fn pick(&mut self, link: Option<Link>, which: Which) -> Outcome<Vec<usize>> {
        let on = |(at, packet): (usize, &Packet)| {
            link.is_none_or(|link| link == (packet.from.node, packet.to)).then_some(at)
        };
        let mut places: Vec<usize> = self.script().wire.iter().enumerate().filter_map(on).collect();
        let wanted = match which {
            Which::Oldest(count) => count,
            Which::Newest => {
                places = places.split_off(places.len().saturating_sub(1));
                1
            }
            Which::All => return Ok(places),
        };
        if places.len() < wanted || wanted == 0 {
            return Err(format!("{wanted} wanted, but {} are under way", places.len()));
        }
        places.truncate(wanted);
        Ok(places)
    }

    fn arrive_next(&mut self, link: Option<Link>, which: Which) -> Outcome {
        for (gone, at) in self.pick(link, which)?.into_iter().enumerate() {
            // What arrived before left its place; answers only come behind.
            let at = at - gone;
            let message = opened(&self.script().wire[at]);
            self.line(format!("· {} arrives", notation::message(&message)));
            self.deliver_at(at)?;
        }
        Ok(())
    }

    fn take_away(&mut self, link: Option<Link>, which: Which) -> Outcome {
        for (gone, at) in self.pick(link, which)?.into_iter().enumerate() {
            let packet = self.script().wire.remove(at - gone);
            self.lose(&opened(&packet), "dropped");
        }
        Ok(())
    }

    fn double(&mut self, link: Link) -> Outcome {
        let at = self.pick(Some(link), Which::Oldest(1))?[0];
        let packet = self.script().wire[at].clone();
        self.line(format!("· {} is doubled", notation::message(&opened(&packet))));
        self.script().wire.insert(at + 1, packet);
        Ok(())
    }

    /// Cuts a link. `false` if it is cut already.
    fn cut_link(&mut self, (from, to): Link) -> Outcome<bool> {
        self.seat(from)?;
        self.seat(to)?;
        Ok(self.network.cut(from, to))
    }

    fn part(&mut self, sides: &[Vec<NodeId>]) -> Outcome {
        for (i, side) in sides.iter().enumerate() {
            let others = sides.iter().enumerate().filter(|(j, _)| *j != i).flat_map(|(_, s)| s);
            for link in others.flat_map(|to| side.iter().map(|from| (*from, *to))) {
                self.cut_link(link)?;
            }
        }
        let all: usize = sides.iter().map(Vec::len).sum();
        said(all == self.seats.len(), "every node is on one side")
    }

    /// The message at this place of the wire arrives, or finds that it cannot.
    fn deliver_at(&mut self, at: usize) -> Outcome {
        let packet = self.script().wire.remove(at);
        let message = opened(&packet);
        if !self.network.arrived(&packet) {
            self.lose(&message, "the link is cut");
        } else if self.running(message.to).is_err() {
            self.lose(&message, &format!("{} is down", message.to));
        } else {
            self.receive(&message)?;
        }
        Ok(())
    }

    /// A node receives a message.
    fn receive(&mut self, message: &Message) -> Outcome {
        self.at(message.to, |world, seat| world.deliver(seat, message))
    }

    /// A message made by hand arrives, with the current epoch.
    fn make_arrive(&mut self, (node, to): Link, term: Term, words: &[String]) -> Outcome {
        let body = notation::body(words, &self.first_members())?;
        let seat = self.seat(node)?;
        let incarnation = self.script().disks[seat];
        let epoch = self.script().epoch((node, to), body.name());
        self.receive(&Message { from: Peer { node, incarnation }, to, term, epoch, body })
    }

    // The lanes.

    /// Finishes the oldest write of a node, if there is one.
    fn persist(&mut self, node: NodeId) -> Outcome<bool> {
        self.running(node)?;
        let job = self.take_job(self.seat(node)?, Lane::Disk);
        let is_there = job.is_some();
        self.at(node, |world, seat| {
            if let Some(job) = job {
                world.work_on_disk(seat, job);
            }
            Ok(())
        })?;
        Ok(is_there)
    }

    fn persist_all(&mut self) -> Outcome {
        for node in self.nodes() {
            if self.running(node).is_ok() {
                self.persist(node)?;
            }
        }
        Ok(())
    }

    fn nodes(&self) -> Vec<NodeId> {
        self.seats.iter().map(|seat| seat.id).collect()
    }

    fn order(&mut self, node: NodeId, order: Order) -> Outcome {
        match order {
            Order::Hold(lane) => self.hold(node, lane, true),
            Order::Release(lane) => self.hold(node, lane, false),
            Order::Applied => said(self.apply_next(node)?, "nothing waits to be applied"),
            Order::Captured { works } => self.capture_ends(node, works),
            Order::Fetched { works } => self.fetch_ends(node, works),
        }
    }

    fn hold(&mut self, node: NodeId, lane: Lane, is_held: bool) -> Outcome {
        let (seat, lanes) = (self.seat(node)?, &mut self.script().lanes);
        let is_new = if is_held { lanes.insert((seat, lane)) } else { lanes.remove(&(seat, lane)) };
        said(is_new, "that is so already")?;
        if lane == Lane::Apply && !is_held {
            while self.apply_next(node)? {}
        }
        Ok(())
    }

    /// Does the oldest job of the state machine; returns whether there was one.
    fn apply_next(&mut self, node: NodeId) -> Outcome<bool> {
        self.running(node)?;
        let process = self.seats[self.seat(node)?].process();
        let waits = process.is_some_and(|process| !process.application_queue.is_empty());
        if waits {
            self.at(node, |world, seat| world.application_done(seat, world.seats[seat].life))?;
        }
        Ok(waits)
    }

    /// The snapshot that is being written is published, or cannot be.
    fn capture_ends(&mut self, node: NodeId, works: bool) -> Outcome {
        self.running(node)?;
        let job = self.take_job(self.seat(node)?, Lane::Capture);
        let job = job.ok_or("no snapshot is being written")?;
        self.at(node, |world, seat| match job {
            DiskJob::Snapshot(SnapshotJob::Build(capture, _)) if !works => {
                let failed = Box::new(capture.into_failed());
                world.snapshot_work_done(seat, SnapshotWork::Captured(failed))
            }
            job @ (DiskJob::Write(_) | DiskJob::Load(_) | DiskJob::Snapshot(_)) => {
                world.work_on_disk(seat, job);
                Ok(())
            }
        })
    }

    /// The snapshot that is being fetched is here, or cannot be had.
    fn fetch_ends(&mut self, node: NodeId, works: bool) -> Outcome {
        self.running(node)?;
        let job = self.take_job(self.seat(node)?, Lane::Fetch).ok_or("nothing is being fetched")?;
        self.at(node, |world, seat| match job {
            DiskJob::Snapshot(SnapshotJob::Receive(fetch)) if !works => {
                world.fetch_fails(seat, fetch)
            }
            job @ (DiskJob::Write(_) | DiskJob::Load(_) | DiskJob::Snapshot(_)) => {
                world.work_on_disk(seat, job);
                Ok(())
            }
        })?;
        // A peer that has not answered by now never will: the clock is stopped.
        self.at(node, Self::fetch_breaks)
    }

    // Time.

    /// Delivers, writes and applies until only held work is left.
    fn settle(&mut self) -> Outcome {
        for _ in 0..STEPS_MAX {
            let waits = |lane| {
                let is_next =
                    |seat: &usize| self.has_job(*seat, lane) && !self.is_held(*seat, lane);
                (0..self.seats.len()).find(is_next).map(|seat| self.seats[seat].id)
            };
            if let Some(node) = waits(Lane::Disk) {
                self.persist(node)?;
            } else if let Some(node) = waits(Lane::Fetch) {
                self.fetch_ends(node, true)?;
            } else {
                let Control { wire, links, .. } = self.script();
                let free = |packet: &Packet| !links.contains(&(packet.from.node, packet.to));
                match wire.iter().position(free) {
                    Some(at) => self.deliver_at(at)?,
                    None => return Ok(()),
                }
            }
        }
        Err(format!("it does not settle within {STEPS_MAX} steps"))
    }

    /// A node wakes up because its deadline passed.
    fn wake_node(&mut self, node: NodeId) -> Outcome {
        self.at(node, |world, seat| {
            let (now, life) = (world.now, world.seats[seat].life);
            if let Some(process) = world.seats[seat].process_mut() {
                process.timer = Some(now);
            }
            world.timer(seat, life, now)
        })
    }

    fn tick(&mut self, node: NodeId) -> Outcome {
        self.now = self.now.max(self.running(node)?.deadline().at.as_nanos());
        self.wake_node(node)
    }

    fn pass(&mut self, span: Duration, after_each: impl Fn(&mut Self) -> Outcome) -> Outcome {
        let end = Time::from_nanos(self.now).after(span).as_nanos();
        for _ in 0..STEPS_MAX {
            let deadline = |node| Some((self.running(node).ok()?.deadline().at.as_nanos(), node));
            let due = self.nodes().into_iter().filter_map(deadline).min();
            let Some((at, node)) = due.filter(|(at, _)| *at <= end) else {
                self.now = end;
                return Ok(());
            };
            self.now = self.now.max(at);
            self.wake_node(node)?;
            after_each(self)?;
        }
        Err(format!("more than {STEPS_MAX} deadlines in {span:?}"))
    }

    // What is.

    fn tell_wire(&mut self) {
        let script = self.script();
        let messages = script.wire.iter().map(|packet| notation::message(&opened(packet)));
        script.story.extend(messages);
    }

    fn tell_all(&mut self) -> Outcome {
        self.nodes().into_iter().try_for_each(|node| self.tell_status(node))
    }

    fn tell_status(&mut self, node: NodeId) -> Outcome {
        let seat = self.seat(node)?;
        let line = self.seats[seat].process().map_or_else(
            || format!("{node} is down"),
            |process| {
                let troubles = process.raft.troubles().into_iter().map(|trouble| {
                    let node = trouble.node().map(|node| format!("({node})")).unwrap_or_default();
                    [" ", trouble.name(), &node].concat()
                });
                notation::status(&process.raft.status())
                    + &begins(process.raft.state().log())
                    + &troubles.collect::<String>()
            },
        );
        self.line(line);
        Ok(())
    }

    /// The log after its base, with a bar after what is committed.
    fn tell_log(&mut self, node: NodeId) -> Outcome {
        let raft = self.running(node)?;
        let (log, commit) = (raft.state().log(), raft.state().commit_index());
        let id = |index: u64| {
            let index = Index::new(index);
            log.term_at(index).map(|term| EntryId::new(term, index))
        };
        let first = log.base().index.next().get();
        let committed = notation::list((first..=commit.get()).filter_map(id));
        let open = notation::list((commit.get() + 1..=log.last().index.get()).filter_map(id));
        let line = format!("{node} log{} [{committed} | {open}]", begins(log));
        self.line(line.replace("[ ", "[").replace(" ]", "]"));
        Ok(())
    }

    /// What a restart would find, and how many writes are not finished.
    fn tell_disk(&mut self, node: NodeId) -> Outcome {
        let seat = self.seat(node)?;
        let image = &self.group.oracle.images[seat];
        let vote = image.hard.voted_for.map_or_else(|| "nobody".into(), |vote| vote.to_string());
        let ids = (1..).zip(&image.log).map(|(index, term)| EntryId::new(*term, Index::new(index)));
        let (before, log): (Vec<_>, Vec<_>) = ids.partition(|id| id.index <= image.base);
        let after = before.last().map_or_else(String::new, |base| format!(" after={base}"));
        let open = self.writes(seat).filter(|persist| !persist.is_empty()).count();
        let writing = if open == 0 { String::new() } else { format!(" writing={open}") };
        let (term, log) = (image.hard.term, notation::list(log));
        self.line(format!("{node} disk term={term} vote={vote}{after} [{log}]{writing}"));
        Ok(())
    }

    /// The members of the group, as this node knows them.
    fn tell_members(&mut self, node: NodeId) -> Outcome {
        let state = self.running(node)?.state();
        let membership = state.membership();
        let open = membership.id().index > state.commit_index();
        let open = if open { ", not committed" } else { "" };
        let line = format!("{node} members {}{open}", notation::membership(membership));
        self.line(line);
        Ok(())
    }
}

/// The message inside a packet of a network that damages nothing.
fn opened(packet: &Packet) -> Message {
    network::open(packet).expect("nothing is damaged on the way")
}

/// Where a log begins, and what the newest snapshot covers, if it does not begin with the group.
fn begins(log: &Log) -> String {
    log.snapshot().map_or_else(String::new, |snapshot| {
        format!(" after={} snapshot={}", log.base(), snapshot.last_included)
    })
}

fn said(is_so: bool, otherwise: &str) -> Outcome {
    if is_so { Ok(()) } else { Err(otherwise.into()) }
}
