//! `State`: replicated data in memory, with typed commands.

mod fingerprint;
mod machine;
mod snapshot;
mod split;

use std::hash::Hash;

use raft_core::GroupId;
use serde::Serialize;
use serde::de::DeserializeOwned;

pub use self::machine::TypedStateMachine;
use crate::typed::context::{Context, Timestamp};
use crate::typed::encoding::Encoding;

/// Your application's replicated data, and the commands that change it.
///
/// Every node holds a copy of the state in memory and applies the same commands in the same order.
/// To start a node, pass the initial state to [`Builder::replicate`](crate::Builder::replicate).
///
/// [`apply`](Self::apply) must be deterministic, or the copies will diverge. What it does may
/// depend only on the state and the command. Don't read the clock, generate random numbers, or rely
/// on the iteration order of a hash map. If you need the time, implement
/// [`apply_with`](Self::apply_with) instead.
///
/// # Examples
///
/// ```
/// use raft_runtime::State;
/// use serde::{Deserialize, Serialize};
///
/// #[derive(Clone, Hash, Serialize, Deserialize)]
/// struct Account {
///     balance: u64,
/// }
///
/// #[derive(Hash, Serialize, Deserialize)]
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
/// # Why the types need `Hash`
///
/// The library decodes everything that it encodes, and refuses a command, result, or snapshot whose
/// copy has a different hash. That catches what serde would lose, such as a `#[serde(skip)]` field.
///
/// ```compile_fail,E0277
/// #[derive(Clone, serde::Serialize, serde::Deserialize)] // `Hash` is missing.
/// struct Total(u64);
///
/// impl raft_runtime::State for Total {
///     type Command = u64;
///     type Answer = ();
///     fn apply(&mut self, more: u64) { self.0 += more }
/// }
/// ```
///
/// The bound also rules out `HashMap` and `HashSet`, whose order differs between nodes. Use
/// `BTreeMap` and `BTreeSet` instead, and wrap a float in `ordered_float::OrderedFloat`.
///
/// ```compile_fail,E0277
/// # #[derive(Clone, Hash, serde::Serialize, serde::Deserialize)]
/// # struct Queue(Vec<u32>);
/// impl raft_runtime::State for Queue {
///     type Command = std::collections::HashSet<u32>;
///     type Answer = ();
///     fn apply(&mut self, jobs: Self::Command) { self.0.extend(jobs) }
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
/// state itself. The node encodes the clone into a scratch file
/// and drops the clone. It then decodes the file to check that the snapshot is readable. The
/// decoded copy shares nothing with the live state, even if you use `Arc`. A clone also lives
/// until it's hashed for a comparison, so if that takes longer than the time between two clones,
/// plan for one more.
///
/// A node that installs a snapshot from a peer also holds the encoded snapshot in memory, so plan
/// for 2.5 times the size of the state, plus its encoded size. For details, see
/// `docs/library/state-machines.md`. If your data is too large for this, implement
/// [`Database`](crate::database::Database) instead.
///
/// The scratch file is as large as the uncompressed snapshot. With a state of several gigabytes,
/// writing it can delay commands. A snapshot needs memory for the encoded state too if the disk has
/// no room for that file, or if a type borrows from its input, as with `#[serde(from = "&str")]`.
/// So does a struct with a flattened field, so don't put large collections in one.
///
/// # When a command is applied
///
/// A node applies only committed commands, which no crash can undo, so it's safe to act on a result
/// right away. However, a `State` doesn't wait for the node's own disk. Before you record a
/// command's effects in a local file, call [`Raft::wait_durable`](crate::Raft::wait_durable), or
/// read the commands from the [change feed](crate::feed), which already waits.
pub trait State: Clone + Hash + Serialize + DeserializeOwned + Send + Sync + 'static {
    /// A command that changes the state.
    type Command: Hash + Serialize + DeserializeOwned + Send;

    /// The result of a command, which [`propose`](crate::Replicated::propose) returns to its
    /// caller.
    type Answer: Hash + Serialize + DeserializeOwned + Send;

    /// The version of your application. Increase it whenever you add a command or change your
    /// types.
    ///
    /// During a rolling upgrade, a command that a running member with a lower version can't read
    /// fails with [`WriteError::Refused`]. Before you propose a new command, call
    /// [`Raft::wait_for_version`](crate::Raft::wait_for_version) to make sure that every member has
    /// been upgraded.
    ///
    /// Until all members are upgraded, that check adds a round trip to each proposal, so writes are
    /// slower, especially on a node with many busy groups. During that time, a command that exceeds
    /// the transport's `frame_bytes_max` fails with
    /// [`WriteError::Unreachable`](crate::WriteError::Unreachable).
    ///
    /// [`WriteError::Refused`]: crate::WriteError::Refused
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
    /// The default, [`Encoding::Named`], supports more types and lets you add fields later.
    /// [`Encoding::Compact`] is smaller and faster, and was the default before version 0.5.
    const ENCODING: Encoding = Encoding::Named;

    /// Applies a command to the state and returns its result. This method must be deterministic.
    ///
    /// To reject a command, return an error as part of the result, for example by making
    /// [`Answer`](Self::Answer) a `Result`. A panic stops the node.
    ///
    /// Implement either this method or [`apply_with`](Self::apply_with). A program that has neither
    /// doesn't build:
    ///
    /// ```compile_fail,E0080
    /// # use raft_runtime::{State, StateMachine, TypedStateMachine};
    /// # #[derive(Clone, Hash, serde::Serialize, serde::Deserialize)]
    /// # struct Total(u64);
    /// impl State for Total {
    ///     type Command = u64;
    ///     type Answer = ();
    /// }
    /// # let _: Box<dyn StateMachine> = Box::new(TypedStateMachine::new(Total(0)));
    /// ```
    fn apply(&mut self, _command: Self::Command) -> Self::Answer {
        // This fails the build only if something calls the method.
        const { panic!("implement `State::apply`, or implement and call `State::apply_with`") }
    }

    /// Like [`apply`](Self::apply), for a state that needs the time, the caller's name, or a
    /// fencing token. The node calls only this method, and the default calls `apply`.
    ///
    /// The context is the same on every node, so using it keeps the state deterministic.
    fn apply_with(&mut self, command: Self::Command, _context: &Context) -> Self::Answer {
        self.apply(command)
    }

    /// Returns the time of the state's earliest timer, or `None` if it has none. When that time has
    /// come, every node calls [`wake`](Self::wake) at the same point in the log.
    ///
    /// The result must depend only on the state. The node asks after every log entry, so keep your
    /// timers sorted if you have many.
    fn next_wake(&self) -> Option<Timestamp> {
        None
    }

    /// Handles all timers that are due at [`Context::time`], and removes or postpones them. This
    /// method must be deterministic.
    ///
    /// It runs before the commands of the first log entry that has reached the timer's time.
    ///
    /// # Panics
    ///
    /// The default panics, because a state with [`next_wake`](Self::next_wake) must have both.
    fn wake(&mut self, _context: &Context) {
        panic!("a timer is due, but the state has only `next_wake`; implement `State::wake`");
    }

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
