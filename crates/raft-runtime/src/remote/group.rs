//! `Remote`: the handle of a group at a client. [`ClientSession`] decides what it repeats.

use std::fmt;
use std::marker::PhantomData;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use raft_core::{GroupId, Outcome, SessionError};
use raft_host::session::{Call, CallTag, ClientSession};
use tokio::time::{Instant, timeout, timeout_at};

use crate::error::{ReadError, WriteError};
use crate::feed::{Changes, FeedError, PageFuture, Position};
use crate::handle::raft::Consistency;
use crate::remote::Action;
use crate::remote::client::{Cluster, TIMEOUT};
use crate::remote::connection::{Connection, Done};
use crate::remote::route::{Attempts, OTHER_LINEAGE, Route};
use crate::remote::service::{Queries, Served, format, shape};
use crate::remote::wire::{Ask, Failure, Freshness, SessionKey};
use crate::typed::replicated::Replicated;
use crate::typed::replicated_database::ReplicatedDatabase;
use crate::typed::schema::Shape;
use crate::typed::state::TypedStateMachine;
use crate::typed::waiters::Interest;

/// A client's handle to a group with the state `S`, as returned by
/// [`Client::group`](super::Client::group).
pub type RemoteState<S> = Remote<Replicated<S>>;

/// A client's handle to a group with the database `D`, as returned by
/// [`Client::database`](super::Client::database).
pub type RemoteDatabase<D> = Remote<ReplicatedDatabase<D>>;

/// A client's handle to a group that runs on other nodes. It's cheap to clone.
///
/// Each call goes to a node that serves the group. If that node fails, the call tries other nodes
/// until its timeout, which is seven seconds by default. You can drop a future at any time, but a
/// command that was already sent may still be applied.
pub struct Remote<H> {
    group: Arc<Group>,
    timeout: Duration,
    types: PhantomData<fn() -> H>,
}

/// A group without its types.
pub(super) struct Group {
    id: GroupId,
    shape: fn() -> Shape,
    route: Route,
    /// No result so far has seen an entry after this index.
    seen: AtomicU64,
    session: Mutex<ClientSession<SessionKey>>,
    /// Held while a session is opened, so that the callers of a handle share one.
    opening: tokio::sync::Mutex<()>,
}

impl<H: Served> Remote<H> {
    pub(super) fn new(group: Arc<Group>) -> Self {
        Self { group, timeout: TIMEOUT, types: PhantomData }
    }

    /// Returns the group's ID.
    pub fn id(&self) -> GroupId {
        self.group.id
    }

