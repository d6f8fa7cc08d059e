//! What proves a log wrong, what doesn't, and how a verdict spreads and ends.

use super::*;
use crate::codec::{decode_membership, encode_membership};
use crate::{HardState, Payload, ProposeError, ReadError, ReadMode, Ticket};

/// A replica that has committed the entries up to `last` under these leaders.
fn disk_of(members: Membership, firsts: &[EntryId], last: EntryId) -> Restored {
    let changed = members.id();
    Restored {
        hard_state: HardState { term: last.term, voted_for: None, commit: last.index },
        terms: firsts.iter().map(|first| (first.index, first.term)).collect(),
        last,
        memberships: alloc::vec![members.led(7, firsts).brought_by(changed)],
        ..Restored::default()
    }
}

/// Node 1 after its second leader has replaced the entries from 3 on.
fn lacking(members: Membership) -> ServerState {
    started(disk_of(members, &[at(1, 1), at(3, 3)], at(6, 3)))
}

/// The report of a member that has other entries from 3 on, which its own leader wrote.
fn of_own_leader(members: Membership) -> Report {
    started(disk_of(members, &[at(1, 1), at(3, 2)], at(4, 2))).report()
}

fn stops(mut state: ServerState, from: Peer, report: &Report) -> bool {
    state.hears(from, report);
    state.is_stopped()
}

fn stopped() -> ServerState {
    let mut state = lacking(group(3));
    state.hears(peer(2), &member().report());
    state
}

/// The disk of node 1 after it has written its note.
fn with_note_of(state: &mut ServerState) -> Restored {
    let note = decode_membership(encode_membership(&state.take_note().unwrap())).unwrap();
    assert_ne!(note.id(), EntryId::ZERO, "the storage would refuse it");
    Restored { created: Some(note), ..disk_of(group(3), &[at(1, 1), at(3, 3)], at(6, 3)) }
}

/// The evidence for node 1 from a member of `lineage` that has committed entry 9. Its last
/// membership change is the entry `changed`.
fn evidence_of(members: Membership, lineage: u128, changed: u64) -> Option<GrowthEvidence> {
    let membership = members.led(lineage, &[at(1, 1), at(3, 2)]).brought_by(at(changed, 2));
    let evidence = GrowthEvidence::new(crate::GroupId::ZERO, &membership, Index::new(9), n(1))?;
    Some(GrowthEvidence::decode(evidence.encode()).unwrap())
}

#[test]
fn a_refused_caller_stops_only_a_sole_voter_whose_log_lacks_a_committed_change() {
    let is_stopped_by = |members: Membership, evidence: Option<GrowthEvidence>| {
        let mut state = lacking(members.brought_by(at(2, 1)));
        state.weigh_growth(&mut Outbox::default(), n(3), &evidence.unwrap());
        state.is_stopped()
    };
    assert!(is_stopped_by(group(1), evidence_of(group(3), 7, 5)));
    assert!(!is_stopped_by(group(1), evidence_of(group(3), 7, 1)), "the caller was removed");
    assert!(!is_stopped_by(group(1), evidence_of(group(3), 8, 5)), "it doesn't know the lineage");
    assert!(!is_stopped_by(group(2), evidence_of(group(3), 7, 5)), "node 1 may just be behind");
    let with_other_disk = group(3).recording(1, Some(new_disk(1)));
    assert!(!is_stopped_by(group(1), evidence_of(with_other_disk, 7, 5)));
    assert_eq!(evidence_of(group(3), 7, 10), None, "the change may yet be undone");
}

#[test]
fn old_copies_of_removed_members_do_not_stop_the_voter_that_remained() {
    let mut state = lacking(group(1).brought_by(at(4, 3)));
    state.weigh_growth(&mut Outbox::default(), n(3), &evidence_of(group(3), 7, 5).unwrap());
    assert!(!state.is_stopped());
}

#[test]
fn a_sole_voter_whose_log_was_kept_is_not_stopped_by_later_changes_of_the_other_side() {
    let (mut state, mut out) = (lacking(group(1).brought_by(at(1, 1))), Outbox::default());
    state.weigh_growth(&mut out, n(2), &evidence_of(group(3), 7, 5).unwrap());
    assert!(state.keep_log(&mut out));
    state.weigh_growth(&mut out, n(3), &evidence_of(group(3), 7, 8).unwrap());
    assert!(!state.is_stopped());
}

