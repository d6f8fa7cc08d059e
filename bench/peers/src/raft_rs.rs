//! Runs raft-rs, which has no loop of its own, with one thread per node and channels.
//!
//! The setup favours raft-rs: messages are batched, all waiting inputs are handled at once, and the
//! leader sends while it writes. The log on disk is a zero-filled file that is overwritten in a
//! circle and synced. It has no index and no checksum, and it cannot be read back.

use std::collections::VecDeque;
use std::path::Path;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::Duration;

use protobuf::Message as _;
use raft::eraftpb::{Entry, Message};
use raft::storage::MemStorage;
use raft::{Config, RawNode, StateRole};
use raft_bench::{BareFile, BenchError, ClientLoad, Cluster, Slice, drive, now};
use tokio::runtime::Runtime;
use tokio::sync::oneshot;

enum Input {
    Message(Message),
    Propose(Vec<u8>, oneshot::Sender<()>),
    /// Whether this node leads.
    IsLeader(Sender<bool>),
    Stop,
}

/// Time between two ticks; an election takes ten of them.
const TICK: Duration = Duration::from_millis(50);
/// Applied entries that stay in memory.
const KEPT: u64 = 10_000;

struct Node {
    raft: RawNode<MemStorage>,
    inbox: Receiver<Input>,
    others: Vec<Sender<Input>>,
    disk: Option<BareFile>,
    /// The clients that wait for entries.
    waiting: VecDeque<(u64, oneshot::Sender<()>)>,
    compacted: u64,
}

impl Node {
    fn run(mut self) {
        let mut ticked = now();
        loop {
            let mut next = match self.inbox.recv_timeout(TICK.saturating_sub(now() - ticked)) {
                Ok(input) => Some(input),
                Err(RecvTimeoutError::Timeout) => None,
                Err(RecvTimeoutError::Disconnected) => return,
            };
            while let Some(input) = next {
                match input {
                    // A rejected message is dropped, which Raft tolerates.
                    Input::Message(message) => drop(self.raft.step(message)),
                    Input::Propose(command, answer) => {
                        if self.raft.propose(Vec::new(), command).is_ok() {
                            self.waiting.push_back((self.raft.raft.raft_log.last_index(), answer));
                        }
                    }
                    Input::IsLeader(answer) => {
                        let _ = answer.send(self.raft.raft.state == StateRole::Leader);
                    }
                    Input::Stop => return,
                }
                next = self.inbox.try_recv().ok();
            }
            if now() - ticked >= TICK {
                ticked = now();
                self.raft.tick();
            }
            while self.raft.has_ready() {
                self.work();
            }
        }
    }

    fn send(&self, messages: Vec<Message>) {
        for message in messages {
            let to = usize::try_from(message.to - 1).expect("there are three");
            // Sending fails if the receiving node has stopped.
            drop(self.others[to].send(Input::Message(message)));
        }
    }

    /// Handles one `Ready`, in the order that the documentation of raft-rs prescribes.
    fn work(&mut self) {
        let mut ready = self.raft.ready();
        self.send(ready.take_messages());
        self.apply(&ready.take_committed_entries());
        let store = self.raft.store().clone();
        if let Some(disk) = &mut self.disk
            && ready.must_sync()
        {
            for entry in ready.entries() {
                entry.write_length_delimited_to_vec(disk.buffer()).expect("memory takes it");
            }
            if let Some(state) = ready.hs() {
                state.write_length_delimited_to_vec(disk.buffer()).expect("memory takes it");
            }
            disk.sync().expect("the disk takes it");
        }
        store.wl().append(ready.entries()).expect("memory takes it");
        if let Some(state) = ready.hs() {
            store.wl().set_hardstate(state.clone());
        }
        self.send(ready.take_persisted_messages());
        let mut light = self.raft.advance(ready);
        if let Some(commit) = light.commit_index() {
            store.wl().mut_hard_state().set_commit(commit);
        }
        self.send(light.take_messages());
        self.apply(&light.take_committed_entries());
        self.raft.advance_apply();
    }

    fn apply(&mut self, entries: &[Entry]) {
        let Some(last) = entries.last().map(|entry| entry.index) else { return };
        while let Some((index, _)) = self.waiting.front()
            && *index <= last
        {
            let (_, answer) = self.waiting.pop_front().expect("it was just there");
            // The client may have stopped waiting.
            let _ = answer.send(());
        }
        if last > self.compacted + 10 * KEPT {
            self.compacted = last - KEPT;
            self.raft.store().wl().compact(self.compacted).expect("it was applied");
        }
    }
}

struct Group {
    clients: Runtime,
    leader: Sender<Input>,
    inboxes: Vec<Sender<Input>>,
    threads: Vec<JoinHandle<()>>,
}

fn fault(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> BenchError {
    BenchError::Peer { name: "raft-rs", error: error.into() }
}

pub(crate) fn open(directory: Option<&Path>) -> Result<Box<dyn Cluster>, BenchError> {
    let clients = Runtime::new().map_err(fault)?;
    let (inboxes, receivers): (Vec<_>, Vec<_>) = (0..3).map(|_| channel()).unzip();
    let mut threads = Vec::new();
    for (id, inbox) in (1_u64..).zip(receivers) {
        let config = Config {
            id,
            election_tick: 10,
            heartbeat_tick: 1,
            max_size_per_msg: 1 << 20,
            max_inflight_msgs: 256,
            ..Config::default()
        };
        let store = MemStorage::new_with_conf_state((vec![1, 2, 3], vec![]));
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let mut raft = RawNode::new(&config, store, &logger).map_err(fault)?;
        raft.set_batch_append(true);
        let place = directory.map(|directory| directory.join(id.to_string()));
        let disk = place.as_deref().map(BareFile::create).transpose()?;
        let (others, waiting) = (inboxes.clone(), VecDeque::new());
        let node = Node { raft, inbox, others, disk, waiting, compacted: 0 };
        threads.push(std::thread::spawn(move || node.run()));
    }
    let leader = loop {
        let leads = |inbox: &&Sender<Input>| {
            let (answer, is_leader) = channel();
            inbox.send(Input::IsLeader(answer)).is_ok() && is_leader.recv().unwrap_or(false)
        };
        if let Some(leader) = inboxes.iter().find(leads) {
            break leader.clone();
        }
        std::thread::yield_now();
    };
    Ok(Box::new(Group { clients, leader, inboxes, threads }))
}

impl Cluster for Group {
    fn run(&mut self, load: &ClientLoad) -> Result<Slice, BenchError> {
        let (leader, command) = (self.leader.clone(), load.command.to_vec());
        self.clients.block_on(drive(load, move || {
            let (answer, answered) = oneshot::channel();
            let sent = leader.send(Input::Propose(command.clone(), answer));
            async move {
                sent.map_err(|_| fault("the leader ended"))?;
                answered.await.map_err(fault)
            }
        }))
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        for inbox in &self.inboxes {
            drop(inbox.send(Input::Stop));
        }
        for thread in self.threads.drain(..) {
            drop(thread.join());
        }
    }
}
