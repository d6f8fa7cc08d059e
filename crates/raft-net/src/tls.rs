//! TLS connections: certificates, verification and the handshake.
//!
//! * Certificates, keys and CA certificates are files, and are reloaded when they change. New
//!   connections use the new files; existing connections stay open. If the new files are invalid, a
//!   warning is logged and the previous ones stay in use.
//! * Session resumption is disabled: each connection verifies the certificates against the current
//!   CA certificates and revocation lists.
//!
//! The transport uses it between nodes ([`Protection::Tls`](crate::Protection::Tls)); applications
//! can use a [`Keyring`] for their own connections.

mod authorities;
mod certificate;
mod der;
mod ecdsa;
mod error;
mod keyring;
mod names;
mod pem;
mod provider;
mod socket;
mod verify;

use std::fmt;
use std::path::{Path, PathBuf};

pub use self::error::{KeyringError, TlsError};
pub use self::keyring::Keyring;
pub use self::socket::Socket;

pub(crate) use self::socket::{ReadHalf, WriteHalf};

/// The TLS configuration: files and verification rules.
///
/// ```
/// use raft_net::{Protection, TcpConfig, Tls};
///
/// let mut tls = Tls::mutual("/etc/raft/node.crt", "/etc/raft/node.key", "/etc/raft/ca.crt");
/// tls.allowed_names.push("raft.example.org".into());
/// let protection = Protection::Tls(tls);
/// let config = TcpConfig { protection, ..TcpConfig::listening("0.0.0.0:7000") };
/// # drop(config);
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tls {
    /// The certificate of this end. Required for accepting connections.
    pub identity: Option<TlsIdentity>,
    /// The certificates that this end trusts.
    pub trust: Trust,
    /// A file with certificate revocation lists, in PEM, or with a single one in DER. Revoked
    /// certificates are rejected. A CA without a list has no revocations, and a list does not
    /// expire. Default none.
    pub revocations: Option<PathBuf>,
    /// Allowed names: if not empty, the certificate of the other end must have one of them, for
    /// inbound and outbound connections. Default empty: every certificate signed by the CA is
    /// accepted.
    pub allowed_names: Vec<CertificateName>,
    /// The minimum TLS version. Default 1.2.
    pub version_min: TlsVersion,
    /// The maximum TLS version. Default 1.3.
    pub version_max: TlsVersion,
    /// The ALPN protocols, most preferred first. A peer that offers only others is rejected.
    /// Default empty: no ALPN.
    pub protocols: Vec<&'static str>,
}

impl Tls {
    /// Mutual TLS: both ends present a certificate that is signed by a CA in `authorities`. All
    /// files are in PEM.
    pub fn mutual(
        certificate: impl Into<PathBuf>,
        key: impl Into<PathBuf>,
        authorities: impl Into<PathBuf>,
    ) -> Self {
        let identity = TlsIdentity { certificate: certificate.into(), key: key.into() };
        Self { identity: Some(identity), ..Self::believing(Trust::SignedBy(authorities.into())) }
    }

    /// A configuration without a certificate of this end, for clients.
    pub const fn believing(trust: Trust) -> Self {
        Self {
            identity: None,
            trust,
            revocations: None,
            allowed_names: Vec::new(),
            version_min: TlsVersion::V1_2,
            version_max: TlsVersion::V1_3,
            protocols: Vec::new(),
        }
    }
}

/// A certificate with its private key: files in PEM.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsIdentity {
    /// The certificate, followed by its intermediate certificates.
    pub certificate: PathBuf,
    /// The private key.
    pub key: PathBuf,
}

/// The certificates that an end of a connection trusts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Trust {
    /// Certificates signed by a CA in this file (PEM). A client also verifies the name that it
    /// dialled; a server requires a client certificate.
    SignedBy(PathBuf),
    /// All certificates. The connection is encrypted, but not protected against a man in the
    /// middle. A server requests no client certificate.
    Anybody,
}

impl Trust {
    /// The CA certificates of the operating system, from the usual locations.
    pub fn of_system() -> Self {
        let known = SYSTEM_AUTHORITIES.iter().find(|file| Path::new(file).exists());
        Self::SignedBy(known.unwrap_or(&SYSTEM_AUTHORITIES[0]).into())
    }
}

/// The files of CA certificates on Debian, Fedora, SUSE, Alpine and macOS.
const SYSTEM_AUTHORITIES: [&str; 5] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
    "/private/etc/ssl/cert.pem",
];

/// A name in a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CertificateName {
    /// A subject alternative name: a host, an IP address or a URI. A certificate for
    /// `*.example.org` has the names `n1.example.org` and `*.example.org`.
    Alternative(String),
    /// The common name of the subject.
    Common(String),
}

impl From<&str> for CertificateName {
    /// A subject alternative name.
    fn from(name: &str) -> Self {
        Self::Alternative(name.to_owned())
    }
}

impl fmt::Display for CertificateName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Alternative(name) => f.write_str(name),
            Self::Common(name) => write!(f, "CN={name}"),
        }
    }
}

/// A TLS version; older ones are not supported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TlsVersion {
    /// TLS 1.2.
    V1_2,
    /// TLS 1.3.
    V1_3,
}

#[cfg(test)]
pub(crate) mod tests;
