//! Groups whose state is in a database that has a life of its own.

use std::sync::{Arc, Mutex};

use raft_runtime::application::{Blob, SnapshotPart, SnapshotParts, blob_id};
use raft_runtime::database::{Database, DatabaseStateMachine, ReplicatedDatabase};
use raft_runtime::feed::Change;
use raft_runtime::remote::{Client, DatabaseQueries, Listener};
use raft_runtime::{Bytes, FatalError, SessionTag, SnapshotSource};

use super::*;

const ID: GroupId = GroupId::new(1);

/// The export of such a sum fails.
const TOO_LARGE: u64 = 1_000_000;

#[derive(Clone, Default)]
struct Image {
    sum: u64,
    records: BTreeMap<u64, Bytes>,
}

/// The file of a database, if it exists.
type File = Arc<Mutex<Option<Image>>>;

/// A sum, as of the open transaction, and its file.
struct Sum(u64, File);

impl Sum {
    /// The function that opens a file, and creates it if it is missing.
    fn opener(file: File) -> impl Fn() -> Result<Self, FatalError> + Clone {
        move || Ok(Self(file.lock().unwrap().get_or_insert_default().sum, Arc::clone(&file)))
    }

    fn image<T>(&self, work: impl FnOnce(&mut Image) -> T) -> Result<T, FatalError> {
        self.1.lock().unwrap().as_mut().map(work).ok_or_else(|| FatalError::new("it is deleted"))
    }
}

impl Database for Sum {
    type Command = u64;
    type Answer = u64;
    type View = u64;

    fn records(&self) -> Result<Vec<(u64, Bytes)>, FatalError> {
        self.image(|it| it.records.clone().into_iter().collect())
    }
    fn apply(&mut self, number: u64) -> Result<u64, FatalError> {
        self.0 += number;
        Ok(self.0)
    }
    fn commit(&mut self, records: &[(u64, Option<Bytes>)], _: bool) -> Result<(), FatalError> {
        self.image(|it| {
            it.sum = self.0;
            for (key, value) in records {
                it.records.remove(key);
                it.records.extend(value.clone().map(|value| (*key, value)));
            }
        })
    }
    fn view(&self) -> Result<u64, FatalError> {
        self.image(|it| it.sum)
    }
    fn export(sum: u64) -> Result<Box<dyn SnapshotSource>, FatalError> {
        let text = (sum < TOO_LARGE).then(|| Bytes::from(sum.to_string()));
        let text = text.ok_or_else(|| FatalError::new("no space"))?;
        let blob = SnapshotPart::Blob(Blob::new(blob_id(&text), sum, || Ok(text)));
        Ok(Box::new(SnapshotParts::new(std::iter::once(Ok(blob)))))
    }
    fn import(&mut self, from: &mut dyn SnapshotSource) -> Result<(), FatalError> {
        self.0 = String::from_utf8(from.read_all()?)?.parse()?;
        Ok(())
    }
    fn delete(self) -> Result<(), FatalError> {
        *self.1.lock().unwrap() = None;
        Ok(())
    }
}

/// Three hosts with one group, and the file of each.
struct Sums(Cluster, [File; 3]);

impl Sums {
    async fn new() -> Self {
        Self::with_files(Default::default()).await
    }

    async fn with_files(files: [File; 3]) -> Self {
        let mut it = Self(Cluster::empty(), files);
        for id in 1..=3 {
            it.start(id).await;
        }
        in_time(it.0[1].create_groups([ID], nodes(&[1, 2, 3]))).await.unwrap();
        it
    }

    fn file(&self, id: u64) -> &File {
        &self.1[usize::try_from(id).unwrap() - 1]
    }

    async fn start(&mut self, id: u64) {
        let open = Sum::opener(Arc::clone(self.file(id)));
        let host = self.0.builder(id).start_groups(move |group| group.database(open.clone()));
        self.0.hosts.insert(id, host.await.unwrap());
    }

    async fn handle(&self, id: u64) -> ReplicatedDatabase<Sum> {
        until(async || self.0[id].database(ID)).await.with_timeout(PATIENCE)
    }

    async fn add(&self, number: u64) -> u64 {
        self.handle(1).await.propose(number).await.unwrap()
    }

    async fn read(&self, id: u64) -> u64 {
        until(async || self.handle(id).await.read(Consistency::Linearizable, |it| it).await.ok())
            .await
    }

    /// The file of a node that has applied everything.
    async fn copy(&self, id: u64) -> Option<Image> {
        self.read(id).await;
        self.file(id).lock().unwrap().clone()
    }

    async fn restart_with(&mut self, id: u64, image: Option<Image>) {
        self.0.stop(id).await;
        *self.file(id).lock().unwrap() = image;
        self.start(id).await;
    }

