//! Sends queued messages and pings on a pair of connections.
//!
//! If one connection fails, both are closed. Only pings on the control connection detect a timeout,
//! because a bulk connection may stall while the inbox of the other node is full.

use std::fmt;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;
use tokio::task::{JoinSet, yield_now};
use tokio::time::{Instant, sleep_until, timeout};
use tracing::info;

use super::dial::Route;
use super::failures::Failures;
use super::handshake::write;
use super::peer::{DialAddress, Peer};
use super::rpc::Connection;
use super::{LocalNode, callback, now};
use crate::frame::{FrameError, FrameReader, Kind, put_envelope, put_frame};
use crate::hello::Welcome;
use crate::{Class, TransportEvent};

/// Maximum size of a batch that is encoded before it is written: large enough to amortize a system
/// call, small enough to limit memory.
const WRITE_BYTES: u64 = 256 << 10;

/// The size of large pings: more than an Ethernet packet can hold, including jumbo frames. They
/// detect paths that drop large packets, on which a leader could send heartbeats but no entries.
/// Without a response, the next connection uses a smaller segment size.
const PACKET_BYTES: u64 = 9 << 10;

/// Maximum body of a pong, the largest frame that is received on an outbound connection.
const PONG_BYTES_MAX: u64 = 64;

/// Two connections to one node, after successful handshakes.
pub(super) struct ConnectionPair {
    pub(super) control: Connection,
    pub(super) bulk: Connection,
    pub(super) welcome: Welcome,
    pub(super) route: Route,
}

/// The reason why a pair of connections was closed.
#[derive(Debug)]
pub(super) enum OutboundClosed {
    /// The address of the node changed, or it was removed.
    Moved,
    /// The connection of this class failed or was closed by the peer.
    Io(Class, io::Error),
    /// No ping was answered for this time.
    Silent(Duration),
    /// No ping was ever answered, although the handshake succeeded: the path may drop large
    /// packets, and the first ping is large.
    Unanswered(Duration),
    /// Invalid data was received.
    Frame(FrameError),
}

impl fmt::Display for OutboundClosed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Moved => f.write_str("the node's address changed, or it is no longer a member"),
            Self::Io(class, error) => write!(f, "{} connection: {error}", class.name()),
            Self::Silent(limit) => write!(f, "no response for {limit:?}"),
            Self::Unanswered(limit) => write!(
                f,
                "no response for {limit:?} after the handshake (the MTU may be wrong, causing \
                 large packets to be dropped); retrying with a different TCP segment size"
            ),
            Self::Frame(error) => fmt::Display::fmt(error, f),
        }
    }
}

/// Sends queued messages until the pair is closed.
pub(super) async fn carry(
    local: &Arc<LocalNode>,
    peer: &Arc<Peer>,
    pair: ConnectionPair,
    dial_address: &mut watch::Receiver<DialAddress>,
) -> OutboundClosed {
    let Welcome { identity, version, installation } = pair.welcome;
    peer.reached_installation.send_replace(Some(installation));
    *peer.route.lock() = pair.route;
    *peer.failures() = Failures::default();
    {
        let mut counters = peer.counters();
        counters.refused_by = None;
        (counters.is_connected, counters.connects) = (true, counters.connects + 1);
        counters.incarnation = Some(identity.peer.incarnation);
    }
    info!("{}: connected to {}", local.me.peer.node, identity.peer);
    local.inbox.deliver(vec![TransportEvent::PeerUp(identity.peer)]);

    let began = now();
    let mut tasks = JoinSet::new();
    for (class, connection) in [(Class::Control, pair.control), (Class::Bulk, pair.bulk)] {
        let writer = Writer { local: Arc::clone(local), peer: Arc::clone(peer), class, version };
        let stream = match connection {
            Connection::Socket(stream) => stream,
            Connection::Calls(calls) => {
                tasks.spawn(calls.carry(writer));
                continue;
            }
        };
        let (reads, sink) = stream.into_split();
        tasks.spawn(writer.run(began, sink));
        let pongs = FrameReader::new(reads, version, PONG_BYTES_MAX);
        let silence_max = (class == Class::Control).then_some(local.config.silence_max);
        let (own, asker) = (Arc::clone(local), Arc::clone(peer));
        let call_back = move || callback::place(&own, &asker);
        tasks.spawn(read_pongs(Arc::clone(peer), class, began, pongs, silence_max, call_back));
    }
    let why = tokio::select! {
        _ = dial_address.changed() => OutboundClosed::Moved,
        ended = tasks.join_next() => match ended.expect("a task for each connection was spawned") {
            Ok(why) => why,
            Err(error) => match error.try_into_panic() {
                Ok(panic) => std::panic::resume_unwind(panic),
                // The runtime is shutting down.
                Err(_) => OutboundClosed::Io(Class::Control, io::ErrorKind::Interrupted.into()),
            },
        },
    };
    // All tasks end before the queues are opened again, so that none of them takes messages for the
    // next pair.
    tasks.shutdown().await;
    peer.reached_installation.send_replace(None);
    *peer.route.lock() = Route::Dial;
    why
}

