//! Behaviour that only a loopback network has: lasting cuts and unique node ids. The properties of
//! all transports are in `raft_net::contract`.

use raft_core::FetchOutcome;
use raft_net::{Loopback, NetError, SendError, Transport};

use crate::common::{control, identity, inbox, node, number, peer_list};
use crate::fetch::{Store, end, fetch};

/// A cut is reported to both nodes, stops messages and fetches in both directions, and ends with
/// `heal`.
#[tokio::test]
async fn a_cut_is_noticed_and_heals() {
    let network = Loopback::network();
    let (one, two) = (network.join(), network.join());
    let (inbox_one, mut at_one) = inbox();
    let (inbox_two, mut at_two) = inbox();
    two.serve(Store::new(&[b"manifest", b"data"]));
    one.start(identity(1), inbox_one).unwrap();
    two.start(identity(2), inbox_two).unwrap();

    network.cut(node(2), node(1));
    at_one.down(node(2)).await;
    at_two.down(node(1)).await;
    assert_eq!(one.send(control(1, 2, 1)), Err(SendError::Down { to: node(2) }));
    assert_eq!(two.send(control(2, 1, 1)), Err(SendError::Down { to: node(1) }));
    assert_eq!(end(fetch(&one, 2, 2)).await, FetchOutcome::Broken);
    network.heal();
    at_one.up(node(2)).await;
    one.send(control(1, 2, 2)).unwrap();
    assert_eq!(number(&at_two.message().await), 2, "what was sent into the cut stays lost");
    assert_eq!(end(fetch(&one, 2, 2)).await, FetchOutcome::Complete);

    network.isolate(node(1));
    at_two.down(node(1)).await;
    assert_eq!(end(fetch(&one, 2, 2)).await, FetchOutcome::Broken);
    assert_eq!(one.stats().peers[&node(2)].dropped.down, 1);
    assert_eq!(one.stats().peers[&node(2)].breaks, 2);
}

/// An id can join again only after it has left. A node that is only in the peer list is down, and a
/// node is unknown to itself.
#[tokio::test]
async fn a_node_id_joins_a_network_once() {
    let network = Loopback::network();
    let (one, twin) = (network.join(), network.join());
    let (inbox_one, _at_one) = inbox();
    one.set_roster(peer_list(&[(3, "")]));
    one.start(identity(1), inbox_one.clone()).unwrap();
    assert!(matches!(twin.start(identity(1), inbox_one.clone()), Err(NetError::Taken { .. })));
    assert_eq!(one.send(control(1, 3, 1)), Err(SendError::Down { to: node(3) }));
    assert_eq!(one.send(control(1, 1, 1)), Err(SendError::Unknown { to: node(1) }));
    drop(one);
    twin.start(identity(1), inbox_one).unwrap();
}
