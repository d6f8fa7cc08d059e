//! `raft-bench failover`: the time without answers when a leader is killed, stopped or transfers
//! leadership.
//!
//! * Three members of `raftd`, and three of etcd, with their defaults: heartbeats every 100 ms,
//!   elections after a second of silence and more.
//! * Puts are due at a steady rate, through the two members that stay healthy. The *gap* is the
//!   longest time without an acknowledged put after the event.
//! * The systems take turns, event by event.
//!
//! `network.rs` measures network faults.

use std::path::Path;
use std::time::Duration;

use clap::{Args, ValueEnum};
use serde_json::json;
use tokio::runtime::Builder;
use tokio::time::interval;

use crate::clock::now;
use crate::conditions::Conditions;
use crate::error::BenchError;
use crate::generator::{Generator, Pace, Request, Running, Tally};
use crate::implementation::Peers;
use crate::members::{Members, Setup};
use crate::progress::log_progress;
use crate::report::{Report, Row, Target};
use crate::statistics::percentile;
use crate::wire::number;

/// Measures the time without answers when a leader is killed, stopped or transfers leadership.
///
/// Builds `raftd` and etcd if need be. Takes about ten minutes.
#[derive(Debug, Args)]
pub(crate) struct Failover {
    /// Prints JSON to standard output instead of a table, of the same form as that of `wal`.
    #[arg(long)]
    pub(crate) json: bool,
    /// Takes a rough measurement: each event five times.
    #[arg(long)]
    quick: bool,
    /// How often each event happens to each system.
    #[arg(long, default_value_t = 50, conflicts_with = "quick")]
    repeats: usize,
    /// One event only.
    #[arg(long)]
    only: Option<Event>,
    #[command(flatten)]
    setup: Setup,
}

/// What happens to a leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Event {
    /// It is killed, and restarted when the other members answer.
    Kill,
    /// It is suspended, and resumed when the other members answer.
    Stop,
    /// It is asked to hand over to another member.
    Transfer,
}

/// What clients saw of an event.
struct Observed {
    gap: Duration,
    failed: u64,
    /// Successes in each tenth of a second since the event.
    successes: Vec<u32>,
}

/// Puts per second: the gap is known to a millisecond.
const RATE: u32 = 1000;

/// Connections to the members that stay healthy. Each carries a limited number of calls, so there
/// must be enough that calls which wait for a leader do not block new ones.
const CONNECTIONS: usize = 32;

/// Clients have settled when no pause between responses exceeds `PAUSE_MAX` for `STEADY_TIME`.
const PAUSE_MAX: Duration = Duration::from_millis(50);
const STEADY_TIME: Duration = Duration::from_millis(500);

/// A cluster that has no leader by then will not get one.
const GAP_MAX: Duration = Duration::from_mins(1);

/// The least time without a leader before a member campaigns, by default.
const ELECTION_MS: f64 = 1000.0;

impl Failover {
    pub(crate) fn run(&self) -> Result<Report, BenchError> {
        let dir = &self.setup.dir;
        let conditions = Conditions::observe(dir)?;
        let runtime = Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(BenchError::server("start a runtime"))?;
        let start = |name, program: &Path| runtime.block_on(Members::start(name, program, dir));
        let mut systems = vec![start("raftd", &self.setup.raftd()?)?];
        if let Some(other) = self.setup.peer()? {
            systems.push(start(other.name, &other.program)?);
        }
        let repeats = if self.quick { 5 } else { self.repeats };
        let (mut rows, mut time_line) = (Vec::new(), None);
        let events = [Event::Kill, Event::Stop, Event::Transfer];
        for event in events.into_iter().filter(|it| self.only.is_none_or(|only| only == *it)) {
            let mut observed: Vec<Vec<Observed>> = systems.iter().map(|_| Vec::new()).collect();
            for repeat in 1..=repeats {
                log_progress(&format!("{}, {repeat} of {repeats}", event.name()));
                for (members, observed) in systems.iter_mut().zip(&mut observed) {
                    observed.push(runtime.block_on(event.inject(members))?);
                }
            }
            for (members, observed) in systems.iter().zip(&observed) {
                rows.extend(event.rows(members.name, observed));
            }
            if event == Event::Kill {
                let first = systems.iter().zip(&observed).filter_map(|(members, observed)| {
                    Some(json!({ "name": members.name, "points": observed.first()?.rates() }))
                });
                time_line = Some(first.collect());
            }
        }
        let (machine, mut conditions) = conditions.json(&Peers::default());
        conditions["repeats"] = json!(repeats);
        conditions["puts_per_second"] = json!(RATE);
        conditions["heartbeat_ms"] = json!(100);
        conditions["election_ms"] = json!(ELECTION_MS);
        Ok(Report { rows, machine, conditions, time_line })
    }
}

