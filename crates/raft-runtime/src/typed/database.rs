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
use crate::typed::encoding::{Encoding, Format, warn_of_no_fingerprint};

/// Replicated data in a database such as SQLite, and the commands that change it.
///
/// The node stores *records* in the database, in the transactions of the commands. By them it knows
/// at a start which entries of which history the data holds, and what it has answered. So a
/// database that is older or newer than the log, or of another group, never skips a command or
/// answers a read. `docs/library/databases.md` has the rules, and `examples/sqlite/` a program.
///
/// An error of a method stops the replica, except in a read or a fingerprint. An error that all
/// nodes get alike, such as a violated constraint, belongs into the answer.
pub trait Database: Sized + Send + 'static {
    /// A command that changes the data. It is stored in [`Encoding::Named`].
    type Command: Serialize + DeserializeOwned + Send;

    /// The result that the caller of a command gets.
    type Answer: Serialize + DeserializeOwned + Send;

    /// The data at one moment, such as a connection inside of a read transaction.
    type View: Send + 'static;

    /// As [`State::VERSION`](crate::State::VERSION).
    const VERSION: u32 = 0;

    /// All records with their keys, in any order. A key is below 2^63.
    fn records(&self) -> Result<Vec<(u64, Bytes)>, FatalError>;

    /// Applies a command inside of the transaction that the next `commit` ends. It must be
    /// deterministic: no clock, no random numbers, no order that the database chooses.
    fn apply(&mut self, command: Self::Command) -> Result<Self::Answer, FatalError>;

    /// Writes these records, deletes those without a value, and commits that with all changes since
    /// the last call. Without `sync` a crash may undo the commit, because the log has its commands.
    fn commit(&mut self, records: &[(u64, Option<Bytes>)], sync: bool) -> Result<(), FatalError>;

    /// A view of the last commit, which later ones do not change. Commands wait for this call, but
    /// not while the view is in use.
    fn view(&self) -> Result<Self::View, FatalError>;

    /// The data of a view as a snapshot, with or without the records. It runs beside the commands.
    fn export(view: Self::View) -> Result<Box<dyn SnapshotSource>, FatalError>;

    /// Replaces the data by an export; a `commit` follows. If it needs several transactions, it has
    /// to keep the records until its last one: after a crash, they make the node delete the rest.
    fn import(&mut self, from: &mut dyn SnapshotSource) -> Result<(), FatalError>;

    /// Closes the database and deletes its files. The next one that is opened has to be empty.
    fn delete(self) -> Result<(), FatalError>;

    /// A hash of the data without the records, by which nodes notice that they differ. It runs
    /// beside the commands, about as often as `export`. By default nothing is compared.
    fn fingerprint(_view: Self::View) -> Result<Option<u64>, FatalError> {
        Ok(None)
    }

    /// `Some(self)` if a group with this database can be [split](crate::GroupHost::split).
    fn splittable(&mut self) -> Option<&mut dyn Splittable> {
        None
    }
}

/// Implements [`StateMachine`] for a [`Database`]: for backups, and for the simulator.
pub struct DatabaseStateMachine<D>(Arc<Slot<D>>);

type Open<D> = Arc<dyn Fn() -> Result<D, FatalError> + Send + Sync>;

/// A database that is opened when it is needed, so that none is left after its deletion.
pub(super) struct Slot<D> {
    open: Open<D>,
    database: Mutex<Option<D>>,
    /// Each view holds a clone, so that a deletion can wait for all users.
    user: Sender<()>,
}

impl<D: Database> Slot<D> {
    fn with<T>(&self, work: impl FnOnce(&mut D) -> Result<T, FatalError>) -> Result<T, FatalError> {
        match &mut *self.database.lock() {
            Some(database) => work(database),
            closed => work(closed.insert((self.open)()?)),
        }
    }

    pub(super) fn view(&self) -> Result<(D::View, Sender<()>), FatalError> {
        self.with(|it| it.view()).map(|view| (view, self.user.clone()))
    }

    /// `None` if the database cannot split.
    fn split<T>(
        &self,
        work: impl FnOnce(&mut dyn Splittable) -> Result<T, FatalError>,
    ) -> Result<Option<T>, FatalError> {
        self.with(|it| it.splittable().map(work).transpose())
    }
}

const CANNOT_SPLIT: &str = "the database cannot split: implement `Database::splittable`";

impl<D: Database> DatabaseStateMachine<D> {
    pub(crate) const FORMAT: Format = Format::new(Encoding::Named, D::VERSION);

    /// Creates a state machine for the database that `open` opens or creates.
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

    /// Encodes a command for [`Raft::propose`](crate::Raft::propose), and reads it back.
    ///
    /// # Errors
    ///
    /// [`WriteError::UnreadableCommand`] for a command that would stop every node.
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
            D::fingerprint(view).inspect_err(warn_of_no_fingerprint).ok().flatten()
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
        self.0.database.lock().take().map_or_else(|| (self.0.open)(), Ok)?.delete()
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
            let refusal = |it: FatalError| format!("the export has failed: {}", it.reason());
            self.source = D::export(view).map_err(|it| SnapshotError::Malformed(refusal(it)))?;
        }
        Ok(&mut *self.source)
    }
}

impl<D: Database> SnapshotSource for Export<D> {
    fn next_chunk(&mut self) -> Result<Option<Bytes>, SnapshotError> {
        self.source()?.next_chunk()
    }

    fn next_part(&mut self) -> Result<Option<raft_core::SnapshotPart>, SnapshotError> {
        self.source()?.next_part()
    }
}
