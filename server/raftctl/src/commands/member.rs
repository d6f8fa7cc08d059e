//! `member`: list and change the members.
//!
//! A member is named by its id or by its name. Commands that etcd also has use etcd's API, so they
//! work with etcd; `show`, `demote`, `replace`, `readmit` and `retire` need raftd. All but `retire`
//! also work with a service, where the name of a new member is its ID.

use std::io::{self, IsTerminal as _};

use clap::{Args, Subcommand};
use raft_api::etcdserverpb::{
    Member, MemberAddRequest, MemberListRequest, MemberListResponse, MemberPromoteRequest,
    MemberRemoveRequest, MemberUpdateRequest, ResponseHeader,
};
use raft_api::membership::change::Kind;
use raft_api::membership::{
    Add, Change, ChangeRequest, ChangeResponse, MemberState, Promotion, Readmit, ShowRequest,
    ShowResponse,
};
use raft_api::{
    AUTO_HEADER, NEW_MEMBER_HEADER, RETIRE_HEADER, RETIRED_HEADER, SERIALIZABLE_HEADER,
    START_HEADER,
};
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Request, Response, Status};

use crate::client::{Client, Connection};
use crate::commands::kv::Consistency;
use crate::endpoint::Endpoint;
use crate::error::{CallError, CliError};
use crate::output::responses::{Changed, ClusterState, ForService, Shown, Start};
use crate::output::{Format, Report, WriteOut};
use crate::server::Server;

/// The commands about members.
#[derive(Debug, Subcommand)]
pub(crate) enum MemberCommand {
    /// List the members
    List(ListArgs),
    /// Show each member's role, planned promotion, and disk ID (incarnation)
    Show(ShowArgs),
    /// Add a member to the cluster
    ///
    /// Run this command before you start the new member. The output shows the settings that the new
    /// member needs. The member joins as a learner and becomes a voter when it has caught up.
    Add(AddArgs),
    /// Remove a member from the cluster
    ///
    /// The member's raftd process exits with status 3. You can remove any member, including the
    /// leader.
    ///
    /// The cluster rejects a removal or demotion that would leave too few working voters, but it
    /// needs three election timeouts to notice a hung disk. If you suspect one, write a key and
    /// wait a few seconds first, or writes may stop until that disk recovers.
    Remove(RemoveArgs),
    /// Change a member's peer URLs
    ///
    /// The member keeps its ID. After the update, restart the member with the new URLs and
    /// --initial-cluster-state=existing.
    Update(UpdateArgs),
    /// Promote a learner to a voter
    Promote(PromoteArgs),
    /// Demote a voter to a learner
    Demote(DemoteArgs),
    /// Replace a member with a new one
    ///
    /// The new member joins as a learner. Once the learner has caught up, the cluster promotes it
    /// and removes the old member in a single step, so the number of voters never drops. This works
    /// even if the old member is down.
    Replace(ReplaceArgs),
    /// Readmit a member that has lost its data directory
    ///
    /// Start the member with an empty data directory before you run this command. The member keeps
    /// its ID and rejoins as a learner. It becomes a voter when it has caught up.
    Readmit(ReadmitArgs),
    /// Remove stopped members, but allow them to rejoin automatically
    ///
    /// Use this command after you scale down a cluster that runs with --initial-cluster-state=auto.
    /// A retired member can rejoin when you start it again. In contrast, after `member remove`, a
    /// member can only come back through `member add`.
    ///
    /// The command also succeeds for a member that is already retired, so you can repeat it.
    Retire(RetireArgs),
}

/// List the members.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  raftctl member list -w table
  raftctl member list --consistency s    # works without a quorum")]
pub(crate) struct ListArgs {
    /// Read consistency: l for linearizable, or s to read the endpoint's local data, which may be
    /// stale
    #[arg(long, value_enum, value_name = "l|s", default_value = "l")]
    consistency: Consistency,
}

/// The arguments of `member show`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  raftctl member show -w table
  raftctl member show --consistency s    # works without a quorum")]
pub(crate) struct ShowArgs {
    /// Read consistency: l for linearizable, or s to read the endpoint's local data, which may be
    /// stale
    #[arg(long, value_enum, value_name = "l|s", default_value = "l")]
    consistency: Consistency,
}

/// The arguments of `member add`.
#[derive(Args, Debug)]
#[command(after_help = "Examples:
  raftctl member add n4 --peer-urls=http://10.0.0.4:2380
  raftctl member add 4 --address=10.0.0.4:7001    # for a service")]
