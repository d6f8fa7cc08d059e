//! The session in which a typed handle and its clones propose their commands.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout_at};

use crate::error::WriteError;
use crate::handle::raft::Raft;
use crate::handle::session::Session;
use crate::lock::RwLock;
use crate::shared::pending::Response;

/// Maximum number of sessions in which a command is tried, if each ends before the command is sent.
const SESSIONS_TRIED_MAX: usize = 3;

/// The first proposal opens the session.
#[derive(Clone, Default)]
pub(super) struct Proposer(Arc<SharedSession>);

#[derive(Default)]
struct SharedSession {
    /// Every proposal reads this, so the lock isn't an async one. A fair async lock would make all
    /// callers queue up behind each task that it wakes.
    current: RwLock<Option<Session>>,
    /// Held by the task that opens a session.
    opening: Mutex<()>,
}

impl Proposer {
    pub(super) async fn propose(
        &self,
        raft: &Raft,
        command: Bytes,
    ) -> Result<Response, WriteError> {
        for _ in 0..SESSIONS_TRIED_MAX {
            let session = self.session(raft).await?;
            let answer = session.request(command.clone()).submit().await;
            if !matches!(answer, Err(WriteError::NoSession)) {
                return answer;
            }
            // The session was idle and has been evicted.
            self.0.current.write().take_if(|last| last.client() == session.client());
        }
        Err(WriteError::NoSession)
    }

    async fn session(&self, raft: &Raft) -> Result<Session, WriteError> {
        if let Some(session) = self.current(raft) {
            return Ok(session);
        }
        // Another task may hold the lock while it opens the session, with a longer time limit.
        let opening = timeout_at(raft.deadline(), self.0.opening.lock()).await;
        let _opening = opening.map_err(|_| WriteError::NoLeader)?;
        if let Some(session) = self.current(raft) {
            return Ok(session);
        }
        let session = raft.open_numbered_session(Instant::now()).await?;
        Ok(self.0.current.write().insert(session).through(raft))
    }

    fn current(&self, raft: &Raft) -> Option<Session> {
        self.0.current.read().as_ref().map(|session| session.through(raft))
    }
}
