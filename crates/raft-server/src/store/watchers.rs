//! Watches: distributes the events of the store to clients.
//!
//! * [`Watchers`] reads each change once, and adds it to the event queues of the watches that
//!   match.
//! * A watch that is *behind*, because it started in the past or its client is slow, reads the
//!   history in parts, and then joins the others (`Watchers::join`). So a client never costs more
//!   memory than its bounded event queue.
//! * No event is sent twice or left out, and no revision is split: a part ends with a whole
//!   revision, and a watch joins at a known one.

mod index;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use raft_kv::{Event, Events, RequestError, SharedStore};
use tokio::sync::Notify;
use tokio::task::yield_now;

use self::index::Index;

pub(crate) use self::index::Keys;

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

/// Events that wait for one client.
#[derive(Debug, Default)]
pub(crate) struct EventQueue {
    queued: Mutex<QueuedEvents>,
    pub(crate) changed: Notify,
    /// The number of events in all queues, shared with [`Watchers`].
    pending: Arc<AtomicU64>,
}

#[derive(Debug, Default)]
pub(crate) struct QueuedEvents {
    events: Vec<QueuedEvent>,
    /// The size of their values, which the queue may keep alive after a compaction.
    bytes: usize,
    /// Number of events of complete revisions, which may be sent.
    ready: usize,
    /// Set when the queue was full: events from this revision on are not in it.
    left_out: Option<i64>,
}

/// An event for a watch.
#[derive(Clone, Debug)]
pub(crate) struct QueuedEvent {
    pub(crate) watch: u64,
    pub(crate) event: Arc<Event>,
}

impl Watchers {
    /// Creates an empty set of watches.
    pub fn new(store: SharedStore) -> Self {
        let (is_watched, applied) = (AtomicBool::new(false), Notify::new());
        Self { store, is_watched, applied, progress: Mutex::default(), pending: Arc::default() }
    }

    /// A queue for the events of a client.
    pub(crate) fn queue(&self) -> Arc<EventQueue> {
        let (queued, changed) = (Mutex::default(), Notify::new());
        Arc::new(EventQueue { queued, changed, pending: Arc::clone(&self.pending) })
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
        let Ok(batch) = self.store.events(EVERYTHING, from) else {
            // The events were compacted, for example in a snapshot from the leader. Each watch
            // falls behind, and finds out from the history whether it has lost events.
            progress.watches.for_each(|watch| watch.queue.leave_out(from));
            progress.until = self.store.revision();
            return false;
        };
        let mut reached = Vec::new();
        for event in batch.events {
            let event = Arc::new(event);
            progress.watches.for_each_matching(&event.kv.key, |watch| {
                if event.kv.mod_revision >= watch.from && watch.queue.put(watch.number, &event) {
                    reached.push(Arc::clone(&watch.queue));
                }
            });
        }
        for queue in reached {
            queue.publish();
        }
        progress.until = batch.until;
        drop(progress);
        self.store.revision() > batch.until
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
        let mut watch = Watch { number, from: after + 1, queue: Arc::clone(&queue) };
        loop {
            // If the revision is compacted, the keys may have changed.
            let Ok((missed, joined)) = self.join(keys, watch.clone()) else { return };
            let _leaving = joined.map(|_| Registration { watchers: self, keys, number });
            if !missed.events.is_empty() {
                return;
            }
            if joined.is_some() {
                return queue.changed.notified().await;
            }
            watch.from = missed.until + 1;
            yield_now().await;
        }
    }

    /// Adds a watch to the index if it can catch up now. Returns the events that it has missed, and
    /// the revision from which on its queue gets new ones; `None` if it is still behind and was not
    /// added.
    pub(crate) fn join(
        &self,
        keys: &Keys,
        watch: Watch,
    ) -> Result<(Events, Option<i64>), RequestError> {
        let mut progress = self.progress.lock();
        // Set the flag before reading the history, so that a command that is applied after the read
        // wakes the distributor.
        self.is_watched.store(true, Ordering::Relaxed);
        let missed = self.store.events(keys.range(), watch.from)?;
        if progress.watches.is_empty() {
            progress.until = missed.until;
        }
        if missed.until < progress.until {
            return Ok((missed, None));
        }
        let from = watch.from.max(missed.until + 1);
        progress.watches.add(keys, Watch { from, ..watch });
        // Other watches may be behind, and there may be no further command that wakes them.
        if progress.until < self.store.revision() {
            self.applied.notify_one();
        }
        Ok((missed, Some(from)))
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

impl EventQueue {
    /// Queues an event, unless the queue is full. Returns whether it is the first event since the
    /// last [`publish`](Self::publish).
    fn put(&self, watch: u64, event: &Arc<Event>) -> bool {
        let mut queued = self.queued.lock();
        if queued.left_out.is_some() {
            return false;
        }
        let revision = event.kv.mod_revision;
        let last = queued.events.last().map(|queued| queued.event.kv.mod_revision);
        let is_full = queued.events.len() >= QUEUED_EVENTS_MAX || queued.bytes >= QUEUED_BYTES_MAX;
        if is_full && last != Some(revision) {
            queued.left_out = Some(revision);
            return false;
        }
        queued.bytes += bytes_of(event);
        queued.events.push(QueuedEvent { watch, event: Arc::clone(event) });
        self.pending.fetch_add(1, Ordering::Relaxed);
        queued.events.len() == queued.ready + 1
    }

    /// Releases the events in the queue: all their revisions are complete.
    fn publish(&self) {
        let mut queued = self.queued.lock();
        queued.ready = queued.events.len();
        drop(queued);
        self.changed.notify_one();
    }

    fn leave_out(&self, revision: i64) {
        self.queued.lock().left_out.get_or_insert(revision);
        self.changed.notify_one();
    }

    /// Returns the released events, and, if none are left, the revision from which on events are
    /// missing.
    pub(crate) fn take(&self) -> (Vec<QueuedEvent>, Option<i64>) {
        let mut queued = self.queued.lock();
        let ready = std::mem::take(&mut queued.ready);
        let events: Vec<QueuedEvent> = if ready == queued.events.len() {
            std::mem::take(&mut queued.events)
        } else {
            queued.events.drain(..ready).collect()
        };
        self.pending.fetch_sub(events.len() as u64, Ordering::Relaxed);
        queued.bytes -= events.iter().map(|queued| bytes_of(&queued.event)).sum::<usize>();
        let is_all = queued.events.is_empty();
        (events, queued.left_out.filter(|_| is_all))
    }

    /// Accepts events again.
    pub(crate) fn open(&self) {
        self.queued.lock().left_out = None;
    }
}

impl Drop for EventQueue {
    fn drop(&mut self) {
        self.pending.fetch_sub(self.queued.lock().events.len() as u64, Ordering::Relaxed);
    }
}

/// The size of an event's values.
fn bytes_of(event: &Event) -> usize {
    event.kv.value.len() + event.prev_kv.as_ref().map_or(0, |before| before.value.len())
}

/// All keys, as in a request.
const EVERYTHING: (&[u8], &[u8]) = (b"\0", b"\0");

/// The limit of events in a queue. A client that is further behind reads the history. Unit tests
/// use a small limit.
const QUEUED_EVENTS_MAX: usize = if cfg!(test) { 8 } else { 4096 };

/// The limit of the bytes of their values.
const QUEUED_BYTES_MAX: usize = 16 << 20;

#[cfg(test)]
mod tests;
