//! Prevents the connection attempt of a canceled request from failing a later request.
//!
//! A tonic channel polls its connection attempt only while a request is waiting for it. If that request is
//! dropped, the attempt is suspended until the next request resumes it, possibly hours later. By then the
//! attempt has timed out or the peer has closed the socket, so the new request would fail although the peer
//! is healthy.

use std::io;
use std::pin::pin;
use std::time::Duration;

use futures::FutureExt;
use tokio::io::{AsyncBufRead, AsyncBufReadExt};

/// The interval of the timer that detects when a caller has paused polling a connection attempt. A tick that
/// is more than one interval late indicates such a pause.
const TASK_STALL_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Opens a connection by calling `attempt`, and tries again if the result is out of date.
///
/// An attempt is suspended while nothing polls it, for example after its request was canceled. When a later
/// request resumes it, the attempt may have failed or its connection may have closed. In that case, a new
/// attempt starts. An open connection is used as it is, so that a series of short requests can complete one
/// slow attempt.
///
/// # Errors
/// Fails if an attempt that was not suspended fails or exceeds `timeout`.
pub async fn connect_with_retry_after_stall<Stream, Attempt>(
    timeout: Duration,
    attempt: impl Fn() -> Attempt,
) -> io::Result<Stream>
where
    Stream: AsyncBufRead + Unpin,
    Attempt: Future<Output = io::Result<Stream>>,
{
    loop {
        let (outcome, was_suspended) =
            await_and_detect_task_stall(tokio::time::timeout(timeout, attempt())).await;
        let timed_out = |_| Err(io::Error::new(io::ErrorKind::TimedOut, "the connection attempt timed out"));
        let mut outcome = outcome.unwrap_or_else(timed_out);
        if !was_suspended || outcome.as_mut().is_ok_and(is_open) {
            return outcome;
        }
    }
}

/// Awaits `future`, and returns its output with a flag. The flag is true if the caller stopped polling the
/// future for longer than `TASK_STALL_CHECK_INTERVAL` at some point.
#[expect(
    clippy::disallowed_methods,
    reason = "the delay of a timer, by the timers' clock, which a simulation controls"
)]
async fn await_and_detect_task_stall<T>(future: impl Future<Output = T>) -> (T, bool) {
    let mut future = pin!(future);
    let mut was_suspended = false;
    loop {
        let wakeup_at = tokio::time::Instant::now() + TASK_STALL_CHECK_INTERVAL;
        let output = tokio::time::timeout_at(wakeup_at, &mut future).await;
        was_suspended |= wakeup_at.elapsed() > TASK_STALL_CHECK_INTERVAL;
        if let Ok(output) = output {
            return (output, was_suspended);
        }
    }
}

/// Returns whether the stream is still open, without blocking or consuming any bytes.
fn is_open(stream: &mut (impl AsyncBufRead + Unpin)) -> bool {
    stream.fill_buf().now_or_never().is_none_or(|read| read.is_ok_and(|bytes| !bytes.is_empty()))
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(5);

    /// Dials a fake peer, and returns what the peer sent on the resulting connection, or `None` on failure.
    ///
    /// The first attempt takes `round_trips` seconds, and is suspended for `suspended_s` seconds. It yields
    /// `first`, or is refused if `first` is `None`. Later attempts yield "second".
    async fn dial(round_trips: u32, first: Option<&'static str>, suspended_s: u64) -> Option<&'static str> {
        let is_first = Cell::new(true);
        let mut dialing = pin!(connect_with_retry_after_stall(TIMEOUT, || async {
            if !is_first.replace(false) {
                return Ok(&b"second"[..]);
            }
            for _ in 0..round_trips {
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
            first.map(str::as_bytes).ok_or(io::ErrorKind::ConnectionRefused.into())
        }));
        assert!((&mut dialing).now_or_never().is_none());
        tokio::time::advance(Duration::from_secs(suspended_s)).await;
        dialing.await.ok().map(|sent| str::from_utf8(sent).unwrap())
    }

    #[tokio::test(start_paused = true)]
    async fn redials_unless_suspended_attempt_has_open_connection() {
        assert_eq!(dial(2, Some("first"), 1).await, Some("first"));
        assert_eq!(dial(2, None, 1).await, Some("second"), "refused");
        assert_eq!(dial(2, Some(""), 1).await, Some("second"), "closed");
        assert_eq!(
            dial(2, Some("first"), 3_600).await,
            Some("second"),
            "a suspended attempt that timed out must be redialed"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn does_not_redial_attempt_that_was_never_suspended() {
        assert_eq!(dial(2, Some("first"), 0).await, Some("first"));
        assert_eq!(dial(2, None, 0).await, None, "refused");
        assert_eq!(
            dial(9, Some("first"), 0).await,
            None,
            "a slow attempt that was never suspended must not be redialed"
        );
    }
}
