//! Builds the metrics of a node with many groups.
//!
//! A time series for each group would overwhelm a monitoring system once there are thousands of
//! groups. So a node exports totals over all of its groups, and names only the few groups that need
//! attention. For example, if 25 of 4,000 groups have no leader, `raft_groups_without_leader` is
//! 25, and `raft_group_without_leader` has a sample for 10 of them.
//!
//! A counter must never decrease, but replicas come and go. When a replica stops, the node adds its
//! final counts to [`Totals`], so they remain part of the sums.

use std::cmp::Reverse;
use std::sync::atomic::Ordering;

use raft_core::{GroupId, Status};

use crate::groups::group_host::GroupHost;
use crate::groups::monitoring::{GroupInfo, GroupState};
use crate::handle::raft::Raft;
use crate::metrics::families::Family;
use crate::metrics::list::of_node;

/// The most groups that a metric with a `group` label lists.
const LABELED_GROUPS_MAX: usize = 10;

/// The values of the `state` label. Each one is exported even if no group is in that state.
const STATE_LABELS: [&str; 5] = ["not_started", "starting", "waiting", "running", "stopped"];

impl GroupHost {
    /// Returns this node's metrics, for use in an exporter.
    ///
    /// The metrics cover the node's disk and connections and include totals over all groups. Three
    /// gauges have a `group` label. They list up to ten groups each that are lagging, have no
    /// leader, or can't compact their log.
    ///
    /// | Gauge | Meaning |
    /// |---|---|
    /// | `raft_groups{state}` | Groups by state, such as `running` or `waiting` (for data) |
    /// | `raft_groups_led` | Groups that this node leads |
    /// | `raft_groups_without_leader` | Groups that have no known leader or aren't running |
    /// | `raft_groups_with_trouble` | Groups in which a health condition keeps a node out |
    /// | `raft_groups_keeping_log` | Groups that can't compact their log |
    /// | `raft_group_lag_entries{group}` | Committed entries that a replica lacks |
    /// | `raft_group_without_leader{group}` | 1 if it has no known leader or isn't running |
    /// | `raft_group_kept_log_bytes{group}` | Size of a group's log that can't be compacted |
    ///
    /// The other states are `starting`, `not_started`, and `stopped`.
    pub fn families(&self) -> Vec<Family> {
        let groups = self.list();
        let mut families = self.shared_resource_families();

        let mut totals = self.inner.totals.lock().clone();
        let mut waiting_callers = 0;
        let mut lags = Vec::new();
        for group in self.running() {
            let status = group.node.shared.status.borrow();
            totals.add(&status);
            waiting_callers += group.node.shared.tickets.len() as u64;
            lags.push((group.group(), lag_entries(&group, &status)));
        }
        families.extend(totals.families());
        families.push(
            Family::gauge("raft_waiting_callers", "Proposals and reads in progress.")
                .is(waiting_callers),
        );
        families.extend(self.group_count_families(&groups));

        // These are the groups whose entries were copied forward to free old log segments.
        let kept_bytes = self.inner.resources.disk.state().moved.lock().clone();
        families.extend([
            Family::gauge("raft_groups_keeping_log", "Groups that cannot compact their log.")
                .is(kept_bytes.len() as u64),
            worst_groups(
                "raft_group_lag_entries",
                "Committed entries that this node has not yet applied, or that a follower has not \
                 yet stored.",
                lags,
            ),
            worst_groups(
                "raft_group_without_leader",
                "1 if the group has no known leader or is not running.",
                groups.iter().map(|group| (group.id, u64::from(group.leader.is_none()))),
            ),
            worst_groups(
                "raft_group_kept_log_bytes",
                "Size of the portion of a group's log that cannot be compacted.",
                kept_bytes,
            ),
        ]);
        families
    }

    /// Publishes the metrics from [`families`](Self::families) to the global recorder of the
    /// `metrics` crate, like [`Metrics::publish`](crate::monitoring::Metrics::publish). When a
    /// group drops out of a gauge that has a `group` label, its value is set to zero.
    #[cfg(feature = "metrics")]
    pub fn publish_metrics(&self) {
        let families = self.families();
        let labeled = families.iter().filter(|family| family.name.starts_with("raft_group_"));
        // The recorder keeps a gauge's last value forever. So we first reset every group that we
        // listed last time, and the current values then overwrite the ones that still apply.
        let mut resets =
            std::mem::replace(&mut self.inner.totals.lock().published, labeled.cloned().collect());
        for sample in resets.iter_mut().flat_map(|family| &mut family.samples) {
            sample.value = 0.0;
        }
        crate::metrics::exporter::publish(&[resets, families].concat());
    }

