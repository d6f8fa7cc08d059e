//! What must hold after every event: Figure 3, durable quorums, promises, equal states.
//!
//! The oracle keeps its own image of every disk, made from completed writes, and its own list of
//! committed entries. It never relies on one node to check another.

mod election_rules;
mod forks;
mod histories;
mod image;
mod leadership;
pub(crate) mod members;
mod reads;
mod rounds;
mod sessions;
pub(crate) mod stamps;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use bytes::Bytes;
use raft_core::{
    AppendResult, ApplyWhen, Body, Entry, EntryId, HardState, Incarnation, Index, Membership,
    Message, NodeId, Payload, PayloadKind, RaftState, Restored, Role, SessionLimits, Term, Ticket,
};

pub(crate) use self::election_rules::ElectionRules;
pub(crate) use self::forks::{Conduct, Fork};
use self::histories::Histories;
pub(crate) use self::image::{Image, WriteSummary};
use self::members::{Added, LostDisk, is_majority, is_quorum};
pub(crate) use self::reads::BoundedRead;
use self::reads::ReadStart;
use self::rounds::Rounds;
pub(crate) use self::sessions::Sessions;
use crate::linearizability::LogCommand;
use crate::simulation::network::machine_of;

/// A failed check, which ends a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// The short name of the check, such as `invariant` or `linearizability`.
    pub oracle: &'static str,
    /// The node that failed the check, if the failure concerns a single node.
    pub node: Option<NodeId>,
    /// A description of what was expected and what happened instead.
    pub statement: String,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.oracle, self.statement)
    }
}

impl Failure {
    pub(crate) fn new(oracle: &'static str, statement: impl Into<String>) -> Self {
        Self { oracle, node: None, statement: statement.into() }
    }

    pub(crate) fn on_node(
        oracle: &'static str,
        node: NodeId,
        statement: impl Into<String>,
    ) -> Self {
        Self { oracle, node: Some(node), statement: statement.into() }
    }
}

/// The result of a check.
pub(crate) type Check = Result<(), Failure>;

/// An entry as it was first written: the entry before it, and its content.
#[derive(Clone, Debug, Hash)]
struct WrittenEntry {
    term: Term,
    prev: EntryId,
    payload: Payload,
}

/// A committed entry.
#[derive(Clone, Debug, Hash)]
struct Committed {
    id: EntryId,
    /// The term in which the commit was first known. Leaders of earlier terms need not hold the
    /// entry.
    known_in: Term,
    payload: Payload,
    ticket: Option<Ticket>,
}

/// Everything that happened so far, as far as safety is concerned.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Oracle {
    pub(crate) images: Vec<Image>,
    /// Whether a disk has forgotten promises that the group relied on. Then there is no single
    /// history to compare with, and only the checks of `histories.rs` and of single disks remain.
    pub(crate) is_forked: bool,
    histories: Histories,
    /// The sessions that the group begins with, if it was split from another.
    first_sessions: Option<Sessions>,
    leaders: BTreeMap<Term, NodeId>,
    /// The durable votes, by voter, term and disk.
    votes: BTreeMap<(NodeId, Term, Option<Incarnation>), NodeId>,
    written: Vec<Vec<WrittenEntry>>,
    canonical: Vec<Committed>,
    /// The term of each committed entry.
    terms: Vec<Term>,
    /// The committed memberships, beginning with that of the bootstrap.
    memberships: Vec<Membership>,
    /// Disks that were replaced.
    lost_disks: Vec<LostDisk>,
    /// Nodes that were added, and the disks that they had lost before.
    added: Vec<Added>,
    /// For each node: the id of the membership that was compared last, and how many its disk held
    /// then.
    members_seen: Vec<(EntryId, usize)>,
    commit_seen: Vec<Index>,
    applied: Vec<Index>,
    /// The digest of the state after each entry, and the first node that had it.
    digests: Vec<Option<(u64, NodeId)>>,
    /// Proposals of a leader's own callers, by the entry they became.
    local: BTreeMap<EntryId, Ticket>,
    /// Where a proposal took effect.
    executed: BTreeMap<Ticket, Index>,
    /// Proposals that a node reported as never applied.
    denied: BTreeSet<Ticket>,
    /// What a leader knew to be committed when it was elected, by node.
    inherited: Vec<Index>,
    asked: BTreeMap<Ticket, ReadStart>,
    rounds: Rounds,
    now: u64,
    /// The number of committed entries over time: when it grew, and to what.
    known_at: Vec<(u64, usize)>,
}

