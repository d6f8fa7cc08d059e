//! Delivers the store's events to client watches.
//!
//! [`Watchers`] reads each change once and adds it to the queue of every matching watch.
//!
//! A watch is *behind* if it started at a past revision or its client reads slowly. Such a watch
//! reads the key history in batches until it catches up, and then joins the others
//! (`Watchers::join`). As a result, a client never uses more memory than its bounded queue.
//!
//! etcd serves all lagging watches in one shared pass instead, which has to queue events for
//! clients that aren't reading them.
//!
//! A revision with many changes takes up a single item in a queue. The affected watches read the
//! changes from a shared frozen view of the store, so an immediate compaction can't remove events
//! that they still need.
//!
//! Events are never duplicated or skipped, and a revision is never split. Each batch ends on a
//! revision boundary, and a watch joins the others at a known revision.

mod index;
mod intervals;
mod queue;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use raftd_store::{Changes, Events, News, RequestError, SharedStore, View};
use tokio::sync::Notify;
use tokio::task::yield_now;

use self::index::Index;

pub(crate) use self::index::Keys;
use self::queue::Put;
pub(crate) use self::queue::{EventQueue, EventsOf, Item};

/// All watches of a member.
#[derive(Debug)]
pub struct Watchers {
    store: SharedStore,
    /// Whether there are watches: without any, commands have no extra cost.
    is_watched: AtomicBool,
    applied: Notify,
    progress: Mutex<Progress>,
    /// Events in the queues of all clients.
    pending: Arc<AtomicU64>,
}

#[derive(Debug, Default)]
struct Progress {
    /// All events up to this revision are in the queues of the matching watches.
    until: i64,
    watches: Index,
    /// The number of the newest watch.
    count: u64,
}

/// A watch in the index, which gets new events in its queue.
#[derive(Clone, Debug)]
pub(crate) struct Watch {
    /// Unique in this process.
    pub(crate) number: u64,
    /// The first revision to send; earlier events were sent or not requested.
    pub(crate) from: i64,
    pub(crate) queue: Arc<EventQueue>,
}

/// A watch that has joined the others.
#[derive(Debug)]
pub(crate) struct Joined {
    /// The changes that it has missed, which its queue does not get.
    pub(crate) missed: Option<Changes>,
}

impl Watchers {
    /// Creates an empty set of watches.
    pub fn new(store: SharedStore) -> Self {
        let (is_watched, applied) = (AtomicBool::new(false), Notify::new());
        Self { store, is_watched, applied, progress: Mutex::default(), pending: Arc::default() }
    }

    /// A queue for the events of a client.
    pub(crate) fn queue(&self) -> Arc<EventQueue> {
        Arc::new(EventQueue::new(Arc::clone(&self.pending)))
    }

    /// About how many clients have a queue.
    pub(crate) fn queues(&self) -> usize {
        Arc::strong_count(&self.pending)
    }

    /// How many events wait for their clients.
    pub(crate) fn pending_events(&self) -> u64 {
        self.pending.load(Ordering::Relaxed)
    }

    /// Called after a command was applied.
    pub(crate) fn wake(&self) {
        if self.is_watched.load(Ordering::Relaxed) {
            self.applied.notify_one();
        }
    }

    /// Distributes new events. Never returns.
    pub(crate) async fn serve(&self) {
        loop {
            self.applied.notified().await;
            while self.distribute() {
                yield_now().await;
            }
        }
    }

    /// Distributes a part of the new events. Returns whether there are more.
    fn distribute(&self) -> bool {
        let mut progress = self.progress.lock();
        if progress.watches.is_empty() {
            return false;
        }
        let from = progress.until + 1;
        let mut reached = Reached::default();
        let until = match self.store.news(from, BATCH_EVENTS_MAX) {
            Ok(News::Events(batch)) => progress.queue_events(batch, &mut reached),
            Ok(News::Large(view)) => progress.queue_large(view, from, &mut reached),
            Err(_) => {
                // The events were compacted, for example in a snapshot from the leader, or the
                // store has skipped revisions. Each watch falls behind, and finds out from the
                // history whether it can go on.
                progress.watches.for_each(|watch| watch.queue.leave_out(from));
                self.store.revision()
            }
        };
        for queue in reached.0 {
            queue.publish();
        }
        progress.until = until;
        drop(progress);
        self.store.revision() > until
    }

