//! The commands that a group has applied, as a stream: for an index, a cache or a copy elsewhere.
//!
//! Changes are read from the log, so a consumer holds back neither writes nor compaction.
//! `docs/library/clients.md` has the rules.

mod changes;
mod local;
mod page;
mod position;

pub(crate) use self::changes::PageFuture;
pub use self::changes::{Change, Changes, FeedError};
pub use self::position::Position;
