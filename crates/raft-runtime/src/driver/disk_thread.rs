//! The disk thread: writes and loads entries, and sends the messages that depend on a write.
//!
//! * One thread owns the storage. Storage that never blocks, such as memory, has no thread: the
//!   main loop does its jobs.
//! * Each group has one write at a time, until it stops and submits all that are left. All writes
//!   that wait are written together, with one sync.
//! * Jobs of a group are done in order, except that a write of new entries overtakes loads of old
//!   ones: a follower that catches up does not slow the leader's clients.
//! * Promises are sent directly from this thread, without waking the main loop.
//! * If the disk is full, a write waits for space. All other errors are final: nothing is retried,
//!   and the node stops.
//!
//! We rejected a fixed delay before each sync, because it penalizes a lone client. We also rejected
//! syncing on the protocol thread when it's idle. A stalled sync would then need a handover to
//! another thread, which the simulator can't test.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::task::{Wake, Waker};
use std::thread::JoinHandle;
use std::time::Duration;

use parking_lot::Mutex;
use raft_core::{Base, Entry, Envelope, GroupId, Load, Persist, SnapshotId, Time};
use raft_net::Transport;
use raft_storage::{Storage, StorageError, write};
use tokio::sync::oneshot;

use crate::clock::Clock;
use crate::driver::log_limit::LogLimit;
use crate::driver::registry::{Registry, guarded};
use crate::driver::shortage::{Shortage, Usage};
use crate::driver::snapshot_thread::{self, SnapshotAccess};
use crate::error::Halted;
use crate::shared::disk_state::DiskState;
use crate::shared::input::Input;
use crate::shared::input_queue::InputQueue;
use crate::shared::job_queue::Queue;

/// The handle through which one group submits jobs to the disk.
pub(crate) struct GroupDisk {
    disk: Arc<Disk>,
    submitter: Arc<Submitter>,
}

/// The group that submitted a job, with the queue that gets the result.
struct Submitter {
    group: GroupId,
    inputs: Arc<InputQueue>,
    /// The index of the last entry written; zero before the first write.
    last: AtomicU64,
}

/// A job of the disk thread.
enum Job {
    Write(Arc<Submitter>, Persist),
    Load(Arc<Submitter>, Load),
    /// Calls a function with the storage, to create, open or delete a group.
    Use(StorageUse),
    Stop,
}

type StorageUse = Box<dyn FnOnce(&mut dyn Storage) + Send>;

/// The handle of the disk thread.
pub(crate) struct Disk {
    shared: Arc<Shared>,
    worker: Mutex<WorkerMode>,
    registry: Arc<Registry>,
}

/// Which thread does the jobs.
enum WorkerMode {
    /// The thread that submits a job does it, because the storage never blocks.
    Inline(Box<Worker>),
    Thread(JoinHandle<()>),
    Stopped,
}

struct Shared {
    jobs: Queue<Job>,
    is_inline: bool,
    /// Set when the handle waits for the end of the thread: a write stops waiting for space then.
    is_stopping: AtomicBool,
    has_reserve: AtomicBool,
    state: Arc<DiskState>,
}

impl Wake for Shared {
    fn wake(self: Arc<Self>) {
        self.jobs.wake();
    }
}

/// Interval for checking whether a full disk has free space again.
const FULL_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Interval at which a write on a full disk is tried again.
const FULL_RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// A write that waits for space starts a sweep after each such time.
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);

/// During writes, the free space is checked after this time, or after [`SPACE_CHECK_BYTES`].
const SPACE_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// A thousandth of the usual reserve, and 64 writes of a page each.
const SPACE_CHECK_BYTES: u64 = 256 << 10;

/// The time for which consecutive uses of the storage may delay the next write.
const USES_TIME: Duration = Duration::from_millis(1);

/// How often a node without writes checks its free space, because other programs can use it up.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(5);

