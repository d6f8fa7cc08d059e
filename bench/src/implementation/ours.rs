//! `FileStorage` with its defaults, driven as a node drives it: writes in, receipts out.

use std::collections::BTreeMap;
use std::panic::resume_unwind;
use std::path::Path;
use std::sync::Barrier;
use std::thread;

use raft_core::{
    Base, ClusterId, Entry, EntryId, GroupId, HardState, Identity, Incarnation, Index, Membership,
    NodeId, Peer, Persist, SnapshotId, SnapshotMeta, Term,
};
use raft_storage::{FileStorage, Storage, write};

use super::{ConcurrentLoad, ConcurrentLog, MeasuredLog};
use crate::clock::now;
use crate::error::BenchError;
use crate::histogram::Histogram;
use crate::job_queue::JobQueue;
use crate::payloads::Sample;
use crate::statistics::Slice;

/// One group that is written by one thread.
pub(crate) struct Ours {
    storage: FileStorage,
    last: Index,
}

/// The limit of one read, which equals what a node loads at once.
const READ_BYTES_MAX: u64 = 1 << 20;

impl Ours {
    /// Opens the log and restores the group, which is all that a node needs before it can vote.
    pub(crate) fn open(directory: &Path) -> Result<Self, BenchError> {
        let mut storage = open(directory)?;
        let last = storage.restore(GroupId::ZERO)?.last.index;
        Ok(Self { storage, last })
    }

    /// Returns the memory of the log's index: the capacity of its vectors.
    pub(crate) fn index_bytes(&self) -> u64 {
        self.storage.index_bytes()
    }
}

impl MeasuredLog for Ours {
    fn append(&mut self, payloads: &[Sample]) -> Result<(), BenchError> {
        let job = append(&mut self.last, payloads);
        drop(write(&mut self.storage, vec![(GroupId::ZERO, job)])?);
        Ok(())
    }

    /// Does what the disk thread does after it has handed out its receipts.
    fn rest(&mut self) -> Result<(), BenchError> {
        self.storage.idle()?;
        Ok(())
    }

    fn compact(&mut self) -> Result<(), BenchError> {
        let job = compaction(self.last);
        drop(write(&mut self.storage, vec![(GroupId::ZERO, job)])?);
        Ok(())
    }

    fn read_all(&mut self) -> Result<u64, BenchError> {
        let end = self.last.next();
        let (mut next, mut count) = (Index::new(1), 0);
        while next < end {
            let entries = self.storage.entries(GroupId::ZERO, next..end, READ_BYTES_MAX)?;
            let Some(last) = entries.last() else { break };
            next = last.id.index.next();
            count += entries.len() as u64;
        }
        Ok(count)
    }
}

/// A group for each appender, and one thread that writes for them all.
pub(crate) struct OursConcurrent {
    storage: FileStorage,
    lasts: BTreeMap<GroupId, Index>,
}

impl OursConcurrent {
    pub(crate) fn open(directory: &Path, appenders: u64) -> Result<Self, BenchError> {
        let lasts = (1..=appenders).map(|group| (GroupId::new(group), Index::ZERO)).collect();
        Ok(Self { storage: open(directory)?, lasts })
    }
}

impl ConcurrentLog for OursConcurrent {
    /// Writes all waiting jobs as one batch with one sync, like the disk thread of `raft-runtime`.
    fn run(&mut self, load: &ConcurrentLoad) -> Result<Slice, BenchError> {
        let job_queue = JobQueue::new(self.lasts.len());
        let start = Barrier::new(self.lasts.len() + 1);
        let storage = &mut self.storage;
        let lasts = &mut self.lasts;
        thread::scope(|scope| {
            let mut appenders = Vec::new();
            for (group, last) in lasts {
                let (job_queue, start) = (&job_queue, &start);
                appenders.push(scope.spawn(move || {
                    let mut times = Histogram::default();
                    start.wait();
                    let mut before = now();
                    let end = before + load.length;
                    let payloads = [load.payload.clone()];
                    while before < end && job_queue.submit((*group, append(last, &payloads))) {
                        let after = now();
                        times.record(after - before);
                        before = after;
                    }
                    job_queue.leave();
                    times
                }));
            }
            start.wait();
            let (began, mut entries) = (now(), 0);
            while let Some(batch) = job_queue.take() {
                entries += batch.len() as u64;
                let written = write(storage, batch);
                job_queue.done(written.is_ok());
                drop(written?);
                storage.idle()?;
            }
            let took = now() - began;
            let mut times = Histogram::default();
            for appender in appenders {
                times.add(&appender.join().unwrap_or_else(|panic| resume_unwind(panic)));
            }
            Ok(Slice { entries, took, times, ..Slice::default() })
        })
    }

    fn compact(&mut self) -> Result<(), BenchError> {
        let jobs = self.lasts.iter().filter(|(_, last)| **last > Index::ZERO);
        let jobs = jobs.map(|(group, last)| (*group, compaction(*last))).collect();
        drop(write(&mut self.storage, jobs)?);
        Ok(())
    }
}

fn open(directory: &Path) -> Result<FileStorage, BenchError> {
    let mut storage = FileStorage::open(directory)?;
    let peer = Peer { node: me(), incarnation: Incarnation::new(1) };
    storage.initialize(Identity { cluster: ClusterId::new(1), peer })?;
    Ok(storage)
}

/// Builds the write of a leader in term 1: new entries, and the previous ones as committed.
fn append(last: &mut Index, payloads: &[Sample]) -> Persist {
    let state = hard_state(*last);
    let entries = payloads.iter().map(|payload| {
        *last = last.next();
        let id = EntryId::new(Term::new(1), *last);
        Entry { id, payload: payload.sealed.clone() }
    });
    Persist::unnumbered(state, None, entries.collect())
}

/// Builds the write after a snapshot of all entries, which leaves only the last one in the log.
fn compaction(last: Index) -> Persist {
    let covered = EntryId::new(Term::new(1), last);
    let upto = EntryId::new(Term::new(1), last.prev());
    let snapshot = SnapshotMeta {
        id: SnapshotId::new(last.get().into()),
        last_included: covered,
        membership: Membership::default(),
        data_bytes: 0,
    };
    let base = Base::Compacted { snapshot, upto };
    Persist::unnumbered(hard_state(last), Some(base), Vec::new())
}

fn hard_state(commit: Index) -> HardState {
    HardState { term: Term::new(1), voted_for: Some(me()), commit }
}

fn me() -> NodeId {
    NodeId::new(1).expect("one is not zero")
}
