//! The production transport: framed TCP, with two connections to each node and one for each
//! snapshot that is fetched.
//!
//! A node dials every other node and *sends* on these connections, one per class. It receives on
//! the connections that the others dialled. So two nodes have four connections, each for one
//! direction, and the sender notices a broken connection.
//!
//! ```text
//! send ─► queue control ─► writer ══ control ══► reader ─► inbox
//!      └► queue bulk ────► writer ═══ bulk ════► reader ─► inbox, while below its limit
//! ```
//!
//! Snapshots are fetched on separate connections, so they do not delay messages. If a node can't be
//! dialed, it's asked to open these connections itself (`callback.rs`).
//!
//! The format is described in `docs/internals/wire-format.md`.

mod acceptor;
mod addresses;
mod backoff;
mod callback;
mod callers;
mod dial;
mod failures;
mod fetch_client;
mod fetch_window;
#[cfg(feature = "fuzz")]
pub mod fuzz;
mod guest;
mod handshake;
mod installation;
mod invitation;
pub mod link;
mod listeners;
mod name_servers;
mod names;
mod peer;
mod pings;
mod port_check;
mod probe;
mod queue;
mod request;
mod rpc;
mod security;
#[cfg(target_os = "linux")]
mod send_buffer;
mod snapshot_server;
mod warn_limiter;
mod writer;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fmt;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use raft_core::{ChunkSink, ChunkStore, Envelope, GroupId, Identity, NodeId, SnapshotId};
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, oneshot, watch};
use tokio::task::AbortHandle;
use tokio::time::Instant;

pub use self::callers::CallerCertificate;
pub use self::dial::connect;
pub(crate) use self::guest::GUEST_NODE;
pub use self::guest::request_as_guest;
pub use self::invitation::{wanted_node, wanted_node_at_any};
pub use self::names::resolve;
pub use self::port_check::PortCheck;
pub use self::probe::{ProbeError, probe};
pub use self::rpc::{RpcClient, RpcError, RpcServer, RpcTransport};
pub use self::security::Protection;

use self::addresses::OtherAddresses;
use self::callers::{Acquaintances, CallerHooks};
use self::listeners::Listeners;
use self::peer::Peer;
use self::probe::{PROBE_NODE, tell_addresses};
use self::queue::{PushError, cost};
use self::rpc::Client;
use self::security::TransportSecurity;
use self::snapshot_server::SnapshotServer;
use self::warn_limiter::WarnLimiter;
use crate::fetch::OpenSink;
use crate::hello::{Hello, Installation, Refusal, RefusalCode, check_hello};
use crate::request::HandlerSlot;
use crate::stats::{Faults, RefusalCount, SnapshotStats};
use crate::{
    Class, Directory, Inbox, NetError, NetStats, PeerList, RequestError, RequestHandler,
    ResponseFuture, SendError, Transport, UnknownPeerPolicy,
};

