//! The loop of a fetch: requests chunks until the sink wants no more.
//!
//! Waiting for each chunk before requesting the next one would move only 1 MiB per round trip. So
//! the loop keeps several requests under way, as many as the source's *window* allows. For example,
//! with a window of three, it requests chunks 1, 2, and 3, and then chunk 4 as soon as it has
//! stored chunk 1. If chunk 2 arrives corrupted, the loop requests it again after chunk 4. The loop
//! takes one response at a time, so the other chunks wait at the source or in the socket.
//!
//! * The sink determines the missing chunks, so a fetch can continue an interrupted one.
//! * The sink is always closed exactly once, by [`OpenSink`].
//! * Sinks may block, so they are called on blocking threads.
//!
//! A fetch uses a single connection, because the source would count each one toward its limit on
//! transfers. We rejected adjusting the rate to the latency of writes, which would need tuning and
//! would react only after clients had been delayed.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::iter::successors;
use std::panic::resume_unwind;

use crc_fast::crc32_iscsi;
use raft_core::{Chunk, ChunkSink, FetchOutcome, SnapshotError};
use tokio::task::{JoinError, spawn_blocking};

/// Maximum stored size of a data chunk in bytes: 1 MiB of data and 64 KiB of overhead.
pub const CHUNK_BYTES_MAX: u64 = (1 << 20) + (64 << 10);

/// Maximum stored size of a manifest (chunk zero) in bytes: 16 MiB, enough for a million chunks.
pub const MANIFEST_BYTES_MAX: u64 = 16 << 20;

/// Maximum size of the chunk with this number.
pub(crate) const fn bytes_max(number: u32) -> u64 {
    if number == 0 { MANIFEST_BYTES_MAX } else { CHUNK_BYTES_MAX }
}

/// Maximum number of requests for the same chunk. Damage in transit is rare; damage at the source
/// persists.
const ATTEMPTS_MAX: u32 = 4;

/// The source of the chunks of one fetch.
pub(crate) trait ChunkSource: Send {
    /// Returns how many requests may be under way, which is at least one.
    fn window(&self) -> usize {
        1
    }

    /// Sends the requests in `new_requests`, and then waits for chunk `number`, which is the oldest
    /// request under way. If the window is always one, `new_requests` holds just `number`.
    ///
    /// If the future is dropped, the source is not used again.
    fn request_chunk(
        &mut self,
        number: u32,
        new_requests: &[u32],
    ) -> impl Future<Output = Result<Chunk, ChunkError>> + Send;

    /// Called when a chunk was damaged; it will be requested again.
    fn record_damaged(&mut self);

    /// Called when a chunk was received.
    fn record_received(&mut self, bytes: u64);
}

/// The reason why a chunk was not received.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ChunkError {
    /// The peer no longer has the snapshot.
    Gone,
    /// The peer serves too many others.
    Busy,
    /// Any other error, as text.
    Broken(String),
}

const BUSY: &str = "the peer rejected the request: too many snapshot transfers";

/// The result of a fetch, for the sink and for logs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FetchEnd {
    pub(crate) outcome: FetchOutcome,
    /// The reason, if it was interrupted.
    why: String,
}

impl FetchEnd {
    pub(crate) fn broken(why: impl Into<String>) -> Self {
        Self { outcome: FetchOutcome::Broken, why: why.into() }
    }

    fn new(outcome: FetchOutcome) -> Self {
        Self { outcome, why: String::new() }
    }
}

impl fmt::Display for FetchEnd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.outcome {
            FetchOutcome::Complete => f.write_str("complete"),
            FetchOutcome::Gone => f.write_str("the node no longer has the snapshot"),
            FetchOutcome::Failed(error) => fmt::Display::fmt(error, f),
            FetchOutcome::Broken => f.write_str(&self.why),
        }
    }
}

/// A sink that is not closed yet. Dropping it closes it with `Broken`.
pub(crate) struct OpenSink(Option<Box<dyn ChunkSink>>);

impl OpenSink {
    pub(crate) const fn new(sink: Box<dyn ChunkSink>) -> Self {
        Self(Some(sink))
    }

    /// Passes a chunk, if there is one, and returns the first `window` missing chunks. Blocking.
    fn step(&mut self, chunk: Option<Chunk>, window: usize) -> Result<Vec<u32>, SnapshotError> {
        let sink = self.0.as_mut().expect("it is open until it is closed");
        if let Some(chunk) = chunk {
            sink.accept(chunk)?;
        }
        Ok(successors(sink.wanted(), |number| sink.wanted_after(*number)).take(window).collect())
    }

    /// Closes the sink. Blocking.
    fn close(mut self, outcome: FetchOutcome) {
        if let Some(sink) = self.0.take() {
            sink.close(outcome);
        }
    }

    /// Closes the sink with `Broken` on a new thread, for callers that must not block and may have
    /// no runtime.
    pub(crate) fn close_in_background(self) {
        let closing = std::thread::Builder::new().name("fetch-close".to_owned());
        // If no thread can be started, the closure is dropped, which closes the sink.
        drop(closing.spawn(move || drop(self)));
    }
}

