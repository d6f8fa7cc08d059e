//! Whether a replica was removed from its group.
//!
//! A log has memberships from before a replica was added, so the lack of its name proves nothing by
//! itself. A replica is removed if the group, at a committed entry, does not list it, and that
//! entry is later than all evidence that it is listed.
//!
//! The entry must belong to the replica's own log lineage, and must come after the replica's floor.
//!
//! A node that was down during its removal never hears from the leader again, so a replica without
//! a leader asks its peers. They may have left the group too, so a node that runs many groups also
//! asks the other nodes that it knows.

use super::report::Report;
use crate::outbox::Outbox;
use crate::server_state::ServerState;
use crate::{EntryId, Membership, NodeId, Time};

/// What peers have reported about the membership of this replica.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Removal {
    /// The newest membership of a peer that lists this replica.
    listed_at: EntryId,
    /// The newest committed entry at which a peer does not list it.
    unlisted_at: EntryId,
    /// Since when the evidence says that it was removed.
    since: Option<Time>,
    is_final: bool,
}

/// The number of election timeouts before a removal is final. Meanwhile the replica may hear that
/// it was added again.
const GRACE_TIMEOUTS: u32 = 3;

impl ServerState {
    /// Asks a node for its report, which says whether this replica is listed. A replica without a
    /// committed history doesn't ask, because it would accept the report of an unrelated log.
    pub(crate) fn ask_if_removed(&self, out: &mut Outbox, node: NodeId) {
        if node != self.me.node && self.committed_history().is_some() && !self.is_empty() {
            self.request_report(out, node, self.replica.nonce);
        }
    }

    /// Notes what a peer of the same history says about the membership of this replica.
    pub(super) fn note_listing(&mut self, report: &Report) {
        let removal = &mut self.replica.removal;
        if report.membership.members().contains_key(&self.me.node) {
            removal.listed_at = removal.listed_at.max(report.membership.id());
        } else if report.lists_you == Some(false) {
            removal.unlisted_at = removal.unlisted_at.max(report.committed);
        }
        self.review_removal();
    }

    /// Notes the membership of a snapshot that the leader offers. In plain Raft it sends no
    /// report, so nothing else tells a replica that is behind that it was added again.
    pub(crate) fn note_offered(&mut self, membership: &Membership) {
        if membership.members().contains_key(&self.me.node) {
            let removal = &mut self.replica.removal;
            removal.listed_at = removal.listed_at.max(membership.id());
            self.review_removal();
        }
    }

    /// Decides anew whether this replica seems removed, after its log or a report has changed.
    pub(crate) fn review_removal(&mut self) {
        let lists_me = |membership: &&Membership| membership.members().contains_key(&self.me.node);
        let listing = self.log.memberships().iter().rfind(lists_me).map(Membership::id);
        let settled = self.log.membership_at(self.commit_index());
        let excluding = settled.filter(|settled| !lists_me(settled)).map(Membership::id);
        let removal = &self.replica.removal;
        let listed_at =
            removal.listed_at.max(self.replica.note.floor).max(listing.unwrap_or_default());
        let unlisted_at = removal.unlisted_at.max(excluding.unwrap_or_default());
        let is_unlisted =
            unlisted_at > listed_at && !self.is_empty() && !self.replica.has_diverged();
        let removal = &mut self.replica.removal;
        removal.since = is_unlisted.then(|| removal.since.unwrap_or(self.now));
        removal.is_final &= is_unlisted;
    }

    /// Makes a removal final once the grace period is over. It is called only after an election
    /// timeout without a leader, because a leader that still sends entries may have added this
    /// replica again.
    pub(crate) fn conclude_removal(&mut self) {
        self.review_removal();
        let (removal, grace) =
            (&mut self.replica.removal, GRACE_TIMEOUTS * self.config.election_timeout_max);
        removal.is_final = removal.since.is_some_and(|since| self.now.since(since) >= grace);
        mark!("removal-concluded", removal.is_final);
    }

    /// Whether the evidence says that this replica was removed, which may not be final yet.
    pub(crate) const fn seems_removed(&self) -> bool {
        self.replica.removal.since.is_some()
    }

    pub(crate) const fn is_removed(&self) -> bool {
        self.replica.removal.is_final
    }
}
