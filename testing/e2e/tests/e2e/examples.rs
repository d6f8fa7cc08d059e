//! The examples, run as programs, do what their first lines describe.

use std::collections::BTreeSet;
use std::path::Path;

use raft_tests::{Ports, eventually, example, http, http_with};
use tempfile::TempDir;

use crate::program::{Program, interrupt, kill};

fn start(name: &str, arguments: &[String], dir: &Path) -> Program {
    Program::start(&example(name), arguments, dir)
}

/// The examples that exit by themselves print the expected results.
#[tokio::test]
async fn examples_in_one_process_run_to_their_end() {
    let dir = TempDir::new().unwrap();
    let run = async |name| start(name, &[], dir.path()).whole().await;

    let basic = run("basic").await;
    assert!(basic.len() == 3 && basic.iter().all(|line| line.contains("hello")), "{basic:?}");
    let counter = ["one counts to 40", "two counts to 42", "three reads 42"];
    assert_eq!(run("counter").await, counter);
    let locks = run("lock_service").await;
    assert_eq!(locks[1], "Bob has token None", "Ada holds the lock");
    assert!(locks.last().unwrap().ends_with("count: 3 })"), "Cy gets the third token: {locks:?}");
    assert_eq!(run("on_disk").await[1], "this is run 1");
    let again = run("on_disk").await;
    assert_eq!(again[0], "runs on disk before the node starts: 1");
    assert_eq!(again[1], "this is run 2");
    for expected in ["this is run 1", "this is run 2"] {
        assert_eq!(run("own_storage").await, [expected]);
        assert_eq!(run("sqlite").await[1], expected);
    }
    let visits = ["1 visits", "2 visits", "3 visits", "the first node reads 3"];
    assert_eq!(run("own_transport").await, visits);
}

/// The chapter on upgrades, as it is printed: its code is that of the example.
#[test]
fn the_chapter_on_upgrades_shows_the_example() {
    let chapter = concat!(
        include_str!("../../../../docs/library/schema-changes.md"),
        include_str!("../../../../docs/library/compact-encoding.md"),
    );
    let releases = [
        include_str!("../../../../examples/upgrade/v1.rs"),
        include_str!("../../../../examples/upgrade/v2.rs"),
    ];
    let mut blocks = chapter.split("```rust,ignore\n").skip(1);
    let shown = blocks.by_ref().map(|rest| rest.split("```").next().unwrap());
    let parts = shown.flat_map(|block| block.split("\n…\n")).collect::<Vec<_>>();
    assert!(parts.len() > 3, "{parts:?}");
    for part in parts {
        assert!(releases.iter().any(|code| code.contains(part.trim_matches('\n'))), "{part}");
    }
}

/// The lines of a node, until one begins with this word.
async fn until(node: &mut Program, word: &str) -> Vec<String> {
    let mut lines = Vec::new();
    while lines.last().is_none_or(|line: &String| !line.starts_with(word)) {
        lines.push(node.next().await.expect("it works"));
    }
    lines
}

/// Three nodes of the first release work while one after the other is stopped and started again as
/// the second release. Its new command is used once all of them know it, none stops, and no
/// acknowledged job is lost.
#[tokio::test(flavor = "multi_thread")]
async fn a_job_queue_is_upgraded_while_it_works() {
    let (dir, ports) = (TempDir::new().unwrap(), Ports::lease());
    let addresses = [0, 1, 2].map(|member| format!("127.0.0.1:{}", ports.peer(member)));
    let start_node = |release: &str, id: usize| {
        let arguments: Vec<String> =
            [id.to_string()].into_iter().chain(addresses.iter().cloned()).collect();
        start(release, &arguments, dir.path())
    };
    let mut nodes: Vec<Program> = (1..=3).map(|id| start_node("upgrade_v1", id)).collect();
    let mut lines = Vec::new();
    for id in 1..=3 {
        for node in &mut nodes {
            for _ in 0..10 {
                lines.extend(until(node, "finished").await);
            }
        }
        let old = nodes.remove(0);
        interrupt(old.child.id().unwrap());
        lines.extend(old.whole().await);
        nodes.push(start_node("upgrade_v2", id));
    }
    assert!(lines.iter().all(|line| !line.starts_with("hurried")), "an old node would stop at it");
    for node in &mut nodes {
        lines.extend(until(node, "hurried").await);
        lines.extend(until(node, "finished").await);
    }
    // A job that was lost would leave its number to another one.
    let pushed: Vec<&str> = lines.iter().filter_map(|line| line.strip_prefix("pushed ")).collect();
    let different: BTreeSet<&&str> = pushed.iter().collect();
    assert!(pushed.len() > 90 && different.len() == pushed.len());
}

