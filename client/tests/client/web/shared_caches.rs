//! Tests the response headers that keep shared caches, such as CDNs, from storing per-user pages.

use axum::Router;
use axum::http::HeaderMap;
use axum::http::header::{CACHE_CONTROL, VARY};
use axum::response::AppendHeaders;
use axum::routing::get;
use sojourn_client::web::{SessionConfig, SessionLayer, WebSession};

use super::{Site, site};
use crate::browser::Browser;

type Headers = &'static [(&'static str, &'static str)];

/// How a handler uses its session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Use {
    Nothing,
    Read,
    /// Reads the session, and declares that shared caches may store the page.
    ReadForAll,
    Write,
    WriteForAll,
}

/// Requests a page whose handler sets `headers` and uses its session, and returns the final response headers.
async fn page(site: &Site, browser: &Browser, headers: Headers, with: Use) -> HeaderMap {
    let handler = move |session: WebSession| async move {
        if matches!(with, Use::ReadForAll | Use::WriteForAll) {
            session.allow_shared_caching();
        }
        match with {
            Use::Nothing => {}
            Use::Read | Use::ReadForAll => drop(session.auth().await.unwrap()),
            Use::Write | Use::WriteForAll => session.add("visits", 1).unwrap(),
        }
        (AppendHeaders(headers.iter().copied()), "page")
    };
    let layer = SessionLayer::new(site.client.clone(), SessionConfig::new("shop")).unwrap();
    let app = Router::new().route("/", get(handler)).layer(layer);
    browser.send(&app, "/").await.headers
}

/// Returns the comma-separated values of a header in lowercase, from all of its lines.
fn members(headers: &HeaderMap, name: impl axum::http::header::AsHeaderName) -> Vec<String> {
    let lines = headers.get_all(name).into_iter().map(|line| line.to_str().unwrap().to_owned());
    let members = lines.flat_map(|line| line.split(", ").map(str::to_lowercase).collect::<Vec<_>>());
    members.collect()
}

async fn visitor(site: &Site) -> Browser {
    let mut browser = Browser::default();
    browser.ask(&site.app, "/login/ada").await;
    browser
}

#[tokio::test]
async fn a_page_made_from_the_session_is_for_its_user_alone() {
    let site = site().await;
    let ada = visitor(&site).await;
    let cases: [(Headers, &[&str]); 7] = [
        (&[], &["private"]),
        (&[("cache-control", "public, max-age=600")], &["private", "max-age=600"]),
        (
            &[("Cache-Control", "PUBLIC"), ("cache-control", "S-MaxAge=600 , must-revalidate")],
            &["private", "must-revalidate"],
        ),
        (&[("cache-control", "private=\"set-cookie, x-a\", max-age=5")], &["private", "max-age=5"]),
        (&[("cache-control", "no-store, must-understand")], &["private", "no-store", "must-understand"]),
        (&[("cache-control", "Private, no-cache")], &["private", "no-cache"]),
        (
            &[
                ("cdn-cache-control", "max-age=9"),
                ("surrogate-control", "max-age=9"),
                ("x-accel-expires", "9"),
            ],
            &["private"],
        ),
    ];
    for (set, expected) in cases {
        // A page for an anonymous visitor must not be served to other users either.
        for browser in [&ada, &Browser::default()] {
            let headers = page(&site, browser, set, Use::Read).await;
            assert_eq!(members(&headers, CACHE_CONTROL), expected, "{set:?}");
            assert_eq!(members(&headers, VARY), ["cookie"], "{set:?}");
            for name in ["cdn-cache-control", "surrogate-control", "x-accel-expires"] {
                assert!(!headers.contains_key(name), "it would overrule the other");
            }
        }
    }
}

#[tokio::test]
async fn what_the_page_varies_by_already_is_kept() {
    let site = site().await;
    let cases: [(Headers, &[&str]); 3] = [
        (
            &[("vary", "Accept-Encoding"), ("Vary", "accept-language, Origin")],
            &["accept-encoding", "accept-language", "origin", "cookie"],
        ),
        (&[("vary", "Origin, COOKIE")], &["origin", "cookie"]),
        (&[("vary", "*")], &["*"]),
    ];
    for (set, expected) in cases {
        let headers = page(&site, &Browser::default(), set, Use::Read).await;
        assert_eq!(members(&headers, VARY), expected);
    }
}

#[tokio::test]
async fn no_cookie_goes_out_beside_leave_to_store_it() {
    let site = site().await;
    let ada = visitor(&site).await;
    for browser in [&ada, &Browser::default()] {
        let headers =
            page(&site, browser, &[("cache-control", "public, s-maxage=60, max-age=60")], Use::Write).await;
        assert!(headers.contains_key("set-cookie"));
        assert_eq!(members(&headers, CACHE_CONTROL), ["private", "max-age=60"]);
        let headers = page(&site, browser, &[], Use::Write).await;
        assert_eq!(members(&headers, CACHE_CONTROL), ["no-store"]);
        assert_eq!(members(&headers, VARY), ["cookie"]);
    }
}

#[tokio::test]
async fn a_response_that_never_looked_at_the_session_stays_as_it_is() {
    let site = site().await;
    let ada = visitor(&site).await;
    let set: Headers = &[("cache-control", "public, s-maxage=60"), ("cdn-cache-control", "max-age=60")];
    let headers = page(&site, &ada, set, Use::Nothing).await;
    assert_eq!(members(&headers, CACHE_CONTROL), ["public", "s-maxage=60"]);
    assert!(headers.contains_key("cdn-cache-control") && !headers.contains_key(VARY));
    let headers = page(&site, &ada, &[], Use::Nothing).await;
    assert!(!headers.contains_key(CACHE_CONTROL) && !headers.contains_key(VARY));
}

#[tokio::test]
async fn a_handler_that_knows_better_says_so_unless_a_cookie_goes_out() {
    let site = site().await;
    let ada = visitor(&site).await;
    let set: Headers = &[("cache-control", "public, s-maxage=60")];
    let headers = page(&site, &ada, set, Use::ReadForAll).await;
    assert_eq!(members(&headers, CACHE_CONTROL), ["public", "s-maxage=60"]);
    assert!(!headers.contains_key(VARY));
    let headers = page(&site, &ada, set, Use::WriteForAll).await;
    assert!(headers.contains_key("set-cookie"));
    assert_eq!(members(&headers, CACHE_CONTROL), ["private"]);
}
