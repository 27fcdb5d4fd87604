//! Tests browsers that send several cookies with the same name, because other domains or paths have set their
//! own.

use axum::http::StatusCode;
use sojourn_client::web::{CookieKeys, CookieMode, SessionConfig};
use sojourn_client::{Auth, Changes};

use super::{Site, site_with};
use crate::browser::{Answer, Browser};
use crate::support::Behaviour;

/// A cookie value with a causal token and a session ID that no node knows.
const UNKNOWN: &str = "BBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBA.dA";

async fn site() -> Site {
    site_with(by_any_name).await
}

/// Uses a cookie name without the `__Host-` prefix. Only one host can set a prefixed cookie, so it has no
/// duplicates.
fn by_any_name(config: &mut SessionConfig) {
    config.cookie.name = "sid".into();
    config.token_wait_ms = 100;
}

/// A browser that also sends cookies of the same name that this application can neither set nor remove.
struct Visitor {
    /// The values of the cookies from other domains or paths. They are sent first, because browsers send the
    /// oldest first.
    others: Vec<String>,
    own: Browser,
}

impl Visitor {
    fn with(other: impl Into<String>) -> Self {
        Self { others: vec![other.into()], own: Browser::default() }
    }

    fn browser(&self) -> Browser {
        let others = self.others.iter().map(|value| format!("sid={value}"));
        let pairs: Vec<String> = others.chain(self.own.cookie.clone()).collect();
        Browser { cookie: Some(pairs.join("; ")) }
    }

    async fn ask(&mut self, site: &Site, path: &str) -> Answer {
        let answer = self.browser().send(&site.app, path).await;
        self.own.keep(&answer);
        answer
    }
}

async fn of_principal(site: &Site, principal: &str) -> String {
    let changes = Changes::new().auth(Auth::new(principal));
    site.client.create("shop").changes(changes).await.unwrap().id.reveal().to_owned()
}

#[tokio::test]
async fn another_domains_cookie_logs_nobody_out() {
    let keys = || CookieKeys::new([[1; 64]]).unwrap();
    for mode in [CookieMode::Plain, CookieMode::Signed(keys()), CookieMode::Encrypted(keys())] {
        let site = site_with(|config| {
            by_any_name(config);
            config.cookie.mode = mode;
        })
        .await;
        let mut visitor = Visitor::with(UNKNOWN);
        assert_eq!(visitor.ask(&site, "/whoami").await.body, "nobody");
        for user in ["ada", "eve"] {
            visitor.ask(&site, &format!("/login/{user}")).await;
            assert_eq!(visitor.ask(&site, "/whoami").await.body, user);
            assert_eq!(visitor.ask(&site, "/add/visits").await.body, "1 1");
            assert_eq!(visitor.ask(&site, "/add/visits").await.body, "2 1");
            visitor.ask(&site, "/logout").await;
            assert_eq!(visitor.ask(&site, "/whoami").await.body, "nobody");
        }
    }
}

#[tokio::test]
async fn whatever_became_of_the_others_the_live_one_counts_and_is_not_removed() {
    let site = site().await;
    let revoked = of_principal(&site, "old").await;
    site.client.revoke("shop", &revoked.as_str().into(), "logout").await.unwrap();
    let replaced = of_principal(&site, "old").await;
    let login = Changes::new().auth(Auth::new("new"));
    site.client.rotate("shop", &replaced.as_str().into()).changes(login).await.unwrap();
    for age_ms in [0, 120_000] {
        site.cluster.sessions().age(age_ms);
        for other in [UNKNOWN, &revoked, &replaced, "of another kind"] {
            let mut visitor = Visitor::with(other);
            visitor.ask(&site, "/login/ada").await;
            assert_eq!(visitor.ask(&site, "/whoami").await.body, "ada", "{other}");
            for path in ["/get/theme", "/idle", "/blind/theme/dark", "/set/theme/light"] {
                let answer = visitor.ask(&site, path).await;
                assert_eq!((answer.status, answer.removes_the_cookie()), (StatusCode::OK, false), "{other}");
            }
            let behind = format!("{}; sid={other}", visitor.own.cookie.clone().unwrap());
            let answer = Browser { cookie: Some(behind) }.send(&site.app, "/whoami").await;
            assert_eq!((answer.body.as_str(), answer.removes_the_cookie()), ("ada", false), "{other}");
        }
    }
}

