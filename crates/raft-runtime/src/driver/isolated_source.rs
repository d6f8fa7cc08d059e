//! Encodes the state of one of many groups on a thread of the pool. A panic or a hang in that code
//! then cannot stop the snapshot thread, which all groups share.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::Duration;

use bytes::Bytes;
use raft_core::{Blob, SnapshotError, SnapshotPart, SnapshotSource};

use crate::driver::pool::Pool;
use crate::driver::snapshot_thread::GroupQueue;
use crate::lock::Mutex;
use crate::shared::input::{Input, panic_message};

type Parts = Receiver<Result<Option<SnapshotPart>, SnapshotError>>;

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
}

impl Isolation {
    /// Sends the results of `next` until one is the last. If it panics, the group stops.
    fn start(
        &self,
        mut next: impl FnMut() -> Result<Option<SnapshotPart>, SnapshotError> + Send + 'static,
    ) -> Parts {
        let ((sender, parts), group) = (mpsc::sync_channel(1), self.group.clone());
        self.pool.run(move || {
            let read = AssertUnwindSafe(move || {
                loop {
                    let part = next();
                    let is_last = !matches!(part, Ok(Some(_)));
                    if sender.send(part).is_err() || is_last {
                        break;
                    }
                }
                // The last blobs may need their source, so it stays until the receiver is dropped.
                while sender.send(Err(SnapshotError::Gone)).is_ok() {}
            });
            if let Err(panic) = catch_unwind(read) {
                let message = format!("in a snapshot: {}", panic_message(&*panic));
                group.inputs.push(Input::Panicked("apply", message));
            }
        });
        parts
    }

    fn receive(&self, parts: &mut Option<Parts>) -> Result<Option<SnapshotPart>, SnapshotError> {
        let received = parts.as_ref().map(|parts| parts.recv_timeout(self.patience));
        received.unwrap_or(Err(RecvTimeoutError::Disconnected)).unwrap_or_else(|error| {
            Err(SnapshotError::Io(if error == RecvTimeoutError::Timeout {
                *self.late.lock() = parts.take();
                format!("the state machine gave no data for {:?}", self.patience)
            } else {
                "the state machine panicked".to_owned()
            }))
        })
    }

    fn read(&self, blob: Blob) -> Result<Bytes, SnapshotError> {
        let mut blob = Some(blob);
        let read = move || blob.take().map(|it| it.read().map(SnapshotPart::Bytes)).transpose();
        self.receive(&mut Some(self.start(read)))?.ok_or(SnapshotError::Gone)?.read()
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
        let isolation = Isolation { group, pool: pool.clone(), patience, late: Mutex::new(None) };
        let parts = Some(isolation.start(move || source.next_part()));
        Self { parts, isolation: Arc::new(isolation) }
    }

    pub(crate) fn is_late(&self) -> bool {
        self.isolation.late.lock().is_some()
    }

    /// Waits for what was late, which may take for ever.
    pub(crate) fn wait(self) {
        let late = self.isolation.late.lock().take();
        drop(late.map(|late| late.recv()));
    }
}

impl SnapshotSource for IsolatedSource {
    fn next_chunk(&mut self) -> Result<Option<Bytes>, SnapshotError> {
        self.next_part()?.map(SnapshotPart::read).transpose()
    }

    fn next_part(&mut self) -> Result<Option<SnapshotPart>, SnapshotError> {
        Ok(self.isolation.receive(&mut self.parts)?.map(|part| match part {
            SnapshotPart::Bytes(_) => part,
            SnapshotPart::Blob(blob) => {
                let isolation = Arc::clone(&self.isolation);
                SnapshotPart::Blob(Blob::new(blob.id(), blob.since(), move || isolation.read(blob)))
            }
        }))
    }
}
