//! Delays reporting a browser's disconnect to axum's server. The server drops a request as soon as it sees
//! the connection close, possibly before it has called the application.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use axum::serve::Listener;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Sleep;

/// The longest time for which a browser's disconnect is hidden from the HTTP server, so that the handler of a
/// pending request can finish.
const DISCONNECT_REPORT_DELAY_MAX: Duration = Duration::from_secs(10);

/// A listener for [`axum::serve`](axum::serve()) that lets a handler finish, for up to 10 seconds, after the
/// browser disconnects.
///
/// Without it, the server cancels the handler as soon as the connection closes. A logout is then lost if the
/// handler has not started it yet. A login, logout or save that has already started completes either way.
///
/// The listener hides the disconnect from the server until the current request has been answered. As a
/// result, a WebSocket or a handler that reads the request body may notice a broken connection up to 10
/// seconds late.
///
/// To use [`ConnectInfo`](axum::extract::ConnectInfo), implement
/// [`Connected`](axum::extract::connect_info::Connected) for your own type.
///
/// ```no_run
/// # use sojourn_client::web::HalfCloseListener;
/// # async fn serve(app: axum::Router) -> std::io::Result<()> {
/// let listener = tokio::net::TcpListener::bind("127.0.0.1:8080").await?;
/// axum::serve(HalfCloseListener::new(listener), app).await
/// # }
/// ```
#[derive(Debug)]
pub struct HalfCloseListener<L>(L);

impl<L: Listener> HalfCloseListener<L> {
    /// Wraps `listener`, so that a handler can finish after the browser disconnects.
    pub fn new(listener: L) -> Self {
        Self(listener)
    }
}

impl<L: Listener> Listener for HalfCloseListener<L> {
    type Io = HalfCloseStream<L::Io>;
    type Addr = L::Addr;

    async fn accept(&mut self) -> (Self::Io, Self::Addr) {
        let (io, address) = self.0.accept().await;
        (HalfCloseStream { io, has_pending_request: false, deferred_disconnect: None }, address)
    }

    fn local_addr(&self) -> io::Result<Self::Addr> {
        self.0.local_addr()
    }
}

/// A connection accepted by a [`HalfCloseListener`].
#[derive(Debug)]
pub struct HalfCloseStream<I> {
    io: I,
    /// True if data was read since the last write, which means that a request is awaiting its response.
    has_pending_request: bool,
    deferred_disconnect: Option<DeferredDisconnect>,
}

/// An EOF or read error on a browser's connection that has not been reported to the HTTP server yet.
#[derive(Debug)]
struct DeferredDisconnect {
    eof_or_read_error: io::Result<()>,
    delay_timer: Pin<Box<Sleep>>,
    reader_waker: Waker,
}

impl<I: AsyncRead + Unpin> AsyncRead for HalfCloseStream<I> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.deferred_disconnect.is_none() {
            let before = buf.filled().len();
            let eof_or_read_error = ready!(Pin::new(&mut this.io).poll_read(cx, buf));
            if eof_or_read_error.is_ok() && buf.filled().len() > before {
                this.has_pending_request = true;
                return Poll::Ready(eof_or_read_error);
            }
            // The read returned EOF or an error. Hold it back until the response is written or the timer
            // fires.
            let delay_timer = Box::pin(tokio::time::sleep(DISCONNECT_REPORT_DELAY_MAX));
            this.deferred_disconnect =
                Some(DeferredDisconnect { eof_or_read_error, delay_timer, reader_waker: cx.waker().clone() });
        }
        if let Some(disconnect) = &mut this.deferred_disconnect
            && this.has_pending_request
            && disconnect.delay_timer.as_mut().poll(cx).is_pending()
        {
            disconnect.reader_waker.clone_from(cx.waker());
            return Poll::Pending;
        }
        this.has_pending_request = false;
        Poll::Ready(this.deferred_disconnect.take().map_or(Ok(()), |disconnect| disconnect.eof_or_read_error))
    }
}

impl<I> HalfCloseStream<I> {
    /// Clears `has_pending_request` once a socket write completes, because the response has then started. If
    /// the browser disconnected while the request was pending, wakes the reading task to report that now.
    /// Returns `written` unchanged.
    fn mark_response_started_if_written(
        &mut self,
        written: Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        if written.is_ready() {
            self.has_pending_request = false;
            if let Some(disconnect) = &self.deferred_disconnect {
                disconnect.reader_waker.wake_by_ref();
            }
        }
        written
    }
}

impl<I: AsyncWrite + Unpin> AsyncWrite for HalfCloseStream<I> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let written = Pin::new(&mut this.io).poll_write(cx, buf);
        this.mark_response_started_if_written(written)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let written = Pin::new(&mut this.io).poll_write_vectored(cx, bufs);
        this.mark_response_started_if_written(written)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().io).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().io).poll_shutdown(cx)
    }
}
