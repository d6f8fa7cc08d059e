//! Serves `/health`, `/livez`, `/readyz`, `/version`, and `/metrics` over HTTP/1.1 and HTTP/2.
//!
//! Paths, status codes, headers, and health check bodies match etcd byte for byte, because probes
//! compare them. `/version` has one extra field, `raftd`. Methods other than GET return 405, and
//! unknown paths return 404.
//!
//! We add no checks of our own to `/readyz`, so that its list matches etcd's.
//!
//! The checks query the server through [`Health`] instead of the client API, so they don't need any
//! permissions.

use std::collections::BTreeSet;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Method, Response, StatusCode, Uri};
use http_body_util::Full;
use raft_api::EtcdError;
pub(crate) use raft_process::monitoring::responses::not_found;
use raft_process::monitoring::responses::{
    CheckResults, Query, TEXT, method_not_allowed, plain, respond,
};
use serde_json::json;

use crate::api::health::{Alarm, Health};
use crate::config::{ETCD_VERSION, PRODUCT_VERSION};
use crate::telemetry::metrics::{self, Metrics};

/// Handles requests for `/health`, `/livez`, `/readyz`, `/version`, and `/metrics`.
#[derive(Debug)]
pub struct Operations<H> {
    health: H,
    metrics: Arc<Metrics>,
    read_timeout: Duration,
}

impl<H: Health> Operations<H> {
    /// Creates the handler. A check fails after `read_timeout`.
    pub fn new(health: H, metrics: Arc<Metrics>, read_timeout: Duration) -> Self {
        Self { health, metrics, read_timeout }
    }

    /// Handles one request. The request body is ignored.
    pub async fn answer(&self, method: &Method, uri: &Uri) -> Response<Full<Bytes>> {
        let query = Query::parse(uri.query().unwrap_or_default());
        let path = uri.path();
        let Some(endpoint) = Endpoint::parse(path) else {
            return not_found();
        };
        if method != Method::GET {
            return method_not_allowed();
        }
        match endpoint {
            Endpoint::Health => self.health(&query).await,
            Endpoint::Checks(kind, checks) => self.checks(kind, &checks, &query).await,
            Endpoint::Version => self.version(),
            Endpoint::Metrics => respond(metrics::CONTENT_TYPE, self.metrics.render()),
        }
    }

    async fn health(&self, query: &Query) -> Response<Full<Bytes>> {
        let is_serializable = query.value("serializable") == Some("true");
        let outcome = self.overall(is_serializable, &query.values("exclude")).await;
        let is_healthy = outcome.is_ok();
        let reason = outcome.err().unwrap_or_default();
        // Written by hand because the order of the two fields is part of the interface.
        let body = format!("{{\"health\":\"{is_healthy}\",\"reason\":{}}}", json!(reason));
        if is_healthy {
            self.metrics.health_success.inc();
            return respond(TEXT, body);
        }
        self.metrics.health_failures.inc();
        tracing::warn!(reason, "health check failed");
        plain(StatusCode::SERVICE_UNAVAILABLE, body + "\n")
    }

    /// Checks the alarms, then the leader, then a read. The first failure is the reason.
    async fn overall(
        &self,
        is_serializable: bool,
        excluded: &BTreeSet<&str>,
    ) -> Result<(), String> {
        let alarms = self.health.alarms();
        if let Some(alarm) = alarms.iter().find(|alarm| !excluded.contains(alarm.name())) {
            return Err(format!("ALARM {}", alarm.name()));
        }
        if !is_serializable && !self.health.has_leader() {
            return Err("RAFT NO LEADER".to_owned());
        }
        // The serializable form is a liveness probe, and a restart doesn't bring values back.
        if !is_serializable && !excluded.contains(Check::DataCorruption.name()) {
            self.health.lost_values().map_or(Ok(()), Err)?;
        }
        let check = if is_serializable { Check::SerializableRead } else { Check::LinearizableRead };
        self.run(check).await.map_err(|error| format!("RANGE ERROR:{error}"))
    }

    async fn checks(
        &self,
        kind: &'static str,
        checks: &[Check],
        query: &Query,
    ) -> Response<Full<Bytes>> {
        let excluded = query.values("exclude");
        let mut results = CheckResults::default();
        for check in checks.iter().filter(|check| !excluded.contains(check.name())) {
            let name = check.name();
            let outcome = match (check, self.run(*check).await) {
                // A rollout stops the next voter once this member is ready.
                (Check::LinearizableRead, Ok(())) if self.health.awaits_vote() => {
                    Err("this member is waiting to be promoted to a voter".to_owned())
                }
                (_, outcome) => outcome,
            };
            let status = if outcome.is_ok() { "success" } else { "error" };
            self.metrics.healthcheck.at(&[kind, name]).set_flag(outcome.is_ok());
            self.metrics.healthchecks.at(&[kind, name, status]).inc();
            results.add(name, outcome);
        }
        results.into_response(kind, query)
    }

