//! A histogram of durations, with buckets that grow with their values, as in `HdrHistogram`.
//!
//! * A duration is off by less than one part in 128, from a nanosecond to 18 minutes.
//! * Counting costs a shift and an addition, so that the measurement is not disturbed.

use std::time::Duration;

use serde_json::{Value, json};

/// Buckets that a power of two is divided into.
const PARTS: u64 = 1 << PARTS_LOG2;
const PARTS_LOG2: u32 = 7;

/// Durations of this many nanoseconds and more share the last bucket.
const END_LOG2: u32 = 40;

const BUCKETS: usize = ((END_LOG2 - PARTS_LOG2 + 1) as usize) << PARTS_LOG2;

/// A histogram of durations.
#[derive(Clone, Debug)]
pub struct Histogram {
    counts: Vec<u64>,
    total: u64,
    longest: Duration,
}

impl Default for Histogram {
    fn default() -> Self {
        Self { counts: vec![0; BUCKETS], total: 0, longest: Duration::ZERO }
    }
}

impl Histogram {
    /// Records a duration.
    pub fn record(&mut self, took: Duration) {
        let ns = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX);
        self.counts[bucket(ns)] += 1;
        self.total += 1;
        self.longest = self.longest.max(took);
    }

    /// Adds the counts of another histogram.
    pub fn add(&mut self, other: &Self) {
        for (count, more) in self.counts.iter_mut().zip(&other.counts) {
            *count += more;
        }
        self.total += other.total;
        self.longest = self.longest.max(other.longest);
    }

    /// Number of recorded durations.
    pub const fn count(&self) -> u64 {
        self.total
    }

    /// The longest recorded duration.
    pub const fn longest(&self) -> Duration {
        self.longest
    }

    /// Returns a quantile, given in thousandths, in microseconds; NaN if the histogram is empty.
    pub fn per_mille_us(&self, per_mille: u64) -> f64 {
        self.ranked_us((self.total * per_mille).div_ceil(1000).max(1))
    }

    /// Returns the duration with this rank in ascending order, in microseconds.
    fn ranked_us(&self, rank: u64) -> f64 {
        let mut below = 0;
        let found = self.counts.iter().position(|count| {
            below += count;
            below >= rank
        });
        #[expect(clippy::cast_precision_loss, reason = "three digits are wanted")]
        found.map_or(f64::NAN, |bucket| middle(bucket) as f64 / 1e3)
    }

    /// Returns the count and the usual percentiles, in microseconds.
    pub(crate) fn json(&self) -> Value {
        json!({
            "count": self.total,
            "p50_us": self.per_mille_us(500),
            "p90_us": self.per_mille_us(900),
            "p99_us": self.per_mille_us(990),
            "p999_us": self.per_mille_us(999),
            "max_us": self.longest.as_secs_f64() * 1e6,
            "percentiles_us": self.percentiles_us(),
        })
    }

    /// Returns percentiles with their durations for a plot. They approach 100 % as long as at least
    /// ten samples are slower.
    fn percentiles_us(&self) -> Vec<(f64, f64)> {
        let halves = (2..40).map(|half| 1.0 - 0.5_f64.powf(f64::from(half) / 2.0));
        #[expect(clippy::cast_precision_loss, reason = "three digits are wanted")]
        let total = self.total as f64;
        #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "below total")]
        let ranked = |share: f64| (share * 100.0, self.ranked_us((total * share).ceil() as u64));
        halves.take_while(|share| (1.0 - share) * total >= 10.0).map(ranked).collect()
    }
}

/// Below `PARTS` a bucket per nanosecond, then `PARTS` buckets per power of two.
fn bucket(ns: u64) -> usize {
    let ns = ns.min((1 << END_LOG2) - 1);
    let shift = (u64::BITS - ns.leading_zeros()).saturating_sub(PARTS_LOG2 + 1);
    let bucket = u64::from(shift) * PARTS + (ns >> shift);
    usize::try_from(bucket).expect("there are few buckets")
}

/// The middle of what a bucket holds, in nanoseconds.
fn middle(bucket: usize) -> u64 {
    let bucket = bucket as u64;
    let shift = (bucket / PARTS).saturating_sub(1);
    ((bucket - shift * PARTS) << shift) + (1 << shift) / 2
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The bucket of a duration is off by less than one part in 128.
    #[test]
    fn a_duration_is_found_again() {
        for exponent in 0..END_LOG2 {
            for ns in [1 << exponent, (1_u64 << exponent) * 5 / 3] {
                let found = middle(bucket(ns));
                assert!(found.abs_diff(ns) <= ns / 128, "{found} for {ns}");
            }
        }
        assert_eq!(bucket(u64::MAX), BUCKETS - 1);
    }

    /// Percentiles are those of the sorted durations, also over two histograms.
    #[test]
    fn percentiles_are_those_of_sorted_durations() {
        let (mut odd, mut even) = (Histogram::default(), Histogram::default());
        for us in 1..=1000 {
            let half = if us % 2 == 1 { &mut odd } else { &mut even };
            half.record(Duration::from_micros(us));
        }
        odd.add(&even);
        assert_eq!(odd.count(), 1000);
        for (per_mille, us) in [(500, 500.0), (990, 990.0), (1, 1.0)] {
            let found = odd.per_mille_us(per_mille);
            assert!((found - us).abs() <= us / 100.0, "{found} for {us}");
        }
        assert!(Histogram::default().per_mille_us(500).is_nan());
    }
}
