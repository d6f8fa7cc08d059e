//! A transport over the requests of an application: HTTP, gRPC, QUIC, or a connection that exists
//! already.
//!
//! The application carries bytes, and [`RpcTransport`] does the rest with the queues, handshakes
//! and counters of TCP. A request contains what a connection would begin with, and a number:
//!
//! ```text
//! request   preface · Hello · number u64 · Envelope … · Ping        or · ChunkRequest
//! answer    Welcome · Pong, once every message was taken in         or · Chunk or NoChunk
//!           Refusal
//! ```
//!
//! * The upper 32 bits of the number are random and identify the sender's current logical
//!   connection. The lower 32 bits count the requests on that connection. Request zero opens the
//!   connection. It carries no messages, and its response contains only a Welcome.
//! * An empty response means that the node isn't running or that the request is invalid.
//! * Each class has at most one request on its way, so messages keep their order.
//! * Numbers are consecutive. A request that comes late or twice is ignored, and one after a gap is
//!   not confirmed; then its sender reports the loss and connects again.
//! * While the inbox of a host is full, the answer to a request with entries is delayed.

use std::collections::BTreeMap;
use std::collections::hash_map::RandomState;
use std::error::Error;
use std::fmt;
use std::future::Future;
use std::hash::BuildHasher;
use std::io::{self, Cursor};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use raft_core::{ChunkSink, ChunkStore, Envelope, GroupId, Identity, NodeId, SnapshotId};
use tokio::io::join;
use tokio::runtime::Handle;
use tokio::time::{sleep_until, timeout};

use super::acceptor::{InboundClosed, InboundConnection, accept_hello, connected};
use super::dial::DialError;
use super::fetch_client::{FetchConnectionError, is_gone};
use super::handshake::{HandshakeError, check_response, put_hello, read_frame};
use super::request;
use super::security::Socket;
use super::snapshot_server::Transfer;
use super::writer::{OutboundClosed, Writer};
use super::{LocalNode, TcpConfig, TcpTransport, now};
use crate::chunk::{ChunkRequest, RESPONSE_BYTES_MAX};
use crate::frame::{Frame, FrameReader, Kind, put_frame};
use crate::hello::{Hello, Purpose, Welcome};
use crate::request::REQUEST_BYTES_MAX;
use crate::{
    Class, Inbox, NetError, NetStats, PeerList, RequestError, RequestHandler, ResponseFuture,
    SendError, Transport,
};

/// The reason why a request failed. It's used for logging.
pub type RpcError = Box<dyn Error + Send + Sync>;

/// Sends requests to other nodes, for an [`RpcTransport`].
pub trait RpcClient: Send + Sync + 'static {
    /// Sends `request` to the [`RpcServer`] of the node `to`, and returns the response. `address`
    /// is that node's address in the peer list.
    ///
    /// Don't retry a failed request, because the transport reconnects by itself. The transport also
    /// enforces a timeout by dropping the future. A request with log entries may take up to a
    /// minute, because it waits while the other node's inbox is full. This method is called
    /// concurrently, and a heartbeat must not have to wait behind such a request.
    ///
    /// # Errors
    ///
    /// The transport treats any error as a lost connection, where it's unknown whether the request
    /// arrived.
    fn call(
        &self,
        to: NodeId,
        address: &str,
        request: Bytes,
    ) -> impl Future<Output = Result<Bytes, RpcError>> + Send;
}

/// A [`Transport`] over any request-response channel, such as HTTP or gRPC.
///
/// Implement [`RpcClient`] to send requests, and have your server pass incoming requests to
/// [`RpcServer::answer`]. You are responsible for securing the channel. Anyone who can reach the
/// server can read data, change data, and vote.
///
/// # Examples
///
/// ```
/// use bytes::Bytes;
/// use raft_core::NodeId;
/// use raft_net::{RpcClient, RpcError, RpcServer, RpcTransport};
/// use std::collections::BTreeMap;
/// use std::sync::{Arc, Mutex};
///
/// /// In place of a network: the servers of all nodes, by address.
/// #[derive(Clone, Default)]
/// struct Servers(Arc<Mutex<BTreeMap<String, RpcServer>>>);
///
/// impl RpcClient for Servers {
///     async fn call(&self, _: NodeId, address: &str, request: Bytes) -> Result<Bytes, RpcError> {
///         let server = self.0.lock().unwrap().get(address).cloned();
///         Ok(server.ok_or("nothing listens there")?.answer(request).await)
///     }
/// }
///
/// let servers = Servers::default();
/// let transport = RpcTransport::new(servers.clone());
/// servers.0.lock().unwrap().insert("one".to_owned(), transport.server());
/// ```
#[derive(Debug)]
pub struct RpcTransport {
    /// A TCP transport that provides everything but the sockets.
    node: Arc<TcpTransport>,
    client: Client,
}

