//! Tests the gRPC API of a single node, with sled on a real disk and TLS on a real socket.

use crate::support::nodes::{
    TestCluster, assert_rejected, send_with_short_deadline, set_attribute_request, text_value,
};
use sojourn_proto::cluster::v1 as cluster;
use sojourn_proto::cluster::v1::cluster_service_client::ClusterServiceClient;
use sojourn_proto::session::v1 as pb;
use sojourn_proto::session::v1::pipeline_call::Call;
use sojourn_proto::session::v1::pipeline_reply::Reply;
use tonic::Code;
use tonic_types::StatusExt;

/// The region and name of the only node in a single-node cluster.
const SINGLE_NODE: &[(&str, &str)] = &[("eu", "eu-1")];

#[tokio::test(flavor = "multi_thread")]
async fn read_returns_only_the_requested_attributes() {
    let cluster = TestCluster::new(SINGLE_NODE);
    let node = cluster.start(0, "").await;
    let id = node.create_session().await.session_id;
    let mut request = set_attribute_request(&id, "cart", text_value("apples"));
    let changes = request.changes.as_mut().unwrap();
    changes.set_attributes.insert("theme".into(), text_value("dark"));
    changes.add_counters = [("visits".to_owned(), 3)].into();
    node.update_session(request).await.unwrap();
    let get = |names: &[&str]| {
        let attributes = names.iter().map(|name| (*name).to_owned()).collect();
        let options = Some(pb::ReadOptions { attributes, ..Default::default() });
        pb::GetRequest { namespace: "shop".into(), session_id: id.clone(), options }
    };
    let mut sessions = node.session_client();
    let read = sessions.get(get(&["theme", "missing"])).await.unwrap().into_inner().session.unwrap();
    assert_eq!(read.attributes, [("theme".to_owned(), text_value("dark"))].into());
    assert!(read.counters.is_empty() && read.expires_at_ms > 0);
    // A quorum read uses a different code path, because it may wait for other replicas.
    let mut quorum = get(&["cart"]);
    quorum.options.as_mut().unwrap().consistency = 2;
    let read = sessions.get(quorum).await.unwrap().into_inner().session.unwrap();
    assert_eq!(read.attributes, [("cart".to_owned(), text_value("apples"))].into());
    assert!(read.counters.is_empty());
    assert_rejected(sessions.get(get(&["name"; 65])).await, Code::InvalidArgument, "INVALID_FIELD");
}

