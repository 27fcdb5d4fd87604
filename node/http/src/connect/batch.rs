//! Serves several calls of one method in one request, with a line of JSON for each call and each result.
//!
//! The calls are as independent as separate requests. A result is sent once it is ready, so a slow call delays no other.

use std::convert::Infallible;
use std::sync::Arc;

use bytes::Bytes;
use futures::stream::{FuturesUnordered, unfold};
use futures::{FutureExt, StreamExt};
use http::{HeaderMap, StatusCode};
use http_body_util::StreamBody;
use hyper::body::Frame;
use prost_reflect::MethodDescriptor;
use sojourn_base::status::{Failure, Reason};
use tonic::body::Body;

use super::CallContext;
use crate::response::{self, Response};

pub(super) const MEDIA_TYPE: &str = "application/x-ndjson";
const CALLS_MAX: usize = 64;
/// The typical memory of a call that waits.
const CALL_OVERHEAD_BYTES: usize = 4 << 10;
/// Results that are ready share a chunk until it has this size.
const CHUNK_BYTES: usize = 64 << 10;

/// Logouts are not among these methods, because they must outlive their connection.
pub(super) fn is_allowed(method: &MethodDescriptor) -> bool {
    method.parent_service().name() == "SessionService" && matches!(method.name(), "Get" | "Update" | "Touch")
}

/// Builds a response whose body runs the calls.
pub(super) fn respond(
    context: &Arc<CallContext>,
    headers: &HeaderMap,
    body: &Bytes,
) -> Result<Response, Failure> {
    let lines = body.split(|byte| *byte == b'\n').filter(|line| !line.trim_ascii().is_empty());
    let lines: Vec<_> = lines.take(CALLS_MAX + 1).collect();
    if lines.len() > CALLS_MAX {
        let failure = Failure::new(Reason::LimitExceeded, format!("the batch exceeds {CALLS_MAX} calls"));
        return Err(failure.with_metadata("field", "body").with_metadata("limit", CALLS_MAX));
    }
    let start = |(index, line)| run_call(context.clone(), headers.clone(), index, body.slice_ref(line));
    let calls: FuturesUnordered<_> = lines.into_iter().enumerate().map(start).collect();
    let chunks = unfold(calls, |mut calls| async move {
        let mut chunk = calls.next().await?;
        while chunk.len() < CHUNK_BYTES
            && let Some(line) = calls.next().now_or_never().flatten()
        {
            chunk.extend(line);
        }
        Some((Ok::<_, Infallible>(Frame::data(Bytes::from(chunk))), calls))
    });
    let mut response = response::ok(MEDIA_TYPE, Bytes::new());
    *response.body_mut() = Body::new(StreamBody::new(chunks.fuse()));
    Ok(response)
}

async fn run_call(context: Arc<CallContext>, headers: HeaderMap, index: usize, line: Bytes) -> Vec<u8> {
    let _memory = context.connection.memory().track_memory(CALL_OVERHEAD_BYTES);
    let call = context.call(headers, line);
    let (status, body) = match context.server.run_until_key_revoked(&context.client, call).await {
        Ok(message) => (StatusCode::OK, message),
        Err(failure) => {
            let (status, body) = response::connect_status_and_body(&failure.into_error());
            (status, body.to_string().into_bytes())
        }
    };
    let head = format!(r#"{{"index":{index},"status":{},"body":"#, status.as_u16());
    [head.as_bytes(), &body, b"}\n"].concat()
}
