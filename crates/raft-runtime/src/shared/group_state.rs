//! The state that the threads of a group publish to its handles.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use raft_core::placement::{MoveReason, PlacementStatus};
use raft_core::{Index, NodeId, SessionLimits, Status, Trouble};
use tokio::sync::{Notify, watch};

use crate::shared::admission::Admission;
use crate::shared::pending::Tickets;
use crate::shared::throttle::Throttle;
use crate::telemetry::catch_up::CatchUp;
use crate::telemetry::event_log::EventLog;
use crate::telemetry::stages::StageTimes;

/// State shared by the handles and threads of a group.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) tickets: Tickets,
    pub(crate) admission: Admission,
    pub(crate) throttle: Throttle,
    /// The last applied index.
    pub(crate) applied: AtomicU64,
    /// Whether the state machine applies bundles.
    pub(crate) has_timing: bool,
    /// Whether the state machine has a stamp. It's set before `applied` covers that stamp.
    pub(crate) has_stamp: AtomicBool,
    /// Until this index is applied, the state may be one that the group never had.
    pub(crate) readable_from: Index,
    /// Whether the group's stored initial state may still replace the program's. It's cleared
    /// before `applied` covers the entry that settles this.
    pub(crate) is_provisional: AtomicBool,
    /// Notified when the applied index grows.
    pub(crate) applies: Notify,
    /// The last entry that is both committed and durable in this node's log.
    pub(crate) durable: AtomicU64,
    /// Notified when `durable` grows.
    pub(crate) syncs: Notify,
    pub(crate) term: AtomicU64,
    /// Zero if no leader is known.
    pub(crate) leader: AtomicU64,
    pub(crate) committed: AtomicU64,
    /// The limits that this node sets when it opens a client session.
    pub(crate) session_limits: SessionLimits,
    /// The last published status. The channel closes when the main loop has stopped.
    pub(crate) status: watch::Receiver<Status>,
    pub(crate) stages: StageTimes,
    /// Heartbeat rounds that began too late.
    pub(crate) late_heartbeats: AtomicU64,
    pub(crate) event_log: EventLog,
    /// The last peer that refused this node because its disk is not the recorded one, and the
    /// message of that peer.
    pub(crate) refusal: Mutex<Option<(NodeId, String)>>,
    pub(crate) troubles: Mutex<Vec<Trouble>>,
    pub(crate) health: Health,
}

/// What probes and metrics need beyond the status.
#[derive(Debug, Default)]
pub(crate) struct Health {
    pub(crate) awaits_vote: AtomicBool,
    pub(crate) seems_removed: AtomicBool,
    /// Whether one of the published troubles stops this replica from serving.
    pub(crate) is_proven_wrong: AtomicBool,
    /// Whether the replica is proven wrong or left behind.
    pub(crate) awaits_operator: AtomicBool,
    /// Whether a member has another state, and no quorum shows which of the two is wrong.
    pub(crate) is_disputed: AtomicBool,
    /// Notified when `is_proven_wrong` is set.
    pub(crate) proofs: Notify,
    /// Whether the node keeps running after its removal, because it may be added again.
    pub(crate) may_return: AtomicBool,
    pub(crate) unhealthy: Mutex<Vec<NodeId>>,
    /// The last and the roundest fingerprints of the state, ascending.
    pub(crate) fingerprints: Mutex<Vec<(Index, u64)>>,
    pub(crate) catch_up: Mutex<Option<CatchUp>>,
    /// The troubles that the application has found.
    pub(crate) reported: Mutex<Vec<Trouble>>,
    pub(crate) placement: Mutex<PublishedPlacement>,
}

/// The state of leader placement, as of the last measurement or move.
#[derive(Debug, Default)]
pub(crate) struct PublishedPlacement {
    pub(crate) status: PlacementStatus,
    /// How often leadership has moved away from this node, by [`MoveReason::name`].
    pub(crate) moves: BTreeMap<&'static str, u64>,
}

impl PublishedPlacement {
    pub(crate) fn moves_for(&self, reason: MoveReason) -> u64 {
        self.moves.get(reason.name()).copied().unwrap_or_default()
    }
}

impl Shared {
    /// A subscription that only reports later changes.
    pub(crate) fn status(&self) -> watch::Receiver<Status> {
        let mut status = self.status.clone();
        status.mark_unchanged();
        status
    }

    /// Why peers refuse this node, as long as they do.
    pub(crate) fn refusal(&self) -> Option<String> {
        let refusal = self.refusal.lock();
        refusal.as_ref().map(|(_, reason)| reason.clone())
    }

    pub(crate) fn troubles(&self) -> Vec<Trouble> {
        let own = self.troubles.lock().clone();
        [own, self.health.reported.lock().clone()].concat()
    }

    /// Publishes the troubles of the node, and returns the earlier ones.
    pub(crate) fn replace_troubles(&self, troubles: Vec<Trouble>) -> Vec<Trouble> {
        let is_wrong = troubles.iter().any(Trouble::stops_serving);
        let is_left_behind = troubles.iter().any(|it| matches!(it, Trouble::LeftBehind { .. }));
        let before = std::mem::replace(&mut *self.troubles.lock(), troubles);
        self.health.awaits_operator.store(is_wrong || is_left_behind, Ordering::Release);
        self.health.is_proven_wrong.store(is_wrong, Ordering::Release);
        if is_wrong {
            self.health.proofs.notify_waiters();
        }
        before
    }

    /// Records a refusal, or with `None` that a peer accepted this node.
    pub(crate) fn set_refusal(&self, by: NodeId, reason: Option<String>) {
        let mut refusal = self.refusal.lock();
        match reason {
            Some(reason) => *refusal = Some((by, reason)),
            None => drop(refusal.take_if(|(refused_by, _)| *refused_by == by)),
        }
    }

    /// The last applied index.
    pub(crate) fn applied(&self) -> Index {
        Index::new(self.applied.load(Ordering::Acquire))
    }

    /// Whether the group's clock has started, so that this node may propose bundles.
    pub(crate) fn has_stamp(&self) -> bool {
        self.has_stamp.load(Ordering::Acquire)
    }

    /// Publishes the last applied index.
    pub(crate) fn set_applied(&self, index: Index) {
        // A persistent state machine may be ahead of the entries handed out since the start.
        self.applied.fetch_max(index.get(), Ordering::Release);
        self.applies.notify_waiters();
    }

    /// The last entry that is both committed and durable in this node's log.
    pub(crate) fn durable(&self) -> Index {
        Index::new(self.durable.load(Ordering::Acquire))
    }

    /// Publishes that the committed entries up to `index` are durable in this node's log.
    pub(crate) fn set_durable(&self, index: Index) {
        // The core's mark falls to zero while a snapshot replaces the log, but the disk keeps these
        // entries until it has the snapshot.
        if index > self.durable() {
            self.durable.store(index.get(), Ordering::Release);
            self.syncs.notify_waiters();
        }
    }

    /// Waits until an entry is committed and durable in this node's log.
    pub(crate) async fn wait_durable(&self, index: Index) {
        loop {
            // The waiter is registered before the check, so that no change in between is missed.
            let syncs = self.syncs.notified();
            if self.durable() >= index {
                return;
            }
            syncs.await;
        }
    }

    /// Waits until an entry is applied.
    pub(crate) async fn wait_applied(&self, index: Index) {
        loop {
            // The waiter is registered before the check, so that no change in between is missed.
            let applies = self.applies.notified();
            if self.applied() >= index {
                return;
            }
            applies.await;
        }
    }
}
