//! The first release of a job queue that runs on three nodes. `docs/library/upgrade.md` shows
//! how to upgrade it to the second release, `v2.rs`, without downtime.
//!
//! Start each node in its own terminal:
//!
//! ```sh
//! cargo run --example upgrade_v1 1 127.0.0.1:7201 127.0.0.1:7202 127.0.0.1:7203
//! cargo run --example upgrade_v1 2 127.0.0.1:7201 127.0.0.1:7202 127.0.0.1:7203
//! cargo run --example upgrade_v1 3 127.0.0.1:7201 127.0.0.1:7202 127.0.0.1:7203
//! ```
//!
//! To handle Ctrl-C as this example does, enable tokio's `signal` feature in your own manifest.
#![expect(clippy::print_stdout, reason = "an example shows what it did")]
use std::collections::BTreeMap;
use std::time::Duration;

use raft_runtime::{Encoding, FileStorage, Raft, RaftConfig, Replicated, State, WriteError};
use serde::{Deserialize, Serialize};

type Waiting = BTreeMap<u64, String>;
/// The jobs that workers have taken, each with a deadline. The deadline is a job number: once that
/// job has been pushed, another worker may take the unfinished job.
type Taken = BTreeMap<u64, (String, u64)>;

#[derive(Clone, Default, Hash, Serialize, Deserialize)]
#[serde(from = "Stored", into = "Stored")]
struct Jobs {
    last: u64,
    waiting: Waiting,
    taken: Taken,
}

/// The snapshot format. Each release that changes the format adds a variant.
#[derive(Serialize, Deserialize)]
enum Stored {
    V1 { last: u64, waiting: Waiting, taken: Taken },
}

impl From<Stored> for Jobs {
    fn from(stored: Stored) -> Self {
        let Stored::V1 { last, waiting, taken } = stored;
        Self { last, waiting, taken }
    }
}

impl From<Jobs> for Stored {
    fn from(Jobs { last, waiting, taken }: Jobs) -> Self {
        Self::V1 { last, waiting, taken }
    }
}

#[derive(Hash, Serialize, Deserialize)]
enum Command {
    Push(String),
    Take,
    Finish(u64),
}

impl State for Jobs {
    type Command = Command;
    /// The number of the affected job, or `None` if there is no such job.
    type Answer = Option<u64>;
    const ENCODING: Encoding = Encoding::Compact;
    const VERSION: u32 = 1;

    fn apply(&mut self, command: Command) -> Option<u64> {
        match command {
            Command::Push(job) => {
                self.last += 1;
                self.waiting.insert(self.last, job);
                Some(self.last)
            }
            Command::Take => {
                for (number, (job, _)) in self.taken.extract_if(.., |_, it| it.1 <= self.last) {
                    self.waiting.insert(number, job);
                }
                let (number, job) = self.waiting.pop_first()?;
                self.taken.insert(number, (job, self.last + 1000));
                Some(number)
            }
            Command::Finish(number) => self.taken.remove(&number).map(|_| number),
        }
    }
}

/// Pushes, takes, and finishes jobs in an endless loop.
async fn work(jobs: &Replicated<Jobs>) -> Result<(), WriteError> {
    loop {
        let pushed = jobs.propose(Command::Push("sweep".into())).await?;
        println!("pushed {}", pushed.unwrap_or_default());
        if let Some(number) = jobs.propose(Command::Take).await? {
            jobs.propose(Command::Finish(number)).await?;
            println!("finished {number}");
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut words = std::env::args().skip(1);
    let id = words.next().ok_or("which of the addresses is this node's: 1, 2 or 3?")?.parse()?;
    let jobs = Raft::builder(RaftConfig::new(id, vec![]).with_addresses((1..).zip(words)))
        .storage(FileStorage::open(format!("jobs-{id}"))?)
        .replicate(Jobs::default())?;
    tokio::select! {
        result = work(&jobs) => result?,
        pressed = tokio::signal::ctrl_c() => pressed?,
    }
    jobs.raft().shutdown().await;
    Ok(())
}
