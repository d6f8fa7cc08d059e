//! Decodes the pages that `driver/log_reader.rs` writes.

use bytes::Bytes;
use raft_core::codec::{CodecError, Reader};
use raft_core::{GroupId, HistoryId, Index};
use raft_storage::{FIRST, LogPosition};

use crate::driver::log_reader::{COMMAND, LEADER, SPLIT};
use crate::feed::{Change, Position};

pub(super) struct Page {
    pub(super) last: LogPosition,
    leader: LogPosition,
    bytes: Bytes,
    /// The number of bytes that are not read yet.
    left: usize,
}

type Record<'a> = (LogPosition, Change<&'a [u8]>);

impl Page {
    pub(super) fn new(bytes: Bytes) -> Result<Self, CodecError> {
        let mut reader = Reader::new(bytes.clone());
        let last = LogPosition::take(&mut reader)?;
        Ok(Self { last, leader: LogPosition::default(), bytes, left: reader.remaining() })
    }

    pub(super) fn next(&mut self) -> Result<Option<Record<'_>>, CodecError> {
        while let Some((&kind, rest)) = self.bytes[self.bytes.len() - self.left..].split_first() {
            // A command is only borrowed, because all consumers would count on the same page.
            if kind == COMMAND
                && let Ok(((index, command), rest)) = postcard::take_from_bytes(rest)
            {
                self.left = rest.len();
                return Ok(Some((self.leader.at(Index::new(index)), Change::Command(command))));
            }
            let mut it = Reader::new(self.bytes.slice_ref(rest));
            if kind == LEADER {
                (self.leader, self.left) = (LogPosition::take(&mut it)?, it.remaining());
                continue;
            } else if kind != SPLIT {
                return Err(CodecError::Invalid("kind of a change", kind.into()));
            }
            let position = self.leader.at(Index::new(it.varint("index")?));
            let (new, history) = (GroupId::new(it.varint("new")?), it.u128("history")?);
            let start = LogPosition { id: FIRST, history: Some(HistoryId::new(history)), nonce: 0 };
            let split = Change::Split { new, at: it.bytes("at")?, start: Position(start) };
            self.left = it.remaining();
            return Ok(Some((position, split)));
        }
        Ok(None)
    }
}
