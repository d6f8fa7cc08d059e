//! `raft-bench large`: what a store of gigabytes takes and writes, and how its members catch up.
//!
//! Each case has a cluster of its own, first of `raftd` and then of etcd. Values have 16 KiB of
//! random bytes, except in the case `footprint`.

mod footprint;
mod growth;
mod memory;
mod writer;

use std::io;
use std::path::Path;
use std::pin::pin;
use std::time::Duration;

use clap::{Args, ValueEnum};
use raft_api::etcdserverpb::StatusRequest;
use raft_api::etcdserverpb::maintenance_client::MaintenanceClient;
use serde_json::json;
use tokio::runtime::Builder;
use tokio::time::{sleep, timeout};

use self::writer::{VALUE_BYTES, Writer};
use crate::clock::now;
use crate::conditions::Conditions;
use crate::error::BenchError;
use crate::generator::{Generator, Pace, Request};
use crate::implementation::Peers;
use crate::members::{ETCD, Members, Setup};
use crate::progress::log_progress;
use crate::report::{Figure, Report, Target};
use crate::statistics::ratio;

/// Compares stores of 3 to 8 GiB with those of etcd: memory, writes to the disk, and catching up.
///
/// Builds `raftd` and etcd if need be. Needs over an hour, 20 GiB of memory and 60 GiB of disk.
#[derive(Debug, Args)]
pub(crate) struct Large {
    /// Prints JSON to standard output instead of a table, of the same form as that of `wal`.
    #[arg(long)]
    pub(crate) json: bool,
    /// The sizes of the stores, in percent of the usual ones. The rates stay the same.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..=1000))]
    percent: u64,
    /// Some of the cases only.
    #[arg(long, value_delimiter = ',')]
    only: Vec<Case>,
    /// The MiB of a raftd member, with its page cache, in the cases memory, growth and install.
    /// Setting it takes the right to make cgroups. With --flag=--incremental-snapshots=false, there
    /// is no limit.
    #[arg(long, default_value_t = 1536)]
    memory_mib: u64,
    #[command(flatten)]
    setup: Setup,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Case {
    /// One member has 8 GiB, which are overwritten twice.
    Overwrites,
    /// Of three members with 3 GiB, one misses 2 GiB of writes to the same 100 MiB.
    Absent,
    /// Two members have 3 GiB and take 10 MiB a second. A third joins, and is killed halfway.
    Killed,
    /// One member has 6 GiB. A second joins: without writes, and then beside 24 MB a second.
    Join,
    /// One member is filled to 8 GiB, read, backed up and killed.
    Memory,
    /// One member gets 8 GiB of 4 KiB values, restarts, sends them to a second, and is restored.
    /// Reports the memory that the kernel cannot reclaim.
    Footprint,
    /// A member with 8 GiB and one with a tenth of that are backed up in turns, and killed.
    Growth,
    /// A second member installs 8 GiB, and a backup of them is restored.
    Install,
    /// Of three members with 1 GiB, the leader has files of values that do not answer.
    Hung,
}

/// A member that takes longer to catch up counts as one that took this long.
const CATCH_UP_TIME_MAX: Duration = Duration::from_mins(8);

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The rate of the small puts whose latency shows how much a new member disturbs a busy leader.
const PROBES_PER_SECOND: u32 = 200;

impl Large {
    pub(crate) fn run(&self) -> Result<Report, BenchError> {
        let conditions = Conditions::observe(&self.setup.dir)?;
        let runtime = Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(BenchError::server("start a runtime"))?;
        let mut rows = Vec::new();
        for case in if self.only.is_empty() { Case::value_variants() } else { &self.only } {
            let measure = |name, it: &Path| runtime.block_on(self.measure(*case, name, it));
            rows.extend(self.setup.in_turn(measure)?);
        }
        let (machine, mut conditions) = conditions.json(&Peers::default());
        conditions["percent"] = json!(self.percent);
        conditions["flags"] = json!(self.setup.flag);
        Ok(Report { rows, machine, conditions, time_line: None })
    }

    const fn bytes(&self, mib: u64) -> u64 {
        (mib << 20) * self.percent / 100
    }