impl RpcTransport {
    /// Creates a transport with the default limits.
    pub fn new(client: impl RpcClient) -> Self {
        Self::with_config(client, TcpConfig::default())
    }

    /// Creates a transport with custom limits. The `listen` and `protection` settings are ignored,
    /// because your application runs the server.
    pub fn with_config(client: impl RpcClient, config: TcpConfig) -> Self {
        Self { node: Arc::new(TcpTransport::new(config)), client: Client(Arc::new(client)) }
    }

    /// Returns the size of the largest request that your server must accept, in bytes. With the
    /// default limits, this is 33 MiB.
    pub fn request_bytes_max(&self) -> usize {
        let bytes = self.node.config.frame_bytes_max.saturating_add(BATCH_BYTES + HELLO_BYTES_MAX);
        usize::try_from(bytes).unwrap_or(usize::MAX)
    }

    /// Returns the handle to which your server passes requests from other nodes.
    pub fn server(&self) -> RpcServer {
        RpcServer(Arc::downgrade(&self.node))
    }
}

impl Transport for RpcTransport {
    fn start(&self, me: Identity, inbox: Inbox) -> Result<(), NetError> {
        let mut early = self.node.early.lock();
        if early.is_none() {
            return Err(NetError::AlreadyStarted);
        }
        let runtime = Handle::try_current().map_err(|_| NetError::NoRuntime)?;
        let (config, nowhere) = (self.node.config.clone(), SocketAddr::from(([0; 4], 0)));
        let local = LocalNode::new(me, inbox, config, nowhere, runtime);
        let local = Arc::new(LocalNode { client: Some(self.client.clone()), ..local });
        self.node.run(early.take(), local);
        Ok(())
    }

    fn set_roster(&self, peer_list: PeerList) {
        self.node.set_roster(peer_list);
    }

    fn send(&self, envelope: Envelope) -> Result<(), SendError> {
        self.node.send(envelope)
    }

    fn serve(&self, store: Arc<dyn ChunkStore>) {
        self.node.serve(store);
    }

    fn fetch(&self, from: NodeId, group: GroupId, id: SnapshotId, into: Box<dyn ChunkSink>) {
        self.node.fetch(from, group, id, into);
    }

    fn handle_requests(&self, handler: RequestHandler) {
        self.node.handle_requests(handler);
    }

    fn has_requests(&self) -> bool {
        true
    }

    fn request(&self, to: NodeId, request: Bytes) -> ResponseFuture<Result<Bytes, RequestError>> {
        self.node.request(to, request)
    }

    fn reconnect_time(&self) -> Duration {
        self.node.reconnect_time_between_machines()
    }

    fn set_application_version(&self, version: u32) {
        self.node.set_application_version(version);
    }

    fn application_versions(&self) -> BTreeMap<NodeId, u32> {
        self.node.application_versions()
    }

    fn measure_round_trips(&self) -> bool {
        self.node.measure_round_trips()
    }

    fn connection_errors(&self) -> BTreeMap<NodeId, String> {
        self.node.connection_errors()
    }

    fn stats(&self) -> NetStats {
        self.node.stats()
    }

    fn local_addr(&self) -> Option<SocketAddr> {
        None
    }

    fn stop(&self) {
        self.node.stop();
    }
}

/// The receiving side of an [`RpcTransport`], which handles requests from other nodes. Cloning is
/// cheap.
#[derive(Clone, Debug)]
pub struct RpcServer(Weak<TcpTransport>);

impl RpcServer {
    /// Handles a request that an [`RpcClient`] sent, and returns the response. The response is
    /// empty if the request is invalid or the transport isn't running.
    ///
    /// Call this inside a tokio runtime.
    pub async fn answer(&self, request: Bytes) -> Bytes {
        let transport = self.0.upgrade();
        let Some(local) = transport.and_then(|it| it.running().cloned()) else {
            return Bytes::new();
        };
        let (mut stop, mut answer) = (local.stop.subscribe(), Vec::new());
        tokio::select! {
            _ = stop.wait_for(|is_stopped| *is_stopped) => return Bytes::new(),
            () = respond(&local, &request, &mut answer) => {}
        }
        answer.into()
    }
}

