//! Runs the manual's recipes for backing up, restoring, and recovering many groups.
//!
//! The page shows the functions in this file, and a test checks that the two stay the same.

use raft_runtime::{Node, OperationError, TypedStateMachine};

use super::*;

/// Owns the keys in `start..end`.
#[derive(Clone, Debug, PartialEq, Hash, Serialize, Deserialize)]
struct Shard {
    start: u64,
    end: u64,
    /// The ID of the group whose range starts at `end`, or `None` for the last shard.
    next: Option<u64>,
    values: BTreeMap<u64, String>,
}

impl Shard {
    /// The initial state of the first group, which owns all keys.
    fn whole_range() -> Self {
        Self { start: 0, end: u64::MAX, next: None, values: BTreeMap::new() }
    }

    fn owns(&self, key: u64) -> bool {
        (self.start..self.end).contains(&key)
    }
}

impl State for Shard {
    type Command = (u64, String);
    /// The result is `false` if another group owns the key.
    type Answer = bool;

    fn apply(&mut self, (key, value): (u64, String)) -> bool {
        if !self.owns(key) {
            return false;
        }
        self.values.insert(key, value);
        true
    }

    fn split_group(&mut self, new: GroupId, at: &[u8]) -> Result<Self, String> {
        let start = u64::from_be_bytes(at.try_into().map_err(|_| "expected eight bytes")?);
        if !self.owns(start) || start == self.start {
            return Err(format!("key {start} is not inside this shard"));
        }
        let values = self.values.split_off(&start);
        let upper = Self { start, end: self.end, next: self.next, values };
        self.end = start;
        self.next = Some(new.get());
        Ok(upper)
    }
}

type Error = Box<dyn std::error::Error + Send + Sync>;

/// The group that owns the lowest keys.
const FIRST: GroupId = GroupId::new(1);

/// Copies the state of a group that has a replica on this node.
async fn read_shard(host: &GroupHost, id: GroupId) -> Result<Shard, Error> {
    let group = host.replicated::<Shard>(id).ok_or("the group isn't running on this node")?;
    Ok(group.read(Consistency::Linearizable, Shard::clone).await?)
}

/// Copies every shard with `read`, in key order.
async fn back_up(
    read: impl AsyncFn(GroupId) -> Result<Shard, Error>,
) -> Result<Vec<(GroupId, Shard)>, Error> {
    let mut backup = Vec::new();
    let mut next = Some(FIRST);
    while let Some(id) = next {
        let shard = read(id).await?;
        next = shard.next.map(GroupId::new);
        backup.push((id, shard));
    }
    Ok(backup)
}

/// Restores every group on `members`, which must include `host`, and spreads the groups out.
async fn restore_all(
    host: &GroupHost,
    backup: Vec<(GroupId, Shard)>,
    members: &[Node],
    all_nodes: &[Node],
) -> Result<(), OperationError> {
    for (id, shard) in backup {
        let state = TypedStateMachine::new(shard);
        host.restore_group(id, members.to_vec(), state).asking(all_nodes.to_vec()).await?;
    }
    host.rebalance(all_nodes.to_vec()).await
}

/// Run this on a node that kept its disk, after the `erased` nodes have started again.
async fn recover_all(
    host: &GroupHost,
    erased: &[NodeId],
    all_nodes: &[Node],
) -> Result<(), OperationError> {
    host.recover().asking(all_nodes.to_vec()).await?;
    for node in erased {
        host.readmit_node(*node).await?;
    }
    Ok(())
}

fn all_nodes(ids: &[u64]) -> Vec<Node> {
    nodes(ids).into_iter().map(Node::from).collect()
}

/// Starts nodes that have empty disks and run shards.
async fn start_nodes(count: u64) -> Cluster {
    let mut cluster = Cluster::empty();
    for id in 1..=count {
        let host = cluster.builder(id).replicate_groups(|_| Shard::whole_range()).await.unwrap();
        cluster.hosts.insert(id, host);
    }
    cluster
}

