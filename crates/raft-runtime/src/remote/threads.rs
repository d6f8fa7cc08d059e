//! The threads of clients and listeners, which keep slow application code from looking like a
//! crash.
//!
//! A client gives up on a node that is silent for two seconds, and sends its requests to the next
//! node. If a three-second query ran on the thread that sends the node's pings, the client would
//! send that query to every node in turn and never get a result.
//!
//! Each process therefore has two tokio runtimes. The one for [`connections`] only moves bytes and
//! sends pings. The one for [`calls`] handles the requests that listeners receive, so it's the only
//! one that runs application code. Neither depends on the application's own runtime, or delays the
//! heartbeats of a node.

use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{LazyLock, OnceLock};

use tokio::runtime::{Builder, Runtime};

/// The number of threads for connections, and also the number of threads that may run application
/// code in place.
static THREADS: LazyLock<usize> =
    LazyLock::new(|| std::thread::available_parallelism().map_or(1, usize::from).clamp(2, 8));

/// Returns the runtime for the connections of all clients and listeners of this process.
pub(super) fn connections() -> io::Result<&'static Runtime> {
    static RUNTIME: OnceLock<Runtime> = OnceLock::new();
    start_once(&RUNTIME, "raft-clients", *THREADS)
}

/// Returns the runtime for the requests that the listeners of this process receive. It has one
/// thread more than [`run_application_code`] can occupy.
pub(super) fn calls() -> io::Result<&'static Runtime> {
    static RUNTIME: OnceLock<Runtime> = OnceLock::new();
    start_once(&RUNTIME, "raft-calls", *THREADS + 1)
}

fn start_once(
    runtime: &'static OnceLock<Runtime>,
    name: &str,
    threads: usize,
) -> io::Result<&'static Runtime> {
    if runtime.get().is_none() {
        let mut builder = Builder::new_multi_thread();
        let new = builder.worker_threads(threads).thread_name(name).enable_all().build()?;
        if let Err(second) = runtime.set(new) {
            second.shutdown_background();
        }
    }
    Ok(runtime.wait())
}

/// Runs code that may take any time, from a task of the runtime for [`calls`].
///
/// Most of this code takes less time than waking another thread, so it runs in place. If that would
/// occupy the runtime's last free thread, another thread takes over this one's tasks first. However
/// many queries are slow, the listeners keep handling other requests.
pub(super) fn run_application_code<T>(code: impl FnOnce() -> T) -> T {
    match OccupiedThread::take() {
        Some(_occupied) => code(),
        None => tokio::task::block_in_place(code),
    }
}

/// The number of threads that are running application code in place.
static OCCUPIED: AtomicUsize = AtomicUsize::new(0);

/// Counts a thread in [`OCCUPIED`] until it's dropped, which also happens after a panic.
struct OccupiedThread;

impl OccupiedThread {
    fn take() -> Option<Self> {
        let one_more = |occupied: usize| (occupied < *THREADS).then_some(occupied + 1);
        OCCUPIED.fetch_update(Ordering::Relaxed, Ordering::Relaxed, one_more).ok().map(|_| Self)
    }
}

impl Drop for OccupiedThread {
    fn drop(&mut self) {
        OCCUPIED.fetch_sub(1, Ordering::Relaxed);
    }
}
