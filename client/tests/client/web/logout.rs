//! Tests logouts through the web layer, and requests that race with them.

use axum::http::StatusCode;
use sojourn_client::web::{NotSaved, OnEnded};
use sojourn_client::{Error, ReadCacheConfig};
use sojourn_proto::session::v1::{self, pipeline_call::Call};

use super::{start_site, start_site_with, start_site_with_configs};
use crate::browser::Browser;
use crate::support::Behavior;

#[tokio::test]
async fn logout_revokes_session_and_removes_cookie() {
    let site = start_site().await;
    let mut browser = Browser::default();
    browser.visit(&site.app, "/login/ada").await;
    let stolen = browser.clone();
    let response = browser.visit(&site.app, "/logout").await;
    assert_eq!((response.body.as_str(), response.removes_cookie()), ("goodbye", true));
    assert_eq!(site.cluster.sessions().live_count(), 0);
    let response = stolen.clone().visit(&site.app, "/whoami").await;
    assert_eq!((response.body.as_str(), response.removes_cookie()), ("nobody", true));
    let calls = site.cluster.received_requests("eu-1");
    let options = calls.iter().find_map(|call| match call {
        Call::Revoke(revoke) => revoke.options.as_ref(),
        _ => None,
    });
    assert_eq!(options.unwrap().consistency(), v1::Consistency::LocalQuorum);
    assert_eq!(options.unwrap().durability(), v1::Durability::Synced);
}

#[tokio::test]
async fn stale_write_does_not_undo_logout() {
    let site = start_site().await;
    let mut browser = Browser::default();
    browser.visit(&site.app, "/login/ada").await;
    let id = browser.session_id();
    let slow = tokio::spawn(browser.send(&site.app, "/slow/theme/dark"));
    site.gate.wait_for_arrival().await;
    browser.visit(&site.app, "/logout").await;
    site.gate.release_one();
    let response = slow.await.unwrap();
    assert_eq!((response.status, response.body.as_str()), (StatusCode::UNAUTHORIZED, ""));
    assert_eq!(response.extensions.get::<NotSaved>(), Some(&NotSaved::Ended));
    assert!(response.removes_cookie());
    assert_eq!(
        site.cluster.sessions().live_count(),
        0,
        "a stale write must not resurrect or create a session"
    );
    assert!(matches!(site.client.get("shop", &id).await, Err(Error::Revoked(_))));
}

#[tokio::test]
async fn pass_on_mode_returns_handler_response_after_concurrent_logout() {
    let site = start_site_with(|config| config.on_ended = OnEnded::PassOn).await;
    let mut browser = Browser::default();
    browser.visit(&site.app, "/login/ada").await;
    let slow = tokio::spawn(browser.send(&site.app, "/slow/theme/dark"));
    site.gate.wait_for_arrival().await;
    browser.visit(&site.app, "/logout").await;
    site.gate.release_one();
    let response = slow.await.unwrap();
    assert_eq!((response.status, response.body.as_str()), (StatusCode::OK, "saved"));
    assert_eq!(response.extensions.get::<NotSaved>(), Some(&NotSaved::Ended));
    assert!(response.removes_cookie());
    assert_eq!(site.cluster.sessions().live_count(), 0);
}

#[tokio::test]
async fn cookie_of_revoked_session_starts_new_anonymous_session() {
    let site = start_site().await;
    let mut browser = Browser::default();
    browser.visit(&site.app, "/login/ada").await;
    site.client.revoke("shop", &browser.session_id(), "logout").await.unwrap();
    let response = browser.visit(&site.app, "/set/theme/dark").await;
    assert_eq!((response.status, response.body.as_str()), (StatusCode::OK, "dark"));
    assert_eq!(browser.visit(&site.app, "/whoami").await.body, "nobody");
}

#[tokio::test]
async fn rejects_blind_write_after_logout() {
    let site = start_site().await;
    let mut browser = Browser::default();
    browser.visit(&site.app, "/login/ada").await;
    site.client.revoke("shop", &browser.session_id(), "logout").await.unwrap();
    let response = browser.visit(&site.app, "/blind/theme/dark").await;
    assert_eq!(response.status, StatusCode::UNAUTHORIZED);
    assert!(response.removes_cookie() && site.cluster.sessions().live_count() == 0);
    assert_eq!(browser.visit(&site.app, "/blind/theme/dark").await.body, "saved");
}

#[tokio::test]
async fn cache_delays_other_clients_logout_for_reads_but_not_writes() {
    let site =
        start_site_with_configs(|config| config.read_cache = Some(ReadCacheConfig::new(60_000)), |_| {})
            .await;
    let other_client = site.cluster.connect(site.cluster.config("eu-1")).await.unwrap();
    let mut browser = Browser::default();
    browser.visit(&site.app, "/login/ada").await;
    browser.visit(&site.app, "/whoami").await;
    other_client.revoke("shop", &browser.session_id(), "logout").await.unwrap();
    site.drain_requests();
    assert_eq!(
        browser.visit(&site.app, "/whoami").await.body,
        "ada",
        "the cached session must be served until its TTL expires"
    );
    assert!(site.drain_requests().is_empty());
    let response = browser.visit(&site.app, "/set/theme/dark").await;
    assert_eq!(response.status, StatusCode::UNAUTHORIZED);
    assert!(response.removes_cookie() && site.cluster.sessions().live_count() == 0);

    browser.visit(&site.app, "/login/eve").await;
    let before_logout = browser.clone();
    browser.visit(&site.app, "/whoami").await;
    browser.visit(&site.app, "/logout").await;
    assert_eq!(
        before_logout.clone().visit(&site.app, "/whoami").await.body,
        "nobody",
        "the client's own logouts must apply immediately"
    );
}

#[tokio::test]
async fn failed_logout_returns_503_even_if_handler_ignores_error() {
    for path in ["/logout", "/careless-logout"] {
        let site = start_site().await;
        let mut browser = Browser::default();
        browser.visit(&site.app, "/login/ada").await;
        site.cluster.set_behavior("eu-1", Behavior::RejectRevocations);
        let response = browser.visit(&site.app, path).await;
        assert_eq!(response.status, StatusCode::SERVICE_UNAVAILABLE, "{path}");
        assert_ne!(response.body, "goodbye");
        assert!(response.removes_cookie() && browser.cookie.is_none(), "{path}");
    }
}

#[tokio::test]
async fn logout_with_node_down_fails_but_removes_cookie() {
    let site = start_site().await;
    let mut browser = Browser::default();
    browser.visit(&site.app, "/login/ada").await;
    site.cluster.kill("eu-1");
    let response = browser.visit(&site.app, "/careless-logout").await;
    assert_eq!(response.status, StatusCode::SERVICE_UNAVAILABLE);
    assert_eq!(response.extensions.get::<NotSaved>(), Some(&NotSaved::NotLoggedOut));
    assert!(response.removes_cookie());
}

#[tokio::test]
async fn logout_without_session_is_no_op() {
    let site = start_site().await;
    assert_eq!(Browser::default().visit(&site.app, "/logout").await.body, "goodbye");
    assert!(site.drain_requests().is_empty());
}