fn at(index: Index) -> usize {
    usize::try_from(index.get()).expect("a simulated log fits into memory")
}

impl Oracle {
    /// Creates the oracle for `nodes` machines and a group that begins with the membership `first`.
    pub(crate) fn new(nodes: usize, first: Membership) -> Self {
        Self {
            images: vec![Image::default(); nodes],
            is_forked: false,
            histories: Histories::default(),
            first_sessions: None,
            leaders: BTreeMap::new(),
            votes: BTreeMap::new(),
            written: Vec::new(),
            canonical: Vec::new(),
            terms: Vec::new(),
            memberships: vec![first],
            lost_disks: Vec::new(),
            added: Vec::new(),
            members_seen: vec![(EntryId::new(Term::ZERO, Index::new(u64::MAX)), 0); nodes],
            commit_seen: vec![Index::ZERO; nodes],
            applied: vec![Index::ZERO; nodes],
            digests: Vec::new(),
            local: BTreeMap::new(),
            executed: BTreeMap::new(),
            denied: BTreeSet::new(),
            inherited: vec![Index::ZERO; nodes],
            asked: BTreeMap::new(),
            rounds: Rounds::default(),
            now: 0,
            known_at: Vec::new(),
        }
    }

    /// Notes that reads rely on leases, none of which lasts longer than `lease_ns`.
    pub(crate) fn has_leases(&mut self, lease_ns: u64) {
        self.rounds.lease_ns = Some(lease_ns);
    }

    /// How many entries are committed.
    pub(crate) fn committed(&self) -> usize {
        self.canonical.len()
    }

    /// The last committed entry.
    pub(crate) fn last_committed(&self) -> EntryId {
        self.canonical.last().map_or(EntryId::ZERO, |entry| entry.id)
    }

    /// The term of each committed entry.
    pub(crate) fn canonical_terms(&self) -> &[Term] {
        &self.terms
    }

    /// The committed log, for the checkers of client histories. An entry that a session recognises
    /// as a repetition has no command.
    pub(crate) fn log(
        &self,
        limits: Option<SessionLimits>,
        operation: impl Fn(Ticket) -> Option<usize>,
    ) -> Vec<LogCommand> {
        let mut sessions = self.first_sessions(limits);
        let commands = self.canonical.iter().map(|Committed { id, payload, ticket, .. }| {
            let is_fresh = sessions.is_fresh(id.index, payload);
            let command = command(payload).filter(|_| is_fresh);
            let operation = ticket.filter(|_| is_fresh).and_then(&operation);
            LogCommand { id: *id, command, operation }
        });
        commands.collect()
    }

    /// Notes that a process has ended, so that its commit index and applied index may begin anew.
    pub(crate) fn ended(&mut self, node: NodeId) {
        self.commit_seen[machine_of(node)] = Index::ZERO;
        self.applied[machine_of(node)] = Index::ZERO;
    }

    /// Whether the disk of a node holds its present term and vote.
    pub(crate) fn knows_hard_state(&self, node: NodeId, state: &RaftState) -> bool {
        let hard = self.images[machine_of(node)].hard;
        (hard.term, hard.voted_for) == (state.current_term(), state.voted_for())
    }

    // Entries and disks.

    /// Checks Log Matching, by induction: an id names one payload and one entry before it.
    pub(crate) fn check_entry(&mut self, node: NodeId, prev: EntryId, entry: &Entry) -> Check {
        if self.is_forked {
            return Ok(());
        }
        let index = at(entry.id.index);
        if self.written.len() <= index {
            self.written.resize(index + 1, Vec::new());
        }
        let known = self.written[index].iter().find(|written| written.term == entry.id.term);
        let Some(known) = known else {
            let (term, payload) = (entry.id.term, entry.payload.clone());
            self.written[index].push(WrittenEntry { term, prev, payload });
            return Ok(());
        };
        if known.prev == prev && known.payload.checksum() == entry.payload.checksum() {
            return Ok(());
        }
        let text = format!(
            "two different entries have the ID {}: {node} has {:?} after {prev}, but another node \
             has {:?} after {}",
            entry.id, entry.payload, known.payload, known.prev
        );
        Err(Failure::on_node("log matching", node, text))
    }