impl Disk {
    pub(crate) fn start(
        storage: Box<dyn Storage>,
        registry: Arc<Registry>,
        transport: Arc<dyn Transport>,
        snapshots: SnapshotAccess,
        clock: Clock,
        log_limit: LogLimit,
    ) -> std::io::Result<Self> {
        let is_inline = storage.is_instant();
        let shared = Arc::new(Shared {
            jobs: Queue::new(),
            is_inline,
            is_stopping: AtomicBool::new(false),
            has_reserve: AtomicBool::new(true),
            state: Arc::new(DiskState {
                has_room: AtomicBool::new(true),
                growth_bytes: AtomicU64::new(0),
                state_bytes: AtomicU64::new(0),
                stats: Mutex::new(storage.stats()),
                moved: Mutex::default(),
            }),
        });
        let mut worker = Box::new(Worker {
            storage,
            snapshots,
            shared: Arc::clone(&shared),
            registry: Arc::clone(&registry),
            transport,
            clock,
            next_space_check: (Time::ZERO, 0),
            next_growth_check: Time::ZERO,
            log_limit,
            shortage: None,
        });
        let worker = if is_inline {
            WorkerMode::Inline(worker)
        } else {
            let builder = std::thread::Builder::new().name("raft-disk".into());
            WorkerMode::Thread(builder.spawn(move || {
                let (registry, shared) = (Arc::clone(&worker.registry), Arc::clone(&worker.shared));
                guarded("disk", &registry, || worker.run());
                shared.jobs.close();
            })?)
        };
        Ok(Self { shared, worker: Mutex::new(worker), registry })
    }

    /// Returns the handle of one group, whose queue gets the results of its jobs.
    pub(crate) fn for_group(
        self: &Arc<Self>,
        group: GroupId,
        inputs: Arc<InputQueue>,
    ) -> GroupDisk {
        if !self.shared.has_reserve.load(Ordering::Relaxed) {
            inputs.push(Input::DiskReserve(false));
        }
        if !self.shared.state.has_room.load(Ordering::Relaxed) {
            inputs.push(Input::DiskRoom(false));
        }
        let submitter = Submitter { group, inputs, last: AtomicU64::new(0) };
        GroupDisk { disk: Arc::clone(self), submitter: Arc::new(submitter) }
    }

    /// Calls `work` with the storage, between two jobs, and waits for its result. `None` if the
    /// disk has failed or stopped.
    pub(crate) fn with_storage<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut dyn Storage) -> T + Send + 'static,
    ) -> Option<T> {
        let (sender, result) = mpsc::sync_channel(1);
        // The send cannot fail, because this function waits for the result.
        self.submit(Job::Use(Box::new(move |storage| drop(sender.send(work(storage))))));
        result.recv().ok()
    }

    /// Like [`with_storage`](Self::with_storage), for a task.
    pub(crate) fn use_storage<T: Send + 'static, W>(&self, work: W) -> oneshot::Receiver<T>
    where
        W: FnOnce(&mut dyn Storage) -> T + Send + 'static,
    {
        let (sender, result) = oneshot::channel();
        // The caller may have dropped its future.
        self.submit(Job::Use(Box::new(move |storage| drop(sender.send(work(storage))))));
        result
    }

    fn submit(&self, job: Job) {
        if !self.shared.is_inline {
            self.shared.jobs.push(job);
        } else if let WorkerMode::Inline(worker) = &mut *self.worker.lock()
            && let Err(error) = worker.work(job)
        {
            worker.fail(error);
        }
    }

    pub(crate) fn state(&self) -> Arc<DiskState> {
        Arc::clone(&self.shared.state)
    }

    /// Waits until the thread has finished its jobs, and closes the storage.
    pub(crate) fn stop(&self) {
        self.shared.is_stopping.store(true, Ordering::Relaxed);
        self.shared.jobs.push(Job::Stop);
        let worker = std::mem::replace(&mut *self.worker.lock(), WorkerMode::Stopped);
        if let WorkerMode::Thread(thread) = worker {
            // A panic of the thread was reported when it happened.
            let _ = thread.join();
        }
    }
}

