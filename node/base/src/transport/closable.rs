//! A stream wrapper that lets other code abort a connection, including all requests on it.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures::future::BoxFuture;
use tokio::io::{AsyncBufRead, AsyncRead, AsyncWrite, ReadBuf};

use super::deferred_end::DeferredEnd;

/// An I/O stream that fails with `ConnectionAborted` once a given future completes.
pub(super) struct ClosableStream<S, T = ()> {
    stream: S,
    input_end: DeferredEnd,
    /// The future whose completion closes the stream. `None` once it has completed, which means that the
    /// stream is closed.
    close_signal: Option<BoxFuture<'static, ()>>,
    /// A value that is dropped together with the stream, such as the permit that counts the connection toward
    /// a limit.
    pub(super) connection_context: T,
}

impl<S, T> ClosableStream<S, T> {
    pub(super) fn new(stream: S, close: BoxFuture<'static, ()>, connection_context: T) -> Self {
        Self { stream, input_end: DeferredEnd::default(), close_signal: Some(close), connection_context }
    }

    fn check_open(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        self.close_signal.take_if(|close| close.as_mut().poll(cx).is_ready());
        if self.close_signal.is_some() { Ok(()) } else { Err(io::ErrorKind::ConnectionAborted.into()) }
    }

    /// Returns `ConnectionAborted` if a write is blocked and the connection has been told to close.
    /// Otherwise, returns the write's poll result, `written`, unchanged.
    ///
    /// Without this check, a peer that stops reading could keep the connection open. Writes that make
    /// progress need no check, because HTTP/2 always has a read pending, and every read checks the close
    /// signal.
    fn abort_blocked_write_if_closed<R>(
        &mut self,
        cx: &mut Context<'_>,
        written: Poll<io::Result<R>>,
    ) -> Poll<io::Result<R>> {
        if written.is_pending() {
            self.check_open(cx)?;
        }
        written
    }
}

impl<S: AsyncRead + Unpin, T: Unpin> AsyncRead for ClosableStream<S, T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.check_open(cx)?;
        let Self { stream, input_end, .. } = &mut *self;
        input_end.poll_read(Pin::new(stream), cx, buffer)
    }
}

impl<S: AsyncBufRead + Unpin, T: Unpin> AsyncBufRead for ClosableStream<S, T> {
    fn poll_fill_buf(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<&[u8]>> {
        let this = self.get_mut();
        this.check_open(cx)?;
        Pin::new(&mut this.stream).poll_fill_buf(cx)
    }

    fn consume(mut self: Pin<&mut Self>, bytes: usize) {
        Pin::new(&mut self.stream).consume(bytes);
    }
}

impl<S: AsyncWrite + Unpin, T: Unpin> AsyncWrite for ClosableStream<S, T> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.abort_blocked_write_if_closed(cx, written)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.stream).poll_flush(cx);
        self.abort_blocked_write_if_closed(cx, flushed)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let closed = Pin::new(&mut self.stream).poll_shutdown(cx);
        self.abort_blocked_write_if_closed(cx, closed)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(cx, slices);
        self.abort_blocked_write_if_closed(cx, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}
