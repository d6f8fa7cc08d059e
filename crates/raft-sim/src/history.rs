//! Operations of clients and their outcomes.
//!
//! * Times are numbers of events of the simulation. An operation precedes another if it returned
//!   before the other was invoked; operations that share an event are concurrent.
//! * Operations are in the order of their invocation, and each ends at most once.

use std::fmt;

use bytes::Bytes;
use raft_core::{Index, NodeId};

use crate::texts::Texts;

/// The kind of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// A command, which is written to the log.
    Write,
    /// A query, which is not.
    Read,
}

/// The outcome of an operation, as the client knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum End {
    /// The operation was answered.
    Answered {
        /// When the answer reached the client.
        returned: u64,
        /// The log index the node claims: of a write, where it was applied; of a read, the last
        /// entry applied when it was answered.
        index: Index,
        /// The answer.
        answer: Bytes,
    },
    /// An error that claims the operation did not take effect and never will.
    NotApplied {
        /// When the error reached the client.
        returned: u64,
    },
    /// Unknown: the operation timed out, its node crashed, its entry was dropped, or it is still
    /// pending.
    Unknown,
}

/// An operation of a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operation {
    /// The client that invoked it.
    pub client: u32,
    /// The node that received it.
    pub node: NodeId,
    /// Whether it is a command or a query.
    pub kind: Kind,
    /// The command or the query.
    pub input: Bytes,
    /// The time at which the client sent it.
    pub invoked: u64,
    /// The outcome, as far as the client knows it.
    pub end: End,
}

impl Operation {
    /// The operation for a report.
    pub(crate) fn text(&self, texts: &Texts) -> String {
        let (verb, input, answer_text) = match self.kind {
            Kind::Write => ("write", (texts.command)(&self.input), texts.answer),
            Kind::Read => ("read", (texts.query)(&self.input), texts.state),
        };
        let Self { client, node, invoked, .. } = self;
        let end = match &self.end {
            End::Answered { returned, index, answer } => {
                format!("{returned}] = {} at {index}", answer_text(answer))
            }
            End::NotApplied { returned } => format!("{returned}] not applied"),
            End::Unknown => "∞) unknown".to_owned(),
        };
        format!("client {client} → {node} {verb} {input} [{invoked}, {end}")
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text(&Texts::BYTES))
    }
}

/// All operations of a run, in the order of their invocation.
///
/// ```
/// use raft_core::{Index, NodeId};
/// use raft_sim::history::{End, History, Kind};
/// let node = NodeId::new(1).expect("above zero");
/// let mut history = History::default();
/// let write = history.invoke(3, 0, node, Kind::Write, "key\0one".into());
/// history.end(write, End::Answered { returned: 9, index: Index::new(2), answer: "".into() });
/// assert_eq!(history.to_string(), "#0 client 0 → n1 write \"key\\x00one\" [3, 9] = \"\" at 2\n");
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History {
    operations: Vec<Operation>,
}

impl History {
    /// Records that a client begins an operation now. Returns its number, by which it is ended;
    /// until then its outcome is unknown.
    ///
    /// # Panics
    ///
    /// If an earlier operation was invoked later.
    pub fn invoke(
        &mut self,
        now: u64,
        client: u32,
        node: NodeId,
        kind: Kind,
        input: Bytes,
    ) -> usize {
        let last = self.operations.last().map_or(0, |operation| operation.invoked);
        assert!(last <= now, "a history is written in the order of events");
        let end = End::Unknown;
        self.operations.push(Operation { client, node, kind, input, invoked: now, end });
        self.operations.len() - 1
    }

    /// Records the outcome that the client has learned for an operation.
    ///
    /// # Panics
    ///
    /// If there is no such operation, if it has ended, or if it would end before it began.
    pub fn end(&mut self, number: usize, end: End) {
        let operation = self.operations.get_mut(number).expect("only invoked operations end");
        assert!(operation.end == End::Unknown, "an operation ends once");
        if let End::Answered { returned, .. } | End::NotApplied { returned } = &end {
            assert!(operation.invoked <= *returned, "nothing returns before it was invoked");
        }
        operation.end = end;
    }

    /// The operations in the order of their invocation. The position of an operation is its number.
    pub fn operations(&self) -> &[Operation] {
        &self.operations
    }
}

impl fmt::Display for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (number, operation) in self.operations.iter().enumerate() {
            writeln!(f, "#{number} {operation}")?;
        }
        Ok(())
    }
}
