//! `Replicated`: the typed handle of a node.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use raft_core::{SessionTag, Term};
use tokio::time::timeout_at;

use crate::error::{ReadError, StartError, WriteError};
use crate::handle::raft::{Consistency, Raft};
use crate::node::builder::Builder;
use crate::typed::compatibility::{compare_types, types_of};
use crate::typed::proposer::{Proposer, Submitted};
use crate::typed::state::{State, TypedStateMachine};
use crate::typed::waiters::{Interest, Waiters};

/// A typed handle for writing and reading a replicated [`State`].
///
/// You get this handle from [`Builder::replicate`], and it's cheap to clone. For membership
/// changes, monitoring, and shutdown, use the [`Raft`] handle that [`raft`](Self::raft) returns.
///
/// Each proposal is applied at most once. If the leader changes, the handle retries for you, and it
/// uses a [`Session`](crate::Session) to make sure that the retry can't apply the command twice.
///
/// # Examples
///
/// ```
/// use std::collections::BTreeMap;
/// use raft_runtime::{Consistency, Loopback, MemoryStorage, Raft, RaftConfig, State};
/// use serde::{Deserialize, Serialize};
///
/// #[derive(Clone, Default, Hash, Serialize, Deserialize)]
/// struct Ages(BTreeMap<String, u8>);
///
/// impl State for Ages {
///     type Command = (String, u8);
///     type Answer = Option<u8>;
///     fn apply(&mut self, (name, age): (String, u8)) -> Option<u8> {
///         self.0.insert(name, age)
///     }
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let ages = Raft::builder(RaftConfig::new(1, vec![]))
///     .storage(MemoryStorage::new())
///     .transport(Loopback::network().join())
///     .replicate(Ages::default())?;
/// ages.propose(("Ada".into(), 36)).await?;
/// let age = ages.read(Consistency::Linearizable, |ages| ages.0.get("Ada").copied()).await?;
/// assert_eq!(age, Some(36));
/// ages.raft().shutdown().await;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Replicated<S> {
    raft: Raft,
    /// Many programs clone the handle for each request, and this makes that one count to update.
    pub(crate) state: Arc<TypedStateMachine<S>>,
    proposer: Proposer,
}

impl<S> fmt::Debug for Replicated<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Replicated").field("raft", &self.raft).finish_non_exhaustive()
    }
}

impl Builder {
    /// Starts a node that replicates a [`State`] in the background, and returns its typed handle.
    ///
    /// `state` is the initial state of a new group, which stores it. If the storage already
    /// has data, the node rebuilds the current state from its snapshot and log.
    ///
    /// A new group takes the initial state of its first leader. If that state is larger than a
    /// command may be, it must be the same on all initial members.
    ///
    /// # Errors
    ///
    /// Returns [`StartError::Types`] if `S` or `S::Command` is incompatible with the stored data,
    /// and [`StartError::Snapshot`] if `state` can't be encoded. The other errors are the same as
    /// for [`start`](Self::start).
    pub fn replicate<S: State>(mut self, state: S) -> Result<Replicated<S>, StartError> {
        self.settings.types = Some(const { &types_of::<S>(compare_types::<S>) });
        self.settings.check_command = Some(TypedStateMachine::<S>::check_command);
        TypedStateMachine::check_initial(&state)?;
        let state = TypedStateMachine::new(state);
        let raft =
            self.application_version(S::VERSION).state_machine(state.with_copier()).start()?;
        Ok(Replicated::new(raft, state))
    }
}

impl<S: State> Replicated<S> {
    pub(crate) fn new(raft: Raft, state: TypedStateMachine<S>) -> Self {
        state.keep_scratch_beside(&raft.node.metrics.snapshots);
        Self { raft, state: Arc::new(state), proposer: Proposer::default() }
    }

    /// Proposes a command, waits until this node has applied it, and returns the result of
    /// [`State::apply`].
    ///
    /// The command is applied at most once. If you drop the future, the command may or may not be
    /// applied.
    ///
    /// # Errors
    ///
    /// Returns a [`WriteError`]. Check its [`outcome`](WriteError::outcome) before you retry,
    /// because the command may have been applied.
    pub async fn propose(&self, command: S::Command) -> Result<S::Answer, WriteError> {
        TypedStateMachine::<S>::answer(&self.submit(command).await?.bytes)
    }

    pub(crate) async fn submit(&self, command: S::Command) -> Result<Submitted, WriteError> {
        let command = TypedStateMachine::<S>::try_command(&command)?;
        self.proposer.propose(&self.raft, command).await
    }

    /// Like [`propose`](Self::propose), but doesn't wait when too many proposals are pending.
    ///
    /// # Errors
    ///
    /// Returns [`WriteError::Overloaded`] immediately if too many proposals are pending. The other
    /// errors are the same as for [`propose`](Self::propose).
    pub async fn try_propose(&self, command: S::Command) -> Result<S::Answer, WriteError> {
        let raft = self.raft.without_waiting();
        Self { raft, ..self.clone() }.propose(command).await
    }

