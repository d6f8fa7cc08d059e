//! The host of one node in the search: it passes in one input, and lists what the node did.
//!
//! It acts as the host of a script does, but can be cloned: its disk is a `MemoryStorage`, and it
//! applies entries without a state machine.

use std::collections::VecDeque;
use std::hash::{Hash, Hasher};

use raft_core::{
    ApplyJob, Body, ChangeRequest, ClusterId, Entries, EntryId, GroupId, Incarnation, Message,
    NodeId, Notice, Payload, Persist, Proposed, RaftNode, ReadMode, Restored, Ticket, Time,
};
use raft_storage::{MemoryStorage, Storage as _, identify};

use crate::oracle::WriteSummary;
use crate::script::Settings;

/// A running node with its disk.
#[derive(Clone, Hash)]
pub(super) struct Host {
    pub(super) raft: RaftNode,
    /// The writes that are not durable yet, the oldest first.
    pub(super) writes: VecDeque<Persist>,
    disk: Disk,
    pub(super) copy: Option<Disk>,
    /// The incarnation of the newest disk that this node has had.
    pub(super) newest: Incarnation,
    crashes: u64,
}

/// A disk, which holds only what is durable.
#[derive(Clone)]
pub(super) struct Disk {
    storage: MemoryStorage,
    incarnation: Incarnation,
}

/// What a host passes to its node.
pub(super) enum Input<'a> {
    Message(&'a Message),
    Persist,
    Timeout,
    Propose(Ticket),
    Read(Ticket),
    Change(ChangeRequest, Ticket),
    Transfer(NodeId),
    Restart,
    Wipe,
    Copy,
    SetBack,
}

/// What a node or its host did, as far as the checks are concerned.
pub(super) enum Effect {
    Copied,
    Wiped,
    SetBack,
    Started(Incarnation, Box<Restored>),
    Appended(EntryId, Ticket),
    ReadBegan(Ticket),
    Changed(EntryId, ChangeRequest),
    /// The node has voted for a log with this last entry.
    Voted(EntryId),
    /// The node has handled its input, so its state is checked now.
    Handled,
    Noticed(Notice),
    Sent(Message),
    /// A write has begun, with these entries after this one.
    Writes(EntryId, Entries),
    Wrote(WriteSummary),
    Applied(Entries),
}

const GROUP: GroupId = GroupId::ZERO;

/// Scripts add this to an incarnation to get the next one.
const INCARNATION_STEP: u128 = 16;

const IS_SOUND: &str = "a storage in memory takes the writes of a node";

impl Disk {
    fn new(node: NodeId, incarnation: Incarnation) -> Self {
        let mut storage = MemoryStorage::new();
        identify(&mut storage, ClusterId::new(1), node, incarnation).expect("the disk is blank");
        Self { storage, incarnation }
    }

    fn restored(&self) -> Restored {
        self.storage.clone().restore(GROUP).expect(IS_SOUND)
    }

    fn start(&self, settings: &Settings, node: NodeId, crashes: u64, now: Time) -> RaftNode {
        let config = settings.config(node, node.get() > settings.parameters.nodes, crashes);
        RaftNode::new(config, self.incarnation, self.restored(), now).expect("the node starts")
    }

    fn started(&self) -> Effect {
        Effect::Started(self.incarnation, Box::new(self.restored()))
    }
}

impl Hash for Disk {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.restored(), self.incarnation).hash(state);
    }
}

impl Host {
    /// Starts a node on a blank disk.
    pub(super) fn new(settings: &Settings, node: NodeId) -> (Self, Vec<Effect>) {
        let newest = Incarnation::new(node.get().into());
        let disk = Disk::new(node, newest);
        let (raft, mut effects) = (disk.start(settings, node, 0, Time::ZERO), vec![disk.started()]);
        let mut host = Self { raft, writes: VecDeque::new(), disk, copy: None, newest, crashes: 0 };
        host.drive(Time::ZERO, &mut effects);
        (host, effects)
    }

