//! Two nodes over real sockets: addresses, ports and pings. The properties of all transports are in
//! `raft_net::contract`.

use std::net::SocketAddr;
use std::time::Duration;

use raft_core::Incarnation;
use raft_net::{Class, NetError, SendError, TcpConfig, TcpTransport, Transport};

use crate::common::{
    Arrivals, TIMEOUT, control, eventually, identity, inbox, node, number, peer_list,
};
use crate::raw::{PING, PONG, Raw, WELCOME, frame};

/// A started node with an empty peer list.
pub(crate) fn start(id: u64, config: TcpConfig) -> (TcpTransport, Arrivals) {
    let transport = TcpTransport::new(config);
    let (inbox, arrivals) = inbox();
    transport.start(identity(id), inbox).expect("a free port of this machine");
    (transport, arrivals)
}

pub(crate) fn address(transport: &TcpTransport) -> SocketAddr {
    transport.local_addr().expect("it is started")
}

/// Two started nodes; the first knows the second, which learns of the first by being dialled.
pub(crate) async fn pair(one: TcpConfig, two: TcpConfig) -> [(TcpTransport, Arrivals); 2] {
    let (one, mut at_one) = start(1, one);
    let (two, at_two) = start(2, two);
    one.set_roster(peer_list(&[(2, &address(&two).to_string())]));
    at_one.up(node(2)).await;
    [(one, at_one), (two, at_two)]
}

/// A node that was only dialled can answer, and both ends count the same.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_was_only_dialled_can_answer() {
    let [(one, mut at_one), (two, mut at_two)] =
        pair(TcpConfig::default(), TcpConfig::default()).await;
    one.send(control(1, 2, 6)).unwrap();
    assert_eq!(number(&at_two.message().await), 6);
    eventually(|| two.stats().peers[&node(1)].is_connected).await;
    two.send(control(2, 1, 77)).unwrap();
    assert_eq!(number(&at_one.message().await), 77);
    let sent = || one.stats().peers[&node(2)].sent;
    eventually(|| sent() == two.stats().peers[&node(1)].received).await;
    eventually(|| one.stats().peers[&node(2)].round_trips.count() > 0).await;
}

/// Messages to a new node are queued until the first attempt to reach it has failed.
#[tokio::test]
async fn a_node_that_never_answered_is_given_up() {
    let (one, mut at_one) = start(1, TcpConfig::default());
    let (gone, _at_gone) = start(2, TcpConfig::default());
    let closed_address = address(&gone).to_string();
    gone.stop();
    gone.stopped().await;
    one.set_roster(peer_list(&[(2, &closed_address)]));
    one.send(control(1, 2, 1)).expect("the first attempt gives hope");
    at_one.down(node(2)).await;
    assert_eq!(one.send(control(1, 2, 1)), Err(SendError::Down { to: node(2) }));
}

/// A new address in the peer list is dialled at once.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_address_is_dialled() {
    let [(one, mut at_one), (_two, _at_two)] =
        pair(TcpConfig::default(), TcpConfig::default()).await;
    let elsewhere = TcpTransport::new(TcpConfig::default());
    let (inbox_elsewhere, mut at_elsewhere) = inbox();
    let mut moved = identity(2);
    moved.peer.incarnation = Incarnation::new(0x2e);
    elsewhere.start(moved, inbox_elsewhere).unwrap();

    one.set_roster(peer_list(&[(2, &address(&elsewhere).to_string())]));
    at_one.down(node(2)).await;
    assert_eq!(at_one.up(node(2)).await, moved.peer);
    one.send(control(1, 2, 8)).unwrap();
    assert_eq!(number(&at_elsewhere.message().await), 8);
}

/// Once `stopped` returns, every task has ended, and the port is free for a restart.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stopped_node_leaves_its_port() {
    let [(one, mut at_one), (two, _at_two)] =
        pair(TcpConfig::default(), TcpConfig::default()).await;
    let place = address(&two).to_string();
    two.stop();
    tokio::time::timeout(TIMEOUT, two.stopped()).await.expect("all tasks end");
    at_one.down(node(2)).await;
    let again = TcpTransport::new(TcpConfig::listening(place));
    let (inbox_again, _at_again) = inbox();
    again.start(identity(2), inbox_again).expect("the port is free");
    at_one.up(node(2)).await;
    let stats = &one.stats().peers[&node(2)];
    assert_eq!((stats.connects, stats.breaks), (2, 1));
}

/// A start at an address in use, or outside a runtime, fails with the reason.
#[test]
fn a_start_that_fails_says_why() {
    let (inbox_one, _at_one) = inbox();
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let place = taken.local_addr().unwrap().to_string();
    let transport = TcpTransport::new(TcpConfig::listening(place.clone()));
    let outside = transport.start(identity(1), inbox_one.clone());
    assert!(matches!(outside, Err(NetError::NoRuntime)));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let error = runtime.block_on(async { transport.start(identity(1), inbox_one).unwrap_err() });
    assert_eq!(error.to_string(), format!("cannot listen on {place}"));
    assert!(std::error::Error::source(&error).is_some());
}

