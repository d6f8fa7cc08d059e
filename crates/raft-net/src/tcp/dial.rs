//! Outbound connections: dial a node, do the handshake, send messages, and reconnect.
//!
//! One task per node maintains a *pair* of connections, one per class.

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use raft_core::Identity;
use tokio::net::{TcpSocket, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tracing::{debug, warn};

use super::backoff::Backoff;
use super::failures::Failures;
use super::handshake::{HandshakeError, client_handshake};
use super::names::{LOOKUP_TIME_MAX, resolve};
use super::peer::{DialAddress, PacketSize, Peer};
use super::rpc::{Calls, Connection};
use super::security::{Socket, TransportSecurity};
use super::writer::{ConnectionPair, OutboundClosed, carry};
use super::{LocalNode, callback};
use crate::hello::{Hello, Purpose, Refusal, RefusalCode, VersionRange, Welcome};
use crate::stats::{Fault, RefusalCount};
use crate::{Class, TransportEvent};

/// Keeps a node connected until it is removed from the peer list.
pub(super) async fn keep_connected(local: Arc<LocalNode>, peer: Arc<Peer>) {
    let mut dial_address = peer.dial_address.subscribe();
    let mut backoff = Backoff::new(&local, peer.node);
    loop {
        let seen = dial_address.borrow_and_update().clone();
        let current = match seen {
            DialAddress::At(address) => address,
            DialAddress::Unknown => {
                // Cannot fail: the sender is a field of `peer`.
                drop(dial_address.changed().await);
                continue;
            }
            DialAddress::Gone => return,
        };
        let fallback = backoff.fallback(&local.fallbacks());
        let own = backoff.own_address(&current, local.addresses_of(peer.node));
        let other = fallback.as_ref().unwrap_or(&own);
        let address = if peer.has_abandoned(other) { &current } else { other };
        // During the first attempt messages are queued: they will probably be delivered in time.
        if backoff.attempt == 0 {
            peer.open();
        }
        let attempt = tokio::select! {
            _ = dial_address.changed() => None,
            attempt = reach(&local, &peer, address) => Some(attempt),
        };
        match attempt {
            None => {
                backoff.reset();
                drop_queued(&local, &peer);
                continue;
            }
            Some(Ok(pair)) => {
                backoff.reset();
                if fallback.as_ref() == Some(address) {
                    warn_moved(&peer, address);
                }
                if *address != current {
                    peer.use_found_address(address);
                    if *dial_address.borrow_and_update() != DialAddress::At(address.clone()) {
                        drop_queued(&local, &peer);
                        continue;
                    }
                }
                peer.note_reached(address);
                peer.open();
                let why = tokio::select! {
                    biased;
                    why = carry(&local, &peer, pair, &mut dial_address) => why,
                    never = watch_port(&local, &peer, address) => match never {},
                };
                connection_lost(&local, &peer, &why);
                if matches!(why, OutboundClosed::Unanswered(_)) {
                    peer.toggle_packet_size();
                }
                if matches!(why, OutboundClosed::Moved) {
                    continue;
                }
            }
            // The additional address belongs to another node, or to none.
            Some(Err(_)) if fallback.is_some() => drop_queued(&local, &peer),
            Some(Err(error)) => {
                attempt_failed(&local, &peer, &mut backoff, address, error);
                forget_outdated_failures(&local, &peer, &current);
            }
        }
        backoff.wait(&peer, &mut dial_address).await;
    }
}

/// Handles a failed attempt to connect at one of the node's own addresses.
fn attempt_failed(
    local: &LocalNode,
    peer: &Peer,
    backoff: &mut Backoff,
    address: &str,
    error: DialError,
) {
    drop_queued(local, peer);
    peer.forget_found_address(address);
    if let DialError::Refused(refusal) = &error {
        backoff.use_max_delay();
        refused(local, peer, refusal);
    }
    if matches!(&error, DialError::Handshake(error) if error.is_silence()) {
        peer.toggle_packet_size();
    }
    report_failure(local, peer, address, error);
}

/// The reason why a node could not be connected.
#[derive(Debug, thiserror::Error)]
pub(super) enum DialError {
    /// The TCP connection failed.
    #[error("{0}")]
    Connect(io::Error),
    /// The TCP connection timed out.
    #[error("connection timed out after {0:?}")]
    Slow(Duration),
    /// The handshake failed.
    #[error("{0}")]
    Handshake(HandshakeError),
    /// The node refused the handshake.
    #[error("the peer refused the handshake: {0}")]
    Refused(Refusal),
    /// The two connections reached different nodes.
    #[error("two different nodes responded at the same address: {0} and {1}")]
    TwoNodes(Identity, Identity),
}

impl DialError {
    fn is_hang_up(&self) -> bool {
        matches!(self, Self::Handshake(error) if error.is_hang_up())
    }
}

/// Who opens a connection that this node needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Route {
    /// This node.
    Dial,
    /// The other node, at our request.
    Callback,
}

