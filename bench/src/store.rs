//! `raft-bench store`: one member with millions of keys, and one of etcd with the same.
//!
//! * The two run one after the other, because together they would not fit into the memory of a
//!   small machine.
//! * Clients put at a steady rate while something happens to the store. The latency of a put counts
//!   from its due time.

pub(crate) mod backups;
mod clients;
mod watchers;

use std::io;
use std::path::Path;
use std::pin::pin;
use std::time::Duration;

use clap::Args;
use serde_json::json;
use tokio::runtime::Builder;
use tokio::time::{sleep, timeout};

pub(crate) use self::clients::Fill;
use self::clients::{VALUE_BYTES, list, pages};
use self::watchers::Watchers;
use crate::clock::now;
use crate::conditions::Conditions;
use crate::error::BenchError;
use crate::generator::{Generator, Pace, Request};
use crate::implementation::Peers;
use crate::members::{Members, Setup};
use crate::process::scratch;
use crate::progress::log_progress;
use crate::report::{Figure, Report, Target};
use crate::statistics::{median, ratio};
use crate::wire::{field, number};

/// Compares one member that holds millions of keys with one of etcd.
///
/// Measures memory, start, stop and restore, and what puts take during a backup, a compaction, a
/// defragmentation and long lists, and while leases end. Builds `raftd` and etcd if need be.
/// Takes about six minutes with a million keys.
#[derive(Debug, Args)]
pub(crate) struct Store {
    /// Prints JSON to standard output instead of a table, of the same form as that of `wal`.
    #[arg(long)]
    pub(crate) json: bool,
    /// Keys of 30 bytes.
    #[arg(long, default_value_t = 1_000_000)]
    keys: u32,
    /// Bytes of a value.
    #[arg(long, default_value_t = VALUE_BYTES)]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=8192))]
    value_bytes: u16,
    /// Backups to drop as they arrive. As many more are saved on the disk of the member.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u8).range(1..))]
    backups: u8,
    /// Measures only backups, the restore, the stop and the start.
    #[arg(long)]
    only_backups: bool,
    /// The most keys in each of the long lists. On a slow machine, etcd fails puts beside longer
    /// ones.
    #[arg(long, default_value_t = 250_000, value_parser = clap::value_parser!(u32).range(1..))]
    listed: u32,
    /// Leases that end together, each with a key.
    #[arg(long, default_value_t = 100_000)]
    leases: u32,
    /// Watches on as many keys. A tenth of them watches a single key.
    #[arg(long, default_value_t = 100_000)]
    watches: u32,
    /// Puts per second.
    #[arg(long, default_value_t = 1000)]
    rate: u32,
    #[command(flatten)]
    setup: Setup,
}

/// The shortest time for which puts are measured.
const PUT_TIME_MIN: Duration = Duration::from_secs(3);

/// Connections of the clients that put.
const CONNECTIONS: usize = 8;

/// A member with ten million keys may start for a minute.
const START_TIME_MAX: Duration = Duration::from_mins(5);

impl Store {
    pub(crate) fn run(&self) -> Result<Report, BenchError> {
        let conditions = Conditions::observe(&self.setup.dir)?;
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.map_err(BenchError::server("start a runtime"))?;
        let rows = self.setup.in_turn(|name, it| runtime.block_on(self.measure(name, it)))?;
        let (machine, mut conditions) = conditions.json(&Peers::default());
        conditions["keys"] = json!(self.keys);
        conditions["value_bytes"] = json!(self.value_bytes);
        conditions["listed"] = json!(self.keys.min(self.listed));
        conditions["leases"] = json!(self.leases);
        conditions["watches"] = json!(self.watches);
        conditions["puts_per_second"] = json!(self.rate);
        Ok(Report { rows, machine, conditions, time_line: None })
    }

