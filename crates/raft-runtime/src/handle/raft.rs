//! `Raft`: the handle of a running node. Cheap to clone, `Send` and `Sync`.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use raft_core::{
    EntryId, GroupId, Index, NodeId, RoleName, SnapshotError, SnapshotMeta, Status, Term, Ticket,
    Time, Trouble,
};
use raft_storage::{Applier, Discarded, Query};
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, sleep, timeout_at};

use crate::driver::running::{CheckCommand, Running};
use crate::error::{Halted, ReadError, WriteError};
use crate::handle::events::Events;
use crate::metrics::Metrics;
use crate::shared::input::{Input, Inspect};
use crate::shared::input_queue::Request;
use crate::shared::pending::{Refusal, RequestResult, Response};
use crate::telemetry::catch_up::CatchUp;
use crate::telemetry::event_log::EventRecord;

/// The consistency of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Consistency {
    /// Sees every write that any node acknowledged before the read began (thesis §6.4). Costs one
    /// heartbeat round of the leader, shared by concurrent reads.
    Linearizable,
    /// Linearizable as long as the clock drift of all machines stays below the bound of
    /// [`RaftConfig::with_lease_reads`](crate::RaftConfig::with_lease_reads). A leader answers
    /// without a heartbeat round (thesis §6.4.1).
    Lease,
    /// May miss writes acknowledged within the last `age_max`.
    Bounded {
        /// The maximum age of the state.
        age_max: Duration,
    },
    /// Reads the local state as it is. It can be arbitrarily old if this node is partitioned, and
    /// begins with the last snapshot after a restart. A node that joins waits for its first state.
    Stale,
}

/// A handle on a running node, for proposals and reads. Works on every node, leader or not.
///
/// Every operation has a time limit ([`operation_timeout`]) unless documented otherwise. Futures
/// can be dropped at any time; a proposal that was sent may still be applied. They need a tokio
/// runtime, or [`block_on`](crate::block_on). The node keeps running when all handles are dropped;
/// [`shutdown`](Self::shutdown) stops it.
///
/// [`operation_timeout`]: crate::Builder::operation_timeout
#[derive(Clone, Debug)]
pub struct Raft {
    pub(crate) node: Arc<Running>,
    pub(crate) operation_timeout: Duration,
    /// Whether proposals wait when too many are pending; otherwise they fail at once.
    pub(crate) waits_for_admission: bool,
    /// Proposals are refused unless this node is the leader in this term.
    pub(crate) leader_term: Option<Term>,
    /// Set if the state machine has types, and the bytes of commands are not known to fit them.
    pub(crate) check_command: Option<CheckCommand>,
}

impl Consistency {
    /// The read mode of the core; `None` for stale reads, which do not involve it.
    const fn read_mode(self) -> Option<raft_core::ReadMode> {
        match self {
            Self::Linearizable => Some(raft_core::ReadMode::Linearizable),
            Self::Lease => Some(raft_core::ReadMode::Lease),
            Self::Bounded { age_max } => Some(raft_core::ReadMode::Bounded { age_max }),
            Self::Stale => None,
        }
    }
}

impl Raft {
    /// Creates a handle on a running group.
    pub(crate) fn new(node: Arc<Running>, operation_timeout: Duration) -> Self {
        let check_command = node.check_command;
        Self {
            node,
            operation_timeout,
            waits_for_admission: true,
            leader_term: None,
            check_command,
        }
    }

    pub(super) fn check(&self, command: &[u8]) -> Result<(), WriteError> {
        self.check_command.map_or(Ok(()), |check| check(command))
    }

    /// The id of this node.
    pub fn id(&self) -> NodeId {
        self.node.id
    }

    /// The group; [`GroupId::ZERO`] on a node with one group.
    pub fn group(&self) -> GroupId {
        self.node.group
    }

