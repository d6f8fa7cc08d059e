//! Continuous backups: full backups, and the committed commands between them, in a directory or a
//! bucket.
//!
//! # The contract
//!
//! * **The store is the catalogue.** Each file is named by its history and by the entry at its end.
//!   A file is written once, and read back.
//! * **Overlaps are harmless, gaps are refused.** Two leaders may write the same entries.
//! * **A restore needs no clock and no server.** It applies the commands to a full backup, and
//!   compares the revision after each.
//! * **A writer touches one history**, so a new cluster leaves the backups of an old one alone.
//!
//! # Map
//!
//! `tail.rs` the newest commands of a member, in memory · `writer.rs` brings them to the store ·
//! `piece.rs` the files and their names · `catalogue.rs` what they cover · `archive.rs` reads and
//! writes them · `restore.rs` · `store.rs` · `encryption.rs`. The format is described in
//! `docs/internals/SNAPSHOT_FORMAT.md`.
//!
//! # Caveats
//!
//! Every call blocks its thread. Buckets need the feature `s3`, encryption the feature `age`.

mod archive;
mod catalogue;
mod encryption;
mod error;
mod piece;
mod restore;
mod store;
mod tail;
mod writer;

pub use self::archive::{Archive, History, Retention};
pub use self::catalogue::{Catalogue, Span};
pub use self::encryption::{Identities, Recipients};
pub use self::error::Error;
pub use self::piece::{Piece, Position, format_time, parse_time};
pub use self::restore::{Replay, Replayed, Target};
pub use self::store::{Content, Location, Store};
pub use self::tail::Tail;
pub use self::writer::{Cause, Writer};

/// The example of the README is tested.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
