//! All members lose power at once, at any moment, and with it whatever their disks had not synced,
//! or any part of that. No acknowledged write may be lost, and every member starts again.
//!
//! `RAFT_POWER_LOSS_ROUNDS` is the number of power failures; the figures go to standard error.

use std::io::{self, Write as _};
use std::path::Path;
use std::time::Duration;
use std::{env, fs};

use raft_api::etcdserverpb::{CompactionRequest, DeleteRangeRequest};
use raft_storage::disk::RealDisk;
use raft_storage::inspect;
use raft_tests::{Cluster, History, Load, Settings, VolatileDisk, eventually};
use tokio::time::{Instant, timeout};

use super::crashes::check_everywhere;

/// Default number of power failures.
const ROUNDS: usize = 4;

/// The time limit of a round, which normally takes a few seconds. The disks end with the test.
const TIME_MAX: Duration = Duration::from_secs(45);

/// What happened in all rounds.
#[derive(Debug, Default)]
struct Figures {
    power_failures: usize,
    acknowledged: usize,
    /// Writes of unknown outcome that were executed, and that were not.
    unknown: [usize; 2],
    torn_tails: usize,
    /// Segments that the logs have had.
    segments: u64,
    dropped_bytes: usize,
    dropped_names: usize,
}

/// Members, each with a disk of its own.
struct Site {
    cluster: Cluster,
    /// Dropped after the members, which use them.
    disks: Vec<VolatileDisk>,
    figures: Figures,
}

impl Site {
    /// Starts `members` members, if this machine can mount their disks.
    async fn start(members: usize, flags: &[&str]) -> Option<Self> {
        let disks: Vec<_> = (0..members).map_while(|_| VolatileDisk::mount()).collect();
        if disks.len() < members {
            return None;
        }
        let settings = Settings {
            members,
            disks: disks.iter().map(|disk| disk.path().to_owned()).collect(),
            flags: flags.iter().map(ToString::to_string).collect(),
            ..Settings::default()
        };
        Some(Self { cluster: Cluster::start(settings).await, disks, figures: Figures::default() })
    }

    /// Lets the power fail for `first` members one after the other, for each at a call of its disk,
    /// and then for all.
    async fn lose_power(&mut self, first: usize, call: u64) {
        let (failures, members) = (self.figures.power_failures, self.disks.len());
        for member in 0..first {
            self.disks[(failures + member) % members].fail_at(call).await;
        }
        self.disks.iter().for_each(VolatileDisk::fail);
        self.cluster.kill_all().await;
        self.figures.power_failures += 1;
        for (member, disk) in self.disks.iter().enumerate() {
            let loss = disk.lose_power((failures * members + member) as u64);
            self.figures.dropped_bytes += loss.bytes;
            self.figures.dropped_names += loss.names;
            let data = self.cluster.data_dir(member);
            let found = tokio::task::spawn_blocking(move || inspect::verify(&RealDisk, &data));
            let found = found.await.unwrap();
            let found = found.unwrap_or_else(|error| panic!("n{} is refused: {error}", member + 1));
            self.figures.torn_tails += usize::from(found.report.torn.is_some());
        }
    }

    /// Lets the power fail under load, in some rounds once more while members start, and checks the
    /// history of the load.
    async fn round(&mut self, round: usize) -> History {
        let value_bytes = if is_heavy(round) { 50_000 } else { [100, 2_000][round % 2] };
        let prefix = format!("round{round:04}/");
        let load = Load::start(&prefix, &self.cluster.urls(), 16, value_bytes);
        load.progress(20).await;
        // One or two of three members fail first, so that the others continue without them.
        let first = 1 + round % self.cluster.len().div_ceil(2);
        self.lose_power(first, 1 + (round * 97 % 500) as u64).await;
        let history = load.stop().await;
        if round % 2 == 1 {
            self.launch();
            self.lose_power(1, 1 + (round / 2 % 8) as u64).await;
        }
        self.launch();
        for member in 0..self.cluster.len() {
            self.cluster.ready(member).await;
        }
        let report = check_everywhere(&self.cluster, &history).await;
        self.figures.acknowledged += report.acknowledged;
        self.figures.unknown[0] += report.executed;
        self.figures.unknown[1] += report.vanished;
        if is_heavy(round) {
            self.forget(&history).await;
        }
        history
    }

    /// Deletes what a load wrote, so that the next snapshots are small again.
    async fn forget(&self, history: &History) {
        let client = self.cluster.client(0);
        let (key, range_end) = (history.prefix.clone(), history.prefix.replace('/', "0"));
        let deletion = DeleteRangeRequest {
            key: key.into(),
            range_end: range_end.into(),
            ..DeleteRangeRequest::default()
        };
        let revision = client.delete_range(deletion).await.unwrap().header.unwrap().revision;
        client.compact(CompactionRequest { revision, physical: false }).await.unwrap();
    }

    fn launch(&mut self) {
        (0..self.cluster.len()).for_each(|member| self.cluster.launch(member));
    }
}

/// Whether the load of a round fills segments of the log. The default rounds are too few for that.
const fn is_heavy(round: usize) -> bool {
    round % 5 == 4
}

