//! Ends an open connection when the other end's certificate is revoked.
//!
//! A handshake checks the certificate only once, and a connection may stay open for months. So if
//! there are revocation lists, a task checks the certificate again whenever the files change. Other
//! changes, such as a replaced CA, leave the connection open.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use rustls::pki_types::CertificateDer;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::sleep;
use tracing::warn;

use super::authorities::Purpose;
use super::keyring::CHECK_INTERVAL;
use super::names::common_name;
use super::verify::Verifier;
use super::{Keyring, TlsError};

/// The stream below a TLS connection. Once it's revoked, every read and write fails.
#[derive(Debug)]
pub(crate) struct Revocable {
    pub(super) stream: TcpStream,
    is_revoked: Arc<AtomicBool>,
}

impl Revocable {
    pub(super) fn new(stream: TcpStream) -> Self {
        Self { stream, is_revoked: Arc::default() }
    }

    /// Follows the keyring's files until this stream is dropped. `verifier` has accepted `chain`.
    pub(super) fn watch(
        &self,
        keyring: Arc<Keyring>,
        mut verifier: Arc<Verifier>,
        chain: Vec<CertificateDer<'static>>,
        purpose: Purpose,
    ) {
        let is_revoked = Arc::downgrade(&self.is_revoked);
        tokio::spawn(async move {
            loop {
                sleep(CHECK_INTERVAL).await;
                let is_revoked = is_revoked.upgrade()?;
                let checked = std::mem::replace(&mut verifier, keyring.verifier().await);
                if !Arc::ptr_eq(&checked, &verifier) && verifier.has_revoked(&chain, purpose) {
                    let name = common_name(&chain[0]).unwrap_or_default();
                    warn!("closing a connection because the certificate {name:?} is revoked");
                    is_revoked.store(true, Ordering::Relaxed);
                    return Some(());
                }
            }
        });
    }

    fn open(&mut self) -> io::Result<Pin<&mut TcpStream>> {
        if self.is_revoked.load(Ordering::Relaxed) {
            let why = "the certificate is revoked".to_owned();
            return Err(io::Error::new(io::ErrorKind::InvalidData, TlsError::Untrusted { why }));
        }
        Ok(Pin::new(&mut self.stream))
    }
}

impl AsyncRead for Revocable {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.open()?.poll_read(context, buffer)
    }
}

impl AsyncWrite for Revocable {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.open()?.poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.open()?.poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
