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

/// How long a client may stop reading a response stream before the node closes the stream. It is long enough
/// for a person to read the output in a pager.
///
/// A stream with nothing to send also looks stalled, so it must send keepalive messages to avoid this
/// timeout.
const READER_STALL_TIMEOUT: Duration = Duration::from_secs(300);

/// A response stream that is shared with a watchdog task, which drops the stream if the client stops reading
/// it.
struct StallMonitoredStream<T> {
    /// The underlying stream, or `None` once it has been dropped because the reader stalled.
    messages: Mutex<Option<BoxStream<'static, Result<T, Status>>>>,
    poll_count: AtomicU64,
}

/// Wraps the response stream `messages` so that it is dropped, freeing its resources, if the client stops
/// reading for `READER_STALL_TIMEOUT`. If the client resumes later, it receives one error and then the stream
/// ends.
pub(super) fn with_stall_timeout<T: Send + 'static>(
    messages: impl Stream<Item = Result<T, Status>> + Send + 'static,
    spawn: &dyn Spawn,
) -> impl Stream<Item = Result<T, Status>> + Send + 'static {
    let monitored = Arc::new(StallMonitoredStream {
        messages: Mutex::new(Some(Box::pin(messages))),
        poll_count: AtomicU64::new(0),
    });
    // A stalled reader does not poll, so a separate task must detect the stall. The task holds a weak
    // reference, so it does not keep a finished stream alive.
    let weak_monitored = Arc::downgrade(&monitored);
    let watchdog = async move {
        let mut previous_polls = 0;
        loop {
            tokio::time::sleep(READER_STALL_TIMEOUT).await;
            let Some(monitored) = weak_monitored.upgrade() else { return };
            let current_polls = monitored.poll_count.load(Ordering::Relaxed);
            if current_polls == previous_polls {
                let stalled = monitored.messages.lock().take();
                drop(stalled);
                return;
            }
            previous_polls = current_polls;
        }
    };
    spawn.spawn("api.stalled", Box::pin(watchdog));
    let mut has_reported_stall = false;
    stream::poll_fn(move |cx| {
        monitored.poll_count.fetch_add(1, Ordering::Relaxed);
        if let Some(messages) = monitored.messages.lock().as_mut() {
            return messages.as_mut().poll_next(cx);
        }
        let message = format!(
            "the stream was closed to make room for others because the client read nothing for {} s",
            READER_STALL_TIMEOUT.as_secs()
        );
        let stalled = Err(Failure::new(Reason::TimedOut, message).into_status());
        Poll::Ready((!std::mem::replace(&mut has_reported_stall, true)).then_some(stalled))
    })
}

#[cfg(test)]
mod tests {
    use futures::StreamExt;
    use sojourn_base::env::TokioSpawn;
    use tokio::sync::Semaphore;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn stalled_reader_releases_its_slot() {
        let slots = Arc::new(Semaphore::new(1));
        let slot = slots.clone().try_acquire_owned().unwrap();
        let messages = stream::repeat_with(move || {
            let _held = &slot;
            Ok(1)
        });
        let mut reader = Box::pin(with_stall_timeout(messages, &TokioSpawn));
        for _ in 0..10 {
            tokio::time::sleep(READER_STALL_TIMEOUT / 2).await;
            assert_eq!(reader.next().await.unwrap().unwrap(), 1);
        }
        assert_eq!(slots.available_permits(), 0, "a slow reader must keep its slot");
        tokio::time::sleep(3 * READER_STALL_TIMEOUT).await;
        assert_eq!(slots.available_permits(), 1);
        assert!(reader.next().await.unwrap().unwrap_err().message().contains("read nothing"));
        assert!(reader.next().await.is_none());
    }
}
