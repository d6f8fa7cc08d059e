//! Limits the memory used by in-flight requests, and shares it fairly among clients.
//!
//! A request counts against the limit from the arrival of its first byte until its response has
//! been sent. Three rules keep one client from starving the others:
//!
//! * A connection may hold only as much memory as remains free. A single client therefore gets at
//!   most half of the limit. Even a hundred greedy clients leave a newcomer as much as each of them
//!   holds.
//! * The connections from one address may together hold three times as much as remains free. This
//!   keeps a quarter of the limit available for other addresses.
//! * Each connection may exceed its share by a few small requests, so that it can still renew
//!   leases.
//!
//! Fixed limits per address would be hard to choose, because a single address can be a proxy for
//! all clients. Shares of what's free need no configuration.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;

use crate::store::turns::Turns;

/// Memory limit for the requests of all clients.
#[derive(Debug)]
pub struct MemoryBudget {
    max: u64,
    used: AtomicU64,
}

/// Memory held by the requests of one connection.
#[derive(Debug)]
pub struct ConnectionBudget {
    memory: Arc<MemoryBudget>,
    used: AtomicU64,
    /// Memory held by all connections from this address.
    by_address: Arc<AtomicU64>,
    /// The queues of its costly requests, which an idle connection does not need.
    turns: OnceLock<Turns>,
}

/// Memory held by one request. Dropping the reservation releases the memory.
#[derive(Debug)]
pub struct Reservation {
    budget: Arc<ConnectionBudget>,
    bytes: AtomicU64,
    is_refused: bool,
}

/// The error returned when a reservation would exceed the memory limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Exhausted;

impl MemoryBudget {
    /// Creates a limit that allows many requests of the maximum size.
    pub fn for_requests_of(bytes_max: u64) -> Arc<Self> {
        Self::new(BYTES_MIN.max(bytes_max.saturating_mul(8)))
    }

    fn new(max: u64) -> Arc<Self> {
        Arc::new(Self { max, used: AtomicU64::new(0) })
    }

    /// Returns the number of bytes that in-flight requests hold.
    pub fn used(&self) -> u64 {
        self.used.load(Ordering::Relaxed)
    }

    /// The limit in bytes.
    pub const fn max(&self) -> u64 {
        self.max
    }

    /// Creates the budget for one connection. `by_address` is the counter shared by all connections
    /// from the same address.
    pub fn open(self: &Arc<Self>, by_address: Arc<AtomicU64>) -> Arc<ConnectionBudget> {
        Arc::new(ConnectionBudget {
            memory: Arc::clone(self),
            used: AtomicU64::new(0),
            by_address,
            turns: OnceLock::new(),
        })
    }
}

impl ConnectionBudget {
    /// Returns the overall budget that this connection draws from.
    pub fn memory(&self) -> &MemoryBudget {
        &self.memory
    }

    /// Starts tracking a request. If the limit has been reached, the reservation is [marked as
    /// rejected](Reservation::is_refused).
    pub fn begin(self: &Arc<Self>) -> Arc<Reservation> {
        let (budget, bytes) = (Arc::clone(self), AtomicU64::new(0));
        let mut reservation = Reservation { budget, bytes, is_refused: false };
        if reservation.grow(REQUEST_OVERHEAD_BYTES).is_err() {
            reservation.is_refused = true;
        }
        Arc::new(reservation)
    }
}

impl Reservation {
    /// Returns whether the request must be rejected because the limit was reached. A rejected
    /// request holds no memory.
    pub const fn is_refused(&self) -> bool {
        self.is_refused
    }

    /// Reserves additional bytes for the request.
    ///
    /// # Errors
    ///
    /// Returns [`Exhausted`] if the bytes don't fit. The reservation doesn't grow in that case.
    pub fn grow(&self, bytes: u64) -> Result<(), Exhausted> {
        let (budget, memory) = (&self.budget, &self.budget.memory);
        let own = budget.used.fetch_add(bytes, Ordering::Relaxed) + bytes;
        let by_address = budget.by_address.fetch_add(bytes, Ordering::Relaxed) + bytes;
        let all = memory.used.fetch_add(bytes, Ordering::Relaxed) + bytes;
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        let left = memory.max.saturating_sub(all);
        let left_here = left.saturating_mul(ADDRESS_SHARE).saturating_sub(by_address);
        let is_modest =
            own <= MODEST_BYTES && all <= memory.max && by_address <= memory.max / 8 * 7;
        if is_modest || own <= left.min(left_here) {
            return Ok(());
        }
        self.shrink(bytes);
        Err(Exhausted)
    }

    /// Reserves bytes that a request can do without, while most of the limit is free. Returns
    /// whether it did.
    pub(crate) fn grow_if_ample(&self, bytes: u64) -> bool {
        let memory = &self.budget.memory;
        memory.used() + bytes <= memory.max / 3 && self.grow(bytes).is_ok()
    }

    /// Another reservation of the same connection, which holds nothing yet.
    pub(crate) fn another(&self) -> Arc<Self> {
        Arc::new(Self {
            budget: Arc::clone(&self.budget),
            bytes: AtomicU64::new(0),
            is_refused: false,
        })
    }

