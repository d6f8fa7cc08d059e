//! Sends requests to hosts, and serves them: lists replicas, and carries out the steps of an
//! operation.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use raft_core::{GroupId, History, HistoryId, Index, Membership, NodeId};
use raft_net::RequestHandler;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::error::StartError;
use crate::handle::change_codec::FOR_HOST;
use crate::handle::membership::leader_requests;
use crate::host::deletion::Deletion;
use crate::host::group_host::{GroupHost, Inner};
use crate::host::monitoring::{GroupInfo, GroupState};
use crate::host::new_group::Pending;
use crate::host::requests::{
    Page, Replica, Request, Step, Verdict, encode_failures, encode_groups,
};

const SUSPENDED: &str = "`recover` or `restore_group` has stopped it; `recover` starts it again";

/// Handles the requests for the host, and those for its groups.
pub(super) fn request_handler(inner: &Arc<Inner>) -> RequestHandler {
    let of_groups = leader_requests(&inner.resources.registry, inner.settings.operation_timeout);
    let inner = Arc::downgrade(inner);
    Arc::new(move |request| {
        if request.first() != Some(&FOR_HOST) {
            return of_groups(request);
        }
        let host = inner.upgrade().map(|inner| GroupHost { inner });
        Box::pin(async move {
            let (Some(host), Ok(request)) = (host, Request::decode(request)) else {
                return Bytes::new();
            };
            host.serve(request).await
        })
    })
}

impl GroupHost {
    /// Sends a request to a node, which may be this one. `None` if it does not answer in time.
    pub(super) async fn ask(
        &self,
        to: NodeId,
        request: &Request,
        limit: Duration,
    ) -> Option<Bytes> {
        if to == self.id() {
            return timeout(limit, self.serve(request.clone())).await.ok();
        }
        let asked = self.inner.resources.transport.request(to, request.encode());
        timeout(limit, asked).await.ok()?.ok()
    }

    /// The time after which a step is reported as not done. It continues all the same.
    pub(super) fn step_time_max(&self) -> Duration {
        self.inner.settings.operation_timeout / 2
    }

    async fn serve(&self, request: Request) -> Bytes {
        // A host that starts or stops would give a wrong picture, so it answers as if it were down.
        if !self.is_serving() {
            let is_claim = matches!(request, Request::Claim(_));
            return if is_claim { Verdict::Absent.encode() } else { Bytes::new() };
        }
        match request {
            Request::List(from, format) => {
                // The splits are read first, so that the list has each new group that they imply.
                let pending = self.inner.splits.lock().pending.clone();
                let groups = self.list().into_iter().filter(|group| group.id >= from);
                let disk = self.inner.resources.opened.identity.peer.incarnation;
                Page::encode(
                    format,
                    disk,
                    groups.map(|it| (it.id, self.describe(pending.get(&it.id).copied(), it))),
                )
            }
            Request::Create(request) => {
                let claimed = self.inner.splits.lock().claimed(&request.groups);
                let result = match claimed {
                    Some(id) => Err(format!("a split has claimed the id {id}: choose another")),
                    None => self.serve_create(request).await.map_err(|error| error.to_string()),
                };
                if self.is_serving() { encode_groups(&result) } else { Bytes::new() }
            }
            Request::Claim(cut) => self.serve_claim(&cut).await.encode(),
            Request::Split(cut) => self.serve_split(cut).await.encode(),
            Request::Steps(steps) => encode_failures(&self.take_steps(steps).await),
        }
    }

    fn describe(&self, split: Option<Pending>, group: GroupInfo) -> Replica {
        Replica {
            lacks_vote: group.lacks_vote,
            can_refill: true,
            runs: group.state.runs(),
            is_starting: matches!(group.state, GroupState::Starting | GroupState::NotStarted),
            leads: group.leader == Some(self.id()),
            is_settled: group.membership.id().index <= group.commit_index,
            is_current: group.membership.id().index <= group.applied_index,
            is_suspended: group.state == GroupState::Stopped { reason: SUSPENDED.to_owned() },
            is_unread: group.term.is_none(),
            term: group.term.unwrap_or_default(),
            last: group.last,
            membership: group.membership,
            splits_to: split.map(|it| it.new),
            has_written: split.is_some_and(|it| it.has_written),
        }
    }

    async fn take_steps(&self, steps: Vec<(GroupId, Step)>) -> Vec<(GroupId, String)> {
        let (mut begun, limit) = (JoinSet::new(), self.step_time_max());
        for (id, step) in steps {
            let taken = self.inner.runtime.spawn(self.clone().take_step(id, step));
            begun.spawn(async move {
                let result = timeout(limit, taken).await.ok().and_then(Result::ok);
                Some((id, result.unwrap_or_else(|| Err("the step takes long".to_owned())).err()?))
            });
        }
        begun.join_all().await.into_iter().flatten().collect()
    }

    async fn take_step(self, id: GroupId, step: Step) -> Result<(), String> {
        let group = || self.raft(id).ok_or_else(|| format!("it does not run on {}", self.id()));
        match step {
            Step::Change(request) => {
                group()?.change_membership(request).await.map(drop).map_err(|it| it.to_string())
            }
            Step::Transfer(to) => {
                group()?.transfer_leadership(Some(to)).await.map(drop).map_err(|it| it.to_string())
            }
            Step::Stop => {
                self.halt(id, SUSPENDED).await;
                Ok(())
            }
            Step::Start => self.restart(id).await.map(drop).map_err(|it| it.to_string()),
            Step::Survive { last, above } => {
                self.survive(id, last, above).await.map_err(|it| it.to_string())
            }
            Step::BeginFrom(old) => self.begin_from(old, id).await,
            Step::Discard { kept, below, refills } => {
                self.discard_unless(id, kept, below, refills).await
            }
        }
    }

    /// The disk decides, because the survey may be outdated, and shows nothing of a replica that
    /// could not start.
    async fn discard_unless(
        &self,
        id: GroupId,
        kept: HistoryId,
        below: Index,
        refills: bool,
    ) -> Result<(), String> {
        let read = move |host: &Self| {
            host.with_storage(move |it| it.restore(id))?.map_err(StartError::Storage)
        };
        let stored = self.unblocked(read).await.map_err(|error| error.to_string())?;
        let covered = stored.snapshot.as_ref().map(|it| &it.membership);
        let history = stored.memberships.last().or(covered).and_then(Membership::history);
        let me = self.id();
        if history.map(History::id) == Some(kept) {
            return self
                .raft(id)
                .map(drop)
                .ok_or_else(|| format!("it has stopped on {me}: restart it"));
        }
        // Only a restore, which sets no limit, is meant to end a history that works.
        if below.get() < u64::MAX && self.raft(id).is_some_and(|it| it.leader().is_some()) {
            return Err(format!(
                "{me} has another history, which has a leader: choose one of them"
            ));
        }
        if stored.last.index >= below {
            return Err(format!(
                "{me} has entries that the group lacks: save them, and force_remove it"
            ));
        }
        self.stop_and_delete(id, Deletion { refills, keeps_copy: true })
            .await
            .map_err(|error| error.to_string())
    }
}