    /// A handle on the same node with another time limit for its requests.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self { operation_timeout: timeout, ..self.clone() }
    }

    /// Like [`propose`](Self::propose), but fails with [`WriteError::Overloaded`] at once if too
    /// many proposals are pending.
    ///
    /// # Errors
    ///
    /// As [`propose`](Self::propose).
    pub async fn try_propose(&self, command: impl Into<Bytes>) -> Result<Bytes, WriteError> {
        self.without_waiting().propose(command).await
    }

    /// A handle whose proposals succeed only while this node is the leader in this term. Others
    /// fail with [`WriteError::NotLeader`]. Everything that a later leader writes takes effect
    /// after them: see [`while_leading`](Self::while_leading).
    #[must_use]
    pub fn while_leading_in(&self, term: Term) -> Self {
        Self { leader_term: Some(term), ..self.clone() }
    }

    /// A handle whose proposals fail at once if too many are pending.
    pub(crate) fn without_waiting(&self) -> Self {
        Self { waits_for_admission: false, ..self.clone() }
    }

    /// Runs a query on the state machine of this node, with this consistency.
    ///
    /// # Errors
    ///
    /// [`ReadError`]; the read can be retried.
    pub async fn read(
        &self,
        consistency: Consistency,
        query: impl Into<Bytes>,
    ) -> Result<Bytes, ReadError> {
        Ok(self.read_aged(consistency, query).await?.0)
    }

    /// Like [`read`](Self::read), and returns the maximum age of the answer: it includes every
    /// write that was acknowledged before that. Zero for linearizable reads, `None` for stale ones.
    ///
    /// # Errors
    ///
    /// [`ReadError`]; the read can be retried.
    pub async fn read_aged(
        &self,
        consistency: Consistency,
        query: impl Into<Bytes>,
    ) -> Result<(Bytes, Option<Duration>), ReadError> {
        let answered = self.read_with(consistency, Query::Ask(query.into())).await?;
        let age = (consistency != Consistency::Stale).then_some(answered.age);
        Ok((answered.bytes, age))
    }

    /// Waits until the local state machine can be read with this consistency, for applications that
    /// access its state directly. Returns an index that is applied by then.
    ///
    /// # Errors
    ///
    /// [`ReadError`]; the call can be retried.
    pub async fn barrier(&self, consistency: Consistency) -> Result<Index, ReadError> {
        if consistency == Consistency::Stale {
            self.await_readable().await?;
        } else {
            self.read_with(consistency, Query::Barrier).await?;
        }
        Ok(self.applied_index())
    }

    /// The first index at which the local state is one that the group has had.
    pub(crate) fn readable_from(&self) -> Index {
        let is_late = |trouble: &Trouble| matches!(trouble, Trouble::NotAdmitted { .. });
        // An initial member may have lost its disk in a group that began with a backup.
        let waits = self.applied_index() == Index::ZERO && self.troubles().iter().any(is_late);
        self.node.shared.readable_from.max(Index::new(waits.into()))
    }

    /// Waits, within the time limit, until the local state is one that the group has had.
    async fn await_readable(&self) -> Result<(), ReadError> {
        let from = self.readable_from();
        if self.applied_index() >= from {
            return Ok(());
        }
        let waited = timeout_at(self.deadline(), self.wait_applied(from)).await;
        waited.unwrap_or(Err(ReadError::TimedOut { after: self.operation_timeout }))
    }

    /// Calls `look` between two entries, with the id of the last applied entry. For applications
    /// that share their state with the state machine and need a consistent view, such as a backup.
    /// `look` blocks the apply thread, so it should only clone or freeze the state.
    ///
    /// # Errors
    ///
    /// [`ReadError`]; the call can be retried.
    pub async fn inspect<T: Send + 'static>(
        &self,
        consistency: Consistency,
        look: impl FnOnce(EntryId) -> T + Send + 'static,
    ) -> Result<T, ReadError> {
        self.barrier(consistency).await?;
        self.with_applier(move |applier| look(applier.applied())).await
    }

    /// Calls `look` between two entries, however far this node has applied its log.
    pub(crate) async fn with_applier<T: Send + 'static>(
        &self,
        look: impl FnOnce(&mut Applier) -> T + Send + 'static,
    ) -> Result<T, ReadError> {
        let (answer, seen) = oneshot::channel();
        let inspect = move |applier: &mut Applier| {
            // The caller may have dropped its future.
            let _ = answer.send(look(applier));
        };
        self.node.inputs.push(Input::Inspect(Inspect(Box::new(inspect))));
        match timeout_at(self.deadline(), seen).await {
            // A stopping node drops pending requests.
            Ok(seen) => seen.map_err(|_| ReadError::Stopped),
            Err(_) => Err(ReadError::TimedOut { after: self.operation_timeout }),
        }
    }

    async fn read_with(
        &self,
        consistency: Consistency,
        query: Query,
    ) -> Result<Response, ReadError> {
        let result = self.read_until_deadline(consistency, query).await;
        result.map_err(|error| match (&error, self.exclusion()) {
            (ReadError::NoLeader | ReadError::TimedOut { .. }, Some(reason)) => {
                ReadError::NotAdmitted { reason }
            }
            _ => error,
        })
    }

    async fn read_until_deadline(
        &self,
        consistency: Consistency,
        query: Query,
    ) -> Result<Response, ReadError> {
        let deadline = self.deadline();
        let timed_out = ReadError::TimedOut { after: self.operation_timeout };
        if consistency == Consistency::Stale {
            self.await_readable().await?;
        }
        loop {
            let query = query.clone();
            let read = |ticket| match consistency.read_mode() {
                Some(consistency) => Input::Read { ticket, query, consistency },
                None => Input::StaleRead { ticket, query },
            };
            let no_leader = match self.send_request(deadline, read).await {
                Ok(answered) => return Ok(answered),
                Err(Refusal::Overloaded) => return Err(ReadError::Overloaded),
                Err(Refusal::LeaseDisabled) => return Err(ReadError::LeaseDisabled),
                Err(Refusal::Stopped { .. }) => return Err(ReadError::Stopped),
                Err(Refusal::TimedOut) => return Err(timed_out),
                Err(Refusal::NoLeader) => true,
                Err(
                    Refusal::TryAgain
                    | Refusal::NotLeader { .. }
                    | Refusal::TooLarge { .. }
                    | Refusal::StorageFull
                    | Refusal::Change(_)
                    | Refusal::Session(_)
                    | Refusal::Dropped,
                ) => false,
            };
            if !self.wait_for_leader(deadline).await {
                return Err(if no_leader { ReadError::NoLeader } else { timed_out });
            }
        }
    }

    /// Sends a request to the main loop and waits for its result, at most until the deadline.
    pub(crate) async fn send_request<R: Request>(
        &self,
        deadline: Instant,
        request: impl FnOnce(Ticket) -> R,
    ) -> RequestResult {
        let deadline = self.node.metrics.clock.at(deadline.into_std());
        let (mut request, mut pending) = (Some(request), None);
        poll_fn(|context| {
            if let Some(request) = request.take() {
                pending = Some(PendingRequest::begin(&self.node, deadline, context, request)?);
                return Poll::Pending;
            }
            pending.as_mut().expect("it began above").poll(context)
        })
        .await
    }

    /// Waits for one retry interval, and until a leader is known or this node is removed. `false`
    /// if the deadline has passed.
    pub(crate) async fn wait_for_leader(&self, deadline: Instant) -> bool {
        let mut status = self.node.shared.status();
        let pause = Instant::now() + self.node.timeouts.retry_interval;
        let _ = timeout_at(deadline.min(pause), status.changed()).await;
        let is_removed = || self.node.shared.health.seems_removed.load(Ordering::Acquire);
        let led = status.wait_for(|status| status.leader.is_some() || is_removed());
        timeout_at(deadline, led).await.is_ok() && Instant::now() < deadline
    }

    pub(crate) fn deadline(&self) -> Instant {
        self.deadline_from(Instant::now())
    }

    /// The deadline of a request made at `requested_at`. A limit beyond the range of the clock,
    /// such as [`Duration::MAX`], means no limit.
    pub(crate) fn deadline_from(&self, requested_at: Instant) -> Instant {
        requested_at.checked_add(self.operation_timeout).unwrap_or(requested_at + NO_LIMIT)
    }

    /// A watch channel with the status of the node: updated when role, term or leader change, and
    /// about every 50 ms while the node is active. The channel closes when the node stops, after a
    /// last status without a leader.
    pub fn status(&self) -> watch::Receiver<Status> {
        self.node.shared.status()
    }

    /// Runs a task whenever this node is the leader, and cancels it when the node loses leadership.
    /// Returns when the node stops.
    ///
    /// `task` is called with the term of the leadership, once the state has all that earlier
    /// leaders have acknowledged. A task that ends earlier runs again only in the next leadership.
    ///
    /// For a moment there may be a second leader: a node that is cut off
    /// from the others notices it after an election timeout. What such a task writes through
    /// [`while_leading_in`](Self::while_leading_in) takes effect before everything that the next
    /// leader writes, or not at all.
    ///
    /// ```
    /// # use raft_runtime::{InMemoryStateMachine, Loopback, MemoryStorage, Raft, RaftConfig};
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let raft = Raft::builder(RaftConfig::new(1, vec![]))
    /// #     .storage(MemoryStorage::new())
    /// #     .state_machine(InMemoryStateMachine::new())
    /// #     .transport(Loopback::network().join())
    /// #     .start()?;
    /// # let (started, mut starts) = tokio::sync::mpsc::channel(1);
    /// let leading = raft.clone();
    /// tokio::spawn(async move {
    ///     let task = |term| {
    ///         println!("leader in term {term}: the work begins");
    ///         # started.try_send(term).unwrap();
    ///         std::future::pending()
    ///     };
    ///     leading.while_leading(task).await
    /// });
    /// # assert_eq!(starts.recv().await, Some(raft.term()));
    /// # raft.shutdown().await;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// As [`stopped`](Self::stopped).
    pub async fn while_leading<F>(&self, mut task: impl FnMut(Term) -> F) -> Result<(), Halted>
    where
        F: Future<Output = ()>,
    {
        let mut status = self.status();
        loop {
            let led = status.wait_for(|status| status.role == RoleName::Leader).await;
            let Ok(term) = led.map(|status| status.term) else { return self.stopped().await };
            let is_over = |status: &Status| status.role != RoleName::Leader || status.term != term;
            let work = async {
                let patient = self.with_timeout(NO_LIMIT);
                while patient.barrier(Consistency::Linearizable).await.is_err() {
                    sleep(self.node.timeouts.retry_interval).await;
                }
                task(term).await;
            };
            tokio::select! {
                biased;
                _ = status.wait_for(is_over) => continue,
                () = work => {}
            }
            // An error means that the node has stopped, which the next round finds out.
            drop(status.wait_for(is_over).await);
        }
    }

    /// Waits until the node stops, and returns the reason. A node stops when
    /// [`shutdown`](Self::shutdown) is called, or because of an error: then build it again, or exit
    /// and let a supervisor restart the process.
    ///
    /// ```
    /// # use raft_runtime::{InMemoryStateMachine, Loopback, MemoryStorage, Raft, RaftConfig};
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let raft = Raft::builder(RaftConfig::new(1, vec![]))
    /// #     .storage(MemoryStorage::new())
    /// #     .state_machine(InMemoryStateMachine::new())
    /// #     .transport(Loopback::network().join())
    /// #     .start()?;
    /// let watched = raft.clone();
    /// let watcher = tokio::spawn(async move {
    ///     if watched.stopped().await.is_err() {
    ///         eprintln!("{}", watched.stop_reason().unwrap_or_default());
    ///         std::process::exit(1);
    ///     }
    /// });
    /// # raft.shutdown().await;
    /// # watcher.await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// [`Halted`] if the node stopped because of an error or its removal.
    pub async fn stopped(&self) -> Result<(), Halted> {
        let mut ended = self.node.ended.clone();
        let ended = ended.wait_for(Option::is_some).await;
        let end = ended.ok().and_then(|end| end.clone());
        end.map_or(Err(Halted::Panicked("host")), |end| end.outcome)
    }

    /// The reason why the node stopped, with all causes: the error of the disk, the entry that the
    /// state machine rejected, or the message of a panic. `None` while the node runs.
    pub fn stop_reason(&self) -> Option<String> {
        self.node.ended.borrow().as_ref().map(|end| end.reason.clone())
    }

    /// The reasons why this node, or a peer that it has heard from, takes no part in the group: an
    /// empty disk, a disk that went back, two histories. Empty if there are none. Each has a text
    /// with cause and remedy, and also appears in the log, as an [`Event`](crate::Event) and in the
    /// metric `raft_trouble`.
    pub fn troubles(&self) -> Vec<Trouble> {
        self.node.shared.troubles()
    }

    /// How far this node is with catching up, while it fetches a snapshot or is more than two
    /// seconds behind its leader. If it cannot finish, it has [`Trouble::CannotCatchUp`].
    pub fn catch_up_progress(&self) -> Option<CatchUp> {
        *self.node.shared.health.catch_up.lock()
    }

    /// Why this node cannot get an answer from its group, if that is known.
    pub(crate) fn exclusion(&self) -> Option<String> {
        // A stray member of another history must not stop a group that works.
        let excludes = |trouble: &Trouble| {
            if matches!(trouble, Trouble::TwoHistories { .. } | Trouble::OtherState { .. }) {
                self.leader().is_none()
            } else {
                trouble.node() == Some(self.id())
            }
        };
        let trouble = self.troubles().into_iter().find(excludes);
        self.node.shared.refusal().or_else(|| trouble.map(|trouble| trouble.to_string()))
    }

    /// The current status, fetched from the main loop; `None` if the node stopped.
    pub async fn status_now(&self) -> Option<Status> {
        let (sender, receiver) = oneshot::channel();
        self.node.inputs.push(Input::Status(sender));
        receiver.await.ok()
    }

    /// The current term.
    pub fn term(&self) -> Term {
        Term::new(self.node.shared.term.load(Ordering::Acquire))
    }

    /// The current leader; `None` if unknown.
    pub fn leader(&self) -> Option<NodeId> {
        NodeId::new(self.node.shared.leader.load(Ordering::Acquire))
    }

    /// The index of the last entry known to be committed.
    pub fn commit_index(&self) -> Index {
        Index::new(self.node.shared.committed.load(Ordering::Acquire))
    }

    /// The index of the last entry applied to the state machine.
    pub fn applied_index(&self) -> Index {
        self.node.shared.applied()
    }

    /// Waits until the entry at `index` is applied on this node. There is no time limit, and the
    /// entry need not exist yet.
    ///
    /// # Errors
    ///
    /// [`ReadError::Stopped`] if the node stops first.
    pub async fn wait_applied(&self, index: Index) -> Result<(), ReadError> {
        let mut ended = self.node.ended.clone();
        tokio::select! {
            biased;
            () = self.node.shared.wait_applied(index) => Ok(()),
            _ = ended.wait_for(Option::is_some) => Err(ReadError::Stopped),
        }
    }

    /// Takes a snapshot of the applied state and waits until it is durable; the log up to it can be
    /// deleted then. Not needed in normal operation: snapshots are taken automatically, see
    /// [`RaftConfig::with_snapshots`](crate::RaftConfig::with_snapshots).
    ///
    /// # Errors
    ///
    /// [`SnapshotError`]; the log is kept. Also if the node has not applied any entry within the
    /// time limit.
    pub async fn snapshot(&self) -> Result<SnapshotMeta, SnapshotError> {
        let first = timeout_at(self.deadline(), self.wait_applied(Index::new(1))).await;
        first
            .map_err(|_| SnapshotError::io("no entry is applied yet"))?
            .map_err(SnapshotError::io)?;
        let (answer, taken) = oneshot::channel();
        self.node.inputs.push(Input::Snapshot(answer));
        taken.await.unwrap_or_else(|_| Err(SnapshotError::Io("the node stopped".into())))
    }

    /// Frees disk space in the background: takes a snapshot of the applied state, and deletes the
    /// log up to it, except for the entries that followers still need.
    pub fn compact_log(&self) {
        self.node.inputs.push(Input::Compact);
    }

    /// Erases the [blobs](crate::application::Blob) that were deleted before this call from the
    /// snapshots of this group on this node, where they could stay for long. It catches up with the
    /// leader, takes a snapshot, and waits for the readers of older ones. It may copy all other
    /// blobs. After a split, call it also for the groups that had the value before.
    ///
    /// # Errors
    ///
    /// [`SnapshotError`] without a quorum, or if the disk fails or the node stops; call it again.
    pub async fn purge_blobs(&self) -> Result<(), SnapshotError> {
        self.barrier(Consistency::Linearizable).await.map_err(SnapshotError::io)?;
        self.snapshot().await?;
        let (answer, purged) = oneshot::channel();
        self.node.inputs.push(Input::Purge(answer));
        purged.await.unwrap_or_else(|_| Err(SnapshotError::Io("the node stopped".into())))
    }

    /// The copies that this node keeps for a day of what it has discarded of this group, such as a
    /// database of another history. It blocks.
    ///
    /// # Errors
    ///
    /// [`SnapshotError`] if their directory cannot be read.
    pub fn discarded(&self) -> Result<Vec<Discarded>, SnapshotError> {
        let mut all = self.node.copies.list()?;
        all.retain(|copy| copy.group == self.group());
        Ok(all)
    }

    /// Subscribes to the events of this node, such as changes of role and membership with their
    /// causes, and snapshots. Starts with the last [`EVENTS_MAX`](crate::EVENTS_MAX) events.
    pub fn events(&self) -> Events {
        Events::new(Arc::clone(&self.node.shared), self.node.ended.clone())
    }

    /// The last [`EVENTS_MAX`](crate::EVENTS_MAX) events, oldest first.
    pub fn recent_events(&self) -> Vec<EventRecord> {
        self.node.shared.event_log.kept()
    }

    /// The metrics of this node.
    pub fn metrics(&self) -> Metrics {
        self.node.metrics.clone()
    }

    /// Stops the node and waits until its storage is closed. Pending and later operations fail with
    /// `Stopped`. A leader transfers leadership first, which avoids an election timeout. A call
    /// of the state machine that outlasts the time limit of operations is left running. A node with
    /// one group then keeps its storage open until it returns, and always waits for a `restore`.
    pub async fn shutdown(&self) {
        if self.leader() == Some(self.node.id) {
            // If the transfer fails, the other members elect a leader.
            let deadline = Instant::now() + self.node.timeouts.handover_timeout;
            let _ = timeout_at(deadline, self.transfer_leadership(None)).await;
        }
        self.node.inputs.push(Input::Stop);
        let mut ended = self.node.ended.clone();
        // An error means that the node has stopped already.
        let _ = ended.wait_for(Option::is_some).await;
        if self.node.metrics.group.is_none() {
            self.node.knowledge.listeners.closed().await;
        }
    }
}