    /// Returns the metrics of the disk, the snapshots, and the connections.
    fn shared_resource_families(&self) -> Vec<Family> {
        let resources = &self.inner.resources;
        let disk = resources.disk.state();
        let network = resources.transport.stats();
        let snapshots = resources.opened.manager.stats();
        let snapshot_age = snapshots.newest.map(|newest| newest.age(resources.opened.clock.now()));
        of_node(&resources.stages, &network, &disk, &snapshots, snapshot_age.unwrap_or_default())
    }

    /// Returns the gauges that count groups by their state, leader, and health.
    fn group_count_families(&self, groups: &[GroupInfo]) -> [Family; 4] {
        let count = |is_counted: &dyn Fn(&GroupInfo) -> bool| {
            groups.iter().filter(|group| is_counted(group)).count() as u64
        };
        let add_state = |family: Family, label: &'static str| {
            family.with(&[("state", label)], count(&|group| state_label(&group.state) == label))
        };
        [
            Family::gauge("raft_groups", "Groups on this node, by state.")
                .each(STATE_LABELS, add_state),
            Family::gauge("raft_groups_led", "Groups that this node leads.")
                .is(count(&|group| group.leader == Some(self.id()))),
            Family::gauge(
                "raft_groups_without_leader",
                "Groups that have no known leader or are not running.",
            )
            .is(count(&|group| group.leader.is_none())),
            Family::gauge(
                "raft_groups_with_trouble",
                "Groups in which a health condition keeps a node from participating.",
            )
            .is(count(&|group| !group.troubles.is_empty())),
        ]
    }
}

/// The sums of several replicas' counters.
#[derive(Clone, Debug, Default)]
pub(super) struct Totals {
    leader_changes: u64,
    forwarded: u64,
    proposals_failed: u64,
    reads: u64,
    /// The gauges with a `group` label from the last call to `publish_metrics`.
    #[cfg(feature = "metrics")]
    published: Vec<Family>,
}

impl Totals {
    /// Adds one replica's counters.
    pub(super) fn add(&mut self, status: &Status) {
        self.leader_changes += status.counters.leader_changes;
        self.forwarded += status.counters.forwarded;
        self.proposals_failed += status.counters.proposals_failed;
        self.reads += status.counters.reads;
    }

    fn families(&self) -> [Family; 4] {
        [
            Family::counter(
                "raft_leader_changes_total",
                "Number of leader changes seen by this node. Losing the leader counts as a change.",
            )
            .is(self.leader_changes),
            Family::counter("raft_forwarded_total", "Proposals forwarded to the leader.")
                .is(self.forwarded),
            Family::counter(
                "raft_proposals_failed_total",
                "Proposals that were rejected or whose outcome is unknown.",
            )
            .is(self.proposals_failed),
            Family::counter("raft_reads_total", "Linearizable reads that were confirmed.")
                .is(self.reads),
        ]
    }
}

/// Returns how far the slowest part of a group trails its commit index. That part is either this
/// node's state machine or, if this node is the leader, one of the followers.
fn lag_entries(group: &Raft, status: &Status) -> u64 {
    let shared = &group.node.shared;
    let slowest_follower = status.progress.iter().map(|(_, follower)| follower.match_index).min();
    let done = shared.applied().min(slowest_follower.unwrap_or(status.last.index));
    shared.committed.load(Ordering::Acquire).saturating_sub(done.get())
}

/// Returns a state's entry in [`STATE_LABELS`].
const fn state_label(state: &GroupState) -> &'static str {
    match state {
        GroupState::NotStarted => "not_started",
        GroupState::Starting => "starting",
        GroupState::Waiting => "waiting",
        GroupState::Running => "running",
        GroupState::Stopped { .. } => "stopped",
    }
}

/// Builds a gauge with a `group` label that lists the groups with the largest nonzero values.
fn worst_groups(
    name: &'static str,
    help: &'static str,
    values: impl IntoIterator<Item = (GroupId, u64)>,
) -> Family {
    let mut values: Vec<_> = values.into_iter().filter(|(_, value)| *value > 0).collect();
    values.sort_by_key(|(_, value)| Reverse(*value));
    values.truncate(LABELED_GROUPS_MAX);
    Family::gauge(name, help)
        .each(values, |family, (group, value)| family.with(&[("group", &group.to_string())], value))
}
