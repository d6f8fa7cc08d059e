//! The transport between the members, as the flags describe it.

use raft_runtime::{TcpConfig, TcpTransport};

use crate::config::{Config, Url};

/// The transport of a member.
pub(crate) fn transport(config: &Config) -> TcpTransport {
    let peers = config.listen_peer_urls.first();
    let listen = peers.map_or_else(|| "127.0.0.1:2380".to_owned(), Url::authority);
    let transport = TcpTransport::new(TcpConfig {
        // A member that was down may be contacted first by a leader that joined since (§6).
        strangers: raft_runtime::UnknownPeerPolicy::Welcome,
        protection: config.ports.peers.clone(),
        advertise: config.initial_advertise_peer_urls.first().map(Url::authority),
        // The largest command must fit into a frame, or nothing behind it is ever replicated.
        frame_bytes_max: (32 << 20).max(config.max_request_bytes.saturating_add(1 << 20)),
        ..TcpConfig::listening(listen)
    });
    let urls = config.initial_cluster.values().flatten();
    transport.with_fallback_addresses(urls.map(Url::authority).collect())
}
