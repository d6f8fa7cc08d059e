//! The cluster's health and its remedies, for each state that the members can be in.

use std::collections::{BTreeMap, BTreeSet};

use raft_runtime::cluster::{Member, Membership};
use raft_runtime::{Change, EntryId, NodeId, Trouble};
use serde_json::{Value, json};

use super::assessment::{Facts, assess};
use super::report::exclusion;
use super::{Report, is_quorum_cut_off};

fn node(id: u64) -> NodeId {
    NodeId::new(id).unwrap()
}

/// What `me` knows in a cluster of `size` voters, in which n1 leads and the pairs in `cuts` have no
/// connection.
fn facts(me: u64, size: u64, cuts: &[(u64, u64)]) -> Facts {
    let is_linked = |a, b| !cuts.contains(&(a, b)) && !cuts.contains(&(b, a));
    let report = |id| Report {
        term: 2,
        leader: is_linked(id, 1).then(|| "1".to_owned()),
        connected: (1..=size)
            .filter(|to| *to != id && is_linked(id, *to))
            .map(|to| to.to_string())
            .collect(),
        ..Report::default()
    };
    let responding = (1..=size).filter(|id| is_linked(me, *id));
    Facts {
        me: node(me),
        membership: Membership::bootstrap(
            (1..=size).map(|id| (node(id), Member::default())).collect(),
        ),
        reports: responding.map(|id| (node(id), report(id))).collect(),
        unhealthy: Vec::new(),
        replaced_disks: BTreeSet::new(),
        failed_links: BTreeSet::new(),
        connection_errors: BTreeMap::new(),
        names: (1..=size).map(|id| (node(id), format!("n{id}"))).collect(),
    }
}

fn summary(facts: &Facts) -> String {
    assess(facts).to_string()
}

/// What n1 knows in a cluster of three, after n2 has sent a view with these fields.
fn with_view(fields: &Value) -> Facts {
    let mut facts = facts(1, 3, &[]);
    let mut view = json!(facts.reports[&node(2)]);
    view.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    facts.reports.insert(node(2), Report::in_view(&view).unwrap());
    facts
}

#[test]
fn a_member_that_is_connected_but_cannot_be_dialed_gets_a_warning() {
    let mut facts = facts(3, 3, &[]);
    facts.connection_errors.insert(node(2), "10.0.0.2:2380: timed out".to_owned());
    let health = assess(&facts);
    assert_eq!(health.failures_tolerated, 1);
    let causes: Vec<_> = health.conditions.iter().map(|condition| &condition.cause).collect();
    assert_eq!(causes, ["n3 can't dial n2 at 10.0.0.2:2380: timed out, and depends on its calls"]);
}

#[test]
fn a_healthy_cluster_tolerates_the_loss_of_a_minority() {
    for (size, outlook) in [(1, "no more failures"), (3, "1 failure"), (5, "2 failures")] {
        let health = assess(&facts(size, size, &[]));
        assert_eq!(health.to_string(), format!("n1 is the leader. Tolerates {outlook}."));
        assert_eq!(health.conditions, []);
    }
}

#[test]
fn both_sides_of_a_partition_name_the_members_that_they_miss() {
    let cuts = [(3, 1), (3, 2)];
    for me in [1, 2] {
        let expected = "n1 is the leader. n3 is unreachable. Tolerates no more failures.";
        assert_eq!(summary(&facts(me, 3, &cuts)), expected);
    }
    let isolated = assess(&facts(3, 3, &cuts));
    assert!(
        isolated.to_string().starts_with("No quorum. n1 and n2 are unreachable. Writes need 2")
    );
    assert!(isolated.conditions[0].remedy.starts_with("start n1 and n2 or fix the network"));
}

#[test]
fn a_leader_that_has_lost_its_connections_claims_no_quorum() {
    let health = assess(&facts(1, 3, &[(1, 2), (1, 3)]));
    assert_eq!((health.has_quorum, health.leader), (false, None));
}

#[test]
fn a_leader_that_others_have_replaced_claims_no_quorum() {
    let health = assess(&with_view(&json!({ "term": 3, "leader": "3" })));
    assert!(!health.has_quorum && health.to_string().starts_with("n1 has lost the leader."));
}

