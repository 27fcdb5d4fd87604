//! Sends forwarded client requests to a node that stores the session. Requests to one node share a single
//! stream.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{Stream, StreamExt};
use sojourn_base::telemetry::traces;
use sojourn_model::session::ReplicaId;
use sojourn_proto::replication::v1::replication_service_client::ReplicationServiceClient;
use sojourn_proto::session::v1::pipeline_call::Call;
use sojourn_proto::session::v1::pipeline_reply::Reply;
use sojourn_proto::session::v1::{PipelineCall, PipelineReply, PipelineRequest, PipelineResponse};
use tonic::transport::Channel;
use tonic::{Response, Status, Streaming};

use super::Replication;
use super::request_stream::StreamingRpc;
use crate::forward::ForwardError;

/// How long a peer's report of congestion remains valid.
const CONGESTION_REPORT_LIFETIME: Duration = Duration::from_millis(100);

pub(super) struct ForwardedReply {
    reply: Reply,
    is_peer_congested: bool,
}

/// A marker type for the `Forward` RPC, which forwards gRPC clients' requests to another node.
pub(super) struct ForwardRpc;

impl StreamingRpc for ForwardRpc {
    type Request = PipelineCall;
    type Response = ForwardedReply;
    type Responses = PipelineResponse;

    fn set_request_id(call: &mut PipelineCall, id: u64) {
        call.id = id;
    }

    fn may_use_logout_reserve(call: &PipelineCall) -> bool {
        matches!(call.call, Some(Call::Revoke(_)))
    }

    // A late logout is better than none.
    fn is_needed_without_caller(call: &PipelineCall) -> bool {
        Self::may_use_logout_reserve(call)
    }

    fn unpack_response_batch(message: PipelineResponse) -> impl Iterator<Item = (u64, ForwardedReply)> {
        let PipelineResponse { replies, congested } = message;
        replies.into_iter().filter_map(move |PipelineReply { id, reply }| {
            Some((id, ForwardedReply { reply: reply?, is_peer_congested: congested }))
        })
    }

    fn open_stream(
        channel: Channel,
        message_bytes_max: usize,
        batches: impl Stream<Item = Vec<PipelineCall>> + Send + 'static,
    ) -> BoxFuture<'static, Result<Response<Streaming<PipelineResponse>>, Status>> {
        let mut client = ReplicationServiceClient::new(channel).max_decoding_message_size(message_bytes_max);
        let messages = batches.map(|calls| PipelineRequest { calls });
        Box::pin(async move { client.forward(messages).await })
    }
}

impl Replication {
    /// Forwards a client request to node `to`, which does not forward it again.
    ///
    /// # Errors
    /// Returns a `ForwardError`, which shows whether the request may have run. If the request itself fails on
    /// the other node, the result is `Ok(Reply::Error)`.
    pub async fn forward(&self, to: ReplicaId, call: Call, timeout: Duration) -> Result<Reply, ForwardError> {
        let timeout_ms = u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX);
        let traceparent = traces::current_traceparent().map_or_else(String::new, |trace| trace.to_string());
        self.context.forwarded_request_count.fetch_add(1, Ordering::Relaxed);
        // The stream assigns the real request ID.
        let call = PipelineCall { id: 0, timeout_ms, call: Some(call), traceparent };
        let ForwardedReply { reply, is_peer_congested } =
            self.context.forwarded_request_streams.send_request(&self.context, to, call, timeout).await?;
        self.context.record_peer_responded(to);
        if is_peer_congested {
            let until = self.context.env.clock.monotonic() + CONGESTION_REPORT_LIFETIME;
            let until_us = u64::try_from(until.as_micros()).unwrap_or(u64::MAX);
            self.context.forwarding_congested_until_us.store(until_us, Ordering::Relaxed);
        }
        Ok(reply)
    }

    /// Unstable. Returns how often [`Self::forward`] has been called.
    #[doc(hidden)]
    #[must_use]
    pub fn forwarded_request_count(&self) -> u64 {
        self.context.forwarded_request_count.load(Ordering::Relaxed)
    }

    /// Returns whether a node to which this one forwards requests has just reported congestion. `now` is the
    /// monotonic time.
    #[must_use]
    pub fn is_forwarding_congested(&self, now: Duration) -> bool {
        now < Duration::from_micros(self.context.forwarding_congested_until_us.load(Ordering::Relaxed))
    }
}
