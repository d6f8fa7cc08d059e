//! Tests of callbacks, with a node whose port accepts no connections.

use bytes::Bytes;
use raft_core::{
    Body, ClusterId, Envelope, Epoch, GroupId, Identity, Incarnation, Message, NodeId, ReadIndex,
    Term,
};
use tokio::net::TcpSocket;
use tokio::runtime::Handle;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use super::*;
use crate::hello::{Installation, VersionRange};
use crate::tcp::listeners::Listeners;
use crate::{
    InboundHandler, Inbox, InboxLimits, PeerAddress, TcpConfig, TcpTransport, Transport as _,
    TransportEvent,
};

/// Only a failing test waits this long.
const LIMIT: Duration = Duration::from_secs(30);

struct Events(UnboundedSender<TransportEvent>);

impl InboundHandler for Events {
    fn deliver(&self, events: Vec<TransportEvent>) {
        for event in events {
            drop(self.0.send(event));
        }
    }
}

struct Node {
    transport: TcpTransport,
    events: UnboundedReceiver<TransportEvent>,
}

impl Node {
    fn new() -> (Self, Inbox) {
        let (sender, events) = unbounded_channel();
        let inbox = Inbox::new(InboxLimits::default(), Arc::new(Events(sender)));
        (Self { transport: TcpTransport::new(TcpConfig::default()), events }, inbox)
    }

    async fn wait_for(&mut self, is_wanted: fn(&TransportEvent) -> bool) {
        let arrival = async { while !is_wanted(&self.events.recv().await.unwrap()) {} };
        timeout(LIMIT, arrival).await.expect("the event arrives");
    }
}

fn identity(node: u64) -> Identity {
    let (node, incarnation) = (NodeId::new(node).unwrap(), Incarnation::new(1));
    Identity { cluster: ClusterId::new(1), peer: raft_core::Peer { node, incarnation } }
}

/// A port that belongs to this test, but refuses all connections.
fn shut_port() -> (TcpSocket, SocketAddr) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let address = socket.local_addr().unwrap();
    (socket, address)
}

/// Starts an ordinary node 1, which has node 2 at `recorded`, and a node 2 that believes that it
/// listens at `listening`.
fn start(recorded: SocketAddr, listening: SocketAddr) -> [Node; 2] {
    let [(one, inbox_one), (two, inbox_two)] = [Node::new(), Node::new()];
    one.transport.start(identity(1), inbox_one).unwrap();
    let config = TcpConfig::default();
    let local = LocalNode::new(identity(2), inbox_two, config, listening, Handle::current());
    two.transport.run(None, Arc::new(LocalNode { listening: vec![listening], ..local }));
    drop(two.transport.early.lock().take());
    let addresses = [(1, one.transport.local_addr().unwrap()), (2, recorded)];
    let peers =
        addresses.map(|(id, at)| (identity(id).peer.node, PeerAddress::new(at.to_string())));
    one.transport.set_roster(peers.clone().into());
    two.transport.set_roster(peers.into());
    [one, two]
}

#[tokio::test]
async fn a_node_that_cannot_be_dialed_gets_messages_and_requests() {
    let (_port, address) = shut_port();
    let [mut one, mut two] = start(address, address);
    two.transport.handle_requests(Arc::new(|request| Box::pin(std::future::ready(request))));
    one.wait_for(|event| matches!(event, TransportEvent::PeerUp(_))).await;

    let (from, to) = (identity(1).peer, identity(2).peer.node);
    let body = Body::ReadIndex(ReadIndex { batch: 1 });
    let message = Message { from, to, term: Term::new(1), epoch: Epoch::ZERO, body };
    one.transport.send(Envelope { group: GroupId::ZERO, message }).unwrap();
    two.wait_for(|event| matches!(event, TransportEvent::Message { .. })).await;
    assert_eq!(one.transport.request(to, Bytes::from("echo")).await.unwrap(), "echo");

    two.transport.stop();
    one.wait_for(|event| matches!(event, TransportEvent::PeerDown(_))).await;
}

/// A listener that never accepts makes a dial hang, as a firewall that drops packets does.
#[tokio::test]
async fn a_port_that_stays_silent_is_reported_until_it_responds() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = silent.local_addr().unwrap();
    let [mut one, two] = start(address, address);
    one.wait_for(|event| matches!(event, TransportEvent::PeerUp(_))).await;
    let is_reported = || !one.transport.connection_errors().is_empty();
    let until = async |is_wanted| {
        while is_reported() != is_wanted {
            tokio::task::yield_now().await;
        }
    };
    timeout(LIMIT, until(true)).await.expect("the port is reported");

    drop(silent);
    let listeners = Listeners::bind(&[address.to_string()]).unwrap();
    let local = two.transport.running().unwrap();
    local.spawn(acceptor::accept(Arc::clone(local), listeners));
    timeout(LIMIT, until(false)).await.expect("the port works again");
    assert_eq!(one.transport.stats().peers[&identity(2).peer.node].breaks, 0);
}

#[tokio::test]
async fn a_copy_at_another_port_is_not_asked_to_call_back() {
    let ((_original, recorded), (_copy, listening)) = (shut_port(), shut_port());
    let [mut one, mut two] = start(recorded, listening);
    two.wait_for(|event| matches!(event, TransportEvent::PeerUp(_))).await;
    let (from, to) = (identity(2).peer, identity(1).peer.node);
    let body = Body::ReadIndex(ReadIndex { batch: 1 });
    let message = Message { from, to, term: Term::new(1), epoch: Epoch::ZERO, body };
    two.transport.send(Envelope { group: GroupId::ZERO, message }).unwrap();
    one.wait_for(|event| matches!(event, TransportEvent::Message { .. })).await;

    let peer = Arc::clone(&one.transport.running().unwrap().peers.read()[&from.node]);
    let error = request(&peer, &recorded.to_string(), LIMIT).await.unwrap_err();
    assert_eq!(error.to_string(), "it isn't calling from that address");
    request(&peer, &listening.to_string(), LIMIT).await.expect("only the address is wrong");
}

#[test]
fn a_caller_is_at_an_address_only_if_it_calls_from_there_and_listens_there() {
    let is_at = |own: &str, seen: &str, listening: &str| {
        let hello = Hello {
            versions: VersionRange::SPOKEN,
            identity: identity(2),
            to: identity(1).peer.node,
            purpose: Purpose::Callback,
            address: String::new(),
            application_version: 0,
            installation: Installation::UNKNOWN,
            listening: listening.split_whitespace().map(|at| at.parse().unwrap()).collect(),
            evidence: Bytes::new(),
        };
        let hello = without_wildcards(&hello, own.parse().unwrap());
        let origin = Origin::new(SocketAddr::new(seen.parse().unwrap(), 40_000), &hello);
        origin.is_at(([10, 0, 0, 2], 2380).into())
    };
    let (here, elsewhere) = ("10.0.0.2", "10.0.0.9");
    assert!(is_at(here, here, "10.0.0.2:2380"));
    assert!(is_at(here, "::ffff:10.0.0.2", "127.0.0.1:2380 [::]:2380"));
    assert!(!is_at(elsewhere, elsewhere, "0.0.0.0:2380"), "a copy on another machine");
    assert!(!is_at(here, elsewhere, "0.0.0.0:2380"), "a copy in another network");
    assert!(!is_at("172.17.0.2", here, "0.0.0.0:2380"), "a copy in a container");
    assert!(!is_at(here, here, "0.0.0.0:2381"), "a copy at another port");
    assert!(!is_at(here, here, ""), "a node that doesn't make callbacks");
}
