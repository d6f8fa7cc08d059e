//! The inputs and messages of the startup decision. `raft-protocol` tests the decision itself.

use raft_host::start::Token;
use raft_runtime::ClusterId;

use super::*;
use crate::member::cluster::fixtures::*;
use crate::member::cluster::survey::Peer;

fn ids(cluster: u128, is_founder: bool) -> Ids {
    Ids { cluster: ClusterId::new(cluster), node: node(1), is_founder }
}

#[test]
fn only_a_peer_that_considered_the_lookup_has_compared_tokens() {
    let token = |peer| inputs::response(&peer, &Process::new(), node(1)).token;
    assert_eq!(token(holder(2, 8)), Token::Same);
    assert_eq!(token(holder(2, 8).with(|answer| answer.id = 0)), Token::Different);
    assert_eq!(token(holder(2, 8).with(|answer| answer.process = 0)), Token::Unknown);
    assert_eq!(token(Peer { answer: None, ..holder(2, 8) }), Token::Unknown);
}

#[test]
fn a_guessed_id_counts_only_if_another_member_has_the_present_one() {
    let guess = |other| holder(2, 9).with(|it| (it.is_guess, it.others) = (true, vec![other]));
    let id = |peer| inputs::response(&peer, &Process::new(), node(1)).our_id.map(NodeId::get);
    assert_eq!([holder(2, 9), guess(1), guess(3)].map(id), [Some(5), Some(5), None]);
}

#[test]
fn an_objection_names_what_the_member_waits_for() {
    let config = config("auto", ALONE);
    let report = Obstacle::Report { reporter: "a:1".to_owned(), suspect: "x:1".to_owned() };
    for (obstacle, if_empty, if_restored) in [
        (Obstacle::OwnAddress, "anyway 120 s after", "cannot reach itself at its peer URL"),
        (Obstacle::ExistingCluster(["a:1".to_owned()].into()), "cluster at a:1", "seen at a:1"),
        (Obstacle::SilentCluster(ClusterId::new(9)), "waiting to join cluster 9", "cluster 9"),
        (Obstacle::FailedHandshakes, "fail the TLS handshake", "fail the TLS handshake"),
        (report, "cluster at x:1", "cluster at x:1"),
    ] {
        assert!(messages::for_empty(&config, &obstacle).contains(if_empty), "{obstacle:?}");
        assert!(messages::for_restored(&config, &obstacle).contains(if_restored), "{obstacle:?}");
    }
}

#[tokio::test]
async fn existing_looks_for_its_cluster_unless_the_disk_has_learned_its_ids() {
    for (disk, looks) in [(ids(0, false), true), (ids(9, false), false)] {
        let found = identify(&config("existing", ALONE), &Process::new(), Some(disk.into())).await;
        assert_eq!(found, if looks { Err(JoinError::Alone) } else { Ok(disk.into()) });
    }
}

#[test]
fn the_data_of_a_later_member_proves_a_cluster_and_that_of_an_initial_one_does_not() {
    let config = config("auto", TWO);
    let proves = |id| proves_cluster(&config, &Trouble::NotAdmitted { holder: node(id) });
    assert_eq!([7, config.initial_member_ids()["a"].get()].map(proves), [true, false]);
}

#[tokio::test]
async fn only_a_member_that_has_joined_keeps_addresses_and_it_keeps_them_while_it_finds_none() {
    let dir = tempfile::tempdir().unwrap();
    let joined = Marker::read(dir.path(), JOINED);
    joined.set_text("a:1");
    assert!(!Marker::read(dir.path(), JOINED).is_set());
    joined.set(true).await;
    joined.set_text("a:1");
    joined.set_text("");
    assert_eq!(joined.text(), "a:1");
}

#[tokio::test]
async fn peers_hear_of_a_new_caller_at_once_and_for_as_long_as_it_holds_the_member_up() {
    let (process, caller) = (Process::new(), free_address());
    let (starter, empty) = (&process.starter, "127.0.0.1:0".to_owned());
    starter.handle_call(empty.clone(), CallerData::Absent);
    starter.handle_call(empty, CallerData::Unknown);
    starter.handle_call(caller.clone(), CallerData::Unknown);
    assert_eq!(starter.suspects(), [&*caller]);
    let config = config("new", ALONE);
    let mut peers = Peers::new(&config, &process);
    starter.identify(&mut peers, None).await.unwrap();
    assert_eq!(starter.suspects(), [caller]);
    assert!(peers.logged.is_empty(), "only a member that looks for a cluster logs the errors");
}
