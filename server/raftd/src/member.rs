//! The running member and its background tasks. The API services use [`LocalMember`] to reach the
//! Raft node and the store.
//!
//! Clients can send any request to any member and are never redirected. A follower forwards a write
//! to the leader over the Raft protocol, and then responds from its own store. For a linearizable
//! read, a member waits until it has applied the leader's commit index (the *read index*), and then
//! reads its own store.

pub(crate) mod backups;
pub mod cluster;
mod cluster_flag;
pub(crate) mod downgrade;
pub mod health;
pub(crate) mod lease_ticker;
pub(crate) mod marker;
pub(crate) mod mirror;
pub(crate) mod new_revisions;
pub(crate) mod renewals;
pub(crate) mod root_user;
pub mod state_machine;
pub(crate) mod values;
pub(crate) mod writes;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use raft_api::EtcdError;
use raft_api::etcdserverpb::{self as pb, AlarmType, ResponseHeader};
use raft_api::tonic::Status;
use raft_process::backups::driver::{Peers, Runner};
use raft_runtime::{ClusterId, Consistency, NodeId, Raft, ReadError, WriteError};
use raftd_store::{Limits, Query, RangeRequest, SharedStore};
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, sleep, timeout};

use self::cluster_flag::ClusterFlag;
use self::health::freshness::{CatchUp, Freshness};
use self::health::outage::{Need, Outage};
use self::marker::Marker;
use self::mirror::Mirror;
use self::state_machine::{Announced, announcement};
use self::values::ValueFiles;
use crate::auth::{Access, Caller, Opener, Users, known};
use crate::config::Config;
use crate::store::handover::Handover;
use crate::store::proposer::{Proposer, write_refused};
use crate::store::protobuf;
use crate::store::quota::{self, Quota};
use crate::store::throttles::Throttles;
use crate::store::turns::Turns;
use crate::store::watchers::Watchers;
use crate::telemetry::decisions::Decisions;
use crate::telemetry::metrics::Metrics;

pub use self::cluster::reconfigure::RequestOrigin;

/// The metadata of a call that requires a leader, with the value `true`.
pub(crate) const HAS_LEADER: &str = "hasleader";

/// A running member.
#[derive(Debug)]
pub struct LocalMember {
    /// The handle to this member's Raft node.
    pub raft: Raft,
    /// Proposes clients' commands to the replicated log.
    pub log: Proposer,
    /// The local store, which serves reads.
    pub store: SharedStore,
    /// The active watches on the store.
    pub watchers: Arc<Watchers>,
    /// The names and URLs that the members have published.
    pub announced: Announced,
    /// Users and permissions.
    pub users: Users,
    /// This member's metrics.
    pub metrics: Arc<Metrics>,
    /// This member's settings.
    pub config: Config,
    /// The 64-bit cluster ID that etcd clients see.
    pub cluster_id: u64,
    /// The 128-bit cluster ID that members use with each other.
    pub raft_cluster: ClusterId,
    /// The storage quota.
    pub quota: Quota,
    /// The queues of costly requests.
    pub(crate) turns: Turns,
    /// Holds back writes of keys while the log has a backlog.
    pub(crate) throttles: Throttles,
    /// The long answers to writes.
    pub(crate) handover: Handover,
    /// Set while this member's data is known to differ from the majority's.
    pub(crate) corrupt: Marker,
    /// Set while another member's data differs, and no majority shows whose is right.
    pub(crate) disputed: Marker,
    /// Whether this member's disk has recently been slow.
    pub(crate) disk_watch: health::slow_disk::DiskWatch,
    /// Whether this member may answer from its own store.
    pub(crate) catch_up: CatchUp,
    /// Whether this cluster is the destination of a mirror.
    pub(crate) mirror: Mirror,
    /// The pending lease renewals.
    pub(crate) renewals: renewals::Renewals,
    /// Permits for lease renewals that this member asks the leader to answer.
    pub(crate) renewals_at_leader: Semaphore,
    /// Limits how many backups can be sent at the same time.
    pub backups: Arc<Semaphore>,
    /// The backups to `--backup-url`.
    pub(crate) continuous_backups: Option<Arc<Runner>>,
    pub(crate) backup_peers: Peers,
    /// What this member has decided by itself.
    pub(crate) decisions: Decisions,
    /// Whether its next snapshot is incremental.
    pub(crate) gives_blobs: Arc<AtomicBool>,
    pub(crate) value_files: ValueFiles,
    pub(crate) view_sources: health::view::ViewSources,
    pub(crate) process: Arc<cluster::survey::Process>,
    /// Becomes `true` when the member is stopping, which ends all streaming responses.
    pub stopping: watch::Sender<bool>,
}

