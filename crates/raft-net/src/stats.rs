//! Statistics of a transport.

use std::collections::BTreeMap;
use std::time::Duration;

use raft_core::{FetchOutcome, Incarnation, NodeId, Usage};

use crate::hello::Refusal;

/// The statistics of a transport since its creation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NetStats {
    /// Statistics by node, for nodes in the peer list and nodes that connected.
    pub peers: BTreeMap<NodeId, PeerStats>,
    /// Number of accepted connections, counted before the handshake.
    pub accepted: u64,
    /// Errors on connections that were closed before the handshake identified the node.
    pub strangers: Faults,
    /// Handshakes that this node refused, by the refused node (for at most 64 nodes).
    pub refused: BTreeMap<NodeId, RefusalCount>,
    /// Bytes of votes, heartbeats and responses in the inbox, and the limit.
    pub inbox_control: Usage,
    /// Bytes of entries and commands in the inbox, and the limit.
    pub inbox_bulk: Usage,
    /// Snapshot transfers from and to this node.
    pub snapshots: SnapshotStats,
}

/// Statistics of snapshot transfers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SnapshotStats {
    /// Chunks fetched from other nodes.
    pub fetched: Chunks,
    /// Chunks served to other nodes.
    pub served: Chunks,
    /// Chunks that were corrupted or not the requested ones, and were requested again.
    pub damaged: u64,
    /// Fetches that this node started.
    pub begun: u64,
    /// Fetches that were completed.
    pub complete: u64,
    /// Fetches that were interrupted.
    pub broken: u64,
    /// Fetches that failed because the other node no longer had the snapshot.
    pub gone: u64,
    /// Fetches that failed because this node could not store a chunk.
    pub failed: u64,
    /// Nodes that are currently fetching from this one.
    pub serving: u64,
    /// Requests refused because of the limit of concurrent transfers.
    pub busy: u64,
    /// Requests for a snapshot that this node no longer has.
    pub missed: u64,
    /// Requests for a chunk that could not be read, or is too large to send.
    pub unreadable: u64,
}

impl SnapshotStats {
    /// Fetches of this node that are in progress.
    pub const fn fetching(&self) -> u64 {
        self.begun - self.complete - self.broken - self.gone - self.failed
    }

    pub(crate) const fn end(&mut self, outcome: &FetchOutcome) {
        match outcome {
            FetchOutcome::Complete => self.complete += 1,
            FetchOutcome::Broken => self.broken += 1,
            FetchOutcome::Gone => self.gone += 1,
            FetchOutcome::Failed(_) => self.failed += 1,
        }
    }
}

/// A number of chunks and their size.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Chunks {
    /// Number of chunks, manifests included.
    pub chunks: u64,
    /// Their stored size in bytes.
    pub bytes: u64,
}

impl Chunks {
    /// Counts one chunk.
    pub(crate) const fn add(&mut self, bytes: u64) {
        self.chunks += 1;
        self.bytes += bytes;
    }
}

/// Statistics of one node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerStats {
    /// Whether there is a connection to the node.
    pub is_connected: bool,
    /// The incarnation from its last handshake.
    pub incarnation: Option<Incarnation>,
    /// Messages sent to it.
    pub sent: Traffic,
    /// Messages received from it.
    pub received: Traffic,
    /// Queued bytes of votes, heartbeats and responses, and the limit.
    pub queued_control: Usage,
    /// Queued bytes of entries and commands, and the limit.
    pub queued_bulk: Usage,
    /// Messages to it that were dropped, by reason.
    pub dropped: Dropped,
    /// Errors on connections from and to it.
    pub faults: Faults,
    /// Number of connections established to it.
    pub connects: u64,
    /// Number of established connections that were lost.
    pub breaks: u64,
    /// The last refusal from this node, and the number of refusals. Cleared when the node accepts a
    /// connection.
    ///
    /// When the node becomes unreachable, a refusal is kept only if it was about the incarnation
    /// (disk ID), because the node's membership still records a different disk. Other refusals may
    /// have come from a different process at the same address.
    pub refused_by: Option<RefusalCount>,
    /// Round-trip times of pings.
    pub round_trips: RoundTrips,
}

/// A number of messages and their size.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    /// Number of messages.
    pub messages: u64,
    /// Their size in bytes, including framing.
    pub bytes: u64,
}

impl Traffic {
    /// Counts one message.
    pub(crate) const fn add(&mut self, bytes: u64) {
        self.messages += 1;
        self.bytes += bytes;
    }
}

/// Messages that were dropped before they were sent, by reason.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Dropped {
    /// The queue was full.
    pub full: u64,
    /// There was no connection to the node.
    pub down: u64,
    /// The message exceeded the maximum size of a frame.
    pub too_large: u64,
    /// The connection was lost while the message was queued.
    pub broken: u64,
}

/// The last refusal and the number of refusals.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RefusalCount {
    /// The last refusal.
    pub last: Refusal,
    /// The number of refusals, for any reason.
    pub times: u64,
}

impl RefusalCount {
    /// Counts one more.
    pub(crate) fn again(before: Option<Self>, refusal: Refusal) -> Self {
        Self { last: refusal, times: before.map_or(0, |before| before.times) + 1 }
    }
}

