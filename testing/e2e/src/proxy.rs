//! A network between members that a test can cut, slow down, and heal, each direction separately.
//!
//! * Each member advertises the address of its proxy and listens at another one. So everything that
//!   peers send passes here.
//! * The first frame of a connection has the id of the dialing member (Hello in
//!   `docs/internals/wire-format.md`).
//! * A cut loses nothing and closes nothing: bytes are delayed, as on a network without a route,
//!   and delivered when it is healed, if the connection still exists.
//! * A [`Lag`] makes a link slow or lossy. It needs no support from the kernel, such as netem.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// One member behind its proxy.
#[derive(Clone, Copy, Debug)]
pub struct Route {
    /// The id by which the member introduces itself.
    pub id: u64,
    /// The port at which its peers reach it.
    pub proxy: u16,
    /// The port at which it listens.
    pub member: u16,
}

/// How much a link delays the bytes that travel in one direction.
///
/// A connection carries one read of up to 64 KiB at a time, so a delay also limits its bandwidth,
/// and bytes that arrive during a delay wait for up to twice as long.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lag {
    /// The time for which each read is held back.
    pub delay: Duration,
    /// The share of reads that act like a lost packet. TCP never loses bytes, so what a member sees
    /// of a loss is that its connection stalls until the packet has been retransmitted.
    pub loss_percent: usize,
}

impl Lag {
    /// The lag of a healthy link.
    pub const NONE: Self = Self { delay: Duration::ZERO, loss_percent: 0 };

    /// The shortest time after which Linux retransmits a packet that wasn't acknowledged.
    const RETRANSMISSION_TIME: Duration = Duration::from_millis(200);

    /// Returns the delay of the read with this number. Losses are spread evenly over the reads.
    fn delay_of(self, read: usize) -> Duration {
        let is_lost = read * self.loss_percent % 100 < self.loss_percent;
        if is_lost { self.delay + Self::RETRANSMISSION_TIME } else { self.delay }
    }
}

/// The network of a cluster. Dropping it closes every connection.
#[derive(Debug)]
pub struct Network {
    cuts: watch::Sender<Cuts>,
    lags: watch::Sender<Lags>,
    severed: watch::Sender<Severed>,
    members: usize,
    _proxies: JoinSet<()>,
}

/// Directed pairs of members, as their places in the cluster: from, to.
type Cuts = BTreeSet<(usize, usize)>;

/// The lag of each directed pair that has one.
type Lags = BTreeMap<(usize, usize), Lag>;

/// How often each member's connections were severed.
type Severed = Vec<u64>;

impl Network {
    /// Listens for the peers of every member.
    ///
    /// # Errors
    ///
    /// A port is taken.
    pub async fn start(routes: Vec<Route>) -> io::Result<Self> {
        let cuts = watch::Sender::new(Cuts::new());
        let lags = watch::Sender::new(Lags::new());
        let (members, routes) = (routes.len(), Arc::new(routes));
        let severed = watch::Sender::new(vec![0; members]);
        let mut proxies = JoinSet::new();
        for (to, route) in routes.iter().enumerate() {
            let listener = TcpListener::bind(("127.0.0.1", route.proxy)).await?;
            let (routes, cuts) = (Arc::clone(&routes), cuts.clone());
            let proxy = Proxy { to, routes, cuts, lags: lags.clone(), severed: severed.clone() };
            proxies.spawn(proxy.accept(listener));
        }
        Ok(Self { cuts, lags, severed, members, _proxies: proxies })
    }

    /// Holds back everything that one member sends to another. The other direction is not affected.
    pub fn cut(&self, from: usize, to: usize) {
        self.cuts.send_modify(|cuts| _ = cuts.insert((from, to)));
    }

    /// Cuts a member off from all others, in both directions.
    pub fn isolate(&self, member: usize) {
        for other in (0..self.members).filter(|other| *other != member) {
            self.cut(member, other);
            self.cut(other, member);
        }
    }

    /// Delays what one member sends to another, until the lag is set to [`Lag::NONE`].
    pub fn set_lag(&self, from: usize, to: usize, lag: Lag) {
        self.lags.send_modify(|lags| {
            if lag == Lag::NONE {
                lags.remove(&(from, to));
            } else {
                lags.insert((from, to), lag);
            }
        });
    }

    /// Closes all connections of a member and drops its delayed data, as if its machine had lost
    /// power.
    pub fn sever(&self, member: usize) {
        self.severed.send_modify(|severed| severed[member] += 1);
    }

    /// Removes all cuts.
    pub fn heal(&self) {
        self.cuts.send_modify(Cuts::clear);
    }
}

/// The proxy of one member.
#[derive(Clone)]
struct Proxy {
    to: usize,
    routes: Arc<Vec<Route>>,
    cuts: watch::Sender<Cuts>,
    lags: watch::Sender<Lags>,
    severed: watch::Sender<Severed>,
}

/// Position of the id in the first bytes of a connection: after preface (8), frame header (10), two
/// versions and the cluster id (16).
const ID_AT: usize = 36;
/// The bytes that are read to find the id, a varint of up to ten bytes. Every Hello is that long.
const HELLO_BYTES: usize = ID_AT + 10;
/// Probes and guests, which are no members, have this id or a greater one.
const GUEST_ID: u64 = u64::MAX - 1;
/// The size of one read.
const BUFFER_BYTES: usize = 64 << 10;

