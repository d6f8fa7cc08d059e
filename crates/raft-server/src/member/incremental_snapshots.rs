//! Decides whether the snapshots of this member are incremental, and takes one early if that frees
//! files of values or replaces a damaged one.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use raft_runtime::{Consistency, Raft, ReadError};
use tokio::time::{Instant, sleep};

use crate::member::Member;
use crate::member::cluster_flag::ClusterFlag;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// An early snapshot may be whole, or fail, so the next one waits this long.
const PAUSE: Duration = Duration::from_mins(1);

/// A snapshot that would free less than this can wait for its turn.
const FREED_BYTES_MIN: u64 = 16 << 20;

/// Whether the next snapshot is incremental. `can_all_read` is unknown at a start, and while a
/// member is down. The format then stays as it is.
fn is_incremental(has_flag: bool, can_all_read: Option<bool>, was_incremental: bool) -> bool {
    has_flag && can_all_read.unwrap_or(was_incremental)
}

/// The sizes that say whether an early snapshot pays.
#[derive(Clone, Copy, Debug)]
struct Sizes {
    store: u64,
    /// The store when its newest snapshot was first seen.
    store_before: u64,
    /// The values that the newest snapshot names.
    named: u64,
    /// All files of values.
    files: u64,
}

impl Sizes {
    fn needs_snapshot(self, is_incremental: bool) -> bool {
        let before = self.named.max(self.store_before);
        let freed = before.saturating_sub(self.store);
        if is_incremental {
            freed.min(self.named) >= FREED_BYTES_MIN && freed >= before / 4
        } else {
            self.files > 0
        }
    }
}

/// Tells the state machine the format of its next snapshots. Returns whether they are incremental.
pub(crate) fn choose_format(member: &Member, can_all_read: Option<bool>) -> bool {
    let was = member.gives_blobs.load(Ordering::Relaxed)
        || member.raft.metrics().snapshots().newest_blob_bytes > 0;
    let is = is_incremental(member.config.has_incremental_snapshots, can_all_read, was);
    member.gives_blobs.store(is, Ordering::Relaxed);
    is
}

/// Runs for as long as the member does.
pub(crate) async fn follow(member: Arc<Member>) {
    let (mut logged, mut has_had_files, mut not_before) = (None, false, Instant::now());
    // Damage that the start has found is not in the snapshot that peers are offered.
    let (mut damaged, mut before) = (member.raft.metrics().snapshots().damaged, (None, 0));
    loop {
        let has_flag = member.config.has_incremental_snapshots;
        let can_all_read = if has_flag { member.raft.can_all_read_blobs().await } else { None };
        let is_incremental = choose_format(&member, can_all_read);
        if has_flag && logged.replace(is_incremental) != Some(is_incremental) {
            if is_incremental {
                tracing::info!("snapshots are incremental");
            } else {
                tracing::info!(
                    "snapshots are whole until all members are up with a version after 0.2"
                );
            }
        }
        let stats = member.raft.metrics().snapshots();
        let (named, files) = (stats.newest_blob_bytes, stats.blob_file_bytes);
        if std::mem::replace(&mut has_had_files, files > 0) && files == 0 && !is_incremental {
            tracing::info!("no incremental snapshot is left in the data directory");
        }
        let (newest, store) = (stats.newest.map(|it| it.last_included), member.store.bytes());
        if before.0 != newest {
            before = (newest, store);
        }
        let sizes = Sizes { store, store_before: before.1, named, files };
        // A member that catches up needs the files that it has fetched.
        if (sizes.needs_snapshot(is_incremental) || stats.damaged > damaged)
            && Instant::now() >= not_before
            && member.raft.catch_up_progress().is_none()
            && let Some(is_taken) = take_snapshot(&member).await
        {
            not_before = Instant::now() + PAUSE;
            damaged = if is_taken { stats.damaged } else { damaged };
        }
        sleep(CHECK_INTERVAL).await;
    }
}

/// The work of `defrag`. It waits for a quorum, because a member that is behind would keep the
/// values of a compaction that it has not applied.
pub(crate) async fn erase_deleted_values(raft: Raft) {
    let mut has_warned = false;
    while let Err(error) = raft.barrier(Consistency::Linearizable).await {
        if error == ReadError::Stopped {
            return;
        }
        if !std::mem::replace(&mut has_warned, true) {
            tracing::warn!(%error, "defrag waits until this member has caught up with a quorum");
        }
        sleep(CHECK_INTERVAL).await;
    }
    match raft.purge_blobs().await {
        Ok(()) => tracing::info!("the deleted blobs are erased"),
        Err(error) => tracing::warn!(%error, "defrag has not erased everything; repeat it"),
    }
}

/// Returns whether it was taken; `None` if the member did not get as far as to try.
async fn take_snapshot(member: &Member) -> Option<bool> {
    // A snapshot needs an entry after the last one. This one clears a flag that is never set.
    let nothing = ClusterFlag::Downgrade { version: String::new() };
    let has_entry = member.clear_flag(&nothing).await.is_ok();
    // Without it, entries from before may do. The quorum can depend on a member that is unable to
    // use the last snapshot.
    let covered = member.raft.metrics().snapshots().newest.map(|it| it.last_included.index);
    let is_ahead = Some(member.raft.applied_index()) > covered;
    if !has_entry && (!is_ahead || member.raft.catch_up_progress().is_some()) {
        return None;
    }
    Some(member.raft.snapshot().await.is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_changes_only_when_the_versions_of_all_members_are_known() {
        for was in [false, true] {
            assert!(is_incremental(true, Some(true), was));
            assert!(!is_incremental(true, Some(false), was));
            assert_eq!(is_incremental(true, None, was), was);
            assert!(!is_incremental(false, Some(true), was) && !is_incremental(false, None, was));
        }
    }

    #[test]
    fn a_snapshot_comes_early_if_it_frees_a_quarter_or_ends_the_format() {
        let needs = |store: u64, named: u64, is_incremental| {
            let (store, named) = (store << 20, named << 20);
            Sizes { store, store_before: 0, named, files: named }.needs_snapshot(is_incremental)
        };
        assert_eq!([needs(750, 1000, true), needs(751, 1000, true)], [true, false]);
        assert_eq!([needs(0, 16, true), needs(0, 15, true)], [true, false]);
        let mixed = |named: u64| Sizes {
            store: 38 << 20,
            store_before: 78 << 20,
            named: named << 20,
            files: 0,
        };
        assert_eq!([40, 15].map(|named| mixed(named).needs_snapshot(true)), [true, false]);
        assert_eq!([needs(9, 1, false), needs(9, 0, false)], [true, false]);
    }
}
