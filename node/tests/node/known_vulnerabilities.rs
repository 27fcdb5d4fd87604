//! Checks that Sojourn does not have vulnerabilities that were found in other session stores.

use sojourn_proto::directory::v1::directory_service_client::DirectoryServiceClient;
use sojourn_proto::directory::v1::{EndAllSessionsRequest, EndNamespaceRequest, ListSessionsRequest};
use sojourn_proto::session::v1 as pb;
use sojourn_proto::token::v1::token_service_client::TokenServiceClient;
use sojourn_proto::token::v1::{MintRequest, MintResponse, RefreshRequest};
use tonic::{Code, Status};

use crate::support::nodes::{TestCluster, TestNode, assert_rejected, set_attribute_request, text_value};

async fn log_out(node: &TestNode, id: &str) {
    let namespace = "shop".into();
    let session_id = id.into();
    let reason = "logout".into();
    let revoke = pb::RevokeRequest { namespace, session_id, reason, ..Default::default() };
    node.session_client().revoke(revoke).await.unwrap();
}

async fn refresh_access_token(node: &TestNode, id: &str) -> Result<MintResponse, Status> {
    let namespace = "shop".into();
    let session_id = id.into();
    let audience = "orders".into();
    let refresh = RefreshRequest { namespace, session_id, audience, ..Default::default() };
    Ok(TokenServiceClient::new(node.channel.clone()).refresh(refresh).await?.into_inner())
}

/// Guards against CVE-2026-9802, in which a revoked refresh token became valid again after a restart.
#[tokio::test(flavor = "multi_thread")]
async fn revoked_refresh_token_stays_revoked_after_restart() {
    let cluster = TestCluster::new(&[("eu", "eu-1")]);
    let node = cluster.start(0, "").await;
    let first = node.log_in("ada").await;
    let second = refresh_access_token(&node, &first).await.unwrap().session_id;
    log_out(&node, &second).await;
    node.stop().await;
    let node = cluster.start(0, "").await;
    for id in [&first, &second] {
        assert_rejected(refresh_access_token(&node, id).await, Code::FailedPrecondition, "SESSION_REVOKED");
        let namespace = "shop".into();
        let session_id = id.clone();
        let audience = "orders".into();
        let mint = MintRequest { namespace, session_id, audience, ..Default::default() };
        let minted = TokenServiceClient::new(node.channel.clone()).mint(mint).await;
        assert_rejected(minted, Code::FailedPrecondition, "SESSION_REVOKED");
    }
    node.stop().await;
}

/// Guards against GHSA-83c4-ffjp-mxp9, in which one of two revocation scopes was ignored.
#[tokio::test(flavor = "multi_thread")]
async fn global_logout_and_namespace_logout_both_apply() {
    let cluster = TestCluster::new(&[("eu", "eu-1")]);
    let mut node = cluster.start(0, "").await;
    let exempt = node.log_in("ada").await;
    let logged_out = node.log_in("ada").await;
    let bobs = node.log_in("bob").await;
    let end_all = |keep: &str| EndAllSessionsRequest {
        namespace: "shop".into(),
        principal: "ada".into(),
        keep_session_id: keep.into(),
        ..Default::default()
    };
    let directory = |node: &TestNode| DirectoryServiceClient::new(node.channel.clone());
    directory(&node).end_all_sessions(end_all(&exempt)).await.unwrap();
    assert_rejected(node.get_session(&logged_out).await, Code::FailedPrecondition, "SESSION_REVOKED");
    node.get_session(&exempt).await.unwrap();
    node.get_session(&bobs).await.unwrap();
    let end_namespace = EndNamespaceRequest { namespace: "shop".into(), ..Default::default() };
    directory(&node).end_namespace(end_namespace).await.unwrap();
    let list = ListSessionsRequest { namespace: "shop".into(), principal: "bob".into() };
    assert_eq!(directory(&node).list_sessions(list).await.unwrap().into_inner().sessions, []);
    let later = node.log_in("ada").await;
    let bobs_later = node.log_in("bob").await;
    directory(&node).end_all_sessions(end_all("")).await.unwrap();
    for _ in 0..2 {
        for id in [&exempt, &logged_out, &bobs, &later] {
            assert_rejected(node.get_session(id).await, Code::FailedPrecondition, "SESSION_REVOKED");
        }
        node.get_session(&bobs_later).await.unwrap();
        node.stop().await;
        node = cluster.start(0, "").await;
    }
    node.stop().await;
}

/// Guards against CVE-2023-20862, in which a later request could read a session's content after its logout.
#[tokio::test(flavor = "multi_thread")]
async fn session_content_is_unreachable_after_logout() {
    let cluster = TestCluster::new(&[("eu", "eu-1")]);
    let mut node = cluster.start(0, "").await;
    let id = node.log_in("ada").await;
    node.update_session(set_attribute_request(&id, "cart", text_value("tea"))).await.unwrap();
    log_out(&node, &id).await;
    for _ in 0..2 {
        assert_rejected(node.get_session(&id).await, Code::FailedPrecondition, "SESSION_REVOKED");
        let saved = node.update_session(set_attribute_request(&id, "cart", text_value("tea"))).await;
        assert_rejected(saved, Code::FailedPrecondition, "SESSION_REVOKED");
        let request = ListSessionsRequest { namespace: "shop".into(), principal: "ada".into() };
        let listed = DirectoryServiceClient::new(node.channel.clone()).list_sessions(request).await.unwrap();
        assert!(listed.into_inner().sessions.is_empty());
        node.stop().await;
        node = cluster.start(0, "").await;
    }
    node.stop().await;
}
