//! Tests that the web layer uses the nodes' time for session lifetimes, even if the application's clock is
//! skewed.

use super::{TestSite, start_site_with, start_site_with_configs};
use crate::browser::Browser;
use sojourn_client::ReadCacheConfig;

/// The clock skews to test. A positive value means that the nodes' clocks are ahead of the application's.
const CLOCK_SKEWS_MS: [i64; 3] = [-7_200_000, 0, 60_000];

async fn browser_with_session(site: &TestSite, ahead_ms: i64) -> Browser {
    site.cluster.sessions().set_clock_offset(ahead_ms);
    let mut browser = Browser::default();
    browser.visit(&site.app, "/set/theme/dark").await;
    site.drain_requests();
    browser
}

#[tokio::test]
async fn reads_touch_session_despite_clock_skew() {
    for ahead_ms in CLOCK_SKEWS_MS {
        let site = start_site_with(|config| config.idle_timeout_ms = Some(10_000)).await;
        let mut browser = browser_with_session(&site, ahead_ms).await;
        browser.visit(&site.app, "/get/theme").await;
        assert_eq!(site.drain_requests(), ["get"], "{ahead_ms}: a recently used session must not be touched");
        site.cluster.sessions().backdate_all(5_000);
        browser.visit(&site.app, "/get/theme").await;
        assert_eq!(site.drain_requests(), ["get", "touch"], "{ahead_ms}");
    }
}

#[tokio::test]
async fn rotates_id_on_schedule_despite_clock_skew() {
    for ahead_ms in CLOCK_SKEWS_MS {
        let site = start_site_with(|config| config.rotate_after_ms = Some(600_000)).await;
        let mut browser = browser_with_session(&site, ahead_ms).await;
        browser.visit(&site.app, "/get/theme").await;
        assert_eq!(site.drain_requests(), ["get"], "{ahead_ms}");
        site.cluster.sessions().backdate_all(600_000);
        browser.visit(&site.app, "/get/theme").await;
        assert_eq!(site.drain_requests(), ["get", "rotate"], "{ahead_ms}");
    }
}

#[tokio::test]
async fn pre_login_id_removes_cookie_only_after_grace_period() {
    for ahead_ms in CLOCK_SKEWS_MS {
        let site = start_site_with(|_| {}).await;
        let mut browser = browser_with_session(&site, ahead_ms).await;
        let before = browser.clone();
        browser.visit(&site.app, "/login/ada").await;
        assert!(!before.send(&site.app, "/whoami").await.removes_cookie(), "{ahead_ms}");
        site.cluster.sessions().backdate_all(60_000);
        assert!(before.send(&site.app, "/whoami").await.removes_cookie(), "{ahead_ms}");
    }
}

#[tokio::test]
async fn falls_back_to_application_clock_when_nodes_omit_time() {
    let site = start_site_with(|config| config.idle_timeout_ms = Some(10_000)).await;
    site.cluster.sessions().omit_server_time();
    let mut browser = browser_with_session(&site, 0).await;
    let before = browser.clone();
    browser.visit(&site.app, "/login/ada").await;
    assert!(!before.send(&site.app, "/whoami").await.removes_cookie());
    site.drain_requests();
    site.cluster.sessions().backdate_all(5_000);
    browser.visit(&site.app, "/get/theme").await;
    assert_eq!(site.drain_requests(), ["get", "touch"]);
    site.cluster.sessions().backdate_all(60_000);
    assert!(before.send(&site.app, "/whoami").await.removes_cookie());
}

#[tokio::test]
async fn cache_serves_session_only_until_it_expires() {
    for ahead_ms in CLOCK_SKEWS_MS {
        let site =
            start_site_with_configs(|config| config.read_cache = Some(ReadCacheConfig::new(60_000)), |_| {})
                .await;
        let mut browser = browser_with_session(&site, ahead_ms).await;
        for (expires_in_ms, calls) in [(0, 2), (30_000, 1)] {
            site.cluster.sessions().expire_all_in(expires_in_ms);
            browser.visit(&site.app, "/get/theme").await;
            browser.visit(&site.app, "/get/theme").await;
            assert_eq!(site.drain_requests().len(), calls, "{ahead_ms}, expires in {expires_in_ms} ms");
        }
    }
}
