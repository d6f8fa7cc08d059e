//! The public names that a first program does not need, in modules by subject.
//!
//! No module is called `metrics` or `config`: a program that imports `raft_runtime::*` and uses the
//! crate of that name would not compile.

/// What a state machine and its clients use beyond [`State`](crate::State): snapshots, requests of
/// sessions, and the check of types before a release.
pub mod application {
    #[doc(hidden)]
    pub use raft_core::BlobStore;
    pub use raft_core::{
        Awaited, Blob, BlobId, Durable, EntryId, Fingerprint, InMemoryStateMachine, Index,
        SessionTag, SnapshotCursor, SnapshotItems, SnapshotMeta, SnapshotPart, SnapshotParts,
        SnapshotSource, Splittable, Term,
    };
    pub use raft_storage::blob_id;

    pub use crate::handle::session::Request;
    #[cfg(feature = "serde")]
    pub use crate::typed::{compatibility::check_types, state::TypedStateMachine};
}

/// A state in a database of your own. These names are not in the root of the crate, because other
/// crates have them, too.
#[cfg(feature = "serde")]
pub mod database {
    pub use crate::typed::database::{Database, DatabaseStateMachine};
    pub use crate::typed::replicated_database::ReplicatedDatabase;
}

/// The members of a group, their changes, and the nodes that run groups.
pub mod cluster {
    pub use raft_core::{
        Change, ChangeRequest, ClusterId, History, HistoryId, Identity, Incarnation, Member,
        Membership, Peer, Promotion, RemovalKind,
    };

    pub use crate::host::monitoring::{GroupCounts, GroupInfo, GroupState};
    pub use crate::host::operation::{Node, Operation, Progress};
    pub use crate::host::replica::GroupBuilder;
    pub use crate::host::survey::Placement;
    pub use crate::node::builder::Host;
}

/// The errors of operations other than starts, reads and writes, and the causes that errors carry.
pub mod errors {
    pub use raft_core::{
        ChangeError as ChangeRefusal, ConfigError, FatalError, SessionError, SnapshotError,
        TransferError as TransferRefusal,
    };

    pub use crate::error::{ChangeError, Halted, OperationError, TransferError};
}

/// The status, the events and the metrics of a node.
pub mod monitoring {
    pub use raft_core::{
        Counters, Decision, ElectionCause, Extent, ProgressMode, ProgressStatus, RoleCause,
        RoleName, Status, Trouble, Usage,
    };
    pub use raft_net::{NetStats, PeerStats, RoundTrips};
    pub use raft_storage::{SYNC_BUCKETS, SnapshotStats, StorageStats};

    pub use crate::handle::events::{Events, EventsError};
    pub use crate::host::monitoring::GroupEvents;
    pub use crate::metrics::Metrics;
    pub use crate::metrics::families::{Family, FamilyKind, Sample};
    pub use crate::telemetry::catch_up::{CatchUp, CatchUpStep};
    pub use crate::telemetry::event_log::{EVENTS_MAX, Event, EventRecord, GroupEvent};
    pub use crate::telemetry::histogram::DurationStats;
    pub use crate::telemetry::traces::{Stage, TraceId};
}

/// The connections between nodes: their settings, TLS, and the reasons why a peer is refused.
pub mod network {
    #[cfg(feature = "tls")]
    pub use raft_net::{
        CertificateName, Keyring, KeyringError, Socket, Tls, TlsError, TlsIdentity, TlsVersion,
        Trust,
    };
    pub use raft_net::{
        InboxLimits, LoopbackTransport, NetError, ProbeError, Protection, Refusal, RefusalCode,
        TcpConfig, Transport, UnknownPeerPolicy, connect, probe, request_as_guest, resolve,
        wanted_node, wanted_node_at_any,
    };
}

/// The parts of a [`RaftConfig`](crate::RaftConfig): limits, snapshots, healing and clock drift.
pub mod options {
    pub use raft_core::{ClockBound, Healing, Limits, SessionLimits, SnapshotPolicy};
}

/// The log and the snapshots on disk, and new groups from a backup or a surviving node.
pub mod persistence {
    pub use raft_core::Restored;
    pub use raft_storage::disk::{Disk, DiskLock, RealDisk};
    pub use raft_storage::{
        Corruption, Discarded, FileOptions, NewestSnapshot, RecoveryReport, RefoundError,
        Refounded, SnapshotCompression, SnapshotManager, Storage, StorageError, SyncMode, inspect,
    };

    pub use crate::node::open::{bootstrap, force_new_cluster, force_new_cluster_with};
}

/// The names of earlier versions, for programs that use them.
pub mod earlier_names {
    #[expect(deprecated, reason = "programs use the earlier names")]
    pub use raft_core::{Departure, Fill, Halt};
    /// Earlier name of [`UnknownPeerPolicy`](crate::UnknownPeerPolicy).
    #[doc(no_inline)]
    pub use raft_net::UnknownPeerPolicy as Strangers;

    #[expect(deprecated, reason = "programs use the earlier names")]
    pub use crate::node::open::{found, refound};
    /// Earlier name of [`Event`](crate::Event).
    #[doc(no_inline)]
    pub use crate::telemetry::event_log::Event as Happening;

    /// Earlier name of [`EventRecord`](crate::EventRecord).
    #[deprecated(note = "use `EventRecord`")]
    pub type Happened = crate::telemetry::event_log::EventRecord;

    /// Earlier name of [`TypedStateMachine`](crate::TypedStateMachine).
    #[cfg(feature = "serde")]
    #[deprecated(note = "use `TypedStateMachine`")]
    pub type Typed<S> = crate::typed::state::TypedStateMachine<S>;
}
