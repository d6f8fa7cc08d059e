//! Encodes the state of one of many groups on a thread of the pool. A panic or a hang in that code
//! then cannot stop the snapshot thread, which all groups share.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::Duration;

use bytes::Bytes;
use raft_core::{Blob, SnapshotError, SnapshotPart, SnapshotSource};

use crate::driver::pool::Pool;
use crate::driver::snapshot_thread::GroupQueue;
use crate::shared::input::{Input, panic_message};

pub(crate) struct IsolatedSource {
    chunks: Receiver<Result<Option<SnapshotPart>, SnapshotError>>,
    pool: Pool,
    /// The longest wait for a chunk.
    patience: Duration,
    /// Whether a chunk took longer, so that the source is still at work.
    pub(crate) is_late: bool,
}

impl IsolatedSource {
    /// Begins to read `source`. If it panics, the group stops.
    pub(crate) fn start(
        mut source: Box<dyn SnapshotSource>,
        group: GroupQueue,
        pool: &Pool,
        patience: Duration,
    ) -> Self {
        let (sender, chunks) = mpsc::sync_channel(1);
        pool.run(move || {
            let read = AssertUnwindSafe(move || {
                loop {
                    let chunk = source.next_part();
                    let is_last = !matches!(chunk, Ok(Some(_)));
                    if sender.send(chunk).is_err() || is_last {
                        return;
                    }
                }
            });
            if let Err(panic) = catch_unwind(read) {
                let message = format!("in a snapshot: {}", panic_message(&*panic));
                group.inputs.push(Input::Panicked("apply", message));
            }
        });
        Self { chunks, pool: pool.clone(), patience, is_late: false }
    }

    /// A blob that is read on the pool too.
    fn isolate(&self, blob: Blob) -> Blob {
        let (pool, patience) = (self.pool.clone(), self.patience);
        Blob::new(blob.id(), blob.since(), move || {
            let (sender, read) = mpsc::sync_channel(1);
            pool.run(move || drop(catch_unwind(AssertUnwindSafe(|| sender.send(blob.read())))));
            read.recv_timeout(patience).unwrap_or_else(|error| Err(no_data(error, patience)))
        })
    }

    /// Waits for the chunk that was late, which may take for ever.
    pub(crate) fn wait(self) {
        drop(self.chunks.recv());
    }
}

impl SnapshotSource for IsolatedSource {
    fn next_chunk(&mut self) -> Result<Option<Bytes>, SnapshotError> {
        self.next_part()?.map(SnapshotPart::read).transpose()
    }

    fn next_part(&mut self) -> Result<Option<SnapshotPart>, SnapshotError> {
        let part = self.chunks.recv_timeout(self.patience).unwrap_or_else(|error| {
            self.is_late = error == RecvTimeoutError::Timeout;
            Err(no_data(error, self.patience))
        })?;
        Ok(match part {
            Some(SnapshotPart::Blob(blob)) => Some(SnapshotPart::Blob(self.isolate(blob))),
            Some(SnapshotPart::Bytes(_)) | None => part,
        })
    }
}

fn no_data(error: RecvTimeoutError, patience: Duration) -> SnapshotError {
    SnapshotError::Io(match error {
        RecvTimeoutError::Timeout => format!("the state machine gave no data for {patience:?}"),
        RecvTimeoutError::Disconnected => "the state machine panicked".to_owned(),
    })
}
