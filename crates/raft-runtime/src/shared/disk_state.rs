//! What the disk thread publishes about the storage, so that metrics never wait for a write.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};

use raft_storage::StorageStats;

/// The state of the storage after its last write or check.
pub(crate) struct DiskState {
    pub(crate) has_room: AtomicBool,
    pub(crate) stats: Mutex<StorageStats>,
}

impl DiskState {
    pub(crate) fn read(&self) -> StorageStats {
        *self.stats.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn has_room(&self) -> bool {
        self.has_room.load(Ordering::Relaxed)
    }
}
