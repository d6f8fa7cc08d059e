//! Describes each thing that needs an operator's attention, together with its remedy.

use std::fmt;

use raft_runtime::NodeId;
use serde::Serialize;

use super::assessment::{Facts, Findings, Quorum, State};
use super::hexadecimal;
use super::report::{Backups, Certificates, Report, Store};
use super::summary::list;

/// The share of the quota above which the alert `RaftdStoreNearlyFull` fires too.
const QUOTA_PERCENT_MAX: u128 = 80;

/// The lag, in milliseconds, above which the alert `RaftdBackupsLag` fires too.
const BACKUP_LAG_MAX: u64 = 60_000;

/// The log warns about a certificate from the same day on.
const CERTIFICATE_DAYS_MIN: u64 = 30;

const DAY_MILLIS: u64 = 86_400_000;

/// Something that needs an operator's attention. It prints as `cause; remedy`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Condition {
    pub(super) severity: Severity,
    pub(super) kind: Kind,
    /// The hexadecimal IDs of the members that have reported it or that it's about.
    pub(super) members: Vec<String>,
    pub(super) cause: String,
    pub(super) remedy: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Severity {
    Critical,
    Warning,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Kind {
    Quorum,
    Alarm,
    Diverged,
    Quota,
    Disk,
    Member,
    Link,
    Reported,
    Backups,
    Certificate,
}

impl Condition {
    fn new(severity: Severity, kind: Kind, cause: String, remedy: impl Into<String>) -> Self {
        Self { severity, kind, members: Vec::new(), cause, remedy: remedy.into() }
    }

    /// Splits a member's own message. One that names no remedy gets the `usual` one.
    fn reported(severity: Severity, message: &str, usual: &str) -> Self {
        let (cause, remedy) = message.split_once("; ").unwrap_or((message, usual));
        Self::new(severity, Kind::Reported, cause.to_owned(), remedy)
    }

    fn about(self, node: NodeId) -> Self {
        Self { members: vec![hexadecimal(node)], ..self }
    }
}

impl fmt::Display for Condition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}; {}", self.cause, self.remedy)
    }
}

/// The message for a member that lacks a quorum, because the voters `missing` aren't connected.
/// Those voters may well be running, and recovering from quorum loss would then split the cluster.
pub fn too_few_voters(missing: &str) -> String {
    format!(
        "too few voters are connected to elect a leader; start {missing} or fix the network; those \
         members may still have a quorum, so check them first; see \
         docs/reference/troubleshooting.md"
    )
}

/// The message for a leader that can't commit, because the voters `unhealthy` don't store entries.
pub(super) fn writes_stalled(unhealthy: &str) -> String {
    format!(
        "writes are stalled because too many voters are down or slow; start {unhealthy}, or check \
         their disks"
    )
}

/// Returns all conditions, the most urgent first.
pub(super) fn conditions(findings: &Findings<'_>) -> Vec<Condition> {
    let facts = findings.facts;
    let mut all = Vec::from_iter(of_quorum(findings));
    all.extend(findings.states.keys().filter_map(|node| of_state(findings, *node)));
    for &(one, other) in &findings.broken_links {
        let cause = format!("{} can't reach each other", facts.list([one, other]));
        all.push(Condition::new(Severity::Warning, Kind::Link, cause, CHECK_LINK));
    }
    for (&node, error) in &facts.connection_errors {
        // The member is connected only because it opens the connections itself.
        if facts.reports[&facts.me].reaches(node) && findings.states.contains_key(&node) {
            let (me, name) = (facts.name(facts.me), facts.name(node));
            let cause = format!("{me} can't dial {name} at {error}, and depends on its calls");
            all.push(Condition::new(Severity::Warning, Kind::Link, cause, CHECK_LINK).about(node));
        }
    }
    for (node, report) in &facts.reports {
        for condition in of_report(facts.name(*node), report) {
            // Every member reports a raised alarm or a slow member, in the same words.
            match all.iter_mut().find(|known| known.cause == condition.cause) {
                Some(known) => known.members.push(hexadecimal(*node)),
                None => all.push(condition.about(*node)),
            }
        }
    }
    all.sort_by_key(|condition| (condition.severity, condition.kind));
    all
}

