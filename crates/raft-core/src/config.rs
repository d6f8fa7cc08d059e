//! The settings of a node. Validation reports all violations at once.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;

use crate::{ClusterId, ConfigError, Founding, Healing, Member, NodeId, SnapshotPolicy};

/// Configuration of a node.
///
/// ```
/// use core::time::Duration;
/// use raft_core::RaftConfig;
///
/// let config = RaftConfig::new(1, vec![2, 3])
///     .with_heartbeat_interval(Duration::from_millis(50))
///     .with_election_timeout(Duration::from_millis(150), Duration::from_millis(300));
/// assert!(config.validate().is_ok());
///
/// let wrong = config.with_heartbeat_interval(Duration::from_millis(200)).validate();
/// assert!(wrong.unwrap_err().to_string().starts_with("heartbeat_interval 200ms: at most half"));
/// ```
#[derive(Clone, Debug, Hash)]
#[expect(clippy::struct_excessive_bools, reason = "each is a setting of its own")]
pub struct RaftConfig {
    pub(crate) id: u64,
    pub(crate) members: BTreeMap<u64, Member>,
    /// Whether the node waits to be added to a group, instead of creating one with these members.
    joins: bool,
    /// When the initial members begin the log: see [`with_founding`](Self::with_founding).
    pub founding: Option<Founding>,
    /// Whether a leader repairs the group: see [`with_healing`](Self::with_healing). Default off.
    pub healing: Option<Healing>,
    pub(crate) allows_downgrade: bool,
    /// Whether the only voter of a group waits for the longest election timeout after a restart,
    /// because its disk may be a copy from before the group grew. [`Healing`] implies it.
    pub may_have_grown: bool,
    pub(crate) unix_seconds_at_zero: Option<u64>,
    /// The cluster; nodes of different clusters refuse each other.
    pub cluster: ClusterId,
    /// Time between two heartbeat rounds (§5.2). Default 50 ms; at most half of the lower election
    /// timeout, so that one lost heartbeat does not start an election.
    pub heartbeat_interval: Duration,
    /// Time between two heartbeat rounds of a group in which nothing happens, instead of
    /// [`heartbeat_interval`](Self::heartbeat_interval); followers wait longer, too. Only for a
    /// transport that reports silent peers. Ignored without pre-vote, and with lease reads or
    /// preferred leaders. Set the same on all nodes. Default off.
    pub idle_heartbeat_interval: Option<Duration>,
    /// Election timeouts are drawn from here up to
    /// [`election_timeout_max`](Self::election_timeout_max) (§5.2). Default 500 ms. Also how long
    /// a follower sticks to a leader it heard (thesis §4.2.3).
    pub election_timeout_min: Duration,
    /// The upper end of election timeouts, exclusive. Default 1 s. A leader without contact to a
    /// quorum for this long steps down (thesis §6.2).
    pub election_timeout_max: Duration,
    /// Lets election timeouts grow with the measured round-trip times, up to this upper end. Set
    /// the same on all nodes. Default off.
    pub adaptive_election_timeout_max: Option<Duration>,
    /// Requests pre-votes before raising the term (thesis §9.6). Default on.
    pub pre_vote: bool,
    /// Whether a follower forwards proposals to the leader. Default on.
    pub forwarding: bool,
    /// Records the incarnation of every voter in the membership, so that a wiped disk under an old
    /// id is distinguished from the one that promised to vote. Default on.
    pub record_incarnations: bool,
    /// Preferred leaders by node id, the most preferred first; the same list on all nodes. Default
    /// empty.
    pub preferred_leaders: Vec<u64>,
    /// Allows lease reads, with an assumption about clocks. Set the same on all nodes. Default off.
    pub lease_reads: Option<ClockBound>,
    /// Seed for election timeouts, epochs and nonces. The host sets a random one at each start.
    pub seed: u64,
    /// When snapshots are taken, and what stays of the log behind them.
    pub snapshots: SnapshotPolicy,
    /// Limits of queues, messages and commands.
    pub limits: Limits,
}

/// The assumption of lease reads about clocks (thesis §6.4.1): the maximum difference between the
/// rate of any clock and true time, also while a machine is suspended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ClockBound {
    /// In parts per million. Quartz clocks are within 100; 1,000 is a safe bound. At most 200,000.
    pub drift_ppm: u32,
}

