//! The identity rules: whether a replica founds its group or joins it, whose log it may take, and
//! whether it was removed. `docs/internals/design.md` explains why the rules are safe.
//!
//! Raft assumes that no node forgets and that a group has one log. Replicas check both by asking
//! each other for a [`Report`]:
//!
//! * `founding.rs`: an empty initial member asks before it begins a log.
//! * `leader.rs`: a follower compares its log with that of a leader before it takes entries.
//! * `witnesses.rs`: what the commits of its peers demand of a replica.
//! * `proofs.rs`: a report proves that the log has lost writes, or is of a second cluster.
//! * `verdict.rs`: a copy that is proven wrong stops serving until an operator decides.
//! * `gate.rs`: which members run this release.
//! * `address.rs`: whether a disk has followed its member to a new address.
//! * `reach.rs`: which voters a replica can count on.
//! * `removal.rs`: a replica finds out that it was removed.
//! * `trouble.rs`: what the operator has to know.
//! * `note.rs`: what a replica must remember about itself.
//! * `peer_view.rs`: what it knows of its peers.
//! * `without_lineage.rs`: plain Raft, and how such a group gets a history.

mod address;
mod calls;
mod founding;
pub(crate) mod gate;
mod growth;
mod leader;
mod note;
mod peer_view;
mod proofs;
mod reach;
mod removal;
pub(crate) mod report;
#[cfg(test)]
mod tests;
mod trouble;
mod verdict;
mod without_lineage;
mod witnesses;

use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use alloc::vec::Vec;

pub use self::calls::{FailedHandshake, REFUSED_CALL_TIME};
pub use self::founding::Founding;
pub use self::growth::GrowthEvidence;
pub use self::trouble::{Extent, Trouble};
pub(crate) use self::verdict::{Findings, Verdict};

use self::address::Addresses;
use self::founding::Founder;
use self::note::ReplicaNote;
use self::peer_view::{Emptiness, PeerView, Relation};
use self::removal::Removal;
use self::report::{Nonce, Offer, Report};
use crate::membership::Standing;
use crate::node_map::NodeMap;
use crate::outbox::Outbox;
use crate::server_state::ServerState;
use crate::{
    Body, EntryId, Epoch, FetchEntry, Healing, History, HistoryId, Membership, Message, NodeId,
    Peer, Restored, SnapshotMeta, Term, Time,
};

/// What a replica knows about itself and its peers, beyond Figure 2.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Replica {
    note: ReplicaNote,
    /// Whether the disk has a term but nothing else, which shows that this node was in the group
    /// before.
    has_returned: bool,
    /// Whether this process started without a log.
    started_empty: bool,
    /// Whether the note has changed since it was last handed to a write.
    is_note_due: bool,
    /// The nonce of this process. A report that repeats it was made after the process started.
    nonce: Nonce,
    session: Option<FollowedLeader>,
    /// The entry whose commit readmits this replica after its disk went back.
    readmitted_by: Option<EntryId>,
    known: NodeMap<PeerView>,
    asked_at: NodeMap<Time>,
    /// Peers that are known to have data although they sent no report: a candidate showed entries,
    /// or a leader refused the handshake.
    showed_data: BTreeSet<NodeId>,
    /// The latest sign of a leader that `heard_leader` doesn't cover, or else the start of the
    /// process. It only delays a health condition, and no election depends on it.
    leader_seen_at: Time,
    /// When this replica last asked all of its peers.
    inquired_at: Option<Time>,
    /// When this replica next asks the foreign or diverged peers, which an operator may have
    /// repaired, or all peers while its log is proven wrong.
    recheck_at: Option<Time>,
    founder: Founder,
    removal: Removal,
    addresses: Addresses,
}

