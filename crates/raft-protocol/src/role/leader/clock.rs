//! The leader starts the group's clock, stamps commands, and fires timers.
//!
//! * It continues from the last stamp in its log. The state machine knows that stamp once it has
//!   applied the first entry of this term, so proposals are held until then.
//! * The clock starts when every member can read bundles, and so can every node that the group
//!   could move to. From then on, every command is stamped.
//! * The time is the leader's wall clock, unless that is behind. Then it's the earlier time plus
//!   what has passed on the monotonic clock, so it neither goes back nor stands still.
//!
//! A group that has never had a command doesn't wait for members that are down, unless they're
//! known to be older. Otherwise, a crash during the bootstrap could leave a command without a time,
//! and a state that reads the time would stop on every member. A restored group counts as new, but
//! a recovered one doesn't.
//!
//! None of this applies to a state machine without [`Timing`](crate::bundle::Timing).

use alloc::vec::Vec;
use core::mem;
use core::time::Duration;

use super::Leader;
use crate::bundle::{Bundle, Stamp};
use crate::clock::Reading;
use crate::outbox::Outbox;
use crate::server_state::ServerState;
use crate::{
    Body, EntryId, Epoch, Index, NodeId, Payload, ProposeResponse, RefusedProposal, Ticket, Time,
};

/// The group's clock, as one leader runs it.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Clock {
    phase: Phase,
    /// The proposals that wait for the end of [`Phase::Unknown`], in order.
    held: Vec<(Payload, Option<Ticket>)>,
    pub(super) held_bytes: u64,
    last_timer: Option<Timer>,
}

#[derive(Clone, Copy, Debug, Default, Hash)]
enum Phase {
    /// The leader can't tell yet whether commands get a stamp, or which.
    #[default]
    Unknown,
    /// The gate is closed, so commands are appended as they are.
    Stopped,
    /// `time` is the last reading that the group's time was set to, and `lineage` the one for
    /// which `epoch` was chosen.
    Running { time: Reading, epoch: u64, lineage: Option<u64> },
}

/// An entry that was appended to wake the state.
#[derive(Clone, Copy, Debug, Hash)]
struct Timer {
    index: Index,
    time: u64,
    /// How long after the requested time that was.
    lag: u64,
    /// How long the next entry waits if the state still asks for a time up to `time`.
    pause: u64,
}

/// The bounds of [`Timer::pause`], in microseconds.
const PAUSE: (u64, u64) = (1_000, 1_000_000);

/// Whether a member or the cluster lets the clock start. The worst answer decides.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Consent {
    Given,
    /// The answer is worth holding proposals for.
    Awaited,
    Missing,
}

impl Clock {
    pub(super) const fn held(&self) -> usize {
        self.held.len()
    }
}

impl Leader {
    /// Appends an accepted proposal. Returns `None` if it's held or refused.
    pub(super) fn submit(
        &mut self,
        state: &mut ServerState,
        out: &mut Outbox,
        payload: Payload,
        ticket: Option<Ticket>,
    ) -> Option<EntryId> {
        if state.clock.timing.is_none() {
            return Some(self.append(state, payload, ticket));
        }
        self.review_phase(state, out);
        if matches!(self.clock.phase, Phase::Unknown) {
            mark!("proposal-held");
            self.clock.held_bytes += payload.cost();
            self.clock.held.push((payload, ticket));
            return None;
        }
        self.append_proposal(state, out, payload, ticket)
    }

    /// A bundle without its stamp would stop every node, so its caller has to send a plain command.
    fn append_proposal(
        &mut self,
        state: &mut ServerState,
        out: &mut Outbox,
        payload: Payload,
        ticket: Option<Ticket>,
    ) -> Option<EntryId> {
        if matches!(self.clock.phase, Phase::Stopped) {
            if Bundle::is_bundle(payload.bytes()) {
                refuse(state, out, &payload, ticket);
                return None;
            }
            // An initial state must not follow a command, even one that isn't applied yet.
            state.clock.initial_state = None;
        }
        Some(self.append_stamped(state, payload, ticket))
    }

    /// Whether a node runs a release that would stop at the entries of this log.
    pub(super) fn is_too_old(&self, state: &ServerState, node: NodeId) -> bool {
        let is_running = matches!(self.clock.phase, Phase::Running { .. });
        (is_running || state.clock.stamp().is_some()) && state.gate.last_claim(node) == Some(false)
    }

    /// Whether the commit index is a valid read index. It may be too low until an entry of this
    /// term is committed. And until a new group has committed its initial state, each node has
    /// only the one that its own program passed.
    pub(super) fn knows_read_index(&self, state: &ServerState) -> bool {
        let awaits_initial_state =
            state.initial_state().is_some() && !matches!(self.clock.phase, Phase::Stopped);
        state.commit_index() >= self.term_start && !awaits_initial_state
    }

