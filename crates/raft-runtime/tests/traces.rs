//! Traces of proposals across three nodes of one process.
//!
//! The spans come from threads of the nodes, so the global subscriber has to collect them. This
//! test therefore has a process of its own.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use raft_runtime::{InMemoryStateMachine, Loopback, MemoryStorage, Raft, RaftConfig};
use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Metadata, Subscriber};

/// The fields of a span or an event.
type Fields = BTreeMap<&'static str, String>;

#[derive(Default)]
struct Reader(Fields);

impl Visit for Reader {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        self.0.insert(field.name(), format!("{value:?}").trim_matches('"').to_owned());
    }
}

/// Collects every span with the target of proposals, numbered from one, and every event with the
/// fields of its span.
#[derive(Clone, Default)]
struct Collected(Arc<Mutex<(Vec<Fields>, Vec<Fields>)>>);

impl Collected {
    fn lock(&self) -> MutexGuard<'_, (Vec<Fields>, Vec<Fields>)> {
        self.0.lock().expect("no thread panics while holding it")
    }
}

impl Subscriber for Collected {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.target() == "raft::proposal"
    }

    fn new_span(&self, span: &Attributes<'_>) -> Id {
        let mut reader = Reader::default();
        span.record(&mut reader);
        let mut collected = self.lock();
        collected.0.push(reader.0);
        Id::from_u64(collected.0.len() as u64)
    }

    fn event(&self, event: &Event<'_>) {
        let mut reader = Reader::default();
        event.record(&mut reader);
        let mut collected = self.lock();
        if let Some(span) = event.parent() {
            let span = usize::try_from(span.into_u64()).expect("they are few") - 1;
            reader.0.extend(collected.0[span].clone());
        }
        collected.1.push(reader.0);
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}
    fn record_follows_from(&self, _: &Id, _: &Id) {}
    fn enter(&self, _: &Id) {}
    fn exit(&self, _: &Id) {}
}

impl Collected {
    /// The stages that were logged, by trace id and node.
    fn stages(&self) -> BTreeMap<String, BTreeMap<String, BTreeSet<String>>> {
        let mut traces: BTreeMap<_, BTreeMap<_, BTreeSet<_>>> = BTreeMap::new();
        for event in &self.lock().1 {
            let nodes = traces.entry(event["trace_id"].clone()).or_default();
            nodes.entry(event["node"].clone()).or_default().insert(event["stage"].clone());
        }
        traces
    }
}

fn start(network: &Loopback, id: u64) -> Raft {
    let peers = (1..=3).filter(|peer| *peer != id).collect();
    Raft::builder(
        RaftConfig::new(id, peers)
            .with_heartbeat_interval(Duration::from_millis(20))
            .with_election_timeout(Duration::from_millis(200), Duration::from_millis(400)),
    )
    .storage(MemoryStorage::new())
    .state_machine(InMemoryStateMachine::new())
    .transport(network.join())
    .trace_one_in(10)
    .start()
    .expect("all parts are given")
}

/// A proposal has the same trace id on all nodes and for its caller, each node logs all stages, and
/// only every tenth entry is traced.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_trace_covers_a_proposal_on_every_node() {
    let collected = Collected::default();
    tracing::subscriber::set_global_default(collected.clone()).unwrap();
    let network = Loopback::network();
    let nodes: Vec<Raft> = (1..=3).map(|id| start(&network, id)).collect();
    let is_whole = |stages: &BTreeSet<String>| {
        ["appended", "durable", "committed", "applied"].iter().all(|stage| stages.contains(*stage))
    };
    let count_nodes = |nodes: &BTreeMap<String, BTreeSet<String>>, stage: &str| {
        nodes.values().filter(|stages| stages.contains(stage)).count()
    };
    let mut rounds = 0;
    let traces = loop {
        for (n, node) in nodes.iter().cycle().take(10).enumerate() {
            node.propose(format!("key\0{n}")).await.unwrap();
        }
        let mut traces = collected.stages();
        // Some entries are a leader's own, and the newest are still on their way.
        traces.retain(|_, nodes| {
            nodes.len() == 3 && nodes.values().all(is_whole) && count_nodes(nodes, "answered") > 0
        });
        if traces.len() >= 3 {
            break traces;
        }
        rounds += 1;
        assert!(rounds < 1000, "no trace tells of three nodes: {:?}", collected.stages());
    };
    for (trace_id, nodes) in &traces {
        assert_eq!(
            (count_nodes(nodes, "sent"), count_nodes(nodes, "answered")),
            (1, 1),
            "{trace_id}: {nodes:?}"
        );
    }
    let mut entries = BTreeMap::new();
    for span in &collected.lock().0 {
        let (index, _) = span["entry"].split_once('@').unwrap();
        assert!(index.ends_with('0'), "entry {index} is not among each tenth");
        let before = entries.insert(span["trace_id"].clone(), span["entry"].clone());
        assert!(before.is_none_or(|entry| entry == span["entry"]), "one entry a trace");
    }
    for node in nodes {
        node.shutdown().await;
    }
}
