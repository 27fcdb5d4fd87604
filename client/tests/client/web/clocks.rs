//! Tests that the web layer uses the nodes' time for session lifetimes, even if the application's clock is
//! skewed.

use super::{Site, site_of, site_with};
use crate::browser::Browser;
use sojourn_client::ReadCacheConfig;

/// The clock skews to test. A positive value means that the nodes' clocks are ahead of the application's.
const OFFSETS_MS: [i64; 3] = [-7_200_000, 0, 60_000];

async fn visitor(site: &Site, ahead_ms: i64) -> Browser {
    site.cluster.sessions().set_clock(ahead_ms);
    let mut browser = Browser::default();
    browser.ask(&site.app, "/set/theme/dark").await;
    site.calls();
    browser
}

#[tokio::test]
async fn a_user_who_reads_is_kept_alive() {
    for ahead_ms in OFFSETS_MS {
        let site = site_with(|config| config.idle_timeout_ms = Some(10_000)).await;
        let mut browser = visitor(&site, ahead_ms).await;
        browser.ask(&site.app, "/get/theme").await;
        assert_eq!(site.calls(), ["get"], "{ahead_ms}: it was used just now");
        site.cluster.sessions().age(5_000);
        browser.ask(&site.app, "/get/theme").await;
        assert_eq!(site.calls(), ["get", "touch"], "{ahead_ms}");
    }
}

#[tokio::test]
async fn an_id_is_replaced_when_it_is_old_and_not_before() {
    for ahead_ms in OFFSETS_MS {
        let site = site_with(|config| config.rotate_after_ms = Some(600_000)).await;
        let mut browser = visitor(&site, ahead_ms).await;
        browser.ask(&site.app, "/get/theme").await;
        assert_eq!(site.calls(), ["get"], "{ahead_ms}");
        site.cluster.sessions().age(600_000);
        browser.ask(&site.app, "/get/theme").await;
        assert_eq!(site.calls(), ["get", "rotate"], "{ahead_ms}");
    }
}

#[tokio::test]
async fn a_late_request_leaves_the_cookie_of_a_log_in_alone_for_a_while_and_no_longer() {
    for ahead_ms in OFFSETS_MS {
        let site = site_with(|_| {}).await;
        let mut browser = visitor(&site, ahead_ms).await;
        let before = browser.clone();
        browser.ask(&site.app, "/login/ada").await;
        assert!(!before.send(&site.app, "/whoami").await.removes_the_cookie(), "{ahead_ms}");
        site.cluster.sessions().age(60_000);
        assert!(before.send(&site.app, "/whoami").await.removes_the_cookie(), "{ahead_ms}");
    }
}

#[tokio::test]
async fn the_applications_clock_stands_in_where_nodes_do_not_tell_theirs() {
    let site = site_with(|config| config.idle_timeout_ms = Some(10_000)).await;
    site.cluster.sessions().hide_time();
    let mut browser = visitor(&site, 0).await;
    let before = browser.clone();
    browser.ask(&site.app, "/login/ada").await;
    assert!(!before.send(&site.app, "/whoami").await.removes_the_cookie());
    site.calls();
    site.cluster.sessions().age(5_000);
    browser.ask(&site.app, "/get/theme").await;
    assert_eq!(site.calls(), ["get", "touch"]);
    site.cluster.sessions().age(60_000);
    assert!(before.send(&site.app, "/whoami").await.removes_the_cookie());
}

#[tokio::test]
async fn the_cache_serves_a_session_until_it_expires_and_no_longer() {
    for ahead_ms in OFFSETS_MS {
        let site = site_of(|config| config.read_cache = Some(ReadCacheConfig::new(60_000)), |_| {}).await;
        let mut browser = visitor(&site, ahead_ms).await;
        for (expires_in_ms, calls) in [(0, 2), (30_000, 1)] {
            site.cluster.sessions().expire_in(expires_in_ms);
            browser.ask(&site.app, "/get/theme").await;
            browser.ask(&site.app, "/get/theme").await;
            assert_eq!(site.calls().len(), calls, "{ahead_ms}, expires in {expires_in_ms} ms");
        }
    }
}
