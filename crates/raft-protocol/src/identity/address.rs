//! Whether a disk has followed its member to a new address.
//!
//! Suppose that `n3` is running on machine A when the operator changes its address to B. The
//! operator then stops `n3`, copies its disk, and starts the copy on B. Both disks have the entry
//! with the new address, so their logs can't tell them apart (compare `node/moves.rs`).
//!
//! So `n3` notes on its disk that its address has changed, and erases the note once a peer reports
//! that it has reached `n3` at B. The disk on A keeps the note. A process that starts with the note
//! is *left behind*, and ignores its peers until one of them reaches it at B, the group changes the
//! address back, or an operator accepts the disk. The process that wrote the note carries on, so
//! that an operator can change all addresses before moving any member.
//!
//! During an upgrade, members that still run 0.4 accept a copy that was left behind by a move if
//! its log already has the new address.

use bytes::Bytes;

use super::Trouble;
use super::report::Report;
use crate::node_map::NodeMap;
use crate::server_state::ServerState;
use crate::{EntryId, Membership, NodeId};

/// The addresses at which this process and its peers have reached each other.
#[derive(Clone, Debug, Hash)]
pub(super) struct Addresses {
    /// Where the transport is connected to each peer. The address is empty while it isn't.
    of_peers: NodeMap<Bytes>,
    /// Where each peer has reached this process, according to its last report.
    own: NodeMap<Option<Bytes>>,
    is_left_behind: bool,
}

impl Addresses {
    pub(super) const fn new(is_left_behind: bool) -> Self {
        Self { of_peers: NodeMap::new(), own: NodeMap::new(), is_left_behind }
    }

    pub(super) const fn is_left_behind(&self) -> bool {
        self.is_left_behind
    }

    pub(super) fn of_peer(&self, node: NodeId) -> Bytes {
        self.of_peers.get(&node).cloned().unwrap_or_default()
    }

    /// Whether to drop the messages of a peer. One from before version 0.5 can't say where it has
    /// reached us, so ignoring it would also lock out the disk that has moved.
    pub(super) fn ignores(&self, node: NodeId) -> bool {
        self.is_left_behind && self.own.get(&node) != Some(&None)
    }
}

impl ServerState {
    pub(crate) fn note_reached(&mut self, peer: NodeId, address: Bytes) {
        self.replica.addresses.of_peers.insert(peer, address);
    }

    pub(crate) fn note_disconnected(&mut self, peer: NodeId) {
        if let Some(address) = self.replica.addresses.of_peers.get_mut(&peer) {
            address.clear();
        }
    }

    /// Notes it if the membership has just changed this replica's address.
    pub(crate) fn note_own_move(&mut self, before: &Membership) {
        let (old, new) = (self.address_in(before), self.address_in(&self.membership));
        // A transport that names no addresses finds a member only at its recorded one.
        let can_be_found = self.replica.addresses.of_peers.len() > 0;
        if old.zip(new).is_some_and(|(old, new)| old != new) && can_be_found {
            self.store_move((!self.has_arrived()).then(|| self.membership.id()));
        }
    }

    /// Notes where a peer has reached this process.
    pub(super) fn note_own_address(&mut self, peer: NodeId, report: &Report) {
        let (own, members) = (&mut self.replica.addresses.own, self.membership.members());
        own.insert(peer, report.reached_at.clone());
        own.retain(|node, _| *node == peer || members.contains_key(node));
        let Some(moved_by) = self.replica.note.moved_by else { return };
        let theirs = &report.membership;
        let is_placed_here = theirs.id() >= moved_by
            && theirs.id().index <= report.committed.index
            && report.reached_at.as_ref().is_some_and(|at| Some(at) == self.address_in(theirs));
        if is_placed_here || self.has_arrived() {
            self.store_move(None);
        }
    }

    /// Records the decision of an operator that no newer copy of this disk exists. Returns whether
    /// there was anything to decide.
    pub(super) fn accept_left_behind(&mut self) -> bool {
        let is_left_behind = self.left_behind_trouble().is_some();
        if is_left_behind {
            self.store_move(None);
        }
        is_left_behind
    }

