//! `Client`: the nodes of a cluster as a program that is no member knows them.
//!
//! One address can lead to several nodes, for example through a load balancer. If the balancer
//! picks a node that is cut off from its group, the connection stays healthy while every call
//! fails. So after a failed call, the client *explores* the address: it dials the address again,
//! and if it reaches a new node, it keeps both connections. Calls then move between those nodes
//! just as they move between addresses, and the calls that still use the first connection aren't
//! disturbed.

use std::any::TypeId;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io::ErrorKind;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use raft_core::GroupId;
use raft_net::Protection;
use raft_net::link::Dialer;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::error::with_causes;
use crate::remote::connection::Connection;
use crate::remote::group::{Group, Remote, RemoteDatabase, RemoteState};
use crate::remote::identity::KnownCluster;
use crate::remote::service::{DatabaseQueries, Queries, Served};
use crate::remote::threads;
use crate::remote::wire::Welcome;

/// The default of a node's operations.
pub(super) const TIMEOUT: Duration = Duration::from_secs(7);

/// The pause after every node has been tried without success.
pub(super) const PAUSE: Duration = Duration::from_millis(50);

/// The pause before an address is dialed again.
const DIAL_PAUSE: Duration = Duration::from_millis(200);

/// A call waits this long for a new connection, and then tries the next node meanwhile.
const DIAL_PATIENCE: Duration = Duration::from_millis(250);

/// A client for a cluster, for applications that aren't members of it. It's cheap to clone.
///
/// The client needs the address of one node's [`Listener`](super::Listener) and discovers the other
/// nodes from there. It opens connections on demand and closes them when you drop the last handle.
/// For an example, see the [module documentation](crate::remote).
///
/// A client stays with the cluster that it started with. A cluster that was restored or recovered
/// onto new disks may be missing writes, so it counts as another cluster, and calls fail with
/// `Unreachable`. The same happens to the calls to one of many groups after that group was restored
/// or recovered. To continue with the restored data, [`connect`](Self::connect) a new client.
///
/// The client recognizes its cluster by the random IDs of the disks and the log. It therefore never
/// uses a node of another cluster, even one with the same address and cluster ID, and you can add
/// and replace members while it's running.
#[derive(Clone)]
pub struct Client {
    pub(super) cluster: Arc<Cluster>,
    groups: Arc<Groups>,
}

/// Handles of one group share its session and its node.
type Groups = Mutex<BTreeMap<(GroupId, TypeId), Arc<Group>>>;

/// The error returned when a [`Client`] can't connect to any node. The message says why each
/// address failed.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[error("cannot connect: {0}")]
pub struct ConnectError(String);

pub(super) struct Cluster {
    dialer: Arc<Dialer>,
    runtime: Handle,
    pub(super) known: Arc<Mutex<KnownCluster>>,
    /// The given addresses, then the nodes that were named or found by exploring.
    nodes: Mutex<Vec<Arc<Node>>>,
    /// Connections end when this is dropped.
    is_used: watch::Sender<()>,
}

/// An address and at most one connection through it.
pub(super) struct Node {
    pub(super) address: String,
    origin: Origin,
    /// How often the address has been dialed, which includes exploring it.
    dials: AtomicUsize,
    state: watch::Sender<NodeState>,
}

/// How the client came to know a node.
enum Origin {
    /// The application passed the address to `connect`.
    Given,
    /// A node named the address in its welcome.
    Named,
    /// The client explored the address of this other node. The new node is listed only while it's
    /// connected, because the next connection to the address may lead elsewhere.
    Explored(Arc<Node>),
}

#[derive(Default)]
struct NodeState {
    /// Zero if unknown.
    id: u64,
    /// The incarnations that nodes of the cluster have named for this address.
    expected: BTreeSet<u128>,
    /// Whether the address is known to lead to just one node, so that exploring it is useless.
    is_direct: bool,
    explored_at: Option<Instant>,
    is_dialling: bool,
    connection: Option<Arc<Connection>>,
    /// When the last connection or attempt has failed, and why.
    failure: Option<(Instant, std::io::Error)>,
}

impl Client {
    /// Connects in plaintext to nodes on this machine. To reach other machines, use
    /// [`connect_with`](Self::connect_with).
    ///
    /// Addresses have the form `host:port`. The call returns as soon as one of them responds.
    ///
    /// # Errors
    ///
    /// Returns a [`ConnectError`] if no node responds within seven seconds.
    pub async fn connect(
        addresses: impl IntoIterator<Item = impl ToString>,
    ) -> Result<Self, ConnectError> {
        Self::connect_with(addresses, Protection::ThisMachine).await
    }