    /// The queues of the costly requests of this connection.
    pub(crate) fn turns(&self) -> &Turns {
        self.budget.turns.get_or_init(Turns::of_connection)
    }

    /// Releases memory until the reservation holds at most `bytes`.
    pub fn shrink_to(&self, bytes: u64) {
        self.shrink(self.bytes.load(Ordering::Relaxed).saturating_sub(bytes));
    }

    /// Releases bytes.
    pub fn shrink(&self, bytes: u64) {
        let budget = &self.budget;
        for used in [&self.bytes, &budget.used, &budget.by_address, &budget.memory.used] {
            used.fetch_sub(bytes, Ordering::Relaxed);
        }
    }

    /// Wraps response data so that the request's memory stays reserved until the data has been
    /// sent.
    pub fn offer(self: &Arc<Self>, data: Bytes) -> Bytes {
        Bytes::from_owner(Offered { data, _held: Arc::clone(self) })
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.shrink_to(0);
    }
}

/// An answer that waits for the client.
struct Offered {
    data: Bytes,
    _held: Arc<Reservation>,
}

impl AsRef<[u8]> for Offered {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

/// The fixed cost of a request: its task and its headers.
const REQUEST_OVERHEAD_BYTES: u64 = 8 << 10;

/// The part of that cost that a response may take without a further charge.
pub(super) const UNCOUNTED_BYTES_MAX: u64 = 4 << 10;

/// What a connection may hold although others from its address have used up their share.
const MODEST_BYTES: u64 = 20 << 10;

/// The smallest limit. A lower one would refuse well-behaved clients that all come at once.
const BYTES_MIN: u64 = 256 << 20;

/// One address may hold this multiple of the free memory. That is most of the limit, because a
/// proxy has many clients behind one address.
const ADDRESS_SHARE: u64 = 3;

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    /// Opens `count` connections from one address.
    fn open(memory: &Arc<MemoryBudget>, count: usize) -> Vec<Arc<ConnectionBudget>> {
        let by_address = Arc::default();
        (0..count).map(|_| memory.open(Arc::clone(&by_address))).collect()
    }

    /// Lets these connections grow until none gets more.
    fn exhaust(accounts: &[Arc<ConnectionBudget>]) -> Vec<Arc<Reservation>> {
        let (mut reservation, mut asking) = (Vec::new(), accounts.iter().collect::<VecDeque<_>>());
        while let Some(budget) = asking.pop_front() {
            let request = budget.begin();
            if !request.is_refused() {
                reservation.push(request);
                asking.push_back(budget);
            }
        }
        reservation
    }

    /// A lone connection gets half; with greedy ones beside it, an honest one gets as much as each
    /// of them; and everything comes back.
    #[test]
    fn no_connection_holds_more_than_is_left_for_others() {
        let memory = MemoryBudget::new(64 << 20);
        let lone = &open(&memory, 1)[0];
        let request = lone.begin();
        request.grow((32 << 20) - REQUEST_OVERHEAD_BYTES).unwrap();
        assert_eq!(request.grow(1), Err(Exhausted));
        assert!(lone.begin().is_refused());
        assert_eq!(memory.used(), 32 << 20, "what was refused is not held");
        drop(request);

        let greedy: Vec<_> = (0..3).flat_map(|_| open(&memory, 1)).collect();
        let reservation = exhaust(&greedy);
        let each = greedy[0].used.load(Ordering::Relaxed);
        assert!(each.abs_diff(16 << 20) < 1 << 20, "{each}");
        let honest = lone.begin();
        honest.grow(7 << 20).unwrap();
        honest.shrink_to(0);
        assert_eq!(lone.used.load(Ordering::Relaxed), 0);
        drop((reservation, honest));
        assert_eq!(memory.used(), 0);
    }

    /// However many connections one address has, a quarter is left for others, and a late one from
    /// there gets as much as each of them.
    #[test]
    fn one_address_leaves_a_quarter_for_others() {
        let memory = MemoryBudget::new(64 << 20);
        let mut greedy = open(&memory, 101);
        let late = greedy.pop().unwrap();
        let reservation = exhaust(&greedy);
        assert!(memory.used() <= 48 << 20, "{}", memory.used());
        assert!(memory.used() > 44 << 20, "{}", memory.used());
        assert!(!late.begin().is_refused());
        let other = open(&memory, 1)[0].begin();
        other.grow(7 << 20).unwrap();
        drop((reservation, other));
        assert_eq!(memory.used() + late.by_address.load(Ordering::Relaxed), 0);
    }

    /// An answer counts until it went out.
    #[test]
    fn an_answer_counts_until_it_went_out() {
        let memory = MemoryBudget::new(1 << 20);
        let answer = open(&memory, 1)[0].begin().offer(Bytes::from_static(b"answer"));
        assert_eq!((&answer[..], memory.used()), (&b"answer"[..], REQUEST_OVERHEAD_BYTES));
        drop(answer);
        assert_eq!(memory.used(), 0);
    }
}
