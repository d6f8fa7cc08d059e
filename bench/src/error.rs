//! Why a measurement ends without figures.

use core::fmt;
use std::error::Error;
use std::io;
use std::path::PathBuf;

use raft_core::SnapshotError;
use raft_storage::StorageError;

/// The error of a measurement, with its place.
#[derive(Debug)]
#[non_exhaustive]
pub enum BenchError {
    /// Our own storage.
    Storage(StorageError),
    /// Our own snapshots.
    Snapshot(SnapshotError),
    /// An error of a peer.
    Peer {
        /// The name of the system or program.
        name: &'static str,
        /// Its error.
        error: Box<dyn Error + Send + Sync>,
    },
    /// A file of this tool.
    Io {
        /// What was tried.
        doing: &'static str,
        /// With which file.
        path: PathBuf,
        /// The error of the system.
        error: io::Error,
    },
    /// A directory on a file system where a sync has no effect.
    Volatile {
        /// The directory.
        path: PathBuf,
        /// The file system it is on.
        kind: String,
    },
    /// A server that is measured, or its clients.
    Server {
        /// What the server could not do.
        doing: &'static str,
        /// The error of the system or of a client.
        error: io::Error,
    },
    /// This process may not open as many files as there are clients.
    Files {
        /// How many it needs.
        needed: u64,
        /// How many it may have at most.
        maximum: Option<u64>,
    },
    /// A log that was read holds another number of entries than were written.
    Short {
        /// The name of the log.
        name: &'static str,
        /// Entries written.
        expected: u64,
        /// Entries read.
        found: u64,
    },
}

impl BenchError {
    /// Adds the path to an error of a file.
    pub(crate) fn io(
        doing: &'static str,
        path: impl Into<PathBuf>,
    ) -> impl FnOnce(io::Error) -> Self {
        let path = path.into();
        move |error| Self::Io { doing, path, error }
    }

    /// Says what a server could not do.
    pub(crate) fn server(doing: &'static str) -> impl FnOnce(io::Error) -> Self {
        move |error| Self::Server { doing, error }
    }
}

impl fmt::Display for BenchError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Storage(_) => f.write_str("our own storage"),
            Self::Snapshot(_) => f.write_str("our own snapshots"),
            Self::Peer { name, .. } => f.write_str(name),
            Self::Io { doing, path, .. } => write!(f, "{doing} {}", path.display()),
            Self::Volatile { path, kind } => write!(
                f,
                "{} is on {kind}, where a sync costs nothing and says nothing: name a directory \
                 on a disk with --dir",
                path.display()
            ),
            Self::Server { doing, .. } => write!(f, "the server did not {doing}"),
            Self::Files { needed, maximum } => write!(
                f,
                "{needed} files are needed, but only {} may be open: run ulimit -Hn {needed} as \
                 root before, or take fewer clients with --idle",
                maximum.unwrap_or(u64::MAX)
            ),
            Self::Short { name, expected, found } => {
                write!(f, "the log of {name} holds {found} entries, but {expected} were written")
            }
        }
    }
}

impl Error for BenchError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        match self {
            Self::Storage(error) => Some(error),
            Self::Snapshot(error) => Some(error),
            Self::Peer { error, .. } => Some(error.as_ref()),
            Self::Io { error, .. } | Self::Server { error, .. } => Some(error),
            Self::Volatile { .. } | Self::Files { .. } | Self::Short { .. } => None,
        }
    }
}

impl From<SnapshotError> for BenchError {
    fn from(error: SnapshotError) -> Self {
        Self::Snapshot(error)
    }
}

impl From<StorageError> for BenchError {
    fn from(error: StorageError) -> Self {
        Self::Storage(error)
    }
}
