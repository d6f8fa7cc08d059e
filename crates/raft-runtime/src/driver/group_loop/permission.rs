//! Holds a replica back while it starts, and tells the operator why.
//!
//! An empty or restored replica needs the permission of the start procedure to bootstrap. With
//! `Founding::OnRequest`, it needs the application's too. A sole voter with a log needs neither,
//! but it waits for as long as a node that it can't let in keeps calling.

use raft_core::{Founding, Time, Trouble};

use super::GroupLoop;

/// Who has agreed that this replica may bootstrap.
pub(crate) struct Permission {
    of_application: bool,
    of_procedure: bool,
    /// What the replica is waiting for, if an operator may have to act.
    obstacle: Option<String>,
}

impl Permission {
    /// `founding` is the rule that the application has chosen.
    pub(crate) fn new(founding: Option<Founding>, has_procedure: bool) -> Self {
        let of_application = founding != Some(Founding::OnRequest);
        Self { of_application, of_procedure: !has_procedure, obstacle: None }
    }
}

impl GroupLoop {
    pub(super) fn allow_founding(&mut self) {
        self.permission.of_application = true;
        if self.permission.of_procedure {
            self.node.allow_founding();
        }
    }

    pub(super) fn note_start_decision(&mut self, may_bootstrap: bool, obstacle: Option<String>) {
        (self.permission.of_procedure, self.permission.obstacle) = (may_bootstrap, obstacle);
        if may_bootstrap && self.permission.of_application {
            self.node.allow_founding();
        } else {
            self.node.revoke_founding();
        }
        self.publish(true);
    }

    pub(super) fn note_refused_call(&mut self, now: Time, obstacle: String) {
        // The first caller stays in the message, so that several don't fill the log.
        if self.node.handle_refused_call(now) && self.permission.obstacle.is_none() {
            self.permission.obstacle = Some(obstacle);
            self.publish(true);
        }
    }

    /// Names the obstacle in the troubles of the core, which knows only that it has to wait.
    pub(super) fn add_obstacle(&self, troubles: &mut Vec<Trouble>) {
        let Some(reason) = &self.permission.obstacle else { return };
        let is_waiting = |trouble: &Trouble| matches!(trouble, Trouble::WaitingForFounders { .. });
        let is_held_alone = self.permission.of_procedure && self.node.is_in_bootstrap_delay();
        if is_held_alone || troubles.iter().any(is_waiting) {
            troubles.retain(|trouble| !is_waiting(trouble));
            troubles.push(Trouble::StartBlocked { reason: reason.clone() });
        }
    }
}
