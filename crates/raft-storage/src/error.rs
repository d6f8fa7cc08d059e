//! What can go wrong with a disk, each case with its place and its remedy.
//!
//! Errors are `Clone`, because an error of a write is final: the storage keeps it and returns it to
//! every later caller.

use core::fmt;
use core::ops::RangeInclusive;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use raft_core::{EntryId, GroupId, Identity, Index};

use crate::SyncMode;

/// Errors of a storage.
///
/// For a client all mean *unknown*: the write may or may not be on the disk.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum StorageError {
    /// An operation of the operating system failed.
    Io {
        /// The operation, as a verb: `open`, `sync`.
        operation: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The error of the operating system.
        source: Arc<io::Error>,
    },
    /// The disk or its quota is full. Nothing was lost: free some space and start again.
    Full {
        /// The operation, as a verb: `write`, `fill`.
        operation: &'static str,
        /// The file it was for.
        path: PathBuf,
        /// The error of the operating system.
        source: Arc<io::Error>,
    },
    /// Another process uses the data directory.
    Locked {
        /// Path of the lock file.
        path: PathBuf,
        /// The content of the lock file: the process id of the other process and the node that it
        /// runs.
        holder: String,
    },
    /// Durable data has changed. The files were not modified.
    Corrupt(Box<Corruption>),
    /// A segment is missing: one in the sequence, or one that `SUPER` names.
    MissingSegment {
        /// The file that should be there.
        path: PathBuf,
        /// The file that refers to the missing segment.
        named_by: PathBuf,
    },
    /// The WAL has segments, but `SUPER`, which names their owner, is missing.
    MissingSuper {
        /// The file that should be there.
        path: PathBuf,
    },
    /// The options accept the loss of damaged data, but other members have copies. Readmit this
    /// member with an empty disk instead, which loses nothing.
    LossRefused {
        /// The directory of the log.
        path: PathBuf,
        /// The largest number of voters in any membership on this disk.
        voters: usize,
    },
    /// The machine went down without a clean stop while the sync mode was below `Full`
    /// ([`SyncMode`](crate::SyncMode)): writes acknowledged last may be lost, and it is unknown
    /// which.
    Unsynced {
        /// Path of the data directory.
        path: PathBuf,
        /// The sync mode in which it was written.
        mode: SyncMode,
    },
    /// A file has a format that this version does not know. Start the version that wrote it, or a
    /// later one.
    UnknownVersion {
        /// Path of the file.
        path: PathBuf,
        /// The lowest version that may read it.
        found: u16,
        /// The highest version this code knows.
        known: u16,
    },
    /// A file uses features that this version does not know. Start the version that wrote it.
    UnknownFeatures {
        /// Path of the file.
        path: PathBuf,
        /// The unknown feature bits.
        bits: u32,
    },
    /// A batch has a record of an unknown kind that cannot be skipped. Start the version that wrote
    /// it.
    UnknownRecord {
        /// Path of the file.
        path: PathBuf,
        /// Offset of the batch in the file.
        offset: u64,
        /// Number of the unknown record kind.
        kind: u8,
    },
    /// The disk or a file on it belongs to another node or another cluster, or was copied from
    /// another directory.
    Foreign {
        /// The data directory or the file.
        path: PathBuf,
        /// The identity in the file.
        found: Box<Identity>,
        /// The expected identity.
        expected: Box<Identity>,
    },
    /// The data directory holds a file that is not part of this storage.
    StrangeFile {
        /// Path of the unexpected file.
        path: PathBuf,
    },
    /// The disk has no identity yet: `initialize` comes first.
    Uninitialized,
    /// A setting has an invalid value.
    BadSetting {
        /// Name of the setting.
        setting: &'static str,
        /// The rejected value.
        found: u64,
        /// The rule it breaks.
        rule: &'static str,
    },
    /// A write would leave a log that violates the rules of Raft.
    Rule {
        /// The group of the log.
        group: GroupId,
        /// The violated rule.
        broken: RuleError,
    },
    /// A write exceeds the maximum size of the format.
    TooLarge {
        /// The group of the write.
        group: GroupId,
        /// Size of the write, in bytes.
        bytes: u64,
        /// The maximum size, in bytes.
        bytes_max: u64,
    },
}

/// Damage: durable bytes that differ from what was written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Corruption {
    /// Path of the damaged file.
    pub path: PathBuf,
    /// The offset in the file, in bytes.
    pub offset: u64,
    /// The damaged part, such as `batch header`.
    pub what: &'static str,
    /// The expected content.
    pub expected: String,
    /// The actual content.
    pub found: String,
    /// Why the data is known to have been durable.
    pub proof: &'static str,
    /// The damaged entries, if their indexes can be read.
    pub lost: Vec<(GroupId, RangeInclusive<Index>)>,
}

/// A violation of a rule of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{rule} (the log ends at {last}, the write has {found})")]
pub struct RuleError {
    /// The rule, as a sentence.
    pub rule: &'static str,
    /// The last entry of the log.
    pub last: EntryId,
    /// The entry that was to be written.
    pub found: EntryId,
}

