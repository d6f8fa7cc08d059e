//! Accepts connections, and checks the caller's permission before any request is read.
//!
//! A caller without a certificate from the port's CA fails the TLS handshake. A caller with such a
//! certificate, but with a name that isn't on the list, completes the handshake. That way, we can
//! tell it what's wrong, which a TLS alert can't. All of its requests get the same error, and its
//! connection is closed soon, so that it doesn't take the place of an administrator.
//!
//! Administrative requests don't use the client port, because applications that allow every request
//! there would give their clients the right to remove nodes.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use http::header::HeaderValue;
use http::request::Parts;
use http::{Request, Response};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use raft_api::tonic::body::Body;
use raft_api::{SERVICE_HEADER, web};
use raft_net::link::{Guard, Port};
use tokio::net::TcpStream;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::{Caller, Node, Permission, router};

/// This is enough for several operators with browsers, and leaves the log its file descriptors.
const CONNECTIONS_MAX: usize = 32;

/// The number of concurrent requests on one connection.
const STREAMS_MAX: u32 = 16;

/// The size of a request's headers.
const HEADER_BYTES_MAX: u16 = 16 << 10;

/// A connection is closed unless it has made a permitted request within this time.
const FIRST_REQUEST_TIME_MAX: Duration = Duration::from_secs(5);

/// A caller that is silent for this long gets a ping, or is disconnected if it uses HTTP/1.
const SILENCE_MAX: Duration = Duration::from_secs(20);

/// How long the requests in progress may take after the node has stopped.
const CLOSING_TIME_MAX: Duration = Duration::from_secs(2);

/// Serves the port until the node stops.
pub(super) async fn serve(node: Arc<Node>, port: Port, permission: Arc<Permission>) {
    let mut connections = JoinSet::new();
    tokio::select! {
        _ = node.raft.stopped() => {}
        () = node.contacts.exchange() => {}
        () = accept(&node, port, &permission, &mut connections) => {}
    }
    let closed = async { while connections.join_next().await.is_some() {} };
    // Dropping the set closes the remaining connections.
    _ = timeout(CLOSING_TIME_MAX, closed).await;
}

async fn accept(
    node: &Arc<Node>,
    mut port: Port,
    permission: &Arc<Permission>,
    connections: &mut JoinSet<()>,
) {
    loop {
        let (stream, address, guard) = port.accept().await;
        while connections.try_join_next().is_some() {}
        if connections.len() >= CONNECTIONS_MAX {
            guard.warn(format_args!(
                "the administration port rejected {address}: reached the limit of \
                 {CONNECTIONS_MAX} connections"
            ));
            continue;
        }
        let (node, permission) = (Arc::clone(node), Arc::clone(permission));
        connections.spawn(Connection { node, permission, guard }.serve(stream, address));
    }
}

/// What the requests of one connection need.
struct Connection {
    node: Arc<Node>,
    permission: Arc<Permission>,
    guard: Guard,
}

impl Connection {
    async fn serve(self, stream: TcpStream, address: SocketAddr) {
        let (socket, name) = match self.guard.secure(stream).await {
            Ok(secured) => secured,
            Err(error) => {
                self.guard
                    .warn(format_args!("the administration port rejected {address}: {error}"));
                return;
            }
        };
        let (caller, permitted) = (Caller { name, address }, Notify::new());
        let service = service_fn(|request: Request<Incoming>| {
            let (head, body) = request.into_parts();
            let verdict = self.permission.check(&caller, &head);
            let request = Request::from_parts(head, body);
            match &verdict {
                Ok(()) => permitted.notify_one(),
                Err(reason) => {
                    self.guard
                        .warn(format_args!("the administration port rejected {caller}: {reason}"));
                }
            }
            respond(Arc::clone(&self.node), verdict.map(|()| caller.clone()), request)
        });
        let builder = http_settings();
        let mut connection = pin!(builder.serve_connection(TokioIo::new(socket), service));
        let unused = async {
            if timeout(FIRST_REQUEST_TIME_MAX, permitted.notified()).await.is_ok() {
                std::future::pending::<()>().await;
            }
        };
        // A broken connection is the caller's concern, so its error isn't logged.
        tokio::select! {
            _ = connection.as_mut() => return,
            () = unused => return,
            _ = self.node.raft.stopped() => {}
        }
        connection.as_mut().graceful_shutdown();
        drop(connection.await);
    }
}

async fn respond(
    node: Arc<Node>,
    verdict: Result<Caller, String>,
    request: Request<Incoming>,
) -> Result<Response<Body>, Infallible> {
    let mut response = match verdict {
        Ok(caller) => router::route(&node, &caller, request).await,
        Err(reason) => router::deny(&request, &reason),
    };
    response.headers_mut().insert(SERVICE_HEADER, HeaderValue::from_static("true"));
    Ok(response)
}

fn http_settings() -> Builder<TokioExecutor> {
    let mut builder = Builder::new(TokioExecutor::new());
    builder
        .http1()
        .timer(TokioTimer::new())
        .header_read_timeout(SILENCE_MAX)
        .max_buf_size(HEADER_BYTES_MAX.into());
    builder
        .http2()
        .timer(TokioTimer::new())
        .keep_alive_interval(SILENCE_MAX)
        .max_concurrent_streams(STREAMS_MAX)
        .max_header_list_size(HEADER_BYTES_MAX.into());
    builder
}

impl Permission {
    /// Returns the reason why a request is denied, if it is.
    fn check(&self, caller: &Caller, request: &Parts) -> Result<(), String> {
        let check_website = |port| {
            let sender = web::Policy::default().check(request, port);
            sender.map(drop).map_err(|refusal| refusal.to_string())
        };
        match (self, &caller.name) {
            (Self::Named { names, .. }, Some(name)) if names.contains(name) => {
                check_website(web::Port::Tls)
            }
            (Self::Named { .. }, name) => Err(format!(
                "the certificate's name {:?} is not on this node's list of administrators; use an \
                 administrator's certificate",
                name.as_deref().unwrap_or_default()
            )),
            (Self::ThisMachine, _) => check_website(web::Port::Loopback),
        }
    }
}
