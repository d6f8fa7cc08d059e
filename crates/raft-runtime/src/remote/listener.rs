//! `Listener`: the port of a node for clients, its settings, and its start.

use std::net::SocketAddr;
use std::sync::Arc;

use raft_core::{GroupId, RaftConfig};
use raft_net::link::way_to_peers;
use raft_net::{Protection, Transport};
use serde::{Deserialize, Serialize};
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;

use crate::driver::knowledge::Knowledge;
use crate::error::{StartError, with_causes};
use crate::groups::group_host::GroupHost;
use crate::handle::raft::Raft;
use crate::remote::acceptor::Acceptor;
use crate::remote::announce::announce;
use crate::remote::permission::{Permissions, Request};
use crate::remote::serve::{BYTES_MAX, STATES_MAX, Server};
use crate::remote::service::{DatabaseQueries, Kind, Queries, Service, kind};
use crate::remote::threads;
use crate::remote::wire::{HEAD_BYTES_MAX, Welcome};
use crate::typed::replicated::Replicated;
use crate::typed::replicated_database::ReplicatedDatabase;

/// The settings for a node's client port. Pass them to [`Replicated::serve_clients`].
///
/// If the defaults suit you, you can pass an address in place of a `Listener`.
///
/// # Examples
///
/// ```
/// use raft_runtime::remote::Listener;
///
/// let listener = Listener::new("127.0.0.1:0").with_connections_max(100);
/// ```
#[derive(Clone, Debug)]
#[must_use = "pass it to `serve_clients`"]
pub struct Listener {
    pub(super) address: String,
    advertised: Option<String>,
    pub(super) protection: Protection,
    pub(super) connections_max: usize,
    kinds: Vec<Kind>,
    permissions: Permissions,
}

/// The client that sent a request. Your permission check receives this value.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Caller {
    /// The common name in the client's verified certificate. If the certificate has no common name,
    /// this is its first host name or URI, or else `(unnamed)`. It's `None` only if the client has
    /// no certificate.
    pub name: Option<String>,
    /// The client's network address.
    pub address: SocketAddr,
}

impl Caller {
    /// The caller's name in a message.
    pub(super) fn described(&self) -> &str {
        self.name.as_deref().unwrap_or("an anonymous client")
    }
}

impl From<SocketAddr> for Caller {
    /// Returns a caller without a certificate.
    fn from(address: SocketAddr) -> Self {
        Self { name: None, address }
    }
}

/// What a client is asking to do with a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Action {
    /// Propose a command.
    Propose,
    /// Run a query.
    Query,
    /// Follow the change feed or download the whole state. This gives access to all of the group's
    /// data.
    Follow,
}

impl Listener {
    /// Creates a listener for the address `host:port`.
    ///
    /// By default, the listener uses plaintext and only works on a loopback address. To serve other
    /// machines, call [`with_protection`](Self::with_protection).
    pub fn new(address: impl Into<String>) -> Self {
        let (address, protection) = (address.into(), Protection::ThisMachine);
        let (advertised, kinds, permissions) = Default::default();
        Self { address, advertised, protection, connections_max: 1024, kinds, permissions }
    }

    /// Enables TLS, or explicitly allows plaintext between machines.
    ///
    /// Sign client certificates with a different CA than peer certificates, or a client could pose
    /// as a peer. You can share a CA only if the peers' TLS settings restrict `allowed_names`.
    pub fn with_protection(self, protection: Protection) -> Self {
        Self { protection, ..self }
    }

    /// Sets the address that clients are told to use for this node, for example when it's behind
    /// NAT or a proxy.
    ///
    /// The default is the listener's own address. If the listener is bound to `0.0.0.0`, the host
    /// comes from this node's peer address.
    ///
    /// A node advertises only its first listener.
    ///
    /// Clients can reach all nodes through a single address, such as a TCP load balancer, a
    /// Kubernetes Service, or a DNS name with several records. Set that address on every node, and
    /// pass it to the client too. The balancer doesn't need to know which node is the leader, but
    /// it must spread a client's connections over all nodes.
    pub fn with_advertised(self, address: impl Into<String>) -> Self {
        Self { advertised: Some(address.into()), ..self }
    }

    /// Sets the maximum number of client connections. Additional connections are closed
    /// immediately. The default is 1,024.
    ///
    /// Whatever you set here, the listeners of a process leave enough file descriptors for the log.
    /// See [`connections_for_clients`](super::connections_for_clients).
    pub fn with_connections_max(self, connections_max: usize) -> Self {
        Self { connections_max, ..self }
    }

