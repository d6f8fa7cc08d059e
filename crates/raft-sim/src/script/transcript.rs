//! The transcript of a script: one line for each thing that a node does.
//!
//! The simulation calls these methods in every run. Without a script they record nothing.

use std::collections::BTreeMap;

use raft_core::{Apply, Message, Notice, Persist, RaftNode};

use super::command::JobKind;
use super::notation;
use crate::oracle::WriteSummary;
use crate::simulation::Simulation;

/// The id and term of a node: `n1@4`.
fn short(raft: &RaftNode) -> String {
    let status = raft.status();
    format!("{}@{}", status.id, status.term)
}

/// The id, term and role of a node: `n1@4 leader`.
pub(super) fn name(raft: &RaftNode) -> String {
    format!("{} {}", short(raft), notation::role(&raft.status()))
}

impl Simulation {
    /// Adds a line to the transcript, if a script is played.
    pub(super) fn line(&mut self, line: String) {
        if let Some(script) = &mut self.script {
            script.transcript.push(line);
        }
    }

    /// Adds a line about a running node, which begins with its id and term: `n1@4 …`.
    pub(crate) fn narrate(&mut self, machine: usize, does: impl FnOnce(&RaftNode) -> String) {
        if self.script.is_some()
            && let Some(process) = self.machines[machine].process()
        {
            let line = format!("{} {}", short(&process.raft), does(&process.raft));
            self.line(line);
        }
    }

    /// Records a sent message, or its loss on a cut link.
    pub(crate) fn narrate_message(&mut self, message: &Message, is_cut: bool) {
        let Some(script) = &mut self.script else { return };
        script.sends(message);
        if is_cut {
            self.lose(message, "the link is cut");
        } else {
            self.line(notation::message(message));
        }
    }

    /// Records that a message never arrives.
    pub(super) fn lose(&mut self, message: &Message, why: &str) {
        self.line(format!("✗ {} is lost: {why}", notation::message(message)));
    }

    /// How many messages a node has dropped, by reason; empty if no script is played.
    pub(crate) fn unheard(&self, machine: usize) -> BTreeMap<&'static str, u64> {
        let process = self.machines[machine].process().filter(|_| self.script.is_some());
        process.map(|process| process.raft.status().counters.dropped).unwrap_or_default()
    }

    /// Records that a node dropped a message, if one of its counters has changed since `before`.
    pub(crate) fn narrate_unheard(
        &mut self,
        machine: usize,
        message: &Message,
        before: &BTreeMap<&'static str, u64>,
    ) {
        let (name, from) = (message.body.name(), message.from.node);
        for (reason, count) in self.unheard(machine) {
            if before.get(reason) != Some(&count) {
                self.narrate(machine, |_| format!("ignores {name} of {from}: {reason}"));
            }
        }
    }

    /// Records the start of a write that only a command will finish.
    pub(crate) fn narrate_held_write(&mut self, machine: usize, persist: &Persist) {
        if self.is_held(machine, JobKind::Disk) && !persist.is_empty() {
            let before = self.writes(machine).next_back().map(Persist::hard_state);
            let image = &self.group.oracle.images[machine];
            let text = WriteSummary::new(persist).describe(image, before.unwrap_or(image.hard));
            self.narrate(machine, |_| format!("⇢ disk {text}"));
        }
    }

    /// Records the entries that the state machine applies, and the callers that are answered.
    pub(crate) fn narrate_apply(&mut self, machine: usize, apply: &Apply) {
        if self.script.is_none() {
            return;
        }
        let entries = apply.entries();
        self.narrate(machine, |_| {
            format!("applies {}", notation::list(entries.iter().map(|entry| entry.id)))
        });
        for (index, ticket) in apply.tickets() {
            let entry = entries.iter().find(|entry| entry.id.index == *index);
            let entry = entry.expect("a ticket comes with its entry");
            self.narrate(machine, |_| format!("answers t{ticket}: {entry:?}"));
        }
    }

    /// Records a notice of a node to its host.
    pub(crate) fn narrate_notice(&mut self, machine: usize, notice: &Notice) {
        let (Some(script), Some(process)) = (&mut self.script, self.machines[machine].process())
        else {
            return;
        };
        let raft = &process.raft;
        let does = match notice {
            Notice::RoleChanged { .. } => {
                let now = name(raft);
                let before = std::mem::replace(&mut script.names[machine], now.clone());
                if before != now && !before.is_empty() {
                    script.transcript.push(format!("{before} ⇨ {now}"));
                }
                return;
            }
            Notice::ReadReady { ticket, index, age } => {
                let is_applied = raft.state().last_applied() >= *index;
                let wait = if is_applied { "" } else { ", once that is applied" };
                let old = if age.is_zero() { String::new() } else { format!(", {age:?} old") };
                format!("may read for t{ticket} at {index}{wait}{old}")
            }
            Notice::ReadFailed { ticket, error } => format!("gives up t{ticket}, a read: {error}"),
            Notice::Dropped { ticket } => format!("drops t{ticket}: its outcome is unknown"),
            Notice::Refused { ticket, reason } => {
                format!("refuses t{ticket}: not applied ({})", notation::refusal(*reason))
            }
            Notice::MembershipChanged { membership } => {
                format!("members {}", notation::membership(membership))
            }
            Notice::MembershipCommitted { membership } => {
                format!("members {} are committed", membership.id())
            }
            Notice::EntryRepaired { id } => format!("has a copy of {id}"),
            Notice::RosterChanged => {
                let nodes: Vec<String> = raft.peer_list().keys().map(ToString::to_string).collect();
                format!("reaches {}", nodes.join(" "))
            }
            Notice::TransferFailed { to } => format!("ends the transfer to {to}"),
            Notice::DiskStalled => "steps down: its disk is stalled".into(),
            Notice::SnapshotTaken { snapshot } => {
                format!("has a snapshot of {}", snapshot.last_included)
            }
            Notice::SnapshotFailed => "could take no snapshot".into(),
            Notice::PeerRefused { peer, reason } => {
                format!("refuses messages of {}: {reason:?}", peer.node)
            }
            Notice::Violation(violation) => format!("accuses: {violation:?}"),
        };
        self.narrate(machine, |_| does);
    }
}
