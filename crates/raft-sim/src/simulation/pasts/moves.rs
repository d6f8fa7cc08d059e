//! A member moves to another machine, and then turns up away from its recorded address.
//!
//! The cluster records the move, and then loses so many voters that it needs the moved member for a
//! quorum. If the member comes back with its newest disk, the cluster has to elect a leader. If the
//! copy on its old machine comes back instead, the cluster must not.

use raft_core::{Change, NodeId};

use super::Stage;
use crate::choice::Site;
use crate::oracle::{Check, Failure};
use crate::simulation::Simulation;
use crate::simulation::network::machine_of;
use crate::trace::What;

/// How far the move of the member on `machine` has come.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Move {
    machine: usize,
    phase: Phase,
    /// When the phase began.
    since: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Recording,
    MovedBack,
    OldCopyRuns,
}

const OLD_ADDRESS: &str = "old machine";
const NEW_ADDRESS: &str = "new machine";

/// The length of a phase, in the longest election timeouts.
const PHASE_TIMEOUTS: u64 = 30;

impl Simulation {
    /// Copies the disk of a voter, which is the disk that stays on its old machine.
    pub(super) fn begin_move(&mut self, leader: usize) {
        let Some(state) = self.state(leader) else { return };
        let voters: Vec<NodeId> = state.membership().voters().iter().copied().collect();
        let machine = machine_of(*self.choices.pick(Site::Operator, &voters));
        self.copy_disk(machine);
        self.stage = Stage::Moving(Move { machine, phase: Phase::Recording, since: self.now });
    }

    pub(super) fn watch_move(&mut self, Move { machine, phase, since }: Move) -> Check {
        let node = self.machines[machine].id;
        let is_over = self.now > since + PHASE_TIMEOUTS * self.parameters.election_max_ns();
        let text = match (phase, self.serving_leader()) {
            (Phase::Recording, Some(leader)) if !is_over => {
                return self.record_move(machine, leader);
            }
            _ if !is_over => return Ok(()),
            (Phase::Recording, _) => "has moved, but the cluster doesn't record that",
            (Phase::MovedBack, None) => "has moved back with its newest disk, but gets no vote",
            (Phase::OldCopyRuns, Some(_)) => "has moved, but its old copy completes a quorum",
            (Phase::MovedBack, Some(_)) | (Phase::OldCopyRuns, None) => {
                self.group.is_finished = true;
                return Ok(());
            }
        };
        Err(Failure::on_node("identity", node, format!("{node} {text}")))
    }

    /// Whether `node` is running from the copy that it has left behind.
    pub(crate) fn is_old_copy(&self, node: NodeId) -> bool {
        matches!(self.stage, Stage::Moving(Move { machine, phase: Phase::OldCopyRuns, .. })
            if machine == machine_of(node))
    }

    /// Records the new address, and goes on once all running members know that it's committed.
    fn record_move(&mut self, machine: usize, leader: usize) -> Check {
        let node = self.machines[machine].id;
        let knows = |other: usize| {
            self.state(other).is_none_or(|state| {
                let settled = state.log().membership_at(state.commit_index());
                let member = settled.and_then(|settled| settled.members().get(&node));
                member.is_some_and(|member| member.address == NEW_ADDRESS)
            })
        };
        if (0..self.machines.len()).all(knows) && self.is_settled(leader) {
            return self.return_to_old_address(machine, leader);
        }
        self.request(leader, Change::UpdateAddress { node, address: NEW_ADDRESS.into() })
    }

    /// Leaves one voter less than a quorum running, and starts a disk at the member's old address.
    fn return_to_old_address(&mut self, machine: usize, leader: usize) -> Check {
        let node = self.machines[machine].id;
        let Some(state) = self.state(leader) else { return Ok(()) };
        let voters = state.membership().voters().clone();
        if !voters.contains(&node) || voters.len() == 1 {
            self.group.is_finished = true;
            return Ok(());
        }
        for other in voters.iter().filter(|voter| **voter != node).skip(voters.len() / 2) {
            self.power_off(machine_of(*other));
        }
        self.power_off(machine);
        let phase = *self.choices.pick(Site::Operator, &[Phase::MovedBack, Phase::OldCopyRuns]);
        if phase == Phase::OldCopyRuns {
            self.set_back(machine);
        }
        self.power_on(machine);
        self.record(|| What::Fault { nodes: vec![node], text: format!("incident: {phase:?}") });
        self.stage = Stage::Moving(Move { machine, phase, since: self.now });
        (0..self.machines.len()).filter(|other| *other != machine).try_for_each(|other| {
            self.with_raft(other, |raft, now| raft.handle_reached(now, node, OLD_ADDRESS.into()))
        })
    }
}
