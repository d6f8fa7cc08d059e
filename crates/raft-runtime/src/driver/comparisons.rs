//! Takes fingerprints of the state, and compares them with the other members' fingerprints.
//!
//! All members take them at the same entries: at powers of two while the log is young, and then
//! where snapshots are due. A node whose hashes take long leaves out all but each second,
//! fourth or eighth, so that members of different speeds still have some in common.
//!
//! A large typed state has no fingerprints at those entries, because it would have to be cloned.
//! It's hashed from the clone of each snapshot instead, and the core aligns those snapshots.
//!
//! Members exchange fingerprints in direct requests instead of log entries, which an older release
//! couldn't apply.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use raft_core::{Comparison, Fingerprint, Index, Time, Verdict};
use raft_host::{Applier, FIRST};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::driver::pool::Pool;
use crate::driver::running::Running;
use crate::shared::input::{Finding, Input};

const FIRST_INDEX: u64 = 1024;

/// A node remembers this many fingerprints, besides that of its backup.
const KEPT: usize = 16;

/// Fingerprints take at most one in this many seconds of a thread.
const SHARE: u32 = 50;

const DOUBLINGS_MAX: u32 = 16;

/// How often a node asks its peers about one fingerprint, unless one of them differs.
const ATTEMPTS_MAX: u32 = 10;

/// The pause between two attempts doubles up to this limit.
const PAUSE_MAX: Duration = Duration::from_secs(30);

pub(crate) struct Comparisons {
    /// The distance of snapshots; zero if there is none.
    entries: u64,
    next: Index,
    /// When the last fingerprint was due.
    due_at: Time,
    /// The entry of the last fingerprint.
    taken: Index,
    state: Arc<State>,
}

#[derive(Default)]
struct State {
    running: Weak<Running>,
    doublings: AtomicU32,
    is_hashing: AtomicBool,
    /// Whether a task is about to make its first attempt.
    is_asking: AtomicBool,
    /// How many tasks have begun to ask. Only the latest one tries again.
    tasks: AtomicU32,
}

impl Comparisons {
    pub(crate) fn new(running: &Arc<Running>, entries: u64) -> Self {
        let state = State { running: Arc::downgrade(running), ..State::default() };
        let (next, taken) = (Index::ZERO, Index::ZERO);
        Self { entries, next, due_at: Time::ZERO, taken, state: Arc::new(state) }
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
        if self.next == Index::ZERO {
            // A restart must not end a dispute.
            self.share_snapshot(applier, pool);
        }
        let doublings = self.state.doublings.load(Ordering::Relaxed);
        let index = std::mem::replace(&mut self.next, next_index(last, self.entries, doublings));
        let Some(frozen) = applier.fingerprint_at(self.next) else { return };
        let interval = now.since(std::mem::replace(&mut self.due_at, now));
        // The short intervals of a young log say nothing of those between snapshots.
        let interval = if index.get() < self.entries { Duration::MAX } else { interval };
        self.hash(pool, index, frozen, interval);
    }

    /// Hashes the state of the snapshot that the applier has just taken or loaded.
    pub(crate) fn share_snapshot(&mut self, applier: &mut Applier, pool: &Pool) {
        let index = applier.applied().index;
        if index > self.taken.max(FIRST.index)
            && applier.is_compared_at_snapshots()
            && let Some(frozen) = applier.quick_fingerprint()
        {
            self.hash(pool, index, frozen, Duration::MAX);
        }
    }

    fn hash(&mut self, pool: &Pool, index: Index, frozen: Fingerprint, interval: Duration) {
        if !self.state.is_hashing.swap(true, Ordering::AcqRel) {
            self.taken = index;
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
            // The peers may be slower than this node.
            tokio::spawn(self.ask(running.timeouts.retry_interval + 2 * took));
        }
    }

    /// Compares until a quorum has confirmed the latest fingerprint and no member differs.
    async fn ask(self: Arc<Self>, mut pause: Duration) {
        let task = self.tasks.fetch_add(1, Ordering::AcqRel).wrapping_add(1);
        sleep(pause).await;
        self.is_asking.store(false, Ordering::Release);
        let mut has_differed = false;
        for attempt in 1.. {
            let Some(own) = self.running.upgrade() else { return };
            let Comparison { verdict, differing, .. } = compare(&own).await;
            let finding = match (verdict, differing.first()) {
                (Verdict::Wrong, _) => Some(Finding::Wrong),
                (Verdict::Disputed, Some(peer)) => Some(Finding::Disputed(*peer)),
                (_, Some(peer)) => Some(Finding::Differs(*peer)),
                (Verdict::Right, None) => Some(Finding::Same),
                // A member that has fallen silent doesn't settle its difference.
                (_, None) => None,
            };
            has_differed |= !differing.is_empty();
            let is_done = match finding {
                Some(Finding::Same | Finding::Wrong) => true,
                _ => !has_differed && attempt >= ATTEMPTS_MAX,
            };
            if finding.is_some_and(|it| !own.inputs.push(Input::Compared(it))) || is_done {
                return;
            }
            drop(own);
            pause = PAUSE_MAX.min(2 * pause);
            sleep(pause).await;
            if self.tasks.load(Ordering::Acquire) != task {
                return;
            }
        }
    }
}

async fn compare(own: &Arc<Running>) -> Comparison {
    let status = own.shared.status.borrow().clone();
    // Without a leader, the nodes that respond may be a quorum of another lineage.
    if status.leader.is_none() {
        return Comparison::default();
    }
    let mut asked = JoinSet::new();
    for peer in status.membership.members().keys().copied().filter(|peer| *peer != own.id) {
        let own = Arc::clone(own);
        asked
            .spawn(async move { Some((peer, own.describe(peer, false).await.ok()?.fingerprints)) });
    }
    let mut hashes = BTreeMap::new();
    while let Some(response) = asked.join_next().await {
        hashes.extend(response.ok().flatten());
    }
    let mut ours = own.shared.health.fingerprints.lock().clone();
    // A snapshot of the leader may have replaced the backup that this replica began with.
    ours.retain(|(index, _)| *index != FIRST.index);
    hashes.insert(own.id, ours);
    Comparison::of(own.id, &status.membership, &hashes)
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