    async fn run(&self, check: Check) -> Result<(), String> {
        match check {
            Check::DataCorruption if self.health.alarms().contains(&Alarm::Corrupt) => {
                Err("alarm activated: CORRUPT".to_owned())
            }
            Check::NonLearner if self.health.is_learner() => {
                Err("this member is a learner".to_owned())
            }
            Check::DataCorruption => self.health.lost_values().map_or(Ok(()), Err),
            Check::NonLearner => Ok(()),
            // Fail at once: the read itself would wait for a leader until its time limit.
            Check::LinearizableRead if !self.health.has_leader() => {
                Err(EtcdError::NoLeader.text().to_owned())
            }
            Check::SerializableRead => self.in_time(self.health.serializable_read()).await,
            Check::LinearizableRead => self.in_time(self.health.linearizable_read()).await,
        }
    }

    async fn in_time(&self, read: impl Future<Output = Result<(), String>>) -> Result<(), String> {
        let answer = tokio::time::timeout(self.read_timeout, read).await;
        answer.unwrap_or_else(|_| Err("context deadline exceeded".to_owned()))
    }

    fn version(&self) -> Response<Full<Bytes>> {
        let cluster = self.health.cluster_version();
        let cluster = json!(cluster.as_deref().unwrap_or("not_decided"));
        let storage = self.health.storage_version();
        let storage = json!(storage.as_deref().unwrap_or("unknown"));
        let (server, own) = (json!(ETCD_VERSION), json!(PRODUCT_VERSION));
        let body = format!(
            "{{\"etcdserver\":{server},\"etcdcluster\":{cluster},\"storage\":{storage},\
             \"raftd\":{own}}}"
        );
        respond("application/json", body)
    }
}

/// Whether a path is for probes and collectors of metrics.
pub(crate) fn is_probe(path: &str) -> bool {
    !matches!(Endpoint::parse(path), None | Some(Endpoint::Version))
}

/// Whether a path is that of a health check, whose answer is short.
pub(crate) fn is_health_check(path: &str) -> bool {
    matches!(Endpoint::parse(path), Some(Endpoint::Health | Endpoint::Checks(..)))
}

/// A path that is answered.
enum Endpoint {
    Health,
    Checks(&'static str, Vec<Check>),
    Version,
    Metrics,
}

impl Endpoint {
    fn parse(path: &str) -> Option<Self> {
        match path {
            "/health" => return Some(Self::Health),
            "/version" => return Some(Self::Version),
            "/metrics" => return Some(Self::Metrics),
            _ => {}
        }
        let (kind, checks) = [("/livez", &LIVE[..]), ("/readyz", &READY)]
            .into_iter()
            .find(|(kind, _)| path.starts_with(kind))?;
        match path[kind.len()..].strip_prefix('/') {
            None if path == kind => Some(Self::Checks(kind, checks.to_vec())),
            None => None,
            Some(name) => {
                let check = checks.iter().find(|check| check.name() == name)?;
                Some(Self::Checks(kind, vec![*check]))
            }
        }
    }
}

/// One health check of this member.
#[derive(Clone, Copy, Debug)]
enum Check {
    DataCorruption,
    SerializableRead,
    LinearizableRead,
    NonLearner,
}

impl Check {
    const fn name(self) -> &'static str {
        match self {
            Self::DataCorruption => "data_corruption",
            Self::SerializableRead => "serializable_read",
            Self::LinearizableRead => "linearizable_read",
            Self::NonLearner => "non_learner",
        }
    }
}

/// The checks of `/livez`: if one fails, the process should be restarted.
const LIVE: [Check; 1] = [Check::SerializableRead];

/// The checks of `/readyz`: if one fails, clients should not be sent here.
const READY: [Check; 4] =
    [Check::DataCorruption, Check::SerializableRead, Check::LinearizableRead, Check::NonLearner];

/// Returns the response to send when the memory limit for requests has been reached.
pub fn overloaded() -> Response<Full<Bytes>> {
    plain(StatusCode::TOO_MANY_REQUESTS, "etcdserver: too many requests\n".to_owned())
}

#[cfg(test)]
mod tests;
