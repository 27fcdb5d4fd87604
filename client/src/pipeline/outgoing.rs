//! The sending half of a pipeline. Each poll sends the queued requests as one batch, so batches grow
//! automatically while the connection is busy.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures::Stream;
use sojourn_proto::session::v1::PipelineRequest;
use tokio::sync::oneshot;

use super::stream::{Pipeline, StreamWriterAction};

/// The stream of request batches that tonic polls and sends to the node.
pub(crate) struct OutgoingBatches {
    pipeline: Arc<Pipeline>,
    /// Receives a signal when the node accepts the gRPC stream. Set to `None` after that.
    stream_accepted_rx: Option<oneshot::Receiver<()>>,
    /// True if the send queue was empty at the last poll. The next poll then yields once, so that more
    /// requests can join the batch.
    was_queue_empty_at_last_poll: bool,
}

impl OutgoingBatches {
    /// Creates the stream of batches, and a sender that signals when the node has accepted the gRPC stream.
    ///
    /// No request is sent before that signal. Otherwise, if the node rejected the stream, the client could
    /// not tell whether the requests already sent had been executed.
    pub(crate) fn new(pipeline: Arc<Pipeline>) -> (Self, oneshot::Sender<()>) {
        let (opened_tx, opened_rx) = oneshot::channel();
        (
            Self { pipeline, stream_accepted_rx: Some(opened_rx), was_queue_empty_at_last_poll: false },
            opened_tx,
        )
    }
}

impl Stream for OutgoingBatches {
    type Item = PipelineRequest;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if let Some(opened_rx) = &mut self.stream_accepted_rx {
            if ready!(Pin::new(opened_rx).poll(cx)).is_err() {
                return Poll::Ready(None);
            }
            self.stream_accepted_rx = None;
        }
        if std::mem::take(&mut self.was_queue_empty_at_last_poll) {
            // Yield once before sending. One response message wakes many callers, and yielding lets them
            // queue their next requests into the same batch. That pays off, because one message costs as much
            // as many requests.
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        match self.pipeline.next_writer_action(cx.waker()) {
            StreamWriterAction::SendBatch(batch) => Poll::Ready(Some(PipelineRequest { calls: batch })),
            StreamWriterAction::WaitForRequest => {
                self.was_queue_empty_at_last_poll = true;
                Poll::Pending
            }
            StreamWriterAction::EndStream => Poll::Ready(None),
        }
    }
}
