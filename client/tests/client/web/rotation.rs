//! Tests the periodic rotation of session IDs (`rotate_after_ms`).

use axum::http::StatusCode;

use super::{TestSite, start_site_with};
use crate::browser::Browser;

const ROTATE_AFTER_MS: u64 = 600_000;

async fn start_rotating_site() -> TestSite {
    start_site_with(|config| config.rotate_after_ms = Some(ROTATE_AFTER_MS)).await
}

/// Returns a browser whose session ID is old enough to be rotated.
async fn browser_due_for_rotation(site: &TestSite) -> Browser {
    let mut browser = Browser::default();
    browser.visit(&site.app, "/set/theme/dark").await;
    site.cluster.sessions().backdate_all(ROTATE_AFTER_MS);
    site.drain_requests();
    browser
}

#[tokio::test]
async fn rotates_old_id_on_next_request() {
    let site = start_rotating_site().await;
    let mut browser = browser_due_for_rotation(&site).await;
    let before = browser.session_id();
    assert_eq!(browser.visit(&site.app, "/get/theme").await.body, "dark");
    assert_eq!(site.drain_requests(), ["get", "rotate"]);
    let original_id = before.reveal();
    assert!(
        browser.session_id().reveal().strip_prefix(original_id).is_some_and(|secret| secret.starts_with('~'))
    );
    assert!(browser.visit(&site.app, "/get/theme").await.set_cookie.is_none(), "once");
    assert_eq!(site.drain_requests(), ["get"]);
    site.cluster.sessions().backdate_all(ROTATE_AFTER_MS);
    browser.visit(&site.app, "/set/theme/light").await;
    assert_eq!(site.drain_requests(), ["get", "rotate"], "the write must be sent with the rotation");
    assert_eq!(browser.visit(&site.app, "/get/theme").await.body, "light");
}

#[tokio::test]
async fn does_not_rotate_id_by_default() {
    let site = start_site_with(|_| {}).await;
    let mut browser = browser_due_for_rotation(&site).await;
    let before = browser.session_id();
    browser.visit(&site.app, "/set/theme/light").await;
    assert_eq!(browser.session_id(), before);
}

#[tokio::test]
async fn concurrent_requests_during_rotation_succeed_and_only_one_sets_cookie() {
    let site = start_rotating_site().await;
    let browser = browser_due_for_rotation(&site).await;
    let slow: Vec<_> = ["/theme/blue", "/cart/tea", "/slow-read"]
        .map(|path| tokio::spawn(browser.send(&site.app, path)))
        .into_iter()
        .collect();
    for _ in &slow {
        site.gate.wait_for_arrival().await;
    }
    slow.iter().for_each(|_| site.gate.release_one());
    let mut responses = Vec::new();
    for response in slow {
        responses.push(response.await.unwrap());
    }
    responses.push(browser.send(&site.app, "/set/late/write").await);
    assert!(responses.iter().all(|response| response.status == StatusCode::OK), "{responses:?}");
    assert_eq!(responses.iter().filter(|response| response.set_cookie.is_some()).count(), 1);
    let mut after = browser;
    responses.iter().for_each(|response| after.apply_set_cookie(response));
    assert_eq!(after.visit(&site.app, "/profile").await.body, "blue tea");
    assert_eq!(after.visit(&site.app, "/get/late").await.body, "write");
    assert_eq!(site.cluster.sessions().live_count(), 1);
}

#[tokio::test]
async fn rotated_id_is_invalid_after_grace_period() {
    let site = start_rotating_site().await;
    let mut browser = browser_due_for_rotation(&site).await;
    let mut before = browser.clone();
    browser.visit(&site.app, "/get/theme").await;
    site.cluster.sessions().backdate_all(ROTATE_AFTER_MS);
    let response = before.visit(&site.app, "/get/theme").await;
    assert_eq!((response.body.as_str(), response.removes_cookie()), ("nothing", true));
    assert_eq!(browser.visit(&site.app, "/get/theme").await.body, "dark");
}
