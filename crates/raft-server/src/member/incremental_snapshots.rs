//! Makes the snapshots of this member incremental or whole, and takes one early if that frees files
//! of values or replaces a damaged one.

mod schedule;

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use raft_runtime::{Consistency, ReadError};
use tokio::time::{Instant, sleep, timeout};

use self::schedule::{Schedule, Seen};
use crate::config::ValuePlacement;
use crate::member::Member;
use crate::member::cluster_flag::ClusterFlag;
use crate::member::values::{PAUSE_FACTOR, release, release_compacted};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const DEFRAG_RETRY: Duration = Duration::from_secs(10);
const LONG_DEFRAG: Duration = Duration::from_secs(30);

/// While a nearly full disk waits for `defrag`, responses get this long, for so many rounds.
const RESPONSE_TIME_MAX: Duration = Duration::from_secs(10);
const ROUNDS: u32 = 3;

fn see(member: &Member) -> Seen {
    let (stats, values) = (member.raft.metrics().snapshots(), member.store.values());
    Seen {
        placement: values
            .map_or_else(|| member.config.value_placement(), |_| ValuePlacement::Files),
        is_incremental: member.gives_blobs.load(Ordering::Relaxed),
        is_catching_up: member.raft.catch_up_progress().is_some(),
        store_bytes: member.store.bytes(),
        stored_bytes: member.store.stored().bytes,
        named_bytes: stats.newest_blob_bytes,
        file_bytes: stats.blob_file_bytes,
        damaged: stats.damaged + values.map_or(0, |it| it.files().failures()),
        needed: values.map_or(0, |it| it.stats().needed),
        mended: member.value_files.mended.load(Ordering::Relaxed),
        covered: stats.newest.map_or(0, |it| it.last_included.index.get()),
        applied: member.raft.applied_index().get(),
    }
}

/// Tells the state machine the format of its next snapshots.
pub(crate) fn choose_format(member: &Member, can_all_read: Option<bool>) {
    member.gives_blobs.store(see(member).chooses_blobs(can_all_read), Ordering::Relaxed);
}

/// Runs for as long as the member does.
pub(crate) async fn follow(member: Arc<Member>) {
    let (mut schedule, began) = (Schedule::new(see(&member)), Instant::now());
    let mut release_at = began;
    loop {
        // A member that hasn't switched asks no peer. It still follows the format of a snapshot
        // that it fetches, because loading that snapshot makes it switch.
        let has_switched = member.store.values().is_some();
        let can_all_read = if has_switched { member.raft.can_all_read_blobs().await } else { None };
        choose_format(&member, can_all_read);
        if member.store.values().is_some() != has_switched {
            continue;
        }
        let seen = see(&member);
        for line in schedule.news(seen) {
            tracing::info!("{line}");
        }
        let (is_due, now) = (schedule.is_due(began.elapsed(), seen), Instant::now());
        if is_due || now >= release_at {
            release_compacted(&member).await;
            release_at = now + now.elapsed() * PAUSE_FACTOR;
        }
        if is_due {
            // A snapshot needs an entry after the last one. This one clears a flag that is never
            // set.
            let nothing = ClusterFlag::Downgrade { version: String::new() };
            let has_entry = member.clear_flag(&nothing).await.is_ok();
            if see(&member).allows_snapshot(has_entry) {
                let is_taken = member.raft.snapshot().await.is_ok();
                schedule.note_attempt(began.elapsed(), seen, is_taken);
            }
        }
        sleep(CHECK_INTERVAL).await;
    }
}

/// Runs `defrag` once for each compaction while the disk is nearly full. Otherwise the older
/// snapshot and the files with little garbage would keep the space, because no write follows.
pub(crate) async fn defrag_full_disk(member: Arc<Member>) {
    let mut erased = 0;
    loop {
        sleep(CHECK_INTERVAL).await;
        let compacted = member.store.compacted_revision();
        let is_needed = || {
            member.store.compacted_revision() == compacted && !member.raft.metrics().has_disk_room()
        };
        if compacted <= erased || !is_needed() {
            continue;
        }
        tracing::info!(
            compacted,
            "the disk is nearly full; running defrag to reclaim the space used by compacted values"
        );
        let erase = async {
            while !erase_deleted_values(Arc::clone(&member)).await {
                sleep(DEFRAG_RETRY).await;
            }
        };
        // The member may need the space of responses to catch up. A quorum can be missing for long,
        // so the erasing gets rounds of its own.
        let attempt = async {
            ending_long_responses(&member, catch_up(&member)).await;
            ending_long_responses(&member, erase).await;
        };
        // An attempt can wait for a reader without end. It must not keep the next compaction, or
        // the next shortage of space, from getting an attempt and rounds of its own.
        let outdated = async {
            while is_needed() {
                sleep(CHECK_INTERVAL).await;
            }
        };
        tokio::select! {
            () = attempt => erased = compacted,
            () = outdated => {}
        }
    }
}

/// Responses keep the files of compacted values, and without writes nothing overtakes them. A watch
/// can take over old events after a round has begun, so one round is not enough. The rounds end,
/// because an operator may need long reads from a disk that stays full.
async fn ending_long_responses<T>(member: &Member, work: impl Future<Output = T>) -> T {
    let mut work = pin!(work);
    for _ in 0..ROUNDS {
        let round = member.store.begin_round();
        if let Ok(done) = timeout(RESPONSE_TIME_MAX, &mut work).await {
            return done;
        }
        if !member.raft.metrics().has_disk_room() {
            tracing::warn!(
                "the disk is nearly full, so defrag is aborting slow responses to clients to free \
                 the space that they hold"
            );
            member.store.recall_before(round);
        }
    }
    work.await
}

/// Waits for a quorum, because a member that is behind would keep the values of a compaction that
/// it has not applied. Returns `false` if the member stops.
async fn catch_up(member: &Member) -> bool {
    let mut has_warned = false;
    while let Err(error) = member.raft.barrier(Consistency::Linearizable).await {
        if error == ReadError::Stopped {
            return false;
        }
        if !std::mem::replace(&mut has_warned, true) {
            tracing::warn!(%error, "defrag is waiting for this member to catch up with a quorum");
        }
        sleep(CHECK_INTERVAL).await;
    }
    true
}

/// The work of `defrag`. Returns whether all deleted values are erased.
pub(crate) async fn erase_deleted_values(member: Arc<Member>) -> bool {
    if !catch_up(&member).await {
        return false;
    }
    release(member.store.clone()).await;
    let mut purge = pin!(member.raft.purge_blobs());
    let purged = loop {
        let Ok(purged) = timeout(LONG_DEFRAG, &mut purge).await else {
            tracing::info!(
                "defrag is still copying files, or is waiting for a backup or a slow client"
            );
            continue;
        };
        break purged;
    };
    match &purged {
        Ok(()) => tracing::info!("defrag has erased the deleted values"),
        Err(error) => tracing::warn!(%error, "defrag could not erase all of the deleted values; \
                                              run it again"),
    }
    purged.is_ok()
}
