//! Backs up a group, and restores it.

mod file;

pub use self::file::BackupFile;