/// The settings of a [`TcpTransport`].
///
/// # Examples
///
/// ```
/// use std::time::Duration;
/// use raft_net::TcpConfig;
///
/// // Tolerate longer pauses on a slow network.
/// let config = TcpConfig {
///     silence_max: Duration::from_secs(10),
///     ..TcpConfig::listening("127.0.0.1:7001")
/// };
/// assert_eq!(config.listen, "127.0.0.1:7001");
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TcpConfig {
    /// The address to listen on, as `host:port`. The default is `127.0.0.1:0`, which lets the
    /// operating system choose a port on loopback.
    pub listen: String,
    /// The address at which other nodes can reach this node. It's sent to nodes that don't have
    /// this node in their peer list.
    ///
    /// The default is the listen address. If that is a wildcard such as `0.0.0.0`, the default is
    /// this node's own address in the peer list.
    pub advertise: Option<String>,
    /// The size limit of each peer's outgoing queue for votes, heartbeats, and responses, in bytes.
    /// The default is 4 MiB.
    pub control_queue_bytes_max: u64,
    /// The size limit of each peer's outgoing queue for log entries and commands, in bytes. The
    /// default is 64 MiB.
    pub bulk_queue_bytes_max: u64,
    /// The maximum size of a message including its framing, in bytes. It must be at least 1 KiB
    /// larger than the largest command. The default is 32 MiB.
    pub frame_bytes_max: u64,
    /// The timeout for connecting and for the handshake. The default is 2 s. Looking up a host name
    /// may take longer (see [`resolve`]).
    pub handshake_time_max: Duration,
    /// The longest time between pings. The default is 500 ms. A transport that
    /// [measures round trips](Transport::measure_round_trips) pings about every 100 ms.
    pub ping_interval: Duration,
    /// How long a connection may go without receiving data before it's closed. The default is 3 s.
    /// Allow several ping intervals, so that one lost packet doesn't close the connection.
    pub silence_max: Duration,
    /// The initial delay before reconnecting to a node. The default is 20 ms.
    pub redial_min: Duration,
    /// The maximum delay before reconnecting to a node. The default is 200 ms.
    pub redial_max: Duration,
    /// How long a snapshot transfer may go without progress before either side aborts it. This must
    /// be longer than it takes to read a chunk from disk, or to write and sync one. The default is
    /// 10 s.
    pub fetch_idle_max: Duration,
    /// The total rate at which this node sends snapshots, in bytes per second. Zero means
    /// unlimited. The default is 64 MiB, which is about half of a gigabit link.
    ///
    /// If you keep the default, the limit adapts to this node's other work. It applies only while
    /// the node is [active](ChunkStore::activity), and each transfer raises it by twice the rate at
    /// which the node writes its log, so that transfers can outpace new writes. Any other value is
    /// a fixed limit.
    pub fetch_bytes_per_second_max: u64,
    /// The maximum number of snapshots that this node sends at the same time. Further requests are
    /// rejected as busy. Each transfer holds one chunk in memory. The default is 4.
    pub serves_max: usize,
    /// What to do when a node that isn't in the peer list connects. The default is to accept it, as
    /// section 6 of the Raft paper requires. With TLS, its certificate still has to identify it.
    pub strangers: UnknownPeerPolicy,
    /// How connections are secured. The default is plaintext on loopback addresses only. To listen
    /// on any other address, choose TLS or explicitly allow plaintext.
    pub protection: Protection,
}

impl Default for TcpConfig {
    fn default() -> Self {
        Self {
            listen: "127.0.0.1:0".to_owned(),
            advertise: None,
            control_queue_bytes_max: 4 << 20,
            bulk_queue_bytes_max: 64 << 20,
            frame_bytes_max: 32 << 20,
            handshake_time_max: Duration::from_secs(2),
            ping_interval: Duration::from_millis(500),
            silence_max: Duration::from_secs(3),
            redial_min: Duration::from_millis(20),
            redial_max: Duration::from_millis(200),
            fetch_idle_max: Duration::from_secs(10),
            fetch_bytes_per_second_max: snapshot_server::DEFAULT_RATE,
            serves_max: 4,
            strangers: UnknownPeerPolicy::Welcome,
            protection: Protection::ThisMachine,
        }
    }
}

impl TcpConfig {
    /// Returns the default settings with the given listen address.
    pub fn listening(address: impl Into<String>) -> Self {
        Self { listen: address.into(), ..Self::default() }
    }
}

/// A [`Transport`] over TCP, with or without TLS.
///
/// Create one from a [`TcpConfig`] and pass it to your node, which starts and stops it. The example
/// shows those steps by hand.
///
/// # Examples
///
/// ```
/// use std::sync::Arc;
/// use raft_core::{ClusterId, Identity, Incarnation, NodeId, Peer};
/// use raft_net::{
///     InboundHandler, Inbox, InboxLimits, TcpConfig, TcpTransport, Transport, TransportEvent,
/// };
///
/// struct Host;
/// impl InboundHandler for Host {
///     fn deliver(&self, arrivals: Vec<TransportEvent>) { /* into a queue */ }
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let node = NodeId::new(1).ok_or("a node id is not zero")?;
/// let peer = Peer { node, incarnation: Incarnation::new(0x5eed) };
/// let me = Identity { cluster: ClusterId::new(7), peer };
/// let transport = TcpTransport::new(TcpConfig::listening("127.0.0.1:0"));
/// transport.start(me, Inbox::new(InboxLimits::default(), Arc::new(Host)))?;
/// println!("listening at {:?}", transport.local_addr());
/// transport.stop();
/// transport.stopped().await;
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct TcpTransport {
    config: TcpConfig,
    /// The addresses to listen at besides that of the configuration.
    listen: Vec<String>,
    others: OtherAddresses,
    hooks: CallerHooks,
    installation: Installation,
    guest_handler: Arc<HandlerSlot>,
    /// The settings made before the start; `None` after the start or a stop.
    early: Mutex<Option<BeforeStart>>,
    running: OnceLock<Arc<LocalNode>>,
}