impl Proxy {
    async fn accept(self, listener: TcpListener) {
        let mut connections = JoinSet::new();
        // A failed accept means that the test has too many open files, which fails it elsewhere.
        while let Ok((stream, _)) = listener.accept().await {
            let proxy = self.clone();
            connections.spawn(async move {
                // The error is ignored, because both members notice that the connection ended.
                drop(proxy.connect(stream).await);
            });
        }
    }

    /// Carries one connection until it ends.
    async fn connect(self, mut dialer: TcpStream) -> io::Result<()> {
        dialer.set_nodelay(true)?;
        let mut hello = vec![0; HELLO_BYTES];
        dialer.read_exact(&mut hello).await?;
        let id = varint(&hello[ID_AT..]);
        let from = self.routes.iter().position(|route| route.id == id);
        // A probe names no member, so no cut holds it back.
        let from = from.or_else(|| (id >= GUEST_ID).then_some(self.to));
        let from = from.ok_or_else(|| io::Error::other(format!("no member has the id {id:x}")))?;
        let mut severed = self.severed.subscribe();
        let begun = severed.borrow_and_update().clone();
        let is_severed = |now: &Severed| now[from] != begun[from] || now[self.to] != begun[self.to];
        let gate = Gate {
            cuts: &self.cuts,
            lags: &self.lags,
            is_severed: &|| is_severed(&self.severed.borrow()),
        };
        tokio::select! {
            // The sender is a field of this proxy, so the wait ends only with the connection.
            _ = severed.wait_for(is_severed) => Ok(()),
            ended = self.pass(from, dialer, hello, &gate) => ended,
        }
    }

    /// Connects to the member, sends it the bytes in `hello`, and then forwards both directions.
    async fn pass(
        &self,
        from: usize,
        mut dialer: TcpStream,
        mut hello: Vec<u8>,
        gate: &Gate<'_>,
    ) -> io::Result<()> {
        // A connection that is dialed during a cut is made only if the dialer still waits.
        loop {
            tokio::select! {
                () = gate.open(from, self.to) => break,
                more = dialer.read_buf(&mut hello) => if more? == 0 { return Ok(()) },
            }
        }
        let mut member = TcpStream::connect(("127.0.0.1", self.routes[self.to].member)).await?;
        member.set_nodelay(true)?;
        member.write_all(&hello).await?;
        let (dialer, member) = (dialer.into_split(), member.into_split());
        let there = carry(dialer.0, member.1, gate, (from, self.to));
        let back = carry(member.0, dialer.1, gate, (self.to, from));
        tokio::select! {
            ended = there => ended,
            ended = back => ended,
        }
    }
}

/// Carries bytes in one direction until the source ends.
async fn carry(
    mut source: OwnedReadHalf,
    mut sink: OwnedWriteHalf,
    gate: &Gate<'_>,
    (from, to): (usize, usize),
) -> io::Result<()> {
    let mut buffer = vec![0; BUFFER_BYTES];
    let mut reads = 0;
    loop {
        let count = source.read(&mut buffer).await?;
        reads += 1;
        gate.delay(from, to, reads).await;
        gate.open(from, to).await;
        if count == 0 {
            return Ok(());
        }
        sink.write_all(&buffer[..count]).await?;
    }
}

/// Holds back the bytes of one connection while its direction lags or is cut.
struct Gate<'a> {
    cuts: &'a watch::Sender<Cuts>,
    lags: &'a watch::Sender<Lags>,
    is_severed: &'a (dyn Fn() -> bool + Sync),
}

impl Gate<'_> {
    /// Waits until the lag for the read with this number has passed, or the link has recovered.
    async fn delay(&self, from: usize, to: usize, read: usize) {
        let lag = self.lags.borrow().get(&(from, to)).copied();
        let delay = lag.unwrap_or(Lag::NONE).delay_of(read);
        if delay.is_zero() {
            return;
        }
        let mut lags = self.lags.subscribe();
        drop(timeout(delay, lags.wait_for(|lags| !lags.contains_key(&(from, to)))).await);
    }

    /// Waits until bytes may pass; never returns if the connection was severed.
    async fn open(&self, from: usize, to: usize) {
        let mut cuts = self.cuts.subscribe();
        // The network ends after its connections.
        drop(cuts.wait_for(|cuts| !cuts.contains(&(from, to))).await);
        // A test that severs and then heals may be done with both before this task runs again.
        if (self.is_severed)() {
            std::future::pending::<()>().await;
        }
    }
}

/// Seven bits per byte, the lowest first; the last byte is below 128.
fn varint(bytes: &[u8]) -> u64 {
    let mut value = 0;
    for (shift, byte) in (0..).step_by(7).zip(bytes) {
        value |= u64::from(byte & 0x7f).checked_shl(shift).unwrap_or_default();
        if *byte < 0x80 {
            break;
        }
    }
    value
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lossy_link_stalls_its_share_of_the_reads() {
        let lag = Lag { delay: Duration::from_millis(1), loss_percent: 7 };
        assert_eq!((1..=100).filter(|read| lag.delay_of(*read) > lag.delay).count(), 7);
        assert!((1..=100).all(|read| Lag::NONE.delay_of(read).is_zero()));
    }

    /// Ids of members use all 64 bits, and so ten bytes.
    #[test]
    fn ids_are_read_whole() {
        assert_eq!(varint(&[5, 0xff]), 5);
        assert_eq!(varint(&[0x80, 1]), 128);
        let most = [0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1];
        assert_eq!(varint(&most), u64::MAX);
    }
}
