//! A TCP connection with or without TLS, and its two halves.
//!
//! The distinction costs one comparison per call.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf, split};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio_rustls::TlsStream;

use super::TlsError;
use super::names::{common_name, texts};
use super::revocable::Revocable;

/// A stream, or a half of one, with or without TLS.
#[derive(Debug)]
pub(crate) enum MaybeTls<P, T> {
    Plain(P),
    Tls(T),
}

type Encrypted = TlsStream<Revocable>;

/// The receiving half.
pub(crate) type ReadHalf = MaybeTls<OwnedReadHalf, tokio::io::ReadHalf<Encrypted>>;

/// The sending half. Data may be buffered until it is flushed.
pub(crate) type WriteHalf = MaybeTls<OwnedWriteHalf, tokio::io::WriteHalf<Encrypted>>;

/// A TCP connection, with TLS if it was created by a [`Keyring`](super::Keyring). Data may be
/// buffered until it is flushed.
#[derive(Debug)]
pub struct Socket(MaybeTls<TcpStream, Box<Encrypted>>);

impl Socket {
    pub(super) fn tls(stream: Encrypted) -> Self {
        Self(MaybeTls::Tls(Box::new(stream)))
    }

    /// Returns the common name in the client's verified certificate. Returns `None` on the client
    /// side, if no client certificate was required, or if the certificate has no common name.
    pub fn client_name(&self) -> Option<String> {
        common_name(self.client_certificate()?).filter(|name| !name.is_empty())
    }

    /// Like [`client_name`](Self::client_name), or else the first host or URI of the certificate.
    ///
    /// Applications take `None` for a caller without a certificate, whom they may trust because it
    /// can only come from this machine. So a certificate always has a name.
    pub(crate) fn any_client_name(&self) -> Option<String> {
        let certificate = self.client_certificate()?;
        let other = || texts(certificate).find(|text| !text.is_empty()).unwrap_or("(unnamed)");
        Some(self.client_name().unwrap_or_else(|| other().to_owned()))
    }

    pub(crate) fn client_certificate(&self) -> Option<&[u8]> {
        let MaybeTls::Tls(stream) = &self.0 else { return None };
        let TlsStream::Server(stream) = &**stream else { return None };
        Some(stream.get_ref().1.peer_certificates()?.first()?)
    }

    /// The ALPN protocol that both sides agreed on, such as `h2`. `None` in plaintext.
    pub fn alpn_protocol(&self) -> Option<&[u8]> {
        let MaybeTls::Tls(stream) = &self.0 else { return None };
        stream.get_ref().1.alpn_protocol()
    }

    /// The reason why the other end refused the connection, if it said so before a write failed.
    /// With TLS 1.3 a client writes before it knows whether its certificate is accepted.
    fn reason(&mut self, context: &mut Context<'_>, failed: io::Error) -> io::Error {
        let MaybeTls::Tls(stream) = &mut self.0 else { return failed };
        let mut byte = [0];
        match Pin::new(stream).poll_read(context, &mut ReadBuf::new(&mut byte)) {
            Poll::Ready(Err(error)) => TlsError::explained(error),
            Poll::Ready(Ok(())) | Poll::Pending => failed,
        }
    }

    pub(crate) fn local_addr(&self) -> io::Result<std::net::SocketAddr> {
        self.tcp().local_addr()
    }

    /// The underlying connection, for setting socket options.
    pub(crate) fn tcp(&self) -> &TcpStream {
        match &self.0 {
            MaybeTls::Plain(stream) => stream,
            MaybeTls::Tls(stream) => &stream.get_ref().0.stream,
        }
    }

    pub(crate) fn into_split(self) -> (ReadHalf, WriteHalf) {
        match self.0 {
            MaybeTls::Plain(stream) => {
                let (reads, writes) = stream.into_split();
                (MaybeTls::Plain(reads), MaybeTls::Plain(writes))
            }
            MaybeTls::Tls(stream) => {
                let (reads, writes) = split(*stream);
                (MaybeTls::Tls(reads), MaybeTls::Tls(writes))
            }
        }
    }
}

impl From<TcpStream> for Socket {
    /// Wraps a connection without TLS.
    fn from(stream: TcpStream) -> Self {
        Self(MaybeTls::Plain(stream))
    }
}

impl<P: AsyncRead + Unpin, T: AsyncRead + Unpin> AsyncRead for MaybeTls<P, T> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_read(context, buffer),
            Self::Tls(stream) => {
                match ready!(Pin::new(stream).poll_read(context, buffer)) {
                    // The connection was closed without a TLS close_notify. This is safe, because
                    // all protocols used here have their own length fields.
                    Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                        Poll::Ready(Ok(()))
                    }
                    read => Poll::Ready(read.map_err(TlsError::explained)),
                }
            }
        }
    }
}

impl<P: AsyncWrite + Unpin, T: AsyncWrite + Unpin> AsyncWrite for MaybeTls<P, T> {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_write(context, bytes),
            Self::Tls(stream) => Pin::new(stream).poll_write(context, bytes),
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_write_vectored(context, slices),
            Self::Tls(stream) => Pin::new(stream).poll_write_vectored(context, slices),
        }
    }

    fn is_write_vectored(&self) -> bool {
        match self {
            Self::Plain(stream) => stream.is_write_vectored(),
            Self::Tls(stream) => stream.is_write_vectored(),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_flush(context),
            Self::Tls(stream) => Pin::new(stream).poll_flush(context),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_shutdown(context),
            Self::Tls(stream) => Pin::new(stream).poll_shutdown(context),
        }
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(context, buffer)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.0).poll_write(context, bytes));
        Poll::Ready(written.map_err(|failed| self.reason(context, failed)))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.0).poll_write_vectored(context, slices));
        Poll::Ready(written.map_err(|failed| self.reason(context, failed)))
    }

    fn is_write_vectored(&self) -> bool {
        self.0.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = ready!(Pin::new(&mut self.0).poll_flush(context));
        Poll::Ready(flushed.map_err(|failed| self.reason(context, failed)))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}
