//! Snapshots over real sockets: the wire format, the limits, and invalid data. The properties of
//! all transports are in `raft_net::contract`.

use std::collections::BTreeSet;
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::time::Duration;

use raft_core::{
    Checksum, Chunk, ChunkSink, ChunkStore, ClusterId, FetchOutcome, GroupId, Incarnation,
    SnapshotError, SnapshotId,
};
use raft_net::{CHUNK_BYTES_MAX, Fault, TcpConfig, TcpTransport, Transport};
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::common::{Arrivals, TIMEOUT, eventually, identity, inbox, node, peer_list};
use crate::raw::{
    CHUNK, CHUNK_REQUEST, ENVELOPE, HELLO, Hello, NO_CHUNK, PING, Raw, WELCOME, frame,
};
use crate::tcp::{address, pair, start};

const GROUP: GroupId = GroupId::new(300);
const SNAPSHOT: SnapshotId = SnapshotId::new(0xabcd);

/// A store that blocks while its gate is closed.
pub(crate) struct Store {
    chunks: Vec<Chunk>,
    is_open: Mutex<bool>,
    opened: Condvar,
}

impl Store {
    pub(crate) fn new(contents: &[&[u8]]) -> Arc<Self> {
        let contents = contents.iter().map(|bytes| bytes.to_vec().into());
        let chunks = (0..).zip(contents).map(|(number, bytes)| Chunk::new(number, bytes));
        let is_open = Mutex::new(true);
        Arc::new(Self { chunks: chunks.collect(), is_open, opened: Condvar::new() })
    }

    fn gate(&self) -> MutexGuard<'_, bool> {
        self.is_open.lock().expect("the lock is not poisoned")
    }

    pub(crate) fn open(&self, is_open: bool) {
        *self.gate() = is_open;
        self.opened.notify_all();
    }
}

impl ChunkStore for Store {
    fn chunk(&self, group: GroupId, id: SnapshotId, number: u32) -> Result<Chunk, SnapshotError> {
        drop(self.opened.wait_while(self.gate(), |is_open| !*is_open));
        if (group, id) != (GROUP, SNAPSHOT) {
            return Err(SnapshotError::Gone);
        }
        self.chunks.get(number as usize).cloned().ok_or(SnapshotError::Gone)
    }
}

struct Sink(BTreeSet<u32>, Option<oneshot::Sender<FetchOutcome>>);

impl ChunkSink for Sink {
    fn wanted(&self) -> Option<u32> {
        self.0.first().copied()
    }

    fn wanted_after(&self, number: u32) -> Option<u32> {
        self.0.range(number + 1..).next().copied()
    }

    fn accept(&mut self, chunk: Chunk) -> Result<(), SnapshotError> {
        assert!(chunk.verify(), "damage is not shown");
        self.0.remove(&chunk.number);
        Ok(())
    }

    fn close(mut self: Box<Self>, outcome: FetchOutcome) {
        // The receiver may have been dropped.
        drop(self.1.take().expect("closed once").send(outcome));
    }
}

/// Starts to fetch the first `chunks` chunks from this node.
pub(crate) fn fetch(by: &dyn Transport, from: u64, chunks: u32) -> oneshot::Receiver<FetchOutcome> {
    let (closed, outcome) = oneshot::channel();
    by.fetch(node(from), GROUP, SNAPSHOT, Box::new(Sink((0..chunks).collect(), Some(closed))));
    outcome
}

pub(crate) async fn end(outcome: oneshot::Receiver<FetchOutcome>) -> FetchOutcome {
    tokio::time::timeout(TIMEOUT, outcome).await.expect("in time").expect("it is closed")
}

/// Does a handshake with node 1 as an unknown node that fetches a snapshot.
async fn caller(one: &TcpTransport) -> Raw {
    let mut raw = Raw::connect(address(one)).await;
    raw.write(&Hello { class: 2, ..HELLO }.bytes()).await;
    assert_eq!(raw.frame().await.0, WELCOME);
    raw
}

/// The body of a request for a chunk of our snapshot: group, id, number.
fn request(number: u8) -> Vec<u8> {
    [&[0xac, 0x02, 0xcd, 0xab][..], &[0; 14], &[number]].concat()
}

