//! A port for the application's own protocol, with the protections of the library's ports.

use std::fmt;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};

use raft_net::Socket;
use raft_runtime::internal::{Accepted, Acceptor};
use raft_runtime::remote::Caller;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::task::JoinSet;

/// An open port for your own server, which [`Service::with_port`](crate::Service::with_port) passes
/// to your task. Dropping it closes the port, but not its connections.
///
/// The port does the TLS handshakes, and closes the connections that exceed its limit. With the
/// `axum` feature, you can pass it to `axum::serve`. To get the [`Caller`] in a handler, serve
/// `port.tap_io(|_| ())` and use axum's `ConnectInfo<Caller>`.
///
/// The port notices callers whose machines have died, but closing idle connections is up to your
/// server. Its connections share the process's limit of open files with the client port.
pub struct Port {
    acceptor: Acceptor,
    /// A slow handshake must not delay other callers.
    handshakes: JoinSet<Option<(Connection, Caller)>>,
}

/// A connection to a [`Port`], in plaintext or with TLS. Flush it after you write.
pub struct Connection {
    socket: Socket,
    _accepted: Accepted,
}

impl Port {
    pub(crate) fn new(acceptor: Acceptor) -> Self {
        Self { acceptor, handshakes: JoinSet::new() }
    }

    /// Returns the address at which the port listens.
    pub fn address(&self) -> SocketAddr {
        self.acceptor.address()
    }

    /// Waits for the next connection. If you drop the future, no connection is lost.
    pub async fn accept(&mut self) -> (Connection, Caller) {
        loop {
            tokio::select! {
                (stream, accepted) = self.acceptor.accept() => self.handshakes.spawn(async {
                    let secured = accepted.secure(stream).await;
                    let (socket, caller) = secured.inspect_err(|it| accepted.log_end(it)).ok()?;
                    Some((Connection { socket, _accepted: accepted }, caller))
                }),
                Some(ended) = self.handshakes.join_next() => match ended {
                    Ok(Some(connected)) => return connected,
                    Ok(None) | Err(_) => continue,
                },
            };
        }
    }
}

#[cfg(feature = "axum")]
impl axum::serve::Listener for Port {
    type Io = Connection;
    type Addr = Caller;

    fn accept(&mut self) -> impl Future<Output = (Connection, Caller)> + Send {
        self.accept()
    }

    fn local_addr(&self) -> io::Result<Caller> {
        Ok(self.address().into())
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_read(context, buffer)
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}

impl fmt::Debug for Port {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Port").field(&self.address()).finish()
    }
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connection").finish_non_exhaustive()
    }
}