    /// Returns a handle to the same group that uses a different timeout for its calls.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self { timeout, ..self.clone() }
    }

    /// Proposes a command and waits for its result. The command is applied at most once, even if
    /// the client has to try several nodes.
    ///
    /// # Errors
    ///
    /// Returns a [`WriteError`]. Check its [`outcome`](WriteError::outcome) before you retry,
    /// because the command may have been applied.
    pub async fn propose(&self, command: H::Command) -> Result<H::Answer, WriteError> {
        Ok(self.propose_with_position(command).await?.1)
    }

    /// Like [`propose`](Self::propose), but also returns the command's position in the change feed.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`propose`](Self::propose).
    pub async fn propose_with_position(
        &self,
        command: H::Command,
    ) -> Result<(Position, H::Answer), WriteError> {
        let command = format::<H>().write_command(&command)?;
        let done = self.group.propose(&command, self.timeout).await?;
        let answer = format::<H>().read_reply(&done.value);
        Ok((done.position, answer.map_err(|reason| WriteError::UnreadableAnswer { reason })?))
    }

    /// Runs a query on one of the group's nodes and returns the result. `consistency` sets how up
    /// to date the state must be.
    ///
    /// Stale and bounded queries are spread over all nodes. Even so, a query never sees an older
    /// state than an earlier call of the same [`Client`](super::Client) did.
    ///
    /// A node that is behind catches up before it responds, and the query fails if only such nodes
    /// are reachable. If a follower fails, or takes 100 ms longer than four usual queries, the
    /// client also asks the leader and uses the first result. A follower that loses this race gets
    /// no queries for five seconds. Linearizable and lease reads always go to the leader.
    ///
    /// A slow query doesn't make the client give up on a node. Even so, keep the queries of a
    /// `State` short, because the node can't apply commands while a query is reading the state.
    ///
    /// # Errors
    ///
    /// Returns a [`ReadError`] if the query fails, for example because no node is reachable.
    /// Retrying is safe.
    pub async fn query(
        &self,
        consistency: Consistency,
        query: H::Query,
    ) -> Result<H::Found, ReadError> {
        Ok(self.ask(Ask::Query(consistency.into()), query).await?.1)
    }

    /// Like a linearizable [`query`](Self::query), but also returns the feed position of the state
    /// that the query saw.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`query`](Self::query).
    pub async fn query_with_position(
        &self,
        query: H::Query,
    ) -> Result<(Position, H::Found), ReadError> {
        self.ask(Ask::QueryAtPosition, query).await
    }

    async fn ask(&self, ask: Ask, query: H::Query) -> Result<(Position, H::Found), ReadError> {
        let query = format::<H>().write_unhashed(query).map_err(unreadable("query"))?;
        let done = if matches!(ask, Ask::Query(Freshness::Stale | Freshness::Bounded(_))) {
            self.group.read_anywhere(ask, &query, self.timeout).await?
        } else {
            self.group.read(ask, &query, None, self.timeout).await?
        };
        Ok((done.position, format::<H>().read_reply(&done.value).map_err(unreadable("result"))?))
    }

    /// Waits until `look` returns `Some` for the result of a query, and returns that value.
    ///
    /// A node runs the query on an up-to-date state, and again after every write. It sends only
    /// results that have changed, and `look` may skip some of those. If the node fails or is cut
    /// off, the wait continues on another node. To limit the wait, wrap it in
    /// `tokio::time::timeout`.
    ///
    /// The client needs only the permission to run the query.
    ///
    /// # Errors
    ///
    /// Returns a [`ReadError`] if no node has been able to serve the query for the handle's
    /// timeout.
    pub async fn wait_for<T>(
        &self,
        query: H::Query,
        look: impl FnMut(H::Found) -> Option<T>,
    ) -> Result<T, ReadError> {
        self.wait(Interest::AnyChange, query, look).await
    }

    /// Like [`wait_for`](Self::wait_for), but the node runs the query again only after a command or
    /// a timer has passed `key` to [`Context::notify`](crate::Context::notify). Other writes cost
    /// nothing, however many callers are waiting.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`wait_for`](Self::wait_for).
    pub async fn wait_for_key<T>(
        &self,
        key: impl AsRef<[u8]>,
        query: H::Query,
        look: impl FnMut(H::Found) -> Option<T>,
    ) -> Result<T, ReadError> {
        self.wait(Interest::in_key(key.as_ref()), query, look).await
    }

    async fn wait<T>(
        &self,
        interest: Interest,
        query: H::Query,
        mut look: impl FnMut(H::Found) -> Option<T>,
    ) -> Result<T, ReadError> {
        let query = format::<H>().write_unhashed(query).map_err(unreadable("query"))?;
        let look = |found: Bytes| {
            format::<H>()
                .read_reply(&found)
                .map(&mut look)
                .map_err(unreadable("result"))
                .transpose()
        };
        self.group.watch(interest, &query, self.timeout, look).await?
    }

    /// Returns a stream of the changes after the given position. If a node fails, the stream
    /// continues on another node.
    pub fn changes(&self, after: Position) -> Changes<H::Command> {
        let (group, timeout) = (Arc::clone(&self.group), self.timeout);
        let route = Arc::new(group.route.fork());
        Changes::new(after, format::<H>(), move |position| -> PageFuture {
            let (group, route) = (Arc::clone(&group), Arc::clone(&route));
            Box::pin(async move { group.page(&route, position, timeout).await })
        })
    }
}

impl<S: Queries> Remote<Replicated<S>> {
    /// Downloads a linearizable copy of the whole state, along with its feed position.
    ///
    /// To keep the copy up to date, apply the [`changes`](Self::changes) after that position. For a
    /// large state, you may need a longer [timeout](Self::with_timeout).
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`query`](Self::query).
    pub async fn state(&self) -> Result<(Position, S), ReadError> {
        let own = Shape::of::<S>().0;
        let done = self.group.read(Ask::State, &[], Some(&own), self.timeout).await?;
        let state = TypedStateMachine::<S>::FORMAT.read(&done.value);
        Ok((done.position, state.map_err(unreadable("state"))?))
    }
}