impl GroupDisk {
    /// Whether the next write can be submitted. During a write, new entries wait in the core and
    /// are batched there.
    pub(crate) fn is_ready(&self) -> bool {
        !self.submitter.inputs.is_writing()
    }

    /// Whether the storage never blocks.
    pub(crate) fn is_instant(&self) -> bool {
        self.disk.shared.is_inline
    }

    pub(crate) fn write(&self, persist: Persist) {
        self.submitter.inputs.begin_write();
        let (job, shared) = (Job::Write(Arc::clone(&self.submitter), persist), &self.disk.shared);
        match self.disk.registry.crowded_wakes().filter(|_| !shared.is_inline) {
            Some(wakes) => {
                if shared.jobs.push_without_waking(job) {
                    wakes.when_done([Arc::clone(shared).into()]);
                }
            }
            None => self.disk.submit(job),
        }
    }

    pub(crate) fn load(&self, load: Load) {
        self.disk.submit(Job::Load(Arc::clone(&self.submitter), load));
    }

    pub(crate) fn state(&self) -> &Arc<DiskState> {
        &self.disk.shared.state
    }
}

/// The snapshot that the log starts from after this write, if it changes.
fn snapshot_of(persist: &Persist) -> Option<SnapshotId> {
    match persist.base()? {
        Base::Compacted { snapshot, .. } | Base::Installed(snapshot) => Some(snapshot.id),
        Base::Created(_) => None,
    }
}

/// Takes all writes that can be done now.
fn take_writes(jobs: &mut Vec<Job>) -> Vec<(Arc<Submitter>, Persist)> {
    // A write waits for an earlier load of its group, unless it can overtake it.
    let (mut loading, mut waiting) = (BTreeSet::new(), BTreeSet::new());
    let mut is_held = false;
    let due = jobs.extract_if(.., |job| match job {
        Job::Load(submitter, _) => {
            loading.insert(submitter.group);
            false
        }
        Job::Write(submitter, persist) => {
            if !submitter.appends(persist) && loading.contains(&submitter.group) {
                waiting.insert(submitter.group);
            }
            !is_held && !waiting.contains(&submitter.group)
        }
        // Its caller waits for it, so no write in the queue depends on it.
        Job::Use(_) => false,
        Job::Stop => {
            is_held = true;
            false
        }
    });
    let write = |job| {
        if let Job::Write(submitter, persist) = job { Some((submitter, persist)) } else { None }
    };
    due.filter_map(write).collect()
}

impl Submitter {
    /// Whether a write only appends entries after the end of the log. It may overtake loads then.
    fn appends(&self, persist: &Persist) -> bool {
        let last = self.last.load(Ordering::Relaxed);
        let is_behind = |first: &Entry| last > 0 && first.id.index.get() > last;
        persist.base().is_none() && persist.entries().first().is_none_or(is_behind)
    }
}

struct Worker {
    storage: Box<dyn Storage>,
    /// The snapshot thread deletes the snapshots that a write has made obsolete.
    snapshots: SnapshotAccess,
    shared: Arc<Shared>,
    registry: Arc<Registry>,
    transport: Arc<dyn Transport>,
    clock: Clock,
    /// The time, and the count of written bytes, at which the free space is checked next.
    next_space_check: (Time, u64),
    next_growth_check: Time,
    log_limit: LogLimit,
    /// Set while the disk is nearly full.
    shortage: Option<Shortage>,
}

impl Worker {
    fn run(&mut self) {
        let mut wait = self.check_free_space();
        let mut jobs = Vec::new();
        loop {
            let mut new = Vec::new();
            self.shared.jobs.take(&mut new, if jobs.is_empty() { wait } else { Duration::ZERO });
            jobs.append(&mut new);
            match self.run_batch(&mut jobs) {
                Ok((true, due)) => {
                    self.report_damage();
                    wait = due.unwrap_or(Duration::MAX).min(self.check_free_space());
                }
                Ok((false, _)) => break,
                Err(error) => {
                    self.fail(error);
                    break;
                }
            }
        }
    }

