//! The state of all nodes, the network and the checks, and the steps from one state to the next.
//!
//! Millions of states share a few thousand hosts and messages. So a state has only their numbers,
//! and each step of a host or of the checks is computed once.

use std::collections::HashMap;
use std::hash::Hash;
use std::ops::Index;

use bytes::Bytes;
use raft_core::{
    AppendResult, Body, Change, ChangeRequest, Incarnation, Message, NodeId, Promotion, Role,
    Ticket, Time,
};

use super::action::{Action, Event, Link, NODES, Node, Request, SPARE};
use super::checks::Checks;
use super::fingerprint;
use super::host::{Effect, Host, Input};
use super::scope::{Budget, Kind};
use crate::Failure;
use crate::script::Settings;

/// A state of the search.
#[derive(Clone, Hash)]
pub(super) struct World {
    now: Time,
    hosts: [Id; NODES.len()],
    checks: Id,
    /// The messages under way. Those of one link are in the order in which they were sent.
    wire: Vec<(Link, Id)>,
    pub(super) used: Budget,
}

/// The hosts, messages and checks that states refer to, and the known steps between them.
pub(super) struct Space {
    settings: Settings,
    /// The link that `settle` passes over.
    held: Option<Link>,
    hosts: Table<Host>,
    messages: Table<Message>,
    checks: Table<Checks>,
    steps: Vec<HostStep>,
    /// The place in `steps` of what a host does at a time; `None` if it refuses.
    host_steps: HashMap<(Id, Time, Cause), Option<usize>>,
    /// The checks after a step, given the host that the step acknowledges entries to.
    check_steps: HashMap<(Id, usize, Option<Id>), Id>,
}

/// The number of a value in its [`Table`].
type Id = u32;

/// Values, of which equal ones are stored once.
struct Table<T> {
    values: Vec<T>,
    ids: HashMap<u128, Id>,
}

/// All that a step of a host depends on, besides the host and the time.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Cause {
    Message(Id),
    /// An event, with its ticket and the disk that it readmits, if it needs them.
    Event(Event, Ticket, Incarnation),
}

struct HostStep {
    host: Id,
    effects: Vec<Effect>,
    sent: Vec<(Link, Id)>,
    /// The leader that gets an acknowledgement, which the oracle compares with that leader's log.
    acknowledges_to: Option<Node>,
}

impl World {
    /// Forgets the order of messages on different links, which no node can see.
    pub(super) fn sort_wire(&mut self) {
        self.wire.sort_by_key(|(link, _)| *link);
    }

    fn host(&self, node: Node) -> Id {
        self.hosts[usize::from(node) - 1]
    }

    fn oldest(&self, link: Link) -> Option<usize> {
        self.wire.iter().position(|(on, _)| *on == link)
    }
}

impl Space {
    /// Starts all nodes, and finishes their first writes, as the command `cluster` does.
    pub(super) fn new(settings: &Settings) -> Result<(Self, World), Failure> {
        let mut space = Self {
            settings: settings.clone(),
            held: None,
            hosts: Table::new(),
            messages: Table::new(),
            checks: Table::new(),
            steps: Vec::new(),
            host_steps: HashMap::new(),
            check_steps: HashMap::new(),
        };
        let (mut checks, mut hosts) = (Checks::new(&settings.parameters), [0; NODES.len()]);
        for (id, node) in hosts.iter_mut().zip(NODES) {
            let (host, effects) = Host::new(settings, node_id(node));
            effects.iter().try_for_each(|effect| checks.check(&host.raft, effect, &[]))?;
            *id = space.hosts.add(host);
        }
        let (checks, used) = (space.checks.add(checks), Budget::default());
        let world = World { now: Time::ZERO, hosts, checks, wire: Vec::new(), used };
        let world = space.settle(world, None)?;
        Ok((space, world))
    }

