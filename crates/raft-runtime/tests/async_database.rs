//! A database may block in every method, and may wait there for an async driver.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use raft_runtime::database::{Database, DatabaseStateMachine};
use raft_runtime::{
    Bytes, Consistency, FatalError, FileStorage, Loopback, NodeId, Raft, RaftConfig, SnapshotError,
    SnapshotSource, bootstrap,
};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};

/// The methods that have run.
type Calls = Arc<Mutex<BTreeSet<&'static str>>>;

/// Like the connection of a real driver, this is served by a task that `open` has spawned.
#[derive(Clone)]
struct Connection {
    requests: mpsc::UnboundedSender<oneshot::Sender<()>>,
    calls: Calls,
}

impl Connection {
    fn open(calls: Calls) -> Self {
        let (requests, mut received) = mpsc::unbounded_channel::<oneshot::Sender<()>>();
        tokio::spawn(async move {
            while let Some(done) = received.recv().await {
                done.send(()).unwrap();
            }
        });
        Self { requests, calls }
    }

    /// Panics on a thread that runs tasks, such as the one that sends heartbeats.
    fn call(&self, method: &'static str) {
        let (done, response) = oneshot::channel();
        self.requests.send(done).unwrap();
        let wait = async { tokio::time::timeout(Duration::from_mins(1), response).await };
        Handle::current().block_on(wait).unwrap().unwrap();
        self.calls.lock().unwrap().insert(method);
    }
}

/// An export that keeps its connection until it's dropped.
struct Rows {
    connection: Connection,
    next: Option<Bytes>,
}

impl SnapshotSource for Rows {
    fn next_chunk(&mut self) -> Result<Option<Bytes>, SnapshotError> {
        Ok(self.next.take())
    }
}

impl Drop for Rows {
    fn drop(&mut self) {
        // A pooled connection spawns a task here, which would panic without a runtime.
        if Handle::try_current().is_err() {
            self.connection.calls.lock().unwrap().insert("drop without a runtime");
        }
    }
}

struct Sum {
    connection: Connection,
    total: u64,
    records: BTreeMap<u64, Bytes>,
}

fn opener(calls: &Calls, sum: u64) -> impl Fn() -> Result<Sum, FatalError> + use<> {
    let calls = Arc::clone(calls);
    move || {
        let connection = Connection::open(Arc::clone(&calls));
        connection.call("open");
        Ok(Sum { connection, total: sum, records: BTreeMap::new() })
    }
}

impl Database for Sum {
    type Command = u64;
    type Answer = u64;
    type View = (Connection, u64);

    fn records(&self) -> Result<Vec<(u64, Bytes)>, FatalError> {
        self.connection.call("records");
        Ok(self.records.clone().into_iter().collect())
    }
    fn apply(&mut self, number: u64) -> Result<u64, FatalError> {
        self.connection.call("apply");
        self.total += number;
        Ok(self.total)
    }
    fn commit(&mut self, records: &[(u64, Option<Bytes>)], _: bool) -> Result<(), FatalError> {
        self.connection.call("commit");
        for (key, value) in records {
            self.records.remove(key);
            self.records.extend(value.clone().map(|value| (*key, value)));
        }
        Ok(())
    }
    fn view(&self) -> Result<Self::View, FatalError> {
        self.connection.call("view");
        Ok((self.connection.clone(), self.total))
    }
    fn export((connection, sum): Self::View) -> Result<Box<dyn SnapshotSource>, FatalError> {
        connection.call("export");
        Ok(Box::new(Rows { connection, next: Some(Bytes::from(sum.to_string())) }))
    }
    fn import(&mut self, from: &mut dyn SnapshotSource) -> Result<(), FatalError> {
        self.connection.call("import");
        self.total = String::from_utf8(from.read_all()?)?.parse()?;
        Ok(())
    }
    fn delete(self) -> Result<(), FatalError> {
        self.connection.call("delete");
        Ok(())
    }
    fn fingerprint((connection, sum): Self::View) -> Result<Option<u64>, FatalError> {
        connection.call("fingerprint");
        Ok(Some(sum))
    }
}

/// The test's runtime has a single thread, which is blocked while the node starts.
#[tokio::test]
async fn every_method_can_wait_for_an_async_driver() {
    let (calls, config) = (Calls::default(), RaftConfig::new(1, Vec::new()));
    let directory = tempfile::tempdir().unwrap();
    let mut storage = FileStorage::open(directory.path()).unwrap();
    bootstrap(&mut storage, &config, &DatabaseStateMachine::new(opener(&calls, 40))).unwrap();
    let builder = Raft::builder(config).storage(storage).transport(Loopback::network().join());
    let builder = builder.operation_timeout(Duration::from_mins(1));
    let node = builder.replicate_database(opener(&calls, 0)).unwrap();

    assert_eq!(node.propose(1).await, Ok(41));
    // This entry isn't a command, but the database still commits after it.
    node.raft().add_member(NodeId::new(2).unwrap(), "absent").await.unwrap();
    assert_eq!(node.propose(1).await, Ok(42));
    let read = node.read(Consistency::Linearizable, |(connection, _)| connection.call("read"));
    read.await.unwrap();
    node.raft().snapshot().await.unwrap();
    assert_eq!(node.raft().stop_reason(), None);
    node.raft().shutdown().await;

    let expected =
        ["open", "records", "apply", "commit", "view", "read", "export", "import", "fingerprint"];
    let calls = calls.lock().unwrap().clone();
    assert!(calls.is_superset(&expected.into()), "{calls:?}");
    assert!(!calls.contains("drop without a runtime"));
}
