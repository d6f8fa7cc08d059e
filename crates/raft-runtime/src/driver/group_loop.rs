//! The main loop of a group.
//!
//! Each iteration passes all queued inputs to the Raft core, then executes the core's output:
//! messages, disk writes, and entries to apply. Output is only taken when the receiving thread is
//! ready, so it is batched: a thousand waiting proposals become one write and one AppendEntries per
//! follower. The loop takes no decisions of the protocol.
//!
//! The loop is a task on the node's tokio runtime (`executor.rs`).

mod catch_up;
mod gate;
mod log_growth;
mod moves;
mod newcomer;
mod pause;
mod permission;
mod placement;
mod publish;
mod reads;
mod snapshots;
mod transfers;
mod watch;

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::Duration;

use raft_core::{
    ApplyJob, Body, ChangeRequest, Deadline, DeadlineReason, Envelope, GroupId, Index, Message,
    NodeId, Notice, Payload, Propose, ProposeError, RaftNode, ReadMode, RefusedProposal, RoleName,
    SnapshotError, SnapshotMeta, Status, Term, Ticket, Time, Violation,
};
use raft_host::gate::{AppendRound, Interest};
use raft_host::{FIRST, Query};
use raft_net::{Class, RefusalCode, Transport, TransportEvent};
use tracing::Instrument as _;

use self::gate::GateQuery;
pub(crate) use self::log_growth::LogGrowth;
pub(crate) use self::newcomer::Newcomer;
use self::pause::{Pause, brings_entries};
pub(crate) use self::permission::Permission;
pub(crate) use self::placement::PlacementFeed;
pub(crate) use self::watch::Watch;
use crate::clock::Clock;
use crate::driver::apply::{self, Application};
use crate::driver::disk_thread::GroupDisk;
use crate::driver::registry::{Registry, Warning, log_connection};
use crate::driver::running::Running;
use crate::driver::snapshot_thread::{self, GroupQueue, Jobs};
use crate::driver::turns::Turn;
use crate::error::{Halted, TransferError};
use crate::shared::group_state::Shared;
use crate::shared::input::{Input, Proposal, SnapshotAnswer, TransferAnswer, panic_message};
use crate::shared::input_queue::{Batch, InputQueue};
use crate::shared::pending::{Refusal, RequestResult};
use crate::telemetry::event_log::{self, Event};
use crate::telemetry::stages::{self, Stages};

/// The state of the main loop.
pub(crate) struct GroupLoop {
    pub(crate) group: GroupId,
    pub(crate) span: tracing::Span,
    pub(crate) registry: Arc<Registry>,
    pub(crate) node: RaftNode,
    pub(crate) clock: Clock,
    pub(crate) inputs: Arc<InputQueue>,
    pub(crate) shared: Arc<Shared>,
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) disk: GroupDisk,
    pub(crate) application: Application,
    pub(crate) snapshots: Jobs,
    pub(crate) snapshot_manager: Arc<raft_storage::SnapshotManager>,
    pub(crate) stages: Stages,
    /// Pending reads, by ticket of the core. Reads that arrived together share one.
    pub(crate) reads: BTreeMap<Ticket, Vec<Reader>>,
    pub(crate) status: tokio::sync::watch::Sender<Status>,
    pub(crate) status_at: Time,
    /// Callers that wait for a leadership transfer, with its target.
    pub(crate) transfers: Vec<(NodeId, TransferAnswer)>,
    pub(crate) gate_queries: Vec<GateQuery>,
    /// Callers that wait for a snapshot, with the index that it must cover.
    pub(crate) wanted_snapshots: Vec<(Index, SnapshotAnswer)>,
    /// Callers whose snapshot is written, but isn't recorded in the durable log yet.
    pub(crate) unrecorded_snapshots: Vec<(SnapshotMeta, SnapshotAnswer)>,
    /// The earliest time at which a damaged snapshot is replaced.
    pub(crate) replace_snapshot_at: Time,
    pub(crate) logs_troubles: bool,
    pub(crate) heartbeat_interval: Duration,
    /// The longest election timeout. Only an idle group waits for longer.
    pub(crate) busy_wait_max: Duration,
    /// Selects the commands that may use the reserve of a full disk.
    pub(crate) uses_reserve: Option<fn(&[u8]) -> bool>,
    /// Peers whose connection was lost, each with the time at which the core is notified.
    pub(crate) lost: Vec<(Time, NodeId)>,
    /// Whether the host thread was short of time when this iteration began.
    pub(crate) is_loaded: bool,
    /// Set while a timeout waits for those of other groups.
    pub(crate) turn: Option<Turn>,
    /// `None` on a host, whose shared log has a limit of its own.
    pub(crate) log_growth: Option<LogGrowth>,
    /// Set when the group has not dropped its old entries, and may have to take no new ones.
    pub(crate) pause: Option<Pause>,
    pub(crate) watch: Watch,
    pub(crate) permission: Permission,
    /// `None` unless this node takes part in leader placement.
    pub(crate) placement: Option<Box<PlacementFeed>>,
    /// The message of the panic that stopped the node.
    pub(crate) panic: Option<String>,
    /// Keeps the state of the handles alive, so that requests of other nodes are still served after
    /// the application has dropped its last handle.
    pub(crate) running: Arc<Running>,
}