/// Dials a node, and asks it to call back if nobody responds.
async fn reach(local: &LocalNode, peer: &Peer, address: &str) -> Result<ConnectionPair, DialError> {
    let mut dialed = pin!(connect_pair(local, peer, address, Route::Dial));
    // A callback that fails says nothing about the node, unless the node has refused us.
    let called_back = async {
        let pair = connect_pair(local, peer, address, Route::Callback).await;
        matches!(pair, Ok(_) | Err(DialError::Refused(_))).then_some(pair)
    };
    match timeout(HEAD_START, &mut dialed).await {
        Ok(failed @ Err(DialError::Connect(_))) => called_back.await.unwrap_or(failed),
        Ok(dialed) => dialed,
        Err(_) => tokio::select! {
            biased;
            dialed = dialed => dialed,
            Some(called_back) = called_back => called_back,
        },
    }
}

/// While a node is reached through callbacks, reports why it can't be dialed. Never returns.
async fn watch_port(local: &LocalNode, peer: &Peer, address: &str) -> Infallible {
    while *peer.route.lock() == Route::Callback {
        match connect_by_route(local, peer, address, Purpose::Requests, Route::Dial).await {
            Ok(_) => {
                *peer.route.lock() = Route::Dial;
                *peer.failures() = Failures::default();
            }
            Err(error) => report_failure(local, peer, address, error),
        }
        sleep(local.config.silence_max).await;
    }
    std::future::pending().await
}

async fn connect_pair(
    local: &LocalNode,
    peer: &Peer,
    address: &str,
    route: Route,
) -> Result<ConnectionPair, DialError> {
    let (control, bulk) = tokio::try_join!(
        connect_by_route(local, peer, address, Purpose::Messages(Class::Control), route),
        connect_by_route(local, peer, address, Purpose::Messages(Class::Bulk), route),
    )?;
    if control.1 != bulk.1 {
        return Err(DialError::TwoNodes(control.1.identity, bulk.1.identity));
    }
    Ok(ConnectionPair { control: control.0, bulk: bulk.0, welcome: control.1, route })
}

/// Opens one connection to a node, with a successful handshake.
pub(super) async fn connect_for(
    local: &LocalNode,
    peer: &Peer,
    address: &str,
    purpose: Purpose,
) -> Result<(Connection, Welcome), DialError> {
    let route = *peer.route.lock();
    connect_by_route(local, peer, address, purpose, route).await
}

pub(super) async fn connect_by_route(
    local: &LocalNode,
    peer: &Peer,
    address: &str,
    purpose: Purpose,
    route: Route,
) -> Result<(Connection, Welcome), DialError> {
    let (to, packets) = (peer.node, peer.packet_size());
    let hello = Hello {
        versions: VersionRange::SPOKEN,
        identity: local.me,
        to,
        purpose,
        address: local.announced().await,
        application_version: local.application_version.load(Ordering::Relaxed),
        installation: local.installation,
        listening: local.listening.clone(),
        evidence: local.evidence_for(peer),
    };
    let limit = local.config.handshake_time_max;
    if route == Route::Callback {
        let stream = callback::request(peer, address, limit).await?;
        let (stream, welcome) = introduce(stream, &hello, limit).await?;
        return Ok((Connection::Socket(stream), welcome));
    }
    if let Some(client) = &local.client {
        let (calls, welcome) = Calls::open(client, address, hello, limit).await?;
        return Ok((Connection::Calls(calls), welcome));
    }
    let error = match connect_by(&local.security, address, packets, &hello, limit).await {
        Err(DialError::Handshake(error)) => error,
        Err(error) => return Err(error),
        Ok((stream, welcome)) => return Ok((Connection::Socket(stream), welcome)),
    };
    let Some(plaintext) = local.security.plaintext_fallback(&error) else {
        return Err(DialError::Handshake(error));
    };
    let (stream, welcome) = connect_by(&plaintext, address, packets, &hello, limit).await?;
    let me = local.me.peer.node;
    warn!("{me} is connecting to {to} in plaintext because TLS failed: {error}");
    Ok((Connection::Socket(stream), welcome))
}

