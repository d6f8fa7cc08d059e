//! Five nodes in three regions, without faults: one leader has to be elected and to stay.
//!
//! The delay between two regions depends on the direction. In half of the runs the outer regions
//! never reach each other, and only the node in the middle reaches all others. Pre-votes (thesis
//! §9.6) and the refusal of votes while a leader is heard (§4.2.3) keep the nodes that do not hear
//! the leader from disturbing it.

use raft_core::{NodeId, Role};

use super::Simulation;
use super::network::NetworkProfile;
use crate::choice::Site;
use crate::faults::parameters::Parameters;
use crate::oracle::{Check, Failure};

/// The number of nodes.
pub(crate) const NODES: u64 = 5;

/// The region of each node.
const REGIONS: [usize; 5] = [0, 0, 1, 2, 2];

/// The region that reaches both others.
const MIDDLE: usize = 1;

/// A leader must be elected within this many of the longest election timeouts.
const SETTLED: u64 = 10;

/// Limit of the messages that are lost, and of those that are damaged, in a million.
const LOSS_MAX: u64 = 10_000;

const MILLIS: u64 = 1_000_000;

impl Parameters {
    /// Returns these parameters without the settings that could make a leader step down.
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
    /// Draws the delay from each region to each other one, and cuts the links that do not exist.
    pub(super) fn draw_regions(&mut self) {
        if !self.setup.fixed.is_regional {
            return;
        }
        let is_bridge = self.choices.chance(Site::Swarm, 500_000);
        // Otherwise the nodes would wait forever for the initial members that they can't reach.
        self.parameters.is_confirmed_new |= is_bridge;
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

    /// The time by which all nodes have started and a leader must be elected.
    fn settled_ns(&self) -> u64 {
        2 * self.parameters.fault_ns + SETTLED * self.parameters.election_max_ns()
    }

    /// Fails if a node becomes leader after the first election should have settled.
    pub(super) fn check_stable_leader(&mut self, node: NodeId) -> Check {
        if !self.setup.fixed.is_regional || self.now < self.settled_ns() {
            return Ok(());
        }
        let text = format!("{node} begins to lead, and nothing has happened to the leader before");
        Err(Failure::on_node("one stable leader (thesis §9.6)", node, text))
    }

    /// Ends the run at twice `settled_ns`, and checks that a leader has committed proposals by
    /// then.
    pub(super) fn end_regions(&mut self) -> Check {
        if self.now < 2 * self.settled_ns() {
            return Ok(());
        }
        self.group.is_finished = true;
        let mut processes = self.machines.iter().filter_map(|machine| machine.process());
        let leads = processes.any(|process| {
            let state = process.raft.state();
            // The bound shows that more is committed than the no-op and the records of the disks.
            matches!(state.role(), Role::Leader(_)) && state.commit_index().get() > NODES
        });
        if leads {
            return Ok(());
        }
        let text = "without any fault no leader commits";
        Err(Failure::new("one stable leader (thesis §9.6)", text))
    }
}
