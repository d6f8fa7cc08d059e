//! The commands of the host. Each is either refused at once or accepted.

use core::time::Duration;

use super::RaftNode;
use crate::role::Role;
use crate::role::transition::{Ballot, Transition};
use crate::{
    ChangeError, ChangeRequest, ElectionCause, EntryId, Index, NodeId, Payload, PayloadKind,
    ProposeError, ReadError, RoleCause, Ticket, Time, TransferError, vote,
};

/// Where an accepted proposal went.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Proposed {
    /// To the log of this leader. It is not committed yet.
    Appended(EntryId),
    /// To this leader.
    Forwarded(NodeId),
}

/// The consistency of a read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReadMode {
    /// Sees everything that was acknowledged before the read began (thesis §6.4).
    #[default]
    Linearizable,
    /// Linearizable as long as clocks keep their bound. A leader that holds a lease answers without
    /// a round of messages (thesis §6.4.1); other nodes read as with
    /// [`Linearizable`](Self::Linearizable).
    Lease,
    /// May be stale by at most this age.
    Bounded {
        /// The maximum age of the state.
        age_max: Duration,
    },
}

impl RaftNode {
    /// Appends a payload to this leader's log and begins to replicate it (§5.3); a follower hands
    /// it to its leader.
    ///
    /// The outcome of an accepted proposal comes back with `ticket`, exactly once: in
    /// [`Apply`](crate::Apply) when it is committed, as [`Notice::Dropped`](crate::Notice::Dropped)
    /// when it left this log (outcome unknown), or as [`Notice::Refused`](crate::Notice::Refused)
    /// when it will certainly never be applied.
    ///
    /// # Errors
    ///
    /// All mean *not applied*, and the ticket does not come back.
    pub fn propose(
        &mut self,
        now: Time,
        payload: Payload,
        ticket: Ticket,
    ) -> Result<Proposed, ProposeError> {
        self.advance(now);
        let (state, role) = self.state.split();
        if payload.kind() != PayloadKind::Command {
            return Err(ProposeError::NotACommand);
        }
        let (bytes, max) = (payload.bytes().len() as u64, state.config.limits.command_bytes_max);
        if bytes > max {
            return Err(ProposeError::TooLarge { bytes, max });
        }
        // A proposal changes neither term nor role. The invariants are checked once for all
        // proposals of a round, when their messages are taken.
        match role {
            Role::Leader(leader) => {
                leader.on_propose(state, &mut self.out, payload, ticket).map(Proposed::Appended)
            }
            Role::Follower(follower) => {
                let leader = follower.on_propose(state, payload, ticket)?;
                self.out.counters.forwarded += 1;
                Ok(Proposed::Forwarded(leader))
            }
            Role::Candidate(_) => Err(ProposeError::NotLeader { leader: None }),
        }
    }

    /// Asks for the index from which a read is as fresh as it has to be (thesis §6.4).
    ///
    /// Comes back with `ticket`, exactly once, as [`Notice::ReadReady`](crate::Notice::ReadReady)
    /// or [`Notice::ReadFailed`](crate::Notice::ReadFailed).
    ///
    /// # Errors
    ///
    /// [`ReadError`]; the ticket does not come back.
    pub fn read(&mut self, now: Time, mode: ReadMode, ticket: Ticket) -> Result<(), ReadError> {
        self.advance(now);
        let (state, role) = self.state.split();
        if mode == ReadMode::Lease && state.config.lease_reads.is_none() {
            return Err(ReadError::LeaseDisabled);
        }
        let out = &mut self.out;
        let accepted = match role {
            Role::Leader(leader) => leader.on_local_read(state, out, mode, ticket),
            Role::Follower(follower) => follower.on_read(state, out, mode, ticket),
            Role::Candidate(_) => Err(ReadError::NoLeader),
        };
        self.finish();
        accepted
    }

