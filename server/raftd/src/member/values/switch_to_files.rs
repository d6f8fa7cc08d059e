//! Follows a member's switch from values in memory to values in files.
//!
//! The store decides by itself when to switch, at the write that makes it too large or while it
//! loads a snapshot. The member then has to record the decision for its next start, move the values
//! that are still in memory, and begin to look after the files. For example, a member whose store
//! has grown past 128 MiB logs `keeping large values in files`, creates the marker `VALUE_FILES`,
//! and frees the memory of its values within a few seconds.
//!
//! A kill at any point loses nothing, because the log and the last snapshot have every value until
//! a new snapshot refers to the files. A member that is killed before it has created the marker
//! loads the same data again, and decides again.
//!
//! A member switches even if `--snapshot-compression` is set, because a flag about disk space
//! shouldn't decide how much memory it needs.

use std::sync::Arc;
use std::time::Duration;

use raft_runtime::persistence::SnapshotCompression;
use raftd_store::{SharedStore, Values};
use tokio::time::{sleep, timeout};

use crate::config::{Config, ValuePlacement};
use crate::member::LocalMember;
use crate::member::health::fitness::lead_only_while_applying;
use crate::member::marker::{Marker, VALUE_FILES};
use crate::member::values::defrag::defrag_full_disk;
use crate::member::values::{self, on_thread};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The pause between two steps of moving values, in which commands get the store's lock.
const STEP_PAUSE: Duration = Duration::from_millis(1);

/// The size of the large values above which a starting member switches to files. `None` means that
/// the member has nothing to decide, because a flag or an earlier switch has done that.
pub(crate) fn threshold_bytes(config: &Config) -> Option<u64> {
    let has_switched = Marker::read(&config.data_dir, VALUE_FILES).is_set();
    let is_open = config.value_placement() == ValuePlacement::Automatic && !has_switched;
    config.value_memory.filter(|_| is_open).map(|memory| memory.cache_bytes)
}

/// Waits for the switch, and then looks after the files for as long as the member runs.
pub(crate) async fn follow(member: Arc<LocalMember>) {
    let marker = Marker::read(&member.config.data_dir, VALUE_FILES);
    let Some(values) = member.store.offered_values().cloned() else {
        if marker.is_set() {
            marker.set(false).await;
        }
        return;
    };
    wait_for_switch(&member, &values).await;
    let record = async {
        if !marker.is_set() {
            marker.set(true).await;
            log_switch(&member.config);
        }
    };
    tokio::join!(
        record,
        move_values(&member.store, &values),
        values::write(Arc::clone(&member), Arc::clone(&values)),
        values::mend(Arc::clone(&member), Arc::clone(&values)),
        lead_only_while_applying(Arc::clone(&member), Arc::clone(&values)),
        defrag_full_disk(Arc::clone(&member)),
    );
}

async fn wait_for_switch(member: &LocalMember, values: &Values) {
    while !values.is_in_use() {
        // The first values that wait for their file end this wait early.
        _ = timeout(CHECK_INTERVAL, member.value_files.writer.notified()).await;
    }
}

/// Called at the moment of the decision, because a member that is loading a large snapshot may run
/// out of memory before any of its tasks start.
pub(crate) fn log_postponed_switch(needed_bytes: u64) {
    tracing::warn!(
        needed_bytes,
        "keeping large values in memory, because the disk has too little free space for value \
         files; free up space, or see docs/server/value-files.md#if-the-disk-has-no-room"
    );
}

fn log_switch(config: &Config) {
    tracing::info!("keeping large values in files");
    if config.snapshot_compression != SnapshotCompression::None {
        tracing::warn!(
            "--snapshot-compression doesn't apply to value files; to keep large values compressed \
             on disk, set --incremental-snapshots=false"
        );
    }
}

/// Moves the values that the store got before its switch. The store can switch while it loads a
/// snapshot, so its values may appear long after the first check.
async fn move_values(store: &SharedStore, values: &Arc<Values>) {
    let write_if_due = || {
        let values = Arc::clone(values);
        on_thread(move || if values.is_due() { values.write() } else { Ok(()) })
    };
    loop {
        let own = store.clone();
        if !on_thread(move || own.move_values()).await {
            sleep(CHECK_INTERVAL).await;
            continue;
        }
        // Waiting for each write leaves room for the values of clients. The task that writes those
        // reports the error.
        while write_if_due().await.is_err() {
            sleep(CHECK_INTERVAL).await;
        }
        sleep(STEP_PAUSE).await;
    }
}
