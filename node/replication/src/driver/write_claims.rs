//! Carries claims on idempotency keys between the replicas of a region. The request service has the rules.

use std::pin::pin;
use std::sync::Arc;

use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, FuturesUnordered, Stream, StreamExt};
use sojourn_model::session::ReplicaId;
use sojourn_proto::cluster::v1::InSyncState;
use sojourn_proto::replication::v1 as pb;
use sojourn_proto::replication::v1::write_claim_service_client::WriteClaimServiceClient;
use sojourn_proto::replication::v1::write_claim_service_server::{
    WriteClaimService, WriteClaimServiceServer,
};
use tokio::sync::mpsc;
use tonic::transport::Channel;
use tonic::{Request, Response, Status, Streaming};

use super::request_stream::StreamingRpc;
use super::service::peer_identity;
use super::{Replication, ReplicationContext};

/// The number of unsent response messages at which a stream stops reading requests.
const QUEUED_RESPONSE_MESSAGES_MAX: usize = 64;
/// The number of unfinished notices at which a stream stops reading requests.
const UNFINISHED_NOTICES_MAX: usize = 8_192;

/// Records the claims of other nodes.
pub trait WriteClaimHandler: Send + Sync + 'static {
    /// Handles one request. A peer's requests are passed in the order in which it sent them.
    fn handle_claim_request(self: Arc<Self>, request: pb::ClaimRequest) -> HandledClaimRequest;
}

/// What remains to be done for a request.
pub enum HandledClaimRequest {
    /// Nothing remains.
    Done,
    /// The sender is waiting for this response.
    Respond(pb::ClaimResponse),
    /// The request is a notice, which this future finishes within a bounded time.
    FinishLater(BoxFuture<'static, ()>),
}

/// A marker type for the `Claim` RPC.
pub(super) struct WriteClaimRpc;

impl StreamingRpc for WriteClaimRpc {
    type Request = pb::ClaimRequest;
    type Response = pb::ClaimResponse;
    type Responses = pb::ClaimResponses;

    fn set_request_id(request: &mut pb::ClaimRequest, id: u64) {
        request.id = id;
    }

    fn may_use_logout_reserve(_: &pb::ClaimRequest) -> bool {
        false
    }

    // Notices never have a caller, and a claim that arrives late still stops a later duplicate.
    fn is_needed_without_caller(_: &pb::ClaimRequest) -> bool {
        true
    }

    fn unpack_response_batch(message: pb::ClaimResponses) -> impl Iterator<Item = (u64, pb::ClaimResponse)> {
        message.responses.into_iter().map(|response| (response.id, response))
    }

    fn open_stream(
        channel: Channel,
        message_bytes_max: usize,
        batches: impl Stream<Item = Vec<pb::ClaimRequest>> + Send + 'static,
    ) -> BoxFuture<'static, Result<Response<Streaming<pb::ClaimResponses>>, Status>> {
        let mut client = WriteClaimServiceClient::new(channel).max_decoding_message_size(message_bytes_max);
        let messages = batches.map(|requests| pb::ClaimRequests { requests });
        Box::pin(async move { client.claim(messages).await })
    }
}

impl Replication {
    /// Sends a claim or a flush. Returns `None` if `peer` has no link or does not respond in time.
    #[doc(hidden)]
    pub async fn send_write_claim(
        &self,
        peer: ReplicaId,
        claim: pb::ClaimRequest,
    ) -> Option<pb::ClaimResponse> {
        let context = &self.context;
        if !self.has_open_link(peer) || self.is_suspected_down(peer) {
            return None;
        }
        let timeout = self.failure_suspicion_timeout(peer);
        // The request outlives the wait. Dropping it first would start a health check that is not backdated,
        // and further claims would wait for this peer too.
        let mut request = pin!(context.write_claim_streams.send_request(context, peer, claim, 2 * timeout));
        let response = tokio::time::timeout(timeout, &mut request).await;
        response.inspect_err(|_| self.mark_suspected_down(peer)).ok()?.ok()
    }

