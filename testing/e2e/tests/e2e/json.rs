//! The API in JSON, as used with `curl`.

use futures_util::{SinkExt as _, StreamExt as _};
use raft_tests::{Cluster, Settings, TIMEOUT, eventually, http, http_with};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_tungstenite::client_async;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::client::IntoClientRequest as _;

use crate::users;

async fn post(port: u16, path: &str, token: &str, body: &Value) -> (u16, Value) {
    let headers = [("authorization", token)];
    let headers = if token.is_empty() { &[][..] } else { &headers };
    let path = format!("/v3/{path}");
    let answer = http_with(port, ("POST", &path), headers, &body.to_string()).await.unwrap();
    assert_eq!(answer.header("content-type"), Some("application/json"));
    (answer.status, serde_json::from_str(&answer.body).unwrap())
}

/// Keys go in and come out in base64, a transaction compares, and errors have the code of HTTP that
/// goes with them.
#[tokio::test(flavor = "multi_thread")]
async fn a_store_is_written_and_read_in_json() {
    let cluster = Cluster::with_members(1).await;
    let port = cluster.ports().client(0);
    let pair = json!({ "key": "Zm9v", "value": "YmFy" });
    let (status, answer) = post(port, "kv/put", "", &pair).await;
    assert_eq!((status, &answer["header"]["revision"]), (200, &json!("2")), "64 bits are text");
    let txn = json!({
        "compare": [{ "key": "Zm9v", "target": "VALUE", "value": "YmFy" }],
        "success": [{ "requestRange": { "key": "Zm9v" } }],
    });
    let (_, answer) = post(port, "kv/txn", "", &txn).await;
    let found = &answer["responses"][0]["response_range"]["kvs"][0];
    assert_eq!((&answer["succeeded"], &found["value"]), (&json!(true), &pair["value"]));
    assert_eq!(cluster.client(0).read("foo").await.unwrap().as_deref(), Some("bar"));

    let (status, answer) = post(port, "lease/revoke", "", &json!({ "ID": 7 })).await;
    let message = "etcdserver: requested lease not found";
    let error = json!({ "error": message, "code": 5, "message": message });
    assert_eq!((status, &answer), (404, &error));
    assert_eq!(post(port, "kv/range", "", &json!([])).await.0, 400);
    let looked = http_with(port, ("GET", "/v3/kv/range"), &[], "").await.unwrap();
    assert_eq!((looked.status, looked.header("allow")), (405, Some("POST")));
}

/// Users send their token, as with any other client.
#[tokio::test(flavor = "multi_thread")]
async fn json_asks_for_a_name_as_well() {
    let cluster = users::cluster(1).await;
    users::lock(&cluster.client(0)).await;
    let port = cluster.ports().client(0);
    let wanted = json!({ "key": "ci8x" });
    assert_eq!(post(port, "kv/range", "", &wanted).await.0, 400);
    let who = json!({ "name": "ann", "password": "a secret" });
    let (_, answer) = post(port, "auth/authenticate", "", &who).await;
    let token = answer["token"].as_str().unwrap();
    assert_eq!(post(port, "kv/range", token, &wanted).await.0, 200);
    assert_eq!(post(port, "kv/range", token, &json!({ "key": "dy8x" })).await.0, 403);
}

/// A streamed answer has one line for each message.
#[tokio::test(flavor = "multi_thread")]
async fn renewals_are_answered_line_by_line() {
    let cluster = Cluster::with_members(1).await;
    let port = cluster.ports().client(0);
    post(port, "lease/grant", "", &json!({ "ID": 7, "TTL": 30 })).await;
    let twice = r#"{"ID": 7} {"ID": 8}"#;
    let answer = http_with(port, ("POST", "/v3/lease/keepalive"), &[], twice).await.unwrap();
    let lines: Vec<&str> = answer.body.lines().filter(|line| line.starts_with('{')).collect();
    let left = |line: &str| serde_json::from_str::<Value>(line).unwrap()["result"]["TTL"].clone();
    assert_eq!(lines.iter().map(|line| left(line)).collect::<Vec<_>>(), [json!("30"), json!(null)]);
}

