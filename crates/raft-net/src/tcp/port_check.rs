//! Finds out whether a node will be able to open its ports, before it writes anything to disk.
//!
//! Opening the ports that early would leave callers waiting while the node loads its data. So each
//! address is only bound for a moment, without listening, and callers are refused as before.

use std::io;
use std::net::SocketAddr;

use socket2::{Domain, Socket, Type};

use super::Protection;
use super::listeners::candidates;
use super::security::TransportSecurity;
use crate::NetError;

/// Checks that a process's ports are free and don't overlap each other.
#[derive(Debug, Default)]
pub struct PortCheck {
    added: Vec<SocketAddr>,
}

impl PortCheck {
    /// Checks a port for peers, whose addresses (`host:port`) may overlap.
    ///
    /// # Errors
    ///
    /// Returns the error with which a transport would fail to start.
    pub fn add(&mut self, addresses: &[String], protection: &Protection) -> Result<(), NetError> {
        TransportSecurity::open(protection)?;
        let mut found = Vec::new();
        for text in addresses {
            let failed = |source| NetError::Bind { address: text.clone(), source };
            let address = self.free_address(text).map_err(failed)?;
            if !protection.suffices(address) {
                return Err(NetError::Unprotected { address });
            }
            found.push(address);
        }
        self.added.extend(found);
        Ok(())
    }

    /// Checks any other port.
    ///
    /// # Errors
    ///
    /// Returns the error with which listening would fail.
    pub fn add_address(&mut self, address: &str) -> io::Result<()> {
        self.added.push(self.free_address(address)?);
        Ok(())
    }

    fn free_address(&self, text: &str) -> io::Result<SocketAddr> {
        let mut failure = io::Error::from(io::ErrorKind::AddrNotAvailable);
        for address in candidates(text)? {
            if self.added.iter().any(|added| overlap(*added, address)) {
                let text = "another port of this process has the same address";
                return Err(io::Error::new(io::ErrorKind::AddrInUse, text));
            }
            match bind(address) {
                Ok(()) => return Ok(address),
                // With another address of the same name, some callers would reach that process.
                Err(error) if error.kind() == io::ErrorKind::AddrInUse => return Err(error),
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }
}

/// Binds with the options of the standard library's listeners.
fn bind(address: SocketAddr) -> io::Result<()> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    socket.set_reuse_address(cfg!(unix))?;
    socket.bind(&address.into())
}

fn overlap(one: SocketAddr, other: SocketAddr) -> bool {
    let share_host = one.ip() == other.ip() || covers(one, other) || covers(other, one);
    one.port() != 0 && one.port() == other.port() && share_host
}

/// Whether `wide` is a wildcard that includes `narrow`. On most systems, `[::]` includes IPv4.
fn covers(wide: SocketAddr, narrow: SocketAddr) -> bool {
    let is_dual_stack = || {
        let socket = Socket::new(Domain::IPV6, Type::STREAM, None);
        socket.and_then(|socket| socket.only_v6()).is_ok_and(|only_v6| !only_v6)
    };
    let has_family = || wide.is_ipv4() == narrow.is_ipv4() || wide.is_ipv6() && is_dual_stack();
    wide.ip().is_unspecified() && has_family()
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn a_wildcard_overlaps_the_addresses_that_it_keeps_from_being_bound() {
        // A machine without IPv6 has only the second wildcard.
        for listener in ["[::]:0", "0.0.0.0:0"].into_iter().flat_map(TcpListener::bind) {
            let wide = listener.local_addr().unwrap();
            let narrow = SocketAddr::from(([127, 0, 0, 1], wide.port()));
            assert!(bind(narrow).is_ok() || overlap(wide, narrow), "{wide}");
        }
    }
}
