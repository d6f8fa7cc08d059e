//! Peers that send no report, and groups without a history.

use super::*;
use crate::InstallSnapshot;

/// The state after node 2 has answered in this term that it has no report.
fn beside_old_peer(mut state: ServerState, term: u64) -> ServerState {
    state.on_no_report(peer(2), Term::new(term), Some(state.replica.nonce));
    state
}

/// Whether a founder takes node 2 for empty, and whether for a holder of data.
fn opinion(state: &ServerState) -> (bool, bool) {
    (!state.missing_founders().contains(&n(2)), state.holder_of_data().is_some())
}

#[test]
fn an_old_peer_with_a_term_has_data_until_it_campaigns_with_an_empty_log() {
    let after = |mut state: ServerState, last| {
        state.note_signs_of_data(&pre_vote(2, last));
        opinion(&state)
    };
    let (mut with_term, mut current) = (beside_old_peer(founder(), 1), founder());
    assert_eq!(opinion(&beside_old_peer(founder(), 0)), (true, false));
    assert_eq!(opinion(&with_term), (false, true));
    assert_eq!(after(with_term.clone(), EntryId::ZERO), (true, false));
    assert_eq!(after(with_term.clone(), at(1, 1)), (false, true));
    with_term.replica.on_unreachable(n(2), Time::ZERO);
    assert_eq!(after(with_term, EntryId::ZERO), (false, true), "the request may be old");
    assert_eq!(after(founder(), EntryId::ZERO), (false, false));
    assert_eq!(after(founder(), at(1, 1)), (false, true));
    current.is_answered(peer(2), &founder().report());
    assert_eq!(after(current, at(1, 1)), (true, false), "a report counts for more");
}

#[test]
fn an_old_leader_is_followed_until_a_history_is_committed() {
    let floor = |state, committed| {
        let snapshot = old_group().in_snapshot(at(committed, 1));
        let body = Body::InstallSnapshot(InstallSnapshot { snapshot, round: Round::ZERO });
        let mut state = beside_old_peer(state, 1);
        state.follows(peer(2), Term::new(1), Epoch::ZERO, &body).then(|| state.replica.floor())
    };
    assert_eq!(floor(member(), 9), None);
    assert_eq!(floor(member_of(old_group()), 9), Some(EntryId::ZERO));
    assert_eq!(floor(founder(), 9), Some(at(9, 1)));
    assert_eq!(floor(founder(), 0), Some(EntryId::ZERO));
}

#[test]
fn a_founding_is_unfinished_only_if_it_left_entries_and_no_sign_of_another_disk() {
    let begun = |group| Report { committed: EntryId::ZERO, ..member_of(group).report() };
    let end = |report, term_of_old_peer| {
        let mut state = beside_old_peer(founder(), term_of_old_peer);
        state.is_answered(peer(3), &report);
        state.unfinished_founding()
    };
    assert_eq!(end(begun(old_group()), 0), Some(at(5, 1)));
    assert_eq!(end(begun(old_group()), 1), None);
    assert_eq!(end(begun(old_group().recording(1, Some(new_disk(1)))), 0), None);
    assert_eq!(end(founder().report(), 0), None);
}

#[test]
fn a_history_begins_only_when_the_recorded_disk_of_every_member_accepts_it() {
    let upgraded = || member_of(old_group()).report();
    let beside = |from, report| {
        let mut state = member_of(old_group());
        state.is_answered(peer(2), &upgraded());
        state.is_answered(from, &report);
        let mut begins = false;
        let asked = receivers(|out| begins = state.all_accept_history(out));
        (begins, asked.len())
    };
    assert_eq!(beside(peer(3), upgraded()), (true, 0));
    assert_eq!(beside(new_disk(3), upgraded()), (false, 1));
    assert_eq!(beside(peer(3), Report { accepts_history: false, ..upgraded() }), (false, 0));
    assert_eq!(beside(peer(3), foreign()), (false, 0));
}
