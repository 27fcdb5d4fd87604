//! Builds responses, including the JSON errors of the Connect protocol.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use bytes::Bytes;
use http::header::{CACHE_CONTROL, CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE, X_CONTENT_TYPE_OPTIONS};
use http::{HeaderValue, StatusCode};
use http_body_util::Full;
use prost::Message;
use serde_json::{Value, json};
use sojourn_base::status::{ERROR_INFO_DOMAIN, Failure, Reason};
use sojourn_proto::metadata::REASON;
use sojourn_proto::session::v1::Error;
use tonic::Code;
use tonic::body::Body;
use tonic_types::pb::ErrorInfo;

pub(crate) type Response = http::Response<Body>;

pub(crate) const JSON: &str = "application/json";

/// Builds a 200 response. No response may be cached, because most contain sessions or tokens.
pub(crate) fn ok(content_type: &'static str, body: Bytes) -> Response {
    let mut response = Response::new(Body::new(Full::new(body)));
    response.headers_mut().extend([
        (CONTENT_TYPE, HeaderValue::from_static(content_type)),
        (CACHE_CONTROL, HeaderValue::from_static("no-store")),
        (X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff")),
    ]);
    response
}

/// Builds an error response whose headers give the error's reason and retry delay.
pub(crate) fn error_with_body(status: StatusCode, error: &Error, body: &Value) -> Response {
    let mut response = ok(JSON, body.to_string().into());
    *response.status_mut() = status;
    if let Ok(reason) = error.reason.parse() {
        response.headers_mut().insert(REASON, reason);
    }
    if error.retry_after_ms > 0 {
        response.headers_mut().insert(RETRY_AFTER, error.retry_after_ms.div_ceil(1_000).into());
    }
    response
}

/// Builds the Connect response for `failure`.
pub(crate) fn connect_error(failure: Failure) -> Response {
    let error = failure.into_error();
    let (status, body) = connect_status_and_body(&error);
    let mut response = error_with_body(status, &error, &body);
    if status == StatusCode::UNAUTHORIZED {
        response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
    }
    response
}

pub(crate) fn connect_status_and_body(error: &Error) -> (StatusCode, Value) {
    let (code, status) = connect_code_and_status(Code::from_i32(error.code));
    let info = ErrorInfo {
        reason: error.reason.clone(),
        domain: ERROR_INFO_DOMAIN.to_owned(),
        metadata: error.metadata.clone().into_iter().collect(),
    };
    let body = json!({
        "code": code,
        "message": error.message,
        "reason": error.reason,
        "metadata": error.metadata,
        "retryAfterMs": error.retry_after_ms,
        "details": [{ "type": "google.rpc.ErrorInfo", "value": STANDARD_NO_PAD.encode(info.encode_to_vec()) }],
    });
    (status, body)
}

/// Creates the failure for a request that this port does not serve.
pub(crate) fn unsupported_request(message: &str) -> Failure {
    Failure::new(Reason::UnsupportedRequest, message)
}

/// Builds an `UNSUPPORTED_REQUEST` response with a more specific status than that of its Connect code.
pub(crate) fn unsupported(status: StatusCode, message: &str) -> Response {
    let mut response = connect_error(unsupported_request(message));
    *response.status_mut() = status;
    response
}

/// Builds the response for a path that the port does not serve. It does not repeat the path, which could
/// contain a secret.
pub(crate) fn unknown_path() -> Response {
    unsupported(
        StatusCode::NOT_FOUND,
        "this port does not serve the path; GET /openapi.json lists the methods",
    )
}

/// Returns the name and the HTTP status that the Connect protocol assigns to a gRPC code. Codes that no error
/// reason uses count as internal errors.
pub(crate) fn connect_code_and_status(code: Code) -> (&'static str, StatusCode) {
    match code {
        Code::InvalidArgument => ("invalid_argument", StatusCode::BAD_REQUEST),
        Code::FailedPrecondition => ("failed_precondition", StatusCode::BAD_REQUEST),
        Code::Unauthenticated => ("unauthenticated", StatusCode::UNAUTHORIZED),
        Code::PermissionDenied => ("permission_denied", StatusCode::FORBIDDEN),
        Code::NotFound => ("not_found", StatusCode::NOT_FOUND),
        Code::AlreadyExists => ("already_exists", StatusCode::CONFLICT),
        Code::Aborted => ("aborted", StatusCode::CONFLICT),
        Code::ResourceExhausted => ("resource_exhausted", StatusCode::TOO_MANY_REQUESTS),
        Code::Unimplemented => ("unimplemented", StatusCode::NOT_IMPLEMENTED),
        Code::Unavailable => ("unavailable", StatusCode::SERVICE_UNAVAILABLE),
        Code::DeadlineExceeded => ("deadline_exceeded", StatusCode::GATEWAY_TIMEOUT),
        _ => ("internal", StatusCode::INTERNAL_SERVER_ERROR),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_reason_has_the_connect_code_of_its_grpc_code() {
        for reason in Reason::ALL {
            let (name, _) = connect_code_and_status(reason.code());
            assert_eq!(name.replace('_', ""), format!("{:?}", reason.code()).to_lowercase(), "{reason:?}");
        }
    }
}
