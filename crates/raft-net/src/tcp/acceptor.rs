//! Inbound connections: accept, check the handshake, and receive messages.
//!
//! * The duration and the number of concurrent handshakes are limited.
//! * A new connection of a node replaces its older one of the same class, which is probably
//!   half-open. It does so only once the node has used it, because the node may have abandoned it.
//! * Invalid data closes the connection and is counted. Messages that were received before it are
//!   delivered.

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, BytesMut};
use raft_core::codec::CodecError;
use raft_core::{Envelope, NodeId, Peer as Sender};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{sleep, timeout};
use tracing::{debug, info};

use super::LocalNode;
use super::callback::{Callbacks, Origin};
use super::handshake::{HandshakeError, answer_hello, read_hello, write};
use super::listeners::Listeners;
use super::peer::Peer;
use super::probe::PROBE_NODE;
use super::request;
use super::security::Socket;
use super::snapshot_server::Transfer;
use crate::frame::{Frame, FrameError, FrameReader, HEADER_BYTES, Kind, put_frame, take_envelope};
use crate::hello::{Hello, Installation, Purpose, Refusal};
use crate::stats::{Fault, RefusalCount};
use crate::{CallerCertificate, Class};

/// Maximum number of concurrent handshakes; further connections wait in the kernel's backlog.
pub(super) const HANDSHAKES_MAX: usize = 128;

/// Delay after a failed `accept`, for example because of too many open files.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Maximum number of nodes for which refusals are counted.
const REFUSED_MAX: usize = 64;

