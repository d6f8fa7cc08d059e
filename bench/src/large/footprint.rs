//! Measures the memory that the kernel can't reclaim from a member with a large store.
//!
//! This memory decides how large a machine must be. It leaves out mapped files, which etcd has many
//! of, and the page cache, which `raftd` relies on. Both programs are sampled in the same way, and
//! neither has a memory limit.

use std::pin::pin;
use std::time::Duration;

use procfs::process::Process;
use tokio::time::{sleep, timeout};

use super::memory::{restore, until_answer};
use super::writer::Writer;
use super::{Found, caught_up};
use crate::error::BenchError;
use crate::members::Members;
use crate::statistics::ratio;

/// Smaller values make for more keys, and each key takes memory.
pub(super) const VALUE_BYTES: usize = 4 << 10;

const SAMPLE_INTERVAL: Duration = Duration::from_millis(25);

/// Sampling goes on for this long after each phase, to cover the work that follows it.
const SETTLING_TIME: Duration = Duration::from_secs(10);

pub(super) async fn measure(
    members: &mut Members,
    writer: &Writer,
    store: u64,
) -> Result<Found, BenchError> {
    let filling = peak_during(members.process_ids()[0], writer.grow(store)).await?;
    members.restart(0).await?;
    let answering = async {
        until_answer(members).await;
        Ok(())
    };
    let restarting = peak_during(members.process_ids()[0], answering).await?;

    let (id, place) = members.add_learner(0).await?;
    let ids = members.process_ids();
    let fetching = Box::pin(peak_during(ids[place], caught_up(members, 0, place)));
    let (fetching, sending) = with_peak(ids[0], fetching).await;
    let fetching = fetching?;
    members.remove_last(0, id).await?;

    let (_, restoring) = restore(members, place, unreclaimable_mib).await?;
    let most = [filling, restarting, fetching, sending, restoring].into_iter().fold(0.0, f64::max);
    Ok(vec![
        ("unreclaimable memory, filling", "MiB", filling),
        ("unreclaimable memory, restarting", "MiB", restarting),
        ("unreclaimable memory, catching up", "MiB", fetching),
        ("unreclaimable memory, sending a snapshot", "MiB", sending),
        ("unreclaimable memory, restoring", "MiB", restoring),
        ("unreclaimable memory, at most", "MiB", most),
    ])
}

/// The anonymous memory of a process, including any that is swapped out.
fn unreclaimable_mib(process: u32) -> f64 {
    let status = Process::new(process.cast_signed()).and_then(|process| process.status());
    let parts = status.map(|status| [status.rssanon, status.rssshmem, status.vmswap]);
    ratio(parts.unwrap_or_default().into_iter().flatten().sum(), 1 << 10)
}

async fn peak_during<T>(
    process: u32,
    phase: impl Future<Output = Result<T, BenchError>>,
) -> Result<f64, BenchError> {
    let settled = async {
        phase.await?;
        sleep(SETTLING_TIME).await;
        Ok::<_, BenchError>(())
    };
    let (result, peak) = with_peak(process, settled).await;
    result.map(|()| peak)
}

async fn with_peak<T>(process: u32, work: impl Future<Output = T>) -> (T, f64) {
    let (mut work, mut peak) = (pin!(work), 0.0_f64);
    loop {
        peak = peak.max(unreclaimable_mib(process));
        if let Ok(result) = timeout(SAMPLE_INTERVAL, &mut work).await {
            return (result, peak);
        }
    }
}
