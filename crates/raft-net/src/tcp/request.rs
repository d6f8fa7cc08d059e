//! Requests between hosts, each on a connection of its own.

use std::io;
use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use raft_core::NodeId;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::timeout;

use super::LocalNode;
use super::dial::connect_for;
use super::guest::GUEST_NODE;
use super::handshake::write;
use super::peer::DialAddress;
use super::rpc::Connection;
use super::security::Socket;
use crate::frame::{FrameReader, Kind, put_frame};
use crate::hello::Purpose;
use crate::request::REQUEST_BYTES_MAX;
use crate::{CallerCertificate, RequestError};

/// Maximum number of requests that are handled at the same time.
pub(super) const REQUESTS_MAX: usize = 16;

/// Sends a request and waits for the response.
pub(super) async fn send(
    local: &Arc<LocalNode>,
    to: NodeId,
    request: &[u8],
) -> Result<Bytes, RequestError> {
    let peer = local.peers.read().get(&to).cloned().ok_or(RequestError::NotSent)?;
    let address = match &*peer.dial_address.borrow() {
        DialAddress::At(address) => address.clone(),
        DialAddress::Unknown | DialAddress::Gone => return Err(RequestError::NotSent),
    };
    let connected = connect_for(local, &peer, &address, Purpose::Requests).await;
    let (connection, welcome) = connected.map_err(|_| RequestError::NotSent)?;
    if !peer.is_incarnation_accepted(welcome.identity.peer.incarnation) {
        return Err(RequestError::NotSent);
    }
    let stream = match connection {
        Connection::Socket(stream) => stream,
        Connection::Calls(calls) => {
            return calls.request(request).await.ok_or(RequestError::NoResponse);
        }
    };
    exchange(stream, welcome.version, request).await.map_err(|_| RequestError::NoResponse)
}

/// Writes the request to a connection whose handshake is done, and reads the response.
pub(super) async fn exchange(stream: Socket, version: u8, request: &[u8]) -> io::Result<Bytes> {
    let (reads, mut writes) = stream.into_split();
    let mut out = BytesMut::new();
    put_frame(&mut out, Kind::Request, version, |out| out.put_slice(request));
    write(&mut writes, &out).await?;
    read(&mut FrameReader::new(reads, version, REQUEST_BYTES_MAX), Kind::Response).await
}

/// Handles one request of another node. Its connection is closed without a response if the request
/// is invalid, or too many are handled.
pub(super) async fn serve(
    local: &LocalNode,
    from: NodeId,
    certificate: Option<CallerCertificate>,
    requests: impl AsyncRead + Unpin,
    mut responses: impl AsyncWrite + Unpin,
    version: u8,
) {
    let Ok(_permit) = local.request_permits.try_acquire() else { return };
    let handler = if from == GUEST_NODE {
        local.handler_for_guest(certificate)
    } else {
        local.request_handler.0.get().cloned()
    };
    let Some(handler) = handler else { return };
    // A member's request may carry a command, which can be as large as in any other message.
    let bytes_max = if from == GUEST_NODE { 0 } else { local.config.frame_bytes_max };
    let mut requests = FrameReader::new(requests, version, bytes_max.max(REQUEST_BYTES_MAX));
    let limit = local.config.handshake_time_max;
    let Ok(Ok(request)) = timeout(limit, read(&mut requests, Kind::Request)).await else { return };
    let response = handler(request).await;
    let mut out = BytesMut::new();
    put_frame(&mut out, Kind::Response, version, |out| out.put_slice(&response));
    // The other node learns of a failure by the end of the connection.
    drop(timeout(limit, write(&mut responses, &out)).await);
}

async fn read(frames: &mut FrameReader<impl AsyncRead + Unpin>, kind: Kind) -> io::Result<Bytes> {
    let invalid = |error: crate::frame::FrameError| io::Error::other(error.to_string());
    loop {
        if let Some(frame) = frames.next().map_err(invalid)? {
            return frame.expect(kind).map_err(invalid);
        }
        frames.read().await?;
    }
}
