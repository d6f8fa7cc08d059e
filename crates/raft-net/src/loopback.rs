//! An in-process transport for tests and examples: a hub that nodes join.
//!
//! * Messages are encoded and decoded, and the rules of the handshake apply, as with TCP.
//! * `send` delivers a message directly to the inbox of the other node, without tasks or timers. If
//!   the inbox is full, it returns [`SendError::Full`], where TCP would delay the sender.
//! * [`Loopback::cut`] separates two nodes. Both get the events of a lost connection, and fetches
//!   between them are interrupted.

mod fetch;
mod threads;

use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use raft_core::codec::{decode_message, encode_message};
use raft_core::{
    Body, ChunkSink, ChunkStore, Envelope, GroupId, Identity, Message, NodeId, Payload, SnapshotId,
};
use tokio::runtime::Handle;

use self::fetch::{LoopbackFetch, StoreSlot};
use self::threads::Threads;
use crate::fetch::OpenSink;
use crate::hello::{
    Hello, Installation, Purpose, Refusal, UnknownPeerPolicy, VersionRange, check_hello,
};
use crate::request::HandlerSlot;
use crate::stats::{PeerStats, RefusalCount, SnapshotStats};
use crate::{
    Class, Inbox, NetError, NetStats, PeerList, RequestError, RequestHandler, ResponseFuture,
    SendError, Transport, TransportEvent,
};

/// An in-process network for tests and examples. Clones share the same network.
///
/// # Examples
///
/// ```
/// use raft_core::NodeId;
/// use raft_net::Loopback;
///
/// let network = Loopback::network();
/// // Give each node its own transport.
/// let transports = [network.join(), network.join(), network.join()];
///
/// // Partition node 3 from the others, and then reconnect it.
/// network.isolate(NodeId::new(3).expect("not zero"));
/// network.heal();
/// ```
#[derive(Clone, Debug, Default)]
pub struct Loopback {
    hub: Arc<Mutex<Hub>>,
    threads: Arc<Threads>,
    is_direct: bool,
}

impl Loopback {
    /// Creates an empty network.
    pub fn network() -> Self {
        Self::default()
    }

    /// Creates a network that does not encode messages, for groups that always run in one process.
    pub fn direct() -> Self {
        Self { is_direct: true, ..Self::default() }
    }

    /// Creates a transport on this network. The node joins when the transport is started.
    pub fn join(&self) -> LoopbackTransport {
        LoopbackTransport { network: self.clone(), state: Mutex::new(TransportState::default()) }
    }

    /// Disconnects two nodes, in both directions.
    pub fn cut(&self, a: NodeId, b: NodeId) {
        self.change(|hub| {
            hub.cuts.insert((a.min(b), a.max(b)));
        });
    }

    /// Disconnects a node from all others, including those that join later.
    pub fn isolate(&self, node: NodeId) {
        self.change(|hub| {
            hub.isolated.insert(node);
        });
    }

    /// Reconnects all nodes.
    pub fn heal(&self) {
        self.change(|hub| {
            hub.cuts.clear();
            hub.isolated.clear();
        });
    }

    /// Changes the network, then reports the resulting events to the nodes.
    fn change<T>(&self, change: impl FnOnce(&mut Hub) -> T) -> T {
        let mut hub = self.hub.lock();
        let result = change(&mut hub);
        let events = hub.relink();
        drop(hub); // a host may send from within `deliver`
        for (inbox, arrival) in events {
            inbox.deliver(vec![arrival]);
        }
        result
    }
}

/// The state of the network: nodes, cuts and connections.
#[derive(Debug, Default)]
struct Hub {
    nodes: BTreeMap<NodeId, Node>,
    cuts: BTreeSet<(NodeId, NodeId)>,
    isolated: BTreeSet<NodeId>,
    links: BTreeMap<(NodeId, NodeId), Link>,
    /// Fetches in progress, by number.
    fetches: BTreeMap<u64, LoopbackFetch>,
    /// The number of fetches so far.
    fetches_begun: u64,
}

#[derive(Debug)]
struct Node {
    identity: Identity,
    inbox: Inbox,
    peer_list: PeerList,
    peers: BTreeMap<NodeId, PeerStats>,
    application_version: u32,
    /// The version of each node that connected.
    application_versions: BTreeMap<NodeId, u32>,
    refused: BTreeMap<NodeId, RefusalCount>,
    store: StoreSlot,
    request_handler: HandlerSlot,
    snapshots: SnapshotStats,
}