const CHECK_LINK: &str = "check the network and the firewall between their peer ports";

fn of_quorum(findings: &Findings<'_>) -> Option<Condition> {
    let facts = findings.facts;
    let voters = |is_meant: fn(State) -> bool| {
        let meant = findings.states.iter().filter(|(_, state)| is_meant(**state));
        facts.list(meant.map(|(node, _)| *node).filter(|node| facts.membership.is_voter(*node)))
    };
    let message = match findings.quorum {
        Quorum::Led(_) => return None,
        Quorum::Stalled(_) => writes_stalled(&voters(|state| state != State::Healthy)),
        // The member's own message says why it follows no leader, and the network isn't to blame.
        Quorum::LedElsewhere(_) if facts.reports[&facts.me].trouble.is_some() => return None,
        Quorum::LedElsewhere(leader) => format!(
            "{} isn't following the leader, {}, so ask another member about the cluster; \
             {CHECK_LINK}",
            facts.name(facts.me),
            facts.name(leader)
        ),
        Quorum::Electing => "an election is in progress; if it takes more than a few seconds, \
                             check the members' logs, disks, and network"
            .to_owned(),
        Quorum::Lost if facts.membership.is_empty() => {
            "this member hasn't joined a cluster yet; check its log".to_owned()
        }
        Quorum::Lost => too_few_voters(&voters(|state| !state.is_present())),
    };
    Some(Condition { kind: Kind::Quorum, ..Condition::reported(Severity::Critical, &message, "") })
}

fn of_state(findings: &Findings<'_>, node: NodeId) -> Option<Condition> {
    let (facts, state) = (findings.facts, findings.states[&node]);
    let (name, report) = (facts.name(node), facts.reports.get(&node));
    let (cause, remedy) = match state {
        State::Healthy => return None,
        State::CatchingUp => {
            let progress = report.and_then(|report| report.catch_up.as_ref());
            let progress = progress.map(|it| format!(", {}", it.text)).unwrap_or_default();
            let remedy = "wait for it to finish before you stop another member";
            (format!("{name} is catching up{progress}"), remedy.to_owned())
        }
        State::Unresponsive => (
            format!("{name} is not responding to the leader, or its disk is too slow"),
            "check its disk and its network, or restart it".to_owned(),
        ),
        State::CutOff => (format!("the leader can't reach {name}"), CHECK_LINK.to_owned()),
        State::Unreachable => {
            let error = facts.connection_errors.get(&node);
            let error = error.map(|error| format!(" at {error}")).unwrap_or_default();
            let remedy = "start it, or fix the network to its peer port; if its machine is gone, \
                          run raftctl member replace";
            (format!("{name} is unreachable{error}"), remedy.to_owned())
        }
        // The member's own message is among the conditions of its report.
        State::NotServing if !facts.replaced_disks.contains(&node) => return None,
        State::NotServing => (
            format!("{name} is running with an empty or replaced disk"),
            if findings.quorum == Quorum::Lost {
                "reattach its original disk, or start the other voters".to_owned()
            } else {
                format!("unless the leader readmits it, run raftctl member readmit {name}")
            },
        ),
    };
    let is_urgent = facts.membership.is_voter(node) && state != State::CatchingUp;
    let severity = if is_urgent { Severity::Critical } else { Severity::Warning };
    Some(Condition::new(severity, Kind::Member, cause, remedy).about(node))
}

