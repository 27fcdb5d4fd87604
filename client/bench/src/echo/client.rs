//! Workload targets that send requests to the echo server.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::host;
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::Channel;
use tonic::{Request, Streaming};

use super::codec::{RawBytesCodec, STREAM_METHOD_PATH, UNARY_METHOD_PATH, build_request};
use crate::workload::{WorkloadOperation, WorkloadTarget};

/// The number of gRPC streams to open to the echo server. It equals the client library's default number of
/// streams per node, so that the results are comparable.
const STREAM_COUNT: usize = 2;
/// The capacity of each stream's request queue. It exceeds the maximum number of concurrent workers, so the
/// queue never fills up.
const QUEUED_REQUESTS_PER_STREAM_MAX: usize = 1 << 17;

/// The sizes of a request and its response.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MessageSizes {
    /// The encoded size of the request, in bytes.
    pub(crate) request_bytes: usize,
    /// The encoded size of the response, in bytes.
    pub(crate) response_bytes: usize,
}

/// Sends each of a workload's operations to the echo server as one unary gRPC request.
pub(crate) struct UnaryEchoTarget {
    channel: Channel,
    request_payload: Bytes,
    expected_response_bytes: usize,
}

impl UnaryEchoTarget {
    /// Creates a target that exchanges messages of the given sizes over `channel`.
    pub(crate) fn new(channel: Channel, sizes: MessageSizes) -> Self {
        Self {
            channel,
            request_payload: build_request(sizes.request_bytes, sizes.response_bytes),
            expected_response_bytes: sizes.response_bytes,
        }
    }
}

impl WorkloadTarget for UnaryEchoTarget {
    async fn execute(&self, _: WorkloadOperation) -> Result<(), String> {
        let mut grpc = Grpc::new(self.channel.clone());
        grpc.ready().await.map_err(|error| error.to_string())?;
        let request = Request::new(self.request_payload.clone());
        let response = grpc.unary(request, PathAndQuery::from_static(UNARY_METHOD_PATH), RawBytesCodec).await;
        let bytes = response.map_err(|status| status.to_string())?.get_ref().len();
        if bytes == self.expected_response_bytes {
            Ok(())
        } else {
            Err(format!("the echo server returned an unexpected size of {bytes} bytes"))
        }
    }
}

/// Sends each of a workload's operations to the echo server as one message on a long-lived gRPC stream.
pub(crate) struct StreamingEchoTarget {
    streams: Vec<EchoStream>,
    next_stream_index: AtomicUsize,
    request_payload: Bytes,
}

/// One bidirectional stream to the echo server. Responses arrive in request order.
struct EchoStream {
    request_tx: mpsc::Sender<Bytes>,
    /// One channel sender per request in flight, oldest first. Each sender wakes the worker that waits for
    /// that request's response.
    response_waiters: Arc<Mutex<VecDeque<oneshot::Sender<()>>>>,
}

impl StreamingEchoTarget {
    /// Opens `STREAM_COUNT` streams that exchange messages of the given sizes.
    pub(crate) async fn open(channel: &Channel, sizes: MessageSizes) -> Result<Self, CliError> {
        let mut streams = Vec::new();
        for _ in 0..STREAM_COUNT {
            streams.push(EchoStream::open(channel, sizes.response_bytes).await?);
        }
        Ok(Self {
            streams,
            next_stream_index: AtomicUsize::new(0),
            request_payload: build_request(sizes.request_bytes, sizes.response_bytes),
        })
    }
}

impl WorkloadTarget for StreamingEchoTarget {
    async fn execute(&self, _: WorkloadOperation) -> Result<(), String> {
        let stream =
            &self.streams[self.next_stream_index.fetch_add(1, Ordering::Relaxed) % self.streams.len()];
        let (sender, response_received) = oneshot::channel();
        {
            // Hold the lock while sending, so that waiters are queued in the same order as their requests.
            let mut waiting = stream.response_waiters.lock();
            stream.request_tx.try_send(self.request_payload.clone()).map_err(|error| error.to_string())?;
            waiting.push_back(sender);
        }
        response_received.await.map_err(|_| "the echo server closed the stream".to_owned())
    }
}

impl EchoStream {
    async fn open(channel: &Channel, response_bytes: usize) -> Result<Self, CliError> {
        let (request_tx, queue) = mpsc::channel(QUEUED_REQUESTS_PER_STREAM_MAX);
        let failed = |error: String| CliError::Other(format!("the echo server failed: {error}"));
        let mut grpc = Grpc::new(channel.clone());
        grpc.ready().await.map_err(|error| failed(error.to_string()))?;
        let path = PathAndQuery::from_static(STREAM_METHOD_PATH);
        let opened = grpc.streaming(Request::new(ReceiverStream::new(queue)), path, RawBytesCodec).await;
        let responses = opened.map_err(|status| failed(status.to_string()))?.into_inner();
        let response_waiters = Arc::new(Mutex::new(VecDeque::new()));
        host::spawn(dispatch_responses(responses, response_bytes, response_waiters.clone()));
        Ok(Self { request_tx, response_waiters })
    }
}

/// Reads the responses from an echo stream, and wakes the worker that is waiting for each one. Responses
/// arrive in request order. If the stream ends or a response has the wrong size, fails all requests that are
/// still waiting.
async fn dispatch_responses(
    mut responses: Streaming<Bytes>,
    response_bytes: usize,
    waiters: Arc<Mutex<VecDeque<oneshot::Sender<()>>>>,
) {
    while let Ok(Some(response)) = responses.message().await
        && response.len() == response_bytes
    {
        if let Some(waiter) = waiters.lock().pop_front() {
            // Sending fails only if the worker was canceled.
            let _ = waiter.send(());
        }
    }
    waiters.lock().clear();
}
