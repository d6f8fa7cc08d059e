//! `usage` and `top`: what fills the store, and what keeps the members busy.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ffi::OsString;

use clap::{Args, value_parser};
use raft_api::usagepb::{SpaceRequest, TopRequest, TopResponse, Traffic};
use tonic::{Code, Response, Status};

use crate::client::{Client, Connection};
use crate::commands::endpoint::{Targets, collect_responses, targets};
use crate::error::CliError;
use crate::output::{Format, Report};

/// Show which prefixes hold the keys, bytes and history.
#[derive(Args, Debug)]
#[command(after_help = "\
SIZE is the space used by current values, and HISTORY is the space used by old revisions. Both count
toward the storage quota. Compaction frees the space in HISTORY.

Examples:
  raftctl usage
  raftctl usage /registry/ --limit 5
  raftctl usage --separators :-")]
pub(crate) struct UsageArgs {
    /// Show usage under this prefix, grouped by the next path segment. Defaults to all keys
    prefix: Option<OsString>,
    /// Number of prefixes to list, up to 1000
    #[arg(long, default_value_t = 20, value_parser = value_parser!(u32).range(1..=1000))]
    limit: u32,
    /// Characters that separate the segments of a key
    #[arg(long, value_name = "CHARACTERS", default_value = "/")]
    separators: String,
}

/// Show the busiest prefixes and clients of the last minute.
#[derive(Args, Debug)]
#[command(after_help = "\
Each member counts only the requests from its own clients. Use --cluster to add up all members.

Example:
  raftctl top --cluster")]
pub(crate) struct TopArgs {
    /// Query all cluster members instead of only the given endpoints
    #[arg(long)]
    cluster: bool,
    /// Number of rows to show in each table
    #[arg(long, default_value_t = 10, value_parser = value_parser!(u16).range(1..))]
    limit: u16,
}

/// Runs `usage`.
pub(crate) async fn usage(
    client: &Client,
    format: Format,
    args: UsageArgs,
) -> Result<Report, CliError> {
    let prefix = args.prefix.unwrap_or_default().into_encoded_bytes().into();
    let request = SpaceRequest { prefix, limit: args.limit, separators: args.separators.into() };
    let call = async |to: Connection| explained(to.usage().space(request.clone()).await);
    Ok(Report::new(&client.read(call).await?, format))
}

/// Runs `top`.
pub(crate) async fn top(
    client: &Client,
    format: Format,
    args: &TopArgs,
) -> Result<Report, CliError> {
    let Targets { client, mut problems } = targets(client, args.cluster).await?;
    let call = |to: Connection| async move { explained(to.usage().top(TopRequest {}).await) };
    let answers = collect_responses(client.each(call).await, &mut problems);
    if answers.is_empty() {
        return Ok(Report { problems, ..Report::default() });
    }
    let sum = sum_of_members(answers.into_iter().map(|(_, top)| top), args.limit.into());
    Ok(Report::with_problems(&sum, format, problems))
}

fn explained<T>(answer: Result<Response<T>, Status>) -> Result<T, Status> {
    answer.map(Response::into_inner).map_err(|status| {
        if status.code() != Code::Unimplemented {
            return status;
        }
        Status::unimplemented("this command needs raftd; it doesn't work with etcd")
    })
}

/// Counts each member once, also if it answered at several endpoints.
fn sum_of_members(answers: impl Iterator<Item = TopResponse>, limit: usize) -> TopResponse {
    let members: BTreeMap<_, _> =
        answers.map(|top| (top.header.map(|header| header.member_id), top)).collect();
    TopResponse {
        header: None,
        prefixes: busiest(members.values().flat_map(|top| &top.prefixes), limit),
        clients: busiest(members.values().flat_map(|top| &top.clients), limit),
    }
}

fn busiest<'a>(rows: impl Iterator<Item = &'a Traffic>, limit: usize) -> Vec<Traffic> {
    let mut sums = BTreeMap::new();
    for row in rows {
        let add = |sum: &mut Traffic| {
            sum.reads += row.reads;
            sum.writes += row.writes;
            sum.failures += row.failures;
            sum.keys += row.keys;
            sum.request_bytes += row.request_bytes;
            sum.response_bytes += row.response_bytes;
            sum.load += row.load;
        };
        sums.entry((&row.name[..], &row.address)).and_modify(add).or_insert_with(|| row.clone());
    }
    let mut rows: Vec<_> = sums.into_values().collect();
    rows.sort_by_key(|row| Reverse(row.load));
    rows.truncate(limit);
    rows
}

#[cfg(test)]
mod tests {
    use raft_api::etcdserverpb::ResponseHeader;

    use super::*;
    use crate::output::{WriteOut, render};

    #[test]
    fn top_adds_each_member_once_and_prints_names_as_text() {
        let row = |name: &'static str, reads| Traffic {
            name: name.into(),
            reads,
            load: reads,
            ..Traffic::default()
        };
        let answer = |member_id, other| TopResponse {
            header: Some(ResponseHeader { member_id, ..ResponseHeader::default() }),
            prefixes: vec![row(other, 3), row("both\n", 2)],
            clients: vec![Traffic { address: "::1".into(), ..row("\x1bann", 5) }],
        };
        let sum = sum_of_members([answer(1, ""), answer(2, "b"), answer(2, "b")].into_iter(), 2);
        let expected = r"READS  WRITES  FAILED  KEYS  RECEIVED  SENT  PREFIX
    4       0       0     0       0 B   0 B  both\n
    3       0       0     0       0 B   0 B  (others)

READS  WRITES  FAILED  KEYS  RECEIVED  SENT  ADDRESS  USER
   10       0       0     0       0 B   0 B  ::1      \x1bann
";
        assert_eq!(String::from_utf8(render(&sum, WriteOut::Simple).unwrap()).unwrap(), expected);
    }

    #[test]
    fn a_server_without_the_service_is_explained() {
        let status = explained::<()>(Err(Status::unimplemented("unknown service"))).unwrap_err();
        assert!(status.message().contains("needs raftd"));
    }
}
