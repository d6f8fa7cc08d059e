//! Takes fingerprints of the state, and compares them with those of the leader.
//!
//! All members take them at the same entries: at powers of two while the log is young, and then
//! where snapshots are due. A node whose fingerprints take long leaves out all but each second,
//! fourth or eighth, so that members of different speeds still have some in common.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use raft_core::{Fingerprint, Index, NodeId, Time, Trouble};
use raft_storage::{Applier, FIRST};
use tokio::time::sleep;

use crate::driver::pool::Pool;
use crate::driver::running::Running;
use crate::shared::input::Input;

const FIRST_INDEX: u64 = 1024;

/// A node remembers this many fingerprints, besides that of its backup.
const KEPT: usize = 16;

/// Fingerprints take at most one in this many seconds of a thread.
const SHARE: u32 = 50;

const DOUBLINGS_MAX: u32 = 16;

pub(crate) struct Comparisons {
    /// The distance of snapshots; zero if there is none.
    entries: u64,
    next: Index,
    /// When the last fingerprint was due.
    due_at: Time,
    state: Arc<State>,
}

struct State {
    running: Weak<Running>,
    doublings: AtomicU32,
    is_hashing: AtomicBool,
    is_asking: AtomicBool,
}

impl Comparisons {
    pub(crate) fn new(running: &Arc<Running>, entries: u64) -> Self {
        let (doublings, is_hashing, is_asking) = Default::default();
        let state = State { running: Arc::downgrade(running), doublings, is_hashing, is_asking };
        Self { entries, next: Index::ZERO, due_at: Time::ZERO, state: Arc::new(state) }
    }

    /// Whether the state is frozen for a fingerprint on the way from entry `applied` to `last`.
    pub(crate) fn is_due_between(&self, applied: Index, last: Index) -> bool {
        // Until the first call of `advance`, no fingerprint is planned.
        let next =
            if applied < self.next { self.next } else { next_index(applied, self.entries, 0) };
        next <= last
    }

    /// Hashes the state that the applier has frozen, if any, and tells it the next entry.
    pub(crate) fn advance(&mut self, applier: &mut Applier, pool: &Pool, now: Time) {
        let last = applier.applied().index;
        if last < self.next {
            return;
        }
        let doublings = self.state.doublings.load(Ordering::Relaxed);
        let index = std::mem::replace(&mut self.next, next_index(last, self.entries, doublings));
        let Some(frozen) = applier.fingerprint_at(self.next) else { return };
        let interval = now.since(std::mem::replace(&mut self.due_at, now));
        // The short intervals of a young log say nothing of those between snapshots.
        let interval = if index.get() < self.entries { Duration::MAX } else { interval };
        if !self.state.is_hashing.swap(true, Ordering::AcqRel) {
            let state = Arc::clone(&self.state);
            pool.run(move || state.hash(index, frozen, interval));
        }
    }
}

fn next_index(after: Index, entries: u64, doublings: u32) -> Index {
    let power = after.next().get().next_power_of_two().max(FIRST_INDEX);
    let every = entries.saturating_mul(1 << doublings);
    let multiple = after.get().checked_div(every).map(|it| (it + 1).saturating_mul(every));
    let next = multiple.filter(|_| power >= entries).unwrap_or(power);
    Index::new(next.max(FIRST.index.get() + 1))
}

impl State {
    fn hash(self: Arc<Self>, index: Index, frozen: Fingerprint, interval: Duration) {
        let Some(running) = self.running.upgrade() else { return };
        let began = running.metrics.clock.now();
        let fingerprint = frozen();
        let took = running.metrics.clock.now().since(began);
        let doublings = match self.doublings.load(Ordering::Relaxed) {
            before if took * SHARE > interval => DOUBLINGS_MAX.min(before + 1),
            before if took * SHARE * 4 < interval => before.saturating_sub(1),
            before => before,
        };
        self.doublings.store(doublings, Ordering::Relaxed);
        self.is_hashing.store(false, Ordering::Release);
        let Some(fingerprint) = fingerprint else { return };
        let mut all = running.shared.health.fingerprints.lock();
        all.push((index, fingerprint));
        if all.len() > KEPT + 1 {
            all.remove(1);
        }
        drop(all);
        if !self.is_asking.swap(true, Ordering::AcqRel) {
            // The leader may be slower than this node.
            let pause = running.timeouts.retry_interval + 2 * took;
            tokio::spawn(async move {
                sleep(pause).await;
                self.is_asking.store(false, Ordering::Release);
                compare(&running).await;
            });
        }
    }
}

async fn compare(own: &Running) -> Option<()> {
    let peer = NodeId::new(own.shared.leader.load(Ordering::Acquire))?;
    if peer == own.id {
        // The followers report a difference from now on.
        return own.inputs.push(Input::Compared(None)).then_some(());
    }
    let theirs = own.describe(peer, false).await.ok()?;
    // A new field changes the fingerprint.
    (theirs.version == own.application_version).then_some(())?;
    let (index, is_same) = own.description(false).fingerprints.iter().rev().find_map(|ours| {
        theirs.fingerprints.iter().find(|it| it.0 == ours.0).map(|it| (it.0, it == ours))
    })?;
    let reason = format!(
        "their states differ after entry {index}; make sure that `apply` is deterministic and that \
         all nodes have the same initial state, then restart the diverged nodes with empty disks \
         and databases"
    );
    let trouble = (!is_same).then(|| Box::new(Trouble::OtherState { peer, reason }));
    own.inputs.push(Input::Compared(trouble)).then_some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fingerprints_are_due_at_powers_of_two_and_then_with_snapshots() {
        let due = |entries, doublings| {
            let next = |it: &Index| Some(next_index(*it, entries, doublings));
            let all = std::iter::successors(Some(Index::ZERO), next);
            all.skip(1).take(4).map(Index::get).collect::<Vec<_>>()
        };
        assert_eq!(due(3000, 0), [1024, 2048, 3000, 6000]);
        assert_eq!(due(3000, 1), [1024, 2048, 6000, 12000]);
        assert_eq!(due(10, 0), [10, 20, 30, 40]);
        assert_eq!(due(0, 0), [1024, 2048, 4096, 8192]);
    }
}