    /// Unstable. Returns whether this node serves in an in-sync set that lacks `peer`, whose leases have expired. An
    /// isolated node evicts its neighbors too, but then does not serve.
    #[doc(hidden)]
    #[must_use]
    pub fn serves_without(&self, peer: ReplicaId) -> bool {
        let is_evicted = {
            let status = self.context.in_sync_status_sender.borrow();
            matches!(status.state(), InSyncState::Member | InSyncState::ServingAsMinority)
                && !status.member_replica_ids.contains(&peer.0.into())
        };
        is_evicted && !self.context.state.lock().core.in_sync().has_outstanding_lease()
    }

    /// Reports the outcome of a claim to `peer`, without waiting. The notice is lost if the peer is unreachable.
    #[doc(hidden)]
    pub fn send_write_claim_notice(&self, peer: ReplicaId, notice: pb::ClaimRequest) {
        let context = &self.context;
        if !self.has_open_link(peer) {
            return;
        }
        // If this node crashes before the peer has the write too, retries cannot learn the outcome.
        if notice.action() == pb::ClaimAction::Applied {
            context.partition_ownership.replicate_now_notifier.notify_one();
        }
        if let Err(error) = context.write_claim_streams.send_notice(context, peer, notice) {
            sojourn_base::debug!(%error, "cannot report the outcome of a write claim");
        }
    }

    /// Creates the gRPC service that passes the claims of other nodes to `handler`.
    #[doc(hidden)]
    #[must_use]
    pub fn write_claim_service(
        &self,
        handler: Arc<dyn WriteClaimHandler>,
    ) -> WriteClaimServiceServer<impl WriteClaimService + use<>> {
        WriteClaimServiceServer::new(WriteClaimRpcHandler { context: self.context.clone(), handler })
    }
}

struct WriteClaimRpcHandler {
    context: Arc<ReplicationContext>,
    handler: Arc<dyn WriteClaimHandler>,
}

#[async_trait::async_trait]
impl WriteClaimService for WriteClaimRpcHandler {
    type ClaimStream = BoxStream<'static, Result<pb::ClaimResponses, Status>>;

    async fn claim(
        &self,
        request: Request<Streaming<pb::ClaimRequests>>,
    ) -> Result<Response<Self::ClaimStream>, Status> {
        self.context.authorize_certificate(&peer_identity(&request)?)?;
        let (sender, mut queue) = mpsc::channel(QUEUED_RESPONSE_MESSAGES_MAX);
        let serve = serve_claims(self.handler.clone(), request.into_inner(), sender);
        let stopping = self.context.shutdown_token.child_token();
        // Unlike the response stream, a task still reads the last notices of a peer that has crashed.
        self.context.spawn("replication.claims", async move {
            stopping.run_until_cancelled(serve).await;
        });
        Ok(Response::new(stream::poll_fn(move |cx| queue.poll_recv(cx)).map(Ok).boxed()))
    }
}

async fn serve_claims(
    handler: Arc<dyn WriteClaimHandler>,
    mut messages: Streaming<pb::ClaimRequests>,
    sender: mpsc::Sender<pb::ClaimResponses>,
) {
    let mut unfinished = FuturesUnordered::new();
    loop {
        let message = tokio::select! {
            biased;
            Some(()) = unfinished.next() => continue,
            message = messages.message(), if unfinished.len() < UNFINISHED_NOTICES_MAX => message,
        };
        let Ok(Some(message)) = message else { break };
        let mut responses = Vec::new();
        for request in message.requests {
            match handler.clone().handle_claim_request(request) {
                HandledClaimRequest::Done => {}
                HandledClaimRequest::Respond(response) => responses.push(response),
                HandledClaimRequest::FinishLater(notice) => unfinished.push(notice),
            }
        }
        if !responses.is_empty() {
            // An error only means that the peer has disconnected.
            let _ = sender.send(pb::ClaimResponses { responses }).await;
        }
    }
    unfinished.collect().await
}