/// Reads a request and writes its answer, as on a connection.
async fn respond(local: &Arc<LocalNode>, mut request: &[u8], answer: &mut Vec<u8>) {
    let accepted = accept_hello(local, &mut join(&mut request, &mut *answer), "rpc", None).await;
    let Some((hello, version, peer)) = accepted else { return };
    let Some((number, rest)) = request.split_first_chunk() else { return };
    let (local, sender) = (Arc::clone(local), hello.identity.peer);
    let class = match hello.purpose {
        Purpose::Messages(class) => class,
        Purpose::Chunks => {
            return Transfer { local, peer, sender, version }.run(rest, answer, None).await;
        }
        Purpose::Requests => {
            return request::serve(&local, sender.node, None, rest, answer, version).await;
        }
        Purpose::Callback => return,
    };
    let number = RequestNumber(u64::from_le_bytes(*number));
    if !peer.begin_request(class, number) {
        return;
    }
    if number.is_first() {
        local.acceptor_stats.lock().accepted += 1;
        connected(&local, &hello, &peer);
        // The first request has no messages, so it does not wait for free space in the inbox.
        return;
    }
    let mut frames = FrameReader::new(rest, version, local.config.frame_bytes_max);
    let mut dial_address = peer.dial_address.subscribe();
    let connection =
        InboundConnection { local, peer, class, sender, generation: number.0, callbacks: None };
    let reason = tokio::select! {
        // The messages of a removed node are dropped, also if its request was waiting for the
        // inbox.
        _ = dial_address.wait_for(is_gone) => return,
        reason = connection.read(&mut frames, answer, version) => reason,
    };
    // The end of the request appears as an I/O error, which is no fault.
    if !matches!(reason, InboundClosed::Io(_)) {
        connection.closed(&reason);
    }
}

/// The number of a request: 32 random bits for the connection, then the number in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RequestNumber(pub(super) u64);

impl RequestNumber {
    /// Begins a connection. A late request of an earlier one, also of an earlier process, must not
    /// continue it.
    fn first() -> Self {
        Self(RandomState::new().hash_one(()) << 32)
    }

    pub(super) const fn next(self) -> Self {
        Self(self.0.wrapping_add(1))
    }

    /// Whether it begins a connection.
    pub(super) const fn is_first(self) -> bool {
        self.0.trailing_zeros() >= 32
    }
}

/// A connection to a node: a socket, or a series of requests.
pub(super) enum Connection {
    Socket(Socket),
    Calls(Calls),
}

/// A connection that consists of requests.
pub(super) struct Calls {
    client: Client,
    address: String,
    hello: Box<Hello>,
    number: RequestNumber,
    welcome: Option<Welcome>,
}

/// Maximum size of a batch, except for a single larger message: each takes a round trip, so it is
/// larger than with TCP.
const BATCH_BYTES: u64 = 1 << 20;

/// Time limit for requests with entries, which wait while the inbox of the other node is full. Long
/// enough for the largest message on a slow path; but a request whose connection was lost unnoticed
/// must end.
const BULK_TIME_MAX: Duration = Duration::from_mins(1);

/// The bytes of a request besides its messages, rounded up.
const HELLO_BYTES_MAX: u64 = 2 << 10;

impl Calls {
    /// Does the handshake.
    pub(super) async fn open(
        client: &Client,
        address: &str,
        hello: Hello,
        limit: Duration,
    ) -> Result<(Self, Welcome), DialError> {
        let (client, address, hello) = (client.clone(), address.to_owned(), Box::new(hello));
        let mut calls =
            Self { client, address, hello, number: RequestNumber::first(), welcome: None };
        let (welcome, _) = calls.call(calls.begin(), RESPONSE_BYTES_MAX, limit).await?;
        (calls.welcome, calls.number) = (Some(welcome), calls.number.next());
        Ok((calls, welcome))
    }

    /// The part that all requests begin with.
    fn begin(&self) -> BytesMut {
        let mut request = BytesMut::new();
        put_hello(&self.hello, &mut request);
        request.put_u64_le(self.number.0);
        request
    }

