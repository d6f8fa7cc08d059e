//! `DatabaseStateMachine`, which implements `StateMachine` for a `Database`.
//!
//! A database can be ahead of its log, so it keeps its stamps in a record of their own. The applier
//! never sees that record.

use std::fmt;
use std::sync::mpsc::{self, Sender};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::Mutex;
use raft_core::bundle::Timing;
use raft_core::{
    Durable, EntryId, FatalError, Fingerprint, GroupId, SnapshotError, SnapshotSource, Splittable,
    StateMachine,
};
use raft_host::Applier;

use super::Database;
use super::export::{Export, Import};
use crate::error::WriteError;
use crate::groups::deletion::OwnData;
use crate::typed::blocking::{allow_blocking, drop_in_runtime};
use crate::typed::clock::{Clock, Stamps};
use crate::typed::context::{Context, Timestamp};
use crate::typed::encoding::{Encoding, Format, warn_of_no_fingerprint};
use crate::typed::entry::{Entry, Target, refuse_bundle};
use crate::typed::waiters::Waiters;

/// Adapts a [`Database`] to the [`StateMachine`] trait. You need this to restore a backup or to run
/// your database in the simulator.
///
/// # Backing up and restoring without `raft-service`
///
/// To take a backup, do a linearizable `read` and copy the view with your database's own tools.
/// With SQLite, call `view.backup(..)`. To restore a backup, or to start from an existing database:
///
/// 1. Copy the backup to each node. Don't put it at the path of the node's own database, because
///    the restore replaces that file.
/// 2. Check that you have the correct path to the backup. SQLite opens a missing file as an empty
///    database, so a typo would restore an empty database, and you wouldn't get an error.
/// 3. Call [`new`](Self::new) with a function that opens the backup.
/// 4. Pass that state machine to [`bootstrap`](crate::bootstrap), or to
///    [`restore_group`](crate::GroupHost::restore_group) if you run many groups.
///
/// `bootstrap` requires [`Database::export`] to produce the same bytes on every node, so don't
/// include anything like a timestamp in an export.
pub struct DatabaseStateMachine<D>(Arc<Slot<D>>);

/// The key of the record with the stamps. The keys of the applier's records are log indexes.
const STAMPS: u64 = i64::MAX.cast_unsigned();

type Open<D> = Arc<dyn Fn() -> Result<D, FatalError> + Send + Sync>;

/// A database that is opened when it is needed, so that none is left after its deletion.
pub(in crate::typed) struct Slot<D> {
    open: Open<D>,
    database: Mutex<Option<D>>,
    /// It has the stamps of the database while that is open.
    clock: Clock,
    waiters: Arc<Waiters>,
    /// What the record has, or `None` if an import may have brought that of another node.
    saved: Mutex<Option<Stamps>>,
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
            closed => work(closed.insert(self.open()?)),
        })?
    }

    fn open(&self) -> Result<D, FatalError> {
        let database = (self.open)()?;
        let record = database.records()?.into_iter().find(|(key, _)| *key == STAMPS);
        let stamps = Stamps::from_record(&record.unwrap_or_default().1).ok_or_else(|| {
            FatalError::new(format!(
                "database record {STAMPS} is corrupted; move the database elsewhere so that it is \
                 rebuilt from the log"
            ))
        })?;
        self.clock.reset(stamps);
        *self.saved.lock() = Some(stamps);
        Ok(database)
    }

    pub(in crate::typed) fn view(&self) -> Result<(D::View, Sender<()>), FatalError> {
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

/// The database is locked for each command, so that a read can take its view between two of them.
impl<D: Database> Target for &Slot<D> {
    type Command = D::Command;
    type Answer = D::Answer;

    fn apply(&mut self, command: D::Command, context: &Context) -> Result<D::Answer, FatalError> {
        self.with(|it| it.apply_with(command, context))
    }

    fn next_wake(&mut self) -> Result<Option<Timestamp>, FatalError> {
        self.with(|it| it.next_wake())
    }

    fn wake(&mut self, context: &Context) -> Result<(), FatalError> {
        self.with(|it| it.wake(context))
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
        let (database, clock, waiters, saved) = Default::default();
        Self(Arc::new(Slot { open, database, clock, waiters, saved, user }))
    }

    /// The state machine for a replica on a host, and what the host needs to delete its data.
    pub(in crate::typed) fn on_host(self) -> (Self, OwnData) {
        let (open, (user, users)) = (Arc::clone(&self.0.open), mpsc::channel());
        let machine = Self::of(Arc::clone(&open), user);
        let open = Box::new(move || Applier::new(Self::of(Arc::clone(&open), mpsc::channel().0)));
        (machine, OwnData { open, users: Mutex::new(users), earlier: None })
    }

    /// A handle must not keep the database open after its replica has stopped.
    pub(in crate::typed) fn slot(&self) -> Weak<Slot<D>> {
        Arc::downgrade(&self.0)
    }

    pub(in crate::typed) fn waiters(&self) -> Arc<Waiters> {
        Arc::clone(&self.0.waiters)
    }

    /// Encodes a command for [`Raft::propose`](crate::Raft::propose) and checks that it decodes
    /// correctly.
    ///
    /// # Errors
    ///
    /// Returns [`WriteError::UnreadableCommand`] if the command doesn't decode correctly. Such a
    /// command would stop every node if it reached the log.
    pub fn command(command: &D::Command) -> Result<Bytes, WriteError> {
        let bytes = Self::FORMAT.write_command(command)?;
        refuse_bundle(&bytes).map(|()| bytes)
    }
}

impl<D> fmt::Debug for DatabaseStateMachine<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("DatabaseStateMachine")
    }
}

