//! Encodes the state of one of many groups on a thread of the pool. A panic or a hang in that code
//! then cannot stop the snapshot thread, which all groups share.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::Duration;

use bytes::Bytes;
use raft_core::{SnapshotError, SnapshotSource};

use crate::driver::pool::Pool;
use crate::driver::snapshot_thread::GroupQueue;
use crate::shared::input::{Input, panic_message};

pub(crate) struct IsolatedSource {
    chunks: Receiver<Result<Option<Bytes>, SnapshotError>>,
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
                    let chunk = source.next_chunk();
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
        Self { chunks, patience, is_late: false }
    }

    /// Waits for the chunk that was late, which may take for ever.
    pub(crate) fn wait(self) {
        drop(self.chunks.recv());
    }
}

impl SnapshotSource for IsolatedSource {
    fn next_chunk(&mut self) -> Result<Option<Bytes>, SnapshotError> {
        self.chunks.recv_timeout(self.patience).unwrap_or_else(|error| {
            self.is_late = error == RecvTimeoutError::Timeout;
            Err(SnapshotError::Io(if self.is_late {
                format!("the state machine gave no data for {:?}", self.patience)
            } else {
                "the state machine panicked".to_owned()
            }))
        })
    }
}
