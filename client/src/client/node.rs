//! The client's connections to one node.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use sojourn_proto::metadata;
use sojourn_proto::session::v1::session_service_client::SessionServiceClient;
use tonic::Status;
use tonic::transport::Channel;

use crate::config::ClientConfig;
use crate::error::{Error, from_broken};
use crate::pipeline::{Limits, Outgoing, Pipeline};
use crate::routing::{Health, TableNode};
use crate::runtime;
use crate::transport::Dialer;

/// A pool of pipeline streams to one node, with the node's health. Each stream is opened on first use.
pub(super) struct Node {
    pub(super) identity: TableNode,
    pub(super) health: Health,
    limits: Limits,
    message_bytes_max: usize,
    /// Each stream has its own connection, so that the node can spread the load over its cores.
    lines: Vec<Line>,
    next: AtomicUsize,
}

/// One connection to a node, and the pipeline stream that currently runs over it.
struct Line {
    channel: Channel,
    pipeline: Mutex<Option<Arc<Pipeline>>>,
}

impl Node {
    pub(super) fn new(identity: TableNode, dialer: &Dialer, config: &ClientConfig) -> Self {
        let line = |_| {
            let node = Some((identity.region.clone(), identity.name.clone()));
            Line { channel: dialer.channel(&identity.address, node), pipeline: Mutex::new(None) }
        };
        let lines = (0..config.streams_per_node).map(line).collect();
        let limits = Limits {
            in_flight_max: config.in_flight_max,
            queue_bytes_max: config.queue_bytes_max,
            call_bytes_max: config.call_bytes_max,
            batch_calls_max: config.batch_calls_max,
            batch_bytes_max: config.batch_bytes_max,
        };
        let (health, next) = (Health::default(), AtomicUsize::new(0));
        let message_bytes_max = config.message_bytes_max;
        Self { identity, health, limits, message_bytes_max, lines, next }
    }

    /// Returns the next pipeline in round-robin order. Opens a new stream if that pipeline is missing or
    /// closed.
    pub(super) fn pipeline(&self) -> Option<Arc<Pipeline>> {
        let turn = self.next.fetch_add(1, Ordering::Relaxed).checked_rem(self.lines.len())?;
        let line = self.lines.get(turn)?;
        let mut current = line.pipeline.lock();
        if let Some(pipeline) = current.as_ref().filter(|pipeline| !pipeline.is_closed()) {
            return Some(Arc::clone(pipeline));
        }
        let pipeline = Pipeline::new(self.limits);
        runtime::spawn(carry(line.channel.clone(), Arc::clone(&pipeline), self.message_bytes_max));
        *current = Some(Arc::clone(&pipeline));
        Some(pipeline)
    }

    /// Returns the total number of responses received on the node's current streams.
    pub(super) fn answers(&self) -> u64 {
        let pipelines = self.lines.iter().filter_map(|line| line.pipeline.lock().clone());
        pipelines.map(|pipeline| pipeline.answers()).sum()
    }

    /// Returns a channel for unary requests, which do not use a pipeline.
    pub(super) fn channel(&self) -> Option<Channel> {
        Some(self.lines.first()?.channel.clone())
    }
}

/// Closes the node's streams. No request is in flight at this point, because each request holds a reference
/// to its node.
impl Drop for Node {
    fn drop(&mut self) {
        for pipeline in self.lines.iter().filter_map(|line| line.pipeline.lock().take()) {
            pipeline.close(Error::unavailable("the node is no longer in the layout"));
        }
    }
}

/// Runs a pipeline's stream until it ends, and then fails the requests that remain.
async fn carry(channel: Channel, pipeline: Arc<Pipeline>, message_bytes_max: usize) {
    let received = tokio::select! {
        received = receive(channel, &pipeline, message_bytes_max) => received,
        () = pipeline.closed() => return,
    };
    match received {
        Ok(()) => pipeline.end(Error::unavailable("the node closed the stream")),
        Err(status) => pipeline.close(from_broken(&status)),
    }
}

/// Opens the stream and dispatches responses to their callers until the node ends the stream.
async fn receive(channel: Channel, pipeline: &Arc<Pipeline>, message_bytes_max: usize) -> Result<(), Status> {
    let mut client = SessionServiceClient::new(channel).max_decoding_message_size(message_bytes_max);
    let (outgoing, opened) = Outgoing::new(Arc::clone(pipeline));
    let response = client.pipeline(outgoing).await?;
    let incarnation = response.metadata().get(metadata::INCARNATION);
    pipeline.opened(incarnation.and_then(|value| value.to_str().ok()?.parse().ok()));
    let mut answers = response.into_inner();
    // Allow requests to be sent only now, after `set_incarnation` has removed those meant for an earlier
    // incarnation. If this fails, the stream is already broken, and the next read reports that.
    let _ = opened.send(());
    while let Some(response) = answers.message().await? {
        pipeline.complete(response.replies);
    }
    // A broken connection can look like the end of the stream, but it has no trailers. The difference
    // matters, because only a clean end proves that unanswered requests were not executed.
    let trailers = answers.trailers().await?;
    trailers.map(drop).ok_or_else(|| Status::unavailable("the stream ended without a status"))
}
