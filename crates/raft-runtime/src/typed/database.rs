//! `Database`, a state in a database of the application, and `DatabaseStateMachine`, which
//! implements `StateMachine` for it.

use std::fmt;
use std::sync::mpsc::{self, Sender};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use raft_core::{
    Durable, EntryId, FatalError, Fingerprint, GroupId, SnapshotError, SnapshotSource, Splittable,
    StateMachine,
};
use raft_storage::Applier;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::error::WriteError;
use crate::host::deletion::OwnData;
use crate::lock::Mutex;
use crate::typed::blocking::{allow_blocking, drop_in_runtime};
use crate::typed::encoding::{Encoding, Format, warn_of_no_fingerprint};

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
/// # Blocking and async drivers
///
/// Every method may block, and so may the function that opens the database. None of them runs on a
/// thread that sends heartbeats. To use an async driver, wait for its futures with
/// `tokio::runtime::Handle::current().block_on(future)`, and create its connections in the function
/// that opens the database.
///
/// # Handling errors
///
/// Return a [`FatalError`] only for a problem that is local to this node, such as a full disk. The
/// error stops the replica, unless it happens during a read, an export, or a fingerprint. If a
/// command fails the same way on every node, for example by violating a constraint, report that in
/// its [`Answer`](Self::Answer).
pub trait Database: Sized + Send + 'static {
    /// A command that changes the data. Commands are stored with [`Encoding::Named`].
    type Command: Serialize + DeserializeOwned + Send;

    /// The result of a command, which is returned to the caller that proposed it.
    type Answer: Serialize + DeserializeOwned + Send;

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
    fn apply(&mut self, command: Self::Command) -> Result<Self::Answer, FatalError>;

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

/// Adapts a [`Database`] to the [`StateMachine`] trait. You need this to restore a backup or to run
/// your database in the simulator.
pub struct DatabaseStateMachine<D>(Arc<Slot<D>>);

type Open<D> = Arc<dyn Fn() -> Result<D, FatalError> + Send + Sync>;

/// A database that is opened when it is needed, so that none is left after its deletion.
pub(super) struct Slot<D> {
    open: Open<D>,
    database: Mutex<Option<D>>,
    /// Each view holds a clone, so that a deletion can wait for all users.
    user: Sender<()>,
}

impl<D> Drop for Slot<D> {
    fn drop(&mut self) {
        if let Some(database) = self.database.lock().take() {
            drop_in_runtime(database);
        }
    }
}

impl<D: Database> Slot<D> {
    fn with<T: Send>(
        &self,
        work: impl FnOnce(&mut D) -> Result<T, FatalError> + Send,
    ) -> Result<T, FatalError> {
        allow_blocking(|| match &mut *self.database.lock() {
            Some(database) => work(database),
            closed => work(closed.insert((self.open)()?)),
        })?
    }

    pub(super) fn view(&self) -> Result<(D::View, Sender<()>), FatalError> {
        self.with(|it| it.view()).map(|view| (view, self.user.clone()))
    }

    /// `None` if the database cannot split.
    fn split<T: Send>(
        &self,
        work: impl FnOnce(&mut dyn Splittable) -> Result<T, FatalError> + Send,
    ) -> Result<Option<T>, FatalError> {
        self.with(|it| it.splittable().map(work).transpose())
    }
}

const CANNOT_SPLIT: &str = "the database cannot split: implement `Database::splittable`";

impl<D: Database> DatabaseStateMachine<D> {
    pub(crate) const FORMAT: Format = Format::new(Encoding::Named, D::VERSION);

    /// Creates the state machine. It calls `open` to open or create the database when it first
    /// needs it.
    pub fn new<E: Into<FatalError>>(
        open: impl Fn() -> Result<D, E> + Send + Sync + 'static,
    ) -> Self {
        Self::of(Arc::new(move || open().map_err(Into::into)), mpsc::channel().0)
    }

    fn of(open: Open<D>, user: Sender<()>) -> Self {
        Self(Arc::new(Slot { open, database: Mutex::default(), user }))
    }

    /// The state machine for a replica on a host, and what the host needs to delete its data.
    pub(super) fn on_host(self) -> (Self, OwnData) {
        let (open, (user, users)) = (Arc::clone(&self.0.open), mpsc::channel());
        let machine = Self::of(Arc::clone(&open), user);
        let open = Box::new(move || Applier::new(Self::of(Arc::clone(&open), mpsc::channel().0)));
        (machine, OwnData { open, users: Mutex::new(users), earlier: None })
    }

    /// A handle must not keep the database open after its replica has stopped.
    pub(super) fn slot(&self) -> Weak<Slot<D>> {
        Arc::downgrade(&self.0)
    }

    /// Encodes a command for [`Raft::propose`](crate::Raft::propose) and checks that it decodes
    /// correctly.
    ///
    /// # Errors
    ///
    /// Returns [`WriteError::UnreadableCommand`] if the command doesn't decode correctly. Such a
    /// command would stop every node if it reached the log.
    pub fn command(command: &D::Command) -> Result<Bytes, WriteError> {
        Self::FORMAT.write_command(command)
    }
}

