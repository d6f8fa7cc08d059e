//! HTTP/2 frames from a client. See `raft_fuzz::HTTP2`.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| (raft_fuzz::HTTP2.run)(input));