/// A pending read.
#[derive(Debug)]
pub(crate) struct Reader {
    ticket: Ticket,
    query: Query,
}

const DISK_STALLED: &str =
    "stepping down: a disk write has been pending for longer than the election timeout";

impl GroupLoop {
    /// Runs the loop until the group stops. Catches panics, so that the group can still be closed.
    pub(crate) async fn run_guarded(mut self: Box<Self>) -> (Box<Self>, Result<(), Halted>) {
        let mut message = None;
        let outcome = {
            let span = self.span.clone();
            let mut run = pin!(self.run().instrument(span));
            poll_fn(|context| {
                let polled = catch_unwind(AssertUnwindSafe(|| run.as_mut().poll(context)));
                polled.unwrap_or_else(|panic| {
                    message = Some(panic_message(&*panic));
                    Poll::Ready(Err(Halted::Panicked("host")))
                })
            })
            .await
        };
        self.running.read_permit.close();
        self.panic = self.panic.take().or(message);
        (self, outcome)
    }

    /// When the loop has work even if no input arrives.
    fn next_due(&self) -> Time {
        let due = if self.turn.is_some() { Time::NEVER } else { self.node.deadline().at };
        let due = due.min(self.shared.tickets.due()).min(self.measurement_due());
        let lost = self.lost.iter().map(|(at, _)| *at);
        lost.chain(self.gate_queries.iter().map(|query| query.ends_at)).fold(due, Time::min)
    }

    /// Tells the core what it needs to know to start and run the group's clock.
    fn prepare_clock(&mut self, now: Time, since_1970: Duration) {
        self.node.set_wall_clock(now, since_1970);
        self.node.set_paused(self.is_paused());
        if self.registry.is_host && !self.shared.has_stamp() {
            let is_upgraded = *self.registry.knowledge.is_cluster_upgraded.lock();
            self.node.set_cluster_upgraded(now, is_upgraded);
        }
    }