impl Drop for OpenSink {
    fn drop(&mut self) {
        // A sink that panics is not called again: a second panic would end the process.
        if let Some(sink) = self.0.take()
            && !std::thread::panicking()
        {
            sink.close(FetchOutcome::Broken);
        }
    }
}

impl fmt::Debug for OpenSink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("OpenSink").field(&self.0.is_some()).finish()
    }
}

/// Runs a fetch to its end, or until `hung_up` completes. `ended` is called with the result, then
/// the sink is closed.
pub(crate) async fn run(
    sink: OpenSink,
    mut source: impl ChunkSource,
    hung_up: impl Future<Output = &'static str> + Send,
    ended: impl FnOnce(&FetchEnd) + Send,
) {
    let Some((mut sink, ending)) = fetch_chunks(sink, &mut source, hung_up).await else { return };
    if let (FetchOutcome::Broken, Some(sink)) = (&ending.outcome, &mut sink.0) {
        sink.explain(&ending.why, ending.why == BUSY);
    }
    // Called first, so that the statistics are up to date when the sink is closed.
    ended(&ending);
    let outcome = ending.outcome;
    // `None` if the runtime is shutting down; the sink was closed when the closure was dropped.
    let _: Option<()> = blocking(move || sink.close(outcome)).await;
}

/// Requests chunks until the end. `None` if the runtime is shutting down, which closes the sink.
async fn fetch_chunks(
    mut sink: OpenSink,
    source: &mut impl ChunkSource,
    hung_up: impl Future<Output = &'static str> + Send,
) -> Option<(OpenSink, FetchEnd)> {
    tokio::pin!(hung_up);
    let (mut chunk, mut requests) = (None, Requests::default());
    loop {
        let window = source.window();
        let (back, step) = blocking(move || {
            let step = sink.step(chunk, window);
            (sink, step)
        })
        .await?;
        sink = back;
        let turn = match step {
            Ok(wanted) if wanted.is_empty() => Err(FetchEnd::new(FetchOutcome::Complete)),
            Ok(wanted) => requests.next_turn(&wanted, window),
            Err(error) => Err(FetchEnd::new(FetchOutcome::Failed(error))),
        };
        let Turn { number, new_requests } = match turn {
            Ok(turn) => turn,
            Err(ending) => return Some((sink, ending)),
        };
        let response = tokio::select! {
            biased;
            why = &mut hung_up => Err(ChunkError::Broken(why.to_owned())),
            response = source.request_chunk(number, &new_requests) => response,
        };
        chunk = match response {
            Ok(arrived) if arrived.number == number && is_intact(&arrived) => {
                source.record_received(arrived.bytes.len() as u64);
                Some(arrived)
            }
            Ok(_) => {
                source.record_damaged();
                None
            }
            Err(ChunkError::Gone) => return Some((sink, FetchEnd::new(FetchOutcome::Gone))),
            Err(ChunkError::Busy) => return Some((sink, FetchEnd::broken(BUSY))),
            Err(ChunkError::Broken(why)) => return Some((sink, FetchEnd::broken(why))),
        };
    }
}

/// The requests of one fetch.
#[derive(Default)]
struct Requests {
    /// The chunks that were requested and haven't arrived, oldest first. A source responds in this
    /// order.
    under_way: VecDeque<u32>,
    /// How often each chunk that the sink still wants was requested.
    attempts: BTreeMap<u32, u32>,
}

/// What a fetch does next: it sends `new_requests` and then waits for chunk `number`.
#[derive(Debug, PartialEq, Eq)]
struct Turn {
    number: u32,
    new_requests: Vec<u32>,
}

impl Requests {
    /// Fills the window from `wanted`, which must not be empty. Ends the fetch if a chunk has used
    /// up its attempts.
    fn next_turn(&mut self, wanted: &[u32], window: usize) -> Result<Turn, FetchEnd> {
        self.attempts.retain(|number, _| wanted.contains(number));
        let mut new_requests = Vec::new();
        for &number in wanted {
            if self.under_way.len() >= window || self.under_way.contains(&number) {
                continue;
            }
            let attempts = self.attempts.entry(number).or_default();
            if *attempts == ATTEMPTS_MAX {
                let why = format!("cannot fetch chunk {number} after {attempts} attempts");
                return Err(FetchEnd::broken(why));
            }
            *attempts += 1;
            self.under_way.push_back(number);
            new_requests.push(number);
        }
        let number = self.under_way.pop_front().expect("a window has room for one wanted chunk");
        Ok(Turn { number, new_requests })
    }
}

/// Like [`Chunk::verify`], but uses the CPU's checksum instructions, because the thread that runs a
/// fetch also handles messages.
fn is_intact(chunk: &Chunk) -> bool {
    crc32_iscsi(&chunk.bytes) == chunk.checksum.get()
}

