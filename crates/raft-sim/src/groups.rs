//! `run_groups`: runs a seed with several groups on the same machines.

use std::fmt;
use std::ops::AddAssign;

use raft_core::InMemoryStateMachine;

use crate::choice::{Choices, mix};
use crate::model::MapModel;
use crate::simulation::Simulation;
use crate::workload::Registers;
use crate::{Plan, runner};

/// The counters of a run with many groups.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupsRun {
    /// Number of groups.
    pub groups: u64,
    /// Number of events.
    pub events: u64,
    /// Entries that were committed, of all groups.
    pub committed: u64,
    /// How often a machine stopped.
    pub crashes: u64,
    /// How often a node left a group.
    pub departures: u64,
}

impl AddAssign for GroupsRun {
    fn add_assign(&mut self, other: Self) {
        self.groups += other.groups;
        self.events += other.events;
        self.committed += other.committed;
        self.crashes += other.crashes;
        self.departures += other.departures;
    }
}

impl fmt::Display for GroupsRun {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { groups, events, committed, crashes, departures } = self;
        write!(
            f,
            "{groups} groups, {events} events, {committed} entries, {crashes} crashes, \
             {departures} departures"
        )
    }
}

/// Runs a seed with two to four groups, under all faults and checks. The same seed gives the same
/// run.
///
/// # Errors
///
/// What was broken, with the group and the node.
pub fn run_groups(seed: u64) -> Result<GroupsRun, String> {
    let groups = 2 + mix(seed) % 3;
    let plan = Plan::new(InMemoryStateMachine::new, Registers::default());
    let plan = plan.model(MapModel).groups(groups).events(EVENTS);
    let mut simulation = Simulation::new(Choices::random(seed), plan.setup());
    let run = runner::run(&mut simulation);
    if let Some(failure) = run.failure {
        return Err(failure.to_string());
    }
    let (events, committed) = (run.events, run.committed as u64);
    Ok(GroupsRun {
        groups,
        events,
        committed,
        crashes: simulation.crashes,
        departures: simulation.departures,
    })
}

/// Events with faults for each group, before everything is healed.
const EVENTS: u64 = 3_000;
