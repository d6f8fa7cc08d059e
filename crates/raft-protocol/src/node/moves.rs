//! Keeps the copy that a moved member has left behind from voting.
//!
//! Suppose that `n3` moves from machine A to machine B with a copy of its disk. The group records
//! address B, and `n3` goes on to acknowledge writes there. Then B goes down and A boots. The disk
//! on A has the same ID but lacks those writes, so its vote could elect a leader without them.
//!
//! A node that responds at its recorded address is taken to be the member. But a transport may also
//! find a node at another address, which is how a moved member gets back into a group that needs it
//! for a quorum. Such a node is heard only after its report shows that its log has the entry that
//! recorded its address. The copy on A was made before that entry, while a member that moves on
//! from B, or back to A, takes the entry along. A copy that was still running when the entry was
//! written knows by itself that it was left behind (`identity/address.rs`).

use bytes::Bytes;

use super::RaftNode;
use crate::identity::report::{Nonce, Report};
use crate::node_map::NodeMap;
use crate::{
    Body, EntryId, FetchEntryResponse, Found, GrowthEvidence, Index, Membership, Message, NodeId,
    Notice, Peer, RefusalReason, Time,
};

/// Where the transport has reached each peer, until that peer has shown that it's no old copy.
pub(super) type Routes = NodeMap<Route>;

#[derive(Clone, Debug, Hash)]
pub(super) struct Route {
    address: Bytes,
    /// The nonce of our requests for a report, and when we last sent one. Only the process at
    /// `address` gets the nonce, so the member can't vouch for its copy.
    asked: Option<(Nonce, Time)>,
}

impl Membership {
    /// Whether this membership records a move of `node` that a copy of the node has missed.
    ///
    /// The copy's own newest membership has the [`id`](Self::id) `as_of`, and lists it at
    /// `address`.
    pub fn has_moved_since(&self, node: NodeId, address: &[u8], as_of: EntryId) -> bool {
        as_of < self.id() && self.members().get(&node).is_some_and(|it| it.address != address)
    }
}

impl RaftNode {
    /// Tells the node at which address the transport has connected to `peer`. Call this before you
    /// pass on any later message from that peer.
    ///
    /// If that isn't the address in the membership, the node first checks that it hasn't reached an
    /// old copy of a member that has moved. It reports such a copy with [`RefusalReason::OldCopy`].
    /// You don't need this method if your transport uses only the addresses in the membership.
    pub fn handle_reached(&mut self, now: Time, peer: NodeId, address: Bytes) {
        self.advance(now);
        if self.state.server.membership.members().contains_key(&peer) {
            self.state.server.note_reached(peer, address.clone());
            self.routes.insert(peer, Route { address, asked: None });
        }
    }

    /// Tells the node that the connection that [`handle_reached`](Self::handle_reached) announced
    /// has closed. Call this without delay, because the next one may lead to another address.
    pub fn handle_disconnected(&mut self, peer: NodeId) {
        self.state.server.note_disconnected(peer);
    }

    /// Tells the node that a cluster with another ID lists it as its member `listed_as`. The node
    /// [stops](Self::is_stopped) if this proves that it has bootstrapped a second cluster.
    ///
    /// Call this method only if you know that the other cluster belongs to the same installation,
    /// and its member `witness` has just confirmed the membership `theirs` with a quorum.
    pub fn handle_other_cluster(
        &mut self,
        now: Time,
        witness: Peer,
        theirs: &Membership,
        listed_as: NodeId,
    ) {
        self.advance(now);
        self.state.server.weigh_other_cluster(&mut self.out, witness, theirs, listed_as);
    }

    /// Passes on the evidence of a caller that the transport has refused. A sole voter stops
    /// serving if the evidence proves that its disk is a copy from before the group grew.
    pub fn handle_growth_evidence(&mut self, now: Time, caller: NodeId, evidence: &GrowthEvidence) {
        self.advance(now);
        self.state.server.weigh_growth(&mut self.out, caller, evidence);
    }

    /// Whether a message may come from the copy that a member has left behind, and must be dropped.
    pub(super) fn may_be_from_old_copy(&mut self, message: &Message) -> bool {
        let from = message.from;
        let Some(settled) = self.membership_placing_elsewhere(from) else { return false };
        // Two nodes that have both moved must respond to each other before either is trusted.
        if matches!(&message.body, Body::FetchEntry(request) if request.id.index == Index::ZERO) {
            return false;
        }
        let Some(report) = self.report_in_response(message) else {
            self.ask_found_node(from.node);
            self.out.dropped("not at its recorded address");
            return true;
        };
        let (theirs, reached) = (&report.membership, self.routes.get(&from.node));
        let has_missed_move = theirs.members().get(&from.node).is_some_and(|own| {
            let is_elsewhere = reached.is_some_and(|route| route.address != own.address);
            report.is_left_behind && is_elsewhere
                || settled.has_moved_since(from.node, &own.address, theirs.id())
        });
        if has_missed_move {
            self.out.notice(Notice::PeerRefused { peer: from, reason: RefusalReason::OldCopy });
            return true;
        }
        self.routes.remove(&from.node);
        false
    }

