//! The methods of `GroupHost` that create an operation. Each one only describes a goal, and
//! nothing happens until the application awaits the operation.

use bytes::Bytes;
use raft_core::{GroupId, NodeId, StateMachine};
use raft_host::Applier;
use raft_host::planner::{Cut, Goal};

use super::{Node, Operation};
#[cfg(doc)]
use crate::error::OperationError;
use crate::groups::group_host::GroupHost;

impl GroupHost {
    /// Readmits a node that was restarted with an empty disk to all of its groups. This is the
    /// cluster-wide version of [`Raft::readmit_member`](crate::Raft::readmit_member).
    ///
    /// Call this method on a different node. The operation completes when the readmitted node is a
    /// voter again.
    ///
    /// # Errors
    ///
    /// The operation fails with [`OperationError::Missing`] if a group has lost all of its
    /// replicas, and with [`OperationError::Invalid`] if the cluster doesn't know `node`.
    pub fn readmit_node(&self, node: NodeId) -> Operation {
        Operation::new(self, Goal::Readmit(node))
    }

    /// Changes a node's address in all of its groups. The operation waits until the node is
    /// reachable at the new address.
    ///
    /// The operation needs only a majority of each of those groups, so if several nodes have moved,
    /// you can update them one after the other. If one updated node isn't enough to give a group
    /// its majority back, run the calls concurrently.
    pub fn update_address(&self, node: NodeId, address: impl Into<Bytes>) -> Operation {
        Operation::new(self, Goal::UpdateAddress { node, address: address.into() })
    }

    /// Moves all replicas off `node` and onto the nodes in `to`. To replace a node, pass only its
    /// replacement in `to`.
    ///
    /// Each replica moves to the zone that has the fewest replicas of its group, and within that
    /// zone, to the node that has the fewest replicas. The new replica catches up before the old
    /// one is removed, so every group keeps its number of replicas. Only a learner that is never
    /// promoted is replaced immediately.
    ///
    /// If the drained node is running, wait until [`list`](Self::list) on that node is empty. You
    /// can then stop the node and delete its data directory.
    ///
    /// You can also drain a node that is down. When the node starts again, it deletes the replicas
    /// that have moved. But if every node that it knows of is gone by then, nobody can tell it
    /// about the drain. Delete its data directory, or call [`discard`](Self::discard) for each
    /// replica. It also keeps the replica of a group that was restored in the meantime, which may
    /// be the last copy of that data, until the group moves back or you discard the replica.
    ///
    /// # Errors
    ///
    /// If the node is down and might have the only replica of a group, the drain waits for the node
    /// for up to the [operation timeout](crate::Builder::operation_timeout), and then fails with
    /// [`OperationError::Missing`]. It fails with [`OperationError::NoPlace`] if `to` has no node
    /// for a replica, and with [`OperationError::Invalid`] if the cluster doesn't know `node`.
    pub fn drain(&self, node: NodeId, to: impl IntoIterator<Item = impl Into<Node>>) -> Operation {
        Operation::new(self, Goal::Drain(node)).placing_on(to)
    }

    /// Spreads replicas and leaders evenly over `nodes`. Call it after you add nodes to the
    /// cluster.
    ///
    /// The operation first spreads each group's replicas across zones. It then evens out the number
    /// of replicas per node, and finally the number of leaders. A move never reduces the number of
    /// replicas or zones that a group has. Replicas on nodes that you don't list stay where they
    /// are.
    ///
    /// Any election can move a leader again, so the operation makes only a limited number of
    /// leadership transfers. Use [`balance_leaders`](Self::balance_leaders) to keep leaders spread.
    pub fn rebalance(&self, nodes: impl IntoIterator<Item = impl Into<Node>>) -> Operation {
        Operation::new(self, Goal::Rebalance).placing_on(nodes)
    }

