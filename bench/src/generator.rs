//! A load generator that costs a few microseconds per call, so that servers are what is measured.
//!
//! * One thread serves all connections. On each there are many calls under way, and whatever is due
//!   when it has been read is written at once.
//! * Calls are put together in advance; what changes are the key and the number of the stream.
//! * A *closed* loop has so many clients, each of which calls again as soon as it is answered. In
//!   an *open* one calls are due at a steady rate, whatever became of those before, and a call
//!   takes as long as from when it was due: a server that stands still cannot hide it.
//!
//! Read next: `generator/line.rs`, one connection; `generator/request.rs`, what is asked.

mod pipeline;
mod request;

use std::net::SocketAddr;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::task::JoinHandle;

use self::pipeline::{Line, Share};
pub(crate) use self::request::{KEYS, Request};
use crate::clock::now;
use crate::error::BenchError;
use crate::histogram::Histogram;

/// Connections over which calls are made.
#[derive(Default)]
pub(crate) struct Generator {
    lines: Vec<Line>,
}

/// How calls follow each other.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Pace {
    /// So many clients call again and again. A single one visits all servers by turns.
    Closed { clients: usize },
    /// So many calls are due each second.
    Open { rate: u32 },
    /// So many calls, as fast as they are answered. The first ones visit every key.
    Count { calls: u32 },
}

/// What became of the calls.
#[derive(Debug)]
pub(crate) struct Tally {
    /// Successes while the load went on.
    pub(crate) answered: u64,
    /// Calls that were answered with an error.
    pub(crate) failed: u64,
    /// The last of these errors, as a status of gRPC.
    pub(crate) last_failure: u32,
    /// How long each success took, also those that came when the load was over.
    pub(crate) times: Histogram,
    /// When the last success came.
    pub(crate) last_success: Instant,
    /// The longest time without any success.
    pub(crate) longest_pause: Duration,
    /// Successes in each tenth of a second.
    pub(crate) tenths: Vec<u32>,
    began: Instant,
}

/// A running load.
pub(crate) struct Running {
    tasks: Vec<JoinHandle<std::io::Result<Line>>>,
    tally: Arc<Mutex<Tally>>,
    /// Ends a steady rate when it is dropped.
    pacer: Option<Sender<()>>,
}

impl Generator {
    /// Connects so often, to one server after the other.
    pub(crate) async fn connect(
        servers: &[SocketAddr],
        connections: usize,
    ) -> Result<Self, BenchError> {
        let mut lines = Vec::new();
        for (seed, server) in (0..).zip(servers.iter().cycle().take(connections)) {
            let line = Line::connect(*server, seed).await;
            lines.push(line.map_err(BenchError::server("let a client in"))?);
        }
        Ok(Self { lines })
    }

    /// Begins a load, which takes the connections. A closed loop ends after `length`; the others
    /// know their end.
    pub(crate) fn begin(&mut self, request: Request, pace: Pace, length: Duration) -> Running {
        let began = now();
        let tally = Arc::new(Mutex::new(Tally::new(began)));
        let lines = std::mem::take(&mut self.lines);
        let count = lines.len();
        let (mut tasks, mut senders) = (Vec::new(), Vec::new());
        for (place, mut line) in (0..).zip(lines) {
            let (sender, due) = unbounded_channel();
            senders.push(sender);
            let (clients, begins, ends) = match pace {
                Pace::Closed { clients: 1 } => {
                    let turn = length / u32::try_from(count).unwrap_or(1);
                    (1, began + turn * place, began + turn * (place + 1))
                }
                Pace::Closed { clients } => {
                    let more = usize::from((place as usize) < clients % count);
                    (clients / count + more, began, began + length)
                }
                Pace::Open { .. } | Pace::Count { .. } => (0, began, began),
            };
            let share = Share { clients, begins, ends, due, over: began + length };
            let tally = Arc::clone(&tally);
            tasks.push(tokio::spawn(async move {
                line.run(request, share, &tally).await?;
                Ok(line)
            }));
        }
        let pacer = match pace {
            Pace::Closed { .. } => None,
            Pace::Open { rate } => Some(keep_pace(rate, began, senders)),
            Pace::Count { calls } => {
                for (key, sender) in (0..calls).zip(senders.iter().cycle()) {
                    _ = sender.send((began, key % KEYS));
                }
                None
            }
        };
        Running { tasks, tally, pacer }
    }
}

/// Says when calls are due, on a thread that wakes in time: timers of tokio are coarse.
fn keep_pace(
    rate: u32,
    began: Instant,
    senders: Vec<UnboundedSender<(Instant, u32)>>,
) -> Sender<()> {
    let (end, ended) = channel();
    std::thread::spawn(move || {
        let mut random = 0;
        for (number, sender) in (0..).zip(senders.iter().cycle()) {
            let due = began + Duration::from_nanos(number * 1_000_000_000 / u64::from(rate));
            let wait = due.saturating_duration_since(now());
            if !wait.is_zero() && ended.recv_timeout(wait) != Err(RecvTimeoutError::Timeout) {
                return;
            }
            // A broken connection reports itself.
            _ = sender.send((due, request::random_key(&mut random)));
        }
    });
    end
}

impl Running {
    /// What happened until now.
    pub(crate) fn look<T>(&self, at: impl FnOnce(&mut Tally) -> T) -> T {
        at(&mut self.tally.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Lets no more calls become due, waits for all answers, and gives the connections back.
    pub(crate) async fn finish(mut self, generator: &mut Generator) -> Result<Tally, BenchError> {
        drop(self.pacer.take());
        for task in &mut self.tasks {
            let line = task.await.map_err(std::io::Error::other).flatten();
            generator.lines.push(line.map_err(BenchError::server("answer every call"))?);
        }
        let now = now();
        Ok(self.look(|tally| std::mem::replace(tally, Tally::new(now))))
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.tasks.iter().for_each(JoinHandle::abort);
    }
}

impl Tally {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            answered: 0,
            failed: 0,
            last_failure: 0,
            times: Histogram::default(),
            last_success: now,
            longest_pause: Duration::ZERO,
            tenths: Vec::new(),
            began: now,
        }
    }

    /// A call that was due then has succeeded now.
    fn succeed(&mut self, due: Instant, now: Instant) {
        self.times.record(now.saturating_duration_since(due));
        let pause = now.saturating_duration_since(self.last_success);
        self.longest_pause = self.longest_pause.max(pause);
        self.last_success = now;
        let tenth = now.saturating_duration_since(self.began).as_millis() / 100;
        let tenth = usize::try_from(tenth).expect("a load ends within minutes");
        if tenth >= self.tenths.len() {
            self.tenths.resize(tenth + 1, 0);
        }
        self.tenths[tenth] += 1;
    }
}
