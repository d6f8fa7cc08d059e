//! Decides when a write may start, so that an overloaded group keeps doing useful work.
//!
//! A write can't be taken back once it's in the log. If the log accepts more than the network, the
//! disks, or the state machine can handle, it fills with writes whose callers have left, and every
//! new write times out behind them. The throttle keeps the excess in a queue in front of the log,
//! where a write can still be canceled or refused. It escalates in three steps:
//!
//! 1. Normally it's *open*. Every write starts immediately, and an occasional one is timed.
//! 2. If a timed write takes much longer than usual, the throttle limits the bytes in flight to a
//!    *window*, which it sizes so that those writes finish in time. The other writes wait, and
//!    clients take turns (`queue.rs`). Nothing is refused, because this may be a burst or a stall.
//! 3. If callers keep giving up while other writes succeed, the group is *overloaded*
//!    (`overload.rs`). Only then does the throttle refuse writes that have waited for a while.
//!
//! Suppose that a link carries 15 writes a second, and callers send 150 and give up after 1 s.
//! Within 100 ms, a timed write is overdue and a queue forms. A second later, callers start to
//! leave that queue. From then on, the window holds about five writes, which take 333 ms, and a
//! write is refused after 250 ms in the queue. The link stays busy, and carries only writes whose
//! callers are still there.
//!
//! A fixed limit on waiting time would refuse bursts, and writes to a slow disk, that do finish in
//! time. Stated deadlines aren't enough either, because JSON clients and dropped futures have none.
//!
//! A throttle can also guard costly reads. It then has a fixed number of *slots* instead of a
//! window (`slots.rs`), with the same queue and the same refusals.

mod in_flight;
mod overload;
mod queue;
mod slots;

use std::time::Duration;

use raft_core::Time;

use self::in_flight::InFlight;
use self::overload::Overload;
pub use self::queue::WaiterId;
use self::queue::{Queue, Waiting};
use self::slots::{Slot, Slots};

/// The state of a throttle. `W` is whatever the host needs to wake a waiting caller.
#[derive(Debug)]
pub struct Throttle<W> {
    /// How long callers are assumed to wait, until they show otherwise.
    timeout: Duration,
    mode: Mode,
    /// The moving average of the timed writes.
    usual_latency: Duration,
    /// The latency of the latest timed write, once it has been applied.
    timed_latency: Option<Duration>,
    in_flight: InFlight,
    queue: Queue<W>,
    overload: Overload,
}

#[derive(Debug, PartialEq, Eq)]
enum Mode {
    /// The first write from this time on is timed.
    Open { sample_at: Time },
    /// The throttle is open, and the timed write hasn't finished.
    Sampling { since: Time },
    /// This many bytes may be in flight.
    Limited { window: u64 },
    /// A fixed number of requests may run. The throttle never leaves this mode.
    Slots(Slots),
}

/// A write that wants to start.
#[derive(Clone, Copy, Debug)]
pub struct Request {
    /// Any number that is the same for all writes of one client.
    pub client: u64,
    /// The client's requests take turns by this number, and keep their order if it's the same.
    pub connection: u64,
    /// The size of the write, or the number of bytes that would be as much work.
    pub bytes: u64,
}

/// What a new write has to do.
#[derive(Debug)]
pub enum Arrival {
    /// Start now. If the write has a pass, the throttle wants to hear when it ends.
    Start(Option<Pass>),
    /// Call [`Throttle::enqueue`].
    Wait,
}

/// The record of a write that has started, which must be returned to [`Throttle::finish`].
#[derive(Debug)]
pub struct Pass {
    since: Time,
    grant: Grant,
}

/// Why a request could start.
#[derive(Clone, Copy, Debug)]
enum Grant {
    /// It's the timed write of an open throttle.
    Timed,
    Share(Share),
    Slot(Slot),
}

/// A write's part of the window.
#[derive(Clone, Copy, Debug)]
struct Share {
    bytes: u64,
    /// The awaited bytes up to and including this write, when it started.
    position: u64,
    /// The same, with the writes that started at the same time. They may finish together with it.
    load: u64,
}

/// How a write ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// The write was applied.
    Applied,
    /// The write failed or its caller left, so it may still be in the log.
    Abandoned,
}

/// The pause between timed writes, which keeps their cost negligible.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(10);

/// A write that takes less time than this is never a sign of a backlog. At ten times its capacity,
/// an open throttle lets ten times this much work into the log.
const OVERDUE_MIN: Duration = Duration::from_millis(25);

/// Every caller is assumed to accept this latency.
const LATENCY_HARMLESS: Duration = Duration::from_millis(300);