    /// Does the writes and the next other job, so that the loads of one group do not starve while
    /// others write. Returns `false` after `Stop`, and the time until the storage has work due.
    fn run_batch(&mut self, jobs: &mut Vec<Job>) -> Result<(bool, Option<Duration>), StorageError> {
        let writes = take_writes(jobs);
        if !writes.is_empty() {
            self.write(writes)?;
        }
        let is_running = if jobs.is_empty() { true } else { self.work(jobs.remove(0))? };
        // A sync for each group that starts would take longer than the starts.
        let until = self.clock.now().after(USES_TIME);
        while is_running && matches!(jobs.first(), Some(Job::Use(_))) && self.clock.now() < until {
            self.work(jobs.remove(0))?;
        }
        Ok((is_running, self.storage.idle()?))
    }

    fn fail(&self, error: StorageError) {
        let error = Arc::new(error);
        let halted = Halted::Storage(Arc::clone(&error));
        self.registry.fail(halted, || Input::DiskFailed(Arc::clone(&error)));
    }

    /// Logs damage that the storage found while scrubbing the log.
    fn report_damage(&self) {
        let found = self.storage.stats().damaged_segments;
        let mut stats = self.shared.state.stats.lock();
        if found > stats.damaged_segments {
            stats.damaged_segments = found;
            tracing::error!(
                segments = found,
                "found corrupted log segments; restart this node to repair the segments with data \
                 from other members"
            );
        }
    }

    /// Notifies all groups when the disk gets full or has free space again. Returns the time until
    /// the next check if nothing is written.
    fn check_free_space(&mut self) -> Duration {
        let now = self.clock.now();
        let written = self.storage.stats().bytes_written;
        self.snapshots.manager.note_log_bytes_written(written);
        if now >= self.next_growth_check {
            self.next_growth_check = now.after(SPACE_CHECK_INTERVAL);
            self.check_growth();
        }
        let (due_at, due_bytes) = self.next_space_check;
        if now < due_at && written < due_bytes {
            return due_at.since(now);
        }
        self.next_space_check = (now.after(SPACE_CHECK_INTERVAL), written + SPACE_CHECK_BYTES);
        let has_room = self.storage.has_room();
        let has_reserve = has_room || self.storage.has_reserve();
        if self.shared.has_reserve.swap(has_reserve, Ordering::Relaxed) != has_reserve {
            self.registry.broadcast(|| Input::DiskReserve(has_reserve));
        }
        // The storage also removes segments between writes.
        *self.shared.state.stats.lock() = self.storage.stats();
        if self.shared.state.has_room.swap(has_room, Ordering::Relaxed) != has_room {
            self.snapshots.manager.note_room(has_room);
            self.registry.broadcast(|| Input::DiskRoom(has_room));
        }
        if has_room {
            self.shortage = None;
            return IDLE_CHECK_INTERVAL;
        }
        self.compact_if_due(now, written);
        FULL_CHECK_INTERVAL
    }

    /// Asks all groups to compact from time to time while the disk is nearly full.
    fn compact_if_due(&mut self, now: Time, written_bytes: u64) {
        let snapshots = self.snapshots.manager.stats();
        let usage = Usage {
            written_bytes,
            free_bytes: self.snapshots.manager.free_bytes().unwrap_or(0),
            snapshot_bytes: snapshots.bytes,
            failed_snapshots: snapshots.failed,
        };
        let shortage = self.shortage.get_or_insert_with(|| Shortage::new(now, usage));
        if shortage.take_due(now, usage) {
            self.registry.broadcast(|| Input::Compact);
        }
    }

    /// Lets the limit of the log follow the state and the free space.
    fn check_growth(&mut self) {
        let (manager, state) = (&self.snapshots.manager, &self.shared.state);
        let known = manager.free_bytes().into_iter().chain(self.storage.free_bytes());
        let free_bytes = known.min().filter(|_| state.has_room()).unwrap_or(0);
        let state_bytes = manager.largest_bytes();
        let growth_bytes = self.log_limit.grow(state_bytes, free_bytes);
        state.state_bytes.store(state_bytes, Ordering::Relaxed);
        state.growth_bytes.store(growth_bytes, Ordering::Relaxed);
    }

