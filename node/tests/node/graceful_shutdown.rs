//! Tests the responses that clients receive while a node shuts down gracefully.

use std::collections::BTreeMap;

use sojourn_proto::cluster::v1::GetStatusRequest;
use sojourn_proto::cluster::v1::cluster_service_client::ClusterServiceClient;
use sojourn_proto::session::v1 as pb;
use sojourn_proto::session::v1::pipeline_call::Call;
use sojourn_proto::session::v1::pipeline_reply::Reply;
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::Code;

use crate::support::nodes::{TestCluster, assert_rejected, start_nodes, wait_until};

/// The number of requests kept in flight.
const IN_FLIGHT_REQUESTS: usize = 64;
/// The number of requests sent one at a time after the first rejection, as by clients that have not yet
/// noticed the shutdown.
const LATE_REQUESTS: usize = 20;

fn increment_visits_request(id: &str) -> pb::UpdateRequest {
    let changes = pb::Changes { add_counters: [("visits".to_owned(), 1)].into(), ..Default::default() };
    pb::UpdateRequest {
        namespace: "shop".into(),
        session_id: id.into(),
        changes: Some(changes),
        ..Default::default()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_sent_request_gets_a_reply_before_the_stream_ends() {
    let cluster = TestCluster::new(&[("eu", "eu-1")]);
    let node = cluster.start(0, "").await;
    let id = node.create_session().await.session_id;
    let (calls, requests) = mpsc::unbounded_channel();
    let mut sent = 0;
    let mut call = || {
        let call = pb::PipelineCall {
            id: sent,
            call: Some(Call::Update(increment_visits_request(&id))),
            ..Default::default()
        };
        // Sending fails only if the stream has ended. The request then counts as unanswered.
        let _ = calls.send(pb::PipelineRequest { calls: vec![call] });
        sent += 1;
        sent
    };
    let first: Vec<u64> = (0..IN_FLIGHT_REQUESTS).map(|_| call()).collect();
    let stream = node.session_client().pipeline(UnboundedReceiverStream::new(requests)).await.unwrap();
    let mut responses = stream.into_inner();
    let mut replies = BTreeMap::new();
    let mut rejected = 0;
    let mut calls_sent = first.len() as u64;
    let mut node = Some(node);
    let mut stopping = None;
    while let Some(message) = responses.message().await.unwrap() {
        for reply in message.replies {
            let outcome = reply.reply.unwrap();
            rejected += usize::from(matches!(&outcome, Reply::Error(error) if error.reason == "NOT_READY"));
            replies.insert(reply.id, outcome);
            if rejected == 0 {
                calls_sent = call();
            }
        }
        if rejected > 0 && rejected < IN_FLIGHT_REQUESTS + LATE_REQUESTS && replies.len() as u64 == calls_sent
        {
            calls_sent = call();
        }
        if replies.len() > 1_000
            && let Some(node) = node.take()
        {
            stopping = Some(tokio::spawn(node.stop()));
        }
    }
    assert_eq!(replies.len() as u64, calls_sent, "every request must get a response");
    assert!(rejected > LATE_REQUESTS, "the node must stop under load, but rejected only {rejected} requests");
    stopping.unwrap().await.unwrap();

    let applied = replies.values().filter(|reply| matches!(reply, Reply::Update(_))).count();
    let node = cluster.start(0, "").await;
    assert_eq!(node.get_session(&id).await.unwrap().counters["visits"], i64::try_from(applied).unwrap());
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unconfirmed_write_and_its_retry_report_partial_success_during_shutdown() {
    let cluster = TestCluster::new(&[("eu", "eu-1"), ("us", "us-1")]);
    let mut nodes = start_nodes(&cluster, 2, "[api]\ndrain_timeout_ms = 1_000\n").await;
    let id = nodes[0].create_session().await.session_id;
    nodes.pop().unwrap().stop().await;
    let node = nodes.remove(0);
    let update = |key: &'static str| {
        let consistency = pb::Consistency::All.into();
        let options = pb::WriteOptions { consistency, idempotency_key: key.into(), ..Default::default() };
        let mut sessions = node.session_client();
        let update = pb::UpdateRequest { options: Some(options), ..increment_visits_request(&id) };
        async move { sessions.update(update).await }
    };
    let waiting = tokio::spawn(update("first"));
    wait_until("made", || async { node.get_session(&id).await.unwrap().counters.contains_key("visits") })
        .await;
    let repeated = update("first");
    let new = update("second");
    let observer = ClusterServiceClient::new(node.channel.clone());
    let stopping = tokio::spawn(node.stop());
    wait_until("stopping", || async {
        !observer.clone().get_status(GetStatusRequest::default()).await.unwrap().into_inner().ready
    })
    .await;
    assert_rejected(new.await, Code::Unavailable, "NOT_READY");
    assert_rejected(repeated.await, Code::DeadlineExceeded, "CONSISTENCY_NOT_REACHED");
    assert_rejected(waiting.await.unwrap(), Code::DeadlineExceeded, "CONSISTENCY_NOT_REACHED");
    stopping.await.unwrap();
}
