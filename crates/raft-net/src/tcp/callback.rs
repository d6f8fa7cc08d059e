//! Reaches a node that can dial us, but that we can't dial.
//!
//! Suppose that a firewall starts to block the peer port of `n2`. Its connections to `n1` still
//! work, but they only carry its own messages, so it would never get a response. Instead, `n1` asks
//! `n2` to call back, and then uses the new connection as if it had dialed:
//!
//! ```text
//! n1                                       n2
//! CallMe ────────────────────────────────►      next to the pongs on n2's control connection
//!        ◄──────────────────────────────── Hello (purpose: callback), on a new connection
//! Welcome ───────────────────────────────►
//! Hello (messages, chunks, or a request) ►      as on any connection that n2 has accepted
//! ```
//!
//! Dialing does more than connect. It also ensures that only the process at a member's address gets
//! the member's messages, and never a copy of its disk that was started somewhere else. A callback
//! keeps that guarantee, because it's accepted only from a node that calls from the IP address that
//! we would dial, and listens at that very address. A node behind NAT therefore has to be dialed.
//!
//! A blocked port still needs repair, because two such nodes can't reach each other. So `n1` keeps
//! dialing, and reports the error for as long as that fails.

use std::collections::VecDeque;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::timeout;
use tracing::debug;

use super::acceptor::{self, Caller, accept_hello};
use super::dial::{DialError, Route, connect_by_route};
use super::peer::{DialAddress, Peer};
use super::rpc::Connection;
use super::security::Socket;
use super::{LocalNode, resolve};
use crate::frame::{Kind, put_frame};
use crate::hello::{Hello, Purpose};

/// Where a connection comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Origin {
    source: IpAddr,
    listening: Vec<SocketAddr>,
}

impl Origin {
    pub(super) fn new(source: SocketAddr, hello: &Hello) -> Self {
        Self { source: source.ip().to_canonical(), listening: hello.listening.clone() }
    }

    /// Whether dialing `address` would reach the caller if nothing were in the way.
    fn is_at(&self, address: SocketAddr) -> bool {
        self.source == address.ip() && self.listening.contains(&address)
    }
}

/// Returns the hello for a connection from `own`. Behind NAT, that differs from the address that
/// the other node sees, so a wildcard mustn't be left to stand for the latter.
pub(super) fn without_wildcards(hello: &Hello, own: IpAddr) -> Hello {
    let mut hello = hello.clone();
    for listener in hello.listening.iter_mut().filter(|listener| listener.ip().is_unspecified()) {
        listener.set_ip(own);
    }
    hello
}

/// The requests for callbacks on a control connection that the other node has dialed. The
/// connection owns this, so the requests fail as soon as it closes.
#[derive(Debug)]
pub(super) struct Callbacks {
    origin: Origin,
    requests: Mutex<Requests>,
}

#[derive(Debug, Default)]
struct Requests {
    unsent: usize,
    waiting: VecDeque<oneshot::Sender<Socket>>,
}

impl Callbacks {
    pub(super) fn new(origin: Origin) -> Self {
        Self { origin, requests: Mutex::default() }
    }

    /// Appends a frame for each request that hasn't been sent yet.
    pub(super) fn put_requests(&self, out: &mut BytesMut, version: u8) {
        for _ in 0..std::mem::take(&mut self.requests.lock().unsent) {
            put_frame(out, Kind::CallMe, version, |_| {});
        }
    }

    /// Hands a callback to the oldest request, or closes it if nobody is waiting.
    pub(super) fn deliver(&self, origin: &Origin, stream: Socket) {
        let mut requests = self.requests.lock();
        requests.waiting.retain(|request| !request.is_closed());
        if *origin == self.origin
            && let Some(request) = requests.waiting.pop_front()
        {
            drop(request.send(stream));
        }
    }

    fn request(&self) -> oneshot::Receiver<Socket> {
        let (request, callback) = oneshot::channel();
        let mut requests = self.requests.lock();
        requests.waiting.retain(|request| !request.is_closed());
        requests.waiting.push_back(request);
        requests.unsent = (requests.unsent + 1).min(requests.waiting.len());
        callback
    }
}

/// Asks the node at `address` to open a connection for us.
pub(super) async fn request(
    peer: &Peer,
    address: &str,
    limit: Duration,
) -> Result<Socket, DialError> {
    let absent = || DialError::Connect(io::Error::other("it isn't calling from that address"));
    let origin = peer.callbacks().ok_or_else(absent)?.origin.clone();
    let resolved = resolve(address, limit).await.map_err(DialError::Connect)?;
    let is_there = resolved.into_iter().any(|address| origin.is_at(address));
    let callbacks = peer.callbacks().filter(|callbacks| is_there && callbacks.origin == origin);
    let callback = callbacks.ok_or_else(absent)?.request();
    timeout(limit, callback).await.map_err(|_| DialError::Slow(limit))?.map_err(|_| absent())
}

/// Calls a node that has asked for it, and serves the connection in the background.
pub(super) fn place(local: &Arc<LocalNode>, peer: &Arc<Peer>) {
    let Ok(permit) = Arc::clone(&local.handshakes).try_acquire_owned() else { return };
    let DialAddress::At(address) = peer.dial_address.borrow().clone() else { return };
    let (own, peer) = (Arc::clone(local), Arc::clone(peer));
    local.spawn(async move {
        let dialed = connect_by_route(&own, &peer, &address, Purpose::Callback, Route::Dial).await;
        let Ok((Connection::Socket(mut stream), welcome)) = dialed else {
            return debug!("{}: cannot call {} back", own.me.peer.node, peer.node);
        };
        // We've dialed the node, so its certificate has been checked already.
        let Some(accepted) = accept_hello(&own, &mut stream, &address, None).await else { return };
        if accepted.0.identity == welcome.identity {
            let caller = Caller { source: None, certificate: None };
            acceptor::serve(own, stream, accepted, caller, permit).await;
        }
    });
}

#[cfg(test)]
mod tests;
