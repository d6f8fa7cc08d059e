//! Limits the number of client connections.
//!
//! A connection counts as *new* until it sends its first request. When the limit is reached, the
//! oldest new connection is closed to make room. Normal clients send a request within milliseconds,
//! so a client that opens connections without ever finishing a handshake loses only its own
//! connections.
//!
//! Clients from a single address can use at most seven eighths of the limit, which leaves room for
//! other addresses.
//!
//! We don't close idle connections to make room, because a connection that carries a watch is idle
//! most of the time.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::sleep;

use crate::auth::address_key;
use crate::telemetry::metrics::Metrics;
use crate::telemetry::rejected_clients::Refusal;

/// Tracks and limits all of a member's client connections.
#[derive(Debug)]
pub struct ConnectionLimiter {
    max: usize,
    taken: Mutex<Connections>,
    metrics: Arc<Metrics>,
}

#[derive(Debug, Default)]
struct Connections {
    count: usize,
    by_address: BTreeMap<IpAddr, AddressUsage>,
    /// The connections that have made no request yet, in the order of their arrival.
    without_request: BTreeMap<u64, NewConnection>,
    next: u64,
}

/// The connections from one address.
#[derive(Debug, Default)]
struct AddressUsage {
    count: usize,
    bytes: Arc<AtomicU64>,
}

#[derive(Debug)]
struct NewConnection {
    address: IpAddr,
    leave: Arc<Notify>,
}

/// A slot for one client connection. Dropping the permit frees the slot.
#[derive(Debug)]
pub struct ConnectionPermit {
    limiter: Arc<ConnectionLimiter>,
    address: IpAddr,
    address_bytes: Arc<AtomicU64>,
    number: u64,
    is_new: AtomicBool,
    /// Bytes that the client sent, inside of TLS.
    received_bytes: AtomicU64,
    /// Notified when the connection has to close in favour of a new one.
    leave: Arc<Notify>,
}

impl ConnectionLimiter {
    /// Creates a limiter that allows `max` connections, and publishes that limit as a metric.
    pub fn new(max: usize, metrics: Arc<Metrics>) -> Arc<Self> {
        metrics.client_connections_max.set_count(max as u64);
        Arc::new(Self { max, taken: Mutex::default(), metrics })
    }

    /// Admits a connection from the given address.
    ///
    /// # Errors
    ///
    /// Returns [`Refusal::Full`] at the overall limit, or [`Refusal::Address`] at the limit for one
    /// address.
    pub fn take(self: &Arc<Self>, from: IpAddr) -> Result<ConnectionPermit, Refusal> {
        let address = address_key(from);
        let mut taken = self.taken.lock();
        let address_count = taken.by_address.get(&address).map_or(0, |usage| usage.count);
        let (address_max, is_full) = (self.max - self.max / 8, taken.count >= self.max);
        if is_full || address_count >= address_max {
            let refusal = if is_full { Refusal::Full } else { Refusal::Address };
            // A closed connection counts until its task ends, which is soon.
            if taken.count.max(address_count + self.max / 8) >= self.max + LEAVING_MAX {
                return Err(refusal);
            }
            let mut new_connections = taken.without_request.iter();
            let oldest = new_connections
                .find(|(_, new_connection)| is_full || new_connection.address == address);
            let oldest = *oldest.ok_or(refusal)?.0;
            if let Some(new_connection) = taken.without_request.remove(&oldest) {
                new_connection.leave.notify_one();
            }
        }
        let (number, leave) = (taken.next, Arc::new(Notify::new()));
        taken.next += 1;
        taken.count += 1;
        self.metrics.client_connections.set_count(taken.count as u64);
        taken.without_request.insert(number, NewConnection { address, leave: Arc::clone(&leave) });
        let usage = taken.by_address.entry(address).or_default();
        usage.count += 1;
        let address_bytes = Arc::clone(&usage.bytes);
        drop(taken);
        let (is_new, received_bytes) = (AtomicBool::new(true), AtomicU64::new(0));
        let limiter = Arc::clone(self);
        Ok(ConnectionPermit {
            limiter,
            address,
            address_bytes,
            number,
            is_new,
            received_bytes,
            leave,
        })
    }
}

