//! Settings of a `FileStorage`, each with its rule.

use crate::{StorageError, SyncMode};

/// How a `FileStorage` writes. Chainable; the defaults suit production.
///
/// ```
/// use raft_storage::{Alignment, FileOptions};
/// let small = FileOptions::default().with_segment_bytes(1 << 20).with_alignment(Alignment::Eight);
/// assert!(small.validate().is_ok());
/// assert!(small.with_segment_bytes(1000).validate().is_err());
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileOptions {
    pub(super) segment_bytes: u64,
    pub(super) alignment: Alignment,
    pub(super) batch_bytes_max: u64,
    pub(super) tail_bytes_max: u64,
    pub(super) zero_fill: bool,
    pub(super) sync_mode: SyncMode,
    pub(super) accepts_loss: bool,
}

/// Where batches begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Alignment {
    /// At multiples of eight bytes. Takes less space at low load, but relies on the disk not to
    /// damage a sector that it writes again.
    Eight,
    /// At multiples of 4096 bytes: an acknowledged sector is never written again.
    Page,
}

impl Alignment {
    /// The alignment in bytes.
    pub const fn bytes(self) -> u64 {
        match self {
            Self::Eight => 8,
            Self::Page => 4096,
        }
    }
}

impl Default for FileOptions {
    fn default() -> Self {
        Self {
            segment_bytes: 64 << 20,
            alignment: Alignment::Page,
            batch_bytes_max: 1 << 20,
            tail_bytes_max: 1 << 20,
            zero_fill: true,
            sync_mode: SyncMode::Full,
            accepts_loss: false,
        }
    }
}

impl FileOptions {
    /// The size of a segment, in bytes. Default 64 MiB; a multiple of 4096, from 32 KiB to 4 GiB. A
    /// write that does not fit gets a larger segment of its own.
    #[must_use]
    pub const fn with_segment_bytes(mut self, bytes: u64) -> Self {
        self.segment_bytes = bytes;
        self
    }

    /// Where batches begin. Default [`Alignment::Page`].
    #[must_use]
    pub const fn with_alignment(mut self, alignment: Alignment) -> Self {
        self.alignment = alignment;
        self
    }

    /// Writes of one call are put into one batch up to about this many bytes. Default 1 MiB. All
    /// batches of a call still share one sync.
    #[must_use]
    pub const fn with_batch_bytes_max(mut self, bytes: u64) -> Self {
        self.batch_bytes_max = bytes;
        self
    }

    /// The newest entries handed out with `Restored`, in bytes by `Payload::cost`. Default 1 MiB: a
    /// node reads older ones when it needs them, and votes without them.
    #[must_use]
    pub const fn with_tail_bytes_max(mut self, bytes: u64) -> Self {
        self.tail_bytes_max = bytes;
        self
    }

    /// Does not fill segments with zeros in advance. Use it on file systems that never write in
    /// place (btrfs, zfs), where filling takes time and gains nothing.
    #[must_use]
    pub const fn without_zero_fill(mut self) -> Self {
        self.zero_fill = false;
        self
    }

    /// If acknowledged data is damaged, truncates the log before it instead of refusing to open. A
    /// last resort without a backup or another member: refused if any membership on this disk has
    /// more than one voter. [`RecoveryReport::lost`](crate::RecoveryReport) lists the damage. The
    /// truncation takes effect with the first write; segments behind it are moved to the directory
    /// `quarantine`.
    #[must_use]
    pub const fn accepting_data_loss(mut self) -> Self {
        self.accepts_loss = true;
        self
    }

    /// Acknowledges what the operating system has, and syncs at most 100 ms or 256 KiB later: see
    /// [`SyncMode::Normal`] for what a power failure costs.
    #[must_use]
    pub const fn with_late_sync_power_loss_needs_readmission(mut self) -> Self {
        self.sync_mode = SyncMode::Normal;
        self
    }

    /// Never syncs what it acknowledges: see [`SyncMode::None`] for what a power failure costs.
    #[must_use]
    pub const fn without_sync_data_may_be_lost(mut self) -> Self {
        self.sync_mode = SyncMode::None;
        self
    }

    /// Zeros are written at most this many bytes at a time: an eighth of a segment, at most 256
    /// KiB, so that a write never waits for more. More than one write in a hundred has such a step.
    pub(super) const fn fill_step(&self) -> u64 {
        let step = (self.segment_bytes / 8).next_multiple_of(4096);
        if step < 256 << 10 { step } else { 256 << 10 }
    }

    /// Checks every setting.
    ///
    /// # Errors
    ///
    /// [`StorageError::BadSetting`] for the first that breaks its rule.
    pub const fn validate(&self) -> Result<(), StorageError> {
        let found = self.segment_bytes;
        let setting = "segment_bytes";
        if !found.is_multiple_of(4096) {
            return Err(StorageError::BadSetting { setting, found, rule: "a multiple of 4096" });
        }
        if found < 32 << 10 || found > 4 << 30 {
            let rule = "from 32 KiB to 4 GiB";
            return Err(StorageError::BadSetting { setting, found, rule });
        }
        Ok(())
    }
}
