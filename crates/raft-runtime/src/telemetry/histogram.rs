//! Histograms of durations with doubling buckets. Any thread records and reads, without locks.
//!
//! The runtime keeps its own counts, because reporting each event to a facade such as the `metrics`
//! crate would slow down every proposal. The histograms of the `prometheus` crate can't import
//! them.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// A histogram of durations. Counts only grow.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DurationStats {
    /// The sum of all durations.
    pub total: Duration,
    /// The count in each bucket. Bucket `i` counts the durations above `BOUNDS[i - 1]`, up to and
    /// including `BOUNDS[i]`. The last bucket counts everything longer.
    pub buckets: [u64; Self::BOUNDS.len() + 1],
}

impl DurationStats {
    /// The upper bounds of the buckets, which double from 8 µs to 8.4 s.
    pub const BOUNDS: [Duration; 21] = {
        let mut bounds = [Duration::from_micros(FIRST_MICROS); 21];
        let mut place = 1;
        while place < bounds.len() {
            bounds[place] = Duration::from_micros(FIRST_MICROS << place);
            place += 1;
        }
        bounds
    };

    /// The number of recorded durations.
    pub fn count(&self) -> u64 {
        self.buckets.iter().sum()
    }
}

const FIRST_MICROS: u64 = 8;

/// The buckets, as atomic counters.
#[derive(Debug, Default)]
pub(crate) struct Histogram {
    total_nanos: AtomicU64,
    buckets: [AtomicU64; DurationStats::BOUNDS.len() + 1],
}

impl Histogram {
    /// Records `count` operations that took `took` each. The additions are atomic, because the
    /// groups of a node share a histogram and run on several threads.
    pub(crate) fn record(&self, took: Duration, count: u64) {
        let nanos = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX);
        let eighths = nanos.div_ceil(1_000).saturating_sub(1) / FIRST_MICROS;
        let place = (u64::BITS - eighths.leading_zeros()) as usize;
        self.buckets[place.min(DurationStats::BOUNDS.len())].fetch_add(count, Ordering::Relaxed);
        self.total_nanos.fetch_add(nanos.wrapping_mul(count), Ordering::Relaxed);
    }

    /// The current counts.
    pub(crate) fn read(&self) -> DurationStats {
        DurationStats {
            total: Duration::from_nanos(self.total_nanos.load(Ordering::Relaxed)),
            buckets: std::array::from_fn(|place| self.buckets[place].load(Ordering::Relaxed)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// No count is lost when the apply threads of several groups record at the same time.
    #[test]
    fn concurrent_records_are_all_counted() {
        const RECORDS: u64 = 500_000;
        let (histogram, took) = (Histogram::default(), Duration::from_micros(1));
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| (0..RECORDS).for_each(|_| histogram.record(took, 1)));
            }
        });
        let stats = histogram.read();
        assert_eq!((stats.count(), stats.total), (4 * RECORDS, Duration::from_micros(4 * RECORDS)));
    }

    /// A duration is counted in the first bucket whose bound it does not exceed, or in the last
    /// one.
    #[test]
    fn durations_land_in_their_buckets() {
        let histogram = Histogram::default();
        let bounds = DurationStats::BOUNDS;
        let mut expected = DurationStats::default();
        for (place, bound) in bounds.into_iter().enumerate() {
            histogram.record(bound, 1);
            histogram.record(bound + Duration::from_nanos(1), 2);
            expected.buckets[place] += 1;
            expected.buckets[place + 1] += 2;
            expected.total += 3 * bound + Duration::from_nanos(2);
        }
        histogram.record(Duration::ZERO, 1);
        histogram.record(Duration::from_hours(1), 1);
        expected.buckets[0] += 1;
        expected.buckets[bounds.len()] += 1;
        expected.total += Duration::from_hours(1);
        assert_eq!(histogram.read(), expected);
        assert_eq!(expected.count(), 65);
        assert_eq!(
            (bounds[0], bounds[20]),
            (Duration::from_micros(8), Duration::from_micros(8 << 20))
        );
    }
}
