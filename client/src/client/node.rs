//! The client's connections to one node.

use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use sojourn_proto::metadata;
use sojourn_proto::session::v1::session_service_client::SessionServiceClient;
use tokio::time::Instant;
use tonic::Status;
use tonic::metadata::MetadataMap;

use crate::config::ClientConfig;
use crate::error::{Error, from_stream_failure};
use crate::pipeline::{OutgoingBatches, Pipeline, PipelineLimits};
use crate::routing::{NodeHealth, NodeIdentity};
use crate::runtime;
use crate::transport::{Channel, Dialer};

/// The client's connections to one node, and that node's health. Each connection carries one multiplexed
/// request stream (a pipeline), which is opened on first use.
pub(super) struct NodeConnectionPool {
    pub(super) identity: NodeIdentity,
    pub(super) health: NodeHealth,
    pipeline_limits: PipelineLimits,
    response_bytes_max: usize,
    connect_timeout: Duration,
    /// The connections to the node. Each request stream has its own connection, so that the node can spread
    /// the load over its CPU cores.
    connections: Vec<PooledConnection>,
    next_connection_index: AtomicUsize,
}

/// One connection to a node, and the multiplexed request stream (pipeline) that currently runs over it.
struct PooledConnection {
    channel: Channel,
    pipeline: Mutex<Option<Arc<PipelineHandle>>>,
}

/// Closes a pipeline when neither the pool nor a request in flight uses it anymore.
pub(super) struct PipelineHandle {
    pipeline: Arc<Pipeline>,
    open_deadline: Instant,
}

impl Deref for PipelineHandle {
    type Target = Pipeline;

    fn deref(&self) -> &Pipeline {
        &self.pipeline
    }
}

impl Drop for PipelineHandle {
    fn drop(&mut self) {
        self.pipeline.abort(Error::unavailable("the stream is no longer in use"));
    }
}

impl NodeConnectionPool {
    pub(super) fn new(identity: NodeIdentity, dialer: &Dialer, config: &ClientConfig) -> Self {
        let new_connection = |_| {
            let node = Some((identity.region.clone(), identity.name.clone()));
            PooledConnection {
                channel: dialer.create_channel(&identity.address, node),
                pipeline: Mutex::new(None),
            }
        };
        let connections = (0..config.streams_per_node).map(new_connection).collect();
        let pipeline_limits = PipelineLimits {
            in_flight_requests_max: config.in_flight_max,
            send_queue_bytes_max: config.queue_bytes_max,
            request_bytes_max: config.call_bytes_max,
            requests_per_batch_max: config.batch_calls_max,
            batch_bytes_max: config.batch_bytes_max,
        };
        Self {
            identity,
            health: NodeHealth::default(),
            pipeline_limits,
            response_bytes_max: config.message_bytes_max,
            connect_timeout: Duration::from_millis(config.connect_timeout_ms.into()),
            connections,
            next_connection_index: AtomicUsize::new(0),
        }
    }

    /// Returns the next multiplexed request stream (pipeline) to the node, in round-robin order. Opens a new
    /// stream if the chosen connection has no open one.
    pub(super) fn next_pipeline(&self) -> Option<Arc<PipelineHandle>> {
        let index =
            self.next_connection_index.fetch_add(1, Ordering::Relaxed).checked_rem(self.connections.len())?;
        let connection = self.connections.get(index)?;
        let mut current = connection.pipeline.lock();
        if let Some(pipeline) = current.as_ref().filter(|pipeline| !pipeline.is_closed()) {
            return Some(Arc::clone(pipeline));
        }
        let pipeline = Pipeline::new(self.pipeline_limits);
        runtime::spawn(run_pipeline(
            connection.channel.clone(),
            Arc::clone(&pipeline),
            self.response_bytes_max,
        ));
        let open_deadline = runtime::now() + self.connect_timeout;
        Some(Arc::clone(current.insert(Arc::new(PipelineHandle { pipeline, open_deadline }))))
    }

