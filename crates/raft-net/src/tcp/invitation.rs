//! Finds out under which id the nodes of a cluster look for this one.
//!
//! A node that was added to a cluster is dialled by its members, and each Hello names the node that
//! is wanted. A node without an id listens for one, takes the id and closes the connection; the
//! members dial again after a short wait.

use std::time::Duration;

use raft_core::{ClusterId, NodeId};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use super::handshake::read_hello;
use super::listeners::Listeners;
use super::probe::PROBE_NODE;
use super::security::{Protection, TransportSecurity};
use crate::NetError;

/// Learns which node ID the cluster expects at `address` (`host:port`). This listens on the address
/// until a node of the cluster connects, and returns the ID that the connecting node asked for.
///
/// # Errors
///
/// Returns [`NetError::Bind`] if it can't listen on the address. Also fails if the certificates are
/// invalid.
pub async fn wanted_node(
    address: &str,
    protection: &Protection,
    cluster: ClusterId,
) -> Result<NodeId, NetError> {
    wanted_node_at_any(&[address.to_owned()], protection, cluster).await
}

/// Like [`wanted_node`], but listens on several addresses.
///
/// # Errors
///
/// Returns [`NetError::Bind`] if it can't listen on an address. Also fails if the certificates are
/// invalid.
pub async fn wanted_node_at_any(
    addresses: &[String],
    protection: &Protection,
    cluster: ClusterId,
) -> Result<NodeId, NetError> {
    let security = TransportSecurity::open(protection)?;
    Ok(wanted_at(Listeners::bind(addresses)?, security, cluster).await)
}

async fn wanted_at(
    mut listeners: Listeners,
    security: TransportSecurity,
    cluster: ClusterId,
) -> NodeId {
    let mut handshakes = JoinSet::new();
    loop {
        tokio::select! {
            // A connection that could not be accepted is dialled again.
            accepted = listeners.accept(), if handshakes.len() < HANDSHAKES_MAX => {
                if let Ok((stream, _)) = accepted {
                    handshakes.spawn(wanted_by(stream, security.clone(), cluster));
                }
            }
            Some(wanted) = handshakes.join_next() => {
                if let Ok(Some(node)) = wanted {
                    return node;
                }
            }
        }
    }
}

/// Returns the node that this connection is for; `None` if the handshake fails, is a probe,
/// comes from another cluster, or has a certificate that can't be a node's.
async fn wanted_by(
    stream: TcpStream,
    security: TransportSecurity,
    cluster: ClusterId,
) -> Option<NodeId> {
    let mut stream = security.accept(stream, HANDSHAKE_TIME_MAX).await.ok()?;
    let hello = read_hello(&mut stream, HANDSHAKE_TIME_MAX).await.ok()?;
    let is_node = security.caller(&stream).await.is_none_or(|shown| shown.fits(&hello));
    (is_node && hello.identity.cluster == cluster && hello.to != PROBE_NODE).then_some(hello.to)
}

/// Concurrent handshakes; further connections wait in the kernel's backlog.
const HANDSHAKES_MAX: usize = 32;

/// Time limit for the TLS handshake, and for the Hello.
const HANDSHAKE_TIME_MAX: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::Arc;

    use raft_core::{Identity, Incarnation, Peer};

    use super::*;
    use crate::{
        InboundHandler, Inbox, InboxLimits, PeerAddress, TcpConfig, TcpTransport, Transport as _,
        TransportEvent,
    };

    struct IgnoreEvents;

    impl InboundHandler for IgnoreEvents {
        fn deliver(&self, _: Vec<TransportEvent>) {}
    }

    /// Members of another cluster are ignored; the id comes from a member of the right cluster.
    #[tokio::test]
    async fn a_node_learns_its_id_from_the_members_that_dial_it() {
        let listeners = Listeners::bind(&["127.0.0.1:0"; 2].map(str::to_owned)).unwrap();
        let address = listeners.addresses().last().unwrap().to_string();
        let node = |id| NodeId::new(id).unwrap();
        let dialling = [(1, 8), (2, 9)].map(|(cluster, wanted)| {
            let peer = Peer { node: node(cluster), incarnation: Incarnation::new(1) };
            let me = Identity { cluster: ClusterId::new(u128::from(cluster)), peer };
            let transport = TcpTransport::new(TcpConfig::default());
            let peer_list = BTreeMap::from([(node(wanted), PeerAddress::new(&address))]);
            transport.set_roster(peer_list);
            transport
                .start(me, Inbox::new(InboxLimits::default(), Arc::new(IgnoreEvents)))
                .unwrap();
            transport
        });
        let wanted = wanted_at(listeners, TransportSecurity::NONE, ClusterId::new(2)).await;
        assert_eq!(wanted, node(9));
        drop(dialling);
    }
}
