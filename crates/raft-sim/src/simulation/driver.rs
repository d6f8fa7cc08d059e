//! The pump: what happened goes into a node, its lanes come out, jobs take their time.
//!
//! The same steps as in the real host: pass in events, take messages, writes and applies, handle
//! notices, set one timer. Between any two effects the power may fail. Read next: `disk_lane.rs`.

use std::time::Duration;

use raft_core::{
    Apply, ApplyJob, Body, EntryId, Index, Message, NodeId, Notice, Payload, Peer, RaftNode,
    RefusalReason, RoleName, Term, Ticket, Time, Violation,
};
use raft_storage::Query;

use super::World;
use super::event::Event;
use super::machine::{ApplicationJob, Leading};
use crate::choice::Site;
use crate::oracle::members::recorded;
use crate::oracle::{Check, Failure};
use crate::script::Lane;
use crate::trace::What;

/// A node that still has output after so many pulls has no end of it.
const PULLS_MAX: u32 = 10_000;

impl World {
    /// Something happens to a node that runs.
    pub(crate) fn with_raft(
        &mut self,
        seat: usize,
        act: impl FnOnce(&mut RaftNode, Time),
    ) -> Check {
        let now = self.seats[seat].clock.at(self.now);
        let Some(process) = self.seats[seat].process_mut() else { return Ok(()) };
        act(&mut process.raft, now);
        self.touched(seat)
    }

    /// A node changed: the oracle looks, and its lanes are pulled now or a little later.
    pub(crate) fn touched(&mut self, seat: usize) -> Check {
        // A fault that begins now may move the clock.
        self.touched_at(seat, self.seats[seat].clock.at(self.now))
    }

    /// The same for a node that was given this time. Its clock may have jumped since.
    pub(super) fn touched_at(&mut self, seat: usize, now: Time) -> Check {
        self.look(seat)?;
        self.aim(seat)?;
        let pump_ns = self.swarm.pump_ns;
        let Some(process) = self.seats[seat].process_mut() else { return Ok(()) };
        if pump_ns == 0 {
            process.touched_at = now;
            return self.pump(seat);
        }
        if !std::mem::replace(&mut process.is_pump_due, true) {
            process.touched_at = now;
            let at = self.now + self.choices.choose(Site::Pump, pump_ns);
            let life = self.seats[seat].life;
            self.push(at, Event::Pump { seat, life });
        }
        Ok(())
    }

    /// A follower that its host keeps from leading gives the others two election timeouts.
    fn check_avoided_leading(&mut self, seat: usize) -> Check {
        let patience = 2 * Duration::from_nanos(self.swarm.election_max_ns());
        let (id, now) = (self.seats[seat].id, self.seats[seat].clock.at(self.now));
        let Some(process) = self.seats[seat].process_mut() else { return Ok(()) };
        let follows = matches!(process.raft.state().role(), raft_core::Role::Follower(_));
        let has_others = process.raft.state().membership().voters().len() > 1;
        process.leading = match (process.leading, follows) {
            (Leading::Left(since), false) if has_others && now.since(since) < patience => {
                let text = format!("{id} campaigns although its host keeps it from leading");
                return Err(Failure::of("leadership", id, text));
            }
            (Leading::Avoided, true) => Leading::Left(now),
            (Leading::Left(_), false) => Leading::Avoided,
            (same, _) => same,
        };
        Ok(())
    }

    /// The oracle checks a node.
    pub(super) fn look(&mut self, seat: usize) -> Check {
        self.look_for_fork(seat)?;
        self.check_avoided_leading(seat)?;
        let seat = &self.seats[seat];
        let Some(process) = seat.process() else { return Ok(()) };
        self.group.election_rules.sees(seat.id, process.raft.state(), seat.clock.at(self.now));
        self.group.oracle.look(seat.id, process.raft.state())
    }

    pub(super) fn pump_later(&mut self, seat: usize, life: u64) -> Check {
        if self.seats[seat].life != life {
            return Ok(());
        }
        let Some(process) = self.seats[seat].process_mut() else { return Ok(()) };
        process.is_pump_due = false;
        self.pump(seat)
    }