#[test]
fn only_a_commit_that_contradicts_ours_proves_a_loss() {
    let with = |committed| Report { committed, ..member().report() };
    assert!(stops(lacking(group(3)), peer(2), &with(at(3, 1))));
    assert!(!stops(lacking(group(3)), peer(2), &with(at(2, 1))), "an old copy is only behind");
    assert!(stops(lacking(group(3)), peer(2), &of_own_leader(group(3))));
    let mut uncommitted = disk_of(group(3), &[at(1, 1), at(3, 3)], at(6, 3));
    uncommitted.hard_state.commit = Index::new(2);
    assert!(!stops(started(uncommitted), peer(2), &with(at(3, 1))));
}

#[test]
fn a_removed_or_replaced_disk_and_a_moved_clone_prove_nothing() {
    let shrunk = group(2).brought_by(at(4, 3));
    assert!(!stops(lacking(shrunk), peer(3), &member().report()));
    assert!(!stops(lacking(group(3)), new_disk(2), &member().report()));
    let mut moved = group(3);
    moved.members.get_mut(&n(2)).unwrap().address = "elsewhere".into();
    assert!(!stops(lacking(group(3)), peer(2), &of_own_leader(moved)));
}

#[test]
fn voters_from_before_a_change_prove_a_loss_only_under_a_common_leader() {
    let grown = || lacking(group(5).brought_by(at(4, 3)));
    assert!(!stops(grown(), peer(2), &of_own_leader(group(3))));
    assert!(stops(grown(), peer(2), &member().report()));
    let with_learner = lacking(group(4).demoted(4).brought_by(at(4, 3)));
    assert!(stops(with_learner, peer(2), &of_own_leader(group(3))));
}

#[test]
fn a_member_that_an_old_disk_does_not_know_proves_that_disk_wrong() {
    let grown = || group(3).brought_by(at(4, 2));
    assert!(stops(lacking(group(1)), peer(2), &of_own_leader(grown())));
    let restored_again = grown().recording(1, Some(new_disk(1)));
    assert!(!stops(lacking(group(1)), peer(2), &of_own_leader(restored_again)));
}

#[test]
fn a_stopped_replica_refuses_callers_even_after_a_restart() {
    let restored = with_note_of(&mut stopped());
    let mut node = RaftNode::new(config(), peer(1).incarnation, restored, Time::ZERO).unwrap();
    assert_eq!(node.troubles(), [Trouble::MissingWrites { holder: n(2) }]);
    assert!(node.troubles()[0].stops_serving());
    let (payload, ticket) = (Payload::command(bytes::Bytes::new()), Ticket::new(1));
    assert_eq!(node.propose(Time::ZERO, payload, ticket), Err(ProposeError::Stopped));
    assert_eq!(node.read(Time::ZERO, ReadMode::Linearizable, ticket), Err(ReadError::Stopped));
    assert!(node.keep_log(Time::ZERO) && !node.keep_log(Time::ZERO));
    assert!(!started(with_note_of(node.server_mut())).is_stopped());
}

#[test]
fn a_verdict_spreads_only_to_replicas_that_have_committed_the_same_fork() {
    let report = stopped().report();
    assert!(stops(lacking(group(3)), peer(3), &report));
    let behind = started(disk_of(group(3), &[at(1, 1)], at(2, 1)));
    assert!(!stops(behind, peer(3), &report));
    let other_side = started(disk_of(group(3), &[at(1, 1), at(3, 2)], at(4, 2)));
    assert!(!stops(other_side, new_disk(3), &report));
}

#[test]
fn a_decision_outlasts_its_witness_and_old_verdicts_but_not_a_later_loss() {
    let mut decided = stopped();
    assert_eq!(receivers(|out| decided.keep_log(out)), [2, 3]);
    assert!(!stops(stopped(), peer(3), &decided.report()));
    assert!(!stops(decided.clone(), peer(3), &stopped().report()));
    assert!(!stops(decided.clone(), peer(2), &member().report()));
    let later = started(disk_of(group(3), &[at(1, 1), at(3, 3), at(5, 4)], at(5, 4)));
    let mut state = decided;
    state.weigh(&mut Outbox::default(), peer(3), &later.report());
    assert!(state.is_stopped());
}

#[test]
fn a_wrong_state_is_stored_but_does_not_spread() {
    let mut state = lacking(group(3));
    state.mark_state_wrong();
    assert!(!stops(lacking(group(3)), peer(3), &state.report()));
    let mut state = started(with_note_of(&mut state));
    assert_eq!(state.troubles(true), [Trouble::WrongState]);
    assert!(!state.is_fit_to_lead() && state.keep_log(&mut Outbox::default()));
    assert!(!state.is_stopped());
}

