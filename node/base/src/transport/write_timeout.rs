//! Fails a connection whose peer has stopped reading.
//!
//! hyper has no write timeout. Even a failed HTTP/2 keepalive closes the connection only after its `GOAWAY`
//! frame has been written.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Sleep;

/// A socket whose writes fail with `TimedOut` if they make no progress for a given time. Use it below TLS,
/// because it does not limit flushing.
pub struct WriteTimeoutStream<S> {
    socket: S,
    timeout: Duration,
    /// Runs while writes are blocked.
    timer: Option<Pin<Box<Sleep>>>,
}

impl<S> WriteTimeoutStream<S> {
    /// Limits the blocked writes of `socket` to `timeout`.
    pub fn new(socket: S, timeout: Duration) -> Self {
        Self { socket, timeout, timer: None }
    }

    fn limit(&mut self, cx: &mut Context<'_>, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        if written.is_ready() {
            self.timer = None;
            return written;
        }
        let timer = self.timer.get_or_insert_with(|| Box::pin(tokio::time::sleep(self.timeout)));
        timer.as_mut().poll(cx).map(|()| Err(io::ErrorKind::TimedOut.into()))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for WriteTimeoutStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_read(cx, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for WriteTimeoutStream<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.socket).poll_write(cx, bytes);
        self.limit(cx, written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.socket).poll_write_vectored(cx, slices);
        self.limit(cx, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn tolerates_a_slow_reader_but_not_a_stalled_one() {
        let (mut reader, writer) = tokio::io::duplex(1);
        let mut writer = WriteTimeoutStream::new(writer, Duration::from_secs(3));
        let read_slowly = async {
            for _ in 0..5 {
                tokio::time::advance(Duration::from_secs(2)).await;
                reader.read_u8().await?;
            }
            Ok(())
        };
        tokio::try_join!(writer.write_all(&[0; 6]), read_slowly).unwrap();
        assert_eq!(writer.write_u8(0).await.unwrap_err().kind(), io::ErrorKind::TimedOut);
    }
}
