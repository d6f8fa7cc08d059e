//! How the times of backups and of a start grow with the store.
//!
//! The speed of a machine drifts more between two runs than the sizes differ for each byte. So a
//! large and a small store send their backups in one run, in short turns.

use std::io;
use std::time::Duration;

use raft_api::etcdserverpb::SnapshotResponse;
use raft_api::tonic::Streaming;

use super::Found;
use super::memory::{begin_backup, restart};
use crate::clock::now;
use crate::error::BenchError;
use crate::members::Members;

/// The large store has this many times the data of the small one.
pub(super) const FACTOR: u32 = 10;

/// Both caches hold the same share of their store: 512 MiB of 30 GiB.
pub(super) const CACHED_ONE_IN: u64 = 60;

/// A turn is long beside what a member prepares while it waits, and short beside the minute after
/// which it gives up on its client.
const TURN_BYTES: usize = 256 << 20;

/// The backups that one member sends, one after another.
struct Backups<'a> {
    members: &'a Members,
    /// Those that have not ended.
    left: u32,
    stream: Option<Streaming<SnapshotResponse>>,
    took: Duration,
}

impl Backups<'_> {
    async fn take_turn(&mut self, format: &'static str) -> io::Result<()> {
        let (began, mut bytes) = (now(), 0);
        while self.left > 0 && bytes < TURN_BYTES {
            let Some(stream) = &mut self.stream else {
                self.stream = Some(begin_backup(self.members, format).await?);
                continue;
            };
            if let Some(message) = stream.message().await.map_err(io::Error::other)? {
                bytes += message.blob.len();
            } else {
                (self.stream, self.left) = (None, self.left - 1);
            }
        }
        self.took += began.elapsed();
        Ok(())
    }
}

/// Returns the seconds of one backup of each store. Both send as many bytes.
async fn back_up(stores: [&Members; 2], format: &'static str) -> io::Result<[f64; 2]> {
    let backups = |members, left| Backups { members, left, stream: None, took: Duration::ZERO };
    let (mut large, mut small) = (backups(stores[0], 1), backups(stores[1], FACTOR));
    while large.left + small.left > 0 {
        large.take_turn(format).await?;
        small.take_turn(format).await?;
    }
    Ok([large.took, small.took / FACTOR].map(|it| it.as_secs_f64()))
}

pub(super) async fn compare(large: &mut Members, small: &mut Members) -> Result<Found, BenchError> {
    let both = async |format| {
        back_up([&*large, &*small], format).await.map_err(BenchError::server("send a backup"))
    };
    let (etcd, own) = (both("etcd").await?, both("raftd").await?);
    let start = [restart(large).await?, restart(small).await?];
    let growth = |[large, small]: [f64; 2]| large / small / f64::from(FACTOR);
    Ok(vec![
        ("backup in etcd's format, large store", "s", etcd[0]),
        ("backup in etcd's format, for each byte against the small one", "times", growth(etcd)),
        ("backup in its own format, large store", "s", own[0]),
        ("backup in its own format, for each byte against the small one", "times", growth(own)),
        ("start after a kill, large store", "s", start[0]),
        ("start after a kill, for each byte against the small one", "times", growth(start)),
    ])
}
