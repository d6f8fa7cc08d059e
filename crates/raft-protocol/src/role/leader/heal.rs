//! With [`Healing`], the leader repairs its group by the changes that an operator would ask for, so
//! all checks of `change.rs` apply.
//!
//! * It asks a member that has been silent for its report. If another disk of this history answers,
//!   and the other voters are a quorum, it readmits that disk: one at a time, at a limited rate.
//! * It gives the vote of a member that stays unhealthy to a spare that keeps up. Without a spare
//!   it takes the vote if the number of voters is even, because the quorum is smaller then.
//! * It removes no member, and counts all times anew, because an earlier leader may have been the
//!   one that was cut off.
//!
//! A node with a new disk can't ask for its own readmission, because it can't know whether another
//! process still runs on the old disk. Instead, the leader waits until the member has been silent
//! for a while, and then asks it for a fresh report. Until then, the leader's transport accepts
//! only the old disk under that member's ID.

use alloc::collections::BTreeMap;

use super::Leader;
use super::progress::Progress;
use crate::identity::report::Nonce;
use crate::outbox::Outbox;
use crate::server_state::ServerState;
use crate::{
    Change, ChangeRequest, Decision, EntryId, Healing, NodeId, Notice, Payload, Peer, Promotion,
    Time,
};

/// What a leader remembers for its repairs.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Healer {
    silent: BTreeMap<NodeId, Silence>,
    /// When each member was last readmitted, and how often in a row.
    readmitted: BTreeMap<NodeId, (Time, u32)>,
}

/// A member whose recorded disk is out of contact.
#[derive(Clone, Copy, Debug, Hash)]
struct Silence {
    since: Time,
    /// The nonce with which the leader asks for another disk, once the silence is long enough. Only
    /// a disk that ran after that can repeat it.
    nonce: Option<Nonce>,
}

/// The interval between readmissions of one member doubles at most this often.
const DOUBLINGS_MAX: u32 = 4;

impl Leader {
    /// Notes which members are silent, and asks for their disks. It is called at every heartbeat.
    pub(super) fn watch_members(&mut self, state: &mut ServerState, out: &mut Outbox) {
        let Some(healing) = state.healing() else { return };
        let (now, before) = (state.now, core::mem::take(&mut self.healer.silent));
        for node in state.peers() {
            if self.progress.get(&node).is_some_and(|it| it.is_recently_active(state)) {
                continue;
            }
            let mut silence =
                before.get(&node).copied().unwrap_or(Silence { since: now, nonce: None });
            let is_recorded = state.membership.recorded(node).is_some();
            if is_recorded && now.since(silence.since) >= healing.readmit_after {
                let nonce = *silence.nonce.get_or_insert_with(|| Nonce::draw(&mut state.rng));
                state.request_report(out, node, nonce);
            }
            self.healer.silent.insert(node, silence);
        }
        // Only a write shows a hung disk, and a change that counted on it would stop the group.
        if self.healer.silent.len() > before.len()
            && self.may_change(state)
            && state.config.idle_interval().is_none()
        {
            self.append(state, Payload::no_op(), None);
        }
        let is_asked = |(node, silence): (&NodeId, &Silence)| silence.nonce.map(|_| *node);
        if !before.iter().filter_map(is_asked).eq(self.healer.silent.iter().filter_map(is_asked)) {
            out.notice(Notice::RosterChanged);
        }
        let memory = healing.readmit_interval.saturating_mul(4 << DOUBLINGS_MAX);
        self.healer.readmitted.retain(|_, (at, _)| now.since(*at) < memory);
    }

    /// Whether the leader wants to hear from another disk of this member. Until then the transport
    /// refuses one, so that a second process under this id cannot disturb the member.
    pub(crate) fn asks_for_disk_of(&self, node: NodeId) -> bool {
        self.healer.silent.get(&node).is_some_and(|silence| silence.nonce.is_some())
    }

    /// Ends the silence of a member whose replication session begins anew.
    pub(super) fn forget_silence(&mut self, node: NodeId) {
        self.healer.silent.remove(&node);
    }

    /// Readmits the sender of a report, if it is the new disk of a silent member.
    pub(crate) fn readmit(
        &mut self,
        state: &mut ServerState,
        out: &mut Outbox,
        from: Peer,
        nonce: Nonce,
    ) {
        let Peer { node, incarnation } = from;
        let Some(healing) = state.healing() else { return };
        let asked = self.healer.silent.get(&node).filter(|silence| silence.nonce == Some(nonce));
        let Some(silence) = asked.map(|silence| state.now.since(silence.since)) else { return };
        if !state.is_other_disk(from) || self.is_in_contact(state, node) {
            return;
        }
        let must_wait = !state.may_readmit(from)
            || !state.membership.has_quorum(|voter| self.is_in_contact(state, voter))
            || self.is_another_catching_up(state, healing)
            || self.has_readmitted_lately(state, healing, node);
        mark!("readmission-waits", must_wait);
        let request = ChangeRequest::new([Change::Readmit { node, incarnation }]);
        let Some(mut target) = self.target_membership(state, &request).ok().filter(|_| !must_wait)
        else {
            return;
        };
        if !state.membership.is_voter(node) {
            // A learner keeps its plan, because an operator may have taken its vote on purpose.
            target.promotions.clone_from(&state.membership.promotions);
        }
        mark!("readmitted-by-the-leader");
        let times = self.healer.readmitted.get(&node).map_or(0, |(_, times)| *times);
        self.healer.readmitted.insert(node, (state.now, times.saturating_add(1)));
        out.decide(Decision::Readmit { node, incarnation, silence });
        let next = state.membership.toward(target);
        self.change(state, out, &next, None);
    }

