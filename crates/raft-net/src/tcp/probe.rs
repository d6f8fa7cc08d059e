//! Finds out which node listens at an address.
//!
//! A node that joins a cluster knows addresses, but not the cluster id. The probe sends a hello
//! with an invalid identity, which is always refused; the refusal contains the identity of the
//! other node. The other node keeps no state and only writes a debug log line.
//!
//! A probe that names a target node asks for that node's recorded addresses, which the refusal then
//! has as its text. Releases before 0.5 refuse it like any other probe.

use std::io;
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use raft_core::codec::Reader;
use raft_core::{ClusterId, Identity, Incarnation, NodeId, Peer};

use super::LocalNode;
use super::dial::{DialError, open};
use super::handshake::{self, HandshakeError, within};
use super::names::{LOOKUP_TIME_MAX, resolve};
use super::peer::PacketSize;
use super::security::{Protection, TransportSecurity};
use crate::frame::{Frame, FrameError, Kind};
use crate::hello::{
    Hello, Installation, Purpose, Refusal, RefusalCode, TEXT_BYTES_MAX, VersionRange, Welcome,
    take_identity,
};
use crate::{Class, NetError};

/// The invalid node id of a probe, which every node refuses.
pub(super) const PROBE_NODE: NodeId = NodeId::new(u64::MAX).expect("it is above zero");

/// Marks a refusal whose text is a list of addresses.
const ADDRESSES: RefusalCode = RefusalCode::Other(8);