/// How far the past of a replica lets it take part in elections.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Admission {
    /// It has neither a membership nor a log, so it does not know what it once promised.
    Unadded,
    /// It is an initial member that has nothing from a leader. Its group may exist without it.
    Founding,
    /// It may once have acknowledged the entries up to `floor`, or a peer knows them to be
    /// committed. It votes even if its log lacks its own promotion, because only the candidate
    /// knows whether the vote counts (thesis §4.2.2).
    Member { floor: EntryId },
    /// Its disk lacks entries that it acknowledged.
    SetBack,
    /// Its disk has committed entries that the group has lost.
    Diverged,
}

/// A leader whose log this replica has compared with its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct FollowedLeader {
    leader: Peer,
    term: Term,
    epoch: Epoch,
}

/// Reports of nodes outside the membership are forgotten beyond this number of peers.
const KNOWN_MAX: usize = 128;

impl Replica {
    pub(crate) fn new(restored: &Restored, nonce: Nonce, now: Time) -> Self {
        let note = restored.created.as_ref();
        let is_empty = note.is_none() && restored.last == EntryId::ZERO;
        let note = note.map(ReplicaNote::decode).unwrap_or_default();
        Self {
            recheck_at: note.findings.log.map(|_| now),
            addresses: Addresses::new(note.moved_by.is_some()),
            note,
            started_empty: restored.last == EntryId::ZERO,
            has_returned: is_empty && restored.hard_state.term > Term::ZERO,
            is_note_due: false,
            nonce,
            session: None,
            readmitted_by: None,
            known: NodeMap::new(),
            asked_at: NodeMap::new(),
            showed_data: BTreeSet::new(),
            leader_seen_at: now,
            inquired_at: None,
            founder: Founder::new(now),
            removal: Removal::default(),
        }
    }

    pub(crate) const fn floor(&self) -> EntryId {
        self.note.floor
    }

    pub(crate) const fn standing(&self) -> Standing {
        self.note.standing
    }

    pub(crate) const fn is_note_due(&self) -> bool {
        self.is_note_due
    }

    /// Whether this replica holds committed entries that its group has lost.
    pub(crate) fn has_diverged(&self) -> bool {
        self.note.standing == Standing::Diverged
    }

    pub(crate) fn is_set_back(&self) -> bool {
        self.note.standing == Standing::SetBack
    }

    /// Marks the peer's report as outdated, because the peer may come back as another version.
    pub(crate) fn on_unreachable(&mut self, peer: NodeId, now: Time) {
        if let Some(known) = self.known.get_mut(&peer) {
            known.is_current = false;
        }
        // Losing the leader starts an ordinary election, so `inquire` need not ask for reports yet.
        if self.session.is_some_and(|session| session.leader.node == peer) {
            self.inquired_at.get_or_insert(now);
        }
    }

    /// Records that the group had a leader at this time.
    pub(crate) fn saw_leader(&mut self, at: Time) {
        self.leader_seen_at = self.leader_seen_at.max(at);
    }

    /// Records that a leader refused the disk of this node, which shows that the group exists.
    pub(crate) fn on_refused(&mut self, by: NodeId) {
        self.showed_data.insert(by);
    }

    fn known_of(&self, peer: Peer) -> Option<&PeerView> {
        self.known.get(&peer.node).filter(|known| known.incarnation == peer.incarnation)
    }
}

impl ServerState {
    /// Whether this replica compares histories. Otherwise it runs plain Raft.
    pub(crate) fn compares_histories(&self) -> bool {
        self.config.founding.is_some() || self.history().is_some()
    }

    /// Whether this node, as a leader, gives its group a history.
    pub(crate) fn accepts_history(&self) -> bool {
        let config = &self.config;
        config.founding.is_some() && config.record_incarnations
    }

    fn history(&self) -> Option<&Arc<History>> {
        self.membership.history.as_ref().or(self.replica.note.admitted_by.as_ref())
    }

