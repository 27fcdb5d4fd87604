//! Tests which session changes the web layer saves, and when it saves them.

use axum::Router;
use axum::http::StatusCode;
use axum::routing::get;
use sojourn_client::web::{NotSaved, SessionConfig, SessionLayer, WebError, WebSession};
use sojourn_client::{Auth, Error};
use sojourn_proto::session::v1::pipeline_call::Call;
use sojourn_proto::session::v1::{Consistency, Durability};

use super::{start_site, start_site_with};
use crate::browser::Browser;
use crate::support::Behavior;

#[tokio::test]
async fn creates_no_session_until_first_write() {
    let site = start_site().await;
    let mut browser = Browser::default();
    assert_eq!(browser.visit(&site.app, "/get/theme").await.body, "nothing");
    assert_eq!(browser.visit(&site.app, "/idle").await.body, "idle\n");
    assert_eq!((browser.cookie, site.drain_requests().len()), (None, 0));
}

#[tokio::test]
async fn next_request_reads_previous_write() {
    let site = start_site().await;
    let mut browser = Browser::default();
    let first = browser.visit(&site.app, "/set/theme/dark").await;
    assert_eq!((first.status, first.body.as_str()), (StatusCode::OK, "dark"));
    assert_eq!(first.headers["cache-control"], "no-store");
    assert_eq!(browser.visit(&site.app, "/get/theme").await.body, "dark");
    assert_eq!(browser.visit(&site.app, "/add/visits").await.body, "1 1");
    assert_eq!(browser.visit(&site.app, "/add/visits").await.body, "2 1");
    assert_eq!(site.drain_requests(), ["create", "get", "get", "update", "get", "update"]);
}

#[tokio::test]
async fn unset_consistency_and_durability_default_to_policy() {
    let site = start_site().await;
    let mut browser = Browser::default();
    for path in ["/set/theme/dark", "/add/visits", "/login/ada"] {
        browser.visit(&site.app, path).await;
    }
    let calls = site.cluster.received_requests("eu-1");
    let levels = calls.into_iter().filter_map(|call| match call {
        Call::Create(request) => request.options,
        Call::Update(request) => request.options,
        Call::Rotate(request) => request.options,
        _ => None,
    });
    let levels: Vec<_> = levels.map(|options| (options.consistency(), options.durability())).collect();
    let policy_defaults = (Consistency::Unspecified, Durability::Unspecified);
    // A login is always synced to disk, regardless of the policy.
    assert_eq!(levels, [policy_defaults, policy_defaults, (Consistency::Unspecified, Durability::Synced)]);
}

#[tokio::test]
async fn handler_that_ignores_session_does_not_contact_node() {
    let site = start_site().await;
    let mut browser = Browser::default();
    browser.visit(&site.app, "/set/theme/dark").await;
    site.drain_requests();
    let response = browser.visit(&site.app, "/idle").await;
    assert!(response.set_cookie.is_none() && site.drain_requests().is_empty());
}

#[tokio::test]
async fn skips_write_of_unchanged_value() {
    let site = start_site().await;
    let mut browser = Browser::default();
    browser.visit(&site.app, "/set/theme/dark").await;
    site.drain_requests();
    browser.visit(&site.app, "/set/theme/dark").await;
    assert_eq!(site.drain_requests(), ["get"]);
}

#[tokio::test]
async fn concurrent_requests_write_only_changed_fields() {
    let site = start_site().await;
    let mut browser = Browser::default();
    browser.visit(&site.app, "/set/other/kept").await;
    let theme = tokio::spawn(browser.send(&site.app, "/theme/dark"));
    let cart = tokio::spawn(browser.send(&site.app, "/cart/tea"));
    site.gate.wait_for_arrival().await;
    site.gate.wait_for_arrival().await;
    site.gate.release_one();
    site.gate.release_one();
    assert_eq!((theme.await.unwrap().body, cart.await.unwrap().body), ("saved".into(), "saved".into()));
    assert_eq!(browser.visit(&site.app, "/profile").await.body, "dark tea");
    assert_eq!(browser.visit(&site.app, "/get/other").await.body, "kept");
    let calls = site.cluster.received_requests("eu-1");
    let fields = calls.iter().filter_map(|call| match call {
        Call::Update(update) => Some(update.changes.as_ref().unwrap().set_attributes.len()),
        _ => None,
    });
    assert_eq!(fields.collect::<Vec<_>>(), [1, 1], "each update must contain one field");
}