impl<D: Database> StateMachine for DatabaseStateMachine<D> {
    fn apply(&mut self, id: EntryId, command: &[u8]) -> Result<Bytes, FatalError> {
        let entry = Entry::decode(Self::FORMAT, id, command)?;
        // Opening the database later would bring back its older stamps.
        if self.0.saved.lock().is_none() {
            self.0.with(|_| Ok(()))?;
        }
        entry.apply(&self.0.clock, &self.0.waiters, &*self.0)
    }

    /// Reads take a view instead.
    fn query(&self, _query: &[u8]) -> Bytes {
        Bytes::new()
    }

    fn snapshot(&self) -> Result<Box<dyn SnapshotSource>, FatalError> {
        let (view, user) = self.0.view()?;
        Ok(Box::new(Export::<D>::of_view(view, self.0.clock.stamps(), user)))
    }

    fn restore(&mut self, snapshot: &mut dyn SnapshotSource) -> Result<(), SnapshotError> {
        let mut import = Import::new(snapshot);
        let imported = self.0.with(|it| it.import(&mut import));
        *self.0.saved.lock() = None;
        imported.map_err(|it| SnapshotError::io(it.reason()))?;
        self.0.clock.reset(import.finish()?);
        self.0.waiters.wake_all();
        Ok(())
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

    fn timing(&self) -> Option<Timing> {
        // The log never has the data that `open` puts into a new database.
        let needs_snapshot = self.0.clock.stamps() != Stamps::default();
        Some(self.0.clock.timing(needs_snapshot, || self.0.with(|it| it.next_wake())))
    }
}

impl<D: Database> Durable for DatabaseStateMachine<D> {
    fn records(&self) -> Result<Vec<(u64, Bytes)>, FatalError> {
        let mut records = self.0.with(|it| it.records())?;
        records.retain(|(key, _)| *key != STAMPS);
        Ok(records)
    }

    fn commit(&mut self, records: &[(u64, Option<Bytes>)], sync: bool) -> Result<(), FatalError> {
        let slot = &*self.0;
        slot.with(|it| {
            let (stamps, mut records) = (slot.clock.stamps(), records.to_vec());
            if *slot.saved.lock() != Some(stamps) {
                records.push((STAMPS, stamps.record()));
            }
            it.commit(&records, sync)?;
            *slot.saved.lock() = Some(stamps);
            Ok(())
        })
    }

    fn delete(&mut self) -> Result<(), FatalError> {
        let slot = &*self.0;
        slot.clock.reset(Stamps::default());
        *slot.saved.lock() = None;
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
        if begun == Some(Ok(())) {
            self.0.clock.begin_split();
            self.0.waiters.wake_all();
        }
        begun.ok_or_else(|| FatalError::new(format!("entry {id} is a split, and {CANNOT_SPLIT}")))
    }

    fn part(&self, id: EntryId) -> Result<Option<Box<dyn SnapshotSource>>, FatalError> {
        let source = self.0.split(|it| it.part(id))?.flatten();
        let stamps = self.0.clock.stamps().of_part();
        let used = |source| Export::<D>::of_source(source, stamps, self.0.user.clone());
        Ok(source.map(|source| Box::new(used(source)) as _))
    }

    fn end_split(&mut self) -> Result<(), FatalError> {
        self.0.split(|it| it.end_split())?;
        self.0.clock.end_split();
        Ok(())
    }
}
