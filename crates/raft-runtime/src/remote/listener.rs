//! `Listener`: the port of a node for clients, its settings, and its start.

use std::net::SocketAddr;
use std::sync::Arc;

use raft_core::{GroupId, RaftConfig};
use raft_net::link::{Port, way_to_peers};
use raft_net::{Protection, Transport};
use serde::{Deserialize, Serialize};
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;

use crate::driver::knowledge::Knowledge;
use crate::error::{StartError, with_causes};
use crate::handle::raft::Raft;
use crate::host::group_host::GroupHost;
use crate::remote::announce::announce;
use crate::remote::serve::{BYTES_MAX, STATES_MAX, Server};
use crate::remote::service::{DatabaseQueries, Kind, Queries, Service, kind};
use crate::remote::wire::{HEAD_BYTES_MAX, Welcome};
use crate::typed::replicated::Replicated;
use crate::typed::replicated_database::ReplicatedDatabase;

/// Where and how a node serves clients. An address alone converts to one with the defaults.
#[derive(Clone, Debug)]
#[must_use = "pass it to `serve_clients`"]
pub struct Listener {
    address: String,
    advertised: Option<String>,
    protection: Protection,
    connections_max: usize,
    kinds: Vec<Kind>,
}

/// The program at the other end of a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Caller {
    /// The common name in its verified certificate, or else the first host or URI there. `None`
    /// without a certificate.
    pub name: Option<String>,
    /// Where the connection comes from.
    pub address: SocketAddr,
}

/// What a caller wants to do with a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Action {
    /// Propose a command.
    Propose,
    /// Ask a query.
    Query,
    /// Read the changes or the whole state, and so all data.
    Follow,
}

impl Listener {
    /// Listens at `host:port`, in plaintext and therefore on loopback only.
    pub fn new(address: impl Into<String>) -> Self {
        let (address, protection) = (address.into(), Protection::ThisMachine);
        Self { address, advertised: None, protection, connections_max: 1024, kinds: Vec::new() }
    }

    /// Sets TLS or explicit plaintext. Certificates of clients need a CA of their own, unless the
    /// peers have `allowed_names`.
    pub fn with_protection(self, protection: Protection) -> Self {
        Self { protection, ..self }
    }

    /// Sets the address that other nodes tell their clients. By default it is that of the listener;
    /// for `0.0.0.0`, the host of this node's peer address.
    pub fn with_advertised(self, address: impl Into<String>) -> Self {
        Self { advertised: Some(address.into()), ..self }
    }

    /// Sets the number of connections beyond which further ones are closed. Default 1,024.
    pub fn with_connections_max(self, connections_max: usize) -> Self {
        Self { connections_max, ..self }
    }

    /// On a host, serves the groups with this state. Several types can be added.
    pub fn with_state<S: Queries>(mut self) -> Self {
        self.kinds.push(kind::<Replicated<S>>);
        self
    }

    /// On a host, serves the groups with this database.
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
    /// Serves [`Client`](super::Client)s until the node stops, and returns the address of the port.
    /// `allows` decides on each request, and must not block.
    ///
    /// # Errors
    ///
    /// [`StartError::Clients`] if the port cannot be opened, or if a client could act as a peer.
    pub fn serve_clients(
        &self,
        listener: impl Into<Listener>,
        allows: impl Fn(&Caller, GroupId, Action) -> bool + Send + Sync + 'static,
    ) -> Result<SocketAddr, StartError> {
        Node::Single(Arc::new(self.clone())).serve(listener.into(), Box::new(allows))
    }
}

impl<D: DatabaseQueries> ReplicatedDatabase<D> {
    /// Serves clients as [`Replicated::serve_clients`] does.
    ///
    /// # Errors
    ///
    /// As that.
    pub fn serve_clients(
        &self,
        listener: impl Into<Listener>,
        allows: impl Fn(&Caller, GroupId, Action) -> bool + Send + Sync + 'static,
    ) -> Result<SocketAddr, StartError> {
        Node::Single(Arc::new(self.clone())).serve(listener.into(), Box::new(allows))
    }
}

impl GroupHost {
    /// Serves clients as [`Replicated::serve_clients`] does, for all groups of the types that the
    /// listener [names](Listener::with_state).
    ///
    /// # Errors
    ///
    /// As that.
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
        let runtime = super::runtime().map_err(|error| StartError::System(error.to_string()))?;
        let _entered = runtime.enter();
        let port = Port::open(&listener.address, &listener.protection);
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
            states: Arc::new(Semaphore::new(STATES_MAX)),
            node: self,
            allows,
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
                () = accept(&server, port, listener.connections_max) => {}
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
                "this group is on a host: use `GroupHost::serve_clients`"
            }
            Self::Host(_, kinds) if kinds.is_empty() => {
                "the listener names no type: use `with_state` or `with_database`"
            }
            _ if self.config().allows_downgrade() => {
                "their sessions need version 0.3 of the library, and this node allows a downgrade"
            }
            Self::Single(_) | Self::Host(..) => {
                return way_to_peers(&listener.protection, &self.transport().protection()?);
            }
        };
        Some(text.to_owned())
    }

    pub(super) fn config(&self) -> &RaftConfig {
        &self.knowledge().node.get().expect("the node has started").0
    }

    pub(super) fn incarnation(&self) -> u128 {
        self.knowledge().node.get().expect("the node has started").1.get()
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
            Self::Single(_) => Err(format!("it has no group {id}, only `GroupId::ZERO`")),
            Self::Host(host, kinds) => {
                let replica = host.registry().typed(id);
                let replica = replica.ok_or_else(|| format!("group {id} does not run there"))?;
                let service = kinds.iter().find_map(|kind| kind(Arc::clone(&replica)));
                service.ok_or_else(|| format!("its listener lacks the type of group {id}"))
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

async fn accept(server: &Arc<Server>, mut port: Port, connections_max: usize) {
    let mut connections = JoinSet::new();
    loop {
        let (stream, from, guard) = port.accept().await;
        while connections.try_join_next().is_some() {}
        if connections.len() >= connections_max {
            guard.warn(format_args!("client {from} is refused: {connections_max} are connected"));
            continue;
        }
        let server = Arc::clone(server);
        connections.spawn(async move {
            let connected = async {
                let (link, name) = guard.admit(stream).await?;
                server.serve(link, Caller { name, address: from }).await
            };
            let Err::<std::convert::Infallible, std::io::Error>(error) = connected.await;
            if error.kind() == std::io::ErrorKind::InvalidData {
                guard.warn(format_args!("client {from} is refused: {error}"));
            } else {
                tracing::debug!(%from, %error, "a client has left");
            }
        });
    }
}
