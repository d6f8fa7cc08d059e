//! `State`, a state machine with typed commands, and `TypedStateMachine`, which implements
//! `StateMachine` for it.
//!
//! * A command is read back before it is proposed, and a snapshot before it replaces a log.
//! * A command that cannot be decoded stops the node. If it were skipped, this node would diverge
//!   from nodes that can decode it.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, RwLockReadGuard};

use bytes::Bytes;
use raft_core::{
    ApplyWhen, Checksum, EntryId, FatalError, Fingerprint, GroupId, Index, SnapshotError,
    SnapshotSource, Splittable, StateMachine, StateMachineCodec, Term,
};
use raft_storage::SnapshotManager;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::error::{StartError, WriteError};
use crate::lock::Mutex;
use crate::shared::input::panic_message;
use crate::typed::copier::Copier;
use crate::typed::encoding::{Encoding, Format, fingerprint, warn_of_no_fingerprint};
use crate::typed::spool::{ScratchDirectory, Spool};
use crate::typed::state_lock::{SharedClone, StateLock};

/// Your application's replicated data, and the commands that change it.
///
/// Every node holds a copy of the state in memory and applies the same commands in the same order.
/// To start a node, pass the initial state to [`Builder::replicate`](crate::Builder::replicate).
///
/// [`apply`](Self::apply) must be deterministic, or the copies will diverge. What it does may
/// depend only on the state and the command. Don't read the clock, generate random numbers, or rely
/// on the iteration order of a hash map. If you need a timestamp, put it in the command.
///
/// # Examples
///
/// ```
/// use raft_runtime::State;
/// use serde::{Deserialize, Serialize};
///
/// #[derive(Clone, Serialize, Deserialize)]
/// struct Account {
///     balance: u64,
/// }
///
/// #[derive(Serialize, Deserialize)]
/// enum Command {
///     Deposit(u64),
///     Withdraw(u64),
/// }
///
/// impl State for Account {
///     type Command = Command;
///     type Answer = Result<u64, String>;
///
///     fn apply(&mut self, command: Command) -> Self::Answer {
///         self.balance = match command {
///             Command::Deposit(amount) => self.balance + amount,
///             Command::Withdraw(amount) => {
///                 self.balance.checked_sub(amount).ok_or("not enough money")?
///             }
///         };
///         Ok(self.balance)
///     }
/// }
/// ```
///
/// # Snapshots
///
/// From time to time, the node saves a snapshot of the state so that it can delete old log entries.
/// It clones the state between two commands and writes the clone in the background.
///
/// Commands wait during the clone, so make a large state cheap to clone, for example by putting
/// large values in an `Arc`. Don't use types such as `Arc<Mutex<_>>`, because later commands would
/// change the clone too.
///
/// # Memory use
///
/// Taking a snapshot needs about **2.2 times the in-memory size of your state**, including the
/// state itself, or 2.5 times for a large hash map. The node encodes the clone into a scratch file
/// and drops the clone. It then decodes the file to check that the snapshot is readable. The
/// decoded copy shares nothing with the live state, even if you use `Arc`.
///
/// A node that installs a snapshot from a peer also holds the encoded snapshot in memory, so plan
/// for 2.5 times the size of the state, plus its encoded size. For details, see
/// `docs/library/state-machines.md`. If your data is too large for this, implement
/// [`Database`](crate::database::Database) instead.
pub trait State: Clone + Serialize + DeserializeOwned + Send + Sync + 'static {
    /// A command that changes the state.
    type Command: Serialize + DeserializeOwned + Send;

    /// The result of a command, which [`propose`](crate::Replicated::propose) returns to its
    /// caller.
    type Answer: Serialize + DeserializeOwned + Send;

    /// The version of your application. Increase it whenever you add a command or change your
    /// types.
    ///
    /// During a rolling upgrade, a command that a running member with a lower version can't read
    /// fails with [`WriteError::Refused`]. Before you propose a new command, call
    /// [`Raft::wait_for_version`](crate::Raft::wait_for_version) to make sure that every member has
    /// been upgraded.
    const VERSION: u32 = 0;

    /// Allows this release to drop or convert fields when it loads a state that was stored by a
    /// [`VERSION`](Self::VERSION) below this number.
    ///
    /// This only applies to [`Encoding::Named`]. By default, a node stops if loading a snapshot
    /// would lose a field.
    const CONVERTS_BELOW: u32 = 0;

    /// The format in which commands and snapshots are stored. You can't change it for an existing
    /// group.
    ///
    /// The default, [`Encoding::Compact`], is smaller and faster. For most new applications,
    /// [`Encoding::Named`] is the better choice, because it supports more types and lets you add
    /// fields later.
    const ENCODING: Encoding = Encoding::Compact;

    /// Applies a command to the state and returns its result. This method must be deterministic.
    ///
    /// To reject a command, return an error as part of the result, for example by making
    /// [`Answer`](Self::Answer) a `Result`. A panic stops the node.
    fn apply(&mut self, command: Self::Command) -> Self::Answer;

    /// Removes the part of the state that `at` describes, and returns it as the initial state of
    /// the group `new`. Implement this to support [`GroupHost::split`](crate::GroupHost::split).
    ///
    /// This method must be deterministic. After the split, each of the two states must reject
    /// commands for keys that it doesn't own. If you add a new way to split, increase
    /// [`VERSION`](Self::VERSION), as you would for a new command.
    ///
    /// # Errors
    ///
    /// If the state can't be split at `at`, leave it unchanged and return a message for the caller.
    ///
    /// Base that decision only on `at` and on the key range that the state owns, never on the
    /// stored values. There are two reasons. A restore interprets an error as "this state doesn't
    /// contain that part," and a recovery may replay the split on an older state.
    fn split_group(&mut self, _new: GroupId, _at: &[u8]) -> Result<Self, String> {
        Err(CANNOT_SPLIT.to_owned())
    }
}

