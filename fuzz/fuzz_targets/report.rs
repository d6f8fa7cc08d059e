//! The reports of replicas. See `raft_fuzz::REPORT`.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| (raft_fuzz::REPORT.run)(input));
