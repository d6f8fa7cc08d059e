//! The commands of a script that print a state and change nothing.

use raft_core::{EntryId, Index, Log, NodeId};

use super::notation;
use super::player::{Outcome, opened};
use crate::simulation::Simulation;

impl Simulation {
    pub(super) fn print_wire(&mut self) {
        let script = self.script();
        let messages = script.wire.iter().map(|packet| notation::message(&opened(packet)));
        script.transcript.extend(messages);
    }

    pub(super) fn print_all(&mut self) -> Outcome {
        self.nodes().into_iter().try_for_each(|node| self.print_status(node))
    }

    pub(super) fn print_status(&mut self, node: NodeId) -> Outcome {
        let machine = self.find_machine(node)?;
        let line = self.machines[machine].process().map_or_else(
            || format!("{node} is down"),
            |process| {
                let troubles = process.raft.troubles().into_iter().map(|trouble| {
                    let node = trouble.node().map(|node| format!("({node})")).unwrap_or_default();
                    [" ", trouble.name(), &node].concat()
                });
                notation::status(&process.raft.status())
                    + &begins(process.raft.state().log())
                    + &troubles.collect::<String>()
            },
        );
        self.line(line);
        Ok(())
    }

    /// Prints the log after its base, with a bar after what is committed.
    pub(super) fn print_log(&mut self, node: NodeId) -> Outcome {
        let raft = self.running(node)?;
        let (log, commit) = (raft.state().log(), raft.state().commit_index());
        let id = |index: u64| {
            let index = Index::new(index);
            log.term_at(index).map(|term| EntryId::new(term, index))
        };
        let first = log.base().index.next().get();
        let committed = notation::list((first..=commit.get()).filter_map(id));
        let open = notation::list((commit.get() + 1..=log.last().index.get()).filter_map(id));
        let line = format!("{node} log{} [{committed} | {open}]", begins(log));
        self.line(line.replace("[ ", "[").replace(" ]", "]"));
        Ok(())
    }

    /// Prints what a restart would find, and how many writes are not finished.
    pub(super) fn print_disk(&mut self, node: NodeId) -> Outcome {
        let machine = self.find_machine(node)?;
        let image = &self.group.oracle.images[machine];
        let vote = image.hard.voted_for.map_or_else(|| "nobody".into(), |vote| vote.to_string());
        let ids = (1..).zip(&image.log).map(|(index, term)| EntryId::new(*term, Index::new(index)));
        let (before, log): (Vec<_>, Vec<_>) = ids.partition(|id| id.index <= image.base);
        let after = before.last().map_or_else(String::new, |base| format!(" after={base}"));
        let open = self.writes(machine).filter(|persist| !persist.is_empty()).count();
        let writing = if open == 0 { String::new() } else { format!(" writing={open}") };
        let (term, log) = (image.hard.term, notation::list(log));
        self.line(format!("{node} disk term={term} vote={vote}{after} [{log}]{writing}"));
        Ok(())
    }

    /// Prints the membership that this node has.
    pub(super) fn print_members(&mut self, node: NodeId) -> Outcome {
        let state = self.running(node)?.state();
        let membership = state.membership();
        let open = membership.id().index > state.commit_index();
        let open = if open { ", not committed" } else { "" };
        let line = format!("{node} members {}{open}", notation::membership(membership));
        self.line(line);
        Ok(())
    }
}

/// Describes where a log begins and what its snapshot covers; empty without a snapshot.
fn begins(log: &Log) -> String {
    log.snapshot().map_or_else(String::new, |snapshot| {
        format!(" after={} snapshot={}", log.base(), snapshot.last_included)
    })
}
