//! Checks that Sojourn does not have vulnerabilities that were found in other session stores.

use sojourn_proto::directory::v1::directory_service_client::DirectoryServiceClient;
use sojourn_proto::directory::v1::{EndAllSessionsRequest, EndNamespaceRequest, ListSessionsRequest};
use sojourn_proto::session::v1 as pb;
use sojourn_proto::token::v1::token_service_client::TokenServiceClient;
use sojourn_proto::token::v1::{MintRequest, MintResponse, RefreshRequest};
use tonic::{Code, Status};

use crate::support::nodes::{TestNode, World, assert_refused, set, text};

async fn log_out(node: &TestNode, id: &str) {
    let (namespace, session_id, reason) = ("shop".into(), id.into(), "logout".into());
    let revoke = pb::RevokeRequest { namespace, session_id, reason, ..Default::default() };
    node.sessions().revoke(revoke).await.unwrap();
}

async fn refresh(node: &TestNode, id: &str) -> Result<MintResponse, Status> {
    let (namespace, session_id, audience) = ("shop".into(), id.into(), "orders".into());
    let refresh = RefreshRequest { namespace, session_id, audience, ..Default::default() };
    Ok(TokenServiceClient::new(node.channel.clone()).refresh(refresh).await?.into_inner())
}

/// Guards against CVE-2026-9802, in which a revoked refresh token became valid again after a restart.
#[tokio::test(flavor = "multi_thread")]
async fn a_revoked_refresh_token_is_of_no_use_after_a_restart() {
    let world = World::new(&[("eu", "eu-1")]);
    let node = world.start(0, "").await;
    let first = node.log_in("ada").await;
    let second = refresh(&node, &first).await.unwrap().session_id;
    log_out(&node, &second).await;
    node.stop().await;
    let node = world.start(0, "").await;
    for id in [&first, &second] {
        assert_refused(refresh(&node, id).await, Code::FailedPrecondition, "SESSION_REVOKED");
        let (namespace, session_id, audience) = ("shop".into(), id.clone(), "orders".into());
        let mint = MintRequest { namespace, session_id, audience, ..Default::default() };
        let minted = TokenServiceClient::new(node.channel.clone()).mint(mint).await;
        assert_refused(minted, Code::FailedPrecondition, "SESSION_REVOKED");
    }
    node.stop().await;
}

/// Guards against GHSA-83c4-ffjp-mxp9, in which one of two revocation scopes was ignored.
#[tokio::test(flavor = "multi_thread")]
async fn the_end_of_all_of_a_user_and_that_of_a_namespace_both_hold() {
    let world = World::new(&[("eu", "eu-1")]);
    let mut node = world.start(0, "").await;
    let (kept, over, bobs) = (node.log_in("ada").await, node.log_in("ada").await, node.log_in("bob").await);
    let end_all = |keep: &str| EndAllSessionsRequest {
        namespace: "shop".into(),
        principal: "ada".into(),
        keep_session_id: keep.into(),
        ..Default::default()
    };
    let directory = |node: &TestNode| DirectoryServiceClient::new(node.channel.clone());
    directory(&node).end_all_sessions(end_all(&kept)).await.unwrap();
    assert_refused(node.get(&over).await, Code::FailedPrecondition, "SESSION_REVOKED");
    node.get(&kept).await.unwrap();
    node.get(&bobs).await.unwrap();
    let end_namespace = EndNamespaceRequest { namespace: "shop".into(), ..Default::default() };
    directory(&node).end_namespace(end_namespace).await.unwrap();
    let list = ListSessionsRequest { namespace: "shop".into(), principal: "bob".into() };
    assert_eq!(directory(&node).list_sessions(list).await.unwrap().into_inner().sessions, []);
    let (later, bobs_later) = (node.log_in("ada").await, node.log_in("bob").await);
    directory(&node).end_all_sessions(end_all("")).await.unwrap();
    for _ in 0..2 {
        for id in [&kept, &over, &bobs, &later] {
            assert_refused(node.get(id).await, Code::FailedPrecondition, "SESSION_REVOKED");
        }
        node.get(&bobs_later).await.unwrap();
        node.stop().await;
        node = world.start(0, "").await;
    }
    node.stop().await;
}

/// Guards against CVE-2023-20862, in which a later request could read a session's content after its logout.
#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_left_of_a_session_after_its_logout() {
    let world = World::new(&[("eu", "eu-1")]);
    let mut node = world.start(0, "").await;
    let id = node.log_in("ada").await;
    node.update(set(&id, "cart", text("tea"))).await.unwrap();
    log_out(&node, &id).await;
    for _ in 0..2 {
        assert_refused(node.get(&id).await, Code::FailedPrecondition, "SESSION_REVOKED");
        let saved = node.update(set(&id, "cart", text("tea"))).await;
        assert_refused(saved, Code::FailedPrecondition, "SESSION_REVOKED");
        let asked = ListSessionsRequest { namespace: "shop".into(), principal: "ada".into() };
        let listed = DirectoryServiceClient::new(node.channel.clone()).list_sessions(asked).await.unwrap();
        assert!(listed.into_inner().sessions.is_empty());
        node.stop().await;
        node = world.start(0, "").await;
    }
    node.stop().await;
}
