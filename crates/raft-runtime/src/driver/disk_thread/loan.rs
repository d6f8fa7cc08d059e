//! Lends the storage to the host thread, which then does small writes itself.
//!
//! On a node with little to do, waking the disk thread and being woken by it takes a tenth of the
//! processor time of a write. So the disk thread lends its [`Worker`] before it sleeps, if the last
//! writes were quick.
//!
//! A disk can stall at any write. The host thread therefore leaves its runtime for the write, and a
//! loan has a time limit. If the worker is not back by then, the disk thread drives the runtime
//! until it is: heartbeats, reads, and commits by the other members go on.

use std::sync::Arc;
use std::time::Duration;

use raft_core::Persist;
use raft_storage::StorageError;
use tokio::sync::Notify;
use tokio::task::yield_now;

use super::{Job, Submitter, Worker, Writes};
use crate::driver::executor::{Executor, WeakExecutor};
use crate::driver::registry::guarded;
use crate::lock::Mutex;

/// The longest loan, and so the longest time for which a stalled disk holds up the node.
const TIME_MAX: Duration = Duration::from_millis(50);

/// The host thread writes only while no recent write took longer, because messages wait meanwhile.
const WRITE_TIME_MAX: Duration = Duration::from_millis(2);

/// After this many writes the disk thread is woken to prepare the next segment of the log.
const WRITES_MAX: u32 = 32;

pub(super) struct Loan {
    state: Mutex<State>,
    is_due: Notify,
    is_returned: Notify,
    executor: WeakExecutor,
    pub(super) time_max: Duration,
}

#[derive(Default)]
struct State {
    /// The worker, while it is lent and not in use.
    worker: Option<Box<Worker>>,
    /// How many more writes the host thread may begin.
    writes_left: u32,
    /// The write that the host thread does next.
    due: Option<Due>,
}

struct Due {
    worker: Box<Worker>,
    submitter: Arc<Submitter>,
    persist: Persist,
}

/// What came of a write on the host thread.
enum Outcome {
    Durable(Writes),
    /// The disk is full. Only the disk thread may wait for space, because a shutdown ends that wait
    /// from the host thread.
    Postponed(Job),
    Failed,
}

impl Loan {
    pub(super) fn new(executor: WeakExecutor, heartbeat_interval: Duration) -> Self {
        let (is_due, is_returned) = (Notify::new(), Notify::new());
        let time_max = TIME_MAX.min(heartbeat_interval / 2);
        Self { state: Mutex::default(), is_due, is_returned, executor, time_max }
    }

    /// Lends the worker while the disk thread sleeps.
    pub(super) fn during(&self, worker: Box<Worker>, sleep: impl FnOnce()) -> Box<Worker> {
        *self.state.lock() = State { worker: Some(worker), writes_left: WRITES_MAX, due: None };
        sleep();
        loop {
            let mut state = self.state.lock();
            state.writes_left = 0;
            if let Some(worker) = state.worker.take() {
                return worker;
            }
            drop(state);
            // The executor lives as long as the host thread has the worker.
            if let Some(executor) = self.executor.upgrade() {
                executor.block_on(self.is_returned.notified());
            }
        }
    }

    /// Leaves a write to the host thread. Returns it if the worker is not lent.
    pub(super) fn begin(&self, submitter: &Arc<Submitter>, persist: Persist) -> Option<Persist> {
        let mut state = self.state.lock();
        let may_write = state.writes_left > 0;
        let Some(worker) = state.worker.take_if(|_| may_write) else { return Some(persist) };
        state.writes_left -= 1;
        state.due = Some(Due { worker, submitter: Arc::clone(submitter), persist });
        drop(state);
        self.is_due.notify_one();
        None
    }

    /// Drives the runtime on this thread until `task` ends, and leaves it for each write.
    pub(super) fn run<T>(
        &self,
        executor: &Executor,
        mut task: impl Future<Output = T> + Unpin,
    ) -> T {
        let (mut last, mut ended) = (None, None);
        loop {
            let due = executor.block_on(async {
                // From inside the runtime, waking its tasks needs no system call.
                if let Some((worker, outcome)) = last.take() {
                    self.end(worker, outcome);
                }
                loop {
                    // The runtime runs its ready tasks before it polls this future again, so the
                    // leader's entries go to the followers before its own write begins.
                    let due = self.state.lock().due.take();
                    if due.is_some() {
                        return due;
                    }
                    if ended.is_some() {
                        // The connections get a turn to send the last messages.
                        yield_now().await;
                        return None;
                    }
                    tokio::select! {
                        biased;
                        () = self.is_due.notified() => {}
                        result = &mut task => ended = Some(result),
                    }
                }
            });
            let Some(due) = due else { return ended.expect("without a write, the task has ended") };
            last = Some(due.write());
        }
    }

    /// Reports the outcome of a write, and returns the worker.
    fn end(&self, worker: Box<Worker>, outcome: Outcome) {
        let shared = Arc::clone(&worker.shared);
        match outcome {
            Outcome::Durable(writes) => guarded("disk", &worker.registry, || worker.report(writes)),
            Outcome::Postponed(job) => drop(shared.jobs.push(job)),
            Outcome::Failed => {}
        }
        let mut state = self.state.lock();
        if worker.has_failed || !worker.is_quick() {
            state.writes_left = 0;
        }
        state.worker = Some(worker);
        let is_over = state.writes_left == 0;
        drop(state);
        if is_over {
            self.is_returned.notify_one();
            shared.jobs.wake();
        }
    }
}

impl Due {
    fn write(self) -> (Box<Worker>, Outcome) {
        let Self { mut worker, submitter, persist } = self;
        let outcome = worker.guarded(|worker| {
            let (began, mut batch) = (worker.clock.now(), vec![(submitter.group, persist)]);
            match worker.storage.reserve(&batch) {
                Ok(()) => worker.persist(vec![submitter], batch, began).map(Outcome::Durable),
                Err(StorageError::Full { .. }) => {
                    Ok(Outcome::Postponed(Job::Write(submitter, batch.remove(0).1)))
                }
                Err(error) => Err(error),
            }
        });
        (worker, outcome.unwrap_or(Outcome::Failed))
    }
}

impl Worker {
    pub(super) fn is_quick(&self) -> bool {
        self.write_time <= WRITE_TIME_MAX
    }

    /// Does work on the host thread. An error or a panic stops the node, as on the disk thread.
    fn guarded<T>(&mut self, work: impl FnOnce(&mut Self) -> Result<T, StorageError>) -> Option<T> {
        let (registry, mut result) = (Arc::clone(&self.registry), None);
        guarded("disk", &registry, || result = work(self).map_err(|error| self.fail(error)).ok());
        self.has_failed = result.is_none();
        result
    }
}
