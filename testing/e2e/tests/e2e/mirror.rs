//! `raftctl make-mirror --same-revisions`: a cluster is followed into its restored snapshot.

use std::collections::BTreeMap;
use std::process::Stdio;

use raft_api::etcdserverpb as pb;
use raft_api::etcdserverpb::request_op::Request;
use raft_api::mvccpb::{Event, KeyValue};
use raft_api::tonic::Status;
use raft_tests::{Client, Cluster, Settings, TIMEOUT, eventually, raftctl, run};
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};
use tokio::time::timeout;

use crate::kv::{delete, op, put, range};

/// A source, its restored copy, and the command between them.
struct Pair {
    source: Cluster,
    copy: Cluster,
    mirror: Child,
    reports: Lines<BufReader<ChildStdout>>,
}

impl Pair {
    /// Restores the source into a cluster of `members`, and starts the command.
    async fn start(source: Cluster, members: usize) -> Self {
        // Snapshots fall between the parts of a batch, and requests are smaller than revisions.
        let flags =
            ["--snapshot-count=20", "--snapshot-catchup-entries=2", "--max-request-bytes=20000"];
        let flags = flags.map(str::to_owned).to_vec();
        let mut copy = Cluster::start(Settings { members, flags, ..Settings::default() }).await;
        copy.set_flags(
            0,
            &["--incremental-snapshots", "--audit-prefixes=audited/"].map(str::to_owned),
        );
        let file = copy.dir().join("backup").display().to_string();
        std::fs::write(&file, source.client(0).etcd_backup().await.unwrap()).unwrap();
        copy.kill_all().await;
        for member in 0..members {
            std::fs::remove_dir_all(copy.data_dir(member)).unwrap();
            let words = ["restore", &file, "--for-mirror"].map(str::to_owned);
            let restored = run(&[&words[..], &copy.arguments(member)].concat(), &[]).await;
            assert!(restored.status.success(), "{restored:?}");
            copy.launch(member);
        }
        for member in 0..members {
            copy.ready(member).await;
        }
        let (mirror, reports) = start_mirror(&source, &copy).await;
        Self { source, copy, mirror, reports }
    }

    /// Waits until the command reports that the copy has the newest revision of the source.
    async fn level(&mut self) {
        let revision = keys(&self.source.client(0)).await.0;
        let level = format!("revision {revision} of {revision}");
        while next_report(&mut self.reports).await != level {}
    }
}

/// Starts the command, and waits for its first report.
async fn start_mirror(source: &Cluster, copy: &Cluster) -> (Child, Lines<BufReader<ChildStdout>>) {
    keys(&source.client(0)).await;
    keys(&copy.client(0)).await;
    let mut mirror = Command::new(raftctl());
    mirror.args(["--endpoints", &source.url(0), "--command-timeout=3s"]);
    mirror.args(["make-mirror", "--same-revisions", &copy.urls().join(",")]);
    let mut mirror =
        mirror.stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
    let mut reports = BufReader::new(mirror.stdout.take().unwrap()).lines();
    next_report(&mut reports).await;
    (mirror, reports)
}

fn interrupt(mirror: &Child) {
    let pid = Pid::from_raw(mirror.id().unwrap().cast_signed()).unwrap();
    kill_process(pid, Signal::INT).unwrap();
}

async fn next_report(reports: &mut Lines<BufReader<ChildStdout>>) -> String {
    let line = timeout(TIMEOUT, reports.next_line()).await.expect("the command reports");
    line.unwrap().expect("the command runs")
}

/// The revision, and all keys with their revisions, versions and leases.
async fn keys(client: &Client) -> (i64, Vec<KeyValue>) {
    let all = || client.range(pb::RangeRequest { range_end: "\0".into(), ..range("\0") });
    let all = eventually("the cluster answers", all).await;
    (all.header.unwrap().revision, all.kvs)
}

/// All events up to a revision, in their order.
async fn history(client: &Client, until: i64) -> Vec<Event> {
    let mut watching = client.watch().await.unwrap();
    let (key, range_end) = ("\0".into(), "\0".into());
    watching
        .create(pb::WatchCreateRequest { key, range_end, start_revision: 1, ..Default::default() })
        .await;
    let mut events: Vec<Event> = Vec::new();
    while events.last().and_then(|last| last.kv.as_ref()).is_none_or(|kv| kv.mod_revision < until) {
        events.extend(watching.next().await.unwrap().events);
    }
    events
}

/// The granted time to live of each lease.
async fn leases(client: &Client) -> BTreeMap<i64, i64> {
    let mut leases = BTreeMap::new();
    for lease in client.lease_leases(pb::LeaseLeasesRequest {}).await.unwrap().leases {
        let asked = pb::LeaseTimeToLiveRequest { id: lease.id, keys: false };
        leases.insert(lease.id, client.lease_time_to_live(asked).await.unwrap().granted_ttl);
    }
    leases
}

