//! Decides whether a caller's certificate identifies the node that it claims to be.
//!
//! A CA often signs more than the certificates of nodes, so its signature alone identifies nobody.
//! Suppose that the membership has `n2` at `10.0.0.2:2380`. A caller that claims to be `n2` then
//! needs a certificate for 10.0.0.2, just as `n2` does when we dial it. The source address of the
//! connection never matters, because NAT changes it.
//!
//! Raft also needs calls from nodes that this one hasn't heard of (§6). If `n4` was added while
//! this node was down, and now leads, one of these has to identify it:
//!
//! * Its certificate is valid for a host that we know, so it belongs to one of our machines.
//! * The CA gave it the same name as our own certificate.
//! * A member that we know has a record of it. This also covers a member that has moved.
//!
//! A newcomer, whose disk no membership records yet, can't know who will call. It accepts any
//! certificate that could be a node's, but serves no snapshots on that basis.
//!
//! A sole voter whose disk is a copy from before its group grew has nobody to ask. It refuses its
//! later peers like any application, but the [`Directory`] learns of their calls. A refused peer
//! adds evidence to its next hello, from which the voter can tell that its disk is old.
//!
//! None of this applies if [`Tls`](crate::Tls) lists the allowed names or skips the check. Callers
//! then have no [`CallerCertificate`].

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use raft_core::NodeId;
use tokio::sync::{Semaphore, oneshot};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use super::guest::GUEST_NODE;
use super::installation::OtherClusterHandler;
use super::peer::Peer;
use super::probe::ask_for_addresses;
use super::{LocalNode, TcpTransport, now};
use crate::hello::{Hello, Purpose, Refusal, RefusalCode};
use crate::{Directory, RequestHandler, ResponseFuture};

/// The certificate of a caller. A trusted CA has signed it, but it may be any application's.
#[derive(Clone)]
pub struct CallerCertificate {
    /// The common name, unless it's missing or empty.
    pub(crate) name: Option<String>,
    pub(crate) matches_host: Arc<dyn Fn(&str) -> bool + Send + Sync>,
    /// Whether it lists a host, and is valid for servers if our own certificate is.
    pub(crate) could_be_node: bool,
    /// Whether the CA that issued it also issued our own certificate, without a CA in between.
    pub(crate) has_own_issuer: bool,
    pub(crate) has_own_name: bool,
    /// The members that last connected with a certificate of this name.
    pub(crate) namesakes: Vec<NodeId>,
}

impl CallerCertificate {
    /// Whether a node at `address` (`host:port`) could have this certificate.
    pub fn fits_node_at(&self, address: &str) -> bool {
        self.could_be_node && (self.matches_host)(address)
    }

    /// Whether it comes directly from the CA that issued this node's own certificate.
    pub const fn has_own_issuer(&self) -> bool {
        self.has_own_issuer
    }

    /// Whether its name shows that it was issued for `node`, whichever hosts it lists.
    pub fn is_named_like(&self, node: NodeId) -> bool {
        self.has_own_issuer && (self.has_own_name || self.namesakes.contains(&node))
    }

    const fn is_named_like_own(&self) -> bool {
        self.could_be_node && self.has_own_issuer && self.has_own_name
    }

    fn matches_any(&self, addresses: &[String]) -> bool {
        addresses.iter().any(|address| (self.matches_host)(address))
    }

    /// Whether the sender of this hello could be a node, going only by its own word.
    pub(super) fn fits(&self, hello: &Hello) -> bool {
        self.could_be_node && (hello.address.is_empty() || (self.matches_host)(&hello.address))
    }
}

impl fmt::Debug for CallerCertificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "certificate {:?}", self.name.as_deref().unwrap_or_default())
    }
}

type StrangerHandler = Arc<dyn Fn(Bytes, CallerCertificate) -> ResponseFuture<Bytes> + Send + Sync>;

/// What the application contributes to the identification of callers.
#[derive(Clone, Default)]
pub(super) struct CallerHooks {
    pub(super) directory: Arc<OnceLock<Arc<dyn Directory>>>,
    pub(super) other_cluster_handler: Option<OtherClusterHandler>,
    stranger_handler: Option<StrangerHandler>,
    allowed_names_setting: Option<&'static str>,
    /// The oldest application version that a peer may run, and the remedy for an older one.
    application_version_min: Option<(u32, &'static str)>,
}

impl fmt::Debug for CallerHooks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CallerHooks").finish_non_exhaustive()
    }
}

impl TcpTransport {
    /// Sets the handler for guests whose certificates are valid for no known host, such as a member
    /// that asks to be added. The handler has to decide what such a certificate permits.
    #[must_use]
    pub fn with_stranger_handler(
        mut self,
        handler: impl Fn(Bytes, CallerCertificate) -> ResponseFuture<Bytes> + Send + Sync + 'static,
    ) -> Self {
        self.hooks.stranger_handler = Some(Arc::new(handler));
        self
    }

