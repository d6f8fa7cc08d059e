//! The HTTP client below `object_store`. The one that comes with it would add a second library for
//! TLS, which needs cmake to build.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use http::header::HOST;
use http::{HeaderValue, Uri};
use http_body_util::BodyExt as _;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody,
    HttpResponse, HttpResponseBody, HttpService,
};
use parking_lot::Mutex;
use raft_net::{Keyring, Tls, Trust};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::timeout;

#[derive(Debug)]
pub(super) struct Connector;

impl HttpConnector for Connector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(Client::default()))
    }
}

type Connection = SendRequest<HttpRequestBody>;

/// Keeps its connections, each with the scheme and the address that it goes to.
#[derive(Debug, Default)]
struct Client(Mutex<Vec<(String, Connection)>>);

/// The time limit for a connection, and for the answer to a small request.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(5);

/// The time that a slow link, of a megabit a second, needs for these bytes.
pub(super) const fn time_to_send(bytes: usize) -> Duration {
    Duration::from_secs(bytes as u64 >> 17)
}

impl HttpService for Client {
    fn call<'a: 'b, 'b>(
        &'a self,
        request: HttpRequest,
    ) -> Pin<Box<dyn Future<Output = Result<HttpResponse, HttpError>> + Send + 'b>> {
        Box::pin(self.send(request))
    }
}

impl Client {
    async fn send(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let uri = request.uri().clone();
        let host = uri.authority().map_or("", |host| host.as_str());
        let origin = format!("{}://{host}", uri.scheme_str().unwrap_or_default());
        let mut connection = match self.take_idle(&origin) {
            Some(connection) => connection,
            None => within(ANSWER_TIME_MAX, HttpErrorKind::Connect, connect(&uri)).await?,
        };
        if let Ok(host) = HeaderValue::from_str(host) {
            request.headers_mut().entry(HOST).or_insert(host);
        }
        *request.uri_mut() = uri.path_and_query().cloned().map(Uri::from).unwrap_or_default();
        // A store joins the parts of a large file, or deletes many files, before it answers a POST.
        let is_slow = request.method() == http::Method::POST;
        let limit = ANSWER_TIME_MAX * if is_slow { 12 } else { 1 };
        let limit = limit + time_to_send(request.body().content_length());
        let sent = async { connection.send_request(request).await.map_err(io::Error::other) };
        let response = within(limit, HttpErrorKind::Interrupted, sent).await?;
        self.0.lock().push((origin, connection));
        let interrupted = |error| HttpError::new(HttpErrorKind::Interrupted, error);
        Ok(response.map(|body| HttpResponseBody::new(body.map_err(interrupted))))
    }

    fn take_idle(&self, origin: &str) -> Option<Connection> {
        let mut connections = self.0.lock();
        connections.retain(|(_, connection)| !connection.is_closed());
        let idle = connections.iter().position(|(to, it)| to == origin && it.is_ready())?;
        Some(connections.swap_remove(idle).1)
    }
}

async fn within<T>(
    limit: Duration,
    kind: HttpErrorKind,
    work: impl Future<Output = io::Result<T>>,
) -> Result<T, HttpError> {
    let late = |_| Err(io::Error::other(format!("no answer within {} s", limit.as_secs())));
    timeout(limit, work).await.unwrap_or_else(late).map_err(|error| HttpError::new(kind, error))
}

async fn connect(uri: &Uri) -> io::Result<Connection> {
    let is_tls = uri.scheme_str() == Some("https");
    let port = uri.port_u16().unwrap_or(if is_tls { 443 } else { 80 });
    let address = format!("{}:{port}", uri.host().unwrap_or_default());
    let stream = raft_net::connect(&address).await?;
    if !is_tls {
        return begin(stream).await;
    }
    let own = std::env::var_os("AWS_CA_BUNDLE").filter(|path| !path.is_empty());
    let trust = own.map_or_else(Trust::of_system, |path| Trust::SignedBy(path.into()));
    let keyring: Arc<Keyring> = Keyring::open(Tls::believing(trust)).map_err(io::Error::other)?;
    begin(keyring.dial(&address, stream, ANSWER_TIME_MAX).await.map_err(io::Error::other)?).await
}

async fn begin(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
) -> io::Result<Connection> {
    let (connection, work) = handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
    // The request that is under way gets the error of the connection.
    tokio::spawn(work);
    Ok(connection)
}
