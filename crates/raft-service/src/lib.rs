//! Runs a replicated state machine as a production service.

pub mod backups;
