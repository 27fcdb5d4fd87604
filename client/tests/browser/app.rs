//! A small web application for tests. The request path selects the session operation and its arguments.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Path, State};
use axum::routing::get;
use serde::{Deserialize, Serialize};
use sojourn_client::Auth;
use sojourn_client::web::{RecentLogin, SessionLayer, WebError, WebSession};
use tokio::sync::Semaphore;

/// Pauses a request handler after it has read its session, until the test releases it.
#[derive(Clone)]
pub(crate) struct HandlerGate {
    arrivals: Arc<Semaphore>,
    releases: Arc<Semaphore>,
}

impl HandlerGate {
    fn new() -> Self {
        Self { arrivals: Arc::new(Semaphore::new(0)), releases: Arc::new(Semaphore::new(0)) }
    }

    /// Waits until one handler has read its session and paused at the gate.
    pub(crate) async fn wait_for_arrival(&self) {
        self.arrivals.acquire().await.unwrap().forget();
    }

    /// Lets one paused handler continue.
    pub(crate) fn release_one(&self) {
        self.releases.add_permits(1);
    }

    async fn pause_until_released(&self) {
        self.arrivals.add_permits(1);
        self.releases.acquire().await.unwrap().forget();
    }
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Profile {
    theme: String,
    cart: Vec<String>,
    coupon: Option<u32>,
}

/// Builds the test application, and returns it with the gate at which its slow handlers pause.
pub(crate) fn build_app(sessions: SessionLayer) -> (Router, HandlerGate) {
    let gate = HandlerGate::new();
    let app = Router::new()
        .route("/idle", get(|| async { "idle\n" }))
        .route("/get/{name}", get(read_attribute))
        .route("/set/{name}/{value}", get(write_attribute))
        .route("/blind/{name}/{value}", get(write_without_reading))
        .route("/saved/{name}/{value}", get(write_and_save))
        .route("/add/{name}", get(add_to_counter_and_set))
        .route("/slow/{name}/{value}", get(slow_write))
        .route("/slow-read", get(slow_read))
        .route("/theme/{theme}", get(set_theme))
        .route("/cart/{item}", get(add_to_cart))
        .route("/profile", get(show_profile))
        .route("/login/{user}", get(log_in))
        .route("/login/{user}/{device}", get(log_in_on_device))
        .route("/whoami", get(whoami))
        .route("/pay", get(pay))
        .route("/prove/{level}/{age_s}", get(log_in_at_level))
        .route("/logout", get(log_out))
        .route("/careless-logout", get(log_out_ignoring_errors))
        .route("/checked-logout", get(read_then_log_out))
        .route("/fail/{name}", get(write_then_fail))
        .with_state(gate.clone())
        .layer(sessions);
    (app, gate)
}

type HandlerResult = Result<String, WebError>;

async fn pay(RecentLogin(auth): RecentLogin<2, 600>) -> String {
    format!("{} pays", auth.principal)
}

/// Logs in at the given assurance level, with an authentication time `age_s` seconds in the past.
async fn log_in_at_level(session: WebSession, Path((level, age_s)): Path<(u32, u64)>) -> HandlerResult {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    let auth_time_ms = u64::try_from(now.as_millis()).unwrap_or_default() - 1_000 * age_s;
    session.log_in(Auth { auth_time_ms, ..Auth::new("ada").level(level) }).await?;
    Ok("proven".to_owned())
}

async fn read_attribute(session: WebSession, Path(name): Path<String>) -> HandlerResult {
    Ok(session.get::<String>(&name).await?.unwrap_or_else(|| "nothing".to_owned()))
}

async fn write_attribute(session: WebSession, Path((name, value)): Path<(String, String)>) -> HandlerResult {
    session.insert(&name, &value)?;
    read_attribute(session, Path(name)).await
}

/// Sets an attribute without reading the session first.
async fn write_without_reading(
    session: WebSession,
    Path((name, value)): Path<(String, String)>,
) -> HandlerResult {
    session.insert(&name, &value)?;
    Ok("saved".to_owned())
}

/// Sets an attribute and saves the session before the handler returns.
async fn write_and_save(session: WebSession, Path((name, value)): Path<(String, String)>) -> HandlerResult {
    session.insert(&name, &value)?;
    session.save().await?;
    Ok("saved".to_owned())
}

async fn add_to_counter_and_set(session: WebSession, Path(name): Path<String>) -> HandlerResult {
    session.add(&name, 1)?;
    session.add_member("added", name.clone())?;
    let members = session.members("added").await?.len();
    Ok(format!("{} {members}", session.counter(&name).await?))
}

async fn slow_write(
    session: WebSession,
    State(gate): State<HandlerGate>,
    Path((name, value)): Path<(String, String)>,
) -> HandlerResult {
    session.auth().await?;
    gate.pause_until_released().await;
    session.insert(&name, &value)?;
    Ok("saved".to_owned())
}

async fn slow_read(session: WebSession, State(gate): State<HandlerGate>) -> HandlerResult {
    session.auth().await?;
    gate.pause_until_released().await;
    Ok("read".to_owned())
}

async fn set_theme(
    session: WebSession,
    State(gate): State<HandlerGate>,
    Path(theme): Path<String>,
) -> HandlerResult {
    session.get::<String>("theme").await?;
    gate.pause_until_released().await;
    session.update(|profile: &mut Profile| profile.theme = theme).await?;
    Ok("saved".to_owned())
}

async fn add_to_cart(
    session: WebSession,
    State(gate): State<HandlerGate>,
    Path(item): Path<String>,
) -> HandlerResult {
    session.get::<String>("theme").await?;
    gate.pause_until_released().await;
    session.update(|profile: &mut Profile| profile.cart.push(item)).await?;
    Ok("saved".to_owned())
}

async fn show_profile(session: WebSession) -> HandlerResult {
    let Profile { theme, cart, .. } = session.data().await?;
    Ok(format!("{theme} {}", cart.join(",")))
}

async fn log_in(session: WebSession, Path(user): Path<String>) -> HandlerResult {
    session.log_in(Auth::new(&user).method("pwd")).await?;
    Ok(format!("welcome {user}"))
}

async fn log_in_on_device(
    session: WebSession,
    Path((user, device)): Path<(String, String)>,
) -> HandlerResult {
    session.log_in_on_device(Auth::new(&user).method("pwd"), &device).await?;
    Ok(format!("welcome {user} on {device}"))
}

async fn whoami(session: WebSession) -> HandlerResult {
    Ok(session.auth().await?.map_or_else(|| "nobody".to_owned(), |auth| auth.principal))
}

async fn log_out(session: WebSession) -> HandlerResult {
    session.log_out().await?;
    Ok("goodbye".to_owned())
}

/// Logs out, and responds with "goodbye" even if the logout failed.
async fn log_out_ignoring_errors(session: WebSession) -> &'static str {
    let _ = session.log_out().await;
    "goodbye"
}

/// Reads the session before logging out, as a handler with a CSRF check would.
async fn read_then_log_out(session: WebSession) -> HandlerResult {
    session.auth().await?;
    log_out(session).await
}

async fn write_then_fail(
    session: WebSession,
    Path(name): Path<String>,
) -> (axum::http::StatusCode, &'static str) {
    let _ = session.insert(&name, "half done");
    (axum::http::StatusCode::INTERNAL_SERVER_ERROR, "failed\n")
}
