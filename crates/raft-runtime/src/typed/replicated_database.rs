//! `ReplicatedDatabase`: the typed handle of a node whose state is in a database.

use std::fmt;
use std::panic::resume_unwind;
use std::sync::{Arc, Weak};
use std::time::Duration;

use raft_core::{FatalError, GroupId, SessionTag, Term};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout_at};

use crate::error::{ReadError, StartError, WriteError};
use crate::handle::raft::{Consistency, Raft};
use crate::host::group_host::GroupHost;
use crate::host::replica::GroupBuilder;
use crate::node::builder::Builder;
use crate::shared::pending::Response;
use crate::typed::database::{Database, DatabaseStateMachine, Slot};
use crate::typed::proposer::Proposer;

/// Maximum number of views that the reads of one replica use at a time.
const READS_MAX: usize = 32;

/// A view, and what keeps its database from being deleted; `None` if the replica has stopped.
type Viewed<D> = Option<Result<(<D as Database>::View, std::sync::mpsc::Sender<()>), FatalError>>;

/// A handle on a [`Database`] that is replicated to every node of a group. Cheap to clone.
pub struct ReplicatedDatabase<D> {
    raft: Raft,
    slot: Weak<Slot<D>>,
    proposer: Proposer,
    reads: Arc<Semaphore>,
}

impl Builder {
    /// Builds a node with the database that `open` opens or creates, and runs it in the background.
    ///
    /// # Errors
    ///
    /// As [`start`](Self::start).
    pub fn replicate_database<D: Database, E: Into<FatalError>>(
        mut self,
        open: impl Fn() -> Result<D, E> + Send + Sync + 'static,
    ) -> Result<ReplicatedDatabase<D>, StartError> {
        let machine = DatabaseStateMachine::new(open);
        let slot = machine.slot();
        self.settings.check_command = Some(check_command::<D>);
        let raft = self.application_version(D::VERSION).state_machine(machine).start()?;
        Ok(ReplicatedDatabase::new(raft, slot))
    }
}

impl GroupBuilder {
    /// Gives the group the database that `open` opens or creates. The host deletes it with the
    /// replica. [`GroupHost::database`] gives the handle once the group runs.
    pub fn database<D: Database, E: Into<FatalError>>(
        mut self,
        open: impl Fn() -> Result<D, E> + Send + Sync + 'static,
    ) -> Self {
        let (machine, data) = DatabaseStateMachine::new(open).on_host();
        let slot = machine.slot();
        self = self.state_machine(machine);
        self.check_command = Some(check_command::<D>);
        (self.database, self.application_version) = (Some(data), D::VERSION);
        self.make_typed = Some(Box::new(|raft| Arc::new(ReplicatedDatabase::new(raft, slot))));
        self
    }
}

fn check_command<D: Database>(bytes: &[u8]) -> Result<(), WriteError> {
    DatabaseStateMachine::<D>::FORMAT.check::<D::Command>(bytes)
}

impl GroupHost {
    /// The handle of a group with a database; `None` if it does not run here, or has another type.
    /// A handle ends with its replica, so ask for it anew for each request.
    pub fn database<D: Database>(&self, id: GroupId) -> Option<ReplicatedDatabase<D>> {
        self.registry().typed(id)?.downcast_ref().cloned()
    }
}

impl<D: Database> ReplicatedDatabase<D> {
    fn new(raft: Raft, slot: Weak<Slot<D>>) -> Self {
        Self { raft, slot, proposer: Proposer::default(), reads: Semaphore::new(READS_MAX).into() }
    }

    /// Proposes a command and waits for its answer, as
    /// [`Replicated::propose`](crate::Replicated::propose) does. It takes effect at most once.
    ///
    /// # Errors
    ///
    /// [`WriteError`]; its [`outcome`](WriteError::outcome) tells whether the command was applied.
    pub async fn propose(&self, command: D::Command) -> Result<D::Answer, WriteError> {
        DatabaseStateMachine::<D>::FORMAT.read_answer(&self.submit(command).await?.bytes)
    }

