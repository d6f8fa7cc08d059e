//! `Session`: commands that take effect once, even if they are sent several times (thesis §6.3).
//!
//! * A request keeps its serial number. Sent again, it returns the answer of the first time.
//! * Dropping a request abandons it: an attempt that is still in progress takes no effect once a
//!   later request has.
//! * The replicated state records which serials are done; the client records which are still in
//!   use.

use std::slice;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use raft_core::{Index, Payload, SessionTag};
use raft_storage::seal_in_session;
use tokio::time::{Instant, timeout_at};

use crate::driver::description::Question;
use crate::error::WriteError;
use crate::handle::raft::Raft;
use crate::random::random_u64;
use crate::shared::pending::Response;
use crate::shared::serials::{Serial, Serials};

/// A client session, which lets you retry a command without applying it twice.
///
/// When a write times out, you can't tell whether it was applied. A session solves this by
/// numbering its commands. The group remembers each command's result and returns that result if the
/// same command arrives again, even after a leader change.
///
/// Open a session with [`Raft::open_session`]. Sessions are cheap to clone, and clones share the
/// same session.
///
/// Sessions are part of the replicated state, so their number is limited by
/// [`SessionLimits`](crate::SessionLimits). At the limit, the group evicts the session that has
/// been idle the longest, and further commands in that session fail.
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
/// let session = raft.open_session().await?;
/// let before = session.propose("balance\0100").await?;
/// assert!(before.is_empty());
///
/// // You can send a request again, for example after a timeout. It is applied only once.
/// let request = session.request("balance\0200");
/// assert_eq!(request.send().await?, "100");
/// assert_eq!(request.send().await?, "100");
/// # raft.shutdown().await;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Session {
    raft: Raft,
    client: Index,
    pub(crate) serials: Arc<Serials>,
}

impl Raft {
    /// Opens a [`Session`], which lets you retry commands without applying them twice.
    ///
    /// # Errors
    ///
    /// Returns a [`WriteError`]. If the outcome is unknown, the group may have created a session
    /// anyway. That's harmless, because the group evicts idle sessions when it needs room.
    pub async fn open_session(&self) -> Result<Session, WriteError> {
        let (requested_at, limits) = (Instant::now(), self.node.shared.session_limits);
        let may_name = self.may_name_sessions(self.deadline_from(requested_at)).await;
        let Some(random) = random_u64().ok().filter(|_| may_name) else {
            return self.open_numbered_session(requested_at).await;
        };
        // The id is above all indexes, and exact as a number of JSON.
        let client = Index::new(1 << 52 | random >> 12);
        self.submit(Payload::open_named_session(client, &limits), requested_at, false).await?;
        Ok(self.session(client))
    }

    /// Opens a session whose id is an index. Its tags must not outlive this replica, because
    /// another group or history has the same ids.
    pub(crate) async fn open_numbered_session(
        &self,
        requested_at: Instant,
    ) -> Result<Session, WriteError> {
        let open = Payload::open_session(&self.node.shared.session_limits);
        Ok(self.session(self.submit(open, requested_at, false).await?.id.index))
    }

    /// A session uses a quarter of the limit of commands, and leaves the rest for others.
    pub(crate) fn session_window(&self) -> u64 {
        (self.node.shared.session_limits.commands_max / 4).max(1)
    }

    fn session(&self, client: Index) -> Session {
        let serials = Arc::new(Serials::new(client, self.session_window()));
        Session { raft: self.clone(), client, serials }
    }

    /// Asks the other members for an answer that this node lacks, because its state machine held
    /// the command at its start.
    pub(super) async fn fetch_answer(&self, tag: SessionTag) -> Option<Response> {
        let id = self.with_applier(move |it| it.entry_of(tag)).await.ok()??;
        let question = Question::Answer { tag, applied: self.applied_index() };
        for node in self.membership().await.members().keys().filter(|node| **node != self.id()) {
            if let Ok(bytes) =
                self.node.ask(*node, question, self.node.timeouts.attempt_timeout).await
            {
                return Some(Response { id, bytes, ..Response::default() });
            }
        }
        None
    }

    /// Proposes a command with a session tag that you manage yourself.
    ///
    /// Use this if you have your own client protocol and a client may retry through a different
    /// node. If the group has already applied a command with the same tag, it returns the original
    /// result. Within a single process, use a [`Session`], which manages the tags for you.
    ///
    /// 1. When a client first connects, [open a session](Self::open_session), and send the ID from
    ///    `Session::client` to the client.
    /// 2. Have the client number its commands, starting at 1. A retry uses the same number as the
    ///    original.
    /// 3. On the node that receives a command, pass the ID and the number in the tag. The tag's
    ///    `answered` tells the nodes that the client has received all results up to that number.
    ///
    /// A session is valid only in the group that opened it, and it doesn't survive a restore from a
    /// backup. The nodes keep only as many results as [`SessionLimits`](crate::SessionLimits)
    /// allows. If a result has been evicted, you get `SessionError::AnswerGone`, which means that
    /// the command took effect exactly once.
    ///
    /// # Errors
    ///
    /// Returns a [`WriteError`]. Unless its outcome says that the command was applied, you can send
    /// the command again with the same tag.
    ///
    /// This method returns `Dropped` in place of rejections such as `TooLarge` and `StorageFull`.
    /// Those errors would promise that the command wasn't applied, but another node may have
    /// already accepted the same command. A client that retries on every `Dropped` error could
    /// therefore loop forever, so limit the number of retries.
    pub async fn propose_marked(
        &self,
        tag: SessionTag,
        command: impl Into<Bytes>,
    ) -> Result<Bytes, WriteError> {
        let command = command.into();
        // With the serial 0 and no command, a remote client ends its session.
        if tag.serial == 0 && command.is_empty() && tag.client != Index::ZERO {
            let end = Payload::in_session(tag, command);
            return Ok(self.submit(end, Instant::now(), true).await?.bytes);
        }
        self.check(&command)?;
        self.submit_marked(tag, command).await
    }