pub(crate) struct AddArgs {
    /// Name of the new member, which must match its --name flag. For a service, the new node's ID
    name: String,
    /// Peer URLs of the new member, separated by commas. For a service, one host:port
    #[arg(long, visible_alias = "address")]
    #[arg(value_name = "URL", value_delimiter = ',', required = true)]
    peer_urls: Vec<String>,
    /// Keep the member as a learner until you run `member promote`
    #[arg(long)]
    learner: bool,
}

/// The arguments of `member remove`.
#[derive(Args, Debug)]
pub(crate) struct RemoveArgs {
    /// ID or name of the member
    member: String,
    /// Allow the change even if the cluster may lose its quorum
    #[arg(long)]
    availability_at_risk: bool,
}

/// The arguments of `member update`.
#[derive(Args, Debug)]
pub(crate) struct UpdateArgs {
    /// ID or name of the member
    member: String,
    /// The member's new peer URLs, separated by commas. For a service, one host:port
    #[arg(long, visible_alias = "address")]
    #[arg(value_name = "URL", value_delimiter = ',', required = true)]
    peer_urls: Vec<String>,
}

/// Make a learner a voter.
#[derive(Args, Debug)]
pub(crate) struct PromoteArgs {
    /// ID or name of the member
    member: String,
}

/// Make a voter a learner.
#[derive(Args, Debug)]
pub(crate) struct DemoteArgs {
    /// ID or name of the member
    member: String,
    /// Allow the change even if the cluster may lose its quorum
    #[arg(long)]
    availability_at_risk: bool,
}

/// The arguments of `member replace`.
#[derive(Args, Debug)]
#[command(after_help = "Examples:
  raftctl member replace n3 --name=n4 --peer-urls=http://10.0.0.4:2380
  raftctl member replace 3 --id=4 --address=10.0.0.4:7001    # for a service")]
pub(crate) struct ReplaceArgs {
    /// ID or name of the member to replace
    old: String,
    /// Peer URLs of the new member, separated by commas. For a service, one host:port
    #[arg(long, visible_alias = "address")]
    #[arg(value_name = "URL", value_delimiter = ',', required = true)]
    peer_urls: Vec<String>,
    /// Name of the new member, which must match its --name flag. Defaults to the old member's name.
    /// For a service, the new node's ID, which is required
    #[arg(long, visible_alias = "id")]
    name: Option<String>,
}

/// The arguments of `member readmit`.
#[derive(Args, Debug)]
pub(crate) struct ReadmitArgs {
    /// ID or name of the member
    member: String,
    /// Disk ID of the member's new data directory, as shown in the member's log. By default, the ID
    /// is fetched from the member
    #[arg(long, value_name = "HEX")]
    incarnation: Option<String>,
}

/// The arguments of `member retire`.
#[derive(Args, Debug)]
#[command(after_help = "Example:
  raftctl member retire raftd-3 raftd-4")]
pub(crate) struct RetireArgs {
    /// IDs or names of the members
    #[arg(required = true)]
    members: Vec<String>,
}

/// Runs `member`.
pub(crate) async fn run(
    client: &Client,
    format: Format,
    command: MemberCommand,
) -> Result<Report, CliError> {
    match command {
        MemberCommand::List(args) => list(client, format, args.consistency).await,
        MemberCommand::Show(args) => show(client, format, args.consistency).await,
        MemberCommand::Add(args) => add(client, format, args).await,
        MemberCommand::Remove(args) => remove(client, format, args).await,
        MemberCommand::Update(args) => update(client, format, args).await,
        MemberCommand::Promote(args) => promote(client, format, args).await,
        MemberCommand::Demote(args) => demote(client, format, args).await,
        MemberCommand::Replace(args) => replace(client, format, args).await,
        MemberCommand::Readmit(args) => readmit(client, format, args).await,
        MemberCommand::Retire(args) => retire(client, format, args).await,
    }
}

/// The members, and the kind of server that listed them.
#[derive(Debug)]
pub(crate) struct Listing {
    pub(crate) server: Server,
    pub(crate) list: MemberListResponse,
}

impl Listing {
    /// Finds a member by its ID or by its name.
    pub(crate) fn find(&self, word: &str) -> Result<&Member, CliError> {
        let (listed, id) = (&self.list.members, self.server.parse_id(word));
        if let Some(member) = listed.iter().find(|member| Some(member.id) == id) {
            return Ok(member);
        }
        let mut named: Vec<&Member> = listed.iter().filter(|member| member.name == word).collect();
        let describe = |member: &Member| match self.server {
            Server::Store => format!("{:x} {}", member.id, member.name).trim().to_owned(),
            Server::Service => member.id.to_string(),
        };
        match (named.pop(), named.is_empty()) {
            (Some(member), true) => Ok(member),
            (found, _) => Err(CliError::Member {
                word: word.to_owned(),
                is_ambiguous: found.is_some(),
                listed: listed.iter().map(describe).collect(),
            }),
        }
    }