    /// Does a job; `false` after `Stop`.
    fn work(&mut self, job: Job) -> Result<bool, StorageError> {
        match job {
            Job::Write(submitter, persist) => self.write(vec![(submitter, persist)])?,
            Job::Load(submitter, load) => {
                let entries =
                    self.storage.entries(submitter.group, load.range(), load.bytes_max())?;
                submitter.inputs.push(Input::Loaded(load.into_loaded(entries)));
            }
            Job::Use(work) => work(&mut *self.storage),
            Job::Stop => return Ok(false),
        }
        Ok(true)
    }

    /// Waits until the disk has space for a write. Meanwhile the groups learn that the disk is full
    /// and reject further proposals.
    fn wait_for_space(&mut self, batch: &[(GroupId, Persist)]) -> Result<(), StorageError> {
        let mut last_sweep = None;
        loop {
            match self.storage.reserve(batch) {
                Err(StorageError::Full { .. })
                    if !self.shared.is_stopping.load(Ordering::Relaxed) =>
                {
                    self.next_space_check.0 = Time::ZERO;
                    self.check_free_space();
                    // Readers may let go of blobs, and no snapshot starts a sweep during this wait.
                    let now = self.clock.now();
                    if now.since(*last_sweep.get_or_insert(now)) >= SWEEP_INTERVAL {
                        last_sweep = Some(now);
                        for (group, _) in batch {
                            self.snapshots.jobs.submit(snapshot_thread::Job::RemoveOld(*group));
                        }
                    }
                    std::thread::park_timeout(FULL_RETRY_INTERVAL);
                }
                result => return result,
            }
        }
    }

    fn write(&mut self, writes: Vec<(Arc<Submitter>, Persist)>) -> Result<(), StorageError> {
        let (submitters, batch): (Vec<_>, Vec<_>) = writes
            .into_iter()
            .map(|(submitter, persist)| (Arc::clone(&submitter), (submitter.group, persist)))
            .unzip();
        self.wait_for_space(&batch)?;
        let bases: Vec<_> = batch.iter().map(|(_, persist)| snapshot_of(persist)).collect();
        for (submitter, (_, persist)) in submitters.iter().zip(&batch) {
            if let Some(last) = persist.entries().last() {
                submitter.last.store(last.id.index.get(), Ordering::Relaxed);
            }
        }
        let written = write(&mut *self.storage, batch)?;
        let at = self.clock.now();
        let compacted = submitters.iter().zip(&bases).filter(|(_, base)| base.is_some());
        let compacted = compacted.map(|(submitter, _)| submitter.group);
        let moved = &self.shared.state.moved;
        self.log_limit.check(&*self.storage, compacted, &self.registry, &mut moved.lock());
        *self.shared.state.stats.lock() = self.storage.stats();
        let (wakes, mut tasks) =
            (self.registry.wakes.get().filter(|_| written.len() > 1), Vec::new());
        for ((submitter, base), written) in submitters.into_iter().zip(bases).zip(written) {
            if let Some(id) = base {
                // The log starts from this snapshot now, so older ones can be deleted.
                let SnapshotAccess { manager, jobs } = &self.snapshots;
                manager.note_base(submitter.group, id);
                jobs.submit(snapshot_thread::Job::RemoveOld(submitter.group));
            }
            for message in written.promises {
                // An unsent message counts as lost; Raft retries.
                let _ = self.transport.send(Envelope { group: submitter.group, message });
            }
            let task = submitter.inputs.end_write(Input::Persisted(written.persisted, at));
            match wakes {
                Some(_) => tasks.extend(task),
                None => task.into_iter().for_each(Waker::wake),
            }
        }
        if let Some(wakes) = wakes {
            wakes.now(tasks);
        }
        let more = self.log_limit.move_some(&mut *self.storage, &self.registry)?;
        if !more.is_empty() {
            moved.lock().extend(more);
        }
        Ok(())
    }
}
