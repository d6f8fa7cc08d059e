//! The commands of the host. Each is either refused at once or accepted.

use core::time::Duration;

use super::RaftNode;
use crate::role::Role;
use crate::role::transition::{Ballot, Transition};
use crate::{
    ChangeError, ChangeRequest, ElectionCause, EntryId, Index, NodeId, Payload, PayloadKind,
    ProposeError, ReadError, RoleCause, Ticket, Time, TransferError, vote,
};

/// What the node did with a proposal that it accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Proposed {
    /// This node is the leader and appended the proposal as this entry, which isn't committed yet.
    Appended(EntryId),
    /// This node forwarded the proposal to the given leader. That is the node itself if it has just
    /// been elected, and holds the proposal until it can [stamp](crate::bundle) it.
    Forwarded(NodeId),
}

/// The consistency guarantee of a read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReadMode {
    /// The read sees every write that was acknowledged before the read started (thesis §6.4).
    #[default]
    Linearizable,
    /// The read is linearizable as long as clock drift stays within the configured
    /// [`ClockBound`](crate::ClockBound).
    ///
    /// A leader that holds a lease responds without contacting its followers (thesis §6.4.1). Other
    /// nodes handle the read as [`Linearizable`](Self::Linearizable).
    Lease,
    /// The read may return stale data, but the data is never older than `age_max`.
    Bounded {
        /// The maximum age of the state.
        age_max: Duration,
    },
}

impl RaftNode {
    /// Proposes a command. A leader appends it to the log and starts replicating it (§5.3), and a
    /// follower forwards it to the leader.
    ///
    /// If the proposal is accepted, the node returns `ticket` exactly once, in one of these ways:
    ///
    /// * In an [`Apply`](crate::Apply) job, if the command was committed.
    /// * In [`Notice::Dropped`](crate::Notice::Dropped), if the entry was removed from this node's
    ///   log. The outcome is unknown.
    /// * In [`Notice::Refused`](crate::Notice::Refused), if the command will never be applied.
    ///
    /// # Errors
    ///
    /// Any error means that the command wasn't applied and that the ticket won't be returned.
    pub fn propose(
        &mut self,
        now: Time,
        payload: Payload,
        ticket: Ticket,
    ) -> Result<Proposed, ProposeError> {
        self.advance(now);
        let (state, role) = self.state.split();
        if state.is_stopped() {
            return Err(ProposeError::Stopped);
        }
        if payload.kind() != PayloadKind::Command {
            return Err(ProposeError::NotACommand);
        }
        let (bytes, max) = (state.command_bytes(&payload), state.config.limits.command_bytes_max);
        if bytes > max {
            return Err(ProposeError::TooLarge { bytes, max });
        }
        // A proposal changes neither term nor role. The invariants are checked once for all
        // proposals of a round, when their messages are taken.
        match role {
            Role::Leader(leader) => {
                let appended = leader.on_propose(state, &mut self.out, payload, ticket)?;
                Ok(appended.map_or(Proposed::Forwarded(state.me.node), Proposed::Appended))
            }
            Role::Follower(follower) => {
                let leader = follower.on_propose(state, payload, ticket)?;
                self.out.counters.forwarded += 1;
                Ok(Proposed::Forwarded(leader))
            }
            Role::Candidate(_) => Err(ProposeError::NotLeader { leader: None }),
        }
    }

    /// Starts a read by finding the index that the state machine must reach to satisfy `mode`
    /// (thesis §6.4).
    ///
    /// The node returns `ticket` exactly once, in [`Notice::ReadReady`](crate::Notice::ReadReady)
    /// or [`Notice::ReadFailed`](crate::Notice::ReadFailed).
    ///
    /// # Errors
    ///
    /// Returns a [`ReadError`] if the read can't start. In that case, the ticket won't be returned.
    pub fn read(&mut self, now: Time, mode: ReadMode, ticket: Ticket) -> Result<(), ReadError> {
        self.advance(now);
        let permit = self.read_permit();
        let (state, role) = self.state.split();
        if state.is_stopped() {
            return Err(ReadError::Stopped);
        }
        if mode == ReadMode::Lease && state.config.lease_reads.is_none() {
            return Err(ReadError::LeaseDisabled);
        }
        let allowed = permit.and_then(|it| Some((it.index, it.age(mode, state.now)?)));
        let accepted = match (allowed, role) {
            (Some((index, age)), role) => {
                mark!("read-without-a-round", matches!(role, Role::Leader(_)));
                mark!("bounded-read", matches!(role, Role::Follower(_)));
                self.out.counters.reads += 1;
                self.out.notice(crate::Notice::ReadReady { ticket, index, age });
                Ok(())
            }
            (None, Role::Leader(leader)) => leader.on_local_read(state, ticket),
            (None, Role::Follower(follower)) => follower.on_read(state, ticket),
            (None, Role::Candidate(_)) => Err(ReadError::NoLeader),
        };
        self.finish();
        accepted
    }

