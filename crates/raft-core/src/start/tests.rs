//! Each rule of the start, for one survey.

use alloc::vec;

use super::*;

const OWN: u128 = 7;
const RESTORED: u128 = 1 << 64 | OWN;
const FOUNDER: Ids = Ids { is_founder: true, ..joiner(OWN, 1) };
const AUTO: Flags =
    Flags { ids: FOUNDER, is_auto: true, is_alone: false, timeout: Duration::from_secs(3) };
const NEW: Flags = Flags { is_auto: false, ..AUTO };
const UNLISTED: Flags = Flags { ids: joiner(OWN, 1), ..AUTO };

const fn joiner(cluster: u128, node: u64) -> Ids {
    Ids { cluster: ClusterId::new(cluster), node: NodeId::new(node).unwrap(), is_founder: false }
}

/// A listed peer with data, which has this id for the member, or none for zero.
fn holder(cluster: u128, our_id: u64) -> Answer {
    let (cluster, our_id) = (ClusterId::new(cluster), NodeId::new(our_id));
    Answer {
        cluster,
        has_data: true,
        has_leader: false,
        is_listed: true,
        has_our_token: true,
        our_id,
    }
}

fn caller(cluster: u128, our_id: u64) -> Answer {
    Answer { is_listed: false, ..holder(cluster, our_id) }
}

fn ask(cluster: u128) -> Step {
    Step::Ask(ClusterId::new(cluster))
}

/// The decision of a member that has been within reach for long.
fn decide(flags: Flags, disk: Option<Ids>, answers: &[Answer]) -> (Ids, Step) {
    let survey = Survey { answers: answers.to_vec(), ..Survey::default() };
    Start { reached_at: Some(Duration::ZERO) }.decide(Duration::from_mins(1), flags, disk, &survey)
}

fn steps<const N: usize>(flags: Flags, survey: &Survey, seconds: [u64; N]) -> [Step; N] {
    let mut start = Start::default();
    seconds.map(|now| start.decide(Duration::from_secs(now), flags, None, survey).1)
}

#[test]
fn silence_counts_from_when_the_member_can_be_reached() {
    use Step::{Bootstrap, Wait, WaitForAddress};
    let reached = Survey { reaches_itself: true, ..Survey::default() };
    let answers = vec![Answer { has_data: false, ..holder(OWN, 1) }];
    for survey in [reached, Survey { answers, ..Survey::default() }] {
        assert_eq!(steps(AUTO, &survey, [10, 15, 16]), [Wait, Wait, Bootstrap]);
        assert_eq!(steps(NEW, &survey, [0]), [Bootstrap]);
    }
    assert_eq!(steps(AUTO, &Survey::default(), [179, 180, 186]), [WaitForAddress, Wait, Bootstrap]);
    assert_eq!(steps(NEW, &Survey::default(), [0]), [Bootstrap]);
}

#[test]
fn a_single_member_waits_for_one_call_whatever_its_flags() {
    let reached = Survey { reaches_itself: true, ..Survey::default() };
    for flags in [Flags { is_alone: true, ..NEW }, Flags { timeout: Duration::ZERO, ..AUTO }] {
        assert_eq!(steps(flags, &reached, [7, 8]), [Step::Wait, Step::Bootstrap]);
    }
}

#[test]
fn a_failed_call_holds_up_a_single_member() {
    let step = |is_alone, reaches_itself| {
        let survey = Survey { has_failed_call: true, reaches_itself, ..Survey::default() };
        steps(Flags { is_alone, ..AUTO }, &survey, [500, 999])[1]
    };
    assert_eq!([step(true, true), step(true, false)], [Step::Wait; 2]);
    assert_eq!(step(false, true), Step::Bootstrap);
}

#[test]
fn a_caller_with_data_forbids_a_bootstrap() {
    assert_eq!(decide(AUTO, Some(FOUNDER), &[caller(8, 2)]), (joiner(8, 2), Step::Wait));
    assert_eq!(decide(AUTO, Some(FOUNDER), &[caller(8, 0)]), (FOUNDER, ask(8)));
    assert_eq!(decide(AUTO, Some(FOUNDER), &[caller(OWN, 0)]), (FOUNDER, ask(OWN)));
    let silent = Survey { has_silent_caller: true, reaches_itself: true, ..Survey::default() };
    assert_eq!(steps(AUTO, &silent, [0, 999]), [Step::Wait; 2]);
    assert_eq!(steps(NEW, &silent, [0]), [Step::Wait]);
    assert_eq!(
        steps(NEW, &Survey { has_silent_holder: true, ..Survey::default() }, [0]),
        [Step::Wait]
    );
}

