//! Whether an empty initial member begins a log, or joins the one that exists.
//!
//! A start script cannot tell the first start from the one after a lost disk, so the member asks
//! the others. The decision is not stored: a member asks again at each start while it has no entry,
//! so a crash in the middle leaves no member waiting.
//!
//! The member can't ask those that joined later, because it doesn't know them. Suppose that `n1`
//! bootstraps alone, adds `n2` and `n3`, and loses its disk. Its configuration still lists only
//! itself. But `n2` and `n3` keep dialing `n1`, so it waits for their calls before it decides. The
//! same goes for an `n1` that restarts as the only voter, since its disk may be an old copy.
//!
//! By default, the wait for calls is the time that the transport needs to reconnect, because an
//! election timeout says nothing about how often peers dial.
//!
//! A silent member may have the only copy of the data, so an empty member waits for all of them. A
//! majority is enough only where something other than silence shows that the group is new: its host
//! says so, or the group was made for this very disk, as in a split. A backup on the disk isn't
//! enough, because a program may restore one whenever it finds its disk empty.
//!
//! Several more rules keep a bootstrap safe, and let it finish if a node crashes partway through:
//!
//! * **Only fresh reports count.** A peer that was empty an hour ago may have data now, so a report
//!   must echo a random number that the asking process chose.
//! * **A member that was just restored from a backup also asks its peers first.** Startup scripts
//!   often restore into any empty directory, including the directory of a member that has lost its
//!   disk.
//! * **A bootstrapping member acts as if it had already voted in the highest term that any peer
//!   reports.** The member may really have voted in that term before losing its disk.
//! * **An empty candidate abandons its campaign if a peer shows up with a different disk.**
//!   Otherwise, a delayed vote could elect the candidate after the other members have already
//!   bootstrapped the group. The peer's new disk could then help the candidate commit the first
//!   entry of a second log.
//! * **The first entry records every initial member that reported being empty,** including every
//!   member that voted for the first leader. The other members are admitted only after the first
//!   commit. So if the first leader fails, any member that received entries from that leader is
//!   already recorded and can campaign.
//! * **An empty member that is recorded in the first entry may vote for a candidate whose log
//!   contains the entry.** Without this rule, a crash of the first leader could leave the group
//!   needing a vote that nobody is allowed to give (thesis §4.2.2).

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use super::peer_view::{Emptiness, PeerView};
use crate::history::Leadership;
use crate::outbox::Outbox;
use crate::server_state::ServerState;
use crate::{EntryId, History, HistoryId, Index, Membership, NodeId, Peer, Restored, Term, Time};

/// The rule that decides when the initial members bootstrap, or *found*, a new group.
///
/// A node with an empty disk can't tell whether its group is new or whether it has lost its data,
/// so it asks the other initial members first. It bootstraps only if all of them are empty, and no
/// other member calls during the [bootstrap delay](crate::RaftConfig::with_bootstrap_delay).
///
/// ```
/// use raft_core::{Founding, RaftConfig};
///
/// let config = RaftConfig::new(1, vec![2, 3]).with_founding(Founding::OnRequest);
/// assert_eq!(config.founding, Some(Founding::OnRequest));
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Founding {
    /// Bootstraps only when all initial members confirm that they have no data. This is the
    /// default in `raft-runtime`.
    ///
    /// As long as one initial member still has its disk, this rule never bootstraps a second group,
    /// even if that member is unreachable.
    Unanimous,
    /// Like `Unanimous`, but also waits until your application calls `allow_founding` on every
    /// member that uses this rule.
    ///
    /// Use this rule if you want to check for signs of an earlier group first, such as existing
    /// backups.
    OnRequest,
}

/// The progress of an empty initial member.
#[derive(Clone, Debug, Hash)]
pub(super) struct Founder {
    pub(super) started_at: Time,
    ask_at: Time,
    /// Until when a replica that started as the only voter waits for calls before it campaigns.
    sole_voter_waits_until: Time,
    /// Whether the host has confirmed that the group is new.
    is_confirmed_new: bool,
    has_decided: bool,
    /// Whether this member has adopted a term in which no earlier disk of it can vote any more.
    pub(super) has_safe_term: bool,
}

impl Founder {
    pub(super) const fn new(now: Time) -> Self {
        Self {
            started_at: now,
            ask_at: now,
            sole_voter_waits_until: now,
            is_confirmed_new: false,
            has_decided: false,
            has_safe_term: false,
        }
    }
}

impl Restored {
    /// Forgets the stored initial members if they're all that this disk has, and the configuration
    /// now lists others. This lets an operator drop a member that can't start for the first time.
    pub(crate) fn with_initial_members(self, configured: &Membership) -> Self {
        let is_replaced = |stored: &Membership| {
            let is_initial = *stored == Membership::bootstrap(stored.members().clone());
            is_initial && !stored.is_empty() && !configured.is_empty() && stored != configured
        };
        let created = self.created.clone().filter(is_replaced);
        let has_nothing_else = created.is_some() && self == Self { created, ..Self::default() };
        if has_nothing_else { Self::default() } else { self }
    }
}

