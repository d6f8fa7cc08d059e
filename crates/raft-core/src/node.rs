//! `RaftNode`: the entry point of the core. It takes commands and events, and returns work.
//!
//! * Commands are in `node/commands.rs`. Messages go through `node/receive.rs`: the rules for all
//!   roles, each written once, then one dispatch table.
//! * `transition` is the only place where a role changes.
//! * The node never blocks, never reads a clock and never logs. A host logs inputs, outputs and
//!   notices.

mod commands;
mod receive;
mod reports;

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

pub use self::commands::{Proposed, ReadMode};

use crate::invariants::{self, Summary};
use crate::outbox::Outbox;
use crate::output::LoadPurpose;
use crate::role::Role;
use crate::role::follower::Follower;
use crate::role::transition::Transition;
use crate::server_state::ServerState;
use crate::state::RaftState;
use crate::{
    Applied, ApplyJob, Captured, ConfigError, Counters, Deadline, DeadlineReason, Decision, Fetch,
    Fetched, Founding, Incarnation, Load, Loaded, Member, Membership, Message, NodeId, Notice,
    Peer, Persist, Persisted, RaftConfig, RefusedProposal, Restored, RoleCause, Status, Ticket,
    Time, Trouble, Usage,
};

/// One node of one group: the pure protocol.
///
/// Four kinds of methods: *commands* (verbs) are refused at once or accepted, and the outcome of an
/// accepted one comes back with its ticket; *events* (`handle_`) are infallible; *outputs*
/// (`take_`) are pulled in any order at any pace; *queries* are plain nouns.
///
/// `Clone` and `Hash` are for model checkers. The hash covers all state except the counters and the
/// generator of random numbers. A host must never run a clone beside its original: both would vote.
#[derive(Clone, Debug, Hash)]
pub struct RaftNode {
    state: RaftState,
    out: Outbox,
    last_reported: Summary,
    /// Why the role changed in the present step, if it did.
    cause: Option<RoleCause>,
}

impl RaftNode {
    /// Creates a node from the state on its disk. An empty disk starts with the configured members.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] lists every violated rule of the configuration, or the inconsistency of the
    /// restored state.
    pub fn new(
        config: RaftConfig,
        incarnation: Incarnation,
        restored: Restored,
        now: Time,
    ) -> Result<Self, ConfigError> {
        config.validate()?;
        restored.validate()?;
        let mut server = ServerState::new(config, incarnation, restored, now);
        // A group of one has no peers to ask, so it can decide at once.
        server.decide_founding();
        server.review_removal();
        let role = Role::Follower(Follower::at_start(&mut server));
        let state = RaftState { server, role };
        let last_reported = Summary::new(&state);
        Ok(Self { state, out: Outbox::default(), last_reported, cause: None })
    }

    #[cfg(test)]
    pub(crate) fn server_mut(&mut self) -> &mut ServerState {
        &mut self.state.server
    }

    // Events.

    /// Handles a message of a peer. Invalid messages are dropped and counted.
    pub fn handle_message(&mut self, now: Time, message: Message) {
        self.advance(now);
        self.receive(message);
        self.finish();
    }

    /// Call this when [`deadline`](Self::deadline) has passed. A late call counts as one timeout.
    pub fn handle_timeout(&mut self, now: Time) {
        self.advance(now);
        self.state.server.ask_founders(&mut self.out);
        self.review_admission();
        let (state, role) = self.state.split();
        state.ask_for_missing(&mut self.out);
        let next = match role {
            Role::Follower(follower) => follower.on_timeout(state, &mut self.out),
            Role::Candidate(candidate) => candidate.on_timeout(state, &mut self.out),
            Role::Leader(leader) => leader.on_timeout(state, &mut self.out),
        };
        self.transition(next);
        self.finish();
    }

    /// Reports whether the disk has more free space than the group needs to keep running. Without
    /// it a leader refuses proposals ([`StorageFull`](crate::ProposeError::StorageFull)) and does
    /// everything else: elections, memberships, replication, and snapshots, which free space.
    pub fn handle_room(&mut self, now: Time, has_room: bool) {
        self.advance(now);
        self.state.server.host.has_disk_space = has_room;
        self.finish();
    }