    async fn run(&mut self) -> Result<(), Halted> {
        let mut taken = Batch::default();
        // Until this time, new proposals may wait for the callers of earlier ones.
        let mut awaited_until = Time::NEVER;
        self.publish(true);
        self.note_earlier_connections();
        loop {
            self.pull();

            let wait = self.next_due().min(awaited_until).since(self.clock.now());
            if wait > self.busy_wait_max {
                // The group is idle, so it frees the buffers that its busiest moment needed.
                self.inputs.shrink(&mut taken);
                self.stages.shrink();
            }
            self.inputs.take(self.interest(), &mut taken, wait).await;
            // The wall clock is read first. Otherwise, a pause between the two readings would put
            // the group's time ahead, and that time never goes back.
            let (wall, now) = (self.shared.has_timing.then(Clock::since_1970), self.clock.now());
            self.is_loaded = self.registry.is_loaded(now);
            let log_end = self.node.state().log().last().index;
            let mut later = Vec::new();
            let mut reads = Vec::new();
            if now >= self.shared.tickets.due() {
                // The core has to get a proposal before it can forget it, so held proposals are
                // taken before tickets expire below.
                self.inputs.take_proposals(&mut taken);
            }
            if taken.is_awaited {
                awaited_until = now.after(self.stages.answer_time_max());
            } else if now >= awaited_until {
                awaited_until = Time::NEVER;
                self.inputs.forget_callers();
            }
            self.review_pause(now, &mut later);
            if let Some(since_1970) = wall {
                self.prepare_clock(now, since_1970);
            }
            for proposal in taken.proposals.drain(..) {
                self.propose(now, proposal);
            }
            for input in taken.inputs.drain(..) {
                if !self.handle(now, input, &mut later, &mut reads)? {
                    return Ok(());
                }
            }
            // Bulk messages are handled after votes, heartbeats and completed writes.
            for message in later {
                self.node.handle_message(now, message);
            }
            for (_, node) in self.lost.extract_if(.., |(at, _)| now >= *at) {
                self.node.handle_unreachable(now, node);
            }
            self.begin_reads(now, reads);
            self.space_rounds(log_end);
            if self.node.state().log().last().index > log_end {
                // A node whose disk is stalled writes nothing, but it's still serving writes.
                self.snapshot_manager.note_activity();
            }

            if now >= self.shared.tickets.due() {
                let expired = self.shared.tickets.expire(now);
                for ticket in expired {
                    self.node.forget(ticket);
                }
            }
            // Timeouts are handled after all queued inputs, which may contain a heartbeat.
            let due = self.node.deadline();
            let turn = self.turn.take();
            if now >= due.at && (due.reason == DeadlineReason::ReadIndex || self.has_turn(turn)) {
                self.note_late_heartbeat(due, now);
                self.node.set_overloaded(self.is_loaded);
                self.node.handle_timeout(now);
                if self.node.is_removed() && !self.shared.health.may_return.load(Ordering::Acquire)
                {
                    return Err(Halted::Removed);
                }
            }
        }
    }

    /// Whether the timeout that is due may be handled now. Otherwise it waits for its turn.
    fn has_turn(&mut self, awaited: Option<Turn>) -> bool {
        if self.registry.is_host && self.node.state().leader() != Some(self.node.id()) {
            let turn = awaited.unwrap_or_else(|| self.registry.turns.join(&self.inputs));
            self.turn = turn.unless_granted();
        }
        self.turn.is_none()
    }

    /// Describes which inputs have to wake the loop in its current state.
    fn interest(&self) -> Interest {
        let is_bound_by_disk = || !self.disk.is_instant() && self.stages.is_bound_by_disk();
        // A requested snapshot may wait for a receipt that otherwise does not wake the loop.
        let is_any_urgent =
            !self.wanted_snapshots.is_empty() || !self.unrecorded_snapshots.is_empty();
        Interest { is_any_urgent, ..Interest::of(&self.node, is_bound_by_disk) }
    }

    /// Holds the next proposals for a while, if the entries after `before` begin a small round. A
    /// host is crowded while it has several groups and its thread is busy (`load.rs`).
    fn space_rounds(&self, before: Index) {
        if let Some(wakes) = self.registry.crowded_wakes()
            && let Some(round) = AppendRound::after(before, &self.node)
            && let Some(wait) = self.inputs.space(round, self.stages.queue_time())
        {
            wakes.after(wait, Arc::clone(&self.inputs).into());
        }
    }

    /// Counts and logs a heartbeat that is more than one interval late: to the followers, it looks
    /// like a lost one.
    fn note_late_heartbeat(&self, due: Deadline, now: Time) {
        let late = now.since(due.at);
        if due.reason == DeadlineReason::Heartbeat && late > self.heartbeat_interval {
            self.shared.late_heartbeats.fetch_add(1, Ordering::Relaxed);
            if self.registry.is_due(Warning::LateHeartbeats, now) {
                tracing::warn!(
                    ?late,
                    "heartbeats are late: this process is not getting enough CPU time"
                );
            }
        }
    }

