//! Whether the report of a peer proves the log of this replica wrong. `verdict.rs` acts on that.
//!
//! **Lost writes.** `n1` and `n2` commit entry 9. The disk of `n2` is rolled back, and `n2` and
//! `n3` commit another entry 9. When `n1` returns, its report alone proves the loss.
//!
//! **A second cluster.** `n1` bootstraps alone, adds `n2` and `n3`, and loses its disk. It
//! bootstraps again while the others are down. When they return and elect a leader, their reports
//! list the earlier disk of `n1`. If their cluster has another ID, as after a restore, no reports
//! get through, and the host passes on their membership instead.
//!
//! Leftover disks contradict a healthy log in similar ways.
//!
//! A false proof would stop a healthy group, so these cases prove nothing:
//!
//! * The report comes from a disk that was removed or replaced, or from a clone at another address.
//! * The report comes from old copies that predate a change of the voters and have elected a leader
//!   of their own. A real loss can look the same, and then only the replica that knows of it
//!   reports it.
//! * The other cluster has no working leader or has itself been stopped. Two clusters therefore
//!   can't stop each other.
//! * The other cluster has another ID, and the group belongs to an application, which chooses that
//!   ID itself. Only `raftd` checks such a caller (in its `member/cluster/other_clusters.rs`).

use super::peer_view::PeerView;
use super::report::Report;
use super::verdict::Verdict;
use crate::history::Parting;
use crate::outbox::Outbox;
use crate::server_state::ServerState;
use crate::{History, Membership, NodeId, Peer};

impl ServerState {
    /// Notes what a report proves about the log of this replica.
    pub(super) fn weigh(&mut self, out: &mut Outbox, from: Peer, report: &Report) {
        if self.replica.has_diverged() || !self.has_committed_history() {
            return;
        }
        self.adopt_verdict(out, report);
        let open = |fork| Verdict { fork, is_accepted: false, witness: from.node };
        if let Some(parting) = self.parting_from(report) {
            let committed = self.commit_index().min(report.committed.index);
            if parting.index() <= committed && self.is_witness(from, &report.membership, parting) {
                self.note_verdict(out, open(parting.index()));
            }
        } else if self.is_later_than(from, &report.membership, self.me.node) {
            if self.replica.known_of(from).is_some_and(|view| self.has_live_quorum(view)) {
                self.note_verdict(out, open(Verdict::WHOLE_LOG));
            } else if !report.takes_you_for_foreign {
                // The peer keeps reporting once it knows of the conflict.
                self.send_report(out, from.node, None, None);
            }
        }
    }

    /// Notes what a cluster with another ID proves, whose quorum has just confirmed that its
    /// membership is `theirs`. That cluster knows this node as `listed_as`.
    pub(crate) fn weigh_other_cluster(
        &mut self,
        out: &mut Outbox,
        witness: Peer,
        theirs: &Membership,
        listed_as: NodeId,
    ) {
        if self.has_committed_history() && self.is_later_than(witness, theirs, listed_as) {
            let fork = Verdict::WHOLE_LOG;
            self.note_verdict(out, Verdict { fork, is_accepted: false, witness: witness.node });
        }
    }

    /// Where the log of the reporter parts from ours, if it has the same lineage.
    pub(super) fn parting_from(&self, report: &Report) -> Option<Parting> {
        self.membership.history()?.parting_from(report.membership.history()?)
    }

    /// Whether the entries that a peer has committed after the fork were the group's.
    fn is_witness(&self, peer: Peer, theirs: &Membership, parting: Parting) -> bool {
        let ours = &self.membership;
        let has_changed_since = ours.last_change().index >= parting.index();
        let Some(member) = ours.members().get(&peer.node) else {
            // Either the peer was removed, or this disk is from before the peer was added.
            return !has_changed_since
                && theirs.recorded(self.me.node) == Some(self.me.incarnation);
        };
        // A replaced disk is no member, and neither is a clone that has moved to another address.
        let is_member = member.incarnation == Some(peer.incarnation)
            && theirs.members().get(&peer.node) == Some(member);
        // Old copies from before a change can elect a leader, but they're no quorum of the group.
        let is_outdated =
            has_changed_since && !has_same_voters(ours, theirs) && parting.theirs <= parting.ours;
        is_member && !is_outdated
    }

    /// Whether this disk bootstrapped its log after another disk of this node had joined the log of
    /// `peer`, whose `membership` has this node as `listed_as`.
    ///
    /// A node has one disk at a time. So if this process has run since the bootstrap, any other
    /// disk is an earlier one, whatever the clocks say. After a restart, this disk may instead be
    /// the earlier one, put back. The two cases mirror each other, and only the creation times tell
    /// them apart. A restored log has no creation time, and a recovered or forced one begins its
    /// lineage after the entries that it took over, so neither is ever the later one.
    fn is_later_than(&self, peer: Peer, membership: &Membership, listed_as: NodeId) -> bool {
        let (Some(ours), Some(theirs)) = (self.membership.history(), membership.history()) else {
            return false;
        };
        let lists_other_disk = |membership: &Membership, of: Peer| {
            membership.recorded(of.node).is_some_and(|disk| disk != of.incarnation)
        };
        // If each side lists another disk of the other, then two nodes run under one ID.
        let is_one_sided = lists_other_disk(membership, Peer { node: listed_as, ..self.me })
            && !lists_other_disk(&self.membership, peer);
        let is_in_order = self.replica.started_empty || theirs.began_at < ours.began_at;
        ours.id != theirs.id && self.has_bootstrapped(ours) && is_one_sided && is_in_order
    }

    /// Whether this replica began the log. Every other one was admitted to it.
    fn has_bootstrapped(&self, history: &History) -> bool {
        history.since.index == Verdict::WHOLE_LOG && self.replica.note.admitted_by.is_none()
    }

    /// Whether a peer has followed a leader for longer than a leader lasts without a quorum. One
    /// report isn't enough, because a process that was paused believes in a leader that is gone.
    fn has_live_quorum(&self, view: &PeerView) -> bool {
        let time_min = self.config.election_timeout_max * 3 / 2 + self.idle_time();
        view.led_since.is_some_and(|since| self.now.since(since) >= time_min)
    }

    /// Whether this replica vouches for its log: it hears a leader, and the log isn't wrong.
    pub(super) fn is_led(&self) -> bool {
        let time_max = self.config.election_timeout_min + self.idle_time();
        self.heard_leader.is_some_and(|heard| self.now.since(heard) < time_max)
            && self.has_committed_history()
            && !self.has_wrong_log()
    }

    /// How long an idle leader may be silent.
    fn idle_time(&self) -> core::time::Duration {
        self.config.idle_interval().unwrap_or_default()
    }
}

fn has_same_voters(one: &Membership, other: &Membership) -> bool {
    let has_same_disk = |node: &NodeId| one.recorded(*node) == other.recorded(*node);
    one.voters() == other.voters() && one.voters().iter().all(has_same_disk)
}