/// Requests and responses have the bytes that `docs/internals/wire-format.md` describes.
#[tokio::test]
async fn the_written_format_of_chunks_is_the_spoken_one() {
    let (one, _at_one) = start(1, TcpConfig::default());
    let mut raw = caller(&one).await;
    raw.write(&frame(CHUNK_REQUEST, 1, &request(2))).await;
    let (kind, body) = raw.frame().await;
    assert_eq!((kind, &body[..2]), (NO_CHUNK, &[2, 1][..]), "without a store it is gone");
    assert_eq!(&body[3..], b"the snapshot is no longer available");

    one.serve(Store::new(&[b"manifest", b"", b"123456789"]));
    raw.write(
        &[frame(CHUNK_REQUEST, 1, &request(2)), frame(CHUNK_REQUEST, 1, &request(1))].concat(),
    )
    .await;
    let document = [&[2, 0x83, 0x92, 0x06, 0xe3][..], b"123456789"].concat();
    assert_eq!(raw.frame().await, (CHUNK, document));
    assert_eq!(raw.frame().await, (CHUNK, vec![1, 0, 0, 0, 0]), "an empty chunk");
    raw.write(&frame(CHUNK_REQUEST, 1, &request(3))).await;
    assert_eq!(raw.frame().await.0, NO_CHUNK, "there is no such chunk");
    let counted = one.stats().snapshots;
    assert_eq!((counted.served.chunks, counted.served.bytes, counted.missed), (2, 9, 2));
}

/// Each kind of invalid data from a node that fetches closes its connection and is counted.
#[tokio::test]
async fn invalid_chunk_requests_are_counted() {
    let (one, _at_one) = start(1, TcpConfig::default());
    one.serve(Store::new(&[b"manifest"]));
    let mut corrupt = frame(CHUNK_REQUEST, 1, &request(0));
    *corrupt.last_mut().unwrap() ^= 1;
    let cases = [
        (corrupt, Fault::Checksum),
        (frame(PING, 1, b"12345678"), Fault::Kind),
        (frame(ENVELOPE, 1, b"message"), Fault::Kind),
        (frame(CHUNK, 1, b"chunk"), Fault::Kind),
        (frame(CHUNK_REQUEST, 2, &request(0)), Fault::Version),
        (frame(CHUNK_REQUEST, 1, &[0; 65]), Fault::Oversize),
        (frame(CHUNK_REQUEST, 1, &request(0)[..18]), Fault::Malformed),
        (frame(CHUNK_REQUEST, 1, &[&request(0)[..], b"more"].concat()), Fault::Malformed),
    ];
    let count = cases.len() as u64;
    for (nonsense, fault) in cases {
        let faults = || one.stats().peers.get(&node(9)).map_or(0, |p| p.faults.count(fault));
        let before = faults();
        let mut raw = caller(&one).await;
        raw.write(&nonsense).await;
        raw.closed().await;
        eventually(|| faults() == before + 1).await;
    }
    assert_eq!(one.stats().peers[&node(9)].faults.total(), count);
    eventually(|| one.stats().snapshots.serving == 0).await;

    let mut messenger = Raw::connect(address(&one)).await;
    messenger.write(&HELLO.bytes()).await;
    messenger.write(&frame(CHUNK_REQUEST, 1, &request(0))).await;
    messenger.closed().await;
    let kinds = || one.stats().peers[&node(9)].faults.count(Fault::Kind);
    assert_eq!(kinds(), 4, "requests have no place among messages");
}

