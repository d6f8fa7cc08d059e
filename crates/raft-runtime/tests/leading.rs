//! The task that runs on the leader: `Raft::while_leading`.

use std::time::Duration;

use raft_runtime::{InMemoryStateMachine, Loopback, MemoryStorage, Raft, RaftConfig};

#[tokio::test]
async fn the_task_of_a_leader_runs_only_while_its_replica_serves() {
    let raft = Raft::builder(RaftConfig::new(1, vec![]))
        .storage(MemoryStorage::new())
        .state_machine(InMemoryStateMachine::new())
        .transport(Loopback::network().join())
        .start()
        .unwrap();
    let (started, mut starts) = tokio::sync::mpsc::unbounded_channel();
    let task = move |_| {
        let (running, dropped) = tokio::sync::oneshot::channel::<()>();
        started.send(dropped).unwrap();
        async move {
            let _running = running;
            std::future::pending::<()>().await;
        }
    };
    let leading = raft.clone();
    tokio::spawn(async move { leading.while_leading(task).await });

    let dropped = starts.recv().await.unwrap();
    raft.report_wrong_state();
    let ended = tokio::time::timeout(Duration::from_secs(30), dropped).await;
    assert!(ended.is_ok(), "the task is still running");
    raft.resume_serving().await.unwrap();
    starts.recv().await.unwrap();
    raft.shutdown().await;
}