    /// Lets a recovery from one survivor run until a step fails with this reason.
    async fn fail_to_recover(&self, id: u64, reason: &'static str) {
        let (sender, mut reports) = tokio::sync::mpsc::unbounded_channel();
        let lost = (1..=3).filter(|it| *it != id).map(node);
        let recovery = self.0[id].recover().without(lost).on_progress(move |progress| {
            _ = sender.send(progress.waiting.iter().any(|it| it.1.contains(reason)));
        });
        tokio::select! {
            () = async { while in_time(reports.recv()).await == Some(false) {} } => {}
            ended = recovery.into_future() => panic!("{ended:?}"),
        }
    }

    async fn restore(&self, sum: u64) {
        let file = Arc::new(Mutex::new(Some(Image { sum, ..Image::default() })));
        let backup = DatabaseStateMachine::new(Sum::opener(file));
        in_time(self.0[1].restore_group(ID, nodes(&[1, 2, 3]), backup)).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_database_that_was_set_back_or_wiped_gets_each_command_once() {
    let mut sums = Sums::new().await;
    sums.add(1).await;
    let early = sums.copy(3).await;
    for (number, takes_snapshot) in [(10, false), (100, true)] {
        let sum = sums.add(number).await;
        if takes_snapshot {
            sums.read(3).await;
            sums.handle(3).await.raft().snapshot().await.unwrap();
        }
        for image in [early.clone(), None] {
            sums.restart_with(3, image).await;
            assert_eq!(sums.read(3).await, sum);
        }
    }
    sums.0.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_purge_alone_erases_the_blob_of_an_earlier_export() {
    let sums = Sums::new().await;
    let raft = sums.0[3].raft(ID).unwrap();
    let stored = || raft.metrics().snapshots().blob_file_bytes;
    sums.add(1).await;
    raft.purge_blobs().await.unwrap();
    let of_one_digit = stored();
    sums.add(100).await;
    raft.purge_blobs().await.unwrap();
    assert_eq!((stored(), raft.metrics().snapshots().newest_blob_bytes), (of_one_digit + 2, 3));
    sums.0.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_database_that_cannot_be_exported_is_reported() {
    let sums = Sums::new().await;
    sums.add(TOO_LARGE).await;
    let raft = sums.0[1].raft(ID).unwrap();
    assert!(raft.snapshot().await.unwrap_err().to_string().contains("no space"));
    until(async || raft.troubles().iter().find(|it| it.to_string().contains("no space")).cloned())
        .await;
    sums.0.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_untyped_handle_of_a_database_refuses_bytes_that_are_no_command() {
    let sums = Sums::new().await;
    sums.add(1).await;
    let refused = sums.0[1].raft(ID).unwrap().propose("bad").await.unwrap_err();
    assert!(refused.to_string().starts_with("not applied: the command cannot be"), "{refused}");
    assert_eq!(sums.add(1).await, 2);
    sums.0.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repeated_tag_gets_its_first_answer_after_a_restart_of_all_nodes() {
    let mut sums = Sums::new().await;
    let client = sums.handle(1).await.raft().open_session().await.unwrap().client();
    let tag = SessionTag { client, serial: 1, answered: 0 };
    assert_eq!(sums.handle(1).await.propose_marked(tag, 5).await, Ok(5));
    assert_eq!(sums.add(1).await, 6);
    for id in 1..=3 {
        let image = sums.copy(id).await;
        sums.restart_with(id, image).await;
    }
    for id in 1..=3 {
        assert_eq!(sums.handle(id).await.propose_marked(tag, 5).await, Ok(5));
    }
    assert_eq!(sums.read(2).await, 6);
    sums.0.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_database_from_before_a_restore_is_replaced_and_a_copy_of_it_is_kept() {
    let mut sums = Sums::new().await;
    sums.add(7).await;
    let old = sums.copy(3).await;
    sums.restore(100).await;
    assert_eq!(sums.add(1).await, 101);
    sums.restart_with(3, old).await;
    assert_eq!(sums.read(3).await, 101);
    let (copy, file) = (sums.0[3].discarded().unwrap().pop().unwrap(), File::default());
    copy.load(DatabaseStateMachine::new(Sum::opener(Arc::clone(&file)))).unwrap();
    assert_eq!(file.lock().unwrap().as_ref().map(|it| it.sum), Some(7));
    sums.0.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_database_with_writes_that_the_group_has_lost_is_copied_before_a_snapshot_replaces_it() {
    let (directory, [old, new]) = (tempfile::tempdir().unwrap(), <[File; 2]>::default());
    let [log, image] = ["log", "image"].map(|it| directory.path().join(it));
    let start = |log: &PathBuf, file: &File| {
        let node = raft_runtime::Raft::builder(RaftConfig::new(1, vec![]));
        let node = node.storage(FileStorage::open(log).unwrap());
        let node = node.transport(Loopback::network().join());
        node.replicate_database(Sum::opener(Arc::clone(file))).unwrap()
    };
    let node = start(&log, &old);
    node.propose(1).await.unwrap();
    // The node takes a first snapshot by itself, whose files must not change during the copy.
    node.raft().snapshot().await.unwrap();
    crate::identity::copy(&log, &image);
    node.propose(10).await.unwrap();
    node.raft().shutdown().await;
    let node = start(&image, &new);
    node.propose(100).await.unwrap();
    node.raft().snapshot().await.unwrap();
    node.raft().shutdown().await;
    let node = start(&image, &old);
    assert_eq!(node.read(Consistency::Linearizable, |it| it).await, Ok(101));
    assert_eq!(node.raft().discarded().unwrap().len(), 1);
    node.raft().shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_second_bootstrap_replaces_a_database_whose_backup_had_the_same_bytes() {
    let (file, config) = (File::default(), RaftConfig::new(1, vec![2, 3]));
    for sum in [12, 21] {
        let directory = tempfile::tempdir().unwrap();
        let mut storage = FileStorage::open(directory.path()).unwrap();
        let backup = Sum::opener(Arc::new(Mutex::new(Some(Image { sum, ..Image::default() }))));
        raft_runtime::bootstrap(&mut storage, &config, &DatabaseStateMachine::new(backup)).unwrap();
        let builder = raft_runtime::Raft::builder(config.clone()).storage(storage);
        let builder = builder.transport(Loopback::network().join());
        let node = builder.replicate_database(Sum::opener(Arc::clone(&file))).unwrap();
        node.raft().shutdown().await;
        assert_eq!(file.lock().unwrap().as_ref().unwrap().sum, sum);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leader_replaces_a_database_of_a_backup_with_the_same_bytes_beside_an_empty_log() {
    let (network, directory) = (Loopback::network(), tempfile::tempdir().unwrap());
    let (files, alone) = (<[File; 2]>::default(), |id| RaftConfig::new(id, vec![]));
    let start = |name: &str, config: RaftConfig, backup: Option<u64>, file: &File| {
        let mut storage = FileStorage::open(directory.path().join(name)).unwrap();
        if let Some(sum) = backup {
            let open = Sum::opener(Arc::new(Mutex::new(Some(Image { sum, ..Image::default() }))));
            raft_runtime::bootstrap(&mut storage, &config, &DatabaseStateMachine::new(open))
                .unwrap();
        }
        let builder = raft_runtime::Raft::builder(config).storage(storage);
        builder.transport(network.join()).replicate_database(Sum::opener(Arc::clone(file))).unwrap()
    };
    start("wrong", RaftConfig::new(7, vec![8, 9]), Some(21), &files[1]).raft().shutdown().await;
    let first = start("first", alone(1), Some(12), &files[0]);
    let second = start("second", RaftConfig::join(2), None, &files[1]);
    in_time(first.raft().add_member(node(2), "n2")).await.unwrap();
    let read = until(async || second.read(Consistency::Linearizable, |it| it).await.ok()).await;
    assert_eq!(read, 12);
    tokio::join!(first.raft().shutdown(), second.raft().shutdown());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_go_on_during_a_read_and_the_deletion_of_the_group_waits_for_it() {
    let sums = Sums::new().await;
    sums.add(1).await;
    let (handle, (begun, has_begun)) = (sums.handle(1).await, tokio::sync::oneshot::channel());
    let (release, released) = std::sync::mpsc::channel::<()>();
    let file = Arc::clone(sums.file(1));
    let look = move |sum| {
        begun.send(()).unwrap();
        _ = released.recv();
        (sum, file.lock().unwrap().is_some())
    };
    let read = tokio::spawn(async move { handle.read(Consistency::Linearizable, look).await });
    has_begun.await.unwrap();
    assert_eq!(sums.add(1).await, 2);
    let deletion = tokio::spawn(sums.0[2].delete_group(ID).into_future());
    until(async || sums.0[1].database::<Sum>(ID).is_none().then_some(())).await;
    drop(release);
    assert_eq!(read.await.unwrap(), Ok((1, true)));
    in_time(deletion).await.unwrap().unwrap();
    assert!(sums.1.iter().all(|file| file.lock().unwrap().is_none()));
    sums.0.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recovery_that_fails_leaves_no_uncommitted_command_in_the_database() {
    let (mut sums, command) = (Sums::new().await, DatabaseStateMachine::<Sum>::command);
    sums.add(1).await;
    let id = until(async || sums.0.led().first()?.leader).await.get();
    let (others, leader) = ([id % 3 + 1, (id + 1) % 3 + 1], sums.handle(id).await);
    for other in others {
        sums.read(other).await;
    }
    let last = sums.0[id].list()[0].last;
    let [one, other] = others.map(|it| sums.0.hosts.remove(&it).unwrap());
    tokio::join!(one.shutdown(), other.shutdown());
    let proposals = leader.raft().propose_all(vec![command(&TOO_LARGE).unwrap(); 20]);
    tokio::select! {
        _ = proposals => {}
        () = until(async || (sums.0[id].list()[0].last > last).then_some(())) => {}
    }
    // The leader may have stepped down before the commands.
    if sums.0[id].list()[0].last > last {
        sums.fail_to_recover(id, "no space").await;
    }
    sums.0.stop(id).await;
    for other in others {
        sums.start(other).await;
    }
    assert_eq!(sums.handle(others[0]).await.propose(1).await, Ok(2));
    sums.start(id).await;
    assert_eq!(sums.read(id).await, 2);
    sums.0.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recovery_does_not_continue_from_the_database_of_another_group() {
    // These databases can't be exported, so no snapshot can replace the foreign one.
    let file = |_| Arc::new(Mutex::new(Some(Image { sum: TOO_LARGE, ..Image::default() })));
    let (mut sums, other) = (Sums::with_files([1, 2, 3].map(file)).await, Sums::new().await);
    sums.add(1).await;
    sums.read(3).await;
    other.restore(0).await;
    for _ in 0..50 {
        other.add(1).await;
    }
    sums.0.stop(1).await;
    sums.0.stop(2).await;
    sums.restart_with(3, other.copy(1).await).await;
    sums.fail_to_recover(3, "move the state machine's data aside").await;
    sums.0.end().await;
    other.0.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_database_is_copied_by_itself_if_the_snapshot_of_its_log_is_damaged() {
    let sums = Sums::new().await;
    sums.add(8).await;
    sums.handle(1).await.raft().snapshot().await.unwrap();
    for file in std::fs::read_dir(sums.0.path(1).join("snapshots")).unwrap() {
        let path = file.unwrap().path();
        if path.extension().is_some_and(|it| it == "data") {
            let bytes: Vec<u8> = std::fs::read(&path).unwrap().iter().map(|it| !it).collect();
            std::fs::write(path, bytes).unwrap();
        }
    }
    in_time(sums.0[1].delete_group(ID)).await.unwrap();
    let (copy, file) = (sums.0[1].discarded().unwrap().pop().unwrap(), File::default());
    copy.load(DatabaseStateMachine::new(Sum::opener(Arc::clone(&file)))).unwrap();
    assert_eq!(file.lock().unwrap().as_ref().map(|it| it.sum), Some(8));
    sums.0.end().await;
}

impl DatabaseQueries for Sum {
    type Query = ();
    type Found = u64;
    fn query(sum: u64, (): ()) -> u64 {
        sum
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_database_that_is_ahead_of_its_replay_feeds_a_client_from_the_position_of_a_query() {
    let mut sums = Sums::new().await;
    sums.add(1).await;
    let (position, sum) = sums.handle(2).await.read_with_position(|sum| sum).await.unwrap();
    sums.add(2).await;
    let image = sums.copy(2).await;
    sums.restart_with(2, image).await;
    let listener = Listener::new("127.0.0.1:0").with_database::<Sum>();
    let client = Client::connect([sums.0[2].serve_clients(listener, |_, _, _| true).unwrap()]);
    let remote = client.await.unwrap().database::<Sum>(ID).with_timeout(PATIENCE);
    let (last, total) = remote.propose_with_position(4).await.unwrap();
    let mut changes = remote.changes(position);
    assert_eq!(changes.next().await.unwrap().unwrap().1, Change::Command(2));
    assert_eq!(changes.next().await, Some(Ok((last, Change::Command(4)))));
    let (later, found) = remote.query_with_position(()).await.unwrap();
    assert_eq!((sum, total, found, later.index() >= last.index()), (1, 7, 7, true));
    sums.0.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_leaves_a_node_whose_database_cannot_be_read() {
    let sums = Sums::new().await;
    sums.add(3).await;
    let listener = || Listener::new("127.0.0.1:0").with_database::<Sum>();
    let addresses = [1, 2, 3].map(|id| sums.0[id].serve_clients(listener(), |_, _, _| true));
    let client = Client::connect(addresses.map(Result::unwrap)).await.unwrap();
    let remote = client.database::<Sum>(ID).with_timeout(PATIENCE);
    for id in 1..=3 {
        assert_eq!(sums.read(id).await, 3);
        let image = sums.file(id).lock().unwrap().take();
        assert_eq!(remote.query(Consistency::Linearizable, ()).await, Ok(3));
        *sums.file(id).lock().unwrap() = image;
    }
    sums.0.end().await;
}