pub(super) async fn connect_by(
    security: &TransportSecurity,
    address: &str,
    packets: PacketSize,
    hello: &Hello,
    limit: Duration,
) -> Result<(Socket, Welcome), DialError> {
    introduce(open(security, address, packets, limit).await?, hello, limit).await
}

async fn introduce(
    mut stream: Socket,
    hello: &Hello,
    limit: Duration,
) -> Result<(Socket, Welcome), DialError> {
    let own = stream.local_addr().map_err(DialError::Connect)?;
    let hello = callback::without_wildcards(hello, own.ip());
    match client_handshake(&mut stream, &hello, limit).await {
        Ok(Ok(welcome)) => Ok((stream, welcome)),
        Ok(Err(refusal)) => Err(DialError::Refused(refusal)),
        Err(error) => Err(DialError::Handshake(error)),
    }
}

/// Gets through paths that drop large packets: every link passes 1,280 bytes including headers (RFC
/// 8200 §5). Set before connecting, the size also limits the segments of the other end.
#[cfg(target_os = "linux")]
fn limit_segments(socket: &TcpSocket) -> io::Result<()> {
    socket2::SockRef::from(socket).set_tcp_mss(1200)
}

/// Windows lacks the option, and macOS may refuse it.
#[cfg(not(target_os = "linux"))]
#[expect(clippy::unnecessary_wraps, reason = "it can fail on Linux")]
const fn limit_segments(_: &TcpSocket) -> io::Result<()> {
    Ok(())
}

/// Opens a connection to an address, with TLS if configured.
pub(super) async fn open(
    security: &TransportSecurity,
    address: &str,
    packets: PacketSize,
    limit: Duration,
) -> Result<Socket, DialError> {
    // A lookup that takes longer goes on, and a later attempt has its answer.
    let addresses = resolve(address, limit).await.map_err(DialError::Connect)?;
    open_resolved(security, address, addresses, packets, limit).await
}

/// Like [`open`], but tries the already resolved `addresses` in order.
pub(super) async fn open_resolved(
    security: &TransportSecurity,
    address: &str,
    addresses: Vec<SocketAddr>,
    packets: PacketSize,
    limit: Duration,
) -> Result<Socket, DialError> {
    let stream = match timeout(limit, connect_any(addresses, packets)).await {
        Ok(connected) => connected.map_err(DialError::Connect)?,
        Err(_) => return Err(DialError::Slow(limit)),
    };
    security.dial(address, stream, limit).await.map_err(DialError::Handshake)
}

/// Opens a TCP connection to `address` (`host:port`) the same way that the transport does.
///
/// This waits up to 30 s for [`resolve`], connects to any of the resulting addresses, and turns off
/// Nagle's algorithm. Apply your own timeout to the call.
///
/// # Errors
///
/// Fails if the name can't be resolved, or if none of its addresses accepts the connection.
pub async fn connect(address: &str) -> io::Result<TcpStream> {
    connect_any(resolve(address, LOOKUP_TIME_MAX).await?, PacketSize::Large).await
}

/// The head start of one way to connect over the next, such as another address of the same name
/// (RFC 8305 §5).
const HEAD_START: Duration = Duration::from_millis(250);

/// Connects to the first address that accepts. The attempts overlap, so that an address that drops
/// packets does not use up the time limit.
async fn connect_any(addresses: Vec<SocketAddr>, packets: PacketSize) -> io::Result<TcpStream> {
    let (mut waiting, mut attempts) = (addresses.into_iter(), JoinSet::new());
    loop {
        if let Some(address) = waiting.next() {
            attempts.spawn(connect_tcp(address, packets));
        }
        let ended = tokio::select! {
            ended = attempts.join_next() => ended.expect("a resolved name has an address")?,
            () = sleep(HEAD_START), if waiting.len() > 0 => continue,
        };
        if ended.is_ok() || waiting.len() + attempts.len() == 0 {
            return ended;
        }
    }
}