impl ClockBound {
    /// A bound on drift.
    pub const fn drift_ppm(drift_ppm: u32) -> Self {
        Self { drift_ppm }
    }

    /// Returns how long a lease lasts on the leader's clock if voters refuse votes for `promised`
    /// on theirs. The drift counts twice, because one clock may be fast and the other slow.
    pub(crate) fn lease(self, promised: Duration) -> Duration {
        const MILLION: u32 = 1_000_000;
        promised / MILLION * MILLION.saturating_sub(self.drift_ppm.saturating_mul(2))
    }
}

/// All limits of a node. A request beyond one is refused with a typed error.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Limits {
    /// The largest command, in bytes. Default 8 MiB.
    pub command_bytes_max: u64,
    /// Size of the log above the commit index, in bytes, beyond which proposals are refused; a
    /// single one is always accepted. Default 64 MiB.
    pub uncommitted_bytes_max: u64,
    /// Maximum size of the entries in flight to one follower, in bytes. Choose at least bandwidth
    /// times round-trip time. Default 8 MiB.
    pub inflight_bytes_max: u64,
    /// Maximum number of entries in flight to one follower. Default 65,536.
    pub inflight_entries_max: u64,
    /// Maximum size of an AppendEntries message or a forwarded batch, in bytes. A larger entry is
    /// sent alone. Default 1 MiB.
    pub message_bytes_max: u64,
    /// Maximum size of the entries of one `Persist`, in bytes. A larger entry is written alone.
    /// Default 4 MiB.
    pub persist_bytes_max: u64,
    /// Maximum size of one `Apply`, in bytes. Default 1 MiB.
    pub apply_bytes_max: u64,
    /// Maximum size of the entries that are being applied, in bytes. Default 16 MiB.
    pub apply_backlog_bytes_max: u64,
    /// Size of the newest entries kept in memory, in bytes. Older ones are read from disk. Default
    /// 8 MiB; a node of `raft-runtime` keeps at most 4 MiB while it does not lead.
    pub log_cache_bytes_max: u64,
    /// Maximum number of reads that wait for confirmation. Default 65,536.
    pub waiting_reads_max: usize,
    /// Maximum size of forwarded proposals whose entries have not arrived yet, in bytes. Default 64
    /// MiB.
    pub forwarded_bytes_max: u64,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            command_bytes_max: 8 << 20,
            uncommitted_bytes_max: 64 << 20,
            inflight_bytes_max: 8 << 20,
            inflight_entries_max: 65_536,
            message_bytes_max: 1 << 20,
            persist_bytes_max: 4 << 20,
            apply_bytes_max: 1 << 20,
            apply_backlog_bytes_max: 16 << 20,
            log_cache_bytes_max: 8 << 20,
            waiting_reads_max: 65_536,
            forwarded_bytes_max: 64 << 20,
        }
    }
}

impl RaftConfig {
    /// Configures node `id` of a new group whose voters are this node and `peers`.
    ///
    /// The peers matter on a blank disk only: afterwards the membership comes from the log. Numbers
    /// are checked by [`validate`](Self::validate).
    pub fn new(id: u64, peers: Vec<u64>) -> Self {
        let members = peers.into_iter().chain([id]).map(|id| (id, Member::default())).collect();
        Self {
            id,
            members,
            joins: false,
            founding: None,
            healing: None,
            allows_downgrade: false,
            may_have_grown: false,
            unix_seconds_at_zero: None,
            cluster: ClusterId::default(),
            heartbeat_interval: Duration::from_millis(50),
            idle_heartbeat_interval: None,
            election_timeout_min: Duration::from_millis(500),
            election_timeout_max: Duration::from_secs(1),
            adaptive_election_timeout_max: None,
            pre_vote: true,
            forwarding: true,
            record_incarnations: true,
            preferred_leaders: Vec::new(),
            lease_reads: None,
            seed: id,
            snapshots: SnapshotPolicy::default(),
            limits: Limits::default(),
        }
    }

    /// Sets the initial members with their addresses.
    #[must_use]
    pub fn with_members(mut self, members: BTreeMap<NodeId, Member>) -> Self {
        self.members = members.into_iter().map(|(id, member)| (id.get(), member)).collect();
        self
    }