fn unreadable(what: &str) -> impl FnOnce(String) -> ReadError {
    move |reason| ReadError::Refused { reason: format!("the {what} cannot be read: {reason}") }
}

/// Ends a call in its session, also if its future is dropped.
struct OpenCall<'a>(&'a Group, Call<SessionKey>);

impl Drop for OpenCall<'_> {
    fn drop(&mut self) {
        self.0.session.lock().end(&self.1);
    }
}

impl Group {
    pub(super) fn new<H: Served>(id: GroupId, cluster: Arc<Cluster>) -> Self {
        let (route, (seen, session, opening)) = (Route::new(cluster), Default::default());
        Self { id, shape: shape::<H>, route, seen, session, opening }
    }

    async fn propose(&self, command: &[u8], after: Duration) -> Result<Done, WriteError> {
        let mut attempts = Attempts::new(&self.route, after);
        let mut open = OpenCall(self, Call::default());
        let call = &mut open.1;
        loop {
            let attempt = async {
                let connection = attempts.connect().await?;
                // The node limits its attempt, and a slow link may need long for a large command.
                let sent =
                    timeout_at(attempts.deadline, self.send_command(&connection, call, command));
                sent.await.map_err(|_| Failure::Unanswered)?
            };
            let failure = match attempt.await {
                // A node of version 0.4 applies the command without checking the lineage.
                Ok(done) if self.accept(&done).is_err() => {
                    return Err(WriteError::UnreadableAnswer { reason: OTHER_LINEAGE.to_owned() });
                }
                Ok(done) => return Ok(done),
                Err(failure @ (Failure::AnswerGone | Failure::SessionLost)) => {
                    return Err(failure.of_write(after));
                }
                Err(Failure::NoSession) if !self.session.lock().expired(call) => {
                    return Err(WriteError::Session(SessionError::Expired));
                }
                Err(failure) => failure,
            };
            // A command that may be applied goes on, because another node may have its answer.
            let is_unknown = call.outcome() == Outcome::Unknown;
            if !(is_unknown || failure.is_passing() || failure == Failure::NoSession) {
                return Err(failure.of_write(after));
            }
            if let Err(last) = Box::pin(attempts.failed(failure)).await {
                return Err(if is_unknown {
                    WriteError::TimedOut { after }
                } else {
                    last.of_write(after)
                });
            }
        }
    }

    async fn send_command(
        &self,
        connection: &Arc<Connection>,
        call: &mut Call<SessionKey>,
        command: &[u8],
    ) -> Result<Done, Failure> {
        self.compare(&self.route, connection, Action::Propose, None).await?;
        let CallTag { session, serial, answered } = loop {
            if let Some(tag) = self.session.lock().tag(call) {
                break tag;
            }
            Box::pin(self.open_session(connection, call)).await?;
        };
        let lineage = self.route.cluster.known.lock().lineage(self.id);
        let ask = match lineage.filter(|_| connection.evidence.checks_lineage) {
            Some(lineage) => Ask::ProposeIn { lineage: lineage.get(), session, serial, answered },
            None => Ask::Propose { session, serial, answered },
        };
        call.sent();
        let result = connection.call((self.id.get(), ask), command).await;
        match &result {
            Ok(done) => self.route.follow(done.leader, connection),
            Err(failure) if failure.outcome() == Outcome::NotApplied => call.refused(),
            Err(_) => {}
        }
        result
    }

    /// Each attempt has a new key, so that no late one can open a session that was used.
    async fn open_session(
        &self,
        at: &Connection,
        call: &mut Call<SessionKey>,
    ) -> Result<(), Failure> {
        let _turn = self.opening.lock().await;
        if self.session.lock().tag(call).is_none() {
            let mut key = SessionKey::default();
            let no_key = |error| Failure::Refused(format!("cannot get random numbers: {error}"));
            getrandom::fill(&mut key).map_err(no_key)?;
            self.accept(&at.call((self.id.get(), Ask::Open(key)), &[]).await?)?;
            self.session.lock().opened(key);
        }
        Ok(())
    }