    /// Passes in an input and takes all outputs. `None` if the node refuses a command.
    pub(super) fn step(
        &mut self,
        settings: &Settings,
        now: Time,
        input: Input<'_>,
    ) -> Option<Vec<Effect>> {
        let (node, mut effects) = (self.raft.id(), Vec::new());
        match input {
            Input::Message(message) => effects.extend(self.receive(now, message)),
            Input::Persist => self.persist(now, &mut effects)?,
            Input::Timeout => self.raft.handle_timeout(now),
            Input::Propose(ticket) => {
                let payload = Payload::command(ticket.to_string());
                if let Proposed::Appended(id) = self.raft.propose(now, payload, ticket).ok()? {
                    effects.push(Effect::Appended(id, ticket));
                }
            }
            Input::Read(ticket) => {
                self.raft.read(now, ReadMode::Linearizable, ticket).ok()?;
                effects.push(Effect::ReadBegan(ticket));
            }
            Input::Change(request, ticket) => {
                let id = self.raft.change_membership(now, &request, ticket).ok()?;
                effects.push(Effect::Changed(id, request));
            }
            Input::Transfer(to) => _ = self.raft.transfer_leadership(now, Some(to)).ok()?,
            Input::Restart => effects.push(self.restart(settings, now)),
            Input::Wipe => {
                self.newest = Incarnation::new(self.newest.get() + INCARNATION_STEP);
                self.disk = Disk::new(node, self.newest);
                effects.extend([Effect::Wiped, self.restart(settings, now)]);
            }
            Input::Copy => {
                self.copy = Some(self.disk.clone());
                effects.push(Effect::Copied);
            }
            Input::SetBack => {
                self.disk = self.copy.clone()?;
                effects.extend([Effect::Wiped, Effect::SetBack, self.restart(settings, now)]);
            }
        }
        self.drive(now, &mut effects);
        Some(effects)
    }

    fn receive(&mut self, now: Time, message: &Message) -> Option<Effect> {
        let ballot = |raft: &RaftNode| (raft.state().current_term(), raft.state().voted_for());
        let before = ballot(&self.raft);
        self.raft.handle_message(now, message.clone());
        let (Body::RequestVote(request), after) = (&message.body, ballot(&self.raft)) else {
            return None;
        };
        (after != before && after.1 == Some(message.from.node))
            .then_some(Effect::Voted(request.last))
    }

    fn persist(&mut self, now: Time, effects: &mut Vec<Effect>) -> Option<()> {
        let persist = self.writes.pop_front()?;
        effects.push(Effect::Wrote(WriteSummary::new(&persist)));
        let written = raft_storage::write(&mut self.disk.storage, vec![(GROUP, persist)]);
        for written in written.expect(IS_SOUND) {
            effects.extend(written.promises.into_iter().map(Effect::Sent));
            self.raft.handle_persisted(now, written.persisted);
        }
        Some(())
    }

    fn restart(&mut self, settings: &Settings, now: Time) -> Effect {
        self.crashes += 1;
        self.writes.clear();
        self.raft = self.disk.start(settings, self.raft.id(), self.crashes, now);
        self.disk.started()
    }

    /// Takes all outputs of the node until it has none left. Its log stays in memory and it takes
    /// no snapshots, so it neither loads nor fetches.
    fn drive(&mut self, now: Time, effects: &mut Vec<Effect>) {
        effects.push(Effect::Handled);
        loop {
            let (raft, before) = (&mut self.raft, effects.len());
            effects.extend(raft.take_notices().into_iter().map(Effect::Noticed));
            effects.extend(raft.take_messages().into_iter().map(Effect::Sent));
            while let Some(persist) = raft.take_persist() {
                let index = persist.entries().first().map(|first| first.id.index.prev());
                let prev =
                    index.and_then(|at| Some(EntryId::new(raft.state().log().term_at(at)?, at)));
                effects.push(Effect::Writes(prev.unwrap_or_default(), persist.entries().clone()));
                self.writes.push_back(persist);
            }
            while let Some(ApplyJob::Apply(apply)) = raft.take_apply() {
                effects.push(Effect::Applied(apply.entries().clone()));
                raft.handle_applied(now, apply.into_applied());
            }
            if effects.len() == before {
                return;
            }
        }
    }
}
