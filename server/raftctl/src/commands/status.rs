//! `status`: the output of `endpoint status`, plus each member's name and raftd version, and the
//! cluster's health as that member has worked it out.
//!
//! A `raftd` member sends its name and version with its status. etcd doesn't, so its name comes
//! from its member list. The health comes only from version 0.5 and later, and nothing here guesses
//! it for the others.

use core::time::Duration;
use std::collections::BTreeSet;
use std::io::{self, IsTerminal as _};

use raft_api::etcdserverpb::{MemberListRequest, StatusResponse};
use raft_api::{
    CONDITION_HEADER, HEALTH_HEADER, NAME_HEADER, SUMMARY_HEADER, TOLERATED_HEADER, VERSION_HEADER,
    WARNING_HEADER,
};
use serde_json::Value;
use tokio::time::timeout;
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Response, Status};

use crate::client::{Client, Connection};
use crate::commands::endpoint::{StatusArgs, common_server, request_statuses};
use crate::error::CliError;
use crate::output::quote::escaped;
use crate::output::responses::{ClusterHealth, EndpointStatus, ForService, Identity, Statuses};
use crate::output::{Format, Report, WriteOut, eprint_line};
use crate::system::terminal_width;

/// The time limit for each extra request. The status is more urgent than these details.
const LOOKUP_TIME_MAX: Duration = Duration::from_secs(2);

/// The width of a terminal that doesn't report one, in columns.
const USUAL_WIDTH: usize = 80;

/// Runs `status`.
pub(crate) async fn run(
    client: &Client,
    format: Format,
    args: &StatusArgs,
) -> Result<Report, CliError> {
    let mut metadata = MetadataMap::new();
    metadata.insert(HEALTH_HEADER, MetadataValue::from_static("true"));
    let result = request_statuses(client, args, &metadata).await;
    if !result.as_ref().is_ok_and(|(responses, _)| !responses.is_empty()) {
        print_outages(client).await;
    }
    let (responses, problems) = result?;
    let server = common_server(&responses);
    let unidentified = responses.iter().filter(|(_, response)| identity_in(response).is_none());
    let unidentified = unidentified.map(|(endpoint, _)| endpoint.clone()).collect();
    let mut looked_up = client.with_endpoints(unidentified).each(look_up).await.into_iter();
    let statuses = responses.into_iter().map(|(endpoint, response)| {
        let identity = identity_in(&response).or_else(|| looked_up.next()?.result.ok());
        let identity = Some(identity.unwrap_or_default());
        let (warnings, health) = (texts_in(&response, WARNING_HEADER), health_in(&response));
        EndpointStatus { endpoint, status: response.into_inner(), identity, warnings, health }
    });
    let statuses = Statuses(statuses.collect());
    let mut report =
        Report::with_problems(&ForService::statuses(&statuses, server), format, problems);
    // Scripts get all the columns, which don't fit a terminal.
    if io::stdout().is_terminal() && matches!(format.write_out, WriteOut::Simple | WriteOut::Table)
    {
        let width = terminal_width().unwrap_or(USUAL_WIDTH);
        report.output = statuses.overview(server, format.write_out, width);
    }
    report.notes.extend(notes(&statuses.0).iter().map(|note| escaped(note.as_bytes())));
    Ok(report)
}

/// Prints what the endpoints tell anybody about a lost quorum. Nobody can log in during such an
/// outage, so a cluster with authentication may give no status when it's needed most.
async fn print_outages(client: &Client) {
    let client = client.without_user().with_default_timeout(LOOKUP_TIME_MAX);
    for asked in client.each(|to: Connection| to.page("/console/health")).await {
        let page = asked.result.ok().and_then(|page| serde_json::from_slice::<Value>(&page).ok());
        let outage = &page.unwrap_or_default()["outage"];
        let Some(conditions) = outage["conditions"].as_array() else { continue };
        let text = |value: &Value| escaped(value.as_str().unwrap_or_default().as_bytes());
        let parts = ["head", "trouble", "outlook"].map(|part| text(&outage["summary"][part]));
        let summary: Vec<_> = parts.into_iter().filter(|part| !part.is_empty()).collect();
        eprint_line(format_args!("{}: {}", asked.endpoint, summary.join(" ")));
        for condition in conditions {
            let (cause, remedy) = (text(&condition["cause"]), text(&condition["remedy"]));
            eprint_line(format_args!("warning: {cause}; {remedy}"));
        }
    }
}

/// Returns the summary and the warnings. What several members agree on appears only once.
fn notes(statuses: &[EndpointStatus]) -> Vec<String> {
    let (mut summaries, mut warnings) = (Vec::new(), Vec::new());
    for status in statuses {
        match status.health.as_ref().filter(|health| !health.summary.is_empty()) {
            Some(health) => {
                summaries.push((&status.endpoint, &health.summary));
                warnings.extend(&health.conditions);
            }
            None => warnings.extend(&status.warnings),
        }
    }
    let mut notes: Vec<String> = match &summaries[..] {
        [(_, first), rest @ ..] if rest.iter().all(|(_, other)| other == first) => {
            vec![(*first).clone()]
        }
        _ => summaries.iter().map(|(endpoint, summary)| format!("{endpoint}: {summary}")).collect(),
    };
    let mut seen = BTreeSet::new();
    warnings.retain(|warning| seen.insert(*warning));
    notes.extend(warnings.iter().map(|warning| format!("warning: {warning}")));
    notes
}

fn health_in(response: &Response<StatusResponse>) -> Option<ClusterHealth> {
    let tolerated = response.metadata().get(TOLERATED_HEADER)?;
    Some(ClusterHealth {
        failures_tolerated: tolerated.to_str().ok()?.parse().ok()?,
        summary: texts_in(response, SUMMARY_HEADER).concat(),
        conditions: texts_in(response, CONDITION_HEADER),
    })
}

fn texts_in(response: &Response<StatusResponse>, key: &str) -> Vec<String> {
    let values = response.metadata().get_all_bin(key);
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
    let name = timeout(LOOKUP_TIME_MAX, listed_name(to)).await;
    Ok(Identity { name: name.ok().flatten().unwrap_or_default(), raftd_version: String::new() })
}

async fn listed_name(to: Connection) -> Option<String> {
    let request = MemberListRequest { linearizable: false };
    let list = to.cluster().member_list(request).await.ok()?.into_inner();
    let id = list.header?.member_id;
    list.members.into_iter().find(|member| member.id == id).map(|member| member.name)
}