    fn report(&self, format: Format) -> Report {
        Report::new(&ForService::members(&self.list, self.server), format)
    }
}

/// Asks for the members.
pub(crate) async fn members(
    client: &Client,
    consistency: Consistency,
) -> Result<Listing, CallError> {
    client.read(async |to| request_members(to, consistency).await).await
}

/// After a linearizable read has failed, asks the endpoints that it reached for their own list.
pub(crate) async fn local_members(
    client: &Client,
    error: &CallError,
) -> Option<(Endpoint, Listing)> {
    let call = async |to| request_members(to, Consistency::Serializable).await;
    client.with_endpoints(error.stalled_endpoints()).read_from(call).await.ok()
}

async fn request_members(to: Connection, consistency: Consistency) -> Result<Listing, Status> {
    let request = MemberListRequest { linearizable: consistency == Consistency::Linearizable };
    let response = to.cluster().member_list(request).await?;
    Ok(Listing { server: Server::of(response.metadata()), list: response.into_inner() })
}

/// Finds a member in the current list, by its ID or by its name.
async fn find(client: &Client, word: &str) -> Result<(Server, Member), CliError> {
    let listing = members(client, Consistency::Linearizable).await?;
    Ok((listing.server, listing.find(word)?.clone()))
}

async fn list(
    client: &Client,
    format: Format,
    consistency: Consistency,
) -> Result<Report, CliError> {
    match members(client, consistency).await {
        Ok(listing) => Ok(listing.report(format)),
        Err(error) if consistency == Consistency::Serializable => Err(error.into()),
        Err(error) => fail_with_local_list(client, format, error).await,
    }
}

async fn show(
    client: &Client,
    format: Format,
    consistency: Consistency,
) -> Result<Report, CliError> {
    let error = match client.read(async |to| request_membership(to, consistency).await).await {
        Ok(shown) => return Ok(shown_report(&shown, format, io::stdout().is_terminal())),
        Err(error) => error,
    };
    if consistency == Consistency::Linearizable {
        let call = async |to| request_membership(to, Consistency::Serializable).await;
        let stalled = client.with_endpoints(error.stalled_endpoints());
        if let Ok((endpoint, shown)) = stalled.read_from(call).await {
            let view = shown_report(&shown, for_people(format), true);
            return Ok(failure_with_view(&error, &endpoint, &view));
        }
    }
    Err(error.into())
}

async fn request_membership(to: Connection, consistency: Consistency) -> Result<Shown, Status> {
    let mut request = Request::new(ShowRequest {});
    if consistency == Consistency::Serializable {
        request.metadata_mut().insert(SERIALIZABLE_HEADER, MetadataValue::from_static("true"));
    }
    let (metadata, shown, _) = to.membership().show(request).await?.into_parts();
    Ok(Shown(shown, Server::of(&metadata)))
}

/// A person gets a header line. A script doesn't, because it takes every line for a member.
fn shown_report(shown: &Shown, format: Format, is_for_person: bool) -> Report {
    let mut report = Report::new(shown, format);
    if is_for_person && format.write_out == WriteOut::Simple {
        report.output.splice(..0, format!("{}\n", Shown::COLUMNS.join(", ")).into_bytes());
    }
    report
}

async fn fail_with_local_list(
    client: &Client,
    format: Format,
    error: CallError,
) -> Result<Report, CliError> {
    let Some((endpoint, listing)) = local_members(client, &error).await else {
        return Err(error.into());
    };
    Ok(failure_with_view(&error, &endpoint, &listing.report(for_people(format))))
}

/// Reports a failed read along with one member's own view. The view goes to standard error, because
/// installers pipe the list into `grep`, ignore the exit code, and remove the members they find.
fn failure_with_view(error: &CallError, endpoint: &Endpoint, view: &Report) -> Report {
    let warning = format!(
        "warning: could not confirm the member list with a quorum; showing the list from \
         {endpoint}, which may be outdated:"
    );
    let notes = vec![warning, String::from_utf8_lossy(&view.output).trim_end().to_owned()];
    Report { notes, problems: vec![error.to_string()], ..Report::default() }
}

/// The requested format, unless it's binary.
fn for_people(format: Format) -> Format {
    if format.write_out == WriteOut::Protobuf { WriteOut::Simple.into() } else { format }
}

