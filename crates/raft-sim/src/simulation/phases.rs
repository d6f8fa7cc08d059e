//! Works out what a node is doing, so that faults can be aimed at rare moments and counted by them.

use raft_core::{Role, RoleName};

use super::Simulation;
use super::machine::{DiskWork, Stage};
use super::network::machine_of;
use crate::coverage::{Phase, Phases};

impl Simulation {
    /// The phases that the node of a machine is in, for aiming faults and for coverage.
    pub(crate) fn phases(&self, machine: usize) -> Phases {
        let target = &self.machines[machine];
        let none = Phases::default();
        let process = match &target.stage {
            Stage::Down => return none,
            Stage::Recovering(_) => return none.with(Phase::Recovery),
            Stage::Stopping => return none.with(Phase::Stopping),
            Stage::Up(_) => target.process(),
        };
        let Some(process) = process else { return none };
        let state = process.raft.state();
        let commit = state.commit_index();
        let role = match (state.role(), target.role) {
            (Role::Leader(_), _) if state.log().term_at(commit) == Some(state.current_term()) => {
                Phase::Leader
            }
            (Role::Leader(_), _) => Phase::NewLeader,
            (Role::Candidate(_), RoleName::PreCandidate) => Phase::PreCandidate,
            (Role::Candidate(_), _) => Phase::Candidate,
            (Role::Follower(_), _) => Phase::Follower,
        };
        let led =
            target.led_until.is_some_and(|until| self.now <= until + self.parameters.heartbeat_ns)
                && !matches!(state.role(), Role::Leader(_));
        let len = self.group.oracle.images[machine_of(target.id)].log.len();
        let truncates = target.being_written().iter().any(|summary| summary.truncates(len));
        let work = target.host().and_then(|host| host.disk_work.as_ref());
        let begins = matches!(work, Some((_, DiskWork::Wrote { begins: true, .. })));
        let is_transferring = target.is_transferring && matches!(state.role(), Role::Leader(_));
        none.with(role)
            .with_if(state.membership().is_joint(), Phase::Joint)
            .with_if(is_transferring, Phase::Transferring)
            .with_if(process.is_capturing, Phase::Capturing)
            .with_if(process.fetch.is_some(), Phase::Installing)
            .with_if(led, Phase::SteppingDown)
            .with_if(truncates, Phase::Truncating)
            .with_if(begins, Phase::SegmentRoll)
    }
}
