//! Closes a TLS connection as soon as a CRL lists the server's certificate.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures::FutureExt;
use futures::future::BoxFuture;
use rustls::pki_types::UnixTime;
use tokio::io::{AsyncBufRead, AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::watch;
use tokio_rustls::client::TlsStream;

use super::connector::Connection;
use super::tls::TlsCredentials;

/// A stream whose reads fail once its certificate is revoked. HTTP/2 always has a read pending.
pub(super) struct RevocableStream {
    stream: TlsStream<Box<dyn Connection>>,
    /// Completes at the revocation, and is `None` afterward.
    revocation: Option<BoxFuture<'static, ()>>,
}

impl RevocableStream {
    /// Fails if the certificate is already revoked. No request or API key has been sent at that point.
    pub(super) fn new(
        stream: TlsStream<Box<dyn Connection>>,
        mut credentials: watch::Receiver<TlsCredentials>,
    ) -> io::Result<Self> {
        let chain = stream.get_ref().1.peer_certificates().unwrap_or_default().to_vec();
        // Always verify at the time of the handshake, so that expiry does not close an open connection.
        let connected_at = UnixTime::now();
        if !credentials.borrow_and_update().passes_crl_check(&chain, connected_at) {
            return Err(revoked_error());
        }
        let revocation = async move {
            while credentials.changed().await.is_ok() {
                if !credentials.borrow_and_update().passes_crl_check(&chain, connected_at) {
                    return;
                }
            }
            // The client was dropped, so the connection closes normally.
            std::future::pending::<()>().await;
        };
        Ok(Self { stream, revocation: Some(revocation.boxed()) })
    }

    fn check_not_revoked(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        self.revocation.take_if(|revocation| revocation.poll_unpin(cx).is_ready());
        if self.revocation.is_some() { Ok(()) } else { Err(revoked_error()) }
    }
}

fn revoked_error() -> io::Error {
    io::Error::new(io::ErrorKind::ConnectionAborted, "the server's certificate was revoked")
}

impl AsyncRead for RevocableStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.check_not_revoked(cx)?;
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl AsyncBufRead for RevocableStream {
    fn poll_fill_buf(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<&[u8]>> {
        let this = self.get_mut();
        this.check_not_revoked(cx)?;
        Pin::new(&mut this.stream).poll_fill_buf(cx)
    }

    fn consume(mut self: Pin<&mut Self>, bytes: usize) {
        Pin::new(&mut self.stream).consume(bytes);
    }
}

impl AsyncWrite for RevocableStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