/// An invalid response interrupts the fetch and is counted.
#[tokio::test]
async fn invalid_chunk_responses_are_counted() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (one, _at_one) = start(1, TcpConfig::default());
    let place = listener.local_addr().unwrap().to_string();
    one.set_roster(peer_list(&[(2, &place)]));
    let mut corrupt = frame(CHUNK, 1, &[0, 0, 0, 0, 0]);
    *corrupt.last_mut().unwrap() ^= 1;
    let long = vec![0; (17 << 20) + 1];
    let cases = [
        (corrupt, Some(Fault::Checksum)),
        (frame(PING, 1, b"12345678"), Some(Fault::Kind)),
        (frame(CHUNK, 7, &[0, 0, 0, 0, 0]), Some(Fault::Version)),
        (frame(CHUNK, 1, &long)[..20].to_vec(), Some(Fault::Oversize)),
        (frame(CHUNK, 1, &[0, 0]), Some(Fault::Malformed)),
        (frame(CHUNK, 1, &[1, 0, 0, 0, 0]), Some(Fault::Misplaced)),
        (frame(NO_CHUNK, 1, &[1, 1, 0]), Some(Fault::Misplaced)),
        (frame(NO_CHUNK, 1, &[0, 99, 0]), None),
        (frame(NO_CHUNK, 1, &[0, 2, 0]), None),
    ];
    for (i, (answer, fault)) in (1..).zip(cases) {
        let faults = |fault| one.stats().peers[&node(2)].faults.count(fault);
        let before = fault.map(faults);
        let outcome = fetch(&one, 2, 1);
        let _served = serve_raw(&listener, 2, &answer).await;
        assert_eq!(end(outcome).await, FetchOutcome::Broken, "{fault:?}");
        assert_eq!(fault.map(faults), before.map(|before| before + 1), "{fault:?}");
        assert_eq!(one.stats().snapshots.broken, i);
    }
    let outcome = fetch(&one, 2, 1);
    let _served = serve_raw(&listener, 2, &frame(NO_CHUNK, 1, &[0, 1, 0])).await;
    assert_eq!(end(outcome).await, FetchOutcome::Gone);
    let outcome = fetch(&one, 2, 1);
    let _served = serve_raw(&listener, 3, &[]).await;
    assert_eq!(end(outcome).await, FetchOutcome::Broken, "another node answered");
}

/// The server closes a connection without requests, and the client aborts a fetch whose response
/// stalls. Both count a fault.
#[tokio::test]
async fn silence_ends_a_fetch_at_either_end() {
    let config = TcpConfig { fetch_idle_max: Duration::from_millis(200), ..TcpConfig::default() };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (one, _at_one) = start(1, config);
    let mut mute = caller(&one).await;
    mute.closed().await;
    let silent = |id| one.stats().peers[&node(id)].faults.count(Fault::Silent);
    eventually(|| silent(9) == 1).await;
    assert_eq!(one.stats().snapshots.serving, 0);

    one.set_roster(peer_list(&[(2, &listener.local_addr().unwrap().to_string())]));
    let outcome = fetch(&one, 2, 1);
    let _served = serve_raw(&listener, 2, &frame(CHUNK, 1, &[0, 0, 0, 0, 0])[..7]).await;
    assert_eq!(end(outcome).await, FetchOutcome::Broken);
    assert!(silent(2) >= 1, "unanswered dials for messages may add to it");
}

/// Plays the serving node `id`: accepts the next connection for chunks, reads its request and sends
/// `answer`. Connections for messages are closed.
async fn serve_raw(listener: &tokio::net::TcpListener, id: u8, answer: &[u8]) -> Raw {
    loop {
        let accepted = tokio::time::timeout(TIMEOUT, listener.accept()).await;
        let (stream, _) = accepted.expect("in time").expect("the node dials");
        let mut raw = Raw(stream);
        raw.preface().await;
        let (_, hello) = raw.frame().await;
        // The purpose follows the versions, cluster, node, incarnation and wanted node.
        if hello[36] != 2 {
            continue;
        }
        let body =
            [&[1][..], &0xc1u128.to_le_bytes(), &[id], &u128::from(id).to_le_bytes()].concat();
        raw.write(&frame(WELCOME, 1, &body)).await;
        if id != 2 {
            return raw;
        }
        assert_eq!(raw.frame().await, (CHUNK_REQUEST, request(0)));
        raw.write(answer).await;
        return raw;
    }
}

/// The frame of a chunk whose only byte is `content`. It's intact if that byte is its number.
fn chunk_frame(number: u8, content: u8) -> Vec<u8> {
    let checksum = Checksum::of(&[number]).get().to_le_bytes();
    frame(CHUNK, 1, &[&[number][..], &checksum, &[content]].concat())
}

/// Starts node 1 with a listener in the place of node 2. The idle timeout is so long that the
/// window doesn't depend on the speed of the machine.
async fn patient_fetcher() -> (TcpTransport, Arrivals, tokio::net::TcpListener) {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
    let config = TcpConfig { fetch_idle_max: Duration::from_hours(1), ..TcpConfig::default() };
    let (one, at_one) = start(1, config);
    one.set_roster(peer_list(&[(2, &listener.local_addr().expect("it is bound").to_string())]));
    (one, at_one, listener)
}

