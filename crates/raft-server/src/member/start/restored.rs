//! Keeps a restored member from beginning a second cluster beside members that were not stopped.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use raft_runtime::start::{CALL_INTERVAL, Flags, Ids, Step, Survey};
use raft_runtime::{ClusterId, Membership};
use tokio::time::sleep;

use super::{Starter, flags};
use crate::member::Member;
use crate::member::survey::{Peer, survey};
use crate::member::transport::member_addresses;

impl Starter {
    /// Lets a restored member begin, unless a cluster calls that can serve without it.
    pub(crate) async fn watch_restored(member: Arc<Member>) {
        let mut starter = Self { process: Arc::clone(&member.process), ..Self::new() };
        let (config, process) = (&member.config, &member.process);
        let ids = Ids { cluster: member.raft_cluster, node: member.raft.id(), is_founder: true };
        let restored = member.raft.membership().await;
        let listed = BTreeSet::from_iter(member_addresses(&restored, |node| node != ids.node));
        let flags = Flags { is_alone: listed.is_empty(), ..flags(config) };
        while member.leader() == 0 {
            let addresses = starter.addresses(config, &listed, true);
            let (mut peers, _) = survey(config, addresses, true).await;
            take_harmless_for_empty(&mut peers, ids.cluster, &restored);
            // A listed member falls silent while it is restored in its turn.
            starter.holders.clear();
            let (mut seen, _) = starter.evaluate(&peers, &listed, flags, ids.node);
            seen.reaches_itself |= !flags.is_auto;
            let step = starter.rules.decide_restored(starter.began.elapsed(), flags, ids, &seen);
            if step == Step::Bootstrap {
                break;
            }
            *process.objection.lock() = objection(step, &seen, flags.is_alone)
                .map(|cause| format!("this member was restored, but {cause}"));
            sleep(CALL_INTERVAL).await;
        }
        *process.objection.lock() = None;
        member.raft.allow_founding();
    }
}

/// Passes over the peers that were restored together with this member, and those whose cluster has
/// no quorum without the restored machines, such as a forgotten spare.
fn take_harmless_for_empty(
    peers: &mut BTreeMap<String, Peer>,
    cluster: ClusterId,
    restored: &Membership,
) {
    let is_ours = |peer: &Peer| {
        peer.identity.cluster == cluster
            && restored.members().contains_key(&peer.identity.peer.node)
    };
    let mut taken = member_addresses(restored, |_| true);
    taken.retain(|at| peers.get(at).is_none_or(|peer| is_ours(peer) || !peer.may_have_data()));
    for peer in peers.values_mut() {
        // Earlier versions do not name their voters.
        let voters = peer.answer.as_ref().map(|it| &it.voters).filter(|it| !it.is_empty());
        let lacks_quorum = voters.is_some_and(|voters| {
            2 * voters.iter().filter(|at| taken.contains(at)).count() >= voters.len()
        });
        if is_ours(peer) || lacks_quorum {
            peer.answer.get_or_insert_default().is_empty = true;
        }
    }
}

/// What the member waits for. Its node names the other restored members itself.
fn objection(step: Step, seen: &Survey, is_alone: bool) -> Option<&'static str> {
    if seen.has_silent_caller || seen.answers.iter().any(|it| it.has_data && !it.is_listed) {
        Some(
            "members with other data call it, which the log names: to go on from the backup, stop \
             them and restart this one; to join them, start it with an empty directory",
        )
    } else if !is_alone {
        None
    } else if seen.has_failed_call {
        Some("calls at its peer port fail in TLS: stop the callers, which the log names")
    } else {
        (step == Step::WaitForAddress).then_some(
            "its peer URL does not lead to it, so a cluster that exists could not call it: correct \
             the URL, or start it with --initial-cluster-state=new",
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::member::fixtures::*;
    use crate::member::start::answer_of;

    /// Whether `b` waits for this peer, after it was restored with `a` as cluster 9.
    fn is_awaited(peer: Peer, voters: &str, at_a: Option<Peer>) -> bool {
        let peer = peer.with(|it| it.voters = voters.chars().map(|it| format!("{it}:1")).collect());
        let mut peers = BTreeMap::from([("c:1".to_owned(), peer)]);
        peers.extend(at_a.map(|peer| ("a:1".to_owned(), peer)));
        take_harmless_for_empty(&mut peers, ClusterId::new(9), &members(&[(1, "b:1"), (2, "a:1")]));
        peers["c:1"].may_have_data()
    }

    #[test]
    fn an_old_member_is_awaited_if_its_cluster_may_have_a_quorum_without_the_restored_ones() {
        let waits = |voters| is_awaited(holder(3, 8), voters, None);
        assert_eq!(["abcde", "abcd", "bcd", ""].map(waits), [true, false, true, true]);
        let empty = holder(2, 8).with(|it| it.is_empty = true);
        let waits = |at_a| is_awaited(holder(3, 8), "abc", Some(at_a));
        assert_eq!([holder(2, 8), holder(2, 9), empty].map(waits), [true, false, false]);
        assert!(is_awaited(holder(3, 9), "", None) && !is_awaited(holder(2, 9), "", None));
    }

    #[test]
    fn an_objection_names_only_what_holds_the_member_up() {
        let text = |step, seen, is_alone| objection(step, &seen, is_alone).unwrap_or_default();
        let from = |is_listed| Survey {
            answers: vec![answer_of(&holder(3, 8), is_listed, node(1))],
            ..Survey::default()
        };
        assert!(text(Step::Wait, from(false), false).contains("other data"));
        assert!(text(Step::WaitForAddress, Survey::default(), true).contains("peer URL"));
        let failed = Survey { has_failed_call: true, ..Survey::default() };
        assert!(text(Step::Wait, failed, true).contains("TLS"));
        assert_eq!(text(Step::WaitForAddress, from(true), false), "");
        assert_eq!(text(Step::Wait, Survey::default(), true), "");
    }
}