/// The settings made before the start.
#[derive(Default)]
struct BeforeStart {
    peer_list: PeerList,
    store: Option<Arc<dyn ChunkStore>>,
    application_version: u32,
    measures_round_trips: bool,
}

impl fmt::Debug for BeforeStart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BeforeStart").field("peer_list", &self.peer_list).finish_non_exhaustive()
    }
}

impl TcpTransport {
    /// Creates a transport. It does nothing until it is started.
    pub fn new(config: TcpConfig) -> Self {
        let early = Mutex::new(Some(BeforeStart::default()));
        let others = OtherAddresses::default();
        let (listen, hooks, installation, guest_handler, running) = Default::default();
        Self { config, listen, others, hooks, installation, guest_handler, early, running }
    }

    /// Listens on these addresses (`host:port`) in addition to [`TcpConfig::listen`]. Use this on a
    /// machine that is in several networks. The addresses may overlap, like `0.0.0.0` and
    /// `127.0.0.1`.
    #[must_use]
    pub fn with_listen_addresses(mut self, addresses: Vec<String>) -> Self {
        self.listen = addresses;
        self
    }

    /// Sets a function that returns additional addresses for a node. While a node is unreachable,
    /// the transport cycles through the node's address in the peer list and the addresses that the
    /// function returns. The function must not block.
    ///
    /// If the result includes the address in the peer list, all of its addresses count as those of
    /// one machine. Otherwise, they're places that the node may have moved to.
    #[must_use]
    pub fn with_node_addresses(
        mut self,
        addresses: impl Fn(NodeId) -> Vec<String> + Send + Sync + 'static,
    ) -> Self {
        self.others.of_node = Some(Arc::new(addresses));
        self
    }

    /// Adds addresses to try when a node is unreachable at its address in the peer list.
    ///
    /// Use this when all machines of a group have moved at the same time, so that there is no
    /// leader to update the addresses. The handshake verifies which node is at each address, so you
    /// can give every node the same list.
    #[must_use]
    pub fn with_fallback_addresses(mut self, addresses: Vec<String>) -> Self {
        self.others.fallbacks = addresses;
        self
    }

    /// Sets the handler for requests that non-members send with [`request_as_guest`]. Without a
    /// handler, these requests get no response.
    ///
    /// With TLS, a guest's certificate must be valid for a member's host, have the same common name
    /// as this node's, or have one of the allowed names.
    #[must_use]
    pub fn with_guest_handler(mut self, handler: RequestHandler) -> Self {
        self.guest_handler = Arc::new(HandlerSlot(handler.into()));
        self
    }

    /// Waits until all tasks have exited after [`stop`](Transport::stop). When this returns, all
    /// sockets and the sinks of all snapshot fetches are closed, and the inbox receives no more
    /// events.
    pub async fn stopped(&self) {
        if let Some(local) = self.running.get() {
            local.stop.closed().await;
        }
    }

    /// Applies the settings made before the start.
    fn run(&self, early: Option<BeforeStart>, local: Arc<LocalNode>) {
        let BeforeStart { peer_list, store, application_version, measures_round_trips } =
            early.unwrap_or_default();
        local.measures_round_trips.store(measures_round_trips, Ordering::Relaxed);
        local.application_version.store(application_version, Ordering::Relaxed);
        local.snapshot_server.set(store);
        local.set_peer_list(peer_list);
        assert!(self.running.set(local).is_ok(), "a transport can be started only once");
    }