    /// Checks that the entries read from a disk are the ones that were written.
    pub(crate) fn check_loaded(&self, node: NodeId, entries: &[Entry]) -> Check {
        if self.is_forked {
            return Ok(());
        }
        for entry in entries {
            let written = self.written.get(at(entry.id.index)).into_iter().flatten();
            let known = written.into_iter().find(|written| written.term == entry.id.term);
            let same = known.is_some_and(|known| known.payload == entry.payload);
            if !same || !entry.payload.verify() {
                let text =
                    format!("the disk of {node} returned {entry:?}, which was never written");
                return Err(Failure::on_node("disk", node, text));
            }
        }
        Ok(())
    }

    /// Applies a durable write to the image of its disk, and checks that the term only grows and
    /// that the vote does not change within a term.
    pub(crate) fn check_write(&mut self, node: NodeId, summary: &WriteSummary) -> Check {
        if let Some(snapshot) = summary.snapshot() {
            self.check_snapshot(node, snapshot)?;
        }
        let image = &mut self.images[machine_of(node)];
        let (before, kept, was_empty) = (
            image.hard,
            image.kept(),
            image.last() == EntryId::ZERO && image.floor == EntryId::ZERO,
        );
        image.write(summary, &self.terms, &self.histories);
        if was_empty {
            image.born_at = image.floor.index.min(Index::new(self.terms.len() as u64));
        }
        let hard = image.hard;
        if self.histories.is_needed {
            self.check_history_is_kept(node, &kept, summary)?;
        }
        if hard.term < before.term {
            let text =
                format!("the term of {node} decreases from {} to {}", before.term, hard.term);
            return Err(Failure::on_node("promises", node, text));
        }
        self.check_vote(node, hard)
    }

    /// Checks that a disk never holds two different votes for one term.
    fn check_vote(&mut self, node: NodeId, hard: HardState) -> Check {
        if self.is_forked {
            return Ok(());
        }
        let Some(vote) = hard.voted_for else { return Ok(()) };
        let disk = self.images[machine_of(node)].incarnation;
        let known = *self.votes.entry((node, hard.term, disk)).or_insert(vote);
        if known == vote {
            return Ok(());
        }
        let text = format!("{node} voted for {known} and for {vote} in term {}", hard.term);
        Err(Failure::on_node("election safety", node, text))
    }

    /// Checks what a disk returned after a start: everything that was acknowledged, followed by a
    /// prefix of the writes that were under way when the process ended, each of them whole.
    pub(crate) fn check_recovered(
        &mut self,
        node: NodeId,
        restored: &Restored,
        under_way: &[WriteSummary],
    ) -> Check {
        let mut expected = self.images[machine_of(node)].clone();
        let acknowledged = expected.clone();
        let mut next = under_way.iter();
        // Compacted entries are not on the disk any more, so they are taken from the expected
        // image.
        let found_beside = |expected: &Image| Image::restored(restored, &expected.log);
        while expected != found_beside(&expected) {
            let found = found_beside(&expected);
            let Some(summary) = next.next() else {
                let text = format!(
                    "{node} had acknowledged {acknowledged} with {} more writes in flight, but \
                     after a restart its disk holds {found}",
                    under_way.len()
                );
                return Err(Failure::on_node("durability", node, text));
            };
            expected.write(summary, &self.terms, &self.histories);
        }
        let hard = restored.hard_state;
        self.images[machine_of(node)] = Image { hard, ..expected };
        self.check_vote(node, hard)
    }

    // Nodes.

    /// Checks the state of a node after an event.
    pub(crate) fn check_node(&mut self, node: NodeId, state: &RaftState) -> Check {
        if self.is_forked {
            return Ok(());
        }
        let (commit, log) = (state.commit_index(), state.log());
        if matches!(state.role(), Role::Leader(_)) {
            self.check_leader(node, state)?;
            let counted = commit > self.inherited[machine_of(node)];
            if counted && log.term_at(commit) != Some(state.current_term()) {
                let text = format!(
                    "{node} leads term {} and commits up to {commit}, an entry of another term",
                    state.current_term()
                );
                return Err(Failure::on_node("commit rule (§5.4.2)", node, text));
            }
        }
        let seen = self.commit_seen[machine_of(node)];
        if commit < seen {
            let text = format!("the commit index of {node} decreases from {seen} to {commit}");
            return Err(Failure::on_node("commit index", node, text));
        }
        let applied = state.last_applied();
        if applied > commit || commit > log.last().index || log.durable() > log.last().index {
            let last = log.last();
            let text = format!(
                "{node} violates applied <= commit <= last or durable <= last: applied index \
                 {applied}, commit index {commit}, durable index {}, last entry {last}",
                log.durable()
            );
            return Err(Failure::on_node("order of marks", node, text));
        }
        self.commit_seen[machine_of(node)] = commit;
        // The entries that a snapshot covers are gone, so the snapshot is checked in their place.
        if let Some(snapshot) = log.snapshot().filter(|_| log.base().index > seen) {
            self.check_snapshot(node, snapshot)?;
        }
        let mut index = seen.max(log.base().index).next();
        while index <= commit {
            let term = log.term_at(index);
            let term = term.ok_or_else(|| {
                Failure::on_node("leader completeness", node, format!("{node} lost entry {index}"))
            })?;
            self.check_commit(node, state, EntryId::new(term, index))?;
            index = index.next();
        }
        self.check_membership(node, state)
    }