    /// Distributes all new events. Returns the revision up to which all events are in the queues.
    pub(crate) fn catch_up(&self) -> i64 {
        let until = self.store.revision();
        while self.distribute() && self.progress.lock().until < until {}
        self.progress.lock().until
    }

    /// A number for a new watch.
    pub(crate) fn number(&self) -> u64 {
        let mut progress = self.progress.lock();
        progress.count += 1;
        progress.count
    }

    /// Waits until one of the keys changes after this revision. It may return early, so callers
    /// check again.
    pub(crate) async fn wait(&self, keys: &Keys, after: i64) {
        let (number, queue) = (self.number(), self.queue());
        let watch = Watch { number, from: after + 1, queue: Arc::clone(&queue) };
        // If the revision is compacted or long ago, the keys may have changed.
        let Ok(Some(Joined { missed })) = self.join(keys, watch) else { return };
        let _leaving = Registration { watchers: self, keys, number };
        if missed.is_none_or(|missed| missed.events().next().is_none()) {
            queue.changed.notified().await;
        }
    }

    /// Adds a watch to the index, unless it has missed too much to catch up at once.
    pub(crate) fn join(&self, keys: &Keys, watch: Watch) -> Result<Option<Joined>, RequestError> {
        let mut progress = self.progress.lock();
        // Set the flag before reading the history, so that a command that is applied after the read
        // wakes the distributor.
        self.is_watched.store(true, Ordering::Relaxed);
        let (mut until, mut missed) = (self.store.revision(), None);
        if watch.from <= until {
            missed = self.store.view().few_changes(keys.range(), watch.from, QUICK_STEPS_MAX)?;
            let Some(missed) = &missed else { return Ok(None) };
            until = missed.until;
        }
        if progress.watches.is_empty() {
            progress.until = until;
        }
        let from = watch.from.max(until + 1);
        progress.watches.add(keys, Watch { from, ..watch });
        // Other watches may be behind, and there may be no further command that wakes them.
        if progress.until < self.store.revision() {
            self.applied.notify_one();
        }
        Ok(Some(Joined { missed }))
    }

    /// Removes a watch from the index, so that it gets no more events.
    pub(crate) fn leave(&self, keys: &Keys, number: u64) {
        let mut progress = self.progress.lock();
        progress.watches.remove(keys, number);
        self.is_watched.store(!progress.watches.is_empty(), Ordering::Relaxed);
    }
}

/// Removes a watch when it is dropped.
struct Registration<'a> {
    watchers: &'a Watchers,
    keys: &'a Keys,
    number: u64,
}

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        self.watchers.leave(self.keys, self.number);
    }
}

impl Progress {
    /// Adds events to the queues of their watches, and returns the last revision.
    fn queue_events(&mut self, batch: Events, reached: &mut Reached) -> i64 {
        for event in batch.events {
            let (key, item) = (event.kv.key.clone(), Arc::new(Item::Event(event)));
            self.watches.retain_matching(&key, |watch| reached.put(watch, &item));
        }
        batch.until
    }

    /// Adds a large revision once for each watch that it concerns, and returns that revision.
    fn queue_large(&mut self, view: View, revision: i64, reached: &mut Reached) -> i64 {
        let mut concerned = Vec::new();
        for key in view.keys_changed_at(revision) {
            self.watches.take_matching(key, &mut concerned);
        }
        let item = Arc::new(Item::Large(revision, view));
        for (keys, watch) in concerned {
            if reached.put(&watch, &item) {
                self.watches.add(&keys, watch);
            }
        }
        revision
    }
}

/// The queues that have got something in one round.
#[derive(Default)]
struct Reached(Vec<Arc<EventQueue>>);

impl Reached {
    /// Queues an item, and returns whether the watch stays in the index. One that falls behind
    /// leaves it at once, so that a client which does not read costs the writes nothing.
    fn put(&mut self, watch: &Watch, item: &Arc<Item>) -> bool {
        if item.revision() < watch.from {
            return true;
        }
        let put = watch.queue.put(watch.number, item);
        if put == Put::First {
            self.0.push(Arc::clone(&watch.queue));
        }
        put != Put::LeftOut
    }
}

/// The events that are distributed at once. A revision with more is large. Unit tests use a small
/// limit.
const BATCH_EVENTS_MAX: u64 = if cfg!(test) { 3 } else { 1024 };

/// The steps through the history that a thread which serves connections takes at once.
pub(crate) const QUICK_STEPS_MAX: usize = if cfg!(test) { 16 } else { 2048 };

#[cfg(test)]
mod tests;