    /// Proposes a command with a session tag that you manage yourself. This is the typed version of
    /// [`Raft::propose_marked`].
    ///
    /// If a client retries with the same tag, through any node, it gets the original result.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`Raft::propose_marked`].
    pub async fn propose_marked(
        &self,
        tag: SessionTag,
        command: S::Command,
    ) -> Result<S::Answer, WriteError> {
        let command = TypedStateMachine::<S>::try_command(&command)?;
        TypedStateMachine::<S>::answer(&self.raft.submit_marked(tag, command).await?)
    }

    /// Waits until `look` returns `Some` for this node's state, and returns that value.
    ///
    /// `look` runs again after every write, so keep it short. If many callers wait at the same
    /// time, use [`wait_for_key`](Self::wait_for_key) instead. The call waits for as long as the
    /// node follows its group. To limit the wait, wrap it in `tokio::time::timeout`.
    ///
    /// # Examples
    ///
    /// ```
    /// # use raft_runtime::{Loopback, MemoryStorage, Raft, RaftConfig, State};
    /// # #[derive(Clone, Default, Hash, serde::Serialize, serde::Deserialize)]
    /// # struct Jobs(Vec<String>);
    /// # impl State for Jobs {
    /// #     type Command = String;
    /// #     type Answer = ();
    /// #     fn apply(&mut self, job: String) { self.0.push(job) }
    /// # }
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let jobs = Raft::builder(RaftConfig::new(1, vec![]))
    /// #     .storage(MemoryStorage::new())
    /// #     .transport(Loopback::network().join())
    /// #     .replicate(Jobs::default())?;
    /// let waiting = jobs.wait_for(|jobs| jobs.0.first().cloned());
    /// let (job, pushed) = tokio::join!(waiting, jobs.propose("sweep".to_owned()));
    /// pushed?;
    /// assert_eq!(job?, "sweep");
    /// # jobs.raft().shutdown().await;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// Returns a [`ReadError`] if the node can't follow its group for longer than the handle's
    /// timeout, for example because it's cut off. Also fails if the node stops first, or if its
    /// data is proven wrong.
    pub async fn wait_for<T>(&self, look: impl FnMut(&S) -> Option<T>) -> Result<T, ReadError> {
        self.wait(Interest::AnyChange, look).await
    }

    /// Like [`wait_for`](Self::wait_for), but runs `look` again only after a command or a timer has
    /// passed `key` to [`Context::notify`](crate::Context::notify). Other writes cost nothing,
    /// however many callers are waiting.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`wait_for`](Self::wait_for).
    pub async fn wait_for_key<T>(
        &self,
        key: impl AsRef<[u8]>,
        look: impl FnMut(&S) -> Option<T>,
    ) -> Result<T, ReadError> {
        self.wait(Interest::in_key(key.as_ref()), look).await
    }

    async fn wait<T>(
        &self,
        interest: Interest,
        mut look: impl FnMut(&S) -> Option<T>,
    ) -> Result<T, ReadError> {
        let mut waiter = self.waiters().register(&self.raft, interest);
        waiter.look(self.raft.until_readable()).await?;
        loop {
            self.raft.must_serve_reads()?;
            let found = async { self.state.read().await.map(|state| look(&state)) };
            if let Some(found) =
                waiter.look(async { found.await.ok_or(ReadError::Stopped) }).await?
            {
                return Ok(found);
            }
            waiter.changed().await?;
        }
    }

    pub(crate) fn waiters(&self) -> &Arc<Waiters> {
        &self.state.waiters
    }

    /// Calls `look` with this node's state and returns its result. `consistency` sets how up to
    /// date the state must be.
    ///
    /// The node can't apply commands while `look` runs, so keep it short.
    ///
    /// # Errors
    ///
    /// Returns a [`ReadError`] if the read fails, for example because there's no leader. Retrying
    /// is safe.
    pub async fn read<T>(
        &self,
        consistency: Consistency,
        look: impl FnOnce(&S) -> T,
    ) -> Result<T, ReadError> {
        if self.raft.serves_at_once(consistency).await
            && let Some(state) = self.state.try_look()
        {
            return Ok(look(&state));
        }
        let deadline = self.raft.deadline();
        self.raft.barrier(consistency).await?;
        let after = self.raft.operation_timeout;
        let state = timeout_at(deadline, self.state.read()).await;
        let state = state.map_err(|_| ReadError::TimedOut { after })?;
        // The state is `None` after a command panicked: it is incomplete, and the node stops.
        state.map(|state| look(&state)).ok_or(ReadError::Stopped)
    }

    /// Returns a handle to the same state that uses a different timeout for its requests.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self { raft: self.raft.with_timeout(timeout), ..self.clone() }
    }

    /// Returns a handle whose proposals succeed only while this node is the leader in `term`. See
    /// [`Raft::while_leading_in`].
    #[must_use]
    pub fn while_leading_in(&self, term: Term) -> Self {
        Self { raft: self.raft.while_leading_in(term), ..self.clone() }
    }

    /// Returns the underlying [`Raft`] handle, which you use for status, membership changes, and
    /// shutdown.
    ///
    /// If you propose through that handle, encode your commands with
    /// [`TypedStateMachine::command`]. It rejects bytes that aren't a valid command.
    pub const fn raft(&self) -> &Raft {
        &self.raft
    }
}
