//! `StateLock`: a lock for a state that one thread changes and async tasks read.
//!
//! * A reader waits without blocking the thread of its runtime, and can be cancelled.
//! * A waiting reader holds no lock: a future that is not polled cannot block commands.
//! * Between long commands there is a short gap for waiting readers.

use std::sync::{Arc, Condvar, PoisonError, RwLock, RwLockReadGuard, TryLockError, Weak};
use std::time::Duration;

use serde::{Serialize, Serializer};
use tokio::sync::Notify;
use tokio::sync::futures::Notified;
use tokio::time::Instant;

use crate::lock::Mutex;

/// A lock with one writer.
#[derive(Debug, Default)]
pub(crate) struct StateLock<S> {
    state: RwLock<S>,
    /// The clone of the present state, while one is in use.
    frozen: Mutex<Weak<S>>,
    /// Notified after each change.
    changed: Notify,
    /// Number of readers that wait for the writer.
    waiting: Mutex<usize>,
    fewer: Condvar,
}

/// A clone of a state.
pub(crate) struct SharedClone<S>(Arc<S>);

impl<S: Serialize> Serialize for SharedClone<S> {
    fn serialize<T: Serializer>(&self, serializer: T) -> Result<T::Ok, T::Error> {
        S::serialize(&self.0, serializer)
    }
}

/// After a command of this duration, the writer leaves a gap for readers.
const LONG_COMMAND: Duration = Duration::from_millis(1);

/// Maximum time that the next command waits for readers.
const READER_GAP_MAX: Duration = Duration::from_micros(200);

impl<S> StateLock<S> {
    pub(crate) fn new(state: S) -> Self {
        Self {
            state: RwLock::new(state),
            frozen: Mutex::default(),
            changed: Notify::new(),
            waiting: Mutex::new(0),
            fewer: Condvar::new(),
        }
    }

    /// Changes the state. If `change` panics, the state is lost.
    ///
    /// # Panics
    ///
    /// If an earlier change panicked.
    pub(crate) fn change<T>(&self, change: impl FnOnce(&mut S) -> T) -> T {
        let began = Instant::now();
        let notify = NotifyOnDrop(&self.changed);
        let mut state = self.state.write().expect("no command panicked");
        *self.frozen.lock() = Weak::new();
        let changed = change(&mut state);
        drop(state);
        drop(notify);
        let waiting = self.waiting.lock();
        if *waiting > 0 && began.elapsed() >= LONG_COMMAND {
            // After the gap, the next command runs even if readers still wait.
            drop(self.fewer.wait_timeout_while(waiting, READER_GAP_MAX, |waiting| *waiting > 0));
        }
        changed
    }

    /// Replaces the state, also after a panic.
    pub(crate) fn replace(&self, state: S) {
        *self.state.write().unwrap_or_else(PoisonError::into_inner) = state;
        *self.frozen.lock() = Weak::new();
        self.state.clear_poison();
        self.changed.notify_waiters();
    }

    /// Locks the state for reading; blocks the thread. `None` if a change panicked.
    pub(crate) fn look(&self) -> Option<RwLockReadGuard<'_, S>> {
        self.state.read().ok()
    }

    /// A clone of the state. A snapshot and a fingerprint of the same entry share one.
    pub(crate) fn freeze(&self) -> Option<SharedClone<S>>
    where
        S: Clone,
    {
        let (state, mut frozen) = (self.look()?, self.frozen.lock());
        let clone = frozen.upgrade().unwrap_or_else(|| Arc::new(state.clone()));
        *frozen = Arc::downgrade(&clone);
        Some(SharedClone(clone))
    }

    /// Like `look`, for a task. A change may take long, so the caller should set a timeout.
    pub(crate) async fn read(&self) -> Option<RwLockReadGuard<'_, S>> {
        let mut waiting = None;
        loop {
            // The waiter is registered before the check, so that no change in between is missed.
            let changed = self.changed.notified();
            match self.state.try_read() {
                Ok(state) => return Some(state),
                Err(TryLockError::Poisoned(_)) => return None,
                Err(TryLockError::WouldBlock) => {}
            }
            waiting.get_or_insert_with(|| WaitingReader::take(self));
            changed.await;
        }
    }

    /// Waits for the next change.
    pub(crate) fn changed(&self) -> Notified<'_> {
        self.changed.notified()
    }
}

/// Wakes readers when dropped, also by a panic.
struct NotifyOnDrop<'a>(&'a Notify);

impl Drop for NotifyOnDrop<'_> {
    fn drop(&mut self) {
        self.0.notify_waiters();
    }
}

/// Counts a waiting reader until it is dropped.
struct WaitingReader<'a, S>(&'a StateLock<S>);

impl<'a, S> WaitingReader<'a, S> {
    fn take(lock: &'a StateLock<S>) -> Self {
        *lock.waiting.lock() += 1;
        Self(lock)
    }
}

impl<S> Drop for WaitingReader<'_, S> {
    fn drop(&mut self) {
        *self.0.waiting.lock() -= 1;
        self.0.fewer.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, mpsc};

    use tokio::time::timeout;

    use super::*;

    /// During a long command, readers wait without blocking their single-threaded runtime, time
    /// out, and see the new state afterwards.
    #[tokio::test]
    async fn a_reader_keeps_no_thread() {
        let lock = Arc::new(StateLock::new(1));
        let (report, reported) = mpsc::channel();
        let (release, released) = mpsc::channel::<()>();
        let writer = std::thread::spawn({
            let lock = Arc::clone(&lock);
            move || {
                lock.change(|state| {
                    report.send(()).unwrap();
                    released.recv().unwrap();
                    *state = 2;
                });
            }
        });
        reported.recv().unwrap();
        timeout(Duration::from_millis(5), lock.read()).await.expect_err("the command goes on");
        assert_eq!(*lock.waiting.lock(), 0, "a cancelled reader is not counted");
        let mut read = Box::pin(lock.read());
        tokio::select! {
            biased;
            _ = &mut read => panic!("the command goes on"),
            () = tokio::task::yield_now() => {}
        }
        release.send(()).unwrap();
        assert_eq!(read.await.map(|state| *state), Some(2));
        writer.join().unwrap();
    }

    /// After a panic the state cannot be read until it is replaced.
    #[test]
    fn half_a_change_is_not_shown() {
        let lock = StateLock::new(1);
        let panics = std::panic::AssertUnwindSafe(|| lock.change(|_| panic!("half done")));
        std::panic::catch_unwind(panics).unwrap_err();
        assert!(lock.look().is_none());
        lock.replace(3);
        assert_eq!(lock.look().map(|state| *state), Some(3));
    }
}
