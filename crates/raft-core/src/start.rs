//! What a member of `raftd` does while its disk has no entry: which ids it runs under, and whether
//! it bootstraps, joins or waits. The server and the simulator both run these rules.
//!
//! The flags give ids that may be outdated, and nodes with different ids exchange no reports. So
//! the member surveys the addresses of its flags, and those of all who call it, again and again.
//!
//! * A peer with data decides the ids. An empty peer proves nothing.
//! * Silence counts only once the member can be reached.
//! * `identity/founding.rs` has the last word on a bootstrap.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::time::Duration;

use crate::{ClusterId, NodeId};

/// The ids under which a member runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ids {
    /// The cluster, or [`NO_CLUSTER`].
    pub cluster: ClusterId,
    /// The member.
    pub node: NodeId,
    /// Whether it is an initial member. Otherwise it waits to be added.
    pub is_founder: bool,
}

/// The cluster id of a member that is not listed and has not found its cluster yet.
pub const NO_CLUSTER: ClusterId = ClusterId::new(0);

/// A member that never reaches its own address, as behind some routers, waits for this many of the
/// longest election timeouts. With the default of 2 s, that outlasts the usual caches of DNS.
const UNREACHED_TIMEOUTS: u32 = 60;

/// Members of this version call a closed port of a peer at least once in this time.
pub const CALL_INTERVAL: Duration = Duration::from_millis(500);

/// What the flags of a member say.
#[derive(Clone, Copy, Debug)]
pub struct Flags {
    /// The ids that follow from the list of initial members.
    pub ids: Ids,
    /// Whether the member may ask a cluster to add it.
    pub is_auto: bool,
    /// Whether the list has no other member, so that no election gives callers their time.
    pub is_alone: bool,
    /// The longest election timeout.
    pub timeout: Duration,
}

impl Flags {
    /// Whether a process of this age still tries to reach its own address.
    pub fn seeks_itself(&self, now: Duration) -> bool {
        now < UNREACHED_TIMEOUTS * self.timeout
    }
}

/// The answer of a peer.
#[derive(Clone, Copy, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub struct Answer {
    /// The cluster id that the peer runs under.
    pub cluster: ClusterId,
    /// Whether the peer has an entry, or does not say.
    pub has_data: bool,
    /// Whether the peer says that it has a leader.
    pub has_leader: bool,
    /// Whether the flags list the peer. Otherwise it has called.
    pub is_listed: bool,
    /// Whether the peer has the token of the flags, or is listed and does not say.
    pub has_our_token: bool,
    /// The id that the peer's cluster has for this member.
    pub our_id: Option<NodeId>,
}

/// The result of one round of questions.
#[derive(Clone, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub struct Survey {
    /// The peers that answered.
    pub answers: Vec<Answer>,
    /// Whether a peer has called that may have data and does not answer.
    pub has_silent_caller: bool,
    /// Whether a call has lately failed in TLS, as when this machine has new certificates.
    pub has_failed_call: bool,
    /// Whether a peer is silent that has answered with data and the token of the flags.
    pub has_silent_holder: bool,
    /// Whether the advertised address of the member leads to it.
    pub reaches_itself: bool,
}

/// What a member does until its next survey.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// It lets its node found the cluster, if the initial members agree.
    Bootstrap,
    /// It asks the members of this cluster to add it.
    Ask(ClusterId),
    /// It waits for a leader, or for peers to show up.
    Wait,
    /// It waits for its address to lead to it.
    WaitForAddress,
    /// It waits because its peers have data of several clusters.
    Refuse,
}

/// The decisions of one process.
#[derive(Clone, Copy, Debug, Default)]
pub struct Start {
    reached_at: Option<Duration>,
}