    /// Binds the client to the lineage of a group's first result, and fails for any other lineage.
    fn accept(&self, done: &Done) -> Result<(), Failure> {
        self.route.cluster.known.lock().pin(self.id, done.position.0.history);
        self.check_lineage(done)?;
        self.seen.fetch_max(done.position.index().get(), Ordering::AcqRel);
        Ok(())
    }

    fn check_lineage(&self, done: &Done) -> Result<(), Failure> {
        if !self.route.cluster.known.lock().is_other_lineage(self.id, done.position.0.history) {
            Ok(())
        } else if done.leader == 0 {
            // This may be a leftover from before the restore, which says nothing about the group.
            Err(Failure::Elsewhere(OTHER_LINEAGE.to_owned()))
        } else {
            Err(Failure::OtherHistory)
        }
    }

    /// Fails if this program and the node would misread each other's values.
    async fn compare(
        &self,
        route: &Route,
        connection: &Arc<Connection>,
        action: Action,
        state: Option<&Shape>,
    ) -> Result<(), Failure> {
        let is_same = |other: &Weak<Connection>| other.as_ptr() == Arc::as_ptr(connection);
        if state.is_none() && route.compared.lock().iter().any(is_same) {
            return Ok(());
        }
        let types = Box::pin(connection.call((self.id.get(), Ask::Types(action)), &[])).await?;
        // Even a leftover replica describes its types, so this reply must not bind the client.
        self.check_lineage(&types)?;
        let no_types =
            |_| Failure::Refused("the node is running a newer version of the library".to_owned());
        let [calls, stored]: [Shape; 2] = postcard::from_bytes(&types.value).map_err(no_types)?;
        let of_state = || stored.difference_of_peers(state?);
        if let Some(difference) = calls.difference_of_peers(&(self.shape)()).or_else(of_state) {
            let difference = difference.replace("in the stored data", "at the node");
            return Err(Failure::Refused(format!(
                "group {} uses different types than this client: {difference}",
                self.id
            )));
        }
        let mut compared = route.compared.lock();
        compared.retain(|other| other.strong_count() > 0 && !is_same(other));
        compared.push(Arc::downgrade(connection));
        Ok(())
    }

    async fn read(
        &self,
        ask: Ask,
        value: &[u8],
        state: Option<&Shape>,
        after: Duration,
    ) -> Result<Done, ReadError> {
        let mut attempts = Attempts::new(&self.route, after);
        loop {
            // A query may take long, so only a node that fails or is silent ends an attempt.
            let deadline = attempts.deadline;
            let attempt =
                async { self.read_at(&attempts.connect().await?, ask, value, state).await };
            match timeout_at(deadline, attempt).await.unwrap_or(Err(Failure::Unanswered)) {
                Ok(done) => return Ok(done),
                Err(failure) if failure.is_passing() => {
                    Box::pin(attempts.failed(failure)).await.map_err(|it| it.of_read(after))?;
                }
                Err(failure) => return Err(failure.of_read(after)),
            }
        }
    }

    /// Like `read`, for a query that any replica can serve. If the chosen one fails or is late, the
    /// query also takes the usual route, so that an unwell follower costs only a short delay.
    async fn read_anywhere(
        &self,
        ask: Ask,
        query: &[u8],
        after: Duration,
    ) -> Result<Done, ReadError> {
        let Some((reader, patience)) = self.route.other_reader() else {
            return self.read(ask, query, None, after).await;
        };
        let (began, mut spread) = (Instant::now(), pin!(self.read_at(&reader, ask, query, None)));
        let is_late = match timeout(patience.min(after / 4), &mut spread).await {
            Ok(Ok(done)) => return Ok(self.route.timed(done, began)),
            Ok(Err(_)) => false,
            Err(_) => true,
        };
        let routed = Box::pin(self.read(ask, query, None, after.saturating_sub(began.elapsed())));
        tokio::select! {
            biased;
            Ok(done) = &mut spread, if is_late => Ok(self.route.timed(done, began)),
            routed = routed => routed.inspect(|_| self.route.avoid(reader.welcome.node)),
        }
    }

