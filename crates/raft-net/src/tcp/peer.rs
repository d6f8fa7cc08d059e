//! The state of a peer: its address, queues and counters.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use raft_core::{Incarnation, NodeId};
use tokio::sync::{Notify, watch};
use tokio::task::AbortHandle;
use tokio::time::Instant;

use super::callback::Callbacks;
use super::dial::Route;
use super::failures::Failures;
use super::queue::Queue;
use super::rpc::RequestNumber;
use super::warn_limiter::WarnLimiter;
use super::{TcpConfig, now};
use crate::hello::{Hello, Installation};
use crate::stats::PeerStats;
use crate::{Class, PeerAddress};

/// A peer, shared by the tasks that send to it, dial it and receive from it.
#[derive(Debug)]
pub(super) struct Peer {
    pub(super) node: NodeId,
    pub(super) control: Queue,
    pub(super) bulk: Queue,
    /// The address to dial, watched by the dialling task.
    pub(super) dial_address: watch::Sender<DialAddress>,
    /// Notified when the node has connected to us, so that it is dialled without further delay.
    pub(super) inbound_connected: Notify,
    /// The installation of the node at the other end of our outbound connections, while they're up.
    pub(super) reached_installation: watch::Sender<Option<Installation>>,
    pub(super) warnings: WarnLimiter,
    /// Whether connections use a small TCP segment size.
    has_small_packets: AtomicBool,
    /// Number of inbound connections so far, or of the last request, by class. Locked while
    /// messages are delivered.
    generations: [Mutex<u64>; 2],
    state: Mutex<PeerState>,
    counters: Mutex<PeerStats>,
    failures: Mutex<Failures>,
    /// How our message connections came about. Other connections take the same route.
    pub(super) route: Mutex<Route>,
    /// Belongs to the node's control connection to us.
    callbacks: Mutex<Weak<Callbacks>>,
}

/// The TCP segment size of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PacketSize {
    /// The default of the operating system.
    Large,
    /// Small enough for every path.
    Small,
}

/// The address at which a node is dialled.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum DialAddress {
    /// Not known yet.
    Unknown,
    /// The address.
    At(String),
    /// The node was removed from the peer list.
    Gone,
}

/// What is known about a node from the peer list and from handshakes.
#[derive(Debug, Default)]
struct PeerState {
    /// The entry in the peer list; `None` for a node that is only known from a handshake.
    listed: Option<PeerAddress>,
    /// The address that the node advertised.
    shown: String,
    /// The version of its application, from its last handshake.
    application_version: Option<u32>,
    /// The address in the peer list, and the additional address at which the node was found
    /// instead.
    found: Option<(String, String)>,
    /// The address of our latest outbound connections.
    reached: Option<String>,
    /// An additional address at which the host has found an old copy of the node, and when.
    abandoned: Option<(String, Instant)>,
    /// The tasks that receive from it, by class.
    readers: [Option<Reader>; 2],
}

/// An abandoned address is tried again after this time, because the member may move back to it.
const ABANDONED_TIME: Duration = Duration::from_secs(10);

/// A task that receives from a node.
#[derive(Debug)]
struct Reader {
    task: AbortHandle,
    generation: u64,
    /// The incarnation from the handshake.
    incarnation: Incarnation,
}

impl Peer {
    pub(super) fn new(node: NodeId, config: &TcpConfig) -> Self {
        Self {
            node,
            control: Queue::new(config.control_queue_bytes_max),
            bulk: Queue::new(config.bulk_queue_bytes_max),
            dial_address: watch::Sender::new(DialAddress::Unknown),
            inbound_connected: Notify::new(),
            reached_installation: watch::Sender::new(None),
            warnings: WarnLimiter::default(),
            has_small_packets: AtomicBool::new(false),
            generations: Default::default(),
            state: Mutex::default(),
            counters: Mutex::default(),
            failures: Mutex::default(),
            route: Mutex::new(Route::Dial),
            callbacks: Mutex::default(),
        }
    }

    /// The way to ask the node for callbacks, while it has a connection to us that it has dialed.
    pub(super) fn callbacks(&self) -> Option<Arc<Callbacks>> {
        self.callbacks.lock().upgrade()
    }

