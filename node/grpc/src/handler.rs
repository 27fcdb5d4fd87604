//! The state that all gRPC services share, and the steps of a session request: decode, authorize, attempt or
//! resume, and encode.

use std::sync::Arc;
use std::time::Duration;

use sojourn_base::telemetry::{RequestMethod, TraceSampler};
use sojourn_base::transport::LogoutTasks;
use sojourn_membership::internal::{ClusterRecord, MinorityPolicy};
use sojourn_model::session::{DecodeError, Key};
use sojourn_proto::session::v1::pipeline_call::Call;
use sojourn_proto::session::v1::pipeline_reply::Reply;
use sojourn_replication::Replication;
use sojourn_service::access::AccessControl;
use sojourn_service::coordinator::{AttemptError, LiveSessionRecord, RequestCoordinator};
use sojourn_service::internal::IdOptions;
use sojourn_service::internal::readiness::ReadinessMonitor;
use sojourn_service::service::{
    BatchRead, RequestPermit, RequestSource, RequestWaitReason, SessionRequest, SessionRequestService,
};
use tracing::Span;

use super::convert::{self, DecodedRequest};
use super::settings::SettingsMonitor;

/// Handles requests on behalf of all gRPC services, using the node components that they share.
pub(super) struct RequestHandler {
    pub(super) request_service: Arc<SessionRequestService>,
    /// Reads and writes sessions without checking access rights. The gRPC services use it directly only for
    /// status, for metrics, and for requests that `request_service` has already authorized.
    pub(super) coordinator: Arc<RequestCoordinator>,
    pub(super) replication: Arc<Replication>,
    pub(super) readiness: Arc<ReadinessMonitor>,
    pub(super) settings: Arc<SettingsMonitor>,
    pub(super) pipeline_logouts: LogoutTasks,
    pub(super) message_bytes_max: usize,
    pub(super) trace_sampler: TraceSampler,
    /// The number of CPU cores available to the process, or 0 if unknown.
    pub(super) cpu_cores: u32,
    pub(super) cluster_record: tokio::sync::watch::Receiver<ClusterRecord>,
    pub(super) configured_minority: Option<MinorityPolicy>,
    pub(super) access_control: Arc<AccessControl>,
}

/// The result of trying to complete a request synchronously, without waiting for the disk or for other nodes.
#[allow(clippy::large_enum_variant, reason = "it is matched at once, and a box would cost an allocation")]
pub(super) enum FirstAttemptOutcome<R> {
    /// The request was a read that was served from memory. Contains the value that the `encode_read` callback
    /// of `start_request` returned.
    CompletedRead(R),
    CompletedWithReply(Reply),
    NeedsAsyncCompletion(PendingRequest),
}

/// A request that could not complete synchronously.
#[allow(clippy::large_enum_variant, reason = "it moves into a boxed future")]
pub(super) enum PendingRequest {
    SingleSession(SessionRequest, IdOptions, RequestWaitReason),
    BatchRead(BatchRead),
}

impl RequestHandler {
    /// Returns the limits for a `Pipeline` stream: the target size of a response message in bytes, and the
    /// maximum number of requests in flight.
    pub(super) fn pipeline_size_and_request_limits(&self) -> (usize, usize) {
        let config = &self.coordinator.config;
        (config.pipeline_message_bytes, config.pipeline_calls_max)
    }

    /// Returns this node's replica ID, for use in responses.
    pub(super) fn replica_id(&self) -> u32 {
        self.request_service.replica_id()
    }

    /// Creates the tracing span for a request. The span joins the client's trace if `traceparent` identifies
    /// one.
    pub(super) fn request_span(&self, method: RequestMethod, traceparent: &str) -> Span {
        self.trace_sampler.create_request_span(method.name(), traceparent, &self.coordinator.env.rng)
    }

    /// Decodes a request and tries to complete it without waiting. If it must wait, the caller passes it to
    /// `finish_request`. `encode_read` encodes the result of a read that is served from memory.
    pub(super) fn start_request<R>(
        &self,
        permit: &RequestPermit<'_>,
        call: Call,
        origin: RequestSource,
        encode_read: impl FnOnce(LiveSessionRecord<'_>, &[u8], &Key) -> Result<R, DecodeError>,
    ) -> FirstAttemptOutcome<R> {
        let id_options = IdOptions::from_call(&call);
        let request = match convert::decode_request(call, origin) {
            DecodedRequest::SingleSession(request) => request,
            DecodedRequest::BatchRead(batch) => {
                return FirstAttemptOutcome::NeedsAsyncCompletion(PendingRequest::BatchRead(batch));
            }
        };
        match self.request_service.attempt_request(permit, &request, encode_read) {
            Ok(response) => convert::match_read_or_other_response(
                response,
                FirstAttemptOutcome::CompletedRead,
                FirstAttemptOutcome::CompletedWithReply,
            ),
            Err(AttemptError::Failed(failure)) => {
                FirstAttemptOutcome::CompletedWithReply(convert::error_reply(failure))
            }
            Err(AttemptError::MustWait(wait)) => FirstAttemptOutcome::NeedsAsyncCompletion(
                PendingRequest::SingleSession(request, id_options, wait),
            ),
        }
    }

    /// Completes a request that `start_request` could not complete synchronously.
    pub(super) async fn finish_request(
        &self,
        permit: &RequestPermit<'_>,
        pending: PendingRequest,
        timeout: Option<Duration>,
    ) -> Reply {
        let reply = match pending {
            PendingRequest::SingleSession(request, id_options, wait) => self
                .request_service
                .resume_request_with(permit, request, id_options, wait, timeout)
                .await
                .map(convert::encode_reply),
            PendingRequest::BatchRead(batch) => {
                let results = Box::pin(self.request_service.read_batch_within(
                    permit,
                    batch,
                    self.message_bytes_max,
                    timeout,
                ))
                .await;
                results.map(|results| convert::encode_batch_reply(results, self.message_bytes_max))
            }
        };
        reply.unwrap_or_else(convert::error_reply)
    }
}