    /// Copies the settings for another group with these members and addresses. Pass no members for
    /// a group that this node [joins](Self::join).
    #[must_use]
    pub fn with_group<A: Into<Bytes>>(&self, members: impl IntoIterator<Item = (u64, A)>) -> Self {
        let config = self.clone().with_addresses(members);
        Self { joins: config.members.is_empty(), ..config }
    }

    /// Gives the initial members by their numbers and addresses, this node among them. A node that
    /// [joins](Self::join) takes only its own address from them.
    ///
    /// ```
    /// use raft_core::RaftConfig;
    ///
    /// let addresses = [(1, "10.0.0.1:7000"), (2, "10.0.0.2:7000"), (3, "10.0.0.3:7000")];
    /// let config = RaftConfig::new(1, vec![]).with_addresses(addresses);
    /// assert_eq!(config.address().expect("it has one"), "10.0.0.1:7000");
    /// ```
    #[must_use]
    pub fn with_addresses<A: Into<Bytes>>(
        mut self,
        addresses: impl IntoIterator<Item = (u64, A)>,
    ) -> Self {
        let member = |address: A| Member { address: address.into(), incarnation: None };
        self.members = addresses.into_iter().map(|(id, address)| (id, member(address))).collect();
        self
    }

    /// The address of this node, if it has one among the initial members.
    pub fn address(&self) -> Option<&str> {
        let address = &self.members.get(&self.id)?.address;
        core::str::from_utf8(address).ok().filter(|address| !address.is_empty())
    }

    /// Sets the cluster id; nodes of other clusters are refused.
    #[must_use]
    pub fn with_cluster_id(mut self, cluster: ClusterId) -> Self {
        self.cluster = cluster;
        self
    }

    /// Sets when the initial members begin the log of their group, and switches on the checks for
    /// disks that were wiped or went back. Choose [`Founding::Unanimous`] unless the group has to
    /// start while an initial member is missing. `raft-runtime` defaults to
    /// [`Founding::Majority`]; a bare node without a rule founds at once and checks nothing.
    #[must_use]
    pub const fn with_founding(mut self, founding: Founding) -> Self {
        self.founding = Some(founding);
        self
    }

    /// Lets a leader readmit a member that has lost its disk, and give the vote of a dead one to a
    /// spare. It begins once the group has a [`History`](crate::History).
    #[must_use]
    pub const fn with_healing(mut self, healing: Healing) -> Self {
        self.healing = Some(healing);
        self
    }

    /// Keeps the group in the formats of version 0.1 while this node is a member, so that all
    /// members can go back to that version. Meanwhile the group gets no
    /// [`History`](crate::History): a second founding or lost writes may go unnoticed.
    #[must_use]
    pub const fn allowing_downgrade_without_history(mut self) -> Self {
        self.allows_downgrade = true;
        self
    }

    /// Whether version 0.1 has to be able to read what this node writes.
    pub const fn allows_downgrade(&self) -> bool {
        self.allows_downgrade
    }

    /// Sets the time of day at [`Time::ZERO`](crate::Time::ZERO), in seconds since 1970. It dates a
    /// new history for operators and decides nothing.
    #[must_use]
    pub const fn with_unix_seconds_at_zero(mut self, seconds: u64) -> Self {
        self.unix_seconds_at_zero = Some(seconds);
        self
    }

    /// Sets the time between two heartbeat rounds.
    #[must_use]
    pub fn with_heartbeat_interval(mut self, interval: Duration) -> Self {
        self.heartbeat_interval = interval;
        self
    }

    /// Sets the time between two heartbeat rounds of a group in which nothing happens.
    #[must_use]
    pub const fn with_idle_heartbeat_interval(mut self, interval: Duration) -> Self {
        self.idle_heartbeat_interval = Some(interval);
        self
    }

    /// Sets the interval that election timeouts are drawn from.
    #[must_use]
    pub fn with_election_timeout(mut self, min: Duration, max: Duration) -> Self {
        (self.election_timeout_min, self.election_timeout_max) = (min, max);
        self
    }

