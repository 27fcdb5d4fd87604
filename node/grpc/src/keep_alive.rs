//! Sends keepalive messages on idle streams, so that proxies do not close them.

use std::time::Duration;

use futures::stream::{self, Stream, StreamExt};

/// How long a stream may be idle before a keepalive message is sent. Proxies close a stream after 15 to 60
/// idle seconds, even if its connection has other traffic.
pub(super) const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);

/// Passes `messages` through, and inserts the result of `make_keepalive` whenever the stream has been idle
/// for `interval`.
pub(super) fn with_keepalive_messages<T>(
    messages: impl Stream<Item = T> + Send + 'static,
    interval: Duration,
    make_keepalive: impl Fn() -> T + Send + 'static,
) -> impl Stream<Item = T> + Send + 'static {
    stream::unfold((Box::pin(messages), make_keepalive), move |(mut messages, make_keepalive)| async move {
        let message = match tokio::time::timeout(interval, messages.next()).await {
            Ok(message) => message?,
            Err(_) => make_keepalive(),
        };
        Some((message, (messages, make_keepalive)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn idle_stream_gets_keepalives_without_losing_messages() {
        let delayed = stream::once(async {
            tokio::time::sleep(KEEPALIVE_INTERVAL * 5 / 2).await;
            "told"
        });
        let received: Vec<&str> =
            with_keepalive_messages(delayed, KEEPALIVE_INTERVAL, || "nothing new").collect().await;
        assert_eq!(received, ["nothing new", "nothing new", "told"]);
    }
}