const CANNOT_SPLIT: &str = "the state cannot split: implement `State::split_group`";

/// Adapts a [`State`] to the [`StateMachine`] trait, for use with the simulator or with
/// [`Builder::state_machine`](crate::Builder::state_machine).
///
/// Clones share the same state. Every query returns the whole state, encoded.
///
/// A node that you build with `state_machine` doesn't check the bytes that you propose, so always
/// encode commands with [`try_command`](Self::try_command). Such a node also puts the scratch
/// files for large snapshots in the system's temporary directory instead of its own storage.
#[derive(Clone, Debug, Default)]
pub struct TypedStateMachine<S> {
    state: Arc<StateLock<S>>,
    /// The part that a split has set aside. Only the clone that applies entries has it.
    part: Option<Arc<Part<S>>>,
    /// Where snapshots are encoded. It's `None` until the state machine is part of a typed handle.
    scratch: Arc<Mutex<Option<ScratchDirectory>>>,
    /// Only the clone that applies entries has a thread, so the thread exits with the node.
    copier: Copier,
}

/// The term and index of the entry that began a split, and the first state of the new group.
type Part<S> = (u64, u64, S);

impl<S: State> TypedStateMachine<S> {
    pub(crate) const FORMAT: Format =
        Format::new(S::ENCODING, S::VERSION).dropping_below(S::CONVERTS_BELOW);

    /// Creates a state machine with this initial state, which must be the same on every node.
    pub fn new(state: S) -> Self {
        let state = Arc::new(StateLock::new(state));
        Self { state, part: None, scratch: Arc::default(), copier: Copier::default() }
    }

    /// Returns a clone that makes its copies of the state on a thread of its own.
    pub(super) fn with_copier(&self) -> Self {
        Self { copier: Copier::start(), ..self.clone() }
    }

    /// Makes all clones put their scratch files next to these snapshots.
    pub(super) fn keep_scratch_beside(&self, snapshots: &SnapshotManager) {
        *self.scratch.lock() = Some(ScratchDirectory::beside(snapshots));
    }

    /// Calls `look` with the current state.
    ///
    /// # Panics
    ///
    /// Panics if an earlier command panicked, because the state may be only partly updated.
    pub fn look<T>(&self, look: impl FnOnce(&S) -> T) -> T {
        look(&self.whole())
    }

    /// Encodes a command for [`Raft::propose`](crate::Raft::propose).
    ///
    /// # Panics
    ///
    /// Panics if [`try_command`](Self::try_command) would return an error.
    pub fn command(command: &S::Command) -> Bytes {
        Self::try_command(command).unwrap_or_else(|error| panic!("{error}"))
    }

    /// Encodes a command and checks that it decodes correctly.
    ///
    /// # Errors
    ///
    /// Returns [`WriteError::UnreadableCommand`] if the command doesn't decode correctly. Such a
    /// command would stop every node if it reached the log.
    pub fn try_command(command: &S::Command) -> Result<Bytes, WriteError> {
        Self::FORMAT.write_command(command)
    }

    pub(super) fn check_command(bytes: &[u8]) -> Result<(), WriteError> {
        Self::FORMAT.check::<S::Command>(bytes)
    }