/// The source responds only once all requests of a round trip have arrived, as if it were far away.
#[tokio::test]
async fn the_requests_under_way_double_with_each_round_trip() {
    let (one, _at_one, listener) = patient_fetcher().await;
    let outcome = fetch(&one, 2, 48);
    let mut source = serve_raw(&listener, 2, &chunk_frame(0, 0)).await;
    for round_trip in [1..2, 2..4, 4..8, 8..16, 16..32, 32..48] {
        for number in round_trip.clone() {
            assert_eq!(source.frame().await, (CHUNK_REQUEST, request(number)));
        }
        for number in round_trip {
            source.write(&chunk_frame(number, number)).await;
        }
    }
    assert_eq!(end(outcome).await, FetchOutcome::Complete);
    assert_eq!(one.stats().snapshots.fetched.chunks, 48);
}

#[tokio::test]
async fn a_corrupted_chunk_is_requested_again_after_those_under_way() {
    let (one, _at_one, listener) = patient_fetcher().await;
    let outcome = fetch(&one, 2, 4);
    let mut source = serve_raw(&listener, 2, &chunk_frame(0, 0)).await;
    for (number, content) in [(1, 1), (2, 0xff), (3, 3), (2, 2)] {
        assert_eq!(source.frame().await, (CHUNK_REQUEST, request(number)));
        source.write(&chunk_frame(number, content)).await;
    }
    assert_eq!(end(outcome).await, FetchOutcome::Complete);
    let counted = one.stats().snapshots;
    assert_eq!((counted.fetched.chunks, counted.damaged), (4, 1));
}

/// A full window of the largest chunks is more than the socket buffers hold at first, so the source
/// has to wait in its writes while more requests arrive.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_window_of_large_chunks_arrives() {
    struct Repeated(Chunk);

    impl ChunkStore for Repeated {
        fn chunk(&self, _: GroupId, _: SnapshotId, number: u32) -> Result<Chunk, SnapshotError> {
            Ok(Chunk { number, ..self.0.clone() })
        }
    }

    let config = TcpConfig { fetch_idle_max: Duration::from_hours(1), ..TcpConfig::default() };
    let [(one, _at_one), (two, _at_two)] = pair(config.clone(), config).await;
    two.serve(Arc::new(Repeated(Chunk::new(0, vec![7; 1 << 20].into()))));
    assert_eq!(end(fetch(&one, 2, 32)).await, FetchOutcome::Complete);
    assert_eq!(one.stats().snapshots.fetched.bytes, 32 << 20);
}

/// A fetch may take longer than the idle limit while data keeps arriving.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_fetch_is_not_a_silent_one() {
    let idle_max = Duration::from_millis(1_500);
    let fast = TcpConfig { fetch_idle_max: idle_max, ..TcpConfig::default() };
    let slow = TcpConfig { fetch_bytes_per_second_max: 100_000, ..fast.clone() };
    let [(one, _at_one), (two, _at_two)] = pair(fast, slow).await;
    let content = vec![7; 200_000];
    two.serve(Store::new(&[&content]));
    let begin = Instant::now();
    assert_eq!(end(fetch(&one, 2, 1)).await, FetchOutcome::Complete);
    assert!(begin.elapsed() > idle_max, "one chunk took longer than silence may");
    assert_eq!(one.stats().snapshots.fetched.bytes, 200_000);
}

/// With a limit of one transfer, a second fetch is refused as busy. It succeeds once the first has
/// ended.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_transfers_are_limited() {
    let config = TcpConfig { serves_max: 1, ..TcpConfig::default() };
    let [(one, _at_one), (two, _at_two)] = pair(TcpConfig::default(), config).await;
    let store = Store::new(&[b"manifest", b"data"]);
    two.serve(Arc::clone(&store) as _);
    store.open(false);
    let first = fetch(&one, 2, 2);
    eventually(|| two.stats().snapshots.serving == 1).await;
    assert_eq!(end(fetch(&one, 2, 2)).await, FetchOutcome::Broken);
    assert_eq!((two.stats().snapshots.busy, one.stats().snapshots.fetching()), (1, 1));
    store.open(true);
    assert_eq!(end(first).await, FetchOutcome::Complete);
    eventually(|| two.stats().snapshots.serving == 0).await;
    assert_eq!(end(fetch(&one, 2, 2)).await, FetchOutcome::Complete);
    assert_eq!(two.stats().peers[&node(1)].faults.total(), 0, "a busy node counts no fault");
}

