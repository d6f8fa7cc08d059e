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
use raft_host::{Applier, Discarded, Query};
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, sleep, timeout_at};

use crate::driver::running::{CheckCommand, Running};
use crate::error::{Halted, ReadError, WriteError};
use crate::handle::events::Events;
use crate::metrics::Metrics;
use crate::shared::input::{Input, Inspect, TransferOrigin};
use crate::shared::input_queue::Request;
use crate::shared::pending::{Refusal, RequestResult, Response};
use crate::telemetry::catch_up::CatchUp;
use crate::telemetry::event_log::EventRecord;

/// How up to date the result of a read must be.
///
/// Use [`Linearizable`](Self::Linearizable) unless you have a reason not to. The other levels are
/// faster, but they either rely on clocks or can return old data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Consistency {
    /// The read sees every write that was acknowledged, on any node, before the read started.
    ///
    /// This costs one round of heartbeats from the leader, and concurrent reads share that round.
    /// See §6.4 of the Raft thesis.
    Linearizable,
    /// The read is linearizable as long as no machine's clock drifts by more than the bound that
    /// you set with [`RaftConfig::with_lease_reads`](crate::RaftConfig::with_lease_reads).
    ///
    /// The leader responds without waiting for a round of heartbeats. See §6.4.1 of the Raft
    /// thesis.
    Lease,
    /// The read may miss writes that were acknowledged within the last `age_max`, but it sees all
    /// older writes.
    Bounded {
        /// How far out of date the result may be.
        age_max: Duration,
    },
    /// The read uses this node's current state without contacting any other node.
    ///
    /// If the node is cut off from the group, the result can be arbitrarily old. After a restart,
    /// the state goes back to the latest snapshot until the node has replayed its log. On a node
    /// that is still joining, the read waits until the node has received the group's state.
    Stale,
}

/// A handle to a running node. Use it to write, read, change the membership, and monitor the node.
///
/// You can write and read through any node, whether or not it's the leader. The handle is cheap to
/// clone. It takes commands and returns results as bytes. If you implement [`State`](crate::State),
/// you get a typed [`Replicated`](crate::Replicated) handle instead, and its `raft` method returns
/// this one.
///
/// The node keeps running after you drop all of its handles. To stop it, call
/// [`shutdown`](Self::shutdown).
///
/// # Examples
///
/// ```
/// use raft_runtime::{
///     Consistency, InMemoryStateMachine, Loopback, MemoryStorage, Raft, RaftConfig,
/// };
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let raft = Raft::builder(RaftConfig::new(1, vec![]))
///     .storage(MemoryStorage::new())
///     .transport(Loopback::network().join())
///     .state_machine(InMemoryStateMachine::new())
///     .start()?;
///
/// // This state machine is a map. A command is a key, a zero byte, and a value.
/// raft.propose("color\0blue").await?;
/// assert_eq!(raft.read(Consistency::Linearizable, "color").await?, "blue");
/// raft.shutdown().await;
/// # Ok(())
/// # }
/// ```
///
/// # Timeouts and cancellation
///
/// An operation fails after the [`operation_timeout`] unless its documentation says otherwise. You
/// can drop a future at any time, but a proposal that was already sent may still be applied.
///
/// The futures need a tokio runtime. If your application doesn't have one, use
/// [`block_on`](crate::block_on).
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

/// Returns a handle whose proposals are admitted like those of [`Raft::try_propose`].
#[cfg(feature = "internal")]
pub fn without_waiting(raft: &Raft) -> Raft {
    raft.without_waiting()
}

