//! A replicated SQLite on three nodes. To run it, more than once: `cargo run --example sqlite`
#![expect(clippy::print_stdout, reason = "an example shows what it did")]
mod database;
mod statements;
#[cfg(test)]
mod tests;

use raft_runtime::{Consistency, FileStorage, Loopback, Raft, RaftConfig};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let (network, mut nodes) = (Loopback::network(), Vec::new());
    for (id, peers) in [(1, vec![2, 3]), (2, vec![1, 3]), (3, vec![1, 2])] {
        let node = Raft::builder(RaftConfig::new(id, peers))
            .storage(FileStorage::open(format!("sqlite-{id}"))?)
            .transport(network.join())
            .replicate_database(move || database::Sqlite::open(format!("{id}.sqlite").into()))?;
        nodes.push(node);
    }
    let create = "CREATE TABLE IF NOT EXISTS runs (number INTEGER PRIMARY KEY, name TEXT)";
    nodes[0].propose((create.into(), vec![])).await??;
    let insert = "INSERT INTO runs (name) VALUES (?) RETURNING number";
    println!("added {}", nodes[1].propose((insert.into(), vec!["Ada".into()])).await??[0][0]);
    let count = nodes[2].read(Consistency::Linearizable, |db| {
        db.query_row("SELECT count(*) FROM runs", [], |row| row.get::<_, u64>(0))
    });
    println!("this is run {}", count.await??);
    for node in nodes {
        node.raft().shutdown().await;
    }
    Ok(())
}