/// Runs blocking work on a blocking thread. `None` if the runtime is shutting down. Panics are
/// propagated.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    match spawn_blocking(work).await.map_err(JoinError::try_into_panic) {
        Ok(done) => Some(done),
        Err(Ok(panic)) => resume_unwind(panic),
        Err(Err(_)) => None,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;

    /// Always wants the same chunk, and counts how often it is closed.
    struct Greedy {
        panics: bool,
        broken: Arc<AtomicU32>,
    }

    impl ChunkSink for Greedy {
        fn wanted(&self) -> Option<u32> {
            assert!(!self.panics, "as it was told");
            Some(1)
        }

        fn accept(&mut self, _: Chunk) -> Result<(), SnapshotError> {
            Ok(())
        }

        fn close(self: Box<Self>, outcome: FetchOutcome) {
            assert_eq!(outcome, FetchOutcome::Broken);
            self.broken.fetch_add(1, Ordering::SeqCst);
        }
    }

    fn greedy(panics: bool) -> (OpenSink, Arc<AtomicU32>) {
        let broken = Arc::default();
        let sink = Greedy { panics, broken: Arc::clone(&broken) };
        (OpenSink::new(Box::new(sink)), broken)
    }

    /// Returns every chunk immediately, or never.
    struct Source {
        gives: bool,
        taken: Arc<AtomicU32>,
    }

    impl ChunkSource for Source {
        async fn request_chunk(&mut self, number: u32, _: &[u32]) -> Result<Chunk, ChunkError> {
            if !self.gives {
                std::future::pending::<()>().await;
            }
            Ok(Chunk::new(number, bytes::Bytes::new()))
        }

        fn record_damaged(&mut self) {}

        fn record_received(&mut self, _: u64) {
            self.taken.fetch_add(1, Ordering::SeqCst);
        }
    }

    async fn run_to_the_end(sink: OpenSink, source: Source) {
        run(sink, source, std::future::pending(), |_| ()).await;
    }

    #[test]
    fn requests_fill_the_window_and_are_repeated_only_after_their_response() {
        let mut requests = Requests::default();
        let turn = |number, new: &[u32]| Ok(Turn { number, new_requests: new.to_vec() });
        assert_eq!(requests.next_turn(&[1, 2, 5], 3), turn(1, &[1, 2, 5]));
        assert_eq!(requests.next_turn(&[2, 5, 6], 3), turn(2, &[6]));
        // Chunk 2 was corrupted, so the sink still wants it.
        assert_eq!(requests.next_turn(&[2, 5, 6], 3), turn(5, &[2]));
        // The window has shrunk, and the requests under way have to drain first.
        assert_eq!(requests.next_turn(&[2], 1), turn(6, &[]));
        assert_eq!(requests.next_turn(&[2], 1), turn(2, &[]));
        // The attempts add up although other chunks have arrived between them.
        assert_eq!(requests.next_turn(&[2], 1), turn(2, &[2]));
        assert_eq!(requests.next_turn(&[2], 1), turn(2, &[2]));
        assert!(requests.next_turn(&[2], 1).is_err());
    }

    /// A fetch ends if the sink wants the same chunk again and again.
    #[tokio::test]
    async fn a_sink_that_never_has_enough_is_given_up() {
        let ((sink, broken), taken) = (greedy(false), Arc::default());
        run_to_the_end(sink, Source { gives: true, taken: Arc::clone(&taken) }).await;
        assert_eq!(taken.load(Ordering::SeqCst), ATTEMPTS_MAX);
        assert_eq!(broken.load(Ordering::SeqCst), 1);
    }

    /// Dropping a sink closes it: by the caller, by a runtime that shuts down during the fetch, or
    /// by one that was shut down before.
    #[test]
    fn a_dropped_sink_is_closed() {
        let (sink, broken) = greedy(false);
        drop(sink);
        assert_eq!(broken.load(Ordering::SeqCst), 1);

        let source = || Source { gives: false, taken: Arc::default() };
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let handle = runtime.handle().clone();
        let (sink, broken) = greedy(false);
        drop(runtime.spawn(run_to_the_end(sink, source())));
        runtime.block_on(tokio::task::yield_now());
        drop(runtime);
        assert_eq!(broken.load(Ordering::SeqCst), 1);

        let (sink, broken) = greedy(false);
        drop(handle.spawn(run_to_the_end(sink, source())));
        assert_eq!(broken.load(Ordering::SeqCst), 1);
    }

    /// A panic of the sink ends the fetch, and the sink is not called again.
    #[tokio::test]
    async fn a_sink_that_panics_is_left_alone() {
        let (sink, broken) = greedy(true);
        let source = Source { gives: true, taken: Arc::default() };
        let ended = tokio::spawn(run_to_the_end(sink, source)).await;
        assert!(ended.unwrap_err().is_panic());
        assert_eq!(broken.load(Ordering::SeqCst), 0);
    }
}