    /// Pulls every lane until nothing comes out.
    pub(super) fn pump(&mut self, seat: usize) -> Check {
        for _ in 0..PULLS_MAX {
            let mut is_busy = self.hear(seat)?;
            is_busy |= self.pull_messages(seat)?;
            is_busy |= self.pull_disk(seat)?;
            is_busy |= self.pull_fetch(seat);
            is_busy |= self.pull_application(seat)?;
            if !is_busy {
                self.look(seat)?;
                self.set_timer(seat);
                return Ok(());
            }
        }
        let id = self.seats[seat].id;
        Err(Failure::of("progress", id, format!("{id} produces output without end")))
    }

    /// An effect of a node: if it was to crash after so many, it does. `true` then.
    pub(crate) fn effect(&mut self, seat: usize) -> bool {
        let Some((left, crash)) = &mut self.seats[seat].effects_left else { return false };
        if *left > 0 {
            *left -= 1;
            return false;
        }
        let crash = *crash;
        self.crash(seat, crash, "crashes between two effects");
        self.start_later(seat);
        true
    }

    // Timer.

    pub(crate) fn set_timer(&mut self, seat: usize) {
        let (now, machine) = (self.now, &mut self.seats[seat]);
        let life = machine.life;
        let Some(deadline) = machine.process().map(|process| process.raft.deadline().at) else {
            return;
        };
        let Some(at) = machine.clock.when(deadline) else { return };
        let Some(process) = machine.process_mut() else { return };
        let at = at.max(now);
        if process.timer.is_none_or(|timer| at < timer) {
            process.timer = Some(at);
            self.push(at, Event::Timer { seat, life, at });
        }
    }

    pub(crate) fn timer(&mut self, seat: usize, life: u64, at: u64) -> Check {
        let machine = &mut self.seats[seat];
        let now = machine.clock.at(self.now);
        let is_present = machine.life == life;
        let Some(process) = machine.process_mut() else { return Ok(()) };
        if !is_present || process.timer != Some(at) {
            return Ok(());
        }
        process.timer = None;
        if process.raft.deadline().at > now {
            self.set_timer(seat);
            return Ok(());
        }
        let (id, disk) = (self.seats[seat].id, self.seats[seat].incarnation);
        let process = self.seats[seat].process_mut().expect("it was looked at above");
        let was = self.group.election_rules.before(id, process.raft.state(), now);
        let before = process.raft.status().role;
        process.raft.handle_timeout(now);
        let after = process.raft.status().role;
        // A node that may not campaign, or has a stalled disk, waits for another timeout.
        let limit = Duration::from_nanos(self.swarm.election_max_ns());
        let oldest = process.written_since.front();
        let is_stalled = oldest.is_some_and(|(told, _)| now.since(*told) >= limit);
        let is_owed = oldest.is_some_and(|(_, taken)| now.since(*taken) >= 2 * limit);
        let known = recorded(process.raft.state().membership(), id);
        let is_stranger = known.is_some() && known != disk;
        let misses = !process.raft.state().log().holes().is_empty();
        let state = process.raft.state();
        let declines = process.leading != Leading::Allowed
            || !state.has_voice()
            || state.membership().awaits_record(id);
        let is_removed = process.raft.is_removed();
        if is_stalled || is_stranger || misses || declines || after == RoleName::Learner {
            self.group.election_rules.waits(id, now);
        }
        if after == RoleName::Leader && is_owed {
            let text = format!("{id} leads, and its disk has owed it a write for {:?}", 2 * limit);
            return Err(Failure::of("leadership", id, text));
        }
        let process = self.seats[seat].process_mut().expect("it was looked at above");
        if !self.group.oracle.is_forked {
            self.group.election_rules.is_due(id, was, &process.raft, now)?;
            if before == RoleName::Follower
                && !matches!(after, RoleName::Follower | RoleName::Learner)
            {
                self.group.election_rules.campaigns(id, now)?;
            }
        }
        if is_removed {
            self.concludes_removal(seat)?;
        }
        self.touched(seat)
    }

