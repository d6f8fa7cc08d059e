//! `trait Transport`, its peer list and its errors.

use std::collections::BTreeMap;
use std::fmt;
use std::future::ready;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use raft_core::{
    ChunkSink, ChunkStore, Envelope, GroupId, Identity, Incarnation, NodeId, SnapshotId,
};
use tokio::runtime::Handle;

use crate::{Inbox, NetStats, Protection, RequestError, RequestHandler, ResponseFuture};

/// Carries messages and snapshots between nodes.
///
/// Use [`TcpTransport`](crate::TcpTransport), [`RpcTransport`](crate::RpcTransport), or
/// [`Loopback`](crate::Loopback), or implement this trait yourself. The `contract` module (feature
/// `contract`) tests implementations.
///
/// Each message is delivered at most once, and no method blocks. A transport doesn't retry messages
/// that were rejected or lost with a connection, because Raft resends them.
///
/// Be sure to implement [`request`](Self::request), [`handle_requests`](Self::handle_requests), and
/// [`has_requests`](Self::has_requests), even though they have defaults. Without them, nodes can't
/// check that they have the same types, were restored from the same backup, or hold the same state.
/// They also can't run operations on many groups, and their sessions get sequential IDs instead of
/// random ones.
///
/// If peers can take more than a second to reconnect, also implement
/// [`reconnect_time`](Self::reconnect_time). Leader placement needs
/// [`measure_round_trips`](Self::measure_round_trips).
pub trait Transport: Send + Sync + 'static {
    /// Returns the tokio runtime on which the node should run. The default is `None`, which gives
    /// the node its own runtime. An in-process transport returns a shared runtime, so that
    /// delivering a message needs no thread switch.
    ///
    /// This is called once, before [`start`](Self::start), which then runs on the returned runtime.
    /// The runtime must live until the transport is dropped.
    fn home(&self) -> Option<Handle> {
        None
    }

    /// Checks whether [`start`](Self::start) can succeed, before the node writes to its storage.
    /// The default implementation checks nothing.
    ///
    /// # Errors
    ///
    /// Returns the error that `start` would return, for example because a port is in use.
    fn check(&self) -> Result<(), NetError> {
        Ok(())
    }

    /// Starts accepting and opening connections as the node `me`, and delivers events to `inbox`.
    /// This is called once, inside a tokio runtime.
    ///
    /// # Errors
    ///
    /// Returns [`NetError`] if the transport can't start. In that case, nothing is left running.
    fn start(&self, me: Identity, inbox: Inbox) -> Result<(), NetError>;

    /// Replaces the peer list (the *roster*), which names the nodes and their addresses. This may
    /// be called before or after [`start`](Self::start).
    ///
    /// The transport reconnects to nodes whose address changed, and closes connections to nodes
    /// that were removed. An entry for this node itself is ignored.
    fn set_roster(&self, peer_list: PeerList);

    /// Returns the address of the latest connection that this transport has opened to `node`.
    ///
    /// Implement this if your transport also looks for nodes at other addresses than those in the
    /// peer list. A member that has moved may have left a copy of its disk there, so the node
    /// checks what it finds. The default implementation returns `None`.
    fn reached_address(&self, node: NodeId) -> Option<String> {
        let _ = node;
        None
    }

    /// Tells the transport that the [reached address](Self::reached_address) leads to an old copy
    /// of `node`, so that it goes back to the address in the peer list.
    fn abandon_address(&self, node: NodeId) {
        let _ = node;
    }

    /// Sets the source of what the node knows about callers that aren't in the peer list. This is
    /// called once, before [`start`](Self::start).
    fn set_directory(&self, directory: Arc<dyn Directory>) {
        drop(directory);
    }

    /// Queues a message for the node `envelope.message.to`.
    ///
    /// Messages of the same [`Class`](crate::Class) to the same node arrive in order and without
    /// gaps, until [`PeerDown`](crate::TransportEvent::PeerDown) is reported. Messages are queued
    /// during the first attempt to connect to a node. If that attempt fails, they are dropped and
    /// `PeerDown` is reported.
    ///
    /// # Errors
    ///
    /// Returns [`SendError`] if the message was dropped.
    ///
    /// # Panics
    ///
    /// Panics if the message's sender isn't this node.
    fn send(&self, envelope: Envelope) -> Result<(), SendError>;

    /// Sets the store from which other nodes fetch snapshot chunks, replacing any earlier store.
    /// The store is called on threads that may block.
    ///
    /// This may be called before or after [`start`](Self::start). Without a store, every fetch is
    /// told that the snapshot is gone, so a node that has snapshots must call this before `start`.
    fn serve(&self, store: Arc<dyn ChunkStore>);

    /// Starts fetching a snapshot from a node, and returns immediately. The chunks and the result
    /// go to the sink `into`, which is called on threads that may block, one call at a time.
    ///
    /// The transport requests each chunk that the sink [wants](ChunkSink::wanted), until the sink
    /// wants no more. It may also request [later chunks](ChunkSink::wanted_after) in advance. A
    /// corrupted chunk is requested again, a limited number of times. Finally, the sink is
    /// [closed](ChunkSink::close) exactly once, with one of these outcomes:
    ///
    /// * [`Complete`] if the sink wants no more chunks.
    /// * [`Gone`] if the node no longer has the snapshot.
    /// * [`Failed`], with the sink's error, if the sink rejected a chunk.
    /// * [`Broken`] if the node is unreachable or busy, if it can't read a chunk or keeps sending a
    ///   corrupted one, if the connection is lost, or if this transport isn't running.
    ///
    /// If the sink panics, it isn't called again.
    ///
    /// [`Complete`]: raft_core::FetchOutcome::Complete
    /// [`Gone`]: raft_core::FetchOutcome::Gone
    /// [`Failed`]: raft_core::FetchOutcome::Failed
    /// [`Broken`]: raft_core::FetchOutcome::Broken
    fn fetch(&self, from: NodeId, group: GroupId, id: SnapshotId, into: Box<dyn ChunkSink>);

    /// Sets the handler for requests that other nodes send with [`request`](Self::request). This is
    /// called once, after [`start`](Self::start). The default implementation handles no requests.
    fn handle_requests(&self, handler: RequestHandler) {
        drop(handler);
    }

    /// Sends a request to the host that runs the node `to`, and returns its response. The default
    /// implementation sends nothing and returns an error.
    fn request(&self, to: NodeId, request: Bytes) -> ResponseFuture<Result<Bytes, RequestError>> {
        let _ = (to, request);
        Box::pin(ready(Err(RequestError::NotSent)))
    }

    /// Whether this transport implements [`request`](Self::request). If so, a new replica accepts
    /// entries from a leader only once it can ask that leader about its types and the backup that
    /// it started from.
    fn has_requests(&self) -> bool {
        false
    }

    /// Returns how long a running peer may take to connect to this node after the node starts. This
    /// is called before [`start`](Self::start). The default is 1 second.
    ///
    /// A node with an empty disk waits this long before it bootstraps a group, in case its group
    /// already exists. See [`with_bootstrap_delay`](raft_core::RaftConfig::with_bootstrap_delay).
    fn reconnect_time(&self) -> Duration {
        Duration::from_secs(1)
    }

    /// Sets the application version that this node announces to its peers. This is called before
    /// [`start`](Self::start). The default implementation announces nothing.
    fn set_application_version(&self, version: u32) {
        let _ = version;
    }

    /// Returns the application version that each node announced when it last connected to this
    /// node, or 0 if it announced none. Nodes that never connected are omitted. The default
    /// implementation returns an empty map.
    fn application_versions(&self) -> BTreeMap<NodeId, u32> {
        BTreeMap::new()
    }

    /// Asks the transport to measure the round trip to each peer about ten times per second, and
    /// returns whether it does. This is called before [`start`](Self::start), and only on a node
    /// that places its leader automatically.
    ///
    /// A transport that returns `true` adds each measurement to
    /// [`PeerStats::round_trips`](crate::PeerStats::round_trips). The default implementation
    /// returns `false`, so the node takes no part in leader placement.
    ///
    /// Send the pings at random intervals, so that they can't always miss a periodic stall.
    fn measure_round_trips(&self) -> bool {
        false
    }

    /// Returns the last connection error for each node that is currently unreachable, such as
    /// `10.0.0.2:2380: connection timed out after 2s`. The default implementation returns an empty
    /// map.
    fn connection_errors(&self) -> BTreeMap<NodeId, String> {
        BTreeMap::new()
    }

    /// Returns how connections between peers are secured. A node uses this to refuse to serve
    /// clients that could impersonate a peer. With the default implementation, your application
    /// must keep such clients away from the peer port.
    fn protection(&self) -> Option<Protection> {
        None
    }

    /// Returns counters of messages, errors, and refusals, and the current size of each queue.
    fn stats(&self) -> NetStats;

    /// Returns the address that this transport is listening on, or `None` if it hasn't started or
    /// has no address.
    fn local_addr(&self) -> Option<SocketAddr>;

    /// Closes all connections and stops all tasks. Queued messages are dropped, and fetches end
    /// with `Broken`. A stopped transport can't be restarted.
    fn stop(&self);
}