    /// Like [`connect`](Self::connect), but lets you choose TLS or explicitly allow plaintext
    /// between machines.
    ///
    /// # Errors
    ///
    /// Returns a [`ConnectError`] if the TLS settings are invalid or no node responds within seven
    /// seconds.
    pub async fn connect_with(
        addresses: impl IntoIterator<Item = impl ToString>,
        protection: Protection,
    ) -> Result<Self, ConnectError> {
        let given: Vec<_> = addresses
            .into_iter()
            .map(|address| Node::new(address.to_string(), Origin::Given))
            .collect();
        let runtime = threads::connections().map_err(|error| ConnectError(error.to_string()))?;
        let cluster = Arc::new(Cluster {
            dialer: Dialer::new(protection).map_err(|it| ConnectError(with_causes(&it)))?.into(),
            runtime: runtime.handle().clone(),
            known: Arc::default(),
            nodes: Mutex::new(given.clone()),
            is_used: watch::Sender::new(()),
        });
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let mut reasons = Vec::new();
            for node in &given {
                match cluster.connection(node).await {
                    Ok(_) => return Ok(Self { cluster, groups: Arc::default() }),
                    Err(reason) => reasons.push(format!("{}: {reason}", node.address)),
                }
            }
            if given.is_empty() {
                return Err(ConnectError("no address was given".to_owned()));
            } else if Instant::now() > deadline || given.iter().all(|it| it.is_misconfigured()) {
                return Err(ConnectError(reasons.join("; ")));
            }
            sleep(PAUSE).await;
        }
    }

    /// Returns a handle to a group whose state has the type `S`. If the nodes run a single group,
    /// pass [`GroupId::ZERO`].
    pub fn group<S: Queries>(&self, id: GroupId) -> RemoteState<S> {
        self.remote(id)
    }

    /// Returns a handle to a group whose database has the type `D`.
    pub fn database<D: DatabaseQueries>(&self, id: GroupId) -> RemoteDatabase<D> {
        self.remote(id)
    }

    fn remote<H: Served>(&self, id: GroupId) -> Remote<H> {
        let new = || Arc::new(Group::new::<H>(id, Arc::clone(&self.cluster)));
        let mut groups = self.groups.lock();
        Remote::new(Arc::clone(groups.entry((id, TypeId::of::<H>())).or_insert_with(new)))
    }
}

impl Cluster {
    pub(super) fn nodes(&self) -> Vec<Arc<Node>> {
        self.nodes.lock().clone()
    }

    /// The node with this id if it is connected. Otherwise it is dialled for a later call.
    pub(super) fn connected(self: &Arc<Self>, id: u64) -> Option<Arc<Node>> {
        let mut nodes = self.nodes().into_iter().filter(|it| it.id() == id);
        nodes.find(|it| it.present().ok_or_else(|| self.dial(it)).is_ok())
    }

    pub(super) async fn connection(
        self: &Arc<Self>,
        to: &Arc<Node>,
    ) -> Result<Arc<Connection>, String> {
        if let Some(connection) = to.present() {
            return Ok(connection);
        }
        self.dial(to);
        let mut state = to.state.subscribe();
        // A node that has failed before is not waited for again.
        let patience = if state.borrow().failure.is_some() { PAUSE / 5 } else { DIAL_PATIENCE };
        _ = timeout(patience, state.wait_for(|it| !it.is_dialling)).await;
        let state = state.borrow();
        let reason = || state.failure.as_ref().map(|(_, error)| error.to_string());
        state.connection.clone().ok_or_else(|| reason().unwrap_or_else(|| "no response".to_owned()))
    }

    /// Looks for another node behind the address at which a call has failed.
    pub(super) fn explore(self: &Arc<Self>, failed: &Arc<Node>) {
        let first = failed.first_at_address();
        let is_due = first.state.send_if_modified(|state| {
            // An address without a connection is dialed by the next call that tries it.
            let is_taken = state.connection.is_some() || state.is_dialling;
            let is_early = state.explored_at.is_some_and(|at| at.elapsed() < DIAL_PAUSE);
            if state.is_direct || !is_taken || is_early {
                return false;
            }
            state.explored_at = Some(Instant::now());
            true
        });
        if is_due {
            self.dial(&Node::new(first.address.clone(), Origin::Explored(Arc::clone(first))));
        }
    }

    /// Connects in the background, unless the node is connected or has just failed.
    fn dial(self: &Arc<Self>, node: &Arc<Node>) {
        let is_due = node.state.send_if_modified(|it| {
            let is_early = it.failure.as_ref().is_some_and(|(at, _)| at.elapsed() < DIAL_PAUSE);
            !is_early && it.connection.is_none() && !std::mem::replace(&mut it.is_dialling, true)
        });
        if !is_due {
            return;
        }
        let (node, dialer, cluster) =
            (Arc::clone(node), Arc::clone(&self.dialer), Arc::downgrade(self));
        let known = Arc::clone(&self.known);
        let mut is_used = self.is_used.subscribe();
        self.runtime.spawn(async move {
            let error = tokio::select! {
                Err(error) = node.keep_connected(&dialer, &known, &cluster) => error,
                _ = is_used.changed() => return,
            };
            if let (Origin::Explored(_), Some(cluster)) = (&node.origin, cluster.upgrade()) {
                cluster.nodes.lock().retain(|listed| !Arc::ptr_eq(listed, &node));
            }
            node.state.send_modify(|it| {
                (it.is_dialling, it.connection) = (false, None);
                it.failure = Some((Instant::now(), error));
            });
        });
    }

