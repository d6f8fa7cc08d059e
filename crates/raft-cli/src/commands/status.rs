//! `status`: the output of `endpoint status`, plus each member's name, raftd version, and
//! warnings.
//!
//! Since version 0.4, a member sends these with its status. Older members and etcd don't, so they
//! are asked for their member list and their `/version` page instead.

use core::time::Duration;
use std::collections::BTreeSet;

use raft_api::etcdserverpb::{MemberListRequest, StatusResponse};
use raft_api::{NAME_HEADER, VERSION_HEADER, WARNING_HEADER};
use serde_json::Value;
use tokio::time::timeout;
use tonic::{Response, Status};

use crate::client::{Client, Connection};
use crate::commands::endpoint::{StatusArgs, common_server, request_statuses};
use crate::error::CliError;
use crate::output::quote::escaped;
use crate::output::responses::{EndpointStatus, ForService, Identity, Statuses};
use crate::output::{Format, Report, eprint_line};

/// The time limit for each extra request. The status is more urgent than these details.
const LOOKUP_TIME_MAX: Duration = Duration::from_secs(2);

/// Runs `status`.
pub(crate) async fn run(
    client: &Client,
    format: Format,
    args: &StatusArgs,
) -> Result<Report, CliError> {
    let (responses, problems) = request_statuses(client, args).await?;
    let server = common_server(&responses);
    let unidentified = responses.iter().filter(|(_, response)| identity_in(response).is_none());
    let unidentified = unidentified.map(|(endpoint, _)| endpoint.clone()).collect();
    let mut looked_up = client.with_endpoints(unidentified).each(look_up).await.into_iter();
    let statuses = responses.into_iter().map(|(endpoint, response)| {
        let identity = identity_in(&response).or_else(|| looked_up.next()?.result.ok());
        let identity = Some(identity.unwrap_or_default());
        let warnings = warnings_in(&response);
        EndpointStatus { endpoint, status: response.into_inner(), identity, warnings }
    });
    let statuses = Statuses(statuses.collect());
    // Several members may send the same warning.
    let warnings: BTreeSet<_> = statuses.0.iter().flat_map(|status| &status.warnings).collect();
    for warning in warnings {
        eprint_line(format_args!("warning: {}", escaped(warning.as_bytes())));
    }
    Ok(Report::with_problems(&ForService::statuses(&statuses, server), format, problems))
}

fn warnings_in(response: &Response<StatusResponse>) -> Vec<String> {
    let values = response.metadata().get_all_bin(WARNING_HEADER);
    let texts = values.iter().filter_map(|value| value.to_bytes().ok());
    texts.map(|text| String::from_utf8_lossy(&text).into_owned()).collect()
}

fn identity_in(response: &Response<StatusResponse>) -> Option<Identity> {
    let name = response.metadata().get_bin(NAME_HEADER)?.to_bytes().ok()?;
    let version = response.metadata().get(VERSION_HEADER)?.to_str().ok()?;
    Some(Identity {
        name: String::from_utf8_lossy(&name).into_owned(),
        raftd_version: version.to_owned(),
    })
}

async fn look_up(to: Connection) -> Result<Identity, Status> {
    let (name, raftd_version) = tokio::join!(
        timeout(LOOKUP_TIME_MAX, listed_name(to.clone_handle())),
        timeout(LOOKUP_TIME_MAX, published_version(to)),
    );
    Ok(Identity {
        name: name.ok().flatten().unwrap_or_default(),
        raftd_version: raftd_version.ok().flatten().unwrap_or_default(),
    })
}

async fn listed_name(to: Connection) -> Option<String> {
    let request = MemberListRequest { linearizable: false };
    let list = to.cluster().member_list(request).await.ok()?.into_inner();
    let id = list.header?.member_id;
    list.members.into_iter().find(|member| member.id == id).map(|member| member.name)
}

async fn published_version(to: Connection) -> Option<String> {
    let page: Value = serde_json::from_slice(&to.page("/version").await.ok()?).ok()?;
    page["raftd"].as_str().map(str::to_owned)
}
