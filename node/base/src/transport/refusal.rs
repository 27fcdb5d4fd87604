//! Refuses a call whose request has not been read.

use std::time::Duration;

use http_body_util::BodyExt;
use tonic::body::Body;
use tonic::codegen::http::Response;

use crate::env::Spawn;
use crate::status::Failure;

/// How long a refused request may take to end; that of a streaming call may never do so.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// Answers at once, and discards the rest of the request in the background.
///
/// To drop the request would reset its stream. h2 remembers only 50 such streams, and counts data that was already under way
/// on any other as an error of the caller. Too many errors close the connection, with the permitted calls on it. A stream
/// stays open while it is drained, so the limit of streams bounds these tasks.
pub(super) fn refuse(mut request: Body, failure: Failure, spawn: &dyn Spawn) -> Response<Body> {
    let drain = async move {
        let frames = async { while let Some(Ok(_)) = request.frame().await {} };
        let _ = tokio::time::timeout(DRAIN_TIMEOUT, frames).await;
    };
    spawn.spawn("transport.drain", Box::pin(drain));
    failure.into_status().into_http()
}