    /// Decodes the result of a command.
    ///
    /// # Errors
    ///
    /// Returns [`WriteError::UnreadableAnswer`] if the result can't be decoded. The command was
    /// still applied.
    pub fn answer(bytes: &[u8]) -> Result<S::Answer, WriteError> {
        Self::FORMAT.read_answer(bytes)
    }

    /// Refuses a state at the start whose first snapshot would fail. A compact state that cannot be
    /// read passes, because programs of earlier versions run with one.
    pub(crate) fn check_initial(state: &S) -> Result<(), StartError> {
        let checked = match S::ENCODING {
            Encoding::Compact => Self::FORMAT.write(state).map(drop),
            Encoding::Named => Self::FORMAT.write_checked::<S>(state).map(drop),
        };
        checked.map_err(|it| StartError::Snapshot(format!("the state cannot be encoded: {it}")))
    }

    /// Encodes a value that is not stored.
    fn show(value: &impl Serialize) -> Bytes {
        Self::FORMAT.write(value).expect("the type can be written by serde")
    }

    /// Waits for the command that is being applied, then locks the state for reading. `None` if a
    /// command panicked.
    pub(crate) async fn read(&self) -> Option<RwLockReadGuard<'_, S>> {
        self.state.read().await
    }

    /// Waits for the next command. Commands count from this call on, not from the first poll.
    pub(crate) fn changed(&self) -> impl Future<Output = ()> {
        self.state.changed()
    }

    fn whole(&self) -> RwLockReadGuard<'_, S> {
        self.state.look().expect("no command panicked")
    }

    /// A clone of the state. `None` if a command panicked.
    fn freeze(&self) -> Option<SharedClone<S>> {
        let state = Arc::clone(&self.state);
        self.copier.run(move || state.freeze())
    }

    /// Returns a snapshot that calls `encode` when it's first read.
    fn encode_later(
        &self,
        encode: impl FnOnce(ScratchDirectory) -> Encoded + Send + 'static,
    ) -> Box<dyn SnapshotSource> {
        let (scratch, copier) = (Arc::clone(&self.scratch), self.copier.clone());
        let encode = move || {
            let directory = scratch.lock().clone().unwrap_or_else(ScratchDirectory::temporary);
            copier.run(move || encode(directory))
        };
        Box::new(Frozen { encode: Some(encode), spools: VecDeque::new(), blocks: 0 })
    }
}

impl<S: State> StateMachine for TypedStateMachine<S> {
    fn apply(&mut self, id: EntryId, command: &[u8]) -> Result<Bytes, FatalError> {
        let command = Self::FORMAT.read_command(id, command)?;
        Ok(Self::FORMAT.write_answer(self.state.change(|state| state.apply(command))))
    }

    fn apply_when(&self) -> ApplyWhen {
        ApplyWhen::Committed
    }

    fn query(&self, _query: &[u8]) -> Bytes {
        Self::show(&*self.whole())
    }

    fn snapshot(&self) -> Result<Box<dyn SnapshotSource>, FatalError> {
        let (state, part) = (self.freeze().expect("no command panicked"), self.part.clone());
        Ok(self.encode_later(move |directory| {
            let mut spools = vec![Self::FORMAT.write_spooled::<S>(state, directory.clone())?];
            if let Some(part) = part {
                spools.push(Spool::holding(PART));
                spools.push(Self::FORMAT.write_spooled::<Part<S>>(&*part, directory)?);
            }
            Ok(spools)
        }))
    }

    fn restore(&mut self, snapshot: &mut dyn SnapshotSource) -> Result<(), SnapshotError> {
        let bytes = snapshot.read_all()?;
        let malformed = |reason: String| {
            SnapshotError::Malformed(format!(
                "the snapshot does not match this application's state type: {reason}"
            ))
        };
        let mut rest = &bytes[..];
        let state = Self::FORMAT.take(&mut rest).map_err(malformed)?;
        self.part = match rest.strip_prefix(PART) {
            None if rest.is_empty() => None,
            None => {
                return Err(malformed(format!("{} unexpected bytes after the state", rest.len())));
            }
            Some(part) => Some(Arc::new(Self::FORMAT.read(part).map_err(malformed)?)),
        };
        self.state.replace(state);
        Ok(())
    }

    fn digest(&self) -> Option<u64> {
        let (state, part) = (Self::show(&*self.whole()), self.part.as_deref().map(Self::show));
        Some(Checksum::of(&with_part(state, part)).get().into())
    }

