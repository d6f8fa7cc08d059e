//! `raft-bench follower`: what clients notice of a follower that is dead, slow or behind.
//!
//! * Three members of `raftd`, and three of etcd, with their defaults. Puts are due at a steady
//!   rate, through the two members that stay well, and each counts from when it was due.
//! * A pair is a stretch while all are well, and one of the same load during the event.
//! * A member that was away for some puts catches up from the log. One that was away for many is
//!   sent a snapshot.

use std::path::Path;
use std::time::Duration;

use clap::{Args, ValueEnum};
use raft_supervisor::Process;
use serde_json::json;
use tokio::runtime::Builder;
use tokio::time::{interval, sleep};

use crate::clock::now;
use crate::conditions::Conditions;
use crate::error::BenchError;
use crate::generator::{Generator, Pace, Request};
use crate::implementation::Peers;
use crate::members::{Members, Setup};
use crate::paired_run::{Duel, Pair};
use crate::progress::say;
use crate::report::{Report, Row, Target};
use crate::statistics::{Slice, median};
use crate::store::Fill;
use crate::wire::number_of;

/// Measures what clients notice of a follower that is dead, slow or behind.
///
/// Builds `raftd` if need be, and fetches etcd with pip. Takes about seven minutes.
#[derive(Debug, Args)]
pub(crate) struct Follower {
    /// Prints JSON to standard output instead of a table, of the same form as that of `wal`.
    #[arg(long)]
    pub(crate) json: bool,
    /// A look instead of a measurement: each event once, for a shorter time.
    #[arg(long)]
    quick: bool,
    /// How often each event happens to each system.
    #[arg(long, default_value_t = 3, conflicts_with = "quick")]
    repeats: usize,
    /// One event only.
    #[arg(long)]
    only: Option<Event>,
    /// Puts per second.
    #[arg(long, default_value_t = 1000)]
    rate: u32,
    /// Keys of 30 bytes with values of 100 bytes that a lost follower misses, too.
    #[arg(long, default_value_t = 0)]
    keys: u32,
    #[command(flatten)]
    setup: Setup,
}

/// What happens to a follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Event {
    /// Nothing: what chance does.
    Nothing,
    /// It was killed.
    Dead,
    /// It stands still half of the time, fifty milliseconds at a time.
    Slow,
    /// It was away for 4,000 puts, and comes back.
    Late,
    /// It was away for 50,000 puts, and comes back.
    Lost,
}

/// Puts that are due so often, for so long.
#[derive(Clone, Copy, Debug)]
struct Load {
    rate: u32,
    length: Duration,
}

/// What was seen of an event.
struct Seen {
    pair: Pair,
    /// How long a member that came back was behind.
    behind: Option<Duration>,
}

/// Connections to the members that stay well.
const CONNECTIONS: usize = 32;

/// A stretch of a slow member: half of it awake.
const BLINK: Duration = Duration::from_millis(50);

/// Time limit for catching up.
const BEHIND_MAX: Duration = Duration::from_mins(5);

/// The most that the slowest of a hundred puts may take during an event, by what it took before.
const RATIO_MAX: f64 = 2.0;

impl Follower {
    pub(crate) fn run(&self) -> Result<Report, BenchError> {
        let dir = &self.setup.dir;
        let conditions = Conditions::observe(dir)?;
        let runtime = Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(BenchError::server("start a runtime"))?;
        let start = |name, program: &Path| runtime.block_on(Members::start(name, program, dir));
        let mut systems = vec![start("raftd", &self.setup.raftd()?)?];
        if let Some(rival) = self.setup.peer()? {
            systems.push(start(rival.name, &rival.program)?);
        }
        let (repeats, length) = if self.quick { (1, 2) } else { (self.repeats, 4) };
        let load = Load { rate: self.rate, length: Duration::from_secs(length) };
        let mut rows = Vec::new();
        for event in Event::value_variants() {
            if self.only.is_some_and(|only| only != *event) {
                continue;
            }
            let mut seen: Vec<Vec<Seen>> = systems.iter().map(|_| Vec::new()).collect();
            for repeat in 1..=repeats {
                say(&format!("{}, {repeat} of {repeats}", event.name()));
                for (members, seen) in systems.iter_mut().zip(&mut seen) {
                    seen.push(runtime.block_on(event.happen(members, load, self.keys))?);
                }
            }
            for (members, seen) in systems.iter().zip(seen) {
                rows.extend(event.rows(members.name, seen));
            }
        }
        let (machine, mut conditions) = conditions.json(&Peers::default());
        conditions["repeats"] = json!(repeats);
        conditions["keys"] = json!(self.keys);
        conditions["seconds"] = json!(length);
        conditions["puts_per_second"] = json!(self.rate);
        Ok(Report { rows, machine, conditions, time_line: None })
    }
}