    /// Starts the clock and fires a timer, if either is due.
    pub(crate) fn keep_time(&mut self, state: &mut ServerState, out: &mut Outbox) {
        if state.clock.timing.is_some() {
            self.review_phase(state, out);
            self.fire_timer(state);
        }
    }

    fn review_phase(&mut self, state: &mut ServerState, out: &mut Outbox) {
        if matches!(self.clock.phase, Phase::Running { .. }) {
            return;
        }
        if state.has_wrong_log() {
            return self.refuse_held(state, out);
        }
        // The target of a transfer has to keep all entries.
        if state.last_applied() < self.term_start || self.transfer.is_some() {
            return;
        }
        if state.clock.timing.is_some_and(|it| it.is_unconfirmed) {
            return;
        }
        if let Some(last) = state.clock.stamp() {
            self.run_from(state, last);
        } else {
            let each = state.peers().into_iter().map(|peer| self.consent_of(state, peer));
            match each.fold(consent_of_cluster(state), Consent::max) {
                // A command without a stamp must not slip into a new group, so the few bytes of
                // the start go wherever a command may.
                Consent::Given if self.may_add_entries(state) || !state.clock.has_commands => {
                    self.start_clock(state);
                }
                Consent::Awaited => return,
                Consent::Given | Consent::Missing => {
                    mark!("clock-waits-for-member");
                    self.clock.phase = Phase::Stopped;
                }
            }
        }
        self.clock.held_bytes = 0;
        for (payload, ticket) in mem::take(&mut self.clock.held) {
            let origin = payload.origin();
            if let Some(id) = self.append_proposal(state, out, payload, ticket)
                && let Some(progress) = origin.and_then(|it| self.progress.get_mut(&it.node))
            {
                progress.awaits(id.index);
            }
        }
    }

    /// Whether this leader may append entries that nobody has proposed.
    fn may_add_entries(&self, state: &ServerState) -> bool {
        let host = &state.host;
        host.has_disk_space && !host.is_paused && !state.is_stopped() && self.transfer.is_none()
    }

    /// Decides whether a member holds the gate.
    ///
    /// A state that uses the time can't apply a command without a stamp. So a group that has never
    /// had a command doesn't wait for a member that is down, unless it's known to be older, or the
    /// group was split from one that had no time either.
    fn consent_of(&self, state: &ServerState, peer: NodeId) -> Consent {
        let timeout = state.election_timeout().1;
        let progress = self.progress.get(&peer);
        let is_silent = progress.is_none_or(|it| !it.is_recently_active(state));
        // A learner's disk is recorded only when it's promoted.
        let never_took_part =
            is_silent && state.membership.awaits_record(peer) && state.membership.is_voter(peer);
        let has_waited = state.now.since(self.elected_at) >= timeout;
        let is_down = is_silent && has_waited || state.unreachable.contains(&peer);
        let split = state.log.snapshot().filter(|it| it.last_included.index == Index::new(1));
        let has_run_in_parent = split.is_some_and(|it| it.membership.recorded(peer).is_some());
        match state.gate.last_claim(peer) {
            Some(false) => Consent::Missing,
            _ if state.clock.has_commands => {
                let is_upgraded = state.gate.claim_since(peer, state.now.before(timeout));
                if is_upgraded.unwrap_or(never_took_part) {
                    Consent::Given
                } else {
                    Consent::Missing
                }
            }
            None if !never_took_part && !is_down => Consent::Awaited,
            None if has_run_in_parent => Consent::Missing,
            Some(true) | None => Consent::Given,
        }
    }

    /// Asks the members whose release isn't known, as long as the clock hasn't started.
    pub(super) fn ask_for_consent(&self, state: &ServerState, out: &mut Outbox) {
        let is_stopped = state.clock.timing.is_some_and(|timing| timing.stamp.is_none());
        if !is_stopped || matches!(self.clock.phase, Phase::Running { .. }) {
            return;
        }
        let (mut peers, since) = (state.peers(), state.now.before(state.election_timeout().1));
        let is_needed = |peer: &NodeId| self.consent_of(state, *peer) != Consent::Given;
        // While the gate waits for a member that is down, the others have nothing to add.
        if !peers.iter().any(|peer| state.unreachable.contains(peer) && is_needed(peer)) {
            peers.retain(|peer| state.gate.claim_since(*peer, since).is_none());
            for peer in peers {
                state.ask_if_upgraded(out, peer);
            }
        }
    }

    fn start_clock(&mut self, state: &mut ServerState) {
        mark!("clock-started");
        self.run_from(state, Stamp::default());
        let max = state.config.limits.command_bytes_max;
        let mut bytes = Vec::new();
        Bundle::start(&mut bytes, state.initial_state().filter(|it| it.len() as u64 <= max));
        self.append_stamped(state, Payload::command_with(bytes, state.forwarding.crc32c), None);
    }

