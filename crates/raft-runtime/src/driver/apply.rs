//! Applies committed entries to the state machine, and answers the callers.
//!
//! * Slow commands run on a thread of the pool, so that they do not delay
//!   heartbeats or other groups. A group uses one such thread at a time.
//! * Waking a thread costs more than most commands. The main loop runs quick commands itself unless
//!   the group has slow ones pending.
//! * Callers are answered directly from here, before the main loop is notified.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use parking_lot::Mutex;
use raft_core::{
    Applied, Apply, Capture, FatalError, GroupId, Index, Restore, SnapshotError, SnapshotSource,
    Ticket, Time,
};
use raft_host::{Answer, Applier, Pulse, Query};
use raft_storage::{SnapshotManager, SnapshotWork};

use crate::clock::Clock;
use crate::driver::comparisons::Comparisons;
use crate::driver::pool::Pool;
use crate::driver::registry::Registry;
use crate::driver::snapshot_thread::{self, Build, GroupQueue, Jobs, SnapshotAccess};
use crate::shared::group_state::Shared;
use crate::shared::input::{Input, Inspect, panic_message};
use crate::shared::pending::{Refusal, Response};
use crate::telemetry::event_log::Event;
use crate::telemetry::traces::Stage;

/// A job for the state machine.
pub(crate) enum Job {
    Apply(Apply),
    Restore(Restore, Result<Box<dyn SnapshotSource>, SnapshotError>),
    /// Freeze the state for a snapshot. The number is the position of this node in the order in
    /// which members write theirs.
    Capture(Capture, u32),
    Inspect(Inspect),
    /// Stop if the state has entries beyond this read index.
    CompareReadIndex(Index),
    /// `fresh_at`: for bounded reads, a time at which `index` was known to be up to date.
    Read {
        index: Index,
        ticket: Ticket,
        query: Query,
        fresh_at: Option<Time>,
    },
    /// The last job. The worker drops the sender when it gets here, which wakes the receiver.
    Stop(mpsc::Sender<()>),
}

/// The state machine of a group, and its jobs.
pub(crate) struct Application {
    group: GroupId,
    span: tracing::Span,
    queue: Arc<PoolQueue>,
    manager: Arc<SnapshotManager>,
    holds_blobs: bool,
    is_on_disk: bool,
    pool: Pool,
}

/// Where the slow jobs of a group run, and how far they may fall behind.
pub(crate) struct ApplySettings {
    pub(crate) pool: Pool,
    /// The limit of the core for entries that wait to be applied.
    pub(crate) backlog_bytes_max: u64,
    /// Gets the groups that are split off.
    pub(crate) registry: Arc<Registry>,
    pub(crate) comparisons: Comparisons,
    /// Whether the group has a feed, which needs its effects after a restart.
    pub(crate) has_feed: bool,
}

/// The jobs of a group that run on a thread of the pool, and the worker that does them.
struct PoolQueue {
    jobs: Mutex<VecDeque<Job>>,
    /// Number of unfinished jobs. Only the main loop adds jobs, so at zero it can use the worker
    /// itself.
    pending: AtomicUsize,
    worker: Mutex<Worker>,
    /// Number of finished jobs.
    done: Arc<AtomicUsize>,
    is_loading: AtomicBool,
    pulse: Arc<Pulse>,
    /// Never sends. It comes after the worker, so that it's dropped after the state machine.
    alive: Mutex<Option<mpsc::Sender<()>>>,
}

/// The main loop applies quick entries itself if they take at most this long, estimated from
/// earlier entries. The limit is short, because heartbeats wait meanwhile.
const QUICK_MAX: Duration = Duration::from_millis(2);

