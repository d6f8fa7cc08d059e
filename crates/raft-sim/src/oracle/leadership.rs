//! Duties of a leader. Clients rarely notice when one is violated, so the leader itself is checked.
//!
//! * While it may answer reads under its lease, no other node leads (thesis §6.4.1).
//! * It transfers leadership to a node that holds all of its log (thesis §3.10).
//! * It promotes no node with an empty disk (thesis §4.2.1).

use raft_core::{EntryId, Message, NodeId, RaftState, Role};

use super::{Check, Failure, Image, Oracle};

impl Oracle {
    /// Checks that a leader sends `TimeoutNow` only to a node whose disk holds its log.
    pub(crate) fn check_successor(&self, message: &Message, state: &RaftState) -> Check {
        if self.is_forked {
            return Ok(());
        }
        let (node, to, log) = (message.from.node, message.to, state.log());
        // The second half of a change follows automatically, even after `TimeoutNow`.
        let is_change = log.last() == state.membership().id();
        let index = if is_change { log.last().index.prev() } else { log.last().index };
        let Some(term) = log.term_at(index).filter(|_| index.get() > 0) else { return Ok(()) };
        let last = EntryId::new(term, index);
        let is_over = |term| term > message.term;
        // A node in a later term may have truncated the entry, and ignores the message.
        let fits = |image: &Image| image.holds(last.index, last.term) || is_over(image.hard.term);
        if is_over(state.current_term()) || self.disks_of(to).any(fits) {
            return Ok(());
        }
        let text = format!("{node} transfers leadership to {to}, whose disk lacks {last}");
        Err(Failure::on_node("handover (thesis §3.10)", node, text))
    }

    /// Checks that every node that this leader makes a voter has a log that is not empty.
    pub(super) fn check_promotions(&self, node: NodeId, state: &RaftState) -> Check {
        let (Role::Leader(_), id) = (state.role(), state.membership().id()) else { return Ok(()) };
        let before = state.log().memberships().iter().rev().nth(1);
        let (Some(before), true) = (before, id.term == state.current_term()) else { return Ok(()) };
        let fresh = state.membership().voters().difference(before.voters());
        for voter in fresh {
            if !self.disks_of(*voter).any(|image| !image.log.is_empty()) {
                let text = format!("{node} promotes {voter}, whose disk is empty");
                return Err(Failure::on_node("promotion (thesis §4.2.1)", node, text));
            }
        }
        Ok(())
    }
}