    /// Lets election timeouts grow with the round trips a leader measures: to ten times the time in
    /// which a quorum answers (§5.6), between the configured timeouts and this upper end.
    #[must_use]
    pub const fn with_adaptive_election_timeout(mut self, max: Duration) -> Self {
        self.adaptive_election_timeout_max = Some(max);
        self
    }

    /// Sets the seed of the random numbers.
    #[must_use]
    pub fn with_seed(mut self, seed: u64) -> Self {
        self.seed = seed;
        self
    }

    /// Sets when snapshots are taken, and how much of the log is kept behind them.
    #[must_use]
    pub const fn with_snapshots(mut self, snapshots: SnapshotPolicy) -> Self {
        self.snapshots = snapshots;
        self
    }

    /// Sets all limits.
    #[must_use]
    pub fn with_limits(mut self, limits: Limits) -> Self {
        self.limits = limits;
        self
    }

    /// Campaigns without asking first. A node that returns from a partition then disturbs the
    /// leader (thesis §9.6).
    #[must_use]
    pub fn without_pre_vote_returning_nodes_disturb(mut self) -> Self {
        self.pre_vote = false;
        self
    }

    /// Refuses proposals on followers instead of forwarding them to the leader.
    #[must_use]
    pub fn without_forwarding(mut self) -> Self {
        self.forwarding = false;
        self
    }

    /// Starts without members and waits to be added to a group, whatever addresses are configured.
    /// The listen address is set at the transport; [`join_at`](Self::join_at) sets both.
    #[must_use]
    pub fn join(id: u64) -> Self {
        Self { members: BTreeMap::new(), joins: true, ..Self::new(id, Vec::new()) }
    }

    /// Waits at this address to be added to a group, with
    /// [`Change::AddLearner`](crate::Change::AddLearner) at its leader. Give it the cluster id of
    /// the group.
    ///
    /// ```
    /// use raft_core::RaftConfig;
    ///
    /// let config = RaftConfig::join_at(4, "10.0.0.4:7000");
    /// assert_eq!(config.address(), Some("10.0.0.4:7000"));
    /// assert!(config.initial_members().is_empty(), "it founds no group of its own");
    /// ```
    #[must_use]
    pub fn join_at(id: u64, address: impl Into<Bytes>) -> Self {
        Self::join(id).with_addresses([(id, address)])
    }

    /// Sets the preferred leaders, the most preferred first. A less preferred leader transfers
    /// leadership once a preferred node has kept up for a while.
    #[must_use]
    pub fn with_preferred_leaders(mut self, nodes: Vec<u64>) -> Self {
        self.preferred_leaders = nodes;
        self
    }

    /// Allows reads under a lease. The bound is a promise about the clocks of all machines: if it
    /// is broken, such a read may be stale. Every node of the group has to be configured so.
    #[must_use]
    pub const fn with_lease_reads(mut self, bound: ClockBound) -> Self {
        self.lease_reads = Some(bound);
        self
    }

    /// Does not record incarnations: a wiped disk that returns under its old id may vote twice and
    /// lose committed entries.
    #[must_use]
    pub const fn without_recorded_incarnations_wiped_disks_vote(mut self) -> Self {
        self.record_incarnations = false;
        self
    }

    /// The heartbeat interval of idle groups, if they may have one. Leases and the check of a
    /// preferred leader need frequent rounds, and without pre-vote a node that returns would depose
    /// an idle leader.
    pub(crate) fn idle_interval(&self) -> Option<Duration> {
        let is_allowed =
            self.pre_vote && self.lease_reads.is_none() && self.preferred_leaders.is_empty();
        self.idle_heartbeat_interval.filter(|_| is_allowed)
    }

    /// The number of heartbeat rounds in the longest election timeout.
    pub(crate) fn rounds_per_timeout(&self) -> u64 {
        let rounds = self.election_timeout_max.as_nanos() / self.heartbeat_interval.as_nanos();
        u64::try_from(rounds).unwrap_or(u64::MAX)
    }

    /// This node.
    ///
    /// # Panics
    ///
    /// If the id is zero, which [`validate`](Self::validate) reports.
    pub fn node_id(&self) -> NodeId {
        NodeId::new(self.id).expect("a validated configuration has a node id above zero")
    }