/// The first window, in addition to the writes that started while the throttle was open.
const WINDOW_INITIAL: u64 = 256 << 10;

/// The smallest window, which still lets dozens of small writes share a sync.
const WINDOW_MIN: u64 = 64 << 10;

/// The factor by which the window may grow in one round trip. It's large, so that the backlog of a
/// stall is gone after a few round trips.
const GROWTH_MAX: u64 = 16;

/// The work that any write causes, in bytes.
const OVERHEAD_BYTES: u64 = 1 << 10;

impl<W> Throttle<W> {
    /// Creates an open throttle for writes that fail after `timeout`.
    pub fn new(timeout: Duration) -> Self {
        Self {
            timeout,
            mode: Mode::Open { sample_at: Time::ZERO },
            usual_latency: Duration::ZERO,
            timed_latency: None,
            in_flight: InFlight::default(),
            queue: Queue::new(),
            overload: Overload::default(),
        }
    }

    /// Creates a throttle that lets `count` requests run at a time, for work that stops when its
    /// caller leaves.
    ///
    /// # Panics
    ///
    /// Panics if `count` is less than two, because each connection leaves a slot to the others.
    pub fn with_slots(count: usize) -> Self {
        Self { mode: Mode::Slots(Slots::new(count)), ..Self::new(Duration::ZERO) }
    }

    /// Until this time, writes may start without a call to [`arrive`](Self::arrive).
    pub fn open_until(&self) -> Time {
        match self.mode {
            Mode::Open { sample_at } => sample_at,
            Mode::Sampling { since } => since.after(self.overdue_after()),
            Mode::Limited { .. } | Mode::Slots(_) => Time::ZERO,
        }
    }

    /// Decides what a new write has to do.
    pub fn arrive(&mut self, now: Time) -> Arrival {
        if now < self.open_until() {
            return Arrival::Start(None);
        }
        match self.mode {
            Mode::Open { .. } => {
                self.mode = Mode::Sampling { since: now };
                self.timed_latency = None;
                return Arrival::Start(Some(Pass { since: now, grant: Grant::Timed }));
            }
            Mode::Sampling { .. } => self.mode = Mode::Limited { window: WINDOW_INITIAL },
            Mode::Limited { .. } | Mode::Slots(_) => {}
        }
        Arrival::Wait
    }

    /// Queues a write, right after [`arrive`](Self::arrive) has told it to wait.
    ///
    /// # Panics
    ///
    /// Panics if the throttle is open.
    pub fn enqueue(&mut self, now: Time, request: Request, waiter: W) -> WaiterId {
        let has_queue = matches!(self.mode, Mode::Limited { .. } | Mode::Slots(_));
        assert!(has_queue, "an open throttle has no queue");
        self.queue.push(now, Request { bytes: request.bytes + OVERHEAD_BYTES, ..request }, waiter)
    }

    /// Removes a write whose caller has given up, if it's still waiting.
    pub fn leave(&mut self, now: Time, id: WaiterId) {
        if let Some(departure) = self.queue.leave(now, id) {
            self.overload.on_departure(departure);
        }
    }

    /// Records the end of a write.
    pub fn finish(&mut self, now: Time, pass: &Pass, end: End) {
        match (pass.grant, end) {
            (Grant::Timed, End::Applied) => self.record_sample(now, pass.since),
            // The write may still be in the log, so it becomes overdue like any other.
            (Grant::Timed, End::Abandoned) => {}
            (Grant::Share(share), End::Applied) => {
                self.in_flight.on_applied(pass.since, share.bytes);
                self.adjust_window(now, share, now.since(pass.since));
            }
            (Grant::Share(share), End::Abandoned) => {
                self.in_flight.on_abandoned(pass.since, share.bytes);
            }
            (Grant::Slot(slot), end) => self.release_slot(now, slot, end),
        }
    }

    /// Takes the writes whose wait is over. Those with a pass may start, and the others are
    /// refused. Call this after each of the other methods that change the throttle.
    pub fn take_decided(&mut self, now: Time) -> Vec<(W, Option<Pass>)> {
        let started = match &mut self.mode {
            Mode::Open { .. } | Mode::Sampling { .. } => return Vec::new(),
            Mode::Limited { window } => {
                let window = *window;
                self.fill_window(now, window)
            }
            Mode::Slots(slots) => std::iter::from_fn(|| slots.fill(&mut self.queue))
                .map(|(next, slot)| (next.waiter, Grant::Slot(slot)))
                .collect(),
        };
        let with_pass = |(waiter, grant)| (waiter, Some(Pass { since: now, grant }));
        let mut decided: Vec<_> = started.into_iter().map(with_pass).collect();
        if let Some((patience, scope)) = self.overload.patience(now) {
            while let Some(late) = self.queue.pop_late(now.before(patience / 4), scope) {
                self.overload.on_refusal(now);
                decided.push((late.waiter, None));
            }
        }
        decided
    }

