//! Clients with sessions: a write whose outcome is unknown is sent again until it is answered, and
//! sometimes without a reason.
//!
//! * The wish for a session goes before the first write, with the same patience.
//! * A session that was evicted is followed by another. The write is repeated there, unless an
//!   earlier attempt may have been applied.
//!
//! Read next: `oracle/sessions.rs`, which checks what may take effect; then `liveness.rs`.

use bytes::Bytes;
use raft_core::{Payload, SessionError, SessionTag};
use raft_storage::Answer;

use super::Simulation;
use crate::choice::Site;
use crate::history::Kind;

const MILLIS: u64 = 1_000_000;

impl Simulation {
    fn has_sessions(&self, client: usize) -> bool {
        self.parameters.sessions.is_some() && !self.is_probe(client)
    }

    /// What a client proposes for its write.
    pub(super) fn payload(&mut self, client: usize) -> Payload {
        let limits = self.parameters.sessions.filter(|_| self.has_sessions(client));
        let client = &mut self.group.clients[client];
        let Some(current) = &mut client.current else { return Payload::no_op() };
        let command = current.input.clone();
        let Some(limits) = limits.filter(|_| current.kind == Kind::Write) else {
            return Payload::command(command);
        };
        if current.tag.is_none() {
            let Some((client, serial)) = &mut client.session else {
                return Payload::open_session(&limits);
            };
            let answered = *serial;
            *serial += 1;
            current.tag = Some(SessionTag { client: *client, serial: *serial, answered });
        }
        current.tag.map_or_else(Payload::no_op, |tag| Payload::in_session(tag, command))
    }

    /// Some do not wait for the end of an attempt before the next.
    pub(super) fn maybe_retry_early(&mut self, client: usize) {
        let is_safe = self.group.clients[client].current.as_ref().is_some_and(|c| c.tag.is_some());
        if is_safe && self.choices.chance(Site::Session, 200_000) {
            let at = self.now + self.choices.spread(Site::Session, MILLIS, 2_000 * MILLIS);
            self.wake(client, at);
        }
    }

    /// The outcome of an attempt is unknown: with a session the client may try again.
    pub(super) fn on_unknown_outcome(&mut self, client: usize) {
        let has_sessions = self.has_sessions(client);
        match &mut self.group.clients[client].current {
            Some(current) if has_sessions => {
                // A session may be wished for twice: the first is silent until it makes room.
                current.may_have_applied |= current.tag.is_some();
                self.try_again(client);
            }
            current => {
                *current = None;
                self.think(client);
            }
        }
    }

    /// The answer to the operation of a client, if this is one.
    pub(super) fn accept(&mut self, client: usize, answer: &Answer) -> Option<Bytes> {
        let has_sessions = self.has_sessions(client);
        let asker = &mut self.group.clients[client];
        let current = asker.current.as_mut()?;
        match &answer.bytes {
            Ok(_) if has_sessions && current.kind == Kind::Write && current.tag.is_none() => {
                asker.session = Some((answer.id.index, 0));
            }
            Ok(bytes) => return Some(bytes.clone()),
            Err(SessionError::Expired) if !current.may_have_applied => {
                (asker.session, current.tag) = (None, None);
            }
            Err(error) => {
                if *error == SessionError::Expired {
                    asker.session = None;
                }
                asker.current = None;
                self.think(client);
                return None;
            }
        }
        self.try_again(client);
        None
    }
}
