//! The baseline: what the disk, loopback and CPU of this machine can do at best. Reports call it
//! `floor`.
//!
//! * [`measure`] times the three one by one. Every report has these figures.
//! * [`BASELINE`] commits entries with no other work: a leader sends an entry to two followers,
//!   syncs it meanwhile, and waits for the first acknowledgement. No protocol on this machine
//!   answers a single client sooner.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::path::Path;
use std::time::Duration;

use raft_core::Checksum;
use serde_json::{Value, json};

use crate::clock::now;
use crate::error::BenchError;
use crate::histogram::Histogram;
use crate::implementation::{BareFile, ClientLoad, Cluster, Library};
use crate::probe::Probe;
use crate::process::scratch;
use crate::statistics::{Slice, median};

/// The baseline for a group of three.
pub(crate) const BASELINE: Library = Library {
    name: "floor",
    version: env!("CARGO_PKG_VERSION"),
    open,
    needs_disk: true,
    takes_batches: false,
};

/// Times a sync, a round trip and a checksum, in less than a tenth of a second.
pub(crate) fn measure(directory: &Path) -> Result<Value, BenchError> {
    let directory = scratch(directory)?;
    Ok(json!({
        "page_and_sync_us": Probe::new(directory.path())?.measure()?,
        "loopback_us": round_trip_us()?,
        "checksum_of_1_kib_ns": checksum_ns(),
    }))
}

/// Times a datagram to another thread and back, which takes two wake-ups.
fn round_trip_us() -> Result<f64, BenchError> {
    let (here, there) = (socket()?, socket()?);
    let (from, to) = (address(&here)?, address(&there)?);
    std::thread::spawn(move || {
        let mut byte = [0];
        while there.recv(&mut byte).is_ok_and(|len| len > 0) && there.send_to(&byte, from).is_ok() {
        }
    });
    let mut times = Vec::new();
    for _ in 0..ROUND_TRIPS {
        let began = now();
        here.send_to(&[1], to).and_then(|_| here.recv(&mut [0])).map_err(LOOPBACK)?;
        times.push((now() - began).as_secs_f64() * 1e6);
    }
    here.send_to(&[], to).map_err(LOOPBACK)?;
    Ok(median(times))
}

const ROUND_TRIPS: usize = 500;

/// Times the checksum of 1 KiB, as a measure of the CPU.
fn checksum_ns() -> f64 {
    let bytes = [0x5a; 1024];
    let times = (0..100).map(|_| {
        let began = now();
        let sum = (0..10).fold(Checksum::default(), |sum, _| sum.extend(&bytes));
        std::hint::black_box(sum);
        (now() - began).as_secs_f64() * 1e9 / 10.0
    });
    median(times)
}

const LOOPBACK: fn(std::io::Error) -> BenchError = |error| BenchError::server("reach")(error);

fn socket() -> Result<UdpSocket, BenchError> {
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).map_err(LOOPBACK)?;
    // Datagrams on loopback are only lost if they are not received.
    socket.set_read_timeout(Some(Duration::from_secs(10))).map_err(LOOPBACK)?;
    Ok(socket)
}

fn address(socket: &UdpSocket) -> Result<SocketAddr, BenchError> {
    socket.local_addr().map_err(LOOPBACK)
}

/// The leader of the group; its followers have threads of their own.
struct Leader {
    socket: UdpSocket,
    followers: Vec<SocketAddr>,
    disk: BareFile,
    /// The number of the newest entry.
    number: u64,
}

fn open(directory: Option<&Path>) -> Result<Box<dyn Cluster>, BenchError> {
    let directory = directory.expect("the baseline needs a disk");
    let socket = socket()?;
    let leader = address(&socket)?;
    let mut followers = Vec::new();
    for number in 1..=2 {
        let (own, disk) = (self::socket()?, BareFile::create(&directory.join(number.to_string()))?);
        followers.push(address(&own)?);
        std::thread::spawn(move || follow(&own, leader, disk));
    }
    let disk = BareFile::create(&directory.join("leader"))?;
    Ok(Box::new(Leader { socket, followers, disk, number: 0 }))
}

/// Syncs and acknowledges each entry until an empty one arrives.
fn follow(socket: &UdpSocket, leader: SocketAddr, mut disk: BareFile) {
    let mut entry = [0; ENTRY_BYTES_MAX];
    loop {
        let len = match socket.recv(&mut entry) {
            Ok(0) => return,
            Ok(len) => len,
            // There was no request for a while.
            Err(_) => continue,
        };
        disk.buffer().extend_from_slice(&entry[..len]);
        disk.sync().expect("the disk takes it");
        if socket.send_to(&entry[..NUMBER_BYTES], leader).is_err() {
            return;
        }
    }
}

const NUMBER_BYTES: usize = 8;
const ENTRY_BYTES_MAX: usize = 4096;

impl Leader {
    fn commit(&mut self, command: &[u8]) -> Result<(), BenchError> {
        self.number += 1;
        let mut entry = self.number.to_le_bytes().to_vec();
        entry.extend_from_slice(command);
        for follower in &self.followers {
            self.socket.send_to(&entry, follower).map_err(LOOPBACK)?;
        }
        self.disk.buffer().extend_from_slice(&entry);
        self.disk.sync()?;
        let mut number = [0; NUMBER_BYTES];
        while u64::from_le_bytes(number) != self.number {
            self.socket.recv(&mut number).map_err(LOOPBACK)?;
        }
        Ok(())
    }
}

impl Cluster for Leader {
    /// Runs one client, whatever number `load` asks for.
    fn run(&mut self, load: &ClientLoad) -> Result<Slice, BenchError> {
        let (began, mut times) = (now(), Histogram::default());
        let mut before = began;
        while before - began < load.length {
            self.commit(&load.command)?;
            let after = now();
            times.record(after - before);
            before = after;
        }
        Ok(Slice { entries: times.count(), took: before - began, times, ..Slice::default() })
    }
}

impl Drop for Leader {
    fn drop(&mut self) {
        for follower in &self.followers {
            // An empty datagram stops a follower. One that misses it ends with the process.
            let _ = self.socket.send_to(&[], follower);
        }
    }
}