    /// Tells the free space of the disk, which lets [`SnapshotPolicy::pinned_bytes_max`] grow with
    /// the state. With zero, as at the start, that limit is fixed. `state_bytes` counts if it is
    /// larger than the snapshot, whose size leaves out its blobs.
    ///
    /// [`SnapshotPolicy::pinned_bytes_max`]: crate::SnapshotPolicy::pinned_bytes_max
    pub const fn allow_log_growth(&mut self, free_bytes: u64, state_bytes: u64) {
        let compaction = &mut self.state.server.compaction;
        (compaction.free_bytes, compaction.state_bytes) = (free_bytes, state_bytes);
    }

    /// Selects the commands that a leader accepts although its disk has no room
    /// ([`handle_room`](Self::handle_room)), such as those that free space. The host passes `None`
    /// when the reserve is used up, too.
    pub fn reserve_for(&mut self, uses_reserve: Option<fn(&[u8]) -> bool>) {
        self.state.server.host.uses_reserve = uses_reserve;
    }

    /// Keeps this node from leading, or allows it again. It still votes and acknowledges entries.
    /// It starts an election only as the only voter, or after the others have failed to elect a
    /// leader for twice the longest election timeout. As a leader it offers no snapshot, and hands
    /// over as soon as another voter is fit to lead.
    pub fn avoid_leading(&mut self, avoids: bool) {
        self.state.server.host.avoids_leading = avoids;
        self.state.server.declined_at = None;
    }

    /// Tells whether the host is short of processor time. A leader with an
    /// [idle interval](RaftConfig::with_idle_heartbeat_interval) then sends heartbeats only three
    /// times in an election timeout, because those of thousands of groups would leave no time for
    /// commands. Entries that all followers have acknowledged count as a heartbeat, and the commit
    /// index waits longer for a message that can carry it.
    pub fn set_overloaded(&mut self, is_overloaded: bool) {
        self.state.server.host.is_overloaded = is_overloaded;
    }

    /// Lets a node with [`Founding::OnRequest`](crate::Founding::OnRequest) found its group.
    pub fn allow_founding(&mut self) {
        if self.state.server.awaits_permission() {
            let rule = &mut self.state.server.config.founding;
            *rule = rule.map(Founding::allowed);
            // A group of one has no rival to wait for.
            if self.state.server.is_lone_voter() && self.state.server.founding_at().is_some() {
                self.review_admission();
                self.campaign(self.state.server.now);
            }
        }
    }

    /// Reports that the connection to a peer was lost, possibly with messages.
    pub fn handle_unreachable(&mut self, now: Time, peer: NodeId) {
        self.advance(now);
        let (state, role) = self.state.split();
        state.unreachable.insert(peer);
        state.replica.on_unreachable(peer, state.now);
        match role {
            Role::Follower(follower) => follower.on_unreachable(state, peer),
            Role::Candidate(_) => {}
            Role::Leader(leader) => leader.on_unreachable(state, peer),
        }
        self.finish();
    }

    /// Reports that a peer refused the connection because its membership records another disk for
    /// this node. The group exists, so an empty node does not found it.
    pub fn handle_refused(&mut self, peer: NodeId) {
        self.state.server.replica.on_refused(peer);
    }

    /// Reports that the transport did not queue the [`Propose`](crate::Propose) with these tickets,
    /// so it was certainly not delivered. The tickets come back as [`Notice::Refused`].
    pub fn handle_unsent(&mut self, now: Time, tickets: &[Ticket]) {
        self.advance(now);
        for ticket in tickets {
            let forwarding = &mut self.state.server.forwarding;
            forwarding.refused(*ticket, RefusedProposal::NotLeader, &mut self.out);
        }
        self.finish();
    }

    /// Handles the receipt of a durable write.
    ///
    /// # Panics
    ///
    /// If the receipt is not of the oldest write in flight: the host mixed them up.
    pub fn handle_persisted(&mut self, now: Time, persisted: Persisted) {
        self.advance(now);
        let (state, role) = self.state.split();
        state.finish_write(persisted);
        let next = match role {
            Role::Follower(_) => Transition::Stay,
            Role::Candidate(candidate) => candidate.on_persisted(state),
            Role::Leader(leader) => {
                leader.on_persisted(state, &mut self.out);
                Transition::Stay
            }
        };
        self.transition(next);
        self.finish();
    }

