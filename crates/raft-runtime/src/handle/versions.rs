//! The application versions that the members of a group run.

use std::collections::BTreeMap;

use raft_core::{Index, NodeId, Status};
use raft_host::planner::{Fact, GroupFact};
use tokio::time::{Instant, timeout, timeout_at};

use crate::error::ReadError;
use crate::handle::raft::{Consistency, Raft};

/// A connected member that stays silent about its release this many times counts as down.
const SILENT_ROUNDS: u32 = 3;

impl Raft {
    /// Returns the application version that each member is running.
    ///
    /// The version comes from [`Builder::application_version`](crate::Builder::application_version)
    /// or [`State::VERSION`](crate::State::VERSION). It's `None` for a member that this node hasn't
    /// connected to since it started.
    pub async fn application_versions(&self) -> BTreeMap<NodeId, Option<u32>> {
        let mut known = self.node.metrics.transport.application_versions();
        known.insert(self.id(), self.node.application_version);
        let members = self.membership().await;
        let mut versions = BTreeMap::new();
        for node in members.members().keys() {
            let mut version = known.get(node).copied();
            // A host announces one version, and a group may have a later one.
            if self.node.metrics.group.is_some() && version < Some(self.node.application_version) {
                version = version.max(self.node.version_at(*node).await);
            }
            versions.insert(*node, version);
        }
        versions
    }

    /// Waits until every member is running at least the given application version.
    ///
    /// An older member can't apply a command that it doesn't know. So when a release adds a
    /// command, call this method before you propose that command. Otherwise, an older member can
    /// stop at that command until you upgrade it. Nothing prevents this if all older members are
    /// unreachable, if your transport doesn't support requests, or if you implement `StateMachine`
    /// directly.
    ///
    /// If the version is new and no member uses an earlier release of the library, the method also
    /// waits until commands get a [`Context`](crate::Context).
    ///
    /// A member that is down counts as upgraded if the whole group reached this version earlier.
    /// This call needs a quorum and has no timeout.
    ///
    /// # Errors
    ///
    /// Returns [`ReadError::Stopped`] if the node stops first.
    pub async fn wait_for_version(&self, version: u32) -> Result<(), ReadError> {
        let mut ended = self.node.ended.clone();
        let mut patience = SILENT_ROUNDS;
        while !(self.has_reached(version).await && self.confirms(version).await)
            || self.awaits_clock(version, &mut patience).await
        {
            let pause = self.node.timeouts.retry_interval;
            // The timeout elapses unless the node has stopped.
            if timeout(pause, ended.wait_for(Option::is_some)).await.is_ok() {
                return Err(ReadError::Stopped);
            }
        }
        self.node.remember([Fact::Group(self.group(), GroupFact::Version(version))]).await;
        Ok(())
    }

    /// Asks again in contact with a quorum, because a node that catches up knows earlier members,
    /// and one that starts takes those for down that have gone back to an earlier version.
    async fn confirms(&self, version: u32) -> bool {
        self.barrier(Consistency::Linearizable).await.is_ok() && self.has_reached(version).await
    }

    async fn has_reached(&self, version: u32) -> bool {
        let (mut behind, mut others) = (Vec::new(), Vec::new());
        let versions = self.application_versions().await;
        for (node, known) in &versions {
            if *known >= Some(version) { &mut others } else { &mut behind }.push(*node);
        }
        if behind.is_empty() {
            // A node that joins knows no member at first.
            return !versions.is_empty();
        }
        // What a host announces may be lower than the version of a group.
        let (network, is_host) = (self.node.metrics.network(), self.node.metrics.group.is_some());
        let is_down = |node: &NodeId| network.peers.get(node).is_none_or(|it| !it.is_connected);
        let is_silent = |node: &NodeId| {
            *node != self.id() && (versions[node].is_none() || is_host && is_down(node))
        };
        if !behind.iter().all(is_silent) {
            return false;
        }
        let mut reached = self.node.description(false).reached;
        for node in others.into_iter().filter(|node| *node != self.id()) {
            if reached < version {
                reached = self.node.describe(node, false).await.map_or(0, |it| it.reached);
            }
        }
        reached >= version
    }

    /// Whether a session may get a random ID. A group without a log lineage keeps to the entries of
    /// release 0.1, because its data may still have a member of that release.
    pub(crate) async fn may_name_sessions(&self, deadline: Instant) -> bool {
        // The first entry gives a new group its lineage.
        drop(timeout_at(deadline, self.wait_applied(Index::new(1))).await);
        // A node that joins knows earlier memberships at first.
        let (mut status, mut ended) = (self.status(), self.node.ended.clone());
        let has_joined = |it: &Status| it.membership.members().contains_key(&self.id());
        tokio::select! {
            _ = timeout_at(deadline, status.wait_for(has_joined)) => {}
            _ = ended.wait_for(Option::is_some) => {}
        }
        let membership = self.membership().await;
        membership.history().is_some() && membership.members().contains_key(&self.id())
    }
}
