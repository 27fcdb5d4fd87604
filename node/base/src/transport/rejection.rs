//! Rejects a gRPC request whose body has not been read, without resetting its stream.

use std::time::Duration;

use http_body_util::BodyExt;
use tonic::body::Body;
use tonic::codegen::http::Response;

use crate::env::Spawn;
use crate::status::Failure;

/// How long to keep reading and discarding the body of a rejected request. The limit is needed because a
/// streaming request may never end by itself.
const BODY_DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the error response for `failure` immediately, and discards the request body.
pub(super) fn reject_request(request: Body, failure: Failure, spawn: &dyn Spawn) -> Response<Body> {
    discard_request_body(request, spawn);
    failure.into_status().into_http()
}

/// Reads and discards a request body in the background.
///
/// Dropping the body would reset its HTTP/2 stream. The `h2` crate remembers only 50 reset streams, and
/// counts late data for any other reset stream as a protocol error. Too many such errors close the whole
/// connection, which would also fail its authorized requests.
///
/// A stream stays open while its body is read, so the limit on concurrent streams also bounds the number of
/// background tasks.
pub fn discard_request_body(mut request: Body, spawn: &dyn Spawn) {
    let drain = async move {
        let frames = async { while let Some(Ok(_)) = request.frame().await {} };
        let _ = tokio::time::timeout(BODY_DRAIN_TIMEOUT, frames).await;
    };
    spawn.spawn("transport.drain", Box::pin(drain));
}
