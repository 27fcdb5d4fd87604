//! `sojourn.session.v1.SessionService`: each way in ends in the one handler.

use std::sync::Arc;

use sojourn_proto::metadata;
use sojourn_proto::session::v1 as pb;
use sojourn_proto::session::v1::pipeline_call::Call;
use sojourn_proto::session::v1::pipeline_reply::Reply;
use sojourn_proto::session::v1::session_service_server::SessionService;
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status, Streaming};
use tracing::Instrument;

use super::ending::Endings;
use super::handler::{Handler, Hop};
use super::pipeline::{Answers, Plain, Replies};
use super::status::{self, Failure, Reason};
use super::timeout::timeout;
use crate::access::Caller;

/// The service.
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

    /// The answers to a stream of calls, in the form `R`.
    pub(super) fn answers<R: Replies>(
        &self,
        request: Request<Streaming<pb::PipelineRequest>>,
    ) -> Response<Answers<Streaming<pb::PipelineRequest>, R>> {
        let caller = self.handler.caller(request.extensions());
        let (handler, calls) = (self.handler.clone(), request.into_inner());
        let answers = Answers::new(handler, Hop::First, caller, calls, &self.endings);
        let mut response = Response::new(answers);
        let incarnation = self.handler.coordinator.engine.origin().incarnation;
        response.metadata_mut().insert(metadata::INCARNATION, incarnation.into());
        response
    }

    async fn answer(&self, metadata: &MetadataMap, caller: &Caller, call: Call) -> Result<Reply, Status> {
        let timeout = timeout(metadata)?;
        let traceparent = metadata.get("traceparent").and_then(|value| value.to_str().ok());
        let span = self.handler.span(&call, traceparent.unwrap_or_default());
        let now =
            span.in_scope(|| self.handler.refusal(caller, &call).or_else(|| self.handler.call_now(&call)));
        let reply = match now {
            Some(reply) => reply,
            None => Box::pin(self.handler.call_of(caller, call, timeout, Hop::First).instrument(span)).await,
        };
        match reply {
            Reply::Error(error) => Err(status::status(error)),
            reply => Ok(reply),
        }
    }
}

/// Unary methods differ only in their types.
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
                    _ => Err(Failure::new(Reason::Internal, "unexpected answer").into_status()),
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
