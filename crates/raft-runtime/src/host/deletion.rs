//! Deletes a replica: its log, its snapshots and its database, after a copy if that is wanted.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, TryRecvError};

use raft_core::{
    ChangeError as ChangeRefusal, EntryId, GroupId, HistoryId, Membership, NodeId, Restored,
    SnapshotError,
};
use raft_storage::operations::last_member_leaves;
use raft_storage::{Applier, Discarded, Storage, StorageError, newest_membership};
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::driver::snapshot_thread;
use crate::error::{ChangeError, StartError};
use crate::host::group_host::GroupHost;
use crate::host::managed::guarded;
use crate::host::monitoring::GroupInfo;
use crate::host::survey::Introductions;
use crate::lock::Mutex;
use crate::telemetry::event_log::Event;

/// Entries of this many bytes are held in memory at once.
pub(super) const READ_BYTES: u64 = 1 << 20;

/// The database of a replica.
pub(crate) struct OwnData {
    /// Opens it anew.
    pub(crate) open: Box<dyn Fn() -> Applier + Send + Sync>,
    /// The replica and each view of its state hold a sender.
    pub(crate) users: Mutex<Receiver<()>>,
    /// That of the replica before a restart, if a read of it was still running.
    pub(crate) earlier: Option<Arc<Self>>,
}

