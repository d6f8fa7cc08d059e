//! Metric families: the metrics of a node with names, labels and help texts.
//!
//! `raftd` writes them to `/metrics`; `exporter.rs` publishes them to other exporters.

use std::time::Duration;

/// A metric family with its current samples, as Prometheus defines it.
#[derive(Clone, Debug, PartialEq)]
pub struct Family {
    /// The metric name.
    pub name: &'static str,
    /// The metric type.
    pub kind: FamilyKind,
    /// The help text.
    pub help: &'static str,
    /// The samples, one per combination of labels.
    pub samples: Vec<Sample>,
}

/// The type of a metric family.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FamilyKind {
    /// The values only grow.
    Counter,
    /// The values go up and down.
    Gauge,
    /// Cumulative bucket counts, a sum and a count, as in Prometheus.
    Histogram,
}

/// One value of a metric family.
#[derive(Clone, Debug, PartialEq)]
pub struct Sample {
    /// The suffix of the metric name: empty, `_bucket`, `_sum` or `_count`.
    pub suffix: &'static str,
    /// Names and values of the labels.
    pub labels: Vec<(&'static str, String)>,
    /// The value.
    pub value: f64,
}

/// A value that can be exported as a sample.
pub(crate) trait Number {
    /// Samples are floats; counts above 2^53 lose precision.
    fn into_float(self) -> f64;
}

impl Number for u64 {
    #[expect(clippy::cast_precision_loss, reason = "no count comes near 2^53")]
    fn into_float(self) -> f64 {
        self as f64
    }
}

impl Number for bool {
    fn into_float(self) -> f64 {
        f64::from(u8::from(self))
    }
}

impl Number for Duration {
    fn into_float(self) -> f64 {
        self.as_secs_f64()
    }
}

impl Family {
    const fn new(kind: FamilyKind, name: &'static str, help: &'static str) -> Self {
        Self { name, kind, help, samples: Vec::new() }
    }

    pub(crate) const fn gauge(name: &'static str, help: &'static str) -> Self {
        Self::new(FamilyKind::Gauge, name, help)
    }

    pub(crate) const fn counter(name: &'static str, help: &'static str) -> Self {
        Self::new(FamilyKind::Counter, name, help)
    }

    pub(crate) const fn histogram(name: &'static str, help: &'static str) -> Self {
        Self::new(FamilyKind::Histogram, name, help)
    }

    /// Adds the only sample, without labels.
    pub(crate) fn is(self, value: impl Number) -> Self {
        self.with(&[], value)
    }

    pub(crate) fn with(mut self, labels: &[(&'static str, &str)], value: impl Number) -> Self {
        self.push("", labels, value);
        self
    }

    fn push(&mut self, suffix: &'static str, labels: &[(&'static str, &str)], value: impl Number) {
        let labels = labels.iter().map(|(name, value)| (*name, (*value).to_owned())).collect();
        self.samples.push(Sample { suffix, labels, value: value.into_float() });
    }

    /// Adds samples for each item.
    pub(crate) fn each<T>(
        self,
        all: impl IntoIterator<Item = T>,
        add: impl Fn(Self, T) -> Self,
    ) -> Self {
        all.into_iter().fold(self, add)
    }

    /// Adds the samples of a histogram. `counts` has one element more than `bounds`.
    pub(crate) fn durations(
        mut self,
        labels: &[(&'static str, &str)],
        bounds: &[Duration],
        counts: &[u64],
        total: Duration,
    ) -> Self {
        let mut count = 0;
        let bounds = bounds.iter().map(|bound| bound.as_secs_f64().to_string());
        for (bound, more) in bounds.chain(["+Inf".to_owned()]).zip(counts) {
            count += more;
            let labels: Vec<_> = labels.iter().copied().chain([("le", bound.as_str())]).collect();
            self.push("_bucket", &labels, count);
        }
        self.push("_sum", labels, total);
        self.push("_count", labels, count);
        self
    }
}