    pub(super) fn set_callbacks(&self, callbacks: &Arc<Callbacks>) {
        *self.callbacks.lock() = Arc::downgrade(callbacks);
    }

    /// The TCP segment size for connections to it.
    pub(super) fn packet_size(&self) -> PacketSize {
        let is_small = self.has_small_packets.load(Ordering::Relaxed);
        if is_small { PacketSize::Small } else { PacketSize::Large }
    }

    /// Switches the segment size for the next connection, after one on which only the handshake
    /// worked.
    pub(super) fn toggle_packet_size(&self) {
        self.has_small_packets.fetch_xor(true, Ordering::Relaxed);
    }

    pub(super) fn queue(&self, class: Class) -> &Queue {
        match class {
            Class::Control => &self.control,
            Class::Bulk => &self.bulk,
        }
    }

    /// Updates the entry in the peer list. Closes connections of another incarnation than the
    /// recorded one.
    pub(super) fn set_listed_address(&self, listed: PeerAddress) {
        let mut state = self.state.lock();
        for reader in &mut state.readers {
            let is_foreign = reader.as_ref().is_some_and(|reader| {
                listed.incarnation.is_some_and(|recorded| recorded != reader.incarnation)
            });
            if is_foreign && let Some(reader) = reader.take() {
                reader.task.abort();
            }
        }
        state.listed = Some(listed);
        self.update_dial_address(&state);
    }

    /// Records the address and the version from the hello of the node. Its address in the peer list
    /// takes precedence.
    pub(super) fn note_hello(&self, hello: &Hello) {
        let mut state = self.state.lock();
        hello.address.clone_into(&mut state.shown);
        state.application_version = Some(hello.application_version);
        self.update_dial_address(&state);
    }

    /// The version of the application in the last handshake; `None` before the first.
    pub(super) fn application_version(&self) -> Option<u32> {
        self.state.lock().application_version
    }

    /// Uses an additional address at which the node was reached, until its address in the peer list
    /// changes.
    pub(super) fn use_found_address(&self, address: &str) {
        let mut state = self.state.lock();
        let listed = state.listed.as_ref().map(|listed| listed.address.clone());
        state.found = Some((listed.unwrap_or_default(), address.to_owned()));
        self.update_dial_address(&state);
    }

    /// Forgets an additional address at which the node is no longer reachable.
    pub(super) fn forget_found_address(&self, address: &str) {
        let mut state = self.state.lock();
        if state.found.take_if(|(_, found)| found == address).is_some() {
            self.update_dial_address(&state);
        }
    }

    /// Stops using the additional address at which the node was found, if there is one.
    pub(super) fn abandon_found_address(&self) {
        let mut state = self.state.lock();
        if let Some((_, address)) = state.found.take() {
            state.abandoned = Some((address, now()));
            self.update_dial_address(&state);
        }
    }

    pub(super) fn has_abandoned(&self, address: &str) -> bool {
        let state = self.state.lock();
        let abandoned = state.abandoned.as_ref();
        abandoned.is_some_and(|(last, at)| last == address && now() - *at < ABANDONED_TIME)
    }

    pub(super) fn note_reached(&self, address: &str) {
        self.state.lock().reached = Some(address.to_owned());
    }

    /// The address of our latest connections to the node. If it's one of the node's `aliases`, and
    /// so is the address in the peer list, the result is the latter.
    pub(super) fn reached_address(&self, aliases: &[String]) -> Option<String> {
        let state = self.state.lock();
        let reached = state.reached.as_ref()?;
        let listed = state.listed.as_ref().map(|listed| &listed.address);
        let same = listed.filter(|listed| aliases.contains(listed) && aliases.contains(reached));
        Some(same.unwrap_or(reached).clone())
    }

    /// Updates the address for the dialling task, and opens the queues if it changed.
    fn update_dial_address(&self, state: &PeerState) {
        let listed = state.listed.as_ref().map_or("", |listed| &listed.address);
        let found = state.found.as_ref().filter(|(instead_of, _)| instead_of == listed);
        let address = match found {
            Some((_, found)) => found,
            None if listed.is_empty() => &state.shown,
            None => listed,
        };
        let now = match address {
            "" => DialAddress::Unknown,
            address => DialAddress::At(address.to_owned()),
        };
        self.dial_address.send_if_modified(|before| {
            // A late handshake must not revive a removed node.
            let is_new = *before != now && *before != DialAddress::Gone;
            if !is_new {
                return false;
            }
            if matches!(now, DialAddress::At(_)) {
                self.open();
            }
            *before = now;
            true
        });
    }

