//! `Applier`: committed entries into the state machine, and reads that wait for them.
//!
//! * Entries are applied in order and once, each after its payload was compared with its checksum,
//!   here or by the storage.
//! * A read is answered once every entry up to its read index is applied.
//! * Every ticket leaves with an answer.
//! * A command that a client session repeats does not reach the state machine again (thesis §6.3).
//! * A snapshot begins with the client sessions and the splits (`split.rs`), followed by the state
//!   machine's bytes.
//! * A state machine that keeps its data on disk may hold more entries than this log has applied
//!   yet. They are not applied again, and it is frozen only once the log has caught up.
//!
//! The applier is the same code in production and in simulation; a host only gives it a thread.

mod effects;
mod fingerprints;
mod observer;
mod position;
mod records;
mod split;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use raft_core::bundle::Timing;
use raft_core::codec::{decode_membership, put_varint};
use raft_core::{
    Applied, Apply, ApplyWhen, Awaited, BlobStore, Capture, Checksum, Entry, EntryId, Execution,
    FatalError, Fingerprint, GroupId, Index, PayloadKind, Restore, SessionError, SessionTable,
    SessionTag, SnapshotCursor, SnapshotError, SnapshotMeta, SnapshotPart, SnapshotSource,
    Splittable, StateMachine, Ticket,
};

pub use self::effects::{Effect, Effects, LogPosition, Placing};
pub use self::observer::{LogMark, Observer};
pub use self::position::newest_membership;
use self::records::{Lineage, Records};
use self::split::{Context, NOT_SPLITTABLE, Splits};
pub use self::split::{NewGroup, Split, SplitRefusal, SplitStep};
use crate::Copies;
use crate::comparison::Point;
use raft_storage::crc32c;

/// Applies committed entries to a state machine, and tracks its client sessions and pending reads.
pub struct Applier {
    machine: Box<dyn StateMachine>,
    /// The last entry that was processed.
    reached: EntryId,
    /// The last entry that the state machine held when this process began.
    held: EntryId,
    /// Whether the log lacked that entry then.
    is_unconfirmed: bool,
    /// Set for a durable state machine that runs on a log.
    records: Option<Box<Records>>,
    /// That of `reached`.
    lineage: Lineage,
    /// Where a database of this group is copied before it is replaced.
    copies: Option<(GroupId, Arc<Copies>)>,
    /// The sessions as of `reached`.
    sessions: SessionTable,
    /// The entry that brought the membership as of `reached`.
    members_at: EntryId,
    splits: Splits,
    /// The groups that splits have begun since the host last took them.
    new_groups: Vec<NewGroup>,
    waiting: BTreeMap<Index, Vec<(Ticket, Query)>>,
    /// Where the host wants its next fingerprint.
    planned: Option<Point>,
    /// The fingerprint that the host has yet to take.
    frozen: Option<(Point, Fingerprint)>,
    is_verified: bool,
    /// Whether the state machine keeps its blobs in the files of its node.
    holds_blobs: bool,
    pulse: Arc<Pulse>,
    observer: Option<Arc<dyn Observer>>,
}

/// How another thread sees that an applier gets on within a batch, and ends that batch.
#[derive(Debug, Default)]
pub struct Pulse {
    /// The index of the entry that was begun last.
    pub entry: AtomicU64,
    /// Set when the host no longer waits, so that the batch is neither continued nor committed.
    pub is_abandoned: AtomicBool,
    effects: Mutex<Effects>,
}

impl Pulse {
    /// What the applied entries have done.
    pub fn effects(&self) -> MutexGuard<'_, Effects> {
        self.effects.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// What a read returns once its index is applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Query {
    /// The result of calling [`StateMachine::query`] with these bytes.
    Ask(Bytes),
    /// No data. The caller only waits for the index, and then reads the shared state itself.
    Barrier,
}

/// The response to a proposal or a read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// The ticket that identifies the request.
    pub ticket: Ticket,
    /// For a proposal, the entry at which it took effect. If a session retried the proposal, this
    /// is the first attempt's entry. For a read, the last entry that was applied before the read
    /// ran.
    pub id: EntryId,
    /// The state machine's response, which is empty for a barrier. Only a command that was sent in
    /// a session can have an error here.
    pub bytes: Result<Bytes, SessionError>,
}

