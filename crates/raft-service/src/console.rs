//! The console, a read-only web page at `/console` that shows a group.
//!
//! When something goes wrong, an operator wants to see all members at once: who leads, who lags,
//! and what happened in the last minutes. The page asks the member that served it for
//! `/console/state` twice a second. That member adds its own *view* to the views that it gets from
//! the others over the peer port, so the page also works without a quorum. A view never contains
//! your application's data.
//!
//! The [administration port](crate::admin) serves a [`Console`]. You can also serve one from your
//! own HTTP server, after you have checked who is asking:
//!
//! ```
//! use raft_service::console::Console;
//!
//! # async fn example(raft: raft_runtime::Raft, request: http::Request<()>) {
//! let console = Console::new(&raft).with_name("stock", "1.4.0").start();
//!
//! // In your handler for the paths that start with /console:
//! let (head, _body) = request.into_parts();
//! let response = console.respond(&head).await;
//! # }
//! ```
//!
//! The functions in this module are the parts from which `raftd` builds its own console.

mod machine;
mod page;
mod view;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use http::request::Parts;
use http::{Method, Response, StatusCode};
use http_body_util::Full;
use raft_runtime::topics::{TopicError, TopicRequests};
use raft_runtime::{NodeId, Raft};
use serde_json::{Value, json};
use tokio::sync::Mutex;
use tokio::time::Instant;

pub use self::machine::Machine;
pub(crate) use self::page::text_response;
pub use self::page::{PATH, file_response, json_response, refusal_of_method};
pub use self::view::{Wording, cluster_view, own_view};
use crate::health::{placement_warnings, trouble_messages};
use crate::members::describe_group;

/// The topic under which members ask each other for their views.
const VIEW_TOPIC: &str = "raft-service/view";

/// A member that takes longer is shown as unreachable, so that it doesn't delay the others.
pub const VIEW_TIME_MAX: Duration = Duration::from_millis(700);

/// How long the state of the cluster is reused.
const FRESH: Duration = Duration::from_millis(200);

/// The console of a service.
pub struct Console {
    pub(crate) raft: Raft,
    pub(crate) name: String,
    pub(crate) version: String,
    machine: Machine,
    backups: Box<dyn Fn() -> Option<BackupSummary> + Send + Sync>,
    latest: SharedState,
}

/// The state of a node's backups, as the console shows it.
#[derive(Clone, Debug)]
pub struct BackupSummary {
    /// How far the backups are behind.
    pub lag: Duration,
    /// Why the last attempt failed, if it did.
    pub failure: Option<String>,
}

/// The latest state of the whole cluster. All open pages share it, so that more pages don't cause
/// more requests to the other members.
#[derive(Debug, Default)]
pub struct SharedState(Mutex<Option<(Instant, String)>>);

impl SharedState {
    /// Returns the state as JSON text. `collect` runs only if the previous state is out of date.
    pub async fn get_or_collect<E>(
        &self,
        collect: impl Future<Output = Result<Value, E>>,
    ) -> Result<String, E> {
        let mut latest = self.0.lock().await;
        if let Some((collected_at, state)) = &*latest
            && collected_at.elapsed() < FRESH
        {
            return Ok(state.clone());
        }
        let state = collect.await?.to_string();
        *latest = Some((Instant::now(), state.clone()));
        Ok(state)
    }
}