impl Application {
    pub(crate) fn new(
        mut applier: Applier,
        group: GroupQueue,
        shared: Arc<Shared>,
        clock: Clock,
        SnapshotAccess { manager, jobs: snapshots }: SnapshotAccess,
        ApplySettings { pool, backlog_bytes_max, registry, comparisons, has_feed }: ApplySettings,
    ) -> Self {
        let (id, span) = (group.id, group.span.clone());
        let (pulse, holds_blobs) = (applier.pulse(), applier.holds_blobs());
        let is_on_disk = applier.is_on_disk();
        let worker = Worker {
            applier,
            group,
            shared,
            clock,
            manager: Arc::clone(&manager),
            snapshots,
            registry,
            comparisons,
            has_feed,
            pool: pool.clone(),
            fresh_at: BTreeMap::new(),
            entry_nanos: 1000,
            unreported_bytes: 0,
            // This is a fraction of the limit, so that the main loop learns in time that the
            // backlog has shrunk.
            unreported_bytes_max: backlog_bytes_max / 4,
            has_failed: false,
        };
        let (jobs, pending) = (Mutex::default(), AtomicUsize::new(0));
        let (worker, done, is_loading) = (Mutex::new(worker), Arc::default(), false.into());
        let alive = Mutex::default();
        let queue = Arc::new(PoolQueue { jobs, pending, worker, done, is_loading, pulse, alive });
        Self { group: id, span, queue, manager, holds_blobs, is_on_disk, pool }
    }

    /// If the state machine keeps its data on disk, returns a channel that disconnects once the
    /// state machine has been dropped. A stuck call can delay that beyond [`stop`](Self::stop).
    pub(crate) fn watch_writer(&self) -> Option<mpsc::Receiver<()>> {
        self.is_on_disk.then(|| {
            let (sender, receiver) = mpsc::channel();
            *self.queue.alive.lock() = Some(sender);
            receiver
        })
    }

    pub(crate) fn submit(&self, job: Job) {
        if self.queue.pending.load(Ordering::Acquire) == 0 {
            let mut worker = self.queue.worker.lock();
            if worker.is_quick(&job) {
                return worker.run_guarded(job);
            }
        }
        self.submit_to_pool(job);
    }

    fn submit_to_pool(&self, job: Job) {
        self.queue.jobs.lock().push_back(job);
        if self.queue.pending.fetch_add(1, Ordering::AcqRel) == 0 {
            let queue = Arc::clone(&self.queue);
            let span = self.span.clone();
            self.pool.run(move || span.in_scope(|| queue.run()));
        }
    }

    /// A value that changes with each call of the state machine. `None` while it is idle, or loads
    /// a snapshot, which may take any time.
    pub(crate) fn progress(&self) -> Option<Progress> {
        let (queue, order) = (&self.queue, Ordering::Relaxed);
        (queue.pending.load(order) > 0 && !queue.is_loading.load(order)).then(|| queue.progress())
    }

    /// Opens the snapshot immediately: until it is restored, newer ones may replace it, and only an
    /// open snapshot is not deleted.
    pub(crate) fn submit_restore(&self, restore: Restore) {
        let source = if self.holds_blobs {
            self.manager.open_without_blobs(self.group, restore.snapshot())
        } else {
            self.manager.open_source(self.group, restore.snapshot().id)
        };
        self.submit(Job::Restore(restore, source));
    }

    /// Waits until all jobs are done. Afterwards, dropping `self` drops the state machine. If one
    /// call takes longer than `patience`, it is left running, and all further work is dropped. The
    /// receiver then fails once that call has returned.
    pub(crate) fn stop(&self, patience: Duration, awaits_load: bool) -> Option<mpsc::Receiver<()>> {
        let (sender, ended) = mpsc::channel();
        self.submit_to_pool(Job::Stop(sender));
        let mut before = self.queue.progress();
        // The call returns early when the sender is dropped.
        while ended.recv_timeout(patience) == Err(mpsc::RecvTimeoutError::Timeout) {
            let is_awaited = awaits_load && self.queue.is_loading.load(Ordering::Relaxed);
            if std::mem::replace(&mut before, self.queue.progress()) == before && !is_awaited {
                tracing::error!(
                    ?patience,
                    "the state machine is not responding; shutting down without waiting for its \
                     thread"
                );
                self.queue.pulse.is_abandoned.store(true, Ordering::Relaxed);
                self.queue.jobs.lock().retain(|job| matches!(job, Job::Stop(_)));
                return Some(ended);
            }
        }
        None
    }
}

/// The number of finished jobs and typed commands, and the index of the entry that was begun last.
pub(crate) type Progress = (usize, u64);

