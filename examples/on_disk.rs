//! A state machine that keeps its data on disk, using the redb database. The data can be larger
//! than memory, and a restarted node continues where it left off instead of replaying the log.
//!
//! Run `cargo run --example on_disk` more than once to see the data survive a restart.
#![expect(clippy::print_stdout, reason = "an example shows what it did")]
use raft_runtime::application::Durable;
use raft_runtime::{
    Bytes, Consistency, EntryId, FatalError, FileStorage, Loopback, Raft, RaftConfig,
    SnapshotCursor, SnapshotError, SnapshotItems, SnapshotSource, StateMachine,
};
use redb::{Database, ReadableDatabase as _, TableDefinition, WriteTransaction};

const DATA: TableDefinition<'_, &[u8], &[u8]> = TableDefinition::new("data");
/// The node's bookkeeping, which says which log entries the data contains.
const RECORDS: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("records");

struct OnDisk {
    database: Database,
    /// The open transaction, which holds the changes that have been applied but not yet saved.
    batch: Option<WriteTransaction>,
}

impl OnDisk {
    fn open(path: &str) -> Result<Self, FatalError> {
        let mut machine = Self { database: Database::create(path)?, batch: None };
        machine.commit(&[], true).map(|()| machine)
    }

    fn batch(&mut self) -> Result<&WriteTransaction, redb::Error> {
        Ok(match &mut self.batch {
            Some(batch) => batch,
            none => none.insert(self.database.begin_write()?),
        })
    }
}

impl Durable for OnDisk {
    fn records(&self) -> Result<Vec<(u64, Bytes)>, FatalError> {
        let all = self.database.begin_read()?.open_table(RECORDS)?.range_owned(..)?;
        all.map(|it| Ok(it.map(|(key, value)| (key.value(), value.value().to_vec().into()))?))
            .collect()
    }
    /// Saves the data and the records in one transaction, so that they still match after a crash.
    fn commit(&mut self, records: &[(u64, Option<Bytes>)], _sync: bool) -> Result<(), FatalError> {
        // Opening a table creates it, so that later reads find both tables.
        self.batch()?.open_table(DATA)?;
        let mut table = self.batch()?.open_table(RECORDS)?;
        for (key, value) in records {
            match value {
                Some(value) => table.insert(key, &value[..])?,
                None => table.remove(key)?,
            };
        }
        drop(table);
        Ok(self.batch.take().map_or(Ok(()), WriteTransaction::commit)?)
    }
    fn delete(&mut self) -> Result<(), FatalError> {
        self.batch()?.delete_table(DATA)?;
        self.batch()?.delete_table(RECORDS)?;
        self.commit(&[], true)
    }
}

impl StateMachine for OnDisk {
    /// A command is a key, a zero byte, and a value. The result is the key's previous value.
    fn apply(&mut self, _: EntryId, command: &[u8]) -> Result<Bytes, FatalError> {
        let mut parts = command.splitn(2, |byte| *byte == 0);
        let (key, value) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
        let mut table = self.batch()?.open_table(DATA)?;
        let before = table.insert(key, value)?.map(|before| before.value().to_vec());
        Ok(before.unwrap_or_default().into())
    }
    fn durable(&mut self) -> Option<&mut dyn Durable> {
        Some(self)
    }
    fn query(&self, key: &[u8]) -> Bytes {
        let read = self.database.begin_read().expect("the database was opened");
        let table = read.open_table(DATA).expect("it was made");
        let value = table.get_owned(key).expect("it reads");
        value.map_or_else(Bytes::new, |value| value.value().to_vec().into())
    }
    /// Returns the commands that would recreate the current state. They come from a read
    /// transaction, so the node can keep applying new commands while it saves the snapshot.
    fn snapshot(&self) -> Result<Box<dyn SnapshotSource>, FatalError> {
        let pairs = self.database.begin_read()?.open_table(DATA)?.range_owned(..)?;
        Ok(Box::new(SnapshotItems::new(pairs.map(|pair| {
            let (key, value) = pair.map_err(SnapshotError::io)?;
            Ok([key.value(), b"\0", value.value()].concat())
        }))))
    }
    fn restore(&mut self, snapshot: &mut dyn SnapshotSource) -> Result<(), SnapshotError> {
        self.batch().map_err(SnapshotError::io)?.delete_table(DATA).map_err(SnapshotError::io)?;
        let mut commands = SnapshotCursor::new(snapshot);
        while let Some(command) = commands.read_item()? {
            self.apply(EntryId::ZERO, &command).map_err(SnapshotError::io)?;
        }
        Ok(())
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let machine = OnDisk::open("on-disk.redb")?;
    println!("runs on disk before the node starts: {}", machine.query(b"runs").len());
    let node = Raft::builder(RaftConfig::new(1, vec![]))
        .storage(FileStorage::open("on-disk-log")?)
        .state_machine(machine)
        .transport(Loopback::network().join())
        .start()?;
    let runs = node.read(Consistency::Linearizable, "runs").await?;
    node.propose([b"runs\0", &runs[..], b"|"].concat()).await?;
    println!("this is run {}", runs.len() + 1);
    node.shutdown().await;
    Ok(())
}