/// How many segments a log has had: they are numbered.
fn segments(data_dir: &Path) -> u64 {
    let files = fs::read_dir(data_dir.join("wal")).unwrap();
    let names = files.map(|file| file.unwrap().file_name().into_string().unwrap());
    let numbers = names.filter_map(|name| {
        let number = name.strip_prefix("00-")?.strip_suffix(".wal")?;
        u64::from_str_radix(number, 16).ok()
    });
    numbers.max().unwrap()
}

/// Runs all rounds, and at the end looks once more for every write of each.
async fn lose_power_again_and_again(members: usize) {
    let rounds = env::var("RAFT_POWER_LOSS_ROUNDS");
    let rounds = rounds.map_or(ROUNDS, |rounds| rounds.parse().unwrap());
    // Snapshots and new segments are under way at some of the failures.
    let site = Site::start(members, &["--snapshot-count=1000"]);
    let Some(mut site) = in_time("the start", site).await else { return };
    let (began, mut histories) = (Instant::now(), Vec::new());
    for round in 0..rounds {
        let history = in_time(&format!("round {round}"), site.round(round)).await;
        histories.extend((!is_heavy(round)).then_some(history));
    }
    for history in &histories {
        history.check(&site.cluster.client(0)).await;
    }
    let seconds = began.elapsed().as_secs();
    let Site { cluster, figures, .. } = &mut site;
    figures.segments = (0..members).map(|member| segments(&cluster.data_dir(member))).sum();
    let summary =
        format!("{members} members, {rounds} rounds, {seconds} s, nothing lost: {figures:?}");
    _ = writeln!(io::stderr(), "{summary}");
    assert!(figures.acknowledged >= 20 * rounds && figures.dropped_bytes > 0, "{figures:?}");
}

async fn in_time<T>(what: &str, work: impl Future<Output = T>) -> T {
    let done = timeout(TIME_MAX, work).await;
    done.unwrap_or_else(|_| panic!("{what} takes longer than {TIME_MAX:?}"))
}

/// Three members lose power at once, again and again, under load and while they start: every
/// acknowledged write exists, and nothing that was not written.
#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_without_power_forgets_nothing_it_acknowledged() {
    lose_power_again_and_again(3).await;
}

/// A single member loses power again and again, and keeps every acknowledged write.
#[tokio::test(flavor = "multi_thread")]
async fn a_single_member_without_power_forgets_nothing_it_acknowledged() {
    lose_power_again_and_again(1).await;
}

/// A member responds to writes that its own disk doesn't have, and then all members lose power.
async fn lose_power_ahead_of_the_disk(flags: &[&str]) {
    let Some(mut site) = in_time("the start", Site::start(3, flags)).await else { return };
    let value = |round: usize| round.to_string().repeat(100_000);
    for round in 0..2 {
        // The slow member is the leader in one round, and a follower in the other.
        let slow = (site.cluster.leader().await + round) % 3;
        let client = site.cluster.client(slow);
        client.write("replaced", &value(round + 2)).await.unwrap();
        site.disks[slow].hold_syncs();
        client.write("replaced", &value(round)).await.unwrap();
        let found = client.read_all("replaced", false).await.unwrap();
        assert_eq!(found.kvs[0].value, value(round).as_bytes());
        // The compaction lets go of the earlier value, which a replay of the log still writes.
        let revision = found.header.unwrap().revision;
        client.compact(CompactionRequest { revision, physical: false }).await.unwrap();

        site.disks.iter().for_each(VolatileDisk::fail);
        site.disks[slow].release_syncs();
        in_time("the power failure", site.lose_power(0, 1)).await;
        site.launch();
        for member in 0..3 {
            site.cluster.ready(member).await;
            let client = site.cluster.client(member);
            let found = eventually("the member reads", || client.read_all("replaced", false)).await;
            assert_eq!(found.kvs[0].value, value(round).as_bytes());
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_applied_more_than_it_synced_gets_the_writes_again() {
    lose_power_ahead_of_the_disk(&[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_with_values_in_files_that_applied_more_than_it_synced_gets_the_writes_again() {
    lose_power_ahead_of_the_disk(&["--incremental-snapshots", "--value-cache-bytes=0"]).await;
}

/// A member that does not sync loses acknowledged writes, and the check of the tests above finds
/// them missing. After a real power failure it would refuse to start; here it starts, because the
/// machine did not reboot.
#[tokio::test(flavor = "multi_thread")]
async fn without_syncs_a_power_failure_costs_acknowledged_writes() {
    let site = Site::start(1, &["--sync-mode=none"]);
    let Some(mut site) = in_time("the start", site).await else { return };
    let load = Load::start("w", &site.cluster.urls(), 16, 100);
    load.progress(500).await;
    in_time("the power failure", site.lose_power(1, 1)).await;
    let history = load.stop().await;
    site.cluster.restart(0).await;
    let found = site.cluster.client(0).read_all(&history.prefix, false).await.unwrap();
    let report = history.judge(&found.kvs, found.header.unwrap().revision);
    assert!(!report.lost.is_empty(), "{report:?}");
}