/// Writes the queue of one class, and pings.
pub(super) struct Writer {
    pub(super) local: Arc<LocalNode>,
    pub(super) peer: Arc<Peer>,
    pub(super) class: Class,
    pub(super) version: u8,
}

impl Writer {
    async fn run(self, began: Instant, mut stream: impl AsyncWrite + Unpin) -> OutboundClosed {
        let (mut buffer, mut batch) = (BytesMut::new(), Vec::new());
        let mut next_ping = began;
        // TCP keeps the order, so heartbeats only arrive if the large ping before them does.
        let mut next_large = (self.class == Class::Control).then_some(began);
        let mut ping_timer = pin!(sleep_until(next_ping));
        let mut had_several_groups = false;
        loop {
            if now() >= next_ping {
                let since = u64::try_from((now() - began).as_micros()).unwrap_or(u64::MAX);
                let mut padding = 0;
                if next_large.is_some_and(|due| now() >= due) {
                    padding = PACKET_BYTES.min(self.local.config.frame_bytes_max / 2);
                    next_large = Some(now() + self.local.config.silence_max);
                }
                put_frame(&mut buffer, Kind::Ping, self.version, |out| {
                    out.put_u64_le(since);
                    out.put_bytes(0, usize::try_from(padding).expect("a packet is small"));
                });
                next_ping = now() + self.local.ping_delay(self.class);
                ping_timer.as_mut().reset(next_ping);
            }
            self.peer.queue(self.class).take(WRITE_BYTES, &mut batch);
            if let Some(first) = batch.first() {
                had_several_groups = batch.iter().any(|envelope| envelope.group != first.group);
            }
            self.encode(&mut batch, &mut buffer);
            if buffer.is_empty() {
                tokio::select! {
                    biased;
                    () = self.peer.queue(self.class).filled() => {}
                    () = &mut ping_timer => {}
                }
                // Other groups may have messages for the same write. For a single group the writer
                // must not yield: that costs a system call, and the group's sync would come first.
                if had_several_groups {
                    yield_now().await;
                }
                continue;
            }
            if let Err(error) = write(&mut stream, &buffer).await {
                return OutboundClosed::Io(self.class, error);
            }
            buffer.clear();
            // Releases the memory after a large message.
            if buffer.capacity() as u64 > 4 * WRITE_BYTES {
                buffer = BytesMut::new();
            }
        }
    }

    /// Encodes a batch as frames and counts them.
    pub(super) fn encode(&self, batch: &mut Vec<raft_core::Envelope>, buffer: &mut BytesMut) {
        if batch.is_empty() {
            return;
        }
        let (mut sent, mut too_large) = (0, 0);
        let begin = buffer.len();
        for envelope in batch.drain(..) {
            let start = buffer.len();
            let len = put_envelope(buffer, self.version, &envelope) as u64;
            if len > self.local.config.frame_bytes_max {
                buffer.truncate(start);
                too_large += 1;
            } else {
                sent += 1;
            }
        }
        let mut counters = self.peer.counters();
        counters.sent.messages += sent;
        counters.sent.bytes += (buffer.len() - begin) as u64;
        counters.dropped.too_large += too_large;
    }
}