/// The connection from one node to another.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Link {
    Up,
    Cut,
    Refused(Refusal),
}

impl Hub {
    /// Updates all connections; returns the events for the nodes.
    fn relink(&mut self) -> Vec<(Inbox, TransportEvent)> {
        let mut links = BTreeMap::new();
        for (&from, dialer) in &self.nodes {
            for (&to, acceptor) in self.nodes.iter().filter(|(to, _)| **to != from) {
                links.insert((from, to), self.link(from, dialer, to, acceptor));
            }
        }
        let before = std::mem::replace(&mut self.links, links);
        self.interrupt_cut_fetches();
        let mut events = Vec::new();
        for (&(from, to), link) in &before {
            let was_up = *link == Link::Up;
            if was_up && self.links.get(&(from, to)) != Some(&Link::Up) {
                let Some(node) = self.nodes.get_mut(&from) else { continue };
                let stats = node.peers.entry(to).or_default();
                (stats.is_connected, stats.breaks) = (false, stats.breaks + 1);
                events.push((node.inbox.clone(), TransportEvent::PeerDown(to)));
            }
        }
        for (&(from, to), link) in &self.links {
            if before.get(&(from, to)) != Some(link) {
                events.extend(record_link_change(&mut self.nodes, from, to, link));
            }
        }
        events
    }

    /// Whether `me` knows this node from the network, its peer list or an earlier connection.
    fn knows(&self, me: NodeId, node: NodeId) -> bool {
        let is_remembered = self
            .nodes
            .get(&me)
            .is_some_and(|own| own.peer_list.contains_key(&node) || own.peers.contains_key(&node));
        node != me && (is_remembered || self.nodes.contains_key(&node))
    }

    fn link(&self, from: NodeId, dialer: &Node, to: NodeId, acceptor: &Node) -> Link {
        let is_isolated = self.isolated.contains(&from) || self.isolated.contains(&to);
        if is_isolated || self.cuts.contains(&(from.min(to), from.max(to))) {
            return Link::Cut;
        }
        let hello = Hello {
            versions: VersionRange::SPOKEN,
            identity: dialer.identity,
            to,
            purpose: Purpose::Messages(Class::Control),
            address: String::new(),
            application_version: dialer.application_version,
            installation: Installation::UNKNOWN,
            listening: Vec::new(),
            evidence: Bytes::new(),
        };
        match check_hello(
            &hello,
            acceptor.identity,
            &acceptor.peer_list,
            UnknownPeerPolicy::Welcome,
        ) {
            Ok(_) => Link::Up,
            Err(refusal) => Link::Refused(refusal),
        }
    }
}

/// Updates the statistics for a changed connection; returns the event for the dialling node.
fn record_link_change(
    nodes: &mut BTreeMap<NodeId, Node>,
    from: NodeId,
    to: NodeId,
    link: &Link,
) -> Option<(Inbox, TransportEvent)> {
    let application_version = nodes.get(&from)?.application_version;
    let acceptor = nodes.get_mut(&to)?;
    let peer = acceptor.identity.peer;
    if *link == Link::Up {
        acceptor.application_versions.insert(from, application_version);
    }
    if let Link::Refused(refusal) = link {
        let refused = &mut nodes.get_mut(&to)?.refused;
        let before = refused.remove(&from);
        refused.insert(from, RefusalCount::again(before, refusal.clone()));
    }
    let node = nodes.get_mut(&from)?;
    let stats = node.peers.entry(to).or_default();
    let arrival = match link {
        Link::Up => {
            (stats.is_connected, stats.connects) = (true, stats.connects + 1);
            stats.incarnation = Some(peer.incarnation);
            stats.refused_by = None;
            TransportEvent::PeerUp(peer)
        }
        Link::Cut => return None,
        Link::Refused(refusal) => {
            let before = stats.refused_by.take();
            stats.refused_by = Some(RefusalCount::again(before, refusal.clone()));
            TransportEvent::Refused { node: to, refusal: refusal.clone() }
        }
    };
    Some((node.inbox.clone(), arrival))
}

