//! What the [driver](super::driver) needs to know about the node of a service.
//!
//! The application's state has no room for the bookkeeping of backups, so a service proposes
//! nothing. It takes each part from something that the node has anyway:
//!
//! | The scheduler needs | A service uses |
//! |---|---|
//! | The recent commands | The entries that the node reports to its observer |
//! | A revision | The log index |
//! | A chain hash | The hash in each entry's [`LogMark`] |
//! | A seed | The random number that every leader draws |
//! | The name of the series | A name that the members [pass on](super::series) |
//!
//! We rejected wrapping the application's state machine to store that bookkeeping, because a node
//! with backups could then no longer share a group or a data directory with one that doesn't use
//! `raft-service`.
//!
//! The commands come from the applier, not from the change feed. The feed reads the log from disk,
//! so it lags behind the state, and compaction could delete entries before the feed had read them.

use std::sync::Arc;
use std::time::Duration;

use raft_api::prost::{self, Message};
use raft_backup::{ServiceEntry, Tail, Task};
use raft_process::backups::driver::{
    self, Failure, MemberState, PeerReport, Peers, Runner, WriteState,
};
use raft_process::clock;
use raft_runtime::backup::{LogMark, Observer};
use raft_runtime::{Consistency, NodeId, Raft, Term};
use tokio::time::{sleep, timeout};

use super::BackupFile;
use super::series::{KnownSeries, SeriesName};

/// The topic under which members serve their [`Response`].
const TOPIC: &str = "raft-backups";

/// How often a node that's replaying its log checks whether it has finished.
const REPLAY_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How often a leader checks whether its peers have learned the name of a new series.
const SPREAD_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A running node of a service.
#[derive(Debug)]
pub(super) struct Node {
    pub(super) application: String,
    pub(super) raft: Raft,
    pub(super) runner: Option<Arc<Runner>>,
    pub(super) peers: Peers,
    pub(super) series: KnownSeries,
}

/// What a member tells another one.
#[derive(Clone, Message)]
#[prost(prost_path = "prost")]
struct Response {
    #[prost(message, optional, tag = "1")]
    report: Option<PeerReport>,
    #[prost(message, optional, tag = "2")]
    series: Option<SeriesName>,
}

/// Fills the tail.
pub(super) struct Recorder(pub(super) Tail);

impl Observer for Recorder {
    fn applied(&self, mark: LogMark, command: Option<&[u8]>) {
        let entry = ServiceEntry { hash: mark.hash, command };
        self.0.push_entry(mark.id.index.get(), clock::monotonic_millis(), entry);
    }

    fn loaded(&self, mark: LogMark) {
        self.0.restart_at(mark.id.index.get(), clock::monotonic_millis(), mark.hash);
    }
}

impl Node {
    /// Responds to the other members until the node is gone.
    pub(super) async fn serve_reports(self: Arc<Self>) {
        let mut requests = self.raft.serve_topic(TOPIC);
        while let Some(request) = requests.next().await {
            let (report, series) = (Some(PeerReport::of(&*self)), self.series.get());
            request.respond(Response { report, series }.encode_to_vec());
        }
    }

    /// Whether this member leads, and the next leader might not hear of its series yet.
    ///
    /// We wait only for peers that respond, because a peer may run a program without backups.
    fn is_series_spreading(&self) -> bool {
        if self.raft.leader() != Some(self.raft.id()) {
            return false;
        }
        let membership = self.raft.metrics().status().membership;
        let knows =
            |node| if node == self.raft.id() { Some(true) } else { self.series.is_known_to(node) };
        !membership.has_quorum(|node| knows(node) == Some(true))
            && membership.voters().iter().any(|voter| knows(*voter) == Some(false))
    }

    /// The last entry in the tail. After a restart, a database is ahead of it until the node has
    /// replayed its log, so the node's applied index won't do.
    pub(super) fn last_recorded(&self) -> u64 {
        self.runner.as_ref().map_or(0, |runner| runner.tail().last_index())
    }
}

impl driver::BackupSource for Node {
    const LEARNS_SERIES_FROM_PEERS: bool = true;

    fn raft(&self) -> &Raft {
        &self.raft
    }

    fn runner(&self) -> Option<&Arc<Runner>> {
        self.runner.as_ref()
    }

    fn peers(&self) -> &Peers {
        &self.peers
    }

    fn state(&self) -> MemberState {
        let (applied, snapshot) = (self.last_recorded(), self.raft.metrics().snapshots().newest);
        let mut state = MemberState::default();
        state.series = self.series.get().map(|series| series.name);
        state.applied = applied;
        state.revision = applied.cast_signed();
        state.state_bytes = snapshot.map_or(0, |snapshot| snapshot.bytes);
        // `Series::service` recognizes a service's backups by these words.
        state.origin = format!("node {} of service {}", self.raft.id().get(), self.application);
        state
    }

    /// Only the peers can tell, because the log has no trace of backups.
    fn may_have_backups(&self) -> bool {
        true
    }

    async fn ask(&self, node: NodeId, _address: &str) -> Option<PeerReport> {
        let asked = timeout(PeerReport::RESPONSE_TIME_MAX, self.raft.ask_member(node, TOPIC));
        let response = async { Response::decode(asked.await.ok()?.ok()?).ok() }.await;
        let Some(response) = response else {
            self.series.forget(node);
            return None;
        };
        self.series.hear(node, response.series).await;
        response.report
    }

    async fn catch_up(&self) -> Result<(), Failure> {
        let index = self.raft.barrier(Consistency::Linearizable).await?;
        while self.last_recorded() < index.get() {
            if let Some(reason) = self.raft.stop_reason() {
                return Err(reason.into());
            }
            sleep(REPLAY_POLL_INTERVAL).await;
        }
        // A leader catches up before it writes to a series, so this holds back its first file.
        while self.is_series_spreading() {
            sleep(SPREAD_POLL_INTERVAL).await;
            driver::ask_all(self).await;
        }
        Ok(())
    }

    /// The first entry of the leader's term is the seed, so it's enough to have applied that.
    async fn seed(&self) -> Result<(), Failure> {
        self.catch_up().await
    }

    async fn begin_series(&self, term: Term, name: &str) -> Result<(), Failure> {
        // An earlier leader may have started a series that this member hasn't heard of yet.
        let known = self.series.get();
        driver::ask_all(self).await;
        if self.series.get() != known {
            return Ok(());
        }
        if self.raft.leader() != Some(self.raft.id()) || self.raft.term() != term {
            return Err("this member is no longer the leader".into());
        }
        self.series.begin(term, name).await;
        Ok(())
    }

    async fn freeze(
        &self,
        plan: impl FnOnce() -> Option<Task> + Send + 'static,
    ) -> Result<Option<(Task, WriteState)>, Failure> {
        let frozen = self.raft.freeze(Consistency::Stale, move |frozen| Some((plan()?, frozen)));
        let Some((task, frozen)) = frozen.await? else { return Ok(None) };
        let file = BackupFile::of(frozen, &self.application);
        let write: WriteState = Box::new(move |out| file.write_to(out));
        Ok(Some((task, write)))
    }

    fn record(&self, decision: String) {
        tracing::info!("{decision}");
    }
}