    /// Replaces a URL's streams to the node that `failed` leads to. Load balancers leave open connections where they
    /// are, so the client would otherwise keep using that node.
    pub(super) fn rebalance(&self, failed: &Arc<PipelineHandle>) {
        let incarnation = failed.node_incarnation();
        let shares_failure = |current: &Arc<PipelineHandle>| match incarnation {
            Some(_) => current.node_incarnation() == incarnation,
            // Without TLS, connecting to a frozen node succeeds, so the connect timeout must also cover the stream.
            None => Arc::ptr_eq(current, failed) && runtime::now() >= failed.open_deadline,
        };
        for connection in &self.connections {
            if let Channel::Url(channel) = &connection.channel {
                connection.pipeline.lock().take_if(|current| shares_failure(current) && channel.reconnect());
            }
        }
    }

    /// Returns the total number of responses received on the node's current streams.
    pub(super) fn response_count(&self) -> u64 {
        let pipelines = self.connections.iter().filter_map(|connection| connection.pipeline.lock().clone());
        pipelines.map(|pipeline| pipeline.received_response_count()).sum()
    }

    /// Returns a channel to the node for unary requests, which are not sent over the multiplexed request
    /// streams.
    pub(super) fn unary_channel(&self) -> Option<Channel> {
        Some(self.connections.first()?.channel.clone())
    }
}

/// Returns a number that differs between the nodes of a cluster, and between the runs of one node. A write is
/// retried only on a stream with the same number, because only that process remembers its idempotency key.
fn identify_incarnation(headers: &MetadataMap, may_be_balanced: bool) -> Option<u64> {
    static NEXT_UNIDENTIFIED: AtomicU64 = AtomicU64::new(1 << 63);
    let number = |name: &str| headers.get(name)?.to_str().ok()?.parse::<u32>().ok().map(u64::from);
    match (number(metadata::REPLICA_ID), number(metadata::INCARNATION)) {
        (Some(replica), Some(incarnation)) => Some((replica << 32) | incarnation),
        // Older releases send no replica ID, and two nodes can have the same incarnation.
        _ if may_be_balanced => Some(NEXT_UNIDENTIFIED.fetch_add(1, Ordering::Relaxed)),
        (_, incarnation) => incarnation,
    }
}

/// Runs a pipeline's gRPC stream until it ends, and then fails the requests that have no response yet.
async fn run_pipeline(channel: Channel, pipeline: Arc<Pipeline>, message_bytes_max: usize) {
    let received = tokio::select! {
        received = receive_responses(channel, &pipeline, message_bytes_max) => received,
        () = pipeline.wait_until_closed() => return,
    };
    match received {
        Ok(()) => pipeline.close_and_fail_as_not_executed(Error::unavailable("the node closed the stream")),
        Err(status) => pipeline.abort(from_stream_failure(&status)),
    }
}

/// Opens a pipeline's gRPC stream, and dispatches responses to their callers until the node ends the stream.
async fn receive_responses(
    channel: Channel,
    pipeline: &Arc<Pipeline>,
    message_bytes_max: usize,
) -> Result<(), Status> {
    let may_be_balanced = matches!(channel, Channel::Url(_));
    let mut client = SessionServiceClient::new(channel).max_decoding_message_size(message_bytes_max);
    let (outgoing, opened) = OutgoingBatches::new(Arc::clone(pipeline));
    let response = client.pipeline(outgoing).await?;
    pipeline.set_node_incarnation(identify_incarnation(response.metadata(), may_be_balanced));
    let mut responses = response.into_inner();
    // Allow requests to be sent only now, after `set_node_incarnation` has removed those meant for an earlier
    // incarnation. If this fails, the stream is already broken, and the next read reports that.
    let _ = opened.send(());
    while let Some(response) = responses.message().await? {
        pipeline.dispatch_responses(response);
    }
    // A broken connection can look like the end of the stream, but it has no trailers. The difference
    // matters, because only a clean end proves that unanswered requests were not executed.
    let trailers = responses.trailers().await?;
    trailers.map(drop).ok_or_else(|| Status::unavailable("the stream ended without a status"))
}