    fn propose(
        &mut self,
        now: Time,
        Proposal { payload, ticket, requested_at, leader_term }: Proposal,
    ) {
        let refused = if self.node.seems_removed() {
            Some(Refusal::Stopped { accepted: false })
        } else if self.is_paused() {
            Some(Refusal::Overloaded)
        } else if leader_term.is_none_or(|term| self.leads_in(term)) {
            self.node.propose(now, payload, ticket).err().map(refusal)
        } else {
            Some(Refusal::NotLeader { leader: self.node.state().leader() })
        };
        match refused {
            None => self.stages.accept(now, requested_at),
            Some(refusal) => self.shared.tickets.close([(ticket, Err(refusal))]),
        }
    }

    /// Handles one input; returns `false` after `Stop`.
    fn handle(
        &mut self,
        now: Time,
        input: Input,
        later: &mut Vec<Message>,
        reads: &mut Vec<(ReadMode, Reader)>,
    ) -> Result<bool, Halted> {
        match input {
            Input::Arrived(arrival) => self.handle_transport_event(now, *arrival, later),
            Input::Read { ticket, query, consistency } => {
                reads.push((consistency, Reader { ticket, query }));
            }
            Input::StaleRead { ticket, query } => {
                let (index, fresh_at) = (Index::ZERO, None);
                self.application.submit(apply::Job::Read { index, ticket, query, fresh_at });
            }
            Input::Change { request, ticket } => self.begin_change(now, &request, ticket),
            Input::Transfer(transfer) => self.begin_transfer(now, transfer),
            Input::Forget(ticket) => self.node.forget(ticket),
            Input::Persisted(persisted, at) => {
                self.node.handle_persisted(now, persisted);
                self.stages.persist(self.node.state().log().durable(), at);
                self.confirm_snapshots();
                self.limit_log(now);
            }
            Input::Loaded(loaded) => self.node.handle_loaded(now, loaded),
            Input::Applied(applied, at) => self.handle_applied(now, applied, at),
            Input::Captured(captured) => self.handle_captured(now, *captured),
            Input::Unreadable(reason) => self.watch.unreadable = Some(reason),
            Input::Met(peer, likeness) => self.met(now, peer, likeness)?,
            Input::MetLeader(peer, likeness) => self.met_leader(peer, likeness),
            Input::Compared(finding) => self.note_comparison(finding),
            Input::Resume(done) => self.resume_serving(now, done),
            Input::FetchFailed(reason) => self.watch.catch_up.fetch_failed(now, reason),
            Input::Fetched(fetched) => self.handle_fetched(now, *fetched),
            Input::Snapshot(answer) => self.request_snapshot(now, answer),
            Input::Compact => self.compact(now),
            Input::Purge(done) => {
                self.snapshots.submit(snapshot_thread::Job::Purge(self.group, done));
            }
            Input::Moved { is_large } => self.demand_progress(now, is_large),
            Input::Inspect(inspect) => self.application.submit(apply::Job::Inspect(inspect)),
            Input::ElectFirstLeader => {
                let state = self.node.state();
                if state.current_term() <= FIRST.term && state.leader().is_none() {
                    self.node.campaign(now);
                }
            }
            Input::Status(answer) => {
                // The caller may have dropped its future.
                let _ = answer.send(self.node.status());
            }
            Input::AskIfUpgraded(answer) => self.ask_if_upgraded(now, answer),
            Input::DiskRoom(has_room) => self.handle_room(now, has_room),
            Input::DiskReserve(has_reserve) => {
                self.node.reserve_for(self.uses_reserve.filter(|_| has_reserve));
            }
            Input::AvoidLeading(avoids) => self.node.avoid_leading(avoids),
            Input::AllowFounding => self.allow_founding(),
            Input::StartDecided { may_bootstrap, obstacle } => {
                self.note_start_decision(may_bootstrap, obstacle);
            }
            Input::RefusedCall(obstacle) => self.note_refused_call(now, obstacle),
            Input::Evidence(from, shown) => self.node.handle_growth_evidence(now, from, &shown),
            Input::AskIfRemoved(node) => self.node.ask_if_removed(now, node),
            Input::OtherCluster(claim) => self.weigh_other_cluster(now, &claim),
            Input::DiskFailed(error) => return Err(Halted::Storage(error)),
            Input::Halted(halt) => return Err(Halted::StateMachine(halt)),
            Input::Panicked(thread, message) => {
                self.panic = Some(message);
                return Err(Halted::Panicked(thread));
            }
            Input::Stop => return Ok(false),
        }
        Ok(true)
    }

