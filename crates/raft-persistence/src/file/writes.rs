//! Turns writes of the protocol into records, and the records of a call into batches.
//!
//! * The state of a group is updated while its records are encoded, by the rules of `log_state.rs`.
//! * A call is one batch, unless it is too large for one, and one sync.

use raft_core::codec::{PAYLOAD_HEADER_MAX, encode_membership};
use raft_core::{Base, Entry, EntryId, GroupId, NodeId, PayloadKind, Persist, SnapshotMeta, mark};

use super::group::{GroupLog, Groups};
use super::record::{self, BatchEncoder, Kind};
use super::snapshot_record;
use super::wal::Wal;
use crate::{RuleError, StorageError};

/// Allocates the space for the first batch of a call, which is nearly always the only one.
pub(super) fn reserve(
    wal: &mut Wal,
    groups: &Groups,
    batch: &[(GroupId, Persist)],
    batch_bytes_max: u64,
) -> Result<(), StorageError> {
    if batch.iter().all(|(_, persist)| persist.is_empty()) {
        return Ok(());
    }
    let (_, bytes) = take_fitting(batch, batch_bytes_max)?;
    match wal.ensure_space(bytes, groups) {
        // The host does no idle work while a write waits for space.
        Err(StorageError::Full { .. }) => {
            wal.reclaim(groups).map_err(make_final)?;
            wal.ensure_space(bytes, groups)
        }
        result => result,
    }
}

/// The host retries after `Full`. That would be unsafe after a failed sync or rename, even if it
/// failed for lack of space.
fn make_final(error: StorageError) -> StorageError {
    let StorageError::Full { operation, path, source } = error else { return error };
    StorageError::Io { operation, path, source }
}

/// Writes the whole call: as many batches as it takes, one sync at the end.
pub(super) fn persist_all(
    wal: &mut Wal,
    groups: &mut Groups,
    batch: &[(GroupId, Persist)],
    batch_bytes_max: u64,
) -> Result<(), StorageError> {
    let mut rest = batch;
    let is_urgent = batch.iter().any(|(group, persist)| is_urgent(groups.get(group), persist));
    while !rest.is_empty() {
        let (count, bytes) = take_fitting(rest, batch_bytes_max)?;
        let (now, later) = rest.split_at(count);
        wal.ensure_space(bytes, groups)?;
        wal.encoder.clear();
        for (group, persist) in now.iter().filter(|(_, persist)| !persist.is_empty()) {
            let log = groups.entry(*group).or_default();
            encode(&mut wal.encoder, log, *group, persist)
                .map_err(|broken| StorageError::Rule { group: *group, broken })?;
            wal.stats.writes += 1;
            wal.stats.entries += persist.entries().len() as u64;
        }
        if wal.encoder.records() > 0 {
            let (seq, offset) = wal.write()?;
            for (group, _) in now {
                if let Some(log) = groups.get_mut(group) {
                    log.placed(seq, offset);
                }
            }
        }
        rest = later;
    }
    // Zeros for later batches share the sync of this one.
    wal.fill_ahead()?;
    if batch.iter().any(|(_, persist)| persist.base().is_some()) {
        // The host may now remove the earlier snapshot, so no crash must bring its record back.
        wal.sync()?;
    } else {
        wal.sync_per_mode(is_urgent)?;
    }
    wal.recycle_obsolete()
}

/// Allocates the space for the removal of a group.
pub(super) fn reserve_removal(wal: &mut Wal, groups: &Groups) -> Result<(), StorageError> {
    wal.ensure_space(BATCH_FRAME_BYTES + RECORD_BYTES_MAX, groups)
}

/// Deletes the log of a group, durably. The space was allocated.
pub(super) fn remove_group(
    wal: &mut Wal,
    groups: &mut Groups,
    group: GroupId,
) -> Result<(), StorageError> {
    wal.encoder.clear();
    wal.encoder.put_record(Kind::GroupDrop, group, [0, 0, 0]);
    wal.write()?;
    groups.entry(group).or_default().remove();
    wal.sync()?;
    wal.recycle_obsolete()
}

/// Whether a write must be durable before it is acknowledged in the sync mode `Normal`: a term, a
/// vote, a membership.
fn is_urgent(log: Option<&GroupLog>, persist: &Persist) -> bool {
    let (known, state) = (log.map(|log| log.replay.hard_state()), persist.hard_state());
    let is_same =
        known.is_some_and(|known| (known.term, known.voted_for) == (state.term, state.voted_for));
    let changes = |entry: &Entry| entry.payload.kind() == PayloadKind::Membership;
    !is_same || persist.entries().iter().any(changes)
}

/// How many of the writes go into one batch, at least one, and how many bytes it may need.
fn take_fitting(rest: &[(GroupId, Persist)], bytes_max: u64) -> Result<(usize, u64), StorageError> {
    let mut bytes = BATCH_FRAME_BYTES;
    let mut count = 0;
    for (group, persist) in rest {
        let next = bound(persist);
        if count > 0 && bytes + next > bytes_max {
            mark!("batch-split");
            break;
        }
        if bytes + next > BATCH_BYTES_MAX {
            let (group, bytes, bytes_max) = (*group, bytes + next, BATCH_BYTES_MAX);
            return Err(StorageError::TooLarge { group, bytes, bytes_max });
        }
        bytes += next;
        count += 1;
    }
    Ok((count, bytes))
}

