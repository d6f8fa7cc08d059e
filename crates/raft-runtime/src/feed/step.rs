//! `Step`: a change together with its context, for copies of states that use the time.

use bytes::Bytes;

use crate::feed::{Change, Position};
use crate::typed::context::Context;
use crate::typed::state::{State, TypedStateMachine};

/// One step in the history of a state, as returned by
/// [`Changes::next_step`](super::Changes::next_step).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Step<C> {
    /// The position after this step.
    pub position: Position,
    /// The change, or `None` if only time has passed or the group gets its initial state.
    pub change: Option<Change<C>>,
    /// The context that the nodes gave the command. A split's context has only an index.
    pub context: Context,
    /// The encoded state with which the group was created. Only its first step can have one.
    pub(super) initial_state: Option<Bytes>,
}

impl<C> Step<C> {
    /// Does to your copy of the state what the nodes did to theirs: wakes it if a timer is due, and
    /// then applies the change. Returns the result if the change is a command.
    ///
    /// The first step after [`Position::START`] replaces the copy with the group's initial state,
    /// if the log has that state.
    ///
    /// The log doesn't have that state if the group was created with version 0.4, has a `Database`,
    /// or began with a state that's larger than a command may be. In those cases, and if you use
    /// `next` instead of `next_step`, start with the group's initial state yourself.
    ///
    /// # Panics
    ///
    /// Panics if that initial state can't be decoded as an `S`.
    pub fn apply_to<S: State<Command = C>>(self, copy: &mut S) -> Option<S::Answer> {
        if let Some(stored) = &self.initial_state {
            let state = TypedStateMachine::replacement_for(copy, stored);
            if let Some(state) = state.unwrap_or_else(|reason| panic!("{reason}")) {
                *copy = state;
            }
        }
        if let Some(context) = self.context.of_timer(|| copy.next_wake()) {
            copy.wake(&context);
        }
        match self.change? {
            Change::Command(command) => Some(copy.apply_with(command, &self.context)),
            Change::Split { new, at, .. } => {
                drop(copy.split_group(new, &at));
                None
            }
        }
    }
}