    /// Checks Election Safety and Leader Completeness.
    fn check_leader(&mut self, node: NodeId, state: &RaftState) -> Check {
        let term = state.current_term();
        match self.leaders.get(&term) {
            Some(leader) if *leader == node => return Ok(()),
            Some(leader) => {
                let text = format!("{leader} and {node} are both leaders in term {term}");
                return Err(Failure::on_node("election safety", node, text));
            }
            None => self.leaders.insert(term, node),
        };
        // The first entry of a leader may record disks that did not count in its election.
        let earlier = state.log().memberships().iter().rfind(|it| it.id().term < term);
        let membership = earlier.unwrap_or_else(|| state.membership());
        let voted = |voter| self.has_voted(membership, voter, term, node);
        if !is_quorum(membership, voted) {
            let text = format!(
                "{node} leads term {term}, but no quorum of {membership} has a vote for it on the \
                 disks that the membership records"
            );
            return Err(Failure::on_node("election safety", node, text));
        }
        self.inherited[machine_of(node)] =
            state.commit_index().max(self.commit_seen[machine_of(node)]);
        // The last such entry is enough: by Log Matching, a log that holds it holds all before it.
        let earlier = self.canonical.iter().rev().find(|entry| entry.known_in < term);
        match earlier.map(|entry| entry.id) {
            Some(id) if id.index > state.log().base().index && !state.log().holds(id) => {
                let text = format!("{node} leads term {term} without the committed entry {id}");
                Err(Failure::on_node("leader completeness", node, text))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Checks that an entry that a node commits agrees with the committed log and is durable on a
    /// quorum.
    fn check_commit(&mut self, node: NodeId, state: &RaftState, id: EntryId) -> Check {
        if let Some(known) = self.canonical.get(at(id.index) - 1) {
            if known.id == id {
                return Ok(());
            }
            let text = format!("{node} commits {id}, but {} is committed", known.id);
            return Err(Failure::on_node("state machine safety", node, text));
        }
        let written = self.written.get(at(id.index)).into_iter().flatten();
        let payload = written.into_iter().find(|written| written.term == id.term);
        let payload = payload.ok_or_else(|| {
            Failure::on_node(
                "state machine safety",
                node,
                format!("{node} commits {id}, which was never written"),
            )
        })?;
        let payload = payload.payload.clone();
        self.memberships.extend(image::membership(&Entry { id, payload: payload.clone() }));
        self.check_no_lost_disk_is_recorded(node)?;
        self.check_durable_quorum(node, state, id)?;
        let origin = payload.origin().map(|origin| origin.ticket);
        let ticket = origin.or_else(|| self.local.get(&id).copied());
        let known_in = state.current_term();
        self.canonical.push(Committed { id, known_in, payload, ticket });
        self.terms.push(id.term);
        ticket.map_or(Ok(()), |ticket| self.check_executed(node, ticket, id))
    }

    /// Checks that a committed entry is durable on a majority of the voters of its own membership.
    /// If a leader committed it, it must also be durable on a quorum of the leader's membership.
    ///
    /// The outgoing half of a joint membership that was left already is not counted: an entry above
    /// it may be committed by the incoming one alone.
    fn check_durable_quorum(&self, node: NodeId, state: &RaftState, id: EntryId) -> Check {
        let own = self.membership();
        let held = |by| self.is_held(own, by, id);
        let present = state.membership();
        let counted = |by| !present.awaits_record(by) && self.is_held(present, by, id);
        let counts = matches!(state.role(), Role::Leader(_));
        if is_majority(own.voters(), held) && (!counts || is_quorum(present, counted)) {
            return Ok(());
        }
        let holders: Vec<NodeId> =
            present.members().keys().copied().filter(|by| counted(*by)).collect();
        let text = format!(
            "{node} commits {id} with membership {present}, but the entry is durable only on \
             {holders:?}"
        );
        Err(Failure::on_node("durable quorum", node, text))
    }

    /// Checks that a proposal takes effect only once, and that no node reported that it never will.
    fn check_executed(&mut self, node: NodeId, ticket: Ticket, id: EntryId) -> Check {
        if let Some(index) = self.executed.insert(ticket, id.index) {
            let text = format!(
                "proposal t{ticket} is committed twice, at index {index} and as entry {id}"
            );
            return Err(Failure::on_node("exactly once", node, text));
        }
        self.check_not_both(ticket)
    }

    /// Notes that a leader appended the proposal of one of its own callers.
    pub(crate) fn appended(&mut self, id: EntryId, ticket: Ticket) {
        self.local.insert(id, ticket);
        *self.histories.proposed.entry(id).or_default() += 1;
    }

    /// Checks the report of a node that a proposal was not and will never be applied. The node
    /// cannot know that of an entry that it has appended, because another node may hold it.
    pub(crate) fn check_denied(&mut self, node: NodeId, ticket: Ticket) -> Check {
        if self.is_forked {
            return Ok(());
        }
        if let Some((id, _)) = self.local.iter().find(|(_, local)| **local == ticket) {
            let text = format!(
                "{node} reports proposal t{ticket} as not applied, although it appended the \
                 proposal as entry {id}"
            );
            return Err(Failure::on_node("outcomes", node, text));
        }
        self.denied.insert(ticket);
        self.check_not_both(ticket)
    }

    fn check_not_both(&self, ticket: Ticket) -> Check {
        match self.executed.get(&ticket) {
            Some(index) if self.denied.contains(&ticket) => {
                let text = format!(
                    "proposal t{ticket} was reported as not applied, but is committed at index \
                     {index}"
                );
                Err(Failure::new("outcomes", text))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Checks a message that a node sends: what it promises is durable, and only leaders append.
    pub(crate) fn check_sent(&mut self, message: &Message, leader: Option<&RaftState>) -> Check {
        if self.is_forked {
            return leader.map_or(Ok(()), |leader| self.check_follows(message, leader));
        }
        self.track_rounds(message)?;
        let (node, term) = (message.from.node, message.term);
        let image = &self.images[machine_of(node)];
        let fault = |text: String| Err(Failure::on_node("promises", node, text));
        if term > image.hard.term {
            return fault(format!(
                "{node} sends {} in term {term}, but its durable term is only {}",
                message.body.name(),
                image.hard.term
            ));
        }
        let disk = image.incarnation;
        let is_voted = |whom| self.votes.get(&(node, term, disk)) == Some(&whom);
        match &message.body {
            Body::RequestVote(_) if !is_voted(node) => fault(format!(
                "{node} requests votes in term {term} before its own vote is durable"
            )),
            Body::RequestVoteResponse(vote) if vote.granted && !is_voted(message.to) => {
                fault(format!(
                    "{node} grants its vote to {} in term {term} before the vote is durable",
                    message.to
                ))
            }
            Body::AppendEntries(_) if self.leaders.get(&term) != Some(&node) => {
                let text = format!(
                    "{node} sends AppendEntries in term {term}, but is not the leader of that term"
                );
                Err(Failure::on_node("election safety", node, text))
            }
            Body::AppendEntriesResponse(answer) => match answer.result {
                AppendResult::Matched { match_index, .. } => {
                    self.check_acknowledgement(message, match_index, leader)
                }
                AppendResult::Conflict { .. } => Ok(()),
            },
            Body::InstallSnapshotResponse(answer) => {
                self.check_acknowledgement(message, answer.match_index, leader)
            }
            Body::PreVote(_)
            | Body::PreVoteResponse(_)
            | Body::RequestVote(_)
            | Body::RequestVoteResponse(_)
            | Body::AppendEntries(_)
            | Body::InstallSnapshot(_)
            | Body::ReadIndex(_)
            | Body::ReadIndexResponse(_)
            | Body::Propose(_)
            | Body::ProposeResponse(_)
            | Body::TimeoutNow
            | Body::FetchEntry(_)
            | Body::FetchEntryResponse(_) => Ok(()),
        }
    }

    /// Checks that the disk holds an acknowledged entry, and that the entry is the leader's.
    fn check_acknowledgement(
        &self,
        message: &Message,
        match_index: Index,
        leader: Option<&RaftState>,
    ) -> Check {
        let (node, image) = (message.from.node, &self.images[machine_of(message.from.node)]);
        // A promise of an earlier term may leave with a later write. That is as harmless as a
        // delayed packet.
        if match_index == Index::ZERO || image.hard.term > message.term {
            return Ok(());
        }
        let Some(held) = image.log.get(at(match_index) - 1).copied() else {
            let text = format!(
                "{node} acknowledges index {match_index}, but its disk holds only {} entries",
                image.log.len()
            );
            return Err(Failure::on_node("promises", node, text));
        };
        let led = leader.filter(|state| state.current_term() == message.term);
        match led.and_then(|state| state.log().term_at(match_index)) {
            Some(term) if term != held => {
                let text = format!(
                    "{node} acknowledges index {match_index} to {}, but that entry has term {term} \
                     on the leader and term {held} on the follower",
                    message.to
                );
                Err(Failure::on_node("promises", node, text))
            }
            Some(_) | None => Ok(()),
        }
    }

    // State machines.

    /// Checks State Machine Safety: a node applies committed entries in order. An entry must also
    /// be on the node's own disk if the state machine asks for that, or if it's a step of a split.
    pub(crate) fn check_applied(&mut self, node: NodeId, entry: &Entry, when: ApplyWhen) -> Check {
        if self.is_forked {
            return Ok(());
        }
        let (id, last) = (entry.id, &mut self.applied[machine_of(node)]);
        let fault = |text: String| Err(Failure::on_node("state machine safety", node, text));
        if id.index != last.next() {
            return fault(format!(
                "{node} applies {id} out of order: its last applied index is {last}"
            ));
        }
        *last = id.index;
        match self.canonical.get(at(id.index) - 1) {
            Some(known) if known.id == id && known.payload == entry.payload => {}
            Some(known) => {
                return fault(format!(
                    "{node} applies {entry:?}, but the committed entry is {known:?}"
                ));
            }
            None => return fault(format!("{node} applies {id}, which is not committed")),
        }
        let may_be_ahead = when == ApplyWhen::Committed && !entry.payload.is_split();
        if may_be_ahead || self.is_on_own_disk(node, id) {
            return Ok(());
        }
        fault(format!("{node} applies {id} before the entry is durable on its own disk"))
    }

    /// Checks that a node starts no snapshot that is ahead of its durable log.
    pub(crate) fn check_capture(&self, node: NodeId, last: EntryId) -> Check {
        if self.is_forked || self.is_on_own_disk(node, last) {
            return Ok(());
        }
        let text = format!("{node} starts a snapshot of {last} before that entry is on its disk");
        Err(Failure::on_node("snapshots", node, text))
    }

    fn is_on_own_disk(&self, node: NodeId, id: EntryId) -> bool {
        self.images[machine_of(node)].log.get(at(id.index) - 1) == Some(&id.term)
    }

    /// Notes that a state machine was restored from a snapshot that ends at `covered`.
    pub(crate) fn restores(&mut self, node: NodeId, covered: Index) {
        let applied = &mut self.applied[machine_of(node)];
        *applied = covered.max(*applied);
    }

    /// Checks that a restored state equals that of the other nodes at this index.
    pub(crate) fn check_restored_state(
        &mut self,
        node: NodeId,
        index: Index,
        digest: u64,
    ) -> Check {
        self.check_digest(node, index, digest).map_err(|failure| {
            let text = format!("{} (after restoring a snapshot)", failure.statement);
            Failure::on_node("snapshots", node, text)
        })
    }

    /// Checks that all nodes have equal states at equal indexes.
    pub(crate) fn check_digest(&mut self, node: NodeId, index: Index, digest: u64) -> Check {
        if self.is_forked {
            return Ok(());
        }
        if self.digests.len() <= at(index) {
            self.digests.resize(at(index) + 1, None);
        }
        let (known, first) = *self.digests[at(index)].get_or_insert((digest, node));
        if known == digest {
            return Ok(());
        }
        let text = format!("after entry {index}, {node} has a different state than {first}");
        Err(Failure::on_node("equal states", node, text))
    }
}

fn command(payload: &Payload) -> Option<Bytes> {
    (payload.kind() == PayloadKind::Command && !payload.is_split()).then(|| payload.bytes().clone())
}
