//! Tests the response headers that keep shared caches, such as CDNs, from storing per-user pages.

use axum::Router;
use axum::http::HeaderMap;
use axum::http::header::{CACHE_CONTROL, VARY};
use axum::response::AppendHeaders;
use axum::routing::get;
use sojourn_client::web::{SessionConfig, SessionLayer, WebSession};

use super::{TestSite, start_site};
use crate::browser::Browser;

type Headers = &'static [(&'static str, &'static str)];

/// How a handler uses its session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SessionUse {
    Unused,
    Read,
    /// Reads the session, and declares that shared caches may store the page.
    ReadAllowingSharedCache,
    Write,
    WriteAllowingSharedCache,
}

/// Requests a page whose handler sets `headers` and uses its session, and returns the final response headers.
async fn fetch_page_headers(
    site: &TestSite,
    browser: &Browser,
    headers: Headers,
    session_use: SessionUse,
) -> HeaderMap {
    let handler = move |session: WebSession| async move {
        if matches!(session_use, SessionUse::ReadAllowingSharedCache | SessionUse::WriteAllowingSharedCache) {
            session.allow_shared_caching();
        }
        match session_use {
            SessionUse::Unused => {}
            SessionUse::Read | SessionUse::ReadAllowingSharedCache => drop(session.auth().await.unwrap()),
            SessionUse::Write | SessionUse::WriteAllowingSharedCache => session.add("visits", 1).unwrap(),
        }
        (AppendHeaders(headers.iter().copied()), "page")
    };
    let layer = SessionLayer::new(site.client.clone(), SessionConfig::new("shop")).unwrap();
    let app = Router::new().route("/", get(handler)).layer(layer);
    browser.send(&app, "/").await.headers
}

/// Returns the comma-separated values of a header in lowercase, from all of its lines.
fn header_values(headers: &HeaderMap, name: impl axum::http::header::AsHeaderName) -> Vec<String> {
    let lines = headers.get_all(name).into_iter().map(|line| line.to_str().unwrap().to_owned());
    let members = lines.flat_map(|line| line.split(", ").map(str::to_lowercase).collect::<Vec<_>>());
    members.collect()
}

async fn logged_in_browser(site: &TestSite) -> Browser {
    let mut browser = Browser::default();
    browser.visit(&site.app, "/login/ada").await;
    browser
}

#[tokio::test]
async fn page_that_reads_session_is_marked_private() {
    let site = start_site().await;
    let ada = logged_in_browser(&site).await;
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
            let headers = fetch_page_headers(&site, browser, set, SessionUse::Read).await;
            assert_eq!(header_values(&headers, CACHE_CONTROL), expected, "{set:?}");
            assert_eq!(header_values(&headers, VARY), ["cookie"], "{set:?}");
            for name in ["cdn-cache-control", "surrogate-control", "x-accel-expires"] {
                assert!(!headers.contains_key(name), "headers that override Cache-Control must be removed");
            }
        }
    }
}

#[tokio::test]
async fn preserves_existing_vary_values() {
    let site = start_site().await;
    let cases: [(Headers, &[&str]); 3] = [
        (
            &[("vary", "Accept-Encoding"), ("Vary", "accept-language, Origin")],
            &["accept-encoding", "accept-language", "origin", "cookie"],
        ),
        (&[("vary", "Origin, COOKIE")], &["origin", "cookie"]),
        (&[("vary", "*")], &["*"]),
    ];
    for (set, expected) in cases {
        let headers = fetch_page_headers(&site, &Browser::default(), set, SessionUse::Read).await;
        assert_eq!(header_values(&headers, VARY), expected);
    }
}

#[tokio::test]
async fn response_that_sets_cookie_is_never_publicly_cacheable() {
    let site = start_site().await;
    let ada = logged_in_browser(&site).await;
    for browser in [&ada, &Browser::default()] {
        let headers = fetch_page_headers(
            &site,
            browser,
            &[("cache-control", "public, s-maxage=60, max-age=60")],
            SessionUse::Write,
        )
        .await;
        assert!(headers.contains_key("set-cookie"));
        assert_eq!(header_values(&headers, CACHE_CONTROL), ["private", "max-age=60"]);
        let headers = fetch_page_headers(&site, browser, &[], SessionUse::Write).await;
        assert_eq!(header_values(&headers, CACHE_CONTROL), ["no-store"]);
        assert_eq!(header_values(&headers, VARY), ["cookie"]);
    }
}

#[tokio::test]
async fn leaves_cache_headers_unchanged_when_session_is_unused() {
    let site = start_site().await;
    let ada = logged_in_browser(&site).await;
    let set: Headers = &[("cache-control", "public, s-maxage=60"), ("cdn-cache-control", "max-age=60")];
    let headers = fetch_page_headers(&site, &ada, set, SessionUse::Unused).await;
    assert_eq!(header_values(&headers, CACHE_CONTROL), ["public", "s-maxage=60"]);
    assert!(headers.contains_key("cdn-cache-control") && !headers.contains_key(VARY));
    let headers = fetch_page_headers(&site, &ada, &[], SessionUse::Unused).await;
    assert!(!headers.contains_key(CACHE_CONTROL) && !headers.contains_key(VARY));
}

#[tokio::test]
async fn handler_can_allow_shared_caching_unless_cookie_is_set() {
    let site = start_site().await;
    let ada = logged_in_browser(&site).await;
    let set: Headers = &[("cache-control", "public, s-maxage=60")];
    let headers = fetch_page_headers(&site, &ada, set, SessionUse::ReadAllowingSharedCache).await;
    assert_eq!(header_values(&headers, CACHE_CONTROL), ["public", "s-maxage=60"]);
    assert!(!headers.contains_key(VARY));
    let headers = fetch_page_headers(&site, &ada, set, SessionUse::WriteAllowingSharedCache).await;
    assert!(headers.contains_key("set-cookie"));
    assert_eq!(header_values(&headers, CACHE_CONTROL), ["private"]);
}
