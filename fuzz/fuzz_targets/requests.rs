//! Requests between hosts. See `raft_fuzz::REQUESTS`.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| (raft_fuzz::REQUESTS.run)(input));
