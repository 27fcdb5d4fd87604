//! When a stream of calls ends although its caller goes on.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::Future;
use tokio::time::Sleep;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;

/// How long no call must have come on a stream before a node that stops ends it. Callers stay away
/// for longer once a call was refused (`retry_after_ms` of `NOT_READY`), and what they had sent before
/// is here by then: so the end crosses no call on its way.
const QUIET: Duration = Duration::from_millis(250);

/// What all streams of calls of a node end by.
#[derive(Clone, Debug, Default)]
pub struct Endings {
    /// The node stops: calls are refused, and a stream ends once it is quiet.
    pub stopping: CancellationToken,
    /// After that: a stream ends as soon as all calls that were taken have their answers.
    pub closing: CancellationToken,
    open: TaskTracker,
}

impl Endings {
    /// For one more stream.
    pub(super) fn of_stream(&self) -> Ending {
        Ending {
            stopping: Box::pin(self.stopping.clone().cancelled_owned()),
            closing: Box::pin(self.closing.clone().cancelled_owned()),
            quiet: None,
            _open: self.open.token(),
        }
    }

    /// Waits until no stream is open.
    pub(super) async fn all(&self) {
        self.open.close();
        self.open.wait().await;
    }
}

/// When one stream ends.
pub(super) struct Ending {
    stopping: Pin<Box<WaitForCancellationFutureOwned>>,
    closing: Pin<Box<WaitForCancellationFutureOwned>>,
    quiet: Option<Pin<Box<Sleep>>>,
    _open: TaskTrackerToken,
}

impl Ending {
    /// A call has come.
    pub(super) fn put_off(&mut self) {
        self.quiet = None;
    }

    /// To be asked while nothing is under way on the stream.
    pub(super) fn poll_due(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        ready!(self.stopping.as_mut().poll(cx));
        if self.closing.as_mut().poll(cx).is_ready() {
            return Poll::Ready(());
        }
        self.quiet.get_or_insert_with(|| Box::pin(tokio::time::sleep(QUIET))).as_mut().poll(cx)
    }
}