impl Event {
    const fn name(self) -> &'static str {
        match self {
            Self::Kill => "SIGKILL of the leader",
            Self::Stop => "SIGSTOP of the leader",
            Self::Transfer => "transfer",
        }
    }

    /// Causes the event while clients put, and leaves the cluster healthy.
    async fn inject(self, members: &mut Members) -> Result<Observed, BenchError> {
        members.wait().await?;
        let leader = members.leader().await?;
        let others: Vec<_> = (1..3).map(|step| (leader.place + step) % 3).collect();
        let addresses: Vec<_> = others.iter().map(|place| members.clients[*place]).collect();
        let mut clients = Generator::connect(&addresses, CONNECTIONS).await?;
        let running = clients.begin(Request::Put, Pace::Open { rate: RATE }, GAP_MAX);
        settle(&running).await?;
        running.with_tally(|tally| *tally = Tally::new(now()));
        match self {
            Self::Kill => members.process(leader.place).kill(),
            Self::Stop => members.process(leader.place).pause(),
            Self::Transfer => {
                let request = number(1, leader.ids[others[0]]);
                let mut connection =
                    members.connect(leader.place).await.map_err(BenchError::server("answer"))?;
                let moved = connection.call("/etcdserverpb.Maintenance/MoveLeader", &request).await;
                moved.map_err(BenchError::server("hand over"))?;
            }
        }
        settle(&running).await?;
        let observed = running.with_tally(|tally| Observed {
            gap: tally.longest_pause,
            failed: tally.failed,
            successes: std::mem::take(&mut tally.tenths),
        });
        match self {
            Self::Kill => members.restart(leader.place).await?,
            Self::Stop => members.process(leader.place).resume(),
            Self::Transfer => {}
        }
        Ok(observed)
    }

    fn rows(self, system: &str, observed: &[Observed]) -> Vec<Row> {
        let is_ours = system == "raftd";
        let gaps =
            |percent| percentile(observed.iter().map(|it| it.gap.as_secs_f64() * 1e3), percent);
        let row = |what: &str, unit, figure, target| {
            let target = if is_ours { target } else { Target::None };
            Row::alone(format!("{}, {system}, {what}", self.name()), unit, figure, target)
        };
        let p50 = match self {
            Self::Kill => Target::AtMost(1.5 * ELECTION_MS),
            Self::Stop => Target::None,
            Self::Transfer => Target::AtMost(20.0),
        };
        let mut rows = vec![
            row("gap p50", "ms", gaps(50), p50),
            row("gap p99", "ms", gaps(99), Target::None),
            row("gap max", "ms", gaps(100), Target::None),
        ];
        if self == Self::Transfer {
            #[expect(clippy::cast_precision_loss, reason = "there are few, if any")]
            let failed = observed.iter().map(|it| it.failed).sum::<u64>() as f64;
            rows.push(row("failed puts", "", failed, Target::AtMost(0.0)));
        }
        rows
    }
}

impl Observed {
    /// Seconds since the event, each with successes per second.
    fn rates(&self) -> Vec<(f64, u32)> {
        let rate = |(tenth, successes): (u32, &u32)| (f64::from(tenth) / 10.0, successes * 10);
        (0..).zip(&self.successes).map(rate).collect()
    }
}

/// Waits until clients have been answered steadily for a while.
async fn settle(running: &Running) -> Result<(), BenchError> {
    let (began, mut pace) = (now(), interval(PAUSE_MAX / 5));
    let mut steady_since = began;
    while now() - steady_since < STEADY_TIME {
        pace.tick().await;
        let silent = running.with_tally(|tally| tally.last_success).elapsed();
        if silent > PAUSE_MAX {
            steady_since = now();
        }
        if began.elapsed() > GAP_MAX {
            let error = std::io::Error::other("no requests are answered");
            return Err(BenchError::server("get over it")(error));
        }
    }
    Ok(())
}
