//! The system calls of a put on a cluster with little to do, as `strace` counts them.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{self, DirEntry, File};
use std::io;
use std::time::Duration;

use raft_api::etcdserverpb::PutRequest;
use raft_tests::{Cluster, Settings, skip};
use tokio::process::Command;
use tokio::time::{MissedTickBehavior, interval};

/// The calls of three members for a put at the leader, without their three syncs.
const CALLS: usize = {
    // The request and its answer, and for each follower entries, an answer and the commit index.
    let (sends, receives) = (1 + 2 * 3, 1 + 2 * 3);
    // The thread of the protocol and that of the client wake each other, as it and each disk do.
    let wakes = 2 + 2 * 3;
    // A thread waits for each message and wake-up.
    let (waits, writes) = (receives + wakes, 3);
    sends + receives + wakes + waits + writes + POLLS
};

/// Each member may poll its sockets once, when its loop yields to the connections.
const POLLS: usize = 3;

/// The calls for each put that timers cause: heartbeats, pings, and checks of the disk thread.
const TIMER_CALLS: usize = 8;

const PUTS: usize = 10;

/// Counts the calls in the output of `strace`, which prints an interrupted call on two lines.
fn calls(trace: &str) -> BTreeMap<String, usize> {
    let mut calls = BTreeMap::new();
    for line in trace.lines() {
        if let Some((name, _)) = line.split_whitespace().nth(1).and_then(|it| it.split_once('(')) {
            *calls.entry(name.to_owned()).or_default() += 1;
        }
    }
    calls
}

/// The ids of the threads that a put may reach. The others only run timers.
fn threads_of_puts(process: u32) -> Vec<OsString> {
    let threads = fs::read_dir(format!("/proc/{process}/task")).unwrap().flatten();
    let is_reached = |thread: &DirEntry| {
        fs::read_to_string(thread.path().join("comm")).is_ok_and(|name| name.starts_with("raft-"))
    };
    threads.filter(is_reached).map(|thread| thread.file_name()).collect()
}

/// Timers and a busy machine add calls, so one undisturbed series is enough.
#[tokio::test(flavor = "multi_thread")]
async fn a_lone_put_makes_no_more_system_calls_than_its_messages_and_writes_need() {
    let flags = vec!["--unsafe-no-fsync".to_owned()];
    let settings = Settings { heartbeat_ms: 300, election_ms: 1500, flags, ..Settings::default() };
    let mut cluster = Cluster::start(settings).await;
    let (client, path) = (cluster.client(cluster.leader().await), cluster.dir().join("trace"));
    let mut trace = File::create_new(&path).unwrap();
    let mut strace = Command::new("strace");
    strace.args(["-qq", "-o"]).arg(path).kill_on_drop(true);
    for member in 0..3 {
        for thread in threads_of_puts(cluster.process(member).pid().unwrap()) {
            strace.arg("-p").arg(thread);
        }
    }
    let Ok(mut strace) = strace.spawn() else { return skip("there is no strace") };

    let mut load = interval(Duration::from_millis(25));
    load.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let put = PutRequest { key: "key".into(), value: "value".into(), ..PutRequest::default() };
    let mut series = Vec::new();
    for _ in 0..200 {
        for _ in 0..PUTS {
            client.put(put.clone()).await.unwrap();
            load.tick().await;
        }
        if strace.try_wait().unwrap().is_some() {
            return skip("strace may not attach to processes here");
        }
        let text = io::read_to_string(&mut trace).unwrap();
        // Each yield of a task polls for 1,024 events with a timeout of zero.
        let (calls, polls) = (calls(&text), text.matches(", 1024, 0").count());
        let count: usize = calls.values().sum();
        // The first series may begin before `strace` has attached.
        if calls.get("pwritev") >= Some(&(3 * PUTS)) {
            if count <= (CALLS + TIMER_CALLS) * PUTS && polls <= POLLS * PUTS + 3 {
                return;
            }
            series.push((count, polls, calls));
        }
    }
    let best = series.iter().min();
    panic!("a put needs {CALLS} calls, of which {POLLS} poll; the best {PUTS} made {best:?}");
}
