//! Compares the survivors' logs to find out which log is the most up to date, whether the cluster
//! still has a quorum, and what may be lost. This module does no I/O.
//!
//! The best log is the one that would win an election: the log whose last entry has the highest
//! term, or the longer log if the terms are equal (§5.4.1 of the Raft paper). That log contains
//! every committed entry that any survivor has. The reason is that the leader of its last term had
//! all of those entries (Leader Completeness, Figure 3), and logs that end in the same term are
//! prefixes of that leader's log.
//!
//! The cluster still has a quorum if any survivor could be elected by the others, according to the
//! membership in that survivor's own log. In that case, no recovery is needed.

use std::collections::BTreeSet;

use raft_runtime::cluster::Membership;
use raft_runtime::port::Identity;
use raft_runtime::{EntryId, Index, NodeId, Term};

use super::IdFormat;
use super::survey::{LogFacts, Report};

/// The result of probing a member's address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// The member that is expected at this address.
    pub node: NodeId,
    /// The address that was probed.
    pub address: String,
    /// The identity of the node that responded, or why the probe failed.
    pub said: Result<Identity, String>,
}

/// The input to [`compare`].
#[derive(Clone, Copy, Debug)]
pub struct Evidence<'a> {
    /// The report for the local data directory, which is the one to recover from.
    pub own: &'a Report,
    /// A summary of the local log.
    pub log: &'a LogFacts,
    /// The other survivors' reports, each with its file name.
    pub brought: &'a [(String, Report)],
    /// The results of probing the members' addresses.
    pub answers: &'a [Answer],
    /// The members to abandon even though something still responds at their addresses.
    pub lost: &'a BTreeSet<NodeId>,
    /// The last local entry that can be applied, if the entry after it needs a corrupted value.
    pub cut: Option<EntryId>,
}

/// A reason to refuse the recovery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// A machine-readable code for the reason, such as `quorum-lives`.
    pub code: &'static str,
    /// A human-readable explanation.
    pub sentence: String,
}

/// What happened to a member that is listed in the latest membership.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fate {
    /// This is the local member, whose data is being recovered.
    Here,
    /// The member's disk survived, and its report was provided.
    Survived,
    /// The member's report says that its disk is unreadable.
    Damaged,
    /// The member's report comes from a different disk than the membership records, or its log has
    /// diverged from the local log.
    OtherDisk,
    /// The member is still running.
    Answers,
    /// A different node responds at the member's address. That node belongs to another cluster or
    /// has a different disk.
    Replaced(Identity),
    /// The member doesn't respond, and no report was provided for it. The string says why it
    /// couldn't be reached.
    Gone(String),
}

/// Whether acknowledged writes may be lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    /// No acknowledged write is lost. Every possible quorum includes a survivor, and the best log
    /// contains every survivor's committed entries.
    Nothing,
    /// The lost members were enough to form a quorum, so they may have committed entries that no
    /// survivor has.
    Gone,
    /// A survivor acknowledged entries before syncing them to disk. Together with the lost members,
    /// it may have committed entries that no disk holds anymore.
    Unsynced,
    /// The log has to be truncated before an entry that needs a corrupted value.
    Cut,
}

/// The result of the comparison.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Comparison {
    /// The reasons to refuse a recovery from this directory. The recovery can proceed if there are
    /// none.
    pub refusals: Vec<Refusal>,
    /// The latest membership in the best log.
    pub membership: Membership,
    /// What happened to each member in that membership.
    pub fates: Vec<(NodeId, Fate)>,
    /// The highest index that any survivor knows to be committed.
    pub commit: Index,
    /// The last entry that the recovery keeps.
    pub last: EntryId,
    /// For each report, the index of the last entry that it shares with the local log, and how many
    /// entries it has after that index. The element is `None` if that survivor's log is unreadable.
    pub shared: Vec<Option<(Index, u64)>>,
    /// Whether acknowledged writes may be lost.
    pub loss: Loss,
    /// A term that is higher than any term that the survivors have seen.
    pub term: Term,
}

/// Compares the logs of all survivors.
pub fn compare(evidence: &Evidence<'_>) -> Comparison {
    compare_with_ids(evidence, IdFormat::Hexadecimal)
}

