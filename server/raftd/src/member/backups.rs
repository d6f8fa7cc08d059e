//! Continuous backups: what the driver of `raft-process` needs to know about a member of `raftd`.
//!
//! The name of the backup series and the chain hash are in the replicated state, which a restore
//! clears. So two clusters that were restored from the same backup do not mix their entries.

use std::io::{self, Write};
use std::path::Path;
use std::sync::Arc;

use raft_api::prost::Message as _;
use raft_backup::file::{Encoder, Header};
use raft_backup::{Series, Tail, Task};
use raft_net::request_as_guest;
use raft_process::backups::driver::{
    self, Failure, MemberState, PeerReport, Peers, Runner, WriteState,
};
use raft_runtime::{Consistency, NodeId, Raft, SnapshotSource, StateMachine as _, Term, probe};

use super::LocalMember;
use super::cluster::self_join::Answer;
use super::cluster_flag::ClusterFlag;
use super::state_machine::{Machine, announcement, seed};
use crate::config::ids::MemberId;
use crate::config::{BackupConfig, PRODUCT_VERSION};

/// Prepares the backups of a member whose store hasn't been loaded yet.
pub(crate) fn open(config: &BackupConfig, data_dir: &Path) -> io::Result<Runner> {
    Runner::open(config, Tail::new(1, Runner::TAIL_BYTES_MAX), data_dir)
}

impl driver::BackupSource for LocalMember {
    fn raft(&self) -> &Raft {
        &self.raft
    }

    fn is_state_disputed(&self) -> bool {
        self.disputed.is_set()
    }

    fn runner(&self) -> Option<&Arc<Runner>> {
        self.continuous_backups.as_ref()
    }

    fn peers(&self) -> &Peers {
        &self.backup_peers
    }

    fn state(&self) -> MemberState {
        let mut state = MemberState::default();
        state.applied = self.raft.applied_index().get();
        state.series = series_of(self);
        state.revision = self.store.revision();
        state.state_bytes = self.store.bytes();
        // An automatic restore reads both IDs to recognize its cluster's backups.
        let (config, cluster) = (&self.config, self.cluster_id);
        let first = config.initial_cluster.values().next();
        let first = first.unwrap_or(&config.initial_advertise_peer_urls);
        let first = MemberId::of(first, &config.initial_cluster_token);
        state.origin = format!("{} (first peer {first}) of cluster {cluster:x}", config.name);
        state
    }

    fn may_have_backups(&self) -> bool {
        self.announced.has_seed() || series_of(self).is_some()
    }

    async fn ask(&self, node: NodeId, address: &str) -> Option<PeerReport> {
        let (protection, limit) = (&self.config.ports.peers, PeerReport::RESPONSE_TIME_MAX);
        let found = probe(address, protection, limit).await.ok()?;
        if (found.cluster, found.peer.node) != (self.raft_cluster, node) {
            return None;
        }
        // A request that names no member has no effect.
        let answer = request_as_guest(address, protection, found, &[], limit).await;
        Answer::decode(answer.ok()?).ok()?.backups
    }

    async fn catch_up(&self) -> Result<(), Failure> {
        self.raft.barrier(Consistency::Linearizable).await?;
        Ok(())
    }

    async fn seed(&self) -> Result<(), Failure> {
        let random = getrandom::u64().map_err(|error| error.to_string())?;
        self.raft.propose(seed(random)).await?;
        Ok(())
    }

    async fn begin_series(&self, term: Term, name: &str) -> Result<(), Failure> {
        let (cluster, history) = (self.raft_cluster.to_string(), name.to_owned());
        let flag = ClusterFlag::Backups { cluster, history }.setting();
        self.raft.while_leading_in(term).propose(announcement(&flag)).await?;
        Ok(())
    }

    /// Freezes the state twice, because the header needs its length.
    async fn freeze(
        &self,
        plan: impl FnOnce() -> Option<Task> + Send + 'static,
    ) -> Result<Option<(Task, WriteState)>, Failure> {
        let tail = self.continuous_backups.as_ref().map(|runner| runner.tail().clone());
        let (store, mirror) = (self.store.clone(), self.mirror.clone());
        let machine = Machine { store, mirror, tail, ..Machine::default() };
        let (cluster, members) = (self.raft_cluster, self.members_for_backup().await);
        let frozen = self.raft.inspect(Consistency::Stale, move |applied| {
            let (task, stats) = (plan()?, machine.store.stats());
            let header = Header {
                cluster,
                applied,
                revision: stats.revision.unsigned_abs(),
                keys: stats.keys,
                state_bytes: 0,
                server_version: PRODUCT_VERSION.to_owned(),
                members,
            };
            Some((
                task,
                machine.snapshot().map(|state| (header, [machine.blank_snapshot(), state])),
            ))
        });
        let Some((task, state)) = frozen.await? else { return Ok(None) };
        let state = state.map_err(|error| error.to_string())?;
        let write: WriteState = Box::new(move |out| encode(state, out));
        Ok(Some((task, write)))
    }

    fn record(&self, decision: String) {
        self.decisions.record(decision);
    }
}

fn series_of(member: &LocalMember) -> Option<String> {
    member.announced.flags().into_iter().find_map(|flag| {
        let ClusterFlag::Backups { cluster, history } = flag else { return None };
        let is_own = cluster == member.raft_cluster.to_string() && Series::is_name(&history);
        is_own.then_some(history)
    })
}

type Sources = [Box<dyn SnapshotSource>; 2];

/// Writes a backup in raftd's own format.
fn encode(
    (mut header, [mut first, second]): (Header, Sources),
    out: &mut dyn Write,
) -> io::Result<()> {
    while let Some(chunk) = first.next_chunk().map_err(io::Error::other)? {
        header.state_bytes += chunk.len() as u64;
    }
    drop(first);
    let mut encoder = Encoder::new(&header, second);
    while let Some(piece) = encoder.next_piece().map_err(io::Error::other)? {
        out.write_all(&piece)?;
    }
    Ok(())
}
