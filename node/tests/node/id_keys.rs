//! Tests rotating the ID key, which hashes session IDs, while sessions are live.

use sojourn_proto::directory::v1::EndAllSessionsRequest;
use sojourn_proto::directory::v1::directory_service_client::DirectoryServiceClient;
use sojourn_proto::session::v1 as pb;
use tonic::Code;

use crate::support::nodes::{TestNode, World, assert_refused, end_equal, set, settled, text, until};

/// Returns the `[keys]` settings for the four steps of an ID key rotation. A cluster stays at the third step
/// until all older sessions have expired.
fn steps(world: &World) -> [String; 4] {
    let file = |name: &str| world.dir().join(name).display().to_string();
    std::fs::write(world.dir().join("next.key"), "a5".repeat(32)).unwrap();
    let (old, next) = (file("cluster.key"), file("next.key"));
    [
        String::new(),
        format!("other_id_key_files = ['{next}']"),
        format!("id_key_file = '{next}'\nother_id_key_files = ['{old}']"),
        format!("id_key_file = '{next}'"),
    ]
}

async fn rotate(node: &TestNode, id: &str) -> String {
    let rotate = pb::RotateRequest {
        namespace: "shop".into(),
        session_id: id.into(),
        grace_ms: Some(0),
        ..Default::default()
    };
    node.sessions().rotate(rotate).await.unwrap().into_inner().session_id
}

#[tokio::test(flavor = "multi_thread")]
async fn the_key_of_ids_is_replaced_and_every_session_goes_on() {
    let world = World::new(&[("eu", "eu-1")]);
    let [before, known, replaced, after] = steps(&world);
    let node = world.start(0, &before).await;
    let (plain, kept, other) =
        (node.create().await.session_id, node.log_in("ada").await, node.log_in("ada").await);
    let rotated = rotate(&node, &node.create().await.session_id).await;
    node.stop().await;

    let node = world.start(0, &known).await;
    let between = node.create().await.session_id;
    for id in [&plain, &kept, &other, &rotated, &between] {
        node.get(id).await.unwrap();
    }
    node.stop().await;

    let node = world.start(0, &replaced).await;
    let new = node.create().await.session_id;
    for id in [&rotated, &between, &new] {
        let changed = node.update(set(id, "step", text("after"))).await.unwrap();
        assert_eq!(changed.session.unwrap().attributes["step"], text("after"));
    }
    let again = rotate(&node, &rotated).await;
    node.get(&again).await.unwrap();
    assert_refused(node.get(&rotated).await, Code::FailedPrecondition, "SESSION_ROTATED");
    let end = EndAllSessionsRequest {
        namespace: "shop".into(),
        principal: "ada".into(),
        keep_session_id: kept.clone(),
        ..Default::default()
    };
    DirectoryServiceClient::new(node.channel.clone()).end_all_sessions(end).await.unwrap();
    node.get(&kept).await.unwrap();
    assert_refused(node.get(&other).await, Code::FailedPrecondition, "SESSION_REVOKED");
    let revoke = pb::RevokeRequest {
        reason: "logout".into(),
        namespace: "shop".into(),
        session_id: plain.clone(),
        ..Default::default()
    };
    node.sessions().revoke(revoke).await.unwrap();
    assert_refused(node.get(&plain).await, Code::FailedPrecondition, "SESSION_REVOKED");
    assert_refused(node.get(&"x".repeat(43)).await, Code::NotFound, "SESSION_NOT_FOUND");
    node.stop().await;

    let node = world.start(0, &after).await;
    node.get(&new).await.unwrap();
    assert_refused(node.get(&kept).await, Code::NotFound, "SESSION_NOT_FOUND");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_that_are_a_step_apart_find_each_others_sessions() {
    let world = World::new(&[("eu", "eu-1"), ("us", "us-1")]);
    let [before, known, replaced, _] = steps(&world);
    for [one, other] in [[&before, &known], [&known, &replaced]] {
        let nodes = vec![world.start(0, one).await, world.start(1, other).await];
        settled(&nodes).await;
        for (from, to) in [(0, 1), (1, 0)] {
            // Read immediately, so that the node must look the session up in the other region, whichever key
            // hashed its ID.
            let id = nodes[from].create().await.session_id;
            nodes[to].get(&id).await.unwrap();
            nodes[to].update(set(&id, "region", text("other"))).await.unwrap();
            until("there", async || !nodes[from].get(&id).await.unwrap().attributes.is_empty()).await;
        }
        end_equal(nodes).await;
    }
}
