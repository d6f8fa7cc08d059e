//! Formats the recovery plan as text or JSON.

use std::fmt::Write as _;

use raft_runtime::{EntryId, Index, NodeId};
use serde_json::{Value, json};

use super::IdFormat;
use super::compare::{Comparison, Evidence, Fate, Loss};
use super::survey::{LogFacts, Report};

/// Formats the recovery plan as text for an operator. If writes may be lost, the text includes
/// `client_advice`, which says what that means for the application's clients.
pub fn describe(
    evidence: &Evidence<'_>,
    found: &Comparison,
    ids: IdFormat,
    client_advice: &str,
) -> String {
    let mut out = String::new();
    let Evidence { own, log, brought, .. } = *evidence;
    let mut line = |text: String| {
        // Writing into a string cannot fail.
        _ = writeln!(out, "{text}");
    };
    line(format!("cluster    {}", ids.cluster(own.owner.cluster)));
    line(format!("logs       {}  {}", "here", summarize(own, log, ids)));
    for ((file, report), shared) in brought.iter().zip(&found.shared) {
        let summary = match (&report.log, shared) {
            (Ok(theirs), Some(shared)) => {
                format!(
                    "{}; {}",
                    summarize(report, theirs, ids),
                    difference(log.last, theirs.last, *shared)
                )
            }
            (Ok(theirs), None) => summarize(report, theirs, ids),
            (Err(damage), _) => {
                format!("{}  unreadable: {damage}", ids.format(report.node()))
            }
        };
        line(format!("           {file}  {summary}"));
    }
    line(match found.membership.id() {
        EntryId::ZERO => "members    as bootstrapped".to_owned(),
        id => format!("members    as of entry {id}"),
    });
    for (node, fate) in &found.fates {
        line(format!(
            "           {}, {}: {}",
            ids.label(&found.membership, *node),
            role(found, *node),
            describe_fate(fate, ids)
        ));
    }
    line(format!("kept       {}", kept(found)));
    line(format!("lost       {}", lost(found)));
    if found.loss != Loss::Nothing {
        line(format!("clients    {client_advice}"));
    }
    if log.has_diverged {
        let text = "warning    the cluster continued without this member and may have added \
                    members since then; stop all of the cluster's members, and note that \
                    recovering from this member discards their newer writes";
        line(text.to_owned());
    }
    for refusal in &found.refusals {
        line(format!("refused    {}", refusal.sentence));
    }
    out
}

/// Formats the recovery plan as JSON.
pub fn document(evidence: &Evidence<'_>, found: &Comparison) -> Value {
    let Evidence { own, log, brought, .. } = *evidence;
    let other = |((file, report), shared): (&(String, Report), &Option<_>)| {
        json!({
            "file": file,
            "node": format!("{:x}", report.node().get()),
            "last": report.log.as_ref().ok().map(|log| log.last.to_string()),
            "commit": report.log.as_ref().ok().map(|log| log.commit.get()),
            "damage": report.log.as_ref().err(),
            "notHere": shared.map(|(_, own): (Index, u64)| own),
        })
    };
    let member = |(node, fate): &(NodeId, Fate)| {
        json!({
            "node": format!("{:x}", node.get()),
            "address": found.membership.members().get(node)
                .map(|member| String::from_utf8_lossy(&member.address).into_owned()),
            "role": role(found, *node),
            "fate": fate_value(fate),
        })
    };
    let refusals = found.refusals.iter();
    json!({
        "cluster": own.owner.cluster.to_string(),
        "node": format!("{:x}", own.node().get()),
        "directory": own.directory,
        "term": log.term.get(),
        "last": found.last.to_string(),
        "commit": found.commit.get(),
        "unknownFate": found.last.index.get().saturating_sub(found.commit.get()),
        "mayLose": found.loss != Loss::Nothing,
        "survivors": brought.iter().zip(&found.shared).map(other).collect::<Vec<_>>(),
        "members": found.fates.iter().map(member).collect::<Vec<_>>(),
        "refusals": refusals
            .map(|refusal| json!({ "code": refusal.code, "sentence": refusal.sentence }))
            .collect::<Vec<_>>(),
    })
}

/// Summarizes a survivor's report in one line, with the member's ID in hexadecimal.
pub fn facts(report: &Report, log: &LogFacts) -> String {
    summarize(report, log, IdFormat::Hexadecimal)
}