#[test]
fn a_dispute_is_stored_until_it_is_settled_and_stops_nothing() {
    let mut state = lacking(group(3));
    let (peer, index) = (peer(2).node, Index::new(5));
    let dispute = Some(crate::Dispute { peer, index });
    state.set_dispute(dispute);
    let mut state = started(with_note_of(&mut state));
    assert_eq!(state.dispute(), dispute);
    assert!(state.replica.note.admitted_by.is_none());
    assert!(!state.is_stopped());
    state.set_dispute(None);
    assert_eq!(started(with_note_of(&mut state)).dispute(), None);
}

#[test]
fn a_note_without_findings_has_only_the_flags_that_the_last_release_reads() {
    let note = encode_membership(&diverged().take_note().unwrap());
    assert_eq!((note[0], note[note.len() - 1]), (2, 8));
}

fn created_at(mut members: Membership, seconds: u64) -> Membership {
    Arc::make_mut(members.history.as_mut().unwrap()).began_at = seconds;
    members
}

/// Node 1 alone, in a log that it began at second 100.
fn bootstrapped(is_same_process: bool) -> ServerState {
    let mut state = member_of(created_at(group(1), 100));
    state.replica.started_empty = is_same_process;
    state
}

/// A follower of another lineage, which lists another disk of node 1.
fn of_other_cluster(seconds: u64) -> Report {
    let members = group(3).recording(1, Some(new_disk(1))).led(8, &[at(1, 1)]);
    Report { is_led: true, ..member_of(created_at(members, seconds)).report() }
}

fn is_second(mut state: ServerState, report: &Report) -> bool {
    assert!(!state.hears(peer(2), report) && !state.is_stopped(), "one report proves nothing");
    state.at_millis(1500).hears(peer(2), report);
    state.troubles(true) == [Trouble::SecondCluster { peer: n(2) }]
}

#[test]
fn only_a_live_cluster_that_lists_another_disk_stops_a_second_one() {
    let original = of_other_cluster(50);
    assert!(is_second(bootstrapped(true), &original));
    assert!(!is_second(bootstrapped(true), &Report { is_led: false, ..original }));
    assert!(!is_second(bootstrapped(true), &Report { is_led: true, ..foreign() }));
}

#[test]
fn clocks_matter_only_if_the_earlier_disk_may_have_been_put_back() {
    assert!(is_second(bootstrapped(true), &of_other_cluster(150)));
    assert!(is_second(bootstrapped(false), &of_other_cluster(50)));
    assert!(!is_second(bootstrapped(false), &of_other_cluster(150)));
}

#[test]
fn a_restored_forced_or_joined_replica_is_never_the_second() {
    let original = of_other_cluster(50);
    let restored = group(1).restored_from(HistoryId::new(7), at(1, 1));
    assert!(!is_second(member_of(restored), &of_other_cluster(0)));
    let forced = created_at(group(1).led(7, &[at(3, 1)]), 100);
    assert!(!is_second(member_of(forced), &original));
    let mut joined = bootstrapped(true);
    joined.replica.note.admitted_by = joined.membership.history.clone();
    assert!(!is_second(joined, &original));
}

#[test]
fn a_cluster_with_another_id_stops_a_second_one_by_the_same_rule() {
    let stops = |mut state: ServerState, theirs: &Membership, listed_as| {
        state.weigh_other_cluster(&mut Outbox::default(), peer(2), theirs, n(listed_as));
        state.is_stopped()
    };
    let (original, later) = (of_other_cluster(50).membership, of_other_cluster(150).membership);
    assert!(stops(bootstrapped(true), &original, 1) && stops(bootstrapped(false), &original, 3));
    assert!(!stops(bootstrapped(true), &original, 4), "it doesn't list this member");
    assert!(!stops(bootstrapped(false), &later, 1));
    let restored = group(1).restored_from(HistoryId::new(7), at(1, 1));
    assert!(!stops(member_of(restored), &original, 1));
}

#[test]
fn a_cluster_that_reuses_the_ids_of_running_members_does_not_stop_them() {
    let mut original = member_of(group(3).recording(2, Some(new_disk(2))));
    original.replica.started_empty = true;
    assert!(!is_second(original, &of_other_cluster(150)));
}

#[test]
fn a_stranger_is_no_trouble_of_a_replica_that_has_a_leader() {
    let mut state = member();
    state.hears(peer(4), &foreign());
    assert_eq!(state.troubles(true), []);
    assert!(matches!(state.troubles(false)[..], [Trouble::TwoHistories { .. }]));
}