    fn fingerprint(&self) -> Option<Fingerprint> {
        let state = self.freeze()?;
        Some(Box::new(move || {
            fingerprint(&state, Encoding::Named).inspect_err(warn_of_no_fingerprint).ok()
        }))
    }

    fn splittable(&mut self) -> Option<&mut dyn Splittable> {
        Some(self)
    }
}

impl<S: State> Splittable for TypedStateMachine<S> {
    fn check_split(&self, new: GroupId, at: &[u8]) -> Result<(), String> {
        let mut state = self.whole().clone();
        // A panic harms only the clone, so it need not stop the group.
        let split = || Self::FORMAT.write_checked::<S>(state.split_group(new, at)?).map(drop);
        catch_unwind(AssertUnwindSafe(split)).unwrap_or_else(|panic| {
            Err(format!("`split_group` panicked: {}", panic_message(&*panic)))
        })
    }

    fn has_both_parts(&self, new: GroupId, at: &[u8]) -> bool {
        let (mut state, hash) = (self.whole().clone(), |it: &S| fingerprint(it, Encoding::Named));
        let whole = hash(&state);
        let split = || state.split_group(new, at).map(|part| [hash(&part), hash(&state)]);
        let parts = catch_unwind(AssertUnwindSafe(split)).ok().and_then(Result::ok);
        parts.is_some_and(|parts| whole.is_err() || !parts.contains(&whole))
    }

    fn begin_split(
        &mut self,
        id: EntryId,
        new: GroupId,
        at: &[u8],
    ) -> Result<Result<(), String>, FatalError> {
        let part = self.state.change(|state| state.split_group(new, at));
        if part.as_ref().is_err_and(|reason| reason == CANNOT_SPLIT) {
            return Err(FatalError::new(format!(
                "entry {id} splits the group, and {CANNOT_SPLIT}"
            )));
        }
        Ok(part.map(|part| self.part = Some(Arc::new((id.term.get(), id.index.get(), part)))))
    }

    fn part(&self, id: EntryId) -> Result<Option<Box<dyn SnapshotSource>>, FatalError> {
        let is_meant = |it: &Arc<Part<S>>| EntryId::new(Term::new(it.0), Index::new(it.1)) == id;
        let Some(part) = self.part.clone().filter(is_meant) else { return Ok(None) };
        Ok(Some(self.encode_later(move |directory| {
            Ok(vec![Self::FORMAT.write_spooled::<S>(&part.2, directory)?])
        })))
    }

    fn end_split(&mut self) -> Result<(), FatalError> {
        self.part = None;
        Ok(())
    }
}

/// Precedes the part in a snapshot, so that a field which was removed from the state is not taken
/// for one.
const PART: &[u8] = b"\xffpart";

/// The bytes of a snapshot.
fn with_part(state: Bytes, part: Option<Bytes>) -> Bytes {
    part.map(|part| [&state, PART, &part].concat().into()).unwrap_or(state)
}

impl<S: State> StateMachineCodec for TypedStateMachine<S> {
    type Command = S::Command;
    type Answer = S::Answer;
    type State = S;

    fn encode_command(command: &S::Command) -> Bytes {
        Self::command(command)
    }

    fn decode_command(bytes: &[u8]) -> Option<S::Command> {
        Self::FORMAT.read(bytes).ok()
    }

    fn decode_answer(bytes: &[u8]) -> Option<S::Answer> {
        Self::answer(bytes).ok()
    }

    fn decode_state(bytes: &[u8]) -> Option<S> {
        Self::FORMAT.read(bytes).ok()
    }

    fn look_at_state<T>(&self, look: impl FnOnce(&S) -> T) -> T {
        self.look(look)
    }
}

/// The pieces of a snapshot, in order.
type Encoded = Result<Vec<Spool>, SnapshotError>;

/// Encodes and checks a cloned state when the snapshot is first read, and then returns its bytes.
struct Frozen<F> {
    encode: Option<F>,
    spools: VecDeque<Spool>,
    /// How many blocks of the first spool have been returned.
    blocks: usize,
}

impl<F: FnOnce() -> Encoded + Send> SnapshotSource for Frozen<F> {
    fn next_chunk(&mut self) -> Result<Option<Bytes>, SnapshotError> {
        if let Some(encode) = self.encode.take() {
            self.spools = encode()?.into();
        }
        while let Some(spool) = self.spools.front() {
            let block = spool.block(self.blocks).map_err(SnapshotError::io)?;
            if !block.is_empty() {
                self.blocks += 1;
                return Ok(Some(block.into()));
            }
            self.spools.pop_front();
            self.blocks = 0;
        }
        Ok(None)
    }
}