fn summarize(report: &Report, log: &LogFacts, ids: IdFormat) -> String {
    let mut out = format!(
        "{}  last entry {}, committed up to {}, term {}",
        ids.format(report.node()),
        log.last,
        log.commit,
        log.term
    );
    let notes = [
        log.torn.as_ref().map(|torn| format!(", {torn} is incomplete")),
        log.unsynced.as_ref().map(|mode| {
            format!(
                ", not shut down cleanly in sync mode {mode}, so the last acknowledged entries may \
                 be missing"
            )
        }),
    ];
    out.extend(notes.into_iter().flatten());
    out
}

/// Describes how another survivor's log differs from the recovered log.
fn difference(ours: EntryId, theirs: EntryId, (shared, own): (Index, u64)) -> String {
    match own {
        0 => "all of its entries are also in the local log".to_owned(),
        _ if theirs > ours => {
            format!("it has {own} entries after {shared} that are missing from the local log")
        }
        // The leader of a later term had everything that was committed before (Figure 3).
        _ => format!(
            "its {own} entries after {shared} will be dropped, because they were never committed"
        ),
    }
}

/// Returns a member's role. These values also appear in the JSON output, so they must not change.
fn role(found: &Comparison, node: NodeId) -> &'static str {
    let membership = &found.membership;
    match (membership.voters().contains(&node), membership.outgoing().contains(&node)) {
        (true, true) => "voter, before and after the current change",
        (true, false) if membership.is_joint() => "voter after the current change",
        (true, false) => "voter",
        (false, true) => "voter before the current change",
        (false, false) => "learner",
    }
}

/// Returns the `fate` field of the JSON output. Scripts may match it, so it must not change.
fn fate_value(fate: &Fate) -> String {
    match fate {
        Fate::Here => "becomes the only member".to_owned(),
        Fate::Survived => "its disk was reported".to_owned(),
        Fate::Damaged => "its disk was reported and is unreadable".to_owned(),
        Fate::OtherDisk => "reported with another disk or history than the recorded one".to_owned(),
        Fate::Answers => "answers".to_owned(),
        Fate::Replaced(found) => {
            format!("gone; {} answers at its address", IdFormat::Hexadecimal.owner_label(*found))
        }
        Fate::Gone(why) => format!("gone ({why})"),
    }
}

/// Explains to the operator what is known about a member.
fn describe_fate(fate: &Fate, ids: IdFormat) -> String {
    match fate {
        Fate::Here => "becomes the only member".to_owned(),
        Fate::Survived => "survived".to_owned(),
        Fate::Damaged => "survived, but its disk is unreadable".to_owned(),
        Fate::OtherDisk => {
            "its report is from a different disk than the one that the cluster recorded, or its \
             log has diverged from this member's log"
                .to_owned()
        }
        Fate::Answers => "answers".to_owned(),
        Fate::Replaced(found) => {
            format!("gone; {} is running at its address", ids.owner_label(*found))
        }
        Fate::Gone(why) => format!("gone ({why})"),
    }
}

fn kept(found: &Comparison) -> String {
    let Comparison { last, commit, .. } = found;
    let open = last.index.get().saturating_sub(commit.get());
    match open {
        0 => format!("entries up to {last}, all known to be committed"),
        _ => format!(
            "entries up to {last}; entries up to {commit} are known to be committed, and recovery \
             commits the remaining {open}"
        ),
    }
}

fn lost(found: &Comparison) -> String {
    let why = match found.loss {
        Loss::Nothing => {
            let text = "no acknowledged writes, because the lost members were not a majority \
                        (assuming that no disk was rolled back)";
            return text.to_owned();
        }
        Loss::Cut => {
            let why = "the next entry makes a less-than or greater-than comparison with a \
                       corrupted value";
            return format!("every write after entry {}: {why}", found.last);
        }
        Loss::Gone => "the lost members were a majority and may have committed more entries",
        Loss::Unsynced => {
            "a survivor acknowledged entries before syncing them to disk, so entries that it \
             committed together with the lost members may be gone"
        }
    };
    format!("possibly every write acknowledged after entry {}, because {why}", found.last)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fates_in_json_are_those_of_earlier_releases() {
        let values = [Fate::Survived, Fate::Damaged, Fate::OtherDisk].map(|fate| fate_value(&fate));
        let released = [
            "its disk was reported",
            "its disk was reported and is unreadable",
            "reported with another disk or history than the recorded one",
        ];
        assert_eq!(values, released);
    }
}
