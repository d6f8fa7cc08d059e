//! Adds facts to this node's catalog, and stops or deletes the replicas that those facts retire.
//!
//! The [`Catalog`] records which groups were deleted, restored, recovered, or split, so that a node
//! that missed such an operation can catch up. For example, group 7 is deleted while node 3 is
//! down. When node 3 returns, it starts its replica of group 7 as usual. It then receives the fact
//! about the deletion from a peer, and [reviews](GroupHost::review) the group. The review stops the
//! replica. When the replica has stopped, a second review deletes it.
//!
//! The catalog itself decides what the facts mean for a replica, which it calls the replica's
//! [`Standing`]. This file only acts on that decision. `exchange.rs` passes facts between two
//! nodes, and `upkeep.rs` is the background task that makes sure that every node gets them
//! eventually.

mod exchange;
mod upkeep;

use std::collections::BTreeSet;

use parking_lot::MutexGuard;
use raft_core::{EntryId, GroupId, Membership, NodeId};
use raft_host::planner::{Catalog, Fact, GroupFact, Standing};

use crate::error::StartError;
use crate::groups::deletion::{Deletion, Target};
use crate::groups::group_host::GroupHost;
use crate::groups::survey::Introductions;
use crate::shared::input::Input;

impl GroupHost {
    /// Locks this node's catalog. Facts that you add through the guard aren't saved until the next
    /// round of upkeep, and they trigger no review.
    pub(super) fn catalog(&self) -> MutexGuard<'_, Catalog> {
        self.registry().knowledge.catalog.lock()
    }

    /// Returns the standing of a replica that has this membership and this last entry.
    pub(super) fn standing(&self, id: GroupId, membership: &Membership, last: EntryId) -> Standing {
        self.catalog().standing_of(id, membership, last)
    }

    /// Adds facts to the catalog and reviews the replicas that they affect. If any of the facts is
    /// [urgent](Fact::is_urgent), the catalog is on disk when this returns `Ok`.
    pub(super) async fn learn(&self, facts: Vec<Fact>) -> Result<(), StartError> {
        // A fact that the catalog already knows counts too, because it may not be on disk yet.
        let must_save = facts.iter().any(Fact::is_urgent);
        let has_addresses = facts.iter().any(|fact| matches!(fact, Fact::Node { .. }));
        self.add_and_review(facts);
        if has_addresses {
            self.look_for_moved_members();
            self.registry().knowledge.new_nodes.notify_one();
        }
        if must_save {
            self.unblocked(|host| host.registry().knowledge.save()).await?;
        }
        Ok(())
    }

    /// Like [`learn`](Self::learn), but always saves the catalog, and blocks the thread to do so.
    pub(super) fn record(&self, facts: impl IntoIterator<Item = Fact>) -> Result<(), StartError> {
        self.add_and_review(facts);
        self.registry().knowledge.save()
    }

    /// Learns facts and sends them to all known nodes, in the background. A node that misses them
    /// gets them in a later exchange.
    pub(crate) fn spread(&self, news: Vec<Fact>) {
        let host = self.clone();
        self.inner.runtime.spawn(async move {
            // If this node can't save the facts, it matters all the more that its peers get them.
            drop(host.learn(news.clone()).await);
            Introductions::new(&host).exchange(&news).await;
        });
    }

    fn add_and_review(&self, facts: impl IntoIterator<Item = Fact>) {
        let mut catalog = self.catalog();
        let news = catalog.learn(facts);
        log_reused_ids(&catalog, &news);
        let affected = catalog.groups_affected_by(&news);
        // A review locks the catalog again.
        drop(catalog);
        for id in affected {
            self.review(id);
        }
    }

    /// Stops this node's replica of a group if the catalog forbids it to run, and deletes the
    /// replica if its lineage (the identity of its log) has ended. Neither step is awaited.
    pub(super) fn review(&self, id: GroupId) {
        // A replica that is still starting has no info yet. It checks its own standing.
        let Some(replica) = self.info(id) else { return };
        if !self.is_serving() {
            return;
        }
        let standing = self.standing(id, &replica.membership, replica.last);
        if standing == Standing::Current {
            return;
        }
        if replica.state.runs() {
            // A running replica may still append entries that no fact covers. So we only stop it
            // here. Once it has stopped, it's reviewed again with its final log.
            self.registry().send(id, Input::Stop);
            return;
        }
        // With any other standing, the replica may hold the only copy of some data, so an operation
        // or an operator has to decide what happens to it.
        if let Standing::Ended { keeps_copy } = standing {
            // If a restore gives the replica another lineage in the meantime, the replica stays.
            let target = Target::Lineage(replica.history());
            self.delete_in_background(id, Deletion { refills: false, keeps_copy, target });
        }
    }

    /// Deletes a stopped replica. If that fails, the next round of upkeep tries again.
    fn delete_in_background(&self, id: GroupId, deletion: Deletion) {
        // The work starts even though nothing awaits it.
        drop(self.unblocked(move |host| {
            match host.delete(id, deletion) {
                // Another task is starting or deleting the replica, or the node is shutting down.
                Ok(()) | Err(StartError::AlreadyRunning { .. } | StartError::Stopped) => {}
                Err(error) => {
                    tracing::warn!(
                        group = %id,
                        %error,
                        "cannot remove the replica of a deleted group"
                    );
                }
            }
            Ok(())
        }));
    }

    /// Makes sure that the catalog knows every member of this node's groups, and returns those
    /// members.
    pub(super) fn note_peers(&self) -> BTreeSet<NodeId> {
        let members = self.registry().peers.lock().members();
        let mut catalog = self.catalog();
        for (node, address) in &members {
            if !catalog.has_node(*node) {
                // The membership may be outdated. Generation 0 loses against any announcement that
                // another node has, so it can't undo a change of address or a drain.
                let address = Some(address.clone());
                catalog.learn([Fact::Node { node: *node, generation: 0, address }]);
            }
        }
        members.into_keys().collect()
    }
}

/// Logs an error for each new fact that shows that two different calls created the same group.
fn log_reused_ids(catalog: &Catalog, news: &[Fact]) {
    for fact in news {
        if let Fact::Group(id, GroupFact::Created(_)) = fact
            && catalog.creation_count(*id) > 1
        {
            tracing::error!(
                group = %id,
                "this group ID was used twice with different members, so two groups may now \
                 share it; if both groups are running, `recover` will report a conflict"
            );
        }
    }
}