impl ServerState {
    /// Whether this replica is an empty or restored initial member that asks before it founds.
    pub(super) fn is_founder(&self) -> bool {
        self.is_at_origin() && self.config.founding.is_some() && !self.membership.is_empty()
    }

    /// Whether the application has yet to allow a founding.
    pub(crate) fn awaits_permission(&self) -> bool {
        self.config.founding == Some(Founding::OnRequest)
    }

    /// Whether this empty replica may elect the first leader of its group.
    pub(super) fn may_found(&self) -> bool {
        let has_committed = |known: &PeerView| known.extent.committed > self.origin();
        self.config.founding.is_none()
            || self.replica.founder.has_decided && !self.replica.known.values().any(has_committed)
    }

    /// Whether this founder can tell that the candidate belongs to the founding of its group.
    pub(crate) fn founds_with(&self, candidate: NodeId, last: EntryId) -> bool {
        let counts_on_this_disk =
            |known: &PeerView| known.counts_on_me && known.records == Some(self.me.incarnation);
        self.may_found()
            || self.replica.known.get(&candidate).is_some_and(counts_on_this_disk)
            || self.finishes_founding(last)
    }

    /// Whether this founder has known another disk of the peer. Then its campaign must end: the
    /// votes may be older than a group that the lost disk belonged to, and the first entry would
    /// record the new disk, which would commit it.
    pub(crate) fn founds_with_earlier_disk_of(&self, peer: Peer) -> bool {
        let known = self.replica.known.get(&peer.node);
        self.is_founder() && known.is_some_and(|known| known.incarnation != peer.incarnation)
    }

    /// When a founder asks its peers again.
    pub(crate) fn founding_at(&self) -> Option<Time> {
        (self.is_founder() && !self.may_found()).then_some(self.replica.founder.ask_at)
    }

    /// Asks the initial members for reports, with pauses that grow the longer this founder waits.
    pub(crate) fn ask_founders(&mut self, out: &mut Outbox) {
        if self.founding_at().is_none_or(|at| self.now < at) {
            return;
        }
        let (config, founder) = (&self.config, &mut self.replica.founder);
        let pause = self.now.since(founder.started_at) / 2;
        let pause = pause.clamp(config.heartbeat_interval, config.election_timeout_min);
        founder.ask_at = self.now.after(pause);
        self.peers().into_iter().for_each(|peer| self.ask_for_report(out, peer));
    }

    /// The initial members that have not answered that they are empty and agree to found.
    pub(super) fn missing_founders(&self) -> Vec<NodeId> {
        let is_empty = |known: &PeerView| {
            known.is_proven_empty() && !known.objects_to_founding || self.is_founded_with_me(known)
        };
        let mut peers = self.peers();
        peers.retain(|peer| !self.replica.known.get(peer).is_some_and(is_empty));
        peers
    }

    /// Whether the first leader counts on this disk, and is not known to have committed anything.
    fn is_founded_with_me(&self, known: &PeerView) -> bool {
        known.extent.committed <= self.origin() && known.records == Some(self.me.incarnation)
    }

    /// The peer with the longest log, if any has one that was begun without this disk.
    pub(super) fn holder_of_data(&self) -> Option<NodeId> {
        let known = self.replica.known.iter();
        let holders =
            known.filter(|(_, it)| it.extent.last > self.origin() && !self.is_founded_with_me(it));
        let best = holders.max_by_key(|(_, known)| known.extent.last).map(|(node, _)| *node);
        best.or_else(|| self.replica.showed_data.first().copied())
    }

    /// When the members that this replica doesn't know of have had the time to call.
    pub(super) fn end_of_bootstrap_delay(&self) -> Time {
        self.replica.founder.started_at.after(self.config.bootstrap_delay.unwrap_or_default())
    }

    /// Keeps a replica that starts as the only voter from campaigning during the bootstrap delay.
    /// Returns when that ends.
    pub(crate) fn hold_sole_voter(&mut self) -> Time {
        if self.is_lone_voter() {
            self.replica.founder.sole_voter_waits_until = self.end_of_bootstrap_delay();
        }
        self.replica.founder.sole_voter_waits_until
    }

    /// When a sole voter stops waiting for calls, or `Time::NEVER` if this replica doesn't wait.
    pub(crate) fn end_of_sole_voters_wait(&self) -> Time {
        let until = self.replica.founder.sole_voter_waits_until;
        if self.now < until { until } else { Time::NEVER }
    }

    /// Whether this replica is a founder or a sole voter that still gives later members time to
    /// call.
    pub(crate) fn awaits_calls(&self) -> bool {
        self.now < self.replica.founder.sole_voter_waits_until
            || self.is_founder() && self.now < self.end_of_bootstrap_delay()
    }

