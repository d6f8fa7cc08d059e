//! One call changes all groups of a node, also those that the caller does not run.

use std::sync::mpsc;

use raft_runtime::{OperationError, Progress};

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_grows_from_three_nodes_to_five_and_a_dead_node_is_drained() {
    let mut cluster = Cluster::new(5, 20).await;
    let (sender, reports) = mpsc::channel();
    let report = move |progress: &Progress| sender.send(progress.remaining).unwrap();
    let all = nodes(&[1, 2, 3, 4, 5]);
    in_time(cluster[5].rebalance(all).moves_max(8).on_progress(report)).await.unwrap();
    let reports: Vec<usize> = reports.try_iter().collect();
    assert!(
        reports.iter().any(|remaining| *remaining > 8) && reports.ends_with(&[0]),
        "{reports:?}"
    );
    assert_eq!([1, 2, 3, 4, 5].map(|id| cluster.voted_in(id).len()), [12; 5]);

    cluster.stop(2).await;
    in_time(cluster[4].drain(node(2), nodes(&[1, 3, 4, 5]))).await.unwrap();
    let counts = [1, 2, 3, 4, 5].map(|id| cluster.voted_in(id).len());
    assert_eq!((counts[1], counts.iter().sum()), (0, 60), "{counts:?}");
    for id in [1, 3, 4, 5] {
        cluster.check_numbers(id).await;
    }
    cluster.start(2).await;
    until(async || cluster[2].groups().unwrap().is_empty().then_some(())).await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drain_that_is_dropped_is_continued_by_another_node() {
    let cluster = Cluster::new(4, 10).await;
    let unseen = in_time(cluster[4].drain(node(1), nodes(&[4]))).await;
    assert!(matches!(unseen, Err(OperationError::Invalid(_))), "n4 knows no group: {unseen:?}");
    let (sender, mut reports) = tokio::sync::mpsc::unbounded_channel();
    let first = cluster[1].drain(node(1), nodes(&[4])).moves_max(2);
    let first = first.on_progress(move |progress| _ = sender.send(progress.remaining));
    tokio::select! {
        _ = first.into_future() => {}
        () = async { while reports.recv().await == Some(10) {} } => {}
    }
    for _ in 0..2 {
        in_time(cluster[3].drain(node(1), nodes(&[4]))).await.unwrap();
    }
    assert_eq!([1, 2, 3, 4].map(|id| cluster.voted_in(id).len()), [0, 10, 10, 10]);
    cluster.check_numbers(4).await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drain_never_lowers_the_number_of_replicas() {
    let cluster = Cluster::new(3, 2).await;
    let refused = in_time(cluster[1].drain(node(3), nodes(&[1, 2]))).await;
    assert_eq!(refused, Err(OperationError::NoPlace([1, 2].map(GroupId::new).into())));
    assert_eq!(cluster.voted_in(3), [1, 2]);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operation_waits_for_a_silent_node_unless_it_is_named_as_lost() {
    let mut cluster = Cluster::new(4, 2).await;
    cluster.stop(2).await;
    let (sender, mut reports) = tokio::sync::mpsc::unbounded_channel();
    let drain = || cluster[1].drain(node(3), nodes(&[4]));
    tokio::select! {
        ended = drain().on_progress(move |it| _ = sender.send(it.silent.clone())).into_future() => {
            panic!("{ended:?}");
        }
        silent = reports.recv() => assert!(silent.unwrap().contains(&node(2))),
    }
    in_time(drain().without([node(2)])).await.unwrap();
    assert_eq!(cluster.voted_in(4), [1, 2]);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_with_an_empty_disk_is_readmitted_to_all_groups() {
    for groups in [1, 12] {
        let mut cluster = Cluster::new(3, groups).await;
        cluster.check_numbers(3).await;
        cluster.wipe(3).await;
        in_time(cluster[1].readmit_node(node(3))).await.unwrap();
        // From here on no group has a quorum without the readmitted node.
        cluster.stop(1).await;
        assert_eq!(cluster.voted_in(3), (1..=groups).collect::<Vec<_>>());
        cluster.check_numbers(3).await;
        cluster.end().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_address_of_a_node_changes_in_all_groups() {
    let cluster = Cluster::new(3, 5).await;
    in_time(cluster[2].update_address(node(3), "elsewhere")).await.unwrap();
    let led = until(async || Some(cluster.led()).filter(|led| led.len() == 5)).await;
    assert!(led.iter().all(|group| group.membership.members()[&node(3)].address == "elsewhere"));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replacement_that_is_under_way_is_no_failure() {
    let cluster = Cluster::new(3, 1).await;
    let replace = async || cluster[1].replace_node(node(3), node(4), "n4").await;
    until(async || replace().await.is_empty().then_some(())).await;
    assert_eq!(replace().await, []);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_finds_the_members_and_the_leader_of_a_group_that_it_lacks() {
    let (cluster, id) = (Cluster::new(4, 1).await, GroupId::new(7));
    in_time(cluster[4].create_groups([id], nodes(&[3, 4]))).await.unwrap();
    let found =
        until(async || cluster[1].placements().await.remove(&id).filter(|it| it.leader.is_some()));
    assert_eq!(found.await.membership.voters(), &[node(3), node(4)].into());
    assert!(cluster[1].raft(id).is_none());
    cluster.end().await;
}