async fn read_on_any_node(cluster: &Cluster, id: GroupId) -> Shard {
    until(async || {
        for host in cluster.hosts.values() {
            if let Ok(shard) = read_shard(host, id).await {
                return Some(shard);
            }
        }
        None
    })
    .await
}

async fn split_at(cluster: &Cluster, old: u64, new: u64, key: u64) {
    let at = key.to_be_bytes().to_vec();
    in_time(cluster[1].split(GroupId::new(old), GroupId::new(new), at)).await.unwrap();
}

#[test]
fn the_manual_shows_the_code_that_these_tests_run() {
    let pages = concat!(
        include_str!("../../../../docs/library/many-groups-backup.md"),
        include_str!("../../../../docs/library/many-groups-recovery.md"),
    );
    let blocks: Vec<&str> = pages.split("```rust\n").skip(1).collect();
    assert_eq!(blocks.len(), 3);
    for block in blocks {
        let code = block.lines().take_while(|line| *line != "```");
        let shown: Vec<&str> =
            code.filter(|line| !line.starts_with("# ") && !line.starts_with("use ")).collect();
        let shown = shown.join("\n");
        assert!(include_str!("recipes.rs").contains(shown.trim()), "no test runs:\n{shown}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_taken_during_splits_restores_every_key_into_a_new_cluster() {
    let old = start_nodes(3).await;
    in_time(old[1].create_groups([FIRST], nodes(&[1, 2, 3]))).await.unwrap();
    for key in 0..20_u64 {
        let command = || (key, key.to_string());
        until(async || old[1].replicated::<Shard>(FIRST)?.propose(command()).await.ok()).await;
    }
    split_at(&old, 1, 2, 10).await;

    // One shard splits after the backup has read it, and another before the backup reaches it.
    let backup = back_up(async |id| {
        let shard = read_on_any_node(&old, id).await;
        if id == FIRST {
            split_at(&old, 1, 3, 5).await;
            split_at(&old, 2, 4, 15).await;
        }
        Ok(shard)
    });
    let backup = backup.await.unwrap();
    old.end().await;
    let ids: Vec<u64> = backup.iter().map(|(id, _)| id.get()).collect();
    assert_eq!(ids, [1, 2, 4]);
    let keys: Vec<u64> =
        backup.iter().flat_map(|(_, shard)| shard.values.keys()).copied().collect();
    assert_eq!(keys, (0..20).collect::<Vec<u64>>());

    let new = start_nodes(4).await;
    let (members, all) = (all_nodes(&[1, 2, 3]), all_nodes(&[1, 2, 3, 4]));
    in_time(restore_all(&new[1], backup.clone(), &members, &all)).await.unwrap();
    let restored = back_up(async |id| Ok(read_on_any_node(&new, id).await)).await.unwrap();
    assert_eq!(restored, backup);
    assert!(!new.voted_in(4).is_empty(), "the groups are spread over all nodes");
    new.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_recovery_and_the_readmissions_give_erased_nodes_all_their_groups_back() {
    // Group 1 loses its quorum. Group 2 loses only one replica, so it needs the readmission.
    let mut cluster = Cluster::new(4, 1).await;
    in_time(cluster[1].create_groups([GroupId::new(2)], nodes(&[1, 2, 4]))).await.unwrap();
    cluster.write(1, 2, "2").await;
    for (member, group) in [(1, 1), (2, 1), (3, 1), (1, 2), (2, 2), (4, 2)] {
        cluster.read(member, group).await;
    }
    for lost in [2, 3] {
        cluster.stop(lost).await;
        std::fs::remove_dir_all(cluster.path(lost)).unwrap();
    }
    for lost in [2, 3] {
        cluster.start(lost).await;
    }

    let (erased, all) = ([node(2), node(3)], all_nodes(&[1, 2, 3, 4]));
    in_time(recover_all(&cluster[1], &erased, &all)).await.unwrap();

    // Without node 1, neither group has a quorum unless the erased nodes vote again.
    cluster.stop(1).await;
    assert_eq!([cluster.read(2, 1).await, cluster.read(2, 2).await], ["1", "2"]);
    cluster.end().await;
}
