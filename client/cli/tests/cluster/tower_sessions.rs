//! Tests the session layer of `tower-sessions` with `SojournStore` against real nodes.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::get;
use sojourn_client::{Client, CookieAge, Error, Session as Held, SessionId, SojournStore};
use sojourn_node::config::Config;
use sojourn_node::env::{Clock, Environment, SystemClock};
use sojourn_node::security::ClusterKey;
use sojourn_node::store::{EncryptedStore, SledStore};
use tokio::sync::Semaphore;
use tower_sessions::cookie::time::{Duration as Span, OffsetDateTime};
use tower_sessions::{Expiry, Session, SessionManagerLayer};

use crate::browser::Browser;
use crate::harness::{Cluster, eventually};

const HOUR_MS: u64 = 3_600_000;

/// Pauses a request at its `wait` step until the test releases it.
#[derive(Clone)]
struct HandlerGate {
    arrivals: Arc<Semaphore>,
    releases: Arc<Semaphore>,
}

impl HandlerGate {
    fn new() -> Self {
        Self { arrivals: Arc::new(Semaphore::new(0)), releases: Arc::new(Semaphore::new(0)) }
    }

    async fn wait_for_arrival(&self) {
        self.arrivals.acquire().await.unwrap().forget();
    }

    async fn pause_until_released(&self) {
        self.arrivals.add_permits(1);
        self.releases.acquire().await.unwrap().forget();
    }
}

type HandlerResult = Result<String, (StatusCode, String)>;

fn error_response(error: tower_sessions::session::Error) -> (StatusCode, String) {
    use tower_sessions::session::Error::Store;
    use tower_sessions::session_store::Error::Encode;
    let status = if matches!(error, Store(Encode(_))) {
        StatusCode::PAYLOAD_TOO_LARGE
    } else {
        StatusCode::SERVICE_UNAVAILABLE
    };
    (status, error.to_string())
}

/// Inserts a value of the given size and saves the session immediately.
///
/// If the save fails, this restores the previous value, because the layer would otherwise try to save it
/// again.
async fn save_or_roll_back(session: &Session, name: &str, bytes: usize) -> Result<(), (StatusCode, String)> {
    let before = session.insert_value(name, "x".repeat(bytes).into()).await.map_err(error_response)?;
    let Err(error) = session.save().await else { return Ok(()) };
    match before {
        Some(before) => drop(session.insert_value(name, before).await.map_err(error_response)?),
        None => drop(session.remove_value(name).await.map_err(error_response)?),
    }
    Err(error_response(error))
}

/// Runs the session operations that the request path lists, in order, and responds with the values that they
/// read.
async fn run_steps(
    session: Session,
    State(gate): State<HandlerGate>,
    Path(steps): Path<String>,
) -> HandlerResult {
    let mut body = String::new();
    for step in steps.split('/') {
        let words: Vec<&str> = step.split(':').collect();
        match words[..] {
            ["set", name, value] => session.insert(name, value).await.map_err(error_response)?,
            ["store", name, bytes] => save_or_roll_back(&session, name, bytes.parse().unwrap()).await?,
            ["get", name] => {
                body.push_str(
                    &session.get::<String>(name).await.map_err(error_response)?.unwrap_or_else(|| "-".into()),
                );
            }
            ["remove", name] => drop(session.remove::<String>(name).await.map_err(error_response)?),
            ["clear"] => session.clear().await,
            ["save"] => session.save().await.map_err(error_response)?,
            ["wait"] => gate.pause_until_released().await,
            ["for", seconds] => {
                session.set_expiry(Some(Expiry::OnInactivity(Span::seconds(seconds.parse().unwrap()))));
            }
            ["until", seconds] => {
                let end = OffsetDateTime::now_utc() + Span::seconds(seconds.parse().unwrap());
                session.set_expiry(Some(Expiry::AtDateTime(end)));
            }
            _ => panic!("no such step: {step}"),
        }
    }
    Ok(body)
}

fn routes(gate: &HandlerGate) -> Router {
    Router::new().route("/{*steps}", get(run_steps)).with_state(gate.clone())
}

