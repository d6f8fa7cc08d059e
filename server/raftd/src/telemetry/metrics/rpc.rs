//! Calls of clients, counted by service, method and code under the names of Go's gRPC middleware.
//!
//! The methods come from the protocol's own description, so none can be missing. All series exist
//! from the start: an alert on the rate of failures sees the first failure.

use std::collections::BTreeMap;
use std::sync::Arc;

use prost_reflect::prost_types::{FileDescriptorSet, MethodDescriptorProto};
use raft_api::prost::Message as _;
use raft_api::tonic::Code;
use rustc_hash::FxHashMap;
use tokio::time::Instant;

use raft_process::metrics::{Counter, Exposition, Histogram, TimeSeries as _};
use raft_runtime::monitoring::FamilyKind;

/// Counters for every method of the API.
#[derive(Debug)]
pub struct RpcMetrics {
    /// By path, such as `/etcdserverpb.KV/Put`.
    methods: BTreeMap<String, Arc<MethodMetrics>>,
    /// The same methods. Each call looks its own up several times, and paths begin alike.
    by_path: FxHashMap<String, Arc<MethodMetrics>>,
}

/// Counters of one method.
#[derive(Debug)]
pub struct MethodMetrics {
    service: String,
    method: String,
    kind: &'static str,
    /// The number of calls started.
    pub started: Counter,
    /// Messages received from clients.
    pub received: Counter,
    /// Messages sent to clients.
    pub sent: Counter,
    /// Calls that ended, by code.
    handled: [Counter; CODES.len()],
    /// How long calls take, if that is measured.
    seconds: Option<Histogram>,
}

/// Measures one call, from its creation until it is dropped.
#[derive(Debug)]
pub struct CallTimer {
    method: Arc<MethodMetrics>,
    began: Instant,
}

impl Drop for CallTimer {
    fn drop(&mut self) {
        let took = self.began.elapsed();
        self.method.seconds.iter().for_each(|seconds| seconds.observe_duration(took));
    }
}

impl MethodMetrics {
    fn new(service: &str, method: &MethodDescriptorProto, has_times: bool) -> Self {
        let kind = match (method.client_streaming(), method.server_streaming()) {
            (false, false) => UNARY,
            (true, false) => "client_stream",
            (false, true) => "server_stream",
            (true, true) => "bidi_stream",
        };
        Self {
            service: service.to_owned(),
            method: method.name().to_owned(),
            kind,
            started: Counter::new(),
            received: Counter::new(),
            sent: Counter::new(),
            handled: std::array::from_fn(|_| Counter::new()),
            // A server stream ends after its service has returned, so no timer sees its end.
            seconds: (has_times && kind != "server_stream")
                .then(|| Histogram::with_bounds(CALL_SECONDS.to_vec())),
        }
    }

    /// Starts timing a call. Returns `None` if latency histograms are off.
    pub fn timer(self: &Arc<Self>) -> Option<CallTimer> {
        self.seconds
            .is_some()
            .then(|| CallTimer { method: Arc::clone(self), began: Instant::now() })
    }

    /// Like [`Self::timer`], but for a call that ends when its response is sent. Returns `None` for
    /// a client-streaming call, which its service times instead.
    pub fn answer_timer(self: &Arc<Self>) -> Option<CallTimer> {
        if self.is_client_stream() { None } else { self.timer() }
    }

    /// Whether one side sends more than one message.
    pub fn is_stream(&self) -> bool {
        self.kind != UNARY
    }

    /// Whether the client sends a stream of messages.
    pub fn is_client_stream(&self) -> bool {
        ["client_stream", "bidi_stream"].contains(&self.kind)
    }

    /// Counts one call that ended with this code.
    pub fn handled(&self, code: Code) {
        let mut counters = CODES.iter().zip(&self.handled);
        if let Some((_, counter)) = counters.find(|((known, _), _)| *known == code) {
            counter.inc();
        }
    }

    fn labels(&self) -> [(&str, &str); 3] {
        [("grpc_method", &self.method), ("grpc_service", &self.service), ("grpc_type", self.kind)]
    }
}

impl RpcMetrics {
    /// All methods of the API, at zero.
    pub(crate) fn new() -> Self {
        Self::with_times(false)
    }

