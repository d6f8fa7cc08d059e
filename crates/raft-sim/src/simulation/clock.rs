//! The clock of a machine, which runs at its own rate, and may stop or jump ahead.
//!
//! A simulation has one `global` time. A node sees only the `local` time of its clock.

use raft_core::Time;

/// A monotonic clock that drifts.
#[derive(Clone, Debug)]
pub(crate) struct NodeClock {
    global: u64,
    local: u64,
    /// Nanoseconds of this clock in a million nanoseconds of global time.
    rate: u64,
    is_frozen: bool,
    /// The earlier periods, each with its global start, its local start and its rate.
    past: Vec<(u64, u64, u64)>,
}

/// Limit of the earlier periods that a clock remembers.
const PAST_MAX: usize = 256;

/// The rate of a clock without drift.
pub(crate) const TRUE_RATE: u64 = 1_000_000;

impl NodeClock {
    pub(crate) const fn new() -> Self {
        Self { global: 0, local: 0, rate: TRUE_RATE, is_frozen: false, past: Vec::new() }
    }

    /// The local time at a global time.
    pub(crate) fn at(&self, global: u64) -> Time {
        Time::from_nanos(self.nanos(global))
    }

    fn nanos(&self, global: u64) -> u64 {
        if self.is_frozen {
            return self.local;
        }
        let passed = u128::from(global.saturating_sub(self.global));
        let passed = passed * u128::from(self.rate) / u128::from(TRUE_RATE);
        self.local + u64::try_from(passed).unwrap_or(u64::MAX / 4)
    }

    /// The global time at which the clock will reach `local`; `None` for never.
    pub(crate) fn when(&self, local: Time) -> Option<u64> {
        if local == Time::NEVER || self.is_frozen {
            return None;
        }
        let left = u128::from(local.as_nanos().saturating_sub(self.local));
        let left = (left * u128::from(TRUE_RATE)).div_ceil(u128::from(self.rate));
        u64::try_from(left).ok().map(|left| self.global.saturating_add(left))
    }

    /// The first global time at which the clock showed `local`, as far as it remembers.
    pub(crate) fn first_at(&self, local: Time) -> u64 {
        let local = local.as_nanos();
        let rate = if self.is_frozen { 0 } else { self.rate };
        let present = (self.global, self.local, rate);
        let before = self.past.iter().chain([&present]).rev().find(|(_, then, _)| *then < local);
        let Some((global, then, rate)) = before else { return 0 };
        // If the clock stood still or jumped over `local`, the result is the end of that period.
        let left = u128::from(local - then) * u128::from(TRUE_RATE) / u128::from((*rate).max(1));
        let last = self.past.iter().chain([&present]).find(|(next, ..)| next > global);
        let end = last.map_or(u64::MAX, |(next, ..)| *next);
        global.saturating_add(u64::try_from(left).unwrap_or(u64::MAX)).min(end)
    }

    fn anchor(&mut self, global: u64) {
        if self.past.len() == PAST_MAX {
            self.past.remove(0);
        }
        let rate = if self.is_frozen { 0 } else { self.rate };
        self.past.push((self.global, self.local, rate));
        (self.local, self.global) = (self.nanos(global), global);
    }

    pub(crate) fn set_rate(&mut self, global: u64, rate: u64) {
        self.anchor(global);
        self.rate = rate;
    }

    /// Jumps ahead, as after a suspended machine wakes.
    pub(crate) fn jump(&mut self, global: u64, nanos: u64) {
        self.anchor(global);
        self.local += nanos;
    }

    pub(crate) fn freeze(&mut self, global: u64) {
        self.anchor(global);
        self.is_frozen = true;
    }

    pub(crate) fn thaw(&mut self, global: u64) {
        self.anchor(global);
        self.is_frozen = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A deadline is reached exactly at the computed global time, whatever the rate, and never
    /// before.
    #[test]
    fn a_deadline_is_reached_at_the_computed_time() {
        for rate in [500_000, 999_999, TRUE_RATE, 1_999_999] {
            let mut clock = NodeClock::new();
            clock.set_rate(1000, rate);
            let deadline = Time::from_nanos(1_234_567);
            let when = clock.when(deadline).expect("it comes");
            assert!(clock.at(when) >= deadline && clock.at(when - 2) < deadline, "{rate}");
        }
    }

    /// A frozen clock stops and later continues from the same time.
    #[test]
    fn a_frozen_clock_stands_still() {
        let mut clock = NodeClock::new();
        clock.freeze(10);
        assert_eq!(clock.at(1_000), Time::from_nanos(10));
        clock.thaw(1_000);
        assert_eq!(clock.at(1_005), Time::from_nanos(15));
        clock.jump(1_005, 100);
        assert_eq!(clock.at(1_005), Time::from_nanos(115));
        let first = |local| clock.first_at(Time::from_nanos(local));
        assert_eq!((first(5), first(10), first(14), first(50)), (5, 10, 1_004, 1_005));
    }
}
