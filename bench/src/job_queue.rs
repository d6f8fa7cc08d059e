//! A queue in which many threads submit jobs to one worker, and wait until the jobs are done.
//!
//! * The jobs that arrive while the worker handles a batch form the next batch.
//! * As in a node, where the disk thread wakes the host and the host its clients, the worker wakes
//!   one thread per batch, which wakes the others.

use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};

pub(crate) struct JobQueue<T> {
    inner: Mutex<Inner<T>>,
    submitted: Condvar,
    /// One each for batches with even and odd numbers, so that the end of a batch does not wake the
    /// threads that wait for the next one.
    done: [Condvar; 2],
}

struct Inner<T> {
    jobs: Vec<T>,
    /// Number of the batch that is being handed in.
    filling: u64,
    /// Number of the last batch that is done.
    done: u64,
    /// Numbers of the last batches, even and odd, whose first waiter was woken.
    woken: [u64; 2],
    /// Threads that may still hand something in.
    present: usize,
    /// The worker gave up: nothing will be done any more.
    failed: bool,
}

impl<T> JobQueue<T> {
    pub(crate) const fn new(present: usize) -> Self {
        let inner =
            Inner { jobs: Vec::new(), filling: 1, done: 0, woken: [0; 2], present, failed: false };
        let done = [Condvar::new(), Condvar::new()];
        Self { inner: Mutex::new(inner), submitted: Condvar::new(), done }
    }

    /// Submits a job and waits until it is done. Returns false if the worker failed.
    pub(crate) fn submit(&self, job: T) -> bool {
        let mut inner = self.lock();
        inner.jobs.push(job);
        let mine = inner.filling;
        if inner.jobs.len() == 1 {
            self.submitted.notify_one();
        }
        let done = &self.done[parity(mine)];
        let waited = done.wait_while(inner, |inner| inner.done < mine && !inner.failed);
        let mut inner = waited.unwrap_or_else(PoisonError::into_inner);
        let woken = &mut inner.woken[parity(mine)];
        let is_first = *woken < mine;
        *woken = mine.max(*woken);
        let failed = inner.failed;
        drop(inner);
        if is_first {
            done.notify_all();
        }
        !failed
    }

    /// Records that a thread will submit no more jobs.
    pub(crate) fn leave(&self) {
        self.lock().present -= 1;
        self.submitted.notify_one();
    }

    /// Takes the next batch, waiting for it; `None` when all threads have finished.
    pub(crate) fn take(&self) -> Option<Vec<T>> {
        let waited = self
            .submitted
            .wait_while(self.lock(), |inner| inner.jobs.is_empty() && inner.present > 0);
        let mut inner = waited.unwrap_or_else(PoisonError::into_inner);
        if inner.jobs.is_empty() {
            return None;
        }
        inner.filling += 1;
        Some(core::mem::take(&mut inner.jobs))
    }

    /// Marks the batch that was taken as done. If it failed, all later batches fail too.
    pub(crate) fn done(&self, is_ok: bool) {
        let mut inner = self.lock();
        inner.done += 1;
        inner.failed |= !is_ok;
        let done = inner.done;
        drop(inner);
        self.done[parity(done)].notify_one();
        if !is_ok {
            self.done.iter().for_each(Condvar::notify_all);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Inner<T>> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

const fn parity(batch: u64) -> usize {
    if batch.is_multiple_of(2) { 0 } else { 1 }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Every request is taken once, and its thread gets the result.
    #[test]
    fn every_job_is_taken_once_and_its_result_returned() {
        let job_queue = JobQueue::new(8);
        let mut taken = Vec::new();
        std::thread::scope(|scope| {
            for thread in 0..8 {
                let job_queue = &job_queue;
                scope.spawn(move || {
                    assert!((0..100).all(|job| job_queue.submit(thread * 100 + job)));
                    job_queue.leave();
                });
            }
            while let Some(batch) = job_queue.take() {
                taken.extend(batch);
                job_queue.done(true);
            }
        });
        taken.sort_unstable();
        assert_eq!(taken, (0..800).collect::<Vec<_>>());
    }
}
