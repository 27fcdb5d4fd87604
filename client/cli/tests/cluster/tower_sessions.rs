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
use sojourn_node::store::{SealedStore, SledStore};
use tokio::sync::Semaphore;
use tower_sessions::cookie::time::{Duration as Span, OffsetDateTime};
use tower_sessions::{Expiry, Session, SessionManagerLayer};

use crate::browser::Browser;
use crate::harness::{Cluster, eventually};

const HOUR_MS: u64 = 3_600_000;

/// Pauses a request at its `wait` step until the test releases it.
#[derive(Clone)]
struct Gate {
    arrived: Arc<Semaphore>,
    open: Arc<Semaphore>,
}

impl Gate {
    fn new() -> Self {
        Self { arrived: Arc::new(Semaphore::new(0)), open: Arc::new(Semaphore::new(0)) }
    }

    async fn arrival(&self) {
        self.arrived.acquire().await.unwrap().forget();
    }

    async fn wait(&self) {
        self.arrived.add_permits(1);
        self.open.acquire().await.unwrap().forget();
    }
}

type Answer = Result<String, (StatusCode, String)>;

fn failed(error: tower_sessions::session::Error) -> (StatusCode, String) {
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
async fn store(session: &Session, name: &str, bytes: usize) -> Result<(), (StatusCode, String)> {
    let before = session.insert_value(name, "x".repeat(bytes).into()).await.map_err(failed)?;
    let Err(error) = session.save().await else { return Ok(()) };
    match before {
        Some(before) => drop(session.insert_value(name, before).await.map_err(failed)?),
        None => drop(session.remove_value(name).await.map_err(failed)?),
    }
    Err(failed(error))
}

/// Runs the session operations that the request path lists, in order, and responds with the values that they
/// read.
async fn act(session: Session, State(gate): State<Gate>, Path(steps): Path<String>) -> Answer {
    let mut said = String::new();
    for step in steps.split('/') {
        let words: Vec<&str> = step.split(':').collect();
        match words[..] {
            ["set", name, value] => session.insert(name, value).await.map_err(failed)?,
            ["store", name, bytes] => store(&session, name, bytes.parse().unwrap()).await?,
            ["get", name] => {
                said.push_str(
                    &session.get::<String>(name).await.map_err(failed)?.unwrap_or_else(|| "-".into()),
                );
            }
            ["remove", name] => drop(session.remove::<String>(name).await.map_err(failed)?),
            ["clear"] => session.clear().await,
            ["save"] => session.save().await.map_err(failed)?,
            ["wait"] => gate.wait().await,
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
    Ok(said)
}

fn routes(gate: &Gate) -> Router {
    Router::new().route("/{*steps}", get(act)).with_state(gate.clone())
}

/// Builds the test application with the three-line setup that the documentation shows.
fn shop(client: &Client) -> (Router, Gate) {
    let gate = Gate::new();
    let sessions = SessionManagerLayer::new(SojournStore::new(client.clone(), "shop"));
    (routes(&gate).layer(sessions), gate)
}

async fn said(browser: &mut Browser, app: &Router, steps: &str) -> String {
    let answer = browser.ask(app, steps).await;
    assert_eq!(answer.status, StatusCode::OK, "{steps}: {}", answer.body);
    answer.body
}

async fn held(client: &Client, browser: &Browser) -> Option<Held> {
    match client.get("shop", &SessionId::from(browser.value())).await {
        Ok(read) => Some(read.session),
        Err(Error::NotFound) => None,
        Err(error) => panic!("{error}"),
    }
}

/// Returns the time from the session's last use to its expiry, in seconds.
async fn lasts_s(client: &Client, browser: &Browser) -> u64 {
    let held = held(client, browser).await.expect("a live session");
    (held.expires_at_ms - held.last_seen_ms).div_ceil(1_000)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_late_save_brings_no_old_value_back() {
    let cluster = Cluster::up("eu", 1);
    let (app, gate) = shop(&cluster.client("eu").await);
    let mut browser = Browser::default();
    for (slow, left) in [
        ("/set:cart:tea/save/wait", "bread"),
        ("/remove:cart/save/wait", "bread"),
        ("/clear/set:theme:dark/save/wait", "bread"),
        ("/set:cart:tea/save/set:cart:rice/save/wait", "bread"),
        // A change after the first save is a new write by the slow request, so it wins.
        ("/set:cart:tea/save/wait/set:cart:rice", "rice"),
        ("/set:cart:tea/save/wait/remove:cart", "-"),
    ] {
        said(&mut browser, &app, "/set:cart:milk/set:theme:light").await;
        let late = tokio::spawn(browser.send(&app, slow));
        gate.arrival().await;
        said(&mut browser, &app, "/set:cart:bread").await;
        gate.open.add_permits(1);
        assert_eq!(late.await.unwrap().status, StatusCode::OK);
        assert_eq!(said(&mut browser, &app, "/get:cart").await, left, "{slow}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_save_of_a_request_writes_what_changed_since_the_one_before() {
    let cluster = Cluster::up("eu", 1);
    let (app, _) = shop(&cluster.client("eu").await);
    let mut browser = Browser::default();
    said(&mut browser, &app, "/set:a:1/save/set:b:1").await;
    assert_eq!(said(&mut browser, &app, "/get:a/get:b").await, "11", "a new session");
    said(&mut browser, &app, "/set:a:2/remove:b/save/set:a:1/set:b:1").await;
    assert_eq!(said(&mut browser, &app, "/get:a/get:b").await, "11", "changed and changed back");
    said(&mut browser, &app, "/set:c:1/save/remove:c").await;
    assert_eq!(said(&mut browser, &app, "/get:c").await, "-", "added and removed");
    said(&mut browser, &app, "/clear/save/set:a:3/save/set:b:3").await;
    assert_eq!(said(&mut browser, &app, "/get:a/get:b").await, "33");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_of_one_session_at_the_same_time_do_not_undo_each_other() {
    let cluster = Cluster::up("eu", 1);
    let (app, gate) = shop(&cluster.client("eu").await);
    let mut browser = Browser::default();
    said(&mut browser, &app, "/set:cart:milk").await;
    let mut slow = Vec::new();
    for number in 0..8 {
        let steps = format!("/set:cart:{number}/set:own{number}:x/save/wait");
        slow.push(tokio::spawn(browser.send(&app, &steps)));
        gate.arrival().await;
    }
    // Cancel one request midway, as a disconnecting browser would.
    slow.remove(3).abort();
    said(&mut browser, &app, "/set:cart:bread").await;
    gate.open.add_permits(slow.len());
    for late in slow {
        assert_eq!(late.await.unwrap().status, StatusCode::OK);
    }
    assert_eq!(said(&mut browser, &app, "/get:cart/get:own0/get:own7").await, "breadxx");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_expiry_that_was_saved_last_holds_shorter_and_longer() {
    let cluster = Cluster::up("eu", 1);
    let client = cluster.client("eu").await;
    let (app, _) = shop(&client);
    let (mut short, mut long, mut at) = (Browser::default(), Browser::default(), Browser::default());
    said(&mut short, &app, "/set:a:1").await;
    assert_eq!(lasts_s(&client, &short).await, 14 * 24 * 3_600, "the framework's default");
    said(&mut long, &app, "/set:a:1/for:2").await;
    assert_eq!(lasts_s(&client, &long).await, 2);
    said(&mut long, &app, "/set:a:2/for:2592000").await;
    assert_eq!(lasts_s(&client, &long).await, 30 * 24 * 3_600, "longer than at first");
    said(&mut at, &app, "/set:a:1/until:3000").await;
    let end_ms = held(&client, &at).await.unwrap().expires_at_ms;
    said(&mut at, &app, "/set:a:2/until:60").await;
    let earlier_ms = end_ms - held(&client, &at).await.unwrap().expires_at_ms;
    assert!(earlier_ms.abs_diff(2_940_000) <= 60_000, "{earlier_ms}");

    let answer = short.ask(&app, "/for:2").await;
    assert!(answer.set_cookie.unwrap().contains("Max-Age=2"));
    eventually("two seconds are over", || async { held(&client, &short).await.is_none() }).await;
    assert_eq!(short.ask(&app, "/get:a").await.body, "-");
    assert_eq!(said(&mut long, &app, "/get:a").await, "2");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_late_save_brings_no_old_expiry_back() {
    let cluster = Cluster::up("eu", 1);
    let client = cluster.client("eu").await;
    let (app, gate) = shop(&client);
    for (slow, lasts) in
        [("/set:a:2/save/wait", 60), ("/get:a/wait/set:a:3", 60), ("/wait/set:a:4/for:90", 90)]
    {
        let mut browser = Browser::default();
        said(&mut browser, &app, "/set:a:1").await;
        let late = tokio::spawn(browser.send(&app, slow));
        gate.arrival().await;
        said(&mut browser, &app, "/for:60").await;
        gate.open.add_permits(1);
        assert_eq!(late.await.unwrap().status, StatusCode::OK);
        assert_eq!(lasts_s(&client, &browser).await, lasts, "{slow}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_policy_shorter_than_the_frameworks_default_gives_its_own_time_outs() {
    let cluster = Cluster::up("eu", 1);
    cluster.command(&["policy", "set", "--namespace", "shop", "--preset", "aal2"]);
    let client = cluster.client("eu").await;
    let (app, _) = shop(&client);
    let mut browser = Browser::default();
    said(&mut browser, &app, "/set:a:1").await;
    assert_eq!(lasts_s(&client, &browser).await, 3_600);
    let held = held(&client, &browser).await.unwrap();
    assert_eq!(held.absolute_deadline_ms - held.created_at_ms, 24 * HOUR_MS);
    said(&mut browser, &app, "/set:a:2/for:7200").await;
    assert_eq!(lasts_s(&client, &browser).await, 3_600);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_cookie_says_how_long_the_session_lasts() {
    let cluster = Cluster::up("eu", 1);
    cluster.command(&["policy", "set", "--namespace", "shop", "--preset", "aal2"]);
    let store = SojournStore::new(cluster.client("eu").await, "shop");
    let gate = Gate::new();
    let sessions = SessionManagerLayer::new(store).with_always_save(true);
    let browser_long = routes(&gate).layer(CookieAge::new(sessions.clone()));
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
        let answer = browser.ask(&app, steps).await;
        let cookie = answer.set_cookie.unwrap();
        assert!(cookie.split("; ").any(|part| part == age), "{steps}: {cookie}");
    }
    let answer = browser.ask(&browser_long, "/get:a").await;
    assert!(!answer.set_cookie.unwrap().contains("Max-Age"), "it goes with the browser");
}

/// A clock whose wall time is one hour ahead of the system clock.
struct Ahead(SystemClock);

impl Clock for Ahead {
    fn wall_ms(&self) -> u64 {
        self.0.wall_ms() + HOUR_MS
    }

    fn monotonic(&self) -> Duration {
        self.0.monotonic()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_user_goes_on_though_the_applications_clock_is_an_hour_behind() {
    let mut cluster = Cluster::up("eu", 1);
    cluster.stop();
    let config = Config::read(&cluster.data.path().join("config/eu-1.toml")).unwrap();
    let env = Environment { clock: Arc::new(Ahead(SystemClock::new())), ..Environment::real() };
    let key = ClusterKey::read(&config.keys.cluster_key_file).unwrap();
    let sled = SledStore::open(&config.node.data_dir, config.store.clone()).unwrap();
    let store = Arc::new(SealedStore::open(sled, &key.at_rest_key(), &env.rng).unwrap());
    let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
    let node = tokio::spawn(sojourn_node::run::run(config, env, store, async { drop(stopped.await) }));

    let mut client = None;
    let mut other = None;
    eventually("the node takes calls", || async {
        Client::connect(cluster.config("eu")).await.is_ok_and(|client| client.region() == "eu")
    })
    .await;
    let client = client.get_or_insert(cluster.client("eu").await).clone();
    let (app, _) = shop(&client);
    let (mut used, idle) = (Browser::default(), other.get_or_insert(Browser::default()));
    eventually("sessions are made", || {
        let request = used.send(&app, "/set:a:1/for:2");
        async { request.await.status == StatusCode::OK }
    })
    .await;
    said(&mut used, &app, "/set:a:1/for:2").await;
    said(idle, &app, "/set:a:1/for:2").await;
    let mut visits = 0;
    while held(&client, idle).await.is_some() {
        said(&mut used, &app, &format!("/set:visits:{visits}/for:2")).await;
        visits += 1;
    }
    assert!(visits > 2);
    assert_eq!(said(&mut used, &app, "/get:a").await, "1");
    drop(stop);
    node.await.unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_value_that_is_too_large_is_told_from_a_store_that_is_away() {
    let cluster = Cluster::up("eu", 1);
    let (app, _) = shop(&cluster.client("eu").await);
    let mut browser = Browser::default();
    for (steps, status) in [
        ("/store:a:70000", StatusCode::PAYLOAD_TOO_LARGE),
        ("/set:a:1", StatusCode::OK),
        ("/store:a:70000", StatusCode::PAYLOAD_TOO_LARGE),
    ] {
        let answer = browser.ask(&app, steps).await;
        assert_eq!(answer.status, status, "{}", answer.body);
        assert_eq!(answer.body.contains("at most 65536"), status != StatusCode::OK, "{}", answer.body);
    }
    assert_eq!(said(&mut browser, &app, "/get:a").await, "1");
}