impl ConnectionPermit {
    /// Memory held by the requests of all connections from this address.
    pub fn address_bytes(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.address_bytes)
    }

    /// Records that the client sent data.
    pub fn count_received(&self, bytes: u64) {
        self.received_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Whether the connection has made no request yet.
    pub fn is_new(&self) -> bool {
        self.is_new.load(Ordering::Relaxed)
    }

    /// Records a request. A connection that has sent a request is never closed to make room for
    /// others.
    pub fn mark_active(&self) {
        // The load avoids an atomic write for every request after the first.
        if self.is_new() && self.is_new.swap(false, Ordering::Relaxed) {
            self.limiter.taken.lock().without_request.remove(&self.number);
        }
    }

    /// Waits until the connection must be closed, and returns the reason. If the connection sends a
    /// request in time, this never returns.
    pub async fn evicted(&self) -> Refusal {
        let timed_out = async {
            sleep(GREETING_TIME_MAX).await;
            let has_greeted = self.received_bytes.load(Ordering::Relaxed) >= GREETING_BYTES;
            if !has_greeted && self.is_new() {
                return Refusal::Silent;
            }
            sleep(FIRST_REQUEST_TIME_MAX).await;
            if self.is_new() {
                return Refusal::Unused;
            }
            std::future::pending().await
        };
        tokio::select! {
            refusal = timed_out => refusal,
            () = self.leave.notified() => Refusal::Crowded,
        }
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        let mut taken = self.limiter.taken.lock();
        taken.count -= 1;
        self.limiter.metrics.client_connections.set_count(taken.count as u64);
        taken.without_request.remove(&self.number);
        if let Some(usage) = taken.by_address.get_mut(&self.address) {
            usage.count -= 1;
            if usage.count == 0 {
                taken.by_address.remove(&self.address);
            }
        }
    }
}

/// The limit of evicted connections that are not closed yet. They use file descriptors that the
/// member reserves for itself.
const LEAVING_MAX: usize = 32;

/// Time limit for the first bytes of a plaintext connection.
const GREETING_TIME_MAX: Duration = Duration::from_secs(10);

/// The shortest start of HTTP/2: the preface of 24 bytes, and an empty SETTINGS frame.
const GREETING_BYTES: u64 = 24 + 9;

/// Time limit from then to the first request. It is long because clients connect ahead of time; one
/// that is closed reconnects.
const FIRST_REQUEST_TIME_MAX: Duration = Duration::from_mins(2);

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    fn address(last: u8) -> IpAddr {
        IpAddr::V4(Ipv4Addr::new(10, 0, 0, last))
    }

    fn limiter(max: usize) -> Arc<ConnectionLimiter> {
        ConnectionLimiter::new(max, Arc::new(Metrics::new()))
    }

    /// At the limit, the oldest connection without a request is closed. If all have made one, new
    /// connections are refused.
    #[tokio::test]
    async fn connections_without_a_request_are_evicted_first() {
        let limiter = limiter(3);
        let take = |last| limiter.take(address(last));
        let (first, second, third) = (take(1).unwrap(), take(2).unwrap(), take(3).unwrap());
        first.mark_active();
        let fourth = take(4).unwrap();
        assert_eq!(second.evicted().await, Refusal::Crowded);
        drop(second);
        third.mark_active();
        fourth.mark_active();
        assert_eq!(take(5).unwrap_err(), Refusal::Full);
        drop(first);
        take(5).unwrap();
        assert_eq!(limiter.taken.lock().count, 2);
    }

    /// One address gets seven eighths of the limit, however it is written, and so does one network
    /// of IPv6.
    #[test]
    fn one_address_leaves_some_for_others() {
        for (from, same, other) in [
            ("10.0.0.1", "::ffff:10.0.0.1", "10.0.0.2"),
            ("2001:db8::1", "2001:db8::ffff:1", "2001:db8:0:1::1"),
        ] {
            let limiter = limiter(16);
            let take = |text: &str| limiter.take(text.parse().unwrap());
            let taken: Vec<ConnectionPermit> = (0..14).map(|_| take(from).unwrap()).collect();
            taken[1..].iter().for_each(ConnectionPermit::mark_active);
            let new_connection = take(same).unwrap();
            new_connection.mark_active();
            assert_eq!(take(same).unwrap_err(), Refusal::Address);
            let from_elsewhere = take(other).unwrap();
            let [own, others] =
                [&new_connection, &from_elsewhere].map(ConnectionPermit::address_bytes);
            assert!(Arc::ptr_eq(&own, &taken[0].address_bytes) && !Arc::ptr_eq(&own, &others));
            drop(from_elsewhere);
            drop((taken, new_connection));
            take(same).unwrap();
            assert!(limiter.taken.lock().by_address.is_empty(), "nothing is kept of who left");
        }
    }

    /// A silent connection is closed soon, one that only sent a preface later, and one that has
    /// made a request never.
    #[tokio::test(start_paused = true)]
    async fn time_runs_until_the_first_request() {
        let limiter = limiter(8);
        let permit = limiter.take(address(1)).unwrap();
        permit.count_received(GREETING_BYTES - 1);
        assert_eq!(permit.evicted().await, Refusal::Silent);
        permit.count_received(1);
        assert_eq!(permit.evicted().await, Refusal::Unused);
        permit.mark_active();
        tokio::time::timeout(Duration::from_hours(24), permit.evicted()).await.unwrap_err();
    }
}