    /// Handles entries that were loaded from the disk.
    pub fn handle_loaded(&mut self, now: Time, loaded: Loaded) {
        self.advance(now);
        let Loaded { load, entries } = loaded;
        let (state, role) = self.state.split();
        match (load.purpose, role) {
            (LoadPurpose::Apply, _) => state.loaded_for_apply(entries),
            (LoadPurpose::Repair { to }, _) => {
                if let Some(entry) = entries.first() {
                    state.send_entry(&mut self.out, to, entry.clone());
                }
            }
            (LoadPurpose::Replicate { to, epoch }, Role::Leader(leader)) => {
                leader.on_loaded(state, &mut self.out, to, epoch, entries);
            }
            // The leadership that requested these entries has ended.
            (LoadPurpose::Replicate { .. }, Role::Follower(_) | Role::Candidate(_)) => {
                mark!("load-came-too-late");
            }
        }
        self.finish();
    }

    /// Handles the receipt of applied entries.
    pub fn handle_applied(&mut self, now: Time, applied: Applied) {
        self.advance(now);
        self.state.server.finish_apply(applied);
        self.finish();
    }

    /// Handles the receipt of a capture. If the snapshot is durable, the log up to it may be
    /// dropped (§7).
    pub fn handle_captured(&mut self, now: Time, captured: Captured) {
        self.advance(now);
        let (state, role) = self.state.split();
        let pinned = role.pinned(state);
        state.finish_capture(captured, pinned, &mut self.out);
        self.finish();
    }

    /// Handles the receipt of a fetch, and installs the snapshot if the log still needs it.
    pub fn handle_fetched(&mut self, now: Time, fetched: Fetched) {
        self.advance(now);
        let (state, role) = self.state.split();
        state.compaction.end_fetch();
        let covered = fetched.snapshot.last_included;
        if !fetched.is_complete {
            mark!("fetch-failed");
        } else if !state.may_install(&fetched.snapshot) {
            self.out.dropped("snapshot of another history");
        } else if state
            .log
            .missing_entries()
            .first()
            .is_some_and(|missing| missing.id.index <= covered.index)
            && state.log.holds(covered)
            && covered.index <= state.log.durable()
        {
            state.install_over_missing(fetched.snapshot, &mut self.out);
        } else if covered.index <= state.commit_index() || state.log.holds(covered) {
            // The entries arrived before the snapshot, so the log is kept (Figure 13, step 6).
            mark!("fetch-outrun");
        } else {
            state.install(fetched.snapshot, &mut self.out);
            match role {
                Role::Follower(follower) => follower.on_installed(state, &mut self.out),
                Role::Candidate(_) if !state.may_campaign() => {
                    let cause = RoleCause::Membership;
                    self.transition(Transition::Follow { leader: None, cause });
                }
                Role::Candidate(_) => {}
                Role::Leader(_) => unreachable!("a leader holds what is committed"),
            }
        }
        self.finish();
    }

    // Outputs.

    /// Takes the next write for the disk. Several may be in flight; the host writes them in this
    /// order.
    pub fn take_persist(&mut self) -> Option<Persist> {
        let persist = self.state.server.take_persist(&mut self.out);
        self.finish();
        persist
    }

    /// Takes the next request to load entries from the disk.
    pub fn take_load(&mut self) -> Option<Load> {
        self.out.take_load()
    }

    /// Takes all messages to send now. Those that carry entries are built only here, so that they
    /// are batched.
    pub fn take_messages(&mut self) -> Vec<Message> {
        let (state, role) = self.state.split();
        match role {
            Role::Follower(follower) => follower.drain(state, &mut self.out),
            Role::Candidate(_) => {}
            Role::Leader(leader) => leader.drain(state, &mut self.out),
        }
        self.finish();
        self.out.take_messages()
    }

    /// Takes the next job for the state machine: entries to apply, or a snapshot to restore or to
    /// capture.
    pub fn take_apply(&mut self) -> Option<ApplyJob> {
        self.state.server.take_apply(&mut self.out)
    }

    /// Takes the request to fetch a snapshot from a peer, if there is one.
    pub fn take_fetch(&mut self) -> Option<Fetch> {
        self.out.take_fetch()
    }

    /// Notices for callers, operators and the transport.
    pub fn take_notices(&mut self) -> Vec<Notice> {
        self.out.take_notices()
    }

