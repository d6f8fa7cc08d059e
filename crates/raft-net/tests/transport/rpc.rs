//! Requests that the application carries. The properties of all transports are in
//! `raft_net::contract`.

use std::sync::Arc;

use bytes::Bytes;
use raft_core::{FetchOutcome, NodeId};
use raft_net::{RpcClient, RpcError, RpcServer, RpcTransport, TcpConfig, Transport};

use crate::common::{control, eventually, identity, inbox, node, number, peer_list};
use crate::fetch::{Store, end, fetch};

/// Sends every request to one server twice, like a client that retries by itself.
struct Twice(RpcServer);

impl RpcClient for Twice {
    async fn call(&self, _: NodeId, _: &str, request: Bytes) -> Result<Bytes, RpcError> {
        let answer = self.0.answer(request.clone()).await;
        self.0.answer(request).await;
        Ok(answer)
    }
}

struct Nowhere;

impl RpcClient for Nowhere {
    async fn call(&self, _: NodeId, _: &str, _: Bytes) -> Result<Bytes, RpcError> {
        Err("there is no network".into())
    }
}

/// A request that arrives again is not delivered again, and does not break the connection.
#[tokio::test]
async fn a_repeated_request_is_delivered_once() {
    let two = RpcTransport::new(Nowhere);
    let one = RpcTransport::new(Twice(two.server()));
    let ((inbox_one, mut at_one), (inbox_two, mut at_two)) = (inbox(), inbox());
    two.start(identity(2), inbox_two).unwrap();
    one.set_roster(peer_list(&[(2, "two")]));
    one.start(identity(1), inbox_one).unwrap();
    at_one.up(node(2)).await;
    for sent in 0..20 {
        one.send(control(1, 2, sent)).unwrap();
        assert_eq!(number(&at_two.message().await), sent);
    }
    assert_eq!(one.stats().peers[&node(2)].breaks, 0);
}

/// When more nodes fetch than are served at a time, their requests wait, and no fetch fails.
#[tokio::test]
async fn requests_for_chunks_take_turns() {
    let two = RpcTransport::with_config(Nowhere, TcpConfig { serves_max: 1, ..Default::default() });
    let (store, (inbox_two, _at_two)) = (Store::new(&[b"manifest", b"data"]), inbox());
    two.serve(Arc::clone(&store) as _);
    two.start(identity(2), inbox_two).unwrap();
    store.open(false);
    let mut fetches = Vec::new();
    for id in 3..9 {
        let one = RpcTransport::new(Twice(two.server()));
        let (inbox, arrivals) = inbox();
        one.set_roster(peer_list(&[(2, "two")]));
        one.start(identity(id), inbox).unwrap();
        fetches.push((fetch(&one, 2, 2), one, arrivals));
    }
    eventually(|| two.stats().snapshots.serving == 1).await;
    store.open(true);
    for (outcome, ..) in fetches {
        assert_eq!(end(outcome).await, FetchOutcome::Complete);
    }
    assert_eq!(two.stats().snapshots.busy, 0);
}

/// Invalid requests, and all to a transport that is not running, get an empty answer.
#[tokio::test]
async fn what_is_no_request_gets_an_empty_answer() {
    let transport = RpcTransport::new(Nowhere);
    let server = transport.server();
    assert!(server.answer(Bytes::from_static(b"early")).await.is_empty());
    let (inbox, _arrivals) = inbox();
    transport.start(identity(1), inbox).unwrap();
    for bytes in [&b""[..], b"raft/net", b"GET / HTTP/1.1", b"raft/net\xff\xff\xff\xff\x01\x01...."]
    {
        assert!(server.answer(Bytes::from_static(bytes)).await.is_empty(), "{bytes:?}");
    }
    assert_eq!(transport.stats().strangers.total(), 4);
    drop(transport);
    assert!(server.answer(Bytes::from_static(b"late")).await.is_empty());
}