impl Applier {
    /// Creates an applier for a state machine in its initial state. If the state machine may have
    /// data on disk, call [`recover`](Self::recover) before you apply entries.
    pub fn new(machine: impl StateMachine) -> Self {
        Self {
            machine: Box::new(machine),
            reached: EntryId::ZERO,
            held: EntryId::ZERO,
            is_unconfirmed: false,
            records: None,
            lineage: Lineage::default(),
            copies: None,
            sessions: SessionTable::default(),
            members_at: EntryId::ZERO,
            splits: Splits::default(),
            new_groups: Vec::new(),
            waiting: BTreeMap::new(),
            planned: None,
            frozen: None,
            is_verified: false,
            holds_blobs: false,
            pulse: Arc::default(),
            observer: None,
        }
    }

    /// Returns the [`Pulse`] through which other threads watch this applier.
    pub fn pulse(&self) -> Arc<Pulse> {
        Arc::clone(&self.pulse)
    }

    /// Offers the files of blobs to the state machine, before it gets a snapshot.
    #[must_use]
    pub fn with_blob_store(mut self, blobs: Box<dyn BlobStore>) -> Self {
        Self { holds_blobs: self.machine.take_blob_store(blobs), ..self }
    }

    /// Whether snapshots have to come
    /// [without blobs](raft_storage::SnapshotManager::open_without_blobs).
    pub const fn holds_blobs(&self) -> bool {
        self.holds_blobs
    }

    /// Sets whether the storage has already verified the checksums of payloads (see
    /// [`Storage::verifies_payloads`](raft_storage::Storage::verifies_payloads)). By default, the
    /// applier verifies each payload before applying it.
    #[must_use]
    pub fn with_verified_payloads(self, is_verified: bool) -> Self {
        Self { is_verified, ..self }
    }

    /// Creates an applier and restores its state machine from the log's newest snapshot. This is
    /// the first step of recovery. If the state machine already contains the snapshot's entries,
    /// it's left as it is.
    ///
    /// # Errors
    ///
    /// Returns [`FatalError`] if the snapshot can't be read or wasn't written by this kind of state
    /// machine.
    pub fn recovered(
        machine: impl StateMachine,
        snapshot: Option<(&SnapshotMeta, &mut dyn SnapshotSource)>,
    ) -> Result<Self, FatalError> {
        let mut applier = Self::new(machine);
        applier.read_records()?;
        if let Some((meta, source)) = snapshot {
            applier.load_snapshot(meta, source)?;
        }
        Ok(applier)
    }

    /// Checks whether the state machine can load a snapshot, and then drops the state machine.
    ///
    /// The check is skipped if the state machine is durable, because loading would change its data
    /// on disk before its log changes.
    ///
    /// # Errors
    ///
    /// Returns the state machine's [`SnapshotError`].
    pub fn try_snapshot(mut self, source: &mut dyn SnapshotSource) -> Result<(), SnapshotError> {
        if self.is_on_disk() { Ok(()) } else { self.machine.restore(&mut open(source)?.2) }
    }

    /// Returns the value to pass to
    /// [`RaftNode::set_apply_when`](raft_core::RaftNode::set_apply_when).
    ///
    /// A state machine that stores its own position always waits for the log, whatever it asks for.
    /// Otherwise, a power failure could leave it at an entry that the log doesn't have.
    pub fn apply_when(&mut self) -> ApplyWhen {
        if self.is_on_disk() { ApplyWhen::Durable } else { self.machine.apply_when() }
    }

    /// Returns the first value to pass to
    /// [`RaftNode::set_timing`](raft_core::RaftNode::set_timing), once the applier has recovered.
    pub fn timing(&self) -> Option<Timing> {
        let unconfirmed = Timing { is_unconfirmed: true, ..Timing::default() };
        self.machine.timing().map(|own| self.unconfirmed().map_or(own, |_| unconfirmed))
    }

    /// Returns the second value to pass to
    /// [`RaftNode::set_timing`](raft_core::RaftNode::set_timing).
    pub fn initial_state(&self) -> Option<Bytes> {
        self.timing().and_then(|_| self.machine.initial_state())
    }