impl StorageError {
    /// Whether durable data is missing or damaged.
    pub const fn is_damage(&self) -> bool {
        matches!(self, Self::Corrupt(_) | Self::MissingSegment { .. } | Self::MissingSuper { .. })
    }

    /// Names the operation and the path of an error of the operating system.
    pub(crate) fn io(operation: &'static str, path: impl Into<PathBuf>, error: io::Error) -> Self {
        let (path, full) = (path.into(), is_full(&error));
        let source = Arc::new(error);
        if full {
            Self::Full { operation, path, source }
        } else {
            Self::Io { operation, path, source }
        }
    }
}

/// Whether the disk or its quota is full.
fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

fn write_locked(f: &mut fmt::Formatter<'_>, path: &Path, holder: &str) -> fmt::Result {
    let path = path.display();
    if holder.split(',').next() == Some(&*format!("process {}", std::process::id())) {
        let remedy = "shut that node down first";
        return write!(
            f,
            "{path}: this process uses this data directory already ({holder}); {remedy}"
        );
    }
    write!(f, "{path}: another process uses this data directory ({holder}); stop it first")
}

impl fmt::Display for StorageError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Io { operation, path, source } => {
                write!(f, "{operation} {}: {source}", path.display())
            }
            Self::Full { operation, path, .. } => write!(
                f,
                "{operation} {}: the disk is full; free some room and start again",
                path.display()
            ),
            Self::Locked { path, holder } => write_locked(f, path, holder),
            Self::Corrupt(corruption) => fmt::Display::fmt(corruption, f),
            Self::MissingSegment { path, named_by } => write!(
                f,
                "{}: this segment is missing, and {} says that it was written; bring it back, \
                 or remove the node from its cluster and add it again with an empty directory",
                path.display(),
                named_by.display()
            ),
            Self::MissingSuper { path } => write!(
                f,
                "{}: missing, although there are segments beside it; bring it back",
                path.display()
            ),
            Self::LossRefused { path, voters } => {
                write!(f, "{}: this disk knows a group of {voters} voters, ", path.display())?;
                f.write_str(LOSS_REFUSED)
            }
            Self::Unsynced { path, mode } => {
                write!(f, "{}: written in sync mode {}, ", path.display(), mode.name())?;
                f.write_str(UNSYNCED)
            }
            Self::UnknownVersion { path, found, known } => write!(
                f,
                "{}: format version {found}, this code knows up to version {known}; start the \
                 version that wrote it",
                path.display()
            ),
            Self::UnknownFeatures { path, bits } => write!(
                f,
                "{}: uses features {bits:#x} that this code does not know; start the version \
                 that wrote it",
                path.display()
            ),
            Self::UnknownRecord { path, offset, kind } => write!(
                f,
                "{}: the batch at byte {offset} has a record of kind {kind}, which this code does \
                 not know; start the version that wrote it",
                path.display()
            ),
            Self::Foreign { path, found, expected } => write!(
                f,
                "{}: belongs to node {found}, but should belong to node {expected}",
                path.display()
            ),
            Self::StrangeFile { path } => {
                write!(f, "{}: not a file of this storage; move it elsewhere", path.display())
            }
            Self::Uninitialized => f.write_str("the disk has no identity yet"),
            Self::BadSetting { setting, found, rule } => write!(f, "{setting} {found}: {rule}"),
            Self::Rule { group, broken } => write!(f, "group {group}: {broken}"),
            Self::TooLarge { group, bytes, bytes_max } => write!(
                f,
                "group {group}: a write of {bytes} bytes, at most {bytes_max} fit into a batch"
            ),
        }
    }
}

const LOSS_REFUSED: &str = "and its loss cannot be accepted: what it acknowledged counts for \
    them; move the directory away and readmit the node with an empty one";

const UNSYNCED: &str = "and this machine went down without a clean stop: what it acknowledged last \
    may be lost; move the directory away and readmit the node with an empty one";

impl std::error::Error for StorageError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            Self::Io { source, .. } | Self::Full { source, .. } => Some(source.as_ref()),
            Self::Rule { broken, .. } => Some(broken),
            Self::Locked { .. }
            | Self::Corrupt(_)
            | Self::MissingSegment { .. }
            | Self::MissingSuper { .. }
            | Self::LossRefused { .. }
            | Self::Unsynced { .. }
            | Self::UnknownVersion { .. }
            | Self::UnknownFeatures { .. }
            | Self::UnknownRecord { .. }
            | Self::Foreign { .. }
            | Self::StrangeFile { .. }
            | Self::Uninitialized
            | Self::BadSetting { .. }
            | Self::TooLarge { .. } => None,
        }
    }
}

impl fmt::Display for Corruption {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}: {} at byte {}: expected {}, found {} ({})",
            self.path.display(),
            self.what,
            self.offset,
            self.expected,
            self.found,
            self.proof
        )?;
        for (group, range) in &self.lost {
            write!(f, "; entries {} to {} of group {group}", range.start(), range.end())?;
        }
        Ok(())
    }
}
