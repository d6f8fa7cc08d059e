//! Decides how soon a batch of reads may follow the batches that are still being confirmed.
//!
//! A linearizable read needs a confirmation that starts after the read arrived: a heartbeat round
//! on the leader, or a request for a read index on a follower. Reads that wait for the previous
//! confirmation to finish can share the next one, which saves messages. But if members are 60 ms
//! apart, that wait adds up to 60 ms to a read.
//!
//! So waiting reads start their own confirmation after a short pause, even if the previous one
//! hasn't finished. For example, a follower sends a request at 0 ms, and more reads arrive at 0.5
//! and 1.5 ms. On a fast network, the response arrives at 1.6 ms, and the two reads share the next
//! request. On a slow network, the follower sends that request at 2 ms without the response.
//!
//! The pause affects only latency and the number of messages. Safety doesn't depend on it.
//!
//! We rejected a fixed limit on the batches in flight. On a long link, the reads after a burst
//! would wait for most of a round trip.

use core::time::Duration;

use crate::Time;

/// The shortest pause between overlapping batches. It's longer than a round trip on a local
/// network, so batches there are as large as if each waited for the previous one.
const PAUSE_MIN: Duration = Duration::from_millis(2);

/// The pause grows to this fraction of the time that the unconfirmed batches span, which is about a
/// round trip. A read therefore loses about 3% on a long link, and a peer that never responds is
/// sent fewer and fewer batches: about 150 in two seconds.
const PAUSES_PER_SPAN: u32 = 32;

/// The start times of the oldest and the newest batch that are still unconfirmed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Unconfirmed {
    pub(super) oldest: Time,
    pub(super) newest: Time,
}

impl Unconfirmed {
    /// Returns when the next batch may start, if no confirmation arrives before then.
    pub(super) fn next_start(self) -> Time {
        let pause = self.newest.since(self.oldest) / PAUSES_PER_SPAN;
        self.newest.after(pause.max(PAUSE_MIN))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_silent_peer_is_sent_a_limited_number_of_batches() {
        let mut unconfirmed = Unconfirmed { oldest: Time::ZERO, newest: Time::ZERO };
        for _ in 0..150 {
            unconfirmed.newest = unconfirmed.next_start();
        }
        assert!(unconfirmed.newest > Time::ZERO.after(Duration::from_secs(2)), "{unconfirmed:?}");
    }
}