    /// The committed membership, if it records the disk of `peer` at another address than the one
    /// at which we've reached it. A move that isn't committed may still need the peer's vote.
    fn membership_placing_elsewhere(&self, peer: Peer) -> Option<&Membership> {
        let (state, route) = (&self.state.server, self.routes.get(&peer.node)?);
        let is_there = |membership: &Membership| {
            membership.members().get(&peer.node).is_some_and(|it| it.address == route.address)
        };
        let settled = state.log.membership_at(state.commit_index())?;
        let is_same_disk = settled.recorded(peer.node) == Some(peer.incarnation);
        (is_same_disk && !is_there(settled) && !is_there(&state.membership)).then_some(settled)
    }

    /// The sender's report, if `message` is its response to [`Self::ask_found_node`].
    fn report_in_response(&self, message: &Message) -> Option<Report> {
        let (nonce, _) = self.routes.get(&message.from.node)?.asked?;
        let Body::FetchEntryResponse(FetchEntryResponse { id, found: Found::Entry(payload) }) =
            &message.body
        else {
            return None;
        };
        if id.index != Index::ZERO || Nonce::of(*id) != Some(nonce) {
            return None;
        }
        Report::decode(payload.bytes().clone()).ok()
    }

    /// Asks a node for its report, at most twice in a heartbeat interval.
    fn ask_found_node(&mut self, node: NodeId) {
        let (state, Some(route)) = (&mut self.state.server, self.routes.get_mut(&node)) else {
            return;
        };
        let nonce = match route.asked {
            Some((_, at)) if state.now.since(at) < state.config.heartbeat_interval / 2 => return,
            Some((nonce, _)) => nonce,
            None => Nonce::draw(&mut state.rng),
        };
        route.asked = Some((nonce, state.now));
        state.request_report(&mut self.out, node, nonce);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{at, config, disk, group, member_of, n, peer};
    use crate::outbox::Outbox;
    use crate::{Epoch, PreVote, Term};

    /// A membership from this entry, which has node 2 at `address`.
    fn listing(address: &'static str, index: u64) -> Membership {
        let mut membership = group(3).brought_by(at(index, 1));
        membership.members.get_mut(&n(2)).unwrap().address = address.into();
        membership
    }

    /// Whether node 1 responds to a pre-vote of node 2, which it has reached at `address`.
    fn hears(ours: &[Membership], address: &'static str, theirs: &Membership) -> bool {
        let mut restored = disk(group(3));
        restored.memberships = ours.to_vec();
        let mut node = RaftNode::new(config(), peer(1).incarnation, restored, Time::ZERO).unwrap();
        node.handle_reached(Time::ZERO, n(2), address.into());
        let mut exchange = |body| {
            let (term, epoch) = (Term::new(1), Epoch::ZERO);
            node.handle_message(Time::ZERO, Message { from: peer(2), to: n(1), term, epoch, body });
            node.take_messages().into_iter().map(|message| message.body)
        };
        let pre_vote = || Body::PreVote(PreVote { last: at(5, 1) });
        for body in exchange(pre_vote()) {
            if let Body::FetchEntry(request) = body {
                let mut out = Outbox::default();
                member_of(theirs.clone()).send_report(&mut out, n(1), Nonce::of(request.id), None);
                drop(exchange(out.take_messages().remove(0).body));
            }
        }
        exchange(pre_vote()).any(|body| matches!(body, Body::PreVoteResponse(_)))
    }

    #[test]
    fn a_node_that_has_missed_its_move_is_heard_only_at_its_recorded_address() {
        let (before, moved) = (listing("a", 1), [listing("b", 3)]);
        assert!(!hears(&moved, "a", &before) && !hears(&moved, "c", &before));
        assert!(hears(&moved, "b", &before));
    }

    #[test]
    fn a_member_that_moves_with_its_newest_disk_is_heard_anywhere() {
        let (before, moved) = (listing("a", 1), listing("b", 3));
        assert!(hears(&[listing("a", 3)], "b", &before), "the move isn't recorded yet");
        assert!(hears(&[listing("b", 3)], "a", &moved), "it has moved back");
        assert!(hears(&[listing("a", 1)], "b", &moved), "node 1 has missed the move");
        assert!(hears(&[before.clone(), listing("b", 5)], "c", &before), "it isn't committed");
    }
}
