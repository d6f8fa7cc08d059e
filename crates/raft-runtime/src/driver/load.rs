//! Measures whether the host thread has time to spare.

use std::time::Duration;

use raft_core::Time;
use tokio::runtime::Handle;

use crate::lock::Mutex;

/// The load is the average over at least this time.
const PERIOD: Duration = Duration::from_millis(20);

/// The load of the thread that runs the main loops.
#[derive(Debug, Default)]
pub(crate) struct Load(Mutex<Sample>);

#[derive(Debug, Default)]
struct Sample {
    at: Time,
    /// How long the thread had run tasks by then.
    busy: Duration,
    is_high: bool,
}

impl Load {
    /// Whether the thread of the calling task has lately been busy for over a third of the time.
    pub(crate) fn is_high(&self, now: Time) -> bool {
        let mut last = self.0.lock();
        let passed = now.since(last.at);
        if passed >= PERIOD {
            let busy = Handle::current().metrics().worker_total_busy_duration(0);
            *last = Sample { at: now, busy, is_high: busy.saturating_sub(last.busy) > passed / 3 };
        }
        last.is_high
    }
}
