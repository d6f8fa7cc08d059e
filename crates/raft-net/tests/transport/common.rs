//! Shared helpers: an inbox that a test can read, identities, and messages to send.

use std::sync::Arc;
use std::time::Duration;

use raft_core::{
    Body, ClusterId, Envelope, Epoch, GroupId, Identity, Incarnation, Message, NodeId, Peer,
    ReadIndex, Term,
};
use raft_net::{InboundHandler, Inbox, InboxLimits, PeerAddress, PeerList, TransportEvent};
use tokio::sync::mpsc;

/// The time limit of all waits; only a failing test reaches it.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);

/// The receiving end of an inbox.
pub(crate) struct Arrivals(mpsc::UnboundedReceiver<Vec<TransportEvent>>, Vec<TransportEvent>);

struct Sink(mpsc::UnboundedSender<Vec<TransportEvent>>);

impl InboundHandler for Sink {
    fn deliver(&self, arrivals: Vec<TransportEvent>) {
        // The receiver is gone once the test has ended.
        drop(self.0.send(arrivals));
    }
}

pub(crate) fn inbox() -> (Inbox, Arrivals) {
    let (sender, receiver) = mpsc::unbounded_channel();
    let inbox = Inbox::new(InboxLimits::default(), Arc::new(Sink(sender)));
    (inbox, Arrivals(receiver, Vec::new()))
}

impl Arrivals {
    /// The next arrival, whatever it is.
    pub(crate) async fn next(&mut self) -> TransportEvent {
        loop {
            if let Some(arrival) = self.1.pop() {
                return arrival;
            }
            let batch = tokio::time::timeout(TIMEOUT, self.0.recv()).await;
            self.1 = batch.expect("an arrival in time").expect("the transport lives");
            self.1.reverse();
        }
    }

    /// Skips other events until a message arrives.
    pub(crate) async fn message(&mut self) -> Message {
        loop {
            if let TransportEvent::Message { envelope, .. } = self.next().await {
                return envelope.message;
            }
        }
    }

    /// Skips events until this node is reached.
    pub(crate) async fn up(&mut self, node: NodeId) -> Peer {
        loop {
            if let TransportEvent::PeerUp(peer) = self.next().await
                && peer.node == node
            {
                return peer;
            }
        }
    }

    /// Skips events until this node is lost.
    pub(crate) async fn down(&mut self, node: NodeId) {
        loop {
            if let TransportEvent::PeerDown(lost) = self.next().await
                && lost == node
            {
                return;
            }
        }
    }

    /// Skips events until a refusal.
    pub(crate) async fn refusal(&mut self) -> (NodeId, raft_net::Refusal) {
        loop {
            if let TransportEvent::Refused { node, refusal } = self.next().await {
                return (node, refusal);
            }
        }
    }
}

/// Polls the condition until it holds.
pub(crate) async fn eventually(mut condition: impl FnMut() -> bool) {
    let wait = async {
        while !condition() {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(TIMEOUT, wait).await.expect("it is so in time");
}

pub(crate) fn node(id: u64) -> NodeId {
    NodeId::new(id).expect("node ids begin at one")
}

/// Node `id` of the cluster c1, with incarnation `id`.
pub(crate) fn identity(id: u64) -> Identity {
    let peer = Peer { node: node(id), incarnation: Incarnation::new(id.into()) };
    Identity { cluster: ClusterId::new(0xc1), peer }
}

pub(crate) fn peer_list(peers: &[(u64, &str)]) -> PeerList {
    peers.iter().map(|(id, address)| (node(*id), PeerAddress::new(*address))).collect()
}

/// A control message that carries a number.
pub(crate) fn control(from: u64, to: u64, number: u64) -> Envelope {
    // The incarnation is wrong on purpose: the receiver must take it from the handshake.
    let from = Peer { node: node(from), incarnation: Incarnation::new(0xbad) };
    let (term, epoch, batch) = (Term::new(7), Epoch::new(3), number);
    let body = Body::ReadIndex(ReadIndex { batch });
    Envelope { group: GroupId::ZERO, message: Message { from, to: node(to), term, epoch, body } }
}

/// The number a message was made with.
pub(crate) fn number(message: &Message) -> u64 {
    let Body::ReadIndex(ask) = &message.body else {
        panic!("not one of ours: {}", message.body.name());
    };
    ask.batch
}

/// A seeded generator, so that a failure can be repeated.
pub(crate) struct Random(pub(crate) u64);

impl Random {
    pub(crate) fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let z = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    pub(crate) fn below(&mut self, end: usize) -> usize {
        let number = self.next() % u64::try_from(end).expect("a small number");
        usize::try_from(number).expect("below a small number")
    }

    pub(crate) fn bytes(&mut self, len: usize) -> Vec<u8> {
        (0..len).map(|_| self.next().to_le_bytes()[0]).collect()
    }
}
