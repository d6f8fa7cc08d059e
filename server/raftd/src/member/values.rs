//! Looks after the files of a member that keeps its large values there: writes new values, lets go
//! of compacted ones, searches for damage, and repairs it.

pub(crate) mod defrag;
pub(crate) mod incremental_snapshots;
pub(crate) mod peers;
mod repair;
mod scrub;
pub(crate) mod switch_to_files;

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use raft_core::BlobStore;
use raft_runtime::{SnapshotError, SnapshotSource};
use raftd_store::{SharedStore, Values};
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use crate::member::LocalMember;
use crate::member::cluster::self_join::Doorkeeper;
use crate::member::values::defrag::queue::DefragQueue;

/// What the state machine of such a member gets, before the member exists.
#[derive(Debug)]
pub(crate) struct ValueSettings {
    pub(crate) cache_bytes: u64,
    pub(crate) disk_bytes: u64,
    /// Wakes the task that writes.
    pub(crate) writer: Arc<Notify>,
    pub(crate) member: Doorkeeper,
    pub(crate) runtime: Handle,
}

impl ValueSettings {
    pub(super) fn values_in(&self, files: Box<dyn BlobStore>) -> Values {
        let values = Values::new(files, self.cache_bytes).on_disk_of(self.disk_bytes);
        values.ask(peers::of(Arc::clone(&self.member), self.runtime.clone()));
        values
    }
}

/// Returns once more values fit into memory. A member `waits` for a full disk, as it does for its
/// log; a restore fails.
#[expect(clippy::disallowed_methods, reason = "no event tells that a disk has room")]
pub(super) fn make_room(store: &SharedStore, waits: bool) -> Result<(), SnapshotError> {
    let mut has_warned = false;
    loop {
        match store.values().map_or(Ok(()), |values| values.make_room()) {
            Err(error) if waits => {
                if !std::mem::replace(&mut has_warned, true) {
                    tracing::error!(
                        %error,
                        "cannot write values to disk, so this member is waiting; free up space, or \
                         check the disk"
                    );
                }
                std::thread::sleep(CHECK_INTERVAL);
            }
            made => return made,
        }
    }
}

/// A snapshot that gives its values no faster than the files take them.
pub(super) struct Paced<'a> {
    pub(super) snapshot: &'a mut dyn SnapshotSource,
    pub(super) store: SharedStore,
    pub(super) waits: bool,
}

impl SnapshotSource for Paced<'_> {
    fn next_chunk(&mut self) -> Result<Option<Bytes>, SnapshotError> {
        make_room(&self.store, self.waits)?;
        self.snapshot.next_chunk()
    }
}

/// The state of the tasks here.
#[derive(Debug, Default)]
pub(crate) struct ValueFiles {
    /// Wakes the task that writes.
    pub(crate) writer: Arc<Notify>,
    /// The compacted revision before the last review.
    reviewed: AtomicI64,
    /// The blobs that have no good copy here, as of the last attempt to repair them.
    pub(crate) damaged: AtomicU64,
    /// The count of [`ValueStats::lacked`](raftd_store::ValueStats) that `damaged` accounts for.
    reviewed_lacked: AtomicU64,
    /// How often the last damage has gone. The newest snapshot may still name a lost value then,
    /// which the store has compacted since.
    pub(super) mended: AtomicU64,
    /// Why the last write has failed.
    write_error: Mutex<Option<String>>,
    pub(super) defrag_queue: DefragQueue,
}

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A pass over all versions is followed by a pause of this many times its length.
pub(super) const PAUSE_FACTOR: u32 = 20;

impl ValueFiles {
    /// What is wrong with the files. The log names the keys, which not every client may know.
    pub(crate) fn troubles(&self) -> impl Iterator<Item = String> {
        let damaged = describe_losses(self.damaged.load(Ordering::Relaxed));
        damaged.into_iter().chain(self.write_error.lock().clone())
    }

    /// The blobs that a loaded snapshot is missing, until a review has added them to `damaged`.
    fn unreviewed_losses(&self, values: &Values) -> u64 {
        values.stats().lacked.saturating_sub(self.reviewed_lacked.load(Ordering::SeqCst))
    }
}

