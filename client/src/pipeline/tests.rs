//! Tests for request batching and response matching, without a network connection.

use std::task::Waker;
use std::time::Duration;

use futures::FutureExt;
use sojourn_proto::session::v1::pipeline_call::Call;
use sojourn_proto::session::v1::pipeline_reply::Reply;
use sojourn_proto::session::v1::{GetRequest, GetResponse, PipelineCall, PipelineReply, PipelineResponse};

use super::stream::StreamWriterAction;
use super::{Pipeline, PipelineError, PipelineLimits};
use crate::error::Error;
use crate::runtime;

const LIMITS: PipelineLimits = PipelineLimits {
    in_flight_requests_max: 8,
    send_queue_bytes_max: 400,
    request_bytes_max: 300,
    requests_per_batch_max: 3,
    batch_bytes_max: 250,
};

fn get_request(id_bytes: usize) -> Call {
    Call::Get(GetRequest { session_id: "x".repeat(id_bytes), ..GetRequest::default() })
}

async fn send(pipeline: &Pipeline, call: Call) -> Result<Reply, PipelineError> {
    pipeline.send_request(Some(call), None, 0, runtime::now() + Duration::from_secs(10)).await
}

fn next_batch(pipeline: &Pipeline) -> Option<Vec<PipelineCall>> {
    match pipeline.next_writer_action(Waker::noop()) {
        StreamWriterAction::SendBatch(calls) => Some(calls),
        StreamWriterAction::WaitForRequest | StreamWriterAction::EndStream => None,
    }
}

fn responses_for(ids: &[u64]) -> PipelineResponse {
    let reply = |&id| PipelineReply { id, reply: Some(Reply::Get(GetResponse::default())) };
    PipelineResponse { replies: ids.iter().map(reply).collect(), congested: false }
}

#[tokio::test]
async fn batches_respect_request_and_byte_limits() {
    let pipeline = Pipeline::new(LIMITS);
    let sizes = [1, 1, 1, 1, 200, 100];
    let mut callers: Vec<_> =
        sizes.iter().map(|size| Box::pin(send(&pipeline, get_request(*size)))).collect();
    callers.iter_mut().for_each(|caller| assert!(caller.now_or_never().is_none()));
    let batches: Vec<usize> = std::iter::from_fn(|| next_batch(&pipeline)).map(|calls| calls.len()).collect();
    assert_eq!(batches, [3, 2, 1]);
}

#[tokio::test]
async fn late_response_that_reports_congestion_limits_the_requests_in_flight() {
    let rejection = sojourn_proto::session::v1::Error { reason: "OVERLOADED".into(), ..Default::default() };
    let replies = vec![PipelineReply { id: 77, reply: Some(Reply::Error(rejection)) }];
    for (message, sent_count) in [
        (responses_for(&[77]), 12),
        (PipelineResponse { congested: true, ..responses_for(&[77]) }, 8),
        (PipelineResponse { replies, congested: false }, 8),
    ] {
        let pipeline = Pipeline::new(PipelineLimits { in_flight_requests_max: 100, ..LIMITS });
        pipeline.dispatch_responses(message);
        let mut callers: Vec<_> = (0..12).map(|_| Box::pin(send(&pipeline, get_request(1)))).collect();
        callers.iter_mut().for_each(|caller| assert!(caller.now_or_never().is_none()));
        assert_eq!(std::iter::from_fn(|| next_batch(&pipeline)).flatten().count(), sent_count);
    }
}

#[tokio::test]
async fn late_response_does_not_reach_next_user_of_slot() {
    let pipeline = Pipeline::new(LIMITS);
    let mut canceled = Box::pin(send(&pipeline, get_request(1)));
    assert!(canceled.as_mut().now_or_never().is_none());
    let old = next_batch(&pipeline).unwrap()[0].id;
    drop(canceled);
    let mut next = Box::pin(send(&pipeline, get_request(1)));
    assert!(next.as_mut().now_or_never().is_none());
    let new = next_batch(&pipeline).unwrap()[0].id;
    assert_ne!(old, new, "a reused slot must have a new generation");
    pipeline.dispatch_responses(responses_for(&[old]));
    assert!(next.as_mut().now_or_never().is_none(), "a late response must not reach the slot's next user");
    pipeline.dispatch_responses(responses_for(&[new, new, 77]));
    assert!(next.await.is_ok());
}

#[tokio::test]
async fn timed_out_request_is_not_sent() {
    let pipeline = Pipeline::new(LIMITS);
    let late = pipeline.send_request(Some(get_request(1)), None, 0, runtime::now()).await;
    assert!(matches!(late, Err(PipelineError::NotExecuted(Error::DeadlineExceeded))));
    assert!(next_batch(&pipeline).is_none());
}

#[tokio::test]
async fn full_queue_rejects_requests_until_canceled_ones_are_dropped() {
    let pipeline = Pipeline::new(LIMITS);
    let mut first = Box::pin(send(&pipeline, get_request(250)));
    assert!(first.as_mut().now_or_never().is_none());
    let rejected = send(&pipeline, get_request(250)).await;
    assert!(matches!(rejected, Err(PipelineError::NotExecuted(Error::Overloaded(_)))));
    drop(first);
    assert!(
        send(&pipeline, get_request(250)).now_or_never().is_none(),
        "the queue must accept requests again"
    );
}

#[tokio::test]
async fn broken_stream_distinguishes_sent_from_unsent_requests() {
    let pipeline = Pipeline::new(LIMITS);
    let mut sent = Box::pin(send(&pipeline, get_request(1)));
    assert!(sent.as_mut().now_or_never().is_none());
    assert_eq!(next_batch(&pipeline).unwrap().len(), 1);
    let mut waiting = Box::pin(send(&pipeline, get_request(1)));
    assert!(waiting.as_mut().now_or_never().is_none());
    pipeline.abort(Error::unavailable("gone"));
    assert!(matches!(sent.await, Err(PipelineError::OutcomeUnknown(Error::Unavailable(_)))));
    assert!(matches!(waiting.await, Err(PipelineError::NotExecuted(Error::Unavailable(_)))));
    assert!(
        matches!(send(&pipeline, get_request(1)).await, Err(PipelineError::NotExecuted(_))),
        "the pipeline must stay closed"
    );
    assert!(matches!(pipeline.next_writer_action(Waker::noop()), StreamWriterAction::EndStream));
}

#[tokio::test]
async fn requests_beyond_in_flight_limit_wait() {
    let pipeline = Pipeline::new(LIMITS);
    let mut callers: Vec<_> = (0..9).map(|_| Box::pin(send(&pipeline, get_request(1)))).collect();
    callers.iter_mut().for_each(|caller| assert!(caller.now_or_never().is_none()));
    let sent: Vec<PipelineCall> = std::iter::from_fn(|| next_batch(&pipeline)).flatten().collect();
    assert_eq!(sent.len(), LIMITS.in_flight_requests_max);
    pipeline.dispatch_responses(responses_for(&[sent[0].id]));
    assert!(callers.remove(0).await.is_ok());
    assert!(callers[7].as_mut().now_or_never().is_none());
    assert_eq!(next_batch(&pipeline).unwrap().len(), 1, "the ninth request must be sent once a slot is free");
}
