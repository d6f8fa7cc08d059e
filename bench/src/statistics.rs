//! The measurement of one slice of time, and percentiles of numbers.

use std::time::Duration;

use crate::histogram::Histogram;

/// The measurement of one system in a slice of time.
#[derive(Clone, Debug, Default)]
pub struct Slice {
    /// Entries that became durable, or were read.
    pub entries: u64,
    /// Duration from the start to the end of the last entry.
    pub took: Duration,
    /// How long each append took.
    pub times: Histogram,
    /// CPU time of this process, or of the measured servers.
    pub cpu: Duration,
    /// Bytes that reached the device of the measured servers.
    pub written: u64,
}

impl Slice {
    /// Entries per second.
    #[expect(clippy::cast_precision_loss, reason = "counts of a slice are small")]
    pub(crate) fn rate(&self) -> f64 {
        self.entries as f64 / self.took.as_secs_f64()
    }

    /// CPU time per entry, in microseconds.
    #[expect(clippy::cast_precision_loss, reason = "counts of a slice are small")]
    pub(crate) fn cpu_us(&self) -> f64 {
        self.cpu.as_secs_f64() * 1e6 / self.entries as f64
    }

    /// Bytes that reached the device, per entry.
    #[expect(clippy::cast_precision_loss, reason = "counts of a slice are small")]
    pub(crate) fn written_bytes(&self) -> f64 {
        self.written as f64 / self.entries as f64
    }

    /// Mean time of an append in microseconds: with everything that happened during it.
    #[expect(clippy::cast_precision_loss, reason = "counts of a slice are small")]
    pub(crate) fn mean_us(&self) -> f64 {
        self.took.as_secs_f64() * 1e6 / self.times.count() as f64
    }

    /// The median append in microseconds.
    pub(crate) fn p50_us(&self) -> f64 {
        self.times.per_mille_us(500)
    }

    /// The 99th percentile of the latencies, in microseconds.
    pub(crate) fn p99_us(&self) -> f64 {
        self.times.per_mille_us(990)
    }

    /// The whole slice in milliseconds.
    pub(crate) fn took_ms(&self) -> f64 {
        self.took.as_secs_f64() * 1e3
    }
}

/// Returns a percentile, the mean of two values if it falls exactly between them; NaN if there are
/// no numbers.
pub(crate) fn percentile(numbers: impl IntoIterator<Item = f64>, percent: usize) -> f64 {
    let mut sorted: Vec<f64> = numbers.into_iter().collect();
    sorted.sort_by(f64::total_cmp);
    let last = sorted.len().saturating_sub(1);
    let at = |place: usize| sorted.get(place.min(last)).copied().unwrap_or(f64::NAN);
    let rank = sorted.len() * percent;
    f64::midpoint(at(rank.saturating_sub(1) / 100), at(rank / 100))
}

/// Returns the median; NaN if there are no numbers.
pub(crate) fn median(numbers: impl IntoIterator<Item = f64>) -> f64 {
    percentile(numbers, 50)
}

/// One count divided by another.
#[expect(clippy::cast_precision_loss, reason = "three digits are wanted")]
pub(crate) fn ratio(count: u64, of: u64) -> f64 {
    count as f64 / of as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The median depends neither on the order of the numbers nor on one outlier.
    #[test]
    fn a_median_is_the_middle() {
        assert!((median([9.0, 1.0, 1e9]) - 9.0).abs() < 1e-9);
        assert!((median([4.0, 1.0, 3.0, 2.0]) - 2.5).abs() < 1e-9);
        assert!((percentile([4.0, 1.0, 3.0, 2.0], 30) - 2.0).abs() < 1e-9);
        assert!((percentile([4.0, 1.0], 100) - 4.0).abs() < 1e-9);
        assert!(median([]).is_nan());
    }
}
