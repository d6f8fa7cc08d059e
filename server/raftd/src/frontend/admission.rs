//! Decides what happens to a call that the member can't serve, because the member is starting,
//! being rebuilt, or isolated.
//!
//! The call waits, as it does in etcd, and fails after the request timeout without having started.
//! Clients such as Patroni depend on that, because they change members only after a timeout. There
//! is an exception only for the clients that are known to move on (see [`ClientKind`]).
//!
//! etcd's Go client sends its calls to all established connections in turn. So the member returns
//! an error that the client retries, closes the connection gracefully, and is slow to greet the
//! next one. For example, suppose that a put reaches an isolated member:
//!
//! * A client with three endpoints repeats the put at another member, and uses only the other two
//!   until the new connection is greeted.
//! * A client with one endpoint waits for the greeting, and repeats the put on the new connection.
//!   That goes on until the member has a quorum or the put's deadline has passed.
//!
//! The member doesn't have to tell these clients apart, and it remembers nothing about either.
//!
//! We rejected these alternatives:
//!
//! * **Resetting the stream with `REFUSED_STREAM`** gets only one retry, and none for a large
//!   request.
//! * **Closing the client port** would take away status requests and serializable reads when
//!   operators need them most.
//! * **etcd's error `rpc not supported for learner`** makes the Go client retry even a write many
//!   times. But that error would mislead anyone who has one endpoint or has lost the quorum.
//! * **Reporting the state through gRPC's health service** has no effect, because etcd's client
//!   doesn't turn on health checking by default.

use std::sync::Arc;
use std::time::Duration;

use http::Request;
use http::header::USER_AGENT;
use http_body_util::BodyExt as _;
use raft_api::RAFTCTL_AGENT;
use raft_api::tonic::Status;
use raft_api::tonic::body::Body;
use tokio::sync::Notify;
use tokio::time::timeout;

use crate::member::health::outage::{Need, Outage};
use crate::member::{HAS_LEADER, LocalMember};

/// Asks a connection to send GOAWAY. Its open streams continue.
#[derive(Clone, Debug, Default)]
pub(crate) struct Dismissal(Arc<Notify>);

impl Dismissal {
    /// Waits until the connection's client is sent away.
    pub(super) async fn requested(&self) {
        self.0.notified().await;
    }
}

/// What a client does after an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ClientKind {
    /// etcd's Go client retries at its next connection.
    Go,
    /// `raftctl` tries its next endpoint, and shows the error to the operator.
    Raftctl,
    /// Any other client may give up, or may repeat the call at the same member.
    Other,
}

impl ClientKind {
    fn of(user_agent: &str) -> Self {
        // An application can put its own name in front of the library's.
        let mut products = user_agent.split(' ');
        if products.clone().any(|product| product.starts_with("grpc-go/")) {
            Self::Go
        } else if products.next() == Some(RAFTCTL_AGENT) {
            Self::Raftctl
        } else {
            Self::Other
        }
    }
}

/// Whether every call may start right now, so that the caller can skip [`admit`].
pub(super) fn is_open(member: &LocalMember) -> bool {
    member.outage(Need::Quorum).is_none() && member.leader() != 0
}

/// Waits until the member should greet a new HTTP/2 connection. gRPC clients don't use a connection
/// before that.
pub(super) async fn wait_to_greet(member: Arc<LocalMember>) {
    _ = member.wait_out_outage(Need::Quorum, GREETING_DELAY).await;
}

