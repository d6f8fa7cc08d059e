//! Groups of a host whose state machine is a [`State`].

use std::sync::Arc;

use raft_core::GroupId;

use crate::error::StartError;
use crate::host::group_host::GroupHost;
use crate::host::managed::Program;
use crate::host::replica::GroupBuilder;
use crate::node::builder::Builder;
use crate::typed::compatibility::{compare_group_types, record_group_types, types_of};
use crate::typed::replicated::Replicated;
use crate::typed::state::{State, TypedStateMachine};

impl Builder {
    /// Starts a node with many groups, and runs them as [`start_groups`](Self::start_groups) does.
    /// `initial` makes the initial state of a group, which must be the same on every node.
    ///
    /// # Errors
    ///
    /// As [`start_groups`](Self::start_groups).
    pub async fn replicate_groups<S: State>(
        self,
        initial: impl Fn(GroupId) -> S + Send + Sync + 'static,
    ) -> Result<GroupHost, StartError> {
        let configure = Box::new(move |group: GroupBuilder| {
            let state = initial(group.id());
            group.state(state)
        });
        let program = Program { configure, record_types: Some(record_group_types::<S>) };
        let version = self.settings.application_version.max(S::VERSION);
        self.application_version(version).start_program(program).await
    }
}

impl GroupBuilder {
    /// Sets `state` as the state machine of the group. The initial state must be the same on every
    /// member. [`GroupHost::replicated`] gives the handle once the group runs.
    pub fn state<S: State>(mut self, state: S) -> Self {
        self.refusal = TypedStateMachine::check_initial(&state).err();
        let state = TypedStateMachine::new(state);
        let shared = state.clone();
        self.types = Some(const { &types_of::<S>(compare_group_types::<S>) });
        self.application_version = S::VERSION;
        self.make_typed = Some(Box::new(|raft| Arc::new(Replicated::new(raft, shared))));
        let mut group = self.state_machine(state);
        group.check_command = Some(TypedStateMachine::<S>::check_command);
        group
    }

    /// Starts the group with `state` as its state machine, as [`state`](Self::state) and
    /// [`start`](Self::start) do.
    ///
    /// # Errors
    ///
    /// As [`start`](Self::start), and [`StartError::Types`] if the stored data of the group was
    /// written by a program with an incompatible `S` or `S::Command`.
    pub fn replicate<S: State>(self, state: S) -> Result<Replicated<S>, StartError> {
        let (_, typed) = self.state(state).start_typed()?;
        typed.and_then(|it| it.downcast_ref().cloned()).ok_or(StartError::Missing("state"))
    }
}

impl GroupHost {
    /// The typed handle of a group; `None` if it does not run here, or has another type. A handle
    /// ends with its replica, so ask for it anew for each request.
    pub fn replicated<S: State>(&self, id: GroupId) -> Option<Replicated<S>> {
        self.registry().typed(id)?.downcast_ref().cloned()
    }
}