    /// Whether the state machine keeps its data across restarts.
    pub fn is_on_disk(&mut self) -> bool {
        self.machine.durable().is_some()
    }

    /// The state machine that says which parts of splits this backup has. That is the program's
    /// `own` with its state, unless that is on disk, because a backup may be nothing but bytes.
    pub fn judged_by(mut self, mut own: Self) -> Result<Self, FatalError> {
        if own.is_on_disk() {
            let remedy = "cannot tell which keys the backup contains: load the backup into your \
                          application's state machine and pass that in place of the backup";
            let can_tell = self.machine.splittable().is_some();
            return can_tell.then_some(self).ok_or_else(|| FatalError::new(remedy));
        }
        let loaded = own.machine.restore(&mut *self.machine.snapshot()?);
        loaded.map(|()| own).map_err(|error| FatalError::new(error.to_string()))
    }

    /// Continues from a snapshot that covers more than `reached`.
    pub(crate) fn load_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        source: &mut dyn SnapshotSource,
    ) -> Result<(), FatalError> {
        let covered = meta.last_included;
        let fault =
            |error: SnapshotError| FatalError::new(format!("snapshot of {covered}: {error}"));
        let (sessions, splits, mut content) = open(source).map_err(fault)?;
        self.replace_if_foreign(meta)?;
        // Another backup may have the id of this history, so the state is loaded again.
        if self.records.is_some() && self.held == crate::FIRST {
            (self.held, self.is_unconfirmed) = (EntryId::ZERO, false);
        }
        self.lineage = Lineage::of(&meta.membership);
        if covered.index > self.held.index {
            self.copy_if_inconclusive(meta)?;
            if let Some((records, machine)) = self.records.as_mut().zip(self.machine.durable()) {
                records.void(machine)?;
            }
            self.machine.restore(&mut content).map_err(fault)?;
            self.machine.end_batch(covered)?;
            if let Some((records, machine)) = self.records.as_mut().zip(self.machine.durable()) {
                records.begin(machine, (covered, self.lineage), (&sessions, &splits))?;
            }
        }
        if let Some(observer) = &self.observer {
            observer.loaded(self.mark(covered));
        }
        (self.sessions, self.reached) = (sessions, covered);
        (self.splits, self.members_at) = (splits, meta.membership.id());
        *self.pulse.effects() = Effects::after(self.position(covered));
        self.publish_effects(covered);
        self.announce_split()
    }

    const fn position(&self, id: EntryId) -> LogPosition {
        LogPosition { id, history: self.lineage.history, nonce: self.lineage.nonce }
    }

    /// Lets readers of the log go up to this entry, unless the state machine is further.
    fn publish_effects(&self, last: EntryId) {
        if self.held.index <= last.index {
            self.pulse.effects().reach(last.index);
        }
    }

    /// Tells the state machine that it holds the entries up to `last`, or those that it came with.
    fn end_batch(&mut self, last: EntryId) -> Result<(), FatalError> {
        self.machine.end_batch(if self.held.index > last.index { self.held } else { last })?;
        let Some((records, machine)) = self.records.as_mut().zip(self.machine.durable()) else {
            return Ok(());
        };
        records.commit(machine, (last, self.lineage), (&self.sessions, &self.splits))
    }

    pub(crate) fn into_machine(self) -> Box<dyn StateMachine> {
        self.machine
    }

    /// Returns the cached response that a retry of this command would get, if there is one.
    pub fn kept_answer(&self, tag: SessionTag) -> Option<Bytes> {
        self.sessions.answer(tag).cloned()
    }

    /// The entry by which a command of a session took effect, if that is remembered.
    pub fn entry_of(&self, tag: SessionTag) -> Option<EntryId> {
        self.sessions.entry_of(tag)
    }

    fn announce_split(&mut self) -> Result<(), FatalError> {
        let new_group = self.new_group()?;
        self.new_groups.extend(new_group);
        Ok(())
    }

    /// Returns the groups that splits have created since the last call, including those whose split
    /// has already finished. Use [`Split::is_due`] to decide whether to write each one to disk.
    pub fn take_new_groups(&mut self) -> Vec<NewGroup> {
        std::mem::take(&mut self.new_groups)
    }

    /// Returns the new group of the split that is in progress, if there is one.
    ///
    /// # Errors
    ///
    /// Returns the state machine's [`FatalError`].
    pub fn new_group(&mut self) -> Result<Option<NewGroup>, FatalError> {
        self.splits.new_group(&mut *self.machine)
    }

    /// Returns the split that is in progress, with the entry that started it.
    pub fn pending_split(&self) -> Option<(EntryId, &Split)> {
        self.splits.pending.as_ref().map(|pending| (pending.id, &pending.split))
    }

    /// Checks whether the state machine would currently accept a split at `at`.
    ///
    /// # Errors
    ///
    /// Returns the state machine's reason for rejecting the split.
    pub fn check_split(&mut self, new: GroupId, at: &[u8]) -> Result<(), String> {
        self.machine.splittable().ok_or(NOT_SPLITTABLE)?.check_split(new, at)
    }

    /// Like [`check_split`](Self::check_split), but the returned function does the slow part.
    pub fn check_split_later(
        &mut self,
        new: GroupId,
        at: &[u8],
    ) -> Box<dyn FnOnce() -> Result<(), String> + Send> {
        match self.machine.splittable() {
            Some(machine) => machine.check_split_later(new, at),
            None => Box::new(|| Err(NOT_SPLITTABLE.to_owned())),
        }
    }

    /// See [`Splittable::has_both_parts`].
    pub fn has_both_parts(&mut self, new: GroupId, at: &[u8]) -> bool {
        self.machine.splittable().is_some_and(|it| it.has_both_parts(new, at))
    }

    /// Drops the part of a split that the log has missed, in a state that is about to begin a
    /// history. Returns `false` if the state refuses, and so may still have the part.
    pub fn cut(&mut self, id: EntryId, new: GroupId, at: &[u8]) -> Result<bool, FatalError> {
        let is_repeated = self.pending_split().is_some_and(|it| it.1.at == at);
        // The caller knows that the earlier split was committed, so the later one proves its end.
        if self.splits.pending.is_some() {
            self.drop_part()?;
        }
        let machine = self.machine.splittable().ok_or_else(|| FatalError::new(NOT_SPLITTABLE))?;
        let begun = machine.begin_split(id, new, at)?;
        begun.map_or(Ok(is_repeated), |()| self.drop_part().map(|()| true))
    }

    /// Ends a split without an entry.
    pub(crate) fn drop_part(&mut self) -> Result<(), FatalError> {
        self.splits.pending = None;
        self.machine.splittable().map_or(Ok(()), Splittable::end_split)?;
        self.machine.end_batch(self.applied())?;
        // A database is no longer that of its log.
        let records = self.records.as_mut().zip(self.machine.durable());
        records.map_or(Ok(()), |(records, machine)| records.void(machine))
    }

    /// Returns the value to use for [`Split::after`] in the next split request.
    pub const fn last_split(&self) -> Index {
        self.splits.last
    }

    /// Freezes the state for a snapshot. This is cheap, because the bytes are read later, on
    /// another thread.
    ///
    /// A state machine that is ahead of the log can't provide the requested state. In that case,
    /// the returned source fails, and the snapshot is taken later.
    ///
    /// # Errors
    ///
    /// Returns the state machine's [`FatalError`].
    ///
    /// # Panics
    ///
    /// Panics if the state isn't at the entry that `capture` asks for, which means that the host
    /// ran its jobs out of order.
    pub fn capture(&self, capture: &Capture) -> Result<Box<dyn SnapshotSource>, FatalError> {
        assert!(self.reached == capture.last_included(), "jobs are done in their order");
        if self.held.index > self.reached.index {
            return Ok(Box::new(Ahead(self.held)));
        }
        Ok(Box::new(self.freeze()?))
    }

    /// Restores the state machine from an installed snapshot, and completes the reads that were
    /// waiting for it.
    ///
    /// # Errors
    ///
    /// Returns [`FatalError`] if the snapshot can't be read or wasn't written by this kind of state
    /// machine.
    pub fn restore(
        &mut self,
        restore: Restore,
        source: &mut dyn SnapshotSource,
    ) -> Result<(Applied, Vec<Answer>), FatalError> {
        if restore.snapshot().last_included.index > self.reached.index {
            self.compare_snapshot(restore.snapshot())?;
            self.load_snapshot(restore.snapshot(), source)?;
        }
        let mut answers = Vec::new();
        self.answer_reads(&mut answers);
        Ok((restore.into_applied().with_timing(self.timing()), answers))
    }

    /// The last applied entry.
    pub fn applied(&self) -> EntryId {
        if self.held.index > self.reached.index { self.held } else { self.reached }
    }

    /// Returns a hash of the whole state and the client sessions, or `None` if the state machine
    /// doesn't provide a digest.
    pub fn digest(&self) -> Option<u64> {
        let digest = self.machine.digest()? ^ u64::from(Checksum::of(&self.splits.encode()).get());
        if self.sessions.is_empty() {
            return Some(digest);
        }
        let sessions = Checksum::of(&self.sessions.encode());
        Some(digest.rotate_left(1) ^ u64::from(sessions.get()))
    }

    /// Whether applying these entries calls the state machine only for commands that it has
    /// declared quick ([`StateMachine::is_quick`]).
    pub fn is_quick(&self, apply: &Apply) -> bool {
        let is_quick = |entry: &Entry| {
            let payload = &entry.payload;
            if payload.kind() == PayloadKind::Command {
                !payload.is_split() && self.machine.is_quick(payload.bytes())
            } else {
                // A database commits its position even after an entry that isn't a command.
                self.records.is_none()
            }
        };
        // The queries that wait for these entries run right after them.
        let last = apply.entries().last().map_or(Index::ZERO, |entry| entry.id.index);
        let mut reads = self.waiting.range(..=last).flat_map(|(_, reads)| reads);
        apply.entries().iter().all(is_quick) && reads.all(|(_, query)| *query == Query::Barrier)
    }

    /// Applies committed entries, and returns the responses for the callers that were waiting for
    /// them.
    ///
    /// # Errors
    ///
    /// Returns [`FatalError`] if the state machine fails, if it contains an entry that isn't in the
    /// log, or if a payload doesn't match its checksum.
    ///
    /// # Panics
    ///
    /// Panics if the entries don't directly follow the last applied entry, which means that the
    /// host ran its jobs out of order.
    pub fn apply(&mut self, apply: Apply) -> Result<(Applied, Vec<Answer>), FatalError> {
        let mut answers = Vec::with_capacity(apply.tickets().len());
        let mut tickets = apply.tickets().iter().peekable();
        for entry in apply.entries() {
            let ticket = tickets.next_if(|(index, _)| *index == entry.id.index);
            let (mut id, mut bytes) = (entry.id, Ok(Bytes::new()));
            if id.index > self.reached.index {
                assert!(id.index == self.reached.index.next(), "entries are applied without gaps");
                self.compare_entry(id, ticket.is_some())?;
                self.pulse.entry.store(id.index.get(), Ordering::Relaxed);
                let awaited = if ticket.is_some() { Awaited::Yes } else { Awaited::No };
                Execution { id, answer: bytes } = self.execute(entry, awaited)?;
                if self.pulse.is_abandoned.load(Ordering::Relaxed) {
                    return Err(FatalError::new("the node has stopped"));
                }
                self.reach(entry.id)?;
                self.observe(entry);
                self.freeze_if_planned()?;
            }
            answers.extend(ticket.map(|(_, ticket)| Answer { ticket: *ticket, id, bytes }));
        }
        self.end_batch(self.reached)?;
        self.publish_effects(self.reached);
        self.answer_reads(&mut answers);
        Ok((apply.into_applied().with_timing(self.timing()), answers))
    }

    /// Applies entries from a log that no node is running on, whether or not they are committed.
    ///
    /// # Errors
    ///
    /// Fails like [`apply`](Self::apply), and also if the entries don't directly follow the last
    /// applied entry.
    pub fn replay(&mut self, entries: &[Entry]) -> Result<(), FatalError> {
        for entry in entries {
            let next = self.reached.index.next();
            if entry.id.index != next {
                return Err(FatalError::new(format!("expected entry {next}, found {}", entry.id)));
            }
            self.compare_entry(entry.id, false)?;
            self.execute(entry, Awaited::No)?;
            self.reach(entry.id)?;
        }
        self.end_batch(self.reached)
    }

    /// The data of a snapshot of the present state.
    pub(crate) fn freeze(&self) -> Result<impl SnapshotSource + use<>, FatalError> {
        Ok(framed(self.machine.snapshot()?, &self.sessions, &self.splits))
    }

    /// Executes an entry, unless it took effect before: in a state machine that kept its data
    /// across a restart, or by an earlier attempt of its session.
    fn execute(&mut self, entry: &Entry, awaited: Awaited) -> Result<Execution, FatalError> {
        let Entry { id, payload } = entry;
        if !self.is_verified && !payload.verify_with(crc32c) {
            return Err(FatalError::new(format!(
                "the payload of entry {id} does not match its checksum"
            )));
        }
        if id.index == self.held.index && *id != self.held {
            let held = self.held;
            return Err(FatalError::new(format!(
                "the state machine applied entry {held}, but the log has entry {id} at that index; \
                 move the state machine's data elsewhere so that the state is rebuilt from the log"
            )));
        }
        if payload.kind() == PayloadKind::Membership {
            self.members_at = *id;
            self.lineage = Lineage::of(&decode_membership(payload.bytes().clone())?);
        }
        if payload.kind() == PayloadKind::Membership || id.term != self.reached.term {
            self.pulse.effects().begin(self.position(*id));
        }
        if payload.kind() != PayloadKind::Command {
            return Ok(Execution { id: *id, answer: Ok(Bytes::new()) });
        }
        if let Some((client, limits)) = payload.named_session() {
            self.sessions.open_named(*id, client, limits);
            return Ok(Execution { id: *id, answer: Ok(Bytes::new()) });
        }
        if payload.is_split() {
            return Ok(Execution { id: *id, answer: Ok(self.split(entry)?) });
        }
        let is_fresh = id.index > self.held.index;
        match payload.session() {
            None if is_fresh => {
                let answer = self.machine.apply_awaited(*id, payload.bytes(), awaited)?;
                Ok(Execution { id: *id, answer: Ok(answer) })
            }
            None => Ok(Execution { id: *id, answer: Err(SessionError::AnswerGone) }),
            Some(tag) => self.execute_in_session(entry, tag),
        }
    }

    fn execute_in_session(
        &mut self,
        Entry { id, payload }: &Entry,
        tag: SessionTag,
    ) -> Result<Execution, FatalError> {
        let is_fresh = id.index > self.held.index;
        let mut is_skipped = tag.client != Index::ZERO && tag.serial != 0;
        let execution = self.sessions.execute(*id, tag, payload.bytes(), || {
            is_skipped = false;
            // The answers of a session are in snapshots, so all nodes need the same.
            let new = is_fresh.then(|| self.machine.apply(*id, payload.bytes())).transpose()?;
            Ok(match &mut self.records {
                Some(records) => records.answer(id.index, new),
                None => new,
            })
        });
        if is_skipped {
            self.pulse.effects().skip(id.index);
        }
        execution
    }

    fn split(&mut self, Entry { id, payload }: &Entry) -> Result<Bytes, FatalError> {
        let context = Context {
            machine: &mut *self.machine,
            is_held: id.index <= self.held.index,
            members_at: self.members_at,
            sessions: &self.sessions,
        };
        let answer = self.splits.execute(*id, payload.bytes().clone(), context)?;
        if self.pending_split().is_some_and(|(begun, _)| begun == *id) {
            // A state machine on disk reads the part from what it has written.
            self.end_batch(*id)?;
            self.announce_split()?;
        } else if let Ok(SplitStep::End(begun)) = SplitStep::decode(payload.bytes().clone()) {
            if id.index <= self.held.index {
                self.pulse.effects().confirm(begun);
            }
        } else {
            self.pulse.effects().skip(id.index);
        }
        Ok(answer)
    }

    /// Runs a read immediately if `index` is already applied. Otherwise, returns `None` and runs
    /// the read once `index` is applied.
    pub fn read(&mut self, index: Index, ticket: Ticket, query: Query) -> Option<Answer> {
        if index > self.applied().index || self.unconfirmed().is_some() {
            self.waiting.entry(index).or_default().push((ticket, query));
            return None;
        }
        Some(self.answer(ticket, &query))
    }

    fn answer_reads(&mut self, answers: &mut Vec<Answer>) {
        let applied = self.applied().index;
        while self.unconfirmed().is_none()
            && let Some(first) = self.waiting.first_entry()
            && *first.key() <= applied
        {
            for (ticket, query) in first.remove() {
                answers.push(self.answer(ticket, &query));
            }
        }
    }

    fn answer(&self, ticket: Ticket, query: &Query) -> Answer {
        let bytes = match query {
            Query::Ask(query) => self.machine.query(query),
            Query::Barrier => Bytes::new(),
        };
        Answer { ticket, id: self.applied(), bytes: Ok(bytes) }
    }
}