    async fn measure(&self, name: &'static str, program: &Path) -> Result<Vec<Figure>, BenchError> {
        let mut members =
            Members::start_with(name, program, &self.setup.dir, 1, |_| Vec::new()).await?;
        let mut figures = Vec::new();
        // Watches come first, because later they would reuse freed memory and seem to need none.
        if !self.only_backups {
            self.watch(&members, &mut figures).await?;
        }
        log_progress(&format!("{name}: writing {} keys", self.keys));
        let began = now();
        Fill { value_bytes: self.value_bytes, ..Fill::keys(self.keys) }.run(&members, 0).await?;
        let rate = f64::from(self.keys) / began.elapsed().as_secs_f64();
        figures.push(("keys written".into(), "1/s", rate, AT_LEAST));
        figures.push(("memory".into(), "MiB", mib(members.resident_bytes()), Target::AtMost(0.5)));
        figures.push(("put p99".into(), "ms", self.puts(&members, nothing()).await?, AT_MOST));
        let (took, p99) = self.back_up(&members, None).await?;
        figures.push(("backup".into(), "s", took, Target::AtMost(0.8)));
        figures.push(("put p99, during the worst backup".into(), "ms", p99, AT_MOST));
        if !self.only_backups {
            self.maintain(&members, &mut figures).await?;
            self.long_lists(&members, &mut figures).await?;
            self.end_leases(&members, &mut figures).await?;
        }
        log_progress(&format!("{name}: stopping and starting"));
        let stopped = members.stop(0).await;
        let began = now();
        members.restart(0).await?;
        wait_until_serving(&members).await?;
        figures.push(("stop".into(), "s", stopped.as_secs_f64(), Target::AtMost(1.0)));
        figures.push(("start".into(), "s", began.elapsed().as_secs_f64(), Target::AtMost(0.5)));
        let p99 = self.puts(&members, nothing()).await?;
        figures.push(("put p99, after the start".into(), "ms", p99, Target::None));
        let directory = scratch(&self.setup.dir)?;
        let file = directory.path().join("backup.db");
        // These backups have rows of their own, because their file competes with the log's syncs.
        let (took, p99) = self.back_up(&members, Some(&file)).await?;
        figures.push(("backup to the same disk".into(), "s", took, Target::AtMost(0.8)));
        figures.push((
            "put p99, during the worst backup to the same disk".into(),
            "ms",
            p99,
            AT_MOST,
        ));
        drop(members);
        let took = backups::restore(name, program, &file)?;
        figures.push(("restore".into(), "s", took.as_secs_f64(), Target::AtMost(0.8)));
        Ok(figures)
    }

    /// Takes several backups, because a stall may come in only one of them. Returns their median
    /// time in seconds, and the worst p99 of puts in milliseconds.
    async fn back_up(
        &self,
        members: &Members,
        file: Option<&Path>,
    ) -> Result<(f64, f64), BenchError> {
        let (mut times, mut worst) = (Vec::new(), 0.0_f64);
        for _ in 0..self.backups {
            let saved = async { backups::save(members, file).await.map(|took| times.push(took)) };
            let p99 = self.puts(members, saved).await?;
            log_progress(&format!("{}: a backup, p99 is {p99:.1} ms", members.name));
            worst = worst.max(p99);
        }
        Ok((median(times.iter().map(Duration::as_secs_f64)), worst))
    }

    /// Measures reads, and the latency of puts during a compaction and a defragmentation.
    async fn maintain(
        &self,
        members: &Members,
        figures: &mut Vec<Figure>,
    ) -> Result<(), BenchError> {
        log_progress(&format!("{}: reads, compaction, defragmentation", members.name));
        let mut client = members.connect(0).await.map_err(BenchError::server("let a client in"))?;
        let everything = [field(1, b"\0"), field(2, b"\0"), number(9, 1)].concat();
        let began = now();
        let counted = client.call("/etcdserverpb.KV/Range", &everything).await;
        counted.map_err(BenchError::server("count its keys"))?;
        figures.push((
            "counting all keys".into(),
            "ms",
            began.elapsed().as_secs_f64() * 1e3,
            AT_MOST,
        ));
        let page = pages(&mut client, self.keys).await;
        let page = page.map_err(BenchError::server("list its keys"))?;
        figures.push(("a page of 500 keys".into(), "ms", page.as_secs_f64() * 1e3, AT_MOST));

        let compaction = async { members.compact().await.map_err(io::Error::other) };
        let p99 = self.puts(members, compaction).await?;
        figures.push(("put p99, during a compaction".into(), "ms", p99, AT_MOST));
        let defragment = client.call("/etcdserverpb.Maintenance/Defragment", &[]);
        let p99 = self.puts(members, defragment).await?;
        figures.push(("put p99, during a defragmentation".into(), "ms", p99, AT_MOST));
        Ok(())
    }

    /// Four slow clients list the first keys, each in one answer.
    async fn long_lists(
        &self,
        members: &Members,
        figures: &mut Vec<Figure>,
    ) -> Result<(), BenchError> {
        let keys = self.keys.min(self.listed);
        log_progress(&format!("{}: four lists of {keys} keys", members.name));
        let (began, before) = (now(), members.resident_bytes());
        let (mut peak, mut took) = (before, Duration::ZERO);
        let lists = async {
            let one = || list(members, keys);
            let mut all = pin!(async { tokio::try_join!(one(), one(), one(), one()) });
            loop {
                if let Ok(listed) = timeout(Duration::from_millis(20), &mut all).await {
                    took = began.elapsed();
                    return listed;
                }
                peak = peak.max(members.resident_bytes());
            }
        };
        let p99 = self.puts(members, lists).await?;
        figures.push(("four long lists".into(), "s", took.as_secs_f64(), AT_MOST));
        figures.push(("memory of the lists".into(), "MiB", mib(peak - before), AT_MOST));
        figures.push(("put p99, during the lists".into(), "ms", p99, AT_MOST));
        Ok(())
    }

