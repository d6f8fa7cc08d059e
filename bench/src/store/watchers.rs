//! Many watches, and the time until each has its event.

use std::io;
use std::time::Duration;

use tokio::task::JoinSet;

use super::clients::{name_of, put};
use crate::clock::now;
use crate::connection::Connection;
use crate::members::Members;
use crate::wire::{field, number_of};

/// Watches over a number of connections.
pub(super) struct Watchers {
    streams: Vec<Stream>,
    /// The keys that they watch.
    keys: u32,
}

/// The watches of one connection.
struct Stream {
    connection: Connection,
    call: u32,
    /// Bytes of messages that are not complete yet.
    input: Vec<u8>,
    watches: u32,
}

/// Watches on each connection.
const WATCHES: u32 = 1000;

/// Watches that are created before their responses are read. Their requests fit into the initial
/// flow-control window.
const STEP: u32 = 400;

/// Events written in a transaction.
const EVENTS: u32 = 100;

impl Watchers {
    /// Creates `count` watches, each on a key of its own, or all on one key if `is_one`.
    pub(super) async fn open(members: &Members, count: u32, is_one: bool) -> io::Result<Self> {
        let mut streams = Vec::new();
        for first in (0..count).step_by(WATCHES as usize) {
            let mut connection = members.connect(0).await?;
            let call = connection.open("/etcdserverpb.Watch/Watch").await?;
            let watches = WATCHES.min(count - first);
            let mut opened = Stream { connection, call, input: Vec::new(), watches };
            for step in (0..watches).step_by(STEP as usize) {
                let step = step..(step + STEP).min(watches);
                let asked = step.len();
                for watch in step {
                    let key = if is_one { 0 } else { first + watch };
                    let create = field(1, &field(1, name_of(key).as_bytes()));
                    opened.connection.send(call, 0, &create).await?;
                }
                opened.read(asked, CREATED).await?;
            }
            streams.push(opened);
        }
        Ok(Self { streams, keys: if is_one { 1 } else { count } })
    }

    /// Puts each watched key once, and returns the time until every watch has its event.
    pub(super) async fn round(&mut self, members: &Members) -> io::Result<Duration> {
        let (began, keys) = (now(), self.keys);
        let mut reading = JoinSet::new();
        for mut stream in self.streams.drain(..) {
            reading.spawn(async move {
                stream.read(stream.watches as usize, EVENT).await?;
                Ok::<_, io::Error>(stream)
            });
        }
        let mut writer = members.connect(0).await?;
        for first in (0..keys).step_by(EVENTS as usize) {
            let names = (first..(first + EVENTS).min(keys)).map(name_of);
            let puts: Vec<u8> = names.flat_map(|name| put(&name, &[b'v'; 100], 0)).collect();
            writer.call("/etcdserverpb.KV/Txn", &puts).await?;
        }
        while let Some(stream) = reading.join_next().await {
            self.streams.push(stream.map_err(io::Error::other)??);
        }
        Ok(began.elapsed())
    }
}

/// The field numbers of `created` and `events` in a `WatchResponse`.
const CREATED: u64 = 3;
const EVENT: u64 = 11;

impl Stream {
    /// Reads until `count` responses had the field `wanted`.
    async fn read(&mut self, mut count: usize, wanted: u64) -> io::Result<()> {
        while count > 0 {
            while let Some((head, rest)) = self.input.split_first_chunk::<5>() {
                let [_, len @ ..] = *head;
                let len = u32::from_be_bytes(len) as usize;
                let Some(message) = rest.get(..len) else { break };
                count -= usize::from(number_of(message, wanted) > 0);
                self.input.drain(..5 + len);
            }
            if count > 0 {
                let more = self.connection.next_data(self.call).await?;
                self.input.extend(more.ok_or(io::ErrorKind::UnexpectedEof)?);
            }
        }
        Ok(())
    }
}
