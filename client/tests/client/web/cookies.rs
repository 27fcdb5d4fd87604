//! Tests the session cookie: its attributes, signing, encryption and configuration.

use sojourn_client::web::{CookieKeys, CookieMode, SessionConfig, SessionLayer};

use super::{start_site, start_site_with};
use crate::browser::{Browser, build_app};

fn cookie_keys(fill_bytes: &[u8]) -> CookieKeys {
    CookieKeys::new(fill_bytes.iter().map(|byte| [*byte; 64])).unwrap()
}

#[tokio::test]
async fn default_cookie_has_host_prefix_and_causal_token() {
    let site = start_site().await;
    let response = Browser::default().visit(&site.app, "/set/theme/dark").await;
    let header = response.set_cookie.unwrap();
    assert!(header.starts_with("__Host-session=AAAA"), "{header}");
    assert!(header.ends_with("; HttpOnly; SameSite=Lax; Secure; Path=/"), "{header}");
    assert!(header.contains(".dA;"), "the cookie must contain the fake node's token `t`: {header}");
}

#[tokio::test]
async fn never_adopts_session_id_from_cookie() {
    let site = start_site().await;
    let attacker_id = "C".repeat(42) + "A";
    for value in [attacker_id.as_str(), "short", "", "..", "a b"] {
        let mut browser = Browser { cookie: Some(format!("__Host-session={value}")) };
        let response = browser.visit(&site.app, "/set/theme/dark").await;
        assert_eq!((response.status.as_u16(), response.body.as_str()), (200, "dark"), "{value}");
        assert_ne!(browser.cookie_value(), value);
        assert_ne!(browser.session_id().reveal(), attacker_id);
    }
    assert!(site.client.get("shop", &attacker_id.as_str().into()).await.is_err());
}

#[tokio::test]
async fn detects_forged_cookie_without_contacting_node() {
    for mode in [CookieMode::Signed(cookie_keys(&[1])), CookieMode::Encrypted(cookie_keys(&[1]))] {
        let site = start_site_with(|config| config.cookie.mode = mode).await;
        let mut browser = Browser::default();
        browser.visit(&site.app, "/set/theme/dark").await;
        assert_eq!(browser.visit(&site.app, "/get/theme").await.body, "dark");
        site.drain_requests();
        let (rest, last) = browser.cookie_value().split_at(browser.cookie_value().len() - 1);
        let forged = format!("__Host-session={rest}{}", if last == "A" { "B" } else { "A" });
        let mut forger = Browser { cookie: Some(forged) };
        assert_eq!(forger.visit(&site.app, "/get/theme").await.body, "nothing");
        let mut plain = Browser { cookie: Some(format!("__Host-session={}", "A".repeat(43))) };
        assert_eq!(plain.visit(&site.app, "/get/theme").await.body, "nothing");
        assert!(site.drain_requests().is_empty());
    }
}

#[tokio::test]
async fn reissues_cookie_signed_with_older_key() {
    let site = start_site_with(|config| config.cookie.mode = CookieMode::Signed(cookie_keys(&[1]))).await;
    let app_with_keys = |fill_bytes: &[u8]| {
        let mut config = SessionConfig::new("shop");
        config.cookie.mode = CookieMode::Signed(cookie_keys(fill_bytes));
        build_app(SessionLayer::new(site.client.clone(), config).unwrap()).0
    };
    let during = app_with_keys(&[2, 1]);
    let after = app_with_keys(&[2]);
    let mut browser = Browser::default();
    browser.visit(&site.app, "/set/theme/dark").await;
    let browser_with_old_cookie = browser.clone();
    let response = browser.visit(&during, "/get/theme").await;
    assert!(response.body == "dark" && response.set_cookie.is_some());
    assert!(browser.visit(&during, "/get/theme").await.set_cookie.is_none(), "once");
    assert_eq!(browser.visit(&after, "/get/theme").await.body, "dark");
    assert_eq!(browser_with_old_cookie.clone().visit(&after, "/get/theme").await.body, "nothing");
}

#[tokio::test]
async fn write_renews_persistent_cookie() {
    let site = start_site_with(|config| {
        config.cookie.max_age_s = Some(86_400);
        config.cookie.token_bytes_max = 0;
    })
    .await;
    let mut browser = Browser::default();
    let created = browser.visit(&site.app, "/set/theme/dark").await;
    assert!(created.set_cookie.unwrap().contains("Max-Age=86400"));
    assert_eq!(browser.cookie_value().len(), 43, "the cookie must not contain a token");
    assert!(browser.visit(&site.app, "/set/theme/light").await.set_cookie.is_some());
}

#[tokio::test]
async fn rejects_invalid_config_at_construction() {
    let site = start_site().await;
    let config_error = |change: fn(&mut SessionConfig)| {
        let mut config = SessionConfig::new("shop");
        change(&mut config);
        SessionLayer::new(site.client.clone(), config).unwrap_err().to_string()
    };
    let problem = config_error(|config| config.cookie.secure = false);
    assert_eq!(problem, "cookie.name: a __Host- name requires secure, the path / and no domain");
    assert!(config_error(|config| config.namespace = "Shop".into()).starts_with("namespace: "));
    assert!(config_error(|config| config.touch_after_percent = 0).starts_with("touch_after_percent: "));
    assert!(config_error(|config| config.token_wait_ms = 0).starts_with("token_wait_ms: "));
    assert!(config_error(|config| config.rotation_grace_ms = 600_001).starts_with("rotation_grace_ms: "));
    assert!(config_error(|config| config.rotate_after_ms = Some(60_000)).starts_with("rotate_after_ms: "));
    assert!(config_error(|config| config.idle_timeout_ms = Some(0)).starts_with("idle_timeout_ms: "));
}

/// Tests run as debug builds. `web/cookie/tests.rs` covers the behavior of release builds.
#[tokio::test]
async fn debug_build_can_allow_plain_http() {
    let site = start_site_with(|config| config.cookie.allow_http_in_debug_builds()).await;
    let mut browser = Browser::default();
    let set = browser.visit(&site.app, "/login/ada").await.set_cookie.unwrap();
    assert!(set.starts_with("session=") && set.ends_with("; HttpOnly; SameSite=Lax; Path=/"), "{set}");
    assert_eq!(browser.visit(&site.app, "/whoami").await.body, "ada");
}

#[tokio::test]
async fn debug_output_redacts_cookie_value() {
    let site = start_site().await;
    let mut browser = Browser::default();
    let response = browser.visit(&site.app, "/set/theme/dark").await;
    let debug_output = format!("{:?}", response.headers);
    assert!(
        debug_output.contains("Sensitive") && !debug_output.contains(browser.cookie_value()),
        "{debug_output}"
    );
}