/// Like [`compare`], but the messages write member IDs in the given format.
pub fn compare_with_ids(evidence: &Evidence<'_>, ids: IdFormat) -> Comparison {
    let Evidence { own, log, brought, cut, .. } = *evidence;
    let of_this_cluster: Vec<&Report> = std::iter::once(own)
        .chain(brought.iter().map(|(_, report)| report))
        .filter(|report| report.owner.cluster == own.owner.cluster)
        .collect();
    let logs: Vec<(NodeId, &Report, &LogFacts)> = of_this_cluster
        .iter()
        .filter_map(|report| Some((report.node(), *report, report.log.as_ref().ok()?)))
        .filter(|(_, _, other)| log.is_comparable_with(other))
        .collect();
    let commit = committed(&logs);
    // A later term is worth nothing in a log that lacks a committed entry.
    let rank = |log: &LogFacts| (reaches(log, commit), log.last);
    let mut best = (own, log);
    for (_, report, log) in &logs {
        if rank(log) > rank(best.1) {
            best = (*report, *log);
        }
    }
    let membership = best.1.membership.clone();
    let fates: Vec<(NodeId, Fate)> = membership
        .members()
        .keys()
        .map(|node| (*node, fate(*node, evidence, &membership)))
        .collect();
    let mut refusals = reports_refused(ids, evidence);
    refusals.extend(log_refused(ids, evidence, best, &logs));
    refusals.extend(cut_refused(ids, evidence, &logs));
    // A start is no remedy for the only voter if it stops at an entry.
    let is_stuck = cut.is_some() && membership.has_quorum(|node| node == own.node());
    if log.last != EntryId::ZERO && !is_stuck {
        refusals.extend(quorum_refused(ids, &logs, &membership, &fates));
    }
    refusals.extend(repair_refused(ids, evidence, &membership, &fates));
    refusals.extend(living_refused(ids, evidence, &membership, &fates));
    let shared = brought.iter().map(|(_, report)| {
        let other = report.log.as_ref().ok()?;
        let shared = log.common(other);
        Some((shared, other.last.index.get() - shared.get()))
    });
    Comparison {
        refusals,
        commit: commit.index,
        last: cut.unwrap_or(log.last),
        shared: shared.collect(),
        loss: cut.map_or_else(|| loss(&membership, &fates, &logs), |_| Loss::Cut),
        term: logs.iter().map(|(_, _, log)| log.term).max().unwrap_or_default().next(),
        fates,
        membership,
    }
}

/// The last entry that any survivor knows to be committed.
fn committed(logs: &[(NodeId, &Report, &LogFacts)]) -> EntryId {
    let id = |log: &LogFacts| EntryId::new(log.term_at(log.commit).unwrap_or_default(), log.commit);
    logs.iter().map(|(_, _, log)| id(log)).max_by_key(|id| id.index).unwrap_or_default()
}

/// Whether a log has this committed entry, also in its snapshot.
fn reaches(log: &LogFacts, entry: EntryId) -> bool {
    log.covered.index >= entry.index || log.term_at(entry.index) == Some(entry.term)
}

/// What may be lost if the cluster continues from one of the survivors.
fn loss(
    membership: &Membership,
    fates: &[(NodeId, Fate)],
    logs: &[(NodeId, &Report, &LogFacts)],
) -> Loss {
    let has = |node: NodeId| {
        let fate = fates.iter().find(|(of, _)| *of == node).map(|(_, fate)| fate);
        let has_forgotten = logs.iter().any(|(of, _, log)| {
            *of == node && (log.is_set_back || log.has_diverged || log.has_had_no_leader())
        });
        fate.is_some_and(|fate| matches!(fate, Fate::Here | Fate::Survived)) && !has_forgotten
    };
    let is_synced =
        |node: NodeId| logs.iter().any(|(of, _, log)| *of == node && log.unsynced.is_none());
    // A quorum that lacks a committed entry has gone back, and may have lost later ones.
    let commit = committed(logs);
    let is_behind = |node| logs.iter().any(|(of, _, log)| *of == node && !reaches(log, commit));
    // Either half of a joint membership may have gone on without the other.
    let may_commit = |is_lost: &dyn Fn(NodeId) -> bool| {
        let halves = [membership.voters(), membership.outgoing()];
        halves.iter().any(|half| half.iter().filter(|it| is_lost(**it)).count() > half.len() / 2)
    };
    if may_commit(&|node| !has(node)) || membership.has_quorum(is_behind) {
        Loss::Gone
    } else if may_commit(&|node| !has(node) || !is_synced(node)) {
        Loss::Unsynced
    } else {
        Loss::Nothing
    }
}

/// Formats a member's ID in hexadecimal, followed by the member's address.
pub fn label(membership: &Membership, node: NodeId) -> String {
    IdFormat::Hexadecimal.label(membership, node)
}

