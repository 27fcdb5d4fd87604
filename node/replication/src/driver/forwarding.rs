//! Sends forwarded client requests to a node that stores the session. Requests to one node share a single
//! stream.

use std::time::Duration;

use futures::future::BoxFuture;
use sojourn_base::telemetry::traces;
use sojourn_model::session::ReplicaId;
use sojourn_proto::replication::v1::replication_service_client::ReplicationServiceClient;
use sojourn_proto::session::v1::pipeline_call::Call;
use sojourn_proto::session::v1::pipeline_reply::Reply;
use sojourn_proto::session::v1::{PipelineCall, PipelineReply, PipelineRequest, PipelineResponse};
use tokio::sync::mpsc;
use tonic::transport::Channel;
use tonic::{Response, Status, Streaming};

use super::Replication;
use super::request_stream::{StreamingRpc, batch_into_messages};
use crate::forward::ForwardError;

/// A marker type for the `Forward` RPC, which forwards gRPC clients' requests to another node.
pub(super) struct ForwardRpc;

impl StreamingRpc for ForwardRpc {
    type Request = PipelineCall;
    type Response = Reply;
    type Responses = PipelineResponse;

    fn set_request_id(call: &mut PipelineCall, id: u64) {
        call.id = id;
    }

    fn unpack_response_batch(message: PipelineResponse) -> impl Iterator<Item = (u64, Reply)> {
        message.replies.into_iter().filter_map(|PipelineReply { id, reply }| Some((id, reply?)))
    }

    fn open_stream(
        mut client: ReplicationServiceClient<Channel>,
        queue: mpsc::UnboundedReceiver<PipelineCall>,
    ) -> BoxFuture<'static, Result<Response<Streaming<PipelineResponse>>, Status>> {
        let messages = batch_into_messages(queue, |calls| PipelineRequest { calls });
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
