//! A load generator that costs a few microseconds per call, so that servers are what is measured.
//!
//! * One thread serves all connections. Each has many calls in flight, and after every read it
//!   writes all calls that are due at once.
//! * Calls are encoded in advance; only the key and the stream id change.
//! * A *closed* loop has a fixed number of clients, each of which calls again as soon as it has its
//!   response. In an *open* loop calls are due at a steady rate, whatever became of earlier ones.
//!   Their latency counts from the due time, so a server that stalls cannot hide the stall.

mod pipeline;
mod request;

use std::net::SocketAddr;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::task::JoinHandle;

use self::pipeline::{Pipeline, Share};
pub(crate) use self::request::{KEYS, Request};
use crate::clock::now;
use crate::error::BenchError;
use crate::histogram::Histogram;

/// Connections over which calls are made.
#[derive(Default)]
pub(crate) struct Generator {
    pipelines: Vec<Pipeline>,
}

/// How calls follow each other.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Pace {
    /// Each client calls again as soon as it has its response. A single one visits all servers.
    Closed { clients: usize },
    /// `rate` calls are due each second.
    Open { rate: u32 },
    /// `calls` calls are made as fast as they are answered. The first ones visit every key.
    Count { calls: u32 },
}

/// The counts and latencies of the calls of one load.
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
    tasks: Vec<JoinHandle<std::io::Result<Pipeline>>>,
    tally: Arc<Mutex<Tally>>,
    /// Ends a steady rate when it is dropped.
    pacer: Option<Sender<()>>,
}

impl Generator {
    /// Opens `connections` connections, spread over `servers` in turn.
    pub(crate) async fn connect(
        servers: &[SocketAddr],
        connections: usize,
    ) -> Result<Self, BenchError> {
        let mut pipelines = Vec::new();
        for (seed, server) in (0..).zip(servers.iter().cycle().take(connections)) {
            let pipeline = Pipeline::connect(*server, seed).await;
            pipelines.push(pipeline.map_err(BenchError::server("let a client in"))?);
        }
        Ok(Self { pipelines })
    }

    /// Starts a load, which holds the connections until `Running::finish`. A closed loop ends after
    /// `length`, an open one at `finish`, and a counted one after its last call.
    pub(crate) fn begin(&mut self, request: Request, pace: Pace, length: Duration) -> Running {
        let began = now();
        let tally = Arc::new(Mutex::new(Tally::new(began)));
        let pipelines = std::mem::take(&mut self.pipelines);
        let count = pipelines.len();
        let (mut tasks, mut senders) = (Vec::new(), Vec::new());
        for (place, mut pipeline) in (0..).zip(pipelines) {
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
                pipeline.run(request, share, &tally).await?;
                Ok(pipeline)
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

/// Sends the due times of calls from a thread of its own, because tokio's timers are too coarse.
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
            // Sending fails if the connection broke, and its task reports that error.
            _ = sender.send((due, request::random_key(&mut random)));
        }
    });
    end
}

impl Running {
    /// Calls `at` with the tally so far.
    pub(crate) fn with_tally<T>(&self, at: impl FnOnce(&mut Tally) -> T) -> T {
        at(&mut self.tally.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Lets no more calls become due, waits for all answers, and gives the connections back. A call
    /// that failed is an error, because a refusal is quicker than an answer.
    pub(crate) async fn finish(mut self, generator: &mut Generator) -> Result<Tally, BenchError> {
        drop(self.pacer.take());
        for task in &mut self.tasks {
            let pipeline = task.await.map_err(std::io::Error::other).flatten();
            generator.pipelines.push(pipeline.map_err(BenchError::server("answer every call"))?);
        }
        let now = now();
        self.with_tally(|tally| std::mem::replace(tally, Tally::new(now))).without_failures()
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

    fn without_failures(self) -> Result<Self, BenchError> {
        let Self { failed, last_failure, .. } = self;
        let text = format!("{failed} failed, the last with the gRPC status {last_failure}");
        let error = BenchError::server("answer every call")(std::io::Error::other(text));
        if failed == 0 { Ok(self) } else { Err(error) }
    }

    /// Records the success, at `now`, of a call that was due at `due`.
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_failed_call_fails_the_measurement() {
        assert!(Tally::new(now()).without_failures().is_ok());
        let tally = Tally { answered: 1000, failed: 1, last_failure: 14, ..Tally::new(now()) };
        let error = format!("{:?}", tally.without_failures().unwrap_err());
        assert!(error.contains("1 failed, the last with the gRPC status 14"), "{error}");
    }
}
