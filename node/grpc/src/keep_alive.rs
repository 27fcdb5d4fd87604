//! Sends keepalive messages on idle streams, so that proxies do not close them.

use std::time::Duration;

use futures::stream::{self, Stream, StreamExt};

/// The longest time that a stream may be idle. Proxies close a stream after 15 to 60 idle seconds, even if
/// its connection has other traffic.
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// Passes `messages` through, and inserts the result of `make_keepalive` whenever the stream has been idle
/// for `KEEPALIVE_INTERVAL`.
pub(super) fn keep_alive<T>(
    messages: impl Stream<Item = T> + Send + 'static,
    filler: impl Fn() -> T + Send + 'static,
) -> impl Stream<Item = T> + Send + 'static {
    stream::unfold((Box::pin(messages), filler), |(mut messages, filler)| async move {
        let message = match tokio::time::timeout(SILENCE_MAX, messages.next()).await {
            Ok(message) => message?,
            Err(_) => filler(),
        };
        Some((message, (messages, filler)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_silent_stream_is_filled_and_loses_nothing() {
        let late = stream::once(async {
            tokio::time::sleep(SILENCE_MAX * 5 / 2).await;
            "told"
        });
        let heard: Vec<&str> = keep_alive(late, || "nothing new").collect().await;
        assert_eq!(heard, ["nothing new", "nothing new", "told"]);
    }
}