    /// The actions that may follow a state whose wire is sorted.
    pub(super) fn actions(&self, world: &World, limits: &Budget) -> Vec<Action> {
        let mut actions = Vec::new();
        for packets in world.wire.chunk_by(|one, other| one.0 == other.0) {
            let link = packets[0].0;
            actions.extend([Action::Deliver(link), Action::Lose(link), Action::Duplicate(link)]);
            actions.extend((packets.len() > 1).then_some(Action::Overtake(link)));
        }
        for node in NODES {
            let host = &self.hosts[world.host(node)];
            let mut add = |events: &[Event]| {
                actions.extend(events.iter().map(|event| Action::At(node, *event)));
            };
            if !host.writes.is_empty() {
                add(&[Event::Persist]);
            }
            // A spare that has heard nothing has no peers, and nothing to lose.
            if node == SPARE && host.raft.state().current_term().get() == 0 {
                continue;
            }
            add(&[Event::Tick, Event::Propose, Event::Read]);
            add(&[Event::Restart, Event::Wipe, Event::SetBack]);
            if let Role::Leader(_) = host.raft.state().role() {
                add(&NODES.map(Event::Transfer));
                for request in
                    [Request::AddLearner, Request::Promote, Request::Remove, Request::Readmit]
                {
                    add(&NODES.map(|member| Event::Change(request, member)));
                }
            }
        }
        actions.retain(|action| {
            self.kind(world, *action).is_none_or(|kind| world.used[kind] < limits[kind])
        });
        actions
    }

    /// The part of the budget that an action uses.
    fn kind(&self, world: &World, action: Action) -> Option<Kind> {
        Some(match action {
            Action::At(_, Event::Persist | Event::Copy)
            | Action::Deliver(_)
            | Action::Hold(_)
            | Action::Settle
            | Action::SettleWithout(_) => return None,
            Action::At(node, Event::Tick) => match self.hosts[world.host(node)].raft.state().role()
            {
                Role::Leader(_) => Kind::Heartbeats,
                Role::Follower(_) | Role::Candidate(_) => Kind::Timeouts,
            },
            Action::At(_, Event::Propose) => Kind::Commands,
            Action::At(_, Event::Read) => Kind::Reads,
            Action::At(_, Event::Change(..)) => Kind::Changes,
            Action::At(_, Event::Transfer(_)) => Kind::Transfers,
            Action::At(_, Event::Restart) => Kind::Crashes,
            Action::At(_, Event::Wipe) => Kind::Wipes,
            Action::At(_, Event::SetBack) => Kind::SetBacks,
            Action::Lose(_) => Kind::Losses,
            Action::Duplicate(_) => Kind::Duplicates,
            Action::Overtake(_) => Kind::Overtakings,
        })
    }

    /// The state after an action. `None` if the action is not possible, or the node refuses it.
    pub(super) fn step(&mut self, world: &World, action: Action) -> Result<Option<World>, Failure> {
        let (mut next, mut ticket) = (world.clone(), 0);
        if let Some(kind) = self.kind(world, action) {
            next.used[kind] += 1;
            // Each kind counts its own tickets, so that their order makes no further states.
            ticket = 100 * kind as u64 + u64::from(next.used[kind]);
        }
        let at = match action {
            Action::At(node, event) => return self.happen(next, node, event, ticket),
            Action::Hold(link) => {
                self.held = Some(link);
                return Ok(Some(next));
            }
            Action::Settle => return self.settle(next, None).map(Some),
            Action::SettleWithout(node) => return self.settle(next, Some(node)).map(Some),
            Action::Overtake(link) => world.wire.iter().rposition(|(on, _)| *on == link),
            Action::Deliver(link) | Action::Lose(link) | Action::Duplicate(link) => {
                world.oldest(link)
            }
        };
        let Some(at) = at else { return Ok(None) };
        if let Action::Duplicate(_) = action {
            next.wire.insert(at, world.wire[at]);
            return Ok(Some(next));
        }
        let ((_, to), message) = next.wire.remove(at);
        if let Action::Lose(_) = action {
            return Ok(Some(next));
        }
        self.step_host(next, to, Cause::Message(message))
    }

    fn happen(
        &mut self,
        mut world: World,
        node: Node,
        event: Event,
        ticket: u64,
    ) -> Result<Option<World>, Failure> {
        if event == Event::Tick {
            world.now = world.now.max(self.hosts[world.host(node)].raft.deadline().at);
        }
        let mut disk = Incarnation::default();
        if let Event::Change(Request::Readmit, member) = event {
            disk = self.hosts[world.host(member)].newest;
        }
        self.step_host(world, node, Cause::Event(event, Ticket::new(ticket), disk))
    }

    /// Finishes writes and delivers messages in the order of the command `settle`.
    fn settle(&mut self, mut world: World, without: Option<Node>) -> Result<World, Failure> {
        loop {
            let writes = |node: &Node| !self.hosts[world.host(*node)].writes.is_empty();
            let free =
                world.wire.iter().enumerate().find(|(_, (link, _))| Some(*link) != self.held);
            let action = match (NODES.into_iter().find(writes), free) {
                (Some(node), _) => Action::At(node, Event::Persist),
                (None, Some((at, ((from, to), _))))
                    if [Some(*from), Some(*to)].contains(&without) =>
                {
                    world.wire.remove(at);
                    continue;
                }
                (None, Some((_, (link, _)))) => Action::Deliver(*link),
                (None, None) => return Ok(world),
            };
            world = self.step(&world, action)?.expect("a node refuses only commands");
        }
    }