#[test]
fn a_member_that_reaches_only_a_follower_does_not_report_an_outage() {
    assert!(summary(&facts(3, 3, &[(1, 3)])).starts_with("n3 has lost the leader."));
    let expected = "n1 is the leader. n3 is cut off from the leader. Tolerates no more failures.";
    assert_eq!(summary(&facts(2, 3, &[(1, 3)])), expected);
}

#[test]
fn a_broken_link_between_followers_costs_a_failure_on_every_member() {
    for me in 1..=3 {
        let health = assess(&facts(me, 3, &[(2, 3)]));
        assert_eq!((health.has_quorum, health.failures_tolerated), (true, 0), "n{me}");
        assert_eq!(health.conditions[0].cause, "n2 and n3 can't reach each other");
    }
    assert_eq!(assess(&facts(1, 5, &[(2, 3), (2, 4), (2, 5)])).failures_tolerated, 1);
}

/// Tries every set of broken links among five voters, and every set of failures that is claimed to
/// be harmless. Some survivor must still reach a quorum.
#[test]
fn no_member_claims_more_than_the_network_allows() {
    let links: Vec<(u64, u64)> = (1..=5).flat_map(|a| (1..a).map(move |b| (a, b))).collect();
    for broken in 0..1_u32 << links.len() {
        let chosen = links.iter().enumerate().filter(|(bit, _)| broken >> bit & 1 == 1);
        let cuts: Vec<_> = chosen.map(|(_, link)| *link).collect();
        let claimed = (1..=5).map(|me| assess(&facts(me, 5, &cuts)).failures_tolerated).max();
        let claimed = claimed.unwrap();
        for failed in (1..32_u32).filter(|failed| u64::from(failed.count_ones()) <= claimed) {
            let alive = || (1..=5).filter(move |id| failed >> (id - 1) & 1 == 0);
            let votes =
                |a: u64| alive().filter(|b| !cuts.contains(&(a.max(*b), a.min(*b)))).count();
            assert!(alive().any(|candidate| votes(candidate) >= 3), "{cuts:?} {failed:b}");
        }
    }
}

#[test]
fn members_that_send_no_report_are_judged_by_raft_alone() {
    let mut facts = facts(2, 3, &[]);
    facts.reports.retain(|id, _| *id == node(2));
    assert_eq!(summary(&facts), "n1 is the leader. Tolerates 1 failure.");
    facts.unhealthy = vec![node(3)];
    assert!(summary(&facts).ends_with("n3 is not responding in time. Tolerates no more failures."));
    facts.unhealthy.push(node(2));
    assert!(summary(&facts).ends_with("Writes are stalled."));
}

#[test]
fn a_connected_member_does_not_count_unless_it_takes_part() {
    let mut wiped = facts(1, 3, &[]);
    wiped.replaced_disks.insert(node(2));
    let mut silent = facts(3, 3, &[]);
    silent.reports.get_mut(&node(1)).unwrap().silent = vec!["2".to_owned()];
    let catch_up = json!({ "text": "fetching", "done": 0, "total": 9, "is_snapshot": true });
    let behind = with_view(&json!({ "catch_up": catch_up }));
    for facts in [wiped, silent, behind, with_view(&json!({ "trouble": "rolled back; wait" }))] {
        let health = assess(&facts);
        assert_eq!((health.has_quorum, health.failures_tolerated), (true, 0), "{health}");
        assert_eq!(health.conditions[0].members, ["2"], "{health}");
    }
}

#[test]
fn the_last_voter_that_accepts_writes_as_the_leader_cannot_be_spared() {
    for unfit in [json!({ "has_room": false }), json!({ "is_corrupt": true })] {
        let mut facts = with_view(&unfit);
        assert_eq!(assess(&facts).failures_tolerated, 1, "{unfit}");
        facts.reports.get_mut(&node(3)).unwrap().has_room = Some(false);
        assert_eq!(assess(&facts).failures_tolerated, 0, "{unfit}");
        assert!(!summary(&facts).contains("Writes are blocked."));
        facts.reports.get_mut(&node(1)).unwrap().has_room = Some(false);
        assert!(summary(&facts).contains("Writes are blocked."));
    }
}