    /// Names the application's setting for the allowed peer names, which refusals point to.
    #[must_use]
    pub const fn with_allowed_names_setting(mut self, setting: &'static str) -> Self {
        self.hooks.allowed_names_setting = Some(setting);
        self
    }

    /// Refuses connections from peers whose application version is below `version`. Both nodes log
    /// the refusal, which ends with `remedy`.
    #[must_use]
    pub const fn with_application_version_min(
        mut self,
        version: u32,
        remedy: &'static str,
    ) -> Self {
        self.hooks.application_version_min = Some((version, remedy));
        self
    }
}

/// What this process has learned about callers, beyond its peer list.
#[derive(Debug)]
pub(super) struct Acquaintances {
    /// The last addresses of removed members, which call once more to learn of their removal.
    pub(super) removed: Mutex<BTreeMap<NodeId, String>>,
    /// The addresses that other members have for a node, and when they told us.
    vouched: Mutex<BTreeMap<NodeId, (Vec<String>, Instant)>>,
    /// The name in the certificate with which each member last connected.
    names: Mutex<BTreeMap<NodeId, String>>,
    inquiries: Arc<Semaphore>,
}

/// A refused caller keeps redialing, so the inquiries that it causes are limited.
const INQUIRIES_MAX: usize = 4;

/// The member that vouched may have been behind itself, so its word expires.
const VOUCHED_TIME_MAX: Duration = Duration::from_secs(10);

impl Default for Acquaintances {
    fn default() -> Self {
        let (removed, vouched, names) = Default::default();
        Self { removed, vouched, names, inquiries: Arc::new(Semaphore::new(INQUIRIES_MAX)) }
    }
}

impl LocalNode {
    /// Refuses a caller unless its certificate identifies it as the node in its hello.
    pub(super) async fn identify(
        self: &Arc<Self>,
        hello: &Hello,
        certificate: &CallerCertificate,
    ) -> Result<(), Refusal> {
        let node = hello.identity.peer.node;
        if node == GUEST_NODE {
            let is_admitted = self.hooks.stranger_handler.is_some() || self.is_ours(certificate);
            return if is_admitted { Ok(()) } else { Err(self.refusal(node, certificate, &[])) };
        }
        let recorded = self.recorded_addresses(node);
        if certificate.matches_any(&recorded) {
            let name = certificate.name.clone();
            self.acquaintances.names.lock().extend(name.map(|name| (node, name)));
            return Ok(());
        }
        let is_identified = if recorded.is_empty() {
            self.admits_unknown(hello, certificate)
        } else {
            // We would accept the node at any of these if we dialed it there.
            certificate.matches_any(&self.fallbacks())
        };
        if is_identified || self.is_vouched_for(node, certificate).await {
            return Ok(());
        }
        // The members of a clone with other secrets have the same evidence as our own.
        if let Some(directory) = self.hooks.directory.get()
            && !hello.evidence.is_empty()
            && !hello.installation.differs_from(self.installation)
        {
            directory.handle_evidence(node, hello.evidence.clone());
        }
        Err(self.refusal(node, certificate, &recorded))
    }

    /// The evidence for a hello to `peer`, which is empty unless it has refused our certificate.
    pub(super) fn evidence_for(&self, peer: &Peer) -> Bytes {
        let code = peer.counters().refused_by.as_ref().map(|refusal| refusal.last.code);
        match self.hooks.directory.get() {
            Some(directory) if code == Some(RefusalCode::Certificate) => {
                directory.evidence_for(peer.node)
            }
            Some(_) | None => Bytes::new(),
        }
    }

    /// Refuses a peer whose application is too old for this one.
    pub(super) fn check_application_version(&self, hello: &Hello) -> Result<(), Refusal> {
        let Some((min, remedy)) = self.hooks.application_version_min else { return Ok(()) };
        let (node, version) = (hello.identity.peer.node, hello.application_version);
        if version >= min {
            return Ok(());
        }
        let own = self.me.peer.node;
        let sentence = format!(
            "{node} is too old for {own} (application version {version}, expected at least \
             {min}): {remedy}"
        );
        Err(Refusal { code: RefusalCode::Version, sentence })
    }