/// Builds the test application with the three-line setup that the documentation shows.
fn build_shop_app(client: &Client) -> (Router, HandlerGate) {
    let gate = HandlerGate::new();
    let sessions = SessionManagerLayer::new(SojournStore::new(client.clone(), "shop"));
    (routes(&gate).layer(sessions), gate)
}

async fn visit_ok(browser: &mut Browser, app: &Router, steps: &str) -> String {
    let response = browser.visit(app, steps).await;
    assert_eq!(response.status, StatusCode::OK, "{steps}: {}", response.body);
    response.body
}

async fn stored_session(client: &Client, browser: &Browser) -> Option<Held> {
    match client.get("shop", &SessionId::from(browser.cookie_value())).await {
        Ok(read) => Some(read.session),
        Err(Error::NotFound) => None,
        Err(error) => panic!("{error}"),
    }
}

/// Returns the time from the session's last use to its expiry, in seconds.
async fn session_ttl_s(client: &Client, browser: &Browser) -> u64 {
    let held = stored_session(client, browser).await.expect("the session must be live");
    (held.expires_at_ms - held.last_seen_ms).div_ceil(1_000)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stale_save_does_not_restore_old_value() {
    let cluster = Cluster::start("eu", 1);
    let (app, gate) = build_shop_app(&cluster.client("eu").await);
    let mut browser = Browser::default();
    for (slow, expected) in [
        ("/set:cart:tea/save/wait", "bread"),
        ("/remove:cart/save/wait", "bread"),
        ("/clear/set:theme:dark/save/wait", "bread"),
        ("/set:cart:tea/save/set:cart:rice/save/wait", "bread"),
        // A change after the first save is a new write by the slow request, so it wins.
        ("/set:cart:tea/save/wait/set:cart:rice", "rice"),
        ("/set:cart:tea/save/wait/remove:cart", "-"),
    ] {
        visit_ok(&mut browser, &app, "/set:cart:milk/set:theme:light").await;
        let late = tokio::spawn(browser.send(&app, slow));
        gate.wait_for_arrival().await;
        visit_ok(&mut browser, &app, "/set:cart:bread").await;
        gate.releases.add_permits(1);
        assert_eq!(late.await.unwrap().status, StatusCode::OK);
        assert_eq!(visit_ok(&mut browser, &app, "/get:cart").await, expected, "{slow}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_save_writes_changes_since_previous_save() {
    let cluster = Cluster::start("eu", 1);
    let (app, _) = build_shop_app(&cluster.client("eu").await);
    let mut browser = Browser::default();
    visit_ok(&mut browser, &app, "/set:a:1/save/set:b:1").await;
    assert_eq!(
        visit_ok(&mut browser, &app, "/get:a/get:b").await,
        "11",
        "a new session must store both values"
    );
    visit_ok(&mut browser, &app, "/set:a:2/remove:b/save/set:a:1/set:b:1").await;
    assert_eq!(
        visit_ok(&mut browser, &app, "/get:a/get:b").await,
        "11",
        "a value changed and changed back must be preserved"
    );
    visit_ok(&mut browser, &app, "/set:c:1/save/remove:c").await;
    assert_eq!(
        visit_ok(&mut browser, &app, "/get:c").await,
        "-",
        "a value added and then removed must be absent"
    );
    visit_ok(&mut browser, &app, "/clear/save/set:a:3/save/set:b:3").await;
    assert_eq!(visit_ok(&mut browser, &app, "/get:a/get:b").await, "33");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_requests_do_not_undo_each_others_writes() {
    let cluster = Cluster::start("eu", 1);
    let (app, gate) = build_shop_app(&cluster.client("eu").await);
    let mut browser = Browser::default();
    visit_ok(&mut browser, &app, "/set:cart:milk").await;
    let mut slow = Vec::new();
    for number in 0..8 {
        let steps = format!("/set:cart:{number}/set:own{number}:x/save/wait");
        slow.push(tokio::spawn(browser.send(&app, &steps)));
        gate.wait_for_arrival().await;
    }
    // Cancel one request midway, as a disconnecting browser would.
    slow.remove(3).abort();
    visit_ok(&mut browser, &app, "/set:cart:bread").await;
    gate.releases.add_permits(slow.len());
    for late in slow {
        assert_eq!(late.await.unwrap().status, StatusCode::OK);
    }
    assert_eq!(visit_ok(&mut browser, &app, "/get:cart/get:own0/get:own7").await, "breadxx");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn last_saved_expiry_wins_whether_shorter_or_longer() {
    let cluster = Cluster::start("eu", 1);
    let client = cluster.client("eu").await;
    let (app, _) = build_shop_app(&client);
    let mut short = Browser::default();
    let mut long = Browser::default();
    let mut fixed_deadline = Browser::default();
    visit_ok(&mut short, &app, "/set:a:1").await;
    assert_eq!(
        session_ttl_s(&client, &short).await,
        14 * 24 * 3_600,
        "the TTL must be the framework's default"
    );
    visit_ok(&mut long, &app, "/set:a:1/for:2").await;
    assert_eq!(session_ttl_s(&client, &long).await, 2);
    visit_ok(&mut long, &app, "/set:a:2/for:2592000").await;
    assert_eq!(
        session_ttl_s(&client, &long).await,
        30 * 24 * 3_600,
        "the TTL must be extendable beyond its initial value"
    );
    visit_ok(&mut fixed_deadline, &app, "/set:a:1/until:3000").await;
    let end_ms = stored_session(&client, &fixed_deadline).await.unwrap().expires_at_ms;
    visit_ok(&mut fixed_deadline, &app, "/set:a:2/until:60").await;
    let earlier_ms = end_ms - stored_session(&client, &fixed_deadline).await.unwrap().expires_at_ms;
    assert!(earlier_ms.abs_diff(2_940_000) <= 60_000, "{earlier_ms}");

    let response = short.visit(&app, "/for:2").await;
    assert!(response.set_cookie.unwrap().contains("Max-Age=2"));
    eventually("the two-second session expires", || async {
        stored_session(&client, &short).await.is_none()
    })
    .await;
    assert_eq!(short.visit(&app, "/get:a").await.body, "-");
    assert_eq!(visit_ok(&mut long, &app, "/get:a").await, "2");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stale_save_does_not_restore_old_expiry() {
    let cluster = Cluster::start("eu", 1);
    let client = cluster.client("eu").await;
    let (app, gate) = build_shop_app(&client);
    for (slow, expected_ttl_s) in
        [("/set:a:2/save/wait", 60), ("/get:a/wait/set:a:3", 60), ("/wait/set:a:4/for:90", 90)]
    {
        let mut browser = Browser::default();
        visit_ok(&mut browser, &app, "/set:a:1").await;
        let late = tokio::spawn(browser.send(&app, slow));
        gate.wait_for_arrival().await;
        visit_ok(&mut browser, &app, "/for:60").await;
        gate.releases.add_permits(1);
        assert_eq!(late.await.unwrap().status, StatusCode::OK);
        assert_eq!(session_ttl_s(&client, &browser).await, expected_ttl_s, "{slow}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn policy_timeouts_cap_framework_expiry() {
    let cluster = Cluster::start("eu", 1);
    cluster.cli_ok(&["policy", "set", "--namespace", "shop", "--preset", "aal2"]);
    let client = cluster.client("eu").await;
    let (app, _) = build_shop_app(&client);
    let mut browser = Browser::default();
    visit_ok(&mut browser, &app, "/set:a:1").await;
    assert_eq!(session_ttl_s(&client, &browser).await, 3_600);
    let held = stored_session(&client, &browser).await.unwrap();
    assert_eq!(held.absolute_deadline_ms - held.created_at_ms, 24 * HOUR_MS);
    visit_ok(&mut browser, &app, "/set:a:2/for:7200").await;
    assert_eq!(session_ttl_s(&client, &browser).await, 3_600);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cookie_max_age_matches_session_ttl() {
    let cluster = Cluster::start("eu", 1);
    cluster.cli_ok(&["policy", "set", "--namespace", "shop", "--preset", "aal2"]);
    let store = SojournStore::new(cluster.client("eu").await, "shop");
    let gate = HandlerGate::new();
    let sessions = SessionManagerLayer::new(store).with_always_save(true);
    let session_cookie_app = routes(&gate).layer(CookieAge::new(sessions.clone()));
    let fortnight = Expiry::OnInactivity(Span::weeks(2));
    let app = routes(&gate).layer(CookieAge::new(sessions.with_expiry(fortnight)));
    let mut browser = Browser::default();
    for (steps, age) in [
        ("/set:a:1", "Max-Age=3600"),
        ("/get:a", "Max-Age=3600"),
        ("/set:a:2/for:7200", "Max-Age=3600"),
        ("/set:a:3/until:86400", "Max-Age=3600"),
        ("/set:a:4/save/for:60", "Max-Age=60"),
    ] {
        let response = browser.visit(&app, steps).await;
        let cookie = response.set_cookie.unwrap();
        assert!(cookie.split("; ").any(|part| part == age), "{steps}: {cookie}");
    }
    let response = browser.visit(&session_cookie_app, "/get:a").await;
    assert!(
        !response.set_cookie.unwrap().contains("Max-Age"),
        "a browser-session cookie must not have Max-Age"
    );
}

/// A clock whose wall time is one hour ahead of the system clock.
struct SkewedClock(SystemClock);

impl Clock for SkewedClock {
    fn wall_ms(&self) -> u64 {
        self.0.wall_ms() + HOUR_MS
    }

    fn monotonic(&self) -> Duration {
        self.0.monotonic()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn active_session_survives_application_clock_one_hour_behind() {
    let mut cluster = Cluster::start("eu", 1);
    cluster.stop();
    let config = Config::read(&cluster.data_dir.path().join("config/eu-1.toml")).unwrap();
    let env = Environment { clock: Arc::new(SkewedClock(SystemClock::new())), ..Environment::real() };
    let key = ClusterKey::read(&config.keys.cluster_key_file).unwrap();
    let sled = SledStore::open(&config.node.data_dir, config.store.clone()).unwrap();
    let store = Arc::new(EncryptedStore::open(sled, &key.at_rest_key(), &env.rng).unwrap());
    let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
    let node = tokio::spawn(sojourn_node::run::run(config, env, store, async { drop(stopped.await) }));

    let mut client = None;
    let mut other = None;
    eventually("the node is ready", || async {
        Client::connect(cluster.client_config("eu")).await.is_ok_and(|client| client.region() == "eu")
    })
    .await;
    let client = client.get_or_insert(cluster.client("eu").await).clone();
    let (app, _) = build_shop_app(&client);
    let mut used = Browser::default();
    let idle = other.get_or_insert(Browser::default());
    eventually("a session can be created", || {
        let request = used.send(&app, "/set:a:1/for:2");
        async { request.await.status == StatusCode::OK }
    })
    .await;
    visit_ok(&mut used, &app, "/set:a:1/for:2").await;
    visit_ok(idle, &app, "/set:a:1/for:2").await;
    let mut visits = 0;
    while stored_session(&client, idle).await.is_some() {
        visit_ok(&mut used, &app, &format!("/set:visits:{visits}/for:2")).await;
        visits += 1;
    }
    assert!(visits > 2);
    assert_eq!(visit_ok(&mut used, &app, "/get:a").await, "1");
    drop(stop);
    node.await.unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn oversized_value_error_differs_from_unavailable_store() {
    let cluster = Cluster::start("eu", 1);
    let (app, _) = build_shop_app(&cluster.client("eu").await);
    let mut browser = Browser::default();
    for (steps, status) in [
        ("/store:a:270000", StatusCode::PAYLOAD_TOO_LARGE),
        ("/set:a:1", StatusCode::OK),
        ("/store:a:270000", StatusCode::PAYLOAD_TOO_LARGE),
    ] {
        let response = browser.visit(&app, steps).await;
        assert_eq!(response.status, status, "{}", response.body);
        assert_eq!(response.body.contains("at most 262144"), status != StatusCode::OK, "{}", response.body);
    }
    assert_eq!(visit_ok(&mut browser, &app, "/get:a").await, "1");
}
