//! From a log to its recipe: real logs are the best beginning for a fuzzer.
//!
//! It reads only what `FileStorage` has written and closed, and panics on anything else.

use raft_core::codec::put_varint;

use super::recipe::{
    BATCH_HEADER_BYTES, BATCHES_AT, CHECKPOINT, FOLLOWS, REPEATS, batch_traits, segment_traits,
    super_path,
};
use crate::Files;
use crate::input::Input;

/// A payload that ends in at least this many equal bytes is shortened in a recipe, because a fuzzer
/// finds the bytes that matter sooner in a short input.
const REPEATED_MIN: usize = 16;

/// Writes the recipe of a data directory.
pub(super) fn recipe(files: &Files) -> Vec<u8> {
    let superblock = &files[&super_path()];
    let mut out = vec![superblock[80]];
    put_varint(&mut out, u64_at(superblock, 88));
    put_varint(&mut out, u64_at(superblock, 96));
    let mut seq = 0;
    let mut stream = Stream::default();
    for (path, bytes) in files {
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        if name.starts_with("00-") {
            let skipped = u64_at(bytes, 64) - seq - 1;
            put_segment(bytes, skipped, &mut stream, &mut out);
            seq = u64_at(bytes, 64);
        }
    }
    out
}

#[derive(Default)]
struct Stream {
    lsn: u64,
    is_begun: bool,
}

fn put_segment(bytes: &[u8], skipped: u64, stream: &mut Stream, out: &mut Vec<u8>) {
    let is_paged = bytes[58] == 12;
    let alignment = if is_paged { 4096 } else { 8 };
    let mut traits = u8::from(is_paged) * segment_traits::PAGES;
    traits |= u8::from(bytes[88] > 1) * segment_traits::RECYCLED;
    traits |= u8::from(skipped > 0) * segment_traits::SKIPS;
    out.push(traits);
    if skipped > 0 {
        put_varint(out, skipped);
    }
    let count_at = out.len();
    out.push(0);
    let mut at = BATCHES_AT;
    while bytes[at.min(bytes.len())..].starts_with(b"RWB1") {
        let end = put_batch(&bytes[at..], stream, out);
        at += end.next_multiple_of(alignment);
        out[count_at] += 1;
    }
    put_varint(out, 0);
}

/// Appends the recipe of a batch, and returns the length of the batch.
fn put_batch(bytes: &[u8], stream: &mut Stream, out: &mut Vec<u8>) -> usize {
    let (table_len, body_len) = (u32_at(bytes, 8), u32_at(bytes, 12));
    let (lsn, durable) = (u64_at(bytes, 24), u64_at(bytes, 32));
    let table_at = BATCH_HEADER_BYTES;
    let body_at = table_at + table_len;
    let mut records = Vec::new();
    let mut table = Input::new(&bytes[table_at..body_at - 4]);
    let mut body = Input::new(&bytes[body_at..body_at + body_len]);
    while !table.is_empty() {
        let (kind, flags) = (table.byte(), table.byte());
        let flags_at = records.len() + 1;
        records.extend([kind, flags]);
        let numbers = if flags & FOLLOWS == 0 { 4 } else { 1 };
        for _ in 0..numbers {
            put_varint(&mut records, table.number());
        }
        let payload = body.take(table.below(usize::MAX));
        let last = payload.last();
        let repeated = payload.iter().rev().skip(1).take_while(|byte| Some(*byte) == last).count();
        let repeated = if repeated < REPEATED_MIN { 0 } else { repeated };
        let kept = &payload[..payload.len() - repeated];
        put_varint(&mut records, kept.len() as u64);
        records.extend(kept);
        if repeated > 0 {
            records[flags_at] |= REPEATS;
            put_varint(&mut records, repeated as u64);
        }
        if !payload.is_empty() {
            table.take(4);
        }
        if kind == CHECKPOINT && !stream.is_begun {
            let mut fields = Input::new(payload);
            fields.take(2);
            (_, _, stream.lsn) = (fields.number(), fields.number(), fields.number());
        }
    }
    stream.is_begun = true;
    let skipped = lsn - stream.lsn - 1;
    let skips = u8::from(skipped > 0) * batch_traits::SKIPS;
    out.push(batch_traits::DURABLE | skips);
    if skipped > 0 {
        put_varint(out, skipped);
    }
    put_varint(out, durable);
    put_varint(out, u32_at(bytes, 16) as u64);
    out.extend(records);
    stream.lsn = lsn;
    body_at + body_len
}

fn u32_at(bytes: &[u8], at: usize) -> usize {
    u32::from_le_bytes(bytes[at..at + 4].try_into().expect("four bytes")) as usize
}

fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(bytes[at..at + 8].try_into().expect("eight bytes"))
}