    /// Whether the history of this replica is committed. Before that, a leader may replace it.
    fn has_committed_history(&self) -> bool {
        let is_committed = |history: &Arc<History>| history.since.index <= self.commit_index();
        self.replica.note.admitted_by.is_some() || self.history().is_some_and(is_committed)
    }

    pub(crate) fn committed_history(&self) -> Option<HistoryId> {
        self.history().filter(|_| self.has_committed_history()).map(|history| history.id)
    }

    /// A number that changes whenever the state continues without writes that it may once have
    /// had: in a new history, or after an operator has kept a log that lacks some. A recovered log
    /// has no history at first, but it has a new cluster ID.
    pub(crate) fn lineage(&self) -> u64 {
        let id = self.membership.history().map_or(0, |history| history.id().get());
        let id = id ^ self.config.cluster.get().rotate_left(32);
        let folded = u64::try_from((id >> 64 ^ id) & u128::from(u64::MAX)).unwrap_or_default();
        folded ^ self.replica.note.findings.log.map_or(0, |verdict| verdict.fork.get())
    }

    /// Whether this replica has no entry, and no leader has admitted it.
    fn is_empty(&self) -> bool {
        self.log.last() == EntryId::ZERO && self.replica.note.floor == EntryId::ZERO
    }

    /// The entry that the first leader finds in the log: that of a backup, or none.
    fn origin(&self) -> EntryId {
        let restored = self.membership.history().filter(|_| self.membership.id() == EntryId::ZERO);
        restored.map_or(EntryId::ZERO, History::since)
    }

    /// Whether this replica has nothing from any leader: it is empty, or was just restored.
    fn is_at_origin(&self) -> bool {
        self.log.last() == self.origin() && self.replica.note.floor == EntryId::ZERO
    }

    /// The last entry that is known to be committed.
    pub(crate) fn committed(&self) -> EntryId {
        let index = self.commit_index();
        EntryId::new(self.log.term_at(index).unwrap_or_default(), index)
    }

    pub(crate) fn admission(&self) -> Admission {
        let ReplicaNote { floor, standing, .. } = self.replica.note;
        let is_blank = self.membership.is_empty() && self.log.last() == EntryId::ZERO;
        match standing {
            Standing::SetBack => Admission::SetBack,
            Standing::Diverged => Admission::Diverged,
            Standing::Sound if is_blank => Admission::Unadded,
            Standing::Sound if self.is_at_origin() => Admission::Founding,
            Standing::Sound => Admission::Member { floor: floor.max(self.witnessed_commit()) },
        }
    }

    /// Whether this replica knows all that it once promised, and may therefore campaign.
    pub(crate) fn knows_its_promises(&self) -> bool {
        match self.admission() {
            Admission::Unadded | Admission::Founding => self.is_at_origin() && self.may_found(),
            Admission::Member { floor } => self.log.last() >= floor,
            Admission::SetBack | Admission::Diverged => false,
        }
    }

    /// Whether a message may reach the protocol. If the sender's history is not known, this replica
    /// drops the message and asks for a report. That is safe, because Raft tolerates lost messages.
    #[expect(clippy::wildcard_enum_match_arm, reason = "a new message gets the strict rule")]
    pub(crate) fn screen(&mut self, out: &mut Outbox, message: &Message) -> bool {
        let Message { from, term, epoch, body, .. } = message;
        let is_trusted = match body {
            _ if self.replica.has_diverged() || self.replica.addresses.ignores(from.node) => false,
            Body::AppendEntries(_) | Body::InstallSnapshot(_) if *term >= self.term() => {
                self.follows(*from, *term, *epoch, body)
            }
            // A follower answers only a leader that it has compared itself with.
            Body::AppendEntriesResponse(_) | Body::InstallSnapshotResponse(_)
                if *term <= self.term() =>
            {
                true
            }
            _ => self.is_of_our_history(*from),
        };
        self.note_signs_of_data(message);
        if self.replica.recheck_at.is_some_and(|at| self.now >= at) {
            self.recheck(out);
        }
        if !is_trusted {
            mark!("sender-unknown");
            out.dropped("history not compared");
            self.ask_for_report(out, from.node);
        }
        is_trusted
    }

