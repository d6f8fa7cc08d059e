//! Blobs that a state machine keeps in the files instead of in memory.

use raft_core::{BlobId, BlobStore};

use super::*;

fn id(number: u64) -> BlobId {
    blob_id(&value(number))
}

fn write(store: &dyn BlobStore, numbers: std::ops::Range<u64>) {
    store.write(&numbers.map(|number| (id(number), value(number))).collect::<Vec<_>>()).unwrap();
}

/// A state of these values, none of which it can read.
fn unreadable(values: &[u64]) -> impl raft_core::SnapshotSource + use<> {
    let blob = |number: &u64| Blob::new(id(*number), 0, || Err(SnapshotError::io("it is lost")));
    SnapshotParts::new(
        values.iter().map(blob).map(SnapshotPart::Blob).map(Ok).collect::<Vec<_>>().into_iter(),
    )
}

#[test]
fn a_blob_stays_until_the_holds_from_before_its_last_use_have_ended() {
    let (node, kept) = (Node::default(), [id(0), id(9)]);
    let manager = node.start();
    let store = manager.blob_store(GROUP, 0);
    let first = store.hold();
    write(&*store, 0..8);
    let second = store.hold();
    assert_eq!(store.keep(&kept), [1]);
    write(&*store, 7..9);
    manager.remove_old(GROUP);
    assert_eq!((node.stored_values(), store.read(id(3)).unwrap()), (9, value(3)));
    drop(first);
    // The second sweep shows that a copy has the hold of its original.
    (0..2).for_each(|_| manager.remove_old(GROUP));
    let readable: Vec<_> = (0..9).filter(|number| store.read(id(*number)).is_ok()).collect();
    assert_eq!((readable, node.stored_values()), (vec![0, 7, 8], 3));
    drop(second);
    manager.remove_old(GROUP);
    assert_eq!(node.stored_values(), 0);
}

#[test]
fn a_purge_waits_for_the_readers_of_earlier_states() {
    let node = Node::default();
    let manager = node.start();
    let store = manager.blob_store(GROUP, 0);
    let reader = store.hold();
    write(&*store, 0..2);
    let _state = store.hold();
    record(&manager, 2, &[1]).unwrap();
    manager.purge_blobs(GROUP);
    manager.remove_old(GROUP);
    assert!(manager.is_purging(GROUP));
    drop(reader);
    manager.remove_old(GROUP);
    assert!(!manager.is_purging(GROUP) && node.find(0).is_none());
}

#[test]
fn a_write_replaces_a_rotten_copy_that_no_read_has_found() {
    let node = Node::default();
    let store = node.start().blob_store(GROUP, 0);
    write(&*store, 0..2);
    node.spoil(node.find(0).unwrap());
    write(&*store, 0..2);
    assert_eq!((store.read(id(0)).unwrap(), node.stored_values()), (value(0), 3));
}

#[test]
fn of_two_copies_of_a_file_a_start_keeps_the_intact_blobs_of_both() {
    let node = Node::default();
    let meta = record(&node.start(), 2, &numbers(0..4)).unwrap();
    let ((path, first), (_, second)) = (node.find(0).unwrap(), node.find(1).unwrap());
    let copy = path.with_file_name("0.00000000000000ff.blobs");
    let mut file = node.0.open(&copy, OpenMode::Create).unwrap();
    file.write_at(&[std::io::IoSlice::new(&node.blob_files()[&path])], 0).unwrap();
    node.spoil((path, first));
    node.spoil((copy, second));
    let manager = node.start();
    manager.retain(GROUP, meta.id);
    manager.remove_old(GROUP);
    assert_holds(&manager, &meta, &numbers(0..4));
}

#[test]
fn scrubs_take_the_files_in_turn_and_name_the_place_of_rot() {
    let node = Node::default();
    let store = node.start().blob_store(GROUP, 0);
    write(&*store, 0..8);
    node.spoil(node.find(5).unwrap());
    assert_eq!((store.scrub().1, store.failures()), (None, 0));
    let damage = store.scrub().1.unwrap().to_string();
    assert!(damage.contains("0.0000000000000001.blobs at 200"), "{damage}");
    assert_eq!((store.keep(&[id(4), id(5)]), store.failures()), (vec![1], 1));
}

#[test]
fn a_start_without_blobs_goes_on_and_keeps_a_file_that_may_have_the_missing_ones() {
    let node = Node::default();
    let meta = record(&node.start(), 2, &numbers(0..8)).unwrap();
    let (path, _) = node.find(0).unwrap();
    node.spoil((path.clone(), FILE_BYTES));
    let manager = node.start();
    let store = manager.blob_store(GROUP, 0);
    let _hold = store.hold();
    assert_eq!(manager.open_without_blobs(GROUP, &meta).unwrap().read_all().unwrap(), b"vvvvvvvv");
    manager.retain(GROUP, meta.id);
    assert!(store.keep(&[id(3), id(4)]) == [0] && node.blob_files().contains_key(&path));
    write(&*store, 0..4);
    manager.remove_old(GROUP);
    assert!(!node.blob_files().contains_key(&path));
    assert_holds(&manager, &meta, &numbers(0..8));
}

#[test]
fn a_snapshot_names_a_lost_blob_only_if_the_log_has_lost_it_too() {
    let node = Node::default();
    let manager = node.start();
    let store = manager.blob_store(GROUP, 0);
    let _hold = store.hold();
    write(&*store, 0..8);
    record(&manager, 2, &numbers(0..4)).unwrap();
    for number in [0, 4] {
        node.0.remove(&node.find(number).unwrap().0).unwrap();
    }
    let build = |values: &[u64]| manager.build(GROUP, &capture(3), &mut unreadable(values));
    assert_eq!(build(&[0, 4]), Err(SnapshotError::io("it is lost")));
    build(&[0]).unwrap();
}
