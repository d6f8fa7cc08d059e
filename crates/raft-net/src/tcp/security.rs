//! The protection of connections, with or without TLS.

use std::net::SocketAddr;
#[cfg(feature = "tls")]
use std::sync::Arc;
use std::time::Duration;

use tokio::net::TcpStream;
#[cfg(feature = "tls")]
use tokio::time::timeout;

#[cfg(feature = "tls")]
pub(super) use crate::tls::{ReadHalf, Socket, WriteHalf};
#[cfg(not(feature = "tls"))]
pub(super) use tokio::net::TcpStream as Socket;
#[cfg(not(feature = "tls"))]
pub(super) use tokio::net::tcp::{OwnedReadHalf as ReadHalf, OwnedWriteHalf as WriteHalf};

use super::handshake::HandshakeError;
#[cfg(feature = "tls")]
use super::handshake::TLS_HANDSHAKE;
#[cfg(feature = "tls")]
use super::warn_limiter::WarnLimiter;
#[cfg(feature = "tls")]
use crate::tls::{Keyring, Tls, TlsError, TlsIdentity};
use crate::{CallerCertificate, NetError};

/// How connections between nodes are secured. All nodes in a cluster need the same setting.
///
/// # Examples
///
/// ```
/// use raft_net::{Protection, TcpConfig};
///
/// // Only do this on a network where you trust every machine.
/// let protection = Protection::Plaintext;
/// let config = TcpConfig { protection, ..TcpConfig::listening("10.0.0.1:7001") };
/// assert!(config.protection.allows_plaintext());
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Protection {
    /// Plaintext on loopback addresses only. The node refuses to start on any other address. This
    /// is the default.
    #[default]
    ThisMachine,
    /// Plaintext on any address. Every machine on the network can read and change all data, vote,
    /// and remove nodes.
    Plaintext,
    /// TLS, with certificates at both ends (mutual TLS).
    #[cfg(feature = "tls")]
    Tls(Tls),
    /// TLS where possible, with a fallback to plaintext. This provides no security. Use it only
    /// while you switch a running cluster between plaintext and TLS.
    #[cfg(feature = "tls")]
    TlsOrPlaintext(Tls),
    /// TLS with separate certificates for inbound and outbound connections. Use this if your CA
    /// issues certificates that are valid for servers or for clients, but not for both.
    #[cfg(feature = "tls")]
    TlsWithClientCertificate {
        /// The settings for both directions. Its identity is presented on inbound connections.
        tls: Tls,
        /// The certificate that is presented on outbound connections.
        client: TlsIdentity,
        /// Whether plaintext is allowed as well, as with [`Protection::TlsOrPlaintext`].
        allows_plaintext: bool,
    },
}

/// The loaded protection of a transport.
#[derive(Clone, Debug)]
pub(super) struct TransportSecurity {
    #[cfg(feature = "tls")]
    inbound: Option<Arc<Keyring>>,
    /// The same keyring, unless outbound connections have a certificate of their own.
    #[cfg(feature = "tls")]
    outbound: Option<Arc<Keyring>>,
    /// Set if plaintext is allowed as a fallback; limits the warnings about it.
    #[cfg(feature = "tls")]
    is_optional: Option<Arc<WarnLimiter>>,
}

#[cfg_attr(
    not(feature = "tls"),
    expect(
        clippy::unnecessary_wraps,
        clippy::unused_async,
        clippy::useless_conversion,
        reason = "only TLS waits, fails and makes another type"
    )
)]
impl TransportSecurity {
    /// Plaintext.
    pub(super) const NONE: Self = Self {
        #[cfg(feature = "tls")]
        inbound: None,
        #[cfg(feature = "tls")]
        outbound: None,
        #[cfg(feature = "tls")]
        is_optional: None,
    };

    /// Loads certificates and keys, if needed.
    pub(super) fn open(protection: &Protection) -> Result<Self, NetError> {
        #[cfg(feature = "tls")]
        if let Some(tls) = protection.tls() {
            let inbound = Keyring::open(tls.clone()).map_err(NetError::Keyring)?;
            let outbound = match protection.outbound_tls().filter(|outbound| outbound != tls) {
                Some(outbound) => Keyring::open(outbound).map_err(NetError::Keyring)?,
                None => Arc::clone(&inbound),
            };
            let is_optional = protection.allows_plaintext().then(Arc::default);
            return Ok(Self { inbound: Some(inbound), outbound: Some(outbound), is_optional });
        }
        let _ = protection;
        Ok(Self::NONE)
    }

