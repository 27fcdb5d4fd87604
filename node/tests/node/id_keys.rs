//! Tests changing the ID key while sessions are live.

use sojourn_proto::directory::v1::EndAllSessionsRequest;
use sojourn_proto::directory::v1::directory_service_client::DirectoryServiceClient;
use sojourn_proto::session::v1 as pb;
use tonic::Code;

use crate::support::nodes::{
    TestCluster, TestNode, assert_converged_and_stop, assert_rejected, set_attribute_request, text_value,
    wait_for_stable_cluster, wait_until,
};

/// Returns the `[keys]` settings for the four steps of an ID key rotation in the previous release.
fn key_rotation_steps(cluster: &TestCluster) -> [String; 4] {
    let file = |name: &str| cluster.dir().join(name).display().to_string();
    std::fs::write(cluster.dir().join("next.key"), "a5".repeat(32)).unwrap();
    let old = file("cluster.key");
    let next = file("next.key");
    [
        String::new(),
        format!("other_id_key_files = ['{next}']"),
        format!("id_key_file = '{next}'\nother_id_key_files = ['{old}']"),
        format!("id_key_file = '{next}'"),
    ]
}

async fn rotate_session_id(node: &TestNode, id: &str) -> String {
    let rotate = pb::RotateRequest {
        namespace: "shop".into(),
        session_id: id.into(),
        grace_ms: Some(0),
        ..Default::default()
    };
    node.session_client().rotate(rotate).await.unwrap().into_inner().session_id
}

#[tokio::test(flavor = "multi_thread")]
async fn sessions_survive_id_key_rotation() {
    let cluster = TestCluster::new(&[("eu", "eu-1")]);
    let [before, known, replaced, after] = key_rotation_steps(&cluster);
    let node = cluster.start(0, &before).await;
    let plain = node.create_session().await.session_id;
    let exempt = node.log_in("ada").await;
    let other = node.log_in("ada").await;
    let rotated = rotate_session_id(&node, &node.create_session().await.session_id).await;
    node.stop().await;

    let node = cluster.start(0, &known).await;
    let between = node.create_session().await.session_id;
    for id in [&plain, &exempt, &other, &rotated, &between] {
        node.get_session(id).await.unwrap();
    }
    node.stop().await;

    let node = cluster.start(0, &replaced).await;
    let new = node.create_session().await.session_id;
    for id in [&rotated, &between, &new] {
        let changed =
            node.update_session(set_attribute_request(id, "step", text_value("after"))).await.unwrap();
        assert_eq!(changed.session.unwrap().attributes["step"], text_value("after"));
    }
    let again = rotate_session_id(&node, &rotated).await;
    node.get_session(&again).await.unwrap();
    assert_rejected(node.get_session(&rotated).await, Code::FailedPrecondition, "SESSION_ROTATED");
    let end = EndAllSessionsRequest {
        namespace: "shop".into(),
        principal: "ada".into(),
        keep_session_id: exempt.clone(),
        ..Default::default()
    };
    DirectoryServiceClient::new(node.channel.clone()).end_all_sessions(end).await.unwrap();
    node.get_session(&exempt).await.unwrap();
    assert_rejected(node.get_session(&other).await, Code::FailedPrecondition, "SESSION_REVOKED");
    let revoke = pb::RevokeRequest {
        reason: "logout".into(),
        namespace: "shop".into(),
        session_id: plain.clone(),
        ..Default::default()
    };
    node.session_client().revoke(revoke).await.unwrap();
    assert_rejected(node.get_session(&plain).await, Code::FailedPrecondition, "SESSION_REVOKED");
    assert_rejected(node.get_session(&"x".repeat(43)).await, Code::NotFound, "SESSION_NOT_FOUND");
    node.stop().await;

    let node = cluster.start(0, &after).await;
    node.get_session(&new).await.unwrap();
    node.get_session(&exempt).await.unwrap();
    assert_rejected(node.get_session(&plain).await, Code::FailedPrecondition, "SESSION_REVOKED");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_one_rotation_step_apart_find_each_others_sessions() {
    let cluster = TestCluster::new(&[("eu", "eu-1"), ("us", "us-1")]);
    let [before, known, replaced, _] = key_rotation_steps(&cluster);
    for [one, other] in [[&before, &known], [&known, &replaced]] {
        let nodes = vec![cluster.start(0, one).await, cluster.start(1, other).await];
        wait_for_stable_cluster(&nodes).await;
        for (from, to) in [(0, 1), (1, 0)] {
            // Read immediately, so that the node must look the session up in the other region, whichever key
            // hashed its ID.
            let id = nodes[from].create_session().await.session_id;
            nodes[to].get_session(&id).await.unwrap();
            nodes[to]
                .update_session(set_attribute_request(&id, "region", text_value("other")))
                .await
                .unwrap();
            wait_until("there", async || !nodes[from].get_session(&id).await.unwrap().attributes.is_empty())
                .await;
        }
        assert_converged_and_stop(nodes).await;
    }
}