    async fn measure(
        &self,
        case: Case,
        name: &'static str,
        program: &Path,
    ) -> Result<Vec<Figure>, BenchError> {
        let (count, store) = match case {
            Case::Overwrites | Case::Memory | Case::Footprint | Case::Growth | Case::Install => {
                (1, self.bytes(8 << 10))
            }
            Case::Absent => (3, self.bytes(3 << 10)),
            Case::Killed => (2, self.bytes(3 << 10)),
            Case::Join => (1, self.bytes(6 << 10)),
            Case::Hung => (3, self.bytes(1 << 10)),
        };
        let has_files = name == "raftd"
            && !self.setup.flag.iter().any(|flag| flag.ends_with("snapshots=false"));
        let start = async |store: u64, memory_mib| {
            log_progress(&format!("{name}: {case:?}, writing {} MiB", store >> 20));
            // etcd adds no member in the first five seconds otherwise.
            let mut flags = vec!["--strict-reconfig-check=false".to_owned()];
            if has_files && case == Case::Growth {
                flags.push(format!("--value-cache-bytes={}", store / growth::CACHED_ONE_IN));
            }
            let dir = &self.setup.dir;
            let mut members =
                Members::start_with(name, program, dir, count, |_| flags.clone()).await?;
            if has_files && matches!(case, Case::Memory | Case::Growth | Case::Install) {
                limit_memory(&mut members, memory_mib).await?;
            }
            let leader = members.leader().await?.place;
            let channel = members.channel(leader).await.map_err(BenchError::server("serve"))?;
            let value_bytes =
                if case == Case::Footprint { footprint::VALUE_BYTES } else { VALUE_BYTES };
            let writer = Writer::new(channel, value_bytes);
            // These two cases measure the filling too.
            if !matches!(case, Case::Memory | Case::Footprint) {
                writer.grow(store).await?;
            }
            Ok::<_, BenchError>((members, leader, writer))
        };
        let (mut members, leader, writer) = start(store, self.memory_mib).await?;
        log_progress(&format!("{name}: measuring"));
        let figures = match case {
            Case::Overwrites => overwrites(&members, &writer, store).await?,
            Case::Absent => self.absent(&mut members, &writer, leader).await?,
            Case::Killed => killed(&mut members, &writer, leader, store).await?,
            Case::Join => join(&mut members, &writer, store).await?,
            Case::Memory => memory::alone(&mut members, &writer, store).await?,
            Case::Footprint => Box::pin(footprint::measure(&mut members, &writer, store)).await?,
            Case::Growth => {
                // A part of the memory of a member does not depend on its store.
                let small = start(store / u64::from(growth::FACTOR), self.memory_mib / 5);
                growth::compare(&mut members, &mut small.await?.0).await?
            }
            Case::Install => memory::install(&mut members).await?,
            Case::Hung => memory::hung(&members, leader, store).await?,
        };
        Ok(figures
            .into_iter()
            .map(|(it, unit, value)| (it.into(), unit, value, Target::None))
            .collect())
    }

