//! The handler interface and the errors for client requests that are forwarded to another node.

use futures::stream::BoxStream;
use sojourn_model::session::ReplicaId;
use sojourn_proto::session::v1::{PipelineRequest, PipelineResponse};
use tonic::Status;

/// Handles client requests that another node has forwarded. The handler must not forward them again.
pub trait ForwardHandler: Send + Sync + 'static {
    /// Handles a stream of requests that another node has forwarded, and returns their responses in any
    /// order. `opens_sealed_ids` is always true, because every peer decrypts the session IDs in responses.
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