/// Waits until a call may start. `is_serializable` says whether the call is such a read.
///
/// # Errors
///
/// After any error, the call has had no effect.
pub(super) async fn admit(
    member: &LocalMember,
    request: &mut Request<Body>,
    is_serializable: bool,
) -> Result<(), Status> {
    let path = request.uri().path();
    let is_stream = member.metrics.rpc.method(path).is_some_and(|it| it.is_client_stream());
    let requires_leader = request.headers().get(HAS_LEADER).is_some_and(|value| value == "true");
    let need = match need_of(path) {
        Need::Nothing => Need::Nothing,
        // The operator of a member that has stopped serving has to log in there.
        _ if path == AUTHENTICATE && member.raft.awaits_operator() => Need::Nothing,
        _ if requires_leader => Need::Quorum,
        _ if is_serializable => Need::Store,
        need @ (Need::Store | Need::Quorum) => need,
    };
    let admitted = async {
        if let Some(outage) = member.outage(need) {
            handle_outage(member, request, (need, outage), requires_leader).await?;
        }
        if requires_leader { member.must_have_leader(is_stream).await } else { Ok(()) }
    };
    let admitted = admitted.await;
    if admitted.is_err() && is_stream {
        // If an error overtakes a stream's first message, the Go client reports `EOF` in its place.
        _ = timeout(FIRST_MESSAGE_TIME_MAX, request.body_mut().frame()).await;
    }
    admitted
}

async fn handle_outage(
    member: &LocalMember,
    request: &mut Request<Body>,
    (need, outage): (Need, Outage),
    requires_leader: bool,
) -> Result<(), Status> {
    let user_agent = request.headers().get(USER_AGENT).and_then(|value| value.to_str().ok());
    let kind = ClientKind::of(user_agent.unwrap_or_default());
    if let (ClientKind::Go, Some(Dismissal(connection))) = (kind, request.extensions().get()) {
        connection.notify_one();
    }
    if requires_leader && outage == Outage::Isolated {
        return Err(member.explain_outage(outage));
    }
    match (kind, request.uri().path()) {
        // The Go client retries a read after any error of this code, so the error can say why.
        (ClientKind::Go, "/etcdserverpb.KV/Range") => Err(member.explain_outage(outage)),
        (ClientKind::Go, path) if !NEVER_RETRIED.contains(&path) => {
            Err(Status::unavailable(NOT_SENT))
        }
        // The services refuse immediately, unless the member is about to be ready.
        (ClientKind::Raftctl, _) => Ok(()),
        (ClientKind::Go | ClientKind::Other, _) => {
            let waited = member.wait_out_outage(need, member.config.operation_timeout()).await;
            waited.map_err(|outage| member.explain_outage(outage))
        }
    }
}

/// Returns what the method at this path needs.
fn need_of(path: &str) -> Need {
    match path.rsplit_once('/').map(|(service, _)| service) {
        Some(
            "/etcdserverpb.KV"
            | "/etcdserverpb.Lease"
            | "/etcdserverpb.Auth"
            | "/v3lockpb.Lock"
            | "/v3electionpb.Election",
        ) => Need::Quorum,
        // An isolated member can still forward a membership change to the leader's client port.
        Some("/etcdserverpb.Watch" | "/etcdserverpb.Cluster") => Need::Store,
        _ => Need::Nothing,
    }
}

const AUTHENTICATE: &str = "/etcdserverpb.Auth/Authenticate";

/// The methods that the Go client doesn't repeat after any error.
const NEVER_RETRIED: [&str; 2] = ["/etcdserverpb.KV/RangeStream", "/v3electionpb.Election/Observe"];

/// With exactly this text, the Go client knows that a call had no effect, and retries even a write
/// (`isSafeRetryMutableRPC` in etcd's `client/v3/retry.go`).
const NOT_SENT: &str = "there is no connection available";

/// Longer than the 500 ms after which the Go client reopens its lease stream, so that the stream
/// goes to another member. Calls that the member can serve, such as an operator's, wait this long
/// for a new connection too.
const GREETING_DELAY: Duration = Duration::from_millis(750);

/// How long the refusal of a stream waits for the client's first message.
const FIRST_MESSAGE_TIME_MAX: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_is_recognized_by_its_user_agent() {
        for (user_agent, kind) in [
            ("grpc-go/1.83.2", ClientKind::Go),
            ("kube-apiserver/1.37 grpc-go/1.83.2", ClientKind::Go),
            ("raftctl tonic/0.14.2", ClientKind::Raftctl),
            ("tonic/0.14.2", ClientKind::Other),
            ("grpc-java-netty/1.70.0", ClientKind::Other),
            ("", ClientKind::Other),
        ] {
            assert_eq!(ClientKind::of(user_agent), kind, "{user_agent}");
        }
    }
}