impl LocalMember {
    /// Describes the values that this member can't read, if it knows of any.
    pub(crate) fn lost_values(&self) -> Option<String> {
        // A review sets `damaged` first, so reading in the opposite order can't miss a loss.
        let unreviewed = self.value_files.unreviewed_losses(self.store.values()?);
        describe_losses(unreviewed.max(self.value_files.damaged.load(Ordering::SeqCst)))
    }
}

fn describe_losses(count: u64) -> Option<String> {
    (count > 0).then(|| {
        format!(
            "corrupted values for which no intact copy has been found yet: {count}; start any \
             stopped members, then restart this one; see docs/server/corrupted-values.md"
        )
    })
}

/// Runs work that waits for the disk. Its panic stops the member, as that of any task does.
pub(super) async fn on_thread<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match spawn_blocking(work).await.map_err(tokio::task::JoinError::try_into_panic) {
        Ok(done) => done,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        Err(Err(_runtime_ends)) => std::future::pending().await,
    }
}

/// Moves new values from memory to the files, for as long as the member runs.
pub(crate) async fn write(member: Arc<LocalMember>, values: Arc<Values>) {
    let files = &member.value_files;
    loop {
        if !values.is_due() && files.write_error.lock().is_none() {
            // Repairs and snapshots add values too, without waking this task.
            _ = timeout(CHECK_INTERVAL, files.writer.notified()).await;
            continue;
        }
        let own = Arc::clone(&values);
        let error = on_thread(move || own.write()).await.err().map(|error| {
            format!(
                "cannot move values from memory to files: {error}; free up space, or check the disk"
            )
        });
        let before = std::mem::replace(&mut *files.write_error.lock(), error.clone());
        match (before, error) {
            (None, None) => {}
            (Some(_), None) => tracing::info!("writing values to files has resumed"),
            (before, Some(error)) => {
                before.is_none().then(|| tracing::error!("{error}"));
                sleep(CHECK_INTERVAL).await;
            }
        }
    }
}

/// Lets the next sweep free the values that were compacted since the last call.
pub(super) async fn release_compacted(member: &LocalMember) {
    let (store, compacted) = (member.store.clone(), member.store.compacted_revision());
    let reviewed = &member.value_files.reviewed;
    if store.values().is_some() && reviewed.load(Ordering::Relaxed) != compacted {
        release(store).await;
        reviewed.store(compacted, Ordering::Relaxed);
    }
}

pub(super) async fn release(store: SharedStore) {
    on_thread(move || {
        // A compacted value that is written after the review would stay until the next one. If the
        // write fails, the task that writes reports it.
        drop(store.values().map(|values| values.write()));
        drop(store.review_values());
    })
    .await;
}