    /// Whether the membership has recorded this incarnation or none.
    pub(super) fn is_incarnation_accepted(&self, incarnation: Incarnation) -> bool {
        let state = self.state.lock();
        let recorded = state.listed.as_ref().and_then(|listed| listed.incarnation);
        recorded.is_none_or(|recorded| recorded == incarnation)
    }

    /// Whether the node is in the peer list.
    pub(super) fn is_listed(&self) -> bool {
        self.state.lock().listed.is_some()
    }

    /// Whether the node has an open connection to this one.
    pub(super) fn is_calling(&self) -> bool {
        self.state.lock().readers.iter().flatten().any(|reader| !reader.task.is_finished())
    }

    /// Starts a new task that receives from the node, and aborts the previous one of the same
    /// class. `spawn` gets the generation of the new connection. The previous task may still run
    /// for a moment, but [`deliver_if_newest`](Self::deliver_if_newest) rejects its messages, so
    /// that they never follow those of the newer connection. Does nothing for a removed node, or if
    /// another incarnation was recorded since the handshake.
    pub(super) fn start_reader(
        &self,
        class: Class,
        incarnation: Incarnation,
        spawn: impl FnOnce(u64) -> AbortHandle,
    ) {
        if !self.is_incarnation_accepted(incarnation) {
            return;
        }
        let generation = {
            let mut last = self.generation(class);
            *last += 1;
            *last
        };
        let mut state = self.state.lock();
        let place = &mut state.readers[index(class)];
        let is_overtaken = place.as_ref().is_some_and(|reader| reader.generation > generation);
        if is_overtaken || *self.dial_address.borrow() == DialAddress::Gone {
            return;
        }
        if let Some(before) = place.take() {
            before.task.abort();
        }
        *place = Some(Reader { task: spawn(generation), generation, incarnation });
    }

    /// Calls `deliver` if this generation is the newest; otherwise returns `false`.
    pub(super) fn deliver_if_newest(
        &self,
        class: Class,
        generation: u64,
        deliver: impl FnOnce(),
    ) -> bool {
        let last = self.generation(class);
        let is_last = *last == generation;
        if is_last {
            deliver();
        }
        is_last
    }

    /// Whether a request with this number continues its connection or begins a new one. If so, its
    /// messages can be delivered, and those of earlier requests are rejected from now on.
    pub(super) fn begin_request(&self, class: Class, number: RequestNumber) -> bool {
        let mut last = self.generation(class);
        let is_next = number.is_first() || number == RequestNumber(*last).next();
        if is_next {
            *last = number.0;
        }
        is_next
    }

    fn generation(&self, class: Class) -> MutexGuard<'_, u64> {
        self.generations[index(class)].lock()
    }

    /// Opens the queues.
    pub(super) fn open(&self) {
        self.control.open();
        self.bulk.open();
    }

    /// Closes the queues, drops their messages and returns their number.
    pub(super) fn close(&self) -> u64 {
        self.control.close() + self.bulk.close()
    }

    /// Closes all connections permanently. If the node is added again, it gets a new `Peer`.
    pub(super) fn disconnect(&self) {
        self.dial_address.send_replace(DialAddress::Gone);
        for reader in self.state.lock().readers.iter_mut().filter_map(Option::take) {
            reader.task.abort();
        }
        self.close();
    }

    /// Locks the counters for an update.
    pub(super) fn counters(&self) -> MutexGuard<'_, PeerStats> {
        self.counters.lock()
    }

    /// Locks the errors of the attempts to connect.
    pub(super) fn failures(&self) -> MutexGuard<'_, Failures> {
        self.failures.lock()
    }

    /// A copy of the counters, with the levels of the queues.
    pub(super) fn stats(&self) -> PeerStats {
        PeerStats {
            queued_control: self.control.fill(),
            queued_bulk: self.bulk.fill(),
            ..self.counters().clone()
        }
    }
}

const fn index(class: Class) -> usize {
    match class {
        Class::Control => 0,
        Class::Bulk => 1,
    }
}

