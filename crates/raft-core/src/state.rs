//! `RaftState`: the whole state of a node. `ServerState` is Figure 2's state on all servers, the
//! role has the rest.

use crate::role::Role;
use crate::server_state::ServerState;
use crate::{EntryId, Index, Log, Membership, NodeId, Term, Time};

/// The whole state of a node: that of all servers, and that of its role.
#[derive(Clone, Debug, Hash)]
pub struct RaftState {
    pub(crate) server: ServerState,
    pub(crate) role: Role,
}

impl RaftState {
    /// Borrows both parts at once, so that a role can change the `ServerState`.
    pub(crate) fn split(&mut self) -> (&mut ServerState, &mut Role) {
        (&mut self.server, &mut self.role)
    }

    /// `currentTerm`: the latest term this node has seen.
    pub fn current_term(&self) -> Term {
        self.server.term()
    }

    /// `votedFor`: the candidate that received this node's vote in the current term.
    pub fn voted_for(&self) -> Option<NodeId> {
        self.server.voted_for()
    }

    /// `log[]`.
    pub fn log(&self) -> &Log {
        &self.server.log
    }

    /// `commitIndex`: the highest entry known to be committed.
    pub fn commit_index(&self) -> Index {
        self.server.commit_index()
    }

    /// `lastApplied`: the highest entry inside the state machine.
    pub fn last_applied(&self) -> Index {
        self.server.last_applied()
    }

    /// Whether this replica knows all that it once promised. One that is empty, catches up after
    /// its admission, or whose disk went back does not, and does not campaign.
    pub fn has_voice(&self) -> bool {
        self.server.knows_its_promises()
    }

    /// The entry at which this replica was admitted, or zero for a founder. The replica votes as if
    /// its log reached that far, and does not campaign before it does.
    pub fn floor(&self) -> EntryId {
        self.server.replica.floor()
    }

    /// The voters that the leader has found silent, or late with their writes. With an idle
    /// heartbeat interval, only the leader keeps this current.
    pub fn unhealthy_voters(&self) -> &[NodeId] {
        &self.server.unhealthy
    }

    /// Whether this node is about to get a vote. A spare is not.
    pub fn awaits_vote(&self) -> bool {
        self.server.awaits_vote(self.leader())
    }

    /// The role with its state.
    pub fn role(&self) -> &Role {
        &self.role
    }

    /// The leader of the current term, if known.
    pub fn leader(&self) -> Option<NodeId> {
        self.role.leader(self.server.me.node)
    }

    /// The membership in force (§6: the latest in the log).
    pub fn membership(&self) -> &Membership {
        &self.server.membership
    }

    /// Until when this leader may answer reads without a round, by its own clock (thesis §6.4.1).
    /// `None` unless it leads, lease reads are on, and a quorum has answered it.
    pub fn lease_until(&self) -> Option<Time> {
        match &self.role {
            Role::Leader(leader) => leader.lease_until(&self.server),
            Role::Follower(_) | Role::Candidate(_) => None,
        }
    }
}
