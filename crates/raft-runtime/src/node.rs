//! Starts and stops a node with one group or many, and moves groups between nodes.

pub(crate) mod builder;
pub(crate) mod group_host;
pub(crate) mod open;
pub(crate) mod placement;
pub(crate) mod resources;
