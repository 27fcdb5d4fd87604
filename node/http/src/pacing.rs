//! Limits how much input hyper parses before it hands the requests over.
//!
//! Each time that it is polled, an HTTP/2 connection parses all available input first. Until then, no budget
//! counts the requests, and compressed headers can take a hundred times their size.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};

use sojourn_base::env::Connection;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio_util::sync::CancellationToken;

const ANONYMOUS_BYTES_PER_TURN: usize = 2 << 10;
const AUTHENTICATED_BYTES_PER_TURN: usize = 64 << 10;

/// Counts the bytes that were read during one poll of a connection.
#[derive(Clone, Default)]
pub(crate) struct ReadTurn(Arc<AtomicUsize>);

impl ReadTurn {
    pub(crate) fn restart(&self) {
        self.0.store(0, Ordering::Relaxed);
    }
}

/// A stream that reads a limited number of bytes per [`ReadTurn`].
pub(crate) struct PacedStream {
    stream: Box<dyn Connection>,
    turn: ReadTurn,
    authenticated: CancellationToken,
    is_write_blocked: bool,
}

impl PacedStream {
    pub(crate) fn new(stream: Box<dyn Connection>, turn: ReadTurn, authenticated: CancellationToken) -> Self {
        Self { stream, turn, authenticated, is_write_blocked: false }
    }

    fn record_write<T>(&mut self, cx: &Context<'_>, written: Poll<T>) -> Poll<T> {
        if std::mem::replace(&mut self.is_write_blocked, written.is_pending()) && written.is_ready() {
            // Resume reading. One task does both the reads and the writes.
            cx.waker().wake_by_ref();
        }
        written
    }
}

impl AsyncRead for PacedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let bytes_max = if self.authenticated.is_cancelled() {
            AUTHENTICATED_BYTES_PER_TURN
        } else if self.is_write_blocked {
            // hyper responds to invalid requests by itself, and would queue those responses uncounted.
            return Poll::Pending;
        } else {
            ANONYMOUS_BYTES_PER_TURN
        };
        let turn_bytes = self.turn.0.load(Ordering::Relaxed);
        let filled_before = buffer.filled().len();
        let mut limited = (&mut self.stream).take(bytes_max.saturating_sub(turn_bytes) as u64);
        let result = ready!(Pin::new(&mut limited).poll_read(cx, buffer));
        let read_bytes = buffer.filled().len() - filled_before;
        // Either the turn or the input has ended. The end of the input must wait for the next turn too, because
        // HTTP/2 would discard the requests that it has just parsed, which may be logouts.
        if read_bytes == 0 && turn_bytes > 0 {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        self.turn.0.store(turn_bytes + read_bytes, Ordering::Relaxed);
        Poll::Ready(result)
    }
}

impl AsyncWrite for PacedStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.record_write(cx, written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(cx, slices);
        self.record_write(cx, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.stream).poll_flush(cx);
        self.record_write(cx, flushed)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use tokio::io::AsyncWriteExt;

    use super::*;

    #[tokio::test]
    async fn anonymous_input_waits_for_the_next_turn_and_for_blocked_writes() {
        let buffer = &mut [0; ANONYMOUS_BYTES_PER_TURN + 1];
        let (mut client, server) = tokio::io::duplex(buffer.len());
        let turn = ReadTurn::default();
        let mut server = PacedStream::new(Box::new(server), turn.clone(), CancellationToken::new());
        client.write_all(buffer).await.unwrap();
        assert_eq!(server.read(buffer).await.unwrap(), ANONYMOUS_BYTES_PER_TURN);
        assert!(server.read(buffer).now_or_never().is_none());
        turn.restart();
        assert!(server.write_all(&buffer.repeat(2)).now_or_never().is_none());
        assert!(server.read(buffer).now_or_never().is_none());
        client.read_exact(buffer).await.unwrap();
        server.write_u8(0).await.unwrap();
        drop(client);
        assert_eq!(server.read(buffer).await.unwrap(), 1);
        assert!(server.read(buffer).now_or_never().is_none());
        turn.restart();
        assert_eq!(server.read(buffer).await.unwrap(), 0);
    }
}