    /// A peer may have just started dialing this node's previous machine, which doesn't respond.
    /// The peer resolves the name and dials again only after that attempt has timed out.
    fn reconnect_time_between_machines(&self) -> Duration {
        let attempt = self.config.handshake_time_max.saturating_add(self.config.redial_max);
        attempt.saturating_add(CONNECT_TIME).min(RECONNECT_TIME_MAX)
    }

    fn running(&self) -> Option<&Arc<LocalNode>> {
        self.running.get().filter(|local| !local.is_stopped.load(Ordering::Relaxed))
    }
}

/// The time that we allow a peer for connecting once its backoff has ended. If this machine was
/// down, the peer's operating system takes a second to retransmit its first packet.
const CONNECT_TIME: Duration = Duration::from_secs(1);

/// Caps the reconnect time, so that a long backoff doesn't make the first requests to a new group
/// time out.
const RECONNECT_TIME_MAX: Duration = Duration::from_secs(4);

impl Transport for TcpTransport {
    fn check(&self) -> Result<(), NetError> {
        let addresses = [std::slice::from_ref(&self.config.listen), &self.listen].concat();
        PortCheck::default().add(&addresses, &self.config.protection)
    }

    fn start(&self, me: Identity, inbox: Inbox) -> Result<(), NetError> {
        let mut early = self.early.lock();
        if early.is_none() {
            return Err(NetError::AlreadyStarted);
        }
        let runtime = Handle::try_current().map_err(|_| NetError::NoRuntime)?;
        let security = TransportSecurity::open(&self.config.protection)?;
        let first = std::slice::from_ref(&self.config.listen);
        let listeners = Listeners::bind(&[first, &self.listen].concat())?;
        let protection = &self.config.protection;
        if let Some(address) = listeners.addresses().find(|at| !protection.suffices(*at)) {
            return Err(NetError::Unprotected { address });
        }
        let address = listeners.addresses().next().expect("a port is open");
        let local = LocalNode::new(me, inbox, self.config.clone(), address, runtime);
        let (others, guest_handler) = (self.others.clone(), Arc::clone(&self.guest_handler));
        let (hooks, installation) = (self.hooks.clone(), self.installation);
        let local = LocalNode { listening: listeners.addresses().collect(), ..local };
        let local =
            Arc::new(LocalNode { guest_handler, security, others, hooks, installation, ..local });
        // The peer list is set before the first connection is accepted, because it decides which
        // incarnations are admitted.
        self.run(early.take(), Arc::clone(&local));
        local.spawn(acceptor::accept(Arc::clone(&local), listeners));
        Ok(())
    }

    fn protection(&self) -> Option<Protection> {
        let is_local = self.local_addr().is_some_and(|it| it.ip().is_loopback());
        let is_local = is_local && self.listen.is_empty();
        let own = self.config.protection.clone();
        Some(if is_local && own == Protection::Plaintext { Protection::ThisMachine } else { own })
    }

    fn set_roster(&self, peer_list: PeerList) {
        let mut early = self.early.lock();
        if let Some(before) = early.as_mut() {
            before.peer_list = peer_list;
        } else if let Some(local) = self.running() {
            local.set_peer_list(peer_list);
        }
    }

    fn reached_address(&self, node: NodeId) -> Option<String> {
        let local = self.running()?;
        let aliases = local.addresses_of(node);
        local.peers.read().get(&node)?.reached_address(&aliases)
    }

    fn abandon_address(&self, node: NodeId) {
        if let Some(peer) = self.running().and_then(|local| local.peers.read().get(&node).cloned())
        {
            peer.abandon_found_address();
        }
    }

    fn set_directory(&self, directory: Arc<dyn Directory>) {
        // The trait allows one call only, so a later directory is dropped.
        drop(self.hooks.directory.set(directory));
    }