impl Start {
    /// Returns the ids and the next step of a member without an entry. If its `disk` has other ids,
    /// the member begins again with a blank one. `now` is the age of the process.
    pub fn decide(
        &mut self,
        now: Duration,
        flags: Flags,
        disk: Option<Ids>,
        survey: &Survey,
    ) -> (Ids, Step) {
        // Only a peer with data gives a member such ids, so the cluster is known to exist.
        let joined = disk.filter(|ids| !ids.is_founder && ids.cluster != NO_CLUSTER);
        let listed = Some(flags.ids).filter(|ids| ids.is_founder);
        let present = joined.or(listed).unwrap_or(Ids { cluster: NO_CLUSTER, ..flags.ids });
        let holders = holders(flags, present, survey);
        let Some(cluster) = holders.first().map(|holder| holder.cluster) else {
            return (present, self.step_without_holder(now, flags, present, survey));
        };
        self.reached_at = None;
        if holders.iter().any(|holder| holder.cluster != cluster) {
            return (disk.unwrap_or(present), Step::Refuse);
        }
        // A peer that is behind may have another id for this address than the others, or none. So
        // the word of a caller with a leader counts, too.
        let led = survey.answers.iter().filter(|it| it.has_leader && it.cluster == cluster);
        let known: BTreeSet<NodeId> =
            holders.iter().chain(led).filter_map(|it| it.our_id).collect();
        let node = known.get(&present.node).or_else(|| known.first()).copied();
        if (cluster, node.unwrap_or(present.node)) == (present.cluster, present.node)
            && present.is_founder
            && holders.iter().all(|holder| holder.is_listed)
        {
            // The node asks these peers itself, and may have to help them finish their founding.
            // But those of earlier versions may be empty, so they outrank no other holder.
            let is_rival = |it: &Answer| it.cluster != cluster && is_holder(flags, present, it);
            let has_rival = survey.has_silent_holder || survey.answers.iter().any(is_rival);
            return (present, if has_rival { Step::Wait } else { Step::Bootstrap });
        }
        let unknown = if flags.is_auto { Step::Ask(cluster) } else { Step::Wait };
        let joining = |node| match disk {
            Some(ids) if (ids.cluster, ids.node) == (cluster, node) => ids,
            Some(_) | None => Ids { cluster, node, is_founder: false },
        };
        match node {
            Some(node) => (joining(node), Step::Wait),
            None if are_related(cluster, present.cluster) => (joining(present.node), unknown),
            None => (disk.unwrap_or(present), unknown),
        }
    }

    /// The next step of a member that was restored and has had no leader. It waits as an empty one
    /// does, but for callers with any token, because a restore usually gets a new one.
    pub fn decide_restored(&mut self, now: Duration, flags: Flags, survey: &Survey) -> Step {
        if is_called(flags, survey) || survey.answers.iter().any(|answer| answer.has_data) {
            return Step::Wait;
        }
        self.wait_for_calls(now, flags, survey)
    }

    fn step_without_holder(
        &mut self,
        now: Duration,
        flags: Flags,
        ids: Ids,
        survey: &Survey,
    ) -> Step {
        if !ids.is_founder || is_called(flags, survey) {
            Step::Wait
        } else if flags.is_auto || flags.is_alone {
            self.wait_for_calls(now, flags, survey)
        } else {
            Step::Bootstrap
        }
    }

    /// The cluster may have grown, so its later members get time to call.
    fn wait_for_calls(&mut self, now: Duration, flags: Flags, survey: &Survey) -> Step {
        if survey.reaches_itself
            || survey.answers.iter().any(|answer| answer.is_listed)
            || !flags.seeks_itself(now)
        {
            self.reached_at.get_or_insert(now);
        }
        let wait =
            CALL_INTERVAL.max(if flags.is_auto { 2 * flags.timeout } else { Duration::ZERO });
        match self.reached_at {
            None => Step::WaitForAddress,
            Some(at) if now < at + wait => Step::Wait,
            Some(_) => Step::Bootstrap,
        }
    }
}

/// Whether a peer that may have data has shown itself, and cannot be asked.
const fn is_called(flags: Flags, survey: &Survey) -> bool {
    survey.has_silent_holder || survey.has_silent_caller || flags.is_alone && survey.has_failed_call
}

/// Whether the data of a peer may be that of this member's cluster.
fn is_holder(flags: Flags, present: Ids, peer: &Answer) -> bool {
    // Without `auto`, the operator may begin a new cluster under another token, as with etcd.
    peer.has_data
        && (flags.is_auto || are_related(peer.cluster, present.cluster) || peer.has_our_token)
}

/// The holders that are most likely of this member's cluster.
fn holders(flags: Flags, present: Ids, survey: &Survey) -> Vec<Answer> {
    let is_related = |answer: &Answer| are_related(answer.cluster, present.cluster);
    let mut holders = survey.answers.clone();
    holders.retain(|answer| is_holder(flags, present, answer));
    let mut prefer = |is_better: &dyn Fn(&Answer) -> bool| {
        if holders.iter().any(is_better) {
            holders.retain(is_better);
        }
    };
    prefer(&is_related);
    prefer(&|answer| !survey.answers.iter().any(|other| replaces(other, answer)));
    prefer(&|answer| answer.is_listed);
    prefer(&|answer| answer.has_our_token || is_related(answer));
    holders
}

/// Whether `old` seems to have been left out of a restore or a recovery that `new` took part in.
/// Such a member has no leader any more, and may still have the id of the first start.
fn replaces(new: &Answer, old: &Answer) -> bool {
    let rank = |it: &Answer| (it.has_data, it.has_leader, it.cluster.get() >> 64 != 0);
    new.cluster != old.cluster && are_related(new.cluster, old.cluster) && rank(new) > rank(old)
}

/// Whether two ids are equal for clients. A restore or a recovery changes only the upper half.
const fn are_related(one: ClusterId, other: ClusterId) -> bool {
    one.get() << 64 == other.get() << 64
}

#[cfg(test)]
mod tests;
