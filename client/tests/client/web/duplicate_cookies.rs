//! Tests browsers that send several cookies with the same name, because other domains or paths have set their
//! own.

use axum::http::StatusCode;
use sojourn_client::web::{CookieKeys, CookieMode, SessionConfig};
use sojourn_client::{Auth, Changes};

use super::{TestSite, start_site_with};
use crate::browser::{AppResponse, Browser};
use crate::support::Behavior;

/// A cookie value with a causal token and a session ID that no node knows.
const UNKNOWN_SESSION_COOKIE: &str = "BBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBA.dA";

async fn start_unprefixed_site() -> TestSite {
    start_site_with(use_unprefixed_cookie_name).await
}

/// Uses a cookie name without the `__Host-` prefix. Only one host can set a prefixed cookie, so it has no
/// duplicates.
fn use_unprefixed_cookie_name(config: &mut SessionConfig) {
    config.cookie.name = "sid".into();
    config.token_wait_ms = 100;
}

/// A browser that also sends cookies of the same name that this application can neither set nor remove.
struct MultiCookieBrowser {
    /// The values of the cookies from other domains or paths. They are sent first, because browsers send the
    /// oldest first.
    foreign_cookies: Vec<String>,
    app_browser: Browser,
}

impl MultiCookieBrowser {
    fn with_foreign_cookie(value: impl Into<String>) -> Self {
        Self { foreign_cookies: vec![value.into()], app_browser: Browser::default() }
    }

    fn with_all_cookies(&self) -> Browser {
        let others = self.foreign_cookies.iter().map(|value| format!("sid={value}"));
        let pairs: Vec<String> = others.chain(self.app_browser.cookie.clone()).collect();
        Browser { cookie: Some(pairs.join("; ")) }
    }

    async fn visit(&mut self, site: &TestSite, path: &str) -> AppResponse {
        let response = self.with_all_cookies().send(&site.app, path).await;
        self.app_browser.apply_set_cookie(&response);
        response
    }
}

async fn create_session_for(site: &TestSite, principal: &str) -> String {
    let changes = Changes::new().auth(Auth::new(principal));
    site.client.create("shop").changes(changes).await.unwrap().id.reveal().to_owned()
}

#[tokio::test]
async fn foreign_cookie_does_not_log_user_out() {
    let keys = || CookieKeys::new([[1; 64]]).unwrap();
    for mode in [CookieMode::Plain, CookieMode::Signed(keys()), CookieMode::Encrypted(keys())] {
        let site = start_site_with(|config| {
            use_unprefixed_cookie_name(config);
            config.cookie.mode = mode;
        })
        .await;
        let mut visitor = MultiCookieBrowser::with_foreign_cookie(UNKNOWN_SESSION_COOKIE);
        assert_eq!(visitor.visit(&site, "/whoami").await.body, "nobody");
        for user in ["ada", "eve"] {
            visitor.visit(&site, &format!("/login/{user}")).await;
            assert_eq!(visitor.visit(&site, "/whoami").await.body, user);
            assert_eq!(visitor.visit(&site, "/add/visits").await.body, "1 1");
            assert_eq!(visitor.visit(&site, "/add/visits").await.body, "2 1");
            visitor.visit(&site, "/logout").await;
            assert_eq!(visitor.visit(&site, "/whoami").await.body, "nobody");
        }
    }
}

#[tokio::test]
async fn uses_and_keeps_live_cookie_among_invalid_ones() {
    let site = start_unprefixed_site().await;
    let revoked = create_session_for(&site, "old").await;
    site.client.revoke("shop", &revoked.as_str().into(), "logout").await.unwrap();
    let replaced = create_session_for(&site, "old").await;
    let login = Changes::new().auth(Auth::new("new"));
    site.client.rotate("shop", &replaced.as_str().into()).changes(login).await.unwrap();
    for age_ms in [0, 120_000] {
        site.cluster.sessions().backdate_all(age_ms);
        for other in [UNKNOWN_SESSION_COOKIE, &revoked, &replaced, "of another kind"] {
            let mut visitor = MultiCookieBrowser::with_foreign_cookie(other);
            visitor.visit(&site, "/login/ada").await;
            assert_eq!(visitor.visit(&site, "/whoami").await.body, "ada", "{other}");
            for path in ["/get/theme", "/idle", "/blind/theme/dark", "/set/theme/light"] {
                let response = visitor.visit(&site, path).await;
                assert_eq!((response.status, response.removes_cookie()), (StatusCode::OK, false), "{other}");
            }
            let foreign_last = format!("{}; sid={other}", visitor.app_browser.cookie.clone().unwrap());
            let response = Browser { cookie: Some(foreign_last) }.send(&site.app, "/whoami").await;
            assert_eq!((response.body.as_str(), response.removes_cookie()), ("ada", false), "{other}");
        }
    }
}