/// Accepts the two connections of a node and answers their handshakes as node 2.
async fn welcomed(listener: &tokio::net::TcpListener) -> [Raw; 2] {
    let mut streams = Vec::new();
    for _ in Class::ALL {
        let (stream, _) = listener.accept().await.expect("it dials");
        let mut stream = Raw(stream);
        let mut body = vec![1];
        body.extend(0xc1u128.to_le_bytes());
        body.push(2);
        body.extend(2u128.to_le_bytes());
        stream.write(&frame(WELCOME, 1, &body)).await;
        streams.push(stream);
    }
    streams.try_into().ok().expect("there are two classes")
}

/// The first ping of the control connection is larger than a packet, and so are some later ones. On
/// a path that drops large packets heartbeats must not pass either, or a leader that cannot
/// replicate would stay in office.
#[tokio::test]
async fn heartbeats_come_after_a_packet_as_large_as_any() {
    let config = TcpConfig {
        silence_max: Duration::from_millis(500),
        ping_interval: Duration::from_millis(50),
        ..TcpConfig::default()
    };
    let (one, mut at_one) = start(1, config);
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    one.set_roster(peer_list(&[(2, &listener.local_addr().unwrap().to_string())]));
    let [mut first, mut second] = welcomed(&listener).await;
    at_one.up(node(2)).await;
    let mut seen = [None, None];
    // Both stay open to the end: where one connection closes, the other one goes, too.
    for (class, sizes) in <[_; 2]>::from(tokio::join!(pings(&mut first), pings(&mut second))) {
        seen[usize::from(class)] = Some(sizes);
    }
    let [control, bulk] = seen.map(|sizes| sizes.expect("there is one connection of each class"));
    assert!(control[0] > 9000 && control[1..].iter().any(|size| *size > 9000), "{control:?}");
    assert!(control.contains(&8), "most are small: {control:?}");
    assert!(bulk.iter().all(|size| *size == 8), "{bulk:?}");
}

/// Answers the pings of a connection for a while; returns its class and their sizes.
async fn pings(stream: &mut Raw) -> (u8, Vec<usize>) {
    stream.preface().await;
    // The class follows two versions, cluster, node, incarnation and wanted node.
    let class = stream.frame().await.1[36];
    let mut sizes = Vec::new();
    for _ in 0..25 {
        let (kind, body) = stream.frame().await;
        assert_eq!(kind, PING);
        stream.write(&frame(PONG, 1, &body[..8])).await;
        sizes.push(body.len());
    }
    (class, sizes)
}

/// With an hour between ordinary pings, a second round trip can only come from measuring.
#[tokio::test]
async fn only_a_transport_that_measures_pings_more_often_than_configured() {
    let hour = Duration::from_hours(1);
    let config = TcpConfig { ping_interval: hour, silence_max: hour, ..TcpConfig::default() };
    let (one, (inbox, _at_one)) = (TcpTransport::new(config.clone()), inbox());
    assert!(one.measure_round_trips());
    one.start(identity(1), inbox).unwrap();
    let (two, mut at_two) = start(2, config);
    assert!(!two.measure_round_trips(), "it has already started");
    one.set_roster(peer_list(&[(2, &address(&two).to_string())]));
    at_two.up(node(1)).await;
    eventually(|| one.stats().peers[&node(2)].round_trips.count() >= 5).await;
    assert!(two.stats().peers[&node(1)].round_trips.count() <= 1);
}

/// The sending side detects a network that drops everything by the missing pongs.
#[tokio::test]
async fn a_peer_that_answers_no_ping_is_given_up() {
    let config = TcpConfig {
        silence_max: Duration::from_millis(100),
        ping_interval: Duration::from_millis(20),
        ..TcpConfig::default()
    };
    let (one, mut at_one) = start(1, config);
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let place = listener.local_addr().unwrap().to_string();
    one.set_roster(peer_list(&[(2, &place)]));
    let _mute = welcomed(&listener).await;
    assert_eq!(at_one.up(node(2)).await.incarnation, Incarnation::new(2));
    at_one.down(node(2)).await;
    assert_eq!(one.stats().peers[&node(2)].faults.count(raft_net::Fault::Silent), 1);
}

#[test]
fn the_time_to_reconnect_between_machines_includes_an_attempt_that_times_out() {
    let time = |listen: &str| TcpTransport::new(TcpConfig::listening(listen)).reconnect_time();
    let TcpConfig { handshake_time_max, redial_max, .. } = TcpConfig::default();
    assert!(time("0.0.0.0:7000") > handshake_time_max + redial_max);
    assert!(time("127.0.0.1:7000") < handshake_time_max);
}
