//! Why a measurement ends without figures.

use std::error::Error;
use std::io;
use std::path::PathBuf;

use raft_core::SnapshotError;
use raft_storage::StorageError;

/// The error of a measurement, with its place.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BenchError {
    /// Our own storage.
    #[error("our own storage")]
    Storage(#[from] StorageError),
    /// Our own snapshots.
    #[error("our own snapshots")]
    Snapshot(#[from] SnapshotError),
    /// An error of a peer.
    #[error("{name}")]
    Peer {
        /// The name of the system or program.
        name: &'static str,
        /// Its error.
        #[source]
        error: Box<dyn Error + Send + Sync>,
    },
    /// A file of this tool.
    #[error("{doing} {path}")]
    Io {
        /// What was tried.
        doing: &'static str,
        /// With which file.
        path: PathBuf,
        /// The error of the system.
        #[source]
        error: io::Error,
    },
    /// A directory on a file system where a sync has no effect.
    #[error(
        "{path} is on {kind}, where a sync costs nothing and says nothing: name a directory on a \
         disk with --dir"
    )]
    Volatile {
        /// The directory.
        path: PathBuf,
        /// The file system it is on.
        kind: String,
    },
    /// A server that is measured, or its clients.
    #[error("the server did not {doing}")]
    Server {
        /// What the server could not do.
        doing: &'static str,
        /// The error of the system or of a client.
        #[source]
        error: io::Error,
    },
    /// This process may not open as many files as there are clients.
    #[error(
        "{needed} files are needed, but only {} may be open: run ulimit -Hn {needed} as root \
         before, or take fewer clients with --idle",
        .maximum.unwrap_or(u64::MAX)
    )]
    Files {
        /// How many it needs.
        needed: u64,
        /// How many it may have at most.
        maximum: Option<u64>,
    },
    /// A log that was read holds another number of entries than were written.
    #[error("the log of {name} holds {found} entries, but {expected} were written")]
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
