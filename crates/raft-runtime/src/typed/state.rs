//! `State`, a state machine with typed commands, and `TypedStateMachine`, which implements
//! `StateMachine` for it.
//!
//! * Commands, answers and snapshots are encoded with serde in the `postcard` format. It is compact
//!   and has no field names: add variants only at the end of an enum, and never change a type that
//!   is stored in a log.
//! * A command that cannot be decoded stops the node. If it were skipped, this node would diverge
//!   from nodes that can decode it.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, RwLockReadGuard};

use bytes::Bytes;
use raft_core::{
    Checksum, EntryId, FatalError, GroupId, Index, SnapshotError, SnapshotSource, Splittable,
    StateMachine, StateMachineCodec, Term,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::error::StartError;
use crate::shared::input::panic_message;
use crate::typed::state_lock::StateLock;

/// The replicated data of an application, and the commands that change it.
///
/// `apply` must be deterministic: its result may depend only on the state and the command, never on
/// a clock, random numbers or the iteration order of a hash map. Otherwise the nodes diverge.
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
/// A snapshot is a clone of the state, taken between two commands and written in the background.
/// Use types that are cheap to clone, such as `Arc`, in a large state. For a state larger than
/// memory, implement [`StateMachine`] instead.
pub trait State: Clone + Serialize + DeserializeOwned + Send + Sync + 'static {
    /// A command that changes the state.
    type Command: Serialize + DeserializeOwned + Send;

    /// The result returned to the caller of [`propose`](crate::Replicated::propose).
    type Answer: Serialize + DeserializeOwned + Send;

    /// The version of this program. Increase it with each new command, and propose that command
    /// only after [`Raft::wait_for_version`](crate::Raft::wait_for_version): members that run an
    /// earlier version would stop at it.
    const VERSION: u32 = 0;

    /// Applies a command and returns its answer. Return errors of the application as part of the
    /// answer.
    fn apply(&mut self, command: Self::Command) -> Self::Answer;

    /// Takes out the part that `at` describes, and returns it as the first state of the group
    /// `new`; see [`GroupHost::split`](crate::GroupHost::split). It must be deterministic, too.
    /// Afterwards each of the two states has to refuse commands for keys that it does not have.
    ///
    /// Like a new command, a new way to split needs a higher [`VERSION`](Self::VERSION).
    ///
    /// # Errors
    ///
    /// A reason for the caller, if the state cannot be split there. It must be unchanged then.
    fn split_group(&mut self, _new: GroupId, _at: &[u8]) -> Result<Self, String> {
        Err(CANNOT_SPLIT.to_owned())
    }
}

const CANNOT_SPLIT: &str = "the state cannot split: implement `State::split_group`";

/// Implements [`StateMachine`] for a [`State`], for the simulator and for use with
/// [`Builder::state_machine`](crate::Builder::state_machine). Clones share the state.
///
/// The answer to every query is the encoded state.
#[derive(Clone, Debug, Default)]
pub struct TypedStateMachine<S> {
    state: Arc<StateLock<S>>,
    /// The part that a split has set aside. Only the clone that applies entries has it.
    part: Option<Arc<Part<S>>>,
}

/// The term and index of the entry that began a split, and the first state of the new group.
type Part<S> = (u64, u64, S);

impl<S: State> TypedStateMachine<S> {
    /// Creates a state machine with this initial state, which must be the same on every node.
    pub fn new(state: S) -> Self {
        Self { state: Arc::new(StateLock::new(state)), part: None }
    }

    /// Calls `look` with the current state.
    ///
    /// # Panics
    ///
    /// If a command panicked, which leaves no valid state.
    pub fn look<T>(&self, look: impl FnOnce(&S) -> T) -> T {
        look(&self.whole())
    }

    /// Encodes a command for [`Raft::propose`](crate::Raft::propose).
    pub fn command(command: &S::Command) -> Bytes {
        encode(command)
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
}

impl<S: State> StateMachine for TypedStateMachine<S> {
    fn apply(&mut self, id: EntryId, command: &[u8]) -> Result<Bytes, FatalError> {
        let command = decode(command).ok_or_else(|| {
            let bytes = command.len();
            FatalError::new(format!(
                "entry {id}: cannot decode its {bytes} bytes as a command; a later version of this \
                 program may have written it"
            ))
        })?;
        Ok(encode(&self.state.change(|state| state.apply(command))))
    }

