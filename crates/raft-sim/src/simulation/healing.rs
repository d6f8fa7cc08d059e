//! The checks of leaders that repair their groups.
//!
//! * A leader readmits no disk that the oracle has not seen on that machine, and acts only after
//!   the silence that its settings ask for.
//! * Once the faults have ended, every member that runs with another disk is readmitted, and no
//!   dead voter keeps its vote beside a spare that works.

use raft_core::{Decision, Membership, NodeId, ProgressStatus, Promotion};

use super::Simulation;
use super::liveness::promoted;
use super::network::machine_of;
use crate::oracle::members::recorded;
use crate::oracle::{Check, Failure};
use crate::trace::What;

impl Simulation {
    /// Checks a change that a leader has begun by itself.
    pub(super) fn check_decision(&mut self, machine: usize, decision: Decision) -> Check {
        let leader = self.machines[machine].id;
        self.record(|| What::Client { node: leader, text: decision.to_string() });
        let healing = self.parameters.healing.unwrap_or_default();
        let is_right = match decision {
            Decision::Readmit { node, incarnation, silence } => {
                silence >= healing.readmit_after && self.group.oracle.has_had(node, incarnation)
            }
            Decision::Exchange { silence, .. } | Decision::Demote { silence, .. } => {
                silence >= healing.exchange_after
            }
            Decision::Promote { .. } | _ => true,
        };
        if is_right {
            return Ok(());
        }
        Err(Failure::on_node(
            "healing",
            leader,
            format!("{leader} is {decision}, with {healing:?}"),
        ))
    }

    /// Whether the learners that would be promoted automatically are spares.
    pub(super) fn has_all_voters(&self, membership: &Membership) -> bool {
        let max = self.parameters.healing.and_then(|healing| healing.voters_max);
        max.is_some_and(|max| membership.voters().len() >= max)
    }

    /// The memberships that a leader may still bring about, before it hears of the voters that it
    /// takes for dead.
    pub(super) fn possible_exchanges(&self) -> Vec<Membership> {
        let mut possible = Vec::new();
        for process in self.machines.iter().filter_map(|machine| machine.process()) {
            let status = process.raft.status();
            let present = &status.membership;
            let is_doubtful = |it: &&(NodeId, ProgressStatus)| {
                self.parameters.healing.is_some()
                    && (!it.1.in_contact || it.1.match_index < status.last.index)
            };
            for (voter, _) in status.progress.iter().filter(is_doubtful) {
                let plan = Promotion::Replaces(*voter);
                // A voter that replaces itself only loses its vote.
                let is_even = present.voters().len().is_multiple_of(2);
                let spares = present.promotions().keys().chain(is_even.then_some(voter));
                possible.extend(spares.filter_map(|spare| promoted(present, [(spare, &plan)])));
            }
        }
        possible
    }

    /// Describes a repair that the leader owes. `others` are the machines outside the core that run
    /// and reach all.
    pub(super) fn unhealed(&self, core: &[usize], others: &[usize]) -> Option<String> {
        let group = self.group.oracle.membership();
        self.parameters.healing.filter(|_| group.history().is_some())?;
        let unadmitted = others.iter().map(|machine| &self.machines[*machine]).find(|machine| {
            machine.process().is_some()
                && self.founding_of(machine_of(machine.id)).is_some()
                && recorded(group, machine.id).is_some_and(|disk| Some(disk) != machine.incarnation)
        });
        if let Some(machine) = unadmitted {
            return Some(format!(
                "{} has another disk, and is not readmitted in {group}",
                machine.id
            ));
        }
        let works = |(node, plan): &(&NodeId, &Promotion)| {
            **plan == Promotion::Automatic && core.contains(&machine_of(**node))
        };
        let (spare, _) = group.promotions().iter().find(works)?;
        let dead = group.voters().iter().find(|voter| self.machines[machine_of(**voter)].is_out);
        let dead = dead?;
        Some(format!("{dead} is dead, and the spare {spare} does not get its vote in {group}"))
    }
}