    async fn absent(
        &self,
        members: &mut Members,
        writer: &Writer,
        leader: usize,
    ) -> Result<Found, BenchError> {
        let place = (leader + 1) % 3;
        caught_up(members, leader, place).await?;
        members.stop(place).await;
        writer.overwrite(self.bytes(100), self.bytes(2 << 10), None).await?;
        let before = loopback_bytes()?;
        members.restart(place).await?;
        let took = caught_up(members, leader, place).await?;
        Ok(vec![
            ("a member returns, sent to it", "MiB", ratio(loopback_bytes()? - before, 1 << 20)),
            ("a member returns, until it has caught up", "s", took),
        ])
    }
}

/// The name, the unit and the value of each figure.
type Found = Vec<(&'static str, &'static str, f64)>;

/// Restarts the first member under a limit, which a second one will have too.
async fn limit_memory(members: &mut Members, mib: u64) -> Result<(), BenchError> {
    let is_set = (0..2).all(|place| members.limit_memory(place, mib << 20));
    log_progress(if is_set { "memory is limited" } else { "memory cannot be limited here" });
    members.restart(0).await?;
    members.wait().await
}

async fn overwrites(members: &Members, writer: &Writer, store: u64) -> Result<Found, BenchError> {
    let (before, mut peak) = (members.written_bytes()?, 0);
    let mut writing = pin!(writer.overwrite(store, 2 * store, None));
    loop {
        peak = peak.max(members.disk_bytes(0));
        if let Ok(written) = timeout(POLL_INTERVAL, &mut writing).await {
            break written?;
        }
    }
    let written = members.written_bytes()? - before;
    Ok(vec![
        ("overwrites, to the device for each byte", "byte", ratio(written, 2 * store)),
        ("overwrites, most space on the disk", "MiB", ratio(peak, 1 << 20)),
    ])
}

async fn killed(
    members: &mut Members,
    writer: &Writer,
    leader: usize,
    store: u64,
) -> Result<Found, BenchError> {
    let joining = async {
        let (_, place) = members.add_learner(leader).await?;
        let began = now();
        while members.disk_bytes(place) < store / 2 && began.elapsed() < CATCH_UP_TIME_MAX {
            sleep(POLL_INTERVAL).await;
        }
        members.restart(place).await?;
        caught_up(members, leader, place).await.map(|_| began.elapsed().as_secs_f64())
    };
    let took = writer.beside(store, 10 << 20, joining).await?;
    Ok(vec![("a new member is killed halfway, until it has caught up", "s", took)])
}

/// A few puts per second.
const TRICKLE_BYTES_PER_SECOND: u32 = 128 << 10;

async fn join(members: &mut Members, writer: &Writer, store: u64) -> Result<Found, BenchError> {
    // Otherwise the newest snapshot would have only a part of the store.
    writer.overwrite(store, store / 2, None).await?;
    let (id, place) = members.add_learner(0).await?;
    let joining = caught_up(members, 0, place);
    // A new etcd member that has installed a snapshot doesn't serve until it applies another entry.
    let alone = if members.name == ETCD {
        writer.beside(store, TRICKLE_BYTES_PER_SECOND, joining).await?
    } else {
        joining.await?
    };
    members.remove_last(0, id).await?;
    log_progress(&format!("{}: {alone:.0} s without writes", members.name));
    let (before, mut written) = (loopback_bytes()?, writer.written_bytes());
    let mut clients = Generator::connect(&members.clients, 4).await?;
    let steady = Pace::Open { rate: PROBES_PER_SECOND };
    let probes = clients.begin(Request::Put, steady, CATCH_UP_TIME_MAX);
    let joining = async {
        let (_, place) = members.add_learner(0).await?;
        caught_up(members, 0, place).await
    };
    let took = writer.beside(store, 24_000_000, joining).await?;
    let latencies = probes.finish(&mut clients).await?.times;
    written = writer.written_bytes() - written;
    // Each write passes twice, from the client and to the new member.
    let sent = (loopback_bytes()? - before).saturating_sub(2 * written);
    Ok(vec![
        ("a new member, without writes", "s", alone),
        ("a new member, beside writes", "s", took),
        ("a new member, beside writes, put p50", "us", latencies.per_mille_us(500)),
        ("a new member, beside writes, put p99", "us", latencies.per_mille_us(990)),
        (
            "a new member, beside writes, sent for each byte of the store",
            "byte",
            ratio(sent, store),
        ),
    ])
}

/// Returns the seconds until a member has applied all that the leader had a second earlier.
async fn caught_up(members: &Members, leader: usize, place: usize) -> Result<f64, BenchError> {
    let applied = async |place| {
        let mut client = MaintenanceClient::new(members.channel(place).await?);
        let status = client.status(StatusRequest {}).await.map_err(io::Error::other)?;
        Ok::<_, io::Error>(status.get_ref().raft_applied_index)
    };
    let (began, mut has_state) = (now(), false);
    while began.elapsed() < CATCH_UP_TIME_MAX {
        let goal = applied(leader).await.map_err(BenchError::server("tell its status"))?;
        sleep(POLL_INTERVAL).await;
        // A member may not answer before it has caught up.
        let own = timeout(3 * POLL_INTERVAL, applied(place)).await;
        let Ok(Ok(index)) = own else { continue };
        // This line divides the time between the snapshot and the log entries that follow it.
        if index > 0 && !std::mem::replace(&mut has_state, true) {
            let (name, took) = (members.name, began.elapsed());
            log_progress(&format!("{name}: at entry {index} of {goal} after {took:.1?}"));
        }
        if index >= goal {
            break;
        }
    }
    Ok(began.elapsed().as_secs_f64())
}

/// The bytes that all processes have sent to this machine itself.
fn loopback_bytes() -> Result<u64, BenchError> {
    let devices = procfs::net::dev_status().map_err(io::Error::other);
    let devices = devices.map_err(BenchError::server("count the bytes on the network"))?;
    Ok(devices.get("lo").map_or(0, |it| it.sent_bytes))
}
