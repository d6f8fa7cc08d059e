//! Injects one network fault at one member of a new cluster, and prints what the others noticed.
//!
//! ```text
//! trouble follower|leader nothing|unplugged|deaf|mute|loose|black-hole|still SECONDS DIRECTORY
//! ```
//!
//! `raft-bench network` starts it and turns its output into rows. Members are `raftd` with its
//! default timeouts, each in a network of its own. Clients put through the two healthy members at a
//! steady rate. The latency of a put counts from its due time, so a pause counts for all puts that
//! should have been sent during it.

#![expect(clippy::print_stdout, reason = "a program that reports")]

use std::error::Error;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use raft_tests::{Client, Cluster, Settings, Switch};
use serde_json::json;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{Instant, interval, interval_at};

/// The number of writers, half of them through each of two members.
const WRITERS: u32 = 16;

/// The time between two puts of a writer: 400 a second in all, far below the members' limit.
const PACE: Duration = Duration::from_millis(40);

/// With the fault `loose`, the link is alternately down and up for this long.
const FLAP: Duration = Duration::from_millis(300);

/// Enough that a put does not fit into a small packet.
const VALUE_BYTES: usize = 1000;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [victim, fault, seconds, directory] = &arguments[..] else {
        return Err("VICTIM FAULT SECONDS DIRECTORY are needed".into());
    };
    let length = Duration::from_secs(seconds.parse()?);
    let switch = Arc::new(Switch::with_places(3).ok_or("there is no network to break")?);
    let settings = Settings {
        heartbeat_ms: 100,
        election_ms: 1000,
        switch: Some(Arc::clone(&switch)),
        disks: vec![PathBuf::from(directory); 3],
        ..Settings::default()
    };
    let mut cluster = Cluster::start(settings).await;
    let leader = cluster.leader().await;
    let faulty = if victim == "leader" { leader } else { (leader + 1) % 3 };
    let others = [(faulty + 1) % 3, (faulty + 2) % 3];
    let clients = others.map(|member| cluster.client(member));
    // The warm-up opens the connections and creates the files.
    measure_puts(&clients, Duration::from_secs(1)).await;
    let before = measure_puts(&clients, length).await;

    let begun = Instant::now();
    match fault.as_str() {
        "nothing" => {}
        "unplugged" => switch.unplug(faulty),
        "deaf" => others.iter().for_each(|other| switch.cut(*other, faulty)),
        "mute" => others.iter().for_each(|other| switch.cut(faulty, *other)),
        "loose" => drop(tokio::spawn(flap(Arc::clone(&switch), faulty))),
        "black-hole" => switch.narrow(faulty),
        "still" => cluster.process(faulty).pause(),
        other => return Err(format!("unknown fault {other}").into()),
    }
    for client in &clients {
        while client.write("gap", &value()).await.is_err() {}
    }
    let gap_us = begun.elapsed().as_micros();
    let during = measure_puts(&clients, length).await;
    println!("{}", json!({ "before_us": before, "during_us": during, "gap_us": gap_us }));
    Ok(())
}

/// Takes the link of a member down and up again, until the program ends.
async fn flap(switch: Arc<Switch>, member: usize) {
    let mut pace = interval(FLAP);
    for change in [Switch::unplug, Switch::plug].into_iter().cycle() {
        pace.tick().await;
        let switch = Arc::clone(&switch);
        // The switch waits for a program. On a thread of the runtime, the clients would wait too.
        spawn_blocking(move || change(&switch, member)).await.expect("the link can be changed");
    }
}

/// Puts at a steady rate, and returns the latency of each put, successful or not.
async fn measure_puts(clients: &[Client; 2], length: Duration) -> Vec<u128> {
    let begun = Instant::now();
    let mut writers = JoinSet::new();
    for (number, client) in (0..WRITERS).zip(clients.iter().cycle()) {
        let (client, first) = (client.clone(), begun + PACE * number / WRITERS);
        writers.spawn(async move {
            let (mut pace, mut times_us) = (interval_at(first, PACE), Vec::new());
            loop {
                let due = pace.tick().await;
                if due >= begun + length {
                    return times_us;
                }
                drop(client.write(&format!("key/{number}"), &value()).await);
                times_us.push(due.elapsed().as_micros());
            }
        });
    }
    writers.join_all().await.concat()
}

fn value() -> String {
    "v".repeat(VALUE_BYTES)
}