    fn query(&self, _query: &[u8]) -> Bytes {
        encode(&*self.whole())
    }

    fn snapshot(&self) -> Result<Box<dyn SnapshotSource>, FatalError> {
        let (state, part) = (self.whole().clone(), self.part.clone());
        Ok(Box::new(Frozen(Some(move || with_part(&state, part.as_deref())))))
    }

    fn restore(&mut self, snapshot: &mut dyn SnapshotSource) -> Result<(), SnapshotError> {
        let bytes = snapshot.read_all()?;
        let malformed = || SnapshotError::malformed("expected the state as this program writes it");
        let (state, rest) = postcard::take_from_bytes(&bytes).map_err(|_| malformed())?;
        self.part = match rest.strip_prefix(PART) {
            None if rest.is_empty() => None,
            part => Some(Arc::new(part.and_then(decode).ok_or_else(malformed)?)),
        };
        self.state.replace(state);
        Ok(())
    }

    fn digest(&self) -> Option<u64> {
        Some(Checksum::of(&with_part(&*self.whole(), self.part.as_deref())).get().into())
    }

    fn splittable(&mut self) -> Option<&mut dyn Splittable> {
        Some(self)
    }
}

impl<S: State> Splittable for TypedStateMachine<S> {
    fn check_split(&self, new: GroupId, at: &[u8]) -> Result<(), String> {
        let mut state = self.whole().clone();
        // A panic harms only the clone, so it need not stop the group.
        catch_unwind(AssertUnwindSafe(|| state.split_group(new, at).map(drop)))
            .unwrap_or_else(|panic| Err(format!("it panicked: {}", panic_message(&*panic))))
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
        let part = self.part.clone().filter(is_meant);
        Ok(part.map(|part| Box::new(Frozen(Some(move || encode(&part.2)))) as _))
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
fn with_part<S: State>(state: &S, part: Option<&Part<S>>) -> Bytes {
    part.map_or_else(|| encode(state), |part| [&encode(state), PART, &encode(part)].concat().into())
}

impl<S: State> StateMachineCodec for TypedStateMachine<S> {
    type Command = S::Command;
    type Answer = S::Answer;
    type State = S;

    fn encode_command(command: &S::Command) -> Bytes {
        encode(command)
    }

    fn decode_command(bytes: &[u8]) -> Option<S::Command> {
        decode(bytes)
    }

    fn decode_answer(bytes: &[u8]) -> Option<S::Answer> {
        decode(bytes)
    }

    fn decode_state(bytes: &[u8]) -> Option<S> {
        decode(bytes)
    }

    fn look_at_state<T>(&self, look: impl FnOnce(&S) -> T) -> T {
        self.look(look)
    }
}

/// Encodes a cloned state when the snapshot is read.
struct Frozen<F>(Option<F>);

impl<F: FnOnce() -> Bytes + Send> SnapshotSource for Frozen<F> {
    fn next_chunk(&mut self) -> Result<Option<Bytes>, SnapshotError> {
        Ok(self.0.take().map(|encode| encode()))
    }
}

/// Refuses a state at the start whose first snapshot would fail.
pub(crate) fn check_encoding(state: &impl Serialize) -> Result<(), StartError> {
    let size = postcard::serialize_with_flavor(state, postcard::ser_flavors::Size::default());
    size.map(drop).map_err(|error| {
        StartError::Snapshot(format!(
            "the state cannot be encoded ({error}); remove attributes such as #[serde(flatten)], \
             which need a format with field names"
        ))
    })
}

/// # Panics
///
/// If serialization fails, as with `#[serde(flatten)]` or a hand-written `Serialize`.
pub(crate) fn encode(value: &impl Serialize) -> Bytes {
    postcard::to_allocvec(value).expect("the type can be written by serde").into()
}

/// `None` if the bytes are not exactly one encoded value of this type.
pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    let (value, rest) = postcard::take_from_bytes(bytes).ok()?;
    rest.is_empty().then_some(value)
}
