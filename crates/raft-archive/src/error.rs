//! Why backups cannot be written or restored.

use std::io;

use crate::Position;

/// An error of an archive. Nothing that was stored has changed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The store failed.
    #[error("cannot {action}: {error}")]
    Store {
        /// What was tried, with the path.
        action: String,
        /// The cause.
        error: io::Error,
    },
    /// A file is encrypted, and no key that was given opens it.
    #[error(
        "{0} is encrypted, and no key that was given fits: pass the file with its private key as \
         --identity; if you did, the file is damaged"
    )]
    Key(String),
    /// The backups are not those of this log.
    #[error(
        "the backups reach {0}, which this cluster does not have: its disks went back to older \
         copies"
    )]
    Forked(Position),
    /// The history has no full backup.
    #[error("this history has no full backup; raftctl backup list shows what can be restored")]
    Empty,
    /// The target is before the oldest full backup.
    #[error("the oldest backup is of {0}; choose a later point")]
    TooOld(Position),
    /// The target is after the newest entry.
    #[error("the backups end with {0}; choose an earlier point")]
    TooNew(Position),
    /// Entries before the target are missing.
    #[error(
        "the backups have a gap: entries {} to {last} are missing; --to-revision={} restores the \
         state before it, of {before}{}",
        .before.index + 1,
        .before.revision,
        listed(.unusable)
    )]
    Gap {
        /// The last entry before the gap.
        before: Position,
        /// The last entry that is missing.
        last: u64,
        /// The files that could not be used, each with the cause.
        unusable: Vec<String>,
    },
    /// No full backup before the target can be read.
    #[error("no full backup can be used{}", listed(.0))]
    Unusable(Vec<String>),
    /// A command did not have the effect that it had in the cluster.
    #[error("entry {index} of {path} cannot be replayed: {cause}")]
    Replay {
        /// The file.
        path: String,
        /// The entry.
        index: u64,
        /// What differs.
        cause: String,
    },
    /// The clocks that dated the backups contradict each other about the target.
    #[error(
        "a clock was wrong or a member was behind around that time, which may mean revision {} or \
         about revision {}, with other users or leases; choose another time, or --to-revision",
        .0[0],
        .0[1]
    )]
    Clocks([i64; 2]),
    /// No file can tell whether the clock that dated the target was right.
    #[error("that time may mean revision {revision}, but {cause}; use --to-revision")]
    Undated {
        /// The revision that the names of the files suggest.
        revision: i64,
        /// The file, and what is wrong with it.
        cause: String,
    },
}

impl Error {
    /// Whether the store has denied access.
    pub fn is_denied(&self) -> bool {
        self.kind() == Some(io::ErrorKind::PermissionDenied)
    }

    /// The kind of an error of the store.
    pub(crate) fn kind(&self) -> Option<io::ErrorKind> {
        if let Self::Store { error, .. } = self { Some(error.kind()) } else { None }
    }

    pub(crate) fn of(verb: &str, path: &str) -> impl FnOnce(io::Error) -> Self {
        move |error| Self::Store { action: format!("{verb} {path}"), error }
    }
}

fn listed(causes: &[String]) -> String {
    causes.iter().flat_map(|cause| ["; ", cause]).collect()
}
