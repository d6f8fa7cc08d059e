//! State machines that outlive their log, hang, or spawn tasks.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

use raft_runtime::Consistency::{Linearizable, Stale};
use raft_runtime::application::Durable;
use raft_runtime::{
    Builder, Bytes, EntryId, FatalError, FileStorage, GroupHost, GroupId, Halted, Loopback,
    MemoryStorage, NodeId, Outcome, Raft, RaftConfig, ReadError, SnapshotError, SnapshotSource,
    StartError, StateMachine, Trouble, bootstrap,
};
use tokio::sync::mpsc::unbounded_channel;

/// A text that outlives its node, as a database does. A command is appended.
#[derive(Clone)]
struct Database {
    stored: Arc<Mutex<Stored>>,
    on_apply: Arc<dyn Fn() + Send + Sync>,
}

#[derive(Clone, Debug, Default, PartialEq)]
struct Stored {
    text: Vec<u8>,
    records: BTreeMap<u64, Option<Bytes>>,
}

impl Database {
    fn empty() -> Self {
        Self::calling(|| ())
    }

    fn calling(on_apply: impl Fn() + Send + Sync + 'static) -> Self {
        Self { stored: Arc::default(), on_apply: Arc::new(on_apply) }
    }

    fn with(stored: Stored) -> Self {
        Self { stored: Arc::new(Mutex::new(stored)), ..Self::empty() }
    }

    /// Returns the database of another group, which got one command for each letter.
    async fn of_other_group(text: &str) -> Self {
        let database = Self::empty();
        let node = alone(&database).start().unwrap();
        for letter in text.chars() {
            node.propose(letter.to_string()).await.unwrap();
        }
        node.shutdown().await;
        database
    }

    fn stored(&self) -> Stored {
        self.stored.lock().unwrap().clone()
    }
}

impl Durable for Database {
    fn records(&self) -> Result<Vec<(u64, Bytes)>, FatalError> {
        let records = self.stored().records;
        Ok(records.into_iter().filter_map(|(key, value)| Some((key, value?))).collect())
    }
    fn commit(&mut self, records: &[(u64, Option<Bytes>)], _: bool) -> Result<(), FatalError> {
        self.stored.lock().unwrap().records.extend(records.iter().cloned());
        Ok(())
    }
    fn delete(&mut self) -> Result<(), FatalError> {
        *self.stored.lock().unwrap() = Stored::default();
        Ok(())
    }
}

impl StateMachine for Database {
    fn apply(&mut self, _: EntryId, command: &[u8]) -> Result<Bytes, FatalError> {
        (self.on_apply)();
        self.stored.lock().unwrap().text.extend(command);
        Ok(Bytes::new())
    }
    fn durable(&mut self) -> Option<&mut dyn Durable> {
        Some(self)
    }
    fn query(&self, _: &[u8]) -> Bytes {
        self.stored().text.into()
    }
    fn snapshot(&self) -> Result<Box<dyn SnapshotSource>, FatalError> {
        Ok(Box::new(Some(self.query(&[]))))
    }
    fn restore(&mut self, snapshot: &mut dyn SnapshotSource) -> Result<(), SnapshotError> {
        self.stored.lock().unwrap().text = snapshot.read_all()?;
        Ok(())
    }
}

fn builder(network: &Loopback, config: RaftConfig, database: &Database) -> Builder {
    let builder = Raft::builder(config).storage(MemoryStorage::new()).transport(network.join());
    builder.state_machine(database.clone())
}

fn alone(database: &Database) -> Builder {
    builder(&Loopback::network(), RaftConfig::new(1, vec![]), database)
}

fn on_files(directory: &Path, database: &Database) -> Result<Raft, StartError> {
    alone(database).storage(FileStorage::open(directory).unwrap()).start()
}

/// Returns the text in each copy that a node has saved.
fn copies(node: &Raft) -> Vec<Bytes> {
    let copies = node.discarded().unwrap().into_iter();
    copies.map(|copy| copy.load(Database::empty()).unwrap().query(&[])).collect()
}

#[tokio::test]
async fn a_database_from_before_a_bootstrap_is_copied_and_gets_the_backup() {
    let (directory, backup) = (tempfile::tempdir().unwrap(), Database::of_other_group("new").await);
    let mut storage = FileStorage::open(directory.path()).unwrap();
    bootstrap(&mut storage, &RaftConfig::new(1, vec![]), &backup).unwrap();
    drop(storage);
    let database = Database::of_other_group("old").await;
    for expected in ["new", "new!"] {
        let node = on_files(directory.path(), &database).unwrap();
        assert_eq!(node.read(Linearizable, "").await.unwrap(), expected);
        assert_eq!(copies(&node), ["old"]);
        node.propose("!").await.unwrap();
        node.shutdown().await;
    }
}