/// A page in a browser asks whether it may send requests, and watches over a web socket: one
/// message for each request, and one for each answer.
#[tokio::test(flavor = "multi_thread")]
async fn a_browser_watches_over_a_web_socket() {
    let flags = vec!["--cors=*".to_owned()];
    let cluster = Cluster::start(Settings { members: 1, flags, ..Settings::default() }).await;
    let port = cluster.ports().client(0);
    let asked = http_with(port, ("OPTIONS", "/v3/watch"), &[("origin", "http://ui")], "").await;
    let asked = asked.unwrap();
    assert_eq!((asked.status, asked.header("access-control-allow-origin")), (200, Some("*")));

    let address = format!("127.0.0.1:{port}");
    let stream = TcpStream::connect(&address).await.unwrap();
    let (mut socket, _) = client_async(format!("ws://{address}/v3/watch"), stream).await.unwrap();
    let request = json!({ "create_request": { "key": "a2V5" } });
    socket.send(Message::text(request.to_string())).await.unwrap();
    let result = |message: Message| {
        let answer: Value = serde_json::from_str(message.to_text().unwrap()).unwrap();
        answer["result"].clone()
    };
    assert_eq!(result(socket.next().await.unwrap().unwrap())["created"], true);
    cluster.client(0).write("key", "v").await.unwrap();
    let notification = result(socket.next().await.unwrap().unwrap());
    assert_eq!(notification["events"][0]["kv"]["value"], "dg==");
}

/// The gateway can be disabled.
#[tokio::test(flavor = "multi_thread")]
async fn the_gateway_can_be_left_out() {
    let flags = vec!["--enable-grpc-gateway=false".to_owned()];
    let cluster = Cluster::start(Settings { members: 1, flags, ..Settings::default() }).await;
    let port = cluster.ports().client(0);
    let answer = http_with(port, ("POST", "/v3/kv/range"), &[], "{}").await.unwrap();
    assert_eq!(answer.status, 404);
}

/// A connection on which a test writes HTTP/1.1 itself.
struct Connection(BufReader<TcpStream>);

impl Connection {
    /// Sends the first line of a request, and `rest` behind it.
    async fn post(port: u16, path: &str, rest: &str) -> Self {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        // The write fails if the member refuses the request before its end.
        _ = stream.write_all(format!("POST /v3/{path} HTTP/1.1\r\n{rest}").as_bytes()).await;
        Self(BufReader::new(stream))
    }

    async fn send_chunk(&mut self, text: &str) {
        self.0.write_all(format!("{:x}\r\n{text}\r\n", text.len()).as_bytes()).await.unwrap();
    }

    async fn wait_for(&mut self, text: &str) {
        let mut read = String::new();
        while !read.contains(text) {
            let len = timeout(TIMEOUT, self.0.read_line(&mut read)).await.expect(text).unwrap();
            assert!(len > 0, "no {text} in {read}");
        }
    }
}

async fn metric(port: u16, name: &str) -> f64 {
    let all = http(port, "GET", "/metrics").await.unwrap().body;
    all.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok()).expect(name)
}

/// Waits until the scrape is the only request that holds memory.
async fn all_calls_end(port: u16) {
    eventually("the calls end with their clients", async || {
        let held = metric(port, "raftd_client_inflight_bytes ").await;
        if held < 10e3 { Ok(()) } else { Err(held) }
    })
    .await;
}

