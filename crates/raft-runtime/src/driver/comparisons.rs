//! Takes fingerprints of the state, and compares them with the other members' fingerprints.
//!
//! [`raft_host::comparison`] chooses the points at which every node takes one. A typed state is
//! also hashed at each snapshot, where it has a clone anyway. A large one is cloned at few points,
//! so its snapshots often reveal a difference sooner, but nothing depends on them.
//!
//! Members exchange fingerprints in direct requests instead of log entries, which an older release
//! couldn't apply.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use raft_core::{Apply, Dispute, Fingerprint, Index, Time, Verdict};
use raft_host::comparison::{Finding, Point, Schedule, keep_fingerprint, roundness};
use raft_host::{Applier, FIRST};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::driver::pool::Pool;
use crate::driver::running::Running;
use crate::shared::input::Input;

/// Fingerprints take at most one in this many seconds of a thread.
const SHARE: u32 = 50;

const DOUBLINGS_MAX: u32 = 16;

/// How often a node asks its peers about one fingerprint, unless one of them differs.
const ATTEMPTS_MAX: u32 = 10;

/// The pause between two attempts doubles up to this limit.
const PAUSE_MAX: Duration = Duration::from_secs(30);

pub(crate) struct Comparisons {
    schedule: Schedule,
    /// Whether the node has begun to apply entries.
    has_started: bool,
    /// When the last fingerprint was due.
    due_at: Time,
    /// The entry of the last fingerprint.
    taken: Index,
    state: Arc<State>,
}

#[derive(Default)]
struct State {
    running: Weak<Running>,
    /// How often the node has doubled its stride to stay within its [`SHARE`].
    doublings: AtomicU32,
    backlog: Mutex<Backlog>,
    /// Whether a task is about to make its first attempt.
    is_asking: AtomicBool,
    /// How many tasks have begun to ask. Only the latest one tries again.
    tasks: AtomicU32,
}

/// A node computes one hash at a time.
#[derive(Default)]
struct Backlog {
    is_hashing: bool,
    /// Whether the state that is being hashed has been replaced.
    is_outdated: bool,
    /// The roundest of the points that have come up meanwhile. The others are dropped.
    waiting: Option<Job>,
}

struct Job {
    index: Index,
    frozen: Fingerprint,
    /// For a point of the schedule, the time since the previous one.
    interval: Option<Duration>,
}

impl Comparisons {
    pub(crate) fn new(running: &Arc<Running>, snapshot_entries: u64) -> Self {
        Self {
            schedule: Schedule::new(snapshot_entries),
            has_started: false,
            due_at: Time::ZERO,
            taken: Index::ZERO,
            state: Arc::new(State { running: Arc::downgrade(running), ..State::default() }),
        }
    }

    /// Continues after a restart. Only a new fingerprint can settle a stored dispute, because one
    /// from before the restart could convict a state that has been replaced since.
    pub(crate) fn resume(&mut self, applier: &Applier, dispute: Option<Dispute>) {
        self.schedule.start_at(applier.last_included(), dispute.map(|dispute| dispute.index));
    }

    /// Forgets the fingerprints of a state that the leader's snapshot replaces, including the
    /// ones that aren't finished.
    pub(crate) fn forget_state(&self, pool: &Pool) {
        let mut backlog = self.state.backlog.lock();
        backlog.is_outdated = true;
        let waiting = backlog.waiting.take();
        drop(backlog);
        pool.run(move || drop(waiting));
        if let Some(running) = self.state.running.upgrade() {
            running.shared.health.fingerprints.lock().retain(|(index, _)| *index == FIRST.index);
        }
    }

    /// Whether the state may be frozen for a fingerprint while it applies these entries.
    pub(crate) fn may_freeze(&self, applier: &Applier, apply: &Apply) -> bool {
        // Another thread can lower the doublings before the entries are applied.
        self.point_in(applier, apply, 0).is_some()
    }

    fn point_in(&self, applier: &Applier, apply: &Apply, doublings: u32) -> Option<Point> {
        let last = apply.entries().last()?.id.index;
        self.schedule.point_between(applier.applied().index, last, doublings)
    }

    /// Tells the applier after which of these entries to freeze the state, if any.
    pub(crate) fn plan(&mut self, applier: &mut Applier, apply: &Apply, pool: &Pool) {
        if !std::mem::replace(&mut self.has_started, true) {
            self.share_snapshot(applier, pool);
        }
        let doublings = self.state.doublings.load(Ordering::Relaxed);
        if let Some(point) = self.point_in(applier, apply, doublings) {
            applier.plan_fingerprint(point);
        }
    }

    /// Hashes the state that the applier has frozen, if any.
    pub(crate) fn hash_planned(&mut self, applier: &mut Applier, pool: &Pool, now: Time) {
        let Some((Point { index, .. }, frozen)) = applier.take_fingerprint() else { return };
        let interval = now.since(std::mem::replace(&mut self.due_at, now));
        // The short intervals of a young log say nothing of the later ones.
        let interval = if index.get() < self.schedule.stride() { Duration::MAX } else { interval };
        self.submit(pool, Job { index, frozen, interval: Some(interval) });
    }