    /// Starts a membership change (§6, thesis §4). All changes in the request take effect together.
    ///
    /// The node returns `ticket` exactly once, normally in the [`Apply`](crate::Apply) job that
    /// contains the change's last entry. If this node steps down first, it returns the ticket in
    /// [`Notice::Dropped`](crate::Notice::Dropped). In that case, check the membership to find out
    /// whether the change took effect.
    ///
    /// # Errors
    ///
    /// Returns a [`ChangeError`] if the request is rejected. The membership is unchanged, and the
    /// ticket won't be returned.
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

    /// Starts transferring leadership to the voter `to` and returns the target (thesis §3.10). If
    /// `to` is `None`, the node picks the most up-to-date voter.
    ///
    /// [`Notice::RoleChanged`](crate::Notice::RoleChanged) reports success. If the target doesn't
    /// take over within an election timeout, you get
    /// [`Notice::TransferFailed`](crate::Notice::TransferFailed). During the transfer, the leader
    /// rejects proposals but still serves reads.
    ///
    /// # Errors
    ///
    /// Returns a [`TransferError`] if the transfer can't start.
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

    /// Returns whether this replica's copy is [proven wrong](crate::Trouble::stops_serving), so
    /// that it refuses proposals and reads.
    pub fn is_stopped(&self) -> bool {
        self.state.server.is_stopped()
    }

    /// Stops this replica because its state differs from the majority's.
    ///
    /// The replica stores this fact. It still votes and replicates, but it
    /// [avoids leading](Self::avoid_leading).
    pub fn mark_state_wrong(&mut self) {
        self.state.server.mark_state_wrong();
    }

    /// Returns what [`set_dispute`](Self::set_dispute) has stored, even before a restart.
    pub const fn dispute(&self) -> Option<crate::Dispute> {
        self.state.server.dispute()
    }

    /// Stores that a member had another state after an entry, and that no quorum showed which of
    /// the two was wrong. Pass `None` once that's settled.
    ///
    /// The node only remembers this for you. Release 0.4 ignores it.
    pub fn set_dispute(&mut self, dispute: Option<crate::Dispute>) {
        self.state.server.set_dispute(dispute);
    }

    /// Makes a [stopped](Self::is_stopped) replica serve its copy again. Returns `false` if there
    /// was nothing to decide.
    ///
    /// Only an operator may make this decision, because it gives up the writes that the copy lacks.
    /// It needs no leader, and it's part of the next disk write. A decision about the log reaches
    /// the other members by itself, and the same proof never stops them again.
    pub fn keep_log(&mut self, now: Time) -> bool {
        self.advance(now);
        self.state.server.keep_log(&mut self.out)
    }

    /// Stops waiting for a forwarded proposal, so that it no longer counts toward
    /// `forwarded_bytes_max`.
    ///
    /// The proposal may still be applied. The call has no effect if `ticket` doesn't belong to a
    /// forwarded proposal.
    pub fn forget(&mut self, ticket: Ticket) {
        self.state.server.forwarding.forget(ticket);
    }

    /// Includes the commit index in the next disk write.
    ///
    /// Call this method before you shut down. After a restart, the node can then detect whether its
    /// group has lost the most recent entries.
    pub fn persist_commit_index(&mut self) {
        self.state.server.write_commit_hint();
    }

    /// Requests a snapshot of all applied entries.
    ///
    /// The node reports completion with [`Notice::SnapshotTaken`](crate::Notice::SnapshotTaken).
    /// Returns `false` if the latest snapshot is already up to date or if a snapshot is in
    /// progress.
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

    /// Shrinks the log as far as possible to free disk space.
    ///
    /// The node takes a snapshot of all applied entries if it doesn't have one yet. It then
    /// discards the entries that the snapshot covers, except those that active followers still
    /// need.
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

    /// Lowers the size of the in-memory log cache below [`Limits::log_cache_bytes_max`], which is
    /// useful when a host runs many groups.
    ///
    /// Entries that don't fit in the cache are loaded from disk when needed.
    ///
    /// [`Limits::log_cache_bytes_max`]: crate::Limits::log_cache_bytes_max
    pub fn limit_log_cache(&mut self, bytes_max: u64) {
        self.state.server.limit_log_cache(bytes_max);
    }

    /// Starts an election now instead of waiting for the election timeout. This is meant for tests,
    /// scripts, and operators.
    ///
    /// The call has no effect on a leader or a learner, or while a leader may still hold a read
    /// lease.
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