#[tokio::test(flavor = "multi_thread")]
async fn session_is_created_updated_touched_and_revoked() {
    let cluster = TestCluster::new(SINGLE_NODE);
    let node = cluster.start(0, "").await;
    let created = node.create_session().await;
    let id = created.session_id.as_str();
    assert_eq!(id.len(), 43);
    assert_eq!(node.get_session(id).await.unwrap(), created.session.unwrap());

    let mut request = set_attribute_request(id, "cart", text_value("apples"));
    let changes = request.changes.as_mut().unwrap();
    changes.add_counters = [("visits".to_owned(), 3)].into();
    changes.change_sets =
        vec![pb::SetChange { name: "seen".into(), add: vec!["b".into(), "a".into()], remove: vec![] }];
    changes.set_auth = Some(pb::AuthBlock { principal: "ada".into(), level: 1, ..Default::default() });
    request.touch = true;
    let updated = node.update_session(request).await.unwrap().session.unwrap();
    assert_eq!(updated.attributes["cart"], text_value("apples"));
    assert_eq!(updated.counters["visits"], 3);
    assert_eq!(updated.sets["seen"].members, ["a", "b"]);
    assert_eq!(updated.auth.as_ref().unwrap().principal, "ada");
    assert_eq!(node.get_session(id).await.unwrap(), updated);

    let touch = pb::TouchRequest { namespace: "shop".into(), session_id: id.into(), ..Default::default() };
    let touched = node.session_client().touch(touch.clone()).await.unwrap().into_inner();
    assert!(touched.expires_at_ms >= updated.expires_at_ms);

    let mut revoke = pb::RevokeRequest {
        namespace: "shop".into(),
        session_id: id.into(),
        reason: "logout".into(),
        options: None,
        wait: None,
    };
    let first = node.session_client().revoke(revoke.clone()).await.unwrap().into_inner();
    revoke.reason = "again".into();
    let second = node.session_client().revoke(revoke).await.unwrap().into_inner();
    assert_eq!((first.reason.as_str(), second.reason.as_str()), ("logout", "logout"));
    assert_eq!(first.revoked_at_ms, second.revoked_at_ms);
    let status = node.get_session(id).await.unwrap_err();
    let info = status.get_error_details().error_info().unwrap().clone();
    assert_eq!(info.metadata["revoke_reason"], "logout");
    assert_rejected(node.get_session(id).await, Code::FailedPrecondition, "SESSION_REVOKED");
    assert_rejected(
        node.update_session(set_attribute_request(id, "a", text_value("b"))).await,
        Code::FailedPrecondition,
        "SESSION_REVOKED",
    );
    assert_rejected(node.session_client().touch(touch).await, Code::FailedPrecondition, "SESSION_REVOKED");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sessions_and_replica_id_survive_a_restart() {
    let cluster = TestCluster::new(SINGLE_NODE);
    let node = cluster.start(0, "").await;
    let id = node.create_session().await.session_id;
    let stored = node
        .update_session(set_attribute_request(&id, "cart", text_value("apples")))
        .await
        .unwrap()
        .session
        .unwrap();
    let before = node.status().await.unwrap();
    node.stop().await;
    let node = cluster.start(0, "").await;
    assert_eq!(node.get_session(&id).await.unwrap(), stored);
    let after = node.status().await.unwrap();
    assert_eq!(after.digests, before.digests);
    assert!(after.incarnation > before.incarnation);
    assert_eq!(after.node.unwrap().replica_id, before.node.unwrap().replica_id);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_requests_are_rejected_and_change_nothing() {
    let cluster = TestCluster::new(SINGLE_NODE);
    let node = cluster.start(0, "[session]\nvalue_bytes_max = 1000\n").await;
    let id = node.create_session().await.session_id;
    let before = node.status().await.unwrap().digests;
    let invalid = Code::InvalidArgument;
    assert_rejected(node.get_session("no-such-session").await, Code::NotFound, "SESSION_NOT_FOUND");
    assert_rejected(node.get_session("white space").await, invalid, "INVALID_FIELD");
    assert_rejected(
        node.update_session(set_attribute_request("no-such", "a", text_value("b"))).await,
        Code::NotFound,
        "SESSION_NOT_FOUND",
    );
    assert_rejected(
        node.update_session(set_attribute_request(&id, "a", text_value(&"x".repeat(1_001)))).await,
        invalid,
        "LIMIT_EXCEEDED",
    );
    assert_rejected(
        node.update_session(set_attribute_request(&id, "a", pb::Value { kind: None })).await,
        invalid,
        "INVALID_FIELD",
    );
    let mut empty_update = set_attribute_request(&id, "a", text_value("b"));
    empty_update.changes = None;
    assert_rejected(node.update_session(empty_update).await, invalid, "INVALID_FIELD");
    let update_with = |options| pb::UpdateRequest {
        options: Some(options),
        ..set_attribute_request(&id, "a", text_value("b"))
    };
    let options = pb::WriteOptions { consistency: 9, ..Default::default() };
    assert_rejected(node.update_session(update_with(options)).await, invalid, "UNKNOWN_CONSISTENCY");
    let options = pb::WriteOptions { durability: 9, ..Default::default() };
    assert_rejected(node.update_session(update_with(options)).await, invalid, "UNKNOWN_DURABILITY");
    let options = pb::WriteOptions { causal_token: "junk".into(), ..Default::default() };
    assert_rejected(node.update_session(update_with(options)).await, invalid, "MALFORMED_TOKEN");
    let options = pb::WriteOptions { idempotency_key: vec![0; 65].into(), ..Default::default() };
    assert_rejected(node.update_session(update_with(options)).await, invalid, "INVALID_FIELD");
    let mut get = pb::GetRequest { namespace: "shop".into(), session_id: id.clone(), options: None };
    get.options = Some(pb::ReadOptions { consistency: 3, ..Default::default() });
    assert_rejected(node.session_client().get(get).await, invalid, "CONSISTENCY_NOT_FOR_READS");
    let adopted = "x".repeat(43);
    let create =
        pb::CreateRequest { namespace: "shop".into(), adopted_session_id: adopted, ..Default::default() };
    assert_rejected(
        node.session_client().create(create).await,
        Code::FailedPrecondition,
        "ADOPTED_ID_REFUSED",
    );
    let create = pb::CreateRequest { namespace: "No Such".into(), ..Default::default() };
    assert_rejected(node.session_client().create(create).await, invalid, "INVALID_FIELD");
    assert_eq!(node.status().await.unwrap().digests, before);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn adopted_id_cannot_overwrite_an_existing_session() {
    let cluster = TestCluster::new(SINGLE_NODE);
    let node = cluster.start(0, "[api]\nadopted_ids_allowed = true\n").await;
    let create = pb::CreateRequest {
        namespace: "shop".into(),
        adopted_session_id: "x".repeat(43),
        ..Default::default()
    };
    assert_eq!(
        node.session_client().create(create.clone()).await.unwrap().into_inner().session_id,
        "x".repeat(43)
    );
    assert_rejected(node.session_client().create(create).await, Code::AlreadyExists, "SESSION_EXISTS");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn causal_tokens_consistency_levels_and_idempotency_work_on_one_node() {
    let cluster = TestCluster::new(SINGLE_NODE);
    let node = cluster.start(0, "").await;
    let id = node.create_session().await.session_id;
    for consistency in 1..=4 {
        for durability in 1..=2 {
            let options = pb::WriteOptions { consistency, durability, ..Default::default() };
            let request = pb::UpdateRequest {
                options: Some(options),
                ..set_attribute_request(&id, "a", text_value("b"))
            };
            let causal_token = node.update_session(request).await.unwrap().causal_token;
            let options = Some(pb::ReadOptions { consistency: 1, causal_token, ..Default::default() });
            let get = pb::GetRequest { namespace: "shop".into(), session_id: id.clone(), options };
            node.session_client().get(get).await.unwrap();
        }
    }
    let mut add = set_attribute_request(&id, "a", text_value("c"));
    add.changes.as_mut().unwrap().add_counters = [("n".to_owned(), 1)].into();
    add.options = Some(pb::WriteOptions { idempotency_key: "once".into(), ..Default::default() });
    node.update_session(add.clone()).await.unwrap();
    node.update_session(add).await.unwrap();
    assert_eq!(node.get_session(&id).await.unwrap().counters["n"], 1);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn causal_token_for_a_future_write_fails_with_not_yet() {
    let cluster = TestCluster::new(SINGLE_NODE);
    let node = cluster.start(0, "").await;
    let created = node.create_session().await;
    // A token ends with the sequence number of its last origin. Increase that number to refer to a write that
    // has not happened.
    let mut token = created.causal_token.to_vec();
    *token.last_mut().unwrap() += 100;
    let options = Some(pb::ReadOptions { causal_token: token.into(), ..Default::default() });
    let get = pb::GetRequest { namespace: "shop".into(), session_id: created.session_id, options };
    let outcome = send_with_short_deadline(get, async |get| node.session_client().get(get).await).await;
    assert_rejected(outcome, Code::Unavailable, "NOT_YET");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pipeline_replies_to_every_request_by_id() {
    let cluster = TestCluster::new(SINGLE_NODE);
    let node = cluster.start(0, "").await;
    let id = node.create_session().await.session_id;
    let get = |id: &str| {
        Call::Get(pb::GetRequest { namespace: "shop".into(), session_id: id.into(), options: None })
    };
    let call = |number, call| pb::PipelineCall { id: number, call, ..Default::default() };
    let batch = pb::BatchGetRequest {
        namespace: "shop".into(),
        session_ids: vec![id.clone(), "unknown".into()],
        options: None,
    };
    let mut calls: Vec<_> = (0..1_000).map(|number| call(number, Some(get(&id)))).collect();
    calls.push(call(1_000, Some(Call::Update(set_attribute_request(&id, "a", text_value("b"))))));
    calls.push(call(1_001, Some(get("unknown"))));
    calls.push(call(1_002, None));
    calls.push(call(1_003, Some(Call::BatchGet(batch))));
    let requests = tokio_stream::iter(
        calls.chunks(100).map(|calls| pb::PipelineRequest { calls: calls.to_vec() }).collect::<Vec<_>>(),
    );
    let mut responses = node.session_client().pipeline(requests).await.unwrap().into_inner();
    let mut replies = std::collections::BTreeMap::new();
    let mut messages = 0;
    while let Some(message) = responses.message().await.unwrap() {
        messages += 1;
        replies.extend(message.replies.into_iter().map(|reply| (reply.id, reply.reply.unwrap())));
    }
    assert_eq!(replies.len(), 1_004);
    assert!(messages <= 100, "{messages} messages");
    assert!((0..1_000).all(|number| matches!(replies[&number], Reply::Get(_))));
    assert!(matches!(replies[&1_000], Reply::Update(_)));
    let reason = |number| match &replies[&number] {
        Reply::Error(error) => error.reason.clone(),
        _ => String::new(),
    };
    assert_eq!((reason(1_001).as_str(), reason(1_002).as_str()), ("SESSION_NOT_FOUND", "INVALID_FIELD"));
    let Reply::BatchGet(batch) = &replies[&1_003] else { panic!("expected a batch response") };
    assert!(matches!(batch.results[0].outcome, Some(pb::batch_get_result::Outcome::Found(_))));
    assert!(matches!(batch.results[1].outcome, Some(pb::batch_get_result::Outcome::Error(_))));
    let status = node.status().await.unwrap();
    assert!(status.reads_total >= 1_000 && status.writes_total >= 2);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn health_and_cluster_services_respond() {
    use tonic_health::pb::HealthCheckRequest;
    use tonic_health::pb::health_client::HealthClient;
    let test_cluster = TestCluster::new(SINGLE_NODE);
    let node = test_cluster.start(0, "").await;
    let health = HealthClient::new(node.channel.clone()).check(HealthCheckRequest::default()).await.unwrap();
    assert_eq!(health.into_inner().status, 1);
    let mut cluster = ClusterServiceClient::new(node.channel.clone());
    let members = cluster.list_members(cluster::ListMembersRequest {}).await.unwrap().into_inner();
    assert_eq!(members.cluster_id, "dev");
    assert_eq!((members.members[0].name.as_str(), members.members[0].voter), ("eu-1", true));
    let mut layouts = cluster.watch_layout(cluster::WatchLayoutRequest {}).await.unwrap().into_inner();
    let layout = layouts.message().await.unwrap().unwrap();
    assert_eq!(layout.partitions.len(), 256);
    assert!(layout.partitions.iter().all(|partition| partition.replica_ids == [1]));
    node.stop().await;
}
