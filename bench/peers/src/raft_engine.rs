//! raft-engine, the log of `TiKV`.
//!
//! Two settings favour it: compression is off, because it costs time and gains nothing on random
//! payloads, and the purge threshold is low enough for files to be recycled, as in a long-running
//! store.

use std::panic::resume_unwind;
use std::path::Path;
use std::sync::Barrier;
use std::thread;

use protobuf::well_known_types::BytesValue;
use raft_bench::{
    BenchError, ConcurrentLoad, ConcurrentLog, Histogram, MeasuredLog, Sample, Slice, now,
};
use raft_engine::{Config, Engine, LogBatch, MessageExt, ReadableSize};

/// Opens the engine for one writing thread.
pub(super) fn open(directory: &Path) -> Result<Box<dyn MeasuredLog>, BenchError> {
    let engine = open_engine(directory)?;
    let log = Log::new(1, engine.last_index(1).unwrap_or(0));
    Ok(Box::new(RaftEngine { engine, log }))
}

/// Opens the engine for concurrent writers.
pub(super) fn open_concurrent(
    directory: &Path,
    appenders: u64,
) -> Result<Box<dyn ConcurrentLog>, BenchError> {
    let logs = (1..=appenders).map(|region| Log::new(region, 0)).collect();
    Ok(Box::new(ConcurrentEngine { engine: open_engine(directory)?, logs }))
}

/// An entry: term and index, then the payload.
#[derive(Clone)]
struct Entries;

impl MessageExt for Entries {
    type Entry = BytesValue;

    fn index(entry: &BytesValue) -> u64 {
        let front = entry.get_value().get(8..16).and_then(|bytes| bytes.try_into().ok());
        front.map_or(0, u64::from_le_bytes)
    }
}

/// One region that is written by one thread.
struct RaftEngine {
    engine: Engine,
    log: Log,
}

/// The state that the only writer of a region keeps.
struct Log {
    region: u64,
    last: u64,
    /// Reused, so that building entries costs no more than a copy of the payload.
    entries: Vec<BytesValue>,
    batch: LogBatch,
}

/// Entries per read: about a mebibyte, as for our own log.
const READ_ENTRIES: u64 = 4096;

impl MeasuredLog for RaftEngine {
    fn append(&mut self, payloads: &[Sample]) -> Result<(), BenchError> {
        self.log.append(&self.engine, payloads)
    }

    fn compact(&mut self) -> Result<(), BenchError> {
        self.engine.compact_to(self.log.region, self.log.last);
        self.engine.purge_expired_files().map_err(peer)?;
        Ok(())
    }

    fn read_all(&mut self) -> Result<u64, BenchError> {
        let mut next = self.engine.first_index(self.log.region).unwrap_or(1);
        let (end, mut count) = (self.log.last + 1, 0);
        while next < end {
            let mut entries = Vec::new();
            let upto = end.min(next + READ_ENTRIES);
            let fetched = self.engine.fetch_entries_to::<Entries>(
                self.log.region,
                next,
                upto,
                None,
                &mut entries,
            );
            count += fetched.map_err(peer)? as u64;
            next = upto;
        }
        Ok(count)
    }
}

/// A region for each appender.
struct ConcurrentEngine {
    engine: Engine,
    logs: Vec<Log>,
}

impl ConcurrentLog for ConcurrentEngine {
    /// Every thread writes and syncs; the engine groups waiting writes.
    fn run(&mut self, load: &ConcurrentLoad) -> Result<Slice, BenchError> {
        let start = Barrier::new(self.logs.len() + 1);
        let (engine, logs) = (&self.engine, &mut self.logs);
        thread::scope(|scope| {
            let appenders: Vec<_> = logs
                .iter_mut()
                .map(|log| {
                    let start = &start;
                    scope.spawn(move || {
                        let mut times = Histogram::default();
                        start.wait();
                        let mut before = now();
                        let end = before + load.length;
                        let payloads = [load.payload.clone()];
                        while before < end {
                            log.append(engine, &payloads)?;
                            let after = now();
                            times.record(after - before);
                            before = after;
                        }
                        Ok(times)
                    })
                })
                .collect();
            start.wait();
            let began = now();
            let mut times = Histogram::default();
            for appender in appenders {
                let found: Result<Histogram, BenchError> =
                    appender.join().unwrap_or_else(|panic| resume_unwind(panic));
                times.add(&found?);
            }
            Ok(Slice { entries: times.count(), took: now() - began, times, ..Slice::default() })
        })
    }

    fn compact(&mut self) -> Result<(), BenchError> {
        for log in &self.logs {
            self.engine.compact_to(log.region, log.last);
        }
        self.engine.purge_expired_files().map_err(peer)?;
        Ok(())
    }
}

impl Log {
    fn new(region: u64, last: u64) -> Self {
        Self { region, last, entries: Vec::new(), batch: LogBatch::default() }
    }

    fn append(&mut self, engine: &Engine, payloads: &[Sample]) -> Result<(), BenchError> {
        self.entries.resize_with(payloads.len(), BytesValue::default);
        for (entry, payload) in self.entries.iter_mut().zip(payloads) {
            self.last += 1;
            let value = entry.mut_value();
            value.clear();
            value.extend_from_slice(&1_u64.to_le_bytes());
            value.extend_from_slice(&self.last.to_le_bytes());
            value.extend_from_slice(&payload.bytes);
        }
        self.batch.add_entries::<Entries>(self.region, &self.entries).map_err(peer)?;
        engine.write(&mut self.batch, true).map_err(peer)?;
        Ok(())
    }
}

fn open_engine(directory: &Path) -> Result<Engine, BenchError> {
    let config = Config {
        dir: directory.to_string_lossy().into_owned(),
        batch_compression_threshold: ReadableSize::kb(0),
        purge_threshold: ReadableSize::mb(256),
        ..Config::default()
    };
    Engine::open(config).map_err(peer)
}

fn peer(error: raft_engine::Error) -> BenchError {
    BenchError::Peer { name: "raft-engine", error: error.into() }
}