fn refusal(code: &'static str, sentence: String) -> Refusal {
    Refusal { code, sentence }
}

/// Whether a disk is the one that a membership has recorded for its node.
fn fits(membership: &Membership, disk: Identity) -> bool {
    let recorded = membership.members().get(&disk.peer.node).and_then(|known| known.incarnation);
    recorded.is_none_or(|recorded| recorded == disk.peer.incarnation)
}

fn fate(node: NodeId, evidence: &Evidence<'_>, membership: &Membership) -> Fate {
    let Evidence { own, log, brought, answers, .. } = *evidence;
    let cluster = own.owner.cluster;
    if node == own.node() {
        return if fits(membership, own.owner) { Fate::Here } else { Fate::OtherDisk };
    }
    let reported = brought.iter().map(|(_, report)| report);
    let mut reported = reported.filter(|report| report.owner.cluster == cluster);
    if let Some(report) = reported.find(|report| report.node() == node) {
        return match &report.log {
            Ok(other) if fits(membership, report.owner) && log.is_comparable_with(other) => {
                Fate::Survived
            }
            Ok(_) => Fate::OtherDisk,
            Err(_) => Fate::Damaged,
        };
    }
    let answer = answers.iter().find(|answer| answer.node == node);
    match answer.map(|answer| &answer.said) {
        Some(Ok(found)) if is_itself(node, *found, own, membership) => Fate::Answers,
        Some(Ok(found)) => Fate::Replaced(*found),
        Some(Err(why)) => Fate::Gone(why.clone()),
        None => Fate::Gone("no address is known".to_owned()),
    }
}

fn is_itself(node: NodeId, found: Identity, own: &Report, membership: &Membership) -> bool {
    found.cluster == own.owner.cluster && found.peer.node == node && fits(membership, found)
}

/// Reports of other clusters, outdated or duplicate ones.
fn reports_refused(ids: IdFormat, evidence: &Evidence<'_>) -> Vec<Refusal> {
    let Evidence { own, log, brought, lost, .. } = *evidence;
    let mut refusals = Vec::new();
    for (place, (file, report)) in brought.iter().enumerate() {
        if report.owner.cluster != own.owner.cluster {
            let (theirs, ours) =
                (ids.cluster(report.owner.cluster), ids.cluster(own.owner.cluster));
            let node = ids.format(report.node());
            refusals.push(refusal(
                "other-cluster",
                format!(
                    "{file} is from member {node} of cluster {theirs}, but this directory belongs \
                     to cluster {ours}; remove the report from --survivors"
                ),
            ));
        } else if report.log.as_ref().is_ok_and(|other| !log.is_comparable_with(other)) {
            let node = ids.format(report.node());
            refusals.push(refusal(
                "other-history",
                format!(
                    "{file}: the log of member {node} has diverged from this member's log, and the \
                     two cannot be merged; remove the report from --survivors, or recover from \
                     that member instead"
                ),
            ));
        } else if report.node() == own.node() && report.log.as_ref() != Ok(log) {
            refusals.push(refusal(
                "stale",
                format!(
                    "{file} is this member's report, but {} has changed since it was written; stop \
                     all members and run recover survey again",
                    own.directory
                ),
            ));
        } else if let Some((other, _)) =
            brought[..place].iter().find(|(_, other)| other.owner.peer.node == report.node())
        {
            let node = ids.format(report.node());
            refusals.push(refusal(
                "twice",
                format!("{other} and {file} are both reports from member {node}; remove one"),
            ));
        }
    }
    let has_disk = |node: &NodeId| {
        *node == own.node() || brought.iter().any(|(_, report)| report.node() == *node)
    };
    for node in lost.iter().filter(|node| has_disk(node)) {
        let node = ids.format(*node);
        let sentence = format!(
            "--lost {node} names a member whose disk survived; remove the flag or that member's \
             report"
        );
        refusals.push(refusal("not-lost", sentence));
    }
    refusals
}