    /// Decides on each request by what it contains. The node rejects a request if `allows` returns
    /// `false`, and a rejected command isn't applied. If you add several checks, all must pass.
    ///
    /// The function that you pass to `serve_clients` is asked first, before the node decodes
    /// anything. If a [`GroupHost`] serves several types, call this method once for each, because
    /// the node then rejects all requests to a group whose command and query types have no check.
    ///
    /// # Examples
    ///
    /// Each tenant may use only its own account:
    ///
    /// ```
    /// use raft_runtime::remote::{Listener, Request};
    ///
    /// struct Deposit { account: String, amount: u64 }
    ///
    /// let listener = Listener::new("127.0.0.1:0").with_permission(
    ///     |caller, _group, request: Request<'_, Deposit, String>| match request {
    ///         Request::Propose(Deposit { account, .. }) | Request::Query(account) => {
    ///             caller.name.as_ref() == Some(account)
    ///         }
    ///         Request::Follow => false,
    ///     },
    /// );
    /// ```
    pub fn with_permission<C: 'static, Q: 'static>(
        mut self,
        allows: impl Fn(&Caller, GroupId, Request<'_, C, Q>) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.permissions.add(Box::new(allows));
        self
    }

    /// On a [`GroupHost`], serves the groups whose state has the type `S`. Call this once for each
    /// type that you want to serve.
    pub fn with_state<S: Queries>(mut self) -> Self {
        self.kinds.push(kind::<Replicated<S>>);
        self
    }

    /// On a [`GroupHost`], serves the groups whose database has the type `D`.
    pub fn with_database<D: DatabaseQueries>(mut self) -> Self {
        self.kinds.push(kind::<ReplicatedDatabase<D>>);
        self
    }
}

impl<T: Into<String>> From<T> for Listener {
    fn from(address: T) -> Self {
        Self::new(address)
    }
}

impl<S: Queries> Replicated<S> {
    /// Opens a port for [`Client`](super::Client)s and returns its address. The node serves clients
    /// in the background until it stops.
    ///
    /// The node calls `allows` for every request and rejects the request if it returns `false`.
    /// Keep the function quick, because the request waits for it.
    ///
    /// # Errors
    ///
    /// Returns [`StartError::Clients`] if the port can't be opened, or if the security settings
    /// would let a client pose as a peer.
    ///
    /// That's the case if the peer CA also signed your client certificates and the peers' TLS
    /// settings have no `allowed_names`, or if the listener uses TLS while the peers accept
    /// plaintext from other machines. If you rely on `allowed_names`, never issue a client
    /// certificate with one of those names.
    pub fn serve_clients(
        &self,
        listener: impl Into<Listener>,
        allows: impl Fn(&Caller, GroupId, Action) -> bool + Send + Sync + 'static,
    ) -> Result<SocketAddr, StartError> {
        Node::Single(Arc::new(self.clone())).serve(listener.into(), Box::new(allows))
    }
}

impl<D: DatabaseQueries> ReplicatedDatabase<D> {
    /// Opens a port for remote clients and returns its address. This works like
    /// [`Replicated::serve_clients`].
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`Replicated::serve_clients`].
    pub fn serve_clients(
        &self,
        listener: impl Into<Listener>,
        allows: impl Fn(&Caller, GroupId, Action) -> bool + Send + Sync + 'static,
    ) -> Result<SocketAddr, StartError> {
        Node::Single(Arc::new(self.clone())).serve(listener.into(), Box::new(allows))
    }
}

impl GroupHost {
    /// Opens a port for remote clients and returns its address. This works like
    /// [`Replicated::serve_clients`].
    ///
    /// The port serves every group whose type you added with [`Listener::with_state`] or
    /// [`Listener::with_database`].
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`Replicated::serve_clients`].
    pub fn serve_clients(
        &self,
        listener: Listener,
        allows: impl Fn(&Caller, GroupId, Action) -> bool + Send + Sync + 'static,
    ) -> Result<SocketAddr, StartError> {
        Node::Host(self.clone(), listener.kinds.clone()).serve(listener, Box::new(allows))
    }
}

pub(super) type Allows = Box<dyn Fn(&Caller, GroupId, Action) -> bool + Send + Sync>;

/// The node behind a listener.
pub(super) enum Node {
    Single(Arc<dyn Service>),
    Host(GroupHost, Vec<Kind>),
}