impl OwnData {
    pub(super) fn is_used(&self) -> bool {
        self.users.lock().try_recv() == Err(TryRecvError::Empty)
            || self.earlier.as_ref().is_some_and(|it| it.is_used())
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Deletion {
    /// If a leader refills the replica, there is no event, because a program would delete the data
    /// of the next replica at it.
    pub(super) refills: bool,
    pub(super) keeps_copy: bool,
    /// If set, a replica that has begun another history than this one meanwhile stays.
    #[expect(clippy::option_option, reason = "a log of version 0.1 has no history")]
    pub(super) only: Option<Option<HistoryId>>,
}

impl Deletion {
    pub(super) const PLAIN: Self = Self { refills: false, keeps_copy: false, only: None };
}

impl GroupHost {
    /// Leaves a group and deletes its data on this node. On the last member it ends the group and
    /// keeps a [copy](Self::discarded), as [`delete_group`](Self::delete_group) does in one call.
    ///
    /// The group must run here. If another node removes this one from the group, that has the same
    /// effect. It cannot be created here again; `Raft::add_member` brings this node back.
    ///
    /// # Errors
    ///
    /// [`StartError::StillMember`] if the other members did not remove this node, for example
    /// because most of them do not answer: the group keeps running then. Other [`StartError`]s if
    /// the disk is full or has failed: the group has stopped, and the call can be repeated.
    pub async fn remove(&self, id: GroupId) -> Result<(), StartError> {
        let me = self.id();
        let ask = move |host: &Self| host.with_storage(move |storage| has_left(storage, id, me))?;
        let mut is_removed = false;
        if !self.unblocked(ask).await? {
            let group = self.raft(id).ok_or(StartError::StillMember { group: id, error: None })?;
            self.await_end_of_split(&group).await?;
            match group.remove_member(me).await {
                Ok(_) | Err(ChangeError::Refused(ChangeRefusal::UnknownMember { .. })) => {
                    is_removed = true;
                }
                // The other members have left at the same time.
                Err(ChangeError::Refused(ChangeRefusal::NoVoters))
                    if group.membership().await.members().len() == 1 => {}
                Err(error) => {
                    return Err(StartError::StillMember { group: id, error: Some(error) });
                }
            }
        }
        self.halt(id, "it is being deleted").await;
        let log = self.unblocked(move |host| host.stored(id)).await?;
        let own =
            newest_membership(&log, log.last.index).filter(|it| it.members().contains_key(&me));
        let end = own.and_then(|it| last_member_leaves(id, it, log.last, &self.catalog()));
        // A member that was down learns of the end only from the catalog.
        if !self.catalog().learn(end.clone()).is_empty() {
            self.unblocked(|host| host.registry().knowledge.save()).await?;
        }
        // No other node has the data of the last member, also if one was added a moment ago.
        let keeps_copy = !is_removed && own.is_some();
        self.stop_and_delete(id, Deletion { keeps_copy, ..Deletion::PLAIN }).await?;
        if let Some(end) = end {
            Introductions::new(self).exchange(&[end]).await;
        }
        Ok(())
    }

    /// Deletes the data of a group on this node, whether the group needs it or not: for a group
    /// that has lost most of its members, or that ends on all nodes at once.
    ///
    /// If other members keep running, they treat this like a lost disk: if the group starts here
    /// again, this node has no vote until it has caught up.
    ///
    /// # Errors
    ///
    /// [`StartError`] if the disk failed or the node has stopped.
    pub async fn force_remove(&self, id: GroupId) -> Result<(), StartError> {
        self.stop_and_delete(id, Deletion::PLAIN).await
    }

    /// Like [`force_remove`](Self::force_remove), and keeps a [copy](Self::discarded).
    ///
    /// # Errors
    ///
    /// As `force_remove`. If there is no space for the copy, the replica only stops.
    pub async fn discard(&self, id: GroupId) -> Result<(), StartError> {
        self.stop_and_delete(id, Deletion { keeps_copy: true, ..Deletion::PLAIN }).await
    }

    /// The copies that this node keeps for a day of the replicas that operations have discarded,
    /// the oldest first. It blocks.
    ///
    /// # Errors
    ///
    /// [`SnapshotError`] if their directory cannot be read.
    pub fn discarded(&self) -> Result<Vec<Discarded>, SnapshotError> {
        self.inner.resources.opened.copies.list()
    }

    pub(super) async fn stop_and_delete(
        &self,
        id: GroupId,
        deletion: Deletion,
    ) -> Result<(), StartError> {
        let deadline = Instant::now() + self.inner.settings.operation_timeout;
        let mut has_halted = false;
        loop {
            let is_meant = |it: GroupInfo| {
                it.history().is_none() || deletion.only.is_none_or(|only| only == it.history())
            };
            if !self.info(id).is_none_or(is_meant) {
                // The round before has stopped a history that began meanwhile.
                if has_halted {
                    drop(self.restart(id).await);
                }
                return Err(StartError::AlreadyRunning { group: id });
            }
            self.halt(id, "it is being deleted").await;
            has_halted = true;
            match self.unblocked(move |host| host.delete(id, deletion)).await {
                // Another deletion was first.
                Err(StartError::AlreadyRunning { .. }) if Instant::now() < deadline => {}
                deleted => return deleted,
            }
        }
    }

    /// Deletes the data of a group that does not run.
    pub(super) fn delete(&self, id: GroupId, deletion: Deletion) -> Result<(), StartError> {
        drop(self.reserve(id)?.inputs.close());
        // The database goes first: after a crash the log is still there, and the deletion repeats.
        let deleted = guarded(|| {
            let log = self.stored(id)?;
            let history = newest_membership(&log, log.last.index).and_then(Membership::history);
            if deletion.only.zip(history).is_some_and(|(only, it)| only != Some(it.id())) {
                return Err(StartError::AlreadyRunning { group: id });
            }
            let log = if deletion.keeps_copy { self.keep_copy(id, log)? } else { log };
            self.delete_database(id, &log, deletion.keeps_copy)?;
            self.delete_log(id)
        });
        if deleted.is_ok() && self.inner.idle.lock().remove(&id).is_some() {
            self.inner.resources.disk.state().moved.lock().remove(&id);
            if !deletion.refills {
                self.inner.resources.events.record(id, &Event::Deleted);
            }
        }
        self.registry().remove(id);
        deleted
    }

    /// What the disk has of a group. It blocks.
    pub(super) fn stored(&self, id: GroupId) -> Result<Restored, StartError> {
        self.with_storage(move |it| it.restore(id))?.map_err(StartError::Storage)
    }

    /// Copies the log of a group that does not run. Returns it, or an empty one if it is damaged,
    /// so that the database gets a copy of its own.
    pub(super) fn keep_copy(&self, id: GroupId, log: Restored) -> Result<Restored, StartError> {
        if log.last == EntryId::ZERO {
            return Ok(log);
        }
        let entries = |range| {
            let read = self.with_storage(move |it| it.entries(id, range, READ_BYTES));
            read.map_err(SnapshotError::io)?.map_err(|error| {
                let is_input = matches!(error, StorageError::Io { .. });
                if is_input { SnapshotError::io(error) } else { SnapshotError::Gone }
            })
        };
        let kept = self.inner.resources.opened.copies.keep_log(id, &log, entries);
        if kept != Ok(true) {
            self.check_running().map_err(|_| StartError::Stopped)?;
            kept.map_err(|error| StartError::NoCopy { group: id, reason: error.to_string() })?;
            tracing::warn!(group = %id, "the log is damaged, so no copy of it is kept");
            return Ok(Restored::default());
        }
        Ok(if log.holes.is_empty() { log } else { Restored::default() })
    }

    /// Deletes the database of a group that does not run, once nothing uses it any more.
    pub(super) fn delete_database(
        &self,
        id: GroupId,
        log: &Restored,
        keeps_copy: bool,
    ) -> Result<(), StartError> {
        let Some(database) = self.inner.databases.lock().get(&id).cloned() else { return Ok(()) };
        let pause = self.inner.settings.config.heartbeat_interval;
        for it in std::iter::successors(Some(&database), |it| it.earlier.as_ref()) {
            while it.users.lock().recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
                self.check_running().map_err(|_| StartError::Stopped)?;
            }
        }
        let mut applier = (database.open)();
        if keeps_copy {
            applier = applier.with_copies(id, Arc::clone(&self.inner.resources.opened.copies));
        }
        let failed = |error| StartError::Database { group: id, error };
        applier.delete(log).map_err(failed)?;
        self.inner.databases.lock().remove(&id);
        Ok(())
    }

    fn delete_log(&self, id: GroupId) -> Result<(), StartError> {
        let _changing = self.inner.changing.lock();
        let removed = self.with_storage(move |storage| storage.remove_group(id))?;
        removed.map_err(StartError::Storage)?;
        let (answer, removed) = oneshot::channel();
        self.inner.resources.snapshots.jobs.submit(snapshot_thread::Job::RemoveGroup(id, answer));
        let removed = removed.blocking_recv().map_err(|_| StartError::Stopped)?;
        removed.map_err(|error| StartError::Snapshot(error.to_string()))
    }
}

/// Whether the other members of a group do not count on this node, as far as its own log tells.
fn has_left(storage: &mut dyn Storage, id: GroupId, me: NodeId) -> Result<bool, StartError> {
    let restored = storage.restore(id).map_err(StartError::Storage)?;
    let newest = restored.memberships.last();
    let covered = restored.snapshot.as_ref().map(|snapshot| &snapshot.membership);
    let newest = newest.or(covered);
    let Some(newest) = newest.or(restored.created.as_ref()) else { return Ok(true) };
    // A replica that is catching up sees memberships from before it was added, which do not mean
    // that it has left.
    if restored.last < restored.floor() {
        return Ok(false);
    }
    let is_alone = newest.members().keys().all(|node| *node == me);
    let is_committed = newest.id().index <= restored.hard_state.commit;
    Ok(is_alone || is_committed && !newest.members().contains_key(&me))
}