    /// Asks the foreign and diverged peers for new reports. Followers do not talk to each other, so
    /// a follower would otherwise report the trouble even after it was repaired. A stopped replica
    /// asks all peers, which spreads its verdict and brings it the operator's decision.
    #[cold]
    fn recheck(&mut self, out: &mut Outbox) {
        let mut peers = self.peers();
        if !self.has_wrong_log() {
            peers.retain(|peer| self.replica.known.get(peer).is_some_and(PeerView::has_other_data));
        }
        let next = self.now.after(self.config.election_timeout_max);
        self.replica.recheck_at = (!peers.is_empty()).then_some(next);
        for peer in peers {
            self.ask_for_report(out, peer);
        }
    }

    pub(crate) fn is_of_our_history(&self, peer: Peer) -> bool {
        let is_recorded = || self.membership.recorded(peer.node) == Some(peer.incarnation);
        match self.replica.known_of(peer) {
            Some(known) => !known.is_foreign(),
            None => !self.compares_histories() || is_recorded(),
        }
    }

    /// Asks a peer for its report and sends it ours, at most twice in a heartbeat interval.
    pub(crate) fn ask_for_report(&mut self, out: &mut Outbox, to: NodeId) {
        let (now, pause) = (self.now, self.config.heartbeat_interval / 2);
        self.replica.asked_at.retain(|_, at| now.since(*at) < pause);
        if self.replica.asked_at.contains_key(&to) {
            return;
        }
        self.replica.asked_at.insert(to, now);
        self.send_report(out, to, None, None);
        self.request_report(out, to, self.replica.nonce);
    }

    /// Sends a request that a peer answers with its report and this nonce.
    pub(crate) fn request_report(&self, out: &mut Outbox, to: NodeId, nonce: Nonce) {
        let request = FetchEntry { id: nonce.to_entry() };
        self.send_termless(out, to, Epoch::ZERO, Body::FetchEntry(request));
    }

    /// Whether the last report of this disk shows nothing that an operator would want to keep.
    pub(crate) fn may_readmit(&self, disk: Peer) -> bool {
        self.replica.known_of(disk).is_some_and(|it| it.accepts_history && !it.has_other_data())
    }

    /// The settings of healing that a peer has reported.
    pub(crate) fn healing_of(&self, peer: NodeId) -> Option<Healing> {
        self.replica.known.get(&peer)?.healing
    }

    /// Asks all peers for reports after a time without a leader. The reports may show the cause.
    pub(crate) fn inquire(&mut self, out: &mut Outbox) {
        let timeout = self.config.election_timeout_max;
        // The first timeout after a leader was heard starts an ordinary election, which needs no
        // reports.
        let since = self.replica.inquired_at.max(self.heard_leader);
        if self.compares_histories() && since.is_none_or(|since| self.now.since(since) >= timeout) {
            self.replica.inquired_at = Some(self.now);
            self.peers().into_iter().for_each(|peer| self.ask_for_report(out, peer));
        }
    }

