//! The reasons for which a member leaves the leadership to the others.

use std::sync::Arc;

use parking_lot::Mutex;
use raft_runtime::{Raft, Trouble};
use tokio::time::sleep;

use crate::member::Member;

#[derive(Clone, Copy)]
pub(crate) enum Reason {
    Corrupt,
    Stuck,
}

/// The node has one switch for all reasons.
#[derive(Debug, Default)]
pub(crate) struct Fitness(Mutex<[bool; 2]>);

impl Fitness {
    pub(crate) fn set(&self, raft: &Raft, reason: Reason, holds: bool) {
        let mut reasons = self.0.lock();
        // Each call starts the wait of the node for other candidates again.
        if std::mem::replace(&mut reasons[reason as usize], holds) != holds {
            raft.avoid_leading(reasons.contains(&true));
        }
    }
}

/// Avoids leading while a command waits for the files of values. A leader that applies nothing ends
/// no lease, so the locks of dead clients would stay held on all members.
pub(crate) async fn lead_only_while_applying(member: Arc<Member>) {
    let (raft, mut avoids) = (&member.raft, false);
    loop {
        sleep(member.config.election_timeout).await;
        // A leader offers no snapshot while it avoids leading, and its successor may need one.
        let lacks_successor = avoids && raft.leader() == Some(raft.id());
        avoids = raft.troubles().contains(&Trouble::StateMachineHangs) && !lacks_successor;
        member.fitness.set(raft, Reason::Stuck, avoids);
    }
}
