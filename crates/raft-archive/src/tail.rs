//! `Tail`: the newest commands that a member has applied, in memory.
//!
//! Every member keeps them, so that a new leader continues where the last one stopped. The log on
//! disk would not do, because snapshots replace it within a second under load. The oldest commands
//! are dropped at a limit, so a store that is away costs a full backup and never delays a write.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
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
        let (sealed, open) = (VecDeque::new(), Vec::new());
        Self { start, is_anchored, sealed, sealed_bytes: 0, bytes_max, open, last: (start, 0) }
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
        // The copy has no spare room, and the buffer is used again unless a command was large.
        let records = Bytes::copy_from_slice(&self.open);
        self.open.clear();
        self.open.shrink_to(2 * CHUNK_BYTES);
        self.sealed_bytes += size_of::<Chunk>() + records.len();
        self.sealed.push_back(Chunk { after: self.end().index, end, records });
        while self.sealed_bytes > self.bytes_max
            && self.sealed.len() > 1
            && let Some(oldest) = self.sealed.pop_front()
        {
            self.sealed_bytes -= size_of::<Chunk>() + oldest.records.len();
            self.start = oldest.end;
        }
    }
}