    fn send(&self, envelope: Envelope) -> Result<(), SendError> {
        let Some(local) = self.running() else { return Err(SendError::Stopped) };
        let (from, to) = (envelope.message.from.node, envelope.message.to);
        assert!(from == local.me.peer.node, "the sender of a message must be this node");
        let peers = local.peers.read();
        let Some(peer) = peers.get(&to) else { return Err(SendError::Unknown { to }) };
        let (bytes, bytes_max) = (cost(&envelope.message.body), local.config.frame_bytes_max);
        if bytes > bytes_max {
            peer.counters().dropped.too_large += 1;
            return Err(SendError::TooLarge { to, bytes, bytes_max });
        }
        let queue = peer.queue(Class::of(&envelope.message.body));
        match queue.push(envelope, bytes) {
            Ok(()) => Ok(()),
            Err(PushError::Closed) => {
                peer.counters().dropped.down += 1;
                Err(SendError::Down { to })
            }
            Err(PushError::Full { queued_bytes, bytes_max }) => {
                peer.counters().dropped.full += 1;
                Err(SendError::Full { to, queued_bytes, bytes_max })
            }
        }
    }

    fn serve(&self, store: Arc<dyn ChunkStore>) {
        let mut early = self.early.lock();
        if let Some(before) = early.as_mut() {
            before.store = Some(store);
        } else if let Some(local) = self.running() {
            local.snapshot_server.set(Some(store));
        }
    }

    fn fetch(&self, from: NodeId, group: GroupId, id: SnapshotId, into: Box<dyn ChunkSink>) {
        let sink = OpenSink::new(into);
        match self.running() {
            Some(local) => fetch_client::begin(local, from, group, id, sink),
            None => sink.close_in_background(),
        }
    }

    fn handle_requests(&self, handler: RequestHandler) {
        if let Some(local) = self.running() {
            // The trait allows one call only, so a later handler is dropped.
            drop(local.request_handler.0.set(handler));
        }
    }

    fn has_requests(&self) -> bool {
        true
    }

    fn request(&self, to: NodeId, request: Bytes) -> ResponseFuture<Result<Bytes, RequestError>> {
        let local = self.running().cloned();
        Box::pin(async move {
            let local = local.ok_or(RequestError::NotSent)?;
            let (mut answer, answered) = oneshot::channel();
            let own = Arc::clone(&local);
            local.spawn(async move {
                tokio::select! {
                    () = answer.closed() => {}
                    response = request::send(&own, to, &request) => drop(answer.send(response)),
                }
            });
            answered.await.unwrap_or(Err(RequestError::NoResponse))
        })
    }

    fn reconnect_time(&self) -> Duration {
        let listen = self.config.listen.parse::<SocketAddr>();
        if listen.is_ok_and(|address| address.ip().is_loopback()) {
            // On loopback, dialing a stopped node fails immediately, so no peer is stuck waiting
            // for an earlier attempt to time out.
            self.config.redial_max.saturating_add(CONNECT_TIME).min(RECONNECT_TIME_MAX)
        } else {
            self.reconnect_time_between_machines()
        }
    }

    fn set_application_version(&self, version: u32) {
        let mut early = self.early.lock();
        if let Some(before) = early.as_mut() {
            before.application_version = version;
        }
    }

    fn application_versions(&self) -> BTreeMap<NodeId, u32> {
        let Some(local) = self.running() else { return BTreeMap::new() };
        let peers = local.peers.read();
        let versions = peers.iter().map(|(node, peer)| Some((*node, peer.application_version()?)));
        versions.flatten().collect()
    }

    fn measure_round_trips(&self) -> bool {
        let mut early = self.early.lock();
        let Some(before) = early.as_mut() else { return false };
        before.measures_round_trips = true;
        true
    }

    fn connection_errors(&self) -> BTreeMap<NodeId, String> {
        let Some(local) = self.running() else { return BTreeMap::new() };
        let peers = local.peers.read();
        let errors = peers.iter().map(|(node, peer)| Some((*node, peer.failures().describe()?)));
        errors.flatten().collect()
    }

    fn stats(&self) -> NetStats {
        let Some(local) = self.running.get() else { return NetStats::default() };
        let peers = local.peers.read().iter().map(|(node, peer)| (*node, peer.stats())).collect();
        let accepting = local.acceptor_stats.lock().clone();
        NetStats {
            peers,
            accepted: accepting.accepted,
            strangers: accepting.faults,
            refused: accepting.refused,
            inbox_control: local.inbox.fill(Class::Control),
            inbox_bulk: local.inbox.fill(Class::Bulk),
            snapshots: *local.snapshots.lock(),
        }
    }

