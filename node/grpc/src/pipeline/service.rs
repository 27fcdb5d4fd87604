//! Routes the `Pipeline` RPC to a custom codec, because its responses are already encoded. All other
//! `SessionService` methods go to the generated server.

use std::convert::Infallible;
use std::task::{Context, Poll};

use bytes::{Buf, BufMut, Bytes};
use futures::future::BoxFuture;
use prost::Message;
use sojourn_proto::session::v1::PipelineRequest;
use sojourn_proto::session::v1::session_service_server::SessionServiceServer;
use tonic::body::Body;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::server::{Grpc, NamedService, StreamingService};
use tonic::{Request, Response, Status, Streaming};
use tower::Service;

use super::PipelineResponseStream;
use super::encoded::EncodedResponseBatch;
use crate::session_service::SessionServiceImpl;

const PIPELINE_PATH: &str = "/sojourn.session.v1.SessionService/Pipeline";

/// The `SessionService` server, with a fast path for the `Pipeline` RPC.
#[derive(Clone)]
pub(crate) struct PipelinedSessionServer {
    session_service: SessionServiceImpl,
    tonic_generated_server: SessionServiceServer<SessionServiceImpl>,
    message_bytes_max: usize,
}

impl PipelinedSessionServer {
    pub(crate) fn new(session_service: SessionServiceImpl, message_bytes_max: usize) -> Self {
        let tonic_generated_server = SessionServiceServer::new(session_service.clone())
            .max_decoding_message_size(message_bytes_max)
            .max_encoding_message_size(message_bytes_max);
        Self { session_service, tonic_generated_server, message_bytes_max }
    }
}

impl NamedService for PipelinedSessionServer {
    const NAME: &'static str = <SessionServiceServer<SessionServiceImpl> as NamedService>::NAME;
}

impl Service<http::Request<Body>> for PipelinedSessionServer {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        if request.uri().path() != PIPELINE_PATH {
            return self.tonic_generated_server.call(request);
        }
        let pipeline = PipelineRpcHandler(self.session_service.clone());
        let bytes_max = Some(self.message_bytes_max);
        Box::pin(async move {
            let mut grpc = Grpc::new(PipelineCodec).apply_max_message_size_config(bytes_max, bytes_max);
            Ok(grpc.streaming(pipeline, request).await)
        })
    }
}

struct PipelineRpcHandler(SessionServiceImpl);

impl StreamingService<PipelineRequest> for PipelineRpcHandler {
    type Response = Bytes;
    type ResponseStream = PipelineResponseStream<Streaming<PipelineRequest>, EncodedResponseBatch>;
    type Future = std::future::Ready<Result<Response<Self::ResponseStream>, Status>>;

    fn call(&mut self, request: Request<Streaming<PipelineRequest>>) -> Self::Future {
        std::future::ready(self.0.serve_pipeline(request))
    }
}

/// A codec that decodes requests as protobuf, and passes already encoded responses through.
struct PipelineCodec;

impl Codec for PipelineCodec {
    type Encode = Bytes;
    type Decode = PipelineRequest;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Decoder for PipelineCodec {
    type Item = PipelineRequest;
    type Error = Status;

    /// Decodes a protobuf request. Unlike tonic's decoder, this first takes the message out of `buffer` as
    /// `Bytes`, without copying it, because parsing from `Bytes` is faster than parsing from `DecodeBuf`.
    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<PipelineRequest>, Status> {
        let message = buffer.copy_to_bytes(buffer.remaining());
        PipelineRequest::decode(message).map(Some).map_err(|error| Status::internal(error.to_string()))
    }
}

impl Encoder for PipelineCodec {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, message: Bytes, out: &mut EncodeBuf<'_>) -> Result<(), Status> {
        out.put(message);
        Ok(())
    }
}