    fn handle_transport_event(
        &mut self,
        now: Time,
        arrival: TransportEvent,
        later: &mut Vec<Message>,
    ) {
        if !self.registry.is_host {
            log_connection(&arrival);
        }
        match arrival {
            TransportEvent::Message { envelope, .. }
                if self.is_paused() && brings_entries(&envelope.message.body) =>
            {
                self.set_aside(envelope.message);
            }
            TransportEvent::Message { envelope, room } => {
                let Some(message) = self.screen(envelope.message) else { return };
                self.note_leader_commit(&message);
                if room.class() == Class::Bulk {
                    later.push(message);
                } else {
                    self.node.handle_message(now, message);
                }
            }
            TransportEvent::PeerUp(peer) => {
                self.shared.event_log.record(Event::PeerConnected { peer: peer.node });
                self.shared.set_refusal(peer.node, None);
                self.watch.newcomer.iter_mut().for_each(|it| it.forget(peer.node));
                self.running.upgrade.revoke_clearance();
                self.note_reached_address(now, peer.node);
                self.node.handle_connected(now, peer.node);
            }
            TransportEvent::PeerDown(node) => {
                self.shared.event_log.record(Event::PeerLost { peer: node });
                self.node.handle_disconnected(node);
                self.lost.push((now.after(self.registry.peer_loss_delay(self.group)), node));
            }
            TransportEvent::Refused { node: by, refusal } => {
                let reason = refusal.sentence;
                if refusal.code == RefusalCode::Incarnation {
                    self.node.handle_refused(by);
                    self.shared.set_refusal(by, Some(reason.clone()));
                }
                self.shared.event_log.record_once(Event::Refused { by, reason });
            }
        }
    }

    fn handle_room(&mut self, now: Time, has_room: bool) {
        self.node.handle_room(now, has_room);
        let what = if has_room { Event::DiskHasRoom } else { Event::DiskFull };
        self.shared.event_log.record(what);
        if has_room {
            tracing::info!(
                "the disk has enough free space again, so this node is accepting proposals"
            );
        } else {
            tracing::error!(
                "the disk is nearly full, so this node is rejecting proposals; free some space, or \
                 move the node to a larger disk"
            );
            // A snapshot frees the log that it covers.
            self.node.capture(now);
            self.free_space_now();
        }
    }

