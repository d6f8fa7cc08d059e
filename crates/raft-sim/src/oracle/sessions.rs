//! Which commands reach a state machine: the rules of client sessions, written a second time.
//!
//! This shares nothing with `raft_core::SessionTable` but the session tags in the log, so that a
//! mistake in one of them shows. It prefers simplicity to speed.

use raft_core::{Index, Payload, SessionLimits};

/// The sessions of a log that is read from its first entry on, the least recently used first.
#[derive(Debug, Default)]
pub(super) struct Sessions {
    sessions_max: u64,
    open: Vec<Open>,
}

#[derive(Debug)]
struct Open {
    client: Index,
    answered: u64,
    done: Vec<u64>,
}

impl Sessions {
    pub(super) fn new(limits: Option<SessionLimits>) -> Self {
        let sessions_max = limits.unwrap_or_default().sessions_max;
        Self { sessions_max, open: Vec::new() }
    }

    /// Whether the command of this entry takes effect.
    pub(super) fn is_fresh(&mut self, index: Index, payload: &Payload) -> bool {
        let Some(tag) = payload.session() else { return true };
        if tag.client == Index::ZERO {
            self.open.push(Open { client: index, answered: 0, done: Vec::new() });
            if self.open.len() as u64 > self.sessions_max {
                self.open.remove(0);
            }
            return false;
        }
        let Some(place) = self.open.iter().position(|open| open.client == tag.client) else {
            return false;
        };
        let mut open = self.open.remove(place);
        open.answered = open.answered.max(tag.answered);
        let is_fresh = tag.serial > open.answered && !open.done.contains(&tag.serial);
        if is_fresh {
            open.done.push(tag.serial);
        }
        self.open.push(open);
        is_fresh
    }
}
