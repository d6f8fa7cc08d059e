//! `Database`: replicated data in a database of the application, with typed commands.

mod export;
mod machine;

use std::hash::Hash;

use bytes::Bytes;
use raft_core::{FatalError, SnapshotSource, Splittable};
use serde::Serialize;
use serde::de::DeserializeOwned;

pub use self::machine::DatabaseStateMachine;
pub(super) use self::machine::Slot;
use crate::typed::context::{Context, Timestamp};

/// Replicated data that you keep in a database, such as SQLite, and the commands that change it.
///
/// Implement this trait if your data doesn't fit in memory or you want to query it with SQL. Each
/// node has its own database, and all nodes apply the same commands. Start a node with
/// [`Builder::replicate_database`](crate::Builder::replicate_database).
///
/// For a guide, see `docs/library/databases.md`. For a complete application, run
/// `cargo run --example sqlite`.
///
/// # Records
///
/// The node keeps its bookkeeping in your database as *records*, which are pairs of a number and
/// some bytes. You store them, typically in a separate table, in the same transaction as the
/// commands.
///
/// At startup, the records tell the node which log the data came from, which entries it includes,
/// and which results were returned. If the database is older or newer than the log, or belongs to
/// another group, the node notices. It never skips a command or serves a read from mismatched data.
///
/// If the database is newer than the log, the node serves nothing until the leader sends the
/// missing entries.
///
/// # Blocking and async drivers
///
/// Every method may block, and so may the function that opens the database. None of them runs on a
/// thread that sends heartbeats. To use an async driver, wait for its futures with
/// `tokio::runtime::Handle::current().block_on(future)`, and create its connections in the function
/// that opens the database.
///
/// Your application's own runtime may be stalled while the node starts, so don't use connections
/// that were created there. A `Drop` implementation may spawn a task, but it must not wait for a
/// future.
///
/// # Many groups
///
/// On a [`GroupHost`](crate::GroupHost), each group has its own database. Start the groups with
/// `start_groups(|group| group.database(open))`, and derive each database's path from `group.id()`.
/// `host.database(id)` returns the handle for a group. If you want to split groups, also implement
/// [`splittable`](Self::splittable).
///
/// When a replica leaves a node, the host calls [`delete`](Self::delete). The host can't delete a
/// database that your `open` function fails to open, so you have to move such a database out of the
/// way yourself.
///
/// # Handling errors
///
/// Return a [`FatalError`] only for a problem that is local to this node, such as a full disk. The
/// error stops the replica, unless it happens during a read, an export, or a fingerprint. If a
/// command fails the same way on every node, for example by violating a constraint, report that in
/// its [`Answer`](Self::Answer).
pub trait Database: Sized + Send + 'static {
    /// A command that changes the data. Commands are stored with
    /// [`Encoding::Named`](crate::Encoding::Named).
    type Command: Hash + Serialize + DeserializeOwned + Send;

    /// The result of a command, which is returned to the caller that proposed it.
    type Answer: Hash + Serialize + DeserializeOwned + Send;

    /// A read-only view of the data at one point in time, such as a connection with an open read
    /// transaction.
    type View: Send + 'static;

    /// The version of your application. It works like [`State::VERSION`](crate::State::VERSION).
    const VERSION: u32 = 0;

    /// Returns all stored records with their keys, in any order. Keys are always below 2^63, so
    /// they fit in a signed 64-bit column.
    fn records(&self) -> Result<Vec<(u64, Bytes)>, FatalError>;

    /// Applies a command inside a transaction, which stays open until the next
    /// [`commit`](Self::commit).
    ///
    /// This method must be deterministic. Don't use the clock or random numbers, and don't depend
    /// on a row order that the database is free to choose.
    ///
    /// Implement either this method or [`apply_with`](Self::apply_with). A program that has neither
    /// doesn't build.
    fn apply(&mut self, _command: Self::Command) -> Result<Self::Answer, FatalError> {
        // This fails the build only if something calls the method.
        const { panic!("implement `Database::apply`, or implement and call `apply_with`") }
    }

    /// Like [`apply`](Self::apply), for a database that needs the time, the caller's name, or a
    /// fencing token. The node calls only this method, and the default calls `apply`.
    fn apply_with(
        &mut self,
        command: Self::Command,
        _context: &Context,
    ) -> Result<Self::Answer, FatalError> {
        self.apply(command)
    }

    /// Returns the time of the earliest timer, like [`State::next_wake`](crate::State::next_wake).
    ///
    /// The result must include the changes of the open transaction. The node asks after every log
    /// entry, so give the column an index.
    fn next_wake(&self) -> Result<Option<Timestamp>, FatalError> {
        Ok(None)
    }

    /// Handles all timers that are due, like [`State::wake`](crate::State::wake). It runs in the
    /// same transaction as the commands.
    ///
    /// The default fails, because a database with [`next_wake`](Self::next_wake) must have both.
    fn wake(&mut self, _context: &Context) -> Result<(), FatalError> {
        Err(FatalError::new(
            "a timer is due, but the database has only `next_wake`; implement `Database::wake`",
        ))
    }

    /// Updates the given records and commits them atomically with all changes since the last
    /// commit. A record whose value is `None` must be deleted.
    ///
    /// If `sync` is `true`, the commit must be on disk before you return. If it's `false`, a crash
    /// may undo the commit, because the node can replay the commands from its log.
    fn commit(&mut self, records: &[(u64, Option<Bytes>)], sync: bool) -> Result<(), FatalError>;

    /// Returns a view of the data as of the last commit. Later commits must not change what the
    /// view sees.
    ///
    /// Commands wait while this method runs, but they continue while the view is in use.
    fn view(&self) -> Result<Self::View, FatalError>;

    /// Turns a view into a snapshot. The snapshot may include the records, but it doesn't have to.
    ///
    /// Commands continue to be applied while the export runs.
    ///
    /// Verify the data first, so that corruption doesn't spread. The node deletes the log entries
    /// that the snapshot covers, and other nodes may replace their databases with it.
    ///
    /// If this method fails, the node keeps serving, keeps its log, and reports
    /// `Trouble::UnreadableSnapshot`. If all nodes report this condition, the problem is in the
    /// replicated data, so propose a command that fixes the affected rows or the schema.
    fn export(view: Self::View) -> Result<Box<dyn SnapshotSource>, FatalError>;

    /// Replaces all data with a snapshot from [`export`](Self::export). The node calls
    /// [`commit`](Self::commit) afterward.
    ///
    /// If your import takes several transactions, keep the existing records until the last one.
    /// After a crash, the node relies on those records to detect and delete the half-imported data.
    fn import(&mut self, from: &mut dyn SnapshotSource) -> Result<(), FatalError>;

    /// Closes the database and deletes its files. The next time the database is opened, it must be
    /// empty.
    fn delete(self) -> Result<(), FatalError>;

    /// Returns a hash of the data, excluding the records. Nodes compare these hashes to detect
    /// replicas that have diverged.
    ///
    /// The node calls this method about as often as [`export`](Self::export), and commands continue
    /// while it runs. The default returns `None`, which disables the comparison.
    fn fingerprint(_view: Self::View) -> Result<Option<u64>, FatalError> {
        Ok(None)
    }

    /// Returns `Some(self)` if your database supports [splitting a group](crate::GroupHost::split).
    /// The default returns `None`.
    fn splittable(&mut self) -> Option<&mut dyn Splittable> {
        None
    }
}