    /// A replica has concluded that it was removed. A host of many groups deletes it then, and a
    /// supervisor starts a server again with its data.
    fn concludes_removal(&mut self, seat: usize) -> Check {
        let born_at = self.group.oracle.images[seat].born_at;
        // Without a report, version 0.1 cannot tell a failed addition from a removal.
        if self.swarm.checks_from_the_start() {
            self.group.oracle.was_removed(self.seats[seat].id, born_at)?;
        }
        if self.group_count() > 1 && self.tells_disks_apart(seat) {
            self.delete_replica(seat);
        }
        Ok(())
    }

    pub(crate) fn unreachable(&mut self, seat: usize, life: u64, peer: NodeId) -> Check {
        if self.seats[seat].life != life {
            return Ok(());
        }
        let machine = &self.seats[seat];
        self.group.election_rules.alarm(machine.id, machine.clock.at(self.now));
        self.with_raft(seat, |raft, now| raft.handle_unreachable(now, peer))
    }

    // The network lane.

    fn pull_messages(&mut self, seat: usize) -> Result<bool, Failure> {
        let Some(process) = self.seats[seat].process_mut() else { return Ok(false) };
        let messages = process.raft.take_messages();
        let is_busy = !messages.is_empty();
        // Handling events may have made the sender a leader, or ended its term, just now.
        self.look(seat)?;
        self.send(seat, messages)?;
        Ok(is_busy)
    }

    /// A full queue drops these: the node is notified, as by the real host.
    pub(super) fn unsent(&mut self, seat: usize, message: &Message) {
        let now = self.seats[seat].clock.at(self.now);
        let to = message.to;
        let Some(process) = self.seats[seat].process_mut() else { return };
        if let Body::Propose(propose) = &message.body {
            let origins = propose.payloads.iter().filter_map(Payload::origin);
            let tickets: Vec<Ticket> = origins.map(|origin| origin.ticket).collect();
            process.raft.handle_unsent(now, &tickets);
        } else {
            process.raft.handle_unreachable(now, to);
            self.group.election_rules.alarm(message.from.node, now);
        }
    }

    // The application lane.

    fn pull_application(&mut self, seat: usize) -> Result<bool, Failure> {
        let group = self.group.id();
        let mut is_busy = false;
        while let Some(process) = self.seats[seat].process_mut()
            && let Some(job) = process.raft.take_apply()
        {
            is_busy = true;
            process.application_queue.push_back(match job {
                ApplyJob::Apply(apply) => ApplicationJob::Apply(apply),
                ApplyJob::Capture(capture) => ApplicationJob::Capture(capture),
                ApplyJob::Restore(restore) => {
                    let source = process.snapshots.open_source(group, restore.snapshot().id);
                    ApplicationJob::Restore(restore, source)
                }
            });
            if self.applies_at_once(seat) {
                self.work_application(seat)?;
            }
        }
        self.begin_application(seat)?;
        Ok(is_busy)
    }

    fn applies_at_once(&self, seat: usize) -> bool {
        self.swarm.apply_ns == 0 && !self.is_held(seat, Lane::Apply)
    }

    /// Lets the state machine work, if something waits for it and it is not busy.
    pub(super) fn begin_application(&mut self, seat: usize) -> Check {
        if self.applies_at_once(seat) {
            while self.seats[seat].process().is_some_and(|p| !p.application_queue.is_empty()) {
                self.work_application(seat)?;
            }
            return Ok(());
        }
        let life = self.seats[seat].life;
        let Some(process) = self.seats[seat].process_mut() else { return Ok(()) };
        if process.is_applying || process.application_queue.is_empty() {
            return Ok(());
        }
        process.is_applying = true;
        let at = self.now + self.choices.choose(Site::ApplyTime, self.swarm.apply_ns);
        self.push(at, Event::Applied { seat, life });
        Ok(())
    }

    pub(crate) fn application_done(&mut self, seat: usize, life: u64) -> Check {
        if self.seats[seat].life != life {
            return Ok(());
        }
        let Some(process) = self.seats[seat].process_mut() else { return Ok(()) };
        process.is_applying = false;
        self.work_application(seat)?;
        self.touched(seat)
    }

