//! What a state can know about a command besides the command itself: the time, the log entry, and
//! the caller.

use std::fmt;
use std::ops::{Add, Sub};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use raft_core::Index;
use raft_core::bundle::{Bundle, Stamp};
use serde::{Deserialize, Serialize};

use crate::typed::waiters::{Interest, Waiters};

/// A point in a group's time, with a precision of one microsecond.
///
/// Arithmetic saturates instead of panicking, so a command with a huge duration can't stop a node.
/// To convert from or to a [`SystemTime`], use `into`.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Timestamp(u64);

impl Timestamp {
    /// Returns the time that lies this many microseconds after the Unix epoch.
    pub const fn from_unix_micros(micros: u64) -> Self {
        Self(micros)
    }

    /// Returns the number of microseconds since the Unix epoch.
    pub const fn unix_micros(self) -> u64 {
        self.0
    }
}

fn micros(duration: Duration) -> u64 {
    duration.as_micros().try_into().unwrap_or(u64::MAX)
}

impl Add<Duration> for Timestamp {
    type Output = Self;

    fn add(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(micros(duration)))
    }
}

impl Sub<Duration> for Timestamp {
    type Output = Self;

    fn sub(self, duration: Duration) -> Self {
        Self(self.0.saturating_sub(micros(duration)))
    }
}

impl Sub for Timestamp {
    type Output = Duration;

    fn sub(self, earlier: Self) -> Duration {
        Duration::from_micros(self.0.saturating_sub(earlier.0))
    }
}

impl From<SystemTime> for Timestamp {
    fn from(time: SystemTime) -> Self {
        Self(time.duration_since(SystemTime::UNIX_EPOCH).map_or(0, micros))
    }
}

impl From<Timestamp> for SystemTime {
    fn from(time: Timestamp) -> Self {
        // Windows counts 100 ns steps in 63 bits, so it can't represent the latest timestamps.
        Self::UNIX_EPOCH + Duration::from_micros(time.0.min(1 << 59))
    }
}

impl fmt::Debug for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:06}", self.0 / 1_000_000, self.0 % 1_000_000)
    }
}

/// The circumstances of a command or a timer, which are the same on every node.
///
/// [`State::apply_with`](crate::State::apply_with) and [`State::wake`](crate::State::wake) receive
/// a context.
#[derive(Clone, Debug)]
pub struct Context {
    /// `None` for an entry that was written before every member ran version 0.5.
    stamp: Option<Stamp>,
    index: Index,
    offset: u32,
    caller: Option<String>,
    /// `None` unless a node is applying the command.
    waiters: Option<Arc<Waiters>>,
}

impl PartialEq for Context {
    fn eq(&self, other: &Self) -> bool {
        let Self { stamp, index, offset, caller, waiters: _ } = self;
        (stamp, index, offset, caller) == (&other.stamp, &other.index, &other.offset, &other.caller)
    }
}

impl Eq for Context {}

impl Context {
    /// Creates a context for a unit test of your state.
    pub const fn new(time: Timestamp, epoch: u64, index: Index) -> Self {
        let stamp = Some(Stamp { time: time.0, epoch, lineage: 0 });
        Self { stamp, index, offset: 0, caller: None, waiters: None }
    }

    /// Sets the caller's name, for a unit test of your state.
    #[must_use]
    pub fn with_caller(self, name: impl Into<String>) -> Self {
        Self { caller: Some(name.into()), ..self }
    }

    /// The context of the first command of an entry, which may be a bundle.
    pub(crate) fn of(index: Index, bundle: Option<&Bundle<'_>>) -> Self {
        let caller = bundle.and_then(|it| it.caller).map(str::to_owned);
        Self { stamp: bundle.map(|it| it.stamp), index, offset: 0, caller, waiters: None }
    }

    /// Makes [`notify`](Self::notify) wake these waiters.
    pub(crate) fn waking(self, waiters: &Arc<Waiters>) -> Self {
        Self { waiters: Some(Arc::clone(waiters)), ..self }
    }

    /// The context in which a state wakes before this command, if its timer is due. That's possible
    /// only at the start of a bundle.
    pub(crate) fn of_timer(&self, next_wake: impl FnOnce() -> Option<Timestamp>) -> Option<Self> {
        let stamp = self.stamp.filter(|_| self.offset == 0)?;
        (next_wake()?.0 <= stamp.time).then(|| Self { caller: None, ..self.clone() })
    }

    /// Moves on to the next command of the entry.
    pub(crate) const fn advance(&mut self) {
        self.offset += 1;
    }

    /// Returns the time at which the leader accepted the command. It never goes back, even if a
    /// clock does or another node becomes the leader.
    ///
    /// If the leader's clock is ahead or jumps forward, the group's time jumps with it. After you
    /// correct the clock, the group's time stays ahead and advances at the normal rate. If the
    /// clock is behind or jumps back, the time also advances at the normal rate, and after an
    /// election it continues from the last log entry.
    ///
    /// # Panics
    ///
    /// Panics if the command entered the log before every member ran version 0.5 of the library.
    /// The same goes for [`epoch`](Self::epoch) and [`caller`](Self::caller).
    pub fn time(&self) -> Timestamp {
        Timestamp(self.stamp().time)
    }

    /// Like [`time`](Self::time), but returns `None` for a command that has no context.
    pub fn try_time(&self) -> Option<Timestamp> {
        self.stamp.map(|stamp| Timestamp(stamp.time))
    }

    /// Returns a number that grows whenever the group is restored, recovered, or created by a
    /// split. Make it the most significant part of a fencing token, so that no token is repeated.
    pub fn epoch(&self) -> u64 {
        self.stamp().epoch
    }

    /// Returns the index of the log entry. Commands that are proposed at the same time can share an
    /// entry, and [`offset`](Self::offset) tells them apart.
    pub const fn index(&self) -> Index {
        self.index
    }

    /// Returns how many commands come before this one in its log entry.
    pub const fn offset(&self) -> u32 {
        self.offset
    }

    /// Returns the name in the certificate of the remote client that sent the command. Returns
    /// `None` for an anonymous client, a command that was proposed on a node, and a timer.
    pub fn caller(&self) -> Option<&str> {
        self.stamp();
        self.caller.as_deref()
    }

    /// Wakes the callers that [wait for this key](crate::Replicated::wait_for_key), on every node
    /// and in every client. Call this whenever you change what those callers look at.
    ///
    /// A key is any name that you choose. It isn't stored, and it costs almost nothing if nobody is
    /// waiting for it.
    pub fn notify(&self, key: impl AsRef<[u8]>) {
        if let Some(waiters) = &self.waiters {
            waiters.wake(|| Interest::in_key(key.as_ref()));
        }
    }

    fn stamp(&self) -> Stamp {
        self.stamp.expect(
            "this command has no context, because it entered the log before every member ran \
             version 0.5 of the library; use the context only in new commands, or check `try_time`",
        )
    }
}