/// The commands in the first lines of the job queue's `main.rs`.
#[tokio::test(flavor = "multi_thread")]
async fn the_job_queue_hands_out_a_scheduled_job_and_stops_cleanly() {
    let (dir, ports) = (TempDir::new().unwrap(), Ports::lease());
    let (peer, port) = (ports.peer(0), ports.client(0));
    let words = format!(
        "serve --id 1 --members 1=127.0.0.1:{peer} --data-dir jobs-1 --listen-http 127.0.0.1:{port}"
    );
    let node =
        start("job_queue", &words.split(' ').map(Into::into).collect::<Vec<_>>(), dir.path());
    eventually("it serves", || async {
        let empty = http(port, "POST", "/queues/mail/take").await.map_err(|it| it.to_string())?;
        if empty.status == 204 { Ok(()) } else { Err(empty.body) }
    })
    .await;
    let pushed = http_with(port, ("POST", "/queues/mail?delay_ms=200"), &[], "send").await.unwrap();
    assert_eq!(pushed.status, 200);
    let taken = http(port, "POST", "/queues/mail/take?wait_ms=60000").await.unwrap();
    let job: serde_json::Value = serde_json::from_str(&taken.body).unwrap();
    assert_eq!(job["body"], "send");
    let receipt = format!("/receipts/{}", job["receipt"].as_str().unwrap());
    assert_eq!(http(port, "DELETE", &receipt).await.unwrap().status, 200);
    assert_eq!(http(port, "DELETE", &receipt).await.unwrap().status, 404);
    interrupt(node.child.id().unwrap());
    node.whole().await;
}

/// Three processes on disk and over TCP, as in the first lines of `kv.rs`: each is killed in turn
/// and comes back, and nothing that was acknowledged is lost.
#[tokio::test(flavor = "multi_thread")]
async fn the_store_loses_nothing_when_its_nodes_are_killed() {
    let (dir, ports) = (TempDir::new().unwrap(), Ports::lease());
    let peers = [0, 1, 2].map(|member| format!("127.0.0.1:{}", ports.peer(member))).join(" ");
    let kv = |words: String| {
        start("kv", &words.split(' ').map(Into::into).collect::<Vec<_>>(), dir.path())
    };
    let at = |node: usize| format!("127.0.0.1:{}", ports.client(node % 3));
    let start_node = |node: usize| kv(format!("node {} {} {peers}", at(node), node + 1));
    let mut nodes = [0, 1, 2].map(start_node);
    for (node, process) in nodes.iter_mut().enumerate() {
        assert_eq!(kv(format!("put {} key-{node} v", at(node))).whole().await, ["was None"]);
        // The node may die during a put. One that ran twice would find its own value.
        let put = |key: u8| kv(format!("put {} during-{node}-{key} v", at(node + 1)));
        let mut puts: Vec<Program> = (0..8).map(put).collect();
        assert_eq!(puts.remove(0).whole().await, ["was None"]);
        kill(process.child.id().unwrap());
        process.child.wait().await.unwrap();
        for put in puts {
            assert_eq!(put.whole().await, ["was None"]);
        }
        assert_eq!(
            kv(format!("put {} key-{node} w", at(node + 1))).whole().await,
            ["was Some(\"v\")"]
        );
        *process = start_node(node);
    }
    for node in 0..3 {
        for key in 0..8 {
            let value = kv(format!("get {} during-{node}-{key}", at(node))).whole().await;
            assert_eq!(value, ["Some(\"v\")"]);
        }
        assert_eq!(kv(format!("get {} key-{node}", at(node))).whole().await, ["Some(\"w\")"]);
    }
}

/// A node without any shard reads and writes the keys of two, as `shards.rs` says.
#[tokio::test(flavor = "multi_thread")]
async fn every_node_of_the_sharded_store_reaches_every_key() {
    let (dir, ports) = (TempDir::new().unwrap(), Ports::lease());
    let addresses = [0, 1, 2, 3].map(|member| format!("127.0.0.1:{}", ports.peer(member)));
    let start_node =
        |id: u64| start("shards", &[&[id.to_string()], &addresses[..]].concat(), dir.path());
    let mut nodes = [1, 2, 3, 4].map(start_node);
    for (node, line, answer) in [
        (0, "create", "ok"),
        (1, "put pear green", "was \"\""),
        (2, "split m", "ok"),
        (0, "drain 1", "ok; 0 shards"),
        (0, "put pear ripe", "was \"green\""),
        (0, "put apple red", "was \"\""),
        (3, "get pear", "\"ripe\""),
    ] {
        // A drain may end before the node has deleted its replicas, so the test repeats it.
        let asking = async {
            loop {
                let mut last = nodes[node].ask(line).await.unwrap();
                if answer.starts_with("ok") && !last.starts_with("ok") {
                    last = until(&mut nodes[node], "ok").await.pop().unwrap();
                }
                if last.starts_with(answer) {
                    break;
                }
                assert_eq!(line, "drain 1", "{last}");
            }
        };
        tokio::time::timeout(raft_tests::TIMEOUT, asking).await.expect(line);
    }
}