    /// Executes the output of the core, as far as the receiving threads are ready.
    fn pull(&mut self) {
        self.confirm_state();
        self.review_placement();
        self.answer_gate_queries();
        self.stages.observe(&self.node, self.clock);
        let messages = self.node.take_messages();
        let last = stages::last_sent(&messages);
        self.send(messages);
        self.stages.send(last, self.clock);
        while self.disk.is_ready()
            && let Some(persist) = self.node.take_persist()
        {
            self.disk.write(persist);
        }
        while let Some(job) = self.node.take_apply() {
            match job {
                ApplyJob::Apply(apply) => self.application.submit(apply::Job::Apply(apply)),
                ApplyJob::Capture(capture) => {
                    self.application.submit(apply::Job::Capture(capture, self.snapshot_turn()));
                }
                ApplyJob::Restore(restore) => self.application.submit_restore(restore),
            }
        }
        if let Some(fetch) = self.take_due_fetch() {
            let (from, last_included) = (fetch.from(), fetch.snapshot().last_included);
            self.shared.event_log.record_once(Event::SnapshotFetched { from, last_included });
            self.watch.catch_up.fetches(self.clock.now(), from, fetch.snapshot());
            let to = GroupQueue {
                id: self.group,
                inputs: Arc::clone(&self.inputs),
                span: self.span.clone(),
            };
            self.snapshots.submit(snapshot_thread::Job::Fetch(fetch, to));
        }
        while let Some(load) = self.node.take_load() {
            self.disk.load(load);
        }
        for decision in self.node.take_decisions() {
            tracing::warn!(target: "decision", "{decision}");
            self.shared.event_log.record(Event::Decided(decision));
        }
        let notices = self.node.take_notices();
        let changed = notices.iter().any(publish::is_change);
        let mut ended = Vec::new();
        for notice in notices {
            if let Some(what) = event_log::event_for_notice(&notice) {
                self.shared.event_log.record(what);
            }
            self.handle_notice(notice, &mut ended);
        }
        if !ended.is_empty() {
            self.shared.tickets.close(ended);
        }
        let is_removal_new = self.note_removal();
        self.publish(changed || is_removal_new);
    }

    fn begin_change(&mut self, now: Time, request: &ChangeRequest, ticket: Ticket) {
        if let Err(error) = self.node.change_membership(now, request, ticket) {
            self.shared.tickets.close([(ticket, Err(Refusal::Change(error)))]);
        } else {
            tracing::info!(changes = ?request.changes, "membership change started");
        }
    }

    fn send(&mut self, messages: Vec<Message>) {
        // A message may end the lease or announce a commit, and so may the jobs that follow.
        self.publish_read_permit();
        for message in messages {
            let to = message.to;
            let offered = event_log::event_for_offer(&message);
            if offered.is_some() {
                self.replace_damaged_snapshot();
            }
            // A lost report or copy of an entry is sent again, and doesn't call for an election.
            let is_bulk =
                message.body.is_bulk() && !matches!(message.body, Body::FetchEntryResponse(_));
            let tickets =
                if let Body::Propose(propose) = &message.body { tickets(propose) } else { vec![] };
            let is_sent = self.transport.send(Envelope { group: self.group, message }).is_ok();
            if let Some(what) = offered.filter(|_| is_sent) {
                self.shared.event_log.record_once(what);
            }
            if is_sent || !is_bulk {
                continue;
            }
            let now = self.clock.now();
            if tickets.is_empty() {
                self.node.handle_unreachable(now, to);
            } else {
                self.node.handle_unsent(now, &tickets);
            }
        }
    }

    fn leads_in(&self, term: Term) -> bool {
        let state = self.node.state();
        state.current_term() == term && state.leader() == Some(self.node.id())
    }