/// The transport of one node on a [`Loopback`] network.
#[derive(Debug)]
pub struct LoopbackTransport {
    network: Loopback,
    state: Mutex<TransportState>,
}

/// The state of a transport.
#[derive(Debug, Default)]
struct TransportState {
    stage: Stage,
    /// The peer list that was set before the start.
    peer_list: PeerList,
    store: StoreSlot,
    application_version: u32,
    /// The runtime for fetches; `None` before the start, and after a start outside a runtime.
    runtime: Option<Handle>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    New,
    Running(NodeId),
    Stopped,
}

impl LoopbackTransport {
    fn running(&self) -> Option<NodeId> {
        match self.state.lock().stage {
            Stage::Running(node) => Some(node),
            Stage::New | Stage::Stopped => None,
        }
    }
}

impl LoopbackTransport {
    /// The encoded message, unless the network is direct, and its size in the inbox.
    fn pack(&self, message: &Message) -> (Option<Bytes>, u64) {
        if self.network.is_direct {
            let entries = if let Body::AppendEntries(append) = &message.body {
                append.slice.cost()
            } else if let Body::Propose(propose) = &message.body {
                propose.payloads.iter().map(Payload::cost).sum()
            } else {
                0
            };
            return (None, size_of::<Message>() as u64 + entries);
        }
        let mut bytes = BytesMut::new();
        encode_message(message, &mut bytes);
        let len = bytes.len() as u64;
        (Some(bytes.freeze()), len)
    }
}

impl Transport for LoopbackTransport {
    fn home(&self) -> Option<Handle> {
        // If no thread can be started, the node uses its own.
        self.network.threads.next().ok()
    }

    fn start(&self, me: Identity, inbox: Inbox) -> Result<(), NetError> {
        let node = me.peer.node;
        let mut state = self.state.lock();
        if state.stage != Stage::New {
            return Err(NetError::AlreadyStarted);
        }
        let mut hub = self.network.hub.lock();
        if hub.nodes.contains_key(&node) {
            return Err(NetError::Taken { node });
        }
        let (peers, refused) = (BTreeMap::new(), BTreeMap::new());
        let (peer_list, store) =
            (std::mem::take(&mut state.peer_list), std::mem::take(&mut state.store));
        let joined = Node {
            identity: me,
            inbox,
            peer_list,
            peers,
            application_version: state.application_version,
            application_versions: BTreeMap::new(),
            refused,
            store,
            request_handler: HandlerSlot::default(),
            snapshots: SnapshotStats::default(),
        };
        hub.nodes.insert(node, joined);
        state.runtime = Handle::try_current().ok();
        state.stage = Stage::Running(node);
        drop((hub, state));
        self.network.change(|_| ());
        Ok(())
    }

    fn set_roster(&self, peer_list: PeerList) {
        let mut state = self.state.lock();
        match state.stage {
            Stage::New => state.peer_list = peer_list,
            Stage::Running(node) => {
                drop(state);
                self.network.change(|hub| {
                    if let Some(node) = hub.nodes.get_mut(&node) {
                        node.peer_list = peer_list;
                    }
                });
            }
            Stage::Stopped => {}
        }
    }

    fn send(&self, envelope: Envelope) -> Result<(), SendError> {
        let Some(me) = self.running() else { return Err(SendError::Stopped) };
        let (from, to) = (envelope.message.from.node, envelope.message.to);
        assert!(from == me, "the sender of a message must be this node");
        let class = Class::of(&envelope.message.body);
        let (encoded, len) = self.pack(&envelope.message);

        let mut hub = self.network.hub.lock();
        if !hub.knows(me, to) {
            return Err(SendError::Unknown { to });
        }
        let is_up = hub.links.get(&(me, to)) == Some(&Link::Up);
        let incarnation = hub.nodes.get(&me).map(|node| node.identity.peer.incarnation);
        let Some(incarnation) = incarnation else { return Err(SendError::Stopped) };
        let inbox = hub.nodes.get(&to).filter(|_| is_up).map(|node| node.inbox.clone());
        let full = inbox.as_ref().is_some_and(|inbox| !inbox.has_room(class));
        let Some(stats) = hub.nodes.get_mut(&me).map(|node| node.peers.entry(to).or_default())
        else {
            return Err(SendError::Stopped);
        };
        let Some(inbox) = inbox else {
            stats.dropped.down += 1;
            return Err(SendError::Down { to });
        };
        if full {
            stats.dropped.full += 1;
            let queued_bytes = inbox.used_bytes(class);
            return Err(SendError::Full { to, queued_bytes, bytes_max: inbox.bytes_max(class) });
        }
        stats.sent.add(len);
        if let Some(node) = hub.nodes.get_mut(&to) {
            node.peers.entry(me).or_default().received.add(len);
        }
        drop(hub); // a host may send from within `deliver`
        let message = match encoded {
            Some(bytes) => {
                decode_message(bytes, incarnation).expect("what the codec encodes, it decodes")
            }
            None => envelope.message,
        };
        let envelope = Envelope { group: envelope.group, message };
        inbox.deliver(vec![inbox.admit(envelope, len)]);
        Ok(())
    }