    /// The changes that this node, as a leader with [`Healing`](crate::Healing), has begun.
    pub fn take_decisions(&mut self) -> Vec<Decision> {
        self.out.take_decisions()
    }

    // Queries.

    /// When to call [`handle_timeout`](Self::handle_timeout).
    pub fn deadline(&self) -> Deadline {
        let deadline = match &self.state.role {
            Role::Follower(follower) => follower.deadline(),
            Role::Candidate(candidate) => candidate.deadline(),
            Role::Leader(leader) => leader.deadline(),
        };
        let state = &self.state.server;
        match state.repair_at().or_else(|| state.founding_at()) {
            Some(at) if at < deadline.at => Deadline { at, reason: DeadlineReason::Repair },
            Some(_) | None => deadline,
        }
    }

    /// Whether the next receipt of a write is urgent: a leader has entries to commit with it, a
    /// candidate votes with it, and every node may have more to write or to apply. Otherwise a host
    /// may pass it in with the next event.
    pub fn waits_for_disk(&self) -> bool {
        let state = &self.state.server;
        match &self.state.role {
            Role::Follower(_) => state.waits_for_disk(&self.out),
            Role::Leader(_) => {
                state.commit_index() < state.log.last().index || state.waits_for_disk(&self.out)
            }
            Role::Candidate(_) => true,
        }
    }

    /// How many receipts of writes and responses to AppendEntries a host may collect before it
    /// passes them in, because fewer would have no effect. With `usize::MAX` they can wait for
    /// another event, or for the [`deadline`](Self::deadline).
    ///
    /// For example, a leader of three needs two to commit its entries, so a host that passes in
    /// each by itself runs twice as often. Responses that reject a request must be passed in at
    /// once.
    pub fn answers_awaited(&self) -> usize {
        let state = &self.state.server;
        match &self.state.role {
            _ if state.waits_for_disk(&self.out) => 1,
            Role::Follower(_) => usize::MAX,
            Role::Leader(leader) => leader.answers_awaited(state),
            Role::Candidate(_) => 1,
        }
    }

    /// This node.
    pub fn id(&self) -> NodeId {
        self.state.server.me.node
    }

    /// Whether this replica was removed from its group. Its host stops it then, and may delete its
    /// data. This changes only with a timeout.
    pub fn is_removed(&self) -> bool {
        self.state.server.is_removed()
    }

    /// Whether the group no longer lists this replica. It may still be added again before it
    /// [is removed](Self::is_removed) for good, but gets no answers from the group meanwhile.
    pub const fn seems_removed(&self) -> bool {
        self.state.server.seems_removed()
    }

    /// Why this replica, or a peer that it has heard from, takes no part in the group.
    pub fn troubles(&self) -> Vec<Trouble> {
        let state = &self.state.server;
        let mut troubles = state.troubles(self.state.leader().is_some());
        if let Role::Leader(leader) = &self.state.role {
            troubles.extend(leader.set_back(state).map(|node| Trouble::SetBack { node }));
        }
        troubles
    }

    /// The counters of [`status`](Self::status), without the cost of the rest.
    pub const fn counters(&self) -> &Counters {
        &self.out.counters
    }

    /// Everything the node knows.
    pub fn state(&self) -> &RaftState {
        &self.state
    }

    /// The current status, for operators and metrics.
    pub fn status(&self) -> Status {
        self.status_with(self.state.server.membership.clone())
    }

    /// Brings a status up to date. Copies the members only if they have changed.
    pub fn update_status(&self, status: &mut Status) {
        let known = core::mem::take(&mut status.membership);
        let newest = &self.state.server.membership;
        // The entry id identifies a membership, except that the initial one and the empty one both
        // have id zero.
        let is_newest = known.id() == newest.id() && known.is_empty() == newest.is_empty();
        *status = self.status_with(if is_newest { known } else { newest.clone() });
    }

