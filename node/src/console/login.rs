//! Console logins, which operators need to inspect sessions and change nodes.
//!
//! A password is accepted only if it did not cross a network unencrypted. It must arrive over TLS, from this
//! machine (through an SSH tunnel or `kubectl port-forward`), or from a proxy that reports an HTTPS connection.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::{ConnectInfo, State};
use axum::http::header::{COOKIE, SET_COOKIE};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use sojourn_base::env::{Environment, Rng};
use sojourn_base::security::PasswordStore;
use sojourn_service::access::{AccessControl, LoginThrottleKey};
use tokio_util::sync::CancellationToken;

use super::SharedConsole;

const LOGIN_COOKIE_NAME: &str = "sojourn_console";

/// How long a login may go unused before it expires.
const LOGIN_IDLE_TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// The maximum number of concurrent logins. At the limit, a new login evicts the least recently used one.
const CONCURRENT_LOGINS_MAX: usize = 64;

/// An HTTP error response, with a message that the console displays.
#[derive(Debug, Serialize)]
pub(super) struct ConsoleError {
    #[serde(skip)]
    pub(super) status: StatusCode,
    /// The message to show to the operator.
    pub(super) error: String,
}

impl ConsoleError {
    pub(super) fn new(status: StatusCode, error: impl Into<String>) -> Self {
        Self { status, error: error.into() }
    }
}

impl IntoResponse for ConsoleError {
    fn into_response(self) -> Response {
        (self.status, Json(self)).into_response()
    }
}

/// The hash of a login cookie. The cookie itself is never stored.
type CookieHash = [u8; 32];

/// The console's active logins.
pub(super) struct LoginRegistry {
    console_password: Arc<PasswordStore>,
    access_control: Arc<AccessControl>,
    env: Environment,
    /// The active logins, by cookie hash.
    logins_by_cookie_hash: Mutex<BTreeMap<CookieHash, OperatorLogin>>,
}

struct OperatorLogin {
    last_used_at: Duration,
    /// A token that is canceled when the console password changes, which invalidates this login.
    canceled_on_password_change: CancellationToken,
}

#[derive(Deserialize)]
pub(super) struct LoginParams {
    password: String,
}

impl LoginRegistry {
    pub(super) fn new(
        console_password: Arc<PasswordStore>,
        access_control: Arc<AccessControl>,
        env: Environment,
    ) -> Self {
        Self { console_password, access_control, env, logins_by_cookie_hash: Mutex::default() }
    }

    /// Returns whether a console password is configured.
    pub(super) fn is_login_enabled(&self) -> bool {
        !self.console_password.is_empty()
    }

    /// Checks that the request has a valid login cookie, and resets that login's idle timeout. Returns a 401
    /// error if it has none.
    pub(super) fn require_login(&self, headers: &HeaderMap) -> Result<(), ConsoleError> {
        self.with_valid_login(headers, |login| login.last_used_at = self.env.clock.monotonic())
            .ok_or_else(login_required_error)
    }

    /// Returns whether the request has a valid login. This does not reset the idle timeout, so an unattended
    /// page does not stay logged in.
    pub(super) fn has_valid_login(&self, headers: &HeaderMap) -> bool {
        self.with_valid_login(headers, |_| ()).is_some()
    }

    fn with_valid_login(&self, headers: &HeaderMap, action: impl FnOnce(&mut OperatorLogin)) -> Option<()> {
        let now = self.env.clock.monotonic();
        let mut active = self.logins_by_cookie_hash.lock();
        active.retain(|_, login| {
            now.saturating_sub(login.last_used_at) < LOGIN_IDLE_TIMEOUT
                && !login.canceled_on_password_change.is_cancelled()
        });
        active.get_mut(&hash_cookie(login_cookie(headers)?)).map(action)
    }