    /// The disk that has moved starts with the note too, so this waits for a peer that has reached
    /// the process somewhere else.
    pub(super) fn left_behind_trouble(&self) -> Option<Trouble> {
        let addresses = &self.replica.addresses;
        let is_elsewhere = addresses.own.values().flatten().any(|address| !address.is_empty());
        (addresses.is_left_behind && is_elsewhere)
            .then_some(Trouble::LeftBehind { node: self.me.node })
    }

    fn address_in<'a>(&self, membership: &'a Membership) -> Option<&'a Bytes> {
        membership.members().get(&self.me.node).map(|own| &own.address)
    }

    fn has_arrived(&self) -> bool {
        let recorded = self.address_in(&self.membership);
        self.replica.addresses.own.values().flatten().any(|address| Some(address) == recorded)
    }

    fn store_move(&mut self, moved_by: Option<EntryId>) {
        self.replica.addresses.is_left_behind &= moved_by.is_some();
        // A note needs a floor, which a replica has only once it knows of a commit.
        if self.replica.note.moved_by != moved_by && self.note_floor() != EntryId::ZERO {
            self.replica.note.moved_by = moved_by;
            self.raise_floor(self.note_floor());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{at, disk, group, member_of, n, peer, started};
    use crate::outbox::Outbox;
    use crate::{Body, Epoch, Message, PreVote, Term};

    /// A membership from this entry, which has node 1 at `address`.
    fn listing(address: &'static str, index: u64) -> Membership {
        let mut membership = group(3).brought_by(at(index, 1));
        membership.members.get_mut(&n(1)).unwrap().address = address.into();
        membership
    }

    fn reached_at(address: Option<&'static str>, theirs: Membership) -> Report {
        Report { reached_at: address.map(Bytes::from), ..member_of(theirs).report() }
    }

    /// Node 1, which a peer had reached at `address` when its own address changed from a to b.
    fn updated(address: &'static str) -> ServerState {
        let mut state = member_of(listing("b", 3));
        state.note_reached(n(2), "x".into());
        state.hears(peer(2), &reached_at(Some(address), listing("a", 1)));
        state.note_own_move(&listing("a", 1));
        state
    }

    fn restarted(mut state: ServerState) -> ServerState {
        started(crate::Restored { created: state.take_note(), ..disk(listing("b", 3)) })
    }

    fn listens(state: &mut ServerState) -> bool {
        let body = Body::PreVote(PreVote { last: at(5, 1) });
        let (term, epoch) = (Term::new(1), Epoch::ZERO);
        let message = Message { from: peer(2), to: n(1), term, epoch, body };
        state.screen(&mut Outbox::default(), &message)
    }

    fn listens_after(report: &Report) -> bool {
        let mut state = restarted(updated("a"));
        assert!(!listens(&mut state) && state.left_behind_trouble().is_none());
        state.hears(peer(2), report);
        listens(&mut state)
    }

    #[test]
    fn a_disk_that_ran_when_its_address_changed_votes_only_at_the_new_one() {
        assert!(listens(&mut updated("a")), "the process hasn't restarted yet");
        for theirs in [listing("a", 1), listing("b", 3)] {
            assert!(listens_after(&reached_at(Some("b"), theirs.clone())));
            assert!(!listens_after(&reached_at(Some("a"), theirs.clone())));
            assert!(!listens_after(&reached_at(Some(""), theirs)));
        }
        assert!(listens_after(&reached_at(None, listing("b", 3))), "the peer runs 0.4");
    }

    #[test]
    fn a_disk_that_has_run_at_the_new_address_votes_anywhere() {
        assert!(listens(&mut restarted(updated("b"))));
        let mut moved = restarted(updated("a"));
        moved.hears(peer(2), &reached_at(Some("b"), listing("b", 3)));
        assert!(moved.replica.is_note_due() && listens(&mut restarted(moved)));
    }

    #[test]
    fn an_operator_can_change_the_address_back_or_accept_the_disk() {
        assert!(listens_after(&reached_at(Some("a"), listing("a", 4))));
        assert!(!listens_after(&reached_at(Some("a"), listing("a", 5))), "it isn't committed");
        let mut state = restarted(updated("a"));
        state.hears(peer(2), &reached_at(Some("a"), listing("b", 3)));
        assert_eq!(state.troubles(false), [Trouble::LeftBehind { node: n(1) }]);
        assert!(state.keep_log(&mut Outbox::default()) && listens(&mut state));
    }
}