    /// Begins a membership change (§6, thesis §4): any number of changes, in force together.
    ///
    /// The outcome comes back with `ticket`, exactly once: in [`Apply`](crate::Apply) when its last
    /// entry is applied, or as [`Notice::Dropped`](crate::Notice::Dropped) when this node stepped
    /// down before (outcome unknown: check the membership).
    ///
    /// # Errors
    ///
    /// [`ChangeError`], with the reason; all mean *not applied*, and the ticket does not come back.
    pub fn change_membership(
        &mut self,
        now: Time,
        request: &ChangeRequest,
        ticket: Ticket,
    ) -> Result<EntryId, ChangeError> {
        self.advance(now);
        let known = self.state.leader();
        let (state, role) = self.state.split();
        let accepted = match role {
            Role::Leader(leader) => leader.on_change(state, &mut self.out, request, ticket),
            Role::Follower(_) | Role::Candidate(_) => Err(ChangeError::NotLeader { leader: known }),
        };
        self.finish();
        accepted
    }

    /// Transfers leadership (thesis §3.10) to a voter; without `to`, to the most up-to-date one.
    /// Returns the target.
    ///
    /// [`Notice::RoleChanged`](crate::Notice::RoleChanged) reports success,
    /// [`Notice::TransferFailed`](crate::Notice::TransferFailed) that the target did not take over
    /// within an election timeout. Until then proposals are refused; reads are served.
    ///
    /// # Errors
    ///
    /// [`TransferError`]; nothing was begun then.
    pub fn transfer_leadership(
        &mut self,
        now: Time,
        to: Option<NodeId>,
    ) -> Result<NodeId, TransferError> {
        self.advance(now);
        let known = self.state.leader();
        let (state, role) = self.state.split();
        let begun = match role {
            Role::Leader(leader) => leader.on_transfer(state, &mut self.out, to),
            Role::Follower(_) | Role::Candidate(_) => {
                Err(TransferError::NotLeader { leader: known })
            }
        };
        self.finish();
        begun
    }

    /// Stops waiting for a forwarded proposal and frees its share of `forwarded_bytes_max`. Its
    /// outcome stays unknown. Does nothing for any other ticket.
    pub fn forget(&mut self, ticket: Ticket) {
        self.state.server.forwarding.forget(ticket);
    }

    /// Adds the commit index to the next write. A host calls this before it stops, so that the node
    /// can tell later if its group has lost the last entries.
    pub fn persist_commit_index(&mut self) {
        self.state.server.write_commit_hint();
    }

    /// Requests a snapshot of everything that is applied;
    /// [`Notice::SnapshotTaken`](crate::Notice::SnapshotTaken) reports its completion. `false` if
    /// the newest one covers all of it, or one is being taken already.
    pub fn capture(&mut self, now: Time) -> bool {
        self.advance(now);
        let state = &mut self.state.server;
        let covered = state.log.snapshot().map_or(Index::ZERO, |meta| meta.last_included.index);
        let useful = state.last_applied() > covered && !state.compaction.is_capturing();
        if useful {
            state.compaction.want();
        }
        useful
    }

    /// Makes the log as short as possible, for a disk that has to be freed: takes a snapshot of
    /// everything that is applied, unless there is one, and keeps no entries behind it but those
    /// that active followers need.
    pub fn compact(&mut self, now: Time) {
        if self.capture(now) {
            self.state.server.compaction.keep_nothing();
        } else if !self.state.server.compaction.is_capturing() {
            let (state, role) = self.state.split();
            let pinned = role.pinned(state);
            state.compact_covered(pinned);
        }
        self.finish();
    }

    /// Keeps less of the log in memory than [`Limits::log_cache_bytes_max`] allows, for a host with
    /// many groups. What does not fit is loaded when it is needed.
    ///
    /// [`Limits::log_cache_bytes_max`]: crate::Limits::log_cache_bytes_max
    pub fn limit_log_cache(&mut self, bytes_max: u64) {
        self.state.server.limit_log_cache(bytes_max);
    }

    /// Starts a campaign now instead of at the deadline: for tests, scripts and operators. Does
    /// nothing on a leader or a learner, nor while a leader may hold a lease.
    pub fn campaign(&mut self, now: Time) {
        self.advance(now);
        let leads = matches!(self.state.role, Role::Leader(_));
        let (state, role) = self.state.split();
        let is_bound = state.config.lease_reads.is_some() && vote::is_sticky(state, role);
        if self.state.server.may_campaign() && !leads && !is_bound {
            let pre_vote = self.state.server.config.pre_vote;
            let ballot = if pre_vote { Ballot::PreVote } else { Ballot::Vote };
            self.transition(Transition::Campaign(
                ballot,
                RoleCause::Election(ElectionCause::Asked),
            ));
        }
        self.finish();
    }
}