/// An upper bound for the size of a write's records and payloads.
fn bound(persist: &Persist) -> u64 {
    let base = match persist.base() {
        None => 0,
        Some(Base::Created(membership)) => encode_membership(membership).len(),
        Some(Base::Compacted { snapshot, .. } | Base::Installed(snapshot)) => {
            snapshot_record::encode(snapshot).len()
        }
    };
    let entries = persist.entries().iter().chain(persist.copies()).map(entry_bound);
    base as u64 + 6 * RECORD_BYTES_MAX + entries.sum::<u64>()
}

pub(super) fn entry_bound(entry: &Entry) -> u64 {
    (entry.payload.bytes().len() + PAYLOAD_HEADER_MAX) as u64 + RECORD_BYTES_MAX
}

/// Encodes a write as records, and applies them to the group.
///
/// The records come in this order:
///
/// 1. Those for a change to the start of the log, if there is one:
///    * [`Base::Created`] becomes a `GroupCreate`.
///    * [`Base::Compacted`] becomes a `Snapshot` if the snapshot is new, and a `Purge` if more
///      entries are dropped.
///    * [`Base::Installed`] becomes a `Snapshot`, a `Truncate` for the entries after the snapshot,
///      and a `Purge` for the entries that remain.
/// 2. A `Truncate`, if the write's first entry replaces existing entries.
/// 3. An `Entry` for each new entry.
/// 4. A `Rewrite` for each copy of a missing entry.
/// 5. The group's `HardState`.
fn encode(
    out: &mut BatchEncoder,
    log: &mut GroupLog,
    group: GroupId,
    persist: &Persist,
) -> Result<(), RuleError> {
    match persist.base() {
        None => {}
        Some(Base::Created(membership)) => {
            log.create(membership.clone())?;
            let payload = encode_membership(membership);
            out.put_record_with_payload(Kind::GroupCreate, group, EntryId::ZERO, &payload);
        }
        Some(Base::Compacted { snapshot, upto }) => {
            if log.replay.snapshot() != Some(snapshot) {
                log.replay.check_held(snapshot.last_included)?;
                encode_cover(out, log, group, snapshot)?;
            }
            encode_purge(out, log, group, *upto)?;
        }
        Some(Base::Installed(snapshot)) => {
            let above = snapshot.last_included.index.next();
            encode_cover(out, log, group, snapshot)?;
            log.truncate(above)?;
            out.put_record(Kind::Truncate, group, [0, above.get(), 0]);
            encode_purge(out, log, group, snapshot.last_included)?;
        }
    }
    if let Some(first) = persist.entries().first().map(|entry| entry.id.index)
        && first <= log.replay.last().index
    {
        mark!("truncate-record");
        log.truncate(first)?;
        out.put_record(Kind::Truncate, group, [0, first.get(), 0]);
    }
    for entry in persist.entries() {
        log.append(entry.id, Some(&entry.payload))?;
        if !out.entry(group, entry) {
            let (rule, last) = ("a payload must match its checksum", log.replay.last());
            return Err(RuleError { rule, last, found: entry.id });
        }
    }
    mark!("rewrite-record", !persist.copies().is_empty());
    encode_copies(out, log, group, persist.copies())?;
    let state = persist.hard_state();
    log.set_hard_state(state)?;
    let vote = state.voted_for.map_or(0, NodeId::get);
    out.put_record(Kind::HardState, group, [state.term.get(), vote, state.commit.get()]);
    Ok(())
}

pub(super) fn encode_copies(
    out: &mut BatchEncoder,
    log: &mut GroupLog,
    group: GroupId,
    copies: &[Entry],
) -> Result<(), RuleError> {
    for copy in copies {
        log.rewrite(copy.id)?;
        if !out.rewrite(group, copy) {
            let (rule, last) = ("a payload must match its checksum", log.replay.last());
            return Err(RuleError { rule, last, found: copy.id });
        }
    }
    Ok(())
}

/// Encodes a newer snapshot and applies it to the group.
fn encode_cover(
    out: &mut BatchEncoder,
    log: &mut GroupLog,
    group: GroupId,
    snapshot: &SnapshotMeta,
) -> Result<(), RuleError> {
    log.cover(snapshot.clone())?;
    out.put_record_with_payload(
        Kind::Snapshot,
        group,
        snapshot.last_included,
        &snapshot_record::encode(snapshot),
    );
    Ok(())
}

/// Encodes a new base of the log and applies it to the group.
fn encode_purge(
    out: &mut BatchEncoder,
    log: &mut GroupLog,
    group: GroupId,
    upto: EntryId,
) -> Result<(), RuleError> {
    if upto == log.replay.base() {
        return Ok(());
    }
    log.purge(upto)?;
    out.put_record(Kind::Purge, group, [upto.term.get(), upto.index.get(), 0]);
    Ok(())
}

/// A record in the table: two bytes, five varints, a checksum.
pub(super) const RECORD_BYTES_MAX: u64 = 2 + 5 * 10 + 4;

/// The header of a batch and the checksum of its table.
pub(super) const BATCH_FRAME_BYTES: u64 = record::HEADER_BYTES as u64 + 4;

/// Lengths inside a batch have 32 bits; half of that is beyond every sensible write.
pub(super) const BATCH_BYTES_MAX: u64 = 1 << 31;