#[cfg(test)]
mod tests {
    use raft_core::{ClusterId, Identity};

    use super::*;
    use crate::VersionRange;
    use crate::hello::Purpose;

    fn hello(address: &str) -> Hello {
        let node = NodeId::new(1).unwrap();
        let peer = raft_core::Peer { node, incarnation: Incarnation::new(1) };
        Hello {
            versions: VersionRange::SPOKEN,
            identity: Identity { cluster: ClusterId::new(1), peer },
            to: node,
            purpose: Purpose::Messages(Class::Control),
            address: address.to_owned(),
            application_version: 0,
            installation: Installation::UNKNOWN,
            listening: Vec::new(),
            evidence: bytes::Bytes::new(),
        }
    }

    /// After a newer connection of the same class, messages of the older one are not delivered.
    /// Classes are independent.
    #[tokio::test]
    async fn only_the_newest_reader_hands_over() {
        let peer = Peer::new(NodeId::new(1).unwrap(), &TcpConfig::default());
        let spawn = || tokio::spawn(std::future::pending::<()>()).abort_handle();
        let (mut generations, shown) = (Vec::new(), Incarnation::new(1));
        for class in [Class::Bulk, Class::Control, Class::Bulk] {
            peer.start_reader(class, shown, |generation| {
                generations.push(generation);
                spawn()
            });
        }
        let mut handed = Vec::new();
        let mut hand = |class, generation| {
            peer.deliver_if_newest(class, generation, || handed.push((class, generation)))
        };
        assert!(!hand(Class::Bulk, generations[0]), "a newer one took its place");
        assert!(hand(Class::Bulk, generations[2]));
        assert!(hand(Class::Control, generations[1]));
        assert_eq!(handed, [(Class::Bulk, generations[2]), (Class::Control, generations[1])]);
    }

    /// After a peer was removed, a late handshake neither restarts dialling nor receiving.
    #[test]
    fn a_late_handshake_does_not_revive_a_removed_peer() {
        let peer = Peer::new(NodeId::new(1).unwrap(), &TcpConfig::default());
        peer.set_listed_address(PeerAddress::new("listed:1"));
        peer.disconnect();
        peer.note_hello(&hello("shown:1"));
        assert_eq!(*peer.dial_address.borrow(), DialAddress::Gone);
        peer.start_reader(Class::Bulk, Incarnation::new(1), |_| {
            panic!("a removed peer gets no reader")
        });
    }

    #[test]
    fn an_abandoned_address_gives_way_to_the_listed_one() {
        let peer = Peer::new(NodeId::new(1).unwrap(), &TcpConfig::default());
        peer.set_listed_address(PeerAddress::new("listed:1"));
        peer.use_found_address("found:1");
        peer.note_reached("found:1");
        let both = ["found:1", "listed:1"].map(str::to_owned);
        assert_eq!(peer.reached_address(&both[..1]).unwrap(), "found:1");
        assert_eq!(peer.reached_address(&both).unwrap(), "listed:1");
        peer.abandon_found_address();
        assert_eq!(*peer.dial_address.borrow(), DialAddress::At("listed:1".to_owned()));
        assert!(peer.has_abandoned("found:1") && !peer.has_abandoned("listed:1"));
    }

    /// The address in the peer list takes precedence over the advertised one, unless it is empty.
    #[test]
    fn the_listed_address_overrides_the_advertised_one() {
        let peer = Peer::new(NodeId::new(1).unwrap(), &TcpConfig::default());
        let here = |peer: &Peer| peer.dial_address.borrow().clone();
        assert_eq!(here(&peer), DialAddress::Unknown);
        peer.note_hello(&hello("shown:1"));
        assert_eq!(here(&peer), DialAddress::At("shown:1".to_owned()));
        assert!(!peer.is_listed());
        peer.set_listed_address(PeerAddress::new("listed:1"));
        assert_eq!(here(&peer), DialAddress::At("listed:1".to_owned()));
        peer.note_hello(&hello("shown:2"));
        assert_eq!(here(&peer), DialAddress::At("listed:1".to_owned()));
        peer.set_listed_address(PeerAddress::default());
        assert_eq!(here(&peer), DialAddress::At("shown:2".to_owned()));
        peer.disconnect();
        assert_eq!(here(&peer), DialAddress::Gone);
    }
}