impl<D> fmt::Debug for DatabaseStateMachine<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("DatabaseStateMachine")
    }
}

impl<D: Database> StateMachine for DatabaseStateMachine<D> {
    fn apply(&mut self, id: EntryId, command: &[u8]) -> Result<Bytes, FatalError> {
        let command = Self::FORMAT.read_command(id, command)?;
        Ok(Self::FORMAT.write_answer(self.0.with(|it| it.apply(command))?))
    }

    /// Reads take a view instead.
    fn query(&self, _query: &[u8]) -> Bytes {
        Bytes::new()
    }

    fn snapshot(&self) -> Result<Box<dyn SnapshotSource>, FatalError> {
        let (view, user) = self.0.view()?;
        Ok(Box::new(Export::<D> { view: Some(view), source: Box::new(None::<Bytes>), _user: user }))
    }

    fn restore(&mut self, snapshot: &mut dyn SnapshotSource) -> Result<(), SnapshotError> {
        self.0.with(|it| it.import(snapshot)).map_err(|it| SnapshotError::io(it.reason()))
    }

    fn digest(&self) -> Option<u64> {
        self.fingerprint()?()
    }

    fn fingerprint(&self) -> Option<Fingerprint> {
        let (view, user) = self.0.view().inspect_err(warn_of_no_fingerprint).ok()?;
        Some(Box::new(move || {
            let _user = user;
            let hash = allow_blocking(|| D::fingerprint(view)).flatten();
            hash.inspect_err(warn_of_no_fingerprint).ok().flatten()
        }))
    }

    fn durable(&mut self) -> Option<&mut dyn Durable> {
        Some(self)
    }

    fn splittable(&mut self) -> Option<&mut dyn Splittable> {
        Some(self)
    }
}

impl<D: Database> Durable for DatabaseStateMachine<D> {
    fn records(&self) -> Result<Vec<(u64, Bytes)>, FatalError> {
        self.0.with(|it| it.records())
    }

    fn commit(&mut self, records: &[(u64, Option<Bytes>)], sync: bool) -> Result<(), FatalError> {
        self.0.with(|it| it.commit(records, sync))
    }

    fn delete(&mut self) -> Result<(), FatalError> {
        let slot = &*self.0;
        allow_blocking(|| slot.database.lock().take().map_or_else(|| (slot.open)(), Ok)?.delete())?
    }
}

impl<D: Database> Splittable for DatabaseStateMachine<D> {
    fn check_split(&self, new: GroupId, at: &[u8]) -> Result<(), String> {
        let checked = self.0.split(|it| Ok(it.check_split(new, at)));
        checked.map_err(|it| it.reason().to_owned())?.ok_or(CANNOT_SPLIT)?
    }

    fn has_both_parts(&self, new: GroupId, at: &[u8]) -> bool {
        self.0.split(|it| Ok(it.has_both_parts(new, at))) == Ok(Some(true))
    }

    fn begin_split(
        &mut self,
        id: EntryId,
        new: GroupId,
        at: &[u8],
    ) -> Result<Result<(), String>, FatalError> {
        let begun = self.0.split(|it| it.begin_split(id, new, at))?;
        begun.ok_or_else(|| FatalError::new(format!("entry {id} is a split, and {CANNOT_SPLIT}")))
    }

    fn part(&self, id: EntryId) -> Result<Option<Box<dyn SnapshotSource>>, FatalError> {
        let source = self.0.split(|it| it.part(id))?.flatten();
        let used = |source| Export::<D> { view: None, source, _user: self.0.user.clone() };
        Ok(source.map(|source| Box::new(used(source)) as _))
    }

    fn end_split(&mut self) -> Result<(), FatalError> {
        self.0.split(|it| it.end_split()).map(drop)
    }
}

/// Begins the export of a view when the snapshot is read.
struct Export<D: Database> {
    view: Option<D::View>,
    source: Box<dyn SnapshotSource>,
    _user: Sender<()>,
}

impl<D: Database> Export<D> {
    fn source(&mut self) -> Result<&mut dyn SnapshotSource, SnapshotError> {
        if let Some(view) = self.view.take() {
            // The node reports this kind of error as a trouble.
            let refusal = |it: FatalError| format!("the database export failed: {}", it.reason());
            self.source = D::export(view).map_err(|it| SnapshotError::Malformed(refusal(it)))?;
        }
        Ok(&mut *self.source)
    }
}

impl<D: Database> Drop for Export<D> {
    fn drop(&mut self) {
        let source = std::mem::replace(&mut self.source, Box::new(None::<Bytes>));
        drop_in_runtime((self.view.take(), source));
    }
}

impl<D: Database> SnapshotSource for Export<D> {
    fn next_chunk(&mut self) -> Result<Option<Bytes>, SnapshotError> {
        allow_blocking(|| self.source()?.next_chunk()).map_err(SnapshotError::io)?
    }

    fn next_part(&mut self) -> Result<Option<raft_core::SnapshotPart>, SnapshotError> {
        allow_blocking(|| self.source()?.next_part()).map_err(SnapshotError::io)?
    }
}