/// The version of the prologue of a group that was never asked to split. Version 0.1 reads it.
const VERSION: u8 = 1;

/// The version of the prologue in which the splits follow the sessions.
const VERSION_WITH_SPLITS: u8 = 2;

/// The data of the snapshot of a state that has no sessions.
pub(crate) fn framed_alone(source: Box<dyn SnapshotSource>) -> impl SnapshotSource + use<> {
    framed(source, &SessionTable::default(), &Splits::default())
}

/// The data of a snapshot: the client sessions, the splits, then the state machine's bytes.
fn framed(
    source: Box<dyn SnapshotSource>,
    sessions: &SessionTable,
    splits: &Splits,
) -> impl SnapshotSource + use<> {
    let splits = splits.encode();
    let mut prologue = vec![if splits.is_empty() { VERSION } else { VERSION_WITH_SPLITS }];
    if *sessions == SessionTable::default() {
        prologue.push(0);
    } else {
        let sessions = sessions.encode();
        put_varint(&mut prologue, sessions.len() as u64);
        prologue.extend_from_slice(&sessions);
    }
    if !splits.is_empty() {
        put_varint(&mut prologue, splits.len() as u64);
        prologue.extend_from_slice(&splits);
    }
    Framed { prologue: Some(prologue.into()), source }
}

