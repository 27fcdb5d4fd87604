//! Tests which requests an overloaded node rejects, and that logouts are not among them.

use std::time::Duration;

use sojourn_proto::directory::v1 as directory;
use sojourn_proto::directory::v1::directory_service_client::DirectoryServiceClient;
use sojourn_proto::session::v1 as pb;
use sojourn_proto::session::v1::pipeline_call::Call;
use sojourn_proto::session::v1::pipeline_reply::Reply;
use tonic::Code;

use crate::redis::redis_listen_config;
use crate::support::RedisClient;
use crate::support::nodes::{
    TestCluster, assert_rejected, free_address, set_attribute_request, start_nodes, text_value,
    wait_for_stable_cluster, wait_until,
};

fn revoke_request(session_id: &str) -> pb::RevokeRequest {
    pb::RevokeRequest {
        namespace: "shop".into(),
        session_id: session_id.into(),
        reason: "logout".into(),
        ..Default::default()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn logouts_are_accepted_while_all_in_flight_slots_are_taken() {
    const SLOT_COUNT: usize = 4;
    let cluster = TestCluster::new(&[("eu", "eu-1"), ("us", "us-1")]);
    let address = free_address();
    let config = format!("{}[api]\ncalls_max = {SLOT_COUNT}\n", redis_listen_config(&address));
    let mut nodes = vec![cluster.start(0, &config).await, cluster.start(1, "").await];
    wait_for_stable_cluster(&nodes).await;
    let mut redis = RedisClient::connect_when_ready(&address).await;
    redis.assert_replies(&[("SET key 1", "OK")]).await;
    let session_id = nodes[0].create_session().await.session_id;
    nodes[0].log_in("ada").await;
    let mut blocking_ids = Vec::new();
    for _ in 0..SLOT_COUNT {
        blocking_ids.push(nodes[0].create_session().await.session_id);
    }
    nodes.pop().unwrap().stop().await;
    let node = &nodes[0];

    // Each of these requests keeps its slot while it waits for the stopped region.
    for id in &blocking_ids {
        let wait = Some(pb::ReceiptWait { all: true, ..Default::default() });
        let mut request = tonic::Request::new(pb::RevokeRequest { wait, ..revoke_request(id) });
        request.set_timeout(Duration::from_secs(60));
        let mut sessions = node.session_client();
        tokio::spawn(async move { sessions.revoke(request).await });
        wait_until("the request is in flight", async || node.get_session(id).await.is_err()).await;
    }
    let update = || node.update_session(set_attribute_request(&session_id, "cart", text_value("1")));
    assert_rejected(update().await, Code::ResourceExhausted, "OVERLOADED");
    assert!(redis.run_inline("SET key 2").await.contains("too many requests"));

    redis.assert_replies(&[("DEL key", "1")]).await;
    node.session_client().revoke(revoke_request(&session_id)).await.unwrap();
    let everywhere = directory::EndAllSessionsRequest {
        namespace: "shop".into(),
        principal: "ada".into(),
        ..Default::default()
    };
    DirectoryServiceClient::new(node.channel.clone()).end_all_sessions(everywhere).await.unwrap();
    assert_rejected(update().await, Code::ResourceExhausted, "OVERLOADED");
}

#[tokio::test(flavor = "multi_thread")]
async fn pipeline_reports_congestion_and_rejects_requests_that_waited_too_long() {
    let cluster = TestCluster::new(&[("eu", "eu-1"), ("us", "us-1")]);
    // Each response gets a separate message.
    let config = "[api]\npipeline_calls_max = 1\npipeline_message_bytes = 1\n";
    let mut nodes = start_nodes(&cluster, 2, config).await;
    let mut ids = Vec::new();
    for _ in 0..3 {
        ids.push(nodes[0].create_session().await.session_id);
    }
    nodes.pop().unwrap().stop().await;
    let wait = Some(pb::ReceiptWait { all: true, ..Default::default() });
    let update = |name| Call::Update(set_attribute_request(&ids[1], name, text_value("1")));
    // The first request blocks the stream for nearly its whole timeout, which is half that of the others.
    let requests = [
        (Call::Revoke(pb::RevokeRequest { wait, ..revoke_request(&ids[0]) }), 2_000),
        (update("late"), 4_000),
        (update("without timeout"), 0),
        (Call::Revoke(revoke_request(&ids[2])), 4_000),
    ];
    let to_call =
        |(call, timeout_ms)| pb::PipelineCall { call: Some(call), timeout_ms, ..Default::default() };
    let message = pb::PipelineRequest { calls: requests.map(to_call).into() };
    let mut responses =
        nodes[0].session_client().pipeline(tokio_stream::iter([message])).await.unwrap().into_inner();
    let mut reasons = Vec::new();
    let mut congestion = Vec::new();
    while let Some(message) = responses.message().await.unwrap() {
        congestion.push(message.congested);
        reasons.extend(message.replies.into_iter().map(|reply| match reply.reply.unwrap() {
            Reply::Error(error) => error.reason,
            _ => "OK".to_owned(),
        }));
    }
    assert_eq!(reasons, ["OK", "OVERLOADED", "OK", "OK"]);
    assert_eq!(congestion, [true, true, true, false]);
    let attributes = nodes[0].get_session(&ids[1]).await.unwrap().attributes;
    assert!(attributes.contains_key("without timeout") && !attributes.contains_key("late"));
}
