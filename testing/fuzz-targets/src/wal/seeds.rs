//! Seed logs: what `FileStorage` writes over a few restarts, as recipes and as raw files.

use std::path::PathBuf;
use std::sync::Arc;

use raft_core::codec::put_varint;
use raft_core::{
    Base, Entry, EntryId, GroupId, HardState, Index, Member, Membership, NodeId, Payload, Persist,
    SnapshotId, SnapshotMeta, Term,
};
use raft_storage::Storage;
use raft_storage::disk::MemoryDisk;

use super::recipe::{identity, super_path};
use super::reverse::recipe;
use super::{ACCEPTS_LOSS, FILLS, PAGES, RAW, open};
use crate::Files;

const GROUPS: [GroupId; 2] = [GroupId::new(0), GroupId::new(7)];

/// Every seed with a name.
pub(crate) fn all() -> Vec<(String, Vec<u8>)> {
    let mut seeds = Vec::new();
    for (name, writes) in [("short", short()), ("long", long()), ("compacted", compacted())] {
        for (mode, kind) in [(0, "eight"), (PAGES | FILLS, "pages")] {
            let files = write_log(mode, &writes);
            seeds.push((format!("{name}-{kind}"), [vec![mode], recipe(&files)].concat()));
        }
    }
    let files = write_log(0, &short());
    seeds.push(("loss".into(), [vec![ACCEPTS_LOSS], recipe(&files)].concat()));
    seeds.push(("raw".into(), raw(&files)));
    seeds
}

/// A write of one group, or `None` for a restart without a clean close.
type Step = Option<(GroupId, [u64; 3], Option<Base>, Vec<Entry>)>;

fn write_log(mode: u8, steps: &[Step]) -> Files {
    let disk = Arc::new(MemoryDisk::default());
    let start = || open(&disk, mode).expect("a sound disk");
    let mut storage = start();
    storage.initialize(identity()).expect("this disk never fails");
    for step in steps {
        let Some((group, [term, vote, commit], base, entries)) = step else {
            drop(storage);
            storage = start();
            continue;
        };
        let voted_for = NodeId::new(*vote);
        let state = HardState { term: Term::new(*term), voted_for, commit: Index::new(*commit) };
        let persist = Persist::unnumbered(state, base.clone(), entries.clone());
        storage.persist(&[(*group, persist)]).expect("a write that keeps the rules");
    }
    storage.close().expect("this disk never fails");
    disk.files()
}

fn short() -> Vec<Step> {
    let [a, b] = GROUPS;
    vec![
        Some((a, [1, 1, 0], Some(Base::Created(membership(3))), commands(1, 1..4))),
        Some((b, [1, 0, 0], Some(Base::Created(membership(1))), vec![])),
        Some((a, [2, 0, 2], None, vec![command(2, 3), changed(2, 4)])),
        None,
        Some((a, [2, 2, 4], None, commands(2, 5..7))),
    ]
}

/// Several segments.
fn long() -> Vec<Step> {
    let large = |index| vec![Entry { id: id(1, index), payload: Payload::command(vec![7; 6000]) }];
    let mut steps: Vec<Step> =
        (1..13).map(|index| Some((GROUPS[0], [1, 0, index - 1], None, large(index)))).collect();
    steps.insert(5, None);
    steps
}

/// Snapshots, a log that begins later, and one that a snapshot replaced.
fn compacted() -> Vec<Step> {
    let [a, b] = GROUPS;
    let upto = id(1, 3);
    vec![
        Some((a, [1, 1, 0], Some(Base::Created(membership(3))), commands(1, 1..6))),
        Some((a, [1, 1, 4], Some(Base::Compacted { snapshot: snapshot(1, 4), upto }), vec![])),
        Some((b, [2, 2, 9], Some(Base::Installed(snapshot(2, 9))), commands(2, 10..12))),
        None,
        Some((a, [3, 0, 4], None, commands(3, 5..8))),
        None,
        Some((b, [3, 0, 11], None, vec![changed(3, 12)])),
    ]
}

fn id(term: u64, index: u64) -> EntryId {
    EntryId::new(Term::new(term), Index::new(index))
}

fn command(term: u64, index: u64) -> Entry {
    Entry { id: id(term, index), payload: Payload::command(format!("set x {index}")) }
}

fn commands(term: u64, indexes: core::ops::Range<u64>) -> Vec<Entry> {
    indexes.map(|index| command(term, index)).collect()
}

fn changed(term: u64, index: u64) -> Entry {
    Entry { id: id(term, index), payload: Payload::membership(&membership(4)) }
}

/// The voters 1 to `count`.
pub(crate) fn membership(count: u64) -> Membership {
    let nodes = (1..=count).filter_map(NodeId::new);
    Membership::bootstrap(nodes.map(|node| (node, Member::default())).collect())
}

fn snapshot(term: u64, index: u64) -> SnapshotMeta {
    let (last_included, membership) = (id(term, index), membership(3));
    SnapshotMeta { id: SnapshotId::new(5), last_included, membership, data_bytes: 77 }
}

fn raw(files: &Files) -> Vec<u8> {
    let is_super = |path: &PathBuf| *path == super_path();
    let superblock = files.iter().filter(|(path, _)| is_super(path));
    let segments = files.iter().filter(|(path, _)| !is_super(path));
    let mut out = vec![RAW];
    for (_, bytes) in superblock.chain(segments) {
        put_raw(bytes, &mut out);
    }
    out
}

/// Encodes a file as pieces, which end at long runs of zeros.
fn put_raw(bytes: &[u8], out: &mut Vec<u8>) {
    let count_at = out.len();
    out.push(0);
    let mut rest = bytes;
    while !rest.is_empty() {
        let zeros = rest.iter().take_while(|byte| **byte == 0).count();
        rest = &rest[zeros..];
        let len = rest.windows(16).position(|window| window == [0; 16]).unwrap_or(rest.len());
        put_varint(out, zeros as u64);
        put_varint(out, len as u64);
        out.extend(&rest[..len]);
        rest = &rest[len..];
        out[count_at] += 1;
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use raft_storage::inspect;

    use super::*;
    use crate::input::Input;
    use crate::wal::recipe::{ROOT, build_files};

    /// A log that is built from its own recipe equals the original, so the target computes the
    /// format as the storage does.
    #[test]
    fn a_log_made_from_its_recipe_is_the_same_log() {
        for steps in [short(), long(), compacted()] {
            for mode in [0, PAGES | FILLS] {
                let files = write_log(mode, &steps);
                let again = build_files(&mut Input::new(&recipe(&files)));
                let look = |files: Files| {
                    let disk = MemoryDisk::holding(files);
                    let seen = inspect::verify(&disk, Path::new(ROOT)).unwrap();
                    (seen.report, seen.groups, seen.durable_lsn)
                };
                assert_eq!(look(again), look(files));
            }
        }
    }
}