    /// Does the next job of the state machine.
    fn work_application(&mut self, seat: usize) -> Check {
        let Some(process) = self.seats[seat].process_mut() else { return Ok(()) };
        match process.application_queue.pop_front() {
            None => Ok(()),
            Some(ApplicationJob::Apply(apply)) => self.apply(seat, apply),
            Some(ApplicationJob::Capture(capture)) => self.capture(seat, capture),
            Some(ApplicationJob::Restore(restore, source)) => self.restore(seat, restore, source),
            Some(ApplicationJob::Read { index, ticket, query }) => {
                match process.applier.read(index, ticket, Query::Ask(query)) {
                    Some(answer) => self.answer(seat, &answer),
                    None => Ok(()),
                }
            }
        }
    }

    fn apply(&mut self, seat: usize, apply: Apply) -> Check {
        let id = self.seats[seat].id;
        for entry in apply.entries() {
            self.group.oracle.applies(id, entry)?;
        }
        self.narrate_apply(seat, &apply);
        let now = self.seats[seat].clock.at(self.now);
        let process = self.seats[seat].process_mut().expect("an applying process is up");
        let (applied, answers) = process
            .applier
            .apply(apply)
            .map_err(|halt| Failure::of("state machine", id, halt.to_string()))?;
        process.raft.handle_applied(now, applied);
        let (last, digest) = (process.applier.applied().index, process.applier.digest());
        if let Some((oracle, text)) =
            self.group.examiner.complaint().filter(|_| !self.group.oracle.is_forked)
        {
            return Err(Failure::of(oracle, id, format!("on {id} {text}")));
        }
        if let Some(digest) = digest {
            self.feed(digest);
            self.group.oracle.digest(id, last, digest)?;
        }
        self.tell(|| What::Applied { node: id, upto: last });
        for answer in answers {
            self.answer(seat, &answer)?;
        }
        self.effect(seat);
        Ok(())
    }

    // Notices.

    fn hear(&mut self, seat: usize) -> Result<bool, Failure> {
        let Some(process) = self.seats[seat].process_mut() else { return Ok(false) };
        let notices = process.raft.take_notices();
        let is_busy = !notices.is_empty();
        self.tell_commit(seat);
        for notice in notices {
            self.notice(seat, &notice)?;
        }
        Ok(is_busy)
    }

    fn notice(&mut self, seat: usize, notice: &Notice) -> Check {
        self.narrate_notice(seat, notice);
        let node = self.seats[seat].id;
        match *notice {
            Notice::RoleChanged { term, role, leader, .. } => {
                let before = std::mem::replace(&mut self.seats[seat].role, role);
                if before == RoleName::Leader && role != RoleName::Leader {
                    self.seats[seat].is_transferring = false;
                    self.seats[seat].led_until = Some(self.now);
                }
                self.feed(term.get() << 8 | role as u64);
                self.tell(|| What::Role { node, term, role, leader });
                if role == RoleName::Leader {
                    self.leads_alone(seat, term)?;
                    self.leads_in_its_region(node)?;
                }
                self.aim(seat)
            }
            Notice::ReadReady { ticket, index, age } => self.may_read(seat, ticket, (index, age)),
            Notice::ReadFailed { ticket, error: _ } => self.refused(seat, ticket),
            Notice::Refused { ticket, .. } => {
                self.group.oracle.denied(node, ticket)?;
                self.refused(seat, ticket)
            }
            Notice::Dropped { ticket } => self.dropped(seat, ticket),
            // The oracle compares memberships with what brought them.
            Notice::MembershipChanged { ref membership } => {
                self.hinder(seat, membership);
                Ok(())
            }
            Notice::MembershipCommitted { .. }
            | Notice::RosterChanged
            | Notice::DiskStalled
            | Notice::EntryRepaired { .. }
            | Notice::SnapshotTaken { .. }
            | Notice::SnapshotFailed => Ok(()),
            Notice::TransferFailed { .. } => {
                self.seats[seat].is_transferring = false;
                Ok(())
            }
            Notice::PeerRefused { peer, reason } => self.refuses(seat, peer, reason),
            // What a script made by hand may be a lie.
            Notice::Violation(_) if self.script.is_some() || self.group.oracle.is_forked => Ok(()),
            Notice::Violation(Violation::AcknowledgedLost { from, .. })
                if self.group.oracle.has_forgotten(from) =>
            {
                Ok(())
            }
            Notice::Violation(ref violation) => {
                let text = format!("{node} accuses an honest peer: {violation:?}");
                Err(Failure::of("violation", node, text))
            }
        }
    }