#[test]
fn only_a_peer_with_data_changes_the_ids_of_an_empty_member() {
    let empty = Answer { has_data: false, ..holder(8, 1) };
    for flags in [AUTO, NEW] {
        let decide = |answer| decide(flags, Some(FOUNDER), &[answer]);
        assert_eq!(decide(empty), (FOUNDER, Step::Bootstrap));
        assert_eq!(decide(holder(OWN, 1)), (FOUNDER, Step::Bootstrap));
        assert_eq!(decide(holder(OWN, 2)), (joiner(OWN, 2), Step::Wait));
        assert_eq!(decide(holder(8, 1)), (joiner(8, 1), Step::Wait));
        assert_eq!(decide(holder(RESTORED, 0)).0, joiner(RESTORED, 1));
    }
    assert_eq!(decide(NEW, None, &[holder(8, 0)]), (FOUNDER, Step::Wait));
    let stranger = |cluster| [Answer { has_our_token: false, ..holder(cluster, 0) }];
    assert_eq!(decide(NEW, None, &stranger(8)), (FOUNDER, Step::Bootstrap));
    assert_eq!(decide(AUTO, None, &stranger(8)), (FOUNDER, ask(8)));
    assert_eq!(decide(NEW, None, &stranger(RESTORED)).0, joiner(RESTORED, 1));
}

#[test]
fn a_member_keeps_the_ids_that_it_has_learned_and_not_those_of_earlier_flags() {
    let learned = joiner(8, 2);
    assert_eq!(decide(AUTO, Some(learned), &[]), (learned, Step::Wait));
    assert_eq!(decide(AUTO, Some(learned), &[holder(8, 1), holder(8, 2)]), (learned, Step::Wait));
    assert_eq!(decide(AUTO, Some(Ids { is_founder: true, ..learned }), &[]).0, FOUNDER);
    assert_eq!(decide(AUTO, Some(joiner(0, 1)), &[]).0, FOUNDER);
    assert_eq!(decide(UNLISTED, None, &[]), (joiner(0, 1), Step::Wait));
    assert_eq!(decide(UNLISTED, None, &[holder(OWN, 0)]), (joiner(0, 1), ask(OWN)));
}

#[test]
fn of_several_clusters_a_member_joins_only_one_that_stands_out() {
    let choice = |one, other| decide(AUTO, None, &[one, other]);
    assert_eq!(choice(holder(8, 1), holder(9, 1)), (FOUNDER, Step::Refuse));
    assert_eq!(choice(holder(8, 1), holder(1 << 64 | 9, 1)), (FOUNDER, Step::Refuse));
    assert_eq!(choice(holder(8, 1), holder(OWN, 1)), (FOUNDER, Step::Wait));
    let stranger = Answer { has_our_token: false, ..holder(8, 1) };
    assert_eq!(choice(stranger, holder(9, 1)).0, joiner(9, 1));
    assert_eq!(choice(caller(8, 1), holder(9, 1)).0, joiner(9, 1));
    assert_eq!(choice(holder(OWN, 1), holder(RESTORED, 1)).0, joiner(RESTORED, 1));
}

#[test]
fn a_restored_member_waits_for_its_address_and_for_callers_as_an_empty_one_does() {
    use Step::{Bootstrap, Wait, WaitForAddress};
    let steps = |flags, survey| {
        let mut start = Start::default();
        [0, 9].map(|now| start.decide_restored(Duration::from_secs(now), flags, &survey))
    };
    let reached = || Survey { reaches_itself: true, ..Survey::default() };
    let called = |by| Survey {
        answers: vec![Answer { has_our_token: false, ..caller(by, 0) }],
        ..reached()
    };
    assert_eq!(steps(NEW, reached()), [Wait, Bootstrap]);
    assert_eq!(steps(NEW, called(8)), [Wait; 2]);
    assert_eq!(steps(NEW, Survey { has_silent_caller: true, ..reached() }), [Wait; 2]);
    assert_eq!(steps(AUTO, Survey::default()), [WaitForAddress; 2]);
}

#[test]
fn a_listed_member_that_a_recovery_has_left_out_does_not_mislead_an_empty_one() {
    let choice = |one, other| decide(AUTO, None, &[one, other]);
    let led = |answer| Answer { has_leader: true, ..answer };
    let again = 2 << 64 | OWN;
    assert_eq!(choice(holder(OWN, 1), caller(RESTORED, 1)).0, joiner(RESTORED, 1));
    assert_eq!(choice(holder(RESTORED, 1), led(holder(again, 1))).0, joiner(again, 1));
    assert_eq!(choice(holder(RESTORED, 1), holder(again, 1)).1, Step::Refuse);
    let three = [holder(OWN, 1), caller(RESTORED, 1), caller(again, 1)];
    assert_eq!(decide(AUTO, None, &three).1, Step::Refuse);
    assert_eq!(choice(led(holder(OWN, 1)), caller(RESTORED, 1)).0, FOUNDER);
    assert_eq!(choice(holder(8, 1), led(caller(9, 1))).0, joiner(8, 1));
}

#[test]
fn a_listed_peer_that_went_back_to_before_this_member_does_not_hide_its_id() {
    let (listed, led) = (holder(8, 0), Answer { has_leader: true, ..caller(8, 5) });
    assert_eq!(decide(AUTO, None, &[listed, led]), (joiner(8, 5), Step::Wait));
    assert_eq!(decide(AUTO, None, &[listed, caller(8, 5)]).1, ask(8), "it may have been removed");
}
