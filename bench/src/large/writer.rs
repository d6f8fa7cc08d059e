//! Fills and overwrites a store of large values, and keeps its history short.

use std::cell::Cell;
use std::io;
use std::time::Duration;

use raft_api::etcdserverpb::kv_client::KvClient;
use raft_api::etcdserverpb::{CompactionRequest, PutRequest};
use raft_api::tonic::transport::Channel;
use tokio::task::JoinSet;
use tokio::time::sleep_until;

use crate::clock::now;
use crate::error::BenchError;
use crate::payloads::{Values, random};

pub(super) const VALUE_BYTES: usize = 16 << 10;

/// The most puts at a time.
const CALLS_MAX: usize = 64;

/// The history is compacted after this many bytes of values.
const COMPACTION_BYTES: u64 = 64 << 20;

pub(super) struct Writer {
    kv: KvClient<Channel>,
    values: Values,
    value_bytes: usize,
    /// The puts that have begun.
    puts: Cell<u64>,
}

impl Writer {
    pub(super) fn new(channel: Channel, value_bytes: usize) -> Self {
        Self {
            kv: KvClient::new(channel),
            values: Values::random(),
            value_bytes,
            puts: Cell::new(0),
        }
    }

    /// Writes this many bytes to new keys, in a store that was only filled so far.
    pub(super) async fn grow(&self, bytes: u64) -> Result<(), BenchError> {
        self.write(self.puts.get()..self.puts.get() + bytes / self.value_bytes as u64, None).await
    }

    pub(super) const fn written_bytes(&self) -> u64 {
        self.puts.get() * self.value_bytes as u64
    }

    /// Writes `bytes` to random keys of the first `range` bytes of the store, at `rate` bytes a
    /// second or as fast as possible.
    pub(super) async fn overwrite(
        &self,
        range: u64,
        bytes: u64,
        rate: Option<u32>,
    ) -> Result<(), BenchError> {
        let ([keys, puts], mut state) = ([range, bytes].map(|it| it / self.value_bytes as u64), 1);
        self.write((0..puts).map(|_| random(&mut state) % keys), rate).await
    }

    /// Overwrites at this rate until `event` ends.
    pub(super) async fn beside<T>(
        &self,
        range: u64,
        rate: u32,
        event: impl Future<Output = Result<T, BenchError>>,
    ) -> Result<T, BenchError> {
        tokio::select! {
            Err(error) = self.overwrite(range, u64::MAX, Some(rate)) => Err(error),
            result = event => result,
        }
    }

    async fn write(
        &self,
        keys: impl Iterator<Item = u64>,
        rate: Option<u32>,
    ) -> Result<(), BenchError> {
        let pause = rate.map(|rate| Duration::from_secs(self.value_bytes as u64) / rate);
        let (mut calls, mut due, mut state) = (JoinSet::new(), now(), self.puts.get() + 1);
        let written = async {
            for key in keys {
                if let Some(pause) = pause {
                    due += pause;
                    sleep_until(due.into()).await;
                }
                if calls.len() >= CALLS_MAX {
                    calls.join_next().await.transpose()?.transpose()?;
                }
                let key = key_of(key).into();
                let value = self.values.take(self.value_bytes, &mut state);
                self.puts.set(self.puts.get() + 1);
                let compacts =
                    self.puts.get().is_multiple_of(COMPACTION_BYTES / self.value_bytes as u64);
                let put = PutRequest { key, value, ..PutRequest::default() };
                calls.spawn(call(self.kv.clone(), put, compacts));
            }
            calls.join_all().await.into_iter().collect::<io::Result<()>>()
        };
        written.await.map_err(BenchError::server("take all writes"))
    }
}

pub(super) fn key_of(number: u64) -> String {
    format!("/registry/objects/{number:012}")
}

async fn call(mut kv: KvClient<Channel>, put: PutRequest, compacts: bool) -> io::Result<()> {
    let header = kv.put(put).await.map_err(io::Error::other)?.into_inner().header;
    if let Some(header) = header.filter(|_| compacts) {
        let request = CompactionRequest { revision: header.revision, physical: false };
        kv.compact(request).await.map_err(io::Error::other)?;
    }
    Ok(())
}