impl Node {
    fn serve(self, listener: Listener, allows: Allows) -> Result<SocketAddr, StartError> {
        if let Some(reason) = self.objection(&listener) {
            return Err(StartError::Clients(reason));
        }
        let no_threads = |error: std::io::Error| StartError::System(error.to_string());
        let runtime = threads::connections().map_err(no_threads)?;
        let calls = threads::calls().map_err(no_threads)?.handle().clone();
        let _entered = runtime.enter();
        let port = Acceptor::open(&listener);
        let port = port.map_err(|error| StartError::Clients(with_causes(&error)))?;
        let (address, config) = (port.address(), self.config());
        let welcome = watch::Sender::new(Welcome {
            cluster: config.cluster.get(),
            node: config.node_id().get(),
            incarnation: self.incarnation(),
            request_bytes_max: config.limits.command_bytes_max + HEAD_BYTES_MAX,
            answer_time_max: 6 * config.election_timeout_max,
            nodes: Vec::new(),
        });
        let server = Arc::new(Server {
            attempt_timeout: 2 * config.election_timeout_max,
            bytes: Arc::new(Semaphore::new(BYTES_MAX)),
            watch_bytes: Arc::new(Semaphore::new(BYTES_MAX)),
            states: Arc::new(Semaphore::new(STATES_MAX)),
            node: self,
            allows,
            permissions: listener.permissions.clone(),
            calls,
            welcome,
        });
        let is_open = server.node.knowledge().listeners.subscribe();
        // Other ports of a node may have other rules, so its clients are not sent to the first.
        let is_first = server.node.knowledge().listeners.receiver_count() == 1;
        runtime.spawn(async move {
            let (node, Listener { address: given, advertised, .. }) = (&server.node, &listener);
            let own = (advertised.as_deref(), given.as_str(), address);
            tokio::select! {
                () = node.stopped() => {}
                () = accept(&server, port) => {}
                () = announce(node, own, &server.welcome), if is_first => {}
            }
            drop(is_open);
        });
        tracing::info!(%address, "serving clients");
        Ok(address)
    }

    fn objection(&self, listener: &Listener) -> Option<String> {
        let text = match self {
            Self::Single(group) if group.handle().node.metrics.group.is_some() => {
                "this group runs on a `GroupHost`; call `GroupHost::serve_clients` instead"
            }
            Self::Host(_, kinds) if kinds.is_empty() => {
                "the listener has no types to serve; call `with_state` or `with_database`"
            }
            Self::Single(_) | Self::Host(..) => {
                return way_to_peers(&listener.protection, &self.transport().protection()?);
            }
        };
        Some(text.to_owned())
    }

    pub(super) fn config(&self) -> &RaftConfig {
        &self.knowledge().node.get().expect("the node has started").config
    }

    pub(super) fn incarnation(&self) -> u128 {
        self.knowledge().node.get().expect("the node has started").incarnation.get()
    }

    fn transport(&self) -> &dyn Transport {
        match self {
            Self::Single(group) => &*group.handle().node.metrics.transport,
            Self::Host(host, _) => host.transport(),
        }
    }

    pub(super) fn knowledge(&self) -> &Knowledge {
        match self {
            Self::Single(group) => &group.handle().node.knowledge,
            Self::Host(host, _) => &host.registry().knowledge,
        }
    }

    /// The group of a node that has one.
    pub(super) fn single(&self) -> Option<&Raft> {
        if let Self::Single(group) = self { Some(group.handle()) } else { None }
    }

    pub(super) fn service(&self, id: GroupId) -> Result<Arc<dyn Service>, String> {
        match self {
            Self::Single(group) if id == group.handle().group() => Ok(Arc::clone(group)),
            Self::Single(_) => {
                Err(format!("the node has no group {id}; its only group is `GroupId::ZERO`"))
            }
            Self::Host(host, kinds) => {
                let replica = host.registry().typed(id);
                let replica =
                    replica.ok_or_else(|| format!("group {id} is not running on that node"))?;
                let service = kinds.iter().find_map(|kind| kind(Arc::clone(&replica)));
                service.ok_or_else(|| {
                    format!(
                        "the node's listener does not serve the state machine type that group {id} \
                         uses"
                    )
                })
            }
        }
    }

    async fn stopped(&self) {
        // The program learns the reason from its own call.
        _ = match self {
            Self::Single(group) => group.handle().stopped().await,
            Self::Host(host, _) => host.stopped().await,
        };
    }
}

async fn accept(server: &Arc<Server>, mut port: Acceptor) {
    let mut connections = JoinSet::new();
    loop {
        let (stream, accepted) = port.accept().await;
        while connections.try_join_next().is_some() {}
        let server = Arc::clone(server);
        connections.spawn(async move {
            let connected = async {
                let (link, caller) = accepted.link(stream).await?;
                server.serve(link, caller).await
            };
            let Err::<std::convert::Infallible, std::io::Error>(error) = connected.await;
            accepted.log_end(&error);
        });
    }
}
