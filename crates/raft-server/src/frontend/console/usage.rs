//! The largest and the busiest prefixes, and the busiest clients. These name keys, so they require
//! root and stay out of the state that all pages share.

use std::net::SocketAddr;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::request::Parts;
use raft_api::tonic::Status;
use raft_api::usagepb::{Space, SpaceRequest, Traffic};
use serde_json::{Value, json};

use super::{Console, View};
use crate::api::Api;
use crate::auth::{Access, Caller};
use crate::telemetry::text::readable;
use crate::telemetry::usage::PREFIX_BYTES_MAX;

impl Console {
    /// The space below a prefix. The query is that prefix in base64, because a key need not be
    /// text.
    pub(super) async fn usage(&self, request: &Parts, from: SocketAddr) -> Result<String, Status> {
        let caller = self.admit_root(request, from).await?;
        let prefix = URL_SAFE_NO_PAD.decode(request.uri.query().unwrap_or_default());
        let prefix =
            prefix.ok().filter(|prefix| prefix.len() <= PREFIX_BYTES_MAX).ok_or_else(|| {
                let expected = format!("at most {PREFIX_BYTES_MAX} bytes in base64url");
                Status::out_of_range(format!("invalid prefix: expected {expected}"))
            })?;
        let request = SpaceRequest { prefix: prefix.into(), ..SpaceRequest::default() };
        let space = Api(Arc::clone(&self.member)).space_for(caller.as_ref(), request).await?;
        let view = json!({
            "children": space.children.iter().map(space_row).collect::<Value>(),
            "others": space.others.as_ref().map(space_row),
            "total": space.total.as_ref().map(space_row),
            "leases": space.leases,
            "lease_bytes": space.lease_bytes,
        });
        Ok(view.to_string())
    }

    /// The traffic of this member.
    pub(super) async fn own_traffic(
        &self,
        request: &Parts,
        from: SocketAddr,
    ) -> Result<String, Status> {
        let caller = self.admit_root(request, from).await?;
        Ok(self.traffic(caller.as_ref()).await?.to_string())
    }

    /// The traffic of each member, or why it is missing, by id.
    pub(super) async fn cluster_traffic(
        &self,
        request: &Parts,
        from: SocketAddr,
    ) -> Result<String, Status> {
        let caller = self.admit_root(request, from).await?;
        let (caller, members) = (caller.as_ref(), self.member.show().await.members);
        let mut views =
            self.others_for_traffic.ask(&self.member, &members, "/console/traffic", caller).await;
        // This comes last, because it checks the caller again after all waiting.
        views.insert(format!("{:x}", self.member.id()), self.traffic(caller).await?);
        Ok(json!(views).to_string())
    }

    async fn admit_root(
        &self,
        request: &Parts,
        from: SocketAddr,
    ) -> Result<Option<Caller>, Status> {
        self.member.must_have_caught_up().await?;
        self.admit(Access::Root, request, from).await
    }

    async fn traffic(&self, caller: Option<&Caller>) -> Result<View, Status> {
        let top = Api(Arc::clone(&self.member)).top_for(caller).await?;
        let rows = |rows: &[Traffic]| rows.iter().map(traffic_row).collect::<Value>();
        Ok(json!({ "prefixes": rows(&top.prefixes), "clients": rows(&top.clients) }))
    }
}

fn space_row(space: &Space) -> Value {
    json!({
        "name": readable(&space.prefix),
        "query": space.prefix.ends_with(b"/").then(|| URL_SAFE_NO_PAD.encode(&space.prefix)),
        "keys": space.keys,
        "bytes": space.bytes,
        "changes": space.changes,
        "history_bytes": space.history_bytes,
    })
}

fn traffic_row(traffic: &Traffic) -> Value {
    json!({
        "name": readable(&traffic.name),
        "address": traffic.address,
        "reads": traffic.reads,
        "writes": traffic.writes,
        "failures": traffic.failures,
        "keys": traffic.keys,
        "bytes": traffic.request_bytes + traffic.response_bytes,
        "load": traffic.load,
    })
}