    fn step_host(
        &mut self,
        mut world: World,
        node: Node,
        cause: Cause,
    ) -> Result<Option<World>, Failure> {
        let key = (world.host(node), world.now, cause);
        let place = self.host_steps.get(&key).copied().unwrap_or_else(|| {
            let place = self.run_host(key);
            *self.host_steps.entry(key).or_insert(place)
        });
        let Some(place) = place else { return Ok(None) };
        let step = &self.steps[place];
        world.hosts[usize::from(node) - 1] = step.host;
        world.wire.extend(&step.sent);
        let key = (world.checks, place, step.acknowledges_to.map(|leader| world.host(leader)));
        if let Some(checks) = self.check_steps.get(&key) {
            return Ok(Some(World { checks: *checks, ..world }));
        }
        let (mut checks, raft) = (self.checks[world.checks].clone(), &self.hosts[step.host].raft);
        let nodes = world.hosts.map(|host| self.hosts[host].raft.state());
        step.effects.iter().try_for_each(|effect| checks.check(raft, effect, &nodes))?;
        world.checks = self.checks.add(checks);
        self.check_steps.insert(key, world.checks);
        Ok(Some(world))
    }

    /// Runs the real node for a step that is not known yet, and returns its place in `steps`.
    fn run_host(&mut self, (host, now, cause): (Id, Time, Cause)) -> Option<usize> {
        let input = match cause {
            Cause::Message(message) => Input::Message(&self.messages[message]),
            Cause::Event(event, ticket, disk) => input(event, ticket, disk),
        };
        let mut host = self.hosts[host].clone();
        let effects = host.step(&self.settings, now, input)?;
        let (mut sent, mut acknowledges_to) = (Vec::new(), None);
        for effect in &effects {
            let Effect::Sent(message) = effect else { continue };
            let [from, to] = [message.from.node, message.to]
                .map(|node| Node::try_from(node.get()).expect("there are four nodes"));
            if let Body::AppendEntriesResponse(response) = message.body
                && let AppendResult::Matched { .. } = response.result
            {
                assert!(acknowledges_to.is_none_or(|leader| leader == to), "a step has one leader");
                acknowledges_to = Some(to);
            }
            sent.push(((from, to), self.messages.add(message.clone())));
        }
        self.steps.push(HostStep { host: self.hosts.add(host), effects, sent, acknowledges_to });
        Some(self.steps.len() - 1)
    }
}

fn input(event: Event, ticket: Ticket, incarnation: Incarnation) -> Input<'static> {
    match event {
        Event::Persist => Input::Persist,
        Event::Tick => Input::Timeout,
        Event::Propose => Input::Propose(ticket),
        Event::Read => Input::Read(ticket),
        Event::Change(request, member) => {
            let (node, promotion) = (node_id(member), Promotion::Manual);
            let mut request = ChangeRequest::new([match request {
                Request::AddLearner => {
                    Change::AddLearner { node, address: Bytes::new(), promotion }
                }
                Request::Promote => Change::Promote { node },
                Request::Remove => Change::Remove { node },
                Request::Readmit => Change::Readmit { node, incarnation },
            }]);
            // Safety must not depend on the checks that protect availability.
            request.availability_at_risk = true;
            Input::Change(request, ticket)
        }
        Event::Transfer(to) => Input::Transfer(node_id(to)),
        Event::Restart => Input::Restart,
        Event::Wipe => Input::Wipe,
        Event::Copy => Input::Copy,
        Event::SetBack => Input::SetBack,
    }
}

fn node_id(node: Node) -> NodeId {
    NodeId::new(node.into()).expect("ids begin with 1")
}

impl<T: Hash> Table<T> {
    fn new() -> Self {
        Self { values: Vec::new(), ids: HashMap::new() }
    }

    fn add(&mut self, value: T) -> Id {
        *self.ids.entry(fingerprint(&value)).or_insert_with(|| {
            self.values.push(value);
            Id::try_from(self.values.len() - 1).expect("memory ends before the ids do")
        })
    }
}

impl<T> Index<Id> for Table<T> {
    type Output = T;

    fn index(&self, id: Id) -> &T {
        &self.values[id as usize]
    }
}