impl Event {
    const fn name(self) -> &'static str {
        match self {
            Self::Nothing => "all are well",
            Self::Dead => "a follower is dead",
            Self::Slow => "a follower is slow",
            Self::Late => "a follower catches up",
            Self::Lost => "a follower takes a snapshot",
        }
    }

    /// Lets it happen while clients put, and leaves a cluster that is well.
    async fn happen(
        self,
        members: &mut Members,
        load: Load,
        keys: u32,
    ) -> Result<Seen, BenchError> {
        members.wait().await?;
        members.compact().await?;
        let leader = members.leader().await?.place;
        let (victim, other) = ((leader + 1) % 3, (leader + 2) % 3);
        let addresses = [leader, other].map(|place| members.clients[place]);
        let mut clients = Generator::connect(&addresses, CONNECTIONS).await?;
        // A new leader or restarted member has its connections by then.
        load.stretch(&mut clients).await?;
        let peer = load.stretch(&mut clients).await?;
        let mut behind = None;
        let ours = match self {
            Self::Nothing => load.stretch(&mut clients).await?,
            Self::Slow => {
                let ours = tokio::select! {
                    ours = load.stretch(&mut clients) => ours?,
                    () = blink(members.process(victim)) => unreachable!("it blinks for ever"),
                };
                members.process(victim).resume();
                ours
            }
            Self::Dead => {
                members.process(victim).kill();
                let ours = load.stretch(&mut clients).await?;
                members.restart(victim).await?;
                ours
            }
            Self::Late | Self::Lost => {
                members.process(victim).kill();
                if self == Self::Lost {
                    Fill::keys(keys).run(members, leader).await?;
                }
                let missed = Pace::Count { calls: if self == Self::Late { 4_000 } else { 50_000 } };
                clients.begin(Request::Put, missed, BEHIND_MAX).finish(&mut clients).await?;
                let until = members.applied(leader).await?;
                members.restart(victim).await?;
                let caught_up = catch_up(members, victim, until);
                let (ours, caught_up) = load.during(&mut clients, caught_up).await?;
                behind = Some(caught_up?);
                ours
            }
        };
        Ok(Seen { pair: Pair { ours, peer }, behind })
    }

    fn rows(self, system: &str, seen: Vec<Seen>) -> Vec<Row> {
        let name = |figure: &str| format!("{}, {system}, {figure}", self.name());
        let behind: Vec<_> =
            seen.iter().filter_map(|seen| Some(seen.behind?.as_secs_f64() * 1e3)).collect();
        let duel =
            Duel { pairs: seen.into_iter().map(|seen| seen.pair).collect(), ..Duel::default() };
        let target = if system == "raftd" { Target::AtMost(RATIO_MAX) } else { Target::None };
        let before = (&duel, "before");
        let mut rows = vec![
            Row::compare((name("put p50"), "us"), before, Slice::p50_us, Target::None),
            Row::compare((name("put p99"), "us"), before, Slice::p99_us, target),
        ];
        if !behind.is_empty() {
            rows.push(Row::alone((name("behind for"), "ms"), median(behind), Target::None));
        }
        rows
    }
}

impl Load {
    async fn stretch(self, clients: &mut Generator) -> Result<Slice, BenchError> {
        Ok(self.during(clients, async {}).await?.0)
    }

    /// A stretch that lasts at least until the event is over.
    async fn during<T>(
        self,
        clients: &mut Generator,
        event: impl Future<Output = T>,
    ) -> Result<(Slice, T), BenchError> {
        let running = clients.begin(Request::Put, Pace::Open { rate: self.rate }, self.length);
        let (outcome, ()) = tokio::join!(event, sleep(self.length));
        let tally = running.finish(clients).await?;
        let (entries, times) = (tally.answered, tally.times);
        Ok((Slice { entries, took: self.length, times, cpu: Duration::ZERO }, outcome))
    }
}

/// Lets a member stand still half of the time, until this is dropped.
async fn blink(member: &Process) {
    let mut every = interval(BLINK);
    loop {
        every.tick().await;
        member.pause();
        every.tick().await;
        member.resume();
    }
}

/// Waits until a member that was started has applied so much; gives how long that took.
async fn catch_up(members: &Members, victim: usize, until: u64) -> Result<Duration, BenchError> {
    let (began, mut every) = (now(), interval(Duration::from_millis(20)));
    loop {
        every.tick().await;
        // It may not listen yet.
        if members.applied(victim).await.is_ok_and(|applied| applied >= until) {
            return Ok(began.elapsed());
        }
        if began.elapsed() > BEHIND_MAX {
            let late = std::io::Error::other("it does not catch up");
            return Err(BenchError::server("come back")(late));
        }
    }
}

impl Members {
    /// The last entry that a member has applied.
    async fn applied(&self, place: usize) -> Result<u64, BenchError> {
        let status = async {
            self.connect(place).await?.call("/etcdserverpb.Maintenance/Status", &[]).await
        };
        let status = status.await.map_err(BenchError::server("tell its status"))?;
        Ok(number_of(&status, 7))
    }
}
