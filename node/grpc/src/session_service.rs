//! Implements `sojourn.session.v1.SessionService`. Unary and pipelined requests share the same handler.

use std::sync::Arc;

use sojourn_model::session::Key;
use sojourn_proto::metadata;
use sojourn_proto::session::v1 as pb;
use sojourn_proto::session::v1::pipeline_call::Call;
use sojourn_proto::session::v1::pipeline_reply::Reply;
use sojourn_proto::session::v1::session_service_server::SessionService;
use sojourn_service::access::Caller;
use sojourn_service::coordinator::{LiveRecord, ReadAnswer};
use sojourn_service::service::Origin;
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status, Streaming};
use tracing::Instrument;

use super::convert;
use super::ending::Endings;
use super::handler::{Handler, Started};
use super::pipeline::{Answers, Plain, Replies};
use super::status::{self, Failure, Reason};
use super::timeout::timeout;

/// The implementation of the gRPC `SessionService`.
#[derive(Clone)]
pub(super) struct Sessions {
    handler: Arc<Handler>,
    endings: Endings,
}

impl Sessions {
    #[must_use]
    pub(super) fn new(handler: Arc<Handler>, endings: Endings) -> Self {
        Self { handler, endings }
    }

    /// Serves a `Pipeline` request stream. `R` determines how the responses are encoded.
    pub(super) fn answers<R: Replies>(
        &self,
        request: Request<Streaming<pb::PipelineRequest>>,
    ) -> Response<Answers<Streaming<pb::PipelineRequest>, R>> {
        let caller = self.handler.caller(request.extensions());
        let meter = request.extensions().get().cloned();
        let (handler, calls) = (self.handler.clone(), request.into_inner());
        let mut answers = Answers::new(handler, Origin::Client, caller, calls, &self.endings);
        answers.meter = meter;
        let mut response = Response::new(answers);
        let incarnation = self.handler.coordinator.engine.origin().incarnation;
        response.metadata_mut().insert(metadata::INCARNATION, incarnation.into());
        response
    }

    async fn answer(&self, metadata: &MetadataMap, caller: &Caller, mut call: Call) -> Result<Reply, Status> {
        let timeout = timeout(metadata)?;
        let traceparent = metadata.get("traceparent").and_then(|value| value.to_str().ok());
        let handler = &self.handler;
        let (method, namespace) = convert::take_scope(&mut call);
        let span = handler.span(method, traceparent.unwrap_or_default());
        let permit = span.in_scope(|| handler.service.permit(caller, method, &namespace));
        let permit = permit.map_err(Failure::into_status)?;
        let show = |record: LiveRecord<'_>, token: &[u8], key: &Key| {
            Ok(convert::read_answer(ReadAnswer::of(record, token)?, key, handler.replica_id()))
        };
        let reply = match span.in_scope(|| handler.start(&permit, call, Origin::Client, show)) {
            Started::Read(response) => Reply::Get(response),
            Started::Replied(reply) => reply,
            Started::Waiting(pending) => {
                Box::pin(handler.finish(&permit, pending, timeout).instrument(span)).await
            }
        };
        match reply {
            Reply::Error(error) => Err(status::status(error)),
            reply => Ok(reply),
        }
    }
}

/// Implements `SessionService`, generating the unary methods, which differ only in their message types.
macro_rules! unary {
    ($($method:ident: $request:ident -> $response:ident as $variant:ident;)*) => {
        #[tonic::async_trait]
        impl SessionService for Sessions {
            type PipelineStream = Answers<Streaming<pb::PipelineRequest>, Plain>;

            $(async fn $method(
                &self,
                request: Request<pb::$request>,
            ) -> Result<Response<pb::$response>, Status> {
                let (metadata, extensions, message) = request.into_parts();
                let caller = self.handler.caller(&extensions);
                match self.answer(&metadata, &caller, Call::$variant(message)).await? {
                    Reply::$variant(response) => Ok(Response::new(response)),
                    _ => Err(Failure::new(Reason::Internal, "unexpected response type").into_status()),
                }
            })*

            async fn pipeline(
                &self,
                request: Request<Streaming<pb::PipelineRequest>>,
            ) -> Result<Response<Self::PipelineStream>, Status> {
                Ok(self.answers(request))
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
