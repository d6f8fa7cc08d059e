//! A state machine whose snapshots have blobs, on two nodes.

use std::fs;
use std::iter::{once, successors};
use std::path::Path;

use raft_runtime::Consistency::Linearizable;
use raft_runtime::application::{Blob, BlobId, SnapshotPart, SnapshotParts, blob_id};
use raft_runtime::{
    Bytes, EntryId, FatalError, SnapshotCursor, SnapshotError, SnapshotSource, StateMachine,
};
use raft_tests::eventually;

use super::Stored;

/// Pictures, each with the index of its entry. A command adds a picture, and an empty command
/// deletes the oldest one. A query is the position of a picture.
#[derive(Default)]
struct Album(Vec<(BlobId, u64, Bytes)>);

impl StateMachine for Album {
    fn apply(&mut self, id: EntryId, picture: &[u8]) -> Result<Bytes, FatalError> {
        if picture.is_empty() {
            self.0.remove(0);
        } else {
            self.0.push((blob_id(picture), id.index.get(), Bytes::copy_from_slice(picture)));
        }
        Ok(self.0.len().to_string().into())
    }

    fn query(&self, position: &[u8]) -> Bytes {
        let found = self.0.get(usize::from(position[0]));
        found.map(|(_, _, picture)| picture.clone()).unwrap_or_default()
    }

    fn snapshot(&self) -> Result<Box<dyn SnapshotSource>, FatalError> {
        let number = |number: u64| SnapshotPart::Bytes(number.to_le_bytes().to_vec().into());
        let pictures = self.0.clone().into_iter().flat_map(move |(id, since, picture)| {
            let len = picture.len() as u64;
            [number(since), number(len), SnapshotPart::Blob(Blob::new(id, since, || Ok(picture)))]
        });
        Ok(Box::new(SnapshotParts::new(once(number(self.0.len() as u64)).chain(pictures).map(Ok))))
    }

    fn restore(&mut self, snapshot: &mut dyn SnapshotSource) -> Result<(), SnapshotError> {
        let mut cursor = SnapshotCursor::new(snapshot);
        let number = |bytes: Bytes| u64::from_le_bytes(bytes[..].try_into().unwrap());
        self.0.clear();
        for _ in 0..number(cursor.read(8)?) {
            let (since, len) = (number(cursor.read(8)?), number(cursor.read(8)?));
            let picture = cursor.read(len)?;
            self.0.push((blob_id(&picture), since, picture));
        }
        Ok(())
    }
}

/// Returns 2 to 6 kB that depend only on the number.
fn picture(number: u8) -> Vec<u8> {
    let seed = u64::from(number);
    let next = |last: &u64| last.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(seed | 1);
    let numbers = successors(Some(seed + 1), |last| Some(next(last)));
    let bytes = numbers.map(|random| random.to_be_bytes()[0]);
    bytes.take(2000 + usize::from(number) * 997 % 4000).collect()
}

fn is_stored_in(path: &Path, bytes: &[u8]) -> bool {
    if let Ok(entries) = fs::read_dir(path) {
        return entries.flatten().any(|entry| is_stored_in(&entry.path(), bytes));
    }
    fs::read(path).is_ok_and(|file| file.windows(bytes.len()).any(|window| window == bytes))
}

/// The application added pictures 0 to 23, and deleted the first one.
#[tokio::test(flavor = "multi_thread")]
async fn snapshots_with_blobs_open_and_can_be_purged() {
    let stored = Stored::unpack("0.3.0", "blobs", "127.0.16.{}:24606");
    let start = |id| stored.member(id, 2).state_machine(Album::default()).start().unwrap();
    let nodes = [1, 2].map(start);
    for node in &nodes {
        let read = |position| eventually("a read", move || node.read(Linearizable, vec![position]));
        for position in 0..23 {
            assert_eq!(read(position).await, picture(position + 1));
        }
        assert_eq!(read(23).await, "");
    }
    assert_eq!(nodes[0].propose("").await.unwrap(), "22");
    nodes[0].purge_blobs().await.unwrap();
    let is_stored = |number| is_stored_in(&stored.file("1/snapshots"), &picture(number));
    assert_eq!([0, 1, 2].map(is_stored), [false, false, true]);
    for node in nodes {
        node.shutdown().await;
    }
}
