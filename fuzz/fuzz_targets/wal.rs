//! Recovery of a write-ahead log. See `raft_fuzz::WAL`.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| (raft_fuzz::WAL.run)(input));
