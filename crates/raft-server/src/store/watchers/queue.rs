//! The events that wait for one client.

use std::borrow::Borrow;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use raft_kv::{Event, View};
use tokio::sync::Notify;

/// Events that wait for one client.
#[derive(Debug, Default)]
pub(crate) struct EventQueue {
    queued: Mutex<QueuedEvents>,
    pub(crate) changed: Notify,
    /// The number of events that wait for any client.
    pending: Arc<AtomicU64>,
}

#[derive(Debug, Default)]
struct QueuedEvents {
    events: Vec<QueuedEvent>,
    /// The size of their values, which the queue may keep alive after a compaction.
    bytes: usize,
    /// Number of events of complete revisions, which may be sent.
    ready: usize,
    /// Number of events that were taken last. They count as pending until the next are taken.
    taken: usize,
    left_out: Option<LeftOut>,
}

/// The queue lacks the events from a revision on.
#[derive(Clone, Debug)]
pub(crate) struct LeftOut {
    pub(crate) revision: i64,
    /// A store that has this revision, if it is too large for a queue.
    pub(crate) view: Option<View>,
}

/// An event for a watch.
#[derive(Clone, Debug)]
pub(crate) struct QueuedEvent {
    pub(crate) watch: u64,
    pub(crate) event: Arc<Event>,
}

impl Borrow<Event> for &QueuedEvent {
    fn borrow(&self) -> &Event {
        &self.event
    }
}

/// What became of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Put {
    /// It is the first since the last [`publish`](EventQueue::publish).
    First,
    Further,
    LeftOut,
}

impl EventQueue {
    pub(super) fn new(pending: Arc<AtomicU64>) -> Self {
        Self { queued: Mutex::default(), changed: Notify::new(), pending }
    }

    /// Queues an event, unless the queue is full.
    pub(super) fn put(&self, watch: u64, event: &Arc<Event>) -> Put {
        let mut queued = self.queued.lock();
        if queued.left_out.is_some() {
            return Put::LeftOut;
        }
        let (revision, len) = (event.kv.mod_revision, queued.events.len());
        let is_same = |queued: &QueuedEvent| queued.event.kv.mod_revision == revision;
        let is_full = len >= EVENTS_MAX || queued.bytes >= BYTES_MAX;
        let are_all_full = len >= EVENTS_MIN && self.pending.load(Ordering::Relaxed) >= PENDING_MAX;
        if are_all_full || is_full && !queued.events.last().is_some_and(is_same) {
            while let Some(undone) = queued.events.pop_if(|last| is_same(last)) {
                queued.bytes -= bytes_of(&undone.event);
                self.pending.fetch_sub(1, Ordering::Relaxed);
            }
            queued.events.shrink_to_fit();
            drop(queued);
            self.leave_out(revision, None);
            return Put::LeftOut;
        }
        queued.bytes += bytes_of(event);
        queued.events.push(QueuedEvent { watch, event: Arc::clone(event) });
        self.pending.fetch_add(1, Ordering::Relaxed);
        if len == queued.ready { Put::First } else { Put::Further }
    }

    /// Releases the events in the queue: all their revisions are complete.
    pub(super) fn publish(&self) {
        let mut queued = self.queued.lock();
        queued.ready = queued.events.len();
        drop(queued);
        self.changed.notify_one();
    }

    pub(super) fn leave_out(&self, revision: i64, view: Option<&View>) {
        self.queued
            .lock()
            .left_out
            .get_or_insert_with(|| LeftOut { revision, view: view.cloned() });
        self.changed.notify_one();
    }

    /// Returns the released events, and, if none are left, from where on events are missing.
    pub(crate) fn take(&self) -> (Vec<QueuedEvent>, Option<LeftOut>) {
        let mut queued = self.queued.lock();
        let ready = std::mem::take(&mut queued.ready);
        let events: Vec<QueuedEvent> = if ready == queued.events.len() {
            std::mem::take(&mut queued.events)
        } else {
            queued.events.drain(..ready).collect()
        };
        let sent = std::mem::replace(&mut queued.taken, ready);
        self.pending.fetch_sub(sent as u64, Ordering::Relaxed);
        queued.bytes -= events.iter().map(|queued| bytes_of(&queued.event)).sum::<usize>();
        let is_all = queued.events.is_empty();
        (events, queued.left_out.clone().filter(|_| is_all))
    }

    /// Accepts events again.
    pub(crate) fn open(&self) {
        self.queued.lock().left_out = None;
    }
}

impl Drop for EventQueue {
    fn drop(&mut self) {
        let queued = self.queued.get_mut();
        self.pending.fetch_sub((queued.events.len() + queued.taken) as u64, Ordering::Relaxed);
    }
}

/// The size of an event's values.
fn bytes_of(event: &Event) -> usize {
    event.kv.value.len() + event.prev_kv.as_ref().map_or(0, |before| before.value.len())
}

/// A queue with this many events takes no further revision, and its client reads the history. Unit
/// tests use small limits.
const EVENTS_MAX: usize = if cfg!(test) { 8 } else { 4096 };

/// The same limit for the bytes of their values.
const BYTES_MAX: usize = 16 << 20;

/// While all queues together have this many events, each takes only [`EVENTS_MIN`].
const PENDING_MAX: u64 = if cfg!(test) { 20 } else { 1 << 19 };
const EVENTS_MIN: usize = if cfg!(test) { 2 } else { 16 };