    fn local_addr(&self) -> Option<SocketAddr> {
        self.running.get().map(|local| local.address)
    }

    fn stop(&self) {
        drop(self.early.lock().take());
        if let Some(local) = self.running.get() {
            local.is_stopped.store(true, Ordering::Relaxed);
            local.stop.send_replace(true);
        }
    }
}

impl Drop for TcpTransport {
    fn drop(&mut self) {
        self.stop();
    }
}

/// The state that all tasks of a transport share.
#[derive(Debug)]
struct LocalNode {
    me: Identity,
    inbox: Inbox,
    config: TcpConfig,
    address: SocketAddr,
    /// The addresses of all listeners.
    listening: Vec<SocketAddr>,
    /// The configured address for other nodes; empty if there is none.
    advertised: String,
    application_version: AtomicU32,
    measures_round_trips: AtomicBool,
    runtime: Handle,
    /// Becomes `true` on stop. Each running task holds a receiver.
    stop: watch::Sender<bool>,
    is_stopped: AtomicBool,
    peer_list: RwLock<PeerList>,
    peers: RwLock<BTreeMap<NodeId, Arc<Peer>>>,
    /// For each node, a channel that closes when its last dialling task has ended.
    dials: Mutex<BTreeMap<NodeId, oneshot::Receiver<Infallible>>>,
    handshakes: Arc<Semaphore>,
    acceptor_stats: Mutex<AcceptorStats>,
    warnings: WarnLimiter,
    snapshot_server: SnapshotServer,
    request_handler: HandlerSlot,
    guest_handler: Arc<HandlerSlot>,
    request_permits: Semaphore,
    snapshots: Mutex<SnapshotStats>,
    security: TransportSecurity,
    /// Carries the requests of an [`RpcTransport`], which has no sockets.
    client: Option<Client>,
    others: OtherAddresses,
    hooks: CallerHooks,
    installation: Installation,
    acquaintances: Acquaintances,
}

/// Counters of connections before or without a successful handshake.
#[derive(Clone, Debug, Default)]
struct AcceptorStats {
    accepted: u64,
    faults: Faults,
    refused: BTreeMap<NodeId, RefusalCount>,
}

/// Maximum number of accepted nodes that are not in the peer list.
const UNKNOWN_PEERS_MAX: usize = 64;

impl LocalNode {
    fn new(
        me: Identity,
        inbox: Inbox,
        config: TcpConfig,
        address: SocketAddr,
        runtime: Handle,
    ) -> Self {
        let advertised = config.advertise.clone().unwrap_or_else(|| {
            if address.ip().is_unspecified() { String::new() } else { address.to_string() }
        });
        let snapshot_server = SnapshotServer::new(&config);
        Self {
            me,
            inbox,
            config,
            address,
            listening: Vec::new(),
            advertised,
            application_version: AtomicU32::new(0),
            measures_round_trips: AtomicBool::new(false),
            runtime,
            stop: watch::Sender::new(false),
            is_stopped: AtomicBool::new(false),
            peer_list: RwLock::default(),
            peers: RwLock::default(),
            dials: Mutex::default(),
            handshakes: Arc::new(Semaphore::new(acceptor::HANDSHAKES_MAX)),
            acceptor_stats: Mutex::default(),
            warnings: WarnLimiter::default(),
            snapshot_server,
            request_handler: HandlerSlot::default(),
            guest_handler: Arc::default(),
            request_permits: Semaphore::new(request::REQUESTS_MAX),
            snapshots: Mutex::default(),
            security: TransportSecurity::NONE,
            client: None,
            others: OtherAddresses::default(),
            hooks: CallerHooks::default(),
            installation: Installation::UNKNOWN,
            acquaintances: Acquaintances::default(),
        }
    }

    /// The address at which other nodes can reach this one; empty if unknown.
    fn advertised(&self) -> String {
        if !self.advertised.is_empty() {
            return self.advertised.clone();
        }
        self.listed_address()
    }