    /// Whether a readmitted member is still fetching the log, and does not count as dead.
    fn is_another_catching_up(&self, state: &ServerState, healing: Healing) -> bool {
        state.membership.promotions().keys().any(|learner| {
            state.membership.recorded(*learner).is_some()
                && !self.healer.silent.contains_key(learner)
                && self
                    .unhealthy_for(state, *learner)
                    .is_some_and(|time| time < healing.exchange_after)
        })
    }

    fn has_readmitted_lately(&self, state: &ServerState, healing: Healing, node: NodeId) -> bool {
        self.healer.readmitted.iter().any(|(other, (at, times))| {
            let doublings = if *other == node { DOUBLINGS_MAX.min(*times) } else { 0 };
            state.now.since(*at) < healing.readmit_interval.saturating_mul(1 << doublings)
        })
    }

    /// Takes the vote of a member that has been unhealthy for too long, if the group then survives
    /// more failures. Returns the entry of the change.
    pub(super) fn take_vote_of_dead(
        &mut self,
        state: &mut ServerState,
        out: &mut Outbox,
    ) -> Option<EntryId> {
        let (healing, voters) = (state.healing()?, state.membership.voters());
        let times =
            voters.iter().filter_map(|node| Some((self.unhealthy_for(state, *node)?, *node)));
        let (silence, node) =
            times.max().filter(|(silence, _)| *silence >= healing.exchange_after)?;
        let spare = self.spares(state).next();
        let decision = match spare {
            Some(spare) => Decision::Exchange { node, spare, silence },
            None if voters.len() > 2 && voters.len().is_multiple_of(2) => {
                Decision::Demote { node, silence }
            }
            None => return None,
        };
        let promotion = spare.map(|node| Change::Promote { node });
        let request = ChangeRequest::new([Change::Demote { node }].into_iter().chain(promotion));
        let mut target = self.target_membership(state, &request).ok()?;
        target.promotions.insert(node, Promotion::Automatic);
        mark!("voter-exchanged", spare.is_some());
        out.decide(decision);
        let next = state.membership.toward(target);
        Some(self.change(state, out, &next, None))
    }

    /// The learners that keep up, and take the next free vote.
    fn spares(&self, state: &ServerState) -> impl Iterator<Item = NodeId> {
        let is_automatic = |node| state.membership.promotion(node) == Promotion::Automatic;
        state
            .membership
            .learners()
            .filter(move |node| is_automatic(*node) && self.keeps_up(state, *node))
    }

    /// How many spares may be promoted now. While voters are in doubt, as many spares may be their
    /// replacements, and an even number of voters would only have a larger quorum.
    pub(super) fn votes_to_give(&self, state: &ServerState) -> usize {
        let voters = state.membership.voters();
        let is_in_doubt = |node: &&NodeId| {
            self.unhealthy_for(state, **node).is_some()
                || self.is_stuck(state, **node)
                || self.progress.get(node).is_some_and(Progress::is_unreachable)
        };
        let doubts = voters.iter().filter(is_in_doubt).count();
        let spares = self.spares(state).count().min(state.votes_left(state.healing_settings()));
        if doubts == 0 || state.healing().is_none() {
            return spares;
        }
        let wanted = if spares > doubts { spares } else { spares.min(1) };
        wanted.saturating_sub(usize::from((voters.len() + wanted).is_multiple_of(2)))
    }
}

impl ServerState {
    /// The settings of healing, if the group has a history. Without one a leader cannot tell an
    /// empty disk from one with the data of another group.
    fn healing(&self) -> Option<Healing> {
        self.healing_settings().filter(|_| self.membership.history().is_some())
    }

    /// The settings of this node, or else of another member, so that every leader heals.
    pub(super) fn healing_settings(&self) -> Option<Healing> {
        let mut members = self.membership.members().keys();
        self.config.healing.or_else(|| members.find_map(|node| self.healing_of(*node)))
    }

    /// Whether this node is about to vote, and the group cannot do without another voter yet.
    pub(crate) fn awaits_vote(&self, leader: Option<NodeId>) -> bool {
        let (me, membership) = (self.me.node, &self.membership);
        if membership.voters().contains(&me) {
            return membership.is_joint() && !membership.outgoing().contains(&me)
                || membership.awaits_record(me);
        }
        let healing = leader.and_then(|it| self.healing_of(it)).or_else(|| self.healing_settings());
        membership.promotions().get(&me).is_some_and(|plan| self.is_due(*plan, healing))
    }

    fn is_due(&self, plan: Promotion, healing: Option<Healing>) -> bool {
        plan != Promotion::Automatic || self.votes_left(healing) > 0
    }

    /// How many more learners may become voters automatically.
    pub(super) fn votes_left(&self, healing: Option<Healing>) -> usize {
        let max = healing.and_then(|healing| healing.voters_max);
        max.map_or(usize::MAX, |max| max.saturating_sub(self.membership.voters().len()))
    }

    /// Whether a learner waits for its promotion, and is not merely a spare.
    pub(super) fn has_promotions(&self) -> bool {
        self.membership
            .promotions()
            .values()
            .any(|plan| self.is_due(*plan, self.healing_settings()))
    }
}

#[cfg(test)]
mod tests;