    /// Checks the password and creates a login. Returns the login's cookie value.
    async fn create_login(&self, from: SocketAddr, submitted_password: &str) -> Result<String, ConsoleError> {
        // Reload the password now, so that a changed one works before the next periodic reload.
        self.console_password.reload();
        let missing = self
            .console_password
            .is_empty()
            .then(|| "login is disabled because api.console_password_file is not set".to_owned());
        if let Some(problem) = missing.or_else(|| self.console_password.load_error()) {
            return Err(ConsoleError::new(StatusCode::SERVICE_UNAVAILABLE, problem));
        }
        let source = LoginThrottleKey::new("console login", &from.to_string(), "");
        let canceled_on_password_change = self
            .access_control
            .run_password_check(source, || self.console_password.verify("", submitted_password.as_bytes()))
            .await;
        let canceled_on_password_change = canceled_on_password_change
            .ok_or_else(|| ConsoleError::new(StatusCode::UNAUTHORIZED, "incorrect password"))?;
        let cookie = URL_SAFE_NO_PAD.encode(self.env.rng.with(|rng| rng.random::<[u8; 32]>()));
        let mut active = self.logins_by_cookie_hash.lock();
        if active.len() >= CONCURRENT_LOGINS_MAX
            && let Some(oldest) =
                active.iter().min_by_key(|(_, login)| login.last_used_at).map(|(digest, _)| *digest)
        {
            active.remove(&oldest);
        }
        active.insert(
            hash_cookie(&cookie),
            OperatorLogin { last_used_at: self.env.clock.monotonic(), canceled_on_password_change },
        );
        Ok(cookie)
    }
}

pub(super) fn login_required_error() -> ConsoleError {
    ConsoleError::new(StatusCode::UNAUTHORIZED, "log in first")
}

pub(super) fn is_forwarded_https(headers: &HeaderMap) -> bool {
    headers.get("x-forwarded-proto").is_some_and(|scheme| scheme == "https")
}

pub(super) async fn log_in(
    State(console): State<SharedConsole>,
    ConnectInfo(from): ConnectInfo<SocketAddr>,
    headers: HeaderMap,
    Json(LoginParams { password }): Json<LoginParams>,
) -> Result<Response, ConsoleError> {
    let logins = &console.get().ok_or_else(node_starting_error)?.login_registry;
    let is_https = is_forwarded_https(&headers);
    if !from.ip().to_canonical().is_loopback() && !is_https {
        let message = "the console accepts passwords only from this machine or over HTTPS; use an SSH tunnel, \
            or set api.health_tls";
        return Err(ConsoleError::new(StatusCode::FORBIDDEN, message));
    }
    let cookie = logins.create_login(from, &password).await?;
    let secure = if is_https { "; Secure" } else { "" };
    tracing::info!(%from, "an operator logged in to the console");
    let cookie = format!("{LOGIN_COOKIE_NAME}={cookie}; Path=/console; HttpOnly; SameSite=Strict{secure}");
    Ok((StatusCode::NO_CONTENT, [(SET_COOKIE, cookie)]).into_response())
}

pub(super) async fn log_out(State(console): State<SharedConsole>, headers: HeaderMap) -> StatusCode {
    if let (Some(console), Some(cookie)) = (console.get(), login_cookie(&headers)) {
        console.login_registry.logins_by_cookie_hash.lock().remove(&hash_cookie(cookie));
    }
    StatusCode::NO_CONTENT
}

pub(super) fn node_starting_error() -> ConsoleError {
    ConsoleError::new(StatusCode::SERVICE_UNAVAILABLE, "the node is starting")
}

fn hash_cookie(cookie: &str) -> CookieHash {
    *blake3::hash(cookie.as_bytes()).as_bytes()
}

fn login_cookie(headers: &HeaderMap) -> Option<&str> {
    let cookies = headers.get_all(COOKIE).iter().filter_map(|cookies| cookies.to_str().ok());
    let mut pairs =
        cookies.flat_map(|cookies| cookies.split(';')).filter_map(|pair| pair.trim().split_once('='));
    pairs.find(|(name, _)| *name == LOGIN_COOKIE_NAME).map(|(_, value)| value)
}