    /// Lets all leases end at the same moment.
    async fn end_leases(
        &self,
        members: &Members,
        figures: &mut Vec<Figure>,
    ) -> Result<(), BenchError> {
        log_progress(&format!("{}: {} leases", members.name, self.leases));
        let end = now() + Duration::from_secs(u64::from(self.leases) / 2000 + 10);
        Fill::leases(self.leases, end).run(members, 0).await?;
        let mut client = members.connect(0).await.map_err(BenchError::server("let a client in"))?;
        let late = end.saturating_duration_since(now());
        sleep(late).await;
        let mut late = Duration::ZERO;
        let gone = async {
            while clients::count_leased(&mut client).await? > 0 {
                sleep(Duration::from_millis(50)).await;
            }
            late = end.elapsed();
            Ok::<_, io::Error>(())
        };
        let p99 = self.puts(members, gone).await?;
        figures.push(("leases gone after their end".into(), "s", late.as_secs_f64(), AT_MOST));
        figures.push(("put p99, while leases end".into(), "ms", p99, AT_MOST));
        Ok(())
    }

    async fn watch(&self, members: &Members, figures: &mut Vec<Figure>) -> Result<(), BenchError> {
        log_progress(&format!("{}: {} watches", members.name, self.watches));
        let failed = BenchError::server("serve its watches");
        let (before, cpu) = (members.resident_bytes(), members.cpu());
        let measured = async {
            let mut many = Watchers::open(members, self.watches, false).await?;
            let bytes = members.resident_bytes().saturating_sub(before);
            let many_took = many.round(members).await?;
            drop(many);
            let mut one = Watchers::open(members, self.watches / 10, true).await?;
            Ok::<_, io::Error>((bytes, many_took, one.round(members).await?))
        };
        let (bytes, many_took, one_took) = measured.await.map_err(failed)?;
        let cpu = members.cpu().saturating_sub(cpu);
        let ms = |took: Duration| took.as_secs_f64() * 1e3;
        figures.push(("memory of the watches".into(), "MiB", mib(bytes), Target::AtMost(0.5)));
        figures.push((
            "an event on each watched key".into(),
            "ms",
            ms(many_took),
            Target::AtMost(0.5),
        ));
        figures.push((
            "an event on one key for all".into(),
            "ms",
            ms(one_took),
            Target::AtMost(0.5),
        ));
        figures.push(("processors for both".into(), "s", cpu.as_secs_f64(), Target::AtMost(0.5)));
        Ok(())
    }

    /// Returns the p99 latency of puts during `event`, in milliseconds; the whole time if no put
    /// succeeds.
    async fn puts<T>(
        &self,
        members: &Members,
        event: impl Future<Output = io::Result<T>>,
    ) -> Result<f64, BenchError> {
        let mut clients = Generator::connect(&members.clients, CONNECTIONS).await?;
        let began = now();
        let running = clients.begin(Request::Put, Pace::Open { rate: self.rate }, PUT_TIME_MIN);
        let (happened, ()) = tokio::join!(event, sleep(PUT_TIME_MIN));
        happened.map_err(BenchError::server("serve beside puts"))?;
        let p99 = running.finish(&mut clients).await?.times.per_mille_us(990) / 1e3;
        Ok(if p99.is_nan() { began.elapsed().as_secs_f64() * 1e3 } else { p99 })
    }
}

/// An event that does nothing, to measure an undisturbed store.
fn nothing() -> impl Future<Output = io::Result<()>> {
    std::future::ready(Ok(()))
}

/// At least as good as etcd.
const AT_LEAST: Target = Target::AtLeast(1.0);
const AT_MOST: Target = Target::AtMost(1.0);

fn mib(bytes: u64) -> f64 {
    ratio(bytes, 1 << 20)
}

/// Waits until a member that was started answers a linearizable read.
async fn wait_until_serving(members: &Members) -> Result<(), BenchError> {
    let began = now();
    loop {
        let read = async { members.connect(0).await?.read().await };
        match read.await {
            Ok(_) => return Ok(()),
            Err(error) if began.elapsed() > START_TIME_MAX => {
                return Err(BenchError::server("start")(error));
            }
            Err(_) => sleep(Duration::from_millis(20)).await,
        }
    }
}