/// Makes a node stop, without handing over its leadership or waiting for it.
#[cfg(feature = "internal")]
pub fn stop_now(raft: &Raft) {
    raft.node.inputs.push(Input::Stop);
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
        self.must_serve_writes()?;
        self.check_command.map_or(Ok(()), |check| check(command))
    }

    /// Returns this node's ID.
    pub fn id(&self) -> NodeId {
        self.node.id
    }

    /// Returns the ID of this handle's group. On a node with a single group, that's
    /// [`GroupId::ZERO`].
    pub fn group(&self) -> GroupId {
        self.node.group
    }

    /// Returns a handle to the same node that uses a different timeout for its requests.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self { operation_timeout: timeout, ..self.clone() }
    }

    /// Like [`propose`](Self::propose), but doesn't wait when too many proposals are pending.
    ///
    /// # Errors
    ///
    /// Returns [`WriteError::Overloaded`] immediately if too many proposals are pending. The other
    /// errors are the same as for [`propose`](Self::propose).
    pub async fn try_propose(&self, command: impl Into<Bytes>) -> Result<Bytes, WriteError> {
        self.without_waiting().propose(command).await
    }

    /// Returns a handle whose proposals succeed only while this node is the leader in `term`.
    ///
    /// At any other time, they fail with [`WriteError::NotLeader`]. Use this handle in a
    /// [`while_leading`](Self::while_leading) task. It guarantees that a deposed leader's writes
    /// never take effect after its successor's writes.
    #[must_use]
    pub fn while_leading_in(&self, term: Term) -> Self {
        Self { leader_term: Some(term), ..self.clone() }
    }

    /// A handle whose proposals fail at once if too many are pending.
    pub(crate) fn without_waiting(&self) -> Self {
        Self { waits_for_admission: false, ..self.clone() }
    }

    /// Runs a query on this node's state machine and returns the result. `consistency` sets how up
    /// to date the state must be.
    ///
    /// # Errors
    ///
    /// Returns a [`ReadError`] if the read fails, for example because there's no leader. Retrying
    /// is safe.
    pub async fn read(
        &self,
        consistency: Consistency,
        query: impl Into<Bytes>,
    ) -> Result<Bytes, ReadError> {
        Ok(self.read_aged(consistency, query).await?.0)
    }

    /// Like [`read`](Self::read), but also returns how far out of date the result may be.
    ///
    /// For example, an age of 2 seconds means that the result includes every write that was
    /// acknowledged more than 2 seconds ago. The age is zero for a linearizable read and `None` for
    /// a stale read.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`read`](Self::read).
    pub async fn read_aged(
        &self,
        consistency: Consistency,
        query: impl Into<Bytes>,
    ) -> Result<(Bytes, Option<Duration>), ReadError> {
        let answered = self.read_with(consistency, Query::Ask(query.into())).await?;
        let age = (consistency != Consistency::Stale).then_some(answered.age);
        Ok((answered.bytes, age))
    }

    /// Waits until this node's state is up to date enough for a read with the given consistency.
    ///
    /// Call this before you access your state machine's data directly instead of through
    /// [`read`](Self::read). It returns a log index that this node has applied.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`read`](Self::read).
    pub async fn barrier(&self, consistency: Consistency) -> Result<Index, ReadError> {
        if self.serves_at_once(consistency).await {
            return Ok(self.applied_index());
        }
        if consistency == Consistency::Stale {
            self.await_readable().await?;
        } else {
            self.read_with(consistency, Query::Barrier).await?;
        }
        Ok(self.applied_index())
    }

    /// Whether the local state is already up to date enough, so that a read needs neither the main
    /// loop nor a timer.
    pub(crate) async fn serves_at_once(&self, consistency: Consistency) -> bool {
        // A task that reads in a loop would otherwise never let the other tasks of its thread run.
        tokio::task::coop::consume_budget().await;
        let (node, applied) = (&self.node, self.applied_index());
        !self.is_proven_wrong()
            && match consistency.read_mode() {
                Some(mode) => node.read_permit.serves(mode, applied, node.metrics.clock),
                None => !self.is_provisional() && applied >= self.readable_from(),
            }
    }

    /// The first index at which the local state is one that the group has had.
    fn readable_from(&self) -> Index {
        let is_late = |trouble: &Trouble| matches!(trouble, Trouble::NotAdmitted { .. });
        // An initial member may have lost its disk in a group that began with a backup.
        let waits = self.applied_index() == Index::ZERO && self.troubles().iter().any(is_late);
        self.node.shared.readable_from.max(Index::new(waits.into()))
    }

    fn is_provisional(&self) -> bool {
        self.node.shared.is_provisional.load(Ordering::Acquire)
    }

    /// The last entry that a read may have seen, which can be one that is still being applied.
    #[cfg(feature = "serde")]
    pub(crate) fn newest_visible(&self) -> Index {
        Index::new(self.node.log.pulse.entry.load(Ordering::Acquire)).max(self.applied_index())
    }

    /// Waits until the local state is one that the group has had.
    pub(crate) async fn until_readable(&self) -> Result<(), ReadError> {
        let mut applied = self.readable_from();
        loop {
            self.wait_applied(applied).await?;
            applied = self.applied_index().next();
            if !self.is_provisional() {
                return Ok(());
            }
            tokio::select! {
                _ = self.wait_applied(applied) => {}
                // This covers a group that hasn't stored an initial state yet.
                Ok(_) = Box::pin(self.read_with(Consistency::Linearizable, Query::Barrier)) => {
                    self.node.shared.is_provisional.store(false, Ordering::Release);
                    return Ok(());
                }
            }
        }
    }

    /// Like [`until_readable`](Self::until_readable), within the time limit.
    async fn await_readable(&self) -> Result<(), ReadError> {
        if !self.is_proven_wrong() {
            let waited = timeout_at(self.deadline(), Box::pin(self.until_readable())).await;
            waited.unwrap_or(Err(ReadError::TimedOut { after: self.operation_timeout }))?;
        }
        self.must_serve_reads()
    }

    /// Calls `look` while no command is being applied, and passes it the ID of the last applied
    /// entry.
    ///
    /// Use this when your application shares data with its state machine and needs to know exactly
    /// which entries that data includes, for example to take a backup. No commands are applied
    /// while `look` runs, so it should only clone or freeze the state.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`read`](Self::read).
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
        // The replica may have been proven wrong while the read was waiting.
        self.must_serve_reads()?;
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
            self.must_serve_reads()?;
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

    /// Waits for one retry interval, and until a leader is known or this node is removed or proven
    /// wrong. `false` if the deadline has passed.
    pub(crate) async fn wait_for_leader(&self, deadline: Instant) -> bool {
        let mut status = self.node.shared.status();
        let pause = Instant::now() + self.node.timeouts.retry_interval;
        let _ = timeout_at(deadline.min(pause), status.changed()).await;
        let is_removed = || self.node.shared.health.seems_removed.load(Ordering::Acquire);
        let led =
            status.wait_for(|it| it.leader.is_some() || is_removed() || self.is_proven_wrong());
        timeout_at(deadline, led).await.is_ok() && Instant::now() < deadline
    }

    pub(crate) fn deadline(&self) -> Instant {
        self.deadline_from(Instant::now())
    }

    /// The deadline of a request made at `requested_at`. A limit beyond the range of the clock,
    /// such as [`Duration::MAX`], means no limit.
    pub(crate) fn deadline_from(&self, requested_at: Instant) -> Instant {
        let start = self.node.timeouts_start_at.map_or(requested_at, |at| at.max(requested_at));
        start.checked_add(self.operation_timeout).unwrap_or(requested_at + NO_LIMIT)
    }

    /// Returns a watch channel that holds the node's status.
    ///
    /// The status is updated whenever the role, term, or leader changes, and about every 50 ms
    /// while the node is active. When the node stops, it publishes a final status with no leader
    /// and closes the channel.
    pub fn status(&self) -> watch::Receiver<Status> {
        self.node.shared.status()
    }

    /// Runs a task whenever this node is the leader, and cancels the task when the node loses
    /// leadership or is [proven wrong](Self::is_proven_wrong). Returns when the node stops.
    ///
    /// Each time this node is elected, it first applies everything that earlier leaders
    /// acknowledged. Then it calls `task` with the new term. If the task finishes, it doesn't run
    /// again until the next time this node is elected.
    ///
    /// The task can briefly run on two nodes, because a leader that is cut off from the group takes
    /// an election timeout to notice. To stay safe, write through
    /// [`while_leading_in`](Self::while_leading_in). The old leader's writes then either take
    /// effect before all of the new leader's writes or don't take effect at all.
    ///
    /// # Examples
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
    ///         println!("became the leader in term {term}");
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
    /// Returns the same errors as [`stopped`](Self::stopped).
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
                loop {
                    while patient.barrier(Consistency::Linearizable).await.is_err() {
                        sleep(self.node.timeouts.retry_interval).await;
                    }
                    // A group whose log is proven wrong keeps its leader.
                    tokio::select! {
                        biased;
                        _ = self.stops_serving() => {}
                        () = task(term) => break,
                    }
                }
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

    /// Waits until the node stops, either because you called [`shutdown`](Self::shutdown) or
    /// because of an error.
    ///
    /// A node doesn't restart by itself after an error. Build it again, or exit and let a
    /// supervisor restart the process.
    ///
    /// # Examples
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
    /// Returns [`Halted`] if an error stopped the node or if the node was removed from its group.
    pub async fn stopped(&self) -> Result<(), Halted> {
        let mut ended = self.node.ended.clone();
        let ended = ended.wait_for(Option::is_some).await;
        let end = ended.ok().and_then(|end| end.clone());
        end.map_or(Err(Halted::Panicked("host")), |end| end.outcome)
    }

    /// Returns a message that explains why the node stopped, or `None` if it's still running.
    ///
    /// The message includes the underlying cause, such as the disk error, the entry that the state
    /// machine rejected, or the panic message.
    pub fn stop_reason(&self) -> Option<String> {
        self.node.ended.borrow().as_ref().map(|end| end.reason.clone())
    }

    /// Sets whether this node keeps running when it finds that it was removed. Turn this on while
    /// your application is asking the group to add the node again. By default, such a node stops
    /// with [`Halted::Removed`](crate::Halted::Removed).
    pub fn keep_running_if_removed(&self, may_return: bool) {
        self.node.shared.health.may_return.store(may_return, Ordering::Release);
    }

    /// Returns the active health conditions, which the API calls *troubles*. A healthy node has
    /// none.
    ///
    /// A health condition explains why this node, or a peer that it has heard from, can't take part
    /// in the group. For example, the node's disk may be empty or may have been rolled back, or two
    /// nodes may have logs from separate bootstraps.
    ///
    /// Print a [`Trouble`] to see its cause and remedy. The node also logs each condition, records
    /// it as an [`Event`](crate::Event), and reports it in the `raft_trouble` metric.
    pub fn troubles(&self) -> Vec<Trouble> {
        self.node.shared.troubles()
    }

    /// Returns this node's progress while it's fetching a snapshot or is more than two seconds
    /// behind the leader. At other times, returns `None`.
    ///
    /// A node that can't catch up reports [`Trouble::CannotCatchUp`].
    pub fn catch_up_progress(&self) -> Option<CatchUp> {
        *self.node.shared.health.catch_up.lock()
    }

    /// Asks the node for its current status, which can be newer than the last one published by
    /// [`status`](Self::status). Returns `None` if the node has stopped.
    pub async fn status_now(&self) -> Option<Status> {
        let (sender, receiver) = oneshot::channel();
        self.node.inputs.push(Input::Status(sender));
        receiver.await.ok()
    }

    /// Returns the current term.
    pub fn term(&self) -> Term {
        Term::new(self.node.shared.term.load(Ordering::Acquire))
    }

    /// Returns the current leader, or `None` if this node doesn't know of one.
    pub fn leader(&self) -> Option<NodeId> {
        NodeId::new(self.node.shared.leader.load(Ordering::Acquire))
    }

    /// Returns the index of the last entry that this node knows to be committed.
    pub fn commit_index(&self) -> Index {
        Index::new(self.node.shared.committed.load(Ordering::Acquire))
    }

    /// Returns the index of the last entry that this node has applied to its state machine.
    pub fn applied_index(&self) -> Index {
        self.node.shared.applied()
    }

    /// Waits until this node has applied the entry at `index`. The entry doesn't have to exist yet,
    /// and this call has no timeout.
    ///
    /// # Errors
    ///
    /// Returns [`ReadError::Stopped`] if the node stops first.
    pub async fn wait_applied(&self, index: Index) -> Result<(), ReadError> {
        let mut ended = self.node.ended.clone();
        tokio::select! {
            biased;
            () = self.node.shared.wait_applied(index) => Ok(()),
            _ = ended.wait_for(Option::is_some) => Err(ReadError::Stopped),
        }
    }

    /// Waits until the entry at `index` is committed and durable in this node's own log. This call
    /// has no timeout.
    ///
    /// A node may apply an entry as soon as a majority has stored it (see
    /// [`ApplyWhen`](raft_core::ApplyWhen)). Call this method before you write a local file that
    /// must not get ahead of the local log.
    ///
    /// # Errors
    ///
    /// Returns [`ReadError::Stopped`] if the node stops first.
    pub async fn wait_durable(&self, index: Index) -> Result<(), ReadError> {
        let mut ended = self.node.ended.clone();
        tokio::select! {
            biased;
            () = self.node.shared.wait_durable(index) => Ok(()),
            _ = ended.wait_for(Option::is_some) => Err(ReadError::Stopped),
        }
    }

    /// Takes a snapshot of the applied state and waits until it's safely on disk, so that a restart
    /// begins from it. The node can then delete the log entries that the snapshot covers.
    ///
    /// You don't normally need to call this, because the node takes snapshots automatically. To
    /// control how often, use [`RaftConfig::with_snapshots`](crate::RaftConfig::with_snapshots).
    ///
    /// # Errors
    ///
    /// Returns a [`SnapshotError`] if the snapshot can't be written, or if the node hasn't applied
    /// its first entry before the timeout. The log is left intact.
    pub async fn snapshot(&self) -> Result<SnapshotMeta, SnapshotError> {
        let first = timeout_at(self.deadline(), self.wait_applied(Index::new(1))).await;
        first
            .map_err(|_| SnapshotError::io("no entry has been applied yet"))?
            .map_err(SnapshotError::io)?;
        let (answer, taken) = oneshot::channel();
        self.node.inputs.push(Input::Snapshot(answer));
        taken.await.unwrap_or_else(|_| Err(SnapshotError::Io("the node stopped".into())))
    }

    /// Frees disk space in the background by taking a snapshot and deleting the log entries that it
    /// covers. Entries that followers still need are kept.
    pub fn compact_log(&self) {
        self.node.inputs.push(Input::Compact);
    }

    /// Erases deleted [blobs](crate::application::Blob) from this group's snapshots on this node.
    ///
    /// A deleted blob can otherwise stay on disk for a long time. This method erases the blobs that
    /// were deleted before you called it. It catches up with the leader, takes a snapshot, and
    /// waits until nothing is reading an older snapshot. It may have to copy all remaining blobs.
    ///
    /// If the value moved between groups in a split, also call this method on the groups that held
    /// the value earlier.
    ///
    /// This method only cleans up the blob files. The value may still exist in the log, in your
    /// backups, and in the [copies](crate::GroupHost::discarded) that a node keeps after a restore,
    /// a recovery, or the deletion of a group.
    ///
    /// # Errors
    ///
    /// Returns a [`SnapshotError`] if there's no quorum, the disk fails, or the node stops. Call
    /// the method again to finish the job.
    pub async fn purge_blobs(&self) -> Result<(), SnapshotError> {
        self.barrier(Consistency::Linearizable).await.map_err(SnapshotError::io)?;
        self.snapshot().await?;
        let (answer, purged) = oneshot::channel();
        self.node.inputs.push(Input::Purge(answer));
        purged.await.unwrap_or_else(|_| Err(SnapshotError::Io("the node stopped".into())))
    }

    /// Lists the safety copies of this group's data that this node has discarded.
    ///
    /// When a node has to discard data, such as a database that doesn't belong to its log, it keeps
    /// a copy for 30 hours. This method reads from the disk and blocks the calling thread.
    ///
    /// # Errors
    ///
    /// Returns a [`SnapshotError`] if the directory that holds the copies can't be read.
    pub fn discarded(&self) -> Result<Vec<Discarded>, SnapshotError> {
        let mut all = self.node.copies.list()?;
        all.retain(|copy| copy.group == self.group());
        Ok(all)
    }

    /// Subscribes to this node's events, such as role changes, membership changes, and snapshots.
    ///
    /// The subscription first replays up to [`EVENTS_MAX`](crate::monitoring::EVENTS_MAX) recent
    /// events.
    pub fn events(&self) -> Events {
        Events::new(Arc::clone(&self.node.shared), self.node.ended.clone())
    }

    /// Returns up to [`EVENTS_MAX`](crate::monitoring::EVENTS_MAX) recent events, oldest first.
    pub fn recent_events(&self) -> Vec<EventRecord> {
        self.node.shared.event_log.kept()
    }

    /// Returns a handle for reading this node's metrics.
    pub fn metrics(&self) -> Metrics {
        self.node.metrics.clone()
    }

    /// Stops the node and waits until its storage is closed. Pending and future operations fail
    /// with a `Stopped` error.
    ///
    /// If this node is the leader, it transfers leadership first, so the group doesn't have to wait
    /// for an election timeout.
    ///
    /// If a call into your state machine takes longer than the operation timeout, this method stops
    /// waiting and leaves the call running. A node with a single group keeps its storage open until
    /// that call returns. Such a node also always waits for a `restore` call to finish.
    pub async fn shutdown(&self) {
        if self.leader() == Some(self.node.id) {
            // If the transfer fails, the other members elect a leader.
            let deadline = Instant::now() + self.node.timeouts.handover_timeout;
            let _ = timeout_at(deadline, self.transfer(None, TransferOrigin::Shutdown)).await;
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
