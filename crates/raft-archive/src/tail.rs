//! `Tail`: the newest commands that a member has applied, in memory.
//!
//! Every member keeps them, so that a new leader continues where the last one stopped. The log on
//! disk would not do, because snapshots replace it within a second under load. The oldest commands
//! are dropped at a limit, so a store that is away costs a full backup and never delays a write.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;

use crate::Position;
use crate::piece::{RECORD_HEADER_BYTES, Record, check_of};

/// The newest commands of a state machine. Clones share them.
#[derive(Clone, Debug)]
pub struct Tail(Arc<Mutex<Commands>>);

#[derive(Debug)]
struct Commands {
    /// The position before the first command that is kept.
    start: Position,
    /// Whether the index of `start` is known. A state machine does not learn it from a snapshot.
    is_anchored: bool,
    sealed: VecDeque<Chunk>,
    sealed_bytes: usize,
    bytes_max: usize,
    /// The memory of the chunk that was dropped last.
    spare: Option<BytesMut>,
    /// The records after the sealed ones.
    open: Vec<u8>,
    /// The position after the last command, without its checksum, and where its bytes begin.
    last: (Position, usize),
}

/// Records that follow each other.
#[derive(Clone, Debug)]
pub(crate) struct Chunk {
    pub(crate) after: u64,
    pub(crate) end: Position,
    pub(crate) records: Bytes,
}

const CHUNK_BYTES: usize = 256 << 10;

impl Tail {
    /// The tail of a state machine at this revision, before the first entry of its log.
    pub fn new(revision: i64, bytes_max: usize) -> Self {
        let start = Position { revision, ..Position::default() };
        Self(Arc::new(Mutex::new(Commands::new(start, true, bytes_max))))
    }

    /// Begins anew, because a snapshot with this revision has replaced the state.
    pub fn reset(&self, revision: i64) {
        let mut commands = self.0.lock();
        let start = Position { revision, ..Position::default() };
        *commands = Commands::new(start, false, commands.bytes_max);
    }

    /// Adds a command that was applied at this time, and has led to this revision.
    pub fn push(&self, index: u64, revision: i64, millis: u64, command: &[u8]) {
        let mut commands = self.0.lock();
        commands.anchor(index.saturating_sub(1));
        let at = Position { index, revision, millis, check: 0 };
        commands.last = (at, commands.open.len() + RECORD_HEADER_BYTES);
        Record::put(&mut commands.open, at, command);
        if commands.open.len() >= CHUNK_BYTES.min(commands.bytes_max / 4) {
            commands.seal();
        }
    }

    /// The position of the state. The caller is between two entries, of which `applied` is the
    /// first, and `millis` is the time.
    pub fn position(&self, applied: u64, millis: u64) -> Position {
        let mut commands = self.0.lock();
        commands.anchor(applied);
        commands.seal();
        Position { millis, ..commands.end() }
    }

    /// The index of the last command.
    pub fn last_index(&self) -> u64 {
        self.0.lock().last.0.index
    }

    /// The bytes of the commands after this entry, roughly.
    pub fn bytes_after(&self, index: u64) -> usize {
        let commands = self.0.lock();
        let later = commands.sealed.iter().rev().take_while(|chunk| chunk.end.index > index);
        later.map(|chunk| chunk.records.len()).sum::<usize>() + commands.open.len()
    }

    /// The position before the oldest command that is kept, and the chunks that end after `index`.
    pub(crate) fn after(&self, index: u64) -> (Position, Vec<Chunk>) {
        let mut commands = self.0.lock();
        commands.seal();
        let first = commands.sealed.partition_point(|chunk| chunk.end.index <= index);
        (commands.start, commands.sealed.range(first..).cloned().collect())
    }

    /// The position of the state after this entry; `None` if that is older than the tail.
    pub(crate) fn position_at(&self, index: u64) -> Option<Position> {
        let (start, chunks) = self.after(0);
        let passed = chunks.partition_point(|chunk| chunk.end.index <= index);
        let before = chunks[..passed].last().map_or(start, |chunk| chunk.end);
        let mut records = chunks.get(passed).map(|chunk| chunk.records.clone()).unwrap_or_default();
        let records = std::iter::from_fn(|| Record::take(&mut records));
        let last = records.take_while(|record| record.index <= index).last();
        (start.index <= index).then(|| last.map_or(before, |record| record.position()))
    }
}

impl Commands {
    fn new(start: Position, is_anchored: bool, bytes_max: usize) -> Self {
        let (sealed, open, last) = (VecDeque::new(), Vec::new(), (start, 0));
        Self { start, is_anchored, sealed, sealed_bytes: 0, bytes_max, spare: None, open, last }
    }

    /// Notes that no command was applied between the snapshot and this entry.
    fn anchor(&mut self, index: u64) {
        if !std::mem::replace(&mut self.is_anchored, true) {
            (self.start.index, self.last.0.index) = (index, index);
        }
    }

    fn end(&self) -> Position {
        self.sealed.back().map_or(self.start, |chunk| chunk.end)
    }

    fn seal(&mut self) {
        if self.open.is_empty() {
            return;
        }
        let (last, offset) = self.last;
        let end = Position { check: check_of(&self.open[offset..]), ..last };
        let len = self.open.len();
        let mut records = self.room_for(len);
        records.extend_from_slice(&self.open);
        // The buffer is used again unless a command was large.
        self.open.clear();
        self.open.shrink_to(2 * CHUNK_BYTES);
        self.sealed_bytes += size_of::<Chunk>() + len;
        self.sealed.push_back(Chunk { after: self.end().index, end, records: records.freeze() });
        while self.sealed_bytes > self.bytes_max
            && self.sealed.len() > 1
            && let Some(oldest) = self.sealed.pop_front()
        {
            self.sealed_bytes -= size_of::<Chunk>() + oldest.records.len();
            self.start = oldest.end;
            self.spare = oldest.records.try_into_mut().ok();
        }
    }

    /// An empty buffer for a chunk, with little room to spare. It is that of a dropped chunk if
    /// possible, because new memory costs a page fault for every dozen commands.
    fn room_for(&mut self, len: usize) -> BytesMut {
        let fits = |spare: &BytesMut| (len..=len + len / 16).contains(&spare.capacity());
        let spare = self.spare.take().filter(fits);
        let mut room = spare.unwrap_or_else(|| BytesMut::with_capacity(len + len / 32));
        room.clear();
        room
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The tail has room for four chunks of one command each.
    #[test]
    fn the_memory_of_a_dropped_chunk_is_used_again_unless_a_writer_holds_it() {
        let tail = Tail::new(1, 4400);
        let push = |index: u8| {
            tail.push(index.into(), 1, 0, &[index; 900]);
            tail.after(u64::from(index) - 1).1.remove(0).records
        };
        let held = push(1);
        let second = push(2).as_ptr();
        let later: Vec<_> = (3..=7).map(|index| push(index).as_ptr()).collect();
        assert_eq!(later[4], second);
        assert_eq!(held[RECORD_HEADER_BYTES..], [1; 900]);
        assert_eq!(push(8)[RECORD_HEADER_BYTES..], [8; 900]);
    }
}