#[tokio::test]
async fn read_touches_session_after_fraction_of_idle_timeout() {
    let site = start_site_with(|config| config.idle_timeout_ms = Some(600_000)).await;
    let mut browser = Browser::default();
    browser.visit(&site.app, "/set/theme/dark").await;
    site.drain_requests();
    browser.visit(&site.app, "/get/theme").await;
    assert_eq!(site.drain_requests(), ["get"]);
    site.cluster.sessions().backdate_all(60_000);
    browser.visit(&site.app, "/get/theme").await;
    assert_eq!(site.drain_requests(), ["get", "touch"]);
    browser.visit(&site.app, "/set/theme/light").await;
    let calls = site.cluster.received_requests("eu-1");
    assert!(calls.iter().any(|call| matches!(call, Call::Update(update) if update.touch)));
}

#[tokio::test]
async fn failed_handler_writes_nothing() {
    let site = start_site().await;
    let mut browser = Browser::default();
    browser.visit(&site.app, "/set/theme/dark").await;
    site.drain_requests();
    assert_eq!(browser.visit(&site.app, "/fail/theme").await.body, "failed\n");
    assert!(site.drain_requests().is_empty());
}

#[tokio::test]
async fn failed_save_replaces_response_with_503() {
    let site = start_site().await;
    let mut browser = Browser::default();
    browser.visit(&site.app, "/set/theme/dark").await;
    let slow = tokio::spawn(browser.send(&site.app, "/slow/theme/light"));
    site.gate.wait_for_arrival().await;
    site.cluster.set_behavior("eu-1", Behavior::NotReady);
    site.gate.release_one();
    let response = slow.await.unwrap();
    assert_eq!((response.status, response.body.as_str()), (StatusCode::SERVICE_UNAVAILABLE, ""));
    assert_eq!(response.extensions.get::<NotSaved>(), Some(&NotSaved::Unwritten));
    assert!(response.set_cookie.is_none(), "the session cookie must be left unchanged");
}

#[tokio::test]
async fn oversized_value_returns_413() {
    let site = start_site().await;
    let mut browser = Browser::default();
    let large = "x".repeat(5_000);
    for _ in ["a new session", "one that is there"] {
        for path in [format!("/set/theme/{large}"), format!("/saved/theme/{large}")] {
            let response = browser.visit(&site.app, &path).await;
            assert_eq!(
                response.status,
                StatusCode::PAYLOAD_TOO_LARGE,
                "an oversized write must fail with a non-retryable status"
            );
            assert!(response.set_cookie.is_none());
            let cause = response.extensions.get::<WebError>();
            assert!(matches!(cause, Some(WebError::Client(Error::LimitExceeded(_)))), "{cause:?}");
        }
        browser.visit(&site.app, "/set/theme/dark").await;
    }
    assert_eq!(browser.visit(&site.app, "/get/theme").await.body, "dark");
}

#[tokio::test]
async fn rejects_changes_after_response() {
    let site = start_site().await;
    let (sender, mut receiver) = tokio::sync::mpsc::unbounded_channel();
    let handler = move |session: WebSession| async move { sender.send(session).unwrap() };
    let layer = SessionLayer::new(site.client.clone(), SessionConfig::new("shop")).unwrap();
    let app = Router::new().route("/", get(handler)).layer(layer);
    Browser::default().visit(&app, "/").await;
    let session = receiver.recv().await.unwrap();
    assert!(matches!(session.insert("theme", "dark"), Err(WebError::Closed)));
    assert!(matches!(session.log_in(Auth::new("ada")).await, Err(WebError::Closed)));
    assert!(matches!(session.log_out().await, Err(WebError::Closed)));
}

#[tokio::test]
async fn unreadable_session_returns_503_and_keeps_cookie() {
    let site = start_site().await;
    let mut browser = Browser::default();
    browser.visit(&site.app, "/set/theme/dark").await;
    site.cluster.set_behavior("eu-1", Behavior::NotReady);
    let response = browser.visit(&site.app, "/get/theme").await;
    assert_eq!(response.status, StatusCode::SERVICE_UNAVAILABLE);
    assert!(response.set_cookie.is_none() && browser.cookie.is_some());
}

#[tokio::test]
async fn lagging_region_serves_its_local_copy() {
    let site = start_site_with(|config| config.token_wait_ms = 50).await;
    let mut browser = Browser::default();
    browser.visit(&site.app, "/set/theme/dark").await;
    site.cluster.set_behavior("eu-1", Behavior::Lagging);
    assert_eq!(browser.visit(&site.app, "/get/theme").await.body, "dark");
    // This session may not have replicated here yet, so the visitor is anonymous but keeps the cookie.
    let unreplicated_cookie = format!("__Host-session={}.dA", "B".repeat(42) + "A");
    let mut browser = Browser { cookie: Some(unreplicated_cookie.clone()) };
    let response = browser.visit(&site.app, "/whoami").await;
    assert_eq!(response.body, "nobody");
    assert_eq!(browser.cookie, Some(unreplicated_cookie));
}