#[tokio::test]
async fn unavailable_session_does_not_hide_or_remove_live_cookie() {
    let site = start_unprefixed_site().await;
    let mut visitor = MultiCookieBrowser::with_foreign_cookie(UNKNOWN_SESSION_COOKIE);
    visitor.visit(&site, "/login/ada").await;
    site.cluster.set_behavior("eu-1", Behavior::Lagging);
    assert_eq!(visitor.visit(&site, "/whoami").await.body, "ada");
    let response =
        MultiCookieBrowser::with_foreign_cookie(UNKNOWN_SESSION_COOKIE).visit(&site, "/whoami").await;
    assert_eq!(response.body, "nobody");
    assert!(response.set_cookie.is_none());
}

#[tokio::test]
async fn revoking_one_session_keeps_cookie_of_another() {
    let site = start_unprefixed_site().await;
    let first = create_session_for(&site, "ada").await;
    let mut visitor = MultiCookieBrowser::with_foreign_cookie(&first);
    visitor.app_browser.visit(&site.app, "/login/eve").await;
    let slow = tokio::spawn(visitor.with_all_cookies().send(&site.app, "/slow/theme/dark"));
    site.gate.wait_for_arrival().await;
    site.client.revoke("shop", &first.as_str().into(), "logout").await.unwrap();
    site.gate.release_one();
    let slow = slow.await.unwrap();
    assert_eq!((slow.status, slow.removes_cookie()), (StatusCode::UNAUTHORIZED, false));
    visitor.app_browser.apply_set_cookie(&slow);
    assert_eq!(visitor.visit(&site, "/whoami").await.body, "eve");
}

#[tokio::test]
async fn logout_revokes_sessions_of_all_cookies() {
    let site = start_unprefixed_site().await;
    let mut visitor = MultiCookieBrowser::with_foreign_cookie(create_session_for(&site, "ada").await);
    visitor.app_browser.visit(&site.app, "/login/eve").await;
    assert_eq!(visitor.visit(&site, "/whoami").await.body, "ada");
    assert_eq!(visitor.visit(&site, "/logout").await.body, "goodbye");
    assert_eq!((visitor.app_browser.cookie.is_none(), site.cluster.sessions().live_count()), (true, 0));
    assert_eq!(visitor.visit(&site, "/whoami").await.body, "nobody");
}

#[tokio::test]
async fn revoked_foreign_cookie_blocks_writes_only_temporarily() {
    let site = start_unprefixed_site().await;
    let dead = create_session_for(&site, "ada").await;
    site.client.revoke("shop", &dead.as_str().into(), "logout").await.unwrap();
    let mut visitor = MultiCookieBrowser::with_foreign_cookie(dead);
    let late = visitor.visit(&site, "/blind/theme/dark").await;
    assert_eq!(late.status, StatusCode::UNAUTHORIZED, "a write that may predate the logout must be rejected");
    site.cluster.sessions().backdate_all(60_000);
    assert_eq!(visitor.visit(&site, "/blind/theme/dark").await.body, "saved");
    assert_eq!(visitor.visit(&site, "/get/theme").await.body, "dark");
}

#[tokio::test]
async fn looks_up_at_most_four_cookies_and_stops_at_first_live_one() {
    let site = start_unprefixed_site().await;
    let mut visitor = MultiCookieBrowser::with_foreign_cookie(create_session_for(&site, "ada").await);
    visitor.foreign_cookies.extend(["A", "E", "I", "M", "Q"].map(|last| "B".repeat(42) + last));
    site.drain_requests();
    assert_eq!(visitor.visit(&site, "/whoami").await.body, "ada");
    assert_eq!(site.drain_requests(), ["get"]);
    visitor.foreign_cookies.remove(0);
    visitor.foreign_cookies.insert(0, "of another kind".into());
    visitor.foreign_cookies.insert(0, visitor.foreign_cookies[1].clone());
    assert_eq!(visitor.visit(&site, "/whoami").await.body, "nobody");
    assert_eq!(site.drain_requests(), ["get"; 4], "each session must be looked up once");
}
