//! Transports with one flaw each, which show that the suite finds lost messages, blocking calls and
//! damaged chunks.

use std::net::SocketAddr;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use raft_core::{
    Chunk, ChunkSink, ChunkStore, Envelope, GroupId, Identity, NodeId, SnapshotError, SnapshotId,
};

use super::super::{Capabilities, Network, Subject, check};
use super::LOOPBACK;
use crate::{
    Inbox, Loopback, LoopbackTransport, NetError, NetStats, PeerList, SendError, Transport,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Flaw {
    /// Loses some messages without reporting it.
    LosesSome,
    /// Blocks when the queue is full.
    Blocks,
    /// Passes damaged chunks to the sink.
    ShowsDamage,
}

/// The suite finds each flaw and names the violated property.
#[test]
fn a_broken_transport_is_rejected_by_the_name_of_its_law() {
    for (flaw, property) in [
        (Flaw::LosesSome, "messages_of_a_class_arrive_in_order_without_a_gap"),
        (Flaw::Blocks, "sending_never_blocks"),
        (Flaw::ShowsDamage, "a_damaged_chunk_is_asked_for_again"),
    ] {
        let checked = catch_unwind(AssertUnwindSafe(|| check(&mut Broken(flaw))));
        let panic = checked.expect_err(&format!("{flaw:?} is rejected"));
        let message = panic.downcast::<String>().expect("a formatted message");
        assert!(
            message.contains(&format!("`{property}`: ")),
            "{flaw:?} breaks {property}, said is: {message}"
        );
    }
}

struct Broken(Flaw);

impl Subject for Broken {
    fn nature(&self) -> Capabilities {
        LOOPBACK
    }

    fn network(&mut self) -> Box<dyn Network> {
        Box::new(FlawedNetwork(Loopback::network(), self.0))
    }

    /// The limit is short, because a flawed transport never delivers the missing event.
    fn patience(&self) -> Duration {
        Duration::from_millis(500)
    }
}

struct FlawedNetwork(Loopback, Flaw);

impl Network for FlawedNetwork {
    fn transport(&mut self, _: NodeId) -> Box<dyn Transport> {
        Box::new(Flawed { inner: self.0.join(), flaw: self.1, sent: AtomicU64::new(0) })
    }

    fn sever(&mut self, a: NodeId, b: NodeId) {
        self.0.sever(a, b);
    }
}

/// A loopback with a flaw.
struct Flawed {
    inner: LoopbackTransport,
    flaw: Flaw,
    sent: AtomicU64,
}

impl Transport for Flawed {
    fn start(&self, me: Identity, inbox: Inbox) -> Result<(), NetError> {
        self.inner.start(me, inbox)
    }

    fn set_roster(&self, peer_list: PeerList) {
        self.inner.set_roster(peer_list);
    }

    fn send(&self, envelope: Envelope) -> Result<(), SendError> {
        let sent = self.sent.fetch_add(1, Ordering::Relaxed);
        if self.flaw == Flaw::LosesSome && sent % 7 == 6 {
            return Ok(());
        }
        let answer = self.inner.send(envelope);
        if self.flaw == Flaw::Blocks && matches!(answer, Err(SendError::Full { .. })) {
            loop {
                std::thread::park();
            }
        }
        answer
    }

    fn serve(&self, store: Arc<dyn ChunkStore>) {
        let is_honest = self.flaw != Flaw::ShowsDamage;
        self.inner.serve(if is_honest { store } else { Arc::new(Resealed(store)) });
    }

    fn fetch(&self, from: NodeId, group: GroupId, id: SnapshotId, into: Box<dyn ChunkSink>) {
        self.inner.fetch(from, group, id, into);
    }

    fn stats(&self) -> NetStats {
        self.inner.stats()
    }

    fn local_addr(&self) -> Option<SocketAddr> {
        self.inner.local_addr()
    }

    fn stop(&self) {
        self.inner.stop();
    }
}

/// Recomputes the checksum of each chunk, which hides damage from the transport.
struct Resealed(Arc<dyn ChunkStore>);

impl ChunkStore for Resealed {
    fn chunk(&self, group: GroupId, id: SnapshotId, number: u32) -> Result<Chunk, SnapshotError> {
        let chunk = self.0.chunk(group, id, number)?;
        Ok(Chunk::new(chunk.number, chunk.bytes))
    }
}
