//! What an application's exporter gets from a node.
#![cfg(feature = "metrics")]

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use metrics::{
    Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit,
    with_local_recorder,
};
use raft_runtime::{InMemoryStateMachine, Loopback, MemoryStorage, Raft, RaftConfig};

/// Keeps the value of each series: counters as integers, gauges as the bits of a float.
#[derive(Default)]
struct Kept(Mutex<BTreeMap<String, Arc<AtomicU64>>>);

impl Kept {
    fn at(&self, key: &Key) -> Arc<AtomicU64> {
        let labels = key.labels().map(|label| format!(" {}={}", label.key(), label.value()));
        let series = format!("{}{}", key.name(), labels.collect::<String>());
        let mut kept = self.0.lock().expect("no thread panics while holding it");
        Arc::clone(kept.entry(series).or_default())
    }
}

impl Recorder for Kept {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        Counter::from_arc(self.at(key))
    }

    fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::from_arc(self.at(key))
    }

    fn register_histogram(&self, key: &Key, _: &Metadata<'_>) -> Histogram {
        panic!("{key} would lose its buckets")
    }
}

/// An exporter gets every series of the list, and their numbers.
#[tokio::test]
async fn an_exporter_gets_all_series() {
    let network = Loopback::network();
    let node = Raft::builder(RaftConfig::new(1, vec![]))
        .storage(MemoryStorage::new())
        .state_machine(InMemoryStateMachine::new())
        .transport(network.join())
        .start()
        .unwrap();
    for _ in 0..3 {
        node.propose("key\0value").await.unwrap();
    }
    let kept = Kept::default();
    with_local_recorder(&kept, || node.metrics().publish());
    let kept = kept.0.into_inner().unwrap();
    let listed: usize = node.metrics().families().iter().map(|family| family.samples.len()).sum();
    assert_eq!(kept.len(), listed);
    let count = |series: &str| kept[series].load(Ordering::Relaxed);
    assert_eq!(count("raft_proposal_stage_seconds_count stage=queued"), 3);
    assert_eq!(count("raft_proposal_stage_seconds_bucket stage=queued le=+Inf"), 3);
    assert!(f64::from_bits(count("raft_proposal_stage_seconds_sum stage=queued")) > 0.0);
    assert!(f64::from_bits(count("raft_role role=leader")) > 0.0);
    node.shutdown().await;
}
