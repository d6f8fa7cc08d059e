//! A multi-version key-value store as a pure state machine, with the semantics of etcd v3.
//!
//! # Contract
//!
//! The store is deterministic: the same commands give the same answers and the same state, byte by
//! byte. It uses no clock, no random numbers and no settings of a node. A command either changes
//! the store or fails; invalid bytes in a log cannot corrupt it. The store does not depend on
//! protobuf or gRPC: a server converts etcd's messages to [`Command`]s, and [`RequestError`]s to
//! etcd's codes.
//!
//! # Example
//!
//! ```
//! use raft_core::{EntryId, StateMachine};
//! use raft_kv::{
//!     Command, Compare, CompareResult, CompareTarget, KvStore, Limits, PutRequest, RequestOp,
//!     Response, TxnRequest, decode_answer,
//! };
//!
//! // Create the key, but only if it does not exist.
//! let create = Command::Txn(TxnRequest {
//!     compare: vec![Compare {
//!         key: b"job/1",
//!         range_end: b"",
//!         result: CompareResult::Equal,
//!         target: CompareTarget::Mod(0),
//!     }],
//!     success: vec![RequestOp::Put(PutRequest {
//!         key: b"job/1",
//!         value: b"mine",
//!         ..PutRequest::default()
//!     })],
//!     failure: vec![],
//! });
//! create.validate(&Limits::default())?; // before the log
//!
//! let mut store = KvStore::new();
//! for expected in [true, false] {
//!     let answer = store.apply(EntryId::ZERO, &create.encode())?; // after it, on each node
//!     match decode_answer(&answer)?? {
//!         Response::Txn(txn) => assert_eq!(txn.succeeded, expected),
//!         other => panic!("{other:?}"),
//!     }
//! }
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Map
//!
//! | file | what |
//! |---|---|
//! | `command.rs`, `response.rs` | requests and answers: types, bytes |
//! | `validate.rs` | what is refused before the log |
//! | `store.rs`, `shared.rs` | [`KvStore`], the state machine; [`SharedStore`], read by a server |
//! | `shared/serving.rs` | what `raftd` needs to bound the cost of requests |
//! | `values.rs`, `shared/files.rs` | how `raftd` keeps large values in files |
//! | `store/copy.rs` | revisions and leases of another store, taken as they are |
//! | `mvcc.rs`, `mvcc/*` | the multi-version map: index, history, reads, writes, compaction |
//! | `auth.rs`, `auth/*` | users, roles and permissions |
//! | `lease.rs` | keys that are deleted unless a client renews their lease |
//! | `snapshot.rs`, `snapshot/*`, `digest.rs` | the state as a stream and as a number |
//! | `import.rs`, `export.rs` | the state in the order of revisions, for files of other systems |
//!
//! # The main decision
//!
//! The newest version of each key is in an index of shared nodes; everything older is an undo log
//! in the order of revisions, where each change holds the version it replaced. So a read of the
//! newest revision never meets history; a compaction drops the front of a queue instead of walking
//! all keys; and to freeze the whole store for a snapshot is to clone some pointers.
//!
//! # Caveats
//!
//! Everything is in memory. A count or a read at an *old* revision walks its range.
//! Deleting a range, and comparing one, takes time in proportion to its keys, and other commands
//! wait.

mod auth;
mod codec;
mod command;
mod digest;
mod error;
mod export;
mod import;
mod lease;
mod mvcc;
mod response;
mod shared;
mod shared_bytes;
mod snapshot;
mod store;
mod validate;
mod values;

pub use self::auth::{
    Access, Action, AuthChange, AuthStore, Caller, PasswordHash, Permission, Proposal, ROOT, forget,
};
pub use self::command::{
    Command, CompactionRequest, Compare, CompareResult, CompareTarget, DECODED_BYTES_PER_BYTE_MAX,
    DeleteRangeRequest, PutRequest, Query, RangeRequest, RequestOp, SortOrder, SortTarget,
    TXN_DEPTH_MAX, TxnRequest,
};
pub use self::error::{AuthError, DecodeError, RequestError};
pub use self::export::Export;
pub use self::import::{Import, Imported, ImportedPut};
pub use self::lease::{LEASE_TTL_MAX, LeaseChange, LeaseStatus};
pub use self::mvcc::{KeyUsage, RangeReader};
pub use self::response::{
    Answer, AuthResponse, CompactionResponse, DeleteRangeResponse, KeyValue, LeaseResponse,
    PutResponse, RangeResponse, Response, ResponseOp, TxnResponse, decode_answer, encode_answer,
};
pub use self::shared::{Events, KeysHash, SharedStore};
pub use self::shared_bytes::SharedBytes;
pub use self::store::{Event, EventKind, KvStore, Stats};
pub use self::validate::Limits;
#[doc(hidden)]
pub use self::{
    auth::overlapping,
    mvcc::{AnswerReader, Changes, Cost, Stored, Unanswered, Unread, View},
    shared::{Executed, Mark, News},
    snapshot::Large,
    values::{Peers, Purpose, StoredBlob, ValueError, ValueStats, Values},
};

/// The example of the README is tested.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