#[tokio::test]
async fn the_database_of_another_group_is_refused_although_its_last_entry_has_the_same_id() {
    let directory = tempfile::tempdir().unwrap();
    let node = on_files(directory.path(), &Database::empty()).unwrap();
    node.propose("a").await.unwrap();
    node.shutdown().await;
    let node = on_files(directory.path(), &Database::of_other_group("b").await).unwrap();
    assert_eq!(node.read(Linearizable, "").await, Err(ReadError::Stopped));
    assert!(matches!(node.stopped().await, Err(Halted::StateMachine(_))));
    assert!(node.stop_reason().unwrap().contains("different lineage"));
}

#[tokio::test]
async fn data_without_records_is_copied_and_rebuilt_instead_of_getting_its_commands_twice() {
    let directory = tempfile::tempdir().unwrap();
    let node = on_files(directory.path(), &Database::empty()).unwrap();
    node.propose("a").await.unwrap();
    node.shutdown().await;
    for (text, expected) in [("", &[][..]), ("a", &["a"])] {
        let database = Database::with(Stored { text: text.into(), ..Stored::default() });
        let node = on_files(directory.path(), &database).unwrap();
        assert_eq!(node.read(Linearizable, "").await.unwrap(), "a");
        assert_eq!(copies(&node), expected);
        node.shutdown().await;
    }
}

#[tokio::test]
async fn a_database_is_copied_only_once_it_is_too_old_to_compare_with_the_snapshot() {
    let (directory, current) = (tempfile::tempdir().unwrap(), Database::empty());
    let mut images = Vec::new();
    // Each start elects a leader, and the last one pushes the first out of the lineage.
    for _ in 0..=raft_core::History::LEADERSHIPS_MAX {
        let node = on_files(directory.path(), &current).unwrap();
        node.propose("a").await.unwrap();
        images.push(current.stored());
        if images.len() > raft_core::History::LEADERSHIPS_MAX {
            node.snapshot().await.unwrap();
        }
        node.shutdown().await;
    }
    for (age, expected) in [(images.len() - 2, &[][..]), (0, &["a"])] {
        let node = on_files(directory.path(), &Database::with(images[age].clone())).unwrap();
        assert_eq!(node.read(Linearizable, "").await.unwrap(), current.query(&[]));
        assert_eq!(copies(&node), expected);
        node.shutdown().await;
    }
}

#[tokio::test]
async fn a_database_whose_log_was_deleted_stops_its_node_before_it_answers_anything() {
    for has_callers in [false, true] {
        let database = Database::of_other_group("old text").await;
        let before = database.stored();
        let node = alone(&database).start().unwrap();
        if has_callers {
            let (write, stale, fresh) =
                tokio::join!(node.propose("new"), node.read(Stale, ""), node.barrier(Linearizable));
            assert_ne!(write.unwrap_err().outcome(), Outcome::Applied);
            assert_eq!((stale, fresh), (Err(ReadError::Stopped), Err(ReadError::Stopped)));
        }
        assert!(matches!(node.stopped().await, Err(Halted::StateMachine(_))));
        assert!(node.stop_reason().unwrap().contains("in case it is the only copy"));
        assert_eq!(database.stored(), before);
    }
}

#[tokio::test]
async fn a_node_that_joins_answers_nothing_until_the_leader_has_confirmed_its_database() {
    let (network, first) = (Loopback::network(), Database::empty());
    let leader = builder(&network, RaftConfig::new(1, vec![]), &first).start().unwrap();
    leader.propose("a").await.unwrap();
    let databases = [
        (Database::empty(), true),
        (Database::with(first.stored()), true),
        (Database::of_other_group("x").await, false),
    ];
    leader.propose("b").await.unwrap();
    for (id, (database, fits)) in (2..).zip(databases) {
        let node = builder(&network, RaftConfig::join(id), &database).start().unwrap();
        let hasty = node.with_timeout(Duration::from_millis(20));
        assert!(hasty.read(Stale, "").await.is_err() && hasty.barrier(Stale).await.is_err());
        while leader.add_member(NodeId::new(id).unwrap(), "").await.is_err() {}
        assert_eq!(node.read(Linearizable, "").await.ok(), fits.then(|| "ab".into()));
    }
}