/// Returns the settings for a new member, given the metadata of the response that added it. A
/// service sends them, because only the service knows what its settings are called.
fn start_settings(metadata: &MetadataMap, for_store: impl FnOnce(ClusterState) -> Start) -> Start {
    match Server::of(metadata) {
        Server::Store if metadata.contains_key(AUTO_HEADER) => for_store(ClusterState::Auto),
        Server::Store => for_store(ClusterState::Existing),
        Server::Service => {
            let values = metadata.get_all_bin(START_HEADER);
            let variables = values.iter().filter_map(|setting| {
                let setting = setting.to_bytes().ok()?;
                let (name, value) = str::from_utf8(&setting).ok()?.split_once('=')?;
                // Scripts run these lines in a shell, and only the value is quoted.
                let is_plain =
                    name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
                is_plain.then(|| (name.to_owned(), value.to_owned()))
            });
            Start { variables: variables.collect() }
        }
    }
}

/// Adds the name of a new member to a request. A service takes the new node's ID from it.
fn naming<T>(message: T, name: &str) -> Request<T> {
    let mut request = Request::new(message);
    request
        .metadata_mut()
        .insert_bin(NEW_MEMBER_HEADER, MetadataValue::from_bytes(name.as_bytes()));
    request
}

async fn add(client: &Client, format: Format, args: AddArgs) -> Result<Report, CliError> {
    let AddArgs { name, peer_urls, learner: is_learner } = args;
    let request = MemberAddRequest { peer_urls, is_learner };
    let call = async |to: Connection| to.cluster().member_add(naming(request.clone(), &name)).await;
    let (metadata, answer, _) = client.change(call).await?.into_parts();
    let member = answer.member.unwrap_or_default();
    let for_store = |state| Start::new(&name, &member, &answer.members, None, state);
    let start = start_settings(&metadata, for_store);
    let changed = Changed {
        server: Server::of(&metadata),
        id: member.id,
        what: if is_learner { "added as learner to" } else { "added to" },
        header: answer.header,
        members: answer.members,
        start: Some(start),
    };
    Ok(Report::new(&changed, format))
}

async fn remove(client: &Client, format: Format, args: RemoveArgs) -> Result<Report, CliError> {
    let (server, Member { id, .. }) = find(client, &args.member).await?;
    if args.availability_at_risk {
        return change_and_report(client, format, Kind::Remove(id), id, "removed from", true).await;
    }
    let request = MemberRemoveRequest { id };
    let call =
        async |to: Connection| to.cluster().member_remove(request).await.map(Response::into_inner);
    let answer = client.change(call).await?;
    let (header, members) = (answer.header, answer.members);
    let changed = Changed { server, id, what: "removed from", header, members, start: None };
    Ok(Report::new(&changed, format))
}

async fn update(client: &Client, format: Format, args: UpdateArgs) -> Result<Report, CliError> {
    let (server, Member { id, .. }) = find(client, &args.member).await?;
    let request = MemberUpdateRequest { id, peer_urls: args.peer_urls };
    let call = async |to: Connection| {
        to.cluster().member_update(request.clone()).await.map(Response::into_inner)
    };
    let answer = client.change(call).await?;
    let (header, members) = (answer.header, answer.members);
    let changed = Changed { server, id, what: "updated in", header, members, start: None };
    Ok(Report::new(&changed, format))
}

async fn promote(client: &Client, format: Format, args: PromoteArgs) -> Result<Report, CliError> {
    let (server, Member { id, .. }) = find(client, &args.member).await?;
    let request = MemberPromoteRequest { id };
    let call =
        async |to: Connection| to.cluster().member_promote(request).await.map(Response::into_inner);
    let answer = client.change(call).await?;
    let (header, members) = (answer.header, answer.members);
    let changed = Changed { server, id, what: "promoted in", header, members, start: None };
    Ok(Report::new(&changed, format))
}

async fn demote(client: &Client, format: Format, args: DemoteArgs) -> Result<Report, CliError> {
    let (_, Member { id, .. }) = find(client, &args.member).await?;
    change_and_report(client, format, Kind::Demote(id), id, "demoted in", args.availability_at_risk)
        .await
}

async fn readmit(client: &Client, format: Format, args: ReadmitArgs) -> Result<Report, CliError> {
    let (_, Member { id, .. }) = find(client, &args.member).await?;
    let readmit = Readmit { id, incarnation: args.incarnation.unwrap_or_default() };
    change_and_report(client, format, Kind::Readmit(readmit), id, "readmitted to", false).await
}