    fn fill_window(&mut self, now: Time, window: u64) -> Vec<(W, Grant)> {
        self.in_flight.forget_abandoned_until(now.before(self.timeout));
        let mut started = Vec::new();
        while let Some(next) = self.next_to_start() {
            self.in_flight.on_started(next.request.bytes);
            started.push((next, self.in_flight.awaited_bytes()));
        }
        let load = self.in_flight.awaited_bytes();
        let with_share = |(Waiting { waiter, request, .. }, position): (Waiting<W>, u64)| {
            // What quiet clients send beyond the window must shrink it, not become part of it.
            let (bytes, max) = (request.bytes, window.max(request.bytes));
            let share = Share { bytes, position: position.min(max), load: load.min(max) };
            (waiter, Grant::Share(share))
        };
        started.into_iter().map(with_share).collect()
    }

    fn next_to_start(&mut self) -> Option<Waiting<W>> {
        let Mode::Limited { window } = self.mode else { return None };
        let used = self.in_flight.bytes();
        // A write that is larger than the window goes alone.
        if self.queue.first()?.bytes + used <= window || used == 0 {
            return self.queue.pop_first(|_| true);
        }
        // Writes finish in batches, so waiting for room could double a quiet client's latency. It
        // may use a second window instead.
        let quiet = self.queue.pop_quiet(|bytes| used / 2 <= window.max(bytes));
        if quiet.is_some() || self.in_flight.awaited_bytes() > 0 {
            return quiet;
        }
        // Abandoned writes fill the window, and only a later write can show that they are done. The
        // newest one has the best chance of keeping its caller for that long.
        self.mode = Mode::Limited { window: WINDOW_MIN };
        self.queue.pop_newest(|_| true)
    }

    fn record_sample(&mut self, now: Time, since: Time) {
        self.timed_latency = Some(now.since(since));
        self.usual_latency = (3 * self.usual_latency + now.since(since)) / 4;
        if self.mode == (Mode::Sampling { since }) {
            self.mode = Mode::Open { sample_at: now.after(SAMPLE_INTERVAL) };
        }
    }

    fn release_slot(&mut self, now: Time, slot: Slot, end: End) {
        let Mode::Slots(slots) = &mut self.mode else { return };
        slots.release(slot, end);
        if end == End::Applied {
            self.record_success(now);
        }
    }

    /// Returns whether the backlog is gone, in which case its callers are forgotten.
    fn record_success(&mut self, now: Time) -> bool {
        self.overload.on_success(now);
        let is_calm = self.queue.is_empty() && self.overload.patience(now).is_none();
        if is_calm {
            self.overload = Overload::default();
            self.queue.forget_idle_clients();
        }
        is_calm
    }

    /// Resizes or removes the window, after a write took `latency`.
    fn adjust_window(&mut self, now: Time, share: Share, latency: Duration) {
        let Mode::Limited { window } = self.mode else { return };
        if self.record_success(now) {
            self.mode = Mode::Open { sample_at: now };
            return;
        }
        // A limit below the latency of an idle group would shrink the window for nothing, so the
        // limit is generous until callers give up.
        let patience = self.overload.suspected_patience(now);
        let latency_max = patience.map_or(self.timeout / 2, |patience| patience / 3);
        let scaled = |bytes, goal: Duration| {
            let scaled = u128::from(bytes) * goal.as_micros() / latency.as_micros().max(1);
            u64::try_from(scaled).unwrap_or(u64::MAX)
        };
        let window = if latency > latency_max {
            window.min(scaled(share.load, latency_max)).max(WINDOW_MIN)
        } else {
            let goal = latency_max.min(self.justified_latency(now));
            window.max(scaled(share.position, goal).min(GROWTH_MAX * share.position))
        };
        self.mode = Mode::Limited { window };
    }

    /// The latency up to which the window may grow. When an overload starts, no caller has given up
    /// yet, and a generous window would fill the log with seconds of work. So a long latency needs
    /// a reason: the timed write was slow too, or callers have shown that they wait for that long.
    fn justified_latency(&self, now: Time) -> Duration {
        let Some(timed) = self.timed_latency else { return Duration::MAX };
        LATENCY_HARMLESS.max(3 * timed).max(self.queue.longest_wait(now) / 2)
    }

    fn overdue_after(&self) -> Duration {
        (2 * self.usual_latency).min(self.timeout / 2).max(OVERDUE_MIN)
    }
}

#[cfg(test)]
mod tests;
