//! A histogram of durations, and its percentiles as reports have them.

use std::time::Duration;

use serde_json::{Value, json};

/// Longer durations, from 18 minutes on, share the last bucket.
const NS_MAX: u64 = (1 << 40) - 1;

/// With two significant digits, a duration is off by less than one part in 128.
const DIGITS: u8 = 2;

/// A histogram of durations.
#[derive(Clone, Debug)]
pub struct Histogram {
    /// Its range is fixed, so that recording never allocates.
    ns: hdrhistogram::Histogram<u64>,
    /// The buckets know it only roughly.
    longest: Duration,
}

impl Default for Histogram {
    fn default() -> Self {
        let ns = hdrhistogram::Histogram::new_with_max(NS_MAX, DIGITS);
        Self { ns: ns.expect("the range and the digits are valid"), longest: Duration::ZERO }
    }
}

impl Histogram {
    /// Records a duration.
    pub fn record(&mut self, took: Duration) {
        self.ns.saturating_record(u64::try_from(took.as_nanos()).unwrap_or(u64::MAX));
        self.longest = self.longest.max(took);
    }

    /// Adds the counts of another histogram.
    pub fn add(&mut self, other: &Self) {
        self.ns += &other.ns;
        self.longest = self.longest.max(other.longest);
    }

    /// Number of recorded durations.
    pub fn count(&self) -> u64 {
        self.ns.len()
    }

    /// The longest recorded duration.
    pub const fn longest(&self) -> Duration {
        self.longest
    }

    /// Returns a quantile, given in thousandths, in microseconds; NaN if the histogram is empty.
    pub fn per_mille_us(&self, per_mille: u16) -> f64 {
        self.quantile_us(f64::from(per_mille) / 1e3)
    }

    /// Returns the middle of the bucket that holds a quantile, in microseconds.
    #[expect(clippy::cast_precision_loss, reason = "three digits are wanted")]
    fn quantile_us(&self, quantile: f64) -> f64 {
        let ns = self.ns.median_equivalent(self.ns.value_at_quantile(quantile));
        if self.ns.is_empty() { f64::NAN } else { ns as f64 / 1e3 }
    }

    /// Returns the count and the usual percentiles, in microseconds.
    pub(crate) fn json(&self) -> Value {
        json!({
            "count": self.count(),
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
        let total = self.count() as f64;
        let ranked = |share: f64| (share * 100.0, self.quantile_us(share));
        halves.take_while(|share| (1.0 - share) * total >= 10.0).map(ranked).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A recorded duration is off by less than one part in 128, and the longest one is exact.
    #[test]
    fn a_duration_is_found_again() {
        for ns in (0..40).flat_map(|exponent| [1 << exponent, (1 << exponent) * 5 / 3]) {
            let (mut times, took) = (Histogram::default(), Duration::from_nanos(ns));
            times.record(took);
            let (found, us) = (times.per_mille_us(500), took.as_secs_f64() * 1e6);
            assert!((found - us).abs() <= us / 128.0, "{found} for {us}");
            times.record(Duration::MAX);
            assert_eq!((times.count(), times.longest()), (2, Duration::MAX));
        }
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