/// The client sessions, then the bytes of a state machine.
struct Framed {
    prologue: Option<Bytes>,
    source: Box<dyn SnapshotSource>,
}

impl SnapshotSource for Framed {
    fn next_part(&mut self) -> Result<Option<SnapshotPart>, SnapshotError> {
        match self.prologue.take() {
            Some(prologue) => Ok(Some(SnapshotPart::Bytes(prologue))),
            None => self.source.next_part(),
        }
    }

    fn next_chunk(&mut self) -> Result<Option<Bytes>, SnapshotError> {
        match self.prologue.take() {
            Some(prologue) => Ok(Some(prologue)),
            None => self.source.next_chunk(),
        }
    }
}

/// Takes the prologue off: the client sessions, the splits, and the bytes of the state machine.
fn open(
    source: &mut dyn SnapshotSource,
) -> Result<(SessionTable, Splits, SnapshotCursor<'_>), SnapshotError> {
    let mut cursor = SnapshotCursor::new(source);
    let version = cursor.read(1)?[0];
    if version != VERSION && version != VERSION_WITH_SPLITS {
        return Err(SnapshotError::malformed(format!(
            "the snapshot was written by a newer release: expected header version {VERSION} or \
             {VERSION_WITH_SPLITS}, found {version}"
        )));
    }
    let sessions = match cursor.read_varint()? {
        0 => SessionTable::default(),
        len => SessionTable::decode(cursor.read(len)?)
            .map_err(|error| SnapshotError::malformed(format!("client sessions: {error}")))?,
    };
    if version == VERSION {
        return Ok((sessions, Splits::default(), cursor));
    }
    let len = cursor.read_varint()?;
    let splits = Splits::decode(cursor.read(len)?);
    let malformed = |error| SnapshotError::malformed(format!("splits: {error}"));
    Ok((sessions, splits.map_err(malformed)?, cursor))
}

/// The snapshot source of a state machine that is ahead of the log. It always fails.
struct Ahead(EntryId);

impl SnapshotSource for Ahead {
    fn next_chunk(&mut self) -> Result<Option<Bytes>, SnapshotError> {
        let held = self.0;
        Err(SnapshotError::Io(format!(
            "cannot take a snapshot yet: the state machine is at entry {held}, which is ahead of \
             the log"
        )))
    }
}
