//! Starts and stops a node: its storage, its threads, and its only group if it has just one.

pub(crate) mod builder;
mod directory;
pub(crate) mod open;
pub(crate) mod resources;
pub(crate) mod start;