    /// Like [`Self::new`], with histograms of the durations of calls.
    pub(crate) fn timed() -> Self {
        Self::with_times(true)
    }

    fn with_times(has_times: bool) -> Self {
        let files = FileDescriptorSet::decode(raft_api::FILE_DESCRIPTOR_SET);
        let files = files.expect("the description of the protocol is made with the crate");
        let mut methods = BTreeMap::new();
        for file in &files.file {
            for service in &file.service {
                let name = format!("{}.{}", file.package(), service.name());
                for method in &service.method {
                    let path = format!("/{name}/{}", method.name());
                    methods.insert(path, Arc::new(MethodMetrics::new(&name, method, has_times)));
                }
            }
        }
        Self { by_path: methods.clone().into_iter().collect(), methods }
    }

    /// Returns the counters for a method path such as `/etcdserverpb.KV/Put`, or `None` if there is
    /// no such method.
    pub fn method(&self, path: &str) -> Option<&Arc<MethodMetrics>> {
        self.by_path.get(path)
    }

    /// The paths of all methods.
    pub fn paths(&self) -> impl Iterator<Item = &str> {
        self.methods.keys().map(String::as_str)
    }

    /// Writes all families.
    pub(super) fn render(&self, out: &mut Exposition) {
        let name = "grpc_server_started_total";
        out.head(name, "Total number of RPCs started on the server.", FamilyKind::Counter);
        for method in self.methods.values() {
            method.started.write(name, &method.labels(), out);
        }
        let name = "grpc_server_msg_received_total";
        let help = "Total number of RPC stream messages received on the server.";
        out.head(name, help, FamilyKind::Counter);
        for method in self.methods.values() {
            method.received.write(name, &method.labels(), out);
        }
        let name = "grpc_server_msg_sent_total";
        let help = "Total number of gRPC stream messages sent by the server.";
        out.head(name, help, FamilyKind::Counter);
        for method in self.methods.values() {
            method.sent.write(name, &method.labels(), out);
        }
        let name = "grpc_server_handled_total";
        let help =
            "Total number of RPCs completed on the server, regardless of success or failure.";
        out.head(name, help, FamilyKind::Counter);
        for method in self.methods.values() {
            for ((_, code), counter) in CODES.iter().zip(&method.handled) {
                let [name_label, service, kind] = method.labels();
                let labels = [("grpc_code", *code), name_label, service, kind];
                counter.write(name, &labels, out);
            }
        }
        self.render_times(out);
    }

    fn render_times(&self, out: &mut Exposition) {
        if self.methods.values().all(|method| method.seconds.is_none()) {
            return;
        }
        let name = "grpc_server_handling_seconds";
        let help = "Time taken to handle gRPC calls, in seconds. Needs --metrics=extensive.";
        out.head(name, help, FamilyKind::Histogram);
        for method in self.methods.values() {
            method.seconds.iter().for_each(|times| times.write(name, &method.labels(), out));
        }
    }
}

/// Calls with one message in each direction.
const UNARY: &str = "unary";

/// Upper bounds for the time of a call, in seconds: the defaults of Prometheus' libraries.
const CALL_SECONDS: [f64; 11] = [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0];

/// Codes with the names that Go gives them.
const CODES: [(Code, &str); 17] = [
    (Code::Ok, "OK"),
    (Code::Cancelled, "Canceled"),
    (Code::Unknown, "Unknown"),
    (Code::InvalidArgument, "InvalidArgument"),
    (Code::DeadlineExceeded, "DeadlineExceeded"),
    (Code::NotFound, "NotFound"),
    (Code::AlreadyExists, "AlreadyExists"),
    (Code::PermissionDenied, "PermissionDenied"),
    (Code::ResourceExhausted, "ResourceExhausted"),
    (Code::FailedPrecondition, "FailedPrecondition"),
    (Code::Aborted, "Aborted"),
    (Code::OutOfRange, "OutOfRange"),
    (Code::Unimplemented, "Unimplemented"),
    (Code::Internal, "Internal"),
    (Code::Unavailable, "Unavailable"),
    (Code::DataLoss, "DataLoss"),
    (Code::Unauthenticated, "Unauthenticated"),
];