impl LocalMember {
    /// Returns this member's ID.
    pub fn id(&self) -> u64 {
        self.raft.id().get()
    }

    /// Builds the response header for an operation that ran at `revision` on this member.
    pub fn header(&self, revision: i64) -> Option<ResponseHeader> {
        Some(ResponseHeader {
            cluster_id: self.cluster_id,
            member_id: self.id(),
            revision,
            raft_term: self.raft.term().get(),
        })
    }

    /// Returns the limits that apply to client requests.
    pub fn limits(&self) -> Limits {
        Limits { max_txn_ops: self.config.max_txn_ops }
    }

    /// Refuses writes while the alarm CORRUPT is raised, by this member or by a client.
    pub(crate) fn must_not_be_corrupt(&self) -> Result<(), Status> {
        self.must_have_right_data()?;
        if self.has_raised(AlarmType::Corrupt) { Err(EtcdError::Corrupt.into()) } else { Ok(()) }
    }

    /// Refuses a write that cannot succeed here. Nothing was proposed yet, so each error says that
    /// it was not applied.
    pub(crate) fn must_take_writes(&self) -> Result<(), Status> {
        self.must_not_be_excluded().map_err(|_| EtcdError::NoLeader)?;
        self.must_not_be_corrupt()?;
        Ok(self.log.must_not_be_isolated()?)
    }

    /// Ends a stream at a member that serves no data any more. The code is `Unavailable`, because
    /// etcd's clients then continue at another member.
    pub(crate) fn must_serve_streams(&self) -> Result<(), Status> {
        self.must_have_right_data()?;
        self.must_not_be_excluded()
    }

    /// Waits until the store may be read linearizably, and checks the caller against it.
    pub(crate) async fn linearizable_for(
        &self,
        access: Access,
        caller: Option<&Caller>,
    ) -> Result<(), Status> {
        self.log.linearizable().await?;
        self.users.must_still_have(access, caller)
    }

    /// Checks that the client of an open call may read a range of keys under the present users.
    pub(crate) fn must_be_allowed_to_read(
        &self,
        opener: &Opener,
        (key, range_end): (&[u8], &[u8]),
    ) -> Result<(), Status> {
        if !self.store.is_auth_enabled() {
            return Ok(());
        }
        let caller = opener.caller(&self.users)?;
        let range = Query::Range(RangeRequest { key, range_end, ..RangeRequest::default() });
        let checked = self.store.auth().check_query(known(caller.as_ref()), &range);
        checked.map_err(|error| protobuf::refused(&error.into()))
    }