    /// This node's own address in the peer list; empty if unknown.
    fn listed_address(&self) -> String {
        let peer_list = self.peer_list.read();
        peer_list.get(&self.me.peer.node).map(|listed| listed.address.clone()).unwrap_or_default()
    }

    /// Runs a task until it ends or the transport stops.
    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) -> AbortHandle {
        let mut stop = self.stop.subscribe();
        let until_stop = async move {
            tokio::select! {
                // An error means that the sender was dropped with the transport.
                _ = stop.wait_for(|is_stopped| *is_stopped) => {}
                () = task => {}
            }
        };
        self.runtime.spawn(until_stop).abort_handle()
    }

    /// Connects to the listed nodes, and disconnects from nodes that were removed.
    fn set_peer_list(self: &Arc<Self>, peer_list: PeerList) {
        let mut listed = self.peer_list.write();
        let mut peers = self.peers.write();
        let before = std::mem::replace(&mut *listed, peer_list);
        for (node, last) in before.into_iter().filter(|(node, _)| !listed.contains_key(node)) {
            if let Some(peer) = peers.remove(&node) {
                peer.disconnect();
            }
            self.acquaintances.removed.lock().insert(node, last.address);
        }
        for (node, address) in listed.iter().filter(|(node, _)| **node != self.me.peer.node) {
            self.peer(&mut peers, *node).set_listed_address(address.clone());
        }
    }

    /// The peer with this id. A new one is dialled as soon as its address is known.
    fn peer(self: &Arc<Self>, peers: &mut BTreeMap<NodeId, Arc<Peer>>, node: NodeId) -> Arc<Peer> {
        let peer = peers.entry(node).or_insert_with(|| {
            let peer = Arc::new(Peer::new(node, &self.config));
            self.dial(Arc::clone(&peer));
            peer
        });
        Arc::clone(peer)
    }

    /// Starts the task that keeps a peer connected. If the node was removed and added again, the
    /// task first waits until its predecessor has reported the loss, so that events stay in order.
    fn dial(self: &Arc<Self>, peer: Arc<Peer>) {
        let (ending, ended) = oneshot::channel::<Infallible>();
        let mut dials = self.dials.lock();
        let before = dials.insert(peer.node, ended);
        drop(dials);
        let local = Arc::clone(self);
        self.spawn(async move {
            if let Some(before) = before {
                // The channel carries no value: it closes when the sender is dropped.
                drop(before.await);
            }
            dial::keep_connected(local, peer).await;
            drop(ending);
        });
    }

    /// Checks the handshake of a connecting node.
    async fn admit(
        self: &Arc<Self>,
        hello: &Hello,
        certificate: Option<&CallerCertificate>,
    ) -> Result<(u8, Arc<Peer>), Refusal> {
        let node = hello.identity.peer.node;
        let asks_for_addresses = node == PROBE_NODE && hello.to != PROBE_NODE;
        if asks_for_addresses && certificate.is_none_or(|shown| self.is_ours(shown)) {
            return Err(tell_addresses(&self.recorded_addresses(hello.to)));
        }
        let version = check_hello(hello, self.me, &self.peer_list.read(), self.config.strangers)?;
        if let Some(certificate) = certificate {
            self.identify(hello, certificate).await?;
        }
        if node == GUEST_NODE {
            // The transport keeps nothing of a guest, so that it shows in no list of peers.
            return Ok((version, Arc::new(Peer::new(node, &self.config))));
        }
        self.check_application_version(hello)?;
        let mut peers = self.peers.write();
        let unknown_peers = peers.values().filter(|peer| !peer.is_listed()).count();
        if !peers.contains_key(&node) && unknown_peers >= UNKNOWN_PEERS_MAX {
            let own = self.me.peer.node;
            let message = format!(
                "{own} does not recognize {node} as a member and has already accepted \
                 {unknown_peers} unknown nodes: add {node} to the membership"
            );
            return Err(Refusal { code: RefusalCode::UnknownNode, sentence: message });
        }
        Ok((version, self.peer(&mut peers, node)))
    }
}

/// The clock of this crate: for round trips, timeouts and rate limits.
pub(crate) fn now() -> Instant {
    Instant::now()
}