/// Accepts connections until the transport stops.
pub(super) async fn accept(local: Arc<LocalNode>, mut listeners: Listeners) {
    loop {
        let permit = Arc::clone(&local.handshakes).acquire_owned().await;
        let permit = permit.expect("the semaphore is never closed");
        match listeners.accept().await {
            Ok((stream, from)) => {
                local.acceptor_stats.lock().accepted += 1;
                local.spawn(handshake(Arc::clone(&local), stream, from, permit));
            }
            Err(error) => {
                let me = local.me.peer.node;
                local.warnings.warn(format_args!("{me} cannot accept a peer connection: {error}"));
                sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

/// Does the handshake of one connection, and starts to receive if it is accepted.
async fn handshake(
    local: Arc<LocalNode>,
    stream: TcpStream,
    from: SocketAddr,
    permit: OwnedSemaphorePermit,
) {
    let limit = local.config.handshake_time_max;
    if let Err(error) = stream.set_nodelay(true) {
        return handshake_failed(&local, from, &HandshakeError::Io(error));
    }
    let mut stream = match local.security.accept(stream, limit).await {
        Ok(stream) => stream,
        Err(error) => return handshake_failed(&local, from, &error),
    };
    let certificate = local.security.caller(&stream).await;
    let accepted = accept_hello(&local, &mut stream, from, certificate.as_ref()).await;
    let Some(accepted) = accepted else { return };
    serve(local, stream, accepted, Caller { source: Some(from), certificate }, permit).await;
}

/// What a connection shows of the node that has dialed it. A callback of our own shows nothing.
pub(super) struct Caller {
    pub(super) source: Option<SocketAddr>,
    pub(super) certificate: Option<CallerCertificate>,
}

/// Uses a connection for the purpose in its hello, which has been accepted.
pub(super) async fn serve(
    local: Arc<LocalNode>,
    stream: Socket,
    (hello, version, peer): (Hello, u8, Arc<Peer>),
    Caller { source, certificate }: Caller,
    permit: OwnedSemaphorePermit,
) {
    connected(&local, &hello, &peer);
    // The caller has our response by now, so two nodes can check each other at the same time.
    if !local.is_of_our_installation(&hello, &peer).await {
        let (me, node) = (local.me.peer.node, peer.node);
        let from = source.map_or_else(|| hello.address.clone(), |source| source.to_string());
        return local.warnings.warn(format_args!(
            "{me} ignores a caller at {from} that claims to be {node}: it has another cluster \
             token or join secret, and doesn't respond at the address of {node}"
        ));
    }

    let (sender, origin) = (hello.identity.peer, source.map(|source| Origin::new(source, &hello)));
    let class = match hello.purpose {
        Purpose::Messages(class) => class,
        Purpose::Chunks => {
            #[cfg(target_os = "linux")]
            if let Err(error) = super::send_buffer::enlarge(&stream) {
                tracing::debug!("cannot enlarge the send buffer for {sender}: {error}");
            }
            let (requests, responses) = stream.into_split();
            let transfer = Transfer { local, peer, sender, version };
            return transfer.run(requests, responses, Some(permit)).await;
        }
        Purpose::Requests => {
            drop(permit);
            let (requests, responses) = stream.into_split();
            return request::serve(&local, sender.node, certificate, requests, responses, version)
                .await;
        }
        Purpose::Callback => {
            if let Some((callbacks, origin)) = peer.callbacks().zip(origin) {
                callbacks.deliver(&origin, stream);
            }
            return;
        }
    };
    let (reads, responses) = stream.into_split();
    let Some(reads) = first_use(&local, &peer, reads).await else { return };
    drop(permit);
    let frames = FrameReader::new(reads, version, local.config.frame_bytes_max);
    peer.start_reader(class, sender.incarnation, |generation| {
        let (own, peer) = (Arc::clone(&local), Arc::clone(&peer));
        let callbacks = origin.filter(|_| class == Class::Control).map(Callbacks::new);
        let callbacks = callbacks.map(Arc::new).inspect(|callbacks| peer.set_callbacks(callbacks));
        let connection =
            InboundConnection { local: own, peer, class, sender, generation, callbacks };
        local.spawn(connection.run(frames, responses, version))
    });
}

/// Waits for the first byte after the handshake, and returns the stream with that byte still in it.
///
/// A node abandons both connections of a pair if one of them fails, and dials again. The hello of
/// the abandoned connection can still arrive after the next pair is up, for example through a
/// proxy. If that hello alone replaced the working connection, messages would be lost. A node that
/// keeps a connection sends a ping on it immediately.
async fn first_use<R: AsyncRead + Unpin>(
    local: &LocalNode,
    peer: &Peer,
    mut reads: R,
) -> Option<impl AsyncRead + Unpin + use<R>> {
    let limit = local.config.silence_max;
    let Ok(first) = timeout(limit, reads.read_u8()).await else {
        peer.counters().faults.add(Fault::Silent);
        let (me, reason) = (local.me.peer.node, InboundClosed::Silent(limit));
        peer.warnings.warn(format_args!("{me}: closed connection from {}: {reason}", peer.node));
        return None;
    };
    Some(io::Cursor::new([first.ok()?]).chain(reads))
}

/// Checks the hello of a node and answers it. `None` if it was refused or is invalid.
pub(super) async fn accept_hello(
    local: &Arc<LocalNode>,
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    from: impl fmt::Display,
    certificate: Option<&CallerCertificate>,
) -> Option<(Hello, u8, Arc<Peer>)> {
    let limit = local.config.handshake_time_max;
    let hello = match read_hello(stream, limit).await {
        Ok(hello) => hello,
        Err(error) => {
            handshake_failed(local, from, &error);
            return None;
        }
    };
    let (version, peer) = match local.admit(&hello, certificate).await {
        Ok(admitted) => admitted,
        Err(refusal) => {
            record_refusal(local, &hello, from, &refusal);
            let could_be_node = ![PROBE_NODE, super::GUEST_NODE]
                .contains(&hello.identity.peer.node)
                && certificate.is_none_or(|shown| shown.could_be_node);
            if let Some(directory) = local.hooks.directory.get().filter(|_| could_be_node) {
                directory.handle_refused_caller(hello.identity, &hello.address, &refusal);
            }
            if could_be_node {
                local.report_other_cluster(&hello, certificate);
            }
            // A failure to send the refusal is ignored.
            drop(answer_hello(stream, local.me, local.installation, Err(&refusal), limit).await);
            return None;
        }
    };
    // A guest has proven nothing, and could test guesses of a secret against its fingerprint.
    let is_guest = hello.identity.peer.node == super::GUEST_NODE;
    let installation = if is_guest { Installation::UNKNOWN } else { local.installation };
    if let Err(error) = answer_hello(stream, local.me, installation, Ok(version), limit).await {
        handshake_failed(local, from, &error);
        return None;
    }
    Some((hello, version, peer))
}

/// Records the hello of a node that has connected, and dials that node without further delay.
pub(super) fn connected(local: &LocalNode, hello: &Hello, peer: &Peer) {
    debug!("{}: inbound connection from {}", local.me.peer.node, hello.identity.peer);
    peer.note_hello(hello);
    peer.inbound_connected.notify_one();
}

fn handshake_failed(local: &LocalNode, from: impl fmt::Display, error: &HandshakeError) {
    if let Some((directory, failure)) = local.hooks.directory.get().zip(error.tls_mismatch()) {
        directory.handle_failed_handshake(failure);
    }
    if let Some(fault) = error.fault() {
        local.acceptor_stats.lock().faults.add(fault);
    }
    let me = local.me.peer.node;
    if error.is_hang_up() {
        // The caller stopped, gave up the attempt, or only checked that the port is open. A caller
        // that uses plaintext or rejects our certificate causes a different error.
        debug!("{me}: {from} disconnected during the handshake");
        return;
    }
    local.warnings.warn(format_args!("{me}: closed connection from {from}: {error}"));
}

fn record_refusal(local: &LocalNode, hello: &Hello, from: impl fmt::Display, refusal: &Refusal) {
    let dialer = hello.identity.peer.node;
    {
        let mut stats = local.acceptor_stats.lock();
        let before = stats.refused.remove(&dialer);
        if before.is_some() || stats.refused.len() < REFUSED_MAX {
            stats.refused.insert(dialer, RefusalCount::again(before, refusal.clone()));
        }
    }
    let me = local.me.peer.node;
    if dialer == PROBE_NODE {
        // A probe is not an error, and would use up the rate limit of warnings.
        debug!("{me}: answered a probe from {from}");
        return;
    }
    local.warnings.warn(format_args!("{me} refused {dialer} at {from}: {refusal}"));
}

/// A connection on which another node sends messages.
pub(super) struct InboundConnection {
    pub(super) local: Arc<LocalNode>,
    pub(super) peer: Arc<Peer>,
    pub(super) class: Class,
    pub(super) sender: Sender,
    /// The sequence number among connections of this class.
    pub(super) generation: u64,
    pub(super) callbacks: Option<Arc<Callbacks>>,
}

/// The reason why an inbound connection was closed.
#[derive(Debug)]
pub(super) enum InboundClosed {
    /// The connection was closed or failed.
    Io(io::Error),
    /// No data was received for this time, or a response could not be written.
    Silent(Duration),
    /// A newer connection replaced this one.
    Replaced,
    /// Invalid data was received.
    Frame(FrameError),
    /// A message with the wrong sender, receiver or class.
    Misplaced { from: NodeId, to: NodeId, class: Class },
}

impl InboundClosed {
    fn fault(&self) -> Option<Fault> {
        match self {
            Self::Io(_) | Self::Replaced => None,
            Self::Silent(_) => Some(Fault::Silent),
            Self::Frame(error) => Some(error.fault()),
            Self::Misplaced { .. } => Some(Fault::Misplaced),
        }
    }
}

impl From<CodecError> for InboundClosed {
    fn from(error: CodecError) -> Self {
        Self::Frame(FrameError::Body(error))
    }
}

impl fmt::Display for InboundClosed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Io(error) => fmt::Display::fmt(error, f),
            Self::Silent(limit) => write!(f, "no data received for {limit:?}"),
            Self::Replaced => f.write_str("replaced by a newer connection"),
            Self::Frame(error) => fmt::Display::fmt(error, f),
            Self::Misplaced { from, to, class } => {
                write!(f, "unexpected {} message from {from} to {to}", class.name())
            }
        }
    }
}

impl InboundConnection {
    /// Receives messages until the connection is closed, and logs the reason.
    async fn run(
        self,
        mut frames: FrameReader<impl AsyncRead + Unpin>,
        mut responses: impl AsyncWrite + Unpin,
        version: u8,
    ) {
        let reason = self.read(&mut frames, &mut responses, version).await;
        self.closed(&reason);
    }

    /// Counts and logs the reason why the connection was closed.
    pub(super) fn closed(&self, reason: &InboundClosed) {
        let me = self.local.me.peer.node;
        let Some(fault) = reason.fault() else {
            info!("{me}: inbound connection from {} closed: {reason}", self.sender);
            return;
        };
        self.peer.counters().faults.add(fault);
        let line = format_args!("{me}: closed connection from {}: {reason}", self.sender);
        self.peer.warnings.warn(line);
    }

    pub(super) async fn read(
        &self,
        frames: &mut FrameReader<impl AsyncRead + Unpin>,
        responses: &mut (impl AsyncWrite + Unpin),
        version: u8,
    ) -> InboundClosed {
        let limit = self.local.config.silence_max;
        let mut pongs = BytesMut::new();
        loop {
            // If the inbox is full, not reading slows the sender. The timeout only starts
            // afterwards.
            self.local.inbox.wait_for_room(self.class).await;
            match timeout(limit, frames.read()).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => return InboundClosed::Io(error),
                Err(_) => return InboundClosed::Silent(limit),
            }
            if let Err(reason) = self.take(frames, &mut pongs, version) {
                return reason;
            }
            if let Some(callbacks) = &self.callbacks {
                callbacks.put_requests(&mut pongs, version);
            }
            if pongs.is_empty() {
                continue;
            }
            match timeout(limit, write(responses, &pongs)).await {
                Ok(Ok(())) => pongs.clear(),
                Ok(Err(error)) => return InboundClosed::Io(error),
                Err(_) => return InboundClosed::Silent(limit),
            }
        }
    }

    /// Delivers all messages that one read completed, also if invalid data follows them.
    fn take(
        &self,
        frames: &mut FrameReader<impl AsyncRead + Unpin>,
        pongs: &mut BytesMut,
        version: u8,
    ) -> Result<(), InboundClosed> {
        let (mut arrivals, mut received_bytes) = (Vec::new(), 0);
        let result = loop {
            let frame = match frames.next() {
                Ok(Some(frame)) => frame,
                Ok(None) => break Ok(()),
                Err(error) => break Err(InboundClosed::Frame(error)),
            };
            let bytes = (HEADER_BYTES + frame.body.len()) as u64;
            match frame.kind {
                Kind::Envelope => match self.envelope(frame) {
                    Ok(envelope) => {
                        received_bytes += bytes;
                        arrivals.push(self.local.inbox.admit(envelope, bytes));
                    }
                    Err(reason) => break Err(reason),
                },
                Kind::Ping => put_frame(pongs, Kind::Pong, version, |out| {
                    out.put_slice(&frame.body[..frame.body.len().min(PING_BYTES)]);
                }),
                Kind::Hello
                | Kind::Welcome
                | Kind::Refusal
                | Kind::Pong
                | Kind::ChunkRequest
                | Kind::Chunk
                | Kind::NoChunk
                | Kind::Request
                | Kind::Response
                | Kind::Call
                | Kind::Reply
                | Kind::CallMe => {
                    break Err(InboundClosed::Frame(FrameError::misplaced(frame.kind)));
                }
            }
        };
        if !arrivals.is_empty() {
            let is_taken = self.peer.deliver_if_newest(self.class, self.generation, || {
                let mut counters = self.peer.counters();
                counters.received.messages += arrivals.len() as u64;
                counters.received.bytes += received_bytes;
                drop(counters);
                self.local.inbox.deliver(arrivals);
            });
            if !is_taken {
                return Err(InboundClosed::Replaced);
            }
        }
        result
    }

    /// Decodes a message and checks its sender, receiver and class.
    fn envelope(&self, frame: Frame) -> Result<Envelope, InboundClosed> {
        let envelope = take_envelope(frame.body, self.sender.incarnation)?;
        let (from, to) = (envelope.message.from.node, envelope.message.to);
        let class = Class::of(&envelope.message.body);
        if from != self.sender.node || to != self.local.me.peer.node || class != self.class {
            return Err(InboundClosed::Misplaced { from, to, class });
        }
        Ok(envelope)
    }
}

/// Size of the timestamp in a ping.
const PING_BYTES: usize = 8;
