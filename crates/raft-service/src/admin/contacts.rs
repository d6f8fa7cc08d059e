//! Learns the administration ports of the other members, for `raftctl --cluster`.
//!
//! The membership holds only peer addresses, so members ask each other over the peer port. A node
//! asks again whenever a peer has reconnected, because the peer may have restarted with other
//! settings. It remembers the response in between. For example, when node 3 crashes, node 1 still
//! lists its URL, and `raftctl endpoint health --cluster` reports that URL as unreachable.
//!
//! Calling the other members' administration ports would have required giving each node an
//! administrator's certificate.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use raft_process::health::reachable_nodes;
use raft_runtime::{NodeId, Raft};
use serde_json::{Value, json};
use tokio::time::sleep;

/// The topic under which members ask each other.
const TOPIC: &str = "raft-service/contact";

/// A member list waits this long for a member that hasn't responded since it last connected.
const RESPONSE_TIME_MAX: Duration = Duration::from_secs(1);

/// How often to check for members that need to be asked.
const ROUND: Duration = Duration::from_secs(2);

/// The addresses of this node's administration port.
pub(super) struct OwnPort {
    pub(super) scheme: &'static str,
    /// The address in the settings, which may have a host name that the certificate is valid for.
    pub(super) given: String,
    pub(super) bound: SocketAddr,
    pub(super) advertised: Option<String>,
}

/// The administration ports of all members, as far as this node knows them.
pub(super) struct Contacts {
    raft: Raft,
    own: OwnPort,
    others: Mutex<BTreeMap<NodeId, Known>>,
}

struct Known {
    url: String,
    /// How often the peer had connected when it was asked.
    connects: u64,
}

impl Contacts {
    pub(super) fn new(raft: &Raft, own: OwnPort) -> Self {
        Self { raft: raft.with_timeout(RESPONSE_TIME_MAX), own, others: Mutex::default() }
    }

    /// Responds to the other members and asks them, for as long as it's polled.
    pub(super) async fn exchange(&self) {
        let mut requests = self.raft.serve_topic(TOPIC);
        let respond = async {
            while let Some(request) = requests.next().await {
                let reachable = reachable_nodes(&self.raft).into_iter().map(NodeId::get);
                let reachable: Vec<u64> = reachable.collect();
                let contact = json!({ "url": self.url(self.raft.id()), "reachable": reachable });
                request.respond(contact.to_string());
            }
        };
        let ask = async {
            loop {
                self.refresh().await;
                sleep(ROUND).await;
            }
        };
        tokio::join!(respond, ask);
    }

    /// Asks the members whose ports are unknown or may have changed.
    pub(super) async fn refresh(&self) {
        let metrics = self.raft.metrics();
        let (membership, peers) = (metrics.status().membership, metrics.network().peers);
        self.others.lock().retain(|node, _| membership.members().contains_key(node));
        let mut questions = Vec::new();
        for &node in membership.members().keys().filter(|node| **node != self.raft.id()) {
            let connects = peers.get(&node).map_or(0, |peer| peer.connects);
            if self.others.lock().get(&node).is_none_or(|known| known.connects != connects) {
                questions.push(self.learn(node, connects));
            }
        }
        join_all(questions).await;
    }

    /// Returns the URL of a member's administration port, if it's known.
    pub(super) fn url(&self, node: NodeId) -> Option<String> {
        if node != self.raft.id() {
            return self.others.lock().get(&node).map(|known| known.url.clone());
        }
        let membership = self.raft.metrics().status().membership;
        let address = membership.members().get(&node).map(|member| &member.address[..]);
        self.own.url(address.and_then(|address| str::from_utf8(address).ok()))
    }

    /// Returns the nodes that the leader reaches. If the leader doesn't say, this node's own
    /// connections are the best estimate.
    pub(super) async fn reachable_from_leader(&self) -> BTreeSet<NodeId> {
        if let Some(leader) = self.raft.leader().filter(|leader| *leader != self.raft.id())
            && let Some(contact) = self.ask(leader).await
            && let Some(nodes) = contact["reachable"].as_array()
        {
            return nodes.iter().filter_map(|node| NodeId::new(node.as_u64()?)).collect();
        }
        reachable_nodes(&self.raft)
    }

    async fn learn(&self, node: NodeId, connects: u64) {
        let Some(contact) = self.ask(node).await else { return };
        if let Some(url) = contact["url"].as_str() {
            self.others.lock().insert(node, Known { url: url.to_owned(), connects });
        }
    }

    async fn ask(&self, node: NodeId) -> Option<Value> {
        serde_json::from_slice(&self.raft.ask_member(node, TOPIC).await.ok()?).ok()
    }
}

impl OwnPort {
    /// Returns `None` while a node that listens on all addresses doesn't know its peer address.
    fn url(&self, peer_address: Option<&str>) -> Option<String> {
        if let Some(advertised) = &self.advertised {
            return Some(format!("{}://{advertised}", self.scheme));
        }
        let named = if self.bound.ip().is_unspecified() { peer_address? } else { &self.given };
        let (host, _) = named.rsplit_once(':')?;
        Some(format!("{}://{host}:{}", self.scheme, self.bound.port()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_on_all_addresses_takes_its_host_from_the_peer_address() {
        let (given, bound) = ("0.0.0.0:0".to_owned(), "0.0.0.0:41".parse().unwrap());
        let port = OwnPort { scheme: "https", given, bound, advertised: None };
        assert_eq!(port.url(Some("n1.example.org:7001")).unwrap(), "https://n1.example.org:41");
        assert_eq!(port.url(None), None);
        let port = OwnPort { advertised: Some("outside:1".to_owned()), ..port };
        assert_eq!(port.url(None).unwrap(), "https://outside:1");
    }
}
