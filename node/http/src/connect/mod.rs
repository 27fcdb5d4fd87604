//! Serves unary requests of the Connect protocol, by converting them to gRPC and back.

mod batch;
mod codec;
mod json_error;
mod json_reader;
mod json_size;
mod json_writer;
mod layout;
mod openapi;
#[cfg(test)]
mod random_messages;
mod required_fields;
mod schema;

use std::sync::Arc;

use bytes::Bytes;
use http::header::{CONTENT_ENCODING, CONTENT_TYPE};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, StatusCode, Uri};
use http_body_util::{BodyExt, Full};
use sojourn_base::status::{Failure, Reason};
use sojourn_base::transport::is_malformed_message_error;
use sojourn_proto::session::v1::Error;
use tonic::body::Body;
use tonic::{Code, Status};
use tonic_types::StatusExt;

use self::codec::Codec;
use self::json_error::invalid_body;
pub(crate) use self::schema::Schema;
use crate::connection_state::ConnectionState;
use crate::response::{self, Response, unsupported_request};
use crate::router::{Client, media_type, presented_api_key};
use crate::server::HttpServer;

/// The response header that allows a client to mark the attempts of an update in their idempotency keys.
const MARKED_ATTEMPTS: HeaderName = HeaderName::from_static("sojourn-marked-attempts");
/// The response header that allows a client to send several calls of the method in one request.
const BATCHES: HeaderName = HeaderName::from_static("sojourn-batches");
/// The response header that asks a client to wait for larger batches.
const SATURATED: HeaderName = HeaderName::from_static("sojourn-saturated");
/// The size of a gRPC message prefix: one flag byte and a 4-byte length.
const GRPC_PREFIX_BYTES: usize = 5;
/// The size above which responses are converted to JSON one at a time.
const LARGE_RESPONSE_BYTES: usize = 64 << 10;
/// The largest value of the `grpc-timeout` header, which allows eight digits.
const GRPC_TIMEOUT_MAX: u64 = 99_999_999;

/// What all calls of one HTTP request have in common.
struct CallContext {
    server: Arc<HttpServer>,
    connection: Arc<ConnectionState>,
    client: Client,
    method: Arc<schema::Method>,
    codec: Codec,
    uri: Uri,
}

impl HttpServer {
    pub(crate) async fn handle_connect(
        self: &Arc<Self>,
        connection: &Arc<ConnectionState>,
        request: &mut Request<Body>,
    ) -> Response {
        let Some(method) = self.schema.method(request.uri().path()) else { return response::unknown_path() };
        let client = match self.authenticate(connection, presented_api_key(request.headers())) {
            Ok(client) => client,
            Err(failure) => return response::connect_error(failure),
        };
        let media_type = media_type(request.headers());
        let allows_batches = batch::is_allowed(&method.descriptor);
        let is_batch = allows_batches && media_type == batch::MEDIA_TYPE;
        let Some(codec) = Codec::from_media_type(&media_type).or(is_batch.then_some(Codec::Json)) else {
            let message = "set Content-Type to application/json, application/proto or application/grpc";
            return response::unsupported(StatusCode::UNSUPPORTED_MEDIA_TYPE, message);
        };
        let context = Arc::new(CallContext {
            server: self.clone(),
            connection: connection.clone(),
            client,
            method: method.clone(),
            codec,
            uri: request.uri().clone(),
        });
        let respond = async {
            let (headers, body) = context.read_request(request).await?;
            if is_batch {
                return batch::respond(&context, &headers, &body);
            }
            Ok(response::ok(codec.media_type(), context.call(headers, body).await?.into()))
        };
        let mut response = self
            .run_until_key_revoked(&context.client, respond)
            .await
            .unwrap_or_else(response::connect_error);
        self.announce_routes(&mut response);
        if self.request_service.accepts_marked_attempts() {
            response.headers_mut().insert(MARKED_ATTEMPTS, HeaderValue::from_static("1"));
        }
        if self.request_service.is_cpu_saturated() {
            response.headers_mut().insert(SATURATED, HeaderValue::from_static("1"));
        }
        if allows_batches {
            response.headers_mut().insert(BATCHES, HeaderValue::from_static("1"));
        }
        response
    }
}

