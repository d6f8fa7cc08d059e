//! What hosts of many groups decide, without I/O, so that the simulator can run it. It is no stable
//! API.

mod catalog;

pub use self::catalog::{Catalog, Fact, GroupFact, Replacement, SplitFact, Standing};