    /// The initial members on an empty disk; none for a node that joins.
    pub fn initial_members(&self) -> BTreeMap<NodeId, Member> {
        let members = self.members.iter().filter(|_| !self.joins);
        members.filter_map(|(id, member)| Some((NodeId::new(*id)?, member.clone()))).collect()
    }

    /// Checks the configuration and reports all violations.
    ///
    /// # Errors
    ///
    /// [`ConfigError::Violations`]: a message for each, with the setting, its value and what is
    /// allowed.
    pub fn validate(&self) -> Result<(), ConfigError> {
        let mut broken: Vec<String> = Vec::new();
        let mut rule = |holds: bool, text: String| {
            if !holds {
                broken.push(text);
            }
        };
        let (min, max) = (self.election_timeout_min, self.election_timeout_max);
        rule(self.id != 0, format!("id {}: must be above zero", self.id));
        rule(!self.members.contains_key(&0), "peers 0: ids are above zero".into());
        rule(
            self.members.is_empty() || self.members.contains_key(&self.id),
            format!("members: node {} is not among them", self.id),
        );
        rule(!self.heartbeat_interval.is_zero(), "heartbeat_interval 0: must be above zero".into());
        rule(
            self.heartbeat_interval * 2 <= min,
            format!(
                "heartbeat_interval {:?}: at most half of election_timeout_min ({min:?}), so that \
                 one lost heartbeat does not start an election",
                self.heartbeat_interval
            ),
        );
        if let Some(idle) = self.idle_heartbeat_interval {
            let interval = self.heartbeat_interval;
            rule(
                idle >= interval,
                format!("idle_heartbeat_interval {idle:?}: at least {interval:?}"),
            );
        }
        rule(
            min < max,
            format!(
                "election_timeout_max {max:?}: above election_timeout_min ({min:?}), so that \
                 timeouts spread and votes are not split for ever"
            ),
        );
        if let Some(ceiling) = self.adaptive_election_timeout_max {
            rule(
                ceiling >= max,
                format!("adaptive_election_timeout_max {ceiling:?}: at least {max:?}"),
            );
        }
        rule(
            self.healing.is_none_or(|healing| healing.voters_max != Some(0)),
            "voters_max 0: must be above zero".into(),
        );
        let drift = self.lease_reads.map_or(0, |bound| bound.drift_ppm);
        rule(
            drift <= 200_000,
            format!("lease_reads drift {drift} ppm: at most 200000, or no lease is worth anything"),
        );
        for (name, bytes) in self.limits.bytes() {
            rule(bytes > 0, format!("{name} 0: must be above zero, or nothing moves"));
        }
        rule(
            self.limits.inflight_entries_max > 0,
            "inflight_entries_max 0: must be above zero, or nothing moves".into(),
        );
        rule(self.limits.waiting_reads_max > 0, "waiting_reads_max 0: must be above zero".into());
        if broken.is_empty() { Ok(()) } else { Err(ConfigError::Violations(broken)) }
    }
}

impl Limits {
    fn bytes(&self) -> [(&'static str, u64); 9] {
        [
            ("command_bytes_max", self.command_bytes_max),
            ("uncommitted_bytes_max", self.uncommitted_bytes_max),
            ("inflight_bytes_max", self.inflight_bytes_max),
            ("message_bytes_max", self.message_bytes_max),
            ("persist_bytes_max", self.persist_bytes_max),
            ("apply_bytes_max", self.apply_bytes_max),
            ("apply_backlog_bytes_max", self.apply_backlog_bytes_max),
            ("log_cache_bytes_max", self.log_cache_bytes_max),
            ("forwarded_bytes_max", self.forwarded_bytes_max),
        ]
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;
    use alloc::vec;

    use super::*;

    /// One error lists all violations, and each names its setting.
    #[test]
    fn every_violation_is_reported_at_once() {
        let mut config = RaftConfig::new(0, vec![2])
            .with_election_timeout(Duration::from_millis(10), Duration::from_millis(10));
        config.limits.inflight_bytes_max = 0;
        let text = config.validate().unwrap_err().to_string();
        for setting in ["id 0", "peers 0", "heartbeat_interval", "election_timeout", "inflight"] {
            assert!(text.contains(setting), "{setting} is missing in: {text}");
        }
    }
}