/// Waits until a lease has ended.
async fn ended(client: &Client, id: i64) {
    eventually("the lease ends", async || {
        let left =
            client.lease_time_to_live(pb::LeaseTimeToLiveRequest { id, keys: false }).await?;
        if left.ttl == -1 { Ok(()) } else { Err(Status::not_found("it has time left")) }
    })
    .await;
}

/// A seeded random number generator.
struct Random(u64);

impl Random {
    fn below(&mut self, end: u8) -> u8 {
        self.0 =
            self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        self.0.to_be_bytes()[0] % end
    }

    fn key(&mut self) -> String {
        format!("k{}", self.below(10))
    }

    fn lease(&mut self) -> i64 {
        self.below(4).into()
    }

    fn operation(&mut self, depth: u8) -> Request {
        match self.below(if depth == 0 { 8 } else { 7 }) {
            0 | 1 => Request::RequestPut(put(&self.key(), &self.key())),
            2 => {
                Request::RequestPut(pb::PutRequest { lease: self.lease(), ..put(&self.key(), "v") })
            }
            3 => Request::RequestPut(put(
                &self.key(),
                &"v".repeat(usize::from(self.below(150)) << 10),
            )),
            4 | 5 => Request::RequestDeleteRange(delete(&self.key())),
            6 => {
                let range_end = self.key().into();
                Request::RequestDeleteRange(pb::DeleteRangeRequest {
                    range_end,
                    ..delete(&self.key())
                })
            }
            _ => Request::RequestTxn(self.transaction(1)),
        }
    }

    fn transaction(&mut self, depth: u8) -> pb::TxnRequest {
        let success = (0..=self.below(4)).map(|_| op(self.operation(depth))).collect();
        pb::TxnRequest { success, ..Default::default() }
    }

    /// Makes one request. The source refuses some, such as a put with a lease that has ended.
    async fn write(&mut self, client: &Client) {
        let id = self.lease().max(1);
        match self.below(12) {
            0 | 1 => {
                let ttl = 600 + i64::from(self.below(100));
                _ = client.lease_grant(pb::LeaseGrantRequest { id, ttl }).await;
            }
            2 => _ = client.lease_revoke(pb::LeaseRevokeRequest { id }).await,
            // More scattered keys on one lease than a transaction has operations.
            3 => {
                for part in 0..3 {
                    let on = |lease, key: String| {
                        op(Request::RequestPut(pb::PutRequest { lease, ..put(&key, "") }))
                    };
                    let pair =
                        |n| [on(id, format!("e/{part}/{n}/a")), on(0, format!("e/{part}/{n}/b"))];
                    let success = (0..50).flat_map(pair).collect();
                    _ = client.txn(pb::TxnRequest { success, ..Default::default() }).await;
                }
            }
            _ => _ = client.txn(self.transaction(0)).await,
        }
    }
}

/// Whatever the clients of the source do, and whichever process is paused or killed meanwhile: when
/// the command says that the copy is level, it has the keys, the history and the leases of the
/// source. `RAFT_MIRROR_SEEDS` is the number of histories.
#[tokio::test(flavor = "multi_thread")]
async fn any_history_of_the_source_gives_an_equal_destination() {
    let usual = crate::thorough::times();
    let seeds = std::env::var("RAFT_MIRROR_SEEDS").map_or(usual, |seeds| seeds.parse().unwrap());
    for seed in 0..seeds {
        let (mut random, source) = (Random(seed), Cluster::with_members(1).await);
        let client = source.client(0);
        for _ in 0..10 {
            random.write(&client).await;
        }
        let mut pair = Pair::start(source, 3).await;
        let first = random.below(6);
        for fault in (first..first + 6).map(|fault| fault % 6) {
            let member = usize::from(random.below(3));
            match fault {
                0 => pair.copy.process(member).pause(),
                1 => pair.copy.kill(member).await,
                2 => pair.copy.kill_all().await,
                3 => pair.mirror.kill().await.unwrap(),
                4 => {
                    let short = pb::LeaseGrantRequest { id: 9, ttl: 1 };
                    eventually("the source answers", || client.lease_grant(short)).await;
                    _ = client.put(pb::PutRequest { lease: 9, ..put("short", "v") }).await;
                }
                _ => pair.source.process(0).pause(),
            }
            if fault == 5 {
                pair.source.kill(0).await;
                pair.source.restart(0).await;
            }
            for _ in 0..20 {
                random.write(&client).await;
            }
            match fault {
                0 => pair.copy.process(member).resume(),
                1 => pair.copy.restart(member).await,
                2 => (0..3).for_each(|member| pair.copy.launch(member)),
                3 => (pair.mirror, pair.reports) = start_mirror(&pair.source, &pair.copy).await,
                _ => {}
            }
            pair.copy.leader().await;
        }
        ended(&client, 9).await;
        client.write("last", "v").await.unwrap();
        pair.level().await;
        let (all, granted) = (keys(&client).await, leases(&client).await);
        let events = history(&client, all.0).await;
        for copy in (0..3).map(|member| pair.copy.client(member)) {
            assert!(keys(&copy).await == all, "seed {seed}: the keys differ");
            assert_eq!(leases(&copy).await, granted, "seed {seed}");
            assert!(history(&copy, all.0).await == events, "seed {seed}: the events differ");
        }
    }
}

