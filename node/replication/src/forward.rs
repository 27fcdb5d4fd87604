//! Forwards client requests to a node that stores the session. Requests to one node share a single stream.

use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use sojourn_base::telemetry::traces;
use sojourn_model::session::ReplicaId;
use sojourn_proto::replication::v1::replication_service_client::ReplicationServiceClient;
use sojourn_proto::session::v1::pipeline_call::Call;
use sojourn_proto::session::v1::pipeline_reply::Reply;
use sojourn_proto::session::v1::{PipelineCall, PipelineReply, PipelineRequest, PipelineResponse};
use tokio::sync::mpsc;
use tonic::transport::Channel;
use tonic::{Response, Status, Streaming};

use super::driver::Replication;
use super::request_stream::{BatchingStream, StreamingRpc};

/// Handles client requests that another node has forwarded. The handler must not forward them again.
pub trait ForwardHandler: Send + Sync + 'static {
    /// Handles a stream of forwarded requests and returns their responses, in any order. `opens_sealed_ids`
    /// is true if the forwarding node can decrypt encrypted session IDs.
    fn answer(
        &self,
        calls: BoxStream<'static, Result<PipelineRequest, Status>>,
        opens_sealed_ids: bool,
    ) -> BoxStream<'static, Result<PipelineResponse, Status>>;
}

/// An error from forwarding a request to another node.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ForwardError {
    /// The target node is currently unreachable. The request did not run, so it is safe to retry on another
    /// node.
    #[error("replica {0} is unreachable")]
    Unreachable(ReplicaId),
    /// Too many bytes are in flight to the target node. The request was not sent.
    #[error("too many requests are in flight to replica {0}")]
    Overloaded(ReplicaId),
    /// The stream broke before the response arrived. A write may or may not have been applied.
    #[error("the connection to replica {0} was lost while the request was in flight")]
    Broken(ReplicaId),
    /// The request timed out. A write may or may not have been applied.
    #[error("replica {replica} did not respond within {timeout_ms} ms")]
    Slow {
        /// The replica that did not respond.
        replica: ReplicaId,
        /// The timeout that expired, in milliseconds.
        timeout_ms: u64,
    },
}

impl ForwardError {
    /// Returns whether the request certainly did not run. If so, even a write is safe to retry on another
    /// node.
    #[must_use]
    pub fn is_safe_to_retry(&self) -> bool {
        matches!(self, Self::Unreachable(_) | Self::Overloaded(_))
    }
}

/// Selects the `Forward` RPC, which forwards gRPC clients' requests to another node.
pub(super) struct ForwardRpc;

impl StreamingRpc for ForwardRpc {
    type Request = PipelineCall;
    type Response = Reply;
    type Responses = PipelineResponse;

    fn set_request_id(call: &mut PipelineCall, id: u64) {
        call.id = id;
    }

    fn split_responses(message: PipelineResponse) -> impl Iterator<Item = (u64, Reply)> {
        message.replies.into_iter().filter_map(|PipelineReply { id, reply }| Some((id, reply?)))
    }

    fn open_stream(
        mut client: ReplicationServiceClient<Channel>,
        queue: mpsc::UnboundedReceiver<PipelineCall>,
    ) -> BoxFuture<'static, Result<Response<Streaming<PipelineResponse>>, Status>> {
        let messages = BatchingStream { queue, build_message: |calls| PipelineRequest { calls } };
        Box::pin(async move { client.forward(messages).await })
    }
}

impl Replication {
    /// Returns whether `replica` can decrypt encrypted session IDs in forwarded requests. Returns `false` if
    /// this node has no open link to `replica`.
    #[must_use]
    pub fn peer_supports_encrypted_session_ids(&self, replica: ReplicaId) -> bool {
        self.context.peer_supports_encrypted_session_ids(replica)
    }

    /// Forwards a client request to node `to`, which does not forward it again.
    ///
    /// # Errors
    /// Returns a `ForwardError`, which shows whether the request may have run. If the request itself fails on
    /// the other node, the result is `Ok(Reply::Error)`.
    pub async fn forward(&self, to: ReplicaId, call: Call, timeout: Duration) -> Result<Reply, ForwardError> {
        let timeout_ms = u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX);
        let traceparent = traces::current_traceparent().map_or_else(String::new, |trace| trace.to_string());
        // The stream assigns the real request ID.
        let call = PipelineCall { id: 0, timeout_ms, call: Some(call), traceparent };
        let reply =
            self.context.forwarded_request_streams.send_request(&self.context, to, call, timeout).await?;
        self.context.record_peer_responded(to);
        Ok(reply)
    }
}

impl Replication {
    #[deprecated(note = "renamed to `peer_supports_encrypted_session_ids`")]
    #[doc(hidden)]
    pub fn opens_sealed_ids(&self, replica: ReplicaId) -> bool {
        self.peer_supports_encrypted_session_ids(replica)
    }
}

impl ForwardError {
    #[deprecated(note = "renamed to `is_safe_to_retry`")]
    #[doc(hidden)]
    pub fn is_unsent(&self) -> bool {
        self.is_safe_to_retry()
    }
}
