//! `Position`: a place in the history of a group.

use std::fmt;
use std::str::FromStr;

use raft_core::{EntryId, HistoryId, Index, Term};
use raft_storage::LogPosition;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The place of a command in the history of a group, the same on every node.
///
/// Store it as text or with serde. Positions have no order, because they may be of different
/// histories, such as those before and after a restore. Within one feed, their indexes rise.
#[derive(Clone, Copy, Default)]
pub struct Position(pub(crate) LogPosition);

impl Position {
    /// The place before the first command of a group that began with its initial state.
    pub const START: Self = Self(LogPosition { id: EntryId::ZERO, history: None, nonce: 0 });

    /// The index in the log, as for [`Raft::wait_applied`](crate::Raft::wait_applied). Not every
    /// index has a command.
    pub const fn index(self) -> Index {
        self.0.id.index
    }
}

impl PartialEq for Position {
    fn eq(&self, other: &Self) -> bool {
        // A node that answers a repeated command may have forgotten the number of its leader.
        let (own, its) = (self.0.nonce, other.0.nonce);
        (self.0.id, self.0.history) == (other.0.id, other.0.history)
            && (own == its || own.min(its) == 0)
    }
}

impl Eq for Position {}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let LogPosition { id, history, nonce } = self.0;
        write!(f, "{}.{}.{nonce:x}", id.index.get(), id.term.get())?;
        history.map_or(Ok(()), |history| write!(f, ".{:x}", history.get()))
    }
}

impl fmt::Debug for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for Position {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parse = || {
            let mut parts = text.trim().splitn(4, '.');
            let (index, term) = (parts.next()?.parse().ok()?, parts.next()?.parse().ok()?);
            let nonce = u32::from_str_radix(parts.next()?, 16).ok()?;
            let history = parts.next().map(|it| u128::from_str_radix(it, 16)).transpose().ok()?;
            let id = EntryId::new(Term::new(term), Index::new(index));
            Some(Self(LogPosition { id, history: history.map(HistoryId::new), nonce }))
        };
        parse().ok_or_else(|| format!("invalid position {text:?}: expected one that was printed"))
    }
}

impl Serialize for Position {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.to_string())
    }
}

impl<'de> Deserialize<'de> for Position {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}
