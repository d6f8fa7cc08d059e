//! The session in which a typed handle and its clones propose their commands.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout_at};

use crate::error::WriteError;
use crate::handle::raft::Raft;
use crate::handle::session::Session;
use crate::shared::pending::Response;

/// Maximum number of sessions in which a command is tried, if each ends before the command is sent.
const SESSIONS_TRIED_MAX: usize = 3;

/// The first proposal opens the session.
#[derive(Clone, Default)]
pub(super) struct Proposer(Arc<Mutex<Option<Session>>>);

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
            self.0.lock().await.take_if(|last| last.client() == session.client());
        }
        Err(WriteError::NoSession)
    }

    async fn session(&self, raft: &Raft) -> Result<Session, WriteError> {
        // Another task may hold the lock while it opens the session, with a longer time limit.
        let session = timeout_at(raft.deadline(), self.0.lock()).await;
        let mut session = session.map_err(|_| WriteError::NoLeader)?;
        if let Some(session) = &*session {
            return Ok(session.through(raft));
        }
        Ok(session.insert(raft.open_numbered_session(Instant::now()).await?).clone())
    }
}
