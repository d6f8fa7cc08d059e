//! The console, a read-only web page at `/console` on the client port that shows the cluster.
//!
//! The page shows each member's status, metrics, and recent events, but never a value. Any member
//! can show the whole cluster, because it queries the other members on their client ports. All open
//! pages share the result.
//!
//! The page's files are public, like a login screen. Its data requires the same permission as
//! `Maintenance.Status`, and the largest and busiest prefixes require the root role. A member that
//! has never caught up doesn't know the users yet, so it shows only the error that it returns to
//! every client. The page itself is in `raft-service`.

mod others;
mod usage;
mod view;

use std::net::SocketAddr;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::header::AUTHORIZATION;
use http::request::Parts;
use http::{HeaderMap, Method, Response, StatusCode};
use http_body_util::Full;
use raft_api::tonic::{Code, Status};
pub(crate) use raft_service::console::PATH;
use raft_service::console::{
    Machine, SharedState, cluster_view, file_response, json_response, refusal_of_method,
};
use serde_json::{Value, json};

use self::others::Others;
use crate::auth::{Access, Caller, Shown, audit};
use crate::config::PRODUCT_VERSION;
use crate::member::Member;

/// The HTTP handler of the console.
#[derive(Debug)]
pub struct Console {
    member: Arc<Member>,
    machine: Machine,
    others: Others,
    /// These connections are separate, so that the state never waits for the traffic.
    others_for_traffic: Others,
    /// The last state of the whole cluster, shared by all open pages.
    latest: SharedState,
}

impl Console {
    /// Creates the console for a member.
    pub fn new(member: Arc<Member>) -> Self {
        let config = &member.config;
        let directories = [&config.data_dir].into_iter().chain(&config.wal_dir).cloned().collect();
        let machine = Machine::new(directories, config.ports.in_use());
        let (others, others_for_traffic, latest) = Default::default();
        Self { member, machine, others, others_for_traffic, latest }
    }

    /// Responds to a request. Returns `None` if the path isn't one of the console's, or if the
    /// console is disabled.
    pub async fn answer(&self, request: &Parts, from: SocketAddr) -> Option<Response<Full<Bytes>>> {
        let path = request.uri.path().strip_prefix(PATH)?;
        if !self.member.config.clients.has_console {
            return None;
        }
        if !CALLS.contains(&path) {
            return file_response(request);
        }
        let allowed = if path == "/token" { Method::POST } else { Method::GET };
        if let Some(refusal) = refusal_of_method(request, &allowed) {
            return Some(refusal);
        }
        // Answer at once: the page would time out while a member with a trouble waits for a leader.
        let refusal = self.member.refusal_for_trouble();
        let refusal = refusal.or_else(|| self.member.refusal_while_catching_up());
        if let Some(refusal) = refusal.filter(|_| path != "/token") {
            let (error, code) = (refusal.message(), code_of(&refusal));
            let trouble = error.strip_prefix("etcdserver: ").unwrap_or(error);
            let body = json!({ "error": error, "trouble": trouble }).to_string();
            return Some(json_response(code, body));
        }
        let result = match path {
            "/token" => self.token(&request.headers, from).await,
            "/member" => self.own_state(request, from).await,
            "/usage" => self.usage(request, from).await,
            "/traffic" => self.own_traffic(request, from).await,
            "/top" => self.cluster_traffic(request, from).await,
            _ => self.cluster_state(request, from).await,
        };
        Some(match result {
            Ok(body) => json_response(StatusCode::OK, body),
            Err(status) => {
                let body = json!({ "error": status.message() }).to_string();
                json_response(code_of(&status), body)
            }
        })
    }

    /// The state of this member.
    async fn own_state(&self, request: &Parts, from: SocketAddr) -> Result<String, Status> {
        self.admit(Access::User, request, from).await?;
        Ok(view::own_view(&self.member, &self.machine).await?.to_string())
    }

    /// The state of all members.
    async fn cluster_state(&self, request: &Parts, from: SocketAddr) -> Result<String, Status> {
        self.member.must_have_caught_up().await?;
        let caller = self.admit(Access::User, request, from).await?;
        self.latest.get_or_collect(self.collect_state(caller.as_ref())).await
    }

    async fn collect_state(&self, caller: Option<&Caller>) -> Result<Value, Status> {
        let membership = self.member.show().await;
        let others = self.others.ask(&self.member, &membership.members, "/console/member", caller);
        let (own, mut views) = tokio::join!(view::own_view(&self.member, &self.machine), others);
        views.insert(format!("{:x}", self.member.id()), own?);
        let election_timeout = self.member.config.election_timeout;
        Ok(cluster_view(&membership, &views, PRODUCT_VERSION, election_timeout))
    }

    /// Checks the permission of the client.
    async fn admit(
        &self,
        access: Access,
        request: &Parts,
        from: SocketAddr,
    ) -> Result<Option<Caller>, Status> {
        self.member.must_know_users().await?;
        if !self.member.store.is_auth_enabled() {
            return Ok(None);
        }
        let credentials = Shown::by(&request.headers, &request.extensions);
        let path = request.uri.path();
        self.member.users.admit(access, credentials, path, from).await.map(Some)
    }

    /// Returns a token for name and password, like `Auth.Authenticate`.
    async fn token(&self, headers: &HeaderMap, from: SocketAddr) -> Result<String, Status> {
        let Some((name, password)) = basic_credentials(headers) else {
            return Err(Status::invalid_argument(
                "send the user name and password with HTTP basic authentication",
            ));
        };
        let token = self.member.users.authenticate(&name, password).await;
        let token =
            token.inspect_err(|status| audit::not_authenticated(&name, Some(from), status))?;
        Ok(json!({ "token": token }).to_string())
    }
}

/// Name and password of a header `Authorization: Basic …`.
fn basic_credentials(headers: &HeaderMap) -> Option<(String, String)> {
    let value = headers.get(AUTHORIZATION)?.to_str().ok()?.strip_prefix("Basic ")?;
    let text = String::from_utf8(STANDARD.decode(value).ok()?).ok()?;
    let (name, password) = text.split_once(':')?;
    Some((name.to_owned(), password.to_owned()))
}

/// The HTTP status for a gRPC status. The page shows its form after a 401.
fn code_of(status: &Status) -> StatusCode {
    match status.code() {
        Code::Unavailable | Code::DeadlineExceeded => StatusCode::SERVICE_UNAVAILABLE,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::OutOfRange => StatusCode::BAD_REQUEST,
        // The codes of etcd for missing or invalid credentials.
        Code::InvalidArgument
        | Code::Unauthenticated
        | Code::Unknown
        | Code::FailedPrecondition => StatusCode::UNAUTHORIZED,
        Code::Ok
        | Code::Cancelled
        | Code::NotFound
        | Code::AlreadyExists
        | Code::ResourceExhausted
        | Code::Aborted
        | Code::Unimplemented
        | Code::Internal
        | Code::DataLoss => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

/// The paths behind `/console` that answer with JSON.
const CALLS: [&str; 6] = ["/state", "/member", "/token", "/usage", "/traffic", "/top"];

/// One member's view, or why there is none.
type View = Value;