#[tokio::test]
async fn a_state_machine_that_hangs_is_reported_and_does_not_hold_up_the_shutdown() {
    let (directory, (_release, released)) = (tempfile::tempdir().unwrap(), mpsc::channel::<()>());
    let released = Mutex::new(released);
    let database = Database::calling(move || _ = released.lock().unwrap().recv());
    let node = alone(&database).storage(FileStorage::open(directory.path()).unwrap());
    let node = node.operation_timeout(Duration::from_millis(300)).start().unwrap();
    while !node.troubles().contains(&Trouble::StateMachineHangs) {
        node.propose("x").await.unwrap_err();
    }
    node.shutdown().await;
    assert!(FileStorage::open(directory.path()).is_err(), "the call may still write");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_host_restarts_a_database_only_after_its_stuck_call_has_returned() {
    let ((release, released), (sender, mut begun)) = (mpsc::channel::<()>(), unbounded_channel());
    let released = Mutex::new(released);
    let database = Database::calling(move || {
        _ = sender.send(());
        _ = released.lock().unwrap().recv();
    });
    let host = GroupHost::builder(RaftConfig::join(1))
        .storage(MemoryStorage::new())
        .transport(Loopback::network().join())
        .operation_timeout(Duration::from_millis(300))
        .start_groups(move |group| group.state_machine(database.clone()));
    let (host, id) = (host.await.unwrap(), GroupId::new(1));
    host.create_groups([id], [(1, "n1")]).await.unwrap();
    while begun.try_recv().is_err() {
        match host.raft(id) {
            Some(group) => drop(group.propose("x").await),
            None => tokio::task::yield_now().await,
        }
    }
    host.raft(id).unwrap().shutdown().await;
    let refused = host.restart(id).await.unwrap_err();
    assert!(matches!(refused, StartError::StateMachineHangs { .. }), "{refused}");
    drop(release);
    while host.restart(id).await.is_err() {}
    host.shutdown().await;
}

#[tokio::test]
async fn a_long_batch_of_short_commands_is_no_hang_and_a_shutdown_waits_for_it() {
    let (sender, mut begun) = unbounded_channel();
    let database = Database::calling(move || {
        _ = sender.send(());
        std::thread::park_timeout(Duration::from_millis(10));
    });
    let node = alone(&database).operation_timeout(Duration::from_secs(1)).start().unwrap();
    while node.barrier(Linearizable).await.is_err() {}
    let stop = async {
        begun.recv().await;
        node.shutdown().await;
    };
    tokio::join!(node.propose_all(vec!["x"; 300]), stop);
    let at_shutdown = database.query(&[]).len();
    drop(database);
    let mut calls = 1;
    while begun.recv().await.is_some() {
        calls += 1;
    }
    assert_eq!((at_shutdown, node.troubles()), (calls, Vec::new()));
}

#[tokio::test]
async fn a_task_that_a_command_spawns_runs_with_timers_and_ends_with_the_node() {
    let (sender, mut ticks) = unbounded_channel();
    let sender = Mutex::new(Some(sender));
    let database = Database::calling(move || {
        let sender = sender.lock().unwrap().take().unwrap();
        tokio::spawn(async move {
            let never = std::future::pending::<()>();
            tokio::time::timeout(Duration::from_millis(1), never).await.unwrap_err();
            sender.send(()).unwrap();
            std::future::pending::<()>().await;
        });
    });
    let node = alone(&database).start().unwrap();
    node.propose("x").await.unwrap();
    assert_eq!(ticks.recv().await, Some(()));
    node.shutdown().await;
    assert_eq!(ticks.recv().await, None);
}

#[tokio::test]
async fn the_task_of_a_leader_begins_after_the_replay() {
    let directory = tempfile::tempdir().unwrap();
    let node = on_files(directory.path(), &Database::empty()).unwrap();
    node.propose("done").await.unwrap();
    node.shutdown().await;
    let (release, released) = mpsc::channel::<()>();
    let released = Mutex::new(released);
    let database = Database::calling(move || _ = released.lock().unwrap().recv());
    let node = on_files(directory.path(), &database).unwrap();
    let (sender, mut seen) = unbounded_channel();
    let task = |_| async { sender.send(database.query(&[])).unwrap() };
    let watch = async {
        node.status().wait_for(|status| status.leader.is_some()).await.unwrap();
        node.status_now().await;
        drop(release);
        seen.recv().await
    };
    tokio::select! {
        biased;
        ended = node.while_leading(task) => panic!("{ended:?}"),
        seen = watch => assert_eq!(seen.unwrap(), "done"),
    }
}

#[tokio::test]
async fn a_call_that_a_shutdown_has_left_behind_commits_nothing() {
    let ((release, released), (sender, mut begun)) = (mpsc::channel::<()>(), unbounded_channel());
    let released = Mutex::new(released);
    let database = Database::calling(move || {
        sender.send(()).unwrap();
        _ = released.lock().unwrap().recv();
    });
    let stored = Arc::clone(&database.stored);
    let node = alone(&database).operation_timeout(Duration::from_millis(100)).start().unwrap();
    while begun.try_recv().is_err() {
        node.propose("x").await.unwrap_err();
    }
    node.shutdown().await;
    let before = database.stored().records;
    drop((release, database));
    assert_eq!(begun.recv().await, None);
    assert_eq!(stored.lock().unwrap().records, before);
}
