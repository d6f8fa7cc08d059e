//! Transports for Raft messages between nodes: framed TCP for production, requests that the
//! application carries, and an in-process network for tests.
//!
//! Raft tolerates messages that are lost, duplicated or delayed, but not messages that are forged.
//! So a transport never retries and never blocks: a full queue or a broken connection loses
//! messages and reports it. In addition:
//!
//! * **Votes and heartbeats never wait behind entries**: each [`Class`] has its own connections,
//!   queues and inbox pool ([`inbox`](Inbox)).
//! * **Misconfigured nodes are rejected on connect**: a handshake compares clusters, nodes,
//!   incarnations and versions, and a [`Refusal`] names both sides and the remedy.
//! * **Snapshots are fetched by the node that needs them**, chunk by chunk on a separate
//!   connection. An interrupted fetch continues where it stopped, and does not delay other
//!   messages.
//! * **Secure by default**: with the feature `tls` both ends authenticate with certificates.
//!   Without TLS a node listens on loopback only, unless plaintext is configured explicitly
//!   ([`Protection`]).
//! * **All queues have limits in bytes**, and a slow peer does not delay others.
//!
//! [`RpcTransport`] does the same over HTTP, gRPC or any other channel that the application has.
//! Test other implementations of [`Transport`] with `contract::check` (feature `contract`).

mod chunk;
#[cfg(any(test, feature = "contract"))]
pub mod contract;
mod fetch;
mod frame;
mod hello;
mod inbox;
mod lock;
mod loopback;
mod request;
mod stats;
mod tcp;
#[cfg(feature = "tls")]
mod tls;
mod transport;

pub use self::fetch::{CHUNK_BYTES_MAX, MANIFEST_BYTES_MAX};
/// Earlier name of [`UnknownPeerPolicy`].
#[doc(no_inline)]
pub use self::hello::UnknownPeerPolicy as Strangers;
pub use self::hello::{Refusal, RefusalCode, UnknownPeerPolicy, VersionRange};
pub use self::inbox::{Class, InboundHandler, Inbox, InboxLimits, InboxPermit, TransportEvent};
/// Earlier names of [`InboundHandler`] and [`TransportEvent`].
#[doc(no_inline)]
pub use self::inbox::{InboundHandler as Deliver, TransportEvent as Arrival};
pub use self::loopback::{Loopback, LoopbackTransport};
pub use self::request::{RequestError, RequestHandler, ResponseFuture};
pub use self::stats::{
    Chunks, Dropped, Fault, Faults, NetStats, PeerStats, RefusalCount, RoundTrips, SnapshotStats,
    Traffic,
};
#[cfg(feature = "fuzz")]
#[doc(hidden)]
pub use self::tcp::fuzz;
#[doc(hidden)]
pub use self::tcp::link;
pub use self::tcp::{
    ProbeError, Protection, RpcClient, RpcError, RpcServer, RpcTransport, TcpConfig, TcpTransport,
    connect, probe, request_as_guest, resolve, wanted_node, wanted_node_at_any,
};
#[cfg(feature = "tls")]
pub use self::tls::{
    CertificateName, Keyring, KeyringError, Socket, Tls, TlsError, TlsIdentity, TlsVersion, Trust,
};
pub use self::transport::{NetError, PeerAddress, PeerList, SendError, Transport};

/// Earlier name of [`PeerList`].
#[deprecated(note = "use `PeerList`")]
pub type Roster = PeerList;

/// Earlier name of [`InboxPermit`].
#[deprecated(note = "use `InboxPermit`")]
pub type Room = InboxPermit;

/// The example of the README is tested.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