#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread")]
async fn clients_that_pause_in_a_long_answer_hold_little_memory() {
    let cluster = Cluster::with_members(1).await;
    let port = cluster.ports().client(0);
    for number in 0..16 {
        cluster.client(0).write(&format!("k{number}"), &"v".repeat(1 << 20)).await.unwrap();
    }
    let before = metric(port, "process_resident_memory_bytes ").await;
    let (body, mut paused) = (r#"{"key": "AA==", "range_end": "AA=="}"#, Vec::new());
    for _ in 0..4 {
        let rest = format!("content-length: {}\r\n\r\n{body}", body.len());
        let mut connection = Connection::post(port, "kv/range", &rest).await;
        connection.wait_for("200 OK").await;
        paused.push(connection);
    }
    let grown = metric(port, "process_resident_memory_bytes ").await - before;
    assert!(grown < 30e6, "{grown}");
    let held = metric(port, "raftd_client_inflight_bytes ").await;
    assert!(held > 250e3, "the requests count until they are answered: {held}");
    drop(paused);
    all_calls_end(port).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_answer_arrives_whole_and_a_short_one_has_its_length() {
    let cluster = Cluster::with_members(1).await;
    let (port, key) = (cluster.ports().client(0), json!({ "key": "a2V5" }));
    let short = http_with(port, ("POST", "/v3/kv/range"), &[], &key.to_string()).await.unwrap();
    assert_eq!(short.header("content-length"), Some(&*short.body.len().to_string()));
    cluster.client(0).write("key", &"vvv".repeat(50_000)).await.unwrap();
    let (_, long) = post(port, "kv/range", "", &key).await;
    assert_eq!(long["kvs"][0]["value"], "dnZ2".repeat(50_000));

    let stream = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    let url = format!("ws://127.0.0.1:{port}/v3/watch");
    let (mut socket, _) = client_async(url, stream).await.unwrap();
    for _ in 0..2 {
        let request = json!({ "create_request": { "key": "a2V5", "start_revision": 1 } });
        socket.send(Message::text(request.to_string())).await.unwrap();
        let _created = socket.next().await;
        let event = socket.next().await.unwrap().unwrap();
        let event: Value = serde_json::from_str(event.to_text().unwrap()).unwrap();
        assert_eq!(event["result"]["events"][0]["kv"], long["kvs"][0]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn streams_are_answered_while_their_request_body_is_open() {
    let cluster = Cluster::with_members(1).await;
    let (port, chunked) = (cluster.ports().client(0), "transfer-encoding: chunked\r\n\r\n");
    let expecting = format!("expect: 100-continue\r\n{chunked}");
    let mut watch = Connection::post(port, "watch", &expecting).await;
    watch.wait_for("100 Continue").await;
    let mut renewals = Connection::post(port, "lease/keepalive", chunked).await;
    post(port, "lease/grant", "", &json!({ "ID": 7, "TTL": 300 })).await;
    for _ in 0..2 {
        watch.send_chunk(r#"{"create_request": {"key": "a2V5"}}"#).await;
        watch.wait_for("created").await;
        renewals.send_chunk(r#"{"ID": 7}"#).await;
        renewals.wait_for(r#""TTL":"300""#).await;
    }
    cluster.client(0).write("key", "v").await.unwrap();
    watch.wait_for("dg==").await;
    renewals.send_chunk("").await;
    renewals.wait_for("\n0\r\n").await;
    drop(watch);
    all_calls_end(port).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_web_socket_takes_the_cookie_unless_a_foreign_page_opens_it() {
    let mut cluster = users::cluster(1).await;
    users::lock(&cluster.client(0)).await;
    let (port, ann) = (cluster.ports().client(0), json!({ "name": "ann", "password": "a secret" }));
    cluster.kill(0).await;
    cluster.set_flags(0, &["--cors=http://ui.example,*".to_owned()]);
    cluster.restart(0).await;
    for (origin, expected) in [
        (None, "header"),
        (Some(&*cluster.url(0)), "header"),
        (Some("http://127.0.0.1"), "user name is empty"),
        (Some("null"), "user name is empty"),
        (Some("http://ui.example"), "header"),
    ] {
        let (_, answer) = post(port, "auth/authenticate", "", &ann).await;
        let cookie = format!("other_token=1; token={}", answer["token"].as_str().unwrap());
        let mut asked = format!("ws://127.0.0.1:{port}/v3/kv/range").into_client_request().unwrap();
        asked.headers_mut().insert("cookie", cookie.parse().unwrap());
        if let Some(origin) = origin {
            asked.headers_mut().insert("origin", origin.parse().unwrap());
        }
        let stream = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        let (mut socket, _) = client_async(asked, stream).await.unwrap();
        socket.send(Message::text(r#"{"key": "ci8x"}"#)).await.unwrap();
        let answer = socket.next().await.unwrap().unwrap().to_string();
        assert!(answer.contains(expected), "{origin:?}: {answer}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn health_checks_are_answered_while_other_clients_hold_all_memory() {
    let cluster = Cluster::with_members(1).await;
    let port = cluster.ports().client(0);
    // Each stream keeps the memory of its message. Ever shorter ones fill what is left.
    let (mut len, mut streams) = (1 << 20, Vec::new());
    while len > 0 {
        let message = format!("{{\"unknown\":\"{}\"}}", "x".repeat(len));
        let rest = format!("transfer-encoding: chunked\r\n\r\n{:x}\r\n{message}", message.len());
        let mut stream = Connection::post(port, "lease/keepalive", &rest).await;
        let mut line = String::new();
        _ = timeout(TIMEOUT, stream.0.read_line(&mut line)).await.unwrap();
        if line.contains("200 OK") {
            streams.push(stream);
        } else {
            len /= 4;
        }
    }
    assert_eq!(http(port, "GET", "/version").await.unwrap().status, 429);
    for path in ["/health", "/livez", "/readyz"] {
        assert_eq!(http(port, "GET", path).await.unwrap().status, 200, "{path}");
    }
}

/// The client `etcd3gw` parses each chunk by itself.
#[tokio::test(flavor = "multi_thread")]
async fn a_long_line_of_a_watch_is_one_chunk() {
    let cluster = Cluster::with_members(1).await;
    cluster.client(0).write("key", &"vvv".repeat(50_000)).await.unwrap();
    let body = r#"{"create_request": {"key": "a2V5", "start_revision": 1}}"#;
    let rest = format!("content-length: {}\r\n\r\n{body}", body.len());
    let mut watch = Connection::post(cluster.ports().client(0), "watch", &rest).await;
    watch.wait_for(&"dnZ2".repeat(50_000)).await;
}