#[tokio::test]
async fn one_that_cannot_be_read_now_neither_hides_nor_deletes_a_live_one() {
    let site = site().await;
    let mut visitor = Visitor::with(UNKNOWN);
    visitor.ask(&site, "/login/ada").await;
    site.cluster.behave("eu-1", Behaviour::Behind);
    assert_eq!(visitor.ask(&site, "/whoami").await.body, "ada");
    let answer = Visitor::with(UNKNOWN).ask(&site, "/whoami").await;
    assert_eq!(answer.status, StatusCode::SERVICE_UNAVAILABLE, "nobody can tell");
    assert!(answer.set_cookie.is_none());
}

#[tokio::test]
async fn the_end_of_one_session_does_not_take_the_cookie_of_another() {
    let site = site().await;
    let first = of_principal(&site, "ada").await;
    let mut visitor = Visitor::with(&first);
    visitor.own.ask(&site.app, "/login/eve").await;
    let slow = tokio::spawn(visitor.browser().send(&site.app, "/slow/theme/dark"));
    site.gate.arrival().await;
    site.client.revoke("shop", &first.as_str().into(), "logout").await.unwrap();
    site.gate.open();
    let slow = slow.await.unwrap();
    assert_eq!((slow.status, slow.removes_the_cookie()), (StatusCode::UNAUTHORIZED, false));
    visitor.own.keep(&slow);
    assert_eq!(visitor.ask(&site, "/whoami").await.body, "eve");
}

#[tokio::test]
async fn a_logout_ends_every_session_that_the_browser_shows() {
    let site = site().await;
    let mut visitor = Visitor::with(of_principal(&site, "ada").await);
    visitor.own.ask(&site.app, "/login/eve").await;
    assert_eq!(visitor.ask(&site, "/whoami").await.body, "ada");
    assert_eq!(visitor.ask(&site, "/logout").await.body, "goodbye");
    assert_eq!((visitor.own.cookie.is_none(), site.cluster.sessions().live()), (true, 0));
    assert_eq!(visitor.ask(&site, "/whoami").await.body, "nobody");
}

#[tokio::test]
async fn a_dead_cookie_that_stays_in_the_browser_does_not_refuse_writes_for_ever() {
    let site = site().await;
    let dead = of_principal(&site, "ada").await;
    site.client.revoke("shop", &dead.as_str().into(), "logout").await.unwrap();
    let mut visitor = Visitor::with(dead);
    let late = visitor.ask(&site, "/blind/theme/dark").await;
    assert_eq!(late.status, StatusCode::UNAUTHORIZED, "it may have set out before the logout");
    site.cluster.sessions().age(60_000);
    assert_eq!(visitor.ask(&site, "/blind/theme/dark").await.body, "saved");
    assert_eq!(visitor.ask(&site, "/get/theme").await.body, "dark");
}

#[tokio::test]
async fn four_are_looked_up_and_one_read_is_enough_where_the_first_is_live() {
    let site = site().await;
    let mut visitor = Visitor::with(of_principal(&site, "ada").await);
    visitor.others.extend(["A", "E", "I", "M", "Q"].map(|last| "B".repeat(42) + last));
    site.calls();
    assert_eq!(visitor.ask(&site, "/whoami").await.body, "ada");
    assert_eq!(site.calls(), ["get"]);
    visitor.others.remove(0);
    visitor.others.insert(0, "of another kind".into());
    visitor.others.insert(0, visitor.others[1].clone());
    assert_eq!(visitor.ask(&site, "/whoami").await.body, "nobody");
    assert_eq!(site.calls(), ["get"; 4], "each once");
}
