//! Tests logins through the web layer, and the session ID rotation that they cause.

use axum::http::StatusCode;
use sojourn_client::Error;
use sojourn_client::web::NotSaved;

use super::{start_site, start_site_with};
use crate::browser::Browser;
use crate::support::Behavior;

#[tokio::test]
async fn login_invalidates_old_id_and_keeps_content() {
    let site = start_site().await;
    let mut browser = Browser::default();
    browser.visit(&site.app, "/set/theme/dark").await;
    browser.visit(&site.app, "/add/visits").await;
    let before = browser.clone();
    assert_eq!(browser.visit(&site.app, "/login/ada").await.body, "welcome ada");
    assert_ne!(before.session_id(), browser.session_id());
    assert_eq!(browser.visit(&site.app, "/whoami").await.body, "ada");
    assert_eq!(browser.visit(&site.app, "/get/theme").await.body, "dark");
    assert_eq!(browser.visit(&site.app, "/add/visits").await.body, "2 1");
    assert!(matches!(site.client.get("shop", &before.session_id()).await, Err(Error::Rotated(_))));
    assert_eq!(site.cluster.sessions().live_count(), 1, "login must keep the same session");
    let response = browser.visit(&site.app, "/login/ada").await;
    assert_eq!(
        (response.body.as_str(), site.cluster.sessions().live_count()),
        ("welcome ada", 1),
        "step-up authentication must keep the same session"
    );
}

#[tokio::test]
async fn login_as_another_principal_does_not_inherit_content() {
    let site = start_site().await;
    let mut browser = Browser::default();
    browser.visit(&site.app, "/login/ada").await;
    browser.visit(&site.app, "/set/address/hers").await;
    let ada_id = browser.session_id();
    browser.visit(&site.app, "/login/eve").await;
    assert_eq!(browser.visit(&site.app, "/whoami").await.body, "eve");
    assert_eq!(browser.visit(&site.app, "/get/address").await.body, "nothing");
    assert!(matches!(site.client.get("shop", &ada_id).await, Err(Error::Revoked(_))));
    assert_ne!(ada_id.reveal().split('~').next(), browser.session_id().reveal().split('~').next());
}

#[tokio::test]
async fn failed_login_leaves_session_and_cookie_unchanged() {
    let site = start_site().await;
    let mut browser = Browser::default();
    browser.visit(&site.app, "/set/theme/dark").await;
    site.cluster.set_behavior("eu-1", Behavior::RejectRotations);
    let response = browser.visit(&site.app, "/login/ada").await;
    assert_eq!(response.status, StatusCode::SERVICE_UNAVAILABLE);
    assert!(response.set_cookie.is_none());
    site.cluster.set_behavior("eu-1", Behavior::Normal);
    assert_eq!(browser.visit(&site.app, "/whoami").await.body, "nobody");
    assert_eq!(browser.visit(&site.app, "/get/theme").await.body, "dark");
}

#[tokio::test]
async fn request_with_pre_login_id_does_not_overwrite_new_cookie() {
    let site = start_site().await;
    let mut browser = Browser::default();
    browser.visit(&site.app, "/set/theme/dark").await;
    let before = browser.clone();
    let (slow, read) = (before.send(&site.app, "/slow/theme/light"), before.send(&site.app, "/slow-read"));
    let slow = tokio::spawn(slow);
    let read = tokio::spawn(read);
    site.gate.wait_for_arrival().await;
    site.gate.wait_for_arrival().await;
    browser.visit(&site.app, "/login/ada").await;
    site.gate.release_one();
    site.gate.release_one();
    let slow = slow.await.unwrap();
    assert_eq!(slow.status, StatusCode::CONFLICT);
    assert_eq!(slow.extensions.get::<NotSaved>(), Some(&NotSaved::Superseded));
    let late = [slow, read.await.unwrap(), before.send(&site.app, "/whoami").await];
    assert_eq!((late[1].body.as_str(), late[2].body.as_str()), ("read", "nobody"));
    let late_write = before.send(&site.app, "/set/theme/red").await;
    assert_eq!(late_write.status, StatusCode::CONFLICT);
    let late_logout = before.send(&site.app, "/logout").await;
    assert_eq!(late_logout.status, StatusCode::CONFLICT);
    for response in late.iter().chain([&late_write, &late_logout]) {
        browser.apply_set_cookie(response);
    }
    assert_eq!(
        browser.visit(&site.app, "/whoami").await.body,
        "ada",
        "late responses must not log the user out"
    );
    assert_eq!(browser.visit(&site.app, "/get/theme").await.body, "dark");
}

#[tokio::test]
async fn pre_login_id_is_anonymous_after_grace_period() {
    let site = start_site_with(|config| config.rotation_grace_ms = 0).await;
    let mut browser = Browser::default();
    browser.visit(&site.app, "/set/theme/dark").await;
    let mut before = browser.clone();
    browser.visit(&site.app, "/login/ada").await;
    let response = before.visit(&site.app, "/whoami").await;
    assert_eq!((response.body.as_str(), response.removes_cookie()), ("nobody", true));
}

#[tokio::test]
async fn concurrent_logins_both_succeed() {
    let site = start_site().await;
    let mut first = Browser::default();
    first.visit(&site.app, "/set/theme/dark").await;
    let mut second = first.clone();
    let old = first.session_id();
    let responses = tokio::join!(first.send(&site.app, "/login/ada"), second.send(&site.app, "/login/ada"));
    first.apply_set_cookie(&responses.0);
    second.apply_set_cookie(&responses.1);
    for browser in [&mut first, &mut second] {
        assert_eq!(browser.visit(&site.app, "/whoami").await.body, "ada");
    }
    assert!(matches!(site.client.get("shop", &old).await, Err(Error::Rotated(_))));
}