    /// Proposes a command that the state machine can read, and which may have no bytes.
    pub(crate) async fn submit_marked(
        &self,
        tag: SessionTag,
        command: Bytes,
    ) -> Result<Bytes, WriteError> {
        // The log would take these for the start or the end of a session.
        if tag.client == Index::ZERO {
            return Err(WriteError::NoSession);
        } else if tag.serial == 0 {
            let reason =
                "serial number 0 is reserved for closing a session; number your commands from 1"
                    .to_owned();
            return Err(WriteError::UnreadableCommand { reason });
        }
        let requested_at = Instant::now();
        let deadline = self.deadline_from(requested_at);
        match self.check_with_older_members(slice::from_ref(&command), deadline).await {
            Ok(()) => {}
            Err(error @ WriteError::Refused { .. }) => return Err(error),
            // An earlier attempt with this tag may have been applied.
            Err(_) => return Err(WriteError::TimedOut { after: self.operation_timeout }),
        }
        Ok(self.submit(seal_in_session(tag, command), requested_at, true).await?.bytes)
    }
}

impl Session {
    /// Continues a session through the given handle, with its time limit. The session doesn't check
    /// commands, because a typed handle has read them back already.
    #[cfg(feature = "serde")]
    pub(crate) fn through(raft: &Raft, serials: Arc<Serials>) -> Self {
        let raft = Raft { check_command: None, ..raft.clone() };
        Self { raft, client: serials.client, serials }
    }

    /// Returns the session's ID, a random number below 2^53 that no other group or log shares.
    ///
    /// In a group that has no [log lineage](crate::History) yet, the ID is the index of the log
    /// entry that opened the session.
    pub const fn client(&self) -> Index {
        self.client
    }

    /// Proposes a command and waits for its result, retrying as needed until the timeout. If you
    /// drop the future, the command may or may not be applied.
    ///
    /// # Errors
    ///
    /// Returns a [`WriteError`]. Calling this method again counts as a new command. If you want to
    /// retry after an unknown outcome, use [`request`](Self::request) instead.
    pub async fn propose(&self, command: impl Into<Bytes>) -> Result<Bytes, WriteError> {
        self.request(command).send().await
    }

    /// Prepares a command that you can safely send again and again until you learn its outcome.
    pub fn request(&self, command: impl Into<Bytes>) -> Request {
        let (raft, serial) = (self.raft.clone(), self.serials.next());
        Request { raft, serial, command: command.into(), is_sent: AtomicBool::new(false) }
    }

    /// Closes the session and removes it from the replicated state. Any further requests in this
    /// session fail.
    ///
    /// # Errors
    ///
    /// Returns a [`WriteError`], which you can safely ignore. The group evicts idle sessions when
    /// it needs room.
    pub async fn close(self) -> Result<(), WriteError> {
        let end = Payload::close_session(self.client);
        self.raft.submit(end, Instant::now(), false).await?;
        Ok(())
    }
}

/// A command that is applied at most once, no matter how often you send it. Create one with
/// [`Session::request`].
///
/// Dropping a request abandons it. An attempt that is still in flight may be applied, but never
/// after a request that you create later in the same session.
#[derive(Debug)]
#[must_use = "a request does nothing until it is sent"]
pub struct Request {
    raft: Raft,
    serial: Serial,
    command: Bytes,
    is_sent: AtomicBool,
}

impl Request {
    /// Sends the command and waits for its result. If the command was already applied, this returns
    /// the original result.
    ///
    /// # Errors
    ///
    /// Returns a [`WriteError`]. You can call `send` again as long as the session hasn't ended.
    pub async fn send(&self) -> Result<Bytes, WriteError> {
        Ok(self.submit(Instant::now()).await?.bytes)
    }

    /// Sends the command, with a timeout that counts from `requested_at`.
    pub(crate) async fn submit(&self, requested_at: Instant) -> Result<Response, WriteError> {
        let raft = &self.raft;
        raft.check(&self.command)?;
        if !raft.waits_for_admission && !self.serial.is_in_window() {
            return Err(WriteError::Overloaded);
        }
        let deadline = raft.deadline_from(requested_at);
        // A request that was sent before has passed this check, and may have been applied.
        if !self.is_sent.load(Ordering::Relaxed) {
            raft.check_with_older_members(slice::from_ref(&self.command), deadline).await?;
        }
        let in_window = timeout_at(deadline, self.serial.wait_for_window()).await;
        in_window.map_err(|_| WriteError::Overloaded)?;
        let payload = seal_in_session(self.serial.tag(), self.command.clone());
        let may_be_applied = self.is_sent.swap(true, Ordering::Relaxed);
        raft.submit(payload, requested_at, may_be_applied).await
    }
}