    fn status_with(&self, membership: Membership) -> Status {
        let state = &self.state.server;
        let (term, role, leader) = Summary::new(&self.state).reported();
        let (progress, uncommitted_bytes) = match &self.state.role {
            Role::Leader(leader) => (leader.progress(), leader.uncommitted_bytes()),
            Role::Follower(_) | Role::Candidate(_) => (Vec::new(), 0),
        };
        let limits = &state.config.limits;
        Status {
            id: state.me.node,
            term,
            role,
            leader,
            voted_for: state.voted_for(),
            commit_index: state.commit_index(),
            last_applied: state.last_applied(),
            last: state.log.last(),
            durable: state.log.durable(),
            membership,
            progress,
            uncommitted: Usage {
                bytes: uncommitted_bytes,
                bytes_max: limits.uncommitted_bytes_max,
            },
            forwarded: Usage {
                bytes: state.forwarding.waiting_bytes(),
                bytes_max: limits.forwarded_bytes_max,
            },
            apply_backlog: Usage {
                bytes: state.apply_backlog_bytes(),
                bytes_max: limits.apply_backlog_bytes_max,
            },
            counters: self.out.counters.clone(),
        }
    }

    /// The nodes to connect to, with their addresses: the members, those of the previous membership
    /// until the current one is committed, and removed members until they have been notified. An
    /// incarnation is given where the transport refuses every other one: see
    /// [`admits`](Self::admits).
    pub fn peer_list(&self) -> BTreeMap<NodeId, Member> {
        let state = &self.state.server;
        let commit = state.commit_index();
        let stack = state.log.memberships();
        let committed = stack.iter().rposition(|membership| membership.id().index <= commit);
        let mut peers = BTreeMap::new();
        if let Role::Leader(leader) = &self.state.role {
            peers.extend(leader.departing().map(|(node, member)| (node, member.clone())));
        }
        for membership in &stack[committed.unwrap_or(0)..] {
            let members = membership.members().iter();
            peers.extend(members.map(|(node, member)| (*node, member.clone())));
        }
        for (_, member) in peers.iter_mut().filter(|(node, _)| !self.checks_incarnation(**node)) {
            member.incarnation = None;
        }
        peers
    }

    /// Earlier name of [`peer_list`](Self::peer_list).
    #[must_use]
    #[deprecated(note = "use `peer_list`")]
    pub fn roster(&self) -> BTreeMap<NodeId, Member> {
        self.peer_list()
    }

    /// Whether the transport accepts connections of a peer; its messages are then checked one by
    /// one.
    ///
    /// Only a leader refuses a member that shows another disk than the recorded one, because its
    /// membership is the newest. That of a follower, or of a node that joins by a snapshot, may be
    /// older than the disk of its leader.
    pub fn admits(&self, peer: Peer) -> bool {
        !self.checks_incarnation(peer.node) || !self.state.server.is_other_disk(peer)
    }

    fn checks_incarnation(&self, node: NodeId) -> bool {
        matches!(&self.state.role, Role::Leader(leader) if !leader.asks_for_disk_of(node))
    }

    /// Number of proposals that wait for their outcome, here or at the leader.
    pub fn waiting_proposals(&self) -> usize {
        self.state.server.log.waiting() + self.state.server.forwarding.waiting()
    }

    /// Number of forwarded proposals whose entries have not arrived yet.
    pub fn forwarded_proposals(&self) -> usize {
        self.state.server.forwarding.waiting()
    }

    fn advance(&mut self, now: Time) {
        let before = self.state.server.now;
        self.state.server.now = now.max(before);
    }

    /// The one place where the role changes.
    fn transition(&mut self, mut next: Transition) {
        while next != Transition::Stay {
            self.cause = next.cause();
            let (state, role) = self.state.split();
            next = role.enter(next, state, &mut self.out);
        }
    }

    /// Ends a step: makes a leader without a vote step down, checks the invariants, and emits a
    /// notice if term, role or leader changed.
    fn finish(&mut self) {
        if let (state, Role::Leader(leader)) = self.state.split()
            && state.is_retired()
        {
            mark!("leader-retired");
            leader.resign(state, &mut self.out);
            self.transition(Transition::Follow { leader: None, cause: RoleCause::Membership });
        }
        invariants::check(&self.state);
        let now = Summary::new(&self.state);
        // Without a transition, only a membership makes a learner of a follower, or the reverse.
        let cause = self.cause.take().unwrap_or(RoleCause::Membership);
        invariants::check_step(&self.last_reported, &now);
        if now.reported() != self.last_reported.reported() {
            let (term, role, leader) = now.reported();
            if leader != self.last_reported.reported().2 {
                self.out.counters.leader_changes += 1;
            }
            self.out.notice(Notice::RoleChanged { term, role, leader, cause });
        }
        self.last_reported = now;
    }
}