/// Reasons why this log is not the right one to recover from.
fn log_refused(
    ids: IdFormat,
    evidence: &Evidence<'_>,
    (best, most): (&Report, &LogFacts),
    logs: &[(NodeId, &Report, &LogFacts)],
) -> Vec<Refusal> {
    let Evidence { own, log, brought, lost, .. } = *evidence;
    let mut refusals = Vec::new();
    if best.node() != own.node() {
        let file = brought.iter().find(|(_, report)| report == best);
        let file = file.map_or("a report", |(file, _)| file);
        refusals.push(refusal(
            "not-the-best",
            format!(
                "member {} has a newer log (last entry {}, versus {} here); recover from its \
                 directory {} instead, or if that directory is corrupted, omit {file} from \
                 --survivors",
                ids.label(&most.membership, best.node()),
                most.last,
                log.last,
                best.directory
            ),
        ));
    } else if let Some((node, _, ahead)) =
        logs.iter().find(|(_, _, other)| other.commit > log.last.index)
    {
        refusals.push(refusal(
            "committed-elsewhere",
            format!(
                "member {0} reports entries committed up to {1}, but every surviving log ends \
                 earlier, so acknowledged writes were lost; restore a backup",
                ids.label(&ahead.membership, *node),
                ahead.commit
            ),
        ));
    }
    if log.last == EntryId::ZERO {
        let sentence = "this directory's log is empty; recover from a member that has the data, or \
                        restore a backup";
        refusals.push(refusal("empty", sentence.to_owned()));
    } else if !most.membership.members().contains_key(&own.node()) {
        let sentence = format!(
            "this member ({}) is not in the cluster's latest membership; recover from a current \
             member and omit this member's report",
            ids.format(own.node())
        );
        refusals.push(refusal("no-member", sentence));
    }
    let is_known = |node| logs.iter().any(|(.., log)| log.membership.members().contains_key(node));
    for node in lost.iter().filter(|node| !is_known(*node)) {
        let node = ids.format(*node);
        let sentence = format!("--lost {node}: no member has this ID");
        refusals.push(refusal("unknown", sentence));
    }
    refusals
}

/// A survivor that may keep more than this log does once it is cut.
fn cut_refused(
    ids: IdFormat,
    evidence: &Evidence<'_>,
    logs: &[(NodeId, &Report, &LogFacts)],
) -> Option<Refusal> {
    let cut = evidence.cut?;
    let others =
        logs.iter().filter(|(node, _, log)| *node != evidence.own.node() && log.last > cut);
    let (node, report, log) = others.max_by_key(|(.., log)| log.last)?;
    let sentence = format!(
        "this member's log is usable only up to entry {cut}, but member {} has entries up to {}; \
         recover from that member's directory {} instead, and omit this member's report; see \
         docs/server/corrupted-values.md",
        ids.label(&log.membership, *node),
        log.last,
        report.directory
    );
    Some(refusal("keeps-less", sentence))
}

/// Survivors that can still elect a leader, alone or with the members that answer.
fn quorum_refused(
    ids: IdFormat,
    logs: &[(NodeId, &Report, &LogFacts)],
    membership: &Membership,
    fates: &[(NodeId, Fate)],
) -> Option<Refusal> {
    let start = |who: Vec<String>, membership: &Membership| {
        let voters = voters(membership);
        let sentence = match &who[..] {
            all if logs.iter().all(|(.., log)| log.has_had_no_leader()) => format!(
                "this directory has had no writes since it was restored; start {} to continue from \
                 the backup, or recover from a member with newer data",
                listed(all)
            ),
            [one] => format!("{one} is a quorum by itself, so nothing is lost; start it normally"),
            all => format!(
                "{} are a quorum of the {voters}, so nothing is lost; start them normally, or if \
                 one cannot start, leave its report out of --survivors",
                listed(all)
            ),
        };
        refusal("quorum-lives", sentence)
    };
    // If the disks of the voters went back, only a learner may have the last acknowledged writes.
    let commit = committed(logs);
    let is_whole = |(node, _, log): &(NodeId, &Report, &LogFacts)| {
        reaches(log, commit) && membership.is_voter(*node)
    };
    let has_reported = |node| logs.iter().any(|(of, ..)| *of == node);
    let is_running = fates.iter().any(|(_, fate)| matches!(fate, Fate::Answers));
    if membership.has_quorum(has_reported) && !logs.iter().any(is_whole) && !is_running {
        return None;
    }
    // An old copy may be a quorum of the members that it knows.
    for (_, _, candidate) in logs.iter().filter(|(_, _, log)| reaches(log, commit)) {
        let theirs = &candidate.membership;
        let votes = |node: NodeId| {
            logs.iter().any(|(of, report, log)| {
                *of == node && log.may_elect(node, candidate) && fits(theirs, report.owner)
            })
        };
        if theirs.has_quorum(votes) {
            let who = theirs.members().keys().filter(|node| theirs.is_voter(**node));
            let who = who.filter(|node| votes(**node)).map(|node| ids.label(theirs, *node));
            return Some(start(who.collect(), theirs));
        }
    }
    let best = logs.iter().map(|(_, _, log)| *log).max_by_key(|log| log.last);
    let lives = |node: NodeId| {
        let fate = fates.iter().find(|(of, _)| *of == node).map(|(_, fate)| fate);
        let is_mute = |log: &LogFacts| !best.is_some_and(|best| log.may_elect(node, best));
        fate.is_some_and(|fate| matches!(fate, Fate::Here | Fate::Survived | Fate::Answers))
            && !logs.iter().any(|(of, _, log)| *of == node && is_mute(log))
    };
    membership.has_quorum(lives).then(|| {
        let who = membership.members().keys().filter(|node| membership.is_voter(**node));
        let who = who.filter(|node| lives(**node)).map(|node| ids.label(membership, *node));
        start(who.collect(), membership)
    })
}