#[test]
fn a_member_that_is_kept_out_blames_neither_the_network_nor_an_election() {
    let own_view = |cuts, trouble, is_empty| {
        let mut facts = facts(2, 3, cuts);
        let own = facts.reports.get_mut(&node(2)).unwrap();
        own.trouble = exclusion(&[trouble], node(2), is_empty);
        assess(&facts)
    };
    let wiped = || Trouble::NotAdmitted { holder: node(1) };
    for health in
        [own_view(&[], wiped(), true), own_view(&[], Trouble::SetBack { node: node(2) }, false)]
    {
        let [condition] = &health.conditions[..] else { panic!("{health:?}") };
        assert!(condition.cause.starts_with("n2 reports:"), "{condition}");
    }
    assert!(own_view(&[(1, 2), (1, 3)], wiped(), true).to_string().starts_with("No quorum."));
    assert!(own_view(&[], Trouble::SetBack { node: node(3) }, false).has_quorum);
}

#[test]
fn a_new_leader_neither_counts_nor_blames_followers_that_have_yet_to_respond() {
    let mut facts = facts(1, 3, &[]);
    facts.reports.get_mut(&node(1)).unwrap().unheard = vec!["2".to_owned(), "3".to_owned()];
    let expected = "n1 is the leader. n2 and n3 are catching up. Tolerates no more failures.";
    assert_eq!(summary(&facts), expected);
}

#[test]
fn the_weaker_half_of_a_joint_membership_decides() {
    let mut facts = facts(1, 5, &[(3, 1), (3, 2), (3, 4), (3, 5)]);
    let (members, old) = (facts.membership.members().clone(), [1, 2, 3].map(node).into());
    let new = members.keys().copied().collect();
    facts.membership = Membership::from_parts(EntryId::ZERO, members, new, old).unwrap();
    assert_eq!(assess(&facts).failures_tolerated, 0);
}

#[test]
fn everything_that_a_member_reports_becomes_a_condition_with_a_remedy() {
    let store =
        |bytes, is_full| json!({ "store": { "bytes": bytes, "quota": 100, "is_full": is_full } });
    let machine = |expiry, is_lost| {
        let files = json!({ "certificate_expiry": expiry, "has_unreadable_certificate": is_lost });
        json!({ "machine": files })
    };
    assert_eq!(assess(&with_view(&store(80, false))).conditions, []);
    for (fields, in_summary, in_cause) in [
        (json!({ "raised_alarms": ["NOSPACE"] }), "Writes are blocked.", "NOSPACE"),
        (json!({ "raised_alarms": ["CORRUPT"] }), "Writes are blocked.", "CORRUPT"),
        (json!({ "is_corrupt": true }), "n2 is corrupted.", "CORRUPT"),
        (json!({ "has_room": false }), "n2 is low on disk space.", "disk space"),
        (store(81, false), "The database is nearly full.", "80%"),
        (store(99, true), "Writes are blocked.", "full"),
        (json!({ "troubles": ["it hangs"] }), "n2 is reporting a problem.", "n2 reports: it hangs"),
        (json!({ "warnings": ["n3 is slow"] }), "", "n3 is slow"),
        (json!({ "backups": { "lag": 0, "failure": "denied" } }), "", "denied"),
        (json!({ "backups": { "lag": 61_000, "failure": null } }), "", "behind"),
        (machine(1000, false), "", "expires within 30 days"),
        (machine(0, false), "n2 is reporting a problem.", "has expired"),
        (machine(0, true), "n2 is reporting a problem.", "can't be read"),
    ] {
        let health = assess(&with_view(&fields));
        let [condition] = &health.conditions[..] else { panic!("{fields}: {health:?}") };
        assert!(health.to_string().contains(in_summary), "{health}");
        assert!(condition.cause.contains(in_cause) && !condition.remedy.is_empty(), "{condition}");
    }
}

#[test]
fn a_change_must_leave_a_reachable_majority() {
    let [one, two, three] = [1, 2, 3].map(|id| NodeId::new(id).unwrap());
    let member = |node| (node, Member { address: "a:1".into(), incarnation: None });
    let membership = Membership::bootstrap([one, two, three].map(member).into());
    let is_cut_off = |change| is_quorum_cut_off(&[change], &membership, &[one, two].into());
    assert!(is_cut_off(Change::Remove { node: two }));
    assert!(is_cut_off(Change::Demote { node: one }));
    assert!(!is_cut_off(Change::Remove { node: three }));
    assert!(!is_cut_off(Change::UpdateAddress { node: three, address: "b:1".into() }));
}