async fn connect_tcp(address: SocketAddr, packets: PacketSize) -> io::Result<TcpStream> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    if packets == PacketSize::Small {
        limit_segments(&socket)?;
    }
    // Messages are batched here, so Nagle's algorithm would only add latency.
    socket.set_nodelay(true)?;
    socket.connect(address).await
}

/// Drops the queued messages of an unreachable node and reports the loss.
fn drop_queued(local: &LocalNode, peer: &Peer) {
    let messages = peer.close();
    if messages > 0 {
        peer.counters().dropped.down += messages;
        local.inbox.deliver(vec![TransportEvent::PeerDown(peer.node)]);
    }
}

/// Handles a broken pair of connections: drops the queued messages and reports the loss.
fn connection_lost(local: &LocalNode, peer: &Peer, why: &OutboundClosed) {
    let messages = peer.close();
    {
        let mut counters = peer.counters();
        counters.dropped.broken += messages;
        (counters.is_connected, counters.breaks) = (false, counters.breaks + 1);
        match why {
            OutboundClosed::Silent(_) | OutboundClosed::Unanswered(_) => {
                counters.faults.add(Fault::Silent);
            }
            OutboundClosed::Frame(error) => counters.faults.add(error.fault()),
            OutboundClosed::Moved | OutboundClosed::Io(..) => {}
        }
    }
    warn!("{}: connection to {} lost: {why}", local.me.peer.node, peer.node);
    local.inbox.deliver(vec![TransportEvent::PeerDown(peer.node)]);
}

/// Counts a refusal by a node and reports it to the host.
fn refused(local: &LocalNode, peer: &Peer, refusal: &Refusal) {
    {
        let mut counters = peer.counters();
        let before = counters.refused_by.take();
        counters.refused_by = Some(RefusalCount::again(before, refusal.clone()));
    }
    let refusal = refusal.clone();
    local.inbox.deliver(vec![TransportEvent::Refused { node: peer.node, refusal }]);
}

fn warn_moved(peer: &Peer, address: &str) {
    let node = peer.node;
    warn!(
        "{node} is at {address}, which differs from its recorded address: update the address in \
         the membership"
    );
}

/// Counts, records, and logs a failed attempt to connect.
fn report_failure(local: &LocalNode, peer: &Peer, address: &str, error: DialError) {
    if let DialError::Handshake(error) = &error
        && let Some(fault) = error.fault()
    {
        peer.counters().faults.add(fault);
    }
    let line = format!("cannot reach {} at {address}: {error}", peer.node);
    let is_hang_up = error.is_hang_up();
    let previous = peer.failures().record(address, error);
    // A node that is stopping hangs up once. Only a repetition points to a wrong setting.
    let may_be_stopping = is_hang_up && !previous.is_some_and(|error| error.is_hang_up());
    if may_be_stopping || has_left(local, peer) {
        debug!("{line}");
    } else {
        peer.warnings.warn(format_args!("{line}"));
    }
}

/// Forgets the errors that no longer describe a problem, so that they aren't reported forever.
fn forget_outdated_failures(local: &LocalNode, peer: &Peer, current: &str) {
    let mut addresses = Vec::new();
    if !has_left(local, peer) {
        addresses = local.addresses_of(peer.node);
        addresses.push(current.to_owned());
    }
    peer.failures().keep_only(&addresses);
    if !peer.failures().has_refusal() {
        peer.counters().refused_by.take_if(|refusal| refusal.last.code != RefusalCode::Incarnation);
    }
}

/// Whether the node is outside the peer list and no longer calls. For example, a removed member
/// connects once more to learn of its removal, and then exits for good.
fn has_left(local: &LocalNode, peer: &Peer) -> bool {
    // An `RpcTransport` has no sockets, so it can't tell whether a node still calls.
    local.client.is_none() && !peer.is_listed() && !peer.is_calling()
}
