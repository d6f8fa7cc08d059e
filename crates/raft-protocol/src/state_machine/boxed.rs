//! A boxed state machine is one, too.

use alloc::boxed::Box;

use bytes::Bytes;

use super::{
    ApplyWhen, Awaited, BlobStore, Durable, FatalError, Fingerprint, SnapshotError, SnapshotSource,
    Splittable, StateMachine,
};
use crate::EntryId;
use crate::bundle::Timing;

impl StateMachine for Box<dyn StateMachine> {
    fn apply(&mut self, id: EntryId, command: &[u8]) -> Result<Bytes, FatalError> {
        (**self).apply(id, command)
    }

    fn apply_awaited(
        &mut self,
        id: EntryId,
        command: &[u8],
        awaited: Awaited,
    ) -> Result<Bytes, FatalError> {
        (**self).apply_awaited(id, command, awaited)
    }

    fn timing(&self) -> Option<Timing> {
        (**self).timing()
    }

    fn initial_state(&self) -> Option<Bytes> {
        (**self).initial_state()
    }

    fn end_batch(&mut self, last: EntryId) -> Result<(), FatalError> {
        (**self).end_batch(last)
    }

    fn is_quick(&self, command: &[u8]) -> bool {
        (**self).is_quick(command)
    }

    fn apply_when(&self) -> ApplyWhen {
        (**self).apply_when()
    }

    fn query(&self, query: &[u8]) -> Bytes {
        (**self).query(query)
    }

    fn snapshot(&self) -> Result<Box<dyn SnapshotSource>, FatalError> {
        (**self).snapshot()
    }

    fn restore(&mut self, snapshot: &mut dyn SnapshotSource) -> Result<(), SnapshotError> {
        (**self).restore(snapshot)
    }

    fn digest(&self) -> Option<u64> {
        (**self).digest()
    }

    fn fingerprint(&self) -> Option<Fingerprint> {
        (**self).fingerprint()
    }

    fn quick_fingerprint(&self) -> Option<Fingerprint> {
        (**self).quick_fingerprint()
    }

    fn durable(&mut self) -> Option<&mut dyn Durable> {
        (**self).durable()
    }

    fn splittable(&mut self) -> Option<&mut dyn Splittable> {
        (**self).splittable()
    }

    fn take_blob_store(&mut self, blobs: Box<dyn BlobStore>) -> bool {
        (**self).take_blob_store(blobs)
    }
}
