//! The files of continuous backups. See `raft_fuzz::ARCHIVE`.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| (raft_fuzz::ARCHIVE.run)(input));
