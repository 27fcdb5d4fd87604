//! Implements `sojourn.session.v1.SessionService`. Unary and pipelined requests share the same handler.

use std::sync::Arc;

use sojourn_model::session::Key;
use sojourn_proto::metadata;
use sojourn_proto::session::v1 as pb;
use sojourn_proto::session::v1::pipeline_call::Call;
use sojourn_proto::session::v1::pipeline_reply::Reply;
use sojourn_proto::session::v1::session_service_server::SessionService;
use sojourn_service::access::Caller;
use sojourn_service::coordinator::{LiveSessionRecord, ReadResult};
use sojourn_service::service::RequestSource;
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status, Streaming};
use tracing::Instrument;

use super::convert;
use super::handler::{FirstAttemptOutcome, RequestHandler};
use super::pipeline::{PipelineResponseStream, ResponseBatch, UnencodedResponseBatch};
use super::status::{self, Failure, Reason};
use super::stream_shutdown::StreamShutdown;
use super::timeout::request_timeout;

/// The implementation of the gRPC `SessionService`.
#[derive(Clone)]
pub(super) struct SessionServiceImpl {
    handler: Arc<RequestHandler>,
    stream_shutdown: StreamShutdown,
}

impl SessionServiceImpl {
    #[must_use]
    pub(super) fn new(handler: Arc<RequestHandler>, stream_shutdown: StreamShutdown) -> Self {
        Self { handler, stream_shutdown }
    }

    /// Serves a `Pipeline` request stream. `R` determines how the responses are encoded.
    pub(super) fn serve_pipeline<R: ResponseBatch>(
        &self,
        request: Request<Streaming<pb::PipelineRequest>>,
    ) -> Result<Response<PipelineResponseStream<Streaming<pb::PipelineRequest>, R>>, Status> {
        let caller = self.handler.identify_caller(request.extensions())?;
        let meter = request.extensions().get().cloned();
        let handler = self.handler.clone();
        let requests = request.into_inner();
        let mut responses = PipelineResponseStream::new(
            handler,
            RequestSource::Client,
            caller,
            requests,
            &self.stream_shutdown,
        );
        responses.memory_meter = meter;
        let mut response = Response::new(responses);
        let incarnation = self.handler.coordinator.engine.origin().incarnation;
        response.metadata_mut().insert(metadata::INCARNATION, incarnation.into());
        let router = &self.handler.coordinator.router;
        response.metadata_mut().insert(metadata::REPLICA_ID, router.local_replica().0.into());
        if let Ok(region) = router.local_region().parse() {
            response.metadata_mut().insert(metadata::REGION, region);
        }
        Ok(response)
    }

    async fn serve_unary_request(
        &self,
        metadata: &MetadataMap,
        caller: &Caller,
        mut call: Call,
    ) -> Result<Reply, Status> {
        let timeout = request_timeout(metadata)?;
        let traceparent = metadata.get("traceparent").and_then(|value| value.to_str().ok());
        let handler = &self.handler;
        let (method, namespace) = convert::take_method_and_namespace(&mut call);
        let span = handler.request_span(method, traceparent.unwrap_or_default());
        let permit = span.in_scope(|| handler.request_service.acquire_permit(caller, method, &namespace));
        let permit = permit.map_err(Failure::into_status)?;
        let encode_read = |record: LiveSessionRecord<'_>, token: &[u8], key: &Key| {
            Ok(convert::encode_get_response(
                ReadResult::from_record(record, token)?,
                key,
                handler.replica_id(),
            ))
        };
        let reply = match span
            .in_scope(|| handler.start_request(&permit, call, RequestSource::Client, encode_read))
        {
            FirstAttemptOutcome::CompletedRead(response) => Reply::Get(response),
            FirstAttemptOutcome::CompletedWithReply(reply) => reply,
            FirstAttemptOutcome::NeedsAsyncCompletion(pending) => {
                Box::pin(handler.finish_request(&permit, pending, timeout).instrument(span)).await
            }
        };
        match reply {
            Reply::Error(error) => Err(status::to_grpc_status(error)),
            reply => Ok(reply),
        }
    }
}

/// Implements `SessionService`, generating the unary methods, which differ only in their message types.
macro_rules! unary {
    ($($method:ident: $request:ident -> $response:ident as $variant:ident;)*) => {
        #[tonic::async_trait]
        impl SessionService for SessionServiceImpl {
            type PipelineStream = PipelineResponseStream<Streaming<pb::PipelineRequest>, UnencodedResponseBatch>;

            $(async fn $method(
                &self,
                request: Request<pb::$request>,
            ) -> Result<Response<pb::$response>, Status> {
                let (metadata, extensions, message) = request.into_parts();
                let caller = self.handler.identify_caller(&extensions)?;
                match self.serve_unary_request(&metadata, &caller, Call::$variant(message)).await? {
                    Reply::$variant(response) => Ok(Response::new(response)),
                    _ => Err(Failure::new(Reason::Internal, "unexpected response type").into_status()),
                }
            })*

            async fn pipeline(
                &self,
                request: Request<Streaming<pb::PipelineRequest>>,
            ) -> Result<Response<Self::PipelineStream>, Status> {
                self.serve_pipeline(request)
            }
        }
    };
}

unary! {
    create: CreateRequest -> CreateResponse as Create;
    get: GetRequest -> GetResponse as Get;
    update: UpdateRequest -> UpdateResponse as Update;
    touch: TouchRequest -> TouchResponse as Touch;
    rotate: RotateRequest -> RotateResponse as Rotate;
    revoke: RevokeRequest -> RevokeResponse as Revoke;
    receipt: ReceiptRequest -> ReceiptResponse as Receipt;
    batch_get: BatchGetRequest -> BatchGetResponse as BatchGet;
}
