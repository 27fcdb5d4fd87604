//! Closes streams whose clients have stopped reading. A node allows only a limited number of feed and export
//! streams, and a stalled client would otherwise occupy a slot for as long as its connection lasts.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Poll;
use std::time::Duration;

use futures::stream::{self, BoxStream, Stream};
use parking_lot::Mutex;
use sojourn_base::env::Spawn;
use tonic::Status;

use super::status::{Failure, Reason};

/// How long a client may go without reading, for example while a person pages through events. A stream that
/// produces no messages for this long would be closed too.
const STALL_MAX: Duration = Duration::from_secs(300);

/// A stream that is shared between its reader and the task that detects a stall.
struct Held<T> {
    /// The underlying stream, or `None` once it has been dropped because the reader stalled.
    messages: Mutex<Option<BoxStream<'static, Result<T, Status>>>>,
    looks: AtomicU64,
}

/// Wraps `messages` so that the stream and its resources are dropped if the reader stalls. If the reader
/// resumes later, it receives one error and then the stream ends.
pub(super) fn unless_stalled<T: Send + 'static>(
    messages: impl Stream<Item = Result<T, Status>> + Send + 'static,
    spawn: &dyn Spawn,
) -> impl Stream<Item = Result<T, Status>> + Send + 'static {
    let held = Arc::new(Held { messages: Mutex::new(Some(Box::pin(messages))), looks: AtomicU64::new(0) });
    // A stalled reader does not poll, so a separate task must detect the stall. The task holds a weak
    // reference, so it does not keep a finished stream alive.
    let watched = Arc::downgrade(&held);
    let watch = async move {
        let mut looks = 0;
        loop {
            tokio::time::sleep(STALL_MAX).await;
            let Some(held) = watched.upgrade() else { return };
            let looks_by_now = held.looks.load(Ordering::Relaxed);
            if looks_by_now == looks {
                let stalled = held.messages.lock().take();
                drop(stalled);
                return;
            }
            looks = looks_by_now;
        }
    };
    spawn.spawn("api.stalled", Box::pin(watch));
    let mut is_told = false;
    stream::poll_fn(move |cx| {
        held.looks.fetch_add(1, Ordering::Relaxed);
        if let Some(messages) = held.messages.lock().as_mut() {
            return messages.as_mut().poll_next(cx);
        }
        let message = format!(
            "the stream was closed to make room for others because the client read nothing for {} s",
            STALL_MAX.as_secs()
        );
        let stalled = Err(Failure::new(Reason::TimedOut, message).into_status());
        Poll::Ready((!std::mem::replace(&mut is_told, true)).then_some(stalled))
    })
}

#[cfg(test)]
mod tests {
    use futures::StreamExt;
    use sojourn_base::env::TokioSpawn;
    use tokio::sync::Semaphore;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_reader_that_stalls_gives_its_place_back() {
        let places = Arc::new(Semaphore::new(1));
        let place = places.clone().try_acquire_owned().unwrap();
        let messages = stream::repeat_with(move || {
            let _held = &place;
            Ok(1)
        });
        let mut read = Box::pin(unless_stalled(messages, &TokioSpawn));
        for _ in 0..10 {
            tokio::time::sleep(STALL_MAX / 2).await;
            assert_eq!(read.next().await.unwrap().unwrap(), 1);
        }
        assert_eq!(places.available_permits(), 0, "who reads slowly keeps it");
        tokio::time::sleep(3 * STALL_MAX).await;
        assert_eq!(places.available_permits(), 1);
        assert!(read.next().await.unwrap().unwrap_err().message().contains("read nothing"));
        assert!(read.next().await.is_none());
    }
}