/// The reason why a probe failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ProbeError {
    /// Certificates or keys are invalid.
    #[error("{0}")]
    Protection(#[source] NetError),
    /// The connection failed.
    #[error("{0}")]
    Connect(#[source] io::Error),
    /// The node didn't respond within the time limit.
    #[error("no response within {limit:?}")]
    Silent {
        /// The time limit.
        limit: Duration,
    },
    /// The node uses TLS, but the probe used plaintext.
    #[error("the node uses TLS, but the probe used plaintext")]
    Encrypted,
    /// The server at the address doesn't use this crate's protocol.
    #[error("the server at this address is not a member: {fault}")]
    Foreign {
        /// The mismatch.
        fault: String,
    },
    /// The node runs a release that doesn't report its identity when it refuses a handshake.
    #[error("the node did not send its cluster ID: {refusal}")]
    Nameless {
        /// The refusal.
        refusal: Refusal,
    },
}

impl From<HandshakeError> for ProbeError {
    fn from(error: HandshakeError) -> Self {
        match error {
            HandshakeError::Silent(limit) => Self::Silent { limit },
            HandshakeError::Io(error) => Self::Connect(error),
            HandshakeError::Encrypted => Self::Encrypted,
            #[cfg(feature = "tls")]
            HandshakeError::Tls(error) => Self::Foreign { fault: error.to_string() },
            HandshakeError::NotRaft | HandshakeError::Frame(_) | HandshakeError::Misplaced(_) => {
                Self::Foreign { fault: error.to_string() }
            }
        }
    }
}

impl From<DialError> for ProbeError {
    fn from(error: DialError) -> Self {
        match error {
            DialError::Connect(error) => Self::Connect(error),
            DialError::Slow(limit) => Self::Silent { limit },
            DialError::Handshake(error) => error.into(),
            DialError::Refused(_) | DialError::TwoNodes(..) => {
                Self::Foreign { fault: error.to_string() }
            }
        }
    }
}

/// Asks the node at `address` (`host:port`) for its identity: its cluster ID, node ID, and
/// incarnation (disk ID).
///
/// `protection` must match the setting that the cluster's nodes use. The first lookup of a host
/// name may take up to 30 s, which doesn't count toward `limit`.
///
/// # Examples
///
/// ```no_run
/// # use std::time::Duration;
/// # use raft_net::{ProbeError, Protection, probe};
/// # async fn example() -> Result<(), ProbeError> {
/// let node = probe("10.0.0.1:2380", &Protection::Plaintext, Duration::from_secs(2)).await?;
/// println!("cluster {}", node.cluster);
/// # Ok(())
/// # }
/// ```
///
/// # Errors
///
/// Returns [`ProbeError`]. It's safe to retry.
pub async fn probe(
    address: &str,
    protection: &Protection,
    limit: Duration,
) -> Result<Identity, ProbeError> {
    let security = TransportSecurity::open(protection).map_err(ProbeError::Protection)?;
    resolve(address, LOOKUP_TIME_MAX).await.map_err(ProbeError::Connect)?;
    let answered = match send_probe(address, &security, PROBE_NODE, limit).await {
        Err(DialError::Handshake(error)) => match security.plaintext_fallback(&error) {
            Some(plaintext) => send_probe(address, &plaintext, PROBE_NODE, limit).await,
            None => Err(DialError::Handshake(error)),
        },
        answered => answered,
    };
    identify(answered?)
}

/// Asks the member at `address` for its addresses of `node`.
pub(super) async fn ask_for_addresses(
    local: &LocalNode,
    address: &str,
    node: NodeId,
) -> Option<Vec<String>> {
    let limit = local.config.handshake_time_max;
    let frame = send_probe(address, &local.security, node, limit).await.ok()?;
    let refusal = Refusal::decode(frame.body.clone()).ok()?;
    let is_member = identify(frame).ok()?.cluster == local.me.cluster;
    (is_member && refusal.code == ADDRESSES)
        .then(|| refusal.sentence.split_whitespace().map(str::to_owned).collect())
}

/// The response to [`ask_for_addresses`].
pub(super) fn tell_addresses(addresses: &[String]) -> Refusal {
    let mut sentence = String::new();
    for address in addresses {
        // A truncated address would name another host.
        if sentence.len() + address.len() < TEXT_BYTES_MAX {
            sentence.extend([address, " "]);
        }
    }
    Refusal { code: ADDRESSES, sentence }
}

/// Sends the hello of a probe and returns the answer.
async fn send_probe(
    address: &str,
    security: &TransportSecurity,
    to: NodeId,
    limit: Duration,
) -> Result<Frame, DialError> {
    let mut stream = open(security, address, PacketSize::Large, limit).await?;
    let peer = Peer { node: PROBE_NODE, incarnation: Incarnation::new(0) };
    let hello = Hello {
        versions: VersionRange::SPOKEN,
        identity: Identity { cluster: ClusterId::new(u128::MAX), peer },
        to,
        purpose: Purpose::Messages(Class::Control),
        address: String::new(),
        application_version: 0,
        installation: Installation::UNKNOWN,
        listening: Vec::new(),
        evidence: Bytes::new(),
    };
    let answered = within(limit, handshake::exchange_hello(&mut stream, &hello));
    answered.await.map_err(DialError::Handshake)
}

/// Extracts the identity from the answer.
fn identify(frame: Frame) -> Result<Identity, ProbeError> {
    let foreign = |error| ProbeError::from(HandshakeError::Frame(error));
    if frame.kind != Kind::Refusal {
        let welcome = Welcome::decode(frame.expect(Kind::Welcome).map_err(foreign)?);
        return Ok(welcome.map_err(|error| foreign(FrameError::Body(error)))?.identity);
    }
    let refusal = Refusal::decode(frame.body.clone());
    let refusal = refusal.map_err(|error| foreign(FrameError::Body(error)))?;
    // A refusal consists of a byte and a text, followed by the identity.
    let mut body = frame.body;
    body.advance(1);
    let mut reader = Reader::new(body);
    let named = reader.bytes("sentence").and_then(|_| take_identity(&mut reader));
    named.map_err(|_| ProbeError::Nameless { refusal })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;
    use crate::{
        InboundHandler, Inbox, InboxLimits, TcpConfig, TcpTransport, Transport as _, TransportEvent,
    };

    const LIMIT: Duration = Duration::from_secs(5);

    struct IgnoreEvents;

    impl InboundHandler for IgnoreEvents {
        fn deliver(&self, _: Vec<TransportEvent>) {}
    }

    /// A probe needs only the address of a node, and does not create a peer.
    #[tokio::test]
    async fn a_probe_returns_the_identity_of_a_node() {
        let peer = Peer { node: NodeId::new(7).unwrap(), incarnation: Incarnation::new(0x5eed) };
        let me = Identity { cluster: ClusterId::new(0xc1), peer };
        let transport = TcpTransport::new(TcpConfig::default());
        transport.start(me, Inbox::new(InboxLimits::default(), Arc::new(IgnoreEvents))).unwrap();
        let address = transport.local_addr().unwrap().to_string();
        assert_eq!(probe(&address, &Protection::ThisMachine, LIMIT).await.unwrap(), me);
        assert!(transport.stats().peers.is_empty(), "a probe creates no peer");
    }

    /// Another protocol and a refused connection are distinguished.
    #[tokio::test]
    async fn what_is_no_node_is_told_apart() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let served = tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            stream.write_all(b"SSH-2.0-something-long-enough").await.unwrap();
            // Both directions are read, so that closing does not reset what was written.
            stream.read_to_end(&mut Vec::new()).await.ok();
        });
        let error = probe(&address, &Protection::ThisMachine, LIMIT).await.unwrap_err();
        assert!(matches!(error, ProbeError::Foreign { .. }), "{error}");
        served.await.unwrap();
        let error = probe(&address, &Protection::ThisMachine, LIMIT).await.unwrap_err();
        assert!(matches!(error, ProbeError::Connect(_)), "{error}");
    }
}