/// What a node knows beyond its peer list, for checking the certificates of callers.
pub trait Directory: Send + Sync {
    /// The recorded address of a node, which may share no group with this one.
    fn address(&self, node: NodeId) -> Option<String>;

    /// Whether no membership has recorded this node's disk, so that it can't know its cluster.
    fn is_newcomer(&self) -> bool;

    /// Reports a refused caller that could be a node, with the address that it advertises. A node
    /// that's starting learns from such calls that its group may exist without it.
    fn handle_refused_caller(&self, caller: Identity, address: &str, refusal: &crate::Refusal);

    /// Returns what this node can show to `node`, which has refused its certificate, to prove that
    /// `node` runs on an old copy of its disk. The result is empty, or has at most 512 bytes.
    fn evidence_for(&self, node: NodeId) -> Bytes;

    /// Reports the [evidence](Self::evidence_for) of a caller whose certificate is refused. Anyone
    /// who has a certificate from the CA can send these bytes.
    fn handle_evidence(&self, caller: NodeId, evidence: Bytes);

    /// Reports an incoming connection whose TLS settings don't fit this node's.
    fn handle_failed_handshake(&self, failure: raft_core::FailedHandshake);
}

/// The nodes that a transport connects to, with their addresses.
pub type PeerList = BTreeMap<NodeId, PeerAddress>;

