//! Publishes the metrics of a node through the `metrics` facade, for the application's exporter.
//!
//! Names and Prometheus output equal those of `raftd`: a histogram is published as its bucket, sum
//! and count series.

use crate::metrics::Metrics;
use crate::metrics::families::{Family, FamilyKind};

impl Metrics {
    /// Publishes the current values to the global recorder of the `metrics` crate, under the names
    /// of [`families`](Self::families). Call it before each scrape, or every few seconds:
    ///
    /// ```
    /// # async fn run(raft: raft_runtime::Raft) {
    /// let mut seconds = tokio::time::interval(std::time::Duration::from_secs(5));
    /// loop {
    ///     seconds.tick().await;
    ///     raft.metrics().publish();
    /// }
    /// # }
    /// ```
    ///
    /// Recorders keep every series, so the series of a removed peer stay at their last value. Two
    /// nodes in one process need a distinguishing label from a layer of the recorder. The series of
    /// one of many groups have the label `group`.
    pub fn publish(&self) {
        let mut families = self.families();
        for sample in families.iter_mut().flat_map(|family| &mut family.samples) {
            sample.labels.extend(self.group.map(|group| ("group", group.to_string())));
        }
        publish(&families);
    }
}

pub(crate) fn publish(families: &[Family]) {
    for family in families {
        for sample in &family.samples {
            let name = format!("{}{}", family.name, sample.suffix);
            // A sum of seconds only grows, but counters of the facade are integers.
            if family.kind == FamilyKind::Gauge || sample.suffix == "_sum" {
                metrics::describe_gauge!(name.clone(), family.help);
                metrics::gauge!(name, &sample.labels).set(sample.value);
            } else {
                metrics::describe_counter!(name.clone(), family.help);
                metrics::counter!(name, &sample.labels).absolute(whole(sample.value));
            }
        }
    }
}

#[expect(clippy::cast_possible_truncation, reason = "counts are whole")]
#[expect(clippy::cast_sign_loss, reason = "counts are not below zero")]
const fn whole(count: f64) -> u64 {
    count as u64
}