impl CallContext {
    /// Returns the headers of the equivalent gRPC request, and the body.
    async fn read_request(&self, request: &mut Request<Body>) -> Result<(HeaderMap, Bytes), Failure> {
        if !self.method.is_unary() {
            return Err(unsupported_request("streaming methods need gRPC"));
        }
        self.server.access_control.check_method_access(&self.client.identity(), self.uri.path())?;
        let headers = grpc_headers(request.headers())?;
        let body =
            self.connection.read_body(request.body_mut(), self.server.limits.message_bytes_max).await?;
        Ok((headers, body))
    }

    async fn call(&self, grpc_headers: HeaderMap, body: Bytes) -> Result<Vec<u8>, Failure> {
        let Self { server, connection, client, method, codec, uri } = self;
        server.wait_for_turn(uri.path(), &grpc_headers).await?;
        let message = codec.decode_request(method, &body)?;
        drop(body);
        let length = u32::try_from(message.len()).unwrap_or(u32::MAX).to_be_bytes();
        let frame = Bytes::from([&[0][..], &length, &message].concat());
        drop(message);
        let mut grpc_request = Request::new(Body::new(Full::new(frame)));
        *grpc_request.method_mut() = Method::POST;
        *grpc_request.uri_mut() = uri.clone();
        *grpc_request.headers_mut() = grpc_headers;
        let response = server.call_service(connection, client, grpc_request).await;
        match read_grpc_response(response).await {
            Ok(message) if matches!(codec, Codec::Proto) => Ok(message.into()),
            Ok(message) if message.len() > LARGE_RESPONSE_BYTES => {
                // JSON can be six times as large. A burst of conversions would starve the other tasks, including the
                // evicted connections that have yet to free their memory.
                let _memory = connection.memory().track_memory(message.len());
                let _turn = server.json_conversion_turn.lock().await;
                tokio::task::yield_now().await;
                method.response_to_json(&message)
            }
            Ok(message) => method.response_to_json(&message),
            Err(status) if is_malformed_message_error(&status) => {
                Err(invalid_body(&method.descriptor.input(), "malformed protobuf"))
            }
            Err(status) => Err(to_failure(status)),
        }
    }
}

/// Converts the headers of a Connect request to those of the equivalent gRPC request.
fn grpc_headers(connect: &HeaderMap) -> Result<HeaderMap, Failure> {
    if connect.get(CONTENT_ENCODING).is_some_and(|encoding| encoding != "identity") {
        return Err(unsupported_request(
            "compressed requests are not supported; the only encoding is identity",
        ));
    }
    if connect.get("connect-protocol-version").is_some_and(|version| version != "1") {
        return Err(Failure::invalid_field("Connect-Protocol-Version", "1"));
    }
    let mut grpc = HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static("application/grpc"))]);
    if let Some(timeout) = connect.get("connect-timeout-ms") {
        let timeout_ms = timeout.to_str().ok().and_then(|digits| digits.parse::<u64>().ok());
        let timeout = timeout_ms.and_then(|ms| format!("{}m", ms.min(GRPC_TIMEOUT_MAX)).parse().ok());
        let invalid = || Failure::invalid_field("Connect-Timeout-Ms", "a number of milliseconds");
        grpc.insert("grpc-timeout", timeout.ok_or_else(invalid)?);
    }
    if let Some(traceparent) = connect.get("traceparent") {
        grpc.insert("traceparent", traceparent.clone());
    }
    Ok(grpc)
}

/// Returns the only message of a unary gRPC response.
async fn read_grpc_response(response: Response) -> Result<Bytes, Status> {
    let (head, body) = response.into_parts();
    let body = body.collect().await?;
    // A response without a message has its status in the headers.
    if let Some(status) = Status::from_header_map(body.trailers().unwrap_or(&head.headers))
        && status.code() != Code::Ok
    {
        return Err(status);
    }
    let frame = body.to_bytes();
    Ok(frame.slice(GRPC_PREFIX_BYTES.min(frame.len())..))
}

fn to_failure(status: Status) -> Failure {
    let details = status.get_error_details();
    let Some(info) = details.error_info() else {
        // Only gRPC itself returns errors without a reason, such as for an oversized message.
        let reason = if status.code() == Code::OutOfRange { Reason::LimitExceeded } else { Reason::Internal };
        return Failure::new(reason, status.message());
    };
    let retry_delay = details.retry_info().and_then(|retry| retry.retry_delay).unwrap_or_default();
    Failure::from(Error {
        code: status.code().into(),
        message: status.message().to_owned(),
        reason: info.reason.clone(),
        metadata: info.metadata.clone().into_iter().collect(),
        retry_after_ms: 0,
    })
    .retry_after(retry_delay)
}
