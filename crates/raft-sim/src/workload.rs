//! What clients ask. A workload draws every operation from the stream of choices.

use bytes::Bytes;

use crate::choice::{Choices, Site};

/// One request of a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// A command for `StateMachine::apply`.
    Write(Bytes),
    /// A query for `StateMachine::query`, linearizable.
    Read(Bytes),
}

/// The last command that a client proposed, and its answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LastCommand<C = Bytes, A = Bytes> {
    /// The command.
    pub command: C,
    /// The answer. `None` if none arrived: the command may have taken effect or not.
    pub answer: Option<A>,
}

/// Draws operations.
///
/// One method is enough: what clients ask next. Every choice in it comes from the stream, so that a
/// failing run can be run again and shrunk.
///
/// ```
/// use raft_sim::{Choices, Request, Site, Workload};
///
/// /// Counters: one byte names the counter to increase or to read.
/// struct Counters;
///
/// impl Workload for Counters {
///     fn next(&self, choices: &Choices, _client: u32, _number: u64) -> Request {
///         let counter = *choices.pick(Site::Workload, b"abc");
///         if choices.chance(Site::Workload, 300_000) {
///             return Request::Read(vec![counter].into());
///         }
///         Request::Write(vec![counter].into())
///     }
/// }
/// ```
pub trait Workload: Send + Sync {
    /// The next operation of a client. `number` counts the operations of the run, so that each can
    /// be distinguished.
    fn next(&self, choices: &Choices, client: u32, number: u64) -> Request;

    /// The next operation of a client that may depend on the answer to its last command. The
    /// simulator calls this method; by default it is [`next`](Self::next).
    fn next_after(
        &self,
        choices: &Choices,
        client: u32,
        number: u64,
        _last: Option<&LastCommand>,
    ) -> Request {
        self.next(choices, client, number)
    }

    /// A command and a query that every working cluster can carry out: sent to every node at the
    /// end, whatever the answers.
    ///
    /// The default draws both from [`next`](Self::next) with other choices. For a workload that
    /// never writes, or never reads, that operation is empty.
    fn probe(&self, number: u64) -> (Bytes, Bytes) {
        let choices = Choices::random(number);
        let (mut command, mut query) = (None, None);
        for _ in 0..PROBE_DRAWS_MAX {
            match self.next(&choices, 0, number) {
                Request::Write(bytes) => command = command.or(Some(bytes)),
                Request::Read(bytes) => query = query.or(Some(bytes)),
            }
            if command.is_some() && query.is_some() {
                break;
            }
        }
        (command.unwrap_or_default(), query.unwrap_or_default())
    }
}

/// Limit of the draws to find a command and a query. A workload that writes or reads once in a
/// hundred times is missed once in twenty thousand.
const PROBE_DRAWS_MAX: u32 = 1_000;

/// Registers: writes that answer what was there before, and reads. For
/// [`raft_core::InMemoryStateMachine`].
///
/// An answer names the write before it, so a lost, doubled or reordered write shows at once.
#[derive(Clone, Copy, Debug)]
pub struct Registers {
    /// Number of registers.
    pub keys: u64,
    /// Bytes of the longest values; most are short.
    pub bytes_max: u64,
}

impl Default for Registers {
    fn default() -> Self {
        Self { keys: 5, bytes_max: 600 }
    }
}

impl Workload for Registers {
    fn next(&self, choices: &Choices, client: u32, number: u64) -> Request {
        let key = choices.choose(Site::Workload, self.keys);
        if choices.chance(Site::Workload, 400_000) {
            return Request::Read(format!("k{key}").into());
        }
        let mut command = format!("k{key}\0c{client}.{number}").into_bytes();
        if choices.chance(Site::Workload, 50_000) {
            let more = choices.spread(Site::Workload, 1, self.bytes_max);
            command.resize(command.len() + usize::try_from(more).unwrap_or(0), b'.');
        }
        Request::Write(command.into())
    }

    fn probe(&self, number: u64) -> (Bytes, Bytes) {
        (format!("probe\0{number}").into(), "probe".into())
    }
}
