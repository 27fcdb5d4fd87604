//! Passing client calls on to a node that holds the session, many on one stream.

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
use super::lane::{Batches, Method};

/// Answers calls that another node has passed on. They must not be passed on again.
pub trait ForwardHandler: Send + Sync + 'static {
    /// The answers to a stream of calls, in any order. `opens_sealed_ids` tells it of the node that calls.
    fn answer(
        &self,
        calls: BoxStream<'static, Result<PipelineRequest, Status>>,
        opens_sealed_ids: bool,
    ) -> BoxStream<'static, Result<PipelineResponse, Status>>;
}

/// A call could not be passed on.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ForwardError {
    /// There is no link to that node now. Nothing was sent: another node may be asked.
    #[error("replica {0} is unreachable")]
    Unreachable(ReplicaId),
    /// Too much is under way to that node. Nothing was sent.
    #[error("too many requests are in flight to replica {0}")]
    Overloaded(ReplicaId),
    /// The stream broke; a write may or may not have happened.
    #[error("the connection to replica {0} was lost while the request was in flight")]
    Broken(ReplicaId),
    /// No answer in time; a write may or may not have happened.
    #[error("replica {replica} did not respond within {timeout_ms} ms")]
    Slow {
        /// Who was asked.
        replica: ReplicaId,
        /// How long it had.
        timeout_ms: u64,
    },
}

impl ForwardError {
    /// The call was certainly not made, so another node may be asked even for a write.
    #[must_use]
    pub fn is_unsent(&self) -> bool {
        matches!(self, Self::Unreachable(_) | Self::Overloaded(_))
    }
}

pub(super) struct ForwardMethod;

impl Method for ForwardMethod {
    type Request = PipelineCall;
    type Response = Reply;
    type Responses = PipelineResponse;

    fn set_id(call: &mut PipelineCall, id: u64) {
        call.id = id;
    }

    fn split(message: PipelineResponse) -> impl Iterator<Item = (u64, Reply)> {
        message.replies.into_iter().filter_map(|PipelineReply { id, reply }| Some((id, reply?)))
    }

    fn open(
        mut client: ReplicationServiceClient<Channel>,
        queue: mpsc::UnboundedReceiver<PipelineCall>,
    ) -> BoxFuture<'static, Result<Response<Streaming<PipelineResponse>>, Status>> {
        let messages = Batches { queue, message: |calls| PipelineRequest { calls } };
        Box::pin(async move { client.forward(messages).await })
    }
}

impl Replication {
    /// Whether a node opens session ids that are sealed for nodes, as far as is known.
    #[must_use]
    pub fn opens_sealed_ids(&self, replica: ReplicaId) -> bool {
        self.shared.opens_sealed_ids(replica)
    }

    /// Passes a client's call on to another node, which does not pass it on again.
    ///
    /// # Errors
    /// Says whether the call may have been made; an answer that is an error of
    /// the call itself is `Ok(Reply::Error)`.
    pub async fn forward(&self, to: ReplicaId, call: Call, timeout: Duration) -> Result<Reply, ForwardError> {
        let timeout_ms = u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX);
        let traceparent = traces::current().map_or_else(String::new, |trace| trace.to_string());
        let call = PipelineCall { id: 0, timeout_ms, call: Some(call), traceparent };
        let reply = self.shared.forwards.send(&self.shared, to, call, timeout).await?;
        self.shared.note_response(to);
        Ok(reply)
    }
}
