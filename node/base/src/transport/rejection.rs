//! Rejects a gRPC request whose body has not been read, without resetting its stream.

use std::time::Duration;

use http_body_util::BodyExt;
use tonic::body::Body;
use tonic::codegen::http::Response;

use crate::env::Spawn;
use crate::status::Failure;

/// How long to keep draining the body of a rejected request. A streaming request may never end by itself.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the error response for `failure` immediately, and drains the request body in the background.
///
/// Dropping the body would reset its stream. h2 remembers only 50 reset streams, and treats in-flight data
/// for any other reset stream as an error of the caller. Too many errors close the connection, including its
/// permitted requests. A stream stays open while it is drained, so the stream limit also bounds the number of
/// drain tasks.
pub(super) fn reject_request(mut request: Body, failure: Failure, spawn: &dyn Spawn) -> Response<Body> {
    let drain = async move {
        let frames = async { while let Some(Ok(_)) = request.frame().await {} };
        let _ = tokio::time::timeout(DRAIN_TIMEOUT, frames).await;
    };
    spawn.spawn("transport.drain", Box::pin(drain));
    failure.into_status().into_http()
}
