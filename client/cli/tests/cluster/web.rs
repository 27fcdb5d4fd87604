//! Tests the web layer against real nodes, with one application deployed in two regions.

use axum::Router;
use axum::http::StatusCode;
use sojourn_client::directory_types::Policy;
use sojourn_client::web::{CookieKeys, CookieMode, NotSaved, SessionConfig, SessionLayer};
use sojourn_client::{Changes, Client, Consistency, Error, SessionId};
use sojourn_proto::session::v1::GetRequest;
use sojourn_proto::session::v1::session_service_client::SessionServiceClient;

use crate::browser::{Browser, HandlerGate, build_app};
use crate::harness::{Cluster, SHORT_NODE_TIMEOUT, eventually};
use crate::shared::{SharedCluster, shop};

fn build_web_app(client: &Client, mode: CookieMode) -> (Router, HandlerGate) {
    let mut config = SessionConfig::new(shop());
    config.cookie.mode = mode;
    // Wait for a causal token long enough even for a slow machine.
    config.token_wait_ms = 10_000;
    build_app(SessionLayer::new(client.clone(), config).unwrap())
}

fn cookie_keys(fill_bytes: &[u8]) -> CookieKeys {
    CookieKeys::new(fill_bytes.iter().map(|byte| [*byte; 64])).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn user_reads_own_writes_in_another_region() {
    let cluster = SharedCluster::get();
    let eu = cluster.client("eu").await;
    let us = cluster.client("us").await;
    let (in_eu, _) = build_web_app(&eu, CookieMode::Plain);
    let (in_us, _) = build_web_app(&us, CookieMode::Plain);
    let mut browser = Browser::default();
    let created = browser.visit(&in_eu, "/set/theme/dark").await;
    assert_eq!(created.headers["cache-control"], "no-store");
    let before = browser.clone();
    assert_eq!(browser.visit(&in_eu, "/login/ada").await.body, "welcome ada");

    // The test need not wait for replication, because the causal token in the cookie makes each request wait.
    for visit in 1..=5 {
        for app in [&in_us, &in_eu] {
            assert_eq!(browser.visit(app, "/whoami").await.body, "ada");
            assert_eq!(browser.visit(app, "/get/theme").await.body, "dark");
        }
        assert_eq!(browser.visit(&in_us, "/add/visits").await.body, format!("{} 1", 2 * visit - 1));
        assert_eq!(browser.visit(&in_eu, "/add/visits").await.body, format!("{} 1", 2 * visit));
    }
    assert!(
        matches!(eu.get(shop(), &before.session_id()).await, Err(Error::Rotated(_))),
        "the pre-login ID must be rejected"
    );

    let stolen = browser.clone();
    assert_eq!(browser.visit(&in_us, "/logout").await.body, "goodbye");
    assert_eq!(browser.cookie, None);
    eventually("the logout in `us` takes effect in `eu`", || async {
        stolen.clone().visit(&in_eu, "/whoami").await.body == "nobody"
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stale_write_in_another_region_does_not_undo_logout() {
    let cluster = SharedCluster::get();
    let eu = cluster.client("eu").await;
    let us = cluster.client("us").await;
    let (in_eu, gate) = build_web_app(&eu, CookieMode::Plain);
    let (in_us, _) = build_web_app(&us, CookieMode::Plain);
    let mut browser = Browser::default();
    browser.visit(&in_eu, "/login/ada").await;
    let id = browser.session_id();

    let slow = tokio::spawn(browser.send(&in_eu, "/slow/theme/dark"));
    gate.wait_for_arrival().await;
    assert_eq!(browser.visit(&in_us, "/logout").await.body, "goodbye");
    eventually("the logout replicates to `eu`", || async {
        matches!(eu.get(shop(), &id).await, Err(Error::Revoked(_)))
    })
    .await;
    gate.release_one();
    let late = slow.await.unwrap();
    assert_eq!((late.status, late.body.as_str()), (StatusCode::UNAUTHORIZED, ""));
    assert_eq!(late.extensions.get::<NotSaved>(), Some(&NotSaved::Ended));
    assert!(late.removes_cookie());
    for client in [&eu, &us] {
        assert!(matches!(client.get(shop(), &id).await, Err(Error::Revoked(_))));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_requests_in_two_regions_preserve_each_others_fields() {
    let cluster = SharedCluster::get();
    let eu = cluster.client("eu").await;
    let us = cluster.client("us").await;
    let (in_eu, eu_gate) = build_web_app(&eu, CookieMode::Plain);
    let (in_us, us_gate) = build_web_app(&us, CookieMode::Plain);
    let mut browser = Browser::default();
    browser.visit(&in_eu, "/login/ada").await;

    let theme = tokio::spawn(browser.send(&in_eu, "/theme/dark"));
    let cart = tokio::spawn(browser.send(&in_us, "/cart/tea"));
    eu_gate.wait_for_arrival().await;
    us_gate.wait_for_arrival().await;
    eu_gate.release_one();
    us_gate.release_one();
    for response in [theme.await.unwrap(), cart.await.unwrap()] {
        assert_eq!(response.body, "saved");
    }
    for app in [&in_eu, &in_us] {
        eventually("both fields are visible", || async {
            browser.clone().visit(app, "/profile").await.body == "dark tea"
        })
        .await;
        assert_eq!(browser.visit(app, "/whoami").await.body, "ada");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn late_requests_do_not_overwrite_login_cookie() {
    let cluster = Cluster::start("eu", 1);
    let (app, gate) = build_web_app(&cluster.client("eu").await, CookieMode::Plain);
    let mut browser = Browser::default();
    browser.visit(&app, "/set/theme/dark").await;
    let before = browser.clone();
    let slow = tokio::spawn(before.send(&app, "/slow/theme/light"));
    gate.wait_for_arrival().await;
    browser.visit(&app, "/login/ada").await;
    gate.release_one();
    let slow = slow.await.unwrap();
    let late = before.send(&app, "/whoami").await;
    assert_eq!((slow.status, late.body.as_str()), (StatusCode::CONFLICT, "nobody"));
    browser.apply_set_cookie(&slow);
    browser.apply_set_cookie(&late);
    assert_eq!(browser.visit(&app, "/whoami").await.body, "ada");
    assert_eq!(browser.visit(&app, "/get/theme").await.body, "dark");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn protected_cookies_survive_key_rotation_and_forged_ones_are_ignored() {
    let cluster = Cluster::start("eu", 1);
    let client = cluster.client("eu").await;
    for mode in [CookieMode::Signed, CookieMode::Encrypted] {
        let (old, _) = build_web_app(&client, mode(cookie_keys(&[1])));
        let (both, _) = build_web_app(&client, mode(cookie_keys(&[2, 1])));
        let (new, _) = build_web_app(&client, mode(cookie_keys(&[2])));
        let mut browser = Browser::default();
        browser.visit(&old, "/login/ada").await;
        assert_eq!(
            browser.clone().visit(&new, "/whoami").await.body,
            "nobody",
            "a cookie protected with an unknown key must be ignored"
        );
        assert_eq!(browser.visit(&both, "/whoami").await.body, "ada");
        assert_eq!(browser.visit(&new, "/whoami").await.body, "ada");

        let pair = browser.cookie.clone().unwrap();
        let value = browser.cookie_value().to_owned();
        for at in 0..value.len() {
            let mut forged = value.clone().into_bytes();
            forged[at] = if forged[at] == b'x' { b'y' } else { b'x' };
            let forged = format!("__Host-session={}", String::from_utf8(forged).unwrap());
            let mut forger = Browser { cookie: Some(forged) };
            assert_eq!(forger.visit(&new, "/whoami").await.body, "nobody", "byte {at}");
        }
        assert_eq!(browser.cookie, Some(pair));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unknown_cookie_id_starts_new_session_and_is_never_adopted() {
    let cluster = Cluster::start("eu", 1);
    let client = cluster.client("eu").await;
    let (app, _) = build_web_app(&client, CookieMode::Plain);
    let bogus_id = "B".repeat(42) + "A";
    // Try the unknown ID with and without an invalid causal token, and then a malformed ID.
    for value in [bogus_id.clone(), format!("{bogus_id}.AAAA"), "short".to_owned()] {
        let mut browser = Browser { cookie: Some(format!("__Host-session={value}")) };
        assert_eq!(browser.visit(&app, "/whoami").await.body, "nobody");
        let response = browser.visit(&app, "/set/theme/dark").await;
        assert_eq!((response.status, response.body.as_str()), (StatusCode::OK, "dark"));
        assert_ne!(browser.session_id().reveal(), bogus_id);
        assert_eq!(browser.visit(&app, "/get/theme").await.body, "dark");
    }
    let bogus_id = bogus_id.as_str().into();
    assert!(matches!(client.get(shop(), &bogus_id).await, Err(Error::NotFound)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partially_confirmed_rotation_still_updates_cookie() {
    let cluster = Cluster::start_with_config("eu,us,ap", 1, SHORT_NODE_TIMEOUT);
    let eu = cluster.pinned_client("eu").await;
    let mut config = SessionConfig::new(shop());
    config.login.consistency = Some(Consistency::EachQuorum);
    let strict = SessionLayer::new(eu.clone(), config.clone()).unwrap();
    config.save = config.login;
    (config.rotation_grace_ms, config.rotate_after_ms) = (0, Some(1));
    let rotating = SessionLayer::new(eu.clone(), config).unwrap();
    let (in_eu, _) = build_app(strict);
    let (rotating, _) = build_app(rotating);
    let mut browser = Browser::default();
    browser.visit(&in_eu, "/set/theme/dark").await;
    let first = browser.session_id();

    cluster.isolate("eu");
    assert_eq!(browser.visit(&in_eu, "/login/ada").await.status, StatusCode::SERVICE_UNAVAILABLE);
    let second = browser.session_id();
    assert!(second != first && matches!(eu.get(shop(), &first).await, Err(Error::Rotated(_))));
    assert_eq!(browser.visit(&in_eu, "/whoami").await.body, "ada");
    assert_eq!(browser.visit(&rotating, "/get/theme").await.body, "dark");
    assert!(browser.session_id() != second, "a periodic rotation must change the ID");
    assert_eq!(browser.visit(&in_eu, "/whoami").await.body, "ada");
    assert_eq!(browser.visit(&in_eu, "/get/theme").await.body, "dark");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn step_up_keeps_device_name() {
    let cluster = Cluster::start("eu", 1);
    let client = cluster.client("eu").await;
    let (app, _) = build_web_app(&client, CookieMode::Plain);
    let mut browser = Browser::default();
    let devices = || async {
        let sessions = client.list_sessions(shop(), "ada").await.unwrap();
        sessions.into_iter().map(|session| session.device).collect::<Vec<_>>()
    };
    browser.visit(&app, "/set/theme/dark").await;
    for (path, device) in [("/login/ada/phone", "phone"), ("/login/ada", "phone"), ("/login/ada/tv", "tv")] {
        assert_eq!(browser.visit(&app, path).await.status, StatusCode::OK);
        assert_eq!(devices().await, [device], "{path}");
    }
    let long = "x".repeat(127);
    browser.visit(&app, &format!("/login/ada/{long}%C3%A4{long}")).await;
    assert_eq!(devices().await, [long], "the name must be truncated at a character boundary");
    browser.visit(&app, "/login/eve").await;
    let eve_sessions = client.list_sessions(shop(), "eve").await.unwrap();
    assert_eq!(eve_sessions[0].device, "", "the device name must not carry over to another principal");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn value_over_policy_limit_returns_413() {
    let cluster = Cluster::start("eu", 1);
    let client = cluster.client("eu").await;
    let policy = Policy { value_bytes_max: Some(100), ..Policy::default() };
    client.set_policy(shop(), "", policy).await.unwrap();
    let (app, _) = build_web_app(&client, CookieMode::Plain);
    let mut browser = Browser::default();
    browser.visit(&app, "/login/ada").await;
    for path in ["/set/theme/", "/blind/theme/", "/saved/theme/"] {
        let response = browser.visit(&app, &format!("{path}{}", "x".repeat(200))).await;
        assert_eq!(response.status, StatusCode::PAYLOAD_TOO_LARGE, "{path}");
    }
    assert_eq!(browser.visit(&app, "/whoami").await.body, "ada");
}

/// The node's time lets an application compute the age of an event even if its own clock is wrong.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn responses_include_node_time() {
    let cluster = Cluster::start("eu", 1);
    let client = cluster.client("eu").await;
    let mut node = SessionServiceClient::new(cluster.channel("eu").await);
    let created = client.create(shop()).await.unwrap();
    let get = |id: &SessionId| GetRequest {
        namespace: shop().into(),
        session_id: id.reveal().to_owned(),
        options: None,
    };
    let response = node.get(get(&created.id)).await.unwrap().into_inner();
    assert!(response.answered_at_ms.abs_diff(created.session.created_at_ms) < 60_000, "{response:?}");

    let rotated = client.rotate(shop(), &created.id).grace_ms(0).await.unwrap();
    let old = client.get(shop(), &created.id).await.unwrap_err();
    client.revoke(shop(), &rotated.id, "logout").await.unwrap();
    let ended = client.get(shop(), &rotated.id).await.unwrap_err();
    let late = client.update(shop(), &rotated.id, Changes::new().set("late", "write")).await.unwrap_err();
    for (error, time_key) in [(old, "rotated_at_ms"), (ended, "revoked_at_ms"), (late, "revoked_at_ms")] {
        let reported_ms = |name: &str| error.details().unwrap().metadata[name].parse::<u64>().unwrap();
        assert!(reported_ms("answered_at_ms").abs_diff(reported_ms(time_key)) < 60_000, "{error:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn challenges_when_login_is_too_weak_or_too_old() {
    let cluster = Cluster::start("eu", 1);
    let eu = cluster.client("eu").await;
    let (site, _) = build_web_app(&eu, CookieMode::Plain);
    let mut browser = Browser::default();
    let rejected = browser.visit(&site, "/pay").await;
    assert_eq!(rejected.status, StatusCode::UNAUTHORIZED);
    let challenge = "Session error=\"insufficient_user_authentication\", acr_values=\"2\", max_age=600";
    assert_eq!(rejected.headers["www-authenticate"], challenge);
    for (login, missing) in
        [("/prove/1/0", Some("level")), ("/prove/2/900", Some("age")), ("/prove/2/5", None)]
    {
        browser.visit(&site, login).await;
        let paid = browser.visit(&site, "/pay").await;
        assert_eq!(paid.body == "ada pays", missing.is_none(), "{login}: {}", paid.body);
        // The client library makes the same check without the web layer.
        let read =
            eu.get(shop(), &browser.session_id()).recent_login(2, std::time::Duration::from_secs(600)).await;
        match (read, missing) {
            (Ok(_), None) => {}
            (Err(Error::LoginNeeded(details)), Some(missing)) => {
                assert_eq!(details.metadata["missing"], missing)
            }
            (read, _) => panic!("{login}: {read:?}"),
        }
    }
}