    /// Does the TLS handshake of an inbound connection, if configured.
    pub(super) async fn accept(
        &self,
        stream: TcpStream,
        limit: Duration,
    ) -> Result<Socket, HandshakeError> {
        #[cfg(feature = "tls")]
        if let Some(keyring) = &self.inbound {
            match &self.is_optional {
                Some(warnings) if !starts_with_tls(&stream, limit).await? => {
                    warnings.warn(format_args!(
                        "accepting plaintext from {} until the transition to TLS is complete",
                        stream.peer_addr().map_err(HandshakeError::Io)?
                    ));
                }
                Some(_) | None => {
                    return keyring.accept(stream, limit).await.map_err(HandshakeError::Tls);
                }
            }
        }
        let _ = limit;
        Ok(Socket::from(stream))
    }

    /// The certificate of a node that has connected, unless it needs no further check.
    pub(super) async fn caller(&self, socket: &Socket) -> Option<CallerCertificate> {
        #[cfg(feature = "tls")]
        if let Some(keyring) = self.outbound.as_ref().filter(|it| it.checks_peer_hosts()) {
            let own = keyring.own_certificate().await;
            return Some(CallerCertificate::new(socket.client_certificate()?, &own));
        }
        let _ = (self, socket);
        None
    }

    /// Whether peers check the host in our certificate, and it isn't valid for `address`.
    pub(super) async fn is_uncertified_at(&self, address: &str) -> bool {
        #[cfg(feature = "tls")]
        if let Some(keyring) = self.outbound.as_ref().filter(|it| it.checks_peer_hosts()) {
            let own = keyring.own_certificate().await;
            return !CallerCertificate::new(&own, &own).fits_node_at(address);
        }
        let _ = (self, address);
        false
    }

    /// Does the TLS handshake of an outbound connection, if configured.
    pub(super) async fn dial(
        &self,
        address: &str,
        stream: TcpStream,
        limit: Duration,
    ) -> Result<Socket, HandshakeError> {
        #[cfg(feature = "tls")]
        if let Some(keyring) = &self.outbound {
            return keyring.dial(address, stream, limit).await.map_err(HandshakeError::Tls);
        }
        let _ = (address, limit);
        Ok(Socket::from(stream))
    }

    /// The protection for a second attempt: plaintext, if it is allowed as a fallback and TLS
    /// failed.
    pub(super) fn plaintext_fallback(&self, error: &HandshakeError) -> Option<Self> {
        #[cfg(feature = "tls")]
        if self.is_optional.is_some()
            && let HandshakeError::Tls(error) = error
            && !matches!(error, TlsError::Silent(_) | TlsError::Io(_))
        {
            return Some(Self::NONE);
        }
        let _ = (self, error);
        None
    }
}

/// Whether the other end starts a TLS handshake. Peeks at the first byte without consuming it.
#[cfg(feature = "tls")]
async fn starts_with_tls(stream: &TcpStream, limit: Duration) -> Result<bool, HandshakeError> {
    let mut first = [0];
    match timeout(limit, stream.peek(&mut first)).await {
        Ok(peeked) => peeked.map_err(HandshakeError::Io)?,
        Err(_) => return Err(HandshakeError::Silent(limit)),
    };
    Ok(first == TLS_HANDSHAKE[..1])
}

impl Protection {
    /// The TLS settings for inbound connections, if TLS is used.
    #[cfg(feature = "tls")]
    pub fn tls(&self) -> Option<&Tls> {
        match self {
            Self::ThisMachine | Self::Plaintext => None,
            Self::Tls(tls)
            | Self::TlsOrPlaintext(tls)
            | Self::TlsWithClientCertificate { tls, .. } => Some(tls),
        }
    }

    /// The TLS settings for outbound connections, if TLS is used.
    #[cfg(feature = "tls")]
    pub fn outbound_tls(&self) -> Option<Tls> {
        let mut tls = self.tls()?.clone();
        if let Self::TlsWithClientCertificate { client, .. } = self {
            tls.identity = Some(client.clone());
        }
        Some(tls)
    }

    /// Whether connections without TLS are accepted.
    pub fn allows_plaintext(&self) -> bool {
        match self {
            Self::ThisMachine | Self::Plaintext => true,
            #[cfg(feature = "tls")]
            Self::Tls(_) => false,
            #[cfg(feature = "tls")]
            Self::TlsOrPlaintext(_) => true,
            #[cfg(feature = "tls")]
            Self::TlsWithClientCertificate { allows_plaintext, .. } => *allows_plaintext,
        }
    }

    /// Whether this protection allows to listen at this address.
    pub(super) fn suffices(&self, address: SocketAddr) -> bool {
        match self {
            Self::ThisMachine => address.ip().is_loopback(),
            Self::Plaintext => true,
            #[cfg(feature = "tls")]
            Self::Tls(_) | Self::TlsOrPlaintext(_) | Self::TlsWithClientCertificate { .. } => true,
        }
    }
}
