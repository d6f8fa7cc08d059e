//! How the bytes of a state machine appear in reports: as text, or as the types they encode.

use std::fmt::Debug;

use raft_core::{Payload, PayloadKind, StateMachineCodec};

/// One function for each kind of bytes.
#[derive(Clone, Copy)]
pub(crate) struct Texts {
    pub(crate) command: fn(&[u8]) -> String,
    /// The answer to a command.
    pub(crate) answer: fn(&[u8]) -> String,
    pub(crate) query: fn(&[u8]) -> String,
    /// The answer to a query.
    pub(crate) state: fn(&[u8]) -> String,
    /// What a message carries.
    pub(crate) payload: fn(&Payload) -> String,
}

impl Texts {
    /// For a state machine whose types are not known.
    pub(crate) const BYTES: Self = Self {
        command: quoted,
        answer: quoted,
        query: quoted,
        state: quoted,
        payload: |payload| format!("{payload:?}"),
    };

    /// Commands, answers and states by their `Debug` form.
    pub(crate) fn typed<M>() -> Self
    where
        M: StateMachineCodec,
        M::Command: Debug,
        M::Answer: Debug,
        M::State: Debug,
    {
        Self {
            command: |bytes| debug(bytes, M::decode_command(bytes)),
            answer: |bytes| debug(bytes, M::decode_answer(bytes)),
            // The one query asks for the whole state.
            query: |_| "state".to_owned(),
            state: |bytes| debug(bytes, M::decode_state(bytes)),
            payload: |payload| match payload.kind() {
                PayloadKind::Command if payload.is_split() => format!("{payload:?}"),
                PayloadKind::Command => debug(payload.bytes(), M::decode_command(payload.bytes())),
                PayloadKind::NoOp | PayloadKind::Membership => format!("{payload:?}"),
            },
        }
    }
}

fn quoted(bytes: &[u8]) -> String {
    format!("\"{}\"", bytes.escape_ascii())
}

fn debug(bytes: &[u8], value: Option<impl Debug>) -> String {
    value.map_or_else(|| quoted(bytes), |value| format!("{value:?}"))
}
