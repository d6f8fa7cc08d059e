//! Operations that meet, and nodes that were away during one.

use raft_core::Checksum;
use raft_host::planner::Fact;
use raft_runtime::port::{Bytes, EntryId, FatalError, SnapshotError, SnapshotSource, StateMachine};
use raft_runtime::{Encoding, GroupState, Operation, OperationError, TypedStateMachine};
use raft_storage::Storage as _;

use super::recovery::backup;
use super::*;

const ID: GroupId = GroupId::new(1);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deleted_group_stays_deleted_when_a_member_returns_and_its_copy_brings_it_back() {
    let mut cluster = Cluster::new(3, 2).await;
    cluster.read(3, 1).await;
    cluster.stop(3).await;
    cluster.write(1, 1, "last").await;
    in_time(cluster[1].delete_group(ID).without([node(3)])).await.unwrap();
    cluster.start(3).await;
    in_time(cluster[3].recover()).await.unwrap();
    in_time(cluster[3].create_groups([ID], nodes(&[1, 2, 3]))).await.unwrap();
    for member in 1..=3 {
        until(async || (cluster.disks.groups(member) == [GroupId::new(2)]).then_some(())).await;
    }

    let copy = cluster[1].discarded().unwrap().pop().unwrap();
    let state = copy.load(TypedStateMachine::new(Word::default())).unwrap();
    in_time(cluster[1].restore_group(copy.group, nodes(&[1, 2, 3]), state)).await.unwrap();
    assert_eq!(cluster.read(3, 1).await, "last");
    copy.delete().unwrap();
    assert!(cluster[1].discarded().unwrap().is_empty());
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_keeps_a_copy_of_what_it_replaces_unless_the_caller_wants_none() {
    let cluster = Cluster::new(3, 1).await;
    let restore = || cluster[1].restore_group(ID, nodes(&[1, 2, 3]), backup("saved"));
    let copies = || [1, 2, 3].map(|member| cluster[member].discarded().unwrap().len());
    in_time(restore().without_copies()).await.unwrap();
    assert_eq!(copies(), [0; 3]);
    in_time(restore()).await.unwrap();
    assert_eq!(copies(), [1; 3]);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_is_added_with_a_majority_and_an_id_in_use_begins_no_second_group() {
    let (mut cluster, new) = (Cluster::new(4, 1).await, GroupId::new(2));
    in_time(cluster[1].create_groups([ID], nodes(&[4]))).await.unwrap();
    assert!(cluster.disks.groups(4).is_empty());
    cluster.stop(3).await;
    in_time(cluster[1].add_groups([new], nodes(&[1, 2, 3]))).await.unwrap();
    in_time(cluster[4].add_groups([ID, new, GroupId::new(3)], nodes(&[1, 2, 3]))).await.unwrap();
    cluster.write(2, 2, "new").await;
    cluster.start(3).await;
    assert_eq!(cluster.read(3, 2).await, "new");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_with_the_part_of_a_split_is_refused_until_the_new_group_is_deleted() {
    let (cluster, new) = (Cluster::new(3, 1).await, GroupId::new(9));
    cluster.write(1, 1, "headtail").await;
    in_time(cluster[1].split(ID, new, "tail")).await.unwrap();
    let restore = || cluster[2].restore_group(ID, nodes(&[1, 2, 3]), backup("headtail"));
    let refused = in_time(restore()).await;
    assert!(
        matches!(&refused, Err(OperationError::Invalid(it)) if it.contains("belongs to group 9"))
    );
    assert_eq!(cluster.read(3, 1).await, "head");
    in_time(cluster[1].delete_group(new)).await.unwrap();
    in_time(restore()).await.unwrap();
    assert_eq!(cluster.read(3, 1).await, "headtail");
    let second = in_time(cluster[2].restore_group(new, nodes(&[1, 2, 3]), backup("tail"))).await;
    assert_eq!(second, Err(OperationError::Conflict(vec![new])));
    assert!(cluster[2].raft(new).is_none());

    // The keys go to a third group, and the first one is restored without them.
    in_time(cluster[1].split(ID, GroupId::new(10), "tail")).await.unwrap();
    in_time(cluster[2].restore_group(ID, nodes(&[1, 2, 3]), backup("head"))).await.unwrap();
    let again = || cluster[2].restore_group(new, nodes(&[1, 2, 3]), backup("tail"));
    assert!(in_time(again()).await.is_err() && cluster[2].raft(new).is_none());
    in_time(cluster[1].delete_group(GroupId::new(10))).await.unwrap();
    in_time(again()).await.unwrap();
    assert_eq!(cluster.read(3, 9).await, "tail");
    in_time(cluster[1].split(ID, new, "tail")).await.unwrap();
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_that_would_split_at_the_same_place_is_refused() {
    let (cluster, new) = (Cluster::new(1, 1).await, GroupId::new(9));
    cluster.write(1, 1, "headtail").await;
    in_time(cluster[1].split(ID, new, "tail")).await.unwrap();
    // This word has none of the new group's data, but it would split at the same place.
    let restore = || cluster[1].restore_group(ID, nodes(&[1]), backup("cocktail"));
    assert!(matches!(in_time(restore()).await, Err(OperationError::Invalid(_))));
    assert_eq!([cluster.read(1, 1).await, cluster.read(1, 9).await], ["head", "tail"]);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_majority_of_a_replaced_history_stops_when_it_returns() {
    let mut cluster = Cluster::new(4, 1).await;
    for member in [2, 3] {
        cluster.read(member, 1).await;
        cluster.stop(member).await;
    }
    let restore = cluster[1].restore_group(ID, nodes(&[1, 4]), backup("saved"));
    in_time(restore.without([node(2), node(3)])).await.unwrap();
    for member in [2, 3] {
        cluster.start(member).await;
        let has_stopped = || matches!(cluster[member].list()[0].state, GroupState::Stopped { .. });
        until(async || has_stopped().then_some(())).await;
    }
    assert_eq!(cluster.read(4, 1).await, "saved");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_node_finds_the_groups_that_have_moved_away_from_its_peers() {
    let cluster = Cluster::new(6, 2).await;
    in_time(cluster[1].rebalance(nodes(&[1, 2, 3, 4, 5, 6]))).await.unwrap();
    for member in 1..=6 {
        until(async || (cluster[member].placements().await.len() == 2).then_some(())).await;
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recovery_waits_for_the_nodes_to_which_a_group_may_have_moved() {
    let mut cluster = Cluster::new(5, 1).await;
    cluster.read(3, 1).await;
    cluster.stop(3).await;
    let lead = until(async || cluster[1].raft(ID)).await;
    in_time(lead.remove_member(node(3))).await.unwrap();
    for (old, new) in [(1, 4), (2, 5)] {
        in_time(cluster[1].drain(node(old), nodes(&[new]))).await.unwrap();
        until(async || cluster[old].list().is_empty().then_some(())).await;
    }
    cluster.write(4, 1, "moved").await;
    cluster.stop(4).await;
    cluster.stop(5).await;
    cluster.start(3).await;
    await_silence(cluster[3].recover(), 4).await;
    cluster.start(4).await;
    cluster.start(5).await;
    assert_eq!(cluster.read(5, 1).await, "moved");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_group_of_a_second_split_stops_after_a_restore_and_its_node_is_not_drained() {
    let (mut cluster, [new, newest]) = (Cluster::new(2, 0).await, [8, 9].map(GroupId::new));
    in_time(cluster[2].create_groups([ID], nodes(&[2]))).await.unwrap();
    in_time(cluster[2].create_groups([GroupId::new(2)], nodes(&[1, 2]))).await.unwrap();
    cluster.write(2, 1, "abc").await;
    in_time(cluster[2].split(ID, new, "bc")).await.unwrap();
    in_time(cluster[2].split(new, newest, "c")).await.unwrap();
    in_time(cluster[2].restore_group(newest, nodes(&[2]), backup("c"))).await.unwrap();
    cluster[1].placements().await;
    cluster.stop(2).await;
    in_time(cluster[1].restore_group(ID, nodes(&[1]), backup("abc")).without([node(2)]))
        .await
        .unwrap();
    cluster.start(2).await;
    until(async || cluster[2].raft(newest).is_none().then_some(())).await;
    let drained = in_time(cluster[1].drain(node(2), nodes(&[1]))).await;
    assert!(matches!(&drained, Err(OperationError::Conflict(it)) if it.contains(&newest)));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_that_was_restored_and_deleted_is_not_recovered_from_a_node_that_was_away() {
    for members in [&[1, 2][..], &[1]] {
        let mut cluster = Cluster::new(3, 1).await;
        cluster.read(3, 1).await;
        cluster.stop(3).await;
        for member in [1, 2] {
            cluster.stop(member).await;
            std::fs::remove_dir_all(cluster.path(member)).unwrap();
        }
        for member in [1, 2] {
            cluster.start(member).await;
        }
        in_time(cluster[1].restore_group(ID, nodes(members), backup("saved"))).await.unwrap();
        match members {
            [_] => cluster[1].remove(ID).await.unwrap(),
            _ => in_time(cluster[1].delete_group(ID)).await.unwrap(),
        }
        cluster.start(3).await;
        assert_eq!(in_time(cluster[3].recover()).await, Err(OperationError::Conflict(vec![ID])));
        cluster.end().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn groups_are_deleted_while_they_elect_their_first_leaders() {
    let (cluster, ids) = (Cluster::new(3, 0).await, (1..=12).map(GroupId::new));
    in_time(cluster[1].create_groups(ids.clone(), nodes(&[1, 2, 3]))).await.unwrap();
    let deletions: tokio::task::JoinSet<_> =
        ids.map(|id| cluster[1].delete_group(id).into_future()).collect();
    assert_eq!(in_time(deletions.join_all()).await, vec![Ok(()); 12]);
    cluster.end().await;
}

/// A state that would misread the commands of a [`Word`].
#[derive(Clone, Default, Hash, Serialize, Deserialize)]
struct Number(u8);

impl State for Number {
    type Command = bool;
    type Answer = ();
    const ENCODING: Encoding = Encoding::Compact;
    fn apply(&mut self, _: bool) {}
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_node_compares_the_types_of_each_group_that_it_joins() {
    let (mut cluster, ids) = (Cluster::empty(), [1, 2].map(GroupId::new));
    let first = cluster.builder(1).start_groups(|group| match group.id() {
        ID => group.state(Word::default()),
        _ => group.state(Number::default()),
    });
    cluster.hosts.insert(1, first.await.unwrap());
    cluster.start(2).await;
    for id in ids {
        in_time(cluster[1].create_groups([id], nodes(&[1]))).await.unwrap();
        until(async || cluster[1].raft(id)?.add_member(node(2), "n2").await.ok()).await;
        cluster.read(2, 1).await;
    }
    until(async || (cluster[2].counts().stopped == 1).then_some(())).await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_restore_of_a_group_that_was_split_off_waits_for_the_node_of_the_old_group() {
    let (mut cluster, new) = (Cluster::new(2, 0).await, GroupId::new(9));
    in_time(cluster[2].create_groups([ID], nodes(&[2]))).await.unwrap();
    in_time(cluster[2].create_groups([GroupId::new(2)], nodes(&[1]))).await.unwrap();
    cluster.write(2, 1, "ab").await;
    in_time(cluster[2].split(ID, new, "b")).await.unwrap();
    in_time(cluster[2].delete_group(new)).await.unwrap();
    cluster[1].placements().await;
    cluster.stop(2).await;
    await_silence(cluster[1].restore_group(new, nodes(&[1]), backup("b")), 2).await;
    cluster.end().await;
}

/// Group 1 was restored on the nodes 1 and 2, which are down. Node 3 has a replaced replica.
async fn with_unseen_history() -> Cluster {
    let mut cluster = Cluster::new(3, 1).await;
    cluster.read(3, 1).await;
    cluster.stop(3).await;
    let restore = cluster[1].restore_group(ID, nodes(&[1, 2]), backup("unseen"));
    in_time(restore.without([node(3)])).await.unwrap();
    cluster.start(3).await;
    cluster[3].placements().await;
    cluster.stop(1).await;
    cluster.stop(2).await;
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deletion_waits_for_a_history_that_only_the_catalog_shows_or_ends_it_too() {
    let mut cluster = with_unseen_history().await;
    await_silence(cluster[3].delete_group(ID), 1).await;
    in_time(cluster[3].delete_group(ID).without([node(1), node(2)])).await.unwrap();
    for member in [1, 2] {
        cluster.start(member).await;
        until(async || cluster[member].list().is_empty().then_some(())).await;
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_waits_for_a_history_that_only_the_catalog_shows_or_stops_it() {
    let mut cluster = with_unseen_history().await;
    let restore = || cluster[3].restore_group(ID, nodes(&[3]), backup("saved"));
    await_silence(restore(), 1).await;
    in_time(restore().without([node(1), node(2)])).await.unwrap();
    for member in [1, 2] {
        cluster.start(member).await;
        until(async || (cluster[member].counts().stopped == 1).then_some(())).await;
    }
    assert_eq!(in_time(cluster[3].recover()).await, Err(OperationError::Conflict(vec![ID])));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_from_before_a_split_is_refused_for_the_new_group() {
    let (cluster, new) = (Cluster::new(1, 1).await, GroupId::new(9));
    cluster.write(1, 1, "head|tail").await;
    in_time(cluster[1].split(ID, new, "|")).await.unwrap();
    let restore = |word| cluster[1].restore_group(new, nodes(&[1]), backup(word));
    // The old group may come back from its copy.
    in_time(cluster[1].delete_group(ID)).await.unwrap();
    let refused = in_time(restore("head|tail")).await;
    assert!(
        matches!(&refused, Err(OperationError::Invalid(it)) if it.contains("predates the split"))
    );
    in_time(restore("tale")).await.unwrap();
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_with_an_outdated_address_keeps_the_one_at_which_the_node_runs() {
    let cluster = Cluster::new(2, 1).await;
    in_time(cluster[1].restore_group(ID, [(1, "n1"), (2, "old")], backup("a"))).await.unwrap();
    let membership = cluster[1].raft(ID).unwrap().membership().await;
    assert_eq!(membership.members()[&node(2)].address, "n2");
    cluster.end().await;
}

/// Stops a cluster of one node, and returns its catalog as releases 0.3 and 0.4 exported it.
async fn export_catalog(mut cluster: Cluster) -> Bytes {
    cluster.stop(1).await;
    let stored = FileStorage::open(cluster.path(1)).unwrap().catalog().unwrap().unwrap();
    let facts = Fact::decode_all(stored.into()).unwrap();
    let facts = Fact::encode_all(facts.into_iter().filter(Fact::is_urgent));
    let checksum = Checksum::of(b"catalog").extend(&facts).get().to_le_bytes();
    [&facts[..], &checksum].concat().into()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_that_is_rebuilt_with_its_catalog_takes_no_two_backups_with_one_key() {
    let (lost, [earlier, new]) = (Cluster::new(1, 1).await, [8, 9].map(GroupId::new));
    lost.write(1, 1, "head|tail").await;
    in_time(lost[1].split(ID, earlier, "|")).await.unwrap();
    in_time(lost[1].delete_group(earlier)).await.unwrap();
    in_time(lost[1].restore_group(ID, nodes(&[1]), backup("head|tail"))).await.unwrap();
    in_time(lost[1].split(ID, new, "|")).await.unwrap();
    let catalog = export_catalog(lost).await;
    for is_early in [true, false] {
        let cluster = Cluster::new(2, 0).await;
        let restore = |id, word| {
            let node = 1 + u64::from(id == ID);
            in_time(cluster[node].restore_group(id, nodes(&[node]), backup(word)))
        };
        let import = |bytes| cluster[1].import_catalog(bytes, nodes(&[1, 2]));
        for length in 0..catalog.len() {
            assert!(import(catalog.slice(..length)).await.is_err(), "{length} bytes are taken");
        }
        if is_early {
            import(catalog.clone()).await.unwrap();
        }
        restore(new, "tale").await.unwrap();
        assert_eq!(import(catalog.clone()).await.is_ok(), is_early);
        assert_eq!(restore(ID, "head|tail").await.is_err(), is_early);
        restore(ID, "head").await.unwrap();
        assert_eq!(restore(earlier, "tale").await.is_err(), is_early);
        assert_eq!([cluster.read(2, 1).await, cluster.read(1, 9).await], ["head", "tale"]);
        cluster.end().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn recover_names_a_group_whose_backup_is_missing_from_a_rebuilt_cluster() {
    let (lost, new) = (Cluster::new(1, 1).await, GroupId::new(9));
    lost.write(1, 1, "head|tail").await;
    in_time(lost[1].split(ID, new, "|")).await.unwrap();
    let catalog = export_catalog(lost).await;

    let cluster = Cluster::new(1, 0).await;
    in_time(cluster[1].import_catalog(catalog, nodes(&[1]))).await.unwrap();
    in_time(cluster[1].restore_group(ID, nodes(&[1]), backup("head"))).await.unwrap();
    assert_eq!(in_time(cluster[1].recover()).await, Err(OperationError::Missing(vec![new])));
    in_time(cluster[1].restore_group(new, nodes(&[1]), backup("tail"))).await.unwrap();
    in_time(cluster[1].recover()).await.unwrap();
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_that_was_an_orphan_and_was_restored_stops_when_it_loses_its_keys_again() {
    let (mut cluster, new) = (Cluster::new(2, 0).await, GroupId::new(9));
    in_time(cluster[1].create_groups([ID], nodes(&[1]))).await.unwrap();
    cluster.write(1, 1, "ab").await;
    in_time(cluster[1].split(ID, new, "b")).await.unwrap();
    in_time(cluster[1].delete_group(new)).await.unwrap();
    for word in ["ab", "a"] {
        in_time(cluster[1].restore_group(ID, nodes(&[1]), backup(word))).await.unwrap();
    }
    in_time(cluster[1].restore_group(new, nodes(&[1, 2]), backup("b"))).await.unwrap();
    in_time(cluster[1].raft(new).unwrap().remove_member(node(1))).await.unwrap();
    until(async || (cluster[1].list().len() == 1).then_some(())).await;
    cluster.stop(2).await;
    let restore = cluster[1].restore_group(ID, nodes(&[1]), backup("ab"));
    in_time(restore.without([node(2)])).await.unwrap();
    cluster.start(2).await;
    until(async || (cluster[2].counts().stopped == 1).then_some(())).await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_split_that_has_happened_is_done_although_the_old_group_was_deleted_since() {
    let (cluster, new) = (Cluster::new(1, 1).await, GroupId::new(9));
    cluster.write(1, 1, "ab").await;
    in_time(cluster[1].split(ID, new, "b")).await.unwrap();
    in_time(cluster[1].delete_group(ID)).await.unwrap();
    in_time(cluster[1].split(ID, new, "b")).await.unwrap();
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_first_history_and_its_part_that_a_restore_has_not_seen_stop_when_they_return() {
    let mut cluster = Cluster::new(2, 0).await;
    in_time(cluster[2].create_groups([ID], nodes(&[1]))).await.unwrap();
    cluster.write(1, 1, "first").await;
    cluster.stop(2).await;
    in_time(cluster[1].split(ID, GroupId::new(9), "st")).await.unwrap();
    cluster.stop(1).await;
    cluster.start(2).await;
    let restore = cluster[2].restore_group(ID, nodes(&[2]), backup("saved"));
    in_time(restore.without([node(1)])).await.unwrap();
    in_time(cluster[2].delete_group(ID)).await.unwrap();
    cluster.start(1).await;
    let both = vec![ID, GroupId::new(9)];
    assert_eq!(in_time(cluster[2].recover()).await, Err(OperationError::Conflict(both)));
    until(async || (cluster[1].counts().stopped == 2).then_some(())).await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_that_was_recovered_without_news_of_its_deletion_stops_when_it_gets_them() {
    recover_without_news(async |cluster| in_time(cluster[1].delete_group(ID)).await.unwrap()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_that_was_recovered_after_its_last_member_left_stops_when_it_hears_of_that() {
    recover_without_news(async |cluster| {
        in_time(cluster[1].raft(ID).unwrap().remove_member(node(3))).await.unwrap();
        cluster[2].remove(ID).await.unwrap();
        cluster[1].remove(ID).await.unwrap();
        assert_eq!([1, 2].map(|id| cluster[id].discarded().unwrap().len()), [1, 0]);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_that_was_recovered_after_its_successor_was_deleted_stops_when_it_hears_of_that() {
    recover_without_news(async |cluster| {
        let restore = cluster[1].restore_group(ID, nodes(&[1, 2]), backup("saved"));
        in_time(restore.without([node(3)])).await.unwrap();
        in_time(cluster[1].delete_group(ID)).await.unwrap();
    })
    .await;
}

/// Lets node 3 recover group 1, which the others have ended while it was away.
async fn recover_without_news(end: impl AsyncFnOnce(&Cluster)) {
    let mut cluster = Cluster::new(3, 1).await;
    cluster.read(3, 1).await;
    cluster.stop(3).await;
    end(&cluster).await;
    cluster.stop(1).await;
    cluster.stop(2).await;
    cluster.start(3).await;
    in_time(cluster[3].recover().without([node(1), node(2)])).await.unwrap();
    cluster.start(1).await;
    cluster.start(2).await;
    assert_eq!(in_time(cluster[3].recover()).await, Err(OperationError::Conflict(vec![ID])));
    in_time(cluster[3].delete_group(ID)).await.unwrap();
    assert!(cluster[3].list().is_empty());
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_backup_of_a_new_group_is_refused_if_it_has_the_part_of_an_earlier_split() {
    let (cluster, [last, middle]) = (Cluster::new(1, 1).await, [8, 9].map(GroupId::new));
    cluster.write(1, 1, "abc").await;
    in_time(cluster[1].split(ID, last, "c")).await.unwrap();
    in_time(cluster[1].restore_group(ID, nodes(&[1]), backup("ab"))).await.unwrap();
    in_time(cluster[1].split(ID, middle, "b")).await.unwrap();
    in_time(cluster[1].delete_group(last)).await.unwrap();
    let refused = in_time(cluster[1].restore_group(middle, nodes(&[1]), backup("bc"))).await;
    assert!(
        matches!(&refused, Err(OperationError::Invalid(it)) if it.contains("belongs to group 8"))
    );
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_group_is_restored_only_once_no_node_may_have_the_history_that_took_its_keys() {
    let (mut cluster, new) = (Cluster::new(3, 0).await, GroupId::new(9));
    in_time(cluster[1].create_groups([ID], nodes(&[2, 3]))).await.unwrap();
    cluster.write(2, 1, "ab").await;
    in_time(cluster[2].split(ID, new, "b")).await.unwrap();
    in_time(cluster[2].delete_group(new)).await.unwrap();
    in_time(cluster[2].restore_group(ID, nodes(&[2, 3]), backup("ab"))).await.unwrap();
    cluster.wipe(3).await;
    in_time(cluster[2].recover()).await.unwrap();
    cluster[1].placements().await;
    cluster.stop(2).await;
    cluster.stop(3).await;
    let restore = cluster[1].restore_group(new, nodes(&[1]), backup("b"));
    let refused = in_time(restore.without([node(2), node(3)])).await;
    assert!(cluster[1].list().is_empty());
    assert_eq!(refused, Err(OperationError::Conflict(vec![new])));
    for member in [2, 3] {
        cluster.start(member).await;
        cluster[member].discard(ID).await.unwrap();
    }
    in_time(cluster[1].restore_group(new, nodes(&[1]), backup("b"))).await.unwrap();
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drain_that_has_met_a_conflict_meets_it_again() {
    let mut cluster = Cluster::new(2, 1).await;
    cluster.read(2, 1).await;
    cluster.stop(2).await;
    cluster.wipe(1).await;
    in_time(cluster[1].restore_group(ID, nodes(&[1]), backup("saved"))).await.unwrap();
    cluster.start(2).await;
    cluster[2].placements().await;
    until(async || (cluster[1].recover().await.is_err()).then_some(())).await;
    for _ in 0..2 {
        let drained = in_time(cluster[1].drain(node(2), nodes(&[1]))).await;
        assert_eq!(drained, Err(OperationError::Conflict(vec![ID])));
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_deletion_of_a_recovered_group_does_not_stop_the_group_that_was_split_from_it() {
    let (mut cluster, new) = (Cluster::new(2, 1).await, GroupId::new(9));
    cluster.write(1, 1, "ab").await;
    cluster.read(2, 1).await;
    cluster.stop(2).await;
    in_time(cluster[1].recover().without([node(2)])).await.unwrap();
    in_time(cluster[1].split(ID, new, "b")).await.unwrap();
    cluster.start(2).await;
    in_time(cluster[1].delete_group(ID)).await.unwrap();
    in_time(cluster[1].recover()).await.unwrap();
    assert_eq!(cluster.read(1, 9).await, "b");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_with_the_last_replica_of_a_group_is_not_drained_although_that_was_replaced() {
    let mut cluster = with_unseen_history().await;
    cluster.start(4).await;
    let drain = cluster[3].drain(node(3), nodes(&[4])).without([node(1), node(2)]);
    assert_eq!(in_time(drain).await, Err(OperationError::Conflict(vec![ID])));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_that_a_later_deletion_did_not_know_stops_when_it_hears_of_that() {
    let mut cluster = Cluster::new(3, 1).await;
    cluster.read(1, 1).await;
    cluster.stop(2).await;
    cluster.stop(3).await;
    let restore = cluster[1].restore_group(ID, nodes(&[1]), backup("saved"));
    in_time(restore.without([node(2), node(3)])).await.unwrap();
    cluster.stop(1).await;
    cluster.start(2).await;
    cluster.start(3).await;
    in_time(cluster[2].delete_group(ID)).await.unwrap();
    cluster.start(1).await;
    assert_eq!(in_time(cluster[1].recover()).await, Err(OperationError::Conflict(vec![ID])));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_with_the_last_replica_of_a_disputed_history_is_not_drained() {
    let mut cluster = Cluster::new(4, 1).await;
    cluster.read(1, 1).await;
    cluster.stop(2).await;
    cluster.stop(3).await;
    let restore = cluster[1].restore_group(ID, nodes(&[1, 4]), backup("one"));
    in_time(restore.without([node(2), node(3)])).await.unwrap();
    cluster.stop(1).await;
    cluster.stop(4).await;
    cluster.start(2).await;
    cluster.start(3).await;
    for _ in 0..10 {
        cluster.write(2, 1, "later").await;
    }
    let restore = cluster[2].restore_group(ID, nodes(&[2, 3]), backup("other"));
    in_time(restore.without([node(1), node(4)])).await.unwrap();
    cluster.start(1).await;
    let drain = cluster[2].drain(node(1), nodes(&[2, 3])).without([node(4)]);
    assert_eq!(in_time(drain).await, Err(OperationError::Conflict(vec![ID])));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_is_down_with_the_only_replica_of_a_group_is_drained_only_when_it_returns() {
    let (mut cluster, own) = (Cluster::new(2, 1).await, GroupId::new(2));
    in_time(cluster[1].create_groups([own], nodes(&[2]))).await.unwrap();
    cluster.write(2, 2, "only").await;
    in_time(until(async || cluster[1].raft(ID)).await.remove_member(node(2))).await.unwrap();
    cluster.stop(2).await;
    let drained = in_time(cluster[1].drain(node(2), nodes(&[1]))).await;
    assert_eq!(drained, Err(OperationError::Missing(vec![own])));
    cluster.start(2).await;
    until(async || cluster[1].placements().await.remove(&own)).await;
    in_time(cluster[1].drain(node(2), nodes(&[1]))).await.unwrap();
    assert_eq!(cluster.read(1, 2).await, "only");
    cluster.end().await;
}

/// Moves the group from nodes 1 and 2 to two other nodes. Nodes 1 and 2 keep running.
async fn move_the_other_replicas(cluster: &Cluster, to: [u64; 2]) {
    for (old, new) in [1, 2].into_iter().zip(to) {
        in_time(cluster[old].drain(node(old), nodes(&[new]))).await.unwrap();
        until(async || cluster[old].list().is_empty().then_some(())).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_was_drained_while_down_deletes_its_replica_after_the_others_have_moved() {
    let mut cluster = Cluster::new(6, 1).await;
    cluster.read(3, 1).await;
    cluster.stop(3).await;
    in_time(cluster[1].drain(node(3), nodes(&[4]))).await.unwrap();
    move_the_other_replicas(&cluster, [5, 6]).await;

    cluster.start(3).await;
    until(async || cluster.disks.groups(3).is_empty().then_some(())).await;
    assert_eq!(cluster.read(4, 1).await, "1");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_moves_back_to_a_node_that_has_a_replica_from_before_a_restore() {
    let mut cluster = Cluster::new(4, 1).await;
    cluster.read(3, 1).await;
    cluster.stop(3).await;
    cluster.write(1, 1, "last").await;
    let restore = cluster[1].restore_group(ID, nodes(&[1, 2, 4]), backup("saved"));
    in_time(restore.without([node(3)])).await.unwrap();

    cluster.start(3).await;
    in_time(cluster[1].drain(node(4), nodes(&[3]))).await.unwrap();
    assert_eq!(cluster.read(3, 1).await, "saved");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_was_removed_while_down_deletes_its_replica_after_the_others_have_moved() {
    let mut cluster = Cluster::new(5, 1).await;
    cluster.read(3, 1).await;
    cluster.stop(3).await;
    let group = until(async || cluster[1].raft(ID)).await;
    in_time(group.remove_member(node(3))).await.unwrap();
    move_the_other_replicas(&cluster, [4, 5]).await;

    cluster.start(3).await;
    until(async || cluster.disks.groups(3).is_empty().then_some(())).await;
    assert_eq!(cluster.read(4, 1).await, "1");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_deletion_of_a_group_that_once_had_a_second_history_does_not_stop_its_part() {
    let (mut cluster, new) = (Cluster::new(2, 1).await, GroupId::new(9));
    cluster.read(2, 1).await;
    for (away, here) in [(1, 2), (2, 1)] {
        cluster.stop(away).await;
        if here == 1 {
            cluster.start(here).await;
        }
        let restore = cluster[here].restore_group(ID, nodes(&[here]), backup("ab"));
        in_time(restore.without([node(away)])).await.unwrap();
    }
    cluster.start(2).await;
    cluster[2].placements().await;
    cluster[2].discard(ID).await.unwrap();
    in_time(cluster[1].split(ID, new, "b")).await.unwrap();
    in_time(cluster[1].delete_group(ID)).await.unwrap();
    in_time(cluster[1].recover()).await.unwrap();
    assert_eq!(cluster.read(1, 9).await, "b");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_does_not_take_an_id_that_a_split_has_claimed() {
    let (cluster, new) = (Cluster::new(1, 1).await, GroupId::new(9));
    // A split that the state refuses keeps its claim for a while, as one that is slow does.
    in_time(cluster[1].split(ID, new, "absent")).await.unwrap_err();
    let refused = in_time(cluster[1].restore_group(new, nodes(&[1]), backup("b"))).await;
    assert!(matches!(refused, Err(OperationError::Invalid(_))), "{refused:?}");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_is_not_restored_while_an_earlier_one_with_its_keys_is_away() {
    let (mut cluster, [first, second]) = (Cluster::new(2, 1).await, [8, 9].map(GroupId::new));
    let restore = |id, word| cluster[1].restore_group(id, nodes(&[1]), backup(word));
    for (new, word) in [(first, "ab"), (second, "a")] {
        in_time(restore(ID, "ab")).await.unwrap();
        in_time(cluster[1].split(ID, new, "b")).await.unwrap();
        in_time(cluster[1].delete_group(new)).await.unwrap();
        in_time(restore(ID, word)).await.unwrap();
    }
    in_time(cluster[2].restore_group(first, nodes(&[2]), backup("b"))).await.unwrap();
    cluster[1].placements().await;
    cluster.stop(2).await;
    let restore = cluster[1].restore_group(second, nodes(&[1]), backup("b")).without([node(2)]);
    assert_eq!(in_time(restore).await, Err(OperationError::Conflict(vec![second])));
    assert!(cluster[1].raft(second).is_none());
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_survivor_whose_state_refuses_a_missed_split_stops_the_new_group() {
    recover_after_missed_split(["a", "ab"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_survivor_whose_state_splits_by_its_values_stops_the_new_group() {
    recover_after_missed_split(["abb", "abbb"]).await;
}

async fn recover_after_missed_split([seen, missed]: [&str; 2]) {
    let (mut cluster, new) = (Cluster::new(4, 1).await, GroupId::new(9));
    cluster.write(1, 1, seen).await;
    cluster.read(3, 1).await;
    cluster.stop(3).await;
    cluster.write(1, 1, missed).await;
    in_time(cluster[1].split(ID, new, "b")).await.unwrap();
    in_time(cluster[4].restore_group(new, nodes(&[1, 4]), backup("b")).without([node(3)]))
        .await
        .unwrap();
    cluster.stop(1).await;
    cluster.stop(2).await;
    cluster.start(3).await;
    let recover = || cluster[4].recover().without([node(1), node(2)]);
    assert_eq!(in_time(recover()).await, Err(OperationError::Conflict(vec![new])));
    cluster.end().await;
}

/// A range of keys that agrees to a split at its own bounds.
#[derive(Clone, Hash, Serialize, Deserialize)]
struct Lenient([u8; 2]);

impl State for Lenient {
    type Command = ();
    type Answer = ();
    const ENCODING: Encoding = Encoding::Compact;
    fn apply(&mut self, (): ()) {}
    fn split_group(&mut self, _: GroupId, at: &[u8]) -> Result<Self, String> {
        Ok(Self([at[0], std::mem::replace(&mut self.0[1], at[0])]))
    }
}

#[test]
fn a_split_with_an_empty_half_does_not_show_that_a_backup_has_the_part() {
    use raft_core::Splittable as _;
    let has_both = |range| TypedStateMachine::new(Lenient(range)).has_both_parts(ID, &[5]);
    assert_eq!([[0, 5], [5, 9], [0, 9]].map(has_both), [false, false, true]);
}

/// A backup that is only the bytes of a snapshot.
struct File(TypedStateMachine<Word>);

impl StateMachine for File {
    fn apply(&mut self, _: EntryId, _: &[u8]) -> Result<Bytes, FatalError> {
        Err(FatalError::new("a file has no commands"))
    }
    fn query(&self, _: &[u8]) -> Bytes {
        Bytes::new()
    }
    fn snapshot(&self) -> Result<Box<dyn SnapshotSource>, FatalError> {
        self.0.snapshot()
    }
    fn restore(&mut self, _: &mut dyn SnapshotSource) -> Result<(), SnapshotError> {
        Err(SnapshotError::Gone)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_keys_of_a_backup_that_is_only_bytes_are_checked_by_the_state_of_the_program() {
    let cluster = Cluster::new(1, 1).await;
    cluster.write(1, 1, "ab").await;
    in_time(cluster[1].split(ID, GroupId::new(9), "b")).await.unwrap();
    let restore = |word| cluster[1].restore_group(ID, nodes(&[1]), File(backup(word)));
    assert!(matches!(in_time(restore("xb")).await, Err(OperationError::Invalid(_))));
    in_time(restore("x")).await.unwrap();
    assert_eq!(cluster.read(1, 1).await, "x");
    cluster.end().await;
}

/// Runs an operation until it says that it waits for this node.
async fn await_silence(operation: Operation, id: u64) {
    let (sender, mut reports) = tokio::sync::mpsc::unbounded_channel();
    let operation = operation.on_progress(move |it| _ = sender.send(it.silent.contains(&node(id))));
    tokio::select! {
        () = async { while in_time(reports.recv()).await == Some(false) {} } => {}
        ended = operation.into_future() => panic!("{ended:?}"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn operations_wait_for_the_nodes_of_a_group_that_no_other_node_shows() {
    let (mut cluster, apart) = (Cluster::new(3, 1).await, GroupId::new(9));
    in_time(cluster[1].add_groups([apart], nodes(&[1]))).await.unwrap();
    in_time(cluster[1].delete_group(apart)).await.unwrap();
    cluster.start(4).await;
    in_time(cluster[1].add_groups([GroupId::new(7)], nodes(&[4]))).await.unwrap();
    cluster.write(4, 7, "7").await;
    in_time(cluster[4].recover()).await.unwrap();
    for id in 1..=3 {
        cluster.stop(id).await;
    }
    await_silence(cluster[4].recover().without([1, 2].map(node)), 3).await;
    await_silence(cluster[4].drain(node(1), nodes(&[4])), 3).await;
    await_silence(cluster[4].readmit_node(node(1)), 3).await;
    // The others may have restored it meanwhile.
    await_silence(cluster[4].delete_group(apart).without([node(3)]), 1).await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drain_waits_for_a_silent_node_that_may_be_the_only_one_with_a_group() {
    let (mut cluster, alone) = (Cluster::new(3, 1).await, GroupId::new(9));
    in_time(cluster[1].add_groups([alone], nodes(&[3]))).await.unwrap();
    cluster.write(3, 9, "9").await;
    in_time(cluster[3].remove(ID)).await.unwrap();
    cluster.stop(3).await;
    await_silence(cluster[1].drain(node(3), nodes(&[1, 2])), 3).await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_on_an_empty_node_checks_the_keys_of_the_nodes_that_it_is_told_to_ask() {
    let (mut cluster, new) = (Cluster::new(1, 1).await, GroupId::new(9));
    cluster.write(1, 1, "ab").await;
    in_time(cluster[1].split(ID, new, "b")).await.unwrap();
    cluster.start(2).await;
    let restore = |word| cluster[2].restore_group(ID, nodes(&[2]), backup(word));
    await_silence(restore("a").asking(nodes(&[3])), 3).await;
    let refused = in_time(restore("ab").asking(nodes(&[1]))).await;
    assert!(matches!(refused, Err(OperationError::Invalid(_))), "{refused:?}");
    in_time(restore("x").asking(nodes(&[1]))).await.unwrap();
    assert_eq!([cluster.read(2, 1).await, cluster.read(1, 9).await], ["x", "b"]);
    cluster.end().await;
}
