//! The change feed stream from one node.

use std::sync::Arc;
use std::time::Duration;

use futures::stream::{BoxStream, Stream, StreamExt};
use sojourn_proto::feed::v1 as pb;
use sojourn_proto::feed::v1::feed_service_client::FeedServiceClient;
use tokio::time::timeout;
use tonic::Streaming;

use crate::error::{Error, from_unary_failure};
use crate::transport::Channel;

/// An item from one node's change feed stream.
pub(super) enum NodeStreamEvent {
    /// The node sent a batch of events and cursors.
    EventsReceived {
        /// The node that sent the message, as `region/name`.
        node_label: String,
        /// The partitions that the stream covers.
        partitions: Arc<[u32]>,
        /// The events, and the feed position that each partition has reached.
        events_and_cursors: pb::WatchEvents,
    },
    /// The stream failed or was closed. This is the stream's last item.
    Failed {
        /// The node whose stream failed, as `region/name`.
        node_label: String,
        /// The partitions that the stream covered.
        partitions: Arc<[u32]>,
        /// The cause of the failure.
        error: Error,
    },
}

enum NodeStreamState {
    NotStarted(FeedServiceClient<Channel>, pb::WatchRequest),
    Open(Streaming<pb::WatchEvents>),
    Closed,
}

/// Returns a stream that subscribes to a node's change feed when it is first polled. The stream ends after
/// [`NodeStreamEvent::Failed`].
pub(super) fn open_node_stream(
    node: String,
    client: FeedServiceClient<Channel>,
    request: pb::WatchRequest,
    silence_max: Duration,
) -> BoxStream<'static, NodeStreamEvent> {
    let partitions = request.partitions.as_slice().into();
    let wants_states = request.states;
    let messages =
        futures::stream::unfold(NodeStreamState::NotStarted(client, request), move |state| async move {
            let mut messages = match state {
                NodeStreamState::NotStarted(mut client, request) => match client.watch(request).await {
                    Ok(response) => response.into_inner(),
                    Err(status) => return Some((Err(from_unary_failure(&status)), NodeStreamState::Closed)),
                },
                NodeStreamState::Open(messages) => messages,
                NodeStreamState::Closed => return None,
            };
            match messages.message().await {
                Ok(Some(message)) if wants_states && !message.states => Some((
                    Err(Error::unavailable("the node's release has no state mode; upgrade it")),
                    NodeStreamState::Closed,
                )),
                Ok(Some(message)) => Some((Ok(message), NodeStreamState::Open(messages))),
                Ok(None) => Some((
                    Err(Error::unavailable("the node closed the change feed")),
                    NodeStreamState::Closed,
                )),
                Err(status) => Some((Err(from_unary_failure(&status)), NodeStreamState::Closed)),
            }
        });
    into_node_stream_events(fail_after_silence(messages.boxed(), silence_max), node, partitions).boxed()
}

/// Ends the stream with [`Error::DeadlineExceeded`] if its node's heartbeats stop.
fn fail_after_silence(
    messages: BoxStream<'static, Result<pb::WatchEvents, Error>>,
    silence_max: Duration,
) -> impl Stream<Item = Result<pb::WatchEvents, Error>> + Send {
    futures::stream::unfold(Some((messages, None)), move |state| async move {
        let (mut messages, mut has_heartbeats) = state?;
        let next = match has_heartbeats {
            // The first message may have to wait for a connection, and for the writes of a cursor.
            None => timeout(2 * silence_max, messages.next()).await,
            Some(true) => timeout(silence_max, messages.next()).await,
            Some(false) => Ok(messages.next().await),
        };
        let Ok(next) = next else { return Some((Err(Error::DeadlineExceeded), None)) };
        let message = next?;
        // Older releases send neither progress nor heartbeats.
        has_heartbeats.get_or_insert(message.as_ref().is_ok_and(|it| it.log_retention_ms > 0));
        Some((message, Some((messages, has_heartbeats))))
    })
}

fn into_node_stream_events(
    messages: impl Stream<Item = Result<pb::WatchEvents, Error>> + Send,
    node: String,
    partitions: Arc<[u32]>,
) -> impl Stream<Item = NodeStreamEvent> + Send {
    messages.map(move |events_and_cursors| match events_and_cursors {
        Ok(events_and_cursors) => NodeStreamEvent::EventsReceived {
            node_label: node.clone(),
            partitions: partitions.clone(),
            events_and_cursors,
        },
        Err(error) => {
            NodeStreamEvent::Failed { node_label: node.clone(), partitions: partitions.clone(), error }
        }
    })
}

#[cfg(test)]
mod tests {
    use futures::stream;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn silence_ends_only_the_stream_of_a_node_with_heartbeats() {
        for (log_retention_ms, should_fail) in [(1, true), (0, false)] {
            let first = pb::WatchEvents { log_retention_ms, ..Default::default() };
            let frozen = stream::iter([Ok(first)]).chain(stream::pending()).boxed();
            let mut later = fail_after_silence(frozen, Duration::from_secs(1)).skip(1).boxed();
            let next = timeout(Duration::from_secs(60), later.next()).await;
            assert_eq!(matches!(next, Ok(Some(Err(Error::DeadlineExceeded)))), should_fail);
        }
    }
}
