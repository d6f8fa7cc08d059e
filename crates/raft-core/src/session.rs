//! Client sessions (thesis §6.3): a command that is sent again takes effect once.
//!
//! * Whether a command is a repetition is decided when it is applied, from the log alone, so that
//!   all nodes decide alike. It depends neither on clocks nor on settings of a node.
//! * The limits of the table come with the entries that open sessions. Beyond them, the session
//!   whose last command is oldest in the log is evicted first.
//! * An answer is kept until its client has received it. One that was evicted is reported as such,
//!   never guessed.
//! * The table is part of every snapshot.

mod client;
mod table;

use core::fmt;

use bytes::{Bytes, BytesMut};

pub use self::client::{Call, CallTag, ClientSession};
pub use self::table::{Execution, SessionTable};
use crate::codec::{CodecError, Reader, put_varint};
use crate::{Index, Outcome};

/// Marks a command of a client session.
///
/// Client zero requests a new session, and serial zero ends one; [`Payload`](crate::Payload) has a
/// constructor for each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SessionTag {
    /// The client: a random number, or the index of the entry that opened its session. In a group
    /// that was split from another, a random number is added to that index.
    pub client: Index,
    /// The client's own number for this command, from one on. A retry has the same number.
    pub serial: u64,
    /// The client has received or abandoned the answers of all serials up to this one: they can be
    /// evicted, and these commands are never applied again.
    pub answered: u64,
}

/// The limits of the session table. They travel in the log with every command that opens a session,
/// and the latest apply: so all nodes evict the same sessions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionLimits {
    /// Maximum number of sessions. Beyond it, the one that was idle for the longest time ends.
    /// Default 65,536.
    pub sessions_max: u64,
    /// Maximum number of commands whose answers their clients have not acknowledged; beyond it the
    /// earliest counts as abandoned. Default 262,144.
    pub commands_max: u64,
    /// Answers kept for clients that retry, in bytes; beyond this limit the oldest are evicted.
    /// Default 16 MiB.
    pub answer_bytes_max: u64,
}

impl Default for SessionLimits {
    fn default() -> Self {
        Self { sessions_max: 65_536, commands_max: 262_144, answer_bytes_max: 16 << 20 }
    }
}

impl SessionLimits {
    pub(crate) fn encode(&self, out: &mut BytesMut) {
        for limit in [self.sessions_max, self.commands_max, self.answer_bytes_max] {
            put_varint(out, limit);
        }
    }

    fn take(reader: &mut Reader) -> Result<Self, CodecError> {
        Ok(Self {
            sessions_max: reader.varint("sessions max")?,
            commands_max: reader.varint("commands max")?,
            answer_bytes_max: reader.varint("answer bytes max")?,
        })
    }

    fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        let mut reader = Reader::new(Bytes::copy_from_slice(bytes));
        let limits = Self::take(&mut reader)?;
        reader.finish()?;
        Ok(limits)
    }
}

/// Why a command of a session has no answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SessionError {
    /// The session does not exist: it ended or was evicted. This attempt was not applied; an
    /// earlier one may have been.
    Expired,
    /// An earlier attempt was applied, but its answer is no longer stored.
    AnswerGone,
    /// The client had acknowledged or abandoned this serial before. This attempt was not applied.
    GivenUp,
}

impl SessionError {
    /// Whether the command took effect, by this attempt or one before it.
    pub const fn outcome(self) -> Outcome {
        match self {
            Self::Expired | Self::GivenUp => Outcome::Unknown,
            Self::AnswerGone => Outcome::Applied,
        }
    }
}

impl fmt::Display for SessionError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Expired => {
                "outcome unknown: the session expired; an earlier attempt may have been applied"
            }
            Self::AnswerGone => "applied, but the answer is no longer stored",
            Self::GivenUp => "outcome unknown: the client acknowledged or abandoned this serial",
        })
    }
}

impl core::error::Error for SessionError {}
