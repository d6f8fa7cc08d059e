//! What a cluster with a past has to keep, whatever some of its disks hold.
//!
//! * While a member with data can be reached or calls, no second cluster serves.
//! * No write is lost while a member that knows of its commit is connected.
//! * A connected quorum of intact disks keeps serving, and keeps every write.
//! * Healing restores the number of failures that the cluster survives, and members report it.
//! * Leader and membership come to rest. A member that cannot serve names the cause.

use raft_core::{EntryId, Membership, NodeId, RaftState, Term};

use super::incidents::{Incident, Sickness};
use crate::oracle::members::{is_quorum, recorded};
use crate::oracle::{Check, Failure};
use crate::simulation::Simulation;
use crate::simulation::network::machine_of;

impl Simulation {
    /// Checks that a new leader has all that the connected members know to be committed.
    pub(crate) fn check_witnesses(&self, leader: usize) -> Check {
        if self.parameters.past.is_none() {
            return Ok(());
        }
        let (node, oracle) = (self.machines[leader].id, &self.group.oracle);
        let own = &oracle.images[leader].hashes;
        for (witness, other) in self.machines.iter().enumerate() {
            let calls = self.lists(witness, node) || own.is_empty() && self.names(witness, leader);
            let since = other.installation.started_at.max(other.installation.resolves_at);
            let is_connected = self.now > since + 2 * self.parameters.election_max_ns()
                && calls
                && self.reaches(leader, witness);
            // Logs that have forked already cannot be brought together by an election.
            let is_ahead = oracle.images[witness].hashes.starts_with(own);
            if let Some(entry) =
                oracle.lacked_by(node, other.id).filter(|_| is_connected && is_ahead)
            {
                let (name, does) = match own[..] {
                    [] => ("one history", "begins a second cluster"),
                    _ => ("durability", "leads"),
                };
                let text = format!(
                    "{node} {does} without entry {entry}, although {} is connected and knows it \
                     to be committed",
                    other.id
                );
                return Err(Failure::on_node(name, node, text));
            }
        }
        Ok(())
    }

    pub(super) fn terms_and_memberships(&self) -> Vec<Option<(Term, EntryId)>> {
        let summary = |state: &RaftState| (state.current_term(), state.membership().id());
        (0..self.machines.len()).map(|machine| self.state(machine).map(summary)).collect()
    }

    /// Checks that old disks haven't stopped a quorum that has kept its own.
    pub(super) fn check_intact_quorum_serves(&self, incident: &Incident) -> Check {
        let is_intact = |node| !incident.forgetful.contains(&machine_of(node));
        let is_stopped = |machine: &usize| {
            self.machines[*machine].process().is_some_and(|it| it.raft.is_stopped())
                && self.serves(*machine)
                && self.group.oracle.images[*machine].hashes.starts_with(&incident.committed)
        };
        match (0..self.machines.len()).find(is_stopped) {
            Some(leader) if is_quorum(&incident.membership, is_intact) => {
                let node = self.machines[leader].id;
                Err(Failure::on_node("verdict", node, format!("{node} stops an intact quorum")))
            }
            Some(_) | None => Ok(()),
        }
    }

    pub(super) fn check_outcome(&self, incident: &Incident) -> Check {
        if let Some(text) = self.unheeded_verdict() {
            return Err(Failure::new("verdict", text));
        }
        let fail = |text: String| Err(Failure::new("healing", text));
        let is_well = |machine: &usize| {
            self.state(*machine).is_some() && incident.sick.is_none_or(|(sick, _)| sick != *machine)
        };
        let well: Vec<usize> = (0..self.machines.len()).filter(is_well).collect();
        let has_trouble = |machine: &usize| {
            self.machines[*machine].process().is_some_and(|it| !it.raft.troubles().is_empty())
        };
        let (now, before) = (self.terms_and_memberships(), &incident.membership);
        if incident.healed.as_ref() != Some(&now) {
            return fail(format!("the cluster does not rest: {:?}, then {now:?}", incident.healed));
        }
        let keeps_all = |machine: &usize| {
            self.serves(*machine)
                && self.group.oracle.images[*machine].hashes.starts_with(&incident.committed)
        };
        let Some(leader) = (0..self.machines.len()).find(keeps_all) else {
            let is_intact = |it: &usize| well.contains(it) && !incident.forgetful.contains(it);
            if is_quorum(before, |node| is_intact(&machine_of(node))) {
                return fail(format!("the intact quorum of {before} does not serve its writes"));
            }
            let runs = |node| well.contains(&machine_of(node));
            // If all disks went back to voters that have gone, those only seem to be down.
            let knows_quorum = |it: &usize| {
                self.has_data(*it)
                    && self.state(*it).is_some_and(|it| is_quorum(it.membership(), runs))
            };
            let all_run =
                before.voters().iter().copied().all(runs) && well.iter().any(knows_quorum);
            let is_mute = !well.iter().any(has_trouble);
            if all_run && is_mute && self.serving_leader().is_none() {
                return fail(
                    "all voters run without a leader, and none names the cause".to_owned(),
                );
            }
            return Ok(());
        };
        if matches!(incident.sick, Some((_, Sickness::Links))) {
            return Ok(());
        }
        let id = self.machines[leader].id;
        let (working, others): (Vec<usize>, _) =
            well.iter().partition(|it| self.state(**it).is_some_and(|it| it.leader() == Some(id)));
        // A member with data may have begun another log while it was alone.
        if let Some(empty) = others.iter().find(|it| !self.has_data(**it)) {
            return fail(format!(
                "{} stays empty beside the leader {id}",
                self.machines[*empty].id
            ));
        }
        self.check_tolerance(leader, &working, before)
    }

    fn check_tolerance(&self, leader: usize, working: &[usize], before: &Membership) -> Check {
        let Some(membership) = self.state(leader).map(RaftState::membership) else { return Ok(()) };
        let works = |node: &NodeId| {
            working.contains(&machine_of(*node))
                && recorded(membership, *node) == self.machines[machine_of(*node)].incarnation
        };
        let voters = membership.voters();
        let survives =
            voters.iter().filter(|it| works(it)).count().saturating_sub(voters.len() / 2 + 1);
        let limit = self.parameters.healing.and_then(|it| it.voters_max).unwrap_or(usize::MAX);
        let possible = working.len().min(before.voters().len()).min(limit).saturating_sub(1) / 2;
        if survives < possible && working.len() + 1 >= before.voters().len() {
            let text =
                format!("{membership} survives {survives} failures, and could survive {possible}");
            return Err(Failure::new("healing", text));
        }
        let unhealthy: Vec<NodeId> = voters.iter().copied().filter(|it| !works(it)).collect();
        let errs =
            |it: &&usize| self.state(**it).is_some_and(|it| it.unhealthy_voters() != unhealthy);
        working.iter().find(errs).map_or(Ok(()), |machine| {
            let node = self.machines[*machine].id;
            let text = format!("{node} does not report {unhealthy:?} as the unhealthy voters");
            Err(Failure::on_node("healing", node, text))
        })
    }
}