    /// Makes a restarted sole voter that still waits for calls go on waiting for `time`. Returns
    /// whether this replica is one.
    pub(crate) fn prolong_wait_of_sole_voter(&mut self, time: Duration) -> bool {
        let until = self.replica.founder.sole_voter_waits_until;
        let is_waiting = self.now < until && !self.is_founder();
        if is_waiting {
            self.replica.founder.sole_voter_waits_until = until.max(self.now.after(time));
        }
        is_waiting
    }

    /// Gives this member the permission to found. It asks its peers again at once, which shows
    /// them its consent.
    pub(crate) fn allow_founding(&mut self) {
        (self.config.founding, self.replica.founder.ask_at) = (Some(Founding::Unanimous), self.now);
    }

    /// Takes back the permission of a founder, and the decision that rested on it.
    pub(crate) fn revoke_founding(&mut self) {
        if self.is_founder() {
            self.config.founding = Some(Founding::OnRequest);
            self.replica.founder.has_decided = false;
        }
    }

    /// Records that the host knows the group to be new.
    pub(crate) const fn confirm_new_group(&mut self) {
        self.replica.founder.is_confirmed_new = true;
    }

    /// Whether this founder may go ahead although the `missing` initial members haven't agreed.
    fn may_found_without(&self, missing: &[NodeId]) -> bool {
        let founder = &self.replica.founder;
        let is_recorded = self.membership.recorded(self.me.node) == Some(self.me.incarnation);
        let is_known_new = founder.is_confirmed_new || is_recorded;
        // The first entry records only the disks that have answered, so the others get some time.
        let has_waited = self.now.since(founder.started_at) >= 2 * self.config.election_timeout_max;
        is_known_new && has_waited && self.membership.has_quorum(|node| !missing.contains(&node))
    }

    /// Decides to found, or to help finish an interrupted founding, if the reports allow it.
    /// Returns a term in which this disk must not vote, because an earlier disk of this node may
    /// have.
    pub(crate) fn decide_founding(&mut self) -> Option<Term> {
        if !self.is_founder() || self.replica.founder.has_decided {
            return None;
        }
        let sees_data = self.holder_of_data().is_some();
        if self.awaits_permission() || self.awaits_calls() && !sees_data {
            return None;
        }
        let missing = self.missing_founders();
        if !sees_data && (missing.is_empty() || self.may_found_without(&missing)) {
            mark!("founded-without-all", !missing.is_empty());
            self.replica.founder.has_decided = true;
        } else if self.replica.founder.has_safe_term || self.unfinished_founding().is_none() {
            return None;
        }
        self.replica.founder.has_safe_term = true;
        let newest = self.replica.known.values().map(|known| known.term).max();
        newest.filter(|term| *term > Term::ZERO && *term >= self.term())
    }

    /// The membership that a new leader appends in the place of a no-op, if its group has a history
    /// or gets one now.
    pub(crate) fn first_membership(&mut self) -> Option<Membership> {
        let is_first_leader = self.log.last() == EntryId::ZERO
            && self.accepts_history()
            && self.replica.known.values().all(|known| known.accepts_history);
        let mut next = self.membership.clone();
        next.history = Some(match self.membership.history.clone() {
            Some(history) => Arc::new(history.continued_by(self.next_leadership())),
            None if is_first_leader => self.new_history(),
            None => return None,
        });
        if self.membership.id() != EntryId::ZERO {
            next.restates = Some(self.membership.last_change());
            return Some(next);
        }
        // The initial membership records no disks. This entry records them, and from then on only
        // recorded disks count in quorums.
        let history = self.membership.history().map(History::id);
        for (node, member) in &mut next.members {
            let known = self.replica.known.get(node).filter(|known| match history {
                Some(_) => known.extent.history == history,
                None => known.emptiness != Emptiness::None || known.extent.is_uncommitted(),
            });
            let own = (*node == self.me.node).then_some(self.me.incarnation);
            member.incarnation = own.or_else(|| known.map(|known| known.incarnation));
        }
        Some(next)
    }

    /// A history that begins with the next entry.
    pub(crate) fn new_history(&mut self) -> Arc<History> {
        mark!("history-begun");
        let random = u128::from(self.rng.next_u64()) << 64 | u128::from(self.rng.next_u64());
        let leadership = self.next_leadership();
        let seconds = |zero: u64| zero + self.now.since(Time::ZERO).as_secs();
        Arc::new(History {
            id: HistoryId::new(random ^ self.me.incarnation.get()),
            since: leadership.first,
            began_at: self.config.unix_seconds_at_zero.map_or(0, seconds),
            leaderships: Vec::from([leadership]),
        })
    }

    fn next_leadership(&mut self) -> Leadership {
        let first = EntryId::new(self.term(), Index::next(self.log.last().index));
        let nonce = u32::try_from(self.rng.next_u64() >> 32).unwrap_or_default();
        Leadership { first, nonce }
    }
}
