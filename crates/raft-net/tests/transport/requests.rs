//! Requests between hosts, and the versions of their applications.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use raft_core::NodeId;
use raft_net::{
    Loopback, RequestError, RpcClient, RpcError, RpcServer, RpcTransport, TcpConfig, TcpTransport,
    Transport,
};

use crate::common::{eventually, identity, inbox, node, peer_list};
use crate::tcp::address;

/// Answers a request with its reverse.
fn answer_reversed(transport: &dyn Transport) {
    transport.handle_requests(Arc::new(|request: Bytes| {
        let reversed = request.iter().rev().copied().collect();
        Box::pin(std::future::ready(reversed))
    }));
}

/// Node 2 handles requests, node 1 does not; both announce a version.
async fn check(one: &dyn Transport, two: &dyn Transport) {
    answer_reversed(two);
    let version_of = |at: &dyn Transport, id| at.application_versions().get(&node(id)).copied();
    eventually(|| version_of(one, 2) == Some(7) && version_of(two, 1) == Some(0)).await;
    let long = Bytes::from(b"begin".repeat(20_000));
    for request in [Bytes::from("abc"), Bytes::new(), long] {
        let response = one.request(node(2), request.clone()).await.expect("both are there");
        assert!(response.iter().rev().eq(request.iter()));
    }
    assert_eq!(one.request(node(3), Bytes::new()).await, Err(RequestError::NotSent));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hosts_answer_requests_over_tcp() {
    let [one, two] = [1, 2].map(|_| TcpTransport::new(TcpConfig::default()));
    two.set_application_version(7);
    one.start(identity(1), inbox().0).unwrap();
    two.start(identity(2), inbox().0).unwrap();
    one.set_roster(peer_list(&[(2, &address(&two).to_string())]));
    check(&one, &two).await;
    let unhandled = two.request(node(1), Bytes::new()).await;
    assert_eq!(unhandled, Err(RequestError::NoResponse));
    two.stop();
    assert_eq!(two.request(node(1), Bytes::new()).await, Err(RequestError::NotSent));
}

/// The servers of all nodes, by address.
#[derive(Clone, Default)]
struct Servers(Arc<Mutex<BTreeMap<String, RpcServer>>>);

impl RpcClient for Servers {
    async fn call(&self, _: NodeId, address: &str, request: Bytes) -> Result<Bytes, RpcError> {
        let server = self.0.lock().expect("no panic").get(address).cloned();
        Ok(server.ok_or("nothing listens there")?.answer(request).await)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hosts_answer_requests_over_requests_of_the_application() {
    let servers = Servers::default();
    let [one, two] = [("one", 0), ("two", 7)].map(|(address, version)| {
        let transport = RpcTransport::new(servers.clone());
        transport.set_application_version(version);
        transport.set_roster(peer_list(&[(1, "one"), (2, "two")]));
        servers.0.lock().expect("no panic").insert(address.to_owned(), transport.server());
        transport
    });
    one.start(identity(1), inbox().0).unwrap();
    two.start(identity(2), inbox().0).unwrap();
    check(&one, &two).await;
}

#[tokio::test]
async fn hosts_answer_requests_over_loopback() {
    let network = Loopback::network();
    let (one, two) = (network.join(), network.join());
    two.set_application_version(7);
    one.start(identity(1), inbox().0).unwrap();
    two.start(identity(2), inbox().0).unwrap();
    check(&one, &two).await;
    network.cut(node(1), node(2));
    assert_eq!(one.request(node(2), Bytes::new()).await, Err(RequestError::NotSent));
}