    /// Splits a group in two by moving part of its state into the group `new`, which is created
    /// with the same members.
    ///
    /// Your state machine interprets `at` and decides which part moves. Implement
    /// [`State::split_group`](crate::State::split_group), or [`Splittable`](crate::Splittable) for
    /// a [`StateMachine`]. A `Splittable` must keep the part in its own data until the split is
    /// complete. The new group gets its state machine like any other group, and the part then
    /// replaces its initial state. For an example, see `docs/library/split.md`.
    ///
    /// `new` must be an ID that has never been used. The operation can check only the reachable
    /// nodes, so choose a random ID if some nodes may be down. If a [recovery](Self::recover) may
    /// have lost an earlier split, choose a different ID for the next attempt.
    ///
    /// Both groups keep the client sessions. If you retry a command with
    /// [`propose_marked`](crate::Replicated::propose_marked) in either group, it takes effect only
    /// once.
    ///
    /// # Availability
    ///
    /// A split needs only a majority of the group, and it can run alongside other operations. The
    /// part that moves is unavailable until a majority has written it to disk. Once a split has
    /// started, the members finish it on their own, even after a crash. You can retry the call on
    /// any node, and retrying a completed split has no effect.
    ///
    /// A member can miss the split and catch up from a later snapshot of the old group. That member
    /// doesn't count toward the new group's quorum until the new group's leader has sent it the
    /// data. If too few members have the new group to elect a leader, call
    /// [`recover`](Self::recover). The old group retains the part until then.
    ///
    /// # Errors
    ///
    /// The operation fails with [`OperationError::Invalid`] if the state machine rejects the split,
    /// or if a reachable node knows of another group, past or present, with the ID `new`.
    pub fn split(&self, group: GroupId, new: GroupId, at: impl Into<Bytes>) -> Operation {
        Operation::new(self, Goal::Split(Cut { old: group, new, at: at.into() }))
    }

    /// Restarts every group that has permanently lost a majority of its replicas, using the group's
    /// most up-to-date surviving replica.
    ///
    /// **Writes that were stored only on the lost disks are lost, even if they were acknowledged.**
    /// Use this method only if you can't get those disks back.
    ///
    /// Start the affected nodes with empty disks, and call `recover` once, passing all nodes to
    /// [`asking`](Operation::asking). The empty nodes get new replicas of the recovered groups.
    /// Then call [`readmit_node`](Self::readmit_node) for each empty node, so that it also rejoins
    /// the groups that kept their majority. For the full procedure, see
    /// `docs/library/many-groups-recovery.md`.
    ///
    /// If you can't replace a lost node, pass it to [`without`](Operation::without), make sure that
    /// it stays down, and [`drain`](Self::drain) it after the recovery.
    ///
    /// `recover` also finishes an interrupted [restore](Self::restore_group), and it discards
    /// outdated replicas on nodes that were down during an earlier restore or recovery.
    ///
    /// The nodes must have been started with [`Builder::start_groups`] or
    /// [`Builder::replicate_groups`].
    ///
    /// # If the surviving replica missed a split
    ///
    /// A replica that missed a split still contains the keys that moved to the new group. If any
    /// node still has the new group, `recover` repeats the split on the surviving replica to drop
    /// those keys.
    ///
    /// If the new group is lost entirely, the recovered group keeps the keys. Don't restore the
    /// lost group under its old ID, because both groups would then own those keys. Do this instead:
    ///
    /// 1. Call `recover`, which reports the lost group as [missing](OperationError::Missing).
    /// 2. Call [`delete_group`](Self::delete_group) for the lost group.
    /// 3. [Split](Self::split) the recovered group at the same position, using a new ID.
    /// 4. Restore the lost group's backup under the new ID.
    ///
    /// # If the surviving replica has a wrong state
    ///
    /// The operation waits if a group's most complete replica is
    /// [proven wrong](crate::Raft::is_proven_wrong). Delete that replica with
    /// [`discard`](Self::discard), which gives up any writes that only it has. To accept its state
    /// instead, [`restart`](Self::restart) the replica and call `resume_serving` on it.
    ///
    /// # If the state can't be serialized
    ///
    /// Recovery writes a snapshot, so it can't recover a state that contains a value that your
    /// encoding can't store. In that case, [`restart`](Self::restart) the replica and copy its
    /// state with a [stale read](crate::Consistency::Stale). Fix the value in the copy, and pass
    /// the copy to [`restore_group`](Self::restore_group).
    ///
    /// # Errors
    ///
    /// The operation recovers all the groups that it can, and then fails if any are left:
    ///
    /// * [`OperationError::Conflict`] lists the groups for which it can't tell which version is the
    ///   latest. See [Conflicts](Operation#conflicts).
    /// * [`OperationError::Missing`] lists the groups that have lost all of their replicas.
    /// * [`OperationError::NotRunning`] lists the groups that have too many stopped replicas.
    ///   They still have their data. Call [`list`](Self::list) on each node to see why they
    ///   stopped, and [`restart`](Self::restart) them.
    ///
    /// [`Builder::start_groups`]: crate::Builder::start_groups
    /// [`Builder::replicate_groups`]: crate::Builder::replicate_groups
    pub fn recover(&self) -> Operation {
        Operation::new(self, Goal::Recover)
    }

