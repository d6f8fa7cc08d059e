//! The threads on which the code of state machines runs.
//!
//! Only [`THREADS`] jobs run at a time, so that thousands of groups do not start a thread each. If
//! none of them ends while others wait, as when state machines hang, the pool grows.
//!
//! Tasks that this code spawns run on one more thread, where they cannot delay heartbeats.

use std::cell::Cell;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::runtime::{Builder, Handle};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use crate::driver::executor::Executor;

/// The number of threads at first, and by which the pool grows.
const THREADS: usize = 64;

const THREADS_MAX: usize = 4096;

/// The stack of threads that decode states and commands is as large as that of a main thread.
pub(crate) const STACK_BYTES: usize = 8 << 20;

/// The pool grows when no job has ended for this long.
const PATIENCE: Duration = Duration::from_secs(1);

thread_local! {
    static IS_POOL_THREAD: Cell<bool> = const { Cell::new(false) };
}

/// Whether this thread runs the jobs of a pool. Such a thread has a tokio runtime and may block.
#[cfg(feature = "serde")]
pub(crate) fn is_pool_thread() -> bool {
    IS_POOL_THREAD.get()
}

#[derive(Clone)]
pub(crate) struct Pool(Arc<Threads>);

struct Threads {
    /// The runtime whose blocking threads run the jobs. It has no other tasks.
    runtime: Executor,
    /// The runtime of the node, on which jobs wait for a thread.
    host: Handle,
    /// The runtime for the tasks that jobs spawn, and the signal that ends them.
    tasks: Handle,
    stop: Arc<Notify>,
    free: Arc<Semaphore>,
    /// Counts the jobs that have ended, and the times that the pool has grown.
    progress: Arc<AtomicU64>,
}

impl Pool {
    pub(crate) fn new(host: Handle) -> io::Result<Self> {
        let mut runtime = Builder::new_current_thread();
        runtime
            .thread_name("raft-apply")
            .on_thread_start(|| IS_POOL_THREAD.set(true))
            .max_blocking_threads(THREADS_MAX)
            .thread_stack_size(STACK_BYTES);
        let runtime = Executor::own(runtime.build()?);
        let free = Arc::new(Semaphore::new(THREADS));
        let (driver, stop) = (
            Executor::own(Builder::new_current_thread().enable_all().build()?),
            Arc::new(Notify::new()),
        );
        let (tasks, stopped) = (driver.handle().clone(), Arc::clone(&stop));
        let thread = std::thread::Builder::new().name("raft-tasks".into());
        thread.spawn(move || driver.block_on(stopped.notified()))?;
        Ok(Self(Arc::new(Threads { runtime, host, tasks, stop, free, progress: Arc::default() })))
    }

    /// Cancels the tasks that jobs have spawned, which may hold handles of the node.
    pub(crate) fn stop_tasks(&self) {
        self.0.stop.notify_one();
    }

    /// Runs a job as soon as a thread is free.
    pub(crate) fn run(&self, job: impl FnOnce() + Send + 'static) {
        if let Ok(thread) = Arc::clone(&self.0.free).try_acquire_owned() {
            return self.0.run_on(thread, job);
        }
        let threads = Arc::clone(&self.0);
        self.0.host.spawn(async move { threads.run_on(threads.wait().await, job) });
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        self.stop.notify_one();
    }
}

impl Threads {
    fn run_on(&self, thread: OwnedSemaphorePermit, job: impl FnOnce() + Send + 'static) {
        let (progress, tasks) = (Arc::clone(&self.progress), self.tasks.clone());
        self.runtime.handle().spawn_blocking(move || {
            let _entered = tasks.enter();
            job();
            progress.fetch_add(1, Ordering::Relaxed);
            drop(thread);
        });
    }

    async fn wait(&self) -> OwnedSemaphorePermit {
        let mut free = pin!(Arc::clone(&self.free).acquire_owned());
        loop {
            let before = self.progress.load(Ordering::Relaxed);
            if let Ok(thread) = timeout(PATIENCE, &mut free).await {
                return thread.expect("the semaphore is never closed");
            }
            // Of all jobs that wait, only the first finds the count unchanged.
            let order = Ordering::Relaxed;
            if self.progress.compare_exchange(before, before + 1, order, order).is_ok() {
                self.free.add_permits(THREADS);
            }
        }
    }
}