    pub(crate) async fn submit(&self, command: D::Command) -> Result<Response, WriteError> {
        let command = DatabaseStateMachine::<D>::command(&command)?;
        self.proposer.propose(&self.raft, command).await
    }

    /// Proposes a command of a remote client, as [`Raft::propose_marked`] does. A repeated tag gets
    /// the first answer, also after a restart of all nodes.
    ///
    /// # Errors
    ///
    /// As [`Raft::propose_marked`].
    pub async fn propose_marked(
        &self,
        tag: SessionTag,
        command: D::Command,
    ) -> Result<D::Answer, WriteError> {
        let command = DatabaseStateMachine::<D>::command(&command)?;
        let answer = self.raft.submit_marked(tag, command).await?;
        DatabaseStateMachine::<D>::FORMAT.read_answer(&answer)
    }

    /// Calls `look` with a view of this consistency, on a thread that may block. Commands go on
    /// meanwhile, and the time limit ends when `look` begins. At most 32 reads run at a time.
    ///
    /// # Errors
    ///
    /// [`ReadError`]; the read can be retried.
    pub async fn read<T: Send + 'static>(
        &self,
        consistency: Consistency,
        look: impl FnOnce(D::View) -> T + Send + 'static,
    ) -> Result<T, ReadError> {
        let deadline = self.raft.deadline();
        self.raft.barrier(consistency).await?;
        let (turn, viewer) = (self.turn(deadline).await?, self.viewer());
        Self::look_at(self.raft.with_applier(move |_| viewer()).await?, turn, look).await
    }

    pub(crate) async fn turn(&self, deadline: Instant) -> Result<OwnedSemaphorePermit, ReadError> {
        let turn = timeout_at(deadline, Arc::clone(&self.reads).acquire_owned()).await;
        turn.ok().and_then(Result::ok).ok_or(ReadError::Overloaded)
    }

    /// Takes a view. It has to run between two batches.
    pub(crate) fn viewer(&self) -> impl FnOnce() -> Viewed<D> + use<D> {
        let slot = Weak::clone(&self.slot);
        move || slot.upgrade().map(|it| it.view())
    }

    pub(crate) async fn look_at<T: Send + 'static>(
        view: Viewed<D>,
        turn: OwnedSemaphorePermit,
        look: impl FnOnce(D::View) -> T + Send + 'static,
    ) -> Result<T, ReadError> {
        let failed = |error: FatalError| ReadError::Database { reason: error.reason().to_owned() };
        let (view, user) = view.ok_or(ReadError::Stopped)?.map_err(failed)?;
        let read = spawn_blocking(move || {
            let _held = (turn, user);
            look(view)
        });
        read.await
            .map_err(|it| it.try_into_panic().map_or(ReadError::Stopped, |it| resume_unwind(it)))
    }

    /// A handle on the same database with another time limit for its requests.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self { raft: self.raft.with_timeout(timeout), ..self.clone() }
    }

    /// A handle whose proposals succeed only while this node is the leader in this term; see
    /// [`Raft::while_leading_in`].
    #[must_use]
    pub fn while_leading_in(&self, term: Term) -> Self {
        Self { raft: self.raft.while_leading_in(term), ..self.clone() }
    }

    /// The untyped handle: status, membership, sessions, shutdown.
    pub const fn raft(&self) -> &Raft {
        &self.raft
    }
}

impl<D> Clone for ReplicatedDatabase<D> {
    fn clone(&self) -> Self {
        let (slot, reads) = (Weak::clone(&self.slot), Arc::clone(&self.reads));
        Self { raft: self.raft.clone(), slot, proposer: self.proposer.clone(), reads }
    }
}

impl<D> fmt::Debug for ReplicatedDatabase<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReplicatedDatabase").field("raft", &self.raft).finish_non_exhaustive()
    }
}
