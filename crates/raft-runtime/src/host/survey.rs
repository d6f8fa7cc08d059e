//! Asks all nodes of a cluster for their replicas, and makes one picture of the answers.
//!
//! No node has a list of the others. A survey begins with the nodes that it is given, and continues
//! with the members of each group that it finds.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use raft_core::{GroupId, HistoryId, Incarnation, Membership, NodeId};
use tokio::task::JoinSet;

use crate::host::group_host::GroupHost;
use crate::host::requests::{Page, PageFormat, Replica, Request};

/// Where a group runs.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Placement {
    /// Its leader, if one has answered.
    pub leader: Option<NodeId>,
    /// Its members with their addresses.
    pub membership: Membership,
}

impl GroupHost {
    /// Finds the groups of the cluster, by asking the members of this node's groups, and theirs in
    /// turn. It leaves out groups whose members are all silent, and finds nothing on a node without
    /// a group. Each node lists all its groups for it, so keep the result until a request fails.
    pub async fn placements(&self) -> BTreeMap<GroupId, Placement> {
        let groups = Introductions::new(self).survey(&BTreeSet::new()).await.groups.into_iter();
        let known = groups.filter(|(_, group)| !group.membership.is_empty());
        known
            .map(|(id, it)| (id, Placement { leader: it.leader, membership: it.membership }))
            .collect()
    }
}

/// The groups of a cluster at about one moment.
#[derive(Clone, Debug, Default)]
pub(super) struct Survey {
    /// The nodes that have answered, with their disks.
    pub(super) disks: BTreeMap<NodeId, Incarnation>,
    pub(super) groups: BTreeMap<GroupId, Group>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Group {
    /// The membership of the leader, or else the newest one, in the latest history.
    pub(super) membership: Membership,
    pub(super) leader: Option<NodeId>,
    /// Whether the leader has committed this membership, it is not joint, and no split is pending.
    pub(super) is_settled: bool,
    /// The new group of a split that has not ended, as the leader says, or else any replica.
    pub(super) splits_to: Option<GroupId>,
    pub(super) replicas: BTreeMap<NodeId, Replica>,
}

impl Group {
    pub(super) fn new(replicas: BTreeMap<NodeId, Replica>) -> Self {
        // A replica that was away during a restore has an earlier history, and maybe a later term.
        let latest = replicas.values().max_by_key(|it| (it.since(), it.leads, it.membership.id()));
        let own = || {
            replicas.iter().filter(|(_, it)| latest.is_some_and(|l| it.history() == l.history()))
        };
        let newest = own().map(|(_, it)| &it.membership);
        let newest = newest.max_by_key(|it| (it.id(), !it.is_empty())).cloned().unwrap_or_default();
        // A leader that is cut off may not know yet that it was deposed.
        let term = newest.id().term;
        let leaders = own().filter(|(_, it)| it.leads && it.term >= term);
        let leader = leaders.max_by_key(|(_, replica)| replica.term);
        let any = || own().find_map(|(_, it)| it.splits_to);
        let splits_to = leader.map_or_else(any, |(_, it)| it.splits_to);
        Self {
            splits_to,
            membership: leader.map_or(newest, |(_, it)| it.membership.clone()),
            leader: leader.map(|(node, _)| *node),
            is_settled: leader.is_some_and(|(_, it)| it.is_settled && !it.membership.is_joint())
                && splits_to.is_none(),
            replicas,
        }
    }

    /// Whether a replica that has not started may know later members than the others.
    pub(super) fn is_unknown(&self) -> bool {
        self.leader.is_none() && self.replicas.values().any(|replica| replica.is_unread)
    }
}

/// Whether a history has a leader, or a quorum that runs.
pub(super) fn can_work(replicas: &BTreeMap<NodeId, Replica>, history: Option<HistoryId>) -> bool {
    let is_own = |it: &&Replica| it.history() == history && !it.membership.is_empty();
    let counts = |node| replicas.get(&node).filter(is_own).is_some_and(|it| it.runs);
    let mut own = replicas.values().filter(is_own);
    let newest = own.clone().max_by_key(|it| it.membership.id());
    own.any(|it| it.leads) || newest.is_some_and(|it| it.membership.has_quorum(counts))
}

impl Survey {
    pub(super) fn answers(&self, node: NodeId) -> bool {
        self.disks.contains_key(&node)
    }

    /// The group whose pending split creates this one.
    pub(super) fn source_of(&self, new: GroupId) -> Option<(GroupId, &Group)> {
        self.groups.iter().find(|(_, it)| it.splits_to == Some(new)).map(|(id, it)| (*id, it))
    }

    /// The members of all groups.
    pub(super) fn members(&self) -> BTreeSet<NodeId> {
        self.groups.values().flat_map(|it| it.membership.members().keys()).copied().collect()
    }
}

/// The nodes that the transport is to know while an operation runs.
pub(super) struct Introductions {
    host: GroupHost,
    nodes: BTreeMap<NodeId, Bytes>,
}

impl Introductions {
    pub(super) fn new(host: &GroupHost) -> Self {
        Self { host: host.clone(), nodes: BTreeMap::new() }
    }

    /// Adds a node unless it is known. With `is_new`, the address counts more than that of groups.
    pub(super) fn add(&mut self, node: NodeId, address: &Bytes, is_new: bool) {
        if self.nodes.contains_key(&node) {
            return;
        }
        self.nodes.insert(node, address.clone());
        let mut peers = self.host.registry().peers.lock();
        peers.introduce(node, address, is_new);
        peers.pass_to(&*self.host.inner.resources.transport);
    }

    /// Asks all nodes but the `lost` ones.
    pub(super) async fn survey(&mut self, lost: &BTreeSet<NodeId>) -> Survey {
        let (mut asked, mut asking) = (lost.clone(), JoinSet::new());
        let (mut disks, mut groups) = (BTreeMap::new(), BTreeMap::<_, BTreeMap<_, _>>::new());
        loop {
            for node in self.nodes.keys().copied().chain([self.host.id()]) {
                if asked.insert(node) {
                    asking.spawn(list(self.host.clone(), node));
                }
            }
            let Some(answer) = asking.join_next().await else { break };
            let Ok(Some((node, page))) = answer else { continue };
            disks.insert(node, page.incarnation);
            for (id, replica) in page.replicas {
                for (member, listed) in replica.membership.members() {
                    self.add(*member, &listed.address, false);
                }
                groups.entry(id).or_default().insert(node, replica);
            }
        }
        let groups = groups.into_iter().map(|(id, replicas)| (id, Group::new(replicas)));
        Survey { disks, groups: groups.collect() }
    }
}

impl Drop for Introductions {
    fn drop(&mut self) {
        let mut peers = self.host.registry().peers.lock();
        self.nodes.iter().for_each(|(node, address)| peers.withdraw(*node, address));
        peers.pass_to(&*self.host.inner.resources.transport);
    }
}

/// All replicas of a node.
async fn list(host: GroupHost, node: NodeId) -> Option<(NodeId, Page)> {
    let mut all = Page::default();
    while !all.is_last {
        let from = all.replicas.last().map_or(Some(0), |(id, _)| id.get().checked_add(1))?;
        let request = Request::List(GroupId::new(from), PageFormat::Second);
        let page = Page::decode(host.ask(node, &request, host.step_time_max()).await?).ok()?;
        (all.incarnation, all.is_last) =
            (page.incarnation, page.is_last || page.replicas.is_empty());
        all.replicas.extend(page.replicas);
    }
    Some((node, all))
}
