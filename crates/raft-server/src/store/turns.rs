//! Costly requests take turns, so that cheap ones never wait behind many of them.
//!
//! * Writes wait before the log. Only some megabytes of them are under way, which is all that a
//!   renewal of a lease, a login or a health check can find before itself.
//! * Long reads run on as many threads as there are CPUs, and stop when their call is dropped.
//! * A request waits for the turn of its connection first, and then for that of the member. So a
//!   connection with a thousand requests delays another one by a few of them.

use std::num::NonZero;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::thread::available_parallelism;

use raft_api::EtcdError;
use raft_api::tonic::Status;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::spawn_blocking;

/// A kind of work that waits only for work of the same kind.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Work {
    /// A long read of keys.
    Read,
    /// A pass over the history, for a watch.
    Scan,
    /// A hash of the whole store.
    Hash,
    /// A write of this weight.
    Write(u32),
}

/// The queues of a member, or of a connection.
#[derive(Debug)]
pub(crate) struct Turns {
    reads: Arc<Semaphore>,
    scans: Arc<Semaphore>,
    hashes: Arc<Semaphore>,
    light_writes: Arc<Semaphore>,
    heavy_writes: Arc<Semaphore>,
}

/// The turn of a request, until this is dropped.
pub(crate) type Turn = [Option<OwnedSemaphorePermit>; 2];

impl Default for Turns {
    fn default() -> Self {
        static THREADS: LazyLock<usize> =
            LazyLock::new(|| available_parallelism().map_or(1, NonZero::get).max(2));
        let queue = |permits| Arc::new(Semaphore::new(permits));
        Self {
            reads: queue(*THREADS),
            scans: queue(*THREADS),
            hashes: queue(1),
            light_writes: queue(WEIGHT_MAX as usize),
            heavy_writes: queue(WEIGHT_MAX as usize),
        }
    }
}

impl Turns {
    /// Waits for the turn of a request of this connection.
    pub(crate) async fn wait(&self, connection: Option<&Self>, work: Work) -> Turn {
        let own = match connection {
            Some(connection) => connection.acquire(work).await,
            None => None,
        };
        [own, self.acquire(work).await]
    }

    /// Runs long work on a thread of its own, when it has its turn. The work gets a flag that is
    /// set when this future is dropped.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        connection: Option<&Self>,
        work: Work,
        run: impl FnOnce(&AtomicBool) -> Result<T, Status> + Send + 'static,
    ) -> Result<T, Status> {
        let turn = self.wait(connection, work).await;
        let stop = Arc::new(AtomicBool::new(false));
        let _stopping = SetOnDrop(Arc::clone(&stop));
        // The turn lasts until the caller has the result, whose memory it then accounts for.
        let ran = spawn_blocking(move || (run(&stop), turn)).await;
        ran.map_err(|_| EtcdError::Stopped)?.0
    }

    async fn acquire(&self, work: Work) -> Option<OwnedSemaphorePermit> {
        let (queue, permits) = match work {
            Work::Read => (&self.reads, 1),
            Work::Scan => (&self.scans, 1),
            Work::Hash => (&self.hashes, 1),
            Work::Write(weight @ ..=LIGHT_WEIGHT_MAX) => (&self.light_writes, weight),
            Work::Write(weight) => (&self.heavy_writes, weight),
        };
        if let Ok(permit) = Arc::clone(queue).try_acquire_many_owned(permits) {
            return Some(permit);
        }
        Arc::clone(queue).acquire_many_owned(permits).await.ok()
    }
}

struct SetOnDrop(Arc<AtomicBool>);

impl Drop for SetOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// The weight of a write that visits this many keys. The heaviest ones are under way alone.
pub(crate) fn weight_of(keys: u64) -> u32 {
    u32::try_from(keys).unwrap_or(u32::MAX).min(WEIGHT_MAX)
}

/// This many bytes of a write weigh as much as a key that it visits.
pub(crate) const BYTES_PER_KEY: u64 = 256;

/// A write up to this weight needs no turn: the memory budget admits too few of them to matter.
pub(crate) const FREE_WEIGHT_MAX: u32 = 6;

/// A write up to this weight, 128 KiB, does not wait behind heavier ones.
const LIGHT_WEIGHT_MAX: u32 = 512;

/// The weight of the light writes that are under way, and of the heavy ones: 8 MiB each.
const WEIGHT_MAX: u32 = 32 << 10;

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt as _;
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn a_connection_with_many_heavy_writes_delays_others_by_one_and_light_ones_not_at_all() {
        let [member, greedy, modest] = [(); 3].map(|()| Turns::default());
        let heavy = Work::Write(weight_of(u64::MAX));
        let first = member.wait(Some(&greedy), heavy).await;
        let mut second = pin!(member.wait(Some(&greedy), heavy));
        let mut other = pin!(member.wait(Some(&modest), heavy));
        assert!((&mut second).now_or_never().is_none() && (&mut other).now_or_never().is_none());
        assert!(member.wait(Some(&greedy), Work::Write(100)).now_or_never().is_some());
        drop(first);
        assert!(second.now_or_never().is_none() && other.now_or_never().is_some());
    }

    #[tokio::test]
    async fn a_long_read_runs_on_another_thread_until_its_call_is_dropped() {
        let (turns, (ended, has_ended)) = (Turns::default(), oneshot::channel());
        let read = turns.run(None, Work::Read, |stop| {
            while !stop.load(Ordering::Relaxed) {
                std::thread::yield_now();
            }
            Ok(ended.send(()))
        });
        assert!(read.now_or_never().is_none());
        has_ended.await.unwrap();
    }
}