/// Survivors that are a quorum with those whose damaged entries they may be able to replace.
fn repair_refused(
    ids: IdFormat,
    evidence: &Evidence<'_>,
    membership: &Membership,
    fates: &[(NodeId, Fate)],
) -> Option<Refusal> {
    let mut damaged = evidence.brought.iter().filter(|(_, report)| report.is_repairable());
    let is_quorum = membership.has_quorum(|node| {
        [Fate::Here, Fate::Survived].into_iter().any(|fate| fates.contains(&(node, fate)))
            || damaged.clone().any(|(_, report)| report.node() == node)
    });
    let (file, report) = damaged.next().filter(|_| is_quorum)?;
    let sentence = format!(
        "the survivors form a quorum together with member {}, which can repair its corrupted \
         entries; start them all; if they cannot elect a leader, create new reports and leave \
         {file} out of --survivors",
        ids.label(membership, report.node())
    );
    Some(refusal("may-repair", sentence))
}

/// `a`, `a and b`, `a, b and c`.
fn listed(who: &[String]) -> String {
    match who {
        [most @ .., last] if !most.is_empty() => format!("{} and {last}", most.join(", ")),
        few => few.concat(),
    }
}

/// Describes the voters of a membership, for a message.
fn voters(membership: &Membership) -> String {
    if membership.is_joint() {
        let (old, new) = (membership.outgoing().len(), membership.voters().len());
        return format!("{old} old and {new} new voters");
    }
    format!("{} voters", membership.voters().len())
}

/// Members that answer although they are to be forgotten, or although their disks were reported.
///
/// Once the survivor has left, a majority with empty directories and `--initial-cluster-state=new`
/// founds the old cluster again without its keys. So the operator must know of all that answer.
fn living_refused(
    ids: IdFormat,
    evidence: &Evidence<'_>,
    membership: &Membership,
    fates: &[(NodeId, Fate)],
) -> Vec<Refusal> {
    let Evidence { own, brought, answers, lost, .. } = *evidence;
    let mut refusals = Vec::new();
    for Answer { node, address, said } in answers {
        let Ok(found) = said else { continue };
        let who = ids.label(membership, *node);
        let has_disk =
            *node == own.node() || brought.iter().any(|(_, report)| report.node() == *node);
        if has_disk && found.cluster == own.owner.cluster {
            refusals.push(refusal(
                "running",
                format!(
                    "member {who} is running, so its report is out of date; stop the member and \
                     run recover survey on it again"
                ),
            ));
        } else if found.cluster != own.owner.cluster && !lost.contains(node) {
            refusals.push(refusal(
                "other-cluster-answers",
                format!(
                    "{} is running at {address} in place of member {who}; if that cluster replaced \
                     yours, join it with an empty data directory; if it's an unrelated cluster, \
                     add --lost {}",
                    ids.owner_label(*found),
                    ids.format(*node)
                ),
            ));
        } else if !lost.contains(node)
            && fates.iter().any(|(of, fate)| of == node && matches!(fate, Fate::Replaced(_)))
        {
            refusals.push(refusal(
                "other-disk-answers",
                format!(
                    "member {who} is running on a different disk, which may have newer data; stop \
                     the member, survey it, and add its report to --survivors, or to abandon its \
                     data, add --lost {}",
                    ids.format(*node)
                ),
            ));
        } else if !lost.contains(node)
            && fates.iter().any(|(of, fate)| of == node && *fate == Fate::Answers)
        {
            refusals.push(refusal(
                "answers",
                format!(
                    "member {who} is still running; stop it, survey it, and add its report to \
                     --survivors, or to abandon its data, add --lost {}",
                    ids.format(*node)
                ),
            ));
        }
    }
    refusals
}
