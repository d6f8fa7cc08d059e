//! The ports at which a node accepts other nodes.

use std::future::poll_fn;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::task::Poll;

use socket2::SockRef;
use tokio::net::{TcpListener, TcpStream};

use crate::NetError;

/// Open ports, at least one, each with its address.
pub(super) struct Listeners(Vec<(SocketAddr, TcpListener)>);

impl Listeners {
    /// Listens at each of these addresses (`host:port`). One port serves those that overlap, such
    /// as `0.0.0.0` and `127.0.0.1`, because the system would refuse the second.
    pub(super) fn bind(addresses: &[String]) -> Result<Self, NetError> {
        let failed = |address: &str, source| NetError::Bind { address: address.to_owned(), source };
        let mut wanted = Vec::new();
        for address in addresses {
            wanted.push((address, candidates(address).map_err(|error| failed(address, error))?));
        }
        // The widest come first: `[::]`, then `0.0.0.0`.
        wanted.sort_by_key(|(_, candidates)| {
            let any = candidates.iter().find(|candidate| candidate.ip().is_unspecified());
            any.map_or(2, |any| u8::from(any.is_ipv4()))
        });
        let mut listeners = Self(Vec::new());
        for (address, candidates) in wanted {
            if !candidates.first().is_some_and(|first| listeners.serves(*first)) {
                listeners.0.push(open(&candidates).map_err(|error| failed(address, error))?);
            }
        }
        if listeners.0.is_empty() { Err(failed("", no_address())) } else { Ok(listeners) }
    }

    /// The addresses of the open ports.
    pub(super) fn addresses(&self) -> impl Iterator<Item = SocketAddr> {
        self.0.iter().map(|(address, _)| *address)
    }

    /// Waits for the next connection at any port.
    pub(super) async fn accept(&mut self) -> io::Result<(TcpStream, SocketAddr)> {
        // The ports take turns, so that a busy one does not starve the others.
        self.0.rotate_left(1);
        poll_fn(|context| {
            let mut polled = self.0.iter().map(|(_, listener)| listener.poll_accept(context));
            polled.find(Poll::is_ready).unwrap_or(Poll::Pending)
        })
        .await
    }

    /// Whether connections to this address arrive at a port that is open already.
    fn serves(&self, wanted: SocketAddr) -> bool {
        self.0.iter().any(|(open, listener)| {
            let has_family = open.is_ipv4() == wanted.is_ipv4()
                || (open.is_ipv6() && SockRef::from(listener).only_v6().is_ok_and(|only| !only));
            *open == wanted
                || (open.port() == wanted.port() && open.ip().is_unspecified() && has_family)
        })
    }
}

/// The addresses of a name, of which one is bound. Peers may know its IPv4 address alone.
pub(super) fn candidates(address: &str) -> io::Result<Vec<SocketAddr>> {
    let resolved = address.to_socket_addrs().map_err(|error| {
        if error.kind() == io::ErrorKind::InvalidInput { no_address() } else { error }
    });
    let mut candidates: Vec<_> = resolved?.collect();
    candidates.sort_by_key(SocketAddr::is_ipv6);
    Ok(candidates)
}

fn open(candidates: &[SocketAddr]) -> io::Result<(SocketAddr, TcpListener)> {
    let listener = std::net::TcpListener::bind(candidates)?;
    listener.set_nonblocking(true)?;
    Ok((listener.local_addr()?, TcpListener::from_std(listener)?))
}

fn no_address() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, "expected HOST:PORT")
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpSocket;

    use super::*;

    #[tokio::test]
    async fn every_address_accepts_connections() {
        let addresses = ["127.0.0.1:0", "localhost:0"].map(str::to_owned);
        let mut listeners = Listeners::bind(&addresses).unwrap();
        let open: Vec<_> = listeners.addresses().collect();
        assert_eq!(open.len(), 2);
        for address in [open[0], open[0], open[1]] {
            let _stream = TcpStream::connect(address).await.unwrap();
            assert_eq!(listeners.accept().await.unwrap().0.local_addr().unwrap(), address);
        }
    }

    #[tokio::test]
    async fn addresses_that_overlap_share_a_port() {
        // A socket that is bound and does not listen keeps the port from other tests.
        let reserved = TcpSocket::new_v4().unwrap();
        reserved.set_reuseaddr(true).unwrap();
        reserved.bind("0.0.0.0:0".parse().unwrap()).unwrap();
        let port = reserved.local_addr().unwrap().port();
        for (hosts, expected) in [
            (["127.0.0.1", "localhost"], "127.0.0.1"),
            (["127.0.0.1", "0.0.0.0"], "0.0.0.0"),
            (["0.0.0.0", "localhost"], "0.0.0.0"),
        ] {
            let listeners = Listeners::bind(&hosts.map(|host| format!("{host}:{port}"))).unwrap();
            let open: Vec<_> = listeners.addresses().map(|open| open.to_string()).collect();
            assert_eq!(open, [format!("{expected}:{port}")], "{hosts:?}");
        }
    }
}
