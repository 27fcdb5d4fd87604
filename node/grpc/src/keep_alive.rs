//! Streams that tell what happens stay open while nothing does.

use std::time::Duration;

use futures::stream::{self, Stream, StreamExt};

/// The longest silence on a stream: proxies cut one that carries nothing for 15 to 60 seconds, whatever the
/// connection carries besides.
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// The same messages, and `filler` wherever none has come for long.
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
