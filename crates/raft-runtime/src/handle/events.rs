//! `Events`: a subscription to the event log of a node.

use std::fmt;
use std::sync::Arc;

use tokio::sync::watch;

use crate::error::End;
use crate::shared::group_state::Shared;
use crate::telemetry::event_log::EventRecord;

/// The reason why [`Events::next`] returned no event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum EventsError {
    /// The subscriber was too slow and missed events. The next call continues after them.
    Missed {
        /// The number of missed events.
        count: u64,
    },
    /// The node stopped, and all events were read.
    Stopped,
}

impl fmt::Display for EventsError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Missed { count } => {
                write!(f, "missed {count} events: the subscriber is too slow")
            }
            Self::Stopped => f.write_str("the node stopped"),
        }
    }
}

impl std::error::Error for EventsError {}

/// A subscription to the events of a node, starting with the oldest event that is kept.
///
/// ```no_run
/// # async fn show(raft: raft_runtime::Raft) {
/// let mut events = raft.events();
/// while let Ok(event) = events.next().await {
///     println!("{}: {:?}", event.number, event.what);
/// }
/// # }
/// ```
#[derive(Debug)]
pub struct Events {
    shared: Arc<Shared>,
    /// The number of events so far.
    count: watch::Receiver<u64>,
    ended: watch::Receiver<Option<End>>,
    next: u64,
}

// Programs written for 0.1.0 may move a subscription into `catch_unwind`. That is safe, because it
// only reads the shared state.
impl std::panic::UnwindSafe for Events {}
impl std::panic::RefUnwindSafe for Events {}

impl Events {
    pub(crate) fn new(shared: Arc<Shared>, ended: watch::Receiver<Option<End>>) -> Self {
        let count = shared.event_log.count.subscribe();
        let next = shared.event_log.lock().front().map_or(0, |oldest| oldest.number);
        Self { shared, count, ended, next }
    }

    /// Waits for the next event. Cancel-safe: dropping the future loses no event.
    ///
    /// # Errors
    ///
    /// [`EventsError::Missed`] once per gap, [`EventsError::Stopped`] after the last event.
    pub async fn next(&mut self) -> Result<EventRecord, EventsError> {
        loop {
            if let Some(found) = self.try_next() {
                return found;
            }
            let next = self.next;
            // The sender of the count lives as long as the events; `ended` reports the end of the
            // node.
            let is_over = tokio::select! {
                biased;
                counted = self.count.wait_for(|count| *count > next) => counted.is_err(),
                ended = self.ended.wait_for(Option::is_some) => { drop(ended); true }
            };
            if is_over {
                // The last event may have been recorded in between.
                return self.try_next().unwrap_or(Err(EventsError::Stopped));
            }
        }
    }

    fn try_next(&mut self) -> Option<Result<EventRecord, EventsError>> {
        let kept = self.shared.event_log.lock();
        let oldest = kept.front()?.number;
        if self.next < oldest {
            let count = oldest - self.next;
            self.next = oldest;
            return Some(Err(EventsError::Missed { count }));
        }
        let place = usize::try_from(self.next - oldest).ok()?;
        let found = kept.get(place)?.clone();
        self.next += 1;
        Some(Ok(found))
    }
}