/// Effectively no limit, and small enough to be added to any `Instant`.
pub(crate) const NO_LIMIT: Duration = Duration::from_hours(24 * 365);

/// A request that waits for its result. Dropping it removes its state from the main loop.
pub(crate) struct PendingRequest<'a> {
    /// `None` once it is answered.
    node: Option<&'a Running>,
    ticket: Ticket,
    is_proposal: bool,
}

impl<'a> PendingRequest<'a> {
    /// Sends a request to the main loop, whose result will wake the task of this context.
    pub(crate) fn begin<R: Request>(
        node: &'a Running,
        deadline: Time,
        context: &Context<'_>,
        request: impl FnOnce(Ticket) -> R,
    ) -> Result<Self, Refusal> {
        let ticket = node.shared.tickets.open(deadline, context.waker().clone());
        let ticket = ticket.ok_or(Refusal::Overloaded)?;
        let pending = Self { node: Some(node), ticket, is_proposal: R::IS_PROPOSAL };
        if !request(ticket).send(&node.inputs) {
            return Err(Refusal::Stopped { accepted: false });
        }
        Ok(pending)
    }

    /// The result, or `Pending` until the task of this context is woken. Not to be called in the
    /// poll that began the request: nothing can have changed since.
    pub(crate) fn poll(&mut self, context: &Context<'_>) -> Poll<RequestResult> {
        let node = self.node.expect("it is not polled after its result");
        let answer = node.shared.tickets.poll(self.ticket, context);
        if answer.is_ready() {
            self.leave();
        }
        answer
    }

    /// Ends the wait; returns the node unless it had ended before.
    fn leave(&mut self) -> Option<&'a Running> {
        let node = self.node.take()?;
        if self.is_proposal {
            node.inputs.callers_left(1);
        }
        Some(node)
    }
}

impl Drop for PendingRequest<'_> {
    fn drop(&mut self) {
        if let Some(node) = self.leave()
            && node.shared.tickets.forget(self.ticket)
        {
            node.inputs.push(Input::Forget(self.ticket));
        }
    }
}