impl Console {
    /// Creates the console of a node.
    pub fn new(raft: &Raft) -> Self {
        Self {
            raft: raft.clone(),
            name: env!("CARGO_PKG_NAME").to_owned(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            machine: Machine::default(),
            backups: Box::new(|| None),
            latest: SharedState::default(),
        }
    }

    /// Sets the name and the version of your application. The defaults are those of this crate.
    /// The administration port also writes the name into backups, and a restore checks it.
    #[must_use]
    pub fn with_name(self, name: impl Into<String>, version: impl Into<String>) -> Self {
        Self { name: name.into(), version: version.into(), ..self }
    }

    /// Shows the free disk space and the certificate expiry of this node.
    #[must_use]
    pub fn with_machine(self, machine: Machine) -> Self {
        Self { machine, ..self }
    }

    /// Shows the state of the backups, which `summary` must return without blocking.
    #[must_use]
    pub fn with_backups(
        self,
        summary: impl Fn() -> Option<BackupSummary> + Send + Sync + 'static,
    ) -> Self {
        Self { backups: Box::new(summary), ..self }
    }

    /// Starts to offer this node's view to the other members, until the node stops. Call this on
    /// every member, from within a tokio runtime.
    pub fn start(self) -> Arc<Self> {
        let requests = self.raft.serve_topic(VIEW_TOPIC);
        let console = Arc::new(self);
        let serving = Arc::clone(&console);
        tokio::spawn(async move {
            tokio::select! {
                _ = serving.raft.stopped() => {}
                () = serving.serve_views(requests) => {}
            }
        });
        console
    }

    /// Responds to a request. Returns `None` if the path isn't one of the console's.
    ///
    /// This method doesn't check who is asking.
    pub async fn respond(&self, request: &Parts) -> Option<Response<Full<Bytes>>> {
        if request.uri.path().strip_prefix(PATH)? != "/state" {
            return file_response(request);
        }
        if let Some(refusal) = refusal_of_method(request, &Method::GET) {
            return Some(refusal);
        }
        Some(match self.latest.get_or_collect(self.collect_state()).await {
            Ok(state) => json_response(StatusCode::OK, state),
            Err(error) => {
                let body = json!({ "error": error }).to_string();
                json_response(StatusCode::SERVICE_UNAVAILABLE, body)
            }
        })
    }

    async fn serve_views(&self, mut requests: TopicRequests) {
        while let Some(request) = requests.next().await {
            if let Some(view) = self.view().await {
                request.respond(view.to_string());
            }
        }
    }

    async fn collect_state(&self) -> Result<Value, &'static str> {
        let membership = self.raft.membership().await;
        let others = membership.members().keys().copied().filter(|node| *node != self.raft.id());
        let others: Vec<_> = others.map(|node| self.view_of(node)).collect();
        let (own, others) = tokio::join!(self.view(), join_all(others));
        let mut views = BTreeMap::from_iter(others);
        views.insert(view::id(self.raft.id()), own.ok_or("the node has stopped")?);
        let group = describe_group(&self.raft, &membership);
        let election_timeout = self.raft.config().election_timeout_min;
        let mut state = cluster_view(&group, &views, &self.version, election_timeout);
        state["service"] = json!(self.name);
        // The page shows the ID as the `cluster` setting has it.
        state["cluster"] = json!(self.raft.config().cluster.get().to_string());
        Ok(state)
    }

    async fn view(&self) -> Option<Value> {
        let mut view = own_view(&self.raft, &self.machine, &NodeIds).await?;
        view["version"] = json!(self.version);
        view["troubles"] = json!(trouble_messages(&self.raft));
        view["warnings"] = json!(placement_warnings(&self.raft));
        if let Some(BackupSummary { lag, failure }) = (self.backups)() {
            view["backups"] = json!({ "lag": view::millis(lag), "failure": failure });
        }
        Some(view)
    }

    /// Returns another member's key in the state, and its view or the reason why there is none.
    async fn view_of(&self, node: NodeId) -> (String, Value) {
        let view = match self.raft.with_timeout(VIEW_TIME_MAX).ask_member(node, VIEW_TOPIC).await {
            Ok(view) => serde_json::from_slice(&view).map_err(|error| error.to_string()),
            Err(TopicError::NotServed) => {
                Err("the member is running, but it has no administration port".to_owned())
            }
            Err(error) => Err(error.to_string()),
        };
        (view::id(node), view.unwrap_or_else(|error| json!({ "error": error })))
    }
}

impl fmt::Debug for Console {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Console").field("name", &self.name).finish_non_exhaustive()
    }
}

/// A service calls its members by their node IDs, as the library does.
struct NodeIds;

impl Wording for NodeIds {}
