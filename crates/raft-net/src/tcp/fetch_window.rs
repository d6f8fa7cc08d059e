//! Decides how many chunk requests a fetch keeps under way.
//!
//! A fast, distant link needs many requests to stay busy. On a slow link or with a slow disk, many
//! requests would be harmful. The source would fill the socket buffers and then see no progress
//! until we had drained them, so it would close the connection as idle.
//!
//! One rule covers both cases: the window is the number of chunks that arrived within the last
//! quarter of the idle timeout. For example, the default timeout is 10 s. A fetch that receives a
//! chunk every second keeps three requests under way, and a fetch that needs 3 s for each chunk
//! keeps only one. On a fast link, each arrival adds a request, so the window doubles with every
//! round trip until it reaches [`REQUESTS_MAX`].
//!
//! The first request is always sent alone. That matters to a busy source, which rejects the request
//! and closes the connection. Closing a socket that has unread requests would reset the connection,
//! and the rejection could be lost.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

/// The largest window. With chunks of 1 MiB, it fills a gigabit link whose round trip is 130 ms.
const REQUESTS_MAX: usize = 16;

/// The recent arrivals of one fetch.
pub(super) struct FetchWindow {
    /// How long an arrival counts.
    period: Duration,
    arrivals: VecDeque<Instant>,
}

impl FetchWindow {
    pub(super) fn new(idle_max: Duration) -> Self {
        Self { period: idle_max / 4, arrivals: VecDeque::new() }
    }

    pub(super) fn record_arrival(&mut self, now: Instant) {
        self.arrivals.retain(|arrival| now - *arrival < self.period);
        if self.arrivals.len() == REQUESTS_MAX {
            self.arrivals.pop_front();
        }
        self.arrivals.push_back(now);
    }

    /// Returns how many requests may be under way.
    pub(super) fn requests_max(&self) -> usize {
        self.arrivals.len().max(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tcp::now;

    #[test]
    fn the_window_follows_the_pace_of_the_arrivals() {
        let (mut window, mut time) = (FetchWindow::new(Duration::from_secs(10)), now());
        assert_eq!(window.requests_max(), 1);
        for (millis_per_chunk, expected) in [(10, 16), (1_000, 3), (3_000, 1), (100, 16)] {
            for _ in 0..40 {
                time += Duration::from_millis(millis_per_chunk);
                window.record_arrival(time);
            }
            assert_eq!(window.requests_max(), expected, "one chunk in {millis_per_chunk} ms");
        }
    }
}