    /// Restores a group from a backup, with `members` as its members. This node must be one of
    /// them. If the group doesn't exist, the restore creates it. A node with an empty disk first
    /// waits for calls from other nodes, as in [`create_groups`](Self::create_groups).
    ///
    /// **The group's current data is discarded on all nodes**, including anything written while the
    /// restore is running. The nodes keep [copies](Self::discarded) of that data for 30 hours. The
    /// group's client sessions end, and the group may have only one voter until the operation
    /// completes.
    ///
    /// `backup` is a state machine that holds the state to restore, such as
    /// `TypedStateMachine::new(state)`. The restore can't tell which group a backup came from, so
    /// store the group ID with each backup. Pass all nodes to [`asking`](Operation::asking), so
    /// that the restore can find all existing groups. For the full procedure, see
    /// `docs/library/many-groups-backup.md`.
    ///
    /// Each call starts over from the backup and discards anything written since the previous call.
    /// If a restore is interrupted, you can call [`recover`](Self::recover) instead. That finishes
    /// the restore, or restarts the old replicas if the backup hadn't been written yet.
    ///
    /// The nodes must have been started with [`Builder::start_groups`] or
    /// [`Builder::replicate_groups`].
    ///
    /// # Restoring a group that has split
    ///
    /// An old backup can contain keys that have since moved to another group. To keep two groups
    /// from owning the same keys, the restore checks the backup against the splits that the cluster
    /// has recorded:
    ///
    /// * A backup of the original group is rejected if it still contains the part that was split
    ///   off. Remove that part from the backup, or [delete](Self::delete_group) the split-off group
    ///   first.
    /// * A backup of a split-off group is rejected if its key range crosses one of that group's
    ///   boundaries.
    /// * Restoring a split-off group is a conflict if the original group has taken its keys back,
    ///   for example through an earlier restore. The conflict lasts as long as any node might have
    ///   a group with those keys, or a group that was split from such a group. If that group is
    ///   lost, delete it.
    ///
    /// If no group owns the keys that you want to restore, include them in the backup of a
    /// neighboring group and restore that group. Then split it, using a new ID.
    ///
    /// The checks have limits. They don't detect a backup that lies entirely outside the group's
    /// key range, and a group that you restore under a new ID is never checked against other
    /// groups. A new cluster has no recorded splits, so restore it from a backup that follows the
    /// key ranges.
    ///
    /// The restore performs a check by asking the backup whether a split at the recorded position
    /// would leave something on both sides. This works only if
    /// [`split_group`](crate::State::split_group) decides by the position and the key range alone.
    /// It doesn't work if your state rejects a split because one side has no values, or if it
    /// accepts the same split twice. In the second case, the node logs a warning at the time of the
    /// split.
    ///
    /// # Errors
    ///
    /// If the backup fails a check or an in-memory state machine can't load it, the operation fails
    /// and the old replicas resume. A database loads the backup only after this node's log has been
    /// replaced. If loading fails at that point, the error explains how to continue.
    ///
    /// If the operation finds a [conflict](Operation#conflicts) after it has written the backup, it
    /// returns [`OperationError::Conflict`], but the restored group keeps running.
    ///
    /// [`Builder::start_groups`]: crate::Builder::start_groups
    /// [`Builder::replicate_groups`]: crate::Builder::replicate_groups
    pub fn restore_group(
        &self,
        id: GroupId,
        members: impl IntoIterator<Item = impl Into<Node>>,
        backup: impl StateMachine,
    ) -> Operation {
        let operation = Operation::new(self, Goal::Restore(id)).placing_on(members);
        Operation { backup: Some(Box::new(Applier::new(backup))), ..operation }
    }

    /// Deletes a group and its replicas on all nodes. The nodes keep [copies](Self::discarded) of
    /// the data for 30 hours.
    ///
    /// The operation waits only if a majority of the group's members are unreachable. Members that
    /// are down delete their replicas when they come back. You can also delete a group that has
    /// lost all of its replicas, in which case the operation waits for every node.
    ///
    /// You can't create another group with the same ID, but you can bring the group back with
    /// [`restore_group`](Self::restore_group).
    pub fn delete_group(&self, id: GroupId) -> Operation {
        Operation::new(self, Goal::Delete(id))
    }
}
