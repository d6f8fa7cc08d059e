//! Fetches over a loopback network. Chunks are passed by reference, and a cut interrupts fetches.
//!
//! There are no timeouts.

use std::convert::Infallible;
use std::fmt;
use std::sync::Arc;

use raft_core::{Chunk, ChunkStore, GroupId, NodeId, SnapshotError, SnapshotId};
use tokio::sync::oneshot;

use super::{Hub, Link, Loopback};
use crate::fetch::{ChunkError, ChunkSource, FetchEnd, OpenSink, blocking, bytes_max, run};
use crate::stats::SnapshotStats;

/// The store of a node, if it is set.
#[derive(Clone, Default)]
pub(super) struct StoreSlot(pub(super) Option<Arc<dyn ChunkStore>>);

impl fmt::Debug for StoreSlot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("StoreSlot").field(&self.0.is_some()).finish()
    }
}

/// A fetch in progress.
#[derive(Debug)]
pub(super) struct LoopbackFetch {
    by: NodeId,
    from: NodeId,
    /// Dropping it interrupts the fetch; no value is sent.
    _hang_up: oneshot::Sender<Infallible>,
}

impl Hub {
    /// Interrupts fetches between disconnected nodes.
    pub(super) fn interrupt_cut_fetches(&mut self) {
        let links = &self.links;
        let is_up = |from, to| links.get(&(from, to)) == Some(&Link::Up);
        self.fetches
            .retain(|_, LoopbackFetch { by, from, .. }| is_up(*by, *from) && is_up(*from, *by));
    }

    fn count(&mut self, node: NodeId, count: impl FnOnce(&mut SnapshotStats)) {
        if let Some(node) = self.nodes.get_mut(&node) {
            count(&mut node.snapshots);
        }
    }
}

impl Loopback {
    /// Runs a fetch by the node `by`; the caller spawns the future.
    pub(super) fn fetch(
        &self,
        by: NodeId,
        from: NodeId,
        group: GroupId,
        id: SnapshotId,
        sink: OpenSink,
    ) -> impl Future<Output = ()> + Send + 'static {
        let (sender, ended) = oneshot::channel();
        let mut hub = self.hub.lock();
        hub.count(by, |counted| counted.begun += 1);
        let number = hub.fetches_begun;
        hub.fetches_begun += 1;
        hub.fetches.insert(number, LoopbackFetch { by, from, _hang_up: sender });
        // Interrupts the fetch immediately if the nodes are disconnected.
        hub.interrupt_cut_fetches();
        drop(hub);
        let (network, hub) = (self.clone(), self.clone());
        async move {
            let source = LoopbackChunkSource { network, by, from, group, id };
            let hung_up = async {
                drop(ended.await);
                "the two nodes are disconnected"
            };
            let count = |ending: &FetchEnd| {
                let mut hub = hub.hub.lock();
                hub.fetches.remove(&number);
                hub.count(by, |counted| counted.end(&ending.outcome));
            };
            run(sink, source, hung_up, count).await;
        }
    }
}

/// The source of a fetch: the store of another node.
struct LoopbackChunkSource {
    network: Loopback,
    by: NodeId,
    from: NodeId,
    group: GroupId,
    id: SnapshotId,
}

impl LoopbackChunkSource {
    fn count(&self, node: NodeId, count: impl FnOnce(&mut SnapshotStats)) {
        self.network.hub.lock().count(node, count);
    }
}

impl ChunkSource for LoopbackChunkSource {
    async fn request_chunk(&mut self, number: u32, _: &[u32]) -> Result<Chunk, ChunkError> {
        let (group, id, from) = (self.group, self.id, self.from);
        let store = {
            let hub = self.network.hub.lock();
            hub.nodes.get(&from).and_then(|node| node.store.0.clone())
        };
        let found = match store {
            Some(store) => blocking(move || store.chunk(group, id, number)).await,
            None => Some(Err(SnapshotError::Gone)),
        };
        match found {
            Some(Ok(chunk)) if chunk.bytes.len() as u64 <= bytes_max(number) => {
                self.count(from, |counted| counted.served.add(chunk.bytes.len() as u64));
                Ok(chunk)
            }
            Some(Err(SnapshotError::Gone)) => {
                self.count(from, |counted| counted.missed += 1);
                Err(ChunkError::Gone)
            }
            Some(Err(error)) => {
                self.count(from, |counted| counted.unreadable += 1);
                Err(ChunkError::Broken(error.to_string()))
            }
            Some(Ok(_)) => {
                self.count(from, |counted| counted.unreadable += 1);
                Err(ChunkError::Broken(format!("chunk {number} is too large to send")))
            }
            None => Err(ChunkError::Broken("the tokio runtime has shut down".to_owned())),
        }
    }

    fn record_damaged(&mut self) {
        self.count(self.by, |counted| counted.damaged += 1);
    }

    fn record_received(&mut self, bytes: u64) {
        self.count(self.by, |counted| counted.fetched.add(bytes));
    }
}
