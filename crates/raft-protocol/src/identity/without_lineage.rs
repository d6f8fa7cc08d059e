//! Groups without a history: plain Raft, and the data of version 0.1. These rules take the place of
//! the usual ones until every member has agreed to a history.
//!
//! Data from version 0.1 has no lineage until all members have been up together. Until then, if all
//! initial members that knew of a commit lose their disks, they elect a leader without the members
//! that were added later.

use super::peer_view::Emptiness;
use crate::outbox::Outbox;
use crate::server_state::ServerState;
use crate::{Body, EntryId, Index, Message, PreVote, RequestVote, Term};

impl ServerState {
    /// The requests of a candidate show whether it has entries, even before it has reported.
    pub(super) fn note_signs_of_data(&mut self, message: &Message) {
        if !self.is_empty() {
            return;
        }
        let (replica, from) = (&mut self.replica, message.from.node);
        let (Body::PreVote(PreVote { last }) | Body::RequestVote(RequestVote { last, .. })) =
            message.body
        else {
            return;
        };
        match replica.known.get_mut(&from) {
            Some(known) if known.accepts_history || known.extent.has_entries() => {}
            Some(known) if last == EntryId::ZERO && known.is_current => {
                known.emptiness = match known.emptiness {
                    Emptiness::None | Emptiness::Inferred => Emptiness::Inferred,
                    Emptiness::Claimed | Emptiness::Confirmed => Emptiness::Confirmed,
                };
                replica.showed_data.remove(&from);
            }
            Some(_) | None if last != EntryId::ZERO => _ = replica.showed_data.insert(from),
            Some(_) | None => {}
        }
    }

    /// Whether this replica takes entries and snapshots of a leader whose report it lacks.
    pub(super) fn follows_without_report(&mut self, term: Term, body: &Body) -> bool {
        if self.compares_histories() || self.replica.has_returned && self.is_empty() {
            return false;
        }
        // Without a report, the commit index is all that this replica knows of the leader's log.
        #[expect(clippy::wildcard_enum_match_arm, reason = "only these two come from a session")]
        let committed = match body {
            Body::AppendEntries(request) => request.leader_commit,
            Body::InstallSnapshot(offer) => offer.snapshot.last_included.index,
            _ => Index::ZERO,
        };
        if self.is_empty() && self.membership.is_empty() && committed > Index::ZERO {
            self.raise_floor(EntryId::new(term, committed));
        }
        true
    }

    /// The end of the longest log, if a leader without a history began the group and has left no
    /// trace of a commit. Such a leader records no disks, so every initial member has to answer.
    pub(super) fn unfinished_founding(&self) -> Option<EntryId> {
        let mut longest = EntryId::ZERO;
        for peer in self.peers() {
            let known = self.replica.known.get(&peer).filter(|known| {
                known.is_current
                    && known.extent.history.is_none()
                    && known.extent.committed == EntryId::ZERO
                    && known.records.is_none_or(|disk| disk == self.me.incarnation)
            })?;
            longest = longest.max(known.extent.last);
        }
        (self.is_empty() && self.replica.showed_data.is_empty() && longest > EntryId::ZERO)
            .then_some(longest)
    }

    /// Whether a candidate whose log ends with `last` has all that is left of such a founding.
    pub(super) fn finishes_founding(&self, last: EntryId) -> bool {
        self.replica.founder.has_safe_term
            && self.unfinished_founding().is_some_and(|longest| last >= longest)
    }

    /// Whether every member has said that it reads memberships with a history. The leader asks
    /// those that it does not know.
    pub(crate) fn all_accept_history(&mut self, out: &mut Outbox) -> bool {
        let mut all_accept = true;
        for peer in self.peers() {
            let recorded = self.membership.recorded(peer);
            let known = self.replica.known.get(&peer).filter(|known| {
                known.is_current && recorded.is_none_or(|disk| disk == known.incarnation)
            });
            all_accept &= known.is_some_and(|known| known.accepts_history && !known.is_foreign());
            if known.is_none() && !self.unreachable.contains(&peer) {
                self.ask_for_report(out, peer);
            }
        }
        all_accept
    }
}