    /// Reserves quota for a write that makes the store larger by `cost` bytes.
    pub(crate) fn reserve_quota(&self, cost: u64) -> Result<quota::QuotaPermit<'_>, Status> {
        if cost > 0 && self.has_raised(AlarmType::Nospace) {
            return Err(EtcdError::NoSpace.into());
        }
        self.quota.reserve(cost)
    }

    /// Returns the error for streams that require a leader, after three election timeouts without
    /// one.
    pub(crate) async fn lost_leader(&self) -> Status {
        let (mut had_leader_at, timeout) = (Instant::now(), self.config.election_timeout);
        while had_leader_at.elapsed() <= STREAM_TIMEOUTS * timeout {
            let slept_at = Instant::now();
            sleep(timeout).await;
            // After a long pause between two checks, the time without a leader is unknown.
            if self.has_usable_leader() || slept_at.elapsed() > 2 * timeout {
                had_leader_at = Instant::now();
            }
        }
        self.no_leader()
    }

    /// Refuses a call that requires a leader ([`HAS_LEADER`]) after an election timeout without
    /// one. The wait covers the gap between two leaders, in which the clients of the former one
    /// connect here. After the start, the call waits for the first leader.
    ///
    /// Clients retry other calls, but they give up a stream that is refused. A new stream therefore
    /// waits as long as an open one would ([`lost_leader`](Self::lost_leader)), unless this member
    /// has been cut off for that long already. It gets no response while it waits. An isolated
    /// member doesn't wait at all.
    pub(crate) async fn must_have_leader(&self, is_stream: bool) -> Result<(), Status> {
        if self.log.is_isolated() {
            return Err(self.no_leader());
        }
        if self.leader() != 0 {
            return Ok(());
        }
        if self.has_never_had_leader() {
            // The error below says that the member is starting.
            _ = self.must_have_caught_up().await;
        }
        let mut status = self.raft.status();
        let led = status.wait_for(|status| status.leader.is_some());
        let is_patient = is_stream && self.freshness() != Freshness::CutOff;
        let timeouts = if is_patient { STREAM_TIMEOUTS } else { 1 };
        let led = timeout(timeouts * self.config.election_timeout, led).await;
        if matches!(led, Ok(Ok(_))) { Ok(()) } else { Err(self.no_leader()) }
    }

    /// Whether this member knows a leader, and hasn't given up on reaching it.
    fn has_usable_leader(&self) -> bool {
        self.leader() != 0 && !self.log.is_isolated()
    }

    fn no_leader(&self) -> Status {
        self.explain_outage(self.outage(Need::Quorum).unwrap_or(Outage::Isolated))
    }

    pub(crate) fn has_never_had_leader(&self) -> bool {
        self.raft.metrics().status().counters.leader_changes == 0
    }

    /// Publishes this member's name and URLs to the cluster through the Raft log. Retries until it
    /// succeeds or the node stops.
    pub async fn announce(&self) {
        let urls = |urls: &[crate::config::Url]| urls.iter().map(ToString::to_string).collect();
        let mut me = pb::Member {
            id: self.id(),
            name: self.config.name.clone(),
            peer_urls: Vec::new(),
            client_urls: urls(&self.config.advertise_client_urls),
            is_learner: false,
        };
        // An unchanged announcement needs no entry, but only a member that has caught up can
        // compare.
        loop {
            let caught_up = self.raft.barrier(Consistency::Linearizable).await;
            if caught_up == Err(ReadError::Stopped) {
                return;
            }
            if caught_up.is_err() {
                sleep(ANNOUNCE_PAUSE).await;
                continue;
            }
            // Tokens are stored only from here on, because replayed entries would revive expired
            // ones.
            self.users.tokens.listen();
            let membership = self.raft.membership().await;
            // The announcement of a retired member would mark it as one that must stay out.
            if !membership.members().contains_key(&self.raft.id()) {
                sleep(ANNOUNCE_PAUSE).await;
                continue;
            }
            me.peer_urls = self.own_peer_urls(&membership);
            // The leader may be retiring this member right now, so its permission to rejoin stays.
            let known = self.announced.get(me.id);
            if known.is_some_and(|known| pb::Member { is_learner: false, ..known } == me) {
                return;
            }
            match self.raft.propose(announcement(&me)).await {
                Ok(_) | Err(WriteError::Stopped { .. }) => return,
                Err(error) => {
                    tracing::warn!(%error, "cannot publish this member's name and URLs yet");
                }
            }
        }
    }

    /// Sets a flag on all members.
    async fn set_flag(&self, flag: &ClusterFlag) -> Result<(), Status> {
        let written = self.raft.propose(announcement(&flag.setting())).await;
        written.map(drop).map_err(|error| write_refused(&error))
    }

    /// Clears a flag on all members.
    async fn clear_flag(&self, flag: &ClusterFlag) -> Result<(), Status> {
        let written = self.raft.propose(announcement(&flag.clearing())).await;
        written.map(drop).map_err(|error| write_refused(&error))
    }

    /// Returns the leader's member ID, or 0 if no leader is known.
    pub fn leader(&self) -> u64 {
        self.raft.leader().map_or(0, NodeId::get)
    }
}

/// How many election timeouts a stream that requires a leader waits for one.
const STREAM_TIMEOUTS: u32 = 3;

/// The pause before `announce` retries a failed catch-up.
const ANNOUNCE_PAUSE: Duration = Duration::from_millis(100);