    /// A node refuses a peer: only for a disk that it knows to be another one.
    fn refuses(&mut self, seat: usize, peer: Peer, reason: RefusalReason) -> Check {
        let node = self.seats[seat].id;
        let Some(process) = self.seats[seat].process() else { return Ok(()) };
        let present = process.raft.state().membership();
        let is_other = reason == RefusalReason::ForeignIncarnation
            && self.group.oracle.may_refuse(node, present, (peer.node, peer.incarnation));
        if is_other || self.group.oracle.is_forked {
            return Ok(());
        }
        let text = format!("{node} refuses {peer}, whose disk is the recorded one: {reason:?}");
        Err(Failure::of("identity", node, text))
    }

    /// A new leader exists: no other node may answer reads alone (thesis §6.4.1).
    fn leads_alone(&self, seat: usize, term: Term) -> Check {
        let others = self.seats.iter().filter(|other| other.id != self.seats[seat].id);
        for other in others.filter(|_| !self.group.oracle.is_forked) {
            let Some(process) = other.process() else { continue };
            let (state, now) = (process.raft.state(), other.clock.at(self.now));
            if state.current_term() < term && state.lease_until().is_some_and(|until| now < until) {
                let (node, other) = (self.seats[seat].id, other.id);
                let text = format!("{node} leads term {term}, and {other} has a lease before it");
                return Err(Failure::of("leases (thesis §6.4.1)", node, text));
            }
        }
        Ok(())
    }

    /// A read has its index: it goes to the state machine.
    fn may_read(&mut self, seat: usize, ticket: Ticket, (index, age): (Index, Duration)) -> Check {
        let node = self.seats[seat].id;
        // The message may have been caused by the first event since the last check.
        let then = self.seats[seat].process().map_or(Time::ZERO, |process| process.touched_at);
        let asked = Time::from_nanos(then.as_nanos().saturating_sub(nanos(age)));
        let from = self.seats[seat].clock.first_at(asked).min(self.now);
        let bound = self.swarm.age_max_ns;
        let Some(process) = self.seats[seat].process_mut() else { return Ok(()) };
        let term = process.raft.state().current_term();
        let Some(query) = process.queries.remove(&ticket) else {
            let text = format!("{node} has an index for read t{ticket}, which no client waits for");
            return Err(Failure::of("answers", node, text));
        };
        let is_bounded = process.bounded.contains(&ticket);
        process.application_queue.push_back(ApplicationJob::Read { index, ticket, query });
        if !is_bounded && self.swarm.lease_drift_ppm.is_none() {
            let process = self.seats[seat].process().expect("it was looked at above");
            self.group.oracle.is_confirmed(ticket, node, process.raft.state())?;
        }
        // An index that a round confirmed in the meantime is as new as the request, not older.
        let is_new = match self.group.oracle.may_read((node, ticket), index, term) {
            Err(failure) if !is_bounded => return Err(failure),
            judged => judged.is_ok() && age == Duration::ZERO,
        };
        // A clock that was set back shows a moment twice: no age may be as old as that.
        if is_bounded && !is_new {
            let age_max = Duration::from_nanos(bound);
            self.group.oracle.may_read_old((node, ticket), (index, age), from, age_max)?;
        }
        self.begin_application(seat)
    }

    fn tell_commit(&mut self, seat: usize) {
        if self.group.trace.is_none() {
            return;
        }
        let machine = &mut self.seats[seat];
        let (node, told) = (machine.id, machine.told_commit);
        let Some(process) = machine.process() else { return };
        let state = process.raft.state();
        let index = state.commit_index();
        let Some(term) = state.log().term_at(index).filter(|_| index != told) else { return };
        machine.told_commit = index;
        self.tell(|| What::Committed { node, upto: EntryId::new(term, index) });
    }
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}