/// The kinds of errors on a connection. Each of them closes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Fault {
    /// The remote side uses a different protocol.
    NotRaft,
    /// The remote side uses plaintext, but this side requires TLS.
    Plaintext,
    /// The remote side uses TLS, but this side uses plaintext.
    Encrypted,
    /// A certificate is missing or was rejected.
    Certificate,
    /// The TLS handshake failed for another reason, such as a version mismatch.
    Tls,
    /// The connection was closed during the handshake.
    Truncated,
    /// No data was received within the time limit.
    Silent,
    /// A frame has a different protocol version than was negotiated.
    Version,
    /// A frame has an invalid checksum.
    Checksum,
    /// A frame has an unknown or unexpected kind.
    Kind,
    /// A frame exceeds the size limit.
    Oversize,
    /// The body of a frame cannot be decoded.
    Malformed,
    /// A message has the wrong sender, receiver or class.
    Misplaced,
}

impl Fault {
    /// All kinds of errors.
    pub const ALL: [Self; 13] = [
        Self::NotRaft,
        Self::Plaintext,
        Self::Encrypted,
        Self::Certificate,
        Self::Tls,
        Self::Truncated,
        Self::Silent,
        Self::Version,
        Self::Checksum,
        Self::Kind,
        Self::Oversize,
        Self::Malformed,
        Self::Misplaced,
    ];

    /// The name, for metrics.
    pub const fn name(self) -> &'static str {
        match self {
            Self::NotRaft => "not_raft",
            Self::Plaintext => "plaintext",
            Self::Encrypted => "encrypted",
            Self::Certificate => "certificate",
            Self::Tls => "tls",
            Self::Truncated => "truncated",
            Self::Silent => "silent",
            Self::Version => "version",
            Self::Checksum => "checksum",
            Self::Kind => "kind",
            Self::Oversize => "oversize",
            Self::Malformed => "malformed",
            Self::Misplaced => "misplaced",
        }
    }
}

/// Number of errors by kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Faults([u64; Fault::ALL.len()]);

impl Faults {
    /// The number of errors of this kind.
    pub const fn count(&self, fault: Fault) -> u64 {
        self.0[fault as usize]
    }

    /// The number of all errors.
    pub fn total(&self) -> u64 {
        self.0.iter().sum()
    }

    pub(crate) const fn add(&mut self, fault: Fault) {
        self.0[fault as usize] += 1;
    }
}

/// A histogram of round-trip times: bucket `n` counts those below 2ⁿ µs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RoundTrips {
    buckets: [u64; Self::BUCKETS],
    total: Duration,
}

impl RoundTrips {
    /// Number of buckets. The last one also counts round trips above 33 s.
    pub const BUCKETS: usize = 26;

    /// Upper bounds of all buckets except the last.
    pub const BOUNDS: [Duration; Self::BUCKETS - 1] = {
        let mut bounds = [Duration::from_micros(1); Self::BUCKETS - 1];
        let mut bucket = 1;
        while bucket < bounds.len() {
            bounds[bucket] = Duration::from_micros(1 << bucket);
            bucket += 1;
        }
        bounds
    };

    /// The number of round trips.
    pub fn count(&self) -> u64 {
        self.buckets.iter().sum()
    }

    /// The sum of all round trips.
    pub const fn total(&self) -> Duration {
        self.total
    }

    /// The counts, by bucket.
    pub const fn buckets(&self) -> &[u64; Self::BUCKETS] {
        &self.buckets
    }

    /// Returns a duration that at least `percent` percent of round trips didn't exceed, or `None`
    /// if none were recorded.
    pub fn percentile(&self, percent: u8) -> Option<Duration> {
        let wanted = (self.count() * u64::from(percent.min(100))).div_ceil(100).max(1);
        let mut seen = 0;
        for (bucket, count) in self.buckets.iter().enumerate() {
            seen += count;
            if seen >= wanted {
                return Some(Duration::from_micros(1 << bucket));
            }
        }
        None
    }

    /// Records one round trip.
    pub fn add(&mut self, round_trip: Duration) {
        let micros = u64::try_from(round_trip.as_micros()).unwrap_or(u64::MAX);
        let bucket = (u64::BITS - micros.leading_zeros()) as usize;
        self.buckets[bucket.min(Self::BUCKETS - 1)] += 1;
        self.total = self.total.saturating_add(round_trip);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A round trip is counted in the first bucket with a higher bound, and a percentile is the
    /// bound of the bucket that reaches it.
    #[test]
    fn round_trips_fall_into_doubling_buckets() {
        let mut trips = RoundTrips::default();
        assert_eq!(trips.percentile(50), None);
        for micros in [0, 1, 3, 100, 1 << 40] {
            trips.add(Duration::from_micros(micros));
        }
        assert_eq!(trips.count(), 5);
        assert_eq!(&trips.buckets()[..3], &[1, 1, 1]);
        assert_eq!(trips.percentile(60), Some(Duration::from_micros(4)));
        assert_eq!(trips.percentile(80), Some(Duration::from_micros(128)));
        assert_eq!(trips.buckets()[RoundTrips::BUCKETS - 1], 1, "the longest are not lost");
    }
}