async fn retire(client: &Client, format: Format, args: RetireArgs) -> Result<Report, CliError> {
    let listing = members(client, Consistency::Linearizable).await?;
    let (mut ids, mut changes) = (Vec::new(), Vec::new());
    for word in &args.members {
        let (id, is_listed) = match listing.find(word) {
            Ok(member) => (member.id, true),
            Err(unknown @ CliError::Member { is_ambiguous: false, .. }) => {
                (find_retired(client, word).await?.ok_or(unknown)?, false)
            }
            Err(error) => return Err(error),
        };
        if !ids.contains(&id) {
            ids.push(id);
            changes.extend(is_listed.then_some(Change { kind: Some(Kind::Remove(id)) }));
        }
    }
    let request = ChangeRequest { changes, availability_at_risk: false };
    let call = async |to: Connection| {
        let mut request = Request::new(request.clone());
        request.metadata_mut().insert(RETIRE_HEADER, MetadataValue::from_static("true"));
        to.membership().change(request).await.map(Response::into_inner)
    };
    let (header, members) = if request.changes.is_empty() {
        (listing.list.header, listing.list.members)
    } else {
        listed(client.change(call).await?)
    };
    let mut report = Report::default();
    for id in ids {
        let (what, members) = ("retired from", members.clone());
        let server = Server::Store;
        let one = Report::new(&Changed { server, id, what, header, members, start: None }, format);
        report = Report { output: [report.output, one.output].concat(), ..one };
    }
    Ok(report)
}

/// Asks for the ID of a member that was retired earlier, to tell a repetition from a typo.
async fn find_retired(client: &Client, word: &str) -> Result<Option<u64>, CallError> {
    let call = async |to: Connection| {
        let mut request = Request::new(ShowRequest {});
        let word = MetadataValue::from_bytes(word.as_bytes());
        request.metadata_mut().insert_bin(RETIRED_HEADER, word);
        to.membership().show(request).await
    };
    let response = client.read(call).await?;
    let id = response.metadata().get_bin(RETIRED_HEADER).and_then(|id| id.to_bytes().ok());
    Ok(id.and_then(|id| Server::Store.parse_id(&String::from_utf8_lossy(&id))))
}

async fn replace(client: &Client, format: Format, args: ReplaceArgs) -> Result<Report, CliError> {
    let (server, old) = find(client, &args.old).await?;
    if server == Server::Service && args.name.is_none() {
        let remedy = "the new node needs an ID that has never been used; pass it with --id";
        return Err(CliError::Usage(remedy.to_owned()));
    }
    let name = args.name.unwrap_or_else(|| old.name.clone());
    let add =
        Add { peer_urls: args.peer_urls, promotion: Promotion::Automatic.into(), replaces: old.id };
    let changes = vec![Change { kind: Some(Kind::Add(add)) }];
    let request = ChangeRequest { changes, availability_at_risk: false };
    let call = async |to: Connection| to.membership().change(naming(request.clone(), &name)).await;
    let (metadata, answer, _) = client.change(call).await?.into_parts();
    let id = answer.added.first().copied().unwrap_or_default();
    let (header, members) = listed(answer);
    let member = members.iter().find(|member| member.id == id).cloned().unwrap_or_default();
    let for_store = |state| Start::new(&name, &member, &members, Some(old.id), state);
    let start = Some(start_settings(&metadata, for_store));
    let what = "added as a replacement to";
    Ok(Report::new(&Changed { server, id, what, header, members, start }, format))
}

/// Makes a change that etcd does not have, through raftd's own service.
async fn change_and_report(
    client: &Client,
    format: Format,
    kind: Kind,
    id: u64,
    what: &'static str,
    availability_at_risk: bool,
) -> Result<Report, CliError> {
    let request =
        ChangeRequest { changes: vec![Change { kind: Some(kind) }], availability_at_risk };
    let call = async |to: Connection| to.membership().change(request.clone()).await;
    let response = client.change(call).await?;
    let server = Server::of(response.metadata());
    let (header, members) = listed(response.into_inner());
    Ok(Report::new(&Changed { server, id, what, header, members, start: None }, format))
}

/// Converts an answer of raftd's own service to etcd's types, so that all commands print alike.
fn listed(answer: ChangeResponse) -> (Option<ResponseHeader>, Vec<Member>) {
    let ShowResponse { cluster_id, member_id, term, members, .. } =
        answer.membership.unwrap_or_default();
    let header = ResponseHeader { cluster_id, member_id, revision: 0, raft_term: term };
    let member = |state: MemberState| Member {
        id: state.id,
        name: state.name,
        peer_urls: state.peer_urls,
        client_urls: state.client_urls,
        is_learner: !state.is_voter,
    };
    (Some(header), members.into_iter().map(member).collect())
}