    /// Makes a new connection available to calls, unless exploring has only found a node that is
    /// connected already.
    fn adopt(&self, node: &Arc<Node>, connection: &Arc<Connection>) -> std::io::Result<()> {
        let Welcome { node: id, incarnation, .. } = connection.welcome;
        let mut nodes = self.nodes.lock();
        if matches!(node.origin, Origin::Explored(_)) {
            let mut connections = nodes.iter().filter_map(|listed| listed.present());
            if connections.any(|other| other.welcome.incarnation == incarnation) {
                return Err(std::io::Error::other(
                    "the address led to a node that was already tried",
                ));
            }
            nodes.push(Arc::clone(node));
        }
        node.state.send_modify(|state| {
            (state.id, state.is_dialling, state.failure) = (id, false, None);
            state.connection = Some(Arc::clone(connection));
        });
        Ok(())
    }

    /// Adds the nodes that one has named, and drops those that it lacks and that have failed.
    fn learn(&self, welcome: &Welcome) {
        let mut nodes = self.nodes.lock();
        let is_named = |it: &Node| welcome.nodes.iter().any(|(.., address)| *address == it.address);
        let is_outdated = |it: &Node| {
            let state = it.state.borrow();
            let has_moved = welcome.nodes.iter().any(|(id, ..)| *id == state.id);
            !is_named(it) && has_moved && state.connection.is_none() && state.failure.is_some()
        };
        nodes.retain(|node| matches!(node.origin, Origin::Given) || !is_outdated(node));
        for (id, incarnation, address) in &welcome.nodes {
            let known = nodes.iter().find(|it| it.address == *address).cloned();
            let node = known.unwrap_or_else(|| {
                nodes.push(Node::new(address.clone(), Origin::Named));
                Arc::clone(&nodes[nodes.len() - 1])
            });
            // A node that names only itself may not have heard of the others behind its address.
            let owners = welcome.nodes.iter().filter(|(.., other)| other == address).count();
            let is_direct = owners == 1 && welcome.nodes.len() > 1;
            node.state.send_modify(|it| {
                it.is_direct = is_direct;
                it.id = it.connection.as_ref().map_or(*id, |_| it.id);
                it.expected.insert(*incarnation);
            });
        }
    }
}

impl Node {
    fn new(address: String, origin: Origin) -> Arc<Self> {
        Arc::new(Self {
            address,
            origin,
            dials: AtomicUsize::new(0),
            state: watch::Sender::default(),
        })
    }

    /// Returns the node that holds what the client knows about this node's address.
    fn first_at_address(self: &Arc<Self>) -> &Arc<Self> {
        match &self.origin {
            Origin::Given | Origin::Named => self,
            Origin::Explored(first) => first,
        }
    }

    /// Zero if unknown.
    pub(super) fn id(&self) -> u64 {
        self.state.borrow().id
    }

    pub(super) fn present(&self) -> Option<Arc<Connection>> {
        self.state.borrow().connection.clone()
    }

    fn is_misconfigured(&self) -> bool {
        let kind = self.state.borrow().failure.as_ref().map(|(_, error)| error.kind());
        matches!(kind, Some(ErrorKind::InvalidData | ErrorKind::InvalidInput))
    }

    async fn keep_connected(
        self: &Arc<Self>,
        dialer: &Dialer,
        known: &Mutex<KnownCluster>,
        cluster: &Weak<Cluster>,
    ) -> std::io::Result<()> {
        let first = self.first_at_address();
        let turn = first.dials.fetch_add(1, Ordering::Relaxed);
        let (connection, reader, writer) = Connection::open(dialer, &self.address, turn).await?;
        let is_expected = matches!(first.origin, Origin::Given)
            || first.state.borrow().expected.contains(&connection.welcome.incarnation);
        if !is_expected {
            return Err(std::io::Error::other(
                "the node at this address is not the member that the cluster expects there",
            ));
        }
        known.lock().check_welcome(&connection.evidence).map_err(std::io::Error::other)?;
        let learn = |welcome: &Welcome| {
            if let Some(cluster) = cluster.upgrade() {
                cluster.learn(welcome);
            }
        };
        learn(&connection.welcome);
        let connection = Arc::new(connection);
        cluster.upgrade().ok_or(ErrorKind::NotConnected)?.adopt(self, &connection)?;
        Err(connection.run(reader, writer, known, learn).await)
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let nodes: Vec<_> = self.cluster.nodes().iter().map(|it| it.address.clone()).collect();
        f.debug_struct("Client").field("nodes", &nodes).finish_non_exhaustive()
    }
}

/// Prints the text, because a `main` that returns an error uses `Debug`.
impl fmt::Debug for ConnectError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
