//! Fuzz targets for every decoder of untrusted bytes.
//!
//! A disk rots, a peer may be mad, and a file may come from anywhere. A [`Target`] is a door
//! through which such bytes come in, with what must hold whatever they are: no panic, no memory
//! beyond what the bytes justify, and what is accepted is good for use. A target is a plain
//! function, so that two can call it:
//!
//! * the fuzzer in the folder `fuzz`, which looks for new ways through the code for as long as it
//!   is let;
//! * the test `corpus` of this crate, which takes every file that the fuzzer has found worth
//!   keeping, and some changes of each, in every `cargo test`.
//!
//! Most bytes end at a checksum. So inputs describe what is behind it, and the target computes the
//! checksums: see `wal/recipe.rs`.
//!
//! `docs/evidence/TESTING.md` says how to run it and what was found. Read next: `wal.rs`,
//! `codec.rs`.

mod codec;
mod etcd;
mod http2;
mod input;
mod snapshot;
mod wal;
mod wire;

use std::collections::BTreeMap;
use std::path::PathBuf;

/// What a disk holds, by path.
type Files = BTreeMap<PathBuf, Vec<u8>>;

/// A fuzz target: a decoder or a component that gets untrusted input, with the properties that must
/// hold.
#[derive(Clone, Copy, Debug)]
pub struct Target {
    /// The name of the fuzzer's program and of the directory with its corpus.
    pub name: &'static str,
    /// Runs the target on an input. Panics if a property is violated.
    pub run: fn(&[u8]),
    /// Initial inputs, each with a name.
    pub seeds: fn() -> Vec<(String, Vec<u8>)>,
}

/// Recovery of a write-ahead log.
pub const WAL: Target = Target { name: "wal", run: wal::run, seeds: wal::seeds::all };

/// Snapshots on a disk and from a peer.
pub const SNAPSHOT: Target =
    Target { name: "snapshot", run: snapshot::run, seeds: snapshot::seeds };

/// Connections of peers.
pub const WIRE: Target = Target { name: "wire", run: wire::run, seeds: wire::seeds };

/// Messages, memberships and entries.
pub const CODEC: Target = Target { name: "codec", run: codec::run, seeds: codec::seeds };

/// Connections of HTTP/2 clients.
pub const HTTP2: Target = Target { name: "http2", run: http2::run, seeds: http2::seeds };

/// Databases and logs of etcd.
pub const ETCD: Target = Target { name: "etcd", run: etcd::run, seeds: etcd::seeds };

/// Every target.
pub const TARGETS: [Target; 6] = [WAL, SNAPSHOT, WIRE, CODEC, HTTP2, ETCD];