thread_local! {
    /// The counter of the queue whose jobs this thread of the pool is doing.
    pub(crate) static DONE: RefCell<Option<Arc<AtomicUsize>>> = const { RefCell::new(None) };
}

/// Counts a command as progress, so that an entry with many slow ones isn't taken for a hang.
#[cfg(feature = "serde")]
pub(crate) fn note_progress() {
    DONE.with_borrow(|done| done.as_ref().map(|done| done.fetch_add(1, Ordering::Relaxed)));
}

impl PoolQueue {
    fn progress(&self) -> Progress {
        (self.done.load(Ordering::Relaxed), self.pulse.entry.load(Ordering::Relaxed))
    }

    /// Does the jobs until there are no more.
    fn run(self: Arc<Self>) {
        DONE.set(Some(Arc::clone(&self.done)));
        loop {
            let Some(job) = self.jobs.lock().pop_front() else { return };
            if let Job::Stop(ended) = job {
                drop(self);
                return drop(ended);
            }
            self.is_loading.store(matches!(job, Job::Restore(..)), Ordering::Relaxed);
            if let Job::Restore(restore, _) = &job {
                // A read can see the snapshot before it counts as applied.
                let index = restore.snapshot().last_included.index;
                self.pulse.entry.store(index.get(), Ordering::Release);
            }
            self.worker.lock().run_guarded(job);
            self.done.fetch_add(1, Ordering::Relaxed);
            if self.pending.fetch_sub(1, Ordering::AcqRel) == 1 {
                return;
            }
        }
    }
}

struct Worker {
    applier: Applier,
    group: GroupQueue,
    shared: Arc<Shared>,
    clock: Clock,
    manager: Arc<SnapshotManager>,
    snapshots: Jobs,
    registry: Arc<Registry>,
    comparisons: Comparisons,
    has_feed: bool,
    pool: Pool,
    /// For each pending bounded read, the time at which its index was up to date.
    fresh_at: BTreeMap<Ticket, Time>,
    /// Moving average of the time to apply an entry; the last batch has a weight of one quarter.
    entry_nanos: u64,
    /// Bytes applied since the main loop was last woken.
    unreported_bytes: u64,
    unreported_bytes_max: u64,
    /// Whether the state machine has failed; all later jobs are dropped then.
    has_failed: bool,
}

impl Worker {
    /// Whether the main loop can do this job itself.
    fn is_quick(&self, job: &Job) -> bool {
        match job {
            Job::Apply(apply) => {
                let took = self.entry_nanos * apply.entries().len() as u64;
                // A fingerprint may clone the whole state, even after an entry without a command.
                let freezes = self.comparisons.may_freeze(&self.applier, apply);
                Duration::from_nanos(took) <= QUICK_MAX && !freezes && self.applier.is_quick(apply)
            }
            Job::Read { query, .. } => *query == Query::Barrier,
            Job::CompareReadIndex(_) => true,
            Job::Restore(..) | Job::Capture(..) | Job::Inspect(_) | Job::Stop(_) => false,
        }
    }

    /// Does a job unless an earlier one failed, and reports an error or a panic to the main loop.
    fn run_guarded(&mut self, job: Job) {
        if self.has_failed {
            return;
        }
        let is_apply = matches!(job, Job::Apply(_));
        let input = match catch_unwind(AssertUnwindSafe(|| self.execute(job))) {
            Ok(Ok(())) => return,
            Ok(Err(halt)) => Input::Halted(halt),
            Err(panic) => {
                let (last, message) = (self.applier.applied().index, panic_message(&*panic));
                let place = if is_apply {
                    format!("at entry {}", last.next())
                } else {
                    format!("after entry {last}")
                };
                Input::Panicked("apply", format!("{place}: {message}"))
            }
        };
        self.has_failed = true;
        self.group.inputs.push(input);
    }