    fn handle_notice(&mut self, notice: Notice, ended: &mut Vec<(Ticket, RequestResult)>) {
        match notice {
            Notice::RoleChanged { term, role, leader, cause } => {
                if let Some(leader) = leader
                    && role != RoleName::Leader
                {
                    self.end_transfers(|to| {
                        let other = TransferError::OtherLeader { leader };
                        if leader == to { Ok(to) } else { Err(other) }
                    });
                }
                let leader = leader.map_or_else(|| "none".to_owned(), |leader| leader.to_string());
                tracing::info!(%term, %role, leader, %cause, "role changed");
                // The peer list depends on the role: a leader rejects unknown incarnations, other
                // members accept them.
                self.update_peer_list();
            }
            Notice::ReadReady { ticket, index, age } => self.reads_ready(ticket, index, age, ended),
            Notice::ReadFailed { ticket, error } => {
                if let Some(readers) = self.reads.remove(&ticket) {
                    self.end_reads(readers, error);
                }
            }
            Notice::Dropped { ticket } => ended.push((ticket, Err(Refusal::Dropped))),
            Notice::Refused { ticket, reason } => {
                let refusal = match reason {
                    RefusedProposal::NotLeader => Refusal::TryAgain,
                    RefusedProposal::Overloaded => Refusal::Overloaded,
                    RefusedProposal::StorageFull => Refusal::StorageFull,
                    // The limit of the leader is lower than that of this node.
                    RefusedProposal::TooLarge => Refusal::TooLarge { max: None },
                };
                ended.push((ticket, Err(refusal)));
            }
            Notice::MembershipChanged { membership } => {
                tracing::info!(id = %membership.id(), %membership, "membership changed");
                self.update_peer_list();
                self.note_earlier_connections();
            }
            Notice::MembershipCommitted { membership } => {
                tracing::info!(id = %membership.id(), "membership committed");
                self.update_peer_list();
            }
            Notice::RosterChanged => self.update_peer_list(),
            Notice::TransferFailed { to } => {
                tracing::warn!(%to, "leadership transfer timed out; this node remains leader");
                self.end_transfers(|to| Err(TransferError::NotTaken { to }));
            }
            Notice::EntryRepaired { id } => {
                tracing::info!(%id, "repaired a corrupted log entry with a copy from another \
                    member");
            }
            Notice::DiskStalled => tracing::error!("{DISK_STALLED}"),
            Notice::SnapshotTaken { snapshot } => {
                tracing::info!(upto = %snapshot.last_included, "snapshot taken");
                self.watch.unreadable = None;
                self.end_snapshots(&Ok(snapshot));
            }
            Notice::SnapshotFailed => {
                tracing::warn!("cannot take a snapshot; will retry");
                let other =
                    SnapshotError::io("cannot take a snapshot; see this node's log for the cause");
                let error = self.watch.unreadable.clone().map_or(other, SnapshotError::Malformed);
                self.end_snapshots(&Err(error));
            }
            Notice::PeerRefused { peer, reason: raft_core::RefusalReason::OldCopy } => {
                self.leave_old_copy(peer.node);
            }
            Notice::PeerRefused { peer, reason } => self.log_refused_peer(peer, reason),
            Notice::Violation(violation) => log_violation(violation),
        }
    }

    fn update_peer_list(&self) {
        self.registry.update_peer_list(&*self.transport, self.group, self.node.peer_list());
    }

    /// Answers the callers of proposals that were still queued when the loop ended.
    pub(crate) fn refuse_queued(&self, left: Vec<Proposal>) {
        let refused = Err(Refusal::Stopped { accepted: false });
        self.shared.tickets.close(left.into_iter().map(|left| (left.ticket, refused.clone())));
    }

    /// Answers all callers after the last job was done. `left` has the proposals that were still
    /// queued.
    pub(crate) fn end(&mut self, left: Vec<Proposal>, reason: &str) {
        self.refuse_queued(left);
        self.end_transfers(|_| Err(TransferError::Stopped));
        self.end_snapshots(&Err(SnapshotError::Io("the node stopped".into())));
        self.unrecorded_snapshots.clear();
        self.gate_queries.clear();
        self.shared.tickets.close_all(&Err(Refusal::Stopped { accepted: true }));
        self.publish_end(reason);
    }
}

/// The tickets of the proposals in a message.
fn tickets(propose: &Propose) -> Vec<Ticket> {
    propose.payloads.iter().filter_map(Payload::origin).map(|origin| origin.ticket).collect()
}

fn refusal(error: ProposeError) -> Refusal {
    match error {
        ProposeError::NotLeader { leader: None } => Refusal::NoLeader,
        ProposeError::NotLeader { leader } => Refusal::NotLeader { leader },
        ProposeError::Transferring { .. } => Refusal::TryAgain,
        ProposeError::TooLarge { max, .. } => Refusal::TooLarge { max: Some(max) },
        ProposeError::StorageFull => Refusal::StorageFull,
        ProposeError::Overloaded { .. } | _ => Refusal::Overloaded,
    }
}

/// Logs a protocol violation.
fn log_violation(violation: Violation) {
    tracing::error!(?violation, "protocol violation: dropped a message from a peer");
}