    fn allowed_names_setting(&self) -> &'static str {
        self.hooks.allowed_names_setting.unwrap_or("`allowed_names`")
    }

    /// The address for this node's hellos.
    ///
    /// Without [`TcpConfig::advertise`](super::TcpConfig::advertise), that's the IP address of the
    /// listener. If our certificate lists only names, a newcomer would refuse us for announcing it.
    pub(super) async fn announced(&self) -> String {
        let advertised = self.advertised();
        if self.config.advertise.is_none() && self.security.is_uncertified_at(&advertised).await {
            return self.listed_address();
        }
        advertised
    }

    /// Whether a node for which we have no address is admitted without asking anyone.
    fn admits_unknown(&self, hello: &Hello, certificate: &CallerCertificate) -> bool {
        let removed = self.acquaintances.removed.lock().get(&hello.identity.peer.node).cloned();
        let takes_its_word = certificate.is_named_like_own()
            || self.is_newcomer() && hello.purpose != Purpose::Chunks;
        certificate.matches_any(removed.as_slice())
            || certificate.matches_any(&self.known_addresses())
            || takes_its_word && certificate.fits(hello)
    }

    /// The handler for the request of a guest with this certificate.
    pub(super) fn handler_for_guest(
        &self,
        certificate: Option<CallerCertificate>,
    ) -> Option<RequestHandler> {
        let stranger = certificate.filter(|shown| !shown.matches_any(&self.known_addresses()));
        let Some((mut stranger, handler)) = stranger.zip(self.hooks.stranger_handler.clone())
        else {
            return self.guest_handler.0.get().cloned();
        };
        let names = self.acquaintances.names.lock();
        let namesakes = names.iter().filter(|(_, name)| stranger.name.as_ref() == Some(name));
        stranger.namesakes = namesakes.map(|(node, _)| *node).collect();
        Some(Arc::new(move |request| handler(request, stranger.clone())))
    }

    /// Whether the certificate belongs to one of this cluster's machines.
    pub(super) fn is_ours(&self, certificate: &CallerCertificate) -> bool {
        certificate.is_named_like_own() || certificate.matches_any(&self.known_addresses())
    }

    fn is_newcomer(&self) -> bool {
        match self.hooks.directory.get() {
            Some(directory) => directory.is_newcomer(),
            None => self.peer_list.read().is_empty(),
        }
    }

    /// The addresses of a node that don't come from its own hello.
    pub(super) fn recorded_addresses(&self, node: NodeId) -> Vec<String> {
        let listed = self.peer_list.read().get(&node).map(|listed| listed.address.clone());
        let in_directory = self.hooks.directory.get().and_then(|directory| directory.address(node));
        let mut addresses = BTreeSet::from_iter(self.addresses_of(node));
        addresses.extend(listed.into_iter().chain(in_directory));
        addresses.into_iter().filter(|address| !address.is_empty()).collect()
    }

    /// The addresses of all nodes in the peer list, and the fallback addresses.
    fn known_addresses(&self) -> Vec<String> {
        let nodes: Vec<NodeId> = self.peer_list.read().keys().copied().collect();
        let recorded = nodes.into_iter().flat_map(|node| self.recorded_addresses(node));
        recorded.chain(self.fallbacks()).collect()
    }

    /// Whether another member has `node` at a host for which the certificate is valid.
    async fn is_vouched_for(
        self: &Arc<Self>,
        node: NodeId,
        certificate: &CallerCertificate,
    ) -> bool {
        let inquiry = async {
            let permit = Arc::clone(&self.acquaintances.inquiries).acquire_owned().await;
            let (done, is_done) = oneshot::channel::<()>();
            let (local, certificate) = (Arc::clone(self), certificate.clone());
            // An inquiry that is too slow for this handshake goes on, and serves the next one.
            self.spawn(async move {
                local.inquire(node, &certificate).await;
                drop((permit, done));
            });
            _ = is_done.await;
        };
        let has_word = || {
            let vouched = self.acquaintances.vouched.lock();
            vouched.get(&node).is_some_and(|(addresses, at)| {
                now() - *at < VOUCHED_TIME_MAX && certificate.matches_any(addresses)
            })
        };
        if !has_word() {
            // The caller must get our response before its own time limit.
            _ = timeout(self.config.handshake_time_max / 2, inquiry).await;
        }
        has_word()
    }

    /// Asks the other members where `node` is, until one names a host of the certificate.
    async fn inquire(self: &Arc<Self>, node: NodeId, certificate: &CallerCertificate) {
        let mut witnesses = BTreeSet::from_iter(self.known_addresses());
        for address in [node, self.me.peer.node].map(|it| self.recorded_addresses(it)).concat() {
            witnesses.remove(&address);
        }
        let mut asked = JoinSet::new();
        for witness in witnesses {
            let local = Arc::clone(self);
            asked.spawn(async move { ask_for_addresses(&local, &witness, node).await });
        }
        while let Some(response) = asked.join_next().await {
            if let Ok(Some(addresses)) = response
                && certificate.matches_any(&addresses)
            {
                self.acquaintances.vouched.lock().insert(node, (addresses, now()));
                return;
            }
        }
    }

    fn refusal(
        &self,
        node: NodeId,
        certificate: &CallerCertificate,
        recorded: &[String],
    ) -> Refusal {
        let own = self.me.peer.node;
        let setting = self.allowed_names_setting();
        let cause = match recorded.first() {
            Some(address) => format!(
                "{certificate:?} is not valid for {address}, where {own} has {node}: add that host \
                 to the certificate, update the member's address"
            ),
            None => format!(
                "{certificate:?} is not valid for the host of any member that {own} knows: add the \
                 member, start a peer that knows it"
            ),
        };
        let sentence = format!("{cause}, or list the peers' names in {setting}");
        Refusal { code: RefusalCode::Certificate, sentence }
    }
}

#[cfg(test)]
#[cfg(feature = "tls")]
mod tests;