    /// Sends the report of this replica. `nonce` is that of the request, if there was one.
    /// A leader adds its `offer` to the receiver.
    pub(crate) fn send_report(
        &self,
        out: &mut Outbox,
        to: NodeId,
        nonce: Option<Nonce>,
        offer: Option<(Epoch, Offer)>,
    ) {
        let settled = self.log.membership_at(self.commit_index()).filter(|it| !it.is_empty());
        // An initial member that the first entry does not record is admitted after the first
        // commit. If the first leader failed, that member could not campaign with what it had
        // taken, and the founders would wait for it.
        let is_left_out = self.membership.awaits_record(to);
        let settled = settled.filter(|it| it.id() != EntryId::ZERO || !is_left_out);
        let mut membership = self.membership.clone();
        membership.history = self.history().cloned();
        let report = Report {
            term: self.term(),
            committed: self.committed(),
            last: self.log.last(),
            membership,
            standing: self.replica.note.standing,
            nonce: self.replica.nonce,
            has_committed_history: self.has_committed_history(),
            accepts_history: self.accepts_history(),
            is_at_origin: self.is_at_origin() && !self.membership.is_empty(),
            objects_to_founding: self.awaits_permission(),
            lacks_quorum: self.lost_voters().is_some(),
            takes_you_for_foreign: self.replica.known.get(&to).is_some_and(PeerView::is_foreign),
            lists_you: settled.map(|settled| settled.members().contains_key(&to)),
            offer: offer.map(|(_, offer)| offer),
            out_of_reach: match (offer, nonce) {
                (Some(_), _) => self.unhealthy.clone(),
                (None, Some(_)) => self.unanswering(),
                (None, None) => Vec::new(),
            },
            healing: self.config.healing,
            placement: self.placement.news(self.now),
            is_led: self.is_led(),
            is_upgraded: self.gate.is_upgraded,
            verdict: self.replica.note.findings.log,
            reached_at: Some(self.replica.addresses.of_peer(to)),
            is_left_behind: self.replica.addresses.is_left_behind(),
        };
        let epoch = offer.map_or(Epoch::ZERO, |(epoch, _)| epoch);
        self.send_termless(out, to, epoch, report.into_body(nonce));
    }

    /// Sends a request or a report with term zero, so that it cannot depose a leader of another
    /// history.
    fn send_termless(&self, out: &mut Outbox, to: NodeId, epoch: Epoch, body: Body) {
        out.message(Message { from: self.me, to, term: Term::ZERO, epoch, body });
    }

    /// Notes the report of a peer. Returns whether the peer is a leader that this replica follows
    /// from now on.
    pub(crate) fn on_report(
        &mut self,
        out: &mut Outbox,
        from: Peer,
        epoch: Epoch,
        nonce: Option<Nonce>,
        report: &Report,
    ) -> bool {
        let is_answer = nonce == Some(self.replica.nonce);
        let leads = report.offer.is_some() && report.term >= self.term();
        let may_take = self.may_take(report);
        let is_foreign = !may_take && (leads || !self.may_give(report));
        mark!("other-history", is_foreign);
        // A replica without a history accepts every history, so it relies on the peer to report the
        // mismatch.
        let relation =
            if is_foreign || report.takes_you_for_foreign && !report.is_of(self.history()) {
                Relation::Foreign
            } else if report.standing == Standing::Diverged {
                Relation::Diverged
            } else if self.has_forked_from(report, leads) {
                Relation::Forked
            } else {
                Relation::Compatible
            };
        self.remember(from.node, self.view_of(from, report, relation, is_answer));
        if self.is_at_origin() && self.replica.known_of(from).is_some_and(|it| !it.is_current) {
            self.ask_for_report(out, from.node);
        }
        if !may_take || self.replica.has_diverged() {
            self.weigh(out, from, report);
            return false;
        }
        self.note_own_address(from.node, report);
        if leads {
            self.replica.saw_leader(self.now);
        }
        let is_contradicted = self.is_contradicted_by(&report.membership);
        if !is_contradicted {
            self.note_listing(report);
        } else if relation == Relation::Forked && self.must_yield_to(report, leads) {
            self.diverge(out, from.node);
        }
        self.weigh(out, from, report);
        leads && !is_contradicted && self.consider_leader(out, from, epoch, is_answer, report)
    }