/// Searches the files for damage, and repairs what any read has found damaged.
pub(crate) async fn mend(member: Arc<LocalMember>, values: Arc<Values>) {
    let file_bytes = || member.raft.metrics().snapshots().blob_file_bytes;
    let note_read = |bytes| member.metrics.scrubbed_bytes.add(bytes);
    tokio::join!(
        scrub::run(&member.store, &values, file_bytes, note_read),
        repair::run(&member, &values)
    );
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use raft_core::HoldNumber;
    use raft_runtime::application::BlobId;
    use raft_runtime::{EntryId, GroupId, StateMachine as _};
    use raftd_store::{Command, PutRequest, RequestOp, TxnRequest};

    use super::repair::{REPEATED_MAX, repair};
    use super::*;
    use crate::member::state_machine::Machine;

    /// A disk that is full for more attempts than it takes to fill the memory, and keeps nothing.
    #[derive(Default)]
    struct Full(AtomicU64);

    impl BlobStore for Full {
        fn write(&self, _: &[(BlobId, Bytes)], _: HoldNumber) -> Result<(), SnapshotError> {
            let is_full = self.0.fetch_add(1, Ordering::Relaxed) < 7;
            if is_full { Err(SnapshotError::io("the disk is full")) } else { Ok(()) }
        }

        fn read(&self, _: BlobId) -> Result<Bytes, SnapshotError> {
            Err(SnapshotError::Gone)
        }

        fn hold(&self) -> Arc<HoldNumber> {
            Arc::default()
        }

        fn keep(&self, ids: &[BlobId], _: HoldNumber) -> Vec<usize> {
            (0..ids.len()).collect()
        }

        fn scrub(&self, _: u64) -> (u64, Option<SnapshotError>) {
            (0, None)
        }

        fn read_soon(&self, _: &[BlobId]) {}

        fn failures(&self) -> u64 {
            0
        }
    }

    fn machine(cache_bytes: u64, disk_bytes: u64) -> Machine {
        let ((writer, member), runtime) = (Default::default(), Handle::current());
        let value_files = Some(ValueSettings { cache_bytes, disk_bytes, writer, member, runtime });
        let mut machine = Machine { value_files, ..Machine::default() };
        machine.take_blob_store(Box::new(Full::default()));
        machine
    }

    #[tokio::test]
    async fn values_are_due_long_before_they_would_use_up_the_reserve_of_a_small_disk() {
        for (disk_bytes, is_due) in [(100 << 20, true), (1 << 30, false)] {
            let (mut machine, value) = (machine(1 << 30, disk_bytes), &vec![0; 1 << 20]);
            let put = Command::Put(PutRequest { key: b"k", value, ..PutRequest::default() });
            machine.apply(EntryId::ZERO, &put.encode()).unwrap();
            assert_eq!(machine.store.values().unwrap().is_due(), is_due);
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn each_lost_value_is_named_once_and_the_first_ones_again() {
        let mut machine = machine(0, u64::MAX);
        // The keys share their revision and their blob.
        let (keys, value) = ((0..30).collect::<Vec<u8>>(), &[7; 2000]);
        let put = |key| RequestOp::Put(PutRequest { key, value, ..PutRequest::default() });
        let txn = TxnRequest { success: keys.chunks(1).map(put).collect(), ..Default::default() };
        machine.apply(EntryId::ZERO, &Command::Txn(txn).encode()).unwrap();
        let (values, mut seen) = (machine.store.values().unwrap(), BTreeSet::new());
        while values.write().is_err() {}
        for expected in [30, REPEATED_MAX] {
            let outcome = repair(values, &machine.store.review_values(), &mut seen);
            assert_eq!((outcome.left, outcome.errors.len()), (30, expected));
        }
    }

    #[test]
    fn a_stalled_backup_keeps_its_own_values_and_no_later_ones() {
        let manager = raft_storage::SnapshotManager::in_memory();
        let values = Arc::new(Values::new(manager.blob_store(GroupId::ZERO, 0), 0));
        let (mut machine, mut stalled) = (Machine::keeping(Some(&values)), None);
        for round in 0..20 {
            let value = &[round; 10_000];
            let put = Command::Put(PutRequest { key: b"k", value, ..PutRequest::default() });
            machine.apply(EntryId::ZERO, &put.encode()).unwrap();
            stalled.get_or_insert_with(|| machine.snapshot().unwrap());
            machine.apply(EntryId::ZERO, &raftd_store::forget(machine.store.revision())).unwrap();
            values.write().unwrap();
            assert!(machine.store.review_values().is_empty());
            manager.remove_old(GroupId::ZERO);
        }
        assert_eq!(manager.stats().blob_file_bytes / 10_000, 2);
        stalled.unwrap().read_all().unwrap();
    }

    #[tokio::test]
    async fn without_a_cache_a_small_put_does_not_get_a_file_of_its_own() {
        let (mut machine, value) = (machine(0, u64::MAX), &[7; 2000]);
        let put = Command::Put(PutRequest { key: b"k", value, ..PutRequest::default() });
        machine.apply(EntryId::ZERO, &put.encode()).unwrap();
        assert!(!machine.store.values().unwrap().is_due());
    }

    #[tokio::test]
    async fn a_member_that_loads_a_whole_snapshot_waits_for_a_full_disk() {
        let mut source = Machine::default();
        for number in 0..230_u8 {
            let (key, value) = (&[number], &vec![number; 1 << 20]);
            let value = &[&value[..], &value[..256 << 10]].concat();
            let put = Command::Put(PutRequest { key, value, ..PutRequest::default() });
            source.apply(EntryId::ZERO, &put.encode()).unwrap();
        }
        let mut machine = machine(0, u64::MAX);
        machine.restore(&mut *source.snapshot().unwrap()).unwrap();
        assert!(machine.store.values().unwrap().stats().written_bytes >= 256 << 20);
    }
}