fn of_report(name: &str, report: &Report) -> Vec<Condition> {
    let critical = |kind, cause, remedy| Condition::new(Severity::Critical, kind, cause, remedy);
    let mut all = Vec::new();
    for alarm in &report.raised_alarms {
        let cause = format!("writes are blocked because a client raised the {alarm} alarm");
        all.push(critical(Kind::Alarm, cause, "fix the cause, and then run raftctl alarm disarm"));
    }
    if report.is_corrupt {
        let cause = format!("{name} raised the CORRUPT alarm and rejects reads and writes");
        let remedy = "keep its data directory, and follow the remedy that it reports";
        all.push(critical(Kind::Diverged, cause, remedy));
    }
    if report.has_room == Some(false) {
        let cause = format!("{name} is low on disk space, so it rejects writes as the leader");
        all.push(critical(Kind::Disk, cause, "free up space on its disk, or enlarge the disk"));
    }
    for message in report.trouble.iter().chain(&report.troubles) {
        let message = format!("{name} reports: {message}");
        all.push(Condition::reported(Severity::Critical, &message, "check that member's log"));
    }
    for message in &report.warnings {
        let usual = "check that member's network and load; see docs/server/slow-members.md";
        all.push(Condition::reported(Severity::Warning, message, usual));
    }
    all.extend(report.store.and_then(of_store));
    all.extend(report.backups.as_ref().and_then(|backups| of_backups(name, backups)));
    all.extend(report.machine.and_then(|machine| of_certificates(name, machine, report.now)));
    all
}

fn of_store(Store { bytes, quota, is_full }: Store) -> Option<Condition> {
    let remedy = "delete keys and compact old revisions, or raise the quota; see \
                  docs/server/free-space.md#the-storage-quota";
    if is_full {
        let cause = "writes are blocked because the database is full (NOSPACE)".to_owned();
        return Some(Condition::new(Severity::Critical, Kind::Quota, cause, remedy));
    }
    (u128::from(bytes) * 100 > u128::from(quota?) * QUOTA_PERCENT_MAX).then(|| {
        let cause = format!("the database uses more than {QUOTA_PERCENT_MAX}% of its quota");
        Condition::new(Severity::Warning, Kind::Quota, cause, remedy)
    })
}

fn of_backups(name: &str, backups: &Backups) -> Option<Condition> {
    let cause = match &backups.failure {
        Some(failure) => format!("backups are failing on {name}: {failure}"),
        None if backups.lag > BACKUP_LAG_MAX => "backups are more than a minute behind".to_owned(),
        None => return None,
    };
    let remedy = "check that the backup location is reachable, writable, and not full";
    Some(Condition::new(Severity::Warning, Kind::Backups, cause, remedy))
}

fn of_certificates(name: &str, certificates: Certificates, now: u64) -> Option<Condition> {
    let renew = "renew it; see docs/server/certificates.md#renew-certificates";
    let (severity, problem, remedy) = if certificates.has_unreadable_certificate {
        (Severity::Critical, "can't be read".to_owned(), "restore its files before a restart")
    } else {
        match certificates.certificate_expiry?.saturating_sub(now) {
            0 => (Severity::Critical, "has expired".to_owned(), renew),
            left if left < CERTIFICATE_DAYS_MIN * DAY_MILLIS => {
                (Severity::Warning, format!("expires within {CERTIFICATE_DAYS_MIN} days"), renew)
            }
            _ => return None,
        }
    };
    let cause = format!("a certificate of {name} {problem}");
    Some(Condition::new(severity, Kind::Certificate, cause, remedy))
}

impl Facts {
    pub(super) fn name(&self, node: NodeId) -> &str {
        self.names.get(&node).map_or("this member", String::as_str)
    }

    /// Lists members in the form `n1, n2, and n10`.
    pub(super) fn list(&self, nodes: impl IntoIterator<Item = NodeId>) -> String {
        let mut names: Vec<&str> = nodes.into_iter().map(|node| self.name(node)).collect();
        names.sort_by_key(|name| (name.len(), *name));
        list(&names)
    }
}