    fn view_of(
        &self,
        from: Peer,
        report: &Report,
        relation: Relation,
        is_answer: bool,
    ) -> PeerView {
        let before = self.replica.known_of(from);
        // A report that nobody asked for says nothing about which peers respond, so the last answer
        // of the same process still holds.
        let of_process = before.filter(|view| view.process == report.nonce);
        let answer = of_process.filter(|_| !is_answer);
        let led_since = of_process.and_then(|view| view.led_since).unwrap_or(self.now);
        let emptiness = if !report.is_at_origin {
            Emptiness::None
        } else if is_answer || before.is_some_and(PeerView::is_proven_empty) {
            Emptiness::Confirmed
        } else {
            Emptiness::Claimed
        };
        PeerView {
            incarnation: from.incarnation,
            heard_at: self.now,
            term: report.term,
            extent: Extent::new(report.membership.history(), report.committed, report.last),
            records: report.membership.recorded(self.me.node),
            is_current: is_answer || of_process.is_some_and(|view| view.is_current),
            emptiness,
            relation,
            process: report.nonce,
            accepts_history: report.accepts_history,
            objects_to_founding: report.objects_to_founding,
            counts_on_me: report.membership.is_voter(self.me.node),
            lacks_quorum: report.lacks_quorum,
            led_since: report.is_led.then_some(led_since),
            answered_at: if is_answer {
                Some(self.now)
            } else {
                answer.and_then(|view| view.answered_at)
            },
            out_of_reach: answer.map_or(&report.out_of_reach, |view| &view.out_of_reach).clone(),
            healing: report.healing,
        }
    }

    fn remember(&mut self, node: NodeId, mut known: PeerView) {
        let (replica, members) = (&mut self.replica, self.membership.members());
        if let Some(before) = replica.known.get(&node) {
            known.keep_newer(before);
        }
        if replica.known.len() >= KNOWN_MAX {
            replica.known.retain(|node, _| members.contains_key(node));
        }
        replica.showed_data.remove(&node);
        if known.has_other_data() {
            replica.recheck_at.get_or_insert(self.now);
        }
        replica.known.insert(node, known);
    }

    /// Whether this replica may replace its log by that of the reporter.
    fn may_take(&self, report: &Report) -> bool {
        let is_new_here = |theirs: &History| {
            theirs.since.index > self.commit_index() && !self.log.holds(theirs.since)
        };
        // Disks from before the history may have used the term of its first entry again.
        let has_reused =
            |ours: &History| report.last.term == ours.since.term && report.last >= ours.since;
        let may_replace = match report.membership.history() {
            Some(theirs) => is_new_here(theirs),
            None => !self.membership.history().is_some_and(has_reused),
        };
        report.is_of(self.history()) || !self.has_committed_history() && may_replace
    }

    /// Whether the reporter may replace its log by that of this replica.
    fn may_give(&self, report: &Report) -> bool {
        let is_new_there = |ours: &Arc<History>| ours.since.index > report.committed.index;
        !report.has_committed_history && self.history().is_none_or(is_new_there)
    }

    /// Whether a log with this membership continues our history in another way than ours does.
    pub(crate) fn is_contradicted_by(&self, theirs: &Membership) -> bool {
        match (self.membership.history(), theirs.history()) {
            (Some(ours), Some(theirs)) if ours.id == theirs.id => {
                ours.contradicts(theirs, self.committed())
            }
            (Some(_) | None, Some(_) | None) => false,
        }
    }

    /// Whether a fetched snapshot continues the log of this replica. The check is needed because
    /// the replica may have followed another leader since the offer.
    pub(crate) fn may_install(&self, snapshot: &SnapshotMeta) -> bool {
        let is_ahead = snapshot.last_included.index >= self.commit_index();
        let is_other = |theirs: &History| self.history().is_some_and(|ours| ours.id != theirs.id);
        let is_foreign =
            self.has_committed_history() && snapshot.membership.history().is_some_and(is_other);
        let is_contradicted = is_ahead && self.is_contradicted_by(&snapshot.membership);
        !(is_foreign || is_contradicted || self.replica.has_diverged())
    }
}