    async fn read_at(
        &self,
        connection: &Arc<Connection>,
        mut ask: Ask,
        value: &[u8],
        state: Option<&Shape>,
    ) -> Result<Done, Failure> {
        let _counted = connection.count_read();
        self.compare(&self.route, connection, ask.action(), state).await?;
        if let Ask::Query(freshness) = ask
            && connection.evidence.checks_lineage
        {
            ask = Ask::QueryFrom { freshness, index: self.seen.load(Ordering::Acquire) };
        }
        let done = connection.call((self.id.get(), ask), value).await?;
        self.accept(&done)?;
        self.route.note_read(&done, connection);
        Ok(done)
    }

    /// Passes the results of a query to `look` until it returns a value.
    async fn watch<T>(
        &self,
        interest: Interest,
        query: &[u8],
        after: Duration,
        mut look: impl FnMut(Bytes) -> Option<T>,
    ) -> Result<T, ReadError> {
        let mut attempts = Attempts::new(&self.route, after);
        let mut may_spread = true;
        loop {
            let is_spread = may_spread && attempts.spread();
            let mut was_served = false;
            let attempt = async {
                let connection = attempts.connect().await?;
                let opened = async {
                    self.compare(&self.route, &connection, Action::Query, None).await?;
                    let request = (self.id.get(), Ask::Watch(interest));
                    let mut results = connection.watch(request, query).await?;
                    Ok((results.next().await?, results))
                };
                let opened = timeout_at(attempts.deadline, opened).await;
                let (mut done, mut results) = opened.unwrap_or(Err(Failure::Unanswered))?;
                loop {
                    self.accept(&done)?;
                    self.route.note_read(&done, &connection);
                    was_served = true;
                    if let Some(found) = look(done.value) {
                        return Ok(found);
                    }
                    done = results.next().await?;
                }
            };
            let failure: Failure = match attempt.await {
                Ok(found) => return Ok(found),
                Err(failure) => failure,
            };
            if was_served {
                attempts.renew(after);
            }
            may_spread = failure.is_passing();
            // A follower's refusal isn't final. It may be unfit, for example until its upgrade.
            if may_spread {
                Box::pin(attempts.failed(failure)).await.map_err(|it| it.of_read(after))?;
            } else if !is_spread {
                return Err(failure.of_read(after));
            }
        }
    }

    /// Waits for a page with the entry after a position, as long as a node says that there is none.
    async fn page(&self, route: &Route, at: Position, after: Duration) -> Result<Bytes, FeedError> {
        let mut attempts = Attempts::new(route, after);
        loop {
            let attempt = async {
                let connection = attempts.connect().await?;
                let asked = async {
                    self.compare(route, &connection, Action::Follow, None).await?;
                    let request = (self.id.get(), Ask::Changes(at));
                    let done = connection.call(request, super::wire::READS_BUNDLES).await?;
                    self.accept(&done)?;
                    // Any member has the feed, so it need not burden the leader.
                    route.follow(0, &connection);
                    Ok(done)
                };
                // The node waits for changes, perhaps for longer than the limit of this handle.
                let limit = connection.welcome.answer_time_max.max(after);
                timeout(limit, asked).await.map_err(|_| Failure::Unanswered)?
            };
            let result = match attempt.await {
                Ok(done) if !done.value.is_empty() => return Ok(done.value),
                Ok(_) => {
                    attempts = Attempts::new(route, after);
                    continue;
                }
                Err(Failure::OtherHistory) => return Err(FeedError::OtherHistory),
                // Another node may have kept more of its log.
                Err(it) if it.is_passing() || it == Failure::Compacted => attempts.failed(it).await,
                Err(failure) => return Err(failure.of_read(after).into()),
            };
            if attempts.has_seen(&Failure::Compacted)
                && (result.is_err() || attempts.has_tried_all())
            {
                return Err(FeedError::Compacted);
            }
            result.map_err(|failure| failure.of_read(after))?;
        }
    }
}

impl<H> Clone for Remote<H> {
    fn clone(&self) -> Self {
        Self { group: Arc::clone(&self.group), timeout: self.timeout, types: PhantomData }
    }
}

impl<H> fmt::Debug for Remote<H> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Remote").field("group", &self.group.id).finish_non_exhaustive()
    }
}
