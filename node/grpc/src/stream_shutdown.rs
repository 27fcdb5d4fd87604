//! Closes request streams gracefully during shutdown, even if the client keeps them open.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::Future;
use tokio::time::Sleep;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;

/// How long a stream must be idle before a node that is shutting down closes it.
///
/// The delay ensures that no request is in transit when the stream closes. Requests that the client has
/// already sent arrive within this time. The client sends no new ones, because the node's `NOT_READY` error
/// makes it back off for longer than this (`retry_after_ms`).
const STREAM_IDLE_TIMEOUT_DURING_SHUTDOWN: Duration = Duration::from_millis(250);

/// The shutdown signals that all request streams of a node share.
#[derive(Clone, Debug, Default)]
pub struct StreamShutdown {
    /// The signal for the first phase of shutdown. Once this token is canceled, new requests are rejected,
    /// and each stream closes after a short idle period.
    pub stopping: CancellationToken,
    /// The signal for the second phase of shutdown. Once this token is canceled, each stream closes as soon
    /// as it has responded to all accepted requests.
    pub closing: CancellationToken,
    open_stream_tracker: TaskTracker,
}

impl StreamShutdown {
    /// Registers a new stream, and returns the listener that tells it when to close.
    pub(super) fn register_stream(&self) -> ShutdownListener {
        ShutdownListener {
            shutdown_started_signal: Box::pin(self.stopping.clone().cancelled_owned()),
            close_streams_now_signal: Box::pin(self.closing.clone().cancelled_owned()),
            idle_timer: None,
            _open_stream_guard: self.open_stream_tracker.token(),
        }
    }

    /// Waits until all registered streams have closed.
    pub(super) async fn wait_for_streams(&self) {
        self.open_stream_tracker.close();
        self.open_stream_tracker.wait().await;
    }
}

/// Signals to one request stream when it should close during shutdown.
pub(super) struct ShutdownListener {
    shutdown_started_signal: Pin<Box<WaitForCancellationFutureOwned>>,
    close_streams_now_signal: Pin<Box<WaitForCancellationFutureOwned>>,
    idle_timer: Option<Pin<Box<Sleep>>>,
    _open_stream_guard: TaskTrackerToken,
}

impl ShutdownListener {
    /// Restarts the idle timer, which closes an inactive stream while the node is shutting down. Call this
    /// whenever a request arrives.
    pub(super) fn reset_idle_timer(&mut self) {
        self.idle_timer = None;
    }

    /// Returns `Ready` when the stream should close. Call this only while the stream has no requests in
    /// flight.
    pub(super) fn poll_should_close(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        ready!(self.shutdown_started_signal.as_mut().poll(cx));
        if self.close_streams_now_signal.as_mut().poll(cx).is_ready() {
            return Poll::Ready(());
        }
        self.idle_timer
            .get_or_insert_with(|| Box::pin(tokio::time::sleep(STREAM_IDLE_TIMEOUT_DURING_SHUTDOWN)))
            .as_mut()
            .poll(cx)
    }
}
