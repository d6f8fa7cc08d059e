//! Decides when a connection sends its next ping.
//!
//! Pings detect dead connections, and a few per second are enough for that. A node that places its
//! leader also uses pings to find slow members, which takes about ten per second, at random times.
//! For example, a container may be throttled so that it runs for 10 ms in every 100 ms. Pings at a
//! fixed interval could all arrive during those 10 ms, and the member would look healthy. Random
//! pings wait for about 40 ms on average, just as the member's other messages do.
//!
//! Only the control connection is measured. It shares the network path and the peer's CPU with the
//! bulk connection, so it shows distance, packet loss, a saturated link, and a starved process. A
//! ping on the bulk connection would also wait for the leader's entries and the followers' disks.
//! That would make any busy leader look slower than its followers.

use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::LocalNode;
use crate::Class;

/// The mean time between the pings of a connection that is being measured.
const MEASURING_INTERVAL: Duration = Duration::from_millis(100);

impl LocalNode {
    /// Returns the time until the next ping on a connection of this class.
    pub(super) fn ping_delay(&self, class: Class) -> Duration {
        if class == Class::Control && self.measures_round_trips.load(Ordering::Relaxed) {
            random_delay().min(self.config.ping_interval)
        } else {
            self.config.ping_interval
        }
    }
}

/// Returns a time between 50% and 150% of [`MEASURING_INTERVAL`].
fn random_delay() -> Duration {
    // Each `RandomState` has different keys, so its hash of a constant is a random number.
    let [low, high, ..] = RandomState::new().hash_one(0_u8).to_le_bytes();
    let random = u32::from(u16::from_le_bytes([low, high]));
    MEASURING_INTERVAL / 2 + MEASURING_INTERVAL * random / u32::from(u16::MAX)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// The chance that 1,000 delays miss one of the ten parts is below 10⁻⁴⁴.
    #[test]
    fn pings_reach_every_part_of_a_throttling_period() {
        let delays: Vec<u128> = (0..1000).map(|_| random_delay().as_millis()).collect();
        assert!(delays.iter().all(|delay| (50..=150).contains(delay)), "{delays:?}");
        let parts: BTreeSet<u128> = delays.iter().map(|delay| delay % 100 / 10).collect();
        assert_eq!(parts.len(), 10);
    }
}