/// Reads pongs and requests for callbacks until the connection fails.
pub(super) async fn read_pongs(
    peer: Arc<Peer>,
    class: Class,
    began: Instant,
    mut pongs: FrameReader<impl AsyncRead + Unpin>,
    silence_max: Option<Duration>,
    call_back: impl Fn(),
) -> OutboundClosed {
    let mut is_answered = false;
    loop {
        let read = match silence_max {
            Some(limit) => match timeout(limit, pongs.read()).await {
                Ok(read) => read,
                Err(_) if is_answered => return OutboundClosed::Silent(limit),
                Err(_) => return OutboundClosed::Unanswered(limit),
            },
            None => pongs.read().await,
        };
        if let Err(error) = read {
            return OutboundClosed::Io(class, error);
        }
        loop {
            let frame = match pongs.next() {
                Ok(Some(frame)) => frame,
                Ok(None) => break,
                Err(error) => return OutboundClosed::Frame(error),
            };
            if frame.kind == Kind::CallMe {
                call_back();
                continue;
            }
            if frame.kind != Kind::Pong {
                return OutboundClosed::Frame(FrameError::misplaced(frame.kind));
            }
            is_answered = true;
            // Round trips on the bulk connection include waiting for the inbox, so they are not
            // measured.
            if class == Class::Control
                && let Some(round_trip) = round_trip(&frame.body, now() - began)
            {
                peer.counters().round_trips.add(round_trip);
            }
        }
    }
}

/// Computes the round trip from the timestamp in a pong; `None` if the pong matches no ping.
fn round_trip(body: &Bytes, since_began: Duration) -> Option<Duration> {
    let sent = u64::from_le_bytes(body[..].try_into().ok()?);
    since_began.checked_sub(Duration::from_micros(sent))
}

#[cfg(test)]
mod tests {
    use std::pin::Pin;
    use std::task::{Context, Poll};

    use raft_core::{
        Body, ClusterId, Envelope, Epoch, GroupId, Identity, Incarnation, Message, NodeId, Payload,
        Propose, Term,
    };
    use tokio::runtime::Handle;
    use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

    use super::*;
    use crate::{InboundHandler, Inbox, InboxLimits, TcpConfig};

    /// Reports the length of each write, which is a system call on a socket.
    struct Socket(UnboundedSender<usize>);

    impl AsyncWrite for Socket {
        fn poll_write(
            self: Pin<&mut Self>,
            _: &mut Context<'_>,
            bytes: &[u8],
        ) -> Poll<io::Result<usize>> {
            self.0.send(bytes.len()).unwrap();
            Poll::Ready(Ok(bytes.len()))
        }
        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    struct IgnoreEvents;

    impl InboundHandler for IgnoreEvents {
        fn deliver(&self, _: Vec<TransportEvent>) {}
    }

    #[tokio::test]
    async fn the_messages_of_a_turn_take_one_system_call_whatever_their_number() {
        let [node, to] = [1, 2].map(|id| NodeId::new(id).unwrap());
        let from = raft_core::Peer { node, incarnation: Incarnation::new(1) };
        let me = Identity { cluster: ClusterId::new(1), peer: from };
        let config = TcpConfig { ping_interval: Duration::from_hours(1), ..TcpConfig::default() };
        let peer = Arc::new(Peer::new(to, &config));
        let inbox = Inbox::new(InboxLimits::default(), Arc::new(IgnoreEvents));
        let address = ([127, 0, 0, 1], 0).into();
        let local = Arc::new(LocalNode::new(me, inbox, config, address, Handle::current()));
        let writer = Writer { local, peer: Arc::clone(&peer), class: Class::Bulk, version: 1 };
        let (socket, mut lengths) = unbounded_channel();
        peer.bulk.open();
        tokio::spawn(writer.run(now(), Socket(socket)));
        lengths.recv().await.expect("the first ping");
        for count in [1, 200] {
            let before = peer.counters().sent.bytes;
            for serial in 0..count {
                let payloads = vec![Payload::command(vec![0; 256])];
                let body = Body::Propose(Propose { boot: 1, serial, payloads });
                let message = Message { from, to, term: Term::new(1), epoch: Epoch::ZERO, body };
                peer.bulk.push(Envelope { group: GroupId::ZERO, message }, 512).unwrap();
            }
            let written = lengths.recv().await.unwrap() as u64;
            assert!(written > count * 256, "{written} bytes for {count} messages");
            assert_eq!(written, peer.counters().sent.bytes - before);
        }
    }

    /// An invalid pong, or one with a future timestamp, is not measured.
    #[test]
    fn only_an_answer_measures() {
        let second = Duration::from_secs(1);
        let body = |micros: u64| Bytes::copy_from_slice(&micros.to_le_bytes());
        assert_eq!(round_trip(&body(999_900), second), Some(Duration::from_micros(100)));
        assert_eq!(round_trip(&body(1_000_001), second), None);
        assert_eq!(round_trip(&Bytes::from_static(b"short"), second), None);
    }
}
