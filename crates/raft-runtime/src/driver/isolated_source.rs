//! Encodes the state of one of many groups on a thread of the pool. A panic or a hang in that code
//! then cannot stop the snapshot thread, which all groups share.
//!
//! The snapshot thread waits only a limited time for the result.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use raft_core::{Blob, SnapshotError, SnapshotPart, SnapshotSource};

use crate::driver::pool::Pool;
use crate::driver::snapshot_thread::GroupQueue;
use crate::shared::input::{Input, panic_message};

type Part = Result<Option<SnapshotPart>, SnapshotError>;

/// So many parts are encoded ahead, so that the threads need not take turns for each blob. Only one
/// of them is large.
const PARTS_AHEAD: usize = 64;

fn is_large(part: &Part) -> bool {
    matches!(part, Ok(Some(SnapshotPart::Bytes(bytes))) if bytes.len() > 16 << 10)
}

struct Parts {
    all: Receiver<Part>,
    /// It has a message while a large part waits.
    large: Receiver<()>,
}

pub(crate) struct IsolatedSource {
    /// `None` once a part was late.
    parts: Option<Parts>,
    isolation: Arc<Isolation>,
}

/// Runs the code of a source, and that of its blobs.
struct Isolation {
    group: GroupQueue,
    pool: Pool,
    /// The longest wait for a part or the bytes of a blob.
    patience: Duration,
    /// Where the one that took longer will arrive, because its code is still at work.
    late: Mutex<Option<Parts>>,
    /// The job that reads blobs, from the first one on.
    reader: Mutex<Option<(Sender<Blob>, Option<Parts>)>>,
}

impl Isolation {
    /// Sends the results of `next` until one is the last. If it panics, the group stops.
    fn start(&self, mut next: impl FnMut() -> Part + Send + 'static) -> Parts {
        let ((sender, all), group) = (mpsc::sync_channel(PARTS_AHEAD), self.group.clone());
        let (turn, large) = mpsc::sync_channel(1);
        self.pool.run(move || {
            let read = AssertUnwindSafe(move || {
                loop {
                    let part = next();
                    let is_last = !matches!(part, Ok(Some(_)));
                    let has_turn = !is_large(&part) || turn.send(()).is_ok();
                    if !has_turn || sender.send(part).is_err() || is_last {
                        break;
                    }
                }
                // The last blobs may need their source, so it stays until the receiver is dropped.
                while sender.send(Err(SnapshotError::Gone)).is_ok() {}
            });
            if let Err(panic) = catch_unwind(read) {
                let message = format!("while taking a snapshot: {}", panic_message(&*panic));
                group.inputs.push(Input::Panicked("apply", message));
            }
        });
        Parts { all, large }
    }

    fn receive(&self, parts: &mut Option<Parts>) -> Part {
        let received = parts.as_ref().map(|Parts { all, large }| {
            all.recv_timeout(self.patience).inspect(|it| _ = is_large(it).then(|| large.recv()))
        });
        received.unwrap_or(Err(RecvTimeoutError::Disconnected)).unwrap_or_else(|error| {
            Err(SnapshotError::Io(if error == RecvTimeoutError::Timeout {
                *self.late.lock() = parts.take();
                format!("the state machine produced no data for {:?}", self.patience)
            } else {
                "the state machine panicked".to_owned()
            }))
        })
    }

    fn read(&self, blob: Blob) -> Result<Bytes, SnapshotError> {
        let mut reader = self.reader.lock();
        let (blobs, parts) = reader.get_or_insert_with(|| {
            let (blobs, wanted) = mpsc::channel();
            let read = |blob: Blob| blob.read().map(SnapshotPart::Bytes);
            (blobs, Some(self.start(move || wanted.recv().ok().map(read).transpose())))
        });
        // If the job has ended, its parts say why.
        let _ = blobs.send(blob);
        let read = self.receive(parts);
        drop(reader);
        read?.ok_or(SnapshotError::Gone)?.read()
    }
}

impl IsolatedSource {
    /// Begins to read `source`.
    pub(crate) fn start(
        mut source: Box<dyn SnapshotSource>,
        group: GroupQueue,
        pool: &Pool,
        patience: Duration,
    ) -> Self {
        let (late, reader) = (Mutex::new(None), Mutex::new(None));
        let isolation = Isolation { group, pool: pool.clone(), patience, late, reader };
        let parts = Some(isolation.start(move || source.next_part()));
        Self { parts, isolation: Arc::new(isolation) }
    }

    pub(crate) fn is_late(&self) -> bool {
        self.isolation.late.lock().is_some()
    }

    /// Waits for what was late, which may take for ever.
    pub(crate) fn wait(self) {
        let late = self.isolation.late.lock().take();
        drop(late.map(|late| late.all.recv()));
    }
}

impl SnapshotSource for IsolatedSource {
    fn next_chunk(&mut self) -> Result<Option<Bytes>, SnapshotError> {
        self.next_part()?.map(SnapshotPart::read).transpose()
    }

    fn next_part(&mut self) -> Part {
        Ok(self.isolation.receive(&mut self.parts)?.map(|part| match part {
            SnapshotPart::Bytes(_) => part,
            SnapshotPart::Blob(blob) => {
                let isolation = Arc::clone(&self.isolation);
                SnapshotPart::Blob(Blob::new(blob.id(), blob.since(), move || isolation.read(blob)))
            }
        }))
    }
}
