//! Requests of remote clients. See `raft_fuzz::CLIENT`.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| (raft_fuzz::CLIENT.run)(input));
