//! Connections between peers. See `raft_fuzz::WIRE`.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| (raft_fuzz::WIRE.run)(input));
