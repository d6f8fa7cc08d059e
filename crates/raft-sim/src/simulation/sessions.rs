//! Clients with sessions, which repeat a write with an unknown outcome until it is answered.
//!
//! * A client opens its session before its first write, within the timeout of that write.
//! * If a session was evicted, the client opens another. It repeats the write there, unless an
//!   earlier attempt may have been applied.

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

    /// The payload that a client proposes next: its command, or first the request to open a
    /// session.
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

    /// Sometimes lets a client with a session repeat a write before the current attempt has ended.
    pub(super) fn maybe_retry_early(&mut self, client: usize) {
        let is_safe = self.group.clients[client].current.as_ref().is_some_and(|c| c.tag.is_some());
        if is_safe && self.choices.chance(Site::Session, 200_000) {
            let at = self.now + self.choices.spread(Site::Session, MILLIS, 2_000 * MILLIS);
            self.wake(client, at);
        }
    }

    /// Handles an attempt whose outcome is unknown. Only a client with a session tries again.
    pub(super) fn on_unknown_outcome(&mut self, client: usize) {
        let has_sessions = self.has_sessions(client);
        match &mut self.group.clients[client].current {
            Some(current) if has_sessions => {
                // Opening a session twice is harmless: the first one stays unused until it is
                // evicted.
                current.may_have_applied |= current.tag.is_some();
                self.try_again(client);
            }
            current => {
                *current = None;
                self.think(client);
            }
        }
    }

    /// Returns the result of a client's operation, or `None` if the answer only opened a session or
    /// is a session error.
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