/// The entry of one node in a [`PeerList`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerAddress {
    /// The address that the node listens on, as `host:port`, or empty if unknown. A node without an
    /// address can connect to this node, but this node can't connect to it.
    pub address: String,
    /// The incarnation (disk ID) that the membership records for the node. If the node connects
    /// with a different incarnation, it's rejected.
    pub incarnation: Option<Incarnation>,
}

impl PeerAddress {
    /// Creates an entry with the given address and no recorded incarnation.
    pub fn new(address: impl Into<String>) -> Self {
        Self { address: address.into(), incarnation: None }
    }
}

/// The reason why a message was dropped instead of queued.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SendError {
    /// The queue to that node is full.
    #[error("the queue to {to} is full: {queued_bytes} of {bytes_max} bytes")]
    Full {
        /// The recipient.
        to: NodeId,
        /// Bytes in the queue.
        queued_bytes: u64,
        /// The limit of the queue in bytes.
        bytes_max: u64,
    },
    /// The message exceeds the maximum size of a frame.
    #[error("the message to {to} is {bytes} bytes, which exceeds the limit of {bytes_max}")]
    TooLarge {
        /// The recipient.
        to: NodeId,
        /// Bytes of the message, including framing.
        bytes: u64,
        /// The maximum size of a frame in bytes.
        bytes_max: u64,
    },
    /// The node is neither in the peer list nor known from a handshake.
    #[error("{to} is not in the peer list")]
    Unknown {
        /// The recipient.
        to: NodeId,
    },
    /// There is no connection to the node.
    #[error("{to} is unreachable")]
    Down {
        /// The recipient.
        to: NodeId,
    },
    /// The transport is not running.
    #[error("the transport is not running")]
    Stopped,
}

/// The reason why a transport could not start.
#[derive(Debug)]
#[non_exhaustive]
pub enum NetError {
    /// The transport can't listen on the address.
    Bind {
        /// The configured address.
        address: String,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The address can be reached from other machines, but no [`Protection`] is
    /// configured.
    Unprotected {
        /// The address.
        address: SocketAddr,
    },
    /// Certificates or keys are invalid.
    #[cfg(feature = "tls")]
    Keyring(crate::KeyringError),
    /// `start` was called a second time, or after `stop`.
    AlreadyStarted,
    /// `start` was called outside a tokio runtime.
    NoRuntime,
    /// The node is already on this loopback network.
    Taken {
        /// The ID of the node.
        node: NodeId,
    },
}

impl fmt::Display for NetError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bind { address, .. } => write!(f, "cannot listen on {address}"),
            Self::Unprotected { address } => write!(
                f,
                "{address} can be reached from other machines: use TLS, or choose plaintext only \
                 if you trust every machine on that network with full access"
            ),
            #[cfg(feature = "tls")]
            Self::Keyring(error) => fmt::Display::fmt(error, f),
            Self::AlreadyStarted => f.write_str("a transport can be started only once"),
            Self::NoRuntime => f.write_str("a transport must be started inside a tokio runtime"),
            Self::Taken { node } => write!(f, "{node} is already on this loopback network"),
        }
    }
}

impl std::error::Error for NetError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            Self::Bind { source, .. } => Some(source),
            #[cfg(feature = "tls")]
            Self::Keyring(error) => error.source(),
            Self::Unprotected { .. }
            | Self::AlreadyStarted
            | Self::NoRuntime
            | Self::Taken { .. } => None,
        }
    }
}
