//! A service that is built on `raft-service`, as real processes: its start, its probes, and its
//! exit.

mod embedded;
mod recover;
mod settings;

use std::process::Output;

use raft_tests::{StockService, TIMEOUT, example, http};
use tokio::net::{TcpStream, UnixDatagram};
use tokio::time::timeout;

/// Checks a command's exit status, and returns everything that it printed.
#[track_caller]
fn printed(output: &Output, status: i32) -> String {
    let text = String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned();
    assert_eq!(output.status.code(), Some(status), "{text}");
    text
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_stop_cleanly_on_either_signal_and_keep_their_data() {
    let mut service = StockService::three().await;
    assert_eq!(service.add("apples", 5).await, 5);

    let leader = service.leader().await;
    assert!(service.stop(leader).await.success(), "{}", service.log(leader).tail());
    let last = service.log(leader).find("\"msg\":\"stopped\"").unwrap();
    assert!(last.starts_with("{\"level\":\"info\""), "{last}");
    assert_eq!(service.add("apples", 1).await, 6);

    let other = leader % 3 + 1;
    service.process(other).interrupt();
    assert!(service.ended(other).await.success(), "{}", service.log(other).tail());
    service.start(leader, &[]);
    service.ready(leader).await;
    assert_eq!(service.quantity("apples").await, 6);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_is_alive_but_not_ready_until_all_initial_members_have_started() {
    let mut service = StockService::new(3);
    service.start(1, &[]);
    service.start(2, &[]);
    assert_eq!(service.get_with(1, "/livez", "ok\n").await.status, 200);
    service.get_with(1, "/metrics", "raft_trouble{kind=\"waiting_for_founders\"} 1").await;
    let waiting = service.get_with(1, "/readyz", "failed: this node has no leader; ").await;
    assert_eq!(waiting.status, 503);

    service.start(3, &[]);
    service.ready(1).await;
    let port = service.monitoring_port(1);
    assert_eq!(http(port, "POST", "/readyz").await.unwrap().status, 405);
    assert_eq!(http(port, "GET", "/members").await.unwrap().status, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_connections_to_the_monitoring_port_are_closed_and_do_not_block_a_probe() {
    let mut service = StockService::new(1);
    service.start(1, &[]);
    service.ready(1).await;
    let port = service.monitoring_port(1);
    let mut idle = Vec::new();
    for _ in 0..40 {
        idle.push(TcpStream::connect(("127.0.0.1", port)).await.unwrap());
    }
    assert_eq!(http(port, "GET", "/metrics").await.unwrap().status, 200);
    let closed = timeout(TIMEOUT, idle[0].peek(&mut [0])).await.unwrap();
    assert_eq!(closed.unwrap_or(0), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn systemd_hears_when_the_node_is_ready_and_when_it_stops() {
    let mut service = StockService::new(1);
    let path = service.dir().join("notify");
    let socket = UnixDatagram::bind(&path).unwrap();
    let hear = async |expected: &str| {
        let mut message = [0; 256];
        while !message.starts_with(expected.as_bytes()) {
            timeout(TIMEOUT, socket.recv(&mut message)).await.unwrap().unwrap();
        }
    };
    let mut command = service.command(1, &["serve"]);
    command.env("NOTIFY_SOCKET", &path);
    service.start_command(1, command);
    hear("READY=1\nSTATUS=serving").await;
    assert!(service.stop(1).await.success());
    hear("STOPPING=1").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_example_client_adds_and_reads() {
    let mut service = StockService::new(1);
    service.start(1, &[]);
    service.ready(1).await;
    for words in [&["apples", "5"][..], &["apples"]] {
        let mut client = tokio::process::Command::new(example("stock_client"));
        let output = client.arg(service.client_address(1)).args(words).output().await.unwrap();
        assert_eq!(printed(&output, 0), "5\n");
    }
}
