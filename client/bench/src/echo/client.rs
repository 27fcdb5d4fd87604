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

use super::codec::{Raw, STREAM_PATH, UNARY_PATH, request};
use crate::load::{Operation, Target};

/// The number of streams to open. It matches the client library's number of streams per node.
const STREAMS: usize = 2;
/// The capacity of each stream's request queue. It is larger than the expected number of concurrent workers.
const QUEUE_MAX: usize = 1 << 17;

/// The sizes of a request and its response.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Size {
    /// The encoded size of the request, in bytes.
    pub(crate) request: usize,
    /// The encoded size of the response, in bytes.
    pub(crate) answer: usize,
}

/// A workload target that sends one unary request to the echo server per operation.
pub(crate) struct Unary {
    channel: Channel,
    request: Bytes,
    answer_bytes: usize,
}

impl Unary {
    /// Creates a target that exchanges messages of the given sizes over `channel`.
    pub(crate) fn new(channel: Channel, size: Size) -> Self {
        Self { channel, request: request(size.request, size.answer), answer_bytes: size.answer }
    }
}

impl Target for Unary {
    async fn call(&self, _: Operation) -> Result<(), String> {
        let mut grpc = Grpc::new(self.channel.clone());
        grpc.ready().await.map_err(|error| error.to_string())?;
        let request = Request::new(self.request.clone());
        let answer = grpc.unary(request, PathAndQuery::from_static(UNARY_PATH), Raw).await;
        let bytes = answer.map_err(|status| status.to_string())?.get_ref().len();
        if bytes == self.answer_bytes {
            Ok(())
        } else {
            Err(format!("the echo server returned an unexpected size of {bytes} bytes"))
        }
    }
}

/// A workload target that sends one message on a long-lived stream to the echo server per operation.
pub(crate) struct Stream {
    lanes: Vec<Lane>,
    next: AtomicUsize,
    request: Bytes,
}

/// One bidirectional stream to the echo server. Responses arrive in request order.
struct Lane {
    requests: mpsc::Sender<Bytes>,
    /// One sender per in-flight request, in request order, which wakes the worker when its response arrives.
    waiting: Arc<Mutex<VecDeque<oneshot::Sender<()>>>>,
}

impl Stream {
    /// Opens `STREAM_COUNT` streams that exchange messages of the given sizes.
    pub(crate) async fn open(channel: &Channel, size: Size) -> Result<Self, CliError> {
        let mut lanes = Vec::new();
        for _ in 0..STREAMS {
            lanes.push(Lane::open(channel, size.answer).await?);
        }
        Ok(Self { lanes, next: AtomicUsize::new(0), request: request(size.request, size.answer) })
    }
}

impl Target for Stream {
    async fn call(&self, _: Operation) -> Result<(), String> {
        let lane = &self.lanes[self.next.fetch_add(1, Ordering::Relaxed) % self.lanes.len()];
        let (sender, answered) = oneshot::channel();
        {
            // Hold the lock while sending, so that waiters are queued in the same order as their requests.
            let mut waiting = lane.waiting.lock();
            lane.requests.try_send(self.request.clone()).map_err(|error| error.to_string())?;
            waiting.push_back(sender);
        }
        answered.await.map_err(|_| "the echo server closed the stream".to_owned())
    }
}

impl Lane {
    async fn open(channel: &Channel, answer_bytes: usize) -> Result<Self, CliError> {
        let (requests, queue) = mpsc::channel(QUEUE_MAX);
        let failed = |error: String| CliError::Failed(format!("the echo server failed: {error}"));
        let mut grpc = Grpc::new(channel.clone());
        grpc.ready().await.map_err(|error| failed(error.to_string()))?;
        let path = PathAndQuery::from_static(STREAM_PATH);
        let opened = grpc.streaming(Request::new(ReceiverStream::new(queue)), path, Raw).await;
        let answers = opened.map_err(|status| failed(status.to_string()))?.into_inner();
        let waiting = Arc::new(Mutex::new(VecDeque::new()));
        host::spawn(deliver(answers, answer_bytes, waiting.clone()));
        Ok(Self { requests, waiting })
    }
}

/// Wakes the oldest waiter for each response. If the stream ends or a response has the wrong size, all
/// remaining waiters fail.
async fn deliver(
    mut answers: Streaming<Bytes>,
    answer_bytes: usize,
    waiting: Arc<Mutex<VecDeque<oneshot::Sender<()>>>>,
) {
    while let Ok(Some(answer)) = answers.message().await
        && answer.len() == answer_bytes
    {
        if let Some(caller) = waiting.lock().pop_front() {
            // Sending fails only if the worker was canceled.
            let _ = caller.send(());
        }
    }
    waiting.lock().clear();
}
