//! Runs session writes in background tasks, so that they complete after the browser disconnects. The server
//! drops a request's future on disconnect, which would otherwise cancel a logout halfway.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Semaphore, oneshot};
use tracing::Instrument;

use super::error::WebError;
use crate::error::Error;
use crate::runtime;

/// The maximum number of concurrent background writes. Further writes run inline, and are canceled with their
/// request.
const CONCURRENT_BACKGROUND_WRITES_MAX: u32 = 4_096;

/// How long a background write may continue after its HTTP request was canceled. The write's requests to
/// nodes also have their own timeouts.
const WRITE_TIMEOUT_AFTER_CANCEL: Duration = Duration::from_secs(30);

/// Runs and tracks a bounded number of background writes. Clones share the same limit.
#[derive(Clone)]
pub(super) struct BackgroundWriteRunner {
    write_permits: Arc<Semaphore>,
    concurrent_writes_max: u32,
}

impl BackgroundWriteRunner {
    pub(super) fn new() -> Self {
        Self::with_capacity(CONCURRENT_BACKGROUND_WRITES_MAX)
    }

    fn with_capacity(concurrent_writes_max: u32) -> Self {
        Self {
            write_permits: Arc::new(Semaphore::new(concurrent_writes_max as usize)),
            concurrent_writes_max,
        }
    }

    /// Runs a write in its own task and waits for the result. The write continues if this future is dropped.
    pub(super) async fn spawn_and_wait(
        &self,
        write: impl Future<Output = Result<(), WebError>> + Send + 'static,
    ) -> Result<(), WebError> {
        let Ok(permit) = Arc::clone(&self.write_permits).try_acquire_owned() else { return write.await };
        let (mut result_tx, result_rx) = oneshot::channel();
        let task = async move {
            let _permit = permit;
            let result = tokio::select! {
                biased;
                result = write => Some(result),
                () = timeout_after_request_canceled(&mut result_tx) => None,
            };
            match result {
                Some(result) => drop(result_tx.send(result)),
                None => tracing::warn!("a session write timed out after its request was canceled"),
            }
        };
        runtime::spawn(task.in_current_span());
        result_rx.await.unwrap_or_else(|_| Err(Error::unavailable("the write was aborted").into()))
    }

    /// Waits until no background write is in flight.
    pub(super) async fn wait_until_idle(&self) {
        // Each write holds a permit, so acquiring all permits waits for all writes. It cannot fail, because
        // the semaphore is never closed.
        drop(self.write_permits.acquire_many(self.concurrent_writes_max).await);
    }
}

/// Completes `WRITE_TIMEOUT_AFTER_CANCEL` after the HTTP request that waits for a write is canceled. It
/// detects the cancellation when the receiver of `result_tx` is dropped.
async fn timeout_after_request_canceled<T>(result_tx: &mut oneshot::Sender<T>) {
    result_tx.closed().await;
    tokio::time::sleep(WRITE_TIMEOUT_AFTER_CANCEL).await;
}

#[cfg(test)]
mod tests {
    use futures::poll;
    use tokio::sync::Notify;

    use super::*;

    /// Starts a write that waits for `release`, and cancels its request. The write holds a clone of the
    /// returned `Arc` until it ends.
    async fn start_abandoned_write(background: &BackgroundWriteRunner, release: &Arc<Notify>) -> Arc<()> {
        let tracker = Arc::new(());
        let release = Arc::clone(release);
        let held_by_write = Arc::clone(&tracker);
        let mut request = Box::pin(background.spawn_and_wait(async move {
            release.notified().await;
            drop(held_by_write);
            Ok(())
        }));
        assert!(poll!(&mut request).is_pending());
        tracker
    }

    #[tokio::test(start_paused = true)]
    async fn write_outlives_canceled_request_and_shutdown_waits_for_it() {
        let background = BackgroundWriteRunner::new();
        let release = Arc::new(Notify::new());
        let tracker = start_abandoned_write(&background, &release).await;
        let mut finished = Box::pin(background.wait_until_idle());
        assert!(poll!(&mut finished).is_pending());
        release.notify_one();
        let before = runtime::now();
        finished.await;
        assert_eq!((Arc::strong_count(&tracker), runtime::now()), (1, before));
    }

    #[tokio::test(start_paused = true)]
    async fn abandoned_write_times_out() {
        let background = BackgroundWriteRunner::new();
        let tracker = start_abandoned_write(&background, &Arc::default()).await;
        let before = runtime::now();
        background.wait_until_idle().await;
        assert_eq!(Arc::strong_count(&tracker), 1);
        assert!(
            (WRITE_TIMEOUT_AFTER_CANCEL..2 * WRITE_TIMEOUT_AFTER_CANCEL).contains(&(runtime::now() - before))
        );
    }

    #[tokio::test]
    async fn write_runs_inline_when_at_capacity() {
        let background = BackgroundWriteRunner::with_capacity(0);
        assert!(background.spawn_and_wait(async { Ok(()) }).await.is_ok());
        let tracker = start_abandoned_write(&background, &Arc::default()).await;
        assert_eq!(Arc::strong_count(&tracker), 1);
    }
}
