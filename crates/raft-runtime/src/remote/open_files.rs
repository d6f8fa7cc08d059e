//! Keeps clients from using up the file descriptors that a node needs.
//!
//! Every connection takes a file descriptor, and so does every file of the log. A node that can't
//! open its next log file has to stop, so a crowd of clients could stop a whole group. The
//! operating system limits descriptors per process, which is why a limit per port isn't enough.
//!
//! For example, a process that may open 1,024 files gives 512 of them to clients. If it has two
//! listeners and one of them holds 500 connections, the other one accepts only 12.

use std::sync::atomic::{AtomicUsize, Ordering};

/// File descriptors that are reserved for the log, snapshots, and peers. Rejected clients and the
/// handshakes of peers can need 160 of them.
const RESERVED: u64 = 512;

/// The connection limit if the system doesn't limit open files. This many idle connections take
/// about ten gigabytes.
const CONNECTIONS_MAX: usize = 1 << 18;

/// The number of permits that exist in this process.
static PERMITS: AtomicUsize = AtomicUsize::new(0);

/// Returns how many client connections a process can accept if it may open `files_max` files.
///
/// The rule reserves 512 file descriptors for the log, snapshots, and peers, or half of them if the
/// limit is below 1,024. The result is at most 262,144. To share these connections with the
/// [`Listener`](super::Listener)s of your process, use a [`ConnectionPermit`].
///
/// # Examples
///
/// ```
/// use raft_runtime::remote::connections_for_clients;
///
/// assert_eq!(connections_for_clients(1024), 512);
/// assert_eq!(connections_for_clients(20_000), 19_488);
/// ```
pub fn connections_for_clients(files_max: u64) -> usize {
    let left = files_max.saturating_sub(RESERVED).max(files_max / 2);
    usize::try_from(left).unwrap_or(usize::MAX).min(CONNECTIONS_MAX)
}

/// The right to keep one client connection open in this process.
///
/// All [`Listener`](super::Listener)s of a process share the [`connections_for_clients`] that its
/// limit of open files allows. If your application has a port of its own, take a permit right after
/// you accept each connection, before any handshake, and drop the permit after the connection.
///
/// # Examples
///
/// ```no_run
/// use raft_runtime::remote::ConnectionPermit;
///
/// # async fn serve(_: tokio::net::TcpStream) {}
/// # async fn example(port: tokio::net::TcpListener) -> std::io::Result<()> {
/// loop {
///     let (stream, _) = port.accept().await?;
///     // Without a permit, dropping the stream closes the connection.
///     let Ok(permit) = ConnectionPermit::take() else { continue };
///     tokio::spawn(async move {
///         serve(stream).await;
///         drop(permit);
///     });
/// }
/// # }
/// ```
#[derive(Debug)]
#[must_use = "keep the permit for as long as the connection is open"]
pub struct ConnectionPermit(());

/// The error returned when the clients of this process hold all [`ConnectionPermit`]s.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "this process has {connections_max} client connections and reserves its other file descriptors \
     for the log; raise the limit of open files (`ulimit -n`)"
)]
pub struct TooManyConnections {
    connections_max: usize,
}

impl ConnectionPermit {
    /// Takes a permit without waiting. Each call reads the process's current limit of open files,
    /// so raising the limit takes effect immediately.
    ///
    /// # Errors
    ///
    /// Returns [`TooManyConnections`] if no permit is left. Close the connection in that case.
    pub fn take() -> Result<Self, TooManyConnections> {
        let connections_max = connections_for_clients(files_max());
        let one_more = |taken: usize| (taken < connections_max).then_some(taken + 1);
        match PERMITS.fetch_update(Ordering::Relaxed, Ordering::Relaxed, one_more) {
            Ok(_) => Ok(Self(())),
            Err(_) => Err(TooManyConnections { connections_max }),
        }
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        PERMITS.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(unix)]
fn files_max() -> u64 {
    rustix::process::getrlimit(rustix::process::Resource::Nofile).current.unwrap_or(u64::MAX)
}

/// On other systems, sockets and files don't share a limit.
#[cfg(not(unix))]
const fn files_max() -> u64 {
    u64::MAX
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_leave_512_descriptors_to_the_node_or_half_if_there_are_few() {
        for (limit, expected) in [(1024, 512), (20_000, 19_488), (200, 100), (u64::MAX, 1 << 18)] {
            assert_eq!(connections_for_clients(limit), expected, "{limit}");
        }
    }
}
