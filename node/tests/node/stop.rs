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

use crate::support::nodes::{World, assert_refused, start_all, until};

/// The number of requests kept in flight.
const UNDER_WAY: usize = 64;
/// The number of requests sent one at a time after the first rejection, as by clients that have not yet
/// noticed the shutdown.
const LATE: usize = 20;

fn visit(id: &str) -> pb::UpdateRequest {
    let changes = pb::Changes { add_counters: [("visits".to_owned(), 1)].into(), ..Default::default() };
    pb::UpdateRequest {
        namespace: "shop".into(),
        session_id: id.into(),
        changes: Some(changes),
        ..Default::default()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_call_that_was_sent_is_answered_before_the_stream_ends() {
    let world = World::new(&[("eu", "eu-1")]);
    let node = world.start(0, "").await;
    let id = node.create().await.session_id;
    let (calls, requests) = mpsc::unbounded_channel();
    let mut sent = 0;
    let mut call = || {
        let call = pb::PipelineCall { id: sent, call: Some(Call::Update(visit(&id))), ..Default::default() };
        // Sending fails only if the stream has ended. The request then counts as unanswered.
        let _ = calls.send(pb::PipelineRequest { calls: vec![call] });
        sent += 1;
        sent
    };
    let first: Vec<u64> = (0..UNDER_WAY).map(|_| call()).collect();
    let stream = node.sessions().pipeline(UnboundedReceiverStream::new(requests)).await.unwrap();
    let mut answers = stream.into_inner();
    let (mut replies, mut late, mut calls_sent) = (BTreeMap::new(), 0, first.len() as u64);
    let (mut node, mut stopping) = (Some(node), None);
    while let Some(message) = answers.message().await.unwrap() {
        for reply in message.replies {
            let answer = reply.reply.unwrap();
            late += usize::from(matches!(&answer, Reply::Error(error) if error.reason == "NOT_READY"));
            replies.insert(reply.id, answer);
            if late == 0 {
                calls_sent = call();
            }
        }
        if late > 0 && late < UNDER_WAY + LATE && replies.len() as u64 == calls_sent {
            calls_sent = call();
        }
        if replies.len() > 1_000
            && let Some(node) = node.take()
        {
            stopping = Some(tokio::spawn(node.stop()));
        }
    }
    assert_eq!(replies.len() as u64, calls_sent, "calls without an answer");
    assert!(late > LATE, "the node stopped under load: {late} calls were refused");
    stopping.unwrap().await.unwrap();

    let made = replies.values().filter(|reply| matches!(reply, Reply::Update(_))).count();
    let node = world.start(0, "").await;
    assert_eq!(node.get(&id).await.unwrap().counters["visits"], i64::try_from(made).unwrap());
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_that_still_waits_for_replicas_is_told_as_made_also_if_it_is_repeated() {
    let world = World::new(&[("eu", "eu-1"), ("us", "us-1")]);
    let mut nodes = start_all(&world, 2, "[api]\ndrain_timeout_ms = 1_000\n").await;
    let id = nodes[0].create().await.session_id;
    nodes.pop().unwrap().stop().await;
    let node = nodes.remove(0);
    let update = |key: &'static str| {
        let consistency = pb::Consistency::All.into();
        let options = pb::WriteOptions { consistency, idempotency_key: key.into(), ..Default::default() };
        let (mut sessions, update) =
            (node.sessions(), pb::UpdateRequest { options: Some(options), ..visit(&id) });
        async move { sessions.update(update).await }
    };
    let waiting = tokio::spawn(update("first"));
    until("made", || async { node.get(&id).await.unwrap().counters.contains_key("visits") }).await;
    let (repeated, new) = (update("first"), update("second"));
    let observer = ClusterServiceClient::new(node.channel.clone());
    let stopping = tokio::spawn(node.stop());
    until("stopping", || async {
        !observer.clone().get_status(GetStatusRequest::default()).await.unwrap().into_inner().ready
    })
    .await;
    assert_refused(new.await, Code::Unavailable, "NOT_READY");
    assert_refused(repeated.await, Code::DeadlineExceeded, "CONSISTENCY_NOT_REACHED");
    assert_refused(waiting.await.unwrap(), Code::DeadlineExceeded, "CONSISTENCY_NOT_REACHED");
    stopping.await.unwrap();
}