    /// Hashes the state of the snapshot that the applier has just taken or loaded.
    pub(crate) fn share_snapshot(&mut self, applier: &mut Applier, pool: &Pool) {
        let index = applier.applied().index;
        self.schedule.note_snapshot(index);
        if index > self.taken.max(FIRST.index)
            && applier.is_compared_at_snapshots()
            && let Some(frozen) = applier.quick_fingerprint()
        {
            self.submit(pool, Job { index, frozen, interval: None });
        }
    }

    fn submit(&mut self, pool: &Pool, job: Job) {
        self.taken = job.index;
        let mut backlog = self.state.backlog.lock();
        let was_hashing = std::mem::replace(&mut backlog.is_hashing, true);
        // A job that waits keeps its clone or view alive, so only the points on which the members
        // depend may wait.
        let may_wait = !was_hashing || job.interval.is_some();
        let waiting = backlog.waiting.as_ref();
        let is_roundest =
            waiting.is_none_or(|other| roundness(other.index) <= roundness(job.index));
        let unused = if may_wait && is_roundest { backlog.waiting.replace(job) } else { Some(job) };
        drop(backlog);
        if let Some(job) = unused {
            // Freeing a large clone takes long.
            pool.run(move || drop(job));
        }
        if !was_hashing {
            let state = Arc::clone(&self.state);
            pool.run(move || {
                while let Some(job) = state.next_job() {
                    Arc::clone(&state).hash(job);
                }
            });
        }
    }
}

impl State {
    fn next_job(&self) -> Option<Job> {
        let mut backlog = self.backlog.lock();
        backlog.is_hashing = backlog.waiting.is_some();
        backlog.is_outdated = false;
        backlog.waiting.take()
    }

    fn hash(self: Arc<Self>, Job { index, frozen, interval }: Job) {
        let Some(running) = self.running.upgrade() else { return };
        let began = running.metrics.clock.now();
        // A panic of the application's code counts as a hash that has failed.
        let fingerprint = catch_unwind(AssertUnwindSafe(frozen)).ok().flatten();
        let took = running.metrics.clock.now().since(began);
        if let Some(interval) = interval {
            let doublings = match self.doublings.load(Ordering::Relaxed) {
                before if took * SHARE > interval => DOUBLINGS_MAX.min(before + 1),
                before if took * SHARE * 4 < interval => before.saturating_sub(1),
                before => before,
            };
            self.doublings.store(doublings, Ordering::Relaxed);
        }
        let backlog = self.backlog.lock();
        let Some(fingerprint) = fingerprint.filter(|_| !backlog.is_outdated) else { return };
        keep_fingerprint(&mut running.shared.health.fingerprints.lock(), index, fingerprint);
        drop(backlog);
        // The peers may be slower than this node.
        self.start_asking(running.timeouts.retry_interval + 2 * took);
    }

    fn start_asking(self: Arc<Self>, pause: Duration) {
        if !self.is_asking.swap(true, Ordering::AcqRel) {
            tokio::spawn(self.ask(pause));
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
            let finding = compare(&own).await;
            let is_disputed = own.shared.health.is_disputed.load(Ordering::Acquire);
            has_differed |= is_disputed || finding.difference.is_some();
            let is_done = match (finding.verdict, finding.difference) {
                (Verdict::Right, None) | (Verdict::Wrong, _) => true,
                _ => !has_differed && attempt >= ATTEMPTS_MAX,
            };
            if !own.inputs.push(Input::Compared(finding)) || is_done {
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

async fn compare(own: &Arc<Running>) -> Finding {
    let status = own.shared.status.borrow().clone();
    // Without a leader, the nodes that respond may be a quorum of another lineage.
    if status.leader.is_none() {
        return Finding::default();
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
    Finding::of(own.id, &status.membership, &hashes)
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use tokio::runtime::Handle;
    use tokio::sync::oneshot;

    use super::*;
    use crate::{InMemoryStateMachine, Loopback, MemoryStorage, Raft, RaftConfig};

    fn job(index: u64, hash: impl FnOnce() -> Option<u64> + Send + 'static) -> Job {
        Job { index: Index::new(index), frozen: Box::new(hash), interval: Some(Duration::MAX) }
    }

    /// The other members would convict the repaired replica with such a fingerprint.
    #[tokio::test]
    async fn a_hash_of_a_state_that_a_snapshot_has_replaced_meanwhile_is_not_kept() {
        let builder = Raft::builder(RaftConfig::new(1, vec![])).storage(MemoryStorage::new());
        let builder = builder.transport(Loopback::network().join());
        let raft = builder.state_machine(InMemoryStateMachine::default()).start().unwrap();
        let pool = Pool::new(Handle::current()).unwrap();
        let mut comparisons = Comparisons::new(&raft.node, 0);

        let ((start, started), (finish, finished)) = (oneshot::channel(), mpsc::channel());
        let slow = move || {
            start.send(()).unwrap();
            finished.recv().ok()
        };
        comparisons.submit(&pool, job(1024, slow));
        started.await.unwrap();
        comparisons.submit(&pool, job(4096, || Some(2)));
        comparisons.forget_state(&pool);
        comparisons.submit(&pool, job(6144, || Some(3)));
        finish.send(1).unwrap();

        let kept = || raft.node.shared.health.fingerprints.lock().clone();
        while kept().iter().all(|(index, _)| index.get() < 4096) {
            tokio::task::yield_now().await;
        }
        assert_eq!(kept(), [(Index::new(6144), 3)]);
        raft.shutdown().await;
    }
}
