//! Five nodes in three regions, farther apart in one direction than in the other: without faults,
//! one leader has to be elected and to stay.
//!
//! In half of these worlds the outer regions never reach each other: only the node in the middle
//! reaches all others, and for every leader there is a node that does not hear it. Pre-votes
//! (thesis §9.6) and the refusal of votes while a leader is heard (§4.2.3) keep that node from
//! disturbing.
//!
//! Read next: `../network.rs`.

use raft_core::{Founding, NodeId, Role};

use super::Simulation;
use super::network::NetworkProfile;
use crate::choice::Site;
use crate::faults::parameters::Parameters;
use crate::oracle::{Check, Failure};

/// Nodes of these worlds.
pub(crate) const NODES: u64 = 5;

/// In which region each of them is.
const REGIONS: [usize; 5] = [0, 0, 1, 2, 2];

/// The region that reaches both others.
const MIDDLE: usize = 1;

/// After so many of the longest election timeouts one leader is found.
const SETTLED: u64 = 10;

/// Messages lost or damaged, in a million.
const LOSS_MAX: u64 = 10_000;

const MILLIS: u64 = 1_000_000;

impl Parameters {
    /// The same world, with nothing in it that may cost a leader its office.
    pub(crate) fn without_disturbance(mut self) -> Self {
        let profile = self.network;
        self.network = NetworkProfile {
            loss: profile.loss.min(LOSS_MAX),
            corrupt: profile.corrupt.min(LOSS_MAX),
            capacity: profile.capacity.max(1 << 8),
            ..profile
        };
        self.preferred = Vec::new();
        self
    }
}

impl Simulation {
    /// Every way from one region to another has its own length; some do not exist.
    pub(super) fn draw_regions(&mut self) {
        if !self.setup.fixed.is_regional {
            return;
        }
        let is_bridge = self.choices.chance(Site::Swarm, 500_000);
        // The strict rule waits, as it must, for initial members that can never be reached.
        if is_bridge && self.parameters.founding == Some(Founding::Unanimous) {
            self.parameters.founding = Some(Founding::Majority);
        }
        let far = self.parameters.heartbeat_ns * 2 / 5;
        let mut ways = [[0; 3]; 3];
        for (from, way) in ways.iter_mut().enumerate() {
            for (to, nanos) in way.iter_mut().enumerate().filter(|(to, _)| *to != from) {
                let exists = !is_bridge || from == MIDDLE || to == MIDDLE;
                *nanos = if exists { self.choices.spread(Site::Swarm, MILLIS, far) } else { 0 };
            }
        }
        let nodes = || (1..=NODES).filter_map(NodeId::new).zip(REGIONS);
        for (from, here) in nodes() {
            for (to, there) in nodes().filter(|(_, there)| *there != here) {
                match ways[here][there] {
                    0 => {
                        self.network.cut(from, to);
                    }
                    nanos => self.network.lengthen(from, to, nanos),
                }
            }
        }
    }

    /// When a leader has to be found, all nodes having started.
    fn settled_ns(&self) -> u64 {
        2 * self.parameters.fault_ns + SETTLED * self.parameters.election_max_ns()
    }

    /// A node has begun to lead.
    pub(super) fn check_stable_leader(&mut self, node: NodeId) -> Check {
        if !self.setup.fixed.is_regional || self.now < self.settled_ns() {
            return Ok(());
        }
        let text = format!("{node} begins to lead, and nothing has happened to the leader before");
        Err(Failure::on_node("one stable leader (thesis §9.6)", node, text))
    }

    /// There are no faults to end: a leader existed for the time it took to find it, and commits
    /// proposals. The run continues until that is certain.
    pub(super) fn end_regions(&mut self) -> Check {
        if self.now < 2 * self.settled_ns() {
            return Ok(());
        }
        self.group.is_finished = true;
        let mut processes = self.machines.iter().filter_map(|machine| machine.process());
        let leads = processes.any(|process| {
            let state = process.raft.state();
            // The no-op and the record of the disks are not all.
            matches!(state.role(), Role::Leader(_)) && state.commit_index().get() > NODES
        });
        if leads {
            return Ok(());
        }
        let text = "without any fault no leader commits";
        Err(Failure::new("one stable leader (thesis §9.6)", text))
    }
}