    fn serve(&self, store: Arc<dyn ChunkStore>) {
        let mut state = self.state.lock();
        match state.stage {
            Stage::New => state.store = StoreSlot(Some(store)),
            Stage::Running(node) => {
                if let Some(node) = self.network.hub.lock().nodes.get_mut(&node) {
                    node.store = StoreSlot(Some(store));
                }
            }
            Stage::Stopped => {}
        }
    }

    fn fetch(&self, from: NodeId, group: GroupId, id: SnapshotId, into: Box<dyn ChunkSink>) {
        let sink = OpenSink::new(into);
        let state = self.state.lock();
        let node = (state.stage, state.runtime.clone());
        drop(state);
        match node {
            (Stage::Running(me), Some(runtime)) => {
                drop(runtime.spawn(self.network.fetch(me, from, group, id, sink)));
            }
            (Stage::New | Stage::Running(_) | Stage::Stopped, _) => sink.close_in_background(),
        }
    }

    fn handle_requests(&self, handler: RequestHandler) {
        let Some(me) = self.running() else { return };
        if let Some(node) = self.network.hub.lock().nodes.get(&me) {
            // The trait allows one call only, so a later handler is dropped.
            drop(node.request_handler.0.set(handler));
        }
    }

    fn has_requests(&self) -> bool {
        true
    }

    fn request(&self, to: NodeId, request: Bytes) -> ResponseFuture<Result<Bytes, RequestError>> {
        let handler = self.running().and_then(|me| {
            let hub = self.network.hub.lock();
            let is_up = hub.links.get(&(me, to)) == Some(&Link::Up);
            hub.nodes.get(&to).filter(|_| is_up)?.request_handler.0.get().cloned()
        });
        match handler {
            Some(handler) => {
                let response = handler(request);
                Box::pin(async move { Ok(response.await) })
            }
            None => Box::pin(ready(Err(RequestError::NotSent))),
        }
    }

    fn reconnect_time(&self) -> std::time::Duration {
        // Peers connect immediately, but their threads need a moment to respond.
        let is_alone = self.network.hub.lock().nodes.is_empty();
        std::time::Duration::from_millis(if is_alone { 0 } else { 100 })
    }

    fn set_application_version(&self, version: u32) {
        self.state.lock().application_version = version;
    }

    fn application_versions(&self) -> BTreeMap<NodeId, u32> {
        let Some(me) = self.running() else { return BTreeMap::new() };
        let hub = self.network.hub.lock();
        hub.nodes.get(&me).map_or_else(BTreeMap::new, |node| node.application_versions.clone())
    }

    fn stats(&self) -> NetStats {
        let Some(me) = self.running() else { return NetStats::default() };
        let hub = self.network.hub.lock();
        let Some(node) = hub.nodes.get(&me) else { return NetStats::default() };
        NetStats {
            peers: node.peers.clone(),
            refused: node.refused.clone(),
            inbox_control: node.inbox.fill(Class::Control),
            inbox_bulk: node.inbox.fill(Class::Bulk),
            snapshots: node.snapshots,
            ..NetStats::default()
        }
    }

    fn local_addr(&self) -> Option<SocketAddr> {
        None
    }

    fn stop(&self) {
        let stage = std::mem::replace(&mut self.state.lock().stage, Stage::Stopped);
        if let Stage::Running(node) = stage {
            self.network.change(|hub| {
                hub.nodes.remove(&node);
            });
        }
    }
}

impl Drop for LoopbackTransport {
    fn drop(&mut self) {
        self.stop();
    }
}
