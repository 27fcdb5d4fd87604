//! Forwards requests for Redis keys to the node that owns the key's partition.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{BoxStream, FuturesUnordered, Stream, StreamExt};
use sojourn_model::session::ReplicaId;
use sojourn_proto::replication::v1 as pb;
use sojourn_proto::replication::v1::replication_service_client::ReplicationServiceClient;
use tokio::sync::mpsc;
use tonic::transport::Channel;
use tonic::{Response, Status, Streaming};

use super::request_stream::{StreamingRpc, batch_for_messages};
use super::{Replication, ReplicationContext};
use crate::forward::ForwardError;

/// Handles the Redis key requests that other nodes forward to this node because it commits the writes for
/// those keys.
pub trait RedisKeyRequestHandler: Send + Sync + 'static {
    /// Serves a Redis request that another node has forwarded, because this node is responsible for writes to
    /// the request's keys.
    fn handle_key_request(self: Arc<Self>, request: pb::KeyRequest) -> BoxFuture<'static, pb::KeyResponse>;
}

/// A marker type for the `Keys` RPC, which forwards requests for Redis keys to another node.
pub(super) struct RedisKeysRpc;

impl StreamingRpc for RedisKeysRpc {
    type Request = pb::KeyRequest;
    type Response = pb::KeyResponse;
    type Responses = pb::KeyResponses;

    fn set_request_id(request: &mut pb::KeyRequest, id: u64) {
        request.id = id;
    }

    // A key request that finds no room is retried until its deadline.
    fn may_use_logout_reserve(_: &pb::KeyRequest) -> bool {
        false
    }

    // The request may release locks, or be one part of a commit whose other parts are applied.
    fn is_needed_without_caller(_: &pb::KeyRequest) -> bool {
        true
    }

    fn unpack_response_batch(message: pb::KeyResponses) -> impl Iterator<Item = (u64, pb::KeyResponse)> {
        message.responses.into_iter().map(|response| (response.id, response))
    }

    fn open_stream(
        channel: Channel,
        message_bytes_max: usize,
        batches: impl Stream<Item = Vec<pb::KeyRequest>> + Send + 'static,
    ) -> BoxFuture<'static, Result<Response<Streaming<pb::KeyResponses>>, Status>> {
        let mut client = ReplicationServiceClient::new(channel).max_decoding_message_size(message_bytes_max);
        let messages = batches.map(|requests| pb::KeyRequests { requests });
        Box::pin(async move { client.keys(messages).await })
    }
}

impl Replication {
    /// Sends a Redis key request to node `to`, which does not forward it again.
    pub async fn send_redis_key_request(
        &self,
        to: ReplicaId,
        request: pb::KeyRequest,
        timeout: Duration,
    ) -> Result<pb::KeyResponse, ForwardError> {
        self.context.redis_key_request_streams.send_request(&self.context, to, request, timeout).await
    }

    /// Sets the handler for incoming Redis key requests. Replication keeps only a weak reference to the
    /// handler.
    pub fn set_redis_key_request_handler(&self, handler: &Arc<impl RedisKeyRequestHandler>) {
        let handler: Arc<dyn RedisKeyRequestHandler> = handler.clone();
        self.context.redis_key_request_handler.get_or_init(|| Arc::downgrade(&handler));
    }
}

impl ReplicationContext {
    /// Handles a stream of Redis key requests, and returns the stream of responses.
    ///
    /// At shutdown, the response stream ends only after every accepted request has a response. The sender
    /// therefore knows that the requests without a response did not run.
    pub(super) fn serve_redis_key_requests(
        &self,
        mut messages: Streaming<pb::KeyRequests>,
    ) -> Result<BoxStream<'static, Result<pb::KeyResponses, Status>>, Status> {
        let handler = self.redis_key_request_handler.get().and_then(std::sync::Weak::upgrade);
        let handler = handler.ok_or_else(|| Status::unavailable("this node is starting or shutting down"))?;
        // An unbounded channel is safe, because the sender's `replication.forward_bytes_max` limits the
        // requests in flight.
        let (responses, queue) = mpsc::unbounded_channel();
        let stopping = self.shutdown_token.child_token();
        self.spawn("replication.keys", async move {
            let mut running = FuturesUnordered::new();
            let mut is_open = true;
            while is_open || !running.is_empty() {
                tokio::select! {
                    biased;
                    // A request runs to completion even if the sender has disconnected, so that it releases
                    // its locks.
                    Some(response) = running.next() => drop(responses.send(response)),
                    () = stopping.cancelled(), if is_open => is_open = false,
                    message = messages.message(), if is_open => match message {
                        Ok(Some(message)) => {
                            running.extend(message.requests.into_iter().map(|request| handler.clone().handle_key_request(request)));
                        }
                        Ok(None) | Err(_) => is_open = false,
                    },
                }
            }
        });
        Ok(batch_for_messages(queue, Some).map(|responses| Ok(pb::KeyResponses { responses })).boxed())
    }
}