    /// Sends a request; returns the frame after the handshake, if there is one.
    async fn call(
        &self,
        request: BytesMut,
        answer_bytes_max: u64,
        limit: Duration,
    ) -> Result<(Welcome, Option<Frame>), DialError> {
        let calling = self.client.0.call(self.hello.to, &self.address, request.freeze());
        let answer = match timeout(limit, calling).await {
            Ok(answer) => answer.map_err(|error| DialError::Connect(io::Error::other(error)))?,
            Err(_) => return Err(DialError::Slow(limit)),
        };
        if answer.is_empty() {
            let why = "the node is not running, or did not understand the request";
            return Err(DialError::Connect(io::Error::other(why)));
        }
        let mut answer = Cursor::new(answer);
        let frame = read_frame(&mut answer).await.map_err(DialError::Handshake)?;
        let response = check_response(frame, &self.hello).map_err(DialError::Handshake)?;
        let welcome = response.map_err(DialError::Refused)?;
        if self.welcome.is_some_and(|before| before != welcome) {
            return Err(DialError::Handshake(HandshakeError::Misplaced(welcome)));
        }
        let mut frames = FrameReader::new(answer, welcome.version, answer_bytes_max);
        loop {
            match frames.next() {
                Ok(None) if frames.read().await.is_ok() => {}
                Ok(frame) => return Ok((welcome, frame)),
                Err(error) => return Err(DialError::Handshake(error.into())),
            }
        }
    }

    /// Sends the queue of one class, and pings, until a request fails.
    pub(super) async fn carry(mut self, writer: Writer) -> OutboundClosed {
        let (class, config) = (writer.class, &writer.local.config);
        let limit = match class {
            Class::Control => config.silence_max,
            Class::Bulk => BULK_TIME_MAX,
        };
        let (mut batch, mut next_ping) = (Vec::new(), now());
        loop {
            writer.peer.queue(class).take(BATCH_BYTES, &mut batch);
            if batch.is_empty() && now() < next_ping {
                tokio::select! {
                    () = writer.peer.queue(class).filled() => {}
                    () = sleep_until(next_ping) => {}
                }
                continue;
            }
            let mut request = self.begin();
            writer.encode(&mut batch, &mut request);
            put_frame(&mut request, Kind::Ping, writer.version, |_| ());
            let began = now();
            match self.call(request, RESPONSE_BYTES_MAX, limit).await {
                Ok((_, Some(frame))) if frame.kind == Kind::Pong => {}
                Ok(_) => {
                    let why = "the node rejected a request or has restarted";
                    return OutboundClosed::Io(class, io::Error::other(why));
                }
                Err(DialError::Slow(limit)) => return OutboundClosed::Silent(limit),
                Err(error) => {
                    return OutboundClosed::Io(class, io::Error::other(error.to_string()));
                }
            }
            if class == Class::Control {
                writer.peer.counters().round_trips.add(now() - began);
            }
            self.number = self.number.next();
            next_ping = now() + writer.local.ping_delay(class);
        }
    }

    /// Sends a request of the host.
    pub(super) async fn request(&self, request: &[u8]) -> Option<Bytes> {
        let (mut out, version) = (self.begin(), self.welcome.map_or(0, |it| it.version));
        put_frame(&mut out, Kind::Request, version, |out| out.put_slice(request));
        let (_, response) = self.call(out, REQUEST_BYTES_MAX, Duration::MAX).await.ok()?;
        response?.expect(Kind::Response).ok()
    }

    /// Requests a chunk.
    pub(super) async fn fetch(
        &self,
        chunk: &ChunkRequest,
        answer_bytes_max: u64,
        limit: Duration,
    ) -> Result<Frame, FetchConnectionError> {
        let (mut request, version) = (self.begin(), self.welcome.map_or(0, |it| it.version));
        put_frame(&mut request, Kind::ChunkRequest, version, |out| chunk.encode(out));
        match self.call(request, answer_bytes_max, limit).await {
            Ok((_, Some(frame))) => Ok(frame),
            Ok((_, None)) => Err(FetchConnectionError { fault: None, why: "no response".into() }),
            Err(error) => Err(FetchConnectionError { fault: None, why: error.to_string() }),
        }
    }
}

/// An [`RpcClient`] of any type.
#[derive(Clone)]
pub(super) struct Client(Arc<dyn AnyClient>);

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Client")
    }
}

type Answer<'a> = Pin<Box<dyn Future<Output = Result<Bytes, RpcError>> + Send + 'a>>;

trait AnyClient: Send + Sync {
    fn call<'a>(&'a self, to: NodeId, address: &'a str, request: Bytes) -> Answer<'a>;
}

impl<C: RpcClient> AnyClient for C {
    fn call<'a>(&'a self, to: NodeId, address: &'a str, request: Bytes) -> Answer<'a> {
        Box::pin(RpcClient::call(self, to, address, request))
    }
}
