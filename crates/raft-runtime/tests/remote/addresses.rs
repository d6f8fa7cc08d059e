//! One address can lead to several nodes of a cluster, or to a node of another cluster.

use raft_runtime::remote::Listener;
use raft_runtime::{ClusterId, Storage as _, TypedStateMachine, bootstrap, force_new_cluster};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use super::*;

/// A load balancer that passes each new connection to the next of its targets.
struct Balancer {
    address: SocketAddr,
    targets: watch::Sender<Vec<SocketAddr>>,
}

impl Balancer {
    async fn start() -> Self {
        let port = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = port.local_addr().unwrap();
        let (targets, current) = watch::channel(Vec::<SocketAddr>::new());
        tokio::spawn(async move {
            for turn in 0.. {
                let mut client = port.accept().await.unwrap().0;
                let targets = current.borrow().clone();
                tokio::spawn(async move {
                    let mut node = TcpStream::connect(targets[turn % targets.len()]).await?;
                    tokio::io::copy_bidirectional(&mut client, &mut node).await
                });
            }
        });
        Self { address, targets }
    }

    /// Opens a listener that advertises the balancer's address, and adds it to the targets.
    fn add<S: Queries>(&self, node: &Replicated<S>) {
        let listener = Listener::new("127.0.0.1:0").with_advertised(self.address.to_string());
        let target = node.serve_clients(listener, |_, _, _| true).unwrap();
        self.targets.send_modify(|targets| targets.push(target));
    }

    fn replace_all(&self, node: &Replicated<Numbers>) {
        self.targets.send_modify(Vec::clear);
        self.add(node);
    }

    async fn client(&self) -> RemoteState<Numbers> {
        Client::connect([self.address]).await.unwrap().group(GroupId::ZERO).with_timeout(PATIENCE)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_and_feeds_get_past_a_node_behind_a_balancer_that_is_cut_off() {
    let (cluster, balancer) = (Cluster::empty(3), Balancer::start().await);
    let nodes = [1, 2, 3].map(|id| cluster.builder(id).replicate(Numbers::<0>::default()).unwrap());
    balancer.add(&nodes[0]);
    let (writer, follower) = (balancer.client().await, balancer.client().await);
    let (first, _) = writer.propose_with_position(1).await.unwrap();
    balancer.add(&nodes[1]);
    balancer.add(&nodes[2]);

    cluster.network.isolate(NodeId::new(1).unwrap());
    assert_eq!(writer.propose(2).await, Ok(2));
    assert_eq!(writer.query(Consistency::Linearizable, 1).await, Ok(vec![1, 2]));
    assert_eq!(next(&mut follower.changes(first)).await.1, 2);
    for node in nodes {
        node.raft().shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_writes_through_a_balancer_during_an_upgrade() {
    let (cluster, balancer) = (Cluster::empty(2), Balancer::start().await);
    let upgraded = cluster.builder(1).replicate(Numbers::<2>::default()).unwrap();
    let old = cluster.builder(2).replicate(Numbers::<1>::default()).unwrap();
    balancer.add(&upgraded);
    let remote = balancer.client().await;
    balancer.add(&old);
    assert_eq!(remote.propose(1).await, Ok(1));
    upgraded.raft().shutdown().await;
    old.raft().shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_that_first_reaches_a_node_without_data_still_finds_the_group() {
    let (cluster, balancer) = (Cluster::empty(1), Balancer::start().await);
    let node = cluster.builder(1).replicate(Numbers::<0>::default()).unwrap();
    let elsewhere = Cluster::empty(3);
    let empty = elsewhere.builder(2).replicate(Numbers::<0>::default()).unwrap();
    balancer.add(&empty);
    let remote = balancer.client().await;
    balancer.add(&node);
    assert_eq!(remote.propose(1).await, Ok(1));
    node.raft().shutdown().await;
    empty.raft().shutdown().await;
}

/// Checks that reads and writes fail until the error explains why, and that they never succeed.
async fn assert_rejects_other_cluster(remote: &RemoteState<Numbers>) {
    let hasty = remote.with_timeout(Duration::from_millis(300));
    let explains = |error: String| error.contains("connect a new `Client`");
    in_time(async {
        while !explains(hasty.query(Consistency::Stale, 1).await.unwrap_err().to_string()) {}
        while !explains(hasty.propose(9).await.unwrap_err().to_string()) {}
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_rejects_another_group_with_the_default_cluster_id_at_a_given_address() {
    let (own, other, balancer) = (Cluster::empty(1), Cluster::empty(1), Balancer::start().await);
    let [node, stranger] = [&own, &other]
        .map(|cluster| cluster.builder(1).replicate(Numbers::<0>::default()).unwrap());
    balancer.add(&node);
    let (writer, reader) = (balancer.client().await, balancer.client().await);
    writer.propose(1000).await.unwrap();
    reader.query(Consistency::Linearizable, 1).await.unwrap();

    balancer.replace_all(&stranger);
    node.raft().shutdown().await;
    tokio::join!(assert_rejects_other_cluster(&writer), assert_rejects_other_cluster(&reader));
    assert_eq!(stranger.propose(1).await, Ok(1));

    let restarted = own.builder(1).replicate(Numbers::<0>::default()).unwrap();
    balancer.add(&restarted);
    assert_eq!(writer.query(Consistency::Linearizable, 1).await, Ok(vec![1000]));
    restarted.raft().shutdown().await;
    stranger.raft().shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_new_client_uses_a_group_that_was_restored_or_recovered() {
    let (directory, balancer) = (tempfile::tempdir().unwrap(), Balancer::start().await);
    let storage = |name: &str| FileStorage::open(directory.path().join(name)).unwrap();
    let start = |name: &str, config: RaftConfig| {
        let builder = Raft::builder(config).transport(Loopback::network().join());
        let node = builder.storage(storage(name)).replicate(Numbers::<0>::default()).unwrap();
        balancer.replace_all(&node);
        node
    };
    // Two restores of one backup have the same cluster ID and the same lineage ID.
    let config = RaftConfig::new(1, vec![]);
    for name in ["first", "second"] {
        let backup = TypedStateMachine::new(Numbers::<0>(vec![1]));
        bootstrap(&mut storage(name), &config, &backup).unwrap();
    }
    let node = start("first", config.clone());
    let remote = balancer.client().await;
    assert_eq!(remote.propose(2).await, Ok(2));
    node.raft().shutdown().await;

    let node = start("second", config.clone());
    assert_rejects_other_cluster(&remote).await;
    let remote = balancer.client().await;
    assert_eq!(remote.propose(3).await, Ok(2));
    node.raft().shutdown().await;

    let (mut survivor, id) = (storage("second"), ClusterId::new(77));
    let term = survivor.restore(GroupId::ZERO).unwrap().hard_state.term.next();
    force_new_cluster(&mut survivor, &mut storage("recovered"), id, term).unwrap();
    let node = start("recovered", config.with_cluster_id(id));
    assert_rejects_other_cluster(&remote).await;
    assert_eq!(balancer.client().await.query(Consistency::Linearizable, 1).await, Ok(vec![1, 3]));
    node.raft().shutdown().await;
}