    fn execute(&mut self, job: Job) -> Result<(), FatalError> {
        match job {
            Job::Apply(apply) => {
                let (callers, count) = (apply.tickets().len() as u64, apply.entries().len() as u64);
                let began = self.clock.now();
                self.comparisons.plan(&mut self.applier, &apply, &self.pool);
                let (applied, answers) = self.applier.apply(apply)?;
                let at = self.clock.now();
                self.comparisons.hash_planned(&mut self.applier, &self.pool, at);
                let nanos = (at.as_nanos() - began.as_nanos()) / count.max(1);
                self.entry_nanos = (3 * self.entry_nanos + nanos) / 4;
                self.publish(&applied);
                self.answer(answers);
                if callers > 0 {
                    let took = self.clock.now().since(at);
                    self.shared.stages.record(Stage::Answered, took, callers);
                }
                // `Applied` normally doesn't wake the main loop. It is woken when enough bytes are
                // applied, before the core reaches its limit of entries to apply.
                self.unreported_bytes += applied.cost();
                self.group.inputs.push(Input::Applied(applied, at));
                if self.unreported_bytes >= self.unreported_bytes_max || applied.is_urgent() {
                    self.unreported_bytes = 0;
                    self.group.inputs.hurry();
                }
            }
            Job::Restore(restore, source) => {
                let id = restore.snapshot().id;
                let fault =
                    |error: SnapshotError| FatalError::new(format!("snapshot {id}: {error}"));
                let mut source = source.map_err(fault)?;
                self.comparisons.forget_state(&self.pool);
                let began = self.clock.now();
                let (applied, answers) = raft_storage::read_ahead(&mut *source, |source| {
                    self.applier.restore(restore, source)
                })?;
                let time = began..self.clock.now();
                self.manager.note_work(SnapshotWork::Install, (self.group.id, id), time.clone());
                let last_included = applied.last();
                self.shared.event_log.record(Event::SnapshotInstalled { last_included });
                self.comparisons.share_snapshot(&mut self.applier, &self.pool);
                self.publish(&applied);
                self.answer(answers);
                self.group.inputs.push(Input::Applied(applied, time.end));
                self.group.inputs.hurry();
            }
            Job::Capture(capture, turn) => {
                let source = self.applier.capture(&capture)?;
                self.comparisons.share_snapshot(&mut self.applier, &self.pool);
                // A database that is ahead takes no snapshot, so the stored effects have to stay.
                let pulse = self.applier.pulse();
                let known = Some(pulse.effects()).filter(|it| self.has_feed && it.last().is_some());
                let effects = known.map(|it| it.encode());
                let build = Build { to: self.group.clone(), capture, source, turn, effects };
                self.snapshots.submit(snapshot_thread::Job::Build(build));
            }
            Job::Inspect(Inspect(inspect)) => inspect(&mut self.applier),
            Job::Read { index, ticket, query, fresh_at } => {
                self.fresh_at.extend(fresh_at.map(|at| (ticket, at)));
                let answer = self.applier.read(index, ticket, query);
                self.answer(answer.into_iter().collect());
            }
            Job::CompareReadIndex(index) => self.applier.compare_read_index(index)?,
            Job::Stop(_) => {}
        }
        for new in self.applier.take_new_groups() {
            self.registry.announce(self.group.id, new);
        }
        Ok(())
    }

    fn publish(&self, applied: &Applied) {
        let timing = applied.timing();
        self.shared.has_stamp.store(timing.is_some_and(|it| it.stamp.is_some()), Ordering::Release);
        if timing.is_some_and(|it| it.has_begun()) {
            self.shared.is_provisional.store(false, Ordering::Release);
        }
        self.shared.set_applied(applied.last().index);
    }

    fn answer(&mut self, answers: Vec<Answer>) {
        if answers.is_empty() {
            return;
        }
        let (fresh_at, now) = (&mut self.fresh_at, self.clock.now());
        let answers = answers.into_iter().map(|Answer { ticket, id, bytes }| {
            let age = fresh_at.remove(&ticket).map_or(Duration::ZERO, |at| now.since(at));
            (ticket, bytes.map(|bytes| Response { id, bytes, age }).map_err(Refusal::Session))
        });
        match self.registry.crowded_wakes() {
            Some(wakes) => wakes.when_done(self.shared.tickets.store(answers)),
            None => self.shared.tickets.close(answers),
        }
    }
}
