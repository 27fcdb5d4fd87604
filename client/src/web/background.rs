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
const WRITES_MAX: u32 = 4_096;

/// How long a write may continue after its request was canceled. Requests to nodes also have their own
/// timeouts.
const ALONE_MAX: Duration = Duration::from_secs(30);

/// Runs and tracks a bounded number of background writes. Clones share the same limit.
#[derive(Clone)]
pub(super) struct Background {
    room: Arc<Semaphore>,
    writes_max: u32,
}

impl Background {
    pub(super) fn new() -> Self {
        Self::with_room_for(WRITES_MAX)
    }

    fn with_room_for(writes_max: u32) -> Self {
        Self { room: Arc::new(Semaphore::new(writes_max as usize)), writes_max }
    }

    /// Runs a write in its own task and waits for the result. The write continues if this future is dropped.
    pub(super) async fn run(
        &self,
        write: impl Future<Output = Result<(), WebError>> + Send + 'static,
    ) -> Result<(), WebError> {
        let Ok(room) = Arc::clone(&self.room).try_acquire_owned() else { return write.await };
        let (mut asker, outcome) = oneshot::channel();
        let task = async move {
            let _room = room;
            let done = tokio::select! {
                biased;
                done = write => Some(done),
                () = left_alone(&mut asker) => None,
            };
            match done {
                Some(done) => drop(asker.send(done)),
                None => tracing::warn!("a session write timed out after its request was canceled"),
            }
        };
        runtime::spawn(task.in_current_span());
        outcome.await.unwrap_or_else(|_| Err(Error::unavailable("the write was aborted").into()))
    }

    /// Waits until no background write is in flight.
    pub(super) async fn finished(&self) {
        // Each write holds a permit, so acquiring all permits waits for all writes. It cannot fail, because
        // the semaphore is never closed.
        drop(self.room.acquire_many(self.writes_max).await);
    }
}

/// Completes `DETACHED_WRITE_TIMEOUT` after the request stops waiting for the write's result.
async fn left_alone<T>(asker: &mut oneshot::Sender<T>) {
    asker.closed().await;
    tokio::time::sleep(ALONE_MAX).await;
}

#[cfg(test)]
mod tests {
    use futures::poll;
    use tokio::sync::Notify;

    use super::*;

    /// Starts a write that waits for `release`, and cancels its request. The write holds a clone of the
    /// returned `Arc` until it ends.
    async fn abandoned(background: &Background, go: &Arc<Notify>) -> Arc<()> {
        let (kept, go) = (Arc::new(()), Arc::clone(go));
        let held = Arc::clone(&kept);
        let mut asked = Box::pin(background.run(async move {
            go.notified().await;
            drop(held);
            Ok(())
        }));
        assert!(poll!(&mut asked).is_pending());
        kept
    }

    #[tokio::test(start_paused = true)]
    async fn a_write_goes_on_alone_and_is_waited_for() {
        let (background, go) = (Background::new(), Arc::new(Notify::new()));
        let kept = abandoned(&background, &go).await;
        let mut finished = Box::pin(background.finished());
        assert!(poll!(&mut finished).is_pending());
        go.notify_one();
        let before = runtime::now();
        finished.await;
        assert_eq!((Arc::strong_count(&kept), runtime::now()), (1, before));
    }

    #[tokio::test(start_paused = true)]
    async fn one_that_never_ends_is_given_up() {
        let background = Background::new();
        let kept = abandoned(&background, &Arc::default()).await;
        let before = runtime::now();
        background.finished().await;
        assert_eq!(Arc::strong_count(&kept), 1);
        assert!((ALONE_MAX..2 * ALONE_MAX).contains(&(runtime::now() - before)));
    }

    #[tokio::test]
    async fn without_room_a_write_is_made_and_ends_with_its_request() {
        let background = Background::with_room_for(0);
        assert!(background.run(async { Ok(()) }).await.is_ok());
        let kept = abandoned(&background, &Arc::default()).await;
        assert_eq!(Arc::strong_count(&kept), 1);
    }
}
