//! Keeps apart two installations whose cluster, node, and disk IDs are the same.
//!
//! Suppose that a test cluster was cloned from the volumes of production, and has its own secrets.
//! One of its pods is deleted, and a production pod gets the freed IP address. The clone's leader
//! still calls that address, and it has the same IDs as a production member.
//!
//! Different secrets prove nothing by themselves, because the members of one cluster also differ
//! while their secrets are being replaced. So a caller with other secrets is heard only if the node
//! that we reach by *dialing* that member has them too.

use std::sync::Arc;

use tokio::time::timeout;

use super::peer::Peer;
use super::{LocalNode, TcpTransport};
use crate::CallerCertificate;
use crate::hello::{Hello, Installation};

pub(super) type OtherClusterHandler = Arc<dyn Fn(&str) + Send + Sync>;

impl TcpTransport {
    /// Sets the fingerprints of two settings that tell this installation from others with the same
    /// IDs, such as a clone. Zero stands for a setting that this node lacks.
    ///
    /// If a caller has a different fingerprint, this node first dials the member that the caller
    /// claims to be, and accepts the caller only if it finds the same fingerprints there. You can
    /// therefore change a setting on one node at a time. Any peer can see the fingerprints, so
    /// they prevent accidents but not attacks. Guests don't see them.
    #[must_use]
    pub const fn with_installation(mut self, fingerprints: [u64; 2]) -> Self {
        self.installation = Installation(fingerprints);
        self
    }

    /// Sets a function that gets the advertised address of each caller that is refused for its
    /// cluster ID, but may belong to this [installation](Self::with_installation).
    ///
    /// Such a caller has no different fingerprint. With TLS, its certificate also shows that it
    /// runs on one of this cluster's machines. The function must not block.
    #[must_use]
    pub fn with_other_cluster_handler(
        mut self,
        handler: impl Fn(&str) + Send + Sync + 'static,
    ) -> Self {
        self.hooks.other_cluster_handler = Some(Arc::new(handler));
        self
    }
}

impl LocalNode {
    /// Passes a refused caller to the handler for other clusters, if it qualifies.
    pub(super) fn report_other_cluster(&self, hello: &Hello, shown: Option<&CallerCertificate>) {
        if let Some(handler) = &self.hooks.other_cluster_handler
            && hello.identity.cluster != self.me.cluster
            && !hello.address.is_empty()
            && !hello.installation.differs_from(self.installation)
            && shown.is_none_or(|certificate| self.is_ours(certificate) && certificate.fits(hello))
        {
            handler(&hello.address);
        }
    }

    /// Whether the sender of `hello` belongs to this installation. This may wait for a connection
    /// to `peer`.
    pub(super) async fn is_of_our_installation(&self, hello: &Hello, peer: &Peer) -> bool {
        if !hello.installation.differs_from(self.installation) {
            return true;
        }
        let mut reached = peer.reached_installation.subscribe();
        let confirmed = reached.wait_for(|reached| *reached == Some(hello.installation));
        timeout(self.config.handshake_time_max, confirmed).await.is_ok()
    }
}

#[cfg(test)]
mod tests {
    use raft_core::{ClusterId, Identity, Incarnation, NodeId};

    use super::*;
    use crate::hello::{Purpose, VersionRange};
    use crate::tcp::GUEST_NODE;
    use crate::tcp::handshake::client_handshake;
    use crate::{
        InboundHandler, Inbox, InboxLimits, PeerAddress, TcpConfig, Transport as _, TransportEvent,
    };

    struct IgnoreEvents;

    impl InboundHandler for IgnoreEvents {
        fn deliver(&self, _: Vec<TransportEvent>) {}
    }

    fn identity(node: u64) -> Identity {
        let (node, incarnation) = (NodeId::new(node).unwrap(), Incarnation::new(1));
        Identity { cluster: ClusterId::new(1), peer: raft_core::Peer { node, incarnation } }
    }

    fn started(node: u64, fingerprints: [u64; 2]) -> TcpTransport {
        let transport = TcpTransport::new(TcpConfig::default()).with_installation(fingerprints);
        let inbox = Inbox::new(InboxLimits::default(), Arc::new(IgnoreEvents));
        transport.start(identity(node), inbox).unwrap();
        transport
    }

    fn hello(from: u64, fingerprints: [u64; 2]) -> Hello {
        Hello {
            versions: VersionRange::SPOKEN,
            identity: identity(from),
            to: identity(1).peer.node,
            purpose: Purpose::Requests,
            address: String::new(),
            application_version: 0,
            installation: Installation(fingerprints),
            listening: Vec::new(),
            evidence: bytes::Bytes::new(),
        }
    }

    #[tokio::test]
    async fn a_guest_sees_no_fingerprints() {
        let (one, guest) = (started(1, [5, 6]), hello(GUEST_NODE.get(), [5, 7]));
        let mut stream = tokio::net::TcpStream::connect(one.local_addr().unwrap()).await.unwrap();
        let limit = std::time::Duration::from_mins(1);
        let welcome = client_handshake(&mut stream, &guest, limit).await.unwrap().unwrap();
        assert_eq!(welcome.installation, Installation::UNKNOWN);
    }

    #[tokio::test]
    async fn a_caller_with_other_secrets_is_heard_only_if_dialing_the_member_finds_them() {
        let (one, two) = (started(1, [5, 6]), started(2, [5, 7]));
        let (node, address) = (identity(2).peer.node, two.local_addr().unwrap().to_string());
        one.set_roster([(node, PeerAddress::new(address))].into());
        let local = one.running().unwrap();
        let peer = Arc::clone(&local.peers.read()[&node]);
        drop(peer.reached_installation.subscribe().wait_for(Option::is_some).await);
        let is_heard =
            async |fingerprints| local.is_of_our_installation(&hello(2, fingerprints), &peer).await;
        assert!(is_heard([5, 7]).await, "the member has a new secret");
        assert!(is_heard([0, 6]).await && is_heard([0, 0]).await, "a missing setting is no other");
        assert_eq!(tokio::join!(is_heard([5, 8]), is_heard([4, 6])), (false, false));
    }
}
