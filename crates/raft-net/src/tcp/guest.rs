//! Requests of a process that is not a node yet, such as one that asks to be added.
//!
//! A guest connects as nodes do, so TLS applies to it. It has an id that no node has, by which the
//! transport passes its request to the application and never to the host.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use raft_core::{Identity, Incarnation, NodeId, Peer};
use tokio::time::timeout;

use super::dial::connect_by;
use super::peer::PacketSize;
use super::request::exchange;
use super::security::{Protection, TransportSecurity};
use crate::hello::{Hello, Installation, Purpose, VersionRange};

pub(crate) const GUEST_NODE: NodeId = NodeId::new(u64::MAX - 1).expect("it is above zero");

/// Sends a request to a node without being a member of its cluster. The node at `address` passes
/// the request to its [guest handler](crate::TcpTransport::with_guest_handler). Use
/// [`probe`](crate::probe) first to learn the node's identity.
///
/// # Errors
///
/// Fails if the node is unreachable, has no guest handler, or doesn't respond within `limit`.
pub async fn request_as_guest(
    address: &str,
    protection: &Protection,
    node: Identity,
    request: &[u8],
    limit: Duration,
) -> io::Result<Bytes> {
    let security = TransportSecurity::open(protection).map_err(io::Error::other)?;
    let peer = Peer { node: GUEST_NODE, incarnation: Incarnation::new(0) };
    let hello = Hello {
        versions: VersionRange::SPOKEN,
        identity: Identity { cluster: node.cluster, peer },
        to: node.peer.node,
        purpose: Purpose::Requests,
        address: String::new(),
        application_version: 0,
        installation: Installation::UNKNOWN,
        listening: Vec::new(),
        evidence: Bytes::new(),
    };
    let connected = connect_by(&security, address, PacketSize::Large, &hello, limit).await;
    let (stream, welcome) = connected.map_err(|error| io::Error::other(error.to_string()))?;
    timeout(limit, exchange(stream, welcome.version, request)).await?
}