    /// Continues the group's time from the last stamp of the log.
    fn run_from(&mut self, state: &ServerState, last: Stamp) {
        let time = Reading { micros: last.time, at: self.elected_at };
        // A log without commands is new even if it was given the ID of an earlier one.
        let lineage = Some(last.lineage).filter(|_| last.epoch > 0 && state.clock.has_commands);
        self.clock.phase = Phase::Running { time, epoch: last.epoch, lineage };
    }

    /// Returns the stamp for an entry that is appended now, or `None` if the clock isn't running.
    fn next_stamp(&mut self, state: &ServerState) -> Option<Stamp> {
        let Phase::Running { time, epoch, lineage } = &mut self.clock.phase else { return None };
        let wall = state.clock.wall.advanced_to(state.now);
        if wall > time.advanced_to(state.now) {
            *time = Reading { micros: wall, at: state.now };
        }
        let current = state.lineage();
        if lineage.replace(current) != Some(current) {
            mark!("epoch-raised", *epoch > 0);
            // One backup may be restored twice, so the previous epoch alone isn't enough.
            *epoch = epoch.saturating_add(1).max(wall / 1000);
        }
        Some(Stamp { time: time.advanced_to(state.now), epoch: *epoch, lineage: current })
    }

    fn append_stamped(
        &mut self,
        state: &mut ServerState,
        mut payload: Payload,
        ticket: Option<Ticket>,
    ) -> EntryId {
        // The state machine never sees the steps of a session or a split.
        let is_step = payload.is_split() || payload.session().is_some_and(|tag| tag.serial == 0);
        if !is_step && let Some(stamp) = self.next_stamp(state) {
            payload = payload.stamped(stamp, state.forwarding.crc32c);
        }
        self.append(state, payload, ticket)
    }

    /// When to append the entry that wakes the state.
    pub(super) fn timer_at(&self, state: &ServerState) -> Option<Time> {
        let wake_at = state.clock.timing?.wake_at.filter(|_| self.may_add_entries(state))?;
        let Phase::Running { time, .. } = self.clock.phase else { return None };
        let due = match self.clock.last_timer {
            Some(last) if last.index > state.last_applied() => return None,
            Some(last) if wake_at <= last.time => last.time.saturating_add(last.pause),
            Some(_) | None => wake_at,
        };
        let now = time.advanced_to(state.now).max(state.clock.wall.advanced_to(state.now));
        Some(state.now.after(Duration::from_micros(due.saturating_sub(now))))
    }

    fn fire_timer(&mut self, state: &mut ServerState) {
        let is_due = self.timer_at(state).is_some_and(|at| at <= state.now);
        let wake_at = state.clock.timing.and_then(|it| it.wake_at).filter(|_| is_due);
        let Some(wake_at) = wake_at else { return };
        let Some(Stamp { time, .. }) = self.next_stamp(state) else { return };
        mark!("timer-fired");
        // A state that is catching up on its timers isn't slowed down.
        let lag = time.saturating_sub(wake_at);
        let stuck = self.clock.last_timer.filter(|last| wake_at <= last.time && lag >= last.lag);
        mark!("timer-paused", stuck.is_some());
        let pause = stuck.map_or(PAUSE.0, |last| PAUSE.1.min(2 * last.pause));
        let mut bytes = Vec::new();
        Bundle::begin(&mut bytes, None);
        let index = self.append_stamped(state, Payload::command(bytes), None).index;
        self.clock.last_timer = Some(Timer { index, time, lag, pause });
    }

    /// Tells the callers of the held proposals that they won't be applied.
    pub(super) fn refuse_held(&mut self, state: &ServerState, out: &mut Outbox) {
        self.clock.held_bytes = 0;
        for (payload, ticket) in mem::take(&mut self.clock.held) {
            mark!("held-proposal-refused");
            refuse(state, out, &payload, ticket);
        }
    }

    /// The number of held proposals of this node's own callers.
    pub(crate) fn held_tickets(&self) -> usize {
        self.clock.held.iter().filter(|(_, ticket)| ticket.is_some()).count()
    }
}

/// Decides whether the nodes outside the group hold the gate. One that isn't upgraded could never
/// become a voter once the clock runs, so the group couldn't move to it.
const fn consent_of_cluster(state: &ServerState) -> Consent {
    match state.host.is_cluster_upgraded {
        Some(true) => Consent::Given,
        None if !state.clock.has_commands => Consent::Awaited,
        Some(false) | None => Consent::Missing,
    }
}

fn refuse(state: &ServerState, out: &mut Outbox, payload: &Payload, ticket: Option<Ticket>) {
    if let Some(ticket) = ticket {
        out.refuse(ticket, RefusedProposal::NotLeader);
    } else if let Some(origin) = payload.origin() {
        let refused = Vec::from([(origin.ticket, RefusedProposal::NotLeader)]);
        let response = ProposeResponse { boot: origin.boot, refused };
        state.send(out, origin.node, Epoch::ZERO, Body::ProposeResponse(response));
    }
}

#[cfg(test)]
mod tests;