/// A chunk above the size limit is not sent, and the fetch ends with `Broken`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_chunk_beyond_the_limit_is_not_sent() {
    let [(one, _at_one), (two, _at_two)] = pair(TcpConfig::default(), TcpConfig::default()).await;
    let bytes = usize::try_from(CHUNK_BYTES_MAX).unwrap();
    let (manifest, largest, too_large) = (vec![1; 4 << 20], vec![2; bytes], vec![3; bytes + 1]);
    two.serve(Store::new(&[&manifest, &largest, &too_large]));
    assert_eq!(end(fetch(&one, 2, 2)).await, FetchOutcome::Complete);
    assert_eq!(end(fetch(&one, 2, 3)).await, FetchOutcome::Broken);
    assert_eq!(two.stats().snapshots.unreadable, 1);
}

/// Removing a node from the peer list ends a fetch, at either end. A node with another incarnation
/// than the recorded one can neither fetch nor serve.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_of_the_peer_list_ends_fetches() {
    let [(one, _at_one), (two, mut at_two)] =
        pair(TcpConfig::default(), TcpConfig::default()).await;
    at_two.up(node(1)).await;
    let (at_one, at_two) = (address(&one).to_string(), address(&two).to_string());
    two.set_roster(peer_list(&[(1, &at_one)]));
    let store = Store::new(&[b"manifest", b"data"]);
    two.serve(Arc::clone(&store) as _);
    for ends_at_one in [true, false] {
        store.open(false);
        let under_way = fetch(&one, 2, 2);
        eventually(|| two.stats().snapshots.serving == 1).await;
        let (leaving, others) = if ends_at_one { (&one, &at_two) } else { (&two, &at_one) };
        leaving.set_roster(peer_list(&[]));
        assert_eq!(end(under_way).await, FetchOutcome::Broken);
        store.open(true);
        leaving.set_roster(peer_list(&[(if ends_at_one { 2 } else { 1 }, others)]));
        eventually(|| two.stats().snapshots.serving == 0).await;
        assert_eq!(end(fetch(&one, 2, 2)).await, FetchOutcome::Complete);
        eventually(|| two.stats().snapshots.serving == 0).await;
    }
    for (by, other, place) in [(&two, 1, &at_one), (&one, 2, &at_two)] {
        let mut known = peer_list(&[(other, place)]);
        known.get_mut(&node(other)).unwrap().incarnation = Some(Incarnation::new(0xbad));
        by.set_roster(known);
        assert_eq!(end(fetch(&one, 2, 2)).await, FetchOutcome::Broken);
        by.set_roster(peer_list(&[(other, place)]));
        assert_eq!(end(fetch(&one, 2, 2)).await, FetchOutcome::Complete);
    }
}

/// A node of another cluster is refused when it fetches, as with messages.
#[tokio::test]
async fn another_cluster_fetches_nothing() {
    let (one, _at_one) = start(1, TcpConfig::default());
    let store = Store::new(&[b"manifest"]);
    one.serve(store);
    let foreign = TcpTransport::new(TcpConfig::default());
    let (inbox, mut arrivals) = inbox();
    let mut identity = identity(2);
    identity.cluster = ClusterId::new(0xc2);
    foreign.start(identity, inbox).unwrap();
    foreign.set_roster(peer_list(&[(1, &address(&one).to_string())]));
    arrivals.refusal().await;
    assert_eq!(end(fetch(&foreign, 1, 1)).await, FetchOutcome::Broken);
    assert_eq!(one.stats().snapshots.served.chunks, 0);
}

/// Once `stopped` returns, every sink was closed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stopped_waits_until_sinks_are_closed() {
    let [(one, _at_one), (two, _at_two)] = pair(TcpConfig::default(), TcpConfig::default()).await;
    let store = Store::new(&[b"manifest", b"data"]);
    two.serve(Arc::clone(&store) as _);
    store.open(false);
    let mut outcomes: Vec<_> = (0..3).map(|_| fetch(&one, 2, 2)).collect();
    eventually(|| two.stats().snapshots.serving == 3).await;
    one.stop();
    tokio::time::timeout(TIMEOUT, one.stopped()).await.expect("all tasks end");
    for outcome in &mut outcomes {
        assert_eq!(outcome.try_recv(), Ok(FetchOutcome::Broken));
    }
    store.open(true);
}
