//! The traits behind which the measured logs and libraries run, ours and the peers'.
//!
//! * An append returns when the entries are durable.
//! * All logs get the same payloads, file system and thread.
//!
//! Where a setting differs from a peer's defaults, the module of that peer and
//! `bench/peers/README.md` say so.

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;

use crate::error::BenchError;
use crate::payloads::Sample;
use crate::statistics::Slice;

mod bare;
mod ours;

pub(crate) use self::bare::Bare;
pub use self::bare::BareFile;
pub(crate) use self::ours::{Ours, OursConcurrent};

/// A log that is written by one thread.
pub trait MeasuredLog {
    /// Appends one entry per payload; all are durable on return.
    ///
    /// # Errors
    ///
    /// The error of the log.
    fn append(&mut self, payloads: &[Sample]) -> Result<(), BenchError>;

    /// Does maintenance between two appends. Its time counts in means and rates, but not in the
    /// latency of an append.
    ///
    /// # Errors
    ///
    /// The error of the log.
    fn rest(&mut self) -> Result<(), BenchError> {
        Ok(())
    }

    /// Forgets all entries but the last, as after a snapshot. Not measured.
    ///
    /// # Errors
    ///
    /// The error of the log.
    fn compact(&mut self) -> Result<(), BenchError>;

    /// Reads all entries of the log and returns their number.
    ///
    /// # Errors
    ///
    /// The error of the log.
    fn read_all(&mut self) -> Result<u64, BenchError>;
}

/// A log that many threads write, each one entry at a time.
pub trait ConcurrentLog {
    /// Lets every appender append until the time is over; returns the number of durable entries,
    /// the time, and the latencies.
    ///
    /// # Errors
    ///
    /// The error of the log.
    fn run(&mut self, load: &ConcurrentLoad) -> Result<Slice, BenchError>;

    /// Forgets all entries but the last of each appender. Not measured.
    ///
    /// # Errors
    ///
    /// The error of the log.
    fn compact(&mut self) -> Result<(), BenchError>;
}

/// The load of many appending threads.
#[derive(Clone, Debug)]
pub struct ConcurrentLoad {
    /// Duration of the measurement.
    pub length: Duration,
    /// The entry that each of them appends repeatedly.
    pub payload: Sample,
}

/// Opens or creates the log in a directory. The returned log is ready for appends and reads.
pub type Open = fn(&Path) -> Result<Box<dyn MeasuredLog>, BenchError>;

/// Opens the log in a directory for the given number of concurrent appenders.
pub type OpenConcurrent = fn(&Path, u64) -> Result<Box<dyn ConcurrentLog>, BenchError>;

/// Three nodes in this process, and clients that propose to them.
pub trait Cluster {
    /// Lets every client propose one command after the other until the time is over.
    ///
    /// # Errors
    ///
    /// The error of the cluster.
    fn run(&mut self, load: &ClientLoad) -> Result<Slice, BenchError>;
}

/// The load of the clients of a cluster.
#[derive(Clone, Debug)]
pub struct ClientLoad {
    /// Number of clients. Each waits for its answer before the next proposal.
    pub clients: usize,
    /// Duration of the measurement.
    pub length: Duration,
    /// The command that each of them proposes repeatedly.
    pub command: Bytes,
    /// How many commands a client proposes in one call.
    pub batch: usize,
}

/// Starts three nodes in this process and waits for a leader. With a directory, a command is
/// durable there before it is acknowledged; without one, everything is in memory.
pub type OpenCluster = fn(Option<&Path>) -> Result<Box<dyn Cluster>, BenchError>;

/// Another consensus library.
#[derive(Clone, Copy, Debug)]
pub struct Library {
    /// Its name.
    pub name: &'static str,
    /// The version that was built.
    pub version: &'static str,
    /// Starts three nodes.
    pub open: OpenCluster,
    /// Whether to skip it in memory, where it does not differ from another entry of the list.
    pub needs_disk: bool,
    /// Whether its clients can propose several commands in one call.
    pub takes_batches: bool,
}

/// Starts three nodes with logs in a directory, which replicate [`Notes`](crate::Notes) under this
/// load. The bytes of a load's command become the text of a typed one.
pub type OpenTyped = fn(&Path, &ClientLoad) -> Result<Box<dyn Cluster>, BenchError>;

/// Another consensus library, with typed commands.
#[derive(Clone, Copy, Debug)]
pub struct TypedLibrary {
    /// Its name.
    pub name: &'static str,
    /// The ways to set it up, with their names. Each load is measured with the fastest.
    pub setups: &'static [(&'static str, OpenTyped)],
}

/// Another log.
#[derive(Clone, Copy, Debug)]
pub struct Peer {
    /// Its name.
    pub name: &'static str,
    /// The version that was built.
    pub version: &'static str,
    /// Opens it for one thread.
    pub open: Open,
    /// Opens it for many threads, if it supports them.
    pub open_concurrent: Option<OpenConcurrent>,
}

/// The peers that are linked into this program.
#[derive(Clone, Debug, Default)]
pub struct Peers {
    /// The libraries that replicate a state machine.
    pub libraries: Vec<Library>,
    /// The libraries that replicate a typed state.
    pub typed: Vec<TypedLibrary>,
    /// The log of `TiKV`, against which the targets are set.
    pub raft_engine: Option<Peer>,
    /// The log of Databend's meta service.
    pub raft_log: Option<Peer>,
    /// The SQLite of the examples. It is linked beside its peer, so that both have one version.
    pub our_sqlite: Option<OpenCluster>,
}
