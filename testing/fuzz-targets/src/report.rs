//! Reports, as a node gets them: it decodes them and acts on them, and checks its own invariants.
//!
//! ```text
//! input   node u8 (0 an empty founder, 1 a follower, 2 the leader, by remainder) · steps
//! step    flags u8 (1 from n3, 2 from another disk, 4 a timeout follows) · length · report
//! ```

use bytes::Bytes;
use raft_core::{
    Body, ClusterId, EntryId, Epoch, FetchEntryResponse, Found, Founding, GroupId, Healing,
    Incarnation, Message, NodeId, Payload, Peer, RaftConfig, RaftNode, Restored, Term, Time,
};
use raft_storage::{MemoryStorage, identify, write};

use crate::input::Input;

pub(crate) fn run(input: &[u8]) {
    let mut input = Input::new(input);
    let mut node = match input.byte() % 3 {
        0 => Node::new(1),
        1 => elect(1).0,
        _ => elect(0).0,
    };
    while !input.is_empty() {
        let flags = input.byte();
        let sender = 2 + flags % 2;
        let from = Peer {
            node: NodeId::new(sender.into()).expect("it is not zero"),
            incarnation: Incarnation::new((sender + (flags & 2)).into()),
        };
        let found = Found::Entry(Payload::command(Bytes::copy_from_slice(input.bytes())));
        let body = Body::FetchEntryResponse(FetchEntryResponse { id: node.asked, found });
        let (to, term, epoch) = (node.raft.id(), Term::ZERO, Epoch::ZERO);
        node.raft.handle_message(Time::ZERO, Message { from, to, term, epoch, body });
        if flags & 4 != 0 {
            node.raft.handle_timeout(node.raft.deadline().at);
        }
        node.work();
        assert!(node.raft.troubles().iter().all(|trouble| !trouble.to_string().is_empty()));
    }
}

/// The last report of a founding, for each kind of node.
pub(crate) fn seeds() -> Vec<(String, Vec<u8>)> {
    let seed = |(kind, leader): (u8, usize)| {
        let mut input = bytes::BytesMut::from(&[kind, 4][..]);
        let report = elect(leader).1;
        raft_core::codec::put_varint(&mut input, report.len() as u64);
        (format!("node-{kind}"), [&input[..], &report].concat())
    };
    [(0, 1), (1, 1), (2, 0)].map(seed).into()
}

struct Node {
    raft: RaftNode,
    storage: MemoryStorage,
    /// The nonce of its last request, which the fuzzer could not guess.
    asked: EntryId,
}

impl Node {
    fn new(id: u64) -> Self {
        let config = RaftConfig::new(id, (1..=3).filter(|peer| *peer != id).collect());
        let config = config.with_founding(Founding::Unanimous).with_healing(Healing::default());
        let (disk, mut storage) = (Incarnation::new(id.into()), MemoryStorage::new());
        let raft = RaftNode::new(config.with_seed(id), disk, Restored::default(), Time::ZERO);
        let mut raft = raft.expect("the settings are valid");
        // A founder asks its peers at its first timeout.
        raft.handle_timeout(Time::ZERO);
        identify(&mut storage, ClusterId::new(1), raft.id(), disk).expect("the disk is blank");
        Self { raft, storage, asked: EntryId::ZERO }
    }

    /// Finishes the writes of the node, and returns its messages.
    fn work(&mut self) -> Vec<Message> {
        let mut sent = Vec::new();
        while let Some(persist) = self.raft.take_persist() {
            let written = write(&mut self.storage, vec![(GroupId::ZERO, persist)]);
            for written in written.expect("a storage takes every write of its node") {
                sent.extend(written.promises);
                self.raft.handle_persisted(Time::ZERO, written.persisted);
            }
        }
        sent.extend(self.raft.take_messages());
        for message in &sent {
            if let Body::FetchEntry(request) = message.body {
                self.asked = request.id;
            }
        }
        sent
    }
}

/// Founds a group in which only one node campaigns. Returns n1, and the last report of any node.
fn elect(leader: usize) -> (Node, Bytes) {
    let (mut nodes, mut report) = ([1, 2, 3].map(Node::new), Bytes::new());
    while nodes[0].raft.state().commit_index().get() == 0 {
        let now = nodes[leader].raft.deadline().at;
        nodes[leader].raft.handle_timeout(now);
        let mut wire = nodes[leader].work();
        while !wire.is_empty() {
            let message = wire.remove(0);
            if let Body::FetchEntryResponse(FetchEntryResponse {
                found: Found::Entry(it), ..
            }) = &message.body
            {
                report = it.bytes().clone();
            }
            let node = nodes.iter_mut().find(|node| node.raft.id() == message.to);
            let node = node.expect("nodes send only to members");
            node.raft.handle_message(now, message);
            wire.extend(node.work());
        }
    }
    let [first, ..] = nodes;
    (first, report)
}