/// A lease that its owner keeps alive stays in the copy, whether the source is silent for longer
/// than any call waits or the command is killed. It runs there after a regular end.
#[tokio::test(flavor = "multi_thread")]
async fn leases_of_the_destination_run_only_after_the_mirror_has_ended() {
    let source = Cluster::with_members(1).await;
    let client = source.client(0);
    client.lease_grant(pb::LeaseGrantRequest { id: 7, ttl: 3 }).await.unwrap();
    client.put(pb::PutRequest { lease: 7, ..put("leader", "me") }).await.unwrap();
    let owner = client.clone();
    tokio::spawn(async move {
        let mut pace = tokio::time::interval(std::time::Duration::from_millis(50));
        loop {
            pace.tick().await;
            _ = owner.keep_alive(7).await;
        }
    });
    let mut pair = Pair::start(source, 1).await;

    pair.source.process(0).pause();
    let mut remarks = BufReader::new(pair.mirror.stderr.take().unwrap()).lines();
    let remark = timeout(TIMEOUT, remarks.next_line()).await.unwrap().unwrap().unwrap();
    assert!(remark.contains("waiting for the source"), "{remark}");
    pair.source.process(0).resume();
    client.write("after the pause", "v").await.unwrap();
    pair.level().await;

    pair.mirror.kill().await.unwrap();
    client.lease_grant(pb::LeaseGrantRequest { id: 8, ttl: 4 }).await.unwrap();
    ended(&client, 8).await;
    (pair.mirror, pair.reports) = start_mirror(&pair.source, &pair.copy).await;
    let copy = pair.copy.client(0);
    assert_eq!(copy.read("leader").await.unwrap().as_deref(), Some("me"));

    interrupt(&pair.mirror);
    assert!(pair.mirror.wait().await.unwrap().success());
    ended(&copy, 7).await;
    assert_eq!(copy.read("leader").await.unwrap(), None);
}

/// The write takes the revision that the next change of the source has, so the numbers are equal.
#[tokio::test(flavor = "multi_thread")]
async fn a_destination_that_a_client_wrote_to_is_never_called_level() {
    let mut pair = Pair::start(Cluster::with_members(1).await, 1).await;
    pair.copy.client(0).write("k", "here").await.unwrap();
    pair.source.client(0).write("k", "there").await.unwrap();
    while let Some(report) = timeout(TIMEOUT, pair.reports.next_line()).await.unwrap().unwrap() {
        assert_ne!(report, "revision 2 of 2");
    }
    assert_eq!(pair.mirror.wait().await.unwrap().code(), Some(1));

    let mut again = Command::new(raftctl());
    again.args(["--endpoints", &pair.source.url(0), "make-mirror", "--same-revisions"]);
    let output = again.arg(pair.copy.url(0)).kill_on_drop(true).output();
    let output = timeout(TIMEOUT, output).await.unwrap().unwrap();
    let printed = String::from_utf8(output.stderr).unwrap();
    assert!(
        output.stdout.is_empty() && printed.contains("keys differ from the source's"),
        "{printed}"
    );
}

/// The destination has the alarm NOSPACE, so the command knows a revision that it has not copied.
#[tokio::test(flavor = "multi_thread")]
async fn a_mirror_that_is_stopped_while_it_is_behind_can_be_continued() {
    let mut pair = Pair::start(Cluster::with_members(1).await, 1).await;
    let alarm =
        |action| pb::AlarmRequest { action, member_id: 0, alarm: pb::AlarmType::Nospace.into() };
    pair.copy.client(0).alarm(alarm(1)).await.unwrap();
    pair.source.client(0).write("k", "v").await.unwrap();
    let mut remarks = BufReader::new(pair.mirror.stderr.take().unwrap()).lines();
    let mut remarked = async |text: &str| {
        while !timeout(TIMEOUT, remarks.next_line()).await.unwrap().unwrap().unwrap().contains(text)
        {
        }
    };
    remarked("waiting for the destination").await;
    pair.source.kill(0).await;
    interrupt(&pair.mirror);
    remarked("rerun this command").await;

    pair.source.restart(0).await;
    pair.copy.client(0).alarm(alarm(2)).await.unwrap();
    (pair.mirror, pair.reports) = start_mirror(&pair.source, &pair.copy).await;
    pair.level().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn mirrored_changes_are_audited() {
    let pair = Pair::start(Cluster::with_members(1).await, 1).await;
    pair.source.client(0).write("audited/k", "v").await.unwrap();
    pair.source.client(0).delete_range(delete("audited/k")).await.unwrap();
    for line in [r#"2,"operation":"mirror put""#, r#"3,"operation":"mirror delete""#] {
        pair.copy.log(0).wait_for(0, &format!(r#""revision":{line},"key":"audited/k""#)).await;
    }
}
